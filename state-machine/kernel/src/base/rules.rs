//! The list of all rules versions. Each `_SINCE` constant is the version that introduced a feature.
//!
//! Every link of the register names the version under which it is executed, and a program stops before a link whose
//! version it does not know. Any change to the result of applying a Raft entry therefore needs a new version.
//!
//! A running cloud always has [`RULES`]. The earlier versions remain because a node applies old Raft entries again, and
//! a renewed cloud executes old blocks. So only `apply`, and code that reads stored data, may ask for one.
//!
//! To change `apply`, append a constant, and raise [`RULES`] if a release already has that value. A released constant
//! never changes.

/// The version of the register rules that this program starts, and the highest that it knows.
pub const RULES: u32 = 13;
/// The highest version that a waiting block could make its cloud adopt. It still sets the register's stored timer when
/// old entries are applied again.
pub const LAST_AUTOMATIC: u32 = 10;

/// The version of the register rules that added devices, tiers, services and placements.
pub const SERVICES_SINCE: u32 = 2;

/// The version of the register rules that added proposals, and the object kinds that record the clouds' decisions:
/// alerts, surveys, moves, credits and DNS traffic.
pub const MOTIONS_SINCE: u32 = 3;

/// The version of the register rules that added queues and their homes. Programs of this version can also read
/// proposals and service measurements from the Raft log.
pub const QUEUES_SINCE: u32 = 4;

/// From this version of the register rules, each change is checked by `Declared::validate`, and for credential
/// ownership, delegated rights and limits.
pub const VALIDATED_SINCE: u32 = 5;
/// The version of the register rules that added `targets` (the clouds that each deliver every message) to
/// `global-quorum` queues, and the command that upgrades the stored state of queues.
pub const QUORUM_TARGETS_SINCE: u32 = 5;
/// The version of the register rules that recognises more states and provinces in the locations of devices.
pub const LATER_STATES_SINCE: u32 = 5;

/// The version of the register rules that added rollouts, ports, resource limits, constraints of tiers, and the
/// commands that store deployments, replica statuses and reported requests.
pub const ROLLOUTS_SINCE: u32 = 6;
/// The version of the register rules that added secrets.
pub const SECRETS_SINCE: u32 = 6;
/// The version of the register rules that added the `set` kind: a list of the objects applied under one name.
pub const SETS_SINCE: u32 = 6;
/// The version of the register rules that added DNS routing policies, endpoint weights, and zones granted to tenants.
pub const POLICIES_SINCE: u32 = 6;

/// The version of the register rules that added the audit log, snapshots, anchors, billing and pricing.
pub const AUDIT_SINCE: u32 = 7;

/// The version of the register rules that added erasure and retention. From it on, deleting a secret erases its values.
pub const ERASED_SINCE: u32 = 8;
/// The version of the register rules that added backups. From it on, a renewed cloud writes no blocks until it has
/// recovered its history.
pub const RESTORED_SINCE: u32 = 8;

/// The version of the register rules that added backup policies.
pub const BACKUP_POLICIES_SINCE: u32 = 9;
/// The version of the register rules that added the `authentication` kind. From it on, an account may store a public
/// key for each of its 64 tokens, and those keys do not count as tokens.
pub const AUTHENTICATION_SINCE: u32 = 9;
/// From this version of the register rules, a non-administrator's free text (`why`, token names) is limited in size.
/// Every account may change itself and changes are kept forever, so any account could otherwise fill the disks.
pub const BOUNDED_SINCE: u32 = 9;
/// From this version of the register rules, a waiting change expires if the secret values that it names do not arrive
/// in time.
pub const EXPIRY_SINCE: u32 = 9;
/// From this version of the register rules, a tenant may not use a tier that belongs to another customer.
pub const CUSTOMER_TIERS_SINCE: u32 = 9;
/// The version of the register rules that added the keys with which agents sign their reports and requests.
pub const KEYS_SINCE: u32 = 9;
/// The version of the register rules that added secrets whose encryption key is split into shares among the clouds.
pub const SHARED_SINCE: u32 = 9;
/// The version of the register rules that added a service's release command (such as a database migration), volumes
/// that pin a replica to its device, liveness checks, and `deployers` (accounts that may update a service's image).
pub const RELEASES_SINCE: u32 = 9;
/// The version of the register rules that added MX, CAA, NS and wildcard DNS records, and ACME challenges.
pub const RECORDS_SINCE: u32 = 9;
/// From this version of the register rules, a correction of usage has its month priced again, a customer's new billing
/// terms start on the next day, and invoices have parties, tax and fees.
pub const CORRECTIONS_SINCE: u32 = 9;
/// From this version of the register rules, a QUARANTINED event can be erased.
pub const QUARANTINED_SINCE: u32 = 9;
/// From this version of the register rules, the hash of execution results that a block carries must be that of one of
/// the block's ancestors, and not of a block on another branch of a fork. A writer also names no later results than
/// the competing blocks do.
pub const BRANCH_RESULTS_SINCE: u32 = 9;
/// The version of the register rules that added root updates, and the replacement of clouds.
pub const ROOT_UPDATES_SINCE: u32 = 9;
/// From this version of the register rules, a cloud's own vote makes an event QUARANTINED only once another cloud has
/// audited that vote.
pub const AUDITED_QUARANTINE_SINCE: u32 = 9;
/// From this version of the register rules, nodes scrub their files again after a queue message brought back the
/// payload of an erased event.
pub const ERASED_MESSAGES_SINCE: u32 = 9;

/// The version of the register rules that added an account's rights on one role, and on the values under a prefix.
pub const OBJECT_RIGHTS_SINCE: u32 = 10;
/// The version of the register rules that added the `value` kind.
pub const VALUES_SINCE: u32 = 10;
/// The version of the register rules that added the `volume` kind, routes to a service's primary, a drain that abandons
/// the volumes of some services, long variables, and further `ADDED_FIELDS` of a service.
pub const STATEFUL_SINCE: u32 = 10;
/// The version of the register rules that added cancellations of invoices, the hold on months after a restore, and the
/// descriptions of meters.
pub const REISSUES_SINCE: u32 = 10;
/// From this version of the register rules, a customer's terms are a list of dated periods, and a credit allows for the
/// discounts of the invoice that it corrects.
pub const PERIODS_SINCE: u32 = 10;
/// From this version of the register rules, a writer ignores one cloud's votes on block numbers far above the others'.
pub const FAR_VOTES_SINCE: u32 = 10;
/// From this version of the register rules, a purge of a queue with targets leaves each target its dead letters, and
/// nothing else.
pub const LOCAL_DEAD_LETTERS_SINCE: u32 = 10;

/// From this version of the register rules, a cloud acts only on input that it can pass on to the third cloud, and each
/// other cloud has its own share of the bounded lists.
pub const PEERS_SINCE: u32 = 11;
/// From this version of the register rules, a queue's home answers only after a second cloud has stored the change, and
/// copies carry leases. It also added the `queue-policy` kind.
pub const FENCED_QUEUES_SINCE: u32 = 11;
/// The version of the register rules that added an account's rights on one queue.
pub const QUEUE_RIGHTS_SINCE: u32 = 11;
/// From this version of the register rules, the values that exist are indexed.
pub const VALUE_INDEX_SINCE: u32 = 11;
/// The version of the register rules that added the `confirmers` kind, and signed decisions.
pub const CONFIRMERS_SINCE: u32 = 11;
/// The version of the register rules that added a service's `sync_probe`.
pub const SYNC_PROBES_SINCE: u32 = 11;
/// From this version of the register rules, a device's new address reaches the replicas of a service one at a time.
pub const ROLLED_ADDRESSES_SINCE: u32 = 11;

/// From this version of the register rules, the other clouds accept a renewal only if a quorum of root keys has
/// approved it.
pub const APPROVED_RENEWALS_SINCE: u32 = 12;
/// From this version of the register rules, each other cloud has its own quota of signer sets, and a successor starts
/// with an empty one.
pub const SIGNER_QUOTAS_SINCE: u32 = 12;
/// From this version of the register rules, a cloud that has used all its epoch numbers can still be replaced, and no
/// cloud waits for an event that only the replaced one announced.
pub const LATE_SUCCESSORS_SINCE: u32 = 12;
/// From this version of the register rules, no cloud can hide a correct cloud's vote on a block, or leave a leader
/// without a block that its follower can vote for. Old proposals are refused, and a successor ignores its predecessor's
/// void votes.
pub const FINAL_SEALS_SINCE: u32 = 12;
/// From this version of the register rules, a cloud keeps the earlier checkpoints that its certificates rest on.
pub const KEPT_CHECKPOINTS_SINCE: u32 = 12;
/// From this version of the register rules, only audited votes quarantine an event, and a quarantine is permanent.
pub const PERMANENT_QUARANTINE_SINCE: u32 = 12;
/// From this version of the register rules, a renewed cloud repeats the votes that certificates need, and its peers
/// record that.
pub const REPEATED_VOTES_SINCE: u32 = 12;

/// From this version of the register rules, a queue's new home drops its predecessor's unconfirmed messages, a repeated
/// receive never shortens a lease, and only the home expires a message.
pub const EXACT_QUEUES_SINCE: u32 = 12;

/// The version of the register rules that added the interval of cuts to the `audit` object.
pub const CUT_INTERVAL_SINCE: u32 = 12;
/// From this version of the register rules, a snapshot must have the size and the root of the register's cut.
pub const CHECKED_SNAPSHOTS_SINCE: u32 = 12;
/// From this version of the register rules, an account or key never confirms for a second cloud of a tenant, and a
/// confirmer gets no right to publish to a `global-quorum` queue.
pub const ONE_CLOUD_PER_CONFIRMER_SINCE: u32 = 12;

/// From this version of the register rules, only an administrator extends the access of an account whose access file
/// expires.
pub const EXPIRING_ACCESS_SINCE: u32 = 12;

/// From this version of the register rules, a frozen role's last holder may return, and the alert of a silent device
/// says when it is back.
pub const RETURNS_SINCE: u32 = 12;

/// From this version of the register rules, a checkpoint in evidence is valid if any signer set of its epoch signed it,
/// and a mirror takes the highest serial among the sets that fit a checkpoint.
pub const EVERY_SIGNER_SET_SINCE: u32 = 13;
/// From this version of the register rules, a cloud never audits two contradictory votes, even without evidence. It
/// proves votes in a mirror's tail too, and either vote of a convicted cloud can quarantine an event.
pub const DOUBLE_VOTES_SINCE: u32 = 13;
/// From this version of the register rules, a SEALED event keeps its content, whatever votes and audits follow.
pub const PERMANENT_SEALS_SINCE: u32 = 13;
/// From this version of the register rules, a checkpoint that audits one branch of a retired log does not replace an
/// earlier one that is true of another branch.
pub const KEPT_BY_BRANCH_SINCE: u32 = 13;
/// From this version of the register rules, a convicted cloud's testimony counts as audited only under the very root
/// that the third cloud has audited.
pub const EXACT_WITNESS_SINCE: u32 = 13;
/// From this version of the register rules, a predecessor's vote counts against a successor only under a head which
/// that successor has named itself.
pub const OWN_HEADS_SINCE: u32 = 13;
/// From this version of the register rules, leaders order the blocks in terms, and no cloud votes on a block.
pub const TERMS_SINCE: u32 = 13;
/// The version of the register rules that added the `seed` kind, and tenants whose secrets derive from it.
pub const SEED_SINCE: u32 = 13;
/// From this version of the register rules, a change expires only after seven days, however many blocks have followed.
pub const CHANGE_DAYS_SINCE: u32 = 13;
/// From this version of the register rules, the clouds confirm a withdrawal by themselves, and index corrections and
/// subjects.
pub const INDEX_SINCE: u32 = 13;
/// From this version of the register rules, only an acknowledgement releases the messages that name a message in `after`, and a
/// queue with targets has no default TTL.
pub const SAFE_QUEUES_SINCE: u32 = 13;
/// From this version of the register rules, a set lists the fields that its files have stated.
pub const STATED_FIELDS_SINCE: u32 = 13;
/// From this version of the register rules, a retention also erases the events that confirmers have rejected.
pub const REJECTED_EXPIRE_SINCE: u32 = 13;
/// The version of the register rules that added the `role-control` kind, and reserved the source of a role's ledger.
pub const SAFE_ROLES_SINCE: u32 = 13;
/// From this version of the register rules, an undated downgrade starts next month, an undated tax this month, and a late SLA credit is on the next invoice.
pub const SAFE_TERMS_SINCE: u32 = 13;
