//! The compact form in which nodes store events (`tercet-pages`) gives the same answers as the plain rows.

#[path = "../../../node/pages/tests/store/mod.rs"]
mod store;

use crate::register::audit::{at, cut, list};
use crate::register::cluster::Cluster;
use crate::register::erasure::{expire_all, order, renew, work_everywhere};
use crate::register::*;
use store::Disk;
use tercet_core::events::{self, Level, Submission};
use tercet_core::records::{MemoryRecords, Records};
use tercet_core::state::State;
use tercet_core::transparency::Verdict;
use tercet_pages::Pages;

/// A node's store, which follows the plain rows of one cloud.
struct Node {
    label: &'static str,
    disk: Disk,
    pages: Pages,
    flushed: MemoryRecords,
}

impl Node {
    fn of(label: &'static str) -> Self {
        let disk = Disk::default();
        Self { label, pages: disk.open(), disk, flushed: MemoryRecords::default() }
    }

    fn flush(&mut self, register: &Register, may_pack: bool) {
        let (state, records) = at(register, self.label);
        let mut now = records.clone();
        now.0.extend(state.hot_rows());
        now.0.retain(|_, value| !value.is_empty());
        let deleted =
            self.flushed.0.keys().filter(|key| !now.0.contains_key(*key)).map(|key| (key.clone(), Vec::new()));
        let changed = now.0.clone().into_iter().filter(|(key, value)| self.flushed.0.get(key) != Some(value));
        self.disk.flush(&self.pages, &MemoryRecords(deleted.chain(changed).collect()), may_pack);
        self.flushed = now;
    }

    fn load(&self, register: &Register, records: &dyn Records) -> Result<State, tercet_core::records::Fatal> {
        State::load(register.clouds.genesis.clone(), crate::clouds::id(self.label), String::new(), records)
    }

    /// Compares every row, and what a state that is loaded from the pages says about each event. Returns their levels.
    fn assert_same(&self, register: &Register) -> Vec<Level> {
        let ((plain, records), pages) = (at(register, self.label), &self.pages);
        assert!(pages.scan(&[], &[0xff], usize::MAX) == self.flushed.scan(&[], &[0xff], usize::MAX));
        let (paged, note) = (self.load(register, pages).unwrap(), register.clouds.note(self.label).unwrap());
        let mut levels = Vec::new();
        for tenant in ["shop", "bank"].map(|name| TenantId::new(name).unwrap()) {
            let listed = paged.events(pages, &tenant, 0, 10_000).unwrap();
            assert_eq!(listed.len(), plain.events(records, &tenant, 0, 10_000).unwrap().len());
            for (_, record) in listed {
                assert_eq!(record.level, plain.record_of(records, &record.tag).unwrap().unwrap().level);
                levels.push(record.level);
                let Some((_, key)) = &record.key else { continue };
                assert_eq!(
                    paged.certificate(pages, &note, &tenant, key),
                    plain.certificate(records, &note, &tenant, key)
                );
            }
        }
        let size = tercet_core::audit::listed(records).unwrap().size;
        for position in 0..size {
            let proof = |records: &dyn Records| tercet_core::audit::inclusion_proof(records, position, size).unwrap();
            assert_eq!(proof(pages), proof(records));
        }
        levels
    }

    fn bytes(&self) -> usize {
        self.disk.rows().0.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}

#[test]
fn pages_give_the_same_levels_certificates_and_proofs_whenever_they_are_written() {
    let mut levels = std::collections::BTreeSet::new();
    for seed in 0..4 {
        let (mut random, mut cluster) = (fastrand::Rng::with_seed(seed), Cluster::new());
        let (mut nodes, mut tags) = (NAMES.map(Node::of), Vec::new());
        crate::register::erasure::keep(&mut cluster, 240_000);
        let manual = cluster.0.clouds.tenant("manual", tercet_core::tenants::Confirm::Manual);
        for label in NAMES {
            cluster.0.clouds.must(label, Command::Tenants(tercet_core::tenants::Command::Put(manual.clone())));
        }
        for step in 0..120 {
            let ([one, other], clouds) = ([(); 2].map(|()| NAMES[random.usize(..3)]), &mut cluster.0.clouds);
            // An id comes again with another payload, or at another cloud.
            let (event, payload) = (format!("e{}", step / 2), random.u8(..2).to_string());
            match random.u8(..20) {
                0..9 => tags.extend(clouds.submit(one, "shop", &event, &payload).map(|receipt| receipt.tag)),
                9 => drop(clouds.submit(one, "bank", &event, &payload.repeat(5_000))),
                10 => {
                    let content = clouds.content("manual", &event, "1");
                    let (tenant, key, content) = (content.tenant.clone(), content.key.clone(), content.hash());
                    let verdict = if random.bool() { Verdict::Confirm } else { Verdict::RejectOperator };
                    drop(clouds.submit(one, "manual", &event, "1"));
                    clouds
                        .apply(one, Command::Events(events::Command::Decide { tenant, key, content, verdict }))
                        .0
                        .ok();
                }
                11 if !tags.is_empty() => {
                    order(&mut cluster.0, one, &tags.swap_remove(random.usize(..tags.len())));
                    work_everywhere(&mut cluster.0);
                }
                12 => drop(cut(&mut cluster.0)),
                _ if one != other => drop(clouds.send(one, other)),
                _ => {}
            }
            let node = &mut nodes[random.usize(..3)];
            node.flush(&cluster.0, step > 20 * seed);
            match random.u8(..8) {
                0 => node.pages = node.disk.open(),
                1 => levels.extend(node.assert_same(&cluster.0)),
                2 => while node.pages.fill_filter().unwrap() {},
                _ => node.pages.convert(1, &mut |rows| node.disk.write(rows)).unwrap(),
            }
        }
        expire_all(&mut cluster);
        renew(&mut cluster.0, "azure");
        list(&mut cluster.0, "azure", &["aws"]);
        work_everywhere(&mut cluster.0);
        nodes[1] = Node::of("azure");
        for node in &mut nodes {
            node.flush(&cluster.0, true);
            node.disk.convert(&node.pages);
            node.assert_same(&cluster.0);
        }
    }
    assert!(levels.is_superset(&[Level::Pending, Level::Final, Level::Sealed].into()), "{levels:?}");
}

/// Keys are counted whole here, but an engine stores a shared prefix once. The limits are at most a tenth above the counts.
#[test]
fn an_event_takes_little_more_than_its_hashes_once_it_is_erased_also_after_a_conversion() {
    const EVENTS: usize = 2_000;
    let (mut cluster, mut nodes) = (Cluster::new(), ["aws", "gcp"].map(Node::of));
    crate::register::erasure::keep(&mut cluster, 240_000);
    nodes.iter_mut().for_each(|node| node.flush(&cluster.0, node.label == "aws"));
    let before = nodes.each_ref().map(Node::bytes);
    for first in (0..EVENTS).step_by(50) {
        let clouds = &mut cluster.0.clouds;
        let content = |n| clouds.content("shop", &format!("personal-{n}"), &format!("{n:0256}"));
        let items = (first..first + 50).map(|n| Submission { content: content(n), signature: None }).collect();
        let submit = events::Command::Submit { created_at: WallMillis(1_000), items };
        clouds.must(NAMES[first % 3], Command::Events(submit));
        nodes[0].flush(&cluster.0, true);
        cluster.0.clouds.exchange(&NAMES);
    }
    cut(&mut cluster.0);
    nodes[1].flush(&cluster.0, false);
    assert!(nodes[1].load(&cluster.0, &nodes[1].disk).is_ok());
    for (is_erased, limit) in [(false, 560), (true, 150)] {
        if is_erased {
            expire_all(&mut cluster);
        }
        for (node, before) in nodes.iter_mut().zip(before) {
            node.flush(&cluster.0, true);
            node.disk.convert(&node.pages);
            let each = (node.bytes() - before) / EVENTS;
            eprintln!("{}: {each} bytes", node.label);
            assert!(each <= limit, "{}: {each} bytes", node.label);
            let has_id = |(_, value): (&Vec<u8>, &Vec<u8>)| value.windows(9).any(|part| part == b"personal-");
            let tables = Vec::from_iter(node.disk.rows().0.iter().filter(|row| has_id(*row)).map(|(key, _)| key[0]));
            assert!(tables.iter().all(|table| *table == tercet_core::records::Prefix::PayloadPages as u8));
            assert_eq!(tables.is_empty(), is_erased);
        }
    }
    // This is how an older program reads the store.
    let refused = nodes[1].load(&cluster.0, &nodes[1].disk).err().expect("it would find no votes");
    assert!(refused.0.contains("newer version"), "{refused}");
}
