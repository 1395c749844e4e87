//! Work that covers more events than one command may process.

use crate::clouds::{Clouds, NAMES, id};
use tercet_core::backlog::PAGE;
use tercet_core::command::{Command, Entry, Reply};
use tercet_core::events::{self, Level, MAX_SUBMIT, Submission};
use tercet_core::fact::{Fact, LedgerFact};
use tercet_core::ids::TenantId;
use tercet_core::mirrors::{self, ChunkOutcome};
use tercet_core::tenants::{self, Confirm};
use tercet_core::time::WallMillis;

const EVENTS: usize = 2 * PAGE + MAX_SUBMIT;

/// Events of the tenant `many`, submitted at aws.
fn submit(clouds: &mut Clouds) {
    let many = tenants::Tenant { max_pending: u64::MAX, ..clouds.tenant("many", Confirm::Auto) };
    for cloud in NAMES {
        clouds.must(cloud, Command::Tenants(tenants::Command::Put(many.clone())));
    }
    for first in (0..EVENTS).step_by(MAX_SUBMIT) {
        let content = |number: usize| clouds.content("many", &format!("event-{number}"), "1");
        let items = (first..EVENTS.min(first + MAX_SUBMIT))
            .map(|number| Submission { content: content(number), signature: None });
        let submit = events::Command::Submit { created_at: WallMillis(1), items: items.collect() };
        let Reply::Submitted(receipts) = clouds.must("aws", Command::Events(submit)) else { panic!("no receipts") };
        assert!(receipts.iter().all(Result::is_ok));
    }
}

fn send_all(clouds: &mut Clouds, log: &str, to: &str) {
    while matches!(clouds.send_log(&id(log), log, to), Some(ChunkOutcome::Extended { .. })) {}
}

/// What the node proposes while there is a backlog; returns the most levels that changed in one command.
fn go_on(clouds: &mut Clouds, cloud: &str) -> usize {
    let mut most = 0;
    while clouds.clouds[cloud].1.has_backlog() {
        let empty = mirrors::Command::Ingest { chunks: Vec::new(), bodies: Vec::new() };
        let facts = clouds.apply(cloud, Command::Mirrors(empty)).1;
        most =
            most.max(facts.iter().filter(|fact| matches!(fact, Fact::Ledger(LedgerFact::LevelChanged { .. }))).count());
    }
    most
}

#[test]
fn events_that_leave_the_full_table_of_events_in_flight_are_stored_and_listed() {
    let mut clouds = Clouds::default();
    submit(&mut clouds);
    let (mut azure, mut state) = clouds.clouds["azure"].clone();
    let (aws, note) = (clouds.clouds["aws"].clone(), clouds.note("aws").unwrap());
    let mut from = 0;
    while from < note.body.size {
        let chunk = aws.1.log_chunk(&aws.0.records, &id("aws"), from, &note).unwrap().unwrap();
        from += chunk.leaves.len() as u64;
        let command = Command::Mirrors(mirrors::Command::Ingest { chunks: vec![chunk], bodies: Vec::new() });
        clouds.must("azure", command.clone());
        let entry = Entry { at: clouds.clouds["azure"].1.now(), request_id: None, command };
        state.apply_buffered(from, &entry, &mut azure.records).unwrap();
    }
    let pending = state.events_at(&TenantId::new("many").unwrap(), Level::Pending, 0, usize::MAX);
    assert_eq!(pending.map(|events| events.len()), Some(EVENTS));
    let written = &clouds.clouds["azure"].0.records.0;
    assert!(azure.records.0.len() + 2 * PAGE == written.len(), "only the oldest events are written yet");
    state.write_buffered(&mut azure.records);
    assert!(azure.records.0 == *written);
}

#[test]
fn a_cloud_that_was_away_settles_its_events_a_page_at_a_time() {
    let mut clouds = Clouds::default();
    submit(&mut clouds);
    send_all(&mut clouds, "aws", "azure");
    send_all(&mut clouds, "azure", "aws");
    go_on(&mut clouds, "aws");
    let settled = |clouds: &Clouds, cloud: &str| {
        let counts = clouds.clouds[cloud].1.counts();
        (counts.r#final + counts.sealed) as usize
    };
    assert_eq!(settled(&clouds, "aws"), EVENTS);
    // gcp has heard nothing so far.
    for log in ["aws", "azure"] {
        send_all(&mut clouds, log, "gcp");
    }
    assert!(settled(&clouds, "gcp") <= 2 * PAGE && clouds.clouds["gcp"].1.has_backlog());
    let most = go_on(&mut clouds, "gcp");
    assert!((1..=3 * PAGE).contains(&most), "{most} levels changed in one command");
    assert_eq!(settled(&clouds, "gcp"), EVENTS);
}

#[test]
fn after_a_conviction_all_events_of_the_liar_are_marked_a_page_at_a_time() {
    let mut clouds = Clouds::default();
    submit(&mut clouds);
    send_all(&mut clouds, "aws", "gcp");
    send_all(&mut clouds, "gcp", "aws");
    go_on(&mut clouds, "aws");
    // A twin of gcp answers the first event otherwise.
    clouds.twin("gcp");
    clouds.submit("gcp", "shop", "order-1", "A").unwrap();
    clouds.submit("gcp-twin", "shop", "order-1", "B").unwrap();
    send_all(&mut clouds, "gcp", "aws");
    clouds.send_log(&id("gcp"), "gcp-twin", "aws");
    assert!(clouds.clouds["aws"].1.is_flagged(&id("gcp")));
    assert!(clouds.clouds["aws"].1.has_backlog());
    go_on(&mut clouds, "aws");
    let (cloud, state) = &clouds.clouds["aws"];
    let events = state.events(&cloud.records, &TenantId::new("many").unwrap(), 0, usize::MAX).unwrap();
    assert_eq!(events.iter().filter(|(_, record)| record.marks.review).count(), EVENTS);
}
