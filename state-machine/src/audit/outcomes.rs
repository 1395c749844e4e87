//! What the audit log tells one tenant: which of its events were confirmed, rejected or erased. Honest clouds derive the same,
//! so the feed and the export of a period can compare their answers.

use super::erasure::{self, Cause, ERASURE, Marker, Order};
use super::read::{Found, body_if, body_of, cut_at, entries, position, position_below};
use super::{Entry, StoredCut, cut};
use crate::base::confirmer::{self, SignedDecision, Verdict};
use crate::base::content::Content;
use crate::base::decision::{self, Decision};
use crate::base::declared::ObjectId;
use crate::base::genesis::CloudSet;
use crate::base::ids::{Hash, Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rules::REJECTED_EXPIRE_SINCE;
use crate::base::withdrawal;
use crate::finality::events::{Body, EventRecord, Level};
use crate::finality::ledger::Ledger;
use crate::register;

/// What an entry of the audit log means for a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Confirmed(Box<Content>),
    /// The entry is the decision that rejected this content.
    Rejected(Box<Content>),
    Erased(Marker),
    /// The entry is another tenant's, or one of Tercet's own records.
    Nothing,
    /// This cloud lacks a body, and cannot tell yet.
    Missing,
}

/// The meaning of the entry at this position. Without `rejections`, no decision has one.
pub fn outcome(
    ledger: &Ledger,
    records: &dyn Records,
    tenant: &TenantId,
    (at, entry): (u64, &Entry),
    rejections: bool,
) -> Result<Outcome, Fatal> {
    Ok(match body_if(ledger, records, entry, |of| of == tenant)? {
        Found::Body(body) if !is_own_record(ledger, &body.content) => Outcome::Confirmed(body.content.into()),
        Found::Body(body) if rejections && ledger.is_decision(tenant, &body.content.key) => {
            rejection(ledger, records, at, &body)?
        }
        Found::Body(_) | Found::Unwanted => Outcome::Nothing,
        Found::Missing => match erasure::marker(records, &entry.tag)? {
            Some(it) if it.tenant == *tenant && it.order.cause != Cause::DeletedSecret => Outcome::Erased(it),
            Some(_) => Outcome::Nothing,
            None => Outcome::Missing,
        },
    })
}

/// Withdrawals, and the decisions of confirmers and operators. An event that only has their source is a user's.
fn is_own_record(ledger: &Ledger, content: &Content) -> bool {
    let is_operators = content.key.source() == decision::SOURCE && Decision::read(content).is_some();
    is_operators || ledger.is_decision(&content.tenant, &content.key) || withdrawal::is_one(content)
}

/// The content that a decision's event rejects.
fn rejects(body: &Body) -> Option<Hash> {
    let signed = SignedDecision::read(&body.content, body.signature.as_ref())?;
    (signed.decision.verdict == Verdict::Reject).then_some(signed.decision.content_hash)
}

/// An event is rejected at the first decision after which the remaining clouds are no quorum.
fn rejection(ledger: &Ledger, records: &dyn Records, at: u64, body: &Body) -> Result<Outcome, Fatal> {
    let Content { tenant, key, .. } = &body.content;
    let Some((hash, event)) = rejects(body).zip(confirmer::decided(key)) else { return Ok(Outcome::Nothing) };
    if erasure::marker(records, &event)?.is_some() {
        return Ok(Outcome::Nothing);
    }

    let (mut before, mut with_this) = (CloudSet::default(), CloudSet::default());
    for (cloud, tag) in ledger.decision_tags(tenant, &event).iter().enumerate() {
        let Some(position) = position_below(records, tag, at + 1)? else { continue };
        let Some(other) = body_of(ledger, records, &entries(records, position, 1)?[0])? else {
            return Ok(Outcome::Missing);
        };
        if rejects(&other) == Some(hash) {
            with_this = with_this.with(cloud);
            before = if position < at { before.with(cloud) } else { before };
        }
    }
    if ledger.genesis().blocks_quorum(before) || !ledger.genesis().blocks_quorum(with_this) {
        return Ok(Outcome::Nothing);
    }

    // A lying cloud can have voted against its own confirmer, and made the event FINAL.
    if let Some(listed) = position(records, &event)?
        && cut_at(records, at)?.is_some_and(|cut| listed < cut.cut.size)
    {
        return Ok(Outcome::Nothing);
    }

    let record = ledger.seen(records, &event)?;
    let held = record.as_ref().and_then(|record| Some((record, record.contents.iter().position(|it| *it == hash)?)));
    Ok(match held {
        Some((record, place)) => Outcome::Rejected(ledger.body(records, record, place)?.content.into()),
        None => Outcome::Missing,
    })
}

/// Whether the audit log rejects an event that it does not list.
pub(crate) enum Rejected {
    No,
    /// The position of the decision that rejected it.
    At(u64),
    /// This cloud lacks the body of a decision.
    Unknown,
}

pub(crate) fn rejected_at(
    ledger: &Ledger,
    records: &dyn Records,
    tenant: &TenantId,
    event: &Tag,
) -> Result<Rejected, Fatal> {
    let is_quarantined = |record: EventRecord| record.level == Level::Quarantined && !record.is_erased();
    if !ledger.has_confirmers(tenant)
        || register::learnt_rules(records)? < REJECTED_EXPIRE_SINCE
        || !ledger.record(records, event)?.is_some_and(is_quarantined)
    {
        return Ok(Rejected::No);
    }

    for tag in ledger.decision_tags(tenant, event) {
        let Some(at) = position(records, &tag)? else { continue };
        let Some(body) = body_of(ledger, records, &entries(records, at, 1)?[0])? else { return Ok(Rejected::Unknown) };
        match rejection(ledger, records, at, &body)? {
            Outcome::Rejected(_) => return Ok(Rejected::At(at)),
            Outcome::Missing => return Ok(Rejected::Unknown),
            _ => {}
        }
    }
    Ok(Rejected::No)
}

/// The decisions on a content that this cloud holds, in an order on which clouds agree.
pub fn decisions_on(ledger: &Ledger, records: &dyn Records, content: &Content) -> Result<Vec<SignedDecision>, Fatal> {
    let Some(tag) = ledger.tag(&content.tenant, &content.key) else { return Ok(Vec::new()) };
    let (mut decisions, hash) = (ledger.decisions(records, &content.tenant, &tag)?, content.hash());
    decisions.retain(|it| it.decision.content_hash == hash);
    decisions.sort_by_key(|it| (it.decision.cloud.clone(), it.signature.0));
    Ok(decisions)
}

/// An order to erase the entry at a position, which a reader may have got whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaterErasure {
    pub position: u64,
    /// Whether the order covers all earlier entries too, as a retention does.
    pub and_earlier: bool,
    pub order: Order,
}

/// Whether an event of the tenant has ever been named for erasure.
pub fn has_requests(records: &dyn Records, tenant: &TenantId) -> Result<bool, Fatal> {
    Ok(!register::objects_under(records, &ObjectId::new(ERASURE, format!("{tenant}/")), None, 1)?.is_empty())
}

/// The erasure of an entry that was requested before the cut that lists it.
pub fn requested_before(
    records: &dyn Records,
    tenant: &TenantId,
    cut: &StoredCut,
    (position, tag): (u64, &Tag),
) -> Result<Option<LaterErasure>, Fatal> {
    let order = erasure::request(records, tenant, tag)?.filter(|order| order.height <= cut.height);
    Ok(order.map(|order| LaterErasure { position, and_earlier: false, order }))
}

/// The erasures of earlier cuts' entries that were ordered between the last cut with entries and this one.
pub fn ordered_with(
    ledger: &Ledger,
    records: &dyn Records,
    tenant: &TenantId,
    cut: &StoredCut,
) -> Result<Vec<LaterErasure>, Fatal> {
    let mut found = Vec::new();
    let Some(before) = cut.first.checked_sub(1).map(|at| cut_at(records, at)).transpose()?.flatten() else {
        return Ok(found);
    };

    let expired = erasure::expired_below(records, tenant, cut.height)?;
    if expired > erasure::expired_below(records, tenant, before.height)?
        && let Some((order, _)) = erasure::expiry_at(records, tenant, expired - 1)?
    {
        found.push(LaterErasure { position: expired - 1, and_earlier: true, order });
    }

    if !has_requests(records, tenant)? {
        return Ok(found);
    }
    let Some(object) = register::version(records, &cut::id(), cut.cut.number)? else { return Ok(found) };
    for id in register::changed_up_to(records, before.height, &object)?.iter().filter(|id| id.kind == ERASURE) {
        let named = id.in_tenant().ok().filter(|(of, _)| of == tenant).and_then(|(_, tag)| tag.parse::<Tag>().ok());
        let Some(event) = named else { continue };
        let Some(order) = erasure::request(records, tenant, &event)? else { continue };

        // A rejected event is not in the log. A reader got it at the position of one of its decisions.
        let positions = match position_below(records, &event, cut.cut.size)? {
            Some(position) => vec![Some(position).filter(|it| *it < cut.first)],
            None => {
                let tags = ledger.decision_tags(tenant, &event);
                tags.iter().map(|tag| position_below(records, tag, cut.first)).collect::<Result<_, _>>()?
            }
        };
        found.extend(positions.into_iter().flatten().map(|position| LaterErasure {
            position,
            and_earlier: false,
            order,
        }));
    }
    Ok(found)
}
