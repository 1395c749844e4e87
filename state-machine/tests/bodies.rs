//! Bodies that reach a cloud late, and contents that lose to a competing content.

use crate::clouds::{Clouds, NAMES, id};
use tercet_core::command::{Command, Entry, Reply};
use tercet_core::content::{Envelope, MAX_LOGICAL_CLOCK, MAX_REGION_BYTES};
use tercet_core::events::{self, Body, Level, MAX_SUBMIT, PackedBody, Submission};
use tercet_core::fact::{Fact, LedgerFact};
use tercet_core::ids::{Hash, RequestId};
use tercet_core::mirrors::{self, ChunkOutcome};
use tercet_core::rejection::Rejection;
use tercet_core::tenants::{self, Confirm};
use tercet_core::time::{Millis, WallMillis};

#[test]
fn whoever_submitted_a_content_that_lost_is_not_told_that_it_is_final() {
    let mut clouds = Clouds::default();
    assert_eq!(clouds.submit("aws", "shop", "order-1", "A").unwrap().level, Level::Pending);
    clouds.exchange(&["aws", "azure"]);
    assert_eq!(clouds.submit("aws", "shop", "order-1", "A").unwrap().level, Level::Final);
    let late = clouds.submit("gcp", "shop", "order-1", "B").unwrap();
    assert!(late.new, "gcp had not heard of the other content");
    clouds.exchange(&NAMES);
    let again = clouds.submit("gcp", "shop", "order-1", "B").unwrap();
    assert_eq!((again.new, again.level), (false, Level::Quarantined));
    assert_eq!(clouds.submit("aws", "shop", "order-1", "A").unwrap().level, Level::Sealed);
    let (cloud, state) = &clouds.clouds["azure"];
    let level = |content| state.level_of(&cloud.records, &late.tag, content).unwrap();
    assert_eq!(level(None), Some(Level::Sealed), "the event's own level is that of the content that won");
    assert_eq!(level(Some(&late.content_hash)), Some(Level::Quarantined));
}

#[test]
fn the_level_that_an_event_had_before_its_body_came_is_told_with_the_body() {
    let mut clouds = Clouds::default();
    let late = clouds.tenant("late", Confirm::Auto);
    let put = |clouds: &mut Clouds, cloud| clouds.must(cloud, Command::Tenants(tenants::Command::Put(late.clone())));
    put(&mut clouds, "aws");
    put(&mut clouds, "azure");
    clouds.submit("aws", "late", "order-1", "1").unwrap();
    clouds.exchange(&["aws", "azure"]);
    // gcp keeps no body of a tenant that it does not know.
    for log in ["aws", "azure"] {
        clouds.send_log(&id(log), log, "gcp").unwrap();
    }
    put(&mut clouds, "gcp");
    let missing = clouds.clouds["gcp"].1.missing_bodies(1);
    let (aws, state) = &clouds.clouds["aws"];
    let bodies = state.bodies(&aws.records, &missing).unwrap();
    let (_, facts) = clouds.apply("gcp", Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies }));
    let level = |fact: &Fact| match fact {
        Fact::Ledger(LedgerFact::LevelChanged { level, .. }) => Some(*level),
        _ => None,
    };
    assert_eq!(facts.iter().filter_map(level).collect::<Vec<_>>(), [Level::Sealed], "{facts:?}");
}

#[test]
fn a_cloud_that_misses_more_bodies_than_it_lists_gets_them_all() {
    // From rules 11 on, a log that overflows the shared list gets a reserve of the same size.
    for (rules, lists) in [(10, 1), (tercet_core::rules::RULES, 2)] {
        fetch_more_bodies_than_are_listed(rules, lists);
    }
}

fn fetch_more_bodies_than_are_listed(rules: u32, lists: usize) {
    const LIST: usize = 4 * MAX_SUBMIT;
    const EVENTS: usize = 2 * LIST + 3 * MAX_SUBMIT;
    let mut clouds = Clouds::under_rules(rules);
    let gcp = &mut clouds.clouds.get_mut("gcp").unwrap().1;
    let mut limits = gcp.limits();
    limits.missing_bodies = LIST;
    gcp.set_limits(limits);

    // gcp hears of the events before it knows their tenant, so it keeps no body.
    let late = tenants::Tenant { max_pending: u64::MAX, ..clouds.tenant("late", Confirm::Auto) };
    let put = |clouds: &mut Clouds, cloud| clouds.must(cloud, Command::Tenants(tenants::Command::Put(late.clone())));
    put(&mut clouds, "aws");
    for first in (0..EVENTS).step_by(MAX_SUBMIT) {
        let submission = |number: usize| Submission {
            content: clouds.content("late", &format!("event-{number}"), "1"),
            signature: None,
        };
        let items = (first..first + MAX_SUBMIT).map(submission).collect();
        let submit = events::Command::Submit { created_at: WallMillis(1), items };
        let Reply::Submitted(receipts) = clouds.must("aws", Command::Events(submit)) else { panic!("no receipts") };
        assert!(receipts.iter().all(Result::is_ok));
        while matches!(clouds.send_log(&id("aws"), "aws", "gcp"), Some(ChunkOutcome::Extended { .. })) {}
    }
    let held = |clouds: &Clouds| clouds.clouds["gcp"].1.counts().events as usize;
    assert_eq!((held(&clouds), clouds.clouds["gcp"].1.missing_bodies(usize::MAX).len()), (0, lists * LIST));

    put(&mut clouds, "gcp");
    // Each round brings 1000 bodies, or lists more of what is missing.
    for _ in 0..EVENTS / 500 {
        clouds.send_rest("aws", "gcp");
    }
    assert_eq!((held(&clouds), clouds.clouds["gcp"].1.has_backlog()), (EVENTS, false));
}

#[test]
fn a_submission_that_was_refused_may_go_well_under_the_same_key() {
    let mut clouds = Clouds::default();
    let (tenant, content) = (clouds.tenant("late", Confirm::Auto), clouds.content("late", "order-1", "1"));
    let submit = |clouds: &mut Clouds| {
        let items = vec![Submission { content: content.clone(), signature: None }];
        let command = Command::Events(events::Command::Submit { created_at: WallMillis(1), items });
        let (cloud, state) = clouds.clouds.get_mut("aws").unwrap();
        cloud.index += 1;
        let entry = Entry { at: Millis(cloud.index), request_id: Some(RequestId([1; 16])), command };
        match state.apply(cloud.index, &entry, &mut cloud.records).unwrap().reply {
            Ok(Reply::Submitted(mut receipts)) => receipts.remove(0),
            other => panic!("unexpected {other:?}"),
        }
    };
    assert_eq!(submit(&mut clouds), Err(Rejection::UnknownTenant(tenant.id.clone())));
    clouds.must("aws", Command::Tenants(tenants::Command::Put(tenant)));
    let first = submit(&mut clouds).unwrap();
    assert!(first.new);
    assert_eq!(submit(&mut clouds), Ok(first), "what was done is remembered");
}

#[test]
fn a_liars_envelope_neither_grows_beyond_its_limits_nor_stops_the_clock_of_others() {
    let mut clouds = Clouds::default();
    let give = |clouds: &mut Clouds, name: &str, region: usize, logical_clock: u64| {
        let content = clouds.content("shop", name, "1");
        let region = "x".repeat(region);
        let envelope = Envelope { origin_cloud: id("gcp"), logical_clock, region, created_at: WallMillis(1) };
        let bodies = vec![PackedBody::of(&Body { envelope, content, signature: None })];
        clouds.must("aws", Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies }));
        clouds.clouds["aws"].1.counts().events
    };
    assert_eq!(give(&mut clouds, "long", MAX_REGION_BYTES + 1, 1), 0);
    assert_eq!(give(&mut clouds, "late", 1, MAX_LOGICAL_CLOCK + 1), 0);
    assert_eq!(give(&mut clouds, "the-last-moment", MAX_REGION_BYTES, MAX_LOGICAL_CLOCK), 1);
    // What aws takes after that is still taken by the others.
    clouds.submit("aws", "shop", "order-1", "A").unwrap();
    clouds.exchange(&NAMES);
    assert_eq!(clouds.submit("azure", "shop", "order-1", "A").unwrap().level, Level::Sealed);
}

#[test]
fn one_read_of_an_event_gives_the_level_of_each_content_in_memory_and_from_storage() {
    let mut clouds = Clouds::default();
    let won = clouds.submit("aws", "shop", "order-1", "A").unwrap();
    clouds.exchange(&["aws", "azure"]);
    let lost = clouds.submit("gcp", "shop", "order-1", "B").unwrap();
    clouds.exchange(&NAMES);
    // The two clouds hold the contents in different orders, and a twin has no event in memory.
    clouds.twin("aws");
    clouds.twin("gcp");
    for label in ["aws", "gcp", "aws-twin", "gcp-twin"] {
        let (cloud, state) = &clouds.clouds[label];
        let asked = [Some(&Hash([0; 32])), Some(&won.content_hash), Some(&lost.content_hash), None];
        let levels = asked.map(state.levels_of(&cloud.records, &won.tag).unwrap());
        assert_eq!(levels, [Level::Quarantined, Level::Sealed, Level::Quarantined, Level::Sealed].map(Some), "{label}");
    }
}

#[test]
fn a_kept_content_hash_changes_neither_the_encoding_of_a_body_nor_the_vote_on_it() {
    let [plain, kept] = [false, true].map(|keeps_hash| {
        let mut clouds = Clouds::default();
        let receipt = clouds.submit("aws", "shop", "order-1", "A").unwrap();
        let (aws, state) = &clouds.clouds["aws"];
        let mut bodies = state.bodies(&aws.records, &[receipt.tag]).unwrap();
        if keeps_hash {
            assert_eq!(bodies[0].unpack_and_keep_hash().unwrap().1, receipt.content_hash);
        }
        let command = Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies });
        let encoded = tercet_core::codec::encode(&command);
        clouds.must("gcp", command);
        let (gcp, state) = &clouds.clouds["gcp"];
        (encoded, state.record_of(&gcp.records, &receipt.tag).unwrap().expect("the body was accepted"))
    });
    assert_eq!(kept, plain);
}
