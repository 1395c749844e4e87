//! Events of tenants with confirmers. A cloud votes on such an event only together with a confirmer's signed decision,
//! which it stores as another event. `confirmers/` decides who is a confirmer.

use super::apply::{cast, store_own, undecided};
use super::{Body, EventRecord, Level};
use crate::base::confirmer::{self, SOURCE, SignedDecision};
use crate::base::content::Content;
use crate::base::ids::{EventKey, Hash, Tag, TenantId};
use crate::base::learnt::learnt;
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Code, Rejection, refuse};
use crate::base::rules::INDEX_SINCE;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use crate::base::transparency::Verdict;
use crate::base::withdrawal;
use crate::domains::leases::is_ledger_entry;
use crate::domains::tenants::{Confirm, Tenant};
use crate::finality::ledger::{InMemory, Ledger, Tx};
use serde::{Deserialize, Serialize};

/// The tenants with confirmers. No row is ever removed: a rollback of the register must not let an operator vote.
const TENANTS: Table<WithConfirmers> = Table::new(Prefix::TenantsWithConfirmers);

#[derive(Serialize, Deserialize)]
struct WithConfirmers(TenantId);

impl Record for WithConfirmers {}

impl InMemory {
    /// Whether the event with this key holds a confirmer's decision.
    pub(crate) fn is_decision(&self, tenant: &TenantId, key: &EventKey) -> bool {
        self.with_confirmers.contains(tenant) && key.source() == SOURCE
    }

    /// The count of PENDING events that this event belongs to. A decision uses no quota.
    pub(crate) fn pending_of(&mut self, tenant: &TenantId, key: &EventKey) -> Option<&mut u64> {
        (!self.is_decision(tenant, key)).then(|| self.pending.entry(tenant.clone()).or_default())
    }
}

impl Ledger {
    pub(crate) fn load_tenants_with_confirmers(&mut self, records: &dyn Records) -> Result<(), Fatal> {
        self.memory.with_confirmers = TENANTS.all(records, usize::MAX)?.into_iter().map(|row| row.0).collect();
        Ok(())
    }

    /// Whether this cloud votes on the tenant's events only with a confirmer's signed decision.
    pub fn has_confirmers(&self, tenant: &TenantId) -> bool {
        self.memory.with_confirmers.contains(tenant)
    }

    /// Whether the event with this key holds a confirmer's decision.
    pub fn is_decision(&self, tenant: &TenantId, key: &EventKey) -> bool {
        self.memory.is_decision(tenant, key)
    }

    /// Whether this cloud votes for an event as soon as it has stored it.
    pub fn votes_at_once(&self, tenant: &Tenant, key: &EventKey) -> bool {
        match self.has_confirmers(&tenant.id) {
            true => key.source() == SOURCE,
            false => tenant.confirm == Confirm::Auto,
        }
    }

    /// Whether the event waits for an operator or a confirmer of this cloud: it is undecided, or its certificate needs
    /// this vote.
    pub fn is_waiting(&self, record: &EventRecord) -> bool {
        let Some((tenant, key)) = &record.key else { return false };
        (record.level == Level::Pending || self.needs_third_vote(record))
            && !record.has_vote_of(&self.me)
            && self.tenant(tenant).is_some_and(|tenant| !self.votes_at_once(tenant, key))
    }

    /// Whether rejections alone have made an event QUARANTINED. That is an ordinary outcome, unlike rival contents.
    pub fn is_rejected(&self, record: &EventRecord) -> bool {
        let against = record.votes.iter().filter(|vote| vote.verdict() == Verdict::RejectOperator);
        record.level == Level::Quarantined && self.genesis.blocks_quorum(self.genesis.set(against.map(|it| &it.cloud)))
    }

    /// The number of a tenant's PENDING events.
    pub fn pending(&self, tenant: &TenantId) -> u64 {
        self.memory.pending.get(tenant).copied().unwrap_or(0)
    }

    /// The tags of the events that can hold the clouds' decisions on the event with this tag.
    #[doc(hidden)]
    pub fn decision_tags(&self, tenant: &TenantId, tag: &Tag) -> Vec<Tag> {
        let clouds = self.genesis.clouds().filter(|_| self.has_confirmers(tenant));
        clouds.filter_map(|cloud| self.tag(tenant, &confirmer::key(tag, cloud))).collect()
    }

    /// The decisions on the event with this tag that this cloud holds, in the order of their clouds.
    pub fn decisions(&self, records: &dyn Records, tenant: &TenantId, tag: &Tag) -> Result<Vec<SignedDecision>, Fatal> {
        let mut decisions = Vec::new();
        for tag in self.decision_tags(tenant, tag) {
            let Some(record) = self.seen(records, &tag)? else { continue };
            for at in 0..record.contents.len() {
                let body = self.body(records, &record, at)?;
                decisions.extend(SignedDecision::read(&body.content, body.signature.as_ref()));
            }
        }
        Ok(decisions)
    }
}

impl Tx<'_> {
    /// Like [`Ledger::votes_at_once`], for a known content. Nobody decides a withdrawal.
    pub(super) fn votes_for(&self, tenant: &Tenant, content: &Content) -> Result<bool, Fatal> {
        if tenant.unsigned && is_ledger_entry(self.records, &content.key)? {
            return Ok(false);
        }
        Ok(self.ledger.votes_at_once(tenant, &content.key)
            || (withdrawal::is_one(content) && !tenant.id.is_reserved() && learnt(self.records)? >= INDEX_SINCE))
    }
}

#[doc(hidden)]
pub fn require_confirmers(tx: &mut Tx<'_>, tenant: TenantId) {
    if tx.ledger.memory.with_confirmers.insert(tenant.clone()) {
        TENANTS.put(tx.records, tenant.as_bytes(), &WithConfirmers(tenant.clone()));
    }
}

/// Stores a decision for this cloud, and casts the vote that it names. The caller has checked the confirmer.
#[doc(hidden)]
pub fn decide_as_signed(tx: &mut Tx<'_>, tenant: &Tenant, signed: &SignedDecision, now: WallMillis) -> Answer {
    let decision = &signed.decision;
    let content = decision.content(&tenant.id).map_err(Rejection::InvalidContent)?;

    let said = (decision.content_hash, decision.verdict.into());
    let Some(record) = undecided(tx, tenant, &decision.event, said)? else { return Ok(()) };

    // The confirmer has signed the tag too, and the decision's own key is derived from it.
    if record.tag != decision.tag {
        return refuse(Code::InvalidRequest, format!("event {} has another tag; read it again", decision.event));
    }

    // An erased decision was made before, and must not be stored again.
    let own = tenant.secret.tag(&tx.ledger.fed, &tenant.id, &content.key);
    if tx.record(&own)?.is_some_and(|own| own.is_erased()) {
        return Err(Rejection::AlreadyVoted(decision.event.clone()).into());
    }

    // One party must not confirm for two clouds, or it would be a quorum alone. An administrator can move a confirmer
    // to another cloud while an event waits.
    let held = tx.ledger.decisions(tx.records, &tenant.id, &record.tag)?;
    if let Some(other) = held.iter().find(|other| other.has_same_party(signed)) {
        let account = &decision.account;
        let event = &decision.event;
        let cloud = &other.decision.cloud;
        return refuse(Code::Forbidden, format!("{account} has decided {event} at {cloud}; ask another confirmer"));
    }

    // A renewed cloud can have lost its vote, and got the decision back from the others.
    match held.iter().find(|own| own.decision.cloud == decision.cloud).map(|own| &own.decision) {
        Some(own) if (own.content_hash, own.verdict) == (decision.content_hash, decision.verdict) => {}
        Some(_) => return Err(Rejection::AlreadyVoted(decision.event.clone()).into()),
        // The decision's leaf comes first, so that whoever sees the vote can ask for the decision.
        None => store_own(tx, tenant, (&content, &Some(signed.event_signature())), now)?,
    }

    Ok(cast(tx, tenant, record, said)?)
}

/// Whether to store a decision that another cloud sent. Its own cloud must have voted for it, or a lying cloud and a
/// former confirmer could take the place of an honest cloud's decision. Its event must be known, which bounds the
/// number of decisions.
pub(super) fn admits(tx: &Tx<'_>, body: &Body, known: Option<&EventRecord>, salted: Hash) -> Result<bool, Fatal> {
    let Some(SignedDecision { decision, .. }) = SignedDecision::read(&body.content, body.signature.as_ref()) else {
        return Ok(false);
    };

    let votes = known.into_iter().flat_map(|record| &record.votes).filter(|vote| vote.vote.content == salted);
    let genesis = &tx.ledger.genesis;
    let voters = genesis.set(votes.map(|vote| &vote.cloud));

    Ok(genesis.is_quorum(voters)
        || (genesis.position(&decision.cloud).is_some_and(|cloud| voters.contains(cloud))
            && tx.ledger.tag(&body.content.tenant, &decision.event) == Some(decision.tag)
            && tx.record(&decision.tag)?.is_some_and(|event| event.key.is_some() || event.is_erased())))
}
