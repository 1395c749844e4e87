//! Turns the state machine's rows into changes of pages. It first gathers the rows by event, and then builds each page
//! once. It only reads the store.

use crate::RowRef;
use crate::bytes::put_number;
use crate::layout::{
    self, BY_TAG, Cell, ELSEWHERE, EVENTS_PER_PAGE, Header, INDEX, Kind, LEAVES, PREFIX_BYTES, PageId, Place,
};
use crate::page::{self, Page};
use crate::read::{Lookup, View};
use crate::record::{self, Hashes};
use crate::tile::Packer;
use indexmap::IndexMap;
use indexmap::map::Entry;
use smallvec::SmallVec;
use std::ops::Range;
use tercet_core::ids::Tag;
use tercet_core::records::{Fatal, TagHashes};
use tercet_core::rows::{Item, RecordParts, Tile, VoteHashes};

/// Most packed rows belong to the index. Their keys and values are short, and need no allocation.
type Bytes = SmallVec<u8, 16>;
pub type PackedRow = (Bytes, Bytes);

/// What a write changes in the store.
#[derive(Default)]
pub struct Packed<'a> {
    pub header: Header,
    /// The rows that are never packed, and deletions of the plain form of the others.
    pub plain: Vec<RowRef<'a>>,
    /// The packed rows, sorted by key.
    pub rows: Vec<PackedRow>,
    pub changed: Vec<PageId>,
    /// The prefixes of the tags that got a number.
    pub new_events: Vec<[u8; PREFIX_BYTES]>,
}

pub fn pack<'a>(view: &View<'_>, rows: &[RowRef<'a>], header: Header) -> Result<Packed<'a>, Fatal> {
    let mut packed = Packed { header, ..Packed::default() };
    let by_tag = IndexMap::with_capacity_and_hasher(rows.len() / 2, TagHashes::default());
    let mut events = Events { view, by_tag, expected: 0, first_new: header.events, new: Vec::new() };
    let mut bodies = Vec::new();
    // Leaves go first, so that events are numbered in the order of the logs, and have their hashes before another row
    // refers to them.
    let is_leaves = |row: &&RowRef<'_>| row.0.first() == Some(&LEAVES);
    for &(key, value) in rows.iter().filter(is_leaves).chain(rows.iter().filter(|row| !is_leaves(row))) {
        match Place::of(key) {
            Place::Plain => {
                packed.plain.push((key, value));
                continue;
            }
            Place::Tile => {
                packed.put(layout::tile_key(key), events.pack_tile(Tile::of(key), value)?);
                packed.changed.extend(PageId::of_tile(key));
            }
            Place::Body(cell) => bodies.push((cell, value)),
            Place::Event(kind, tag) => events.get(&Tag(*tag))?.rows[column(kind)] = Some(value),
        }
        packed.plain.extend((!header.is_converted).then_some((key, &[][..])));
    }
    packed.put_index(&mut events);
    let (mut numbered, mut buffer) = (Vec::from_iter(&events.by_tag), Cells::default());
    numbered.sort_by_cached_key(|(_, event)| event.number);
    for neighbours in numbered.chunk_by(|one, next| one.1.page() == next.1.page()) {
        packed.put_events(view, neighbours, &mut buffer)?;
    }
    bodies.sort_by_key(|(cell, _)| cell.page.1);
    for neighbours in bodies.chunk_by_mut(|one, next| one.0.page == next.0.page) {
        packed.put_bodies(view, neighbours)?;
    }
    // This sort merges the long runs that are already in order.
    packed.rows.sort_by(|one, other| one.0.cmp(&other.0));
    packed.header.events += events.new.len() as u64;
    Ok(packed)
}

/// The events that a write concerns, in the order in which its rows first name them.
struct Events<'a, 'v> {
    view: &'v View<'v>,
    by_tag: IndexMap<Tag, Event<'a>, TagHashes>,
    /// The position in `by_tag` after the event that was found last. All tables name the events of a batch in the same
    /// order, so the next one is mostly there.
    expected: usize,
    /// The number of the first new event.
    first_new: u64,
    new: Vec<NewEvent>,
}

struct Event<'a> {
    number: u64,
    vote: Option<VoteHashes>,
    has_new_hashes: bool,
    /// Its rows in this write, in the order of [`BY_TAG`].
    rows: [Option<&'a [u8]>; BY_TAG.len()],
}

/// An event that the index lacks.
struct NewEvent {
    prefix: [u8; PREFIX_BYTES],
    is_prefix_taken: bool,
    number: u64,
    /// Its position in [`Events::by_tag`].
    position: usize,
}

fn column(kind: Kind) -> usize {
    BY_TAG.iter().position(|(_, listed)| *listed == kind).expect("rows of this kind are keyed by tags")
}

impl Event<'_> {
    fn page(&self) -> u64 {
        Cell::of(Kind::Hashes, self.number).page.1
    }

    fn at(&self) -> usize {
        Cell::of(Kind::Hashes, self.number).at
    }
}

impl<'a> Events<'a, '_> {
    /// The event with this tag. A new tag gets the next number.
    fn get(&mut self, tag: &Tag) -> Result<&mut Event<'a>, Fatal> {
        let is_expected = self.by_tag.get_index(self.expected).is_some_and(|(expected, _)| expected == tag);
        let position = if is_expected { self.expected } else { self.position(tag)? };
        self.expected = position + 1;
        Ok(&mut self.by_tag[position])
    }

    fn position(&mut self, tag: &Tag) -> Result<usize, Fatal> {
        let entry = self.by_tag.entry(*tag);
        let position = entry.index();
        let Entry::Vacant(entry) = entry else { return Ok(position) };
        let (number, vote) = match self.view.find(&tag.0)? {
            Lookup::Found(number, page) => (number, Hashes::decode(page.cell(Cell::of(Kind::Hashes, number).at))?.vote),
            Lookup::Absent { is_prefix_taken } => {
                let number = self.first_new + self.new.len() as u64;
                self.new.push(NewEvent { prefix: layout::prefix(&tag.0), is_prefix_taken, number, position });
                (number, None)
            }
        };
        entry.insert(Event { number, vote, has_new_hashes: number >= self.first_new, rows: Default::default() });
        Ok(position)
    }

    fn pack_tile(&mut self, tile: Tile, row: &[u8]) -> Result<Vec<u8>, Fatal> {
        let mut packer = Packer::new(tile);
        for item in tile.items(row) {
            let Some(tag) = item.tag() else {
                packer.push(&item, None);
                continue;
            };
            let event = self.get(tag)?;
            if let (Item::Confirmation { vote, .. }, None) = (&item, &event.vote) {
                (event.vote, event.has_new_hashes) = (Some(*vote), true);
            }
            packer.push(&item, Some((event.number, Hashes { tag: *tag, vote: event.vote })));
        }
        Ok(packer.packed)
    }
}

impl Packed<'_> {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.rows.push((key.into(), value.into()));
    }

    /// Adds the new events to the index. A prefix belongs to the event with the lowest number.
    fn put_index(&mut self, events: &mut Events<'_, '_>) {
        events.new.sort_unstable_by_key(|event| (layout::prefix_number(event.prefix), event.number));
        self.rows.reserve(events.new.len());
        let mut value = Vec::new();
        for event in &events.new {
            let mut key = Bytes::from([INDEX]);
            if event.is_prefix_taken || self.new_events.last() == Some(&event.prefix) {
                key.extend_from_slice_copy(&events.by_tag.keys()[event.position].0);
            } else {
                key.extend_from_slice_copy(&event.prefix);
            }
            value.clear();
            put_number(&mut value, event.number);
            self.rows.push((key, Bytes::from(&value[..])));
            self.new_events.push(event.prefix);
        }
    }

    /// Changes the pages that these events share, one of each kind.
    fn put_events(&mut self, view: &View<'_>, events: &[(&Tag, &Event<'_>)], buffer: &mut Cells) -> Result<(), Fatal> {
        let id = |kind| PageId(kind, events[0].1.page());
        let rows = |kind| events.iter().filter_map(move |(_, event)| Some((event, event.rows[column(kind)]?)));
        buffer.clear();
        for &(&tag, event) in events.iter().filter(|(_, event)| event.has_new_hashes) {
            buffer.push(event.at(), |cell| Hashes { tag, vote: event.vote }.write(cell));
        }
        self.put_cells(view, id(Kind::Hashes), buffer.iter())?;
        buffer.clear();
        let mut names = Vec::with_capacity(events.len());
        for (event, row) in rows(Kind::Records) {
            // A deleted record leaves both cells empty.
            let parts = (!row.is_empty()).then(|| RecordParts::decode(row, event.vote)).transpose()?;
            buffer.push(event.at(), |cell| parts.iter().for_each(|parts| record::write(parts, cell)));
            names.push((event.at(), parts.map_or(&[][..], |parts| parts.names)));
        }
        self.put_cells(view, id(Kind::Records), buffer.iter())?;
        self.put_cells(view, id(Kind::Names), names.into_iter())?;
        for (_, kind) in BY_TAG.into_iter().filter(|(_, kind)| *kind != Kind::Records) {
            self.put_cells(view, id(kind), rows(kind).map(|(event, row)| (event.at(), row)))?;
        }
        Ok(())
    }

    /// Changes the page that these bodies share.
    fn put_bodies(&mut self, view: &View<'_>, bodies: &mut [(Cell, &[u8])]) -> Result<(), Fatal> {
        let id = bodies[0].0.page;
        let stored = view.page(id)?;
        for (cell, body) in bodies.iter_mut() {
            if body.len() > layout::MAX_SHARED_BYTES || *body == ELSEWHERE {
                self.put(layout::large_body_key(&cell.body_key()), std::mem::replace(body, ELSEWHERE).to_vec());
            } else if stored.cell(cell.at) == ELSEWHERE {
                self.put(layout::large_body_key(&cell.body_key()), Vec::new());
            }
        }
        self.put_page(id, &stored, bodies.iter().map(|(cell, body)| (cell.at, *body)));
        Ok(())
    }

    /// Changes a page of numbered events. It is read only if there are changes, and if it can be in the store.
    fn put_cells<'c>(
        &mut self,
        view: &View<'_>,
        id: PageId,
        changes: impl Iterator<Item = (usize, &'c [u8])>,
    ) -> Result<(), Fatal> {
        let mut changes = changes.peekable();
        if changes.peek().is_some() {
            let is_new = id.1 * EVENTS_PER_PAGE >= view.shared.header.map_or(0, |header| header.events);
            let stored = if is_new { Default::default() } else { view.page(id)? };
            self.put_page(id, &stored, changes);
        }
        Ok(())
    }

    /// Writes a page with some cells replaced, unless they are the stored ones.
    fn put_page<'c>(&mut self, id: PageId, stored: &Page, changes: impl Iterator<Item = (usize, &'c [u8])>) {
        let mut cells: [&[u8]; EVENTS_PER_PAGE as usize] = std::array::from_fn(|at| stored.cell(at));
        let mut has_changed = false;
        for (at, cell) in changes {
            has_changed = has_changed || cells[at] != cell;
            cells[at] = cell;
        }
        if has_changed {
            self.put(id.key(), page::encode(id.0, &cells));
            self.changed.push(id);
        }
    }
}

/// A reusable buffer for the new cells of one page.
#[derive(Default)]
struct Cells {
    bytes: Vec<u8>,
    /// Each cell's position in the page, and its range of `bytes`.
    ranges: Vec<(usize, Range<usize>)>,
}

impl Cells {
    fn clear(&mut self) {
        self.bytes.clear();
        self.ranges.clear();
    }

    fn push(&mut self, at: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        write(&mut self.bytes);
        self.ranges.push((at, start..self.bytes.len()));
    }

    fn iter(&self) -> impl Iterator<Item = (usize, &[u8])> {
        self.ranges.iter().map(|(at, range)| (*at, &self.bytes[range.clone()]))
    }
}
