//! Confirmers: who may be one, whose decisions a cloud votes on, and what becomes of the decisions.

use super::audit::at;
use super::cluster::{Cluster, Put, Value, secret};
use super::erasure::{expire_all, renew, stores, work_everywhere};
use super::*;
use tercet_core::confirmers::{self, Decision, Export, SOURCE, SignedDecision, Subject, Verdict};
use tercet_core::content::Envelope;
use tercet_core::erasure::{self as erasing, Obstacle};
use tercet_core::events::{Body, PackedBody};
use tercet_core::signature::PublicKey;
use tercet_core::{mirrors, tenants, transparency};

/// The confirmer of each cloud.
const PARTIES: [(&str, &str); 3] = [("aws", "olga"), ("azure", "piet"), ("gcp", "quin")];
const PAYLOAD: &str = r#"{"amount":900}"#;

fn pay() -> TenantId {
    TenantId::new("pay").unwrap()
}

fn tenant(cluster: &Cluster, confirm: &str) -> Value {
    let keys = [cluster.0.clouds.tenant_key.public()];
    json!({"confirm": confirm, "keys": keys, "maxPending": 2, "secret": secret(), "unsigned": false})
}

fn account(name: &str, right: &str) -> Value {
    json!({"keys": [key(name).public()], "rights": {"pay": right}})
}

fn named(accounts: &[&str]) -> Value {
    json!({ "accounts": accounts })
}

/// Tenant `pay` with its confirmers, and sam, who administrates it and submits.
fn declared() -> Cluster {
    declared_under(register::RULES)
}

fn declared_under(rules: u32) -> Cluster {
    let mut cluster = Cluster::under_rules(rules);
    let lists = PARTIES.map(|(cloud, _)| format!("pay/{cloud}"));
    let mut puts =
        vec![("tenant", "pay", tenant(&cluster, "manual")), ("account", "sam", account("sam", "tenant-admin"))];
    for ((_, name), list) in PARTIES.iter().zip(&lists) {
        puts.extend([("account", *name, account(name, "viewer")), ("confirmers", list.as_str(), named(&[name]))]);
    }
    cluster.must("ann", &puts);
    cluster
}

fn submit(cluster: &mut Cluster, event: &str) {
    cluster.0.clouds.submit("aws", "pay", event, PAYLOAD).unwrap();
    cluster.0.clouds.exchange(&NAMES);
}

fn signed(cluster: &Cluster, (cloud, by): (&str, &str), event: &str, verdict: Verdict) -> SignedDecision {
    let content = cluster.0.clouds.content("pay", event, PAYLOAD);
    let decision = Decision {
        tag: at(&cluster.0, "aws").0.tag(&pay(), &content.key).unwrap(),
        content_hash: content.hash(),
        event: content.key,
        cloud: id(cloud),
        verdict,
        reason: format!("reason-of-{by}"),
        account: by.into(),
        at: WallMillis(5),
    };
    decision.sign(&cluster.0.clouds.fed, &pay(), &key(by)).unwrap()
}

fn send(cluster: &mut Cluster, to: &str, signed: SignedDecision) -> Result<(), Code> {
    let command = confirmers::Command::Decide { created_at: WallMillis(5), tenant: pay(), decisions: vec![signed] };
    let Reply::Decided(mut results) = cluster.0.clouds.must(to, Command::Confirmers(command)) else { panic!() };
    results.remove(0).map_err(|refusal| refusal.code())
}

fn decide(cluster: &mut Cluster, party: (&str, &str), event: &str, verdict: Verdict) -> Result<(), Code> {
    let decided = send(cluster, party.0, signed(cluster, party, event, verdict));
    cluster.0.clouds.exchange(&NAMES);
    decided
}

fn record(cluster: &Cluster, label: &str, event: &str) -> events::EventRecord {
    let (state, records) = at(&cluster.0, label);
    state.record_of(records, &state.tag(&pay(), &EventKey::new("", event).unwrap()).unwrap()).unwrap().unwrap()
}

fn decisions(cluster: &Cluster, label: &str, event: &str) -> Vec<SignedDecision> {
    let (state, records) = at(&cluster.0, label);
    state.decisions(records, &pay(), &record(cluster, label, event).tag).unwrap()
}

fn confirmed(event: &str) -> Cluster {
    let mut cluster = declared();
    submit(&mut cluster, event);
    PARTIES[..2].iter().for_each(|party| decide(&mut cluster, *party, event, Verdict::Confirm).unwrap());
    cluster
}

#[test]
fn two_confirmers_seal_an_event_and_every_cloud_knows_who_even_after_a_restart_or_a_renewal() {
    let mut cluster = declared();
    cluster.0.clouds.restarts = true;
    submit(&mut cluster, "p1");
    assert!(NAMES.iter().all(|label| at(&cluster.0, label).0.is_waiting(&record(&cluster, label, "p1"))));
    decide(&mut cluster, PARTIES[0], "p1", Verdict::Confirm).unwrap();
    let waiting = NAMES.map(|label| at(&cluster.0, label).0.is_waiting(&record(&cluster, label, "p1")));
    assert_eq!((record(&cluster, "gcp", "p1").level, waiting), (Level::Pending, [false, true, true]));
    decide(&mut cluster, PARTIES[1], "p1", Verdict::Confirm).unwrap();
    assert_eq!(decide(&mut cluster, PARTIES[1], "p1", Verdict::Confirm), Ok(()), "a retry");
    assert_eq!(decide(&mut cluster, PARTIES[1], "p1", Verdict::Reject), Err(Code::AlreadyVoted));
    renew(&mut cluster.0, "azure");
    renew(&mut cluster.0, "gcp");
    let both = [0, 1].map(|party| signed(&cluster, PARTIES[party], "p1", Verdict::Confirm));
    for label in NAMES {
        let event = record(&cluster, label, "p1");
        assert_eq!((event.level, event.votes.len()), (Level::Sealed, 2), "{label}");
        assert_eq!(decisions(&cluster, label, "p1"), both, "{label}");
        assert_eq!(at(&cluster.0, label).0.pending(&pay()), 0, "{label}");
    }
}

#[test]
fn nobody_but_a_clouds_current_confirmer_gets_its_vote() {
    let mut cluster = declared();
    submit(&mut cluster, "p1");
    let content = cluster.0.clouds.content("pay", "p1", PAYLOAD);
    let verdict = transparency::Verdict::Confirm;
    let unsigned = events::Command::Decide { tenant: pay(), content: content.hash(), key: content.key, verdict };
    assert_eq!(cluster.0.clouds.apply("aws", Command::Events(unsigned)).0.unwrap_err().code(), Code::Forbidden);
    for by in ["sam", "ann", "piet", "stranger"] {
        assert_eq!(decide(&mut cluster, ("aws", by), "p1", Verdict::Confirm), Err(Code::Forbidden), "{by}");
    }
    let for_azure = signed(&cluster, PARTIES[1], "p1", Verdict::Confirm);
    assert_eq!(send(&mut cluster, "aws", for_azure.clone()), Err(Code::Forbidden));
    let in_olgas_name = SignedDecision { key: for_azure.key, ..signed(&cluster, PARTIES[0], "p1", Verdict::Confirm) };
    assert_eq!(send(&mut cluster, "aws", in_olgas_name), Err(Code::Forbidden));
    cluster.must("ann", &[("confirmers", "pay/aws", Value::Null)]);
    assert_eq!(decide(&mut cluster, PARTIES[0], "p1", Verdict::Confirm), Err(Code::Forbidden));

    // One cloud's own setting does not make it vote either.
    let automatic =
        tenants::Tenant { confirm: tenants::Confirm::Auto, ..at(&cluster.0, "aws").0.tenant(&pay()).unwrap().clone() };
    cluster.0.clouds.must("aws", Command::Tenants(tenants::Command::Put(automatic)));
    submit(&mut cluster, "p2");
    assert!(["p1", "p2"].iter().all(|event| record(&cluster, "gcp", event).votes.is_empty()));
}

#[test]
fn a_confirmer_who_is_moved_to_another_cloud_does_not_decide_an_event_twice() {
    let mut cluster = declared_under(11);
    submit(&mut cluster, "p1");
    decide(&mut cluster, PARTIES[0], "p1", Verdict::Confirm).unwrap();
    cluster.must("ann", &[("confirmers", "pay/aws", named(&[])), ("confirmers", "pay/gcp", named(&["olga", "quin"]))]);
    assert_eq!(decide(&mut cluster, ("gcp", "olga"), "p1", Verdict::Confirm), Err(Code::Forbidden));
    assert_eq!(decide(&mut cluster, PARTIES[2], "p1", Verdict::Confirm), Ok(()));
}

#[test]
fn an_account_or_a_key_never_serves_a_second_cloud_even_after_its_removal() {
    let mut cluster = declared();
    let moved = [("confirmers", "pay/aws", named(&[])), ("confirmers", "pay/gcp", named(&["olga"]))];
    cluster.refuses("ann", &moved, Code::InvalidRequest, "create a new account");
    cluster.must("ann", &[("confirmers", "pay/aws", Value::Null), ("account", "olga", Value::Null)]);

    let same_name = [("account", "olga", account("fresh", "viewer")), moved[1].clone()];
    cluster.refuses("ann", &same_name, Code::InvalidRequest, "was in confirmers pay/aws");
    let same_key = [("account", "rita", account("olga", "viewer")), ("confirmers", "pay/gcp", named(&["rita"]))];
    cluster.refuses("ann", &same_key, Code::InvalidRequest, "has a key of");
    cluster.refuses("ann", &[("account", "quin", account("olga", "viewer"))], Code::InvalidRequest, "has a key of");

    // The same cloud may have it back, as after a lost access file.
    cluster.must("ann", &[("account", "olga", account("olga", "viewer")), ("confirmers", "pay/aws", named(&["olga"]))]);
}

fn publisher(name: &str, queue: &str) -> Value {
    json!({"keys": [key(name).public()], "rights": {"pay": "viewer", format!("queue:pay/{queue}"): "operator"}})
}

fn queue(guarantee: &str) -> Value {
    json!({"home": "aws", "guarantee": guarantee})
}

#[test]
fn a_confirmer_gets_no_right_to_publish_to_a_global_quorum_queue_in_any_order() {
    let mut cluster = declared();
    cluster
        .must("ann", &[("queue", "pay/sure", queue("global-quorum")), ("queue", "pay/jobs", queue("at-least-once"))]);
    cluster
        .must("ann", &[("account", "olga", publisher("olga", "jobs")), ("account", "rita", publisher("rita", "sure"))]);
    for put in [("account", "olga", publisher("olga", "sure")), ("confirmers", "pay/aws", named(&["rita"]))] {
        cluster.refuses("ann", &[put], Code::InvalidRequest, "may publish to queue pay/");
    }
    let together = [("account", "piet", publisher("piet", "later")), ("queue", "pay/later", queue("global-quorum"))];
    cluster.refuses("ann", &together, Code::InvalidRequest, "may publish to queue pay/");
    cluster.refuses("ann", &[("queue", "pay/jobs", queue("global-quorum"))], Code::InvalidRequest, "queue pay/jobs");
}

#[test]
fn what_rules_11_allowed_a_confirmer_stays_valid() {
    let mut cluster = declared_under(11);
    cluster.must("ann", &[("confirmers", "pay/aws", named(&[])), ("confirmers", "pay/gcp", named(&["olga"]))]);
    cluster
        .must("ann", &[("queue", "pay/sure", queue("global-quorum")), ("account", "olga", publisher("olga", "sure"))]);
    cluster.upgrade();
    cluster.must("ann", &[("confirmers", "pay/gcp", named(&["olga", "quin"]))]);
    let mut rotated = publisher("olga", "sure");
    rotated["keys"] = json!([key("fresh").public()]);
    cluster.must("ann", &[("account", "olga", rotated)]);
}

#[test]
fn no_change_lets_one_party_have_two_duties() {
    let mut cluster = declared();
    let mut with_olgas_key = tenant(&cluster, "manual");
    with_olgas_key["keys"] = json!([key("olga").public()]);
    let tenant_key = cluster.0.clouds.tenant_key.public();
    let with_tenants_key = json!({"keys": [key("olga").public(), tenant_key], "rights": {"pay": "viewer"}});
    let everywhere = json!({"keys": [key("olga").public()], "rights": {"pay": "viewer", "*": "operator"}});
    let refused: [(&str, Put<'_>, &str); 11] = [
        ("ann", ("confirmers", "pay/gcp", named(&["olga"])), "two clouds"),
        ("ann", ("confirmers", "pay/gcp", named(&["sam"])), "may submit"),
        ("ann", ("confirmers", "pay/gcp", named(&["ann"])), "administrator"),
        ("ann", ("confirmers", "pay/gcp", named(&["bob"])), "lacks the viewer right"),
        ("ann", ("confirmers", "shop/gcp", named(&[])), "created without confirmers"),
        ("ann", ("account", "olga", account("olga", "operator")), "may submit"),
        ("ann", ("account", "olga", everywhere), "may submit"),
        ("olga", ("account", "olga", with_tenants_key), "signs events"),
        ("sam", ("tenant", "pay", with_olgas_key), "signs events"),
        ("sam", ("tenant", "pay", tenant(&cluster, "auto")), "has confirmers"),
        ("ann", ("administrators", "cluster", named(&["ann", "olga"])), "administrator"),
    ];
    refused.into_iter().for_each(|(by, put, why)| cluster.refuses(by, &[put], Code::InvalidRequest, why));
    cluster.refuses("sam", &[("confirmers", "pay/gcp", named(&[]))], Code::Forbidden, "name confirmers");
    cluster.refuses("ann", &[("confirmers", "pay/awz", named(&[]))], Code::InvalidRequest, "no cloud awz");

    // The tenant keeps its mode without any list, and can get one again.
    cluster.must("ann", &["pay/aws", "pay/azure", "pay/gcp"].map(|list| ("confirmers", list, Value::Null)));
    cluster.refuses("ann", &[("tenant", "pay", tenant(&cluster, "auto"))], Code::InvalidRequest, "has confirmers");
    cluster.must("ann", &[("confirmers", "pay/gcp", named(&["quin"]))]);
}

#[test]
fn decisions_use_no_quota_and_no_client_submits_under_their_source() {
    let mut cluster = declared();
    ["p1", "p2"].iter().for_each(|event| submit(&mut cluster, event));
    assert_eq!(cluster.0.clouds.submit("aws", "pay", "p3", PAYLOAD).unwrap_err().code(), Code::QuotaExceeded);
    let decision = signed(&cluster, PARTIES[0], "p1", Verdict::Confirm);
    assert_eq!(send(&mut cluster, "aws", decision), Ok(()));
    assert_eq!(at(&cluster.0, "aws").0.pending(&pay()), 2);

    let mut refusal = |tenant: &str| {
        let mut content = cluster.0.clouds.content(tenant, "x", PAYLOAD);
        content.key = EventKey::new(SOURCE, "x").unwrap();
        let items = vec![Submission { content, signature: None }];
        let submit = Command::Events(events::Command::Submit { created_at: WallMillis(1), items });
        let Reply::Submitted(mut receipts) = cluster.0.clouds.must("aws", submit) else { panic!() };
        receipts.remove(0).err().map(|refusal| refusal.code())
    };
    assert_eq!((refusal("pay"), refusal("shop")), (Some(Code::Forbidden), None));
}

#[test]
fn a_lying_cloud_cannot_take_the_place_of_another_clouds_decision() {
    let mut cluster = declared();
    submit(&mut cluster, "p1");
    // It has the key of aws's confirmer, and sends a decision that aws has not stored.
    let stolen = signed(&cluster, PARTIES[0], "p1", Verdict::Reject);
    let envelope =
        Envelope { origin_cloud: id("aws"), logical_clock: 1, region: String::new(), created_at: WallMillis(1) };
    let signature = Some(TenantSignature::Single { key: stolen.key, signature: stolen.signature });
    let body = PackedBody::of(&Body { envelope, content: stolen.decision.content(&pay()).unwrap(), signature });
    for label in ["aws", "azure"] {
        let ingest = mirrors::Command::Ingest { chunks: Vec::new(), bodies: vec![body.clone()] };
        cluster.0.clouds.must(label, Command::Mirrors(ingest));
        assert_eq!(decisions(&cluster, label, "p1"), []);
    }
    assert_eq!(decide(&mut cluster, PARTIES[0], "p1", Verdict::Confirm), Ok(()));
    assert_eq!(decisions(&cluster, "azure", "p1"), [signed(&cluster, PARTIES[0], "p1", Verdict::Confirm)]);
}

fn assert_erased(cluster: &Cluster, event: &str) {
    let hash = cluster.0.clouds.content("pay", event, PAYLOAD).hash().to_string();
    for label in NAMES {
        assert!(record(cluster, label, event).is_erased(), "{label}");
        assert!(!stores(&cluster.0, label, "reason-of-") && !stores(&cluster.0, label, &hash), "{label}");
    }
}

fn order_erasure(cluster: &mut Cluster, tag: tercet_core::ids::Tag) {
    cluster.must("sam", &[(erasing::ERASURE, &format!("pay/{tag}"), json!({}))]);
    cluster.0.seal();
}

#[test]
fn decisions_are_erased_with_their_event_even_one_that_arrives_later() {
    let mut cluster = confirmed("p1");
    assert!(stores(&cluster.0, "gcp", "reason-of-olga"));
    let tag = record(&cluster, "aws", "p1").tag;
    order_erasure(&mut cluster, tag);
    super::erasure::work(&mut cluster.0, "aws", &[]);
    assert!(!stores(&cluster.0, "aws", "reason-of-"));
    decide(&mut cluster, PARTIES[2], "p1", Verdict::Reject).unwrap();
    assert!(stores(&cluster.0, "aws", "reason-of-quin"));
    work_everywhere(&mut cluster.0);
    assert_erased(&cluster, "p1");
    renew(&mut cluster.0, "gcp");
    work_everywhere(&mut cluster.0);
    assert_erased(&cluster, "p1");
    assert_eq!(at(&cluster.0, "gcp").0.missing_bodies(10), []);
}

#[test]
fn an_erasure_neither_removes_a_decision_alone_nor_rejects_for_the_confirmers() {
    let mut cluster = declared();
    submit(&mut cluster, "p1");
    decide(&mut cluster, PARTIES[0], "p1", Verdict::Reject).unwrap();
    let decision = decisions(&cluster, "aws", "p1")[0].decision.content(&pay()).unwrap().key;
    for (key, wanted) in [(decision, Obstacle::OfEvent), (EventKey::new("", "p1").unwrap(), Obstacle::Undecided)] {
        let (state, records) = at(&cluster.0, "gcp");
        assert_eq!(erasing::obstacle((state, state.queues()), records, &pay(), &key), Ok(Some(wanted)));
        let tag = state.tag(&pay(), &key).unwrap();
        order_erasure(&mut cluster, tag);
    }
    work_everywhere(&mut cluster.0);
    let (state, records) = at(&cluster.0, "gcp");
    assert_eq!(
        (erasing::rejections(state, records, None).unwrap(), decisions(&cluster, "gcp", "p1").len()),
        (vec![], 1)
    );
    PARTIES[1..].iter().for_each(|party| decide(&mut cluster, *party, "p1", Verdict::Reject).unwrap());
    work_everywhere(&mut cluster.0);
    assert_erased(&cluster, "p1");
}

#[test]
fn a_decision_does_not_expire_before_its_event() {
    let mut cluster = declared();
    cluster.must("sam", &[("retention", "pay/events", json!({"keepMs": 1_000, "allowShort": true}))]);
    submit(&mut cluster, "p1");
    decide(&mut cluster, PARTIES[0], "p1", Verdict::Confirm).unwrap();
    expire_all(&mut cluster);
    assert_eq!(decisions(&cluster, "gcp", "p1").len(), 1);
    decide(&mut cluster, PARTIES[1], "p1", Verdict::Confirm).unwrap();
    expire_all(&mut cluster);
    assert_erased(&cluster, "p1");
}

#[test]
fn a_rejected_event_expires_with_its_second_rejection_although_the_third_confirmer_is_silent() {
    let mut cluster = declared();
    cluster.must("sam", &[("retention", "pay/events", json!({"keepMs": 1_000, "allowShort": true}))]);
    submit(&mut cluster, "p1");
    decide(&mut cluster, PARTIES[0], "p1", Verdict::Reject).unwrap();
    expire_all(&mut cluster);
    assert!(!record(&cluster, "aws", "p1").is_erased(), "it is undecided");

    decide(&mut cluster, PARTIES[1], "p1", Verdict::Reject).unwrap();
    super::audit::cut(&mut cluster.0);
    work_everywhere(&mut cluster.0);
    assert!(!record(&cluster, "aws", "p1").is_erased(), "the rejection is new");

    expire_all(&mut cluster);
    assert_erased(&cluster, "p1");
    renew(&mut cluster.0, "gcp");
    work_everywhere(&mut cluster.0);
    assert_erased(&cluster, "p1");
}

#[test]
fn a_rejected_event_is_not_erased_before_the_third_cloud_has_audited_both_rejections() {
    let mut cluster = declared();
    submit(&mut cluster, "p1");
    for party in &PARTIES[..2] {
        let rejection = signed(&cluster, *party, "p1", Verdict::Reject);
        send(&mut cluster, party.0, rejection).unwrap();
    }
    let obstacle = |cluster: &Cluster| {
        let (state, records) = at(&cluster.0, "aws");
        erasing::obstacle((state, state.queues()), records, &pay(), &EventKey::new("", "p1").unwrap()).unwrap()
    };

    cluster.0.clouds.exchange(&["aws", "azure"]);
    assert_eq!(obstacle(&cluster), Some(Obstacle::Undecided));
    cluster.0.clouds.exchange(&NAMES);
    assert_eq!(obstacle(&cluster), None);
}

#[test]
fn an_export_verifies_only_with_two_parties_decisions_on_its_own_content() {
    let mut cluster = confirmed("p1");
    submit(&mut cluster, "p2");
    let (trust, (state, records)) = (cluster.0.clouds.trust(), at(&cluster.0, "gcp"));
    let (note, event) = (cluster.0.clouds.note("gcp").unwrap(), EventKey::new("", "p1").unwrap());
    let certified = Subject::Confirmed(state.certificate(records, &note, &pay(), &event).unwrap().unwrap().bytes());
    let keys = |parties: &[(&str, &str)]| -> Vec<(_, PublicKey)> {
        parties.iter().map(|(cloud, name)| (id(cloud), key(name).public())).collect()
    };
    let export = Export::new(certified.clone(), decisions(&cluster, "gcp", "p1"));
    let bytes = export.bytes();
    let verified = Export::decode(&bytes).unwrap().verify(&trust, &keys(&PARTIES)).unwrap();
    assert_eq!((verified.decisions.len(), verified.certificate.unwrap().level), (2, Level::Sealed));
    assert!(export.verify(&trust, &keys(&PARTIES[1..])).unwrap_err().0.contains("only at azure"));
    // The certificate's own tests change each of its bytes.
    for at in bytes.len() - 900..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(!Export::decode(&changed).is_ok_and(|it| it.verify(&trust, &keys(&PARTIES)).is_ok()), "byte {at}");
    }

    let all = keys(&[PARTIES[0], PARTIES[1], ("gcp", "olga")]);
    let refusal = |subject: &Subject, second: SignedDecision, first: Verdict, event: &str| {
        let export = Export::new(subject.clone(), vec![signed(&cluster, PARTIES[0], event, first), second]);
        Export::decode(&export.bytes()).unwrap().verify(&trust, &all).err().map(|refused| refused.0)
    };
    for (second, why) in [
        (signed(&cluster, PARTIES[1], "p2", Verdict::Confirm), "another event"),
        (signed(&cluster, PARTIES[1], "p1", Verdict::Reject), "only at aws"),
        (signed(&cluster, ("azure", "sam"), "p1", Verdict::Confirm), "only at aws"),
        (signed(&cluster, ("gcp", "olga"), "p1", Verdict::Confirm), "two clouds"),
    ] {
        let refusal = refusal(&certified, second, Verdict::Confirm, "p1");
        assert!(refusal.as_ref().is_some_and(|refusal| refusal.contains(why)), "{why}: {refusal:?}");
    }
    let rejected = Subject::Rejected(cluster.0.clouds.content("pay", "p2", PAYLOAD).into());
    assert_eq!(refusal(&rejected, signed(&cluster, PARTIES[1], "p2", Verdict::Reject), Verdict::Reject, "p2"), None);
    assert!(refusal(&rejected, signed(&cluster, PARTIES[1], "p2", Verdict::Confirm), Verdict::Reject, "p2").is_some());
}
