//! Proves a fork. Another cloud holds a validly signed history of a log that differs from the local mirror. If the two notes have the
//! same size, they are the proof; otherwise a search finds the first index at which the histories differ, and the two leaves are the
//! proof. The peer's answers need no trust, because evidence is verified before it is proposed.
//!
//! The log may be that of a closed epoch. Otherwise a cloud could fork and renew, and the two others would never agree on a cut.

use crate::peers::Shared;
use crate::peers::frames::{Answer, Question};
use crate::peers::health::peer_status::{Link, Stats};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::evidence::{self, Evidence, Statement};
use tercet_core::ids::{CloudId, EpochId, Hash};
use tercet_core::mirrors::LogId;
use tercet_core::records::Fatal;
use tercet_core::transparency::SignedNote;
use tercetd_host::mutex::lock;
use tercetd_raft::ProposeError;

/// Timeout of one investigation, which asks at most about 64 questions.
const INVESTIGATION_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);

/// Investigates in the background a signed note that does not match the mirror. `link` leads to a cloud that holds the
/// leaves under that note.
pub(in crate::peers) fn start(shared: &Arc<Shared>, theirs: SignedNote, link: Link) {
    spawn(shared, theirs.body.origin.cloud.clone(), theirs.body.origin.epoch, Some(theirs), link);
}

/// Like `start`, but with the latest note of that epoch that the peer holds.
pub(super) fn start_with_latest(shared: &Arc<Shared>, cloud: CloudId, epoch: EpochId, link: Link) {
    spawn(shared, cloud, epoch, None, link);
}

fn spawn(shared: &Arc<Shared>, cloud: CloudId, epoch: EpochId, theirs: Option<SignedNote>, link: Link) {
    // A conviction covers one epoch. A convicted cloud that is renewed is audited again, and can fork again.
    let is_over =
        shared.replica.read(|view| Ok(view.state.has_lied_in(&cloud, &epoch) || view.state.is_retired(&epoch)));
    // Each peer is asked about a log once at a time, so that a slow liar delays no other investigation.
    let key = (epoch, link.cloud.clone());
    if is_over.unwrap_or(true) || !lock(&shared.peer_status.hunts).insert(key.clone()) {
        return;
    }
    Stats::add(&shared.peer_status.stats.hunts);
    let task = shared.clone();
    shared.tasks.spawn(async move {
        let hunt = async {
            match hunt(&task, (&cloud, &epoch), theirs, &link).await {
                Ok(Some(evidence)) => accuse(&task, evidence).await,
                Ok(None) => {}
                Err(error) => tercetd_host::error!(%cloud, "the search for a fork failed: {error}"),
            }
        };
        tokio::select! {
            biased;
            () = task.stop.cancelled() => {}
            ended = tokio::time::timeout(INVESTIGATION_TIMEOUT, hunt) => if ended.is_err() {
                tercetd_host::warn!(%cloud, "the search for a fork took too long");
            },
        }
        lock(&task.peer_status.hunts).remove(&key);
    });
}

/// Searches for a contradiction between the local mirror of a log and the one that the peer at `link` holds.
async fn hunt(
    shared: &Shared,
    log @ (cloud, epoch): LogId<'_>,
    theirs: Option<SignedNote>,
    link: &Link,
) -> Result<Option<Evidence>, Fatal> {
    let theirs = match theirs {
        Some(note) => note,
        None => match link.ask(Question::Note(cloud.clone(), Some(*epoch))).await {
            Some(Answer::Note(Some(note))) => *note,
            _ => return Ok(None),
        },
    };
    let (ours, held, keys) = shared.replica.read(|view| {
        let ours = [view.state.note_in(cloud, epoch).cloned(), view.state.longest_note_in(view.records, log)?];
        Ok((Vec::from_iter(ours.into_iter().flatten()), view.state.log_size(cloud, epoch), view.state.keys_of(&theirs)))
    })?;
    let (Some(longest), Some(held)) = (ours.last(), held) else { return Ok(None) };
    let same_log = longest.body.origin == theirs.body.origin;
    if !same_log || theirs.verify_trusted(&shared.fed, &keys).is_err() {
        return Ok(None);
    }
    if let Some(ours) = ours.iter().find(|ours| ours.body.size == theirs.body.size) {
        let forked = ours.body.root != theirs.body.root;
        return Ok(forked.then(|| Evidence::fork_at_size(ours.clone(), theirs)));
    }
    let common = longest.body.size.min(held).min(theirs.body.size);
    let Some(index) = first_difference(shared, log, common, link).await? else {
        return Ok(None);
    };
    let Some(ours) = ours.into_iter().find(|ours| index < ours.body.size) else { return Ok(None) };
    let mine = shared.replica.read(|view| view.state.proven_leaf(view.records, log, index, ours.body.size))?;
    let question = Question::Leaf { cloud: cloud.clone(), epoch: *epoch, index, size: theirs.body.size };
    let (Some((leaf, proof)), Some(Answer::Leaf(Some((their_leaf, their_proof))))) = (mine, link.ask(question).await)
    else {
        return Ok(None);
    };
    tercetd_host::warn!(%cloud, index, "its log forks; it is being proven");
    let here = Statement { note: ours, index, leaf, proof };
    let there = Statement { note: theirs, index, leaf: their_leaf, proof: their_proof };
    Ok(Some(Evidence::fork_at_index(here, there)))
}

/// Finds the first index below `common` at which the two logs differ. The roots agree before that index and differ
/// after it, so a binary search finds it.
async fn first_difference(shared: &Shared, log: LogId<'_>, common: u64, link: &Link) -> Result<Option<u64>, Fatal> {
    let (mut same, mut differs) = (0, common);
    match agree(shared, log, common, link).await? {
        Some(false) => {}
        Some(true) | None => return Ok(None),
    }
    while differs - same > 1 {
        let middle = same + (differs - same) / 2;
        match agree(shared, log, middle, link).await? {
            Some(true) => same = middle,
            Some(false) => differs = middle,
            None => return Ok(None),
        }
    }
    Ok(differs.checked_sub(1))
}

/// Whether both sides have the same root at a size; `None` without an answer. A peer that holds only a part of
/// the leaves under its checkpoint differs beyond them.
async fn agree(
    shared: &Shared,
    log @ (cloud, epoch): LogId<'_>,
    size: u64,
    link: &Link,
) -> Result<Option<bool>, Fatal> {
    let mine: Option<Hash> = shared.replica.read(|view| view.state.root_in(view.records, log, size))?;
    Ok(match link.ask(Question::Root { cloud: cloud.clone(), epoch: *epoch, size }).await {
        Some(Answer::Root(theirs)) => mine.map(|mine| Some(mine) == theirs),
        _ => None,
    })
}

/// Verifies evidence, found or received, and proposes it.
pub(super) async fn accuse(shared: &Shared, evidence: Evidence) {
    let id = evidence.id();
    let (held, openings) =
        match shared.replica.read(|view| Ok((view.state.has_evidence(&id), view.state.trusted_keys()))) {
            Ok(read) => read,
            Err(error) => return tercetd_host::error!("evidence {id} was not looked at: {error}"),
        };
    if held {
        return;
    }
    // PROTOCOL.md, "Evidence": only a cloud's own signatures prove a fault. Without this check, a peer could get an
    // honest cloud convicted.
    if let Err(error) = evidence.verify_parts(&shared.directory.genesis, &openings) {
        tercetd_host::warn!(evidence = %id, cloud = %evidence.cloud, "{error}");
        return;
    }
    let (cloud, is_replaced) =
        (evidence.cloud.clone(), evidence.is_against_predecessor(&shared.directory.genesis, &openings));
    let command = Command::Evidence(evidence::Command::Accuse(Box::new(evidence)));
    loop {
        match shared.replica.propose(None, command.clone()).await {
            Ok(committed) => {
                match committed.reply {
                    Ok(_) if is_replaced => {}
                    Ok(_) => {
                        Stats::add(&shared.peer_status.stats.convictions);
                        tercetd_host::error!(%cloud, evidence = %id, "cloud {cloud} is convicted");
                    }
                    Err(rejection) => tercetd_host::warn!(%cloud, evidence = %id, "{rejection}"),
                }
                return;
            }
            Err(ProposeError::Overloaded | ProposeError::NoLeader | ProposeError::OutcomeUnknown) => {
                tokio::time::sleep(RETRY).await;
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::NotStarted | ProposeError::Stopped) => return,
        }
    }
}
