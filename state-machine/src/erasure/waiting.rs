//! The events that are ordered to be erased and are not erased here yet, and the rule for when they may be.

use super::{Command, MAX_PAGE};
use crate::audit;
use crate::audit::erasure::{self, Cause, Order};
use crate::audit::outcomes::{self, Rejected};
use crate::base::confirmer;
use crate::base::declared::{ObjectId, read_spec};
use crate::base::ids::{EventKey, Tag, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rules::{DOUBLE_VOTES_SINCE, QUARANTINED_SINCE, REJECTED_EXPIRE_SINCE};
use crate::base::table::{Prefix, Record, Table, named};
use crate::base::transparency;
use crate::domains::secrets::SECRET;
use crate::domains::services::kind::ROLLOUT;
use crate::domains::services::rollout::RolloutSpec;
use crate::domains::tenants::Confirm;
use crate::finality::events::{self, Body, EventRecord, Level, RecordedVote};
use crate::finality::ledger::{Fact, Ledger, Tx};
use crate::hooks::secret_values;
use crate::queues::{QueueName, Queues};
use crate::register::{self, SYSTEM};
use serde::{Deserialize, Serialize};

/// The number of events waiting for erasure that the Raft leader examines while it holds the state's lock once. The
/// number is small, because each event's body may have to be read.
const PAGE: usize = 64;

/// The events that wait to be erased, by tenant and tag.
pub(super) const WAITING: Table<Waiting> = Table::new(Prefix::WaitingErasures);

#[derive(Serialize, Deserialize)]
pub(super) struct Waiting {
    pub tenant: TenantId,
    pub tag: Tag,
    /// If the event to erase holds a value of a deleted secret, the name of that secret as `TENANT/NAME`.
    pub secret: Option<String>,
}

impl Record for Waiting {}

impl Waiting {
    pub fn store(&self, records: &mut dyn RecordsMut) {
        WAITING.put(records, &key(&self.tenant, &self.tag), self);
    }
}

pub(super) fn key(tenant: &TenantId, tag: &Tag) -> Vec<u8> {
    named(tenant, &tag.to_string())
}

/// Why a cloud has not erased an event yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    #[error("not every cloud has seen the order yet; all three must be up")]
    OrderNotSeen,
    #[error("the event is neither SEALED nor rejected yet; all three clouds must vote on it")]
    NotSealed,
    #[error("this cloud lacks the event, and waits for it or for the other clouds to confirm its erasure")]
    BodyMissing,
    #[error("this cloud has not listed all of the audit log yet")]
    NotListed,
    #[error(
        "its queue still holds the message; consume or purge it, and give the other clouds a moment to learn of that"
    )]
    InQueue,
    #[error("a rollout still has a replica or a fallback that uses the secret")]
    InRollout,
    #[error("it is a confirmer's decision, which is erased only with its event")]
    OfEvent,
    #[error(
        "it is not FINAL, so the confirmers of all three clouds must decide it; `tercet event get` with its id shows \
         who has not, and they can reject it by that id"
    )]
    Undecided,
}

pub(super) enum Verdict {
    /// The event can be erased now. The body is the one that a quorum confirmed, or any body of a QUARANTINED event.
    Erase(Order, Box<EventRecord>, Box<Body>),
    Wait(Obstacle),
    /// There is nothing to erase: the event is already erased or belongs to another tenant, or the block that ordered
    /// its erasure was rolled back.
    Nothing,
}

/// Adds the event that an `erasure` object names to those that wait to be erased. Returns false if the object's name is
/// not an event's tag.
pub(super) fn add_request(records: &mut dyn RecordsMut, id: &ObjectId) -> bool {
    let Some((tenant, Ok(tag))) = id.in_tenant().ok().map(|(tenant, name)| (tenant, name.parse())) else {
        return false;
    };
    Waiting { tenant, tag, secret: None }.store(records);
    true
}

/// Queues the values of a deleted secret for erasure. Returns whether there are any.
pub(super) fn add_values(tx: &mut Tx<'_>, id: &ObjectId) -> Result<bool, Fatal> {
    let (Ok((tenant, _)), deleted) = (id.in_tenant(), secret_values::deleted(tx.records, id)?) else {
        return Ok(false);
    };
    for tag in deleted.iter().filter_map(|(value, _)| tag_of_value(tx.ledger, value)).collect::<Vec<_>>() {
        if erasure::marker(tx.records, &tag)?.is_none() {
            Waiting { tenant: tenant.clone(), tag, secret: Some(id.name.clone()) }.store(tx.records);
        }
    }
    Ok(!deleted.is_empty())
}

fn tag_of_value(ledger: &Ledger, value: &EventKey) -> Option<Tag> {
    ledger.tag(&TenantId::new(SYSTEM).ok()?, value)
}

/// Whether the block that ordered an erasure is sealed (ordering.md, "Byzantine and renewed clouds"). Until then the
/// block can be rolled back, but an erasure cannot.
pub(super) fn is_seen(records: &dyn Records, order: &Order) -> Result<bool, Fatal> {
    Ok(register::is_sealed(records, order.height)? || mutant!(ErasesBeforeSealed))
}

pub(super) fn judge(ledger: &Ledger, records: &dyn Records, waiting: &Waiting) -> Result<Verdict, Fatal> {
    let record = ledger.record(records, &waiting.tag)?;
    let Some(secret) = &waiting.secret else {
        let expired = match outcomes::rejected_at(ledger, records, &waiting.tenant, &waiting.tag)? {
            Rejected::At(position) => expiry_of_rejection(records, &waiting.tenant, position)?,
            Rejected::Unknown => return Ok(Verdict::Wait(Obstacle::BodyMissing)),
            Rejected::No => None,
        };
        let order = erasure::earliest(erasure::order(records, &waiting.tenant, &waiting.tag)?, expired);
        return Ok(match judge_under(ledger, records, &waiting.tenant, record, order)? {
            Verdict::Erase(..) if !erasure::is_listed_for(records, &waiting.tenant)? => {
                Verdict::Wait(Obstacle::NotListed)
            }
            verdict => verdict,
        });
    };
    let deleted = secret_values::deleted(records, &ObjectId::new(SECRET, secret))?;
    let deletion = deleted.iter().find(|(value, _)| tag_of_value(ledger, value) == Some(waiting.tag));
    let order = deletion.map(|(_, deletion)| Order::by(Cause::DeletedSecret, deletion));
    judge_under(ledger, records, &TenantId::new(SYSTEM).expect("a valid name"), record, order)
}

/// A rejected event is not in the audit log, so it expires with the decision that rejected it. Rejections that older rules have listed
/// stay, because a retention did not cover them when it was declared.
fn expiry_of_rejection(records: &dyn Records, tenant: &TenantId, position: u64) -> Result<Option<Order>, Fatal> {
    let Some(cut) = audit::cut_at(records, position)? else { return Ok(None) };
    if register::rules_of(records, &cut.change)? < REJECTED_EXPIRE_SINCE {
        return Ok(None);
    }
    Ok(erasure::expiry_at(records, tenant, position)?.map(|(order, _)| order))
}

/// If this record is a decision on an event outside the audit log, queues that event. [`judge`] then finds out whether it has expired.
pub(super) fn add_decided_event(tx: &mut Tx<'_>, tenant: &TenantId, tag: &Tag) -> Result<(), Fatal> {
    if !tx.ledger.has_confirmers(tenant) || register::learnt_rules(tx.records)? < REJECTED_EXPIRE_SINCE {
        return Ok(());
    }

    let record = tx.ledger.seen(tx.records, tag)?;
    if let Some(event) = record.and_then(|record| decided_event(tx.ledger, tenant, &record))
        && audit::position(tx.records, &event)?.is_none()
    {
        Waiting { tenant: tenant.clone(), tag: event, secret: None }.store(tx.records);
    }
    Ok(())
}

/// Decides whether an event can be erased under `order` now. The order applies only to events of the tenant `owner`.
pub(super) fn judge_under(
    ledger: &Ledger,
    records: &dyn Records,
    owner: &TenantId,
    record: Option<EventRecord>,
    order: Option<Order>,
) -> Result<Verdict, Fatal> {
    let order = match record.as_ref().and_then(|record| decided_event(ledger, owner, record)) {
        None => order,
        Some(event) => match erasure::marker(records, &event)? {
            None if order.is_some_and(|it| it.cause == Cause::Request) => return Ok(Verdict::Wait(Obstacle::OfEvent)),
            marker => marker.map(|marker| marker.order),
        },
    };
    let is_foreign = |record: &EventRecord| {
        record.key.as_ref().is_some_and(|(tenant, _)| tenant != owner) && !mutant!(ErasesAcrossTenants)
    };
    let Some(order) = order.filter(|_| !record.as_ref().is_some_and(|it| it.is_erased() || is_foreign(it))) else {
        return Ok(Verdict::Nothing);
    };
    if !is_seen(records, &order)? {
        return Ok(Verdict::Wait(Obstacle::OrderNotSeen));
    }
    let Some(record) = record else { return Ok(Verdict::Wait(Obstacle::BodyMissing)) };
    let place = if is_never_final(ledger, records, &record)? {
        (!record.contents.is_empty()).then_some(0)
    } else if is_settled(ledger, &record) {
        confirmed_place(ledger, records, &record)?
    } else {
        let is_undecided = record.level < Level::Final && ledger.has_confirmers(owner);
        return Ok(Verdict::Wait(if is_undecided { Obstacle::Undecided } else { Obstacle::NotSealed }));
    };
    Ok(match place {
        Some(at) => {
            let body = ledger.body(records, &record, at)?;
            Verdict::Erase(order, record.into(), body.into())
        }
        None => Verdict::Wait(Obstacle::BodyMissing),
    })
}

/// If the record is that of a confirmer's decision in this tenant, the tag of the event that it decides.
pub(super) fn decided_event(ledger: &Ledger, owner: &TenantId, record: &EventRecord) -> Option<Tag> {
    let (_, key) = record.key.as_ref().filter(|(tenant, key)| tenant == owner && ledger.is_decision(tenant, key))?;
    confirmer::decided(key)
}

/// Queues the decisions that this command has accepted after their events were erased.
pub(super) fn add_late_decisions(tx: &mut Tx<'_>) -> Result<(), Fatal> {
    for fact in &tx.facts {
        if let Fact::EventAccepted { tenant, key, .. } = fact
            && tx.ledger.is_decision(tenant, key)
            && let Some((event, tag)) = confirmer::decided(key).zip(tx.ledger.tag(tenant, key))
            && erasure::marker(tx.records, &event)?.is_some()
        {
            Waiting { tenant: tenant.clone(), tag, secret: None }.store(tx.records);
        }
    }
    Ok(())
}

/// Whether an event's level allows erasure: SEALED, or FINAL once a cloud is convicted or one of its voters is
/// replaced, since SEALED may then be out of reach.
fn is_settled(ledger: &Ledger, record: &EventRecord) -> bool {
    let is_out_of_reach = !ledger.memory().flagged.is_empty() || ledger.has_retired_vote(record);
    record.level == Level::Sealed || (record.level == Level::Final && is_out_of_reach)
}

/// Whether no further vote can make the event FINAL, not even a second vote of a Byzantine cloud. Either all clouds
/// have audited all three votes, so that a second vote would convict its cloud, or every unconvicted cloud has rejected
/// the event. An event erased any earlier could still enter the audit log, with no payload left for billing to meter.
pub(super) fn is_never_final(ledger: &Ledger, records: &dyn Records, record: &EventRecord) -> Result<bool, Fatal> {
    let rejects =
        |cloud| record.vote_of(cloud).is_some_and(|vote| vote.verdict() == transparency::Verdict::RejectOperator);
    let is_rejected = || ledger.genesis().clouds().all(|cloud| ledger.is_flagged(cloud) || rejects(cloud));

    // A quorum would need a rejecting cloud's second vote, and the silent cloud's audit of it. From rules 13 on, a cloud that has audited
    // the first vote never gives that.
    let is_audited_rejection = |vote: &RecordedVote| {
        let knowing = ledger.audited_by(vote).union(ledger.genesis().set([&vote.cloud]));
        vote.verdict() == transparency::Verdict::RejectOperator && knowing.holds_all(ledger.genesis().everybody())
    };
    let rules = register::learnt_rules(records)?;
    let is_rejected_for_all =
        || rules >= DOUBLE_VOTES_SINCE && ledger.is_rejected(record) && record.votes.iter().all(is_audited_rejection);

    Ok(record.level == Level::Quarantined
        && (record.marks.actionable || is_rejected() || is_rejected_for_all())
        && rules >= QUARANTINED_SINCE)
}

/// The index in `record.contents` of the event's content that the audit log lists, or else that a quorum confirmed.
/// Returns `None` if this cloud lacks the body with that content.
pub(super) fn confirmed_place(
    ledger: &Ledger,
    records: &dyn Records,
    record: &EventRecord,
) -> Result<Option<usize>, Fatal> {
    let Some(tenant) = record.key.as_ref().and_then(|(tenant, _)| ledger.tenant(tenant)) else { return Ok(None) };
    // The content in the audit log can differ from the one that this cloud saw confirmed only if a Byzantine cloud made
    // two contents of the event FINAL.
    let position = if record.marks.conflict { audit::position(records, &record.tag)? } else { None };
    let listed = position.map(|at| audit::entries(records, at, 1)).transpose()?.and_then(|mut found| found.pop());
    let wanted = listed.map(|entry| entry.content).or(record.settled);
    Ok(record.contents.iter().position(|content| Some(tenant.secret.salted_content(content)) == wanted))
}

/// Returns the obstacle to erasing an event if a queue or a rollout still uses its payload. Only the Raft leader checks
/// this, before it proposes the erasure; safety does not depend on the check.
pub(super) fn user_of(
    queues: &Queues,
    records: &dyn Records,
    waiting: &Waiting,
    key: &EventKey,
) -> Result<Option<Obstacle>, Fatal> {
    let Some(secret) = &waiting.secret else {
        let queue = QueueName::of_event(&waiting.tenant, key);
        return Ok(queue.filter(|queue| queues.holds_id(queue, key.id())).map(|_| Obstacle::InQueue));
    };
    let deleted = secret_values::deleted(records, &ObjectId::new(SECRET, secret))?;
    let deletion = deleted.iter().find(|(value, _)| value == key).map_or(0, |(_, deletion)| deletion.version);
    let prefix = format!("{}/", waiting.tenant);
    let (name, mut after) = (secret.strip_prefix(&prefix).unwrap_or(secret), ObjectId::new(ROLLOUT, &prefix));
    loop {
        let page = register::objects(records, Some(ROLLOUT), Some(&after), MAX_PAGE)?;
        for (_, object) in page.iter().filter(|(id, _)| id.name.starts_with(&prefix)) {
            let Some(rollout) = read_spec::<RolloutSpec>(object.spec.as_deref()).map_err(Fatal)? else { continue };
            let running = rollout.replicas.values().map(|replica| &replica.revision);
            let mut revisions = running.chain(&rollout.stable).chain([&rollout.target]);
            if revisions.any(|revision| revision.secrets.get(name).is_some_and(|version| *version < deletion)) {
                return Ok(Some(Obstacle::InRollout));
            }
        }
        match page.into_iter().next_back() {
            Some((last, _)) if last.name.starts_with(&prefix) => after = last,
            _ => return Ok(None),
        }
    }
}

/// Decides whether an event can be erased now, like [`judge`], and adds the check that only the Raft leader makes: that
/// no queue or rollout still uses the payload.
pub(super) fn judge_fully(
    (ledger, queues): (&Ledger, &Queues),
    records: &dyn Records,
    waiting: &Waiting,
) -> Result<Verdict, Fatal> {
    let verdict = judge(ledger, records, waiting)?;
    let Verdict::Erase(_, _, body) = &verdict else { return Ok(verdict) };
    Ok(user_of(queues, records, waiting, &body.content.key)?.map_or(verdict, Verdict::Wait))
}

/// Returns commands that vote to reject events which are to be erased but still await manual confirmation. Looks at the
/// page of events waiting for erasure that follows `cursor`. In a tenant with confirmers, only they reject.
pub fn rejections(
    ledger: &Ledger,
    records: &dyn Records,
    cursor: Option<&[u8]>,
) -> Result<Vec<events::Command>, Fatal> {
    let mut commands = Vec::new();
    for (_, waiting) in WAITING.starting(records, &[], cursor, PAGE)? {
        let is_manual = ledger.tenant(&waiting.tenant).is_some_and(|tenant| tenant.confirm == Confirm::Manual);
        if !is_manual || !ledger.may_vote() {
            continue;
        }
        let is_open = |record: &EventRecord| record.level < Level::Final && !record.has_vote_of(ledger.me());
        if let Some(record) = ledger.record(records, &waiting.tag)?.filter(is_open)
            && let (Some((tenant, key)), Some(&content)) = (record.key, record.contents.first())
            && matches!(judge(ledger, records, &waiting)?, Verdict::Wait(Obstacle::NotSealed))
        {
            commands.push(events::Command::Decide {
                tenant,
                key,
                content,
                verdict: transparency::Verdict::RejectOperator,
            });
        }
    }
    Ok(commands)
}

/// Looks at the page of events waiting for erasure that follows `cursor`, and returns an `Erase` command for those that
/// need not wait any longer. The cursor is `None` before the first page and after the last.
pub fn due(
    (ledger, queues): (&Ledger, &Queues),
    records: &dyn Records,
    cursor: &mut Option<Vec<u8>>,
) -> Result<Option<Command>, Fatal> {
    let page = WAITING.starting(records, &[], cursor.as_deref(), PAGE)?;
    *cursor = page.get(PAGE - 1).map(|(key, _)| key.clone());
    let mut events = Vec::new();
    for (_, waiting) in page {
        if !matches!(judge_fully((ledger, queues), records, &waiting)?, Verdict::Wait(_)) {
            events.push((waiting.tenant, waiting.tag));
        }
    }
    Ok((!events.is_empty()).then_some(Command::Erase { events }))
}
