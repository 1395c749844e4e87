//! Finds a tenant's events by their subject, or by their id in any source, in the order of their times.

use super::{Present, tag_in};
use crate::base::declared::{Declared, Needs, ObjectId};
use crate::base::ids::{Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::rules::INDEX_SINCE;
use crate::base::table::{Prefix, Table};
use crate::base::time::WallMillis;
use crate::base::wire::{Writer, sha256};
use crate::base::withdrawal;
use crate::domains::tenants::Tenant;
use crate::finality::events::Body;
use crate::finality::ledger::{Ledger, Tx};
use serde::{Deserialize, Serialize};

/// The kind of the object that turns this index on. A tenant with confirmers needs none.
pub const INDEX: &str = "index";
const NAME: &str = "subject";
const MINUTE_MS: u64 = 60_000;

/// The key is a keyed hash of the term, the time, and the event's tag.
const ROWS: Table<Present> = Table::new(Prefix::Subjects);

/// The spec of the object `index TENANT/subject`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct IndexSpec {}

pub fn index_id(tenant: &TenantId) -> ObjectId {
    ObjectId::new(INDEX, format!("{tenant}/{NAME}"))
}

impl Declared for IndexSpec {
    const KIND: &'static str = INDEX;
    const SINCE: u32 = INDEX_SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let (tenant, name) = id.in_tenant()?;
        if tenant.is_reserved() {
            return Err(format!("the events of tenant {tenant} have no subjects"));
        }
        if name != NAME {
            return Err(format!("a tenant has one index; name it {tenant}/{NAME}"));
        }
        let objects = vec![ObjectId::new("tenant", tenant.as_str())];
        Ok(Needs { tenant: Some(tenant), objects, ..Needs::default() })
    }
}

/// What events are found by.
#[derive(Debug, Clone, Copy)]
pub enum Term<'a> {
    Subject(&'a str),
    Id(&'a str),
}

impl Term<'_> {
    fn prefix(self, tenant: &Tenant) -> Vec<u8> {
        let out = Writer::default().lp(tenant.id.as_bytes());
        let out = match self {
            Self::Subject(subject) => out.u8(0).lp(subject.as_bytes()),
            Self::Id(id) => out.u8(1).lp(id.as_bytes()),
        };
        tenant.secret.salted_content(&sha256(&out.finish())).0[..16].to_vec()
    }

    /// Whether this content of an event is found by the term.
    pub fn matches(self, Body { content, .. }: &Body) -> bool {
        match self {
            Self::Subject(subject) => content.attribute("subject") == Some(subject),
            Self::Id(id) => content.key.id() == id,
        }
    }
}

/// An event's place among those with one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub time: WallMillis,
    pub tag: Tag,
}

impl Place {
    /// The place before all events of this time.
    pub fn before(time: WallMillis) -> Self {
        Self { time, tag: Tag([0; 32]) }
    }

    fn key(self, prefix: &[u8]) -> Vec<u8> {
        [prefix, &self.time.0.to_be_bytes(), &self.tag.0].concat()
    }
}

/// The time by which an event is indexed: its `time`, or else the minute in which a cloud accepted it. Two clouds may have
/// accepted it at once, and must still agree on its place.
pub fn time_of(body: &Body) -> WallMillis {
    stated_time(body).unwrap_or(minute_of(body.envelope.created_at))
}

pub fn stated_time(body: &Body) -> Option<WallMillis> {
    body.content.attribute("time").and_then(WallMillis::from_rfc3339)
}

pub fn minute_of(time: WallMillis) -> WallMillis {
    WallMillis(time.0 / MINUTE_MS * MINUTE_MS)
}

fn keys(ledger: &Ledger, tag: &Tag, body: &Body) -> Vec<Vec<u8>> {
    let content = &body.content;
    let is_users = !ledger.is_decision(&content.tenant, &content.key) && !withdrawal::is_one(content);
    let Some(tenant) = ledger.tenant(&content.tenant).filter(|_| is_users) else { return Vec::new() };

    let terms = content.attribute("subject").map(Term::Subject).into_iter().chain([Term::Id(content.key.id())]);
    terms.map(|term| Place { time: time_of(body), tag: *tag }.key(&term.prefix(tenant))).collect()
}

pub(super) fn add(tx: &mut Tx<'_>, tag: &Tag, body: &Body) {
    keys(tx.ledger, tag, body).iter().for_each(|key| ROWS.put(tx.records, key, &Present));
}

pub(super) fn remove(tx: &mut Tx<'_>, tag: &Tag, body: &Body) {
    keys(tx.ledger, tag, body).iter().for_each(|key| ROWS.remove(tx.records, key));
}

/// The first `limit` places of a term's events, from `from` on and before `until`.
pub fn find(
    records: &dyn Records,
    tenant: &Tenant,
    term: Term<'_>,
    (from, until): (Place, Place),
    limit: usize,
) -> Result<Vec<Place>, Fatal> {
    if from >= until {
        return Ok(Vec::new());
    }

    let prefix = term.prefix(tenant);
    let place = |(key, Present): (Vec<u8>, _)| {
        let time = key[prefix.len()..].first_chunk().expect("it was written with a time");
        Place { time: WallMillis(u64::from_be_bytes(*time)), tag: tag_in(&key) }
    };
    Ok(ROWS.range(records, &from.key(&prefix), &until.key(&prefix), limit)?.into_iter().map(place).collect())
}
