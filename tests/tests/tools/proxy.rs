//! `tercet proxy`, called as a program in another language would: with plain HTTP over a socket.

mod events;
mod guards;
mod statuses;
mod stopping;
mod values;

mod sessions;

use crate::tools::context_with;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};
use tercet_tests::process::Process;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(30);
const EVENTS: &str = "tenants/default/events";

struct Sidecar {
    process: Process,
    /// The line that it printed once it listened.
    listens: Value,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Sidecar {
    fn start(cli: &Cli, options: &[&str]) -> Self {
        Self::listening(cli.start(&[&["proxy", "-o", "json"], options].concat()))
    }

    fn listening(process: Process) -> Self {
        let listens = eventually("the proxy listens", LIMIT, || {
            serde_json::from_str::<Value>(&process.output()).map_err(|_| process.output())
        });
        assert!(listens.get("error").is_none(), "{listens}");
        Self { process, listens }
    }

    fn on(cli: &Cli, socket: &Path, options: &[&str]) -> Self {
        Self::start(cli, &[&["--socket", socket.to_str().unwrap()], options].concat())
    }

    fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> Reply {
        let (length, prefix) = (body.len(), if path.starts_with('/') { "" } else { "/v1/" });
        let request = format!(
            "{method} {prefix}{path} HTTP/1.1\r\n{headers}connection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        fn exchange(mut stream: impl Read + Write, request: &str) -> String {
            let mut answer = String::new();
            stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer)).unwrap();
            answer
        }
        let answer = match self.listens["socket"].as_str() {
            Some(socket) => exchange(UnixStream::connect(socket).unwrap(), &request),
            None => exchange(TcpStream::connect(self.address()).unwrap(), &request),
        };
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        Reply { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
    }

    fn address(&self) -> &str {
        self.listens["url"].as_str().unwrap().trim_start_matches("http://")
    }

    fn call(&self, method: &str, path: &str, body: impl ToString) -> Reply {
        self.send(method, path, "host: proxy\r\n", &body.to_string())
    }

    fn get(&self, path: &str) -> Reply {
        self.call("GET", path, "")
    }

    fn post(&self, path: &str, body: impl ToString) -> Reply {
        self.call("POST", path, body)
    }
}

impl Reply {
    #[track_caller]
    fn ok(&self, verified: &str) -> Value {
        assert!(self.status == 200 && self.head.contains(&format!("tercet-verified: {verified}\r")), "{self:?}");
        serde_json::from_str(&self.body).unwrap()
    }

    /// The results of a batch of which an item has failed.
    #[track_caller]
    fn partly_refused(&self) -> Value {
        self.refused("partly_refused", r#""outcome":"unknown""#);
        serde_json::from_str::<Value>(&self.body).unwrap()["results"].take()
    }

    #[track_caller]
    fn refused(&self, code: &str, says: &str) {
        let problem: Value = serde_json::from_str(&self.body).unwrap_or_default();
        assert!(self.status >= 400 && problem["code"] == code && self.body.contains(says), "{self:?}");
    }
}

#[test]
fn a_program_uses_every_domain_through_the_proxy_also_while_a_cloud_is_down() {
    let mut cluster = Cluster::small();
    let socket = cluster.scratch().join("proxy.sock");
    let proxy = Sidecar::on(&cluster.cli(), &socket, &["--cloud", "aws"]);
    assert_eq!(std::fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    events_arrive_unchanged_and_once(&proxy);
    a_client_that_sends_its_whole_body_first_gets_the_refusal(&proxy);
    objects_are_planned_and_changed_once(&proxy);
    messages_are_delivered_unchanged(&proxy);
    a_service_is_placed_only_on_the_available_devices(&proxy);
    a_role_outlives_neither_its_program_nor_its_promise(&cluster, &proxy);
    a_watch_answers_when_the_holder_changes(&proxy);
    it_describes_and_measures_its_routes(&proxy);
    only_callers_with_the_token_and_no_page_get_through(&cluster, &proxy);
    a_viewer_of_another_tenant_gains_nothing(&cluster);
    an_answer_that_the_trusted_keys_do_not_prove_is_no_success(&cluster);
    a_lying_cloud_gets_nothing_past_the_proxy(&cluster);

    // From here on, everything is signed with node keys that the proxy did not know when it started.
    cluster.cli().run(&["rotate", "node-keys"]).ok();
    cluster.kill_cloud("aws");
    assert_eq!(proxy.post(EVENTS, json!({ "id": "without-aws" })).ok("certificate")["level"], "FINAL");
    proxy.call("PUT", "objects/role/default/later", json!({ "lease": "3s" })).ok("quorum");
    proxy.post("tenants/default/roles/later/acquire", json!({ "candidate": "a", "waitMs": 30_000 })).ok("quorum");
    proxy.get("queues").ok("no");
    let stranger =
        context_with(&cluster, "token_file", "a-token-of-the-viewer-0123456789").run(&["alert", "receivers"]);
    assert!(stranger.stderr.contains("forbidden"), "the refusal is shown, not the dead cloud: {stranger:?}");
    proxy
        .post(&format!("{EVENTS}?wait=sealed&timeoutMs=1000"), json!({ "id": "without-aws" }))
        .refused("outcome_unknown", "FINAL");

    cluster.kill_cloud("azure");
    proxy.post(&format!("{EVENTS}?timeoutMs=1000"), json!({ "id": "alone" })).refused("outcome_unknown", "PENDING");
    let impatient = Sidecar::on(&cluster.cli(), &cluster.scratch().join("other.sock"), &["--timeout", "1s"]);
    impatient.get("objects/role/default/later").refused("no_leader", "two clouds must agree");
    let read = || impatient.get(&format!("{EVENTS}/alone?verify=false"));
    eventually("gcp notices that it is alone", LIMIT, || check(read().status != 200, String::new));
    read().refused("no_leader", "may be stale");
}

fn events_arrive_unchanged_and_once(proxy: &Sidecar) {
    // In canonical form. A reader that goes through doubles carelessly changes the last digit of the second and third number.
    let payload = r#"{"n":[9007199254740992,0.30000000000000004,2.2250738585072014e-308,1e+21],"text":"<script>\n😀"}"#;
    let event = format!(r#"{{"id": "a/b ü", "source": "/s", "payload": {payload}}}"#);
    assert_eq!(proxy.post(EVENTS, &event).ok("certificate")["new"], true);
    assert_eq!(proxy.post(EVENTS, &event).ok("certificate")["new"], false);
    let read = proxy.get(&format!("{EVENTS}/a%2Fb%20%C3%BC?source=/s"));
    read.ok("certificate");
    assert!(read.body.contains(payload), "{read:?}");
    proxy.post(EVENTS, json!({ "id": "a/b ü", "source": "/s", "payload": 1 })).refused("id_reuse", "");
    proxy
        .post(EVENTS, r#"{"id": "big", "payload": 9007199254740993}"#)
        .refused("invalid_request", "send it as a string");
    proxy.get(&format!("{EVENTS}/big")).refused("unknown_event", "");
    proxy.post("tenants/nobody/events", json!({ "id": "x" })).refused("forbidden", "no key for tenant nobody");

    let batch = r#"[{"id": "five", "payload": 5.0}, {"payload": 1}, {"id": "raw", "contentType": "image/png", "payloadBase64": "AP8="},
        {"specversion": "1.0", "id": "ce", "source": "/s", "type": "t", "time": "2026-01-01T01:00:00+01:00"}]"#;
    let results = proxy.post(&format!("{EVENTS}?wait=sealed"), batch).partly_refused();
    let levels: Vec<_> = results.as_array().unwrap().iter().map(|it| it["ok"]["level"].as_str()).collect();
    assert_eq!(levels, [Some("SEALED"), None, Some("SEALED"), Some("SEALED")], "{results}");
    assert_eq!(proxy.get(&format!("{EVENTS}/raw")).ok("certificate")["payloadBase64"], "AP8=");
}

/// The bodies are larger than a socket's buffer, so an answer that came before they were read would break the pipe.
fn a_client_that_sends_its_whole_body_first_gets_the_refusal(proxy: &Sidecar) {
    let body = " ".repeat(2 << 20);
    proxy.post("tenants/default/evnts", &body).refused("not_found", "no route");
    proxy.post(&format!("{EVENTS}?wiat=none"), &body).refused("invalid_request", "wiat");
    proxy.send("POST", EVENTS, "host: proxy\r\norigin: null\r\n", &body).refused("forbidden", "browsers");
    proxy.post(EVENTS, body.repeat(4)).refused("body_too_large", "limit");
}

fn objects_are_planned_and_changed_once(proxy: &Sidecar) {
    let (path, queue) = ("objects/queue/default/jobs", json!({ "home": "gcp", "lease": "30s" }));
    assert_eq!(proxy.call("PUT", &format!("{path}?plan=true"), &queue).ok("no")["changes"][0]["action"], "create");
    proxy.get(path).refused("not_found", "");
    for plan in ["true", "false"] {
        proxy.call("PUT", &format!("objects/queue/nobody/q?plan={plan}"), &queue).refused("missing_reference", "");
    }
    proxy.call("PUT", &format!("{path}?pln=true"), &queue).refused("invalid_request", "pln");
    proxy.call("PUT", path, json!({ "home": "gcp", "leese": "1s" })).refused("invalid_request", "did you mean `lease`");
    for changes in [1, 0] {
        let answer = proxy.call("PUT", &format!("{path}?version=0"), &queue).ok("quorum");
        assert_eq!(answer["changes"].as_array().unwrap().len(), changes, "{answer}");
    }
    assert_eq!(proxy.get(path).ok("quorum")["spec"]["leaseMs"], 30_000);
    proxy.call("PUT", &format!("{path}?version=7"), json!({ "lease": "1m" })).refused("change_conflict", "version 1");
    proxy.call("PUT", "objects/account/eve", json!({})).refused("forbidden", "credentials");

    proxy.call("PUT", "objects/role/gone", json!({})).ok("quorum");
    assert_eq!(proxy.call("DELETE", "objects/role/gone", "").ok("quorum")["changes"][0]["name"], "default/gone");
    assert_eq!(proxy.call("DELETE", "objects/role/gone", "").ok("quorum")["changes"], json!([]));
    proxy.get("objects/role/gone").refused("not_found", "");
}

fn messages_are_delivered_unchanged(proxy: &Sidecar) {
    proxy.call("PUT", "objects/queue/default/pay", json!({ "home": "gcp", "guarantee": "global-quorum" })).ok("quorum");
    for (queue, verified) in [("jobs", "no"), ("pay", "certificate")] {
        let path = format!("queues/default/{queue}/messages");
        let message = r#"{"id": "m-1", "group": "g", "payload": [2.2250738585072014e-308]}"#;
        assert_eq!(proxy.post(&path, message).ok(verified)["new"], true);
        assert_eq!(proxy.post(&path, message).ok(verified)["new"], false);
        proxy.post(&path, json!({ "payload": 1 })).refused("invalid_request", "retry");
        let received = proxy.post(&format!("{path}:receive"), json!({ "max": 5, "waitMs": 20_000 }));
        let messages = received.ok(verified)["messages"].take();
        assert!(
            messages.as_array().unwrap().len() == 1 && received.body.contains("[2.2250738585072014e-308]"),
            "{received:?}"
        );
        for _ in 0..2 {
            proxy.post(&format!("{path}:acknowledge"), json!({ "receipts": [messages[0]["receipt"]] })).ok("no");
        }
        assert_eq!(proxy.get(&format!("{path}/m-1")).ok("no")["stage"], "acknowledged");
    }
}

fn a_service_is_placed_only_on_the_available_devices(proxy: &Sidecar) {
    let device = |id: &str, asn: u32, tee: &str, state: &str| {
        json!({ "id": id, "ip_address": format!("192.0.2.{asn}"), "attestation_data": { "tee_type": tee },
            "network_info": { "asn": asn, "country": "US", "state": state } })
    };
    let devices =
        [device("Dev_1", 1, "SEV-SNP", "NY"), device("dev_2", 2, "TDX", "TX"), device("dev_3", 3, "TDX", "CA")];
    let provision = |service: &str, tier: &str, devices: &[Value], config: Value| {
        let body =
            json!({ "service_id": service, "tier": tier, "available_devices": devices, "service_config": config });
        proxy.post("provision_sla_service", body)
    };
    let config = json!({ "workload_type": "ai_inference", "compliance_requirements": [] });
    for (offered, config) in [
        (2, config.clone()),
        (3, config.clone()),
        (3, json!({ "evidence": "verified" })),
        (3, json!({ "compliance_requirements": ["SOC2"] })),
    ] {
        let refused = provision("ai", "gold", &devices[..offered], config).ok("no");
        assert!(refused["success"] == false && refused["reason"].is_string(), "{refused}");
    }
    proxy.get("objects/device/dev-1").refused("not_found", "");

    let declared = json!({ "workload_type": "ai_inference", "evidence": "declared" });
    let placed = provision("ai", "Gold", &devices, declared.clone()).ok("quorum");
    assert_eq!(placed["allocated_devices"], json!(["Dev_1", "dev_2", "dev_3"]), "{placed}");
    assert_eq!((&placed["tier"], &placed["rests_on"]), (&json!("gold-declared"), &json!("declared")));
    assert_eq!(provision("ai", "Gold", &devices, declared).ok("quorum")["changes"], json!([]));
    assert_eq!(provision("small", "bronze", &devices[2..], config).ok("quorum")["allocated_devices"], json!(["dev_3"]));
    let service = eventually("the cloud has the service", LIMIT, || {
        let reply = proxy.get("tenants/default/services/ai");
        check(reply.status == 200, || reply.body.clone()).map(|()| reply.ok("no"))
    });
    assert_eq!(
        service["judgement"]["score"]["total"].as_f64().map(|it| it / 1000.0),
        placed["diversity_score"].as_f64()
    );
}

fn a_role_outlives_neither_its_program_nor_its_promise(cluster: &Cluster, proxy: &Sidecar) {
    proxy.call("PUT", "objects/role/default/lead", json!({ "lease": "3s" })).ok("quorum");
    let role = |verb: &str| format!("tenants/default/roles/lead/{verb}");
    let acquire = |proxy: &Sidecar, wait_ms: u64| {
        let body = json!({ "candidate": "same-name", "waitMs": wait_ms }).to_string();
        proxy.send("POST", &role("acquire"), &format!("host: proxy\r\nidempotency-key: {wait_ms}\r\n"), &body)
    };
    let session = |tenure: &Value| json!({ "session": tenure["session"] });
    let renew = |proxy: &Sidecar, tenure: &Value| {
        let asked = Instant::now();
        let valid_for = proxy.post(&role("renew"), session(tenure)).ok("quorum")["validForMs"].as_u64().unwrap();
        assert!(valid_for < 3000);
        asked + Duration::from_millis(valid_for)
    };

    let first = acquire(proxy, 30_000).ok("quorum");
    assert_eq!(acquire(proxy, 30_000).ok("quorum")["session"], first["session"], "a retry gets the same session");
    // While it renews, it keeps the role for longer than a lease.
    let deadline = std::thread::scope(|scope| {
        let rival = scope.spawn(|| acquire(proxy, 4_000));
        let deadline = eventually("the rival gives up", LIMIT, || {
            let deadline = renew(proxy, &first);
            check(rival.is_finished(), String::new).map(|()| deadline)
        });
        rival.join().unwrap().refused("lease_held", "");
        deadline
    });
    // Now it hangs.
    let socket = cluster.scratch().join("second.sock");
    let mut other = Sidecar::on(&cluster.cli(), &socket, &[]);
    let second = acquire(&other, 30_000).ok("quorum");
    assert!(Instant::now() >= deadline && second["fencingToken"].as_u64() > first["fencingToken"].as_u64());
    proxy.post(&role("renew"), session(&first)).refused("stale_token", "stop acting");
    let history = cluster.cli().run(&["role", "history", "lead"]).text();
    assert!(history.contains("the program did not renew it in time"), "{history}");

    // A proxy that is stopped must not free the role while its program may still act.
    let deadline = renew(&other, &second);
    assert!(other.process.stop().success() && !socket.exists());
    let third = acquire(proxy, 30_001).ok("quorum");
    assert!(Instant::now() >= deadline && third["fencingToken"].as_u64() > second["fencingToken"].as_u64());
    for released in [true, false] {
        assert_eq!(proxy.post(&role("release"), session(&third)).ok("no")["released"], released);
    }
}

fn a_watch_answers_when_the_holder_changes(proxy: &Sidecar) {
    let watch = |query: &str| proxy.get(&format!("tenants/default/roles/lead/watch?{query}")).ok("quorum");
    eventually("nobody leads", LIMIT, || check(watch("")["fencingToken"] == 0, String::new));
    assert_eq!(watch("fencingToken=0&waitMs=300")["changed"], false);
    std::thread::scope(|scope| {
        let watched = scope.spawn(|| watch("fencingToken=0"));
        let tenure = proxy.post("tenants/default/roles/lead/acquire", json!({ "candidate": "b", "waitMs": 30_000 }));
        let token = tenure.ok("quorum")["fencingToken"].take();
        let held = json!({ "state": "held", "leader": "b", "fencingToken": token, "changed": true, "leaseMs": 3000 });
        assert_eq!(watched.join().unwrap(), held);
    });
}

fn it_describes_and_measures_its_routes(proxy: &Sidecar) {
    let document: Value = serde_json::from_str(&proxy.get("/openapi.json").body).unwrap();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 30, "{document}");
    for (path, item) in paths {
        for method in item.as_object().unwrap().keys() {
            let reply = proxy.call(&method.to_uppercase(), &path.replace(['{', '}'], ""), "");
            assert!(reply.status != 405 && !reply.body.contains("no route"), "{method} {path}: {reply:?}");
        }
    }
    let series = r#"tercet_proxy_requests_total{route="/v1/tenants/{tenant}/roles/{name}/watch",status="200"}"#;
    assert!(proxy.get("/metrics").body.contains(series));
}

fn only_callers_with_the_token_and_no_page_get_through(cluster: &Cluster, on_socket: &Sidecar) {
    let proxy = Sidecar::start(&cluster.cli(), &["--listen", "127.0.0.1:0"]);
    let token = std::fs::read_to_string(proxy.listens["tokenFile"].as_str().unwrap()).unwrap();
    let (host, bearer) = (format!("host: {}\r\n", proxy.address()), format!("authorization: Bearer {token}\r\n"));
    let event = json!({ "id": "from-a-page" }).to_string();
    for (headers, code) in [
        (host.clone(), "unauthenticated"),
        (format!("{host}authorization: Bearer wrong\r\n"), "unauthenticated"),
        (format!("host: page.example\r\n{bearer}"), "forbidden"),
        (format!("{host}{bearer}origin: https://page.example\r\n"), "forbidden"),
        (format!("{host}{bearer}sec-fetch-site: cross-site\r\n"), "forbidden"),
    ] {
        for (method, body) in [("GET", ""), ("OPTIONS", ""), ("POST", &event)] {
            let reply = proxy.send(method, EVENTS, &headers, body);
            reply.refused(code, "");
            assert!(!reply.head.contains("access-control"), "{reply:?}");
        }
    }
    on_socket.send("POST", EVENTS, "host: proxy\r\norigin: null\r\n", &event).refused("forbidden", "browsers");
    assert_eq!(proxy.send("POST", EVENTS, &format!("{host}{bearer}"), &event).ok("certificate")["new"], true);
    assert_eq!(["/livez", "/metrics"].map(|path| proxy.send("GET", path, &host, "").status), [200, 401]);
    on_socket.get("tenants").refused("not_found", "no route");
    cluster.cli().run(&["proxy", "--listen", "192.0.2.1:0"]).expect(2);
}

fn a_viewer_of_another_tenant_gains_nothing(cluster: &Cluster) {
    let (cli, token) = (cluster.cli(), "a-token-of-the-viewer-0123456789");
    let hash = tercet_core::wire::sha256(token.as_bytes());
    let file = cluster.scratch().join("viewer.toml");
    let account = format!("[[account]]\nname = 'vic'\nrights.open = 'viewer'\ntokens.t.hash = '{hash}'\n");
    std::fs::write(
        &file,
        format!("[[tenant]]\nname = 'open'\nunsigned = true\n[[role]]\nname = 'open/lead'\nlease = '1s'\n{account}"),
    )
    .unwrap();
    cli.run(&["apply", "-f", file.to_str().unwrap()]).ok();
    let key = cluster.data_dir().join("accounts/vic.key");
    let options = ["--account-key", key.to_str().unwrap()];
    let proxy = Sidecar::on(&context_with(cluster, "token_file", token), &cluster.scratch().join("vic.sock"), &options);
    proxy.get("tenants/open/events").ok("no");
    assert_eq!(proxy.get("dashboard").ok("no")["services"]["total"], 0, "the services are another tenant's");
    for refused in [
        proxy.get(&format!("{EVENTS}/five")),
        proxy.post("tenants/open/events", json!({ "id": "x" })),
        proxy.post("queues/default/jobs/messages:receive", ""),
        proxy.post("queues/default/jobs/messages:redrive", ""),
        proxy.post("queues/default/jobs/messages:purge", json!({ "confirm": true })),
        proxy.call("PUT", "objects/role/open/r", json!({})),
        proxy.post("tenants/default/roles/lead/acquire", json!({ "candidate": "vic" })),
        proxy.post("tenants/default/roles/lead/sessions/vic/acquire", ""),
    ] {
        refused.refused("forbidden", "");
    }
    eventually("a viewer learns why it never gets a free role", LIMIT, || {
        let reply = proxy.post("tenants/open/roles/lead/acquire", json!({ "candidate": "vic", "waitMs": 1000 }));
        check(reply.status == 403 && reply.body.contains("operator right"), || reply.body.clone())
    });
}

/// The clouds answer FINAL, as one that lies would, but the proxy trusts other keys.
fn an_answer_that_the_trusted_keys_do_not_prove_is_no_success(cluster: &Cluster) {
    let cli = context_with(cluster, "trust", include_str!("../../../docs/vectors/trust.json"));
    let proxy = Sidecar::on(&cli, &cluster.scratch().join("wary.sock"), &[]);
    let event = json!({ "id": "unproven" });
    proxy.post("tenants/open/events?wait=none", &event).ok("no");
    eventually("the event is FINAL", LIMIT, || {
        let reply = proxy.get("tenants/open/events/unproven?verify=false");
        check(reply.body.contains("SEALED"), || reply.body.clone())
    });
    proxy.post("tenants/open/events?timeoutMs=1000", &event).refused("outcome_unknown", "certificate");
    proxy.get("tenants/open/events/unproven").refused("bad_signature", "certificate");
}

fn a_lying_cloud_gets_nothing_past_the_proxy(cluster: &Cluster) {
    let Some(liar) = StandIn::start(cluster, "aws-1") else { return };
    // It drops events and calls them FINAL, and changes objects and messages.
    liar.tell("events-dropped");
    let proxy = Sidecar::on(&liar.cli, &cluster.scratch().join("deceived.sock"), &["--cloud", "aws"]);

    let path = "objects/queue/default/jobs";
    assert_eq!(proxy.get(&format!("{path}?verify=false")).ok("no")["spec"]["maxDeliveries"], 1, "it does lie");
    assert_eq!(proxy.get(path).ok("quorum")["spec"]["maxDeliveries"], 20);
    assert!(proxy.get(&format!("{path}?verify=false")).head.contains("tercet-answered-by: aws\r"));
    let listed = proxy.get("objects?kind=queue").ok("quorum");
    let jobs = listed["objects"].as_array().unwrap().iter().find(|it| it["name"] == "default/jobs").unwrap();
    assert_eq!(jobs["spec"]["maxDeliveries"], 20);
    let changed = proxy.call("PUT", path, json!({ "lease": "40s" })).ok("quorum");
    assert_eq!(changed["changes"][0]["after"]["maxDeliveries"], 20, "the user does not sign its field");

    proxy.post("queues/default/pay/messages", json!({ "id": "m-2", "payload": "pay 5" })).ok("certificate");
    let received = proxy.post("queues/default/pay/messages:receive", json!({ "waitMs": 20_000 })).ok("certificate");
    assert_eq!(received["withheld"]["m-2"]["code"], "bad_signature");
    assert_eq!(received["messages"][0]["payload"], "pay 5", "another cloud delivers it");

    assert_ne!(proxy.post(EVENTS, json!({ "id": "dropped" })).ok("certificate")["originCloud"], "aws");
    cluster.wait_level("gcp", "dropped", "SEALED", LIMIT);
}

#[test]
fn usage_counts_once_whether_the_proxy_or_a_file_brings_it_first() {
    let mut cluster = Cluster::small();
    let (cli, scratch) = (cluster.cli(), cluster.scratch());
    let with_file = |command: &[&str], name: &str, text: &str| {
        std::fs::write(scratch.join(name), text).unwrap();
        cli.json(&[command, &[scratch.join(name).to_str().unwrap()]].concat())
    };
    with_file(
        &["apply", "-f"],
        "meter.toml",
        "meter = [{ name = 'm', tenant = 'default', type = 'u', quantity = 'n' }]",
    );
    let proxy = Sidecar::on(&cli, &scratch.join("proxy.sock"), &[]);
    let live = |id: &str, time: &str| {
        let time = format!("2024-03-03T{time}Z");
        proxy.post(
            "tenants/default/usage",
            json!({ "id": id, "type": "u", "subject": "A", "time": time, "data": { "n": 1 } }),
        )
    };
    live("1", "09:00:00.250").ok("certificate");
    let rows =
        "id,customer,time,n\n1,a,2024-03-03T09:00:00.250Z,1\n2,a,2024-03-03T09:01:00Z,1\n3,a,2024-03-03T09:02:00Z,1\n";
    let imported = with_file(&["usage", "import"], "gap.csv", rows);
    assert_eq!([&imported["existing"], &imported["new"]], [1, 2]);
    live("2", "09:01:00.500").refused("id_reuse", "it was imported");
    // The file's IDs may only number its rows.
    live("3", "10:00:00").ok("certificate");
    assert_eq!(live("1", "09:00:00.250").ok("certificate")["new"], false);

    let listed = cli.json(&["event", "list", "--all"]);
    let row = listed["events"].as_array().unwrap().iter().find(|event| event["id"] == "2").unwrap();
    for id in ["2", "3"] {
        cli.run(&["event", "erase", id, "--source", row["source"].as_str().unwrap()]).ok();
    }
    live("2", "09:01:00.500").refused("id_reuse", "was erased");
    let again = with_file(&["usage", "import"], "gap.csv", rows.split_once("3,a").unwrap().0);
    assert_eq!([&again["existing"], &again["new"], &again["failed"]], [2, 0, 0]);
    assert_eq!(live("3", "10:00:00").ok("certificate")["new"], false);

    // One cloud cannot tell whether a file has brought late usage. Current usage needs no such answer.
    ["azure", "gcp"].into_iter().for_each(|cloud| cluster.kill_cloud(cloud));
    let unconfirmed = |id: &str, time: &str| {
        let usage = json!({ "id": id, "type": "u", "subject": "A", "time": time, "data": { "n": 1 } });
        proxy.post("tenants/default/usage?wait=none", usage)
    };
    let late = unconfirmed("2", "2024-03-03T09:01:00Z");
    late.refused("no_leader", "late usage cannot be compared");
    assert!(late.head.contains("retry-after"), "{late:?}");
    assert_eq!(unconfirmed("4", &tercet::clock::now().to_rfc3339()).ok("no")["new"], true);
}
