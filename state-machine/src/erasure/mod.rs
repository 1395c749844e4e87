//! Erasure and retention: removes the payloads of events that the register orders to be erased.
//!
//! There are three kinds of **order** (`audit/erasure.rs`): an `erasure` object names one tag; an `expiry`, which two clouds derive
//! from a tenant's `retention` (`retention.rs`), names a position of the audit log; and the deletion of a secret covers its values.
//! A cloud erases an event once it is SEALED and every cloud has seen the order's link, because until then the link can be rolled
//! back (`waiting.rs`). An event that waits for a manual decision is rejected first, and erased once it can no longer become FINAL.
//! The record keeps the tag and the votes, and a **marker** says why the rest is gone.
//!
//! A cloud without the body, such as a renewed one, cannot tell whose tag an order names. It takes the marker from the other clouds
//! instead (`peers.rs`).
//!
//! Deleted rows linger in a node's files. Each entry that erases something therefore gets the next **serial**, and every node
//! scrubs its files until it has caught up with that number.

mod apply;
mod peers;
mod retention;
mod status;
mod waiting;

pub use crate::audit::erasure::erasure_id;
#[doc(hidden)]
pub use crate::audit::erasure::marker;
pub use crate::audit::erasure::{Cause, Marker, Order};
#[doc(hidden)]
pub use crate::audit::erasure::{ERASURE, EVENTS, EXPIRY, ErasureSpec, ExpirySpec, RETENTION, RetentionSpec};
#[doc(hidden)]
pub use crate::audit::erasure::{MAX_ERASURES, expiry_id, retention_id};
#[doc(hidden)]
pub use peers::{Holding, agreed_marker, holding, unexplained};
#[doc(hidden)]
pub use retention::{ExpiredEvents, due_expiry, expiring};
pub use status::Summary;
#[doc(hidden)]
pub use status::{Progress, is_erased, obstacle, progress_of, refusal, summary};
pub use waiting::Obstacle;
#[doc(hidden)]
pub use waiting::{due, rejections};

use crate::base::declared::ObjectId;
use crate::base::ids::{Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::{Answer, Rejection};
use crate::base::table::{Prefix, Record, Table};
use crate::domains::secrets::SECRET;
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;
use crate::queues::forget::{self, QUEUE_RETENTION};
use crate::queues::{QueueName, message::Key};
use crate::register::{self, Stateful};
use apply::Eraser;
use serde::{Deserialize, Serialize};

/// The maximum number of events that one erasure command processes.
#[doc(hidden)]
pub const MAX_PAGE: usize = 256;

/// Erasure counters, by tenant. The row with the empty key holds the serial number of this cloud's latest erasure, and
/// exists once erasure is in use.
const COUNTS: Table<Counts> = Table::new(Prefix::ErasureCounts);

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Counts {
    /// The serial number of the latest Raft entry that erased a payload, or carried a copy of an erased one.
    serial: u64,
    erased: u64,
    /// The position in the audit log from which this cloud continues to erase the tenant's expired events.
    position: u64,
}

impl Record for Counts {}

impl Counts {
    fn of(records: &dyn Records, tenant: &TenantId) -> Result<Self, Fatal> {
        Ok(COUNTS.get(records, tenant.as_str().as_bytes())?.unwrap_or_default())
    }
}

/// This cloud's in-memory erasure state: whether erasure is in use, and the serial number of the latest erasure.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct Erasure {
    /// The serial number of this cloud's latest erasure, or `None` until the register first orders an erasure or
    /// declares a retention period.
    serial: Option<u64>,
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Erases those of the listed events that wait for erasure and may be erased now.
    Erase { events: Vec<(TenantId, Tag)> },
    /// Erases a tenant's events among the next batch of audit log entries that have outlived the tenant's retention.
    Expire { tenant: TenantId },
    /// Marks events as erased whose bodies this cloud lacks, by storing the erasure markers (records of why a payload
    /// is gone) that the other clouds agree on.
    Adopt { markers: Vec<(Tag, Marker)> },
    /// Forgets the message ids that have outlived a queue's retention, among the next batch of ids that the queue
    /// remembers.
    ForgetIds { queue: QueueName, after: Option<Key> },
    /// Erases those of the listed events that the next `Expire` commands would erase.
    ExpireAhead { tenant: TenantId, tags: Vec<Tag> },
}

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fact", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Fact {
    /// This cloud's state no longer has the event's payload.
    EventErased { tenant: TenantId, tag: Tag, cause: Cause },
}

impl Fact {
    /// The tenant that the fact concerns.
    pub fn tenant(&self) -> Option<&TenantId> {
        let Self::EventErased { tenant, .. } = self;
        Some(tenant)
    }
}

impl Erasure {
    /// Whether the register has ever ordered an erasure or declared a retention.
    pub fn is_used(&self) -> bool {
        self.serial.is_some()
    }

    /// The number of Raft entries that have erased something, or carried a copy of something erased.
    pub fn serial(&self) -> u64 {
        self.serial.unwrap_or(0)
    }

    fn store(&mut self, tx: &mut Tx<'_>, serial: u64) {
        self.serial = Some(serial);
        COUNTS.put(tx.records, &[], &Counts { serial, ..Counts::default() });
    }
}

impl Stateful for Erasure {
    type Command = Command;
    type Fact = Fact;
    type Reply = ();

    fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(Self { serial: COUNTS.get(records, &[])?.map(|counts| counts.serial) })
    }

    fn apply(&mut self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>, command: &Command) -> Answer {
        let mut eraser = Eraser::new(tx, facts, self.serial() + 1)?;
        match command {
            Command::Erase { events } if events.len() <= MAX_PAGE => {
                events.iter().try_for_each(|(tenant, tag)| eraser.erase_waiting(tenant, tag))?;
            }
            Command::Adopt { markers } if markers.len() <= MAX_PAGE => {
                markers.iter().try_for_each(|(tag, marker)| eraser.adopt(tag, marker))?;
            }
            Command::ExpireAhead { tenant, tags } if tags.len() <= MAX_PAGE => eraser.expire_ahead(tenant, tags)?,
            Command::Erase { .. } | Command::Adopt { .. } | Command::ExpireAhead { .. } => {
                return Err(Rejection::TooLarge(format!("more than {MAX_PAGE} events to erase at once")).into());
            }
            Command::Expire { tenant } => eraser.expire(tenant)?,
            Command::ForgetIds { queue, after } => return Ok(forget::apply(tx, queue, *after)?),
        }
        if eraser.has_erased() {
            self.store(tx, self.serial() + 1);
        }
        Ok(())
    }

    fn object_changed(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, id: &ObjectId) -> Result<(), Fatal> {
        let is_used = match id.kind.as_str() {
            ERASURE => waiting::add_request(tx.records, id),
            SECRET => waiting::add_values(tx, id)?,
            kind => [RETENTION, QUEUE_RETENTION].contains(&kind) && register::object(tx.records, id)?.is_some(),
        };
        if is_used && !self.is_used() {
            self.store(tx, 0);
        }
        Ok(())
    }

    /// Advances the erasure serial number if this Raft entry carried a copy of an erased payload. The copy was refused,
    /// but it is now in the Raft log, so nodes must scrub their files again.
    fn after_finality(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>) -> Result<(), Fatal> {
        if self.serial() > 0 {
            waiting::add_late_decisions(tx)?;
        }
        if !tx.erased_copies.is_empty() {
            let serial = self.serial() + 1;
            std::mem::take(&mut tx.erased_copies)
                .iter()
                .try_for_each(|tag| apply::renumber(tx.records, tag, serial))?;
            self.store(tx, serial);
        }
        Ok(())
    }
}
