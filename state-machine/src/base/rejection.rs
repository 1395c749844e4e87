//! The reasons for which a command is refused. A rejection is a deterministic value, the same on every replica, and the
//! rejected command changed nothing.

pub use crate::base::code::Code;

use crate::base::ids::{EventKey, Hash, HolderId, LeaseId, TenantId};
use crate::base::limits::{MAX_AGENTS, MAX_KEYS, MAX_LEASES, MAX_TENANTS};
use crate::base::records::Broken;
use serde::{Deserialize, Serialize};

/// The reason why a command was refused. Add variants only at the end, because nodes exchange them by index. A new
/// domain needs no variant of its own; it uses [`Rejection::Refused`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("tenant {0} is unknown here; create it on every cloud with `tercet tenant create {0}`")]
    UnknownTenant(TenantId),
    #[error("event {key} of tenant {tenant} is unknown here; submit it first, or wait until this cloud has caught up")]
    UnknownEvent { tenant: TenantId, key: EventKey },
    #[error(
        "id {key} was already used for different content, first seen with content hash {first}; submit the new \
         content under a new id"
    )]
    IdReuse { key: EventKey, first: Hash },
    #[error("this cloud already voted on {0} and cannot vote again; submit a new event that supersedes it")]
    AlreadyVoted(EventKey),
    #[error("this cloud has no content with hash {0} for that event; `tercet event contents ID` lists the contents")]
    UnknownContent(Hash),
    #[error(
        "tenant {0} confirms events automatically; only a tenant with manual confirmation lets operators confirm or \
         reject them"
    )]
    NotManual(TenantId),
    #[error("tenant {tenant} has reached its limit of {pending} events waiting for FINAL; retry when some are FINAL")]
    QuotaExceeded { tenant: TenantId, pending: u64 },
    #[error("{0}")]
    InvalidContent(String),
    #[error("a tenant's id, secret and unsigned flag cannot be changed; create another tenant")]
    TenantFixed(TenantId),
    #[error("a federation has at most {} tenants", MAX_TENANTS)]
    TooManyTenants,
    #[error("a tenant has 1 to {} keys, or none if it is unsigned", MAX_KEYS)]
    BadTenantKeys,
    #[error("the epoch was refused: {0}")]
    BadEpoch(String),
    #[error("the evidence was refused: {0}")]
    BadEvidence(String),
    #[error(
        "this cloud cannot vote now: it lost its state, and is waiting to be renewed or for the closing statements \
         of the other clouds (`tercet status` says which); try another cloud"
    )]
    EpochNotOpen,
    #[error("the command exceeds a limit: {0}")]
    TooLarge(String),
    #[error(
        "tenant {tenant} has no role {lease} here; create it on every cloud with `tercet role create {lease} --tenant {tenant}`"
    )]
    UnknownLease { tenant: TenantId, lease: LeaseId },
    #[error("the scope and lease of role {lease} of tenant {tenant} cannot be changed; create another role")]
    LeaseFixed { tenant: TenantId, lease: LeaseId },
    #[error("tenant {0} has reached the limit of {max} roles; delete a role first", max = MAX_LEASES)]
    TooManyLeases(TenantId),
    #[error("{0}")]
    BadLease(String),
    #[error("{holder} holds role {lease} with token {token}; retry when its lease has expired")]
    LeaseHeld { lease: LeaseId, holder: HolderId, token: u64 },
    #[error("that fencing token of role {lease} is stale; a new tenure needs {least} or more")]
    StaleToken { lease: LeaseId, least: u64 },
    #[error("role {0} is frozen: it cannot get a new holder until an operator thaws it")]
    LeaseFrozen(LeaseId),
    #[error("the grant was refused: {0}")]
    BadGrant(String),
    #[error(
        "tenant {tenant} has no agent {agent} here; create it on every cloud with `tercet agent create {agent} --tenant {tenant}`"
    )]
    UnknownAgent { tenant: TenantId, agent: HolderId },
    #[error("tenant {0} has reached the limit of {max} agents; delete an agent first", max = MAX_AGENTS)]
    TooManyAgents(TenantId),
    #[error("{0}")]
    BadAgent(String),
    #[error(
        "the report is not signed with the key of agent {0}; check whether its key file is outdated or belongs to \
         another agent"
    )]
    ForgedReport(HolderId),
    #[error("agent {agent} already reported up to boot {boot}, sequence {sequence}; a report is accepted only once")]
    ReplayedReport { agent: HolderId, boot: u64, sequence: u64 },
    #[error("{0} is a witness: it only reports, and cannot hold a role")]
    Witness(HolderId),
    #[error("this cloud may have forgotten a vote on role {lease}; retry in {left_ms} ms")]
    LeaseWaits { lease: LeaseId, left_ms: u64 },
    #[error(
        "this cloud does not vote on roles yet: since this node started, no other cloud has reported how much of \
         this cloud's log it holds; check the network links to the other clouds"
    )]
    NothingShown,
    #[error("{detail}")]
    Refused { code: Code, detail: String },
}

/// The error of a command: a rejection, on which all replicas agree, or a local failure that stops this node. The `?`
/// operator converts either into this type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Refused(#[from] Rejection),
    #[error(transparent)]
    Broken(#[from] Broken),
}

pub(crate) type Answer<T = ()> = Result<T, Error>;

/// Refuses a command with this code and text.
pub(crate) fn refuse<T>(code: Code, detail: String) -> Answer<T> {
    Err(Rejection::Refused { code, detail }.into())
}

/// Separates a rejection, which is returned to the client (inner result), from a failure that stops the node (outer
/// result).
pub(crate) fn reply<T>(answer: Answer<T>) -> Result<Result<T, Rejection>, Broken> {
    match answer {
        Ok(done) => Ok(Ok(done)),
        Err(Error::Refused(rejection)) => Ok(Err(rejection)),
        Err(Error::Broken(broken)) => Err(broken),
    }
}

impl Rejection {
    /// The error code that the API returns for this rejection.
    pub fn code(&self) -> Code {
        match self {
            Self::UnknownTenant(_) => Code::UnknownTenant,
            Self::UnknownEvent { .. } => Code::UnknownEvent,
            Self::IdReuse { .. } => Code::IdReuse,
            Self::AlreadyVoted(_) => Code::AlreadyVoted,
            Self::UnknownContent(_) => Code::UnknownContent,
            Self::NotManual(_) => Code::NotManual,
            Self::QuotaExceeded { .. } => Code::QuotaExceeded,
            Self::InvalidContent(_) | Self::BadTenantKeys => Code::InvalidRequest,
            Self::TenantFixed(_) => Code::TenantFixed,
            Self::TooManyTenants | Self::TooLarge(_) => Code::TooLarge,
            Self::BadEpoch(_) => Code::BadEpoch,
            Self::BadEvidence(_) => Code::BadEvidence,
            Self::EpochNotOpen | Self::NothingShown => Code::EpochNotOpen,
            Self::UnknownLease { .. } => Code::UnknownLease,
            Self::LeaseFixed { .. } => Code::LeaseFixed,
            Self::TooManyLeases(_) => Code::TooLarge,
            Self::BadLease(_) => Code::InvalidRequest,
            Self::LeaseHeld { .. } | Self::LeaseWaits { .. } => Code::LeaseHeld,
            Self::StaleToken { .. } => Code::StaleToken,
            Self::LeaseFrozen(_) => Code::LeaseFrozen,
            Self::BadGrant(_) => Code::BadGrant,
            Self::UnknownAgent { .. } => Code::UnknownAgent,
            Self::TooManyAgents(_) => Code::TooLarge,
            Self::BadAgent(_) => Code::InvalidRequest,
            Self::ForgedReport(_) => Code::BadSignature,
            Self::ReplayedReport { .. } => Code::ReplayedReport,
            Self::Witness(_) => Code::Witness,
            Self::Refused { code, .. } => *code,
        }
    }
}
