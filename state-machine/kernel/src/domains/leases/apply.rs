//! Applies votes on lease claims. A cloud votes once per key and never for two tenures at once: a vote for a new tenure
//! needs a higher fencing token, and the previous tenure must be released or expired (`judge.rs`).

use super::judge::Rules;
use super::{
    Asked, Ballot, Because, Change, Claim, Command, Fact, Grant, Lease, MAX_DURATION_MS, MAX_HISTORY, MAX_LEASES,
    MIN_DURATION_MS, Release, Scope, Spec, Tenure, Vote, What, ledger,
};
use crate::base::ids::{LeaseId, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::{Answer, Rejection};
use crate::base::table::{Prefix, Record, Table, named};
use crate::base::time::{Millis, WallMillis};
use crate::domains::view::DomainView;

const LEASES: Table<Lease> = Table::new(Prefix::Roles);
/// The leases of deleted roles. Their last votes are kept, so that a re-created role never reuses a fencing token.
const REMOVED: Table<Lease> = Table::new(Prefix::DeletedRoles);
/// Each lease's history, as a ring buffer keyed by the history row's number modulo `MAX_HISTORY`.
const CHANGES: Table<Change> = Table::new(Prefix::RoleHistory);

impl Record for Lease {}
impl Record for Change {}

/// Applies a lease command. Returns this cloud's vote if the command was a claim.
#[doc(hidden)]
pub fn apply(mut view: DomainView<'_, Fact>, command: &Command) -> Answer<Option<Box<Vote>>> {
    let view = &mut view;
    match command {
        Command::Put(spec, asked) => put(view, spec, asked)?,
        Command::Vote { claim, waited_out, voted_at } => {
            return vote(view, claim, *waited_out, *voted_at, Rules::Original).map(|vote| Some(Box::new(vote)));
        }
        Command::Claim { claim, waited_out, voted_at } => {
            return vote(view, claim, *waited_out, *voted_at, Rules::Current).map(|vote| Some(Box::new(vote)));
        }
        Command::Release(release, at) => take_release(view, release, *at, None)?,
        Command::Abandon(release, at) => take_release(view, release, *at, Some(super::ABANDONED))?,
        Command::Show(grant, at) => show(view, grant, *at, Rules::Original)?,
        Command::ShowMove(grant, at) => show(view, grant, *at, Rules::Current)?,
        Command::Declare { tenant, lease, scope: voters, duration_ms, ledger, asked } => {
            // A declaration has no preferred holder and no freeze, so the stored ones stay.
            let (preferred, frozen) = match known(view.records, tenant, lease)? {
                Some(Lease { spec, .. }) => (spec.preferred, spec.frozen),
                None => (None, false),
            };

            let spec = Spec {
                tenant: tenant.clone(),
                lease: lease.clone(),
                scope: voters.clone(),
                duration_ms: *duration_ms,
                preferred,
                frozen,
            };
            put(view, &spec, asked)?;
            ledger::set(view.records, &spec.tenant, &spec.lease, ledger.as_ref());
        }
        Command::Control { tenant, lease, frozen, preferred, asked } => {
            if let Some(Lease { spec, .. }) = find(view.records, tenant, lease)? {
                put(view, &Spec { frozen: *frozen, preferred: preferred.clone(), ..spec }, asked)?;
            }
        }
        Command::Remove { tenant, lease } => {
            // The last vote is kept, so that a re-created role never reuses a fencing token.
            if let Some(known) = find(view.records, tenant, lease)? {
                REMOVED.put(view.records, &named(tenant, lease.as_str()), &known);
                LEASES.remove(view.records, &named(tenant, lease.as_str()));
                ledger::set(view.records, tenant, lease, None);
            }
        }
    }
    Ok(None)
}

fn put(view: &mut DomainView<'_, Fact>, spec: &Spec, asked: &Asked) -> Answer {
    asked.check().map_err(Rejection::BadLease)?;
    view.expect_tenant(&spec.tenant)?;
    if !(MIN_DURATION_MS..=MAX_DURATION_MS).contains(&spec.duration_ms) {
        let asked = spec.duration_ms;
        let why = format!("a lease must last {MIN_DURATION_MS} to {MAX_DURATION_MS} ms, not {asked}");
        return Err(Rejection::BadLease(why).into());
    }
    if let Scope::Cloud(cloud) = &spec.scope
        && view.cloud.genesis.voter(cloud).is_none()
    {
        let why = format!("the scope names {cloud}, which is not a cloud of this federation");
        return Err(Rejection::BadLease(why).into());
    }

    // A role that has never existed starts without a vote.
    let Some(mut lease) = known(view.records, &spec.tenant, &spec.lease)? else {
        if all(view.records, &spec.tenant)?.len() >= MAX_LEASES {
            return Err(Rejection::TooManyLeases(spec.tenant.clone()).into());
        }

        let mut lease = Lease {
            spec: spec.clone(),
            vote: None,
            released: None,
            tenure: None,
            transitions: 0,
            vacant_ms: 0,
            changes: 0,
        };
        record_change(view, &mut lease, asked.clone(), What::Created);
        store(view, &lease);
        return Ok(());
    };

    // The scope and the duration never change, even across a deletion. Grants of two scopes need not share a voter, and
    // a shorter duration could end the wait while the last holder still acts.
    if (&lease.spec.scope, lease.spec.duration_ms) != (&spec.scope, spec.duration_ms) {
        let Spec { tenant, lease, .. } = spec.clone();
        return Err(Rejection::LeaseFixed { tenant, lease }.into());
    }

    // A deleted role comes back with its last vote, and so with its fencing tokens.
    if find(view.records, &spec.tenant, &spec.lease)?.is_none() {
        lease.spec = spec.clone();
        record_change(view, &mut lease, asked.clone(), What::Created);
        store(view, &lease);
        return Ok(());
    }

    if lease.spec != *spec {
        lease.spec = spec.clone();
        let what = What::Changed { preferred: spec.preferred.clone(), frozen: spec.frozen };
        record_change(view, &mut lease, asked.clone(), what);
        store(view, &lease);
    }
    Ok(())
}

fn vote(
    view: &mut DomainView<'_, Fact>,
    claim: &Claim,
    waited_out: Option<Ballot>,
    voted_at: WallMillis,
    rules: Rules,
) -> Answer<Vote> {
    let mut lease = expect(view, &claim.tenant, &claim.lease)?;
    lease.for_candidate(view.records, Some(&claim.holder))?.admits(&view.cloud, claim, waited_out, rules)?;
    if view.rights.is_witness(view.records, &claim.tenant, &claim.holder)? {
        return Err(Rejection::Witness(claim.holder.clone()).into());
    }

    // A cloud votes once per lease, fencing token and renewal number (PROTOCOL.md section 14, "Voting"), so a repeated
    // claim gets the identical vote.
    if let Some(same) = lease.vote.as_ref().filter(|vote| vote.claim == *claim) {
        return Ok(same.clone());
    }

    // The new vote replaces the last one. If it renews the recorded tenure, that lasts longer.
    let begins = lease.vote.as_ref().is_none_or(|vote| !vote.claim.is_of_tenure(claim));
    let cloud = view.cloud.id.clone();
    let epoch = view.cloud.current[&cloud];
    let vote = Vote { epoch, cloud, claim: claim.clone(), scope: lease.spec.scope.clone(), voted_at };
    lease.vote = Some(vote.clone());
    lease.released = None;
    if let Some(tenure) = lease.tenure.as_mut().filter(|tenure| tenure.is_of(claim) && !tenure.released) {
        tenure.ends = Millis(view.now.0 + u64::from(claim.duration_ms));
    }

    if begins {
        let Claim { tenant, lease, token, holder, .. } = claim.clone();
        view.tell(Fact::LeaseVoted { tenant, lease, token, holder });
    }
    store(view, &lease);
    Ok(vote)
}

fn take_release(view: &mut DomainView<'_, Fact>, release: &Release, at: WallMillis, why: Option<&str>) -> Answer {
    let mut lease = expect(view, &release.tenant, &release.lease)?;
    let named = (release.token, release.session);

    // A release counts only for the fencing token and the session that it names, and only once.
    let mut holder = None;
    let claim = lease.vote.as_ref().map(|vote| &vote.claim);
    if let Some(claim) = claim.filter(|claim| (claim.token, claim.session) == named && lease.released.is_none()) {
        holder = Some(claim.holder.clone());
        lease.released = Some(release.to.clone());
    }

    // This cloud may know the released tenure only from its grant, having voted for a rival candidate itself. The
    // release then ends the recorded tenure, but the vote for the rival stays in effect.
    if let Some(tenure) = lease.tenure.as_mut().filter(|it| (it.token, it.session) == named && !it.released) {
        tenure.ends = view.now;
        tenure.released = true;
        let holder = holder.insert(tenure.holder.clone());
        let what = What::Released { holder: holder.clone(), token: release.token, to: release.to.clone() };
        record_change(view, &mut lease, Asked { why: why.map(Into::into), ..Asked::by(&*holder, at) }, what);
    }

    let Some(holder) = holder else { return Ok(()) };
    let Release { tenant, lease: name, token, to, .. } = release.clone();
    view.tell(Fact::LeaseReleased { tenant, lease: name, token, holder, to });
    store(view, &lease);
    Ok(())
}

/// Records the current holder from a grant. A second grant with the same fencing token for another holder or process is
/// reported as split brain (PROTOCOL.md section 14, "A Byzantine cloud").
fn show(view: &mut DomainView<'_, Fact>, grant: &Grant, at: WallMillis, rules: Rules) -> Answer {
    let claim = &grant.claim;
    let mut lease = expect(view, &claim.tenant, &claim.lease)?;
    let known = lease.tenure.clone();

    // A grant of the known tenure or of an older one changes nothing, so its signatures need no verification.
    if known.as_ref().is_some_and(|known| known.token > claim.token || known.is_of(claim)) {
        return Ok(());
    }

    let keys = view.cloud.openings.iter().chain(view.cloud.signer_sets).cloned().chain(view.cloud.roots.openings());
    let granted = grant.verify(view.cloud.genesis, &Vec::from_iter(keys));
    let granted = granted.map_err(|error| Rejection::BadGrant(error.to_string()))?;

    // The grant must have the lease's scope. Otherwise one Byzantine cloud could name any holder with a grant of scope
    // `cloud` (PROTOCOL.md section 14, "Fencing").
    if grant.scope != lease.spec.scope {
        let why = format!("its scope is {}, but the role has scope {}", grant.scope, lease.spec.scope);
        return Err(Rejection::BadGrant(why).into());
    }

    // Fencing fails if two tenures share a token. The first stays recorded, and both sets of votes are the evidence.
    let now = view.now;
    if let Some(known) = known.as_ref().filter(|known| known.token == claim.token) {
        let contested = Some(claim.session);
        if known.contested == contested {
            return Ok(());
        }

        lease.tenure = Some(Tenure { contested, ..known.clone() });
        let votes = [known.votes.clone(), grant.votes.clone()];
        let token = claim.token;
        let holder = known.holder.clone();
        let other = claim.holder.clone();
        let what = What::SplitBrain { token, holder: holder.clone(), other: other.clone() };
        record_change(view, &mut lease, Asked::by(&other, at), what);
        let Claim { tenant, lease: name, .. } = claim.clone();
        view.tell(Fact::SplitBrain { tenant, lease: name, token, holder, other, votes });
        store(view, &lease);
        return Ok(());
    }

    // The grant begins a later tenure. Record how the previous one ended, and for how long the role was vacant.
    let has_moved =
        rules == Rules::Current && known.as_ref().is_some_and(|known| known.is_moved_by(claim) && now < known.ends);
    let because = match &known {
        None => Because::First,
        Some(known) if known.released || has_moved => Because::Released,
        Some(_) => Because::Expired,
    };
    let vacant_ms = known.as_ref().map(|known| now.0.saturating_sub(known.ends.0));
    if known.as_ref().is_some_and(|known| known.holder != claim.holder) {
        lease.transitions += 1;
    }
    lease.vacant_ms += vacant_ms.unwrap_or(0);

    // The tenure's release may have arrived before its grant.
    let of_vote = lease.vote.as_ref().is_some_and(|vote| vote.claim.is_of_tenure(claim));
    let released = of_vote && lease.released.is_some();
    lease.tenure = Some(Tenure {
        holder: claim.holder.clone(),
        session: claim.session,
        token: claim.token,
        acquired_at: granted.acquired_at,
        released,
        ends: if released { now } else { Millis(now.0 + u64::from(claim.duration_ms)) },
        votes: grant.votes.clone(),
        contested: None,
    });

    let holder = claim.holder.clone();
    let token = claim.token;
    let acquired_at = granted.acquired_at;
    let what = What::Acquired { holder: holder.clone(), token, acquired_at, because, vacant_ms };
    let asked = Asked { why: has_moved.then(|| super::MOVED.into()), ..Asked::by(&holder, at) };
    record_change(view, &mut lease, asked, what);
    let Claim { tenant, lease: name, .. } = claim.clone();
    view.tell(Fact::LeaseAcquired { tenant, lease: name, token, holder, vacant_ms });
    store(view, &lease);
    Ok(())
}

fn store(view: &mut DomainView<'_, Fact>, lease: &Lease) {
    LEASES.put(view.records, &named(&lease.spec.tenant, lease.spec.lease.as_str()), lease);
}

fn record_change(view: &mut DomainView<'_, Fact>, lease: &mut Lease, asked: Asked, what: What) {
    let number = lease.changes;
    lease.changes += 1;
    let Spec { tenant, lease: name, .. } = &lease.spec;
    if let What::Created | What::Changed { .. } = &what {
        view.tell(Fact::LeasePut { tenant: tenant.clone(), lease: name.clone() });
    }
    let Asked { by, why, at: time } = asked;
    let change = Change { number, at: view.now, time, by, why, what };
    CHANGES.put(view.records, &history_key(tenant, name, number), &change);
}

/// Drops all lease votes from state that is restored from a backup. Their holders may have been superseded since the
/// backup, and could otherwise renew their old fencing tokens.
#[doc(hidden)]
pub fn drop_votes(records: &mut dyn RecordsMut, now: Millis) -> Result<(), Fatal> {
    if mutant!(RestoreKeepsRoleVotes) {
        return Ok(());
    }
    for table in [LEASES, REMOVED] {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let page = table.starting(records, &[], after.as_deref(), MAX_LEASES)?;
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());
            for (key, mut lease) in page {
                (lease.vote, lease.released) = (None, None);
                lease.tenure.iter_mut().for_each(|tenure| tenure.ends = tenure.ends.min(now));
                table.put(records, &key, &lease);
            }
        }
    }
    Ok(())
}

/// The key of one row of a lease's history.
fn history_key(tenant: &TenantId, lease: &LeaseId, number: u64) -> Vec<u8> {
    let mut key = named(tenant, lease.as_str());
    key.push(0);
    key.extend_from_slice(&(number % MAX_HISTORY).to_be_bytes());
    key
}

fn expect(view: &DomainView<'_, Fact>, tenant: &TenantId, lease: &LeaseId) -> Answer<Lease> {
    let unknown = || Rejection::UnknownLease { tenant: tenant.clone(), lease: lease.clone() };
    Ok(find(view.records, tenant, lease)?.ok_or_else(unknown)?)
}

/// Finds a lease, including one that was removed.
fn known(records: &dyn Records, tenant: &TenantId, lease: &LeaseId) -> Result<Option<Lease>, Fatal> {
    match find(records, tenant, lease)? {
        Some(lease) => Ok(Some(lease)),
        None => REMOVED.get(records, &named(tenant, lease.as_str())),
    }
}

#[doc(hidden)]
pub fn find(records: &dyn Records, tenant: &TenantId, lease: &LeaseId) -> Result<Option<Lease>, Fatal> {
    LEASES.get(records, &named(tenant, lease.as_str()))
}

/// A tenant's leases, sorted by name.
#[doc(hidden)]
pub fn all(records: &dyn Records, tenant: &TenantId) -> Result<Vec<Lease>, Fatal> {
    LEASES.of(records, tenant, MAX_LEASES)
}

/// The latest `limit` rows of a lease's history, the newest first.
#[doc(hidden)]
pub fn history(records: &dyn Records, lease: &Lease, limit: u64) -> Result<Vec<Change>, Fatal> {
    let Spec { tenant, lease: name, .. } = &lease.spec;
    let oldest = lease.changes.saturating_sub(limit.min(MAX_HISTORY));
    let kept = |number| {
        let change = CHANGES.get(records, &history_key(tenant, name, number))?;
        change.ok_or_else(|| Fatal(format!("change {number} of role {name} is not stored")))
    };
    (oldest..lease.changes).rev().map(kept).collect()
}
