//! The tests of the state machine through its public interface.
//! They are one program, so that what they share is compiled and linked once.

mod backlog;
mod bodies;
mod bundles;
mod certificates;
mod clouds;
mod cost;
mod double_votes;
mod evidence;
mod house;
mod interleavings;
mod lease_rules;
mod leases;
mod lies;
mod lost;
mod notes;
mod peers;
mod placement;
mod planted_bugs;
mod positions;
mod register;
mod roles;
mod rollouts;
mod root_updates;
mod scenarios;
mod statuses;
mod support;
mod vectors;
mod versions;
