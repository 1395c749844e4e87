//! The JSON types shared by nodes, clients, fault injection and tests, one file per domain. Field names, field order
//! and which fields are omitted are part of the API contract, and the tests here pin them.
//!
//! Requests reject unknown fields, so typos are reported. Responses ignore unknown fields, so a client can read a newer
//! node.
//!
//! Types that the protocol defines, such as a tenant's signature or a trust bundle, come unchanged from `tercet-core`.
//!
//! The documented items are meant for users: the JSON types of the routes, their limits and headers, and [`unverified::Unverified`].
//! Hidden items serve Tercet's own programs, and may change in any release.

pub mod agents;
pub mod alerts;
pub mod anchors;
pub mod audit_log;
pub mod authorities;
pub mod backups;
pub mod billing;
pub mod changes;
pub mod clouds;
pub mod compliance;
pub mod confirmers;
pub mod content;
pub mod credentials;
pub mod dashboard;
pub mod deployments;
pub mod device_status;
pub mod devices;
pub mod diagnostics;
pub mod dry_runs;
pub mod erasure;
pub mod events;
pub mod evidence;
pub mod feed;
pub mod health;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod kinds;
pub mod leases;
#[doc(hidden)]
pub mod lenient;
#[cfg(feature = "log")]
#[doc(hidden)]
pub mod log;
pub mod logs;
pub mod lookup;
pub mod members;
pub mod metering;
#[doc(hidden)]
pub mod node_name;
pub mod notifications;
pub mod objects;
pub mod pricing;
pub mod problem;
pub mod program;
pub mod queues;
pub mod reason;
pub mod rollouts;
pub mod roots;
#[cfg(feature = "schemas")]
#[doc(hidden)]
pub mod schemas;
pub mod secrets;
pub mod services;
pub mod signers;
pub mod snapshots;
pub mod status;
#[doc(hidden)]
pub mod statuses;
pub mod tenants;
#[doc(hidden)]
pub mod tls;
#[doc(hidden)]
pub mod tolerant;
pub mod traffic;
pub mod unverified;
pub mod values;
#[doc(hidden)]
pub mod verdict;
pub mod watch;

pub use problem::Problem;
