//! Stores the rows of queue messages in pages of consecutive slots, so that a batch of messages costs the store few rows.
//!
//! A message has a row in each of two tables, keyed by `TENANT/QUEUE/` and its slot as four bytes. A page is stored in
//! the table of its rows, below all their keys, because no tenant's name begins with the bytes 0 or 1.

use crate::RowRef;
use crate::bytes::damaged;
use crate::layout::{ELSEWHERE, Kind};
use crate::page::{self, Page};
use crate::read::View;
use tercet_core::records::{Broken, Prefix, Row};

pub const CONTENTS: u8 = Prefix::Payloads as u8;
pub const METADATA: u8 = Prefix::Messages as u8;
pub const TABLES: [u8; 2] = [CONTENTS, METADATA];

/// The second byte of a page's key. The rest is that of its first slot.
pub const PAGE: u8 = 0;
/// The second byte of the key of a row that is too large for a page.
const OWN_ROW: u8 = 1;
/// The lowest second byte of a plain row's key.
pub const PLAIN: u8 = 2;

/// Changing one message rewrites its page, so these two limit a page to 8 KiB. Larger pages are barely faster.
const SLOTS_PER_PAGE: u8 = 8;
const MAX_SHARED_BYTES: usize = 1 << 10;
/// The kind of page whose encoding these pages share.
const KIND: Kind = Kind::Bodies;

/// Whether this is the state machine's key of a message's row.
pub fn is_slot(key: &[u8]) -> bool {
    matches!(key, [CONTENTS | METADATA, PLAIN..=u8::MAX, ..]) && last_byte(key) == Some(key.len() - 1)
}

/// The index of the slot's last byte in a key, or in a bound of a scan if that is long enough.
fn last_byte(key: &[u8]) -> Option<usize> {
    let (name_ends, _) = key.iter().enumerate().filter(|(_, byte)| **byte == b'/').nth(1)?;
    Some(name_ends + size_of::<u32>()).filter(|at| *at < key.len())
}

fn stored_key(second: u8, key: &[u8]) -> Vec<u8> {
    [&[key[0], second], &key[1..]].concat()
}

/// The key of the page that has this row. For a bound of a scan, it is no higher than any page with rows from there on.
fn page_key(key: &[u8]) -> Vec<u8> {
    let Some(last) = last_byte(key) else { return stored_key(PAGE, key) };
    [&[key[0], PAGE], &key[1..last], &[key[last] / SLOTS_PER_PAGE * SLOTS_PER_PAGE]].concat()
}

fn cell_of(key: &[u8]) -> usize {
    (key[key.len() - 1] % SLOTS_PER_PAGE).into()
}

fn read_page(view: &View<'_>, key: &[u8]) -> Result<Page, Broken> {
    view.packed(key)?.map_or(Ok(Page::default()), |row| Page::decode(KIND, row))
}

fn row_in(view: &View<'_>, page: &Page, key: &[u8]) -> Result<Option<Vec<u8>>, Broken> {
    match page.cell(cell_of(key)) {
        [] => Ok(None),
        ELSEWHERE => view.packed(&stored_key(OWN_ROW, key))?.map(Some).ok_or_else(|| damaged("a message is missing")),
        cell => Ok(Some(cell.to_vec())),
    }
}

pub fn get(view: &View<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, Broken> {
    row_in(view, &read_page(view, &page_key(key))?, key)
}

/// The first `limit` packed rows of a table with `from <= key < to`. The range must overlap the table.
pub fn scan(view: &View<'_>, table: u8, (from, to): (&[u8], &[u8]), limit: usize) -> Result<Vec<Row>, Broken> {
    let mut next = if from.first() == Some(&table) { page_key(from) } else { vec![table, PAGE] };
    let end = if to.first() == Some(&table) { stored_key(PAGE, to) } else { vec![table, PAGE + 1] };
    let mut rows = Vec::new();
    while rows.len() < limit && next < end {
        let wanted = (limit - rows.len()) / usize::from(SLOTS_PER_PAGE) + 2;
        let pages = view.packed_rows(&next, &end, wanted)?;
        next = pages.get(wanted - 1).map_or_else(|| end.clone(), |(last, _)| [last.as_slice(), &[0]].concat());
        for (stored, page) in pages.into_iter().filter(|(_, page)| !page.is_empty()) {
            let [_, _, stem @ .., first] = stored.as_slice() else { return Err(damaged("its key is too short")) };
            let page = Page::decode(KIND, page)?;
            for key in (0..SLOTS_PER_PAGE).map(|at| [&[table], stem, &[first | at]].concat()) {
                if rows.len() < limit && (from..to).contains(&key.as_slice()) {
                    rows.extend(row_in(view, &page, &key)?.map(|row| (key, row)));
                }
            }
        }
    }
    Ok(rows)
}

/// Appends to `packed` the changes of pages and of large rows that store these rows.
pub fn pack(view: &View<'_>, mut rows: Vec<RowRef<'_>>, packed: &mut Vec<Row>) -> Result<(), Broken> {
    fn page_of(key: &[u8]) -> Option<(&[u8], u8)> {
        key.split_last().map(|(last, stem)| (stem, last / SLOTS_PER_PAGE))
    }
    rows.sort_unstable_by_key(|(key, _)| *key);
    for changes in rows.chunk_by(|one, next| page_of(one.0) == page_of(next.0)) {
        let key = page_key(changes[0].0);
        let page = read_page(view, &key)?;
        let before: [&[u8]; SLOTS_PER_PAGE as usize] = std::array::from_fn(|at| page.cell(at));
        let mut cells = before;
        for &(key, row) in changes {
            let (cell, is_large) = (&mut cells[cell_of(key)], row.len() > MAX_SHARED_BYTES || row == ELSEWHERE);
            if is_large || *cell == ELSEWHERE {
                packed.push((stored_key(OWN_ROW, key), if is_large { row.to_vec() } else { Vec::new() }));
            }
            *cell = if is_large { ELSEWHERE } else { row };
        }
        if cells != before {
            packed.push((key, page::encode(KIND, &cells)));
        }
    }
    Ok(())
}
