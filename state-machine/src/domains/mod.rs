//! Domains: what tenants own beside their events. A domain is a folder here with its `Command`, its `Fact` and
//! `apply`, and a line in `parts.rs`. Domains never import each other; what one has to know of the rest its
//! [`Scope`](scope::Scope) tells, and what follows elsewhere follows from its facts, in `state.rs`.

pub mod agents;
pub mod alerts;
pub mod leases;
pub(crate) mod scope;
pub mod services;
pub mod tenants;
pub mod traffic;
