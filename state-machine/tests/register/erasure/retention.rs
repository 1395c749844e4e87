//! A tenant's retention: two clouds agree on a position of the audit log, and every cloud erases the tenant's events below it.

use super::*;
use crate::register::audit::{cut, list};
use tercet_core::canonical::canonicalise;
use tercet_core::erasure::{Cause, ExpirySpec};
use tercet_core::register::motion::{self, DesiredState};
use tercet_core::time::DAY_MS;

const KEEP_MS: u64 = 240_000;

fn retained() -> Cluster {
    let mut cluster = Cluster::new();
    keep(&mut cluster, KEEP_MS);
    cluster
}

pub fn keep(cluster: &mut Cluster, ms: u64) {
    cluster.must("ann", &[("retention", "shop/events", json!({ "keepMs": ms, "allowShort": true }))]);
}

/// The tenant that has a retention.
fn retaining(cluster: &Cluster) -> TenantId {
    let declared = register::objects(at(&cluster.0, "aws").1, Some(erasure::RETENTION), None, 1).unwrap();
    declared[0].0.in_tenant().unwrap().0
}

fn pass(cluster: &mut Cluster, ms: u64) {
    cluster.0.clouds.passed += ms;
    NAMES.iter().for_each(|label| cluster.0.pass(label, 0));
}

/// What a cloud would propose if its wall clock were ahead by this much.
fn due(cluster: &Cluster, label: &str, ahead_ms: u64) -> Option<ExpirySpec> {
    let (state, records) = at(&cluster.0, label);
    let now = WallMillis(1_000_000 + cluster.0.clouds.passed + ahead_ms);
    erasure::due_expiry(records, &retaining(cluster), (now, state.now())).unwrap()
}

fn vote(cluster: &mut Cluster, labels: &[&str], expiry: &ExpirySpec) {
    propose(cluster, labels, expiry);
    work_everywhere(&mut cluster.0);
}

fn propose(cluster: &mut Cluster, labels: &[&str], expiry: &ExpirySpec) {
    let id = erasure::expiry_id(&retaining(cluster));
    for label in labels {
        let replaces = cluster.0.object(label, &id.kind, &id.name).map(|known| known.hash(&id));
        let spec = Some(canonicalise(&serde_json::to_vec(expiry).unwrap()).unwrap());
        let wishes =
            vec![DesiredState { id: id.clone(), replaces, spec, why: String::new(), fresh_ms: motion::LIFE_MS }];
        let at = WallMillis(1_000_000 + cluster.0.clouds.passed);
        cluster.0.clouds.must(label, Command::Register(register::Command::Move { at, wishes }));
        cluster.0.settle(&NAMES);
    }
}

/// Lists all events, and lets those of the one tenant expire that has a retention, of at most [`KEEP_MS`].
pub fn expire_all(cluster: &mut Cluster) {
    cluster.0.clouds.exchange(&NAMES);
    cut(&mut cluster.0);
    pass(cluster, 2 * KEEP_MS);
    let expiry = due(cluster, "aws", 0).expect("the cut is old enough");
    vote(cluster, &["aws", "gcp"], &expiry);
}

/// One event of each tenant, listed and older than the retention.
fn with_old_events() -> (Cluster, Tag, ExpirySpec) {
    let mut cluster = retained();
    let (old, _) = (sealed(&mut cluster, "shop", "old"), sealed(&mut cluster, "bank", "foreign"));
    cut(&mut cluster.0);
    pass(&mut cluster, KEEP_MS * 9 / 10);
    assert_eq!(due(&cluster, "aws", 0), None);
    pass(&mut cluster, KEEP_MS / 5);
    let expiry = due(&cluster, "aws", 0).expect("the cut is old enough");
    (cluster, old, expiry)
}

#[test]
fn old_events_of_the_tenant_go_and_no_others() {
    let (mut cluster, old, expiry) = with_old_events();
    sealed(&mut cluster, "shop", "young");
    cut(&mut cluster.0);
    assert_eq!(due(&cluster, "gcp", 0).as_ref(), Some(&expiry));
    vote(&mut cluster, &["aws"], &expiry);
    assert_eq!(holders(&cluster, "old"), [true; 3], "one cloud's word");
    vote(&mut cluster, &["gcp"], &expiry);
    assert_eq!(["old", "foreign", "young"].map(|event| holders(&cluster, event)), [[false; 3], [true; 3], [true; 3]]);
    assert_eq!((marker(&cluster, &old).order.cause, due(&cluster, "aws", 0)), (Cause::Retention, None));

    renew(&mut cluster.0, "azure");
    list(&mut cluster.0, "azure", &["aws"]);
    work_everywhere(&mut cluster.0);
    assert_eq!((marker(&cluster, &old).order.cause, holders(&cluster, "young")), (Cause::Retention, [true; 3]));
    let (state, records) = at(&cluster.0, "azure");
    let summary = erasure::summary((state, state.queues()), records, &shop()).unwrap();
    assert_eq!((summary.erased, summary.waiting, summary.processed), (1, 0, expiry.position));
}

#[test]
fn erasing_in_storage_order_erases_the_same_events_with_the_same_markers() {
    let mut cluster = retained();
    let old = Vec::from_iter((0..9).map(|n| sealed(&mut cluster, "shop", &format!("old-{n}"))));
    let foreign = sealed(&mut cluster, "bank", "foreign");
    cut(&mut cluster.0);
    pass(&mut cluster, 2 * KEEP_MS);
    let young = sealed(&mut cluster, "shop", "young");
    cut(&mut cluster.0);
    let unlisted = sealed(&mut cluster, "shop", "unlisted");
    let ahead = |tags: &[Tag]| erasure::Command::ExpireAhead { tenant: shop(), tags: tags.to_vec() };
    cluster.0.clouds.must("aws", Command::Erasure(ahead(&old)));
    assert_eq!(holders(&cluster, "old-0"), [true; 3], "nothing has expired yet");

    let expiry = due(&cluster, "aws", 0).unwrap();
    propose(&mut cluster, &["aws", "gcp"], &expiry);
    cluster.0.seal();
    let (state, records) = at(&cluster.0, "aws");
    let mut events = erasure::ExpiredEvents::after(records, &shop(), 0).unwrap().expect("the order is seen");
    while !events.step(state, records).unwrap() {}
    assert!(erasure::ExpiredEvents::after(records, &shop(), events.end()).unwrap().is_none());
    assert_eq!(events.commands(), [ahead(&old)]);
    cluster.0.clouds.must("aws", Command::Erasure(ahead(&[&old[..], &[foreign, young, unlisted]].concat())));
    assert_eq!(holders(&cluster, "old-8"), [false, true, true]);

    work_everywhere(&mut cluster.0);
    assert!(old.iter().all(|tag| marker(&cluster, tag).order.cause == Cause::Retention));
    assert_eq!(["foreign", "young", "unlisted"].map(|event| holders(&cluster, event)), [[true; 3]; 3]);
    let (state, records) = at(&cluster.0, "aws");
    let summary = erasure::summary((state, state.queues()), records, &shop()).unwrap();
    assert_eq!((summary.erased, summary.waiting, summary.processed), (9, 0, expiry.position));
}

#[test]
fn a_wall_clock_that_jumps_ahead_expires_nothing_new() {
    let mut cluster = retained();
    sealed(&mut cluster, "shop", "young");
    cut(&mut cluster.0);
    pass(&mut cluster, KEEP_MS / 4);
    assert_eq!(due(&cluster, "aws", 100 * KEEP_MS), None);
}

#[test]
fn a_delayed_expiry_does_not_erase_what_a_longer_retention_keeps() {
    let (mut cluster, _, expiry) = with_old_events();
    keep(&mut cluster, 100 * KEEP_MS);
    vote(&mut cluster, &["aws", "gcp"], &expiry);
    assert_eq!(holders(&cluster, "old"), [true; 3]);
}

#[test]
fn a_retention_has_one_name_and_a_bounded_period() {
    let mut cluster = Cluster::new();
    for (name, keep_ms, why) in [
        ("shop/orders", KEEP_MS, "name it shop/events"),
        ("shop/events", 0, "between 1 second and 100 years"),
        ("shop/events", 360_000, "`m` means minutes"),
        ("nobody/events", DAY_MS, "nobody"),
    ] {
        let refusal = cluster.apply("ann", &[("retention", name, json!({ "keepMs": keep_ms }))]).unwrap_err();
        assert!(refusal.to_string().contains(why), "{refusal}");
    }
}
