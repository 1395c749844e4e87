//! Decides whether and when a claim gets this cloud's vote. The leader evaluates this before proposing, and every
//! replica evaluates it again in `apply`. Only the leader can measure that a vote has expired, so the entry names the
//! vote whose expiry it observed.

use super::{
    Ballot, Claim, Election, Lease, Look, MIN_DURATION_MS, Scope, TOKEN_SPREAD, TOKENS_BETWEEN_RENEWALS, token_floor,
};
use crate::base::ids::HolderId;
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::Rejection;
use crate::base::rules::RETURNS_SINCE;
use crate::domains::view::Cloud;
use std::borrow::Cow;
use std::time::Duration;

/// The rules under which a claim is judged. An old Raft entry must get the answer that it got at first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    /// Before rules 10: every claim is for the whole lease, and no holder moves to a new token.
    Original,
    Current,
}

impl Lease {
    /// The lease on which this candidate's claims are judged. A freeze prevents a failover, so it does not apply to the
    /// last holder, which may have restarted.
    pub fn for_candidate(&self, records: &dyn Records, candidate: Option<&HolderId>) -> Result<Cow<'_, Self>, Fatal> {
        let mut lease = Cow::Borrowed(self);
        let is_last_holder = self.tenure.as_ref().is_some_and(|tenure| Some(&tenure.holder) == candidate);
        if self.spec.frozen && is_last_holder && learnt(records)? >= RETURNS_SINCE {
            lease.to_mut().spec.frozen = false;
        }
        Ok(lease)
    }

    /// Tells a candidate when it may claim the lease, and with which fencing token. `known_for` is the time since the
    /// Raft leader first saw this cloud's latest vote on the lease.
    pub fn look(
        &self,
        cloud: &Cloud<'_>,
        candidate: Option<&HolderId>,
        election: &Election,
        known_for: Duration,
    ) -> Look {
        let elsewhere = matches!(&self.spec.scope, Scope::Cloud(other) if other != cloud.id);
        let never = elsewhere || self.spec.frozen || !cloud.may_vote;
        let left = match self.is_free_for(candidate) {
            true => Duration::ZERO,
            false => (self.wait() + self.rank_delay(candidate, election)).saturating_sub(known_for),
        };
        // Round up, because a candidate that claims too early is refused and has to retry.
        let left = left.as_nanos().div_ceil(1_000_000) as u64;
        Look { cloud: cloud.id.clone(), least_token: self.least_token(cloud), free_in_ms: (!never).then_some(left) }
    }

    /// Decides on the Raft leader whether a claim on a role gets this cloud's vote. `known_for` is the time since the
    /// leader first saw the cloud's latest vote on the role. If that vote has expired, returns its fencing token and
    /// renewal number, which the Raft entry for the new vote must name.
    pub fn judge(&self, cloud: &Cloud<'_>, claim: &Claim, known_for: Duration) -> Result<Option<Ballot>, Rejection> {
        let left = self.left(known_for);
        let waited_out = if left.is_zero() { self.ballot() } else { None };
        self.admits(cloud, claim, waited_out, Rules::Current)?;

        // The first vote on a lease also waits for the lease's duration plus the clock drift margin (PROTOCOL.md
        // section 14, "Voting"). The cloud may have lost its state, and the holder of a forgotten vote may still be
        // acting.
        if self.vote.is_none() && !left.is_zero() {
            return Err(Rejection::LeaseWaits { lease: self.spec.lease.clone(), left_ms: left.as_millis() as u64 });
        }
        Ok(waited_out)
    }

    /// Checks a claim against the rules of PROTOCOL.md section 14, "Voting". `waited_out` is the vote that the Raft
    /// leader saw expire.
    pub(super) fn admits(
        &self,
        cloud: &Cloud<'_>,
        claim: &Claim,
        waited_out: Option<Ballot>,
        rules: Rules,
    ) -> Result<(), Rejection> {
        if !cloud.may_vote {
            return Err(Rejection::EpochNotOpen);
        }

        // A role with the scope of one cloud gets no other cloud's vote.
        let spec = &self.spec;
        if let Scope::Cloud(other) = &spec.scope
            && other != cloud.id
        {
            return Err(Rejection::BadLease(format!(
                "{} is a role of cloud {other} only; send the claim to that cloud",
                spec.lease
            )));
        }

        // A cloud that has forgotten its vote waits for the lease's duration (PROTOCOL.md section 14, "Time"), so a
        // holder that claimed a longer one would still be acting when its successor gets a vote.
        let shortest = if rules == Rules::Current { MIN_DURATION_MS } else { spec.duration_ms };
        if !(shortest..=spec.duration_ms).contains(&claim.duration_ms) {
            let asked = claim.duration_ms;
            let is = spec.duration_ms;
            return Err(Rejection::BadLease(format!("{} lasts {is} ms, but the claim asks for {asked}", spec.lease)));
        }

        let known = self.vote.as_ref();
        if let Some(vote) = known.filter(|vote| vote.claim.is_of_tenure(claim)) {
            // The tenure that has this cloud's vote may renew without waiting. A released tenure cannot be resumed,
            // because its successor may already be acting (PROTOCOL.md section 14, "Voting").
            // A vote for the same renewal with another duration would convict this cloud.
            let is_repeated = (claim.renewal, claim.duration_ms) == (vote.claim.renewal, vote.claim.duration_ms);
            if (claim.renewal > vote.claim.renewal || is_repeated) && self.released.is_none() {
                return Ok(());
            }
            return Err(Rejection::StaleToken { lease: spec.lease.clone(), least: self.least_token(cloud) });
        }

        // A new tenure needs a fencing token that no earlier tenure can have had, or fencing would fail.
        let least = self.least_token(cloud);
        let floor = floor(cloud);

        // A cloud may not have voted for the current holder, because it was unreachable or voted for a rival. Once it
        // has seen the holder's grant, it may vote for that holder's renewals (PROTOCOL.md section 14, "Voting", third
        // case). This is safe because the grant's quorum votes for no other claim with that fencing token. The
        // exception is a tenure that began before some cloud's latest epoch: that cloud may have voted for a successor
        // and forgotten it.
        let shown = self.tenure.as_ref().is_some_and(|tenure| tenure.is_of(claim));
        let joins = shown && claim.token > floor && known.is_none_or(|vote| vote.claim.ballot() < claim.ballot());
        if claim.token < least && !joins {
            return Err(Rejection::StaleToken { lease: spec.lease.clone(), least });
        }

        // A claim's fencing token may be only slightly above the lowest that this cloud accepts (PROTOCOL.md section
        // 14, "Voting"). After a cloud loses its data, tokens resume at a fixed, much higher number. Without this
        // bound, a claim could take a token from that higher range in advance, and the same token could later be
        // granted again.
        let most = least.saturating_add(2 * TOKEN_SPREAD).min(floor.saturating_add(TOKENS_BETWEEN_RENEWALS - 1));
        if !joins && claim.token > most {
            return Err(Rejection::BadLease(format!(
                "token {} of {} is too far ahead of the tokens that this cloud knows; a new tenure may use {least}",
                claim.token, spec.lease
            )));
        }

        // A holder that moves to a new token is no successor, so it waits neither for an expiry nor for a freeze to
        // end.
        if rules == Rules::Current && self.may_move(&claim.session, claim.token) {
            return Ok(());
        }
        if spec.frozen {
            return Err(Rejection::LeaseFrozen(spec.lease.clone()));
        }

        // A new tenure needs the previous one to be released or expired (PROTOCOL.md section 14, "Voting"). The expired
        // vote must still be the latest: if a renewal was applied meanwhile, its holder is still acting.
        let out_of_time = waited_out == self.ballot() || mutant!(LeaseVoteNotNamed);
        match known {
            Some(vote) if !self.is_free_for(Some(&claim.holder)) && !out_of_time => Err(Rejection::LeaseHeld {
                lease: spec.lease.clone(),
                holder: vote.claim.holder.clone(),
                token: vote.claim.token,
            }),
            _ => Ok(()),
        }
    }

    /// The lowest fencing token that this cloud accepts for a new tenure (PROTOCOL.md section 14, "Voting"). It exceeds
    /// every token that the cloud has voted for or seen in a grant, and every token that could have been granted before
    /// some cloud's latest epoch began. Otherwise two tenures could share a token, and fencing would fail.
    pub fn least_token(&self, cloud: &Cloud<'_>) -> u64 {
        let voted = self.vote.as_ref().map_or(0, |vote| vote.claim.token);
        let shown = self.tenure.as_ref().map_or(0, |tenure| tenure.token);
        let known = voted.max(shown).max(floor(cloud));
        if mutant!(LeaseTokenReused) {
            return known.max(1);
        }
        known.saturating_add(1)
    }
}

/// The number that every new fencing token must exceed. A cloud that lost its data has forgotten the tokens that it
/// voted for, so each new epoch of any cloud raises this number above all tokens that could have been granted before.
fn floor(cloud: &Cloud<'_>) -> u64 {
    if mutant!(LeaseFloorIgnored) {
        return 0;
    }
    let openings = cloud.genesis.clouds().filter_map(|other| cloud.opening(other));
    token_floor(openings.map(|opening| opening.number))
}
