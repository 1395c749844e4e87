//! The steps between clouds that a restore from a backup needs, beyond an ordinary renewal:
//!
//! - The restored cloud first checks with both others that no later renewal discarded votes in its backup. Until then
//!   it takes no leaves, serves none and signs nothing.
//! - A cloud's closed epoch is fetched from that cloud itself if the third cloud does not supply it. After a total
//!   loss, only the restored cloud has its own old log.

use crate::peers::Shared;
use crate::peers::frames::MAX_OPENINGS;
use crate::peers::replication::admission::{self, Refused};
use crate::peers::replication::verify::{Checked, Verifier};
use crate::peers::requests::CloudRequest;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_api::reason::Reason;
use tercet_core::command::{Command, Reply};
use tercet_core::epochs::Continuation;
use tercet_core::ids::{CloudId, EpochId};
use tercet_core::mirrors::{self, ChunkOutcome, LogChunk};
use tercet_core::records::Fatal;
use tercet_core::state::State;
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(200);
/// How long the third cloud has to supply a closed epoch. The delay doubles without progress, up to `MAX_FETCH_DELAY`.
const FETCH_DELAY: Duration = Duration::from_millis(500);
const MAX_FETCH_DELAY: Duration = Duration::from_secs(8);

impl Shared {
    /// Whether the state is a backup that has not been checked against the other clouds.
    pub(in crate::peers) fn is_unchecked_backup(&self, state: &State) -> bool {
        state.is_restoring() && !self.peer_status.backup_checked.load(Ordering::SeqCst)
    }
}

pub(in crate::peers) async fn lead(shared: Arc<Shared>) {
    let clouds = shared.other_clouds();
    let work = async {
        check_backup(&shared, &clouds).await?;
        join_all(clouds.iter().map(|cloud| fetch_closed_epochs(&shared, cloud))).await.into_iter().collect()
    };
    let ended: Result<(), Fatal> = work.await;
    if let Err(error) = ended {
        tercetd_host::error!("restoring stopped: {error}");
    }
}

/// Returns once the backup may be used, or at once if there is none.
async fn check_backup(shared: &Shared, clouds: &[CloudId]) -> Result<(), Fatal> {
    if !shared.replica.read(|view| Ok(shared.is_unchecked_backup(view.state)))? {
        return Ok(());
    }
    for checked in join_all(clouds.iter().map(|cloud| check_with(shared, cloud))).await {
        checked?;
    }
    shared.peer_status.backup_checked.store(true, Ordering::SeqCst);
    // Wakes the signing task.
    shared.peer_status.update(&shared.me, |_| ());
    Ok(())
}

/// Returns once `cloud` has answered, and knows of no later epoch that discarded votes in the backup. Such votes are
/// void (PROTOCOL.md, "Leaves"), and using them could convict an honest cloud.
async fn check_with(shared: &Shared, cloud: &CloudId) -> Result<(), Fatal> {
    loop {
        let Some(Some(theirs)) = shared.request(cloud, Continuations, TIMEOUT).await else {
            sleep(RETRY).await;
            continue;
        };
        let found = shared.replica.read(|view| Ok(view.state.discarding(view.records, &theirs)?.cloned()))?;
        let why = found.map(|Continuation { cloud: renewed, epoch, .. }| {
            format!(
                "its backup holds votes that epoch {epoch} of cloud {renewed} has since discarded, and cloud {cloud} has the newer \
                 history: stop this cloud's nodes, move their `raft` and `state` directories away, and run `tercetd renew` without \
                 --from-backup"
            )
        });
        let is_usable = why.is_none();
        shared.peer_status.with(cloud, |peer| peer.withheld = why.map(|why| (Reason::NeedsRenewal, why)));
        if is_usable {
            return Ok(());
        }
        sleep(MAX_FETCH_DELAY).await;
    }
}

/// Asks a cloud for the closed head from which each of its known epochs continues.
#[derive(Serialize, Deserialize)]
pub(crate) struct Continuations;

impl CloudRequest for Continuations {
    const TOPIC: &'static str = "epochs/continuations";
    type Answer = Option<Vec<Continuation>>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        admission::require(answer.as_ref().is_none_or(|all| all.len() <= MAX_OPENINGS), "too many epochs")
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Self::Answer {
        shared.replica.linearize().await.ok()?;
        shared.replica.read(|view| view.state.continuations(view.records)).ok()
    }
}

/// Asks a cloud for a chunk of one of its own closed epochs.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClosedChunk {
    epoch: EpochId,
    from: u64,
}

impl CloudRequest for ClosedChunk {
    const TOPIC: &'static str = "epochs/closed-chunk";
    type Answer = Option<Box<LogChunk>>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        answer.as_deref().map_or(Ok(()), admission::check_chunk)
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Self::Answer {
        let chunk = shared.replica.read(|view| match view.state.is_recovering() {
            true => Ok(None),
            false => view.state.mirror_chunk(view.records, &shared.me, &self.epoch, self.from),
        });
        chunk.ok().flatten().map(Box::new)
    }
}

async fn fetch_closed_epochs(shared: &Shared, cloud: &CloudId) -> Result<(), Fatal> {
    let missing = || {
        shared.replica.read(|view| {
            let epoch = view.state.unfinished_past(view.records, cloud)?;
            Ok(epoch.map(|epoch| (epoch, view.state.log_size(cloud, &epoch).unwrap_or(0))))
        })
    };
    let (mut applied, mut delay, mut verifier) = (shared.replica.applied(), FETCH_DELAY, Verifier::new(cloud.clone()));
    loop {
        applied.mark_unchanged();
        let before = missing()?;
        sleep(delay).await;
        if before.is_none() {
            delay = FETCH_DELAY;
            if applied.changed().await.is_err() {
                return Ok(());
            }
        } else if missing()? == before {
            delay = MAX_FETCH_DELAY.min(2 * delay);
            while let Some((epoch, from)) = missing()?
                && fetch_chunk(shared, cloud, ClosedChunk { epoch, from }, &mut verifier).await?
            {
                delay = FETCH_DELAY;
            }
        }
    }
}

/// Fetches, verifies and proposes one chunk of a closed epoch. Returns whether the mirror grew.
async fn fetch_chunk(
    shared: &Shared,
    cloud: &CloudId,
    request: ClosedChunk,
    verifier: &mut Verifier,
) -> Result<bool, Fatal> {
    let (epoch, from) = (request.epoch, request.from);
    let chunk = shared.request(cloud, request, TIMEOUT).await.flatten();
    let Some(chunk) = chunk.filter(|chunk| chunk.epoch == epoch) else { return Ok(false) };
    let Checked::Good(chunk) = verifier.chunk(shared, *chunk).await? else { return Ok(false) };
    let ingest = Command::Mirrors(mirrors::Command::Ingest { chunks: vec![*chunk], bodies: Vec::new() });
    let reply = shared.replica.propose(None, ingest).await.map(|committed| committed.reply);
    let Ok(Ok(Reply::Ingested(outcomes))) = reply else { return Ok(false) };
    Ok(matches!(outcomes[..], [ChunkOutcome::Extended { size }] if size > from))
}
