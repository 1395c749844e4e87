//! Kubernetes' Lease API of the proxy, with plain requests and with stock clients.

use base64::prelude::{BASE64_STANDARD, Engine};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tercet_needs::Need;
use tercet_tests::process::{Process, signal};
use tercet_tests::wait::check;
use tercet_tests::{Api, Cli, Cluster, Reply, eventually, programs, slots};

const LIMIT: Duration = Duration::from_secs(60);
const LEASES: &str = "apis/coordination.k8s.io/v1/namespaces/default/leases";
const NAME: &str = "80807133.example.com";
const ROLE: &str = "80807133-example-com";
/// Longer than a candidate's name may be.
const POD: &str = "shop-controller-manager-7d9c5b6f48-x2x7q_0b1e7a52-6c1d-4f0e-9a57-3d2f8c41b6aa";

/// A client that has only the proxy's kubeconfig.
pub struct Kubeconfig {
    api: Api,
    server: String,
}

impl Kubeconfig {
    pub fn read(path: &Path) -> Self {
        let bytes = eventually("a kubeconfig", LIMIT, || std::fs::read(path).map_err(|error| error.to_string()));
        let config: Value = serde_json::from_slice(&bytes).unwrap();
        let text = |pointer| config.pointer(pointer).and_then(Value::as_str).unwrap();
        let authority = BASE64_STANDARD.decode(text("/clusters/0/cluster/certificate-authority-data")).unwrap();
        Self {
            api: Api::trusting(&authority, text("/users/0/user/token")),
            server: text("/clusters/0/cluster/server").into(),
        }
    }

    /// Repeats the request while the proxy or the clouds are unavailable, as an elector does.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Reply {
        eventually("the proxy answers", LIMIT, || {
            let reply = self.api.request(method, &format!("{}/{path}", self.server)).json(body).try_send()?;
            check(reply.status != 503, || reply.text()).map(|()| reply)
        })
    }

    fn get(&self) -> Reply {
        self.call("GET", &format!("{LEASES}/{NAME}"), &Value::Null)
    }

    fn put(&self, lease: &Value) -> Reply {
        self.call("PUT", &format!("{LEASES}/{NAME}"), lease)
    }

    fn win(&self, method: &str, lease: &Value) -> Value {
        eventually("the candidate is elected", LIMIT, || {
            let reply = if method == "POST" { self.call(method, LEASES, lease) } else { self.put(lease) };
            check(reply.status != 409, || reply.text()).map(|()| reply.ok())
        })
    }
}

/// Starts a proxy with the access file of a new account, or again with that of an earlier one.
fn sidecar(cluster: &Cluster, account: &str, rights: &[&str], port: u16) -> (Process, Kubeconfig) {
    let folder = cluster.scratch().join(account);
    let access = folder.with_extension("toml");
    if !access.exists() {
        let create = ["account", "create", account, "--context-out", access.to_str().unwrap()];
        cluster.cli().run(&[&create, rights].concat()).ok();
    }
    let mut command = Command::new(programs::tercet());
    command.env("TERCET_CONTEXT", access).env("TERCET_STATE_DIR", &folder);
    command.args(["proxy", "--kubernetes-listen", &port.to_string()]);
    (Process::start(command), Kubeconfig::read(&folder.join("proxy.kubeconfig")))
}

fn lease(holder: &str, seconds: i32) -> Value {
    json!({ "metadata": { "name": NAME }, "spec": { "holderIdentity": holder, "leaseDurationSeconds": seconds } })
}

fn release(lease: &Value) -> Value {
    json!({ "metadata": lease["metadata"], "spec": { "holderIdentity": "", "leaseDurationSeconds": 1 } })
}

#[track_caller]
fn refused(reply: Reply, reason: &str, says: &str) {
    let status = reply.json();
    assert!(status["kind"] == "Status" && status["code"] == reply.status && status["reason"] == reason, "{status}");
    assert!(status["message"].as_str().unwrap().contains(says), "{status}");
}

#[test]
fn a_lease_has_one_holder_for_as_long_as_it_asked() {
    let mut cluster = Cluster::small();
    let (cli, port, operator) = (cluster.cli(), slots::port(), ["--role", &format!("default/{ROLE}")]);
    let (_proxy, second) = sidecar(&cluster, "second", &["--right", "default=operator"], 0);
    refused(second.get(), "NotFound", &format!("tercet role create {ROLE} --tenant default"));
    refused(second.call("POST", LEASES, &lease(POD, 10)), "NotFound", "tercet role create");
    cli.run(&["role", "create", ROLE, "--lease", "10s"]).ok();
    let (proxy, first) = sidecar(&cluster, "first", &operator, port);
    assert_eq!(first.get().ok()["spec"], json!({ "leaseTransitions": 0 }));
    bad_requests_are_refused(&first);
    another_kubeconfig_is_not_replaced(&cli, &cluster.scratch());
    only_an_operator_campaigns(&cluster);

    let created = first.win("POST", &lease(POD, 10));
    refused(first.call("POST", LEASES, &lease(POD, 10)), "AlreadyExists", "");
    let renew = || first.put(&lease(POD, 10)).ok();
    for (proxy, rival) in [(&first, "rival"), (&second, "rival"), (&second, POD)] {
        renew();
        refused(proxy.put(&lease(rival, 10)), "Conflict", "");
    }
    eventually("the other proxy has the whole identity", LIMIT, || {
        let (own, other) = (renew(), second.get().ok());
        let is_same =
            other["spec"]["holderIdentity"] == POD && other["spec"]["acquireTime"] == own["spec"]["acquireTime"];
        check(is_same, || other.to_string())
    });
    assert!(cli.run(&["role", "show", ROLE]).ok().text().contains("shop-controller-manager-7d9c5b6f48-x2x7q_"));
    refused(second.put(&release(&renew())), "Conflict", "holds role");
    refused(first.put(&release(&created)), "Conflict", "resourceVersion");

    // The client keeps its kubeconfig and its tenure through a restart of the proxy and the loss of a cloud.
    let token = second.get().ok()["metadata"]["resourceVersion"].clone();
    renew();
    drop(proxy);
    let _proxy = sidecar(&cluster, "first", &operator, port);
    renew();
    cluster.kill_cloud("aws");
    assert_eq!(second.get().ok()["metadata"]["resourceVersion"], token);
    let last = release(&renew());
    for _ in 0..2 {
        let mut spec = first.win("PUT", &last)["spec"].take();
        spec.as_object_mut().unwrap().retain(|name, value| name != "leaseTransitions" || *value != 0);
        assert_eq!(spec, json!({}));
    }

    let asked_at = Instant::now();
    second.win("PUT", &lease("rival", 1));
    first.win("PUT", &lease(POD, 10));
    assert!(asked_at.elapsed() >= Duration::from_secs(3), "the rival's claim has 2 s more than it asked for");

    // The earlier grant still has time left, but does not cover a new request.
    cluster.kill_cloud("gcp");
    let renewal = first.api.request("PUT", &format!("{}/{LEASES}/{NAME}", first.server)).json(&lease(POD, 10));
    refused(renewal.send(), "ServiceUnavailable", "too few clouds");
}

#[test]
fn changes_of_holder_are_counted_and_a_cut_off_leader_releases_at_once() {
    let cluster = Cluster::small();
    cluster.cli().run(&["role", "create", ROLE, "--lease", "8s"]).ok();
    let operator = ["--role", &format!("default/{ROLE}")];
    let [(_first, first), (_second, second)] = ["first", "second"].map(|name| sidecar(&cluster, name, &operator, 0));
    let mut held = Value::Null;
    for (proxy, other, holder, count) in
        [(&first, &second, "a", 0), (&second, &first, "b", 1), (&first, &second, "a", 2)]
    {
        if !held.is_null() {
            other.put(&release(&held)).ok();
        }
        held = eventually("both proxies give the count", LIMIT, || {
            let (own, seen) = (proxy.win("PUT", &lease(holder, 6)), other.get().ok());
            let counts = [&own, &seen].map(|it| it["spec"]["leaseTransitions"].as_i64());
            assert!(counts[0].is_none_or(|it| it == count), "{own}");
            check(counts == [Some(count); 2], || format!("{own} {seen}")).map(|()| own)
        });
    }

    let paused = ["aws-1", "azure-1", "gcp-1"].map(|node| cluster.pause(node));
    let asked_at = Instant::now();
    let released = first.put(&release(&held)).ok();
    let waited = asked_at.elapsed();
    paused.into_iter().for_each(|pid| signal(pid, Signal::SIGCONT));
    assert!(waited < Duration::from_secs(1), "{waited:?}");
    assert_eq!(released["spec"], json!({ "leaseTransitions": 2 }));
    second.win("PUT", &lease("b", 6));
}

#[test]
fn a_sidecar_logs_json_and_its_health_port_has_the_metrics_of_leases() {
    let cluster = Cluster::small();
    let (cli, kubeconfig) = (cluster.cli(), cluster.scratch().join("kubeconfig"));
    let health = format!("127.0.0.1:{}", slots::port());
    let arguments = ["proxy", "--log-format=json", "--kubernetes-listen=0", "--health-listen", &health];
    let proxy = cli.start(&[&arguments[..], &["--kubeconfig-out", kubeconfig.to_str().unwrap()]].concat());
    assert_eq!(Kubeconfig::read(&kubeconfig).get().status, 404);
    let metrics = cluster.api().get(&format!("http://{health}/metrics")).without_token().send().text();
    assert!(metrics.contains(r#"/leases/{name}",status="404"} 1"#), "{metrics}");
    let entries = |log: &str| Vec::from_iter(log.lines().map(|line| serde_json::from_str::<Value>(line).expect(line)));
    let said = eventually("it has logged its listeners", LIMIT, || {
        let log = proxy.output();
        check(log.contains("/livez"), || log.clone()).map(|()| entries(&log))
    });
    assert!(said[0]["level"] == "INFO" && said[0]["message"].as_str().unwrap().starts_with("listening on"), "{said:?}");
    // The socket is taken.
    assert_eq!(entries(&cli.run(&arguments).stderr)[0]["level"], "ERROR");
}

fn bad_requests_are_refused(client: &Kubeconfig) {
    refused(client.put(&lease(POD, 15)), "Invalid", "is too short: its lease is 10000 ms");
    refused(client.put(&lease(POD, 0)), "Invalid", "leaseDurationSeconds");
    refused(client.put(&lease("two words", 10)), "Invalid", "holderIdentity");
    for (method, path, reason) in [
        ("PUT", format!("{LEASES}/other"), "BadRequest"),
        ("PUT", format!("{LEASES}/{NAME}?dryRun=All"), "BadRequest"),
        ("DELETE", format!("{LEASES}/{NAME}"), "MethodNotAllowed"),
        ("GET", "api/v1/pods".into(), "NotFound"),
        ("GET", "v1/objects".into(), "NotFound"),
    ] {
        refused(client.call(method, &path, &lease(POD, 10)), reason, "");
    }
    let get = || client.api.get(&format!("{}/{LEASES}/{NAME}", client.server));
    refused(get().without_token().send(), "Unauthorized", "kubeconfig");
    refused(get().header("origin", "https://shop.example").send(), "Forbidden", "browsers");
}

fn another_kubeconfig_is_not_replaced(cli: &Cli, folder: &Path) {
    let path = folder.join("config");
    std::fs::write(&path, "kind: Config").unwrap();
    let mut proxy = cli.start(&["proxy", "--kubernetes-listen", "0", "--kubeconfig-out", path.to_str().unwrap()]);
    assert!(!proxy.wait(LIMIT).success());
    assert_eq!(std::fs::read_to_string(path).unwrap(), "kind: Config");
}

fn only_an_operator_campaigns(cluster: &Cluster) {
    cluster.cli().run(&["tenant", "create", "other"]).ok();
    let (_proxy, stranger) = sidecar(cluster, "stranger", &["--right", "other=operator"], 0);
    refused(stranger.get(), "Forbidden", "");
    refused(stranger.put(&lease("stranger", 10)), "Forbidden", "");
    let (_proxy, viewer) = sidecar(cluster, "viewer", &["--right", "default=viewer"], 0);
    viewer.get().ok();
    let reply = eventually("the new role takes claims", LIMIT, || {
        let reply = viewer.put(&lease("viewer", 10));
        check(reply.status != 409, || reply.text()).map(|()| reply)
    });
    refused(reply, "Forbidden", "");
}

#[test]
fn stock_clients_never_lead_together() {
    run_script("elections.py", "kube-controller-manager", &["ip"]);
}

#[test]
fn the_helm_guide_loses_no_event_and_has_one_leader_on_a_real_kubelet() {
    run_script("guide.py", "coredns", &["/usr/lib/cni/ptp", "containerd", "dockerd", "ip", "iptables", "openssl"]);
}

/// Runs a script of tests/kubernetes, which needs `tool` from its `setup`, and these programs of the system.
fn run_script(name: &str, tool: &str, needed: &[&str]) {
    let tools = programs::folder().with_file_name("kubernetes").join("bin");
    if Need::Kubernetes.lacks(tools.join(tool).to_str().unwrap())
        || needed.iter().any(|program| Need::LabPrograms.lacks(program))
        || super::patroni::lacks_namespaces()
    {
        return;
    }
    let _slot = slots::lab();
    let script = format!("{}/kubernetes/{name}", env!("CARGO_MANIFEST_DIR"));
    let status =
        Command::new(tools.join("python3")).args(["-B", &script, "--programs"]).arg(programs::folder()).status();
    assert!(status.unwrap().success(), "{script} failed; its output is above");
}
