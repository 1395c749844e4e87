//! Turns the state machine's rows into changes of pages. It only reads the store.

use crate::bytes::put_number;
use crate::layout::{self, Cell, ELSEWHERE, EVENTS_PER_PAGE, Header, Kind, LEAVES, PREFIX_BYTES, PageId, Place, Tag};
use crate::page::{self, Page};
use crate::read::{Lookup, View};
use crate::tile::{Packer, Shape};
use crate::{RowRef, record};
use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tercet_core::records::{Broken, Row, TagHashes};

/// What a write changes in the store.
pub struct Packed<'a> {
    pub header: Header,
    /// The rows that are never packed, and deletions of the plain form of the others.
    pub plain: Vec<RowRef<'a>>,
    /// The packed rows, sorted by key.
    pub rows: Vec<Row>,
    pub changed: Vec<PageId>,
    /// The prefixes of the tags that got a number.
    pub new_events: HashSet<[u8; PREFIX_BYTES], TagHashes>,
}

pub fn pack<'a>(view: &View<'_>, rows: &[RowRef<'a>], header: Header) -> Result<Packed<'a>, Broken> {
    let new_events = HashSet::with_capacity_and_hasher(rows.len() / 2, TagHashes::default());
    let packed = Packed { header, plain: Vec::new(), rows: Vec::new(), changed: Vec::new(), new_events };
    let numbers = HashMap::with_capacity_and_hasher(rows.len() / 2, TagHashes::default());
    let mut batch = Batch { view, packed, numbers, edits: HashMap::default() };
    // Leaves go first, so that events are numbered in the order of the logs, and have their hashes before another row
    // refers to them. Rows whose keys are tags come last, by number, which is faster than in the order of their keys.
    let (leaves, others): (Vec<RowRef<'_>>, Vec<_>) = rows.iter().partition(|(key, _)| key.first() == Some(&LEAVES));
    let mut numbered = Vec::with_capacity(others.len());
    for (key, value) in leaves.into_iter().chain(others) {
        match Place::of(key) {
            Place::Plain => {
                batch.packed.plain.push((key, value));
                continue;
            }
            Place::Tile => batch.put_tile(key, value)?,
            Place::Body(cell) => batch.put_body(key, cell, value)?,
            Place::Event(kind, tag) => numbered.push((batch.number(tag)?, kind, value)),
        }
        batch.packed.plain.extend((!header.is_converted).then_some((key, &[][..])));
    }
    numbered.sort_by_key(|(event, ..)| *event);
    numbered.into_iter().try_for_each(|(event, kind, value)| batch.put_cell(event, kind, value))?;
    let Batch { mut packed, edits, .. } = batch;
    for (id, edit) in edits.into_iter().filter(|(_, edit)| !edit.changes.is_empty()) {
        let cells = Vec::from_iter((0..EVENTS_PER_PAGE as usize).map(|at| edit.cell(at)));
        packed.rows.push((id.key(), page::encode(id.0, &cells)));
        packed.changed.push(id);
    }
    packed.rows.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(packed)
}

struct Batch<'a, 'v> {
    view: &'v View<'v>,
    packed: Packed<'a>,
    numbers: HashMap<Tag, u64, TagHashes>,
    edits: HashMap<PageId, Edit<'a>, TagHashes>,
}

/// A stored page, and the cells that the write replaces.
struct Edit<'a> {
    stored: Arc<Page>,
    changes: Vec<Option<Cow<'a, [u8]>>>,
}

impl<'a> Edit<'a> {
    fn cell(&self, at: usize) -> &[u8] {
        self.changes.get(at).and_then(Option::as_deref).unwrap_or_else(|| self.stored.cell(at))
    }

    fn set(&mut self, at: usize, cell: Cow<'a, [u8]>) {
        if self.cell(at) != &*cell {
            self.changes.resize(EVENTS_PER_PAGE as usize, None);
            self.changes[at] = Some(cell);
        }
    }
}

impl<'a> Batch<'a, '_> {
    fn put_cell(&mut self, event: u64, kind: Kind, row: &'a [u8]) -> Result<(), Broken> {
        if kind != Kind::Records {
            return self.set(Cell::of(kind, event), row);
        }
        let Cell { page, at } = Cell::of(Kind::Hashes, event);
        let (record, names) = record::split(row, self.edit(page)?.cell(at))?;
        self.set(Cell::of(Kind::Records, event), record)?;
        self.set(Cell::of(Kind::Names, event), names)
    }

    fn put_tile(&mut self, key: &[u8], row: &[u8]) -> Result<(), Broken> {
        let shape = Shape::of(key);
        let mut packer = Packer::new(shape);
        for item in shape.items(row) {
            let Some(subject) = shape.subject(item) else {
                packer.push(item, None);
                continue;
            };
            let event = self.number(subject.tag)?;
            let Cell { page, at } = Cell::of(Kind::Hashes, event);
            let hashes = self.edit(page)?;
            if let Some(answer) = subject.answer.filter(|_| hashes.cell(at) == subject.tag) {
                hashes.set(at, [subject.tag, answer].concat().into());
            }
            packer.push(item, Some((event, hashes.cell(at))));
        }
        self.packed.rows.push((layout::tile_key(key), packer.packed));
        self.packed.changed.extend(PageId::of_tile(key));
        Ok(())
    }

    fn put_body(&mut self, key: &[u8], Cell { page, at }: Cell, body: &'a [u8]) -> Result<(), Broken> {
        let (edit, is_large) = (self.edit(page)?, body.len() > layout::MAX_SHARED_BYTES || body == ELSEWHERE);
        let was_large = edit.cell(at) == ELSEWHERE;
        edit.set(at, if is_large { ELSEWHERE } else { body }.into());
        if is_large || was_large {
            self.packed.rows.push((layout::large_body_key(key), if is_large { body.to_vec() } else { Vec::new() }));
        }
        Ok(())
    }

    /// The number of the event with this tag. A new tag gets the next one.
    fn number(&mut self, tag: &Tag) -> Result<u64, Broken> {
        if let Some(event) = self.numbers.get(tag) {
            return Ok(*event);
        }
        let event = match self.view.find(tag)? {
            Lookup::Found(event, _) => event,
            Lookup::Absent { is_prefix_taken } => {
                let (event, prefix, mut row) = (self.packed.header.events, layout::prefix(tag), Vec::new());
                let is_first = self.packed.new_events.insert(prefix) && !is_prefix_taken;
                put_number(&mut row, event);
                self.packed.rows.push((layout::index_key(if is_first { &prefix } else { tag }), row));
                self.packed.header.events += 1;
                self.set(Cell::of(Kind::Hashes, event), tag.to_vec())?;
                event
            }
        };
        self.numbers.insert(*tag, event);
        Ok(event)
    }

    fn set(&mut self, Cell { page, at }: Cell, cell: impl Into<Cow<'a, [u8]>>) -> Result<(), Broken> {
        self.edit(page).map(|edit| edit.set(at, cell.into()))
    }

    fn edit(&mut self, id: PageId) -> Result<&mut Edit<'a>, Broken> {
        Ok(match self.edits.entry(id) {
            Entry::Occupied(edit) => edit.into_mut(),
            Entry::Vacant(edit) => {
                let numbered = self.view.shared.header.map_or(0, |header| header.events);
                let is_new = id.0 != Kind::Bodies && id.1 * EVENTS_PER_PAGE >= numbered;
                let stored = if is_new { Arc::default() } else { self.view.page(id)? };
                edit.insert(Edit { stored, changes: Vec::new() })
            }
        })
    }
}
