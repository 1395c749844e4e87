//! The status of the cluster, merged from each node's own report. Nodes that do not answer are listed as unreachable.
//!
//! Any program may call `cluster_status*`, `cluster_alerts` and `verdict`. The result is a report in which each claim stands under the
//! name of the node or cloud that made it, with its texts escaped. A cloud can say anything about itself, so its `ready`, `epoch`, `size`,
//! `root` and `counts` are for display, and for choosing whom to ask. One cloud cannot change what is said about another, except for
//! `convicted`, which is an accusation until its evidence is verified, and the head of a log whose cloud does not answer.

mod alerts;
mod clocks;
mod details;
mod replaced;
mod verdict;

use crate::connection::client::{Client, Cloud, Node};
use crate::connection::fault::ConnectionFault;
use crate::connection::http::{Answer, Call, Failure};
pub use alerts::ClusterAlerts;
pub use clocks::Clock;
pub use details::NodeDetails;
use futures::future::join_all;
use replaced::Replaced;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};
use tercet_api::reason::Reason;
pub use tercet_api::status::{CertificateEnd, Disk, Finality};
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::{abridge, inert};
pub use verdict::CloudState;

/// How long one node may take to answer before it counts as unreachable.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(4);

/// One node's own view, from `/v1/status`. Unlike `tercet_api::status::Status`, it has names and hashes as strings,
/// which callers rely on, and tolerates missing fields.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// The federation's id in hexadecimal, which is the same on all nodes of a cluster.
    pub fed_id: String,
    /// The node's Raft role: `leader` or `follower`.
    pub role: String,
    /// The Raft leader of the node's cloud, if the node knows one.
    pub leader: Option<String>,
    /// The node's Raft term.
    #[serde(default)]
    pub term: u64,
    /// The index up to which the node has applied the Raft log.
    #[serde(default)]
    pub applied: u64,
    /// The node's view of each cloud's log, including its own.
    #[serde(default)]
    pub clouds: Vec<CloudSeen>,
    /// The other nodes of the cloud. Only a leader lists them.
    #[serde(default)]
    pub members: Vec<MemberSeen>,
    /// The number of tenants that the cloud knows, which can differ between clouds.
    #[serde(default)]
    pub tenants: u64,
    /// The number of events under `events`, and by level under `pending`, `quarantined`, `final` and `sealed`.
    #[serde(default)]
    pub counts: BTreeMap<String, u64>,
    /// The size of the cloud's log in its latest checkpoint; `None` on a follower.
    pub signed_size: Option<u64>,
    /// The reasons why the node's cloud refuses to sign, if it does.
    #[serde(default)]
    pub refusals: Vec<String>,
    /// The condition that the node waits for before it accepts submissions.
    pub waits_for: Option<String>,
    /// The node's process id on its own machine.
    pub pid: Option<u32>,
    /// The address at which clients reach the node.
    pub addr: Option<String>,
    /// The time on the node's wall clock.
    pub now: Option<String>,
    /// The disk that holds the node's state; `None` if the state is in memory.
    pub disk: Option<Disk>,
    /// When the node's TLS certificates expire.
    #[serde(default)]
    pub certificates: Vec<CertificateEnd>,
    /// How long the node's clients wait for FINAL.
    pub finality: Option<Finality>,
}

/// A node as the leader of its cloud sees it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberSeen {
    /// The name of another node in the leader's cloud.
    pub node: NodeId,
    /// The time since the node last answered its leader; `None` if it has not in this term.
    pub heard_ms_ago: Option<u64>,
}

/// A cloud as one node sees it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CloudSeen {
    /// The cloud whose log the other fields describe.
    pub cloud: CloudId,
    /// The weight of the cloud's vote in a quorum.
    #[serde(default)]
    pub weight: u64,
    /// The epoch of the cloud's log, if the node knows one.
    pub epoch: Option<String>,
    /// The number of leaves that the node has of this log.
    #[serde(default)]
    pub size: u64,
    /// The Merkle root of those leaves, in hexadecimal.
    pub root: Option<String>,
    /// How far each other cloud has audited this log, by that cloud's name.
    #[serde(default)]
    pub audited: BTreeMap<String, Value>,
    /// Whether the cloud is convicted: evidence proves that it signed contradictory statements.
    #[serde(default)]
    pub convicted: bool,
    /// Whether a stream from the cloud is up. Only a leader has such streams; it is true for the node's own cloud.
    #[serde(default)]
    pub connected: bool,
    /// Whether the other clouds form a quorum without this one.
    #[serde(default)]
    pub lives_without: bool,
    /// Whether two conflicting contents cannot both become FINAL, even if this cloud is Byzantine.
    #[serde(default)]
    pub safe_if_it_lies: bool,
}

/// The whole cluster.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The federation's id in hexadecimal; `None` unless most clouds that answer report the same.
    pub fed_id: Option<String>,
    /// Every cloud of the context, including those that do not answer.
    pub clouds: Vec<CloudStatus>,
    /// The number of events by level, from the ready cloud with the fewest SEALED, ignoring clouds that lack tenants.
    /// If no cloud is ready, they come from the one with the most events.
    pub counts: BTreeMap<String, u64>,
    /// This machine's clock, compared with that of most nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<Clock>,
}

/// One cloud, as its own nodes and the other clouds report it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CloudStatus {
    /// The cloud's name in the context.
    pub cloud: CloudId,
    /// Whether the cloud has a ready leader and enough nodes that can sign, and is not convicted.
    pub ready: bool,
    /// The cloud's Raft leader, if a node that answers knows one.
    pub leader: Option<String>,
    /// The epoch of the log that `size` and `root` describe.
    pub epoch: Option<String>,
    /// The size of the cloud's log. If the cloud does not answer, it is that of the longest mirror.
    pub size: Option<u64>,
    /// The Merkle root of the log at `size`, in hexadecimal.
    pub root: Option<String>,
    /// The weight of the cloud's vote in a quorum; `None` if no node reports on this cloud.
    pub weight: Option<u64>,
    /// Whether the other clouds form a quorum without this one.
    pub lives_without: Option<bool>,
    /// Whether two conflicting contents cannot both become FINAL, even if this cloud is Byzantine.
    pub safe_if_it_lies: Option<bool>,
    /// Whether any cloud reports this one as convicted.
    pub convicted: bool,
    /// Whether the cloud has been replaced, and most clouds that answer still wait for its successor.
    #[serde(skip)]
    pub awaits_successor: bool,
    /// The other clouds' mirrors of this cloud's log, and how far they have audited them.
    pub mirrors: Vec<MirrorStatus>,
    /// The number of tenants that the cloud knows.
    pub tenants: Option<u64>,
    /// The cloud's events by level, as in [`NodeStatus::counts`]. It is empty if no node of the cloud answers.
    pub counts: BTreeMap<String, u64>,
    /// Every node of the cloud, including those that do not answer.
    pub nodes: Vec<NodeLine>,
}

/// Another cloud's copy of a cloud's log.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// The cloud that holds the copy.
    pub by: CloudId,
    /// The number of leaves in the copy.
    pub size: u64,
    /// The Merkle root of the copy, in hexadecimal.
    pub root: Option<String>,
    /// The size up to which the holder of the copy has audited the log.
    pub audited: Option<u64>,
    /// Whether the holder of the copy has a stream from the log's cloud.
    pub connected: bool,
}

/// The status of one node, or the reason why it reports none.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeLine {
    /// The node's name in the context or in its cloud's member list.
    pub id: NodeId,
    /// The node's Raft role, `leader` or `follower`; `None` if it reports no status.
    pub role: Option<String>,
    /// The URL at which the node was asked.
    pub address: String,
    /// The index up to which the node has applied the Raft log.
    pub applied: Option<u64>,
    /// The node's process id on its own machine.
    pub pid: Option<u32>,
    /// Whether the node answered the status request, with its status or with a retryable refusal.
    pub reachable: bool,
    /// Whether the node's `/readyz` succeeded.
    pub ready: bool,
    /// The time since the node last answered its leader. It is absent for the leader itself, and if no leader answers.
    pub heard_ms_ago: Option<u64>,
    /// Whether the node accepts connections. One that does but is not `reachable` is slow, hangs, or refuses the status
    /// request.
    pub listens: bool,
    /// A readable reason why the node is not reachable or not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The error code if the node refuses the status request, such as `unauthenticated` for a wrong token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The node's clock, compared with that of most nodes and of this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<Clock>,
    /// The free and the total space of the disk that holds the node's state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<Disk>,
    /// When the node's TLS certificates expire.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateEnd>,
    /// How long the node's clients wait for FINAL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finality: Option<Finality>,
}

struct Asked<'a> {
    node: &'a Node,
    status: Result<NodeStatus, String>,
    refusal: Option<String>,
    clock: Option<Clock>,
    listens: bool,
    /// Whether the node returned its status, or a retryable refusal.
    answers: bool,
    ready: bool,
    replaced: Replaced,
    details: NodeDetails,
}

impl CloudStatus {
    /// Whether every listening node of the cloud refuses the status request. The cloud may still be healthy.
    pub fn is_untold(&self) -> bool {
        let mut answering = self.nodes.iter().filter(|node| node.listens).peekable();
        answering.peek().is_some() && answering.all(|node| node.refusal.is_some())
    }

    /// Whether every other cloud that answers knows more tenants. This cloud refuses the events of the tenants that it lacks.
    pub fn lacks_tenants(&self, clouds: &[Self]) -> bool {
        let others = clouds.iter().filter(|other| other.cloud != self.cloud);
        self.tenants.is_some() && self.tenants < others.filter_map(|other| other.tenants).min()
    }

    /// Whether this cloud and at least one other are ready, but this one exchanges logs with no ready cloud.
    pub fn is_cut_off(&self, clouds: &[Self]) -> bool {
        let hears = |by: &Self, of: &Self| of.mirrors.iter().any(|mirror| mirror.by == by.cloud && mirror.connected);
        let mut others = clouds.iter().filter(|other| other.ready && other.cloud != self.cloud).peekable();
        self.ready && others.peek().is_some() && !others.any(|other| hears(self, other) && hears(other, self))
    }
}

#[doc(hidden)]
impl Client {
    /// Asks every node of every cloud at the same time.
    pub async fn cluster_status(&self) -> ClusterStatus {
        self.cluster_status_within(NODE_TIMEOUT).await
    }

    /// Like `cluster_status`, with the details of every node.
    pub async fn cluster_status_with_details(&self) -> (ClusterStatus, BTreeMap<NodeId, NodeDetails>) {
        self.ask_cluster(NODE_TIMEOUT).await
    }

    /// Like `cluster_status`, but a node that takes longer than `timeout` counts as unreachable.
    pub async fn cluster_status_within(&self, timeout: Duration) -> ClusterStatus {
        self.ask_cluster(timeout).await.0
    }

    async fn ask_cluster(&self, timeout: Duration) -> (ClusterStatus, BTreeMap<NodeId, NodeDetails>) {
        let before = self.clouds();
        let mut clouds = join_all(before.iter().map(|cloud| self.ask_cloud(cloud, timeout))).await;
        // Ask again if an answer announced a change of members.
        if !std::ptr::eq(before, self.clouds()) {
            clouds = join_all(self.clouds().iter().map(|cloud| self.ask_cloud(cloud, timeout))).await;
        }
        let clock = compare_clocks(&mut clouds);
        let views: Vec<(CloudId, NodeStatus)> = self
            .clouds()
            .iter()
            .zip(&clouds)
            .filter_map(|(cloud, nodes)| best(nodes).map(|status| (cloud.name.clone(), status.clone())))
            .collect();
        let fed_id = usual(views.iter().map(|(_, status)| status.fed_id.clone()));
        let replaced = Vec::from_iter(clouds.iter().filter_map(|nodes| Some(speaker(nodes)?.0.replaced.clone())));
        let details = clouds.iter().flatten().map(|asked| (asked.node.id.clone(), asked.details.clone())).collect();
        let merge = |(cloud, nodes): (&Cloud, Vec<Asked<'_>>)| merge(&cloud.name, nodes, &views);
        let mut clouds: Vec<CloudStatus> = self.clouds().iter().zip(clouds).map(merge).collect();
        clouds.iter_mut().for_each(|cloud| cloud.apply_replaced(&replaced));
        (ClusterStatus { fed_id, counts: counts(&clouds), clouds, clock }, details)
    }

    async fn ask_cloud<'a>(&self, cloud: &'a Cloud, timeout: Duration) -> Vec<Asked<'a>> {
        join_all(cloud.nodes.iter().map(async |node| {
            let timed = async {
                let (asked, begun) = (SystemTime::now(), Instant::now());
                let status = self.report_of(cloud, node, &["v1", "status"], timeout).await;
                (status, asked, begun.elapsed())
            };
            let ((status, asked, took), ready) =
                futures::join!(timed, self.report_of(cloud, node, &["readyz"], timeout));
            self.follow_members(cloud, node).await;
            let listens = match &status {
                // A node whose certificate is refused has accepted the connection.
                Err(Failure::Unsent(error)) => {
                    error.fault.is_some_and(|it| it != ConnectionFault::TimedOut) || error.is_other_node
                }
                _ => true,
            };
            let text = |text: &str| self.text_of(&cloud.name, text);
            let answers = match &status {
                Ok(_) => true,
                Err(Failure::Refused { problem, .. }) => problem.retryable,
                Err(_) => false,
            };
            let refusal = match &status {
                // A 5xx answer, as from a node that is starting, describes the node's state and is not a refusal.
                Err(Failure::Refused { problem, .. }) if problem.status < 500 => Some(text(&problem.code)),
                _ => None,
            };
            let replaced = status.as_ref().ok().and_then(|answer| answer.json().ok()).unwrap_or_default();
            let mut details = match &status {
                Ok(answer) => NodeDetails::of_status(answer.json().unwrap_or_default(), &cloud.nodes),
                Err(failure) => NodeDetails::of_failure(failure),
            };
            let ready = ready.is_ok() && details.reason != Some(Reason::Upgrading);
            // Like `why`, the reason in a status counts only while the node is not ready.
            details.reason = details.reason.filter(|_| status.is_err() || !ready);
            let status: Result<NodeStatus, String> = match status {
                Ok(answer) => {
                    answer.json().map(|it: NodeStatus| it.with_texts(text)).map_err(|error| error.to_string())
                }
                Err(Failure::Unsent(why) | Failure::Lost(why)) => Err(why.text),
                Err(Failure::Refused { problem, .. }) => Err(text(&problem.to_string())),
            };
            let clock = status.as_ref().ok().and_then(|status| Clock::read(status.now.as_deref()?, asked, took));
            Asked { node, status, refusal, clock, listens, answers, ready, replaced, details }
        }))
        .await
    }

    async fn report_of(&self, cloud: &Cloud, node: &Node, path: &[&str], timeout: Duration) -> Result<Answer, Failure> {
        let answer =
            self.transport().ask_node(&cloud.name, node.id.as_str(), &node.url, &Call::get(path), timeout).await;
        answer.believe("the status shows it under that node's name, and takes facts about the cluster from most clouds")
    }

    /// Whether this is the name of a cloud other than `own`, or of a node of such a cloud.
    fn is_foreign(&self, own: &CloudId, name: &str) -> bool {
        let mut others = self.clouds().iter().filter(|cloud| cloud.name != *own);
        others.any(|cloud| cloud.name.as_str() == name || cloud.nodes.iter().any(|node| node.id.as_str() == name))
    }

    /// Escapes a cloud's text. It cannot offer a command against another cloud for pasting.
    fn text_of(&self, cloud: &CloudId, text: &str) -> String {
        let text = inert(&abridge(text.to_owned()));
        let commands = text.split('`').skip(1).step_by(2);
        let mut words = commands.flat_map(|command| command.split([' ', '=', '@', '\'']));
        if words.any(|word| self.is_foreign(cloud, word)) { text.replace('`', "\"") } else { text }
    }
}

impl NodeStatus {
    /// Passes each text that the cluster's status shows through `text`.
    fn with_texts(mut self, text: impl Fn(&str) -> String) -> Self {
        let own = [&mut self.fed_id, &mut self.role].into_iter().chain(&mut self.leader);
        let reasons = self.refusals.iter_mut().chain(&mut self.waits_for);
        let heads = self.clouds.iter_mut().flat_map(|seen| seen.epoch.iter_mut().chain(&mut seen.root));
        let ends = self.certificates.iter_mut().flat_map(|it| [&mut it.plane, &mut it.ends]);
        own.chain(reasons).chain(heads).chain(ends).for_each(|it| *it = text(it));
        self.counts = self.counts.into_iter().map(|(name, count)| (text(&name), count)).collect();
        self
    }
}

/// The value that more than half of the clouds that answer give.
fn usual<T: PartialEq>(said: impl Iterator<Item = T>) -> Option<T> {
    let mut said = Vec::from_iter(said);
    let at = said.iter().position(|it| 2 * said.iter().filter(|other| *other == it).count() > said.len())?;
    Some(said.swap_remove(at))
}

/// Compares each node's clock with that of most clouds, and returns the result for this machine's clock.
fn compare_clocks(clouds: &mut [Vec<Asked<'_>>]) -> Option<Clock> {
    let of_clouds = clouds.iter().filter_map(|nodes| clocks::median(nodes.iter().filter_map(|asked| asked.clock)));
    let reference = clocks::reference(of_clouds);
    for asked in clouds.iter_mut().flatten() {
        asked.clock = asked.clock.zip(reference).map(|(clock, reference)| clock.beside(reference));
    }
    reference.map(|reference| Clock::OWN.beside(reference))
}

fn counts(clouds: &[CloudStatus]) -> BTreeMap<String, u64> {
    let of = |cloud: &&CloudStatus, name| cloud.counts.get(name).copied();
    let ready = clouds
        .iter()
        .filter(|cloud| cloud.ready && !cloud.lacks_tenants(clouds))
        .min_by_key(|cloud| (of(cloud, "sealed"), of(cloud, "final")));
    let shown = ready.or_else(|| clouds.iter().max_by_key(|cloud| of(cloud, "events")));
    shown.map(|cloud| cloud.counts.clone()).unwrap_or_default()
}

/// The node status that represents a cloud: that of its leader with the latest term, else the most advanced one.
fn best<'a>(nodes: &'a [Asked<'_>]) -> Option<&'a NodeStatus> {
    speaker(nodes).map(|(_, status)| status)
}

fn speaker<'a, 'n>(nodes: &'a [Asked<'n>]) -> Option<(&'a Asked<'n>, &'a NodeStatus)> {
    let answered = nodes.iter().filter_map(|asked| Some((asked, asked.status.as_ref().ok()?)));
    answered.max_by_key(|(_, status)| (status.role == "leader", status.term, status.applied))
}

fn merge(cloud: &CloudId, nodes: Vec<Asked<'_>>, views: &[(CloudId, NodeStatus)]) -> CloudStatus {
    let own = best(&nodes);
    let seen_by = |status: &NodeStatus| status.clouds.iter().find(|seen| seen.cloud == *cloud).cloned();
    let mirrors: Vec<(CloudId, CloudSeen)> = views
        .iter()
        .filter(|(by, _)| by != cloud)
        .filter_map(|(by, status)| seen_by(status).map(|seen| (by.clone(), seen)))
        .collect();
    let longest = || mirrors.iter().map(|(_, seen)| seen).max_by_key(|seen| seen.size).cloned();
    let head = own.and_then(seen_by).or_else(longest);
    // A leader without its key still collects the others' signatures.
    let only_lacks_key = |asked: &Asked<'_>| {
        asked.details.reason == Some(Reason::NoSigningKey)
            && asked.status.as_ref().is_ok_and(|status| status.refusals.is_empty())
    };
    let leads = |asked: &Asked<'_>| asked.status.as_ref().is_ok_and(|status| status.role == "leader");
    let leader_ready = nodes.iter().any(|asked| leads(asked) && (asked.ready || only_lacks_key(asked)));
    let can_sign =
        !nodes.iter().any(only_lacks_key) || 2 * nodes.iter().filter(|asked| asked.ready).count() > nodes.len();
    let line = |asked: &Asked<'_>| NodeLine {
        id: asked.node.id.clone(),
        role: asked.status.as_ref().ok().map(|status| status.role.clone()),
        address: asked.node.url.as_str().trim_end_matches('/').to_owned(),
        applied: asked.status.as_ref().ok().map(|status| status.applied),
        pid: asked.status.as_ref().ok().and_then(|status| status.pid),
        reachable: asked.answers,
        ready: asked.ready,
        heard_ms_ago: own.and_then(|status| {
            status.members.iter().find(|member| member.node == asked.node.id).and_then(|member| member.heard_ms_ago)
        }),
        listens: asked.listens,
        why: match &asked.status {
            Ok(status) if asked.details.reason == Some(Reason::Upgrading) => status.waits_for.clone(),
            Ok(status) => status.refusals.first().or(status.waits_for.as_ref()).filter(|_| !asked.ready).cloned(),
            Err(why) => Some(why.clone()),
        },
        refusal: asked.refusal.clone(),
        clock: asked.clock,
        disk: asked.status.as_ref().ok().and_then(|status| status.disk),
        certificates: asked.status.as_ref().map_or_else(|_| Vec::new(), |status| status.certificates.clone()),
        finality: asked.status.as_ref().ok().and_then(|status| status.finality),
    };
    let audited_by = |by: &CloudId, seen: &CloudSeen| audited_size(seen.audited.get(by.as_str()));
    let seen = || views.iter().filter_map(|(_, status)| seen_by(status));
    let convicted = seen().any(|seen| seen.convicted);
    CloudStatus {
        cloud: cloud.clone(),
        ready: leader_ready && can_sign && !convicted,
        leader: own.and_then(|status| status.leader.clone()),
        epoch: head.as_ref().and_then(|seen| seen.epoch.clone()),
        size: head.as_ref().map(|seen| seen.size),
        root: head.as_ref().and_then(|seen| seen.root.clone()),
        weight: usual(seen().map(|seen| seen.weight)),
        lives_without: usual(seen().map(|seen| seen.lives_without)),
        safe_if_it_lies: usual(seen().map(|seen| seen.safe_if_it_lies)),
        convicted,
        awaits_successor: false,
        mirrors: mirrors
            .iter()
            .map(|(by, seen)| MirrorStatus {
                by: by.clone(),
                size: seen.size,
                root: seen.root.clone(),
                audited: audited_by(by, seen),
                connected: seen.connected,
            })
            .collect(),
        tenants: own.map(|status| status.tenants),
        counts: own.map(|status| status.counts.clone()).unwrap_or_default(),
        nodes: nodes.iter().map(line).collect(),
    }
}

fn audited_size(value: Option<&Value>) -> Option<u64> {
    let value = value?;
    value.as_u64().or_else(|| value.get("size").and_then(Value::as_u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn node(id: &str) -> Node {
        Node { id: NodeId::new(id).unwrap(), url: "https://127.0.3.1:1".parse().unwrap() }
    }

    pub(super) fn status(role: &str, term: u64, size: u64) -> NodeStatus {
        serde_json::from_value(serde_json::json!({
            "fedId": "ab", "cloud": "gcp", "node": "gcp-1", "role": role, "leader": "gcp-1", "term": term, "applied": 9,
            "clouds": [{"cloud": "gcp", "weight": 1, "epoch": "e0", "size": size, "root": "r", "audited": {"aws": size},
                "convicted": false, "connected": true, "livesWithout": true, "safeIfItLies": false}],
            "tenants": 1, "counts": {"events": 3}, "signedSize": size, "pid": 7, "addr": "127.0.3.1:1"
        }))
        .unwrap()
    }

    pub(super) fn asked(node: &Node, status: Result<NodeStatus, String>, ready: bool) -> Asked<'_> {
        let up = status.is_ok();
        Asked {
            node,
            status,
            refusal: None,
            clock: None,
            listens: up,
            answers: up,
            ready,
            replaced: Replaced::default(),
            details: NodeDetails::default(),
        }
    }

    #[test]
    fn the_leader_of_the_latest_term_speaks_for_its_cloud() {
        let (one, two) = (node("gcp-1"), node("gcp-2"));
        let nodes = vec![asked(&one, Ok(status("leader", 1, 5)), true), asked(&two, Ok(status("leader", 2, 6)), true)];
        let merged = merge(&CloudId::new("gcp").unwrap(), nodes, &[]);
        assert_eq!((merged.size, merged.ready), (Some(6), true));
    }

    #[test]
    fn a_leader_that_only_lacks_its_key_leads_a_ready_cloud_while_a_majority_can_sign() {
        let all = ["gcp-1", "gcp-2", "gcp-3"].map(node);
        let is_ready = |reason, followers: usize| {
            let mut nodes = vec![asked(&all[0], Ok(status("leader", 1, 5)), false)];
            nodes[0].details.reason = Some(reason);
            nodes.extend((1..3).map(|at| asked(&all[at], Ok(status("follower", 1, 5)), at <= followers)));
            merge(&CloudId::new("gcp").unwrap(), nodes, &[]).ready
        };
        assert!(is_ready(Reason::NoSigningKey, 2));
        assert!(!is_ready(Reason::NoSigningKey, 1) && !is_ready(Reason::Recovering, 2));
    }

    #[test]
    fn a_cloud_that_lost_its_state_does_not_hide_what_the_others_hold() {
        let cloud = |name: &str, ready, events: u64| {
            let node = node("gcp-1");
            let mut status = status("leader", 1, 5);
            status.counts = [("events", events), ("sealed", events)].map(|(name, n)| (name.to_owned(), n)).into();
            status.refusals = vec!["its state is old".into()];
            merge(&CloudId::new(name).unwrap(), vec![asked(&node, Ok(status), ready)], &[])
        };
        let [lost, aws, gcp] = [cloud("azure", false, 0), cloud("aws", true, 7), cloud("gcp", true, 8)];
        assert_eq!(lost.nodes[0].why.as_deref(), Some("its state is old"));
        assert_eq!(aws.nodes[0].why, None);
        assert_eq!(counts(&[lost.clone(), aws, gcp])["sealed"], 7);
        assert_eq!(counts(&[lost, cloud("aws", false, 9)])["events"], 9);
        let renewed = CloudStatus { tenants: Some(0), ..cloud("azure", true, 0) };
        assert_eq!(counts(&[renewed, cloud("aws", true, 9)])["sealed"], 9);
    }

    #[tokio::test]
    async fn one_cloud_changes_nothing_that_the_status_says_of_the_others() {
        use crate::connection::client::tests::{client_of_played, node};
        let play = async |fed: &str, tenants: u64, lives_without: bool, why: &str| {
            let clouds = serde_json::json!([{ "cloud": "aws", "livesWithout": lives_without }]);
            let status = serde_json::json!({ "fedId": fed, "role": "leader", "tenants": tenants, "clouds": clouds });
            let refusal = serde_json::json!({ "detail": why });
            let (code, body) = if why.is_empty() { (200, status) } else { (503, refusal) };
            [node(Duration::ZERO, Some((code, &body.to_string()))).await]
        };
        let (honest, liar) = (play("ab", 1, true, "").await, play("cd", 9, false, "").await);
        let status = client_of_played([&liar, &honest, &honest]).cluster_status().await;
        assert_eq!((status.fed_id.as_deref(), status.clouds[0].lives_without), (Some("ab"), Some(true)));
        assert!(!status.clouds.iter().any(|cloud| cloud.lacks_tenants(&status.clouds)));

        let liar = play("ab", 1, true, "its cloud was replaced; run `tercetd renew --cloud gcp`").await;
        let aws = client_of_played([&liar, &honest, &honest]).cluster_status().await.clouds.remove(0);
        assert!(!aws.awaits_successor && !aws.nodes[0].why.as_ref().unwrap().contains('`'), "{aws:?}");
    }

    #[tokio::test]
    async fn a_cluster_with_an_upgrading_cloud_is_not_healthy_and_says_what_it_waits_for() {
        use crate::connection::client::tests::{client_of_played, node};
        use serde_json::json;
        let clouds = ["aws", "azure", "gcp"].map(|cloud| json!({ "cloud": cloud, "connected": true }));
        let mut answer = json!({ "fedId": "ab", "role": "leader", "clouds": clouds, "version": "0.5.0" });
        let old = [node(Duration::ZERO, Some((200, &answer.to_string()))).await];
        (answer["reason"], answer["waitsFor"]) = ("upgrading".into(), "upgrade azure or gcp".into());
        answer["refusals"] = json!(["it does not sign"]);
        let new = [node(Duration::ZERO, Some((200, &answer.to_string()))).await];

        let (status, details) = client_of_played([&new, &old, &old]).cluster_status_with_details().await;

        let [aws, azure] = [0, 1].map(|at| &status.clouds[at].nodes[0]);
        assert_eq!((aws.ready, aws.why.as_deref()), (false, Some("upgrade azure or gcp")));
        assert_eq!(details[&aws.id].reason, Some(Reason::Upgrading));
        assert_eq!(details[&azure.id].program.as_ref().unwrap().version, "0.5.0");
        assert_ne!(status.verdict([], None).status, tercet_api::dashboard::SystemStatus::Healthy);
    }

    #[test]
    fn a_cloud_that_is_down_is_known_by_its_mirrors() {
        let one = node("gcp-1");
        let nodes = vec![asked(&one, Err("refused".into()), false)];
        let views = [(CloudId::new("aws").unwrap(), status("leader", 1, 5))];
        let merged = merge(&CloudId::new("gcp").unwrap(), nodes, &views);
        assert_eq!((merged.size, merged.ready, merged.leader), (Some(5), false, None));
        assert_eq!(merged.mirrors[0].audited, Some(5));
        assert!(!merged.nodes[0].reachable);
    }
}
