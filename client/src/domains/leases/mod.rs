//! Leader election for services. [`Candidate`] acquires a role, [`Held`] renews its lease, and [`FencedResource`] protects a resource that
//! only the holder may use. They are built on the calls in `api`.
//!
//! A holder calls [`Held::check`] before each action. An action that must never happen twice also needs the fencing token, because the
//! process can pause between the check and the action.

mod api;
mod candidate;
mod clock;
mod fenced;
mod handover;
mod name;
mod state;
mod views;

pub use api::{AgentView, LeaderView, LeaseView, VoteView};
pub use candidate::{Candidate, Held, Lost, Session, SessionError, Waiting};
pub use clock::boottime;
pub use fenced::{FencedResource, NotAdmitted};
pub use handover::{Handover, HandoverReport, expect_caught_up};
pub use name::candidate_name;
pub use state::RoleState;
pub use views::{Ballot, Holder, Views};
