//! Predicts the effects if one more node or cloud fails, in addition to those that are down already.

use super::nodes::bring_back;
use super::observe::{Missing, Workloads, silence};
use super::{Check, Finding, Fix, NEW_ADDRESSES, Observed, Status, count, named};
use crate::output::grouped;
use serde::Serialize;
use std::collections::BTreeSet;
use tercet::status::{CloudStatus, NodeLine};
use tercet_api::services::Service;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::leases::Scope;
use tercet_core::queues::Stage;
use tercet_core::quote::word;
use tercet_core::traffic::Health;

#[derive(Debug, Serialize)]
pub struct Failure {
    /// The failed part: `cloud NAME` or `node NAME`.
    pub of: String,
    pub effects: Vec<String>,
}

type Clouds<'a> = BTreeSet<&'a CloudId>;

/// The clouds whose votes count now.
fn working(seen: &Observed) -> Clouds<'_> {
    let clouds = &seen.status.clouds;
    clouds.iter().filter(|cloud| cloud.ready && !cloud.is_cut_off(clouds)).map(|cloud| &cloud.cloud).collect()
}

fn without<'a>(clouds: &Clouds<'a>, lost: &CloudId) -> Clouds<'a> {
    clouds.iter().copied().filter(|cloud| *cloud != lost).collect()
}

/// Whether the cloud would lose its majority without this node.
fn is_needed(cloud: &CloudStatus, node: &NodeLine) -> bool {
    2 * cloud.nodes.iter().filter(|other| other.ready && other.id != node.id).count() <= cloud.nodes.len()
}

/// Returns the genesis. It fails while a cloud refuses the token, because that cloud may be up or down.
fn genesis(seen: &Observed) -> Result<&Genesis, Missing> {
    match seen.nodes().map(silence).max() {
        Some(Missing::Forbidden) => Err(Missing::Forbidden),
        _ => seen.genesis.as_ref().map_err(Clone::clone),
    }
}

pub(super) fn all(seen: &Observed) -> Vec<Failure> {
    let (Ok(genesis), mut all) = (genesis(seen), Vec::new()) else { return Vec::new() };
    for cloud in seen.status.clouds.iter().filter(|cloud| cloud.ready) {
        all.push(Failure { of: format!("cloud {}", cloud.cloud), effects: of_cloud(seen, genesis, cloud) });
        for node in cloud.nodes.iter().filter(|node| node.ready) {
            let effect = match node.role.as_deref() {
                _ if is_needed(cloud, node) => format!("cloud {} fails", cloud.cloud),
                Some("leader") => format!("nothing is lost; {} pauses while it elects a new leader", cloud.cloud),
                _ => "nothing is lost".to_owned(),
            };
            all.push(Failure { of: format!("node {}", node.id), effects: vec![effect] });
        }
    }
    all
}

fn of_cloud(seen: &Observed, genesis: &Genesis, cloud: &CloudStatus) -> Vec<String> {
    let before = working(seen);
    let after = without(&before, &cloud.cloud);
    let has_quorum = Scope::Global.is_met(genesis, &after);
    let mut effects = vec![match has_quorum {
        true => "events become FINAL, but not SEALED".to_owned(),
        false => "events stay PENDING, changes wait, and nothing fails over".to_owned(),
    }];
    let copied = cloud.mirrors.iter().map(|mirror| mirror.size).max().unwrap_or(0);
    effects.push(match cloud.size.unwrap_or(0).saturating_sub(copied) {
        0 => "with its disks, no vote is lost: another cloud holds its whole log".to_owned(),
        alone => format!(
            "with its disks, the end of its log is lost: no cloud that answers holds its last {}",
            count(alone, "record")
        ),
    });
    match &seen.workloads {
        Ok(workloads) => effects.extend(of_workloads(workloads, genesis, &cloud.cloud, &before, has_quorum)),
        Err(why) => effects.push(format!("the effect on roles, queues, services and DNS is not known: {why}")),
    }
    effects
}

fn of_workloads(
    workloads: &Workloads,
    genesis: &Genesis,
    lost: &CloudId,
    before: &Clouds<'_>,
    has_quorum: bool,
) -> Vec<String> {
    let (after, mut effects) = (without(before, lost), Vec::new());
    let mut add = |effect: &str, names: Vec<&String>| {
        effects.extend((!names.is_empty()).then(|| format!("{effect}: {}", named(&names))))
    };

    let roles =
        workloads.roles.iter().filter(|(_, scope)| scope.is_met(genesis, before) && !scope.is_met(genesis, &after));
    add("roles lose their holder", roles.map(|(name, _)| name).collect());

    let queues: Vec<_> = workloads.queues.iter().filter(|queue| queue.home == *lost).collect();
    let held: u64 =
        queues.iter().flat_map(|queue| Stage::HELD.iter().filter_map(|stage| queue.messages.get(stage))).sum();
    let moves = format!(
        "queues move to another home, and those of their {} messages that are not copied yet wait",
        grouped(held)
    );
    add(
        if !has_quorum {
            "queues stop"
        } else if held == 0 {
            "queues move to another home"
        } else {
            &moves
        },
        queues.iter().map(|it| &it.name).collect(),
    );

    let hit = workloads.services.iter().filter(|service| alive(service, before) > alive(service, &after));
    let (stopped, hit): (Vec<&Service>, Vec<&Service>) = hit.partition(|service| alive(service, &after) == 0);
    let (minority, hit): (Vec<&Service>, Vec<&Service>) =
        hit.into_iter().partition(|it| 2 * alive(it, &after) <= it.devices.len());
    for (effect, services) in
        [("lose every replica", stopped), ("lose their majority", minority), ("lose a minority of their replicas", hit)]
    {
        add(&format!("services {effect}"), services.into_iter().map(|service| &service.name).collect());
    }

    let hosts = workloads.hosts.iter().filter(|host| {
        let mut up = host.shares.iter().filter(|share| share.health != Health::Down).peekable();
        up.peek().is_some() && up.all(|share| share.cloud == *lost)
    });
    add("DNS names lose every endpoint", hosts.map(|host| &host.host).collect());
    effects
}

/// The replicas in these clouds that are not known to be down.
fn alive(service: &Service, clouds: &Clouds<'_>) -> usize {
    let replicas = service.devices.iter().filter(|replica| clouds.contains(&replica.facts.cloud));
    replicas.filter(|replica| replica.state != "dead" && !replica.state.starts_with("does not run")).count()
}

/// The failures that the cluster should survive and does not.
pub(super) fn redundancy(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("redundancy");
    let (genesis, working) = match genesis(seen) {
        Ok(genesis) => (genesis, working(seen)),
        Err(why) => {
            check.unknown(seen, [("the clouds".to_owned(), why)]);
            return check.findings;
        }
    };
    let needed: Vec<_> =
        working.iter().filter(|cloud| !Scope::Global.is_met(genesis, &without(&working, cloud))).collect();
    let fix = match working.len() < seen.status.clouds.len() {
        true => bring_back(seen),
        false => Fix::new(
            "weights cannot be changed; for equal ones, create a new cluster",
            "tercetd create --config my.toml",
        ),
    };
    if !Scope::Global.is_met(genesis, &working) {
        check.add(Status::Problem, "too few clouds work for any event to become FINAL", fix);
    } else if !needed.is_empty() {
        check.add(
            Status::Warning,
            format!("no event becomes FINAL if one of these clouds fails: {}", named(&needed)),
            fix,
        );
    }
    let small =
        seen.status.clouds.iter().filter(|cloud| cloud.nodes.len() < 3).map(|cloud| &cloud.cloud).collect::<Vec<_>>();
    if !small.is_empty() {
        let fix = Fix::new(
            "for three nodes in each, prepare new ones (`tercetd join`), and run",
            seen.tercet(&format!("member add NEW_NODE {NEW_ADDRESSES}")),
        );
        check.add(Status::Warning, format!("these clouds fail with a single node: {}", named(&small)), fix);
    }
    match &seen.workloads {
        Ok(workloads) => {
            let is_in_one_cloud = |it: &&Service| {
                it.devices.len() > 1
                    && it.devices.iter().all(|replica| replica.facts.cloud == it.devices[0].facts.cloud)
            };
            let services: Vec<&String> = workloads.services.iter().filter(is_in_one_cloud).map(|it| &it.name).collect();
            if let Some(first) = services.first() {
                let words =
                    if services.len() == 1 { format!("service place {}", word(first)) } else { "service place".into() };
                let fix = Fix::new("add devices in other clouds, then", seen.tercet(&words));
                check.add(
                    Status::Warning,
                    format!("these services have all replicas in one cloud: {}", named(&services)),
                    fix,
                );
            }
        }
        Err(why) => check.unknown(seen, [("services".to_owned(), why.clone())]),
    }
    if check.findings.is_empty() && seen.nodes().any(|node| !node.ready) {
        let fix = bring_back(seen);
        check.add(Status::Warning, "some nodes are not ready, so fewer further ones may fail", fix);
    }
    check.or_passed("events become FINAL without any one node or cloud")
}
