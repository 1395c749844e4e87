//! The protocol that puts the register's blocks in one order. It is pure and synchronous: statements and the time go
//! into [`Orderer::step`], and statements to sign and blocks to execute come out. It knows nothing of events.
//!
//! `register/driver/` runs it on the register's tables. `docs/internals/ordering.md` describes both.
//!
//! # Protocol
//!
//! As in Raft, each term has a leader that appends blocks of *items*, which are changes or proposals. Unlike in Raft,
//! cloud `term mod 3` leads, and every claim is a signed [`Statement`]. An [`Era`] says whose keys count. Blocks rank
//! by era, then term, then height.
//!
//! - The leader's offer and one follower's accept **certify** a block. A correct cloud has then checked it.
//! - A quorum's accepts put it **in force**, and it is executed. A Byzantine cloud can still get it rolled back.
//! - Three accepts **seal** it for ever. The other two suffice once the third cloud is convicted.
//!
//! A cloud's **lock** is the rank of the last block that it accepted.
//!
//! | rule | function | without it |
//! |---|---|---|
//! | 1. A block counts once the cloud holds it | `Orderer::held_blocks` | Clouds lock on blocks that nobody holds |
//! | 2. Two complaints end a term | `Orderer::change_term` | A faulty cloud ends every term alone |
//! | 3. The leader offers one chain | `Orderer::offer` | A leader misses a follower's lock, or forks its term |
//! | 4. Clouds accept above their lock | `Orderer::accept` | Seals conflict, or a slow cloud never completes one |
//! | 5. Followers check an offer | `Orderer::is_valid` | A leader fills disks, forges proposals or chooses dates |
//! | 6. The highest block in force is executed | `Orderer::execute` | Two correct clouds stay on different branches |
//! | 7. A cloud that waits complains | `Orderer::complain` | A hung leader stops all changes |
//! | 8. Clouds relay what they know | `Orderer::relay` | A leader serves one cloud, and the other complains alone |
//! | 9. Only an era's keys count in it | [`Signed::is_valid`] | A predecessor counts beside its successor |
//! | 10. A cloud without its state recovers | `Orderer::recover` | It forgets what it accepted |
//! | 11. The first lock is a legacy block | [`Orderer::start`] | An upgrade loses an acknowledged change |
//!
//! # Safety
//!
//! Both correct clouds accepted a sealed block L, so no other block of its rank is certified. Take the lowest certified
//! block above L that does not descend from it. A correct cloud offered or first accepted that block after it had
//! locked L. Its parent is therefore certified and at least as high as L, so it descends from L, which is a
//! contradiction. Without a faulty cloud this covers every block in force, because any two quorums share a cloud.
//!
//! # Progress
//!
//! Let D bound the time to commit, sign and deliver a statement with its bodies, and let T be the timeout of
//! `timer.rs`. A correct leader needs T/4 + 7 D. With D = 1.25 s, three terms may be too short, and the faulty cloud
//! may lead the fourth. Two correct clouds that form a quorum thus execute an item within 75 s, if their backlog fits
//! into one block.
//!
//! `tests/ordering/` has a script for each rule, and a search for violations of both claims.

mod block;
mod bytes;
mod check;
mod host;
mod orderer;
mod relay;
mod statement;
mod timer;

pub use block::{Block, BlockId, Era, Header, Rank, Results, Term};
pub use check::MAX_SKEW_MS;
pub use host::{Chain, Context, Executed, Standing};
pub use orderer::{Input, Orderer, Stage};
pub use relay::{MAX_STATEMENTS, Report, Wanted};
pub use statement::{Signed, Statement};
