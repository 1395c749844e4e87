//! The read barrier of values. After it, this node's state holds every change that any node of its cloud has ever reported as in force
//! (ordering.md, "Reads of values").

use crate::peers::Shared;
use serde::{Deserialize, Serialize};
use tercet_core::mutant;
use tercetd_host::peer::Method;
use tercetd_raft::ProposeError;
use tercetd_raft::leader::ForLeader;
use tokio::time::timeout;

/// Asks the leader for the Raft index that a read must wait for. The answer is `None` if the cloud may have lost changes.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskReadIndex;

impl ForLeader for AskReadIndex {
    const METHOD: Method = Method::ReadIndex;
    type Answer = Option<u64>;
    type Node = Shared;

    async fn answer(self, shared: &Shared) -> Result<Option<u64>, ProposeError> {
        shared.replica.linearize().await?;
        // The cloud may have been started on an old copy of its disks.
        if !shared.is_vouched_for() || shared.is_outdated().map_err(|_| ProposeError::Stopped)? {
            return Ok(None);
        }
        let index = shared.replica.read(|view| {
            let may_have_forgotten = view.state.register().may_have_forgotten(view.state);
            Ok((!may_have_forgotten).then_some(view.applied))
        });
        index.map_err(|_| ProposeError::Stopped)
    }
}

/// Waits until this node may answer a read of values. Returns false if its cloud must abstain.
pub async fn read_barrier(shared: &Shared) -> Result<bool, ProposeError> {
    if mutant!(StaleValueRead) {
        return Ok(true);
    }
    let (limit, mut applied) = (shared.replica.patience(), shared.replica.applied());
    let Some(index) = shared.replica.ask(AskReadIndex, shared, limit).await? else { return Ok(false) };
    let has_applied = matches!(timeout(limit, applied.wait_for(|applied| *applied >= index)).await, Ok(Ok(_)));
    if has_applied { Ok(true) } else { Err(ProposeError::NoLeader) }
}
