//! Domains: the resources that tenants own besides events. A domain is a directory here with a `Command`, a `Fact` and
//! an `apply` function, registered in `parts.rs`. Domains never import each other: each reads the rest of the state
//! through its [`DomainView`](view::DomainView), and `state.rs` derives effects on other parts from its facts. Tenants
//! and roles are domains of the kernel.

pub mod agents;
pub mod alerts;
#[doc(hidden)]
pub mod backups;
pub mod members;
pub mod secrets;
pub mod services;
#[doc(hidden)]
pub mod sets;
#[doc(hidden)]
pub mod statuses;
pub mod traffic;
#[doc(hidden)]
pub mod values;

pub(crate) use tercet_kernel::domains::view;
pub use tercet_kernel::domains::{leases, tenants};
