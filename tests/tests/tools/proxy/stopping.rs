//! The proxy as a sidecar: its graceful stop, its probe, a shared socket, and dead letters.

use super::*;
use nix::sys::signal::Signal;
use std::os::unix::fs::MetadataExt;
use tercet_tests::process::signal;

fn terminate(proxy: &Sidecar) {
    signal(proxy.process.pid(), Signal::SIGTERM);
    let output = || proxy.process.output();
    eventually("it waits for the work", LIMIT, || check(output().contains("stopping"), output));
}

#[test]
fn a_stopping_proxy_lets_work_finish_and_keeps_its_promises() {
    let cluster = Cluster::small();
    let start = |name: &str, options: &[&str]| Sidecar::on(&cluster.cli(), &cluster.scratch().join(name), options);
    let gid = if nix::unistd::getuid().is_root() { 65534 } else { nix::unistd::getgid().as_raw() };
    let other = start("shared", &["--socket-group", &gid.to_string(), "--health-listen", "127.0.0.1:0"]);
    let socket = std::fs::metadata(cluster.scratch().join("shared")).unwrap();
    assert_eq!((socket.gid(), socket.mode() & 0o777), (gid, 0o660));
    std::thread::scope(|scope| {
        scope.spawn(|| a_role_is_released_after_the_grace_period(start("long", &["--grace", "8s"]), &other));
        scope.spawn(|| an_earlier_promise_outlasts_the_grace_period(start("short", &["--grace", "0s"]), &other));
        jobs_are_acknowledged(start("worker", &["--grace", "10m"]), &other);
        dead_letters_have_reasons(&cluster.cli(), &other);
        other.call("PUT", "objects/role/default/new", json!({ "lease": "10m" })).ok("quorum");
        let new = other.post("tenants/default/roles/new/acquire", json!({ "candidate": "a", "waitMs": 1000 }));
        new.refused("lease_held", "waits one lease, which is 600s");
        assert!(!new.body.contains("candidate"), "{new:?}");
    });
    let url = other.listens["livez"].as_str().unwrap().trim_end_matches("/livez");
    let probe = Sidecar { listens: json!({ "url": url }), process: other.process };
    assert_eq!(["/livez", "/metrics", "queues"].map(|path| probe.get(path).status), [200, 200, 404]);
    let metrics = probe.get("/metrics").body;
    assert!(metrics.contains("/roles/{name}/acquire") && !metrics.contains("default"), "{metrics}");
}

fn jobs_are_acknowledged(mut proxy: Sidecar, other: &Sidecar) {
    let path = |queue: &str, end: &str| format!("queues/default/{queue}/messages{end}");
    // The same id in two queues is two jobs.
    let jobs = ["a", "b"].map(|queue| {
        let spec = json!({ "home": "aws", "lease": "10m" });
        proxy.call("PUT", &format!("objects/queue/default/{queue}"), spec).ok("quorum");
        proxy.post(&path(queue, ""), json!({ "id": "job", "payload": 1 })).ok("no");
        let received = proxy.post(&path(queue, ":receive"), json!({ "waitMs": 30_000 })).ok("no");
        (queue, json!({ "receipts": [received["messages"][0]["receipt"]] }))
    });
    std::thread::scope(|scope| {
        let poll = scope.spawn(|| proxy.post(&path("a", ":receive"), json!({ "waitMs": 60_000 })));
        proxy.get("queues").ok("no");
        terminate(&proxy);
        eventually("the long poll ends early", LIMIT, || check(poll.is_finished(), String::new));
        let polled = poll.join().unwrap();
        assert!(polled.body == r#"{"messages":[]}"# || polled.body.contains("stopping"), "{polled:?}");
    });
    proxy.post(&path("a", ""), json!({ "id": "result", "payload": 1 })).ok("no");
    proxy.post(&path("a", ":receive"), "").refused("no_leader", r#""stopping":true"#);
    for (queue, receipts) in jobs {
        proxy.post(&path(queue, ":extend"), &receipts).ok("no");
        proxy.post(&path(queue, ":acknowledge"), &receipts).ok("no");
        assert_eq!(other.get(&path(queue, "/job")).ok("no")["stage"], "acknowledged");
    }
    assert!(proxy.process.wait(LIMIT).success());
}

/// Campaigns under a name like client-go's, which has more than 64 bytes.
fn acquire(proxy: &Sidecar, role: &str) -> Reply {
    let candidate = "IP-10-0-1-7.eu-west-1.compute.example_0b1e7a52-6c1d-4f0e-9a57-3d2f8c41b6aa";
    proxy.post(&format!("tenants/default/roles/{role}/acquire"), json!({ "candidate": candidate, "waitMs": 60_000 }))
}

/// Wins a new role. The result renews it, and returns the program's deadline.
fn lead(proxy: &Sidecar, role: &str) -> impl Fn() -> Instant {
    proxy.call("PUT", &format!("objects/role/default/{role}"), json!({ "lease": "6s" })).ok("quorum");
    let session = json!({ "session": acquire(proxy, role).ok("quorum")["session"] });
    move || {
        let asked = Instant::now();
        let tenure = proxy.post(&format!("tenants/default/roles/{role}/renew"), &session).ok("quorum");
        asked + Duration::from_millis(tenure["validForMs"].as_u64().unwrap())
    }
}

fn a_role_is_released_after_the_grace_period(mut proxy: Sidecar, other: &Sidecar) {
    let renew = lead(&proxy, "long");
    terminate(&proxy);
    let stopped = Instant::now();
    acquire(&proxy, "long").refused("no_leader", "stopping");
    let deadline = eventually("it is renewed beyond the lease that it had", LIMIT, move || {
        Some(renew()).filter(|deadline| *deadline > stopped + Duration::from_secs(6)).ok_or_else(String::new)
    });
    acquire(other, "long").ok("quorum");
    assert!(Instant::now() >= deadline && proxy.process.wait(LIMIT).success());
    assert!(proxy.process.output().contains("no longer holds"), "{}", proxy.process.output());
}

fn an_earlier_promise_outlasts_the_grace_period(mut proxy: Sidecar, other: &Sidecar) {
    let deadline = lead(&proxy, "short")();
    assert!(proxy.process.stop().success());
    acquire(other, "short").ok("quorum");
    assert!(Instant::now() >= deadline);
}

fn dead_letters_have_reasons(cli: &Cli, proxy: &Sidecar) {
    let path = |end: &str| format!("queues/default/mail/messages{end}");
    let spec = json!({ "home": "aws", "max_deliveries": 1, "max_wait": "1s" });
    proxy.call("PUT", "objects/queue/default/mail", spec).ok("quorum");
    let messages = json!([{ "id": "fails", "payload": 1 }, { "id": "waits", "payload": 2, "after": ["never"] }]);
    proxy.post(&path(""), messages).ok("no");
    let received = proxy.post(&path(":receive"), json!({ "waitMs": 30_000 })).ok("no");
    proxy.post(&path(":give-back"), json!({ "receipts": [received["messages"][0]["receipt"]] })).ok("no");
    let dead = eventually("both are dead letters", LIMIT, || {
        let dead = proxy.get(&path("?stage=dead")).ok("no")["messages"].take();
        check(dead[1].is_object(), || dead.to_string()).map(|()| dead)
    });
    assert_eq!([&dead[0]["reason"], &dead[1]["reason"]], ["max-deliveries", "max-wait"]);
    assert_eq!(cli.json(&["queue", "dead", "default/mail"])["messages"], dead);
    proxy.post(&path(":purge"), "").refused("invalid_request", "confirm");
    assert_eq!(proxy.post(&path(":redrive"), json!({ "ids": ["waits"] })).ok("no")["count"], 1);
    assert_eq!(proxy.post(&path(":purge"), json!({ "dead": true, "confirm": true })).ok("no")["count"], 1);
    assert_eq!(["/fails", "/waits"].map(|id| proxy.get(&path(id)).ok("no")["stage"].take()), ["purged", "ready"]);
}
