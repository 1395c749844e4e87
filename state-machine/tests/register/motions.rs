//! Motions, and the rules version that links name.

use super::*;
use tercet_core::records::Prefix;
use tercet_core::register::motion::DesiredState;

fn down() -> serde_json::Value {
    json!({ "health": "down" })
}

impl Register {
    /// These clouds want it, one after the other. Null deletes it.
    pub fn want(&mut self, clouds: &[&str], kind: &str, name: &str, spec: &serde_json::Value) {
        let (id, spec) = (ObjectId::new(kind, name), (!spec.is_null()).then(|| spec.to_string().into_bytes()));
        let replaces = self.object(clouds[0], kind, name).map(|known| known.hash(&id));
        let wish = DesiredState { id, replaces, spec, why: String::new(), fresh_ms: 5_000 };
        for cloud in clouds {
            let (at, wishes) = (WallMillis(1_000_000 + self.clouds.passed), vec![wish.clone()]);
            self.clouds.must(cloud, Command::Register(register::Command::Move { at, wishes }));
            self.settle(&NAMES);
        }
    }

    fn rules(&self) -> u32 {
        let (cloud, state) = &self.clouds.clouds["aws"];
        state.register().last_link(&cloud.records).unwrap().unwrap().rules
    }
}

#[test]
fn it_takes_two_clouds_that_want_the_same_at_the_same_time() {
    let mut register = Register::default();
    register.want(&["aws", "aws"], "outage", "azure", &down());
    register.want(&["gcp"], "outage", "azure", &json!({ "health": "busy" }));
    register.pass("gcp", 60_000);
    register.want(&["gcp"], "outage", "azure", &down());
    assert_eq!(NAMES.map(|at| register.object(at, "outage", "azure")), [None, None, None]);
    register.want(&["aws"], "outage", "azure", &down());
    assert_eq!(NAMES.map(|at| register.object(at, "outage", "azure").map(|it| it.version)), [Some(1); 3]);
}

#[test]
fn a_renewed_cloud_executes_the_motions_that_it_had_voted_for() {
    let mut register = Register::default();
    register.want(&["aws", "gcp"], "outage", "azure", &down());
    register.clouds.lose("gcp");
    register.clouds.reopen("gcp");
    NAMES.iter().for_each(|label| register.clouds.introduce_all(label));
    register.settle(&NAMES);
    assert_eq!(table(&register, "gcp"), table(&register, "aws"));
}

#[test]
fn clouds_change_nothing_of_peoples_and_people_nothing_that_clouds_found() {
    let mut register = Register::default();
    register.want(&["aws", "gcp"], "account", "eve", &json!({}));
    assert_eq!(register.object("aws", "account", "eve"), None);
    let by_hand = register.put("aws", "ann", "survey", "nyc-1", json!({}));
    register.settle(&NAMES);
    assert_eq!(register.refusal("gcp", &by_hand).unwrap().code(), Code::Forbidden);
}

#[test]
fn an_enrolled_account_changes_its_own_device_alone() {
    let mut register = Register::default();
    register.put("aws", "ann", "enrolment", "nyc-1", json!({ "account": "bob" }));
    register.settle(&NAMES);
    let changes = ["nyc-1", "nyc-2"].map(|name| register.put("aws", "bob", "device", name, json!({ "cloud": "aws" })));
    register.settle(&NAMES);
    assert_eq!(
        changes.map(|change| register.refusal("gcp", &change).map(|it| it.code())),
        [None, Some(Code::Forbidden)]
    );
}

#[test]
fn a_month_is_credited_once() {
    let mut register = Register::default();
    for percent in [10, 25] {
        register.want(&["aws", "gcp"], "credit", "shop/2026-11", &json!({ "percent": { "web": percent } }));
    }
    assert_eq!(register.object("azure", "credit", "shop/2026-11").unwrap().version, 1);
}

#[test]
fn newer_rules_begin_with_what_needs_them_and_where_a_clouds_own_log_says_so() {
    let mut register = Register::under_rules(2);
    assert_eq!(register.rules(), 2, "an old log that is applied again writes the links that it wrote");
    let change = register.put("aws", "ann", "zone", "shop.example", json!({}));
    // The nodes of that time adopted the rules that the block names.
    ["aws", "azure"].iter().for_each(|at| cluster::learn(&mut register, at, 3));
    register.settle(&["aws", "azure"]);
    register.clouds.exchange(&NAMES);
    assert_eq!((register.rules(), register.progress("gcp", &change)), (3, Some(Progress::Waiting)));
    register.clouds.adopt(register::RULES);
    register.settle(&NAMES);
    assert_eq!(register.refusal("gcp", &change), None);
}

#[test]
fn the_index_forgets_proposals_after_five_minutes_from_rules_11_on() {
    for (rules, growth) in [(tercet_core::rules::LAST_AUTOMATIC, 10), (register::RULES, 0)] {
        let mut register = Register::under_rules(rules);
        let [before, after] = [(); 2].map(|()| {
            for _ in 0..10 {
                register.pass("aws", 70_000);
                register.want(&["aws"], "outage", "azure", &down());
            }
            let keys = register.clouds.clouds["aws"].0.records.0.keys();
            keys.filter(|key| [Prefix::Motions as u8, Prefix::MotionArrivals as u8].contains(&key[0])).count()
        });
        assert_eq!(after - before, growth);
    }
}
