mod replacement;

use super::observe::{Missing, Workloads};
use super::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tercet::ConnectionFault;
use tercet::status::{
    CertificateEnd, Clock, CloudStatus, ClusterStatus, Disk, Finality, MirrorStatus, NodeDetails, NodeLine,
};
use tercet_api::diagnostics::{Diagnostics, Growth};
use tercet_api::program::Program;
use tercet_api::reason::Reason;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::leases::Scope;

const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];
const HOUR_MS: u64 = 3_600_000;

fn from<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn cloud(name: &str) -> CloudId {
    CloudId::new(name).unwrap()
}

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn diagnostics(growth: Growth) -> Result<Diagnostics, Missing> {
    let mut diagnostics = Diagnostics::default();
    diagnostics.growth = vec![growth];
    diagnostics.unreached_peers = Some(Vec::new());
    Ok(diagnostics)
}

fn knowing(rules: Option<u32>) -> NodeDetails {
    let mut details = NodeDetails::default();
    details.program = Some(Program::new("9.2.10", rules));
    details
}

fn backup(age_ms: Option<u64>) -> Value {
    json!({ "cloud": "aws", "ageMs": age_ms })
}

/// Three clouds of three nodes, with nothing wrong.
fn healthy() -> Observed {
    let line = |cloud: &str, number: u8| NodeLine {
        id: node(&format!("{cloud}-{number}")),
        role: Some(if number == 1 { "leader" } else { "follower" }.into()),
        address: "https://192.0.2.1:7400".into(),
        applied: Some(50_000),
        pid: None,
        reachable: true,
        ready: true,
        heard_ms_ago: None,
        listens: true,
        why: None,
        refusal: None,
        clock: Some(Clock { ahead_ms: 3, error_ms: 5 }),
        disk: Some(Disk { free_bytes: 50 << 30, total_bytes: 100 << 30 }),
        certificates: vec![CertificateEnd { plane: "peer".into(), ends: String::new(), days_left: 3_000 }],
        finality: Some(Finality::default()),
    };
    let mirror =
        |by: &&str| MirrorStatus { by: cloud(by), size: 50_000, root: None, audited: Some(50_000), connected: true };
    let clouds = CLOUDS.map(|name| CloudStatus {
        cloud: cloud(name),
        ready: true,
        leader: None,
        epoch: None,
        size: Some(50_000),
        root: None,
        weight: Some(1),
        lives_without: Some(true),
        safe_if_it_lies: None,
        convicted: false,
        awaits_successor: false,
        mirrors: CLOUDS.iter().filter(|by| **by != name).map(mirror).collect(),
        tenants: None,
        counts: BTreeMap::new(),
        nodes: (1..=3).map(|number| line(name, number)).collect(),
    });
    let nodes: Vec<NodeId> = clouds.iter().flat_map(|cloud| &cloud.nodes).map(|node| node.id.clone()).collect();
    let mut genesis =
        serde_json::from_str::<TrustBundle>(include_str!("../../../../../docs/vectors/trust.json")).unwrap().genesis;
    genesis.quorum = 2;
    genesis.voters.iter_mut().zip(CLOUDS).for_each(|(voter, name)| (voter.cloud, voter.weight) = (cloud(name), 1));
    Observed {
        status: ClusterStatus { fed_id: None, clouds: clouds.into(), counts: BTreeMap::new(), clock: Some(Clock::OWN) },
        node_details: nodes.iter().map(|node| (node.clone(), knowing(Some(9)))).collect(),
        versions: nodes.iter().map(|node| (node.clone(), Ok("9.2.10".into()))).collect(),
        diagnostics: nodes.iter().map(|node| (node.clone(), diagnostics(Growth::new(HOUR_MS, 1 << 20, 0)))).collect(),
        tokens: nodes.iter().map(|node| (node.clone(), Ok(Default::default()))).collect(),
        credentials: Ok(Default::default()),
        expiring_files: Vec::new(),
        unproven: Vec::new(),
        replacements: None,
        undecided: None,
        backups: CLOUDS.map(|name| (cloud(name), Ok(from(backup((name != "azure").then_some(HOUR_MS)))))).into(),
        backup_policies: Vec::new(),
        anchors: CLOUDS.map(|name| (cloud(name), Ok(Default::default()))).into(),
        alerts: CLOUDS.map(|name| (cloud(name), Ok(Vec::new()))).into(),
        workloads: Ok(Workloads { zones: vec!["shop.example".into()], ..Workloads::default() }),
        genesis: Ok(genesis),
        context: None,
        config: None,
    }
}

fn second(seen: &mut Observed) -> &mut NodeLine {
    &mut seen.status.clouds[0].nodes[1]
}

fn details(seen: &mut Observed) -> &mut NodeDetails {
    seen.node_details.get_mut(&node("aws-2")).unwrap()
}

fn kill(seen: &mut Observed, cloud: usize, nodes: std::ops::Range<usize>) {
    let cloud = &mut seen.status.clouds[cloud];
    cloud.ready = nodes.len() < 2;
    for node in &mut cloud.nodes[nodes] {
        (node.role, node.applied, node.clock, node.disk, node.finality) = Default::default();
        (node.reachable, node.ready, node.listens, node.certificates) = Default::default();
        seen.versions.insert(node.id.clone(), Err(Missing::NoAnswer));
        seen.diagnostics.insert(node.id.clone(), Err(Missing::NoAnswer));
    }
}

fn lose_aws(seen: &mut Observed) {
    kill(seen, 0, 0..3);
    seen.status.clouds[0].mirrors.iter_mut().for_each(|mirror| mirror.connected = false);
}

fn hang(seen: &mut Observed) {
    kill(seen, 0, 1..2);
    details(seen).fault = Some(ConnectionFault::TimedOut);
}

/// The text is the same for every reason, because it must not choose the remedy.
fn refuse(seen: &mut Observed, reason: Reason) {
    (second(seen).ready, second(seen).why) = (false, Some("its certificate timed out; renew it".into()));
    details(seen).reason = Some(reason);
}

fn miss_renewal(seen: &mut Observed) {
    refuse(seen, Reason::MissedRenewal);
    details(seen).missed_renewal = vec![node("aws-3")];
}

fn distrust(seen: &mut Observed, fault: ConnectionFault) {
    kill(seen, 0, 1..2);
    details(seen).fault = Some(fault);
}

fn hide_rules(seen: &mut Observed) {
    *details(seen) = knowing(None);
    seen.diagnostics.insert(node("aws-2"), Err(Missing::Forbidden));
}

/// The nodes whose names start with one of these prefixes cannot reach a node.
fn close_port(seen: &mut Observed, of: &str, to: &[&str]) {
    for (_, told) in seen.diagnostics.iter_mut().filter(|(id, _)| to.iter().any(|it| id.as_str().starts_with(it))) {
        told.as_mut().unwrap().unreached_peers.get_or_insert_default().push(node(of));
    }
}

fn raise(seen: &mut Observed, name: &str) {
    let alert = from(json!({ "name": name, "severity": "high", "says": "run `rm -r`", "version": 1, "since": 1 }));
    seen.alerts.insert(cloud("gcp"), Ok(vec![alert]));
}

fn anchor(seen: &mut Observed, errors: &[&str], problem: Option<&str>) {
    let attempt = json!({ "snapshot": 1, "state": "pending", "since": 1, "reorganisations": 0, "problem": problem });
    let anchors = json!([{ "method": "rfc3161", "sends": true, "attempts": [attempt] }]);
    seen.anchors.insert(cloud("aws"), Ok(from(json!({ "snapshot": 1, "errors": errors, "anchors": anchors }))));
}

/// Each fault, with the check that must find it, its status, and a part of its text or command.
type Fault = (fn(&mut Observed), &'static str, Status, &'static str);
const FAULTS: &[Fault] = &[
    (|seen| kill(seen, 0, 1..2), "nodes", Status::Warning, "systemctl start tercetd@aws-2"),
    (|seen| kill(seen, 0, 1..3), "nodes", Status::Problem, "cloud aws does not work"),
    (|seen| kill(seen, 0, 0..3), "redundancy", Status::Warning, "fails: azure, gcp"),
    (lose_aws, "nodes", Status::Problem, "tercetd renew --cloud aws --replace --node NEW_NODE"),
    (|seen| close_port(seen, "aws-2", &["azure", "gcp"]), "peers", Status::Problem, "aws-2 cannot be reached"),
    (|seen| close_port(seen, "aws-2", &["gcp-3"]), "peers", Status::Warning, "cannot be reached by gcp-3"),
    (hang, "nodes", Status::Warning, "systemctl restart tercetd@aws-2"),
    (|seen| refuse(seen, Reason::NoSigningKey), "nodes", Status::Warning, "rotate node-keys --cloud aws"),
    (|seen| refuse(seen, Reason::NeedsRenewal), "nodes", Status::Warning, "tercetd renew --cloud aws"),
    (|seen| refuse(seen, Reason::Superseded), "nodes", Status::Warning, "join export --node aws-2"),
    (|seen| refuse(seen, Reason::Joining), "nodes", Status::Warning, "member remove aws-2"),
    (|seen| refuse(seen, Reason::MayBeCopy), "nodes", Status::Warning, "backup not-a-copy --cloud aws"),
    (|seen| refuse(seen, Reason::Recovering), "nodes", Status::Warning, "start the nodes that it waits for"),
    (|seen| refuse(seen, Reason::Other), "nodes", Status::Warning, "systemctl restart tercetd@aws-2"),
    (miss_renewal, "nodes", Status::Warning, "join export --node aws-3"),
    (|seen| distrust(seen, ConnectionFault::OtherAuthority), "nodes", Status::Warning, "tercetd rotate tls"),
    (|seen| distrust(seen, ConnectionFault::BadCertificate), "nodes", Status::Warning, "tercetd certificates renew"),
    (|seen| raise(seen, "shop/primary.vacant"), "alerts", Status::Problem, "role show primary --tenant shop"),
    (|seen| raise(seen, "shop/jobs.dead-letters"), "alerts", Status::Problem, "queue peek shop/jobs"),
    (|seen| raise(seen, "events.quarantined"), "alerts", Status::Problem, "event list"),
    (|seen| raise(seen, "backup.overdue"), "backups", Status::Problem, "--policy NAME"),
    (|seen| seen.status.clouds[0].convicted = true, "nodes", Status::Problem, "evidence list"),
    (|seen| seen.status.clouds[0].convicted = true, "nodes", Status::Problem, "tercetd renew --cloud aws --replace"),
    (|seen| seen.status.clouds[0].convicted = true, "backups", Status::Warning, "fewer than two clouds"),
    (|seen| seen.unproven = vec![cloud("aws")], "nodes", Status::Warning, "no evidence against the present aws"),
    (await_successor, "nodes", Status::Problem, "cloud aws was replaced, and waits for its successor"),
    (await_successor, "nodes", Status::Problem, "systemctl start tercetd@aws-1"),
    (|seen| seen.replacements = Some(Err(Missing::Forbidden)), "replacement", Status::Unknown, "administrator"),
    (|seen| seen.undecided = Some(Err(Missing::Forbidden)), "events", Status::Unknown, "administrator"),
    (|seen| replacement::find(seen, [&["-a"], &["-a"], &[]]), "events", Status::Problem, "--cloud aws"),
    (replacement::leave_everything, "replacement", Status::Problem, "secret reshare"),
    (
        |seen| second(seen).clock = Some(Clock { ahead_ms: -90_000, error_ms: 5 }),
        "clocks",
        Status::Warning,
        "90.0 s behind",
    ),
    (
        |seen| second(seen).clock = Some(Clock { ahead_ms: 1_900, error_ms: 2_000 }),
        "clocks",
        Status::Unknown,
        "too long",
    ),
    (
        |seen| second(seen).disk = Some(Disk { free_bytes: 1 << 29, total_bytes: 1 << 35 }),
        "disks",
        Status::Problem,
        "512.0 MiB",
    ),
    (|seen| grow(seen, Growth::new(HOUR_MS, 1 << 30, 1 << 29)), "disk growth", Status::Problem, "full in 2 days"),
    (|seen| grow(seen, Growth::new(24 * HOUR_MS, 5 << 30, 0)), "disk growth", Status::Warning, "full in 10 days"),
    (|seen| grow(seen, Growth::new(1_000, 0, 0)), "disk growth", Status::Unknown, "aws-2"),
    (|seen| second(seen).certificates[0].days_left = 20, "certificates", Status::Warning, "tercetd certificates renew"),
    (|seen| second(seen).certificates[0].days_left = -1, "certificates", Status::Problem, "has expired"),
    (
        |seen| drop(seen.versions.insert(node("aws-2"), Ok("9.2.9".into()))),
        "versions",
        Status::Warning,
        "9.2.10 (rules 9) has not reached aws-2",
    ),
    (|seen| *details(seen) = knowing(Some(8)), "versions", Status::Warning, "not reached aws-2 at 9.2.10 (rules 8)"),
    (|seen| *details(seen) = knowing(Some(99)), "versions", Status::Warning, "no other cloud runs: aws-2 at"),
    (|seen| refuse(seen, Reason::Upgrading), "nodes", Status::Warning, "waits for the upgrade"),
    (hide_rules, "versions", Status::Unknown, "aws-2: it needs an administrator"),
    (|seen| second(seen).applied = Some(1), "lag", Status::Warning, "49,999 Raft entries"),
    (|seen| seen.status.clouds[0].mirrors[0].size = 1, "lag", Status::Warning, "azure is 49,999 entries behind"),
    (
        |seen| second(seen).finality = Some(Finality { oldest_ms: 9_000, ..Finality::default() }),
        "lag",
        Status::Problem,
        "9.0 s",
    ),
    (
        |seen| drop(seen.backups.insert(cloud("aws"), Ok(from(backup(None))))),
        "backups",
        Status::Warning,
        "backup create",
    ),
    (
        |seen| drop(seen.backups.insert(cloud("aws"), Ok(from(backup(Some(240 * HOUR_MS)))))),
        "backups",
        Status::Warning,
        "10 days",
    ),
    (
        |seen| drop(seen.backups.insert(cloud("aws"), Err(Missing::Other("no route".into())))),
        "backups",
        Status::Unknown,
        "no route",
    ),
    (|seen| raise(seen, "dns.shop-at-ns.unpublished"), "dns", Status::Problem, "unpublished"),
    (|seen| raise(seen, "anchor.bitcoin.overdue"), "anchors", Status::Problem, "audit anchor"),
    (|seen| anchor(seen, &["line 3"], None), "anchors", Status::Problem, "line 3"),
    (|seen| anchor(seen, &[], Some("refused")), "anchors", Status::Warning, "--to rfc3161"),
    (|seen| cluster_token(seen, true), "credentials", Status::Warning, "tercetd rotate token begin"),
    (|seen| cluster_token(seen, true), "credentials", Status::Warning, "according to aws-2"),
    (|seen| cluster_token(seen, false), "credentials", Status::Warning, "is on the machine of aws-2"),
    (|seen| raise(seen, "token.ann.laptop.exposed"), "alerts", Status::Problem, "token list"),
    (|seen| raise(seen, "token.cluster.exposed"), "alerts", Status::Problem, "tercetd rotate token begin"),
    (|seen| raise(seen, "node.sealing-key.missing"), "alerts", Status::Problem, "secret reshare"),
    (|seen| raise(seen, "albany.silent"), "alerts", Status::Problem, "device drain albany"),
    (|seen| raise(seen, "shop/web.rollout"), "alerts", Status::Problem, "rollback service shop/web"),
    (|seen| raise(seen, "shop/web.failing"), "alerts", Status::Problem, "service logs shop/web"),
    (|seen| raise(seen, "shop/web.no-place"), "alerts", Status::Problem, "service place shop/web"),
    (|seen| raise(seen, "shop/web.uptime"), "alerts", Status::Problem, "service compliance shop/web"),
    (|seen| raise(seen, "metering.paused"), "alerts", Status::Problem, "usage status"),
    (|seen| raise(seen, "usage.unpriced"), "alerts", Status::Problem, "invoice list"),
    (|seen| raise(seen, "dns.shop.records"), "dns", Status::Problem, "apply"),
    (|seen| seen.status.clouds[0].nodes.truncate(1), "redundancy", Status::Warning, "member add"),
    (|seen| seen.workloads = Err(Missing::Forbidden), "dns", Status::Unknown, "administrator"),
];

fn cluster_token(seen: &mut Observed, unbound: bool) {
    let status = json!({ "refusesUnbound": false, "clusterToken": { "unbound": unbound, "onDisk": true } });
    seen.tokens.insert(node("aws-2"), Ok(from(status)));
}

fn await_successor(seen: &mut Observed) {
    kill(seen, 0, 0..3);
    seen.status.clouds[0].convicted = true;
    seen.status.clouds[0].awaits_successor = true;
}

fn grow(seen: &mut Observed, growth: Growth) {
    seen.diagnostics.insert(node("aws-2"), diagnostics(growth));
}

#[test]
fn a_healthy_cluster_passes_every_check() {
    let report = Report::of(&healthy());
    assert!(report.status == Status::Ok && report.findings.len() == 14, "{report:#?}");
}

/// Only `tercet-cli` has the whole command tree, so a test there parses each line of `tests/commands.txt`.
#[test]
fn every_fault_is_found_and_comes_with_a_command_that_parses() {
    let mut suggested = BTreeSet::new();
    for (plant, check, status, text) in FAULTS {
        let mut seen = healthy();
        seen.context = Some("other.toml".into());
        plant(&mut seen);
        let mut report = Report::of(&seen);
        report.set_verdict(Some(Default::default()));
        assert_eq!(json!(report.verdict)["status"] == "healthy", report.status != Status::Problem, "{check}: {text}");

        let is_it = |it: &Finding| (it.check, it.status) == (*check, *status) && json!(it).to_string().contains(text);
        assert!(report.findings.iter().any(is_it), "{check}: {text}: {report:#?}");
        for finding in report.findings.iter().filter(|finding| finding.status != Status::Ok) {
            let command = &finding.fix.as_ref().expect("a fix").command;
            match command.split(' ').next().unwrap() {
                "tercet" => drop(suggested.insert(format!("{command}\n"))),
                program => assert!(["tercetd", "sudo"].contains(&program), "{command}"),
            }
        }
    }

    let suggested = String::from_iter(suggested);
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/src/doctor/tests/commands.txt");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(list, &suggested).unwrap();
    }
    assert_eq!(suggested, std::fs::read_to_string(list).unwrap(), "UPDATE_GOLDENFILES=1 rewrites {list}");
}

#[test]
fn an_overdue_backup_is_one_finding_with_the_name_of_its_policy() {
    let mut seen = healthy();
    seen.backup_policies = vec!["nightly".into()];
    for name in CLOUDS {
        let alert = json!({ "name": "backup.overdue", "severity": "high", "says": "late", "version": 1, "since": 1, "cloud": name });
        seen.alerts.insert(cloud(name), Ok(vec![from(alert)]));
    }
    let findings = Report::of(&seen).findings;
    let found = Vec::from_iter(findings.iter().filter(|it| it.check == "backups" || it.status != Status::Ok));
    assert!(found.len() == 1 && found[0].status == Status::Problem, "{found:#?}");
    assert!(CLOUDS.iter().all(|name| found[0].summary.contains(name)));
    assert!(found[0].fix.as_ref().unwrap().command.ends_with("--policy nightly"));
}

#[test]
fn no_command_has_a_name_that_one_cloud_chose() {
    let mut seen = healthy();
    let alert = |name| {
        from(
            json!({ "name": name, "severity": "high", "says": "`$(forged)`", "version": 1, "since": 1, "cloud": "aws" }),
        )
    };
    seen.alerts.insert(cloud("aws"), Ok(["forged.silent", "shop/forged.rollout"].map(alert).into()));
    replacement::find(&mut seen, [&["forged"], &[], &[]]);
    seen.undecided.as_mut().unwrap().as_mut().unwrap().remove(&cloud("gcp"));
    let found = Vec::from_iter(Report::of(&seen).findings.into_iter().filter(|it| it.status != Status::Ok));
    assert_eq!(found.len(), 3, "{found:#?}");
    for Finding { summary, fix, .. } in found {
        assert!(summary.contains("according to aws") && !summary.contains('`'), "{summary}");
        assert!(!fix.unwrap().command.contains("forged"));
    }
}

#[test]
fn one_clouds_receipt_does_not_pass_for_an_anchor() {
    let mut seen = healthy();
    let receipt = json!({ "method": "rfc3161", "snapshot": 7, "digest": "00".repeat(32), "time": 1 });
    let anchors = json!([{ "method": "rfc3161", "sends": true, "receipt": receipt, "attempts": [] }]);
    let status = |seen: &Observed| Report::of(seen).findings.iter().find(|it| it.check == "anchors").unwrap().status;
    for (at, expected) in [("aws", Status::Warning), ("gcp", Status::Ok)] {
        seen.anchors.insert(cloud(at), Ok(from(json!({ "snapshot": 7, "errors": [], "anchors": anchors }))));
        assert_eq!(status(&seen), expected);
    }
}

#[test]
fn no_check_passes_without_answers() {
    let mut seen = healthy();
    (0..3).for_each(|cloud| kill(&mut seen, cloud, 0..3));
    for name in CLOUDS.map(cloud) {
        seen.backups.insert(name.clone(), Err(Missing::NoAnswer));
        seen.anchors.insert(name.clone(), Err(Missing::NoAnswer));
        seen.alerts.insert(name, Err(Missing::NoAnswer));
    }
    (seen.workloads, seen.credentials) = (Err(Missing::NoAnswer), Err(Missing::NoAnswer));
    let report = Report::of(&seen);
    assert!(report.findings.iter().all(|finding| finding.status != Status::Ok), "{report:#?}");
    assert_eq!(report.findings.iter().map(|finding| finding.check).collect::<BTreeSet<_>>().len(), 14);
}

#[test]
fn the_effect_of_a_failure_depends_on_what_is_down_already() {
    let effects = |seen: &Observed, of: &str| {
        Report::of(seen).failures.into_iter().find(|failure| failure.of == of).map(|failure| failure.effects.join("; "))
    };
    let mut seen = healthy();
    let roles = [("any", Scope::Global), ("strict", Scope::Strict), ("local", Scope::Cloud(cloud("gcp")))];
    seen.workloads =
        Ok(Workloads { roles: roles.map(|(name, scope)| (name.to_owned(), scope)).into(), ..Workloads::default() });
    let of_aws = effects(&seen, "cloud aws").unwrap();
    assert!(of_aws.starts_with("events become FINAL") && of_aws.ends_with("lose their holder: strict"), "{of_aws}");
    assert_eq!(effects(&seen, "node aws-3").unwrap(), "nothing is lost");

    close_port(&mut seen, "aws-2", &["azure", "gcp"]);
    assert!(effects(&seen, "node aws-1").unwrap().starts_with("nothing is lost"));
    close_port(&mut seen, "aws-3", &["azure", "gcp"]);
    assert_eq!(effects(&seen, "node aws-1").unwrap(), "cloud aws is cut off from the other clouds");

    kill(&mut seen, 0, 1..2);
    assert_eq!(effects(&seen, "node aws-3").unwrap(), "cloud aws fails");

    kill(&mut seen, 0, 0..3);
    seen.status.clouds[2].size = Some(50_007);
    let of_gcp = effects(&seen, "cloud gcp").unwrap();
    assert!(
        of_gcp.starts_with("events stay PENDING") && of_gcp.contains("7 records") && of_gcp.ends_with("any, local"),
        "{of_gcp}"
    );
    assert_eq!(effects(&seen, "cloud aws"), None);
}
