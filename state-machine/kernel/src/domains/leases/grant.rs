//! A cloud's signed lease vote, and the grant that a quorum of votes forms. A third party can verify both with only the
//! federation's public keys.

use super::{Claim, Scope, Vote};
use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, FedId, HolderId, LeaseId, NodeId, TenantId};
use crate::base::opening::Opening;
use crate::base::roots::Roots;
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::signer_set::signers_among;
use crate::base::time::WallMillis;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A cloud's vote for a claim on a role, with its nodes' signatures, sorted by node. There are exactly as many
/// signatures as the cloud's epoch requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedVote {
    /// The cloud's vote, which its nodes signed.
    pub vote: Vote,
    /// Each signing node, with its signature of `Vote::message`.
    pub signatures: Vec<(NodeId, Signature)>,
}

/// The reason why a vote fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotVoted {
    /// The trust bundle has no valid certificate of the vote's epoch.
    #[error(
        "epoch {epoch} of {cloud} is not in the trust bundle; get a newer bundle, unless the grant is from another cluster"
    )]
    UnknownEpoch { cloud: CloudId, epoch: String },
    /// The vote does not have exactly `threshold` valid signatures, sorted by node.
    #[error(
        "the vote of {cloud} is not signed by exactly {threshold} of its nodes; if it has new keys, get a newer trust bundle"
    )]
    NotSigned { cloud: CloudId, threshold: u32 },
}

/// The clouds' votes for one claim, enough to meet the lease's scope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The claim that every vote is for.
    pub claim: Claim,
    /// The clouds whose votes a holder needs.
    pub scope: Scope,
    /// The votes, sorted by cloud.
    pub votes: Vec<SignedVote>,
}

/// The reason why a grant fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotGranted {
    /// One of the votes fails verification.
    #[error(transparent)]
    Vote(#[from] NotVoted),
    /// The votes are not sorted by cloud, a cloud votes twice, or a vote is for another claim or scope.
    #[error("its votes are not sorted by cloud, are not all for its claim and scope, or a cloud votes twice")]
    Form,
    /// The votes do not meet the role's scope.
    #[error("the votes of {voters} are not enough to grant a role with scope {scope}")]
    TooFew { voters: String, scope: Scope },
    /// The text cannot be decoded as a grant.
    #[error("it is not a grant: {0}")]
    Malformed(String),
}

/// The contents of a verified grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Granted {
    /// The tenant that owns the role.
    pub tenant: TenantId,
    /// The role's name within its tenant.
    pub lease: LeaseId,
    /// The name under which the process holds the role.
    pub holder: HolderId,
    /// The public key of the holder's process. A restarted process has a new one.
    pub session: PublicKey,
    /// The role's scope as text: `global`, `strict` or `cloud:NAME`.
    pub scope: String,
    /// A number that increases with each tenure. A resource must refuse a lower one than it has seen.
    pub fencing_token: u64,
    /// The claim's number within its tenure: 0 for the first claim, and one more for each renewal.
    pub renewal: u64,
    /// The clouds that voted, sorted by name.
    pub clouds: Vec<CloudId>,
    /// The earliest wall-clock time among the grant's votes.
    pub acquired_at: WallMillis,
    /// The latest time at which the holder acts on this grant, by the wall clock of the cloud that voted first. Wall
    /// clocks can be wrong, so a resource must rely on the fencing token instead.
    pub expires_at: WallMillis,
}

impl Vote {
    /// Signs this vote with one node's key.
    pub fn sign(&self, fed: &FedId, key: &SigningKey) -> Signature {
        key.sign(&self.message(fed))
    }
}

impl SignedVote {
    /// Verifies the vote against the known epochs and signer sets (PROTOCOL.md section 14, "To verify a grant", steps 1
    /// and 2). Those must be signed by the cloud's root key; otherwise anyone could supply keys and forge a vote.
    pub fn verify(&self, genesis: &Genesis, openings: &[Opening]) -> Result<(), NotVoted> {
        self.epoch_among(&Roots::among(genesis, openings), openings).map(drop)
    }

    /// Verifies the vote, and returns the certificate of its epoch.
    pub(super) fn epoch_among<'a>(&self, roots: &Roots, openings: &'a [Opening]) -> Result<&'a Opening, NotVoted> {
        let fed = *roots.fed_id();
        let vote = &self.vote;

        let is_epoch =
            |opening: &&Opening| opening.is_epoch() && opening.cloud == vote.cloud && opening.id(&fed) == vote.epoch;
        let known = openings.iter().find(is_epoch).filter(|opening| opening.check_under(roots).is_ok());
        let unknown = || NotVoted::UnknownEpoch { cloud: vote.cloud.clone(), epoch: vote.epoch.to_string() };
        let opening = known.ok_or_else(unknown)?;

        // A vote has no key ids, so any signer set of its epoch may have signed it.
        let message = vote.message(&fed);
        let signatures = Vec::from_iter(self.signatures.iter().map(|(node, signature)| (node, signature)));
        let mut signers = signers_among(opening.with_signer_sets(openings), &message, &signatures);
        if signers.any(|set| set.is_epoch() || set.check_under(roots).is_ok()) || mutant!(LeaseSignaturesNotChecked) {
            return Ok(opening);
        }
        Err(NotVoted::NotSigned { cloud: vote.cloud.clone(), threshold: opening.threshold })
    }
}

impl Scope {
    /// Whether the votes of these clouds suffice for a grant of this scope.
    pub fn is_met(&self, genesis: &Genesis, voters: &BTreeSet<&CloudId>) -> bool {
        let weight: u64 = voters.iter().map(|cloud| genesis.weight(cloud)).sum();
        match self {
            Self::Cloud(cloud) => voters.contains(cloud),
            Self::Strict => genesis.clouds().all(|cloud| voters.contains(cloud)),
            Self::Global if mutant!(LeaseOfOneVote) => weight > 0,
            Self::Global => weight >= u64::from(genesis.quorum),
        }
    }
}

impl Grant {
    /// Verifies every vote, and that the voters suffice for the grant's own scope (PROTOCOL.md section 14, "To verify a
    /// grant"). The caller must check that this is the scope it expects. `openings` are the known epochs and signer
    /// sets.
    pub fn verify(&self, genesis: &Genesis, openings: &[Opening]) -> Result<Granted, NotGranted> {
        // A strict order shows that no cloud votes twice.
        let sorted = self.votes.windows(2).all(|pair| pair[0].vote.cloud < pair[1].vote.cloud);
        let alike = |signed: &SignedVote| (&signed.vote.claim, &signed.vote.scope) == (&self.claim, &self.scope);
        if !sorted || !self.votes.iter().all(alike) {
            return Err(NotGranted::Form);
        }

        let roots = Roots::among(genesis, openings);
        let mut clouds = Vec::new();
        for signed in &self.votes {
            // The keys of a replaced cloud can still sign, so its votes no longer count (PROTOCOL.md section 24).
            if !roots.is_retired(signed.epoch_among(&roots, openings)?) {
                clouds.push(signed.vote.cloud.clone());
            }
        }

        // Two grants of one scope share a voter only if each has enough votes for it.
        if !self.scope.is_met(genesis, &clouds.iter().collect()) {
            let names: Vec<String> = clouds.iter().map(ToString::to_string).collect();
            let voters = if names.is_empty() { "nobody".to_owned() } else { names.join(" and ") };
            return Err(NotGranted::TooFew { voters, scope: self.scope.clone() });
        }

        let acquired_at = self.votes.iter().map(|signed| signed.vote.voted_at).min().unwrap_or_default();
        let Claim { tenant, lease, token, renewal, holder, session, duration_ms } = self.claim.clone();
        Ok(Granted {
            tenant,
            lease,
            holder,
            session,
            scope: self.scope.to_string(),
            fencing_token: token,
            renewal,
            clouds,
            acquired_at,
            expires_at: WallMillis(acquired_at.0 + u64::from(duration_ms)),
        })
    }

    /// The grant's text form for headers and environment variables: URL-safe base64 without padding (RFC 4648).
    pub fn to_text(&self) -> String {
        BASE64.encode(self.bytes())
    }

    /// Decodes a grant's text form, without verifying the grant.
    pub fn from_text(text: &str) -> Result<Self, NotGranted> {
        let bytes = BASE64.decode(text.trim()).map_err(|error| NotGranted::Malformed(error.to_string()))?;
        Self::decode(&bytes).map_err(|error| NotGranted::Malformed(error.0))
    }
}
