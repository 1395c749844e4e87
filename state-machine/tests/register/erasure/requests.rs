//! Erasing single events: what goes, what stays, who may order it, and that nothing brings an event back.

use super::*;
use crate::register::audit::{cut, list};
use crate::register::cluster::{Value, account};
use tercet_core::audit::{self, rehash::Row};
use tercet_core::erasure::{Cause, Obstacle, Progress};
use tercet_core::mirrors;
use tercet_core::time::DAY_MS;

const EVENT: &str = "order-of-jane-doe";

fn erased() -> (Cluster, Tag) {
    let mut cluster = Cluster::new();
    let tag = sealed(&mut cluster, "shop", EVENT);
    assert_eq!(holders(&cluster, EVENT), [true; 3]);
    order(&mut cluster.0, "aws", &tag);
    work_everywhere(&mut cluster.0);
    (cluster, tag)
}

#[test]
fn the_payload_id_and_plain_hash_go_and_the_votes_and_the_audit_entry_stay() {
    let mut cluster = Cluster::new();
    let (tag, _) = (sealed(&mut cluster, "shop", EVENT), sealed(&mut cluster, "shop", "kept"));
    cut(&mut cluster.0);
    let hash = cluster.0.clouds.content("shop", EVENT, &payload(EVENT)).hash();
    let traces = |cluster: &Cluster, at| [EVENT.as_bytes(), &hash.0].map(|trace| stores(&cluster.0, at, trace));
    let record = |cluster: &Cluster, label| {
        let (state, records) = at(&cluster.0, label);
        let record = state.record_of(records, &tag).unwrap().unwrap();
        (record.level, record.votes, audit::position(records, &tag).unwrap())
    };
    let before = NAMES.map(|label| record(&cluster, label));
    assert_eq!(NAMES.map(|label| traces(&cluster, label)), [[true; 2]; 3]);

    order(&mut cluster.0, "gcp", &tag);
    work_everywhere(&mut cluster.0);
    assert_eq!(NAMES.map(|label| traces(&cluster, label)), [[false; 2]; 3]);
    assert_eq!(NAMES.map(|label| record(&cluster, label)), before);
    assert_eq!((holders(&cluster, "kept"), marker(&cluster, &tag).order.cause), ([true; 3], Cause::Request));
    let (state, records) = at(&cluster.0, "azure");
    let listed = state.events(records, &shop(), 0, 10).unwrap();
    assert_eq!(Vec::from_iter(listed.iter().filter_map(|(_, event)| Some(event.key.as_ref()?.1.id()))), ["kept"]);
    let entry = audit::entries(records, before[1].2.unwrap(), 1).unwrap().remove(0);
    assert_eq!(Row::stored(state, records, &entry), Ok(Row::bare(&entry)));
    assert!(state.missing_bodies(10).is_empty());
}

#[test]
fn an_event_that_is_erased_before_its_cut_is_listed_all_the_same() {
    let (mut cluster, tag) = erased();
    cut(&mut cluster.0);
    assert!(NAMES.iter().all(|label| audit::position(at(&cluster.0, label).1, &tag).unwrap().is_some()));
}

#[test]
fn a_resubmission_is_refused_whatever_its_content_also_after_a_restart() {
    let (mut cluster, _) = erased();
    cluster.0.clouds.twin("gcp");
    for label in LABELS {
        for content in [payload(EVENT), payload("another")] {
            let refusal = cluster.0.clouds.submit(label, "shop", EVENT, &content).unwrap_err();
            assert!(refusal.code() == Code::IdReuse && refusal.to_string().contains("was erased"), "{refusal}");
        }
        assert!(!stores(&cluster.0, label, PERSONAL), "{label}");
    }
}

#[test]
fn a_late_copy_is_dropped_and_makes_the_nodes_scrub_again() {
    let mut cluster = Cluster::new();
    let tag = sealed(&mut cluster, "shop", EVENT);
    let bodies = at(&cluster.0, "aws").0.bodies(at(&cluster.0, "aws").1, &[tag]).unwrap();
    order(&mut cluster.0, "aws", &tag);
    work_everywhere(&mut cluster.0);
    assert!(matches!(progress(&cluster, "gcp", &tag), Progress::Erased { serial: 1, .. }));
    cluster.0.clouds.must("gcp", Command::Mirrors(mirrors::Command::Ingest { chunks: Vec::new(), bodies }));
    assert_eq!(holders(&cluster, EVENT), [false; 3]);
    assert!(matches!(progress(&cluster, "gcp", &tag), Progress::Erased { serial: 2, .. }));
}

#[test]
fn nothing_is_erased_until_every_cloud_has_seen_the_order() {
    let mut cluster = Cluster::new();
    let tag = sealed(&mut cluster, "shop", EVENT);
    let change = order(&mut cluster.0, "aws", &tag);
    cluster.0.settle(&["aws", "azure"]);
    assert_eq!(cluster.0.refusal("aws", &change), None);
    // Not even a leader that asks for it.
    cluster.0.clouds.must("aws", Command::Erasure(erasure::Command::Erase { events: vec![(shop(), tag)] }));
    assert!(matches!(progress(&cluster, "aws", &tag), Progress::Ordered(_, Some(Obstacle::OrderNotSeen))));
    assert_eq!((holders(&cluster, EVENT), progress(&cluster, "gcp", &tag)), ([true; 3], Progress::NotOrdered));
    work_everywhere(&mut cluster.0);
    assert_eq!(holders(&cluster, EVENT), [false; 3]);
}

#[test]
fn an_event_that_is_not_sealed_waits() {
    let mut cluster = Cluster::new();
    let tag = at(&cluster.0, "aws").0.tag(&shop(), &EventKey::new("", EVENT).unwrap()).unwrap();
    order(&mut cluster.0, "aws", &tag);
    work_everywhere(&mut cluster.0);
    cluster.0.clouds.submit("aws", "shop", EVENT, &payload(EVENT)).unwrap();
    cluster.0.clouds.exchange(&["aws", "azure"]);
    work(&mut cluster.0, "aws", &[]);
    assert!(matches!(progress(&cluster, "aws", &tag), Progress::Ordered(_, Some(Obstacle::NotSealed))));
    work_everywhere(&mut cluster.0);
    assert_eq!(holders(&cluster, EVENT), [false; 3]);
}

#[test]
fn only_an_administrator_of_the_tenant_orders_it_and_nobody_withdraws_it() {
    let mut cluster = Cluster::new();
    let rights = [
        ("vic", json!({ "shop": "viewer" })),
        ("otto", json!({ "shop": "operator" })),
        ("banker", json!({ "bank": "tenant-admin" })),
        ("tina", json!({ "shop": "tenant-admin" })),
    ];
    cluster.must("ann", &rights.map(|(name, rights)| ("account", name, account(&[name], &[], &rights))));
    let name = format!("shop/{}", sealed(&mut cluster, "shop", EVENT));
    for put in [("erasure", &name[..], json!({})), ("retention", "shop/events", json!({ "keepMs": DAY_MS }))] {
        let put = [put];
        ["vic", "otto", "banker"].iter().for_each(|by| cluster.refuses(by, &put, Code::Forbidden, "tenant-admin"));
        cluster.must("tina", &put);
    }
    assert!(cluster.apply("ann", &[("erasure", &name, Value::Null)]).unwrap_err().to_string().contains("withdrawn"));
    let expiry = [("expiry", "shop/events", json!({ "position": 9, "keepMs": 60_000 }))];
    cluster.refuses("ann", &expiry, Code::Forbidden, "maintained by the clouds");
    let by_id = cluster.apply("ann", &[("erasure", "shop/order-17", json!({}))]).unwrap_err();
    assert!(by_id.to_string().contains("tercet event erase ID"), "{by_id}");
}

#[test]
fn an_order_erases_no_event_of_another_tenant_or_of_the_register() {
    let mut cluster = Cluster::new();
    let foreign = sealed(&mut cluster, "bank", EVENT);
    let change = order(&mut cluster.0, "aws", &foreign);
    let system = TenantId::new(register::SYSTEM).unwrap();
    cluster.0.settle(&NAMES);
    let (state, records) = at(&cluster.0, "aws");
    let own = state.events(records, &system, 0, 1).unwrap().remove(0).1.tag;
    order(&mut cluster.0, "aws", &own);
    work_everywhere(&mut cluster.0);
    assert_eq!((cluster.0.refusal("aws", &change), holders(&cluster, EVENT)), (None, [true; 3]));
    assert_eq!(at(&cluster.0, "aws").0.erasure().serial(), 0);
    assert!(cluster.apply("ann", &[("erasure", &format!("{system}/{own}"), json!({}))]).is_err());
}

#[test]
fn erasures_are_refused_under_rules_7() {
    let mut cluster = Cluster::under_rules(tercet_core::rules::ERASED_SINCE - 1);
    let name = format!("shop/{}", sealed(&mut cluster, "shop", EVENT));
    assert!(cluster.apply("ann", &[("erasure", &name, json!({}))]).is_err());
    assert!(cluster.apply("ann", &[("retention", "shop/events", json!({ "keepMs": DAY_MS }))]).is_err());
    assert!(!at(&cluster.0, "aws").0.erasure().is_used());
}

#[test]
fn renewed_clouds_learn_of_the_erasure_one_after_the_other() {
    let (mut cluster, tag) = erased();
    cut(&mut cluster.0);
    let first = marker(&cluster, &tag);
    for label in NAMES {
        renew(&mut cluster.0, label);
        assert_eq!(at(&cluster.0, label).0.missing_bodies(10), [tag], "{label}");
        work(&mut cluster.0, label, &others(label));
        list(&mut cluster.0, label, &others(label));
        assert!(at(&cluster.0, label).0.missing_bodies(10).is_empty(), "{label}");
        assert_eq!(cluster.0.clouds.submit(label, "shop", EVENT, &payload(EVENT)).unwrap_err().code(), Code::IdReuse);
    }
    work_everywhere(&mut cluster.0);
    assert_eq!((holders(&cluster, EVENT), marker(&cluster, &tag)), ([false; 3], first));
    assert_nobody_is_accused(&cluster);
}

#[test]
fn a_payload_that_reaches_a_renewed_cloud_before_the_marker_is_erased_again() {
    let (mut cluster, tag) = erased();
    renew(&mut cluster.0, "gcp");
    let _ = cluster.0.clouds.submit("gcp", "shop", EVENT, &payload(EVENT));
    cluster.0.clouds.exchange(&NAMES);
    assert_eq!(holders(&cluster, EVENT)[..2], [false; 2]);
    work_everywhere(&mut cluster.0);
    assert_eq!((holders(&cluster, EVENT), marker(&cluster, &tag).tenant), ([false; 3], shop()));
    assert_nobody_is_accused(&cluster);
}

#[test]
fn a_renewed_cloud_that_has_the_payload_erases_it_without_another_change() {
    let mut cluster = Cluster::new();
    let tag = sealed(&mut cluster, "shop", EVENT);
    // The order's link needs the vote that aws will lose.
    order(&mut cluster.0, "aws", &tag);
    cluster.0.settle(&["aws", "azure"]);
    cluster.0.clouds.send("azure", "gcp");
    cluster.0.clouds.exchange(&NAMES);
    renew(&mut cluster.0, "aws");
    assert_eq!(holders(&cluster, EVENT), [true; 3]);
    work_everywhere(&mut cluster.0);
    assert_eq!(holders(&cluster, EVENT), [false; 3], "{:?}", progress(&cluster, "aws", &tag));
}

#[test]
fn a_renewed_cloud_learns_of_an_erasure_whose_event_needs_its_own_old_vote() {
    let mut cluster = Cluster::new();
    cluster.0.clouds.submit("aws", "shop", EVENT, "\"another content\"").unwrap();
    let [tag, _] = ["azure", "gcp"].map(|at| cluster.0.clouds.submit(at, "shop", EVENT, &payload(EVENT)).unwrap().tag);
    cluster.0.clouds.exchange(&NAMES);
    order(&mut cluster.0, "aws", &tag);
    work_everywhere(&mut cluster.0);
    let first = marker(&cluster, &tag);

    cluster.0.clouds.renew("gcp");
    // It has all leaves and audits before the last closing ends its recovery.
    cluster.0.settle(&NAMES);
    work_everywhere(&mut cluster.0);
    let (state, records) = at(&cluster.0, "gcp");
    assert_eq!(state.record_of(records, &tag).unwrap().unwrap().level, Level::Sealed);
    assert_eq!((state.missing_bodies(10), marker(&cluster, &tag)), (Vec::new(), first));
}

#[test]
fn a_marker_is_adopted_only_if_no_cloud_contradicts_it() {
    let (cluster, tag) = erased();
    let claim = Holding::Erased(marker(&cluster, &tag));
    let mut other = marker(&cluster, &tag);
    other.tenant = TenantId::new("bank").unwrap();
    let adopts = |second: Holding| erasure::agreed_marker([&claim, &second]).is_some();
    let seconds = [claim.clone(), Holding::Nothing, Holding::Body, Holding::Erased(other)];
    assert_eq!(seconds.map(adopts), [true, true, false, false]);
}

#[test]
fn a_marker_from_elsewhere_erases_no_body_that_a_cloud_holds() {
    let (mut cluster, tag) = erased();
    let markers = vec![(sealed(&mut cluster, "shop", "kept"), marker(&cluster, &tag))];
    cluster.0.clouds.must("gcp", Command::Erasure(erasure::Command::Adopt { markers }));
    assert_eq!(holders(&cluster, "kept"), [true; 3]);
}

#[derive(Debug, Clone)]
enum Step {
    Submit { at: usize, event: usize },
    Order { at: usize, event: usize },
    Send { from: usize, to: usize },
    Settle { without: usize },
    Work { at: usize },
    Renew { at: usize },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..3_usize, 0..3_usize).prop_map(|(at, event)| Step::Submit { at, event }),
        3 => (0..3_usize, 0..3_usize).prop_map(|(at, event)| Step::Order { at, event }),
        4 => (0..3_usize, 1..3_usize).prop_map(|(from, next)| Step::Send { from, to: (from + next) % 3 }),
        // 3 leaves out no cloud.
        4 => (0..6_usize).prop_map(|without| Step::Settle { without: without.min(3) }),
        5 => (0..3_usize).prop_map(|at| Step::Work { at }),
        1 => (0..3_usize).prop_map(|at| Step::Renew { at }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn exactly_the_ordered_events_go_and_none_returns_to_a_cloud_that_erased_it(steps in prop::collection::vec(step(), 1..40)) {
        let (mut cluster, events) = (Cluster::new(), ["e0", "e1", "e2"]);
        // A link under the newest rules, so that a renewed cloud learns them.
        cluster.must("ann", &[("account", "carl", json!({}))]);
        let tags = events.map(|event| sealed(&mut cluster, "shop", event));
        let (mut ordered, mut gone) = ([false; 3], [[false; 3]; 3]);
        for step in steps {
            match step {
                Step::Submit { at, event } => {
                    drop(cluster.0.clouds.submit(NAMES[at], "shop", events[event], &payload(events[event])));
                }
                Step::Order { at, event } => {
                    order(&mut cluster.0, NAMES[at], &tags[event]);
                    ordered[event] = true;
                }
                Step::Send { from, to } => drop(cluster.0.clouds.send(NAMES[from], NAMES[to])),
                Step::Settle { without } => {
                    let labels = others(NAMES.get(without).unwrap_or(&""));
                    cluster.0.settle(&labels);
                    cluster.0.clouds.exchange(&labels);
                }
                Step::Work { at } => work(&mut cluster.0, NAMES[at], &others(NAMES[at])),
                Step::Renew { at } => {
                    // Two clouds keep all that they know, and the one that is lost had passed on its orders.
                    work_everywhere(&mut cluster.0);
                    renew(&mut cluster.0, NAMES[at]);
                    gone.iter_mut().for_each(|clouds| clouds[at] = false);
                }
            }
            for (event, tag) in tags.iter().enumerate() {
                for (cloud, holds) in holders(&cluster, events[event]).into_iter().enumerate() {
                    gone[event][cloud] |= matches!(progress(&cluster, NAMES[cloud], tag), Progress::Erased { .. });
                    prop_assert!(!(holds && gone[event][cloud]), "{} is back on {}", events[event], NAMES[cloud]);
                    prop_assert!(holds || ordered[event], "{} lost {}", NAMES[cloud], events[event]);
                }
            }
        }
        work_everywhere(&mut cluster.0);
        for (event, tag) in tags.iter().enumerate() {
            prop_assert_eq!(holders(&cluster, events[event]), [!ordered[event]; 3]);
            prop_assert!(!ordered[event] || marker(&cluster, tag).order.cause == Cause::Request);
        }
        assert_nobody_is_accused(&cluster);
    }
}
