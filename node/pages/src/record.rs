//! Splits an event's record into two cells: the part that an erasure removes, and the rest without the hashes that
//! the page of hashes has.

use crate::bytes::{damaged, take};
use tercet_core::events;
use tercet_core::records::Broken;

/// Flags in the first byte of a record's cell.
const HAS_NAMES: u8 = 1;
const IS_UNANIMOUS: u8 = 2;

/// The erasable part of a record that has no key and no contents.
const NO_NAMES: &[u8] = &[0];
/// What stands between the two hashes in the record of a settled event whose votes agree: one distinct answer, of
/// configuration 0, for the settled content.
const UNANIMOUS: &[u8] = &[1, 0, 0];
/// The version and the flags, which precede the erasable part.
const HEAD_BYTES: usize = 2;

/// Returns the cells of the record and of its names. `hashes` is the event's cell in the page of hashes.
pub fn split<'a>(row: &'a [u8], hashes: &[u8]) -> Result<(Vec<u8>, &'a [u8]), Broken> {
    if row.is_empty() {
        return Ok((Vec::new(), &[]));
    }
    let (head, rest) = row.split_at(events::erasable_end(row)?);
    let (head, names) = head.split_at(HEAD_BYTES);
    let names = if names == NO_NAMES { &[] } else { names };
    let votes = answer(hashes).and_then(|parts| parts.into_iter().try_fold(rest, |rest, part| rest.strip_prefix(part)));
    let flags = if names.is_empty() { 0 } else { HAS_NAMES } | if votes.is_some() { IS_UNANIMOUS } else { 0 };
    Ok(([&[flags], head, votes.unwrap_or(rest)].concat(), names))
}

pub fn has_names(cell: &[u8]) -> bool {
    cell.first().is_some_and(|flags| flags & HAS_NAMES != 0)
}

/// The inverse of [`split`], for a record that exists.
pub fn join(mut cell: &[u8], names: &[u8], hashes: &[u8]) -> Result<Vec<u8>, Broken> {
    if has_names(cell) == names.is_empty() {
        return Err(damaged("a record lacks its key"));
    }
    let (flags, head) = (take(&mut cell, 1)?[0], take(&mut cell, HEAD_BYTES as u64)?);
    let [content, between, envelope] = match flags & IS_UNANIMOUS {
        0 => Default::default(),
        _ => answer(hashes).ok_or_else(|| damaged("a record lacks its hashes"))?,
    };
    Ok([head, if names.is_empty() { NO_NAMES } else { names }, content, between, envelope, cell].concat())
}

fn answer(hashes: &[u8]) -> Option<[&[u8]; 3]> {
    Some([hashes.get(32..64)?, UNANIMOUS, hashes.get(64..96)?])
}
