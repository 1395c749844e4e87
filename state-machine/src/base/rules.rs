//! The list of all rules versions. Each `_SINCE` constant is the version that introduced a feature.
//!
//! Every link of the register names the version under which it is executed, and a program stops before a link whose
//! version it does not know. Any change to the result of executing a link therefore needs a new version. Nodes also
//! exchange the highest version that they know, and propose a new Raft command only once every node knows its version.
//!
//! To add a feature, append its constant, and raise [`RULES`] if a release already has that value. A released constant
//! never changes. `register/rules.rs` decides when a cloud adopts a version.

/// The highest rules version that this program knows.
pub const RULES: u32 = 9;

/// Devices, tiers, services and placements.
pub const SERVICES_SINCE: u32 = 2;

/// Motions, and the kinds that record the clouds' decisions: alerts, surveys, moves, credits and DNS traffic.
pub const MOTIONS_SINCE: u32 = 3;

/// Queues and their homes. Programs of this version also read motions and service measurements from Raft.
pub const QUEUES_SINCE: u32 = 4;

/// Each change is checked by `Declared::validate`, and for credential ownership, delegated rights and limits.
pub const VALIDATED_SINCE: u32 = 5;
/// `targets` on a `global-quorum` queue, and the command that upgrades the stored state of queues.
pub const QUORUM_TARGETS_SINCE: u32 = 5;
/// Further subdivisions of countries.
pub const LATER_STATES_SINCE: u32 = 5;

/// Rollouts, ports, resource limits, constraints of tiers, and the commands that store deployments, replica statuses
/// and reported requests.
pub const ROLLOUTS_SINCE: u32 = 6;
/// Secrets.
pub const SECRETS_SINCE: u32 = 6;
/// Sets of objects.
pub const SETS_SINCE: u32 = 6;
/// Routing policies, weights, and grants of zones.
pub const POLICIES_SINCE: u32 = 6;
/// Trimming of the queues' journals.
pub const TRIMMING_SINCE: u32 = 6;

/// The audit log, snapshots and anchors; billing and pricing.
pub const AUDIT_SINCE: u32 = 7;

/// Signer sets.
pub const SIGNER_SETS_SINCE: u32 = 8;
/// Member lists and membership changes.
pub const MEMBERS_SINCE: u32 = 8;
/// Erasure and retention. Deleting a secret erases its values.
pub const ERASED_SINCE: u32 = 8;
/// Backups. A renewed cloud writes no links until it has recovered its history.
pub const RESTORED_SINCE: u32 = 8;

/// Backup policies.
pub const BACKUP_POLICIES_SINCE: u32 = 9;
/// The `authentication` kind. An account may store a public key for each of its 64 tokens, and those keys do not count
/// as tokens.
pub const AUTHENTICATION_SINCE: u32 = 9;
/// A non-administrator's free text (`why`, token names) is limited in size. Every account may change itself and changes
/// are kept forever, so any account could otherwise fill the disks.
pub const BOUNDED_SINCE: u32 = 9;
/// A change expires if its secrets do not arrive in time.
pub const EXPIRY_SINCE: u32 = 9;
/// A tenant may not use another customer's tier.
pub const CUSTOMER_TIERS_SINCE: u32 = 9;
/// Agents' signing keys.
pub const KEYS_SINCE: u32 = 9;
/// The command that releases a role for a program that has died.
pub const ABANDON_SINCE: u32 = 9;
/// Secrets whose key is split into shares.
pub const SHARED_SINCE: u32 = 9;
/// Release commands, pinned volumes, liveness checks and deployers.
pub const RELEASES_SINCE: u32 = 9;
/// MX, CAA, NS and wildcard records, and ACME challenges.
pub const RECORDS_SINCE: u32 = 9;
/// A correction rates its month again, new terms start on the next day, and invoices have parties, tax and fees.
pub const CORRECTIONS_SINCE: u32 = 9;
/// A QUARANTINED event can be erased.
pub const QUARANTINED_SINCE: u32 = 9;
/// The results in a link must be those of one of its ancestors.
pub const BRANCH_RESULTS_SINCE: u32 = 9;
