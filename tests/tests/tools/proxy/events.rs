//! Events through the proxy: CloudEvents in binary mode, rejections, and lists that outlast a cloud's outage.

use super::{EVENTS, LIMIT, Sidecar};
use serde_json::{Value, json};
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually};

#[test]
fn a_cloud_event_in_binary_mode_is_the_same_event_as_in_structured_mode() {
    let cluster = Cluster::small();
    let proxy = Sidecar::on(&cluster.cli(), &cluster.scratch().join("proxy.sock"), &[]);
    let json_type = "content-type: application/json\r\n";
    let send = |id: &str, source: &str, more: &str, body: &str| {
        let headers =
            format!("host: proxy\r\nce-specversion: 1.0\r\nce-id: {id}\r\nce-source: {source}\r\nce-type: t\r\n{more}");
        proxy.send("POST", EVENTS, &headers, body)
    };
    let cases = [
        ("/s", json_type, r#"{"id": "not-the-event"}"#, json!({ "data": { "id": "not-the-event" } })),
        ("/s", json_type, "[1, 2]", json!({ "data": [1, 2] })),
        ("/s", "content-type: text/plain\r\n", "", json!({ "datacontenttype": "text/plain" })),
        ("/s", "", "abc", json!({ "data_base64": "YWJj" })),
        ("/s", "ce-subject: Zo%C3%AB b\r\n", "", json!({ "subject": "Zoë b" })),
        ("/s", "ce-time: 2027-01-04T10:00:00.50+01:00\r\n", "", json!({ "time": "2027-01-04T09:00:00.5Z" })),
        ("/a%20b", "", "", json!({ "source": "/a%20b" })),
        ("/a%2520b", "", "", json!({ "source": "/a%20b" })),
    ];
    for (id, (source, more, body, members)) in cases.into_iter().enumerate() {
        let binary = send(&id.to_string(), source, more, body).ok("certificate");
        let mut event = json!({ "specversion": "1.0", "id": id.to_string(), "source": "/s", "type": "t" });
        event.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        let structured = proxy.post(EVENTS, &event).ok("certificate");
        assert_eq!(
            (&structured["new"], &structured["contentHash"]),
            (&json!(false), &binary["contentHash"]),
            "{event}"
        );
    }

    let inner = r#"{"specversion":"1.0","id":"inner","source":"/s","type":"t"}"#;
    assert_eq!(
        send("outer", "/s", "content-type: application/cloudevents+json\r\n", inner).ok("certificate")["id"],
        "inner"
    );
    send("bad", "/s", "ce-subject: 100%\r\n", "").refused("invalid_request", "ce-subject");
    proxy
        .send("POST", EVENTS, "host: proxy\r\nce-id: alone\r\n", r#"{"id":"other"}"#)
        .refused("invalid_request", "binary mode");
}

#[test]
fn a_correction_of_an_unknown_event_is_refused_unless_that_event_is_in_its_batch() {
    let cluster = Cluster::small();
    let proxy = Sidecar::on(&cluster.cli(), &cluster.scratch().join("proxy.sock"), &[]);
    let correction = |id, of| json!({ "id": id, "payload": 6, "supersedes": { "source": "", "id": of } });
    let batch = json!([{ "id": "p1", "payload": 5 }, correction("p2", "p1"), correction("p3", "p-1")]);

    let results = proxy.post(&format!("{EVENTS}?wait=none"), &batch).partly_refused();

    let is_unknown = |at: usize| results[at]["error"]["code"] == "missing_reference";
    assert_eq!([0, 1, 2].map(is_unknown), [false, false, true], "{results}");
}

#[test]
fn a_correction_names_its_original_by_id_and_a_near_miss_is_refused_alone() {
    let cluster = Cluster::small();
    let proxy = Sidecar::on(&cluster.cli(), &cluster.scratch().join("proxy.sock"), &[]);
    proxy.post(EVENTS, json!({ "id": "p1", "source": "/shop", "payload": 5 })).ok("certificate");
    proxy.post(EVENTS, json!({ "id": "p2", "source": "/shop", "payload": 6, "supersedes": "p1" })).ok("certificate");
    let read = proxy.get(&format!("{EVENTS}/p2?source=/shop")).ok("certificate");
    assert_eq!(read["supersedes"], json!({ "source": "/shop", "id": "p1" }));

    let event =
        |id, name: &str| json!({ "specversion": "1.0", "id": id, "source": "/shop", "type": "pay", name: "p2" });
    proxy.post(EVENTS, event("p3", "supersedes")).refused("invalid_request", "supersedesid");
    let answer = proxy.post(EVENTS, json!([event("p3", "supercedesid"), event("p4", "supersedesid")])).partly_refused();
    assert_eq!([0, 1].map(|at| answer[at]["ok"].is_object()), [false, true], "{answer}");
}

#[test]
fn a_rejected_event_is_not_retryable_and_other_content_under_its_id_is_still_id_reuse() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["tenant", "create", "pay", "--manual"]).ok();
    let proxy = Sidecar::on(&cli, &cluster.scratch().join("proxy.sock"), &[]);
    let event = json!({ "id": "p1", "payload": 5 });
    proxy.post("tenants/pay/events?wait=none", &event).ok("no");
    let fix = json!({ "id": "p2", "payload": 6, "supersedes": { "source": "", "id": "p1" } });
    assert!(proxy.post("tenants/pay/events?wait=none", &fix).ok("no")["warning"].is_string());
    proxy.get("tenants/pay/events/p1").refused("not_final", r#""retryable":true"#);

    for cloud in ["aws", "gcp"] {
        cli.run(&["event", "reject", "p1", "--tenant", "pay", "--cloud", cloud]).ok();
    }
    proxy.post("tenants/pay/events", &event).refused("rejected", r#""cloud":"gcp""#);
    for path in ["tenants/pay/events/p1", "tenants/pay/events/p1/certificate"] {
        proxy.get(path).refused("not_final", r#""retryable":false"#);
    }
    proxy.post("tenants/pay/events", json!({ "id": "p1", "payload": 7 })).refused("id_reuse", "");
}

#[test]
fn further_pages_come_from_the_cloud_that_gave_the_first_even_through_another_proxy() {
    let mut cluster = Cluster::small();
    let start = |name: &str| Sidecar::on(&cluster.cli(), &cluster.scratch().join(name), &["--cloud", "aws"]);
    let (proxy, other) = (start("proxy.sock"), start("other.sock"));
    proxy.call("PUT", "objects/queue/default/news", json!({ "home": "aws", "guarantee": "broadcast" })).ok("quorum");
    let items = json!([{ "id": "a", "payload": 1 }, { "id": "b", "payload": 2 }]);
    proxy.post(&format!("{EVENTS}?wait=sealed"), &items).ok("certificate");
    proxy.post("queues/default/news/messages", &items).ok("no");
    for cloud in CLOUDS {
        let peek = || cluster.cli().run(&["queue", "peek", "news", "--cloud", cloud, "-o", "json"]).text();
        eventually("each target has both", LIMIT, || check(peek().matches("\"seq\"").count() == 2, peek));
    }

    let lists = [(EVENTS, "events"), ("queues/default/news/messages", "messages")];
    let first = |(path, name): (&str, &str)| {
        let reply = proxy.get(&format!("{path}?limit=1"));
        let cloud = reply.head.lines().find_map(|line| line.strip_prefix("tercet-answered-by: ")).unwrap().to_owned();
        (format!("{path}?after={}", reply.ok("no")[name][0]["seq"]), cloud)
    };

    // On a busy machine, a second request to another cloud can overtake the one to aws.
    let at_aws = lists.map(|list| {
        eventually("aws gives the first page", LIMIT, || {
            let (path, cloud) = first(list);
            check(cloud == "aws", || cloud.clone()).map(|()| path)
        })
    });
    cluster.kill_cloud("aws");
    for path in &at_aws {
        proxy.get(path).refused("no_leader", "only aws can continue this list");
    }

    let elsewhere = lists.map(first);
    cluster.run_cloud("aws");
    for ((path, cloud), (_, name)) in elsewhere.iter().zip(lists) {
        let reply = other.get(path);
        assert!(cloud != "aws" && reply.head.contains(&format!("tercet-answered-by: {cloud}")), "{reply:?}");
        assert_eq!(reply.ok("no")[name].as_array().unwrap().last().unwrap()["id"], "b");
    }
}

#[test]
fn one_cloud_leaves_nothing_out_of_the_proxys_audit_log_and_an_empty_page_skips_nothing() {
    let cluster = Cluster::small();
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    let proxy = Sidecar::on(&liar.cli, &cluster.scratch().join("proxy.sock"), &["--cloud", "aws"]);
    let submit = |id: &str| {
        cluster.cli().run(&["event", "submit", "--id", id, "--payload", "1", "--wait", "sealed"]).ok();
        cluster.cli().run(&["audit", "snapshot"]).ok();
    };
    submit("paid");
    liar.replace(r#"\{"position":\d+,"id":"paid"[^}]*\}"#, r#"{"position":0,"id":"x","source":"","contentHash":"0000000000000000000000000000000000000000000000000000000000000000","tag":"","provisional":false}"#);
    let has_it = |page: Value| page["entries"].as_array().unwrap().iter().any(|entry| entry["id"] == "paid");
    assert!(has_it(proxy.get("tenants/default/audit/log").ok("quorum")));

    let feed = |search: &str| proxy.get(&format!("tenants/default/feed?{search}")).ok("quorum");
    let end = feed("type=none")["cursor"].as_str().unwrap().to_owned();
    let empty = feed(&format!("after={end}"));
    assert_eq!((&empty["events"], &empty["hasMore"]), (&json!([]), &json!(false)));
    submit("later");
    assert_eq!(feed(&format!("after={}&waitMs=20000", empty["cursor"].as_str().unwrap()))["events"][0]["id"], "later");
    for search in ["after=14", "limit=0", "limit=1001", "kind=x"] {
        proxy.get(&format!("tenants/default/feed?{search}")).refused("invalid_request", "");
    }
}
