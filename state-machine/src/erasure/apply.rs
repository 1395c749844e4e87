//! Erases events while a command is applied. The leader chooses the moment; whether an event may be erased is decided here again.

use super::peers::may_adopt;
use super::retention::unswept;
use super::waiting::{self, Verdict, WAITING, Waiting, judge, judge_under};
use super::{COUNTS, Counts, Fact, MAX_PAGE};
use crate::audit;
use crate::audit::erasure::{MARKERS, Marker, Order, StoredMarker, earliest, request};
use crate::base::ids::{Tag, TenantId};
use crate::base::records::{Fatal, RecordsMut};
use crate::billing::erased::{AllMeters, is_countable, redact};
use crate::domains::view::Facts;
use crate::finality::events::{self, Body, EventRecord};
use crate::finality::ledger::Tx;
use crate::index;
use crate::queues::QueueName;
use std::ops::Range;

/// A command that erases expired events stops once it has erased this many payload bytes, so that large events do not
/// hold up the Raft log.
const MAX_PAGE_BYTES: usize = 4 << 20;

pub(super) struct Eraser<'a, 't> {
    tx: &'a mut Tx<'t>,
    facts: &'a mut dyn Facts<Fact>,
    meters: AllMeters,
    /// The serial number that this command gets if it erases anything. Nodes track by these numbers which erasures they
    /// have scrubbed from their files.
    serial: u64,
    erased: usize,
    bytes: usize,
}

impl<'a, 't> Eraser<'a, 't> {
    pub fn new(tx: &'a mut Tx<'t>, facts: &'a mut dyn Facts<Fact>, serial: u64) -> Result<Self, Fatal> {
        let meters = AllMeters::read(tx.records)?;
        Ok(Self { tx, facts, meters, serial, erased: 0, bytes: 0 })
    }

    pub fn has_erased(&self) -> bool {
        self.erased > 0
    }

    pub fn erase_waiting(&mut self, tenant: &TenantId, tag: &Tag) -> Result<(), Fatal> {
        let key = waiting::key(tenant, tag);
        let Some(waiting) = WAITING.get(self.tx.records, &key)? else { return Ok(()) };
        match judge(self.tx.ledger, self.tx.records, &waiting)? {
            Verdict::Wait(_) => return Ok(()),
            Verdict::Nothing => waiting::add_decided_event(self.tx, tenant, tag)?,
            Verdict::Erase(order, record, body) => self.erase(tenant, order, *record, &body)?,
        }
        WAITING.remove(self.tx.records, &key);
        Ok(())
    }

    /// Erases a tenant's events among the next batch of audit log entries that have outlived the tenant's retention.
    /// Events that cannot be erased yet go into the `WAITING` table, so that they do not block the others.
    pub fn expire(&mut self, tenant: &TenantId) -> Result<(), Fatal> {
        let Some((expired, Range { start: mut position, end })) = unswept(self.tx.records, tenant)? else {
            return Ok(());
        };
        for entry in audit::entries(self.tx.records, position, (end - position).min(MAX_PAGE as u64) as usize)? {
            self.expire_event(tenant, entry.tag, expired)?;
            position += 1;
            if self.bytes >= MAX_PAGE_BYTES {
                break;
            }
        }
        let counts = Counts { position, ..Counts::of(self.tx.records, tenant)? };
        COUNTS.put(self.tx.records, tenant.as_str().as_bytes(), &counts);
        Ok(())
    }

    /// Does to these events what [`Self::expire`] would do when it reaches them. Those that it would not reach under
    /// the same order are left alone.
    pub fn expire_ahead(&mut self, tenant: &TenantId, tags: &[Tag]) -> Result<(), Fatal> {
        let Some((expired, positions)) = unswept(self.tx.records, tenant)? else { return Ok(()) };
        for tag in tags {
            let is_expired = audit::position(self.tx.records, tag)?.is_some_and(|at| positions.contains(&at));
            if is_expired && self.bytes < MAX_PAGE_BYTES {
                self.expire_event(tenant, *tag, expired)?;
            }
        }
        Ok(())
    }

    fn expire_event(&mut self, tenant: &TenantId, tag: Tag, expired: Order) -> Result<(), Fatal> {
        let record = self.tx.ledger.record(self.tx.records, &tag)?;
        let key = record.as_ref().and_then(|record| record.key.as_ref());
        if key.is_some_and(|(of, _)| of != tenant) || record.as_ref().is_some_and(EventRecord::is_erased) {
            return Ok(());
        }
        // An event that is a queue message is not erased here but left waiting, because only the Raft leader checks
        // whether the queue still holds the message.
        let is_message = key.is_some_and(|(of, key)| QueueName::of_event(of, key).is_some());
        let order = earliest(request(self.tx.records, tenant, &tag)?, Some(expired));
        match judge_under(self.tx.ledger, self.tx.records, tenant, record, order)? {
            Verdict::Nothing => waiting::add_decided_event(self.tx, tenant, &tag)?,
            Verdict::Erase(order, record, body) if !is_message => self.erase(tenant, order, *record, &body)?,
            Verdict::Erase(..) | Verdict::Wait(_) => {
                Waiting { tenant: tenant.clone(), tag, secret: None }.store(self.tx.records);
            }
        }
        Ok(())
    }

    pub fn adopt(&mut self, tag: &Tag, marker: &Marker) -> Result<(), Fatal> {
        let Some(record) = self.tx.ledger.record(self.tx.records, tag)? else { return Ok(()) };
        if may_adopt(self.tx.ledger, self.tx.records, &record)? && is_countable(marker) {
            self.mark(record, marker.clone())?;
        }
        Ok(())
    }

    fn erase(&mut self, tenant: &TenantId, order: Order, record: EventRecord, body: &Body) -> Result<(), Fatal> {
        self.bytes += body.content.payload.len();
        // The billable usage of an erased event is kept, unless the event is QUARANTINED: no meter ever reads such an
        // event.
        let is_counted = record.settled.is_some() && !mutant!(ErasedUsageLost);
        let usage = if is_counted { self.meters.usage_of(&body.content, order.height) } else { Vec::new() };
        self.mark(record, Marker { tenant: tenant.clone(), order, usage })
    }

    fn mark(&mut self, record: EventRecord, marker: Marker) -> Result<(), Fatal> {
        let tag = record.tag;
        index::forget(self.tx, &record)?;
        events::erase(self.tx, record);
        // Write the erased event's record to the store now, because the checks for erasing the next event read from the
        // store.
        self.tx.write_changed();
        redact(self.tx.records, &tag, &marker)?;
        let before = Counts::of(self.tx.records, &marker.tenant)?;
        let counts = Counts { serial: self.serial, erased: before.erased + 1, ..before };
        COUNTS.put(self.tx.records, marker.tenant.as_str().as_bytes(), &counts);
        self.facts.tell(Fact::EventErased { tenant: marker.tenant.clone(), tag, cause: marker.order.cause });
        let tenant = marker.tenant.clone();
        MARKERS.put(self.tx.records, &tag.0, &StoredMarker { marker, serial: self.serial });
        self.erased += 1;
        self.erase_decisions(&tenant, &tag)
    }

    /// Erases the confirmers' decisions on an erased event. One that is not SEALED yet waits until it is.
    fn erase_decisions(&mut self, tenant: &TenantId, event: &Tag) -> Result<(), Fatal> {
        for tag in self.tx.ledger.decision_tags(tenant, event) {
            if self.tx.record(&tag)?.is_some_and(|record| record.key.is_some()) && !mutant!(DecisionsOutliveEvent) {
                Waiting { tenant: tenant.clone(), tag, secret: None }.store(self.tx.records);
                self.erase_waiting(tenant, &tag)?;
            }
        }
        Ok(())
    }
}

/// Gives an erased event a new erasure serial number, so that its payload counts as gone from a node only after that
/// node has scrubbed its files again.
pub(super) fn renumber(records: &mut dyn RecordsMut, tag: &Tag, serial: u64) -> Result<(), Fatal> {
    let Some(StoredMarker { marker, .. }) = MARKERS.get(records, &tag.0)? else { return Ok(()) };
    let counts = Counts { serial, ..Counts::of(records, &marker.tenant)? };
    COUNTS.put(records, marker.tenant.as_str().as_bytes(), &counts);
    MARKERS.put(records, &tag.0, &StoredMarker { marker, serial });
    Ok(())
}
