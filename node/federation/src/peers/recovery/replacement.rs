//! The leader's part in replacing a root key or a cloud. Root updates spread with the member lists (`members/gossip.rs`),
//! and the leader commits them. It then fetches the leaves of a replaced cloud that this cloud lacks.

use crate::peers::Shared;
use crate::peers::health::peer_status::{Rival, Signal};
use crate::peers::replication::admission::{self, Refused};
use crate::peers::replication::testimony;
use crate::peers::requests::CloudRequest;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::epochs::{self, RetiredChunk};
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tercet_core::roots::RootUpdate;
use tercet_core::transparency::{MAX_PATH, Predecessor, SignedNote};
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between checks for lacking leaves, and the delay after a failure.
const PAUSE: Duration = Duration::from_millis(250);
/// How long leaves may be unavailable before that raises an alert.
const ALERT_AFTER: Duration = Duration::from_secs(60);
/// The most checkpoints that are accepted with a chunk. A cloud keeps five of a log.
const MAX_NOTES: usize = 8;

pub(in crate::peers) async fn lead(shared: Arc<Shared>) {
    // A cluster without root updates does no work here.
    loop {
        let changed = shared.members.changed();
        if shared.members.roots().updates().is_empty() {
            changed.await;
            continue;
        }
        tokio::select! {
            biased;
            () = follow_updates(&shared) => {}
            ended = fetch_heads(&shared) => if let Err(error) = ended {
                tercetd_host::error!("fetching the log of a replaced cloud stopped: {error}");
            },
        }
        return;
    }
}

async fn follow_updates(shared: &Shared) {
    loop {
        let changed = shared.members.changed();
        commit_updates(shared).await;
        changed.await;
    }
}

/// Returns once the state has every root update that this node knows. It never returns on a node of a replaced cloud,
/// whose state stays as it is for an investigation.
pub(in crate::peers) async fn commit_updates(shared: &Shared) {
    loop {
        let roots = shared.members.roots();
        if shared.members.epoch() < roots.first_epoch(&shared.me) {
            let why = format!("cloud {} was replaced, and the other clouds refuse this node; stop it", shared.me);
            for cloud in shared.other_clouds() {
                let rival = Rival { why: why.clone(), replaced: true };
                shared.peer_status.update(&cloud, |peer| peer.rival = Some(rival));
            }
            shared.replica.refuse_events(true);
            return std::future::pending().await;
        }
        let committed = shared.replica.read(|view| Ok(view.state.roots().updates().len()));
        let Some(update) = committed.ok().and_then(|committed| roots.updates().get(committed)) else { return };
        let command = epochs::Command::UpdateRoots(Box::new(update.clone()));
        if commit(shared, command).await != Some(true) {
            sleep(PAUSE).await;
        }
    }
}

/// Adopts root updates that another cloud sent with its epochs, and commits them.
pub(in crate::peers) async fn learn_updates(shared: &Shared, updates: Vec<RootUpdate>) {
    if updates.is_empty() {
        return;
    }
    if let Err(error) = shared.members.adopt(updates, Vec::new()) {
        return tercetd_host::error!("cannot store the root updates: {error}");
    }
    commit_updates(shared).await;
}

/// Returns whether the state accepted the command, or `None` if it was not committed.
async fn commit(shared: &Shared, command: epochs::Command) -> Option<bool> {
    let reply = shared.replica.propose(None, Command::Epochs(command)).await.ok()?.reply;
    Some(reply.inspect_err(|rejection| tercetd_host::debug!("{rejection}")).is_ok())
}

async fn fetch_heads(shared: &Shared) -> Result<(), Fatal> {
    let (mut applied, alerts) =
        (shared.replica.applied(), shared.replica.local_alerts().while_leading().after(ALERT_AFTER));
    loop {
        applied.mark_unchanged();
        let lacking = shared.replica.read(|view| view.state.lacking_heads(view.records))?;
        let mut has_grown = false;
        for head in &lacking {
            while fetch_chunk(shared, head).await? {
                has_grown = true;
            }
        }
        if has_grown {
            // A successor's log was refused until now.
            shared.peer_status.links().iter().for_each(|link| _ = link.wish(Signal::Resume));
        }
        let message =
            "no other cloud supplies a part of a replaced cloud's log; check that both are running and connected";
        let is_stuck = !lacking.is_empty() && !has_grown;
        alerts.set("replacement", "missing-log", Severity::High, is_stuck.then_some(message));
        sleep(PAUSE).await;
        if lacking.is_empty() && applied.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Fetches and commits the next leaves under a head, from any cloud that has them. Returns whether the head's log grew.
async fn fetch_chunk(shared: &Shared, head: &Predecessor) -> Result<bool, Fatal> {
    let cursors = shared.replica.read(|view| {
        let is_lacking = view.state.lacking_heads(view.records)?.contains(head);
        Ok(if is_lacking { view.state.cursors_of(head) } else { Vec::new() })
    })?;
    for from in cursors {
        let mut is_refused = false;
        for cloud in shared.connected_clouds() {
            let answer = shared.request(&cloud, FetchRetired { head: *head, from }, TIMEOUT).await.flatten();
            let Some((chunk, notes)) = answer.filter(|(it, _)| (it.head, it.first_index) == (*head, from)) else {
                continue;
            };
            match commit(shared, epochs::Command::StoreRetired(chunk)).await {
                Some(true) => {
                    for note in notes {
                        testimony::keep(shared, note).await;
                    }
                    return Ok(true);
                }
                Some(false) => is_refused = true,
                None => return Ok(false),
            }
        }
        // Only leaves that do not fit the mirror show that the head needs a branch of its own.
        if !is_refused {
            break;
        }
    }
    Ok(false)
}

/// Asks a cloud for the leaves under a head of a retired log. The last of them come with the log's checkpoints.
#[derive(Serialize, Deserialize)]
pub(crate) struct FetchRetired {
    head: Predecessor,
    from: u64,
}

impl CloudRequest for FetchRetired {
    const TOPIC: &'static str = "epochs/retired-chunk";
    type Answer = Option<(Box<RetiredChunk>, Vec<SignedNote>)>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        let Some((chunk, notes)) = answer else { return Ok(()) };
        admission::keep(notes, MAX_NOTES, admission::note_fits);
        admission::require(chunk.consistency.len() <= MAX_PATH, "the proof of a chunk is too long")
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Self::Answer {
        let answer = shared.replica.read(|view| {
            let Some(chunk) = view.state.retired_chunk(view.records, &self.head, self.from)? else { return Ok(None) };
            let is_last = self.from + chunk.leaves.len() as u64 == self.head.size;
            let notes = view
                .state
                .notes_in(&self.head.epoch)
                .filter(|it| is_last && admission::note_fits(it))
                .cloned()
                .collect();
            Ok(Some((Box::new(chunk), notes)))
        });
        answer.ok().flatten()
    }
}
