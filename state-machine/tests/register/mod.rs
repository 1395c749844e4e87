//! The register: three clouds execute the same list of changes, whatever the order of delivery.

mod audit;
mod billing;
mod capacity;
mod challenges;
mod cluster;
mod confirmers;
mod credentials;
mod erasure;
mod faulty_copies;
mod followed;
mod forks;
mod grants;
mod isolation;
mod limits;
mod measured;
mod motions;
mod ordering;
mod pages;
mod pricing;
mod queues;
mod repeats;
mod replacement;
mod replay;
mod restored;
mod rights;
mod secrets;
mod tiers;
mod traffic;
mod upgrade;
mod values;
mod waiting;
mod weights;

use crate::clouds::{Clouds, FIRST_RULES, NAMES, id};
use proptest::prelude::*;
use serde_json::{json, value::to_raw_value};
use std::collections::BTreeMap;
use tercet_core::command::{Command, Reply};
use tercet_core::declared::ObjectId;
use tercet_core::events::{self, Level, Submission};
use tercet_core::ids::{EventKey, Hash, RequestId, TenantId};
use tercet_core::leases::{self, Claim, Grant, Scope, SignedVote, Vote};
use tercet_core::register::change::{Change, Operation, secret_content};
use tercet_core::register::{self, Progress, objects::Object};
use tercet_core::rejection::{Code, Rejection};
use tercet_core::roots::RootSignature;
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;

/// Who changes things: ann administrates, bob does not.
fn key(of: &str) -> SigningKey {
    SigningKey::from_seed(&match of {
        "ann" => [60; 32],
        "bob" => [61; 32],
        other => tercet_core::wire::sha256(other.as_bytes()).0,
    })
}

struct Register {
    clouds: Clouds,
    written: u8,
}

impl Default for Register {
    fn default() -> Self {
        Self::of(Clouds::default())
    }
}

impl Register {
    /// For tests of replay: a cluster of the first release that has adopted these rules. Under today's, it is a new one.
    fn under_rules(rules: u32) -> Self {
        if rules == register::RULES {
            return Self::default();
        }

        let mut register = Self::of(Clouds::under_rules(FIRST_RULES));
        register.clouds.adopt(rules);
        register
    }

    /// With ann as the first administrator, named by root keys, and bob as an account without rights.
    fn of(clouds: Clouds) -> Self {
        let mut this = Self { clouds, written: 0 };
        let keys = |of| json!({"keys": [key(of).public()]});
        let mut first = this.change(
            "ann",
            "aws",
            &[
                ("account", "ann", keys("ann")),
                ("account", "bob", keys("bob")),
                ("administrators", "cluster", json!({"accounts": ["ann"]})),
            ],
        );
        let message = first.root_message(&this.clouds.fed);
        first.roots = ["aws", "azure"]
            .map(|cloud| RootSignature { cloud: id(cloud), signature: this.clouds.roots[&id(cloud)].sign(&message) })
            .to_vec();
        let first = this.submit("aws", "ann", &first);
        this.settle(&NAMES);
        assert_eq!(this.refusal("azure", &first), None);
        this
    }

    /// A change as somebody writes it who looks at one cloud.
    fn change(&mut self, by: &str, at: &str, puts: &[(&str, &str, serde_json::Value)]) -> Change {
        self.written = self.written.wrapping_add(1);
        let operations = puts.iter().map(|(kind, name, spec)| {
            let known = self.object(at, kind, name);
            Operation {
                kind: (*kind).into(),
                name: (*name).into(),
                replaces: known.map(|known| known.hash(&ObjectId::new(*kind, *name))),
                spec: (!spec.is_null()).then(|| to_raw_value(spec).unwrap()),
            }
        });
        Change {
            after: self.clouds.clouds[at].1.register().head().results.height,
            key: key(by).public(),
            nonce: RequestId([self.written; 16]),
            operations: operations.collect(),
            roots: Vec::new(),
            why: String::new(),
        }
    }

    fn submit(&mut self, at: &str, by: &str, change: &Change) -> Hash {
        let content = change.content();
        let named = content.key.id().parse().unwrap();
        self.submit_content(at, by, content);
        named
    }

    fn submit_content(&mut self, at: &str, by: &str, content: tercet_core::content::Content) {
        let signature = Some(TenantSignature::sign(&self.clouds.fed, &content.hash(), &key(by)));
        let items = vec![Submission { content, signature }];
        let created_at = WallMillis(1_000_000 + self.clouds.passed);
        let reply = self.clouds.must(at, Command::Events(events::Command::Submit { created_at, items }));
        assert!(matches!(reply, Reply::Submitted(receipts) if receipts.iter().all(Result::is_ok)));
    }

    fn put(&mut self, at: &str, by: &str, kind: &str, name: &str, spec: serde_json::Value) -> Hash {
        let change = self.change(by, at, &[(kind, name, spec)]);
        self.submit(at, by, &change)
    }

    fn object(&self, at: &str, kind: &str, name: &str) -> Option<Object> {
        register::object(&self.clouds.clouds[at].0.records, &ObjectId::new(kind, name)).unwrap()
    }

    fn progress(&self, at: &str, change: &Hash) -> Option<Progress> {
        let (cloud, state) = &self.clouds.clouds[at];
        state.register().progress(&cloud.records, change).unwrap()
    }

    /// Why a change that was executed was refused.
    fn refusal(&self, at: &str, change: &Hash) -> Option<Rejection> {
        match self.progress(at, change) {
            Some(Progress::Done(outcome)) => outcome.result.err(),
            other => panic!("{at}: {other:?}"),
        }
    }

    fn pass(&mut self, at: &str, ms: u64) {
        self.clouds.passed += ms;
        let at_wall = WallMillis(1_000_000 + self.clouds.passed);
        self.clouds.must(at, Command::Register(register::Command::Go { at: at_wall }));
    }

    /// Until all three have sealed every change.
    fn seal(&mut self) {
        for _ in 0..40 {
            self.settle(&NAMES);
            let registers = NAMES.map(|label| self.clouds.clouds[label].1.register());
            if registers.iter().all(|it| it.sealed() == it.head().results.height) {
                return;
            }
            NAMES.iter().for_each(|label| self.pass(label, 100));
        }
        panic!("connected clouds do not seal the register");
    }

    /// Until none of these waits for another.
    fn settle(&mut self, labels: &[&str]) {
        for _ in 0..400 {
            self.clouds.exchange(labels);
            if labels.iter().all(|label| self.clouds.clouds[*label].1.register().waiting() == 0) {
                return;
            }
            labels.iter().for_each(|label| self.pass(label, 300));
        }
        let waiting = labels.iter().map(|label| self.clouds.clouds[*label].1.register().waiting());
        panic!("connected clouds do not go on: {:?} changes wait", waiting.collect::<Vec<_>>());
    }
}

#[test]
fn what_one_cloud_takes_is_in_force_on_all() {
    let mut register = Register::default();
    let secret = secret_content(&[9; 32]);
    let named = secret.key.id().to_owned();
    register.submit_content("gcp", "ann", secret);
    let spec =
        json!({"confirm": "auto", "keys": [key("bob").public()], "maxPending": 50, "secret": named, "unsigned": false});
    let role = json!({"scope": "global", "leaseMs": 3000});
    let change = register.change("ann", "gcp", &[("role", "books/primary", role), ("tenant", "books", spec)]);
    let change = register.submit("gcp", "ann", &change);
    register.settle(&NAMES);
    for label in NAMES {
        assert_eq!(register.refusal(label, &change), None);
        let (cloud, state) = &register.clouds.clouds[label];
        let books = TenantId::new("books").unwrap();
        assert_eq!(state.tenant(&books).unwrap().secret.0, [9; 32]);
        assert_eq!(state.leases(&cloud.records, &books).unwrap().len(), 1);
    }
}

/// Shows one cloud that web-1 holds a role, by the votes of two.
fn show(register: &mut Register, at: &str, token: u64) {
    let fed = register.clouds.fed;
    let (tenant, lease) = (TenantId::new("books").unwrap(), "primary".parse().unwrap());
    let (holder, session) = ("web-1".parse().unwrap(), key("ann").public());
    let claim = Claim { tenant, lease, token, renewal: 0, holder, session, duration_ms: 1_000 };
    let votes = ["aws", "azure"].map(|name| {
        let (cloud, state) = &register.clouds.clouds[name];
        let opening = state.opening(&id(name)).unwrap();
        let (cloud_id, epoch) = (id(name), opening.id(&fed));
        let scope = Scope::Global;
        let vote = Vote { cloud: cloud_id, epoch, claim: claim.clone(), scope, voted_at: WallMillis(7) };
        SignedVote { signatures: vec![(opening.keys[0].0.clone(), vote.sign(&fed, &cloud.key))], vote }
    });
    let grant = Grant { claim, scope: Scope::Global, votes: votes.to_vec() };
    register.clouds.must(at, Command::Leases(Box::new(leases::Command::Show(grant, WallMillis(5)))));
}

#[test]
fn each_change_of_holder_becomes_an_event_of_the_roles_ledger() {
    let mut register = Register::default();
    let secret = secret_content(&[9; 32]);
    let named = secret.key.id().to_owned();
    register.submit_content("aws", "ann", secret);
    let tenant = |unsigned: bool| {
        let keys = if unsigned { json!([]) } else { json!([key("bob").public()]) };
        // Each cloud votes on nothing but what it was shown itself.
        json!({"confirm": "manual", "keys": keys, "maxPending": 50, "secret": named, "unsigned": unsigned})
    };
    let role = json!({"leaseMs": 1_000, "ledger": "audit", "scope": "global"});
    let all = |unsigned| {
        [
            ("role", "books/primary", role.clone()),
            ("tenant", "audit", tenant(unsigned)),
            ("tenant", "books", tenant(false)),
        ]
    };
    let signed = register.change("ann", "aws", &all(false));
    let signed = register.submit("aws", "ann", &signed);
    register.settle(&NAMES);
    assert!(register.refusal("gcp", &signed).unwrap().to_string().contains("`unsigned = true`"));
    let unsigned = register.change("ann", "aws", &all(true));
    let unsigned = register.submit("aws", "ann", &unsigned);
    let rights = json!({"keys": [key("bob").public()], "rights": {"books": "tenant-admin"}});
    register.settle(&NAMES);
    register.put("aws", "ann", "account", "bob", rights);
    register.settle(&NAMES);
    let foreign = register.put("aws", "bob", "role", "books/second", role.clone());
    let own = register.put("aws", "bob", "role", "books/third", json!({"leaseMs": 1_000, "scope": "global"}));
    register.settle(&NAMES);
    assert_eq!((register.refusal("gcp", &unsigned), register.refusal("gcp", &own)), (None, None));
    assert_eq!(register.refusal("gcp", &foreign).unwrap().code(), Code::Forbidden);

    let (audit, event) = (TenantId::new("audit").unwrap(), EventKey::new("/roles/books/primary", "3").unwrap());
    let level = |register: &Register, at: &str| {
        let (cloud, state) = &register.clouds.clouds[at];
        state.level(&cloud.records, &audit, &event).unwrap()
    };
    show(&mut register, "aws", 3);
    register.clouds.exchange(&NAMES);
    assert_eq!(level(&register, "gcp"), Some(Level::Pending), "one cloud's word");
    show(&mut register, "azure", 3);
    register.clouds.exchange(&NAMES);
    for label in NAMES {
        assert!(level(&register, label) >= Some(Level::Final), "{label}");
    }
    let (cloud, state) = &register.clouds.clouds["gcp"];
    let body = state.event(&cloud.records, &audit, &event).unwrap().unwrap().bodies.remove(0);
    assert_eq!(body.content.payload, br#"{"holder":"web-1","role":"books/primary","token":3}"#);
}

#[test]
fn of_two_who_change_one_thing_the_second_is_refused_and_told_who_won() {
    let mut register = Register::default();
    let spec = |of: &str| json!({"keys": [key("bob").public()], "rights": {"shop": of}});
    // Tenant shop was put on each cloud alone, so the register does not know it.
    let unknown = register.put("aws", "ann", "account", "bob", spec("viewer"));
    register.settle(&NAMES);
    assert_eq!(register.refusal("gcp", &unknown).unwrap().code(), Code::MissingReference);
    let spec = |of: &str| json!({"keys": [key("bob").public()], "rights": {"*": of}});
    let (one, other) = (
        register.change("ann", "aws", &[("account", "bob", spec("viewer"))]),
        register.change("ann", "azure", &[("account", "bob", spec("operator"))]),
    );
    let (one, other) = (register.submit("aws", "ann", &one), register.submit("azure", "ann", &other));
    register.settle(&NAMES);
    let refused: Vec<_> = [one, other].iter().filter_map(|change| register.refusal("gcp", change)).collect();
    assert_eq!(refused.len(), 1);
    assert_eq!(refused[0].code(), Code::ChangeConflict);
    assert!(refused[0].to_string().contains("changed by ann"), "{}", refused[0]);
}

#[test]
fn nobody_changes_what_they_have_no_right_to() {
    let mut register = Register::default();
    let more = json!({"keys": [key("bob").public()], "rights": {"*": "tenant-admin"}});
    let fewer = json!({"keys": [key("bob").public()], "tokens": {"laptop": {"hash": Hash([1; 32])}}});
    let rights = register.put("aws", "bob", "account", "bob", more);
    let own = register.put("aws", "bob", "account", "bob", fewer);
    let seat = register.put("aws", "bob", "administrators", "cluster", json!({"accounts": ["ann", "bob"]}));
    register.settle(&NAMES);
    assert_eq!(register.refusal("gcp", &rights).unwrap().code(), Code::Forbidden);
    assert_eq!(register.refusal("gcp", &seat).unwrap().code(), Code::Forbidden);
    assert_eq!(register.refusal("gcp", &own), None, "everybody changes their own tokens");
}

#[test]
fn two_clouds_go_on_and_the_third_catches_up_and_so_does_a_renewed_one() {
    let mut register = Register::default();
    let changes: Vec<_> = (0..5)
        .map(|at| {
            let label = ["aws", "azure"][at % 2];
            let change = register.put(label, "ann", "account", &format!("a{at}"), json!({}));
            register.settle(&["aws", "azure"]);
            assert_eq!(register.refusal(label, &change), None);
            change
        })
        .collect();
    assert_eq!(register.progress("gcp", &changes[4]), None);
    register.settle(&NAMES);
    assert!(changes.iter().all(|change| register.refusal("gcp", change).is_none()));
    let objects = table(&register, "aws");
    register.clouds.lose("gcp");
    register.clouds.reopen("gcp");
    for label in ["aws", "azure"] {
        register.clouds.introduce_all(label);
    }
    register.clouds.exchange(&NAMES);
    assert_eq!(table(&register, "gcp"), objects);
    let after = register.put("gcp", "ann", "account", "a9", json!({}));
    register.settle(&NAMES);
    assert_eq!(register.refusal("aws", &after), None);
}

#[test]
fn a_placement_that_does_not_keep_its_tier_is_refused_by_every_cloud() {
    let mut register = Register::default();
    let secret = secret_content(&[9; 32]);
    let named = secret.key.id().to_owned();
    register.submit_content("gcp", "ann", secret);
    let device = |asn: u32, tee: &str, state: &str| json!({"cloud": "aws", "declared": {"asn": asn, "tee": tee, "country": "US", "state": state}});
    let fleet = [
        (
            "tenant",
            "shop",
            json!({"confirm": "auto", "keys": [key("bob").public()], "maxPending": 50, "secret": named, "unsigned": false}),
        ),
        ("device", "nyc-1", device(14_671, "amd-sev-snp", "NY")),
        ("device", "nyc-2", device(14_671, "intel-tdx", "NY")),
        ("device", "min-1", device(217, "intel-tdx", "MN")),
        ("device", "sea-1", device(73, "amd", "WA")),
        ("tier", "trusting", json!({"like": "gold", "evidence": "declared"})),
        ("service", "shop/checkout", json!({"tier": "Trusting", "image": "shop/checkout:1.4"})),
    ];
    let change = register.change("ann", "gcp", &fleet);
    let change = register.submit("gcp", "ann", &change);
    register.settle(&NAMES);
    assert_eq!(register.refusal("aws", &change), None);
    let place = |register: &mut Register, devices: [&str; 3]| {
        let change = register.put("aws", "ann", "placement", "shop/checkout", json!({"devices": devices}));
        register.settle(&NAMES);
        NAMES.map(|label| register.refusal(label, &change).map(|why| why.to_string()))
    };
    for refusal in place(&mut register, ["nyc-1", "nyc-2", "sea-1"]) {
        assert!(refusal.as_ref().is_some_and(|why| why.contains("share one network")), "{refusal:?}");
    }
    assert_eq!(place(&mut register, ["nyc-1", "min-1", "sea-1"]), [None, None, None]);
    assert!(register.object("gcp", "placement", "shop/checkout").is_some());
    let nowhere = register.put("azure", "ann", "device", "far-1", json!({"cloud": "gpc"}));
    register.settle(&NAMES);
    assert!(register.refusal("azure", &nowhere).is_some_and(|why| why.to_string().contains("aws, azure, gcp")));
    // Whoever takes a device away that something runs on is told what.
    let gone = register.put("azure", "ann", "device", "sea-1", serde_json::Value::Null);
    register.settle(&NAMES);
    assert_eq!(register.refusal("azure", &gone).map(|why| why.code()), Some(Code::InUse));
}

#[test]
fn two_clouds_that_lost_their_state_go_on_from_what_the_third_has_of_each_renewal() {
    let mut register = Register::default();
    let renew = |register: &mut Register, lost: &[&str]| {
        lost.iter().for_each(|label| register.clouds.lose(label));
        lost.iter().for_each(|label| register.clouds.reopen(label));
        NAMES.iter().for_each(|label| register.clouds.introduce_all(label));
        register.clouds.exchange(&NAMES);
    };
    for at in 0..3 {
        renew(&mut register, &["gcp"]);
        for more in 0..3 {
            register.put("aws", "ann", "account", &format!("a{at}-{more}"), json!({}));
            register.settle(&NAMES);
        }
    }
    let objects = table(&register, "azure");
    renew(&mut register, &["gcp", "aws"]);
    assert!(NAMES.iter().all(|label| table(&register, label) == objects));
    let height = register.clouds.clouds["azure"].1.register().head().results.height;
    let change = register.put("aws", "ann", "account", "late", json!({}));
    register.settle(&NAMES);
    for label in NAMES {
        let known = register.clouds.clouds[label].1.register();
        assert_eq!((known.stopped(), known.head().results.height), (None, height + 1), "{label}");
        assert_eq!(register.refusal(label, &change), None);
    }
}

#[test]
fn legacy_blocks_that_lost_a_conflict_do_not_count_as_quarantined_events_of_users() {
    let mut register = Register::under_rules(12);
    register.settle(&NAMES);
    for label in NAMES {
        register.put(label, "ann", "account", &format!("at-{label}"), json!({}));
        (0..3).for_each(|_| register.pass(label, 600));
    }
    register.settle(&NAMES);
    register.clouds.exchange(&NAMES);
    let (cloud, state) = &register.clouds.clouds["aws"];
    assert!(state.counts().quarantined > 0, "the three blocks had one number");
    assert_eq!(tercet_core::index::contested(state, &cloud.records).unwrap(), 0);
}

#[test]
fn what_a_cloud_offered_alone_for_long_goes_on_with_the_next_one_that_comes_back() {
    let mut register = Register::default();
    let change = register.put("aws", "ann", "account", "eve", json!({}));
    (0..40).for_each(|_| register.pass("aws", 600));
    register.settle(&["aws", "azure"]);
    assert_eq!(register.refusal("azure", &change), None);
    register.settle(&NAMES);
    assert_eq!(table(&register, "gcp"), table(&register, "aws"));
    register.clouds.exchange(&NAMES);
    assert!(NAMES.iter().all(|label| register.clouds.clouds[*label].1.counts().pending == 0));
}

#[test]
fn an_administrators_first_change_succeeds_although_it_has_waited_through_a_change_of_term() {
    let mut register = Register::default();
    let first = register.put("azure", "ann", "account", "eve", json!({}));
    (0..40).for_each(|_| register.pass("azure", 600));
    register.settle(&["azure", "gcp"]);
    assert_eq!(register.refusal("azure", &first), None);
}

#[test]
fn a_new_administrator_counts_once_every_cloud_has_seen_it_and_a_removed_one_at_once() {
    let mut register = Register::default();
    let both = register.put("aws", "ann", "administrators", "cluster", json!({"accounts": ["ann", "bob"]}));
    register.settle(&["aws", "azure"]);
    assert_eq!(register.refusal("aws", &both), None);
    let early = register.put("aws", "bob", "account", "carl", json!({}));
    register.settle(&["aws", "azure"]);
    assert_eq!(register.refusal("aws", &early).unwrap().code(), Code::Forbidden);
    register.settle(&NAMES);
    register.clouds.exchange(&NAMES);
    let late = register.put("aws", "bob", "administrators", "cluster", json!({"accounts": ["bob"]}));
    register.settle(&["aws", "azure"]);
    assert_eq!(register.refusal("aws", &late), None);
    let gone = register.put("aws", "ann", "account", "dora", json!({}));
    register.settle(&["aws", "azure"]);
    assert_eq!(register.refusal("aws", &gone).unwrap().code(), Code::Forbidden);
}

#[test]
fn from_rules_8_a_renewed_cloud_that_is_behind_does_not_get_an_administrator_refused() {
    for (rules, expected) in [(7, Some(Code::Forbidden)), (8, None)] {
        let mut register = Register::under_rules(rules);
        // Without the first change, the renewed cloud cannot execute any link.
        let first = register.object("aws", "administrators", "cluster").unwrap().change;
        let (system, key) =
            (TenantId::new(register::SYSTEM).unwrap(), EventKey::new(register::CHANGES, first.to_string()).unwrap());
        register.clouds.withheld = Some(register.clouds.clouds["aws"].1.tag(&system, &key).unwrap());
        register.clouds.lose("aws");
        register.clouds.reopen("aws");
        NAMES.iter().for_each(|label| register.clouds.introduce_all(label));
        register.clouds.exchange(&NAMES);
        let behind = register.clouds.clouds["aws"].1.register();
        assert_eq!((behind.head().results.height, behind.sealed()), (0, 0));

        let change = register.put("azure", "ann", "account", "dora", json!({}));
        // Within 1.1 s every cloud has its usual turn, and aws notices first.
        for (label, ms) in [("aws", 1_100), ("azure", 0)] {
            register.clouds.exchange(&NAMES);
            register.pass(label, ms);
        }
        register.clouds.exchange(&NAMES);
        assert_eq!(register.refusal("azure", &change).map(|refusal| refusal.code()), expected, "rules {rules}");
    }
}

#[derive(Debug, Clone)]
enum Step {
    Put { at: usize, account: u8, right: u8 },
    Send { from: usize, to: usize },
    Relay { log: usize, via: usize, to: usize },
    Pass { at: usize, ms: u64 },
}

fn step(labels: usize) -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..labels, 0..3_u8, 0..3_u8).prop_map(|(at, account, right)| Step::Put { at, account, right }),
        4 => (0..labels, 0..labels).prop_map(|(from, to)| Step::Send { from, to }),
        3 => (0..3_usize, 0..labels, 0..labels).prop_map(|(log, via, to)| Step::Relay { log, via, to }),
        2 => (0..labels, prop_oneof![Just(1), Just(600), Just(3_000)]).prop_map(|(at, ms)| Step::Pass { at, ms }),
    ]
}

const LABELS: [&str; 4] = ["aws", "azure", "gcp", "gcp-twin"];

/// Plays steps; returns the changes, and who was told that one is in force, with its height.
fn run(register: &mut Register, steps: &[Step]) -> (Vec<Hash>, BTreeMap<Hash, Vec<&'static str>>) {
    let (mut changes, mut told) = (Vec::new(), BTreeMap::<Hash, Vec<&str>>::new());
    for step in steps {
        match *step {
            Step::Put { at, account, right } => {
                let right = ["viewer", "operator", "tenant-admin"][usize::from(right)];
                let spec = json!({"rights": {"*": right}});
                changes.push(register.put(LABELS[at], "ann", "account", &format!("a{account}"), spec));
            }
            Step::Send { from, to } if id(LABELS[from]) != id(LABELS[to]) => {
                register.clouds.send(LABELS[from], LABELS[to]);
            }
            Step::Relay { log, via, to } if NAMES[log] != id(LABELS[to]).as_str() => {
                register.clouds.send_log(&id(NAMES[log]), LABELS[via], LABELS[to]);
            }
            Step::Pass { at, ms } => register.pass(LABELS[at], ms),
            Step::Send { .. } | Step::Relay { .. } => {}
        }
        for label in LABELS.iter().take(register.clouds.clouds.len()) {
            for change in &changes {
                if matches!(register.progress(label, change), Some(Progress::Done(done)) if done.result.is_ok()) {
                    told.entry(*change).or_default().push(label);
                }
            }
        }
    }
    (changes, told)
}

fn table(register: &Register, at: &str) -> Vec<(ObjectId, Object)> {
    register::objects(&register.clouds.clouds[at].0.records, None, None, 1_000).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn whoever_was_told_of_success_stays_right_in_every_order(steps in prop::collection::vec(step(3), 1..60)) {
        let mut register = Register::default();
        let (changes, told) = run(&mut register, &steps);
        register.settle(&NAMES);
        for change in &changes {
            let refused = NAMES.map(|label| register.refusal(label, change));
            prop_assert!(refused.iter().all(|other| *other == refused[0]), "{:?}", refused);
            prop_assert!(refused[0].is_none() || !told.contains_key(change), "{:?} was told of success", told.get(change));
        }
        prop_assert_eq!(table(&register, "aws"), table(&register, "azure"));
        prop_assert_eq!(table(&register, "aws"), table(&register, "gcp"));
        for label in NAMES {
            prop_assert!(register.clouds.clouds[label].1.evidence_ids().is_empty(), "an honest cloud was accused");
        }
    }

    #[test]
    fn honest_clouds_have_one_table_although_one_cloud_runs_twice(steps in prop::collection::vec(step(4), 1..60)) {
        let mut register = Register::default();
        register.clouds.twin("gcp");
        run(&mut register, &steps);
        register.settle(&["aws", "azure"]);
        prop_assert_eq!(table(&register, "aws"), table(&register, "azure"));
        for label in ["aws", "azure"] {
            let state = &register.clouds.clouds[label].1;
            prop_assert!(!state.is_flagged(&id("aws")) && !state.is_flagged(&id("azure")), "an honest cloud is flagged");
        }
    }
}
