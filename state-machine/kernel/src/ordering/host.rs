//! What the protocol needs from the cloud that runs it: the time, its view of its peers, and its stored blocks.

use super::block::{Block, BlockId, Header, Results};
use super::statement::Signed;
use crate::base::genesis::{CloudSet, Genesis};
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::time::{Millis, WallMillis};

/// The circumstances of one step. Of these, only `genesis` and `may_vote` affect safety.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub genesis: &'a Genesis,
    pub now: Millis,
    pub wall: WallMillis,
    /// The round trip to the nearer peer, including Raft commits.
    pub round_trip_ms: u64,
    /// The peers that are disconnected, silent or convicted.
    pub suspects: CloudSet,
    /// Whether a renewed cloud's earlier epoch is closed, so that it may sign in its place.
    pub may_vote: bool,
}

/// The cloud's stored blocks and items, and the state that executing them has given.
pub trait Chain {
    fn standing(&self, block: &BlockId) -> Result<Standing, Fatal>;

    /// The header of a block that is [held](Standing::Held).
    fn header(&self, block: &BlockId) -> Result<Header, Fatal>;

    /// Whether the cloud's mirrors hold a quorum's votes for a legacy block. The default id always has them.
    fn is_agreed(&self, block: &BlockId) -> Result<bool, Fatal>;

    /// Whether there is evidence against the cloud that signs with this epoch number.
    fn is_convicted(&self, cloud: usize, epoch: u32) -> bool;

    fn executed(&self) -> Executed;

    fn sealed(&self) -> BlockId;

    /// The oldest admissible items, as many as fit into a block. An item is admissible if the cloud holds it with its
    /// secrets, has not executed it, and would not refuse its author.
    fn waiting_items(&self) -> Result<Vec<Hash>, Fatal>;

    /// The time at which the oldest admissible item first arrived. A rollback does not change it.
    fn waiting_since(&self) -> Result<Option<Millis>, Fatal>;

    /// Whether these items are admissible, distinct, and fit into a block.
    fn admits(&self, items: &[Hash]) -> Result<bool, Fatal>;

    /// Stores a block that this cloud offers or accepts. It holds the parent and the items.
    fn store(&mut self, block: &Block) -> Result<(), Fatal>;

    /// Rolls back the executed blocks that are not ancestors of this one, and executes up to it. The chain may take
    /// several calls for that. It stops at a block that names other results than its own.
    fn execute(&mut self, block: &BlockId) -> Result<(), Fatal>;

    /// Makes an executed block and its ancestors permanent. The accepts prove that to an outsider.
    fn seal(&mut self, block: &BlockId, accepts: &[Signed]) -> Result<(), Fatal>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The cloud lacks the block, an ancestor, or a body that executing them needs.
    Missing,
    /// The cloud could execute the block, which is its sealed block or descends from it.
    Held,
    /// The block is below the cloud's sealed block, or on another branch.
    Obsolete,
}

/// The last executed block, and the results after it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Executed {
    pub block: BlockId,
    pub results: Results,
}
