//! Leases for leader election: a name with at most one holder at a time, and a monotonically increasing fencing token.
//! Each cloud has one vote, and the scope sets how many votes form a grant. Grants can be verified offline.
//!
//! Time provides mutual exclusion; the token fences a holder that acts late. A holder reads its clock *before* it sends
//! a claim, and acts for the duration D from that reading. A cloud votes for another candidate only after the holder's
//! signed release, or once its leader has measured W = D(1+r)/(1-r) on its own clock since the latest vote. So a new
//! holder is granted the lease only after the previous one had to stop, provided that no clock drifts by more than the
//! rate r (Gray and Cheriton, "Leases", SOSP 1989).

mod apply;
mod bytes;
mod campaign;
mod declared;
mod grant;
mod judge;
mod ledger;
mod waits;

#[doc(hidden)]
pub use crate::base::limits::MAX_LEASES;
#[doc(hidden)]
pub use apply::{all, apply, drop_votes, find, history};
pub use bytes::MAX_GRANT_BYTES;
pub use campaign::Look;
#[doc(hidden)]
pub use campaign::{Campaign, Plan, Unusable};

#[doc(hidden)]
pub use declared::{ControlSpec, RoleSpec};
pub use grant::{Grant, Granted, NotGranted, NotVoted, SignedVote};
#[doc(hidden)]
pub use ledger::entry as ledger_entry;
pub(crate) use ledger::is_entry as is_ledger_entry;
#[doc(hidden)]
pub use waits::{MAX_WAITS, Waits};

use crate::base::ids::{CloudId, EpochId, FedId, HolderId, InvalidId, LeaseId, TenantId};
use crate::base::signature::{PublicKey, Signature, SignatureError, SigningKey};
use crate::base::time::{Millis, WallMillis};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The shortest duration of a lease, in milliseconds.
#[doc(hidden)]
pub const MIN_DURATION_MS: u32 = 200;
/// The longest duration of a lease, in milliseconds.
#[doc(hidden)]
pub const MAX_DURATION_MS: u32 = 600_000;
/// The maximum number of rows in the history of one lease. Older ones are overwritten.
#[doc(hidden)]
pub const MAX_HISTORY: u64 = 1_000;

/// The number of fencing tokens that a role can use while no cloud starts a new epoch. Each new epoch raises the lowest
/// allowed token by this much, so that it exceeds every token that the renewed cloud may have forgotten.
const TOKENS_BETWEEN_RENEWALS: u64 = 1 << 32;
/// A margin on fencing tokens, because clouds may demand different minimums. To win the third cloud's vote too, a
/// candidate exceeds the lowest token that a quorum accepts by at most this margin. A cloud accepts at most twice this
/// margin above its own minimum, so a Byzantine party needs tens of thousands of tenures, not one, to use up the
/// tokens.
#[doc(hidden)]
pub const TOKEN_SPREAD: u64 = 1 << 16;

/// The maximum extra time that a candidate waits for a free lease, so that a higher-ranked one can claim it first.
const MAX_RANK_DELAY: Duration = Duration::from_secs(1);

/// The maximum tolerated error in a clock's rate, r = 1 %, as (numerator, denominator).
const DRIFT: (u64, u64) = (1, 100);

/// The clouds whose votes are needed to grant a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Scope {
    /// One cloud's vote suffices. The lease is unavailable while that cloud is down.
    Cloud(CloudId),
    /// A quorum of clouds must vote, so the lease survives the loss of one cloud. A Byzantine cloud can vote twice and
    /// give two holders grants with the same fencing token; two such grants with the same renewal number convict that
    /// cloud.
    Global,
    /// All clouds must vote. The lease has at most one holder even if two clouds are Byzantine, but it is unavailable
    /// while any cloud is down.
    Strict,
}

/// A lease's settings on one cloud. Scope and duration never change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The tenant that owns the role.
    pub tenant: TenantId,
    /// The role's name within its tenant.
    pub lease: LeaseId,
    /// The clouds whose votes a holder needs.
    pub scope: Scope,
    /// How long a holder may act without renewing, in milliseconds.
    pub duration_ms: u32,
    /// The preferred holder. Other candidates delay their claims so that it can go first.
    pub preferred: Option<HolderId>,
    /// While the lease is frozen, only its last holder gets a vote.
    pub frozen: bool,
}

/// A candidate's request for a cloud's vote. A cloud votes once for each combination of lease, fencing token and
/// renewal number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The tenant that owns the role.
    pub tenant: TenantId,
    /// The role's name within its tenant.
    pub lease: LeaseId,
    /// The fencing token: a new one for each tenure.
    pub token: u64,
    /// The claim's number within its tenure: 0 for the first claim, and one more for each renewal.
    pub renewal: u64,
    /// The name under which the candidate would hold the role.
    pub holder: HolderId,
    /// The public key of the claiming process. A process that restarts under the same name has a new key, so it is a
    /// new holder and cannot count the votes that its predecessor requested.
    pub session: PublicKey,
    /// How long a holder may act without renewing, in milliseconds.
    pub duration_ms: u32,
}

/// A lease claim, signed with the session key of the claiming process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedClaim {
    /// The request for a vote.
    pub claim: Claim,
    /// The signature of `Claim::message` by the claim's session key.
    pub signature: Signature,
}

/// A holder's signed statement that it has stopped acting under a fencing token. Clouds may then vote for the next
/// holder without waiting for the lease to expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The tenant that owns the role.
    pub tenant: TenantId,
    /// The role's name within its tenant.
    pub lease: LeaseId,
    /// The fencing token of the tenure that ends.
    pub token: u64,
    /// The public key of the holder's process. A restarted process has a new one.
    pub session: PublicKey,
    /// The successor in a planned handover. All other candidates must still wait for the lease to expire.
    pub to: Option<HolderId>,
    /// The signature of `Release::message` by the session key.
    pub signature: Signature,
}

/// A cloud's vote for a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The cloud that votes.
    pub cloud: CloudId,
    /// The cloud's epoch, whose node keys sign the vote.
    pub epoch: EpochId,
    /// The claim that gets the vote.
    pub claim: Claim,
    /// The clouds whose votes a holder needs.
    pub scope: Scope,
    /// The time of the vote by the cloud's wall clock, for display only.
    pub voted_at: WallMillis,
}

/// Identifies one vote on a lease by its fencing token and renewal number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ballot {
    /// The tenure's fencing token.
    pub token: u64,
    /// The claim's number within its tenure: 0 for the first claim, and one more for each renewal.
    pub renewal: u64,
}

/// A lease as one cloud knows it.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The role's settings on this cloud.
    pub spec: Spec,
    /// This cloud's latest vote for a claim on this lease.
    pub vote: Option<Vote>,
    /// `Some` once the holder that this cloud last voted for has released the role. The inner value is the successor,
    /// if the release named one.
    pub released: Option<Option<HolderId>>,
    /// The role's current or last tenure. The cloud learns it from the latest grant that a holder has sent to it.
    pub tenure: Option<Tenure>,
    /// How often the role's holder has changed, according to the grants that holders have sent to this cloud.
    pub transitions: u64,
    /// The total time without a holder between tenures, in milliseconds.
    pub vacant_ms: u64,
    /// The number of history rows written so far, which is also the number of the next row.
    pub changes: u64,
}

/// One holder's term under one fencing token, as this cloud recorded it from a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tenure {
    /// The name under which the process holds the role.
    pub holder: HolderId,
    /// The public key of the holder's process. A restarted process has a new one.
    pub session: PublicKey,
    /// The tenure's fencing token.
    pub token: u64,
    /// The earliest wall-clock time among the votes of the grant.
    pub acquired_at: WallMillis,
    /// Whether the holder gave the role up, instead of letting its lease expire.
    pub released: bool,
    /// The time, by the Raft log's clock, after which the holder may no longer act. Each vote for a renewal extends it.
    pub ends: Millis,
    /// The votes of the grant, kept as evidence in case a conflicting grant with the same fencing token appears.
    pub votes: Vec<SignedVote>,
    /// If a second process presented a grant with this tenure's fencing token (split brain): that process's public key.
    /// It is kept so that the conflict is reported only once.
    pub contested: Option<PublicKey>,
}

/// One row of a lease's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// The row's position in the role's history, from 0.
    pub number: u64,
    /// The time of the history row by the clock of the cloud's Raft log, in milliseconds.
    pub at: Millis,
    /// Unix time in milliseconds, by the wall clock of the node that received the request. It is for display only.
    pub time: WallMillis,
    /// The author of the history row: an account, an unverified name given without an account, or the holder for a
    /// change of tenure.
    pub by: Option<String>,
    /// The reason that the author gave for the action that this row of the role's history records.
    pub why: Option<String>,
    /// What happened to the role, such as a change of its holder.
    pub what: What,
}

/// What happened to a role, as one row of its history records it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum What {
    /// The role was created, or declared again after its deletion.
    Created,
    /// The preferred holder or the frozen flag changed.
    Changed {
        /// The preferred holder after the change.
        preferred: Option<HolderId>,
        /// Whether the role is frozen after the change.
        frozen: bool,
    },
    /// A holder showed the grant of a new tenure.
    Acquired {
        /// The holder of the tenure with this fencing token.
        holder: HolderId,
        /// The tenure's fencing token.
        token: u64,
        /// The earliest wall-clock time among the votes of the grant.
        acquired_at: WallMillis,
        /// How the previous tenure ended.
        because: Because,
        /// The time for which the lease had no holder, in milliseconds of the Raft log's clock. It is absent for the
        /// first holder.
        vacant_ms: Option<u64>,
    },
    /// The holder gave the role up.
    Released {
        /// The holder of the tenure with this fencing token.
        holder: HolderId,
        /// The tenure's fencing token.
        token: u64,
        /// The successor, in a planned handover.
        to: Option<HolderId>,
    },
    /// Two holders showed a grant with the same fencing token: a cloud voted twice.
    SplitBrain {
        /// The tenure's fencing token.
        token: u64,
        /// The holder of the tenure with this fencing token.
        holder: HolderId,
        /// The holder of the conflicting grant.
        other: HolderId,
    },
}

/// Why a lease got a new holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Because {
    /// This cloud knows no earlier tenure.
    First,
    /// The previous holder's lease expired without a release.
    Expired,
    /// The previous holder released the role.
    Released,
}

/// The author, reason and wall-clock time of a request that modifies a lease. They only go into the lease's history:
/// the API has already authorized the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// The name of the request's author, of at most `Asked::MAX_BYTES` bytes.
    pub by: Option<String>,
    /// The reason that the author gave for the request, of at most `Asked::MAX_BYTES` bytes.
    pub why: Option<String>,
    /// The time of the request, by the receiving node's wall clock.
    pub at: WallMillis,
}

/// An agent that is a candidate for a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Candidate {
    /// The agent's name within the role's tenant.
    pub agent: HolderId,
    /// The replication position that the agent reported for its service; not a cloud's epoch. The candidate with the
    /// higher position ranks first.
    pub epoch: u64,
    /// The agent's declared weight. It ranks the candidates that report the same replication position.
    pub weight: u32,
    /// Whether the agent reported that it could take over now.
    pub ready: bool,
    /// The age of the agent's latest report, in milliseconds of the Raft log's clock.
    pub heard_ms_ago: u64,
}

/// The candidates for a lease, highest-ranked first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    /// The candidates for the role, highest-ranked first.
    pub candidates: Vec<Candidate>,
}

impl Election {
    /// The highest-ranked candidate.
    pub fn leader(&self) -> Option<&HolderId> {
        self.candidates.first().map(|first| &first.agent)
    }
}

/// A command on a lease. Its wall-clock time, if it has one, comes from the node that received the request.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a lease, or changes its preferred holder and frozen flag.
    Put(Spec, Asked),
    /// Requests this cloud's vote for a claim. The Raft leader has already verified the claim's signature.
    Vote {
        claim: Claim,
        /// This cloud's latest vote on the lease, if the Raft leader has seen it expire. The expiry counts only if no
        /// newer vote exists when the Raft entry is applied.
        waited_out: Option<Ballot>,
        voted_at: WallMillis,
    },
    /// Releases a tenure. The Raft leader has already verified the holder's signature.
    Release(Release, WallMillis),
    /// Shows this cloud a grant, so that it learns the current holder. `apply` verifies the grant.
    Show(Grant, WallMillis),
    /// Creates a lease that is declared as a role, keeping any preferred holder and frozen flag. Each replica derives
    /// this command from the register; it is never a Raft entry.
    Declare {
        tenant: TenantId,
        lease: LeaseId,
        scope: Scope,
        duration_ms: u32,
        /// The tenant in which changes of the holder become events.
        ledger: Option<TenantId>,
        asked: Asked,
    },
    /// Removes a lease, so that no claim on it gets a vote. Its last vote is kept, so that fencing tokens keep
    /// increasing if the lease is created again.
    Remove { tenant: TenantId, lease: LeaseId },
    /// Releases a role on behalf of a holder that has stopped answering. The role's history gives [`ABANDONED`] as the
    /// reason.
    Abandon(Release, WallMillis),
    /// Like `Vote`, from rules 10 on: the claim may be shorter than the lease, or move its holder to a new fencing
    /// token.
    Claim { claim: Claim, waited_out: Option<Ballot>, voted_at: WallMillis },
    /// Like `Show`, but the history records a holder's move to a new fencing token as such, and not as a failover.
    ShowMove(Grant, WallMillis),
    /// Sets a lease's freeze and preferred holder. Like `Declare`, it is derived from the register.
    Control { tenant: TenantId, lease: LeaseId, frozen: bool, preferred: Option<HolderId>, asked: Asked },
}

/// The reason that a role's history gives for a tenure that continues the previous one.
#[doc(hidden)]
pub const MOVED: &str = "the holder moved to a new token after a cloud was renewed";

/// The reason that a role's history gives when the role was released on behalf of a holder that stopped answering.
#[doc(hidden)]
pub const ABANDONED: &str = "the program did not renew it in time";

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
pub enum Fact {
    /// A lease was created, or its preferred holder or frozen flag changed.
    LeasePut {
        tenant: TenantId,
        lease: LeaseId,
    },
    /// This cloud voted for a new tenure. Renewals emit no fact.
    LeaseVoted {
        tenant: TenantId,
        lease: LeaseId,
        token: u64,
        holder: HolderId,
    },
    LeaseReleased {
        tenant: TenantId,
        lease: LeaseId,
        token: u64,
        holder: HolderId,
        to: Option<HolderId>,
    },
    /// A holder sent this cloud the grant of a new tenure.
    LeaseAcquired {
        tenant: TenantId,
        lease: LeaseId,
        token: u64,
        holder: HolderId,
        /// The milliseconds for which the lease had no holder. It is absent for the first holder.
        vacant_ms: Option<u64>,
    },
    /// Two holders showed a grant with the same fencing token: a cloud voted twice.
    SplitBrain {
        tenant: TenantId,
        lease: LeaseId,
        token: u64,
        holder: HolderId,
        other: HolderId,
        /// The votes of the two conflicting grants. A cloud that appears in both has voted twice.
        #[serde(skip)]
        votes: [Vec<SignedVote>; 2],
    },
}

impl Fact {
    /// The tenant that owns the lease.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::LeasePut { tenant, .. }
            | Self::LeaseVoted { tenant, .. }
            | Self::LeaseReleased { tenant, .. }
            | Self::LeaseAcquired { tenant, .. }
            | Self::SplitBrain { tenant, .. } => Some(tenant),
        }
    }
}

impl Asked {
    /// The maximum length, in bytes, of the author's name (`by`) and of the reason (`why`) in a role's history.
    pub const MAX_BYTES: usize = 256;

    fn by(holder: &HolderId, at: WallMillis) -> Self {
        Self { by: Some(holder.to_string()), why: None, at }
    }

    /// Validates the author's name and the reason, which are printed on terminals and stored by every replica.
    pub fn check(&self) -> Result<(), String> {
        for (what, text) in [("by", &self.by), ("why", &self.why)] {
            let Some(text) = text else { continue };
            if text.is_empty() || text.len() > Self::MAX_BYTES || text.chars().any(char::is_control) {
                let most = Self::MAX_BYTES;
                return Err(format!("`{what}` must be a string of 1 to {most} bytes without control characters"));
            }
        }
        Ok(())
    }
}

/// The time that a Raft leader waits after a vote before it votes for another tenure: W = D(1+r)/(1-r), rounded up, for
/// the lease duration D and the maximum clock drift r (PROTOCOL.md section 14, "Time"). By then the holder has stopped,
/// even if its clock is slow by r and the leader's is fast by r. A shorter wait would let two holders act at once.
#[doc(hidden)]
pub fn wait_for(duration_ms: u32) -> Duration {
    let (slow, of) = DRIFT;
    if mutant!(LeaseWaitTooShort) {
        return Duration::from_millis(u64::from(duration_ms) / 2);
    }
    Duration::from_millis((u64::from(duration_ms) * (of + slow)).div_ceil(of - slow))
}

/// The number that every new fencing token must exceed: 2^32 times the sum of the clouds' latest epoch numbers. A cloud
/// that lost its data has forgotten the tokens that it voted for. Its new epoch raises this floor above all of them, so
/// no token is granted twice.
fn token_floor(numbers: impl Iterator<Item = u32>) -> u64 {
    numbers.map(u64::from).sum::<u64>().saturating_mul(TOKENS_BETWEEN_RENEWALS)
}

/// Whether some cloud began a new epoch between two fencing tokens.
fn is_of_later_epoch(token: u64, earlier: u64) -> bool {
    token / TOKENS_BETWEEN_RENEWALS > earlier / TOKENS_BETWEEN_RENEWALS
}

impl Claim {
    /// The claim's fencing token and renewal number.
    pub fn ballot(&self) -> Ballot {
        Ballot { token: self.token, renewal: self.renewal }
    }

    /// Whether two claims on a role belong to the same tenure: they have the same fencing token and holder, and were
    /// signed by the same process.
    pub fn is_of_tenure(&self, other: &Self) -> bool {
        let same_session = self.session == other.session || mutant!(LeaseSessionIgnored);
        (self.token, &self.holder) == (other.token, &other.holder) && same_session
    }

    /// Signs the claim with the key of the claiming process.
    pub fn sign(self, fed: &FedId, key: &SigningKey) -> SignedClaim {
        let signature = key.sign(&self.message(fed));
        SignedClaim { claim: self, signature }
    }
}

impl SignedClaim {
    /// Verifies the signature by the key of the claiming process.
    pub fn verify(&self, fed: &FedId) -> Result<(), SignatureError> {
        self.claim.session.verify(&self.claim.message(fed), &self.signature)
    }
}

impl Release {
    /// Builds and signs the release of the tenure that `claim` belongs to. `to` names a successor.
    pub fn sign(fed: &FedId, claim: &Claim, to: Option<HolderId>, key: &SigningKey) -> Self {
        let Claim { tenant, lease, token, session, .. } = claim.clone();
        let mut release = Self { tenant, lease, token, session, to, signature: Signature([0; 64]) };
        release.signature = key.sign(&release.message(fed));
        release
    }

    /// Verifies that the release is signed by the key of the holder's process.
    pub fn verify(&self, fed: &FedId) -> Result<(), SignatureError> {
        self.session.verify(&self.message(fed), &self.signature)
    }
}

impl Tenure {
    /// Whether the claim continues this tenure under a fencing token of a later epoch.
    pub fn is_moved_by(&self, claim: &Claim) -> bool {
        !self.released && self.session == claim.session && is_of_later_epoch(claim.token, self.token)
    }

    /// Whether the claim belongs to this tenure.
    pub fn is_of(&self, claim: &Claim) -> bool {
        (self.token, &self.holder, self.session) == (claim.token, &claim.holder, claim.session)
    }
}

impl Lease {
    /// The extra time that a candidate waits before it claims a free role, so that higher-ranked candidates can claim
    /// first (PROTOCOL.md section 15). Agents that report themselves ready to take over rank first, in the order of
    /// `election`, and then all other candidates. The role's preferred holder does not wait, unless it is one of the
    /// ready agents, in which case its rank applies. A holder that failed to renew ranks last, so no one waits for it.
    fn rank_delay(&self, candidate: Option<&HolderId>, election: &Election) -> Duration {
        let lapsed = self.vote.as_ref().filter(|_| self.released.is_none()).map(|vote| &vote.claim.holder);
        let ready = election.candidates.iter().filter(|candidate| candidate.ready).map(|candidate| &candidate.agent);
        let awaited: Vec<&HolderId> = ready.filter(|agent| Some(*agent) != lapsed).collect();
        let preferred = self.spec.preferred.as_ref().filter(|preferred| Some(*preferred) != lapsed);
        let place = match awaited.iter().position(|agent| Some(*agent) == candidate) {
            Some(place) => place,
            None if preferred.is_some() && preferred == candidate => 0,
            None => awaited.len() + usize::from(preferred.is_some()),
        };
        let step = u64::from(self.spec.duration_ms) / 4;
        MAX_RANK_DELAY.min(Duration::from_millis(step.saturating_mul(place as u64)))
    }

    /// The time until this cloud's latest vote on the role expires, so that the cloud may vote for another holder.
    /// `known_for` is the time since the Raft leader first saw that vote.
    pub fn left(&self, known_for: Duration) -> Duration {
        self.wait().saturating_sub(known_for)
    }

    /// How long the latest vote binds this cloud. A holder's latest claim covers all its earlier grants
    /// ([`Campaign::ask_for`]). A forgotten vote may have been for the whole lease.
    fn wait(&self) -> Duration {
        wait_for(self.vote.as_ref().map_or(self.spec.duration_ms, |vote| vote.claim.duration_ms))
    }

    /// Whether this session has the cloud's vote under a fencing token of an earlier epoch than `token`. It may then
    /// move to `token` without waiting, because the wait protects only that session.
    pub fn may_move(&self, session: &PublicKey, token: u64) -> bool {
        let vote = self.vote.as_ref().filter(|_| self.released.is_none());
        vote.is_some_and(|vote| vote.claim.session == *session && is_of_later_epoch(token, vote.claim.token))
    }

    /// The fencing token and renewal number of this cloud's latest vote.
    pub fn ballot(&self) -> Option<Ballot> {
        self.vote.as_ref().map(|vote| vote.claim.ballot())
    }

    /// Whether the holder that this cloud last voted for has released the lease, either to any successor or to
    /// `candidate`.
    pub fn is_free_for(&self, candidate: Option<&HolderId>) -> bool {
        match &self.released {
            None => false,
            Some(None) => true,
            Some(Some(to)) => Some(to) == candidate,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cloud(cloud) => write!(f, "cloud:{cloud}"),
            Self::Global => f.write_str("global"),
            Self::Strict => f.write_str("strict"),
        }
    }
}

impl std::str::FromStr for Scope {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        match text {
            "global" => Ok(Self::Global),
            "strict" => Ok(Self::Strict),
            other => match other.strip_prefix("cloud:") {
                Some(cloud) => CloudId::new(cloud).map(Self::Cloud),
                None => Err(InvalidId::new("scope", other, "use global, strict or cloud:NAME")),
            },
        }
    }
}

string_conversions!(Scope, str::parse, InvalidId);
