//! One node's view of its cloud and of the federation. `tercet status` asks every node and merges.

use super::health;
use crate::Context;
use crate::admission::Wait;
use crate::error::Problem;
use crate::resources::finality::view::timestamp;
use crate::resources::metrics::{Measure, Number, Seconds};
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::reason::Reason;
use tercet_api::status::{
    CertificateEnd, CloudStatus, Counts, Disk, Finality, Member, RegisterStatus, Status, StatusWithReplaced, Version,
};
use tercet_core::events;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::records::Fatal;
use tercet_core::register::RULES;
use tercet_core::time::WallMillis;
use tercetd_federation::peers::rotation::missing_key;
use tercetd_host::keys;
use tercetd_raft::{Replica, View};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// How long a change may wait before the status says why.
const OVERDUE_MS: u64 = 1_000;

pub fn routes() -> Routes {
    routes![get(Account, LocalState), version(Account, LocalState)].measure(measure)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PlaneLabels {
    plane: &'static str,
}

fn measure(registry: &mut Registry) -> Measure {
    let [applied, term, is_leader, free, total] = [(); 5].map(|()| Number::default());
    registry.register("applied_index", "Log index up to which this node has applied", applied.clone());
    registry.register("raft_term", "Raft term", term.clone());
    registry.register("is_leader", "1 if this node leads its cloud", is_leader.clone());
    registry.register("disk_free_bytes", "Free bytes of the disk with this node's state", free.clone());
    registry.register("disk_total_bytes", "Size of that disk in bytes", total.clone());
    let ends = Family::<PlaneLabels, Seconds>::default();
    let when = "When this node's peer and client certificates expire, in Unix time";
    registry.register("certificate_end_timestamp_seconds", when, ends.clone());
    Box::new(move |Context { api, .. }| {
        let leadership = api.replica.leadership().borrow().clone();
        term.set(leadership.term);
        is_leader.set(leadership.is_leader.into());
        applied.set(*api.replica.applied().borrow());
        if let Some(disk) = api.replica.disk() {
            free.set(disk.free);
            total.set(disk.total);
        }
        for end in api.env.network.certificates() {
            let labels = PlaneLabels { plane: end.plane.as_str() };
            ends.get_or_create(&labels).set(end.ends.0 as f64 / 1000.0);
        }
        Ok(())
    })
}

/// Returns this node's view of its cloud and of the cluster.
#[utoipa::path(
    get, path = "/v1/status", tag = "status",
    responses(
        (status = 200, body = StatusWithReplaced),
    ),
)]
pub async fn get(State(context): State<Arc<Context>>) -> Result<Json<StatusWithReplaced>, Problem> {
    let api = &context.api;
    let leadership = api.replica.leadership().borrow().clone();
    let peers = api.federation.peers();
    let (clouds, tenants, counts, applied) = api.replica.read(|view| {
        let genesis = view.state.genesis();
        let cloud_view = |cloud: &CloudId| {
            let head = view.state.head(cloud);
            let others = genesis.clouds().filter(|by| *by != cloud);
            CloudStatus {
                cloud: cloud.clone(),
                weight: genesis.weight(cloud),
                epoch: head.as_ref().map(|head| head.epoch.to_string()),
                size: head.as_ref().map_or(0, |head| head.size),
                root: head.map(|head| head.root),
                audited: others.map(|by| (by.clone(), view.state.audited(cloud, by))).collect(),
                convicted: view.state.is_flagged(cloud),
                connected: *cloud == context.cloud || peers.iter().any(|peer| peer.cloud == *cloud && peer.connected),
                lives_without: genesis.lives_without(cloud),
                safe_if_it_lies: genesis.safe_if_it_lies(cloud),
            }
        };
        let tenants = view.state.tenants().len() as u64;
        Ok((genesis.clouds().map(cloud_view).collect(), tenants, view.state.counts(), view.applied))
    })?;
    let events::Counts { events, pending, quarantined, r#final, sealed } = counts;
    let Wait { latest, oldest, refuses } = context.admission.wait();
    let (latest_ms, oldest_ms) = (latest.as_millis() as u64, oldest.as_millis() as u64);
    let signed_size = api.federation.signed_note().borrow().as_ref().map(|note| note.body.size);
    let (now, certificates) = (api.env.wall.now(), api.env.network.certificates().into_iter());
    let replaced = api.replica.read(|view| {
        Ok(view.state.genesis().clouds().filter(|cloud| view.state.awaits_successor(cloud)).cloned().collect())
    })?;
    let refusals = api.federation.refusals();
    let waits = health::waits_for(&api.replica)
        .or_else(|| missing_key(&api.federation.shared).map(|why| (Reason::NoSigningKey, why)))
        .or_else(|| api.federation.waits_after_restart());
    let reason = refusals.first().or(waits.as_ref()).map(|(reason, _)| *reason);
    let status = Status {
        fed_id: context.fed,
        cloud: context.cloud.clone(),
        node: api.node.clone(),
        role: role(leadership.is_leader).to_owned(),
        leader: api.replica.leader(),
        term: leadership.term,
        applied,
        clouds,
        members: members(&api.replica),
        tenants,
        counts: Counts { events, pending, quarantined, r#final, sealed },
        finality: Finality { latest_ms, oldest_ms, refuses },
        signed_size: signed_size.filter(|_| leadership.is_leader),
        refusals: refusals.into_iter().map(|(_, why)| why).collect(),
        waits_for: waits.map(|(_, why)| why),
        pid: std::process::id(),
        now: timestamp(now),
        addr: api.directory.node(&api.node).map(|node| node.client_addr.to_string()),
        disk: api.replica.disk().map(|disk| Disk { free_bytes: disk.free, total_bytes: disk.total }),
        certificates: certificates.map(|end| certificate(end, now)).collect(),
        version: VERSION.to_owned(),
    };
    let mut answer = StatusWithReplaced::new(status, replaced);
    (answer.known_rules, answer.reason) = (Some(RULES), reason);
    answer.adopted_rules = Some(api.replica.read(|view| view.state.register().learnt_rules(view.records))?);
    if reason == Some(Reason::MissedRenewal) {
        answer.missed_renewal = api.federation.members().behind_latest_epoch().1;
    }
    answer.register = api.replica.read(|view| register(&view, now))?;
    Ok(Json(answer))
}

fn register(view: &View<'_>, now: WallMillis) -> Result<Option<RegisterStatus>, Fatal> {
    let register = view.state.register();
    let Some(term) = register.term() else { return Ok(None) };

    let is_overdue = register.waiting_since().is_some_and(|since| view.now.0.saturating_sub(since.0) >= OVERDUE_MS);
    let wait = is_overdue.then(|| register.wait(view.state, view.records, now)).transpose()?;
    Ok(Some(RegisterStatus {
        leader: view.state.genesis().voters[term.leader()].cloud.clone(),
        term: term.number,
        height: register.head().results.height,
        sealed: register.sealed(),
        waiting: register.waiting() as u64,
        waits_for: wait.map(|wait| wait.to_string()),
    }))
}

/// Returns the version of this node's program.
#[utoipa::path(get, path = "/v1/version", tag = "status", responses((status = 200, body = Version)))]
pub async fn version() -> Json<Version> {
    Json(Version { version: VERSION.to_owned() })
}

fn certificate(end: keys::CertificateEnd, now: WallMillis) -> CertificateEnd {
    CertificateEnd { plane: end.plane.as_str().to_owned(), ends: timestamp(end.ends), days_left: end.days_left(now) }
}

fn members(replica: &Replica) -> Vec<Member> {
    let patience = replica.patience();
    let member = |(node, ago): (NodeId, Option<Duration>)| Member {
        node,
        status: if ago.is_some_and(|ago| ago <= patience) { "alive" } else { "silent" }.to_owned(),
        heard_ms_ago: ago.map(|ago| ago.as_millis() as u64),
    };
    replica.heard().into_iter().map(member).collect()
}

pub fn role(is_leader: bool) -> &'static str {
    if is_leader { "leader" } else { "follower" }
}
