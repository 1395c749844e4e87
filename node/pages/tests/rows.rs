//! Whatever rows are written, and whenever packing begins, the same rows are read. The tests with the state machine's
//! own rows are in state-machine/tests/register/pages.rs.

mod store;

use fastrand::Rng;
use store::Disk;
use tercet_core::ids::{Hash, Tag};
use tercet_core::records::{MemoryRecords, Prefix, Records, Row};
use tercet_core::rows::{Item, Tile};
use tercet_core::transparency::{Leaf, Verdict, Vote};
use tercet_pages::INDEX_KEYS;

fn bytes(random: &mut Rng, most: usize) -> Vec<u8> {
    (0..random.usize(..most)).map(|_| random.u8(..3)).collect()
}

/// Several tags share their first six bytes, as a Byzantine cloud can arrange.
fn tag(random: &mut Rng) -> [u8; 32] {
    let mut tag = [random.u8(..40); 32];
    tag[31] = random.u8(..4);
    tag
}

fn leaf(random: &mut Rng) -> Vec<u8> {
    let [content, envelope] = [(); 2].map(|()| Hash([random.u8(..2); 32]));
    let verdict = if random.u8(..9) == 0 { Verdict::RejectOperator } else { Verdict::Confirm };
    let leaf = Leaf::Vote(Vote { config: 0, tag: Tag(tag(random)), verdict, content, envelope }).bytes();
    [&(leaf.len() as u32).to_be_bytes()[..], &leaf].concat()
}

/// A row that mostly has the shape that the state machine gives it. An empty one is a deletion.
fn row(random: &mut Rng) -> Row {
    let key = |table: Prefix, rest: &[u8]| [&[table as u8], rest].concat();
    let (number, items) = (random.u64(..40), 0..random.usize(..17));
    let [one, other] = [(); 2].map(|()| [random.u8(..2); 32]);
    let (key, value) = match random.u8(..9) {
        0 => (key(Prefix::Leaves, &number.to_be_bytes()), items.flat_map(|_| leaf(random)).collect()),
        1 => {
            let item = |at| [&(16 * number + at as u64 * random.u64(..99)).to_be_bytes()[..], &tag(random)].concat();
            (key(Prefix::EventLists, &number.to_be_bytes()), items.flat_map(item).collect())
        }
        2 => {
            let entries = items.flat_map(|_| [&[32][..], &tag(random), &[32], &one].concat());
            (
                key(Prefix::AuditEntries, &[0, 0, 0, 0, 0, 0, 0, 0, number as u8]),
                [4, 32].into_iter().chain(entries).collect(),
            )
        }
        3 => {
            let names: &[u8] = if random.bool() { &[0, 0] } else { &[0x40, 1, b't', 0, 1, b'i', 7, 0] };
            (key(Prefix::Events, &tag(random)), [&[4], names, &one, &[1, 0, 0], &other].concat())
        }
        4 => {
            let most = if random.u8(..4) == 0 { 9_000 } else { 3 };
            (key(Prefix::Bodies, &[&number.to_be_bytes()[..], &[random.u8(..2)]].concat()), bytes(random, most))
        }
        5 => (key(Prefix::AuditPositions, &tag(random)), bytes(random, 9)),
        6 => (key(Prefix::ErasureMarkers, &tag(random)), bytes(random, 200)),
        _ => {
            let tables = [Prefix::Events, Prefix::Bodies, Prefix::Leaves, Prefix::MerkleNodes, Prefix::Tenants];
            (key(random.choice(tables).unwrap(), &[number as u8]), bytes(random, 50))
        }
    };
    match random.u8(..12) {
        0 => (key, Vec::new()),
        1 => (key, [value, vec![4, 0, 0, 9]].concat()),
        _ => (key, value),
    }
}

fn assert_same(pages: &dyn Records, model: &MemoryRecords, random: &mut Rng) {
    let live = |rows: Vec<Row>| Vec::from_iter(rows.into_iter().filter(|(_, value)| !value.is_empty()));
    assert!(live(pages.scan(&[], &[0xff], usize::MAX).unwrap()) == model.scan(&[], &[0xff], usize::MAX).unwrap());
    for _ in 0..20 {
        let (from, to, limit) = (row(random).0, row(random).0, random.usize(..9));
        assert_eq!(pages.get(&from), model.get(&from));
        let found = pages.scan(&from, &to, limit).unwrap();
        // A tombstone counts towards the limit.
        let limit = if found.len() == limit { live(found.clone()).len() } else { limit };
        assert!(live(found) == model.scan(&from, &to, limit).unwrap(), "{from:?} {to:?} {limit}");
    }
}

#[test]
fn any_rows_read_as_they_were_written_before_during_and_after_a_conversion() {
    for seed in 0..12 {
        let (mut random, disk, mut model) = (Rng::with_seed(seed), Disk::default(), MemoryRecords::default());
        let (mut pages, packs_from) = (disk.open(), random.usize(..20));
        for round in 0..40 {
            let rows = MemoryRecords((0..random.usize(..30)).map(|_| row(&mut random)).collect());
            model.0.extend(rows.0.clone());
            model.0.retain(|_, value| !value.is_empty());
            disk.flush(&pages, &rows, round == packs_from);
            match random.u8(..6) {
                0 => pages = disk.open(),
                1 => while pages.fill_filter().unwrap() {},
                _ => {
                    // A reader sees the same rows while half of a step is in the store.
                    let mut write = |rows: &[tercet_pages::RowRef<'_>]| {
                        rows.chunks(rows.len().div_ceil(2)).try_for_each(|half| {
                            assert_same(&pages, &model, &mut random);
                            disk.write(half)
                        })
                    };
                    pages.convert(4_000, &mut write).unwrap();
                }
            }
            assert_same(&pages, &model, &mut random);
        }
        disk.convert(&pages);
        assert_same(&disk.open(), &model, &mut random);
        let is_left = |key: &Vec<u8>| key[0] < Prefix::PageIndex as u8 && key.len() > 2;
        assert_eq!(disk.rows().0.into_keys().find(is_left), None, "seed {seed}");
    }
}

#[test]
fn an_index_that_names_another_event_is_damage_and_not_a_new_event() {
    let (disk, key) = (Disk::default(), |byte| [&[Prefix::Events as u8][..], &[byte; 32]].concat());
    disk.flush(&disk.open(), &MemoryRecords([1, 2].map(|byte| (key(byte), vec![4, 0, 0, 0, 0])).into()), true);
    disk.write(&[(&[&[Prefix::PageIndex as u8][..], &[2; 6]].concat(), &[0])]).unwrap();
    assert!(disk.open().get(&key(1)).unwrap().is_some());
    assert!(disk.open().get(&key(2)).unwrap_err().0.contains("damaged"));
}

#[test]
fn a_rebuilt_index_is_the_one_that_was_left_out() {
    let (mut random, disk, copy) = (Rng::with_seed(1), Disk::default(), Disk::default());
    let pages = disk.open();
    for _ in 0..20 {
        disk.flush(&pages, &MemoryRecords((0..30).map(|_| row(&mut random)).collect()), true);
    }
    let rows = disk.rows().0;
    let (index, others): (Vec<_>, Vec<_>) =
        rows.iter().map(|(key, value)| (&key[..], &value[..])).partition(|(key, _)| INDEX_KEYS.contains(key));
    assert!(index.len() > 64 && index.iter().any(|(key, _)| key.len() > 32), "some tags share their first bytes");
    copy.write(&others).unwrap();
    copy.open().rebuild_index(&mut |rows| copy.write(rows)).unwrap();
    assert!(copy.rows().0 == rows);
}

/// The expected hash comes from the packing of 25bc3b7, compressed by lz4_flex 1. Before you change it for another compressor,
/// check that the test still passes with this one.
#[test]
fn the_same_rows_are_packed_into_the_same_bytes() {
    let mut written = tercet_core::wire::Writer::default();
    for seed in 0..30 {
        let (mut random, disk) = (Rng::with_seed(seed), Disk::default());
        let pages = disk.open();
        for round in 0..20 {
            let rows = MemoryRecords((0..random.usize(..60)).map(|_| row(&mut random)).collect());
            disk.flush(&pages, &rows, round >= seed % 4);
            pages.convert(4_000, &mut |rows| disk.write(rows)).unwrap();
        }
        written = disk.rows().0.iter().fold(written, |all, (key, value)| all.lp(key).lp(value));
    }
    assert_eq!(written.hash().to_string(), "a0370b8e3e5b5e1914a7249569b54660b32a718d07417ae3897136102329f4bc");
}

#[test]
fn the_items_of_a_tile_give_its_bytes_back_whichever_byte_is_changed_or_cut_off() {
    let entry = [&[4, 2, 32][..], &[1; 32], &[32], &[2; 32]].concat();
    let leaves = Vec::from_iter((0..3).flat_map(|seed| leaf(&mut Rng::with_seed(seed))));
    for (tile, row) in [(Tile::Leaves, leaves), (Tile::List(0), vec![1; 80]), (Tile::Entries, entry)] {
        assert!(tile.items(&row).any(|item| !matches!(item, Item::Other { .. })), "{tile:?}");
        for at in 0..row.len() {
            let mut changed = row.clone();
            changed[at] ^= 3;
            for row in [&changed[..], &row[..at]] {
                let mut written = Vec::new();
                tile.items(row).for_each(|item| item.write(&mut written));
                assert_eq!(written, row, "{tile:?}, byte {at}");
            }
        }
    }
}
