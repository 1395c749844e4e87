//! Read-only queries of the audit log. They see only listed cuts, which are those whose entries are all stored at this
//! cloud. Positions start at 0.

use super::cut::{self, Cut};
use super::tables::{CUT_HASHES, CUTS, ENTRIES, Entry, Listed, POSITIONS, Progress, StoredCut, parse};
use crate::base::ids::{EventKey, Hash, Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::transparency as merkle;
use crate::finality::events::Body;
use crate::finality::ledger::Ledger;
use crate::register::{self, change};

pub fn listed(records: &dyn Records) -> Result<Listed, Fatal> {
    Ok(Progress::read(records)?.listed)
}

/// Looks up a cut by its number. Returns `None` if this cloud has not stored all of the cut's audit log entries, or the
/// cut was rolled back.
pub fn cut(records: &dyn Records, number: u64) -> Result<Option<StoredCut>, Fatal> {
    if number > listed(records)?.cut { Ok(None) } else { CUTS.get(records, &number.to_be_bytes()) }
}

/// The latest cut whose entries are all stored here.
pub fn last_cut(records: &dyn Records) -> Result<Option<StoredCut>, Fatal> {
    CUTS.get(records, &listed(records)?.cut.to_be_bytes())
}

/// The newest cut in the register, whose entries may not be stored here yet.
pub fn latest_cut(records: &dyn Records) -> Result<Option<Cut>, Fatal> {
    register::object(records, &cut::id())?.map(|object| parse(object.spec.as_deref())).transpose()
}

/// Binary search for the first fully stored cut that passes `test`. Once a cut passes, all later cuts must pass too.
pub fn first_cut_where(records: &dyn Records, test: impl Fn(&StoredCut) -> bool) -> Result<Option<StoredCut>, Fatal> {
    let (mut from, mut to, mut found) = (1, listed(records)?.cut + 1, None);
    while from < to {
        let middle = from.midpoint(to);
        let cut = CUTS.get(records, &middle.to_be_bytes())?;
        match cut.ok_or_else(|| Fatal(format!("cut {middle} is listed and not stored")))? {
            cut if test(&cut) => (to, found) = (middle, Some(cut)),
            _ => from = middle + 1,
        }
    }
    Ok(found)
}

/// The cut that added the audit log's entry at this position.
pub fn cut_at(records: &dyn Records, position: u64) -> Result<Option<StoredCut>, Fatal> {
    first_cut_where(records, |it| it.cut.size > position)
}

/// Reads at most `limit` entries of the audit log, starting at position `from`.
pub fn entries(records: &dyn Records, from: u64, limit: usize) -> Result<Vec<Entry>, Fatal> {
    let to = listed(records)?.size.min(from.saturating_add(limit as u64));
    Ok(ENTRIES.read(records, 0, from, to)?.chunks(2).map(Entry::of).collect())
}

pub fn position(records: &dyn Records, tag: &Tag) -> Result<Option<u64>, Fatal> {
    position_below(records, tag, listed(records)?.size)
}

pub(super) fn position_below(records: &dyn Records, tag: &Tag, size: u64) -> Result<Option<u64>, Fatal> {
    let Some(at) = POSITIONS.get(records, &tag.0)?.map(|it| it.0).filter(|at| *at < size) else { return Ok(None) };
    Ok((Entry::of(&ENTRIES.read(records, 0, at, at + 1)?).tag == *tag).then_some(at))
}

fn within(asked: u64, listed: u64) -> Result<u64, Fatal> {
    if asked > listed {
        return Err(Fatal(format!("a proof for size {asked} was asked for, but only {listed} are listed")));
    }
    Ok(asked)
}

/// The Merkle root of the audit log's first `size` entries.
pub fn root(records: &dyn Records, size: u64) -> Result<Hash, Fatal> {
    merkle::root_at(&ENTRIES.nodes(records), within(size, listed(records)?.size)?)
}

pub fn inclusion_proof(records: &dyn Records, position: u64, size: u64) -> Result<Vec<Hash>, Fatal> {
    merkle::inclusion_proof(&ENTRIES.nodes(records), position, within(size, listed(records)?.size)?)
}

pub fn consistency_proof(records: &dyn Records, old: u64, new: u64) -> Result<Vec<Hash>, Fatal> {
    merkle::consistency_proof(&ENTRIES.nodes(records), old, within(new, listed(records)?.size)?)
}

/// The root of the Merkle tree whose leaves are cuts 1 to `cuts`.
pub fn cuts_root(records: &dyn Records, cuts: u64) -> Result<Hash, Fatal> {
    merkle::root_at(&CUT_HASHES.nodes(records), within(cuts, listed(records)?.cut)?)
}

/// Proof that cut `number` is leaf `number - 1` of the tree of cuts 1 to `cuts`.
pub fn cut_proof(records: &dyn Records, number: u64, cuts: u64) -> Result<Vec<Hash>, Fatal> {
    merkle::inclusion_proof(&CUT_HASHES.nodes(records), number.wrapping_sub(1), within(cuts, listed(records)?.cut)?)
}

/// The tenant and key of an audit log entry's event, or `None` if this cloud stores no body of that event.
pub fn key_of(ledger: &Ledger, records: &dyn Records, entry: &Entry) -> Result<Option<(TenantId, EventKey)>, Fatal> {
    Ok(ledger.seen(records, &entry.tag)?.and_then(|record| record.key.clone()))
}

/// The unsalted hash of an audit log entry's content, or `None` if this cloud does not store that content.
pub fn content_hash(ledger: &Ledger, records: &dyn Records, entry: &Entry) -> Result<Option<Hash>, Fatal> {
    let Some(record) = ledger.seen(records, &entry.tag)? else { return Ok(None) };
    let Some(tenant) = record.key.as_ref().and_then(|(id, _)| ledger.tenant(id)) else { return Ok(None) };
    Ok(record.contents.iter().copied().find(|content| tenant.secret.salted_content(content) == entry.content))
}

/// The result of looking up the event body for an audit log entry with [`body_if`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The event's body, with the content whose hash is in the audit log entry.
    Body(Box<Body>),
    /// The event belongs to a tenant that the caller did not ask for.
    Unwanted,
    /// This cloud does not store the content whose hash is in the audit log entry.
    Missing,
}

/// Reads the body whose content an audit log entry names, if `wanted` accepts the event's tenant.
pub fn body_if(
    ledger: &Ledger,
    records: &dyn Records,
    entry: &Entry,
    wanted: impl Fn(&TenantId) -> bool,
) -> Result<Found, Fatal> {
    let Some(record) = ledger.seen(records, &entry.tag)? else { return Ok(Found::Missing) };
    let Some(tenant) = record.key.as_ref().and_then(|(id, _)| ledger.tenant(id)) else { return Ok(Found::Missing) };
    if !wanted(&tenant.id) {
        return Ok(Found::Unwanted);
    }
    match record.contents.iter().position(|content| tenant.secret.salted_content(content) == entry.content) {
        Some(at) => Ok(Found::Body(ledger.body(records, &record, at)?.into())),
        None => Ok(Found::Missing),
    }
}

/// Reads the body whose content an audit log entry names. Returns `None` if this cloud does not store it.
pub fn body_of(ledger: &Ledger, records: &dyn Records, entry: &Entry) -> Result<Option<Body>, Fatal> {
    match body_if(ledger, records, entry, |_| true)? {
        Found::Body(body) => Ok(Some(*body)),
        Found::Unwanted | Found::Missing => Ok(None),
    }
}

/// The number of the cut that added a register change or proposal to the audit log, if one has.
pub fn cut_of_change(ledger: &Ledger, records: &dyn Records, change: &Hash) -> Result<Option<u64>, Fatal> {
    for (tenant, source) in [(register::SYSTEM, register::CHANGES), (register::LINKS, register::MOTIONS)] {
        let tag = TenantId::new(tenant).ok().and_then(|tenant| ledger.tag(&tenant, &change::key(source, change)));
        if let Some(position) = tag.map(|tag| position(records, &tag)).transpose()?.flatten() {
            return Ok(cut_at(records, position)?.map(|it| it.cut.number));
        }
    }
    Ok(None)
}
