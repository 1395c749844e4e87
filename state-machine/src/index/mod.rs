//! The indexes of a cloud's events: their corrections, their subjects, and those that are QUARANTINED without being rejected.
//!
//! A new event is indexed by the command that stores it. Events that were there before an index are read in pages, for which the
//! leader proposes [`Command::ReadEarlier`].

mod corrections;
mod subjects;

pub use corrections::{Correction, EXPIRY_TIME, Obsolete, corrections, obsolete, original_of, withdrawal_of};
pub use subjects::{INDEX, IndexSpec, Place, Term, find, index_id, minute_of, stated_time, time_of};

use crate::base::declared::ObjectId;
use crate::base::ids::{Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rejection::Answer;
use crate::base::rules::INDEX_SINCE;
use crate::base::table::{Prefix, Record, Table};
use crate::confirmers::CONFIRMERS;
use crate::domains::view::Facts;
use crate::finality::events::{EventRecord, Level};
use crate::finality::ledger::{self, Ledger, Tx};
use crate::register::{self, Stateful};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most earlier events that one command reads. It also ends after so many bytes of payloads.
const PAGE: usize = 512;
const PAGE_BYTES: usize = 4 << 20;
/// The most contested events that are counted.
pub const MAX_CONTESTED: usize = 1_000;

/// One row, which exists once the indexes have started.
const TENANTS: Table<Tenants> = Table::new(Prefix::IndexedTenants);
/// The tags of the events that were not simply rejected when they became QUARANTINED.
const CONTESTED: Table<Present> = Table::new(Prefix::Contested);

/// The value of a row whose key says everything.
#[derive(Serialize, Deserialize)]
struct Present;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Tenants(BTreeMap<TenantId, Indexed>);

impl Record for Present {}
impl Record for Tenants {}

/// What is indexed of a tenant's events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Indexed {
    by_subject: bool,
    /// Whether there may be rows of subjects, which an erasure must remove.
    was_by_subject: bool,
    unread: Option<Unread>,
}

/// A range of a tenant's list of events that an index lacks.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Unread {
    after: u64,
    upto: u64,
    lacks_corrections: bool,
}

/// This layer of the state machine.
#[derive(Debug, Clone, Default)]
pub struct Index {
    tenants: Option<Tenants>,
    /// Whether the current command has changed an object that turns an index on or off.
    is_outdated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Indexes the next page of the events that an index lacks.
    ReadEarlier,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {}

impl Fact {
    pub fn tenant(&self) -> Option<&TenantId> {
        match *self {}
    }
}

impl Index {
    fn of(&self, tenant: &TenantId) -> Indexed {
        self.tenants.as_ref().and_then(|all| all.0.get(tenant).copied()).unwrap_or_default()
    }

    /// Whether a [`Command::ReadEarlier`] is due.
    pub fn has_unread(&self) -> bool {
        self.tenants.iter().flat_map(|all| all.0.values()).any(|it| it.unread.is_some())
    }

    /// Whether some of the tenant's corrections may be unknown yet.
    pub fn lacks_corrections(&self, tenant: &TenantId) -> bool {
        self.of(tenant).unread.is_some_and(|unread| unread.lacks_corrections)
    }

    /// Whether the tenant's index of subjects is complete. It is `None` if the tenant has none.
    pub fn has_all_subjects(&self, tenant: &TenantId) -> Option<bool> {
        let indexed = self.of(tenant);
        indexed.by_subject.then_some(indexed.unread.is_none())
    }

    /// Starts the indexes, or follows the objects that turn them on and off.
    fn update(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        let (is_start, mut all) = (self.tenants.is_none(), self.tenants.clone().unwrap_or_default());
        for tenant in tx.ledger.tenants().into_iter().map(|it| &it.id).filter(|id| !id.is_reserved()) {
            let before = self.of(tenant);
            let is_declared = register::spec::<IndexSpec>(tx.records, &index_id(tenant))?.is_some();
            let by_subject = is_declared || tx.ledger.has_confirmers(tenant);

            let mut unread = before.unread;
            let is_new = is_start || (by_subject && !before.by_subject);
            if is_new && !tx.ledger.events(tx.records, tenant, 0, 1)?.is_empty() {
                let lacks_corrections = is_start || self.lacks_corrections(tenant);
                unread = Some(Unread { after: 0, upto: tx.ledger.last_seq(), lacks_corrections });
            }

            let now = Indexed { by_subject, was_by_subject: before.was_by_subject || by_subject, unread };
            if now != before {
                all.0.insert(tenant.clone(), now);
            }
        }
        TENANTS.put(tx.records, &[], &all);
        self.tenants = Some(all);
        Ok(())
    }
}

impl Stateful for Index {
    type Command = Command;
    type Fact = Fact;
    type Reply = ();

    fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(Self { tenants: TENANTS.get(records, &[])?, is_outdated: false })
    }

    fn apply(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>, Command::ReadEarlier: &Command) -> Answer {
        let Some(all) = &mut self.tenants else { return Ok(()) };

        // Missing corrections hold up decisions, so they come first.
        let open = all.0.iter_mut().filter_map(|(tenant, indexed)| Some((indexed.unread?, tenant, indexed)));
        let Some((mut unread, tenant, indexed)) = open.max_by_key(|(it, ..)| it.lacks_corrections) else {
            return Ok(());
        };

        let page = tx.ledger.events(tx.records, tenant, unread.after, PAGE)?;
        let (is_empty, mut bytes) = (page.is_empty(), 0);
        for (seq, record) in page {
            if bytes < PAGE_BYTES {
                bytes += add(tx, &record, indexed.by_subject)?;
                add_if_contested(tx, &record);
                unread.after = seq;
            }
        }

        indexed.unread = (!is_empty && unread.after < unread.upto).then_some(unread);
        TENANTS.put(tx.records, &[], all);
        Ok(())
    }

    fn object_changed(&mut self, _: &mut Tx<'_>, _: &mut dyn Facts<Fact>, id: &ObjectId) -> Result<(), Fatal> {
        self.is_outdated |= [INDEX, CONFIRMERS].contains(&id.kind.as_str());
        Ok(())
    }

    fn after_finality(&mut self, tx: &mut Tx<'_>, _: &mut dyn Facts<Fact>) -> Result<(), Fatal> {
        let is_due = std::mem::take(&mut self.is_outdated) || self.tenants.is_none();
        if is_due {
            if register::learnt_rules(tx.records)? < INDEX_SINCE {
                return Ok(());
            }
            self.update(tx)?;
        }

        let mut changed = std::mem::take(&mut tx.corrections);
        let mut quarantined = Vec::new();
        for fact in &tx.facts {
            match fact {
                ledger::Fact::EventAccepted { tenant, key, .. }
                    if self.of(tenant).by_subject && !tx.ledger.is_decision(tenant, key) =>
                {
                    changed.extend(tx.ledger.tag(tenant, key));
                }
                ledger::Fact::LevelChanged { tenant, tag, level: Level::Quarantined, .. } if !tenant.is_reserved() => {
                    quarantined.push(*tag);
                }
                _ => {}
            }
        }

        for tag in changed {
            let Some(record) = tx.record(&tag)? else { continue };
            add(tx, &record, record.key.as_ref().is_some_and(|(tenant, _)| self.of(tenant).by_subject))?;
        }
        for tag in quarantined {
            tx.record(&tag)?.iter().for_each(|record| add_if_contested(tx, record));
        }
        Ok(())
    }
}

/// Indexes each content of an event, and returns the size of their payloads.
fn add(tx: &mut Tx<'_>, record: &EventRecord, by_subject: bool) -> Result<usize, Fatal> {
    let mut bytes = 0;
    for at in 0..record.contents.len() {
        let body = tx.ledger.body(tx.records, record, at)?;
        bytes += body.content.payload.len();
        corrections::add(tx, &record.tag, &body.content);
        if by_subject {
            subjects::add(tx, &record.tag, &body);
        }
    }
    Ok(bytes)
}

fn add_if_contested(tx: &mut Tx<'_>, record: &EventRecord) {
    if is_contested(tx.ledger, record) {
        CONTESTED.put(tx.records, &record.tag.0, &Present);
    }
}

fn is_contested(ledger: &Ledger, record: &EventRecord) -> bool {
    record.level == Level::Quarantined && record.key.is_some() && !ledger.is_rejected(record)
}

/// Removes an event that is about to be erased. Its link to the event that it corrects stays: that has only tags, and
/// still keeps out a second correction.
pub(crate) fn forget(tx: &mut Tx<'_>, record: &EventRecord) -> Result<(), Fatal> {
    let Some(((tenant, _), all)) = record.key.as_ref().zip(TENANTS.get(tx.records, &[])?) else { return Ok(()) };
    if record.level == Level::Quarantined {
        CONTESTED.remove(tx.records, &record.tag.0);
    }
    if all.0.get(tenant).is_some_and(|it| it.was_by_subject) {
        for at in 0..record.contents.len() {
            let body = tx.ledger.body(tx.records, record, at)?;
            subjects::remove(tx, &record.tag, &body);
        }
    }
    Ok(())
}

/// The number of users' events that are QUARANTINED for another cause than rejections, up to [`MAX_CONTESTED`].
pub fn contested(ledger: &Ledger, records: &dyn Records) -> Result<usize, Fatal> {
    let mut count = 0;
    for (key, Present) in CONTESTED.range(records, &[], &[u8::MAX; 33], MAX_CONTESTED)? {
        let record = ledger.seen(records, &tag_in(&key))?;
        count += usize::from(record.is_some_and(|record| is_contested(ledger, &record)));
    }
    Ok(count)
}

/// Every key of an index ends with an event's tag.
fn tag_in(key: &[u8]) -> Tag {
    Tag(*key.last_chunk().expect("it was written with a tag"))
}
