//! Queries every node and cloud once, concurrently. A missing answer is recorded with its reason.

use super::Fix;
use super::credentials::Declared;
use super::replacement::Replacements;
use super::undecided::{self, Searches};
use crate::commands::status::confirm_convictions;
use crate::session::{Globals, TenantArgs};
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use tercet::client::Route;
use tercet::http::{self, Answer, Call};
use tercet::status::{CloudStatus, ClusterStatus, NODE_TIMEOUT, NodeDetails, NodeLine};
use tercet::{Client, Context, Error};
use tercet_api::alerts::Alert;
use tercet_api::anchors::Anchors;
use tercet_api::backups::Backups;
use tercet_api::credentials::TokenStatus;
use tercet_api::diagnostics::Diagnostics;
use tercet_api::program::Program;
use tercet_api::queues::QueueStats;
use tercet_api::services::Service;
use tercet_api::status::Version;
use tercet_api::traffic::HostRoute;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::leases::Scope;
use tercet_core::quote::option;

pub type Seen<T> = Result<T, Missing>;

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Missing {
    NoAnswer,
    Forbidden,
    TooOld,
    /// A search took too long, or found too much.
    Unfinished,
    Other(String),
}

/// Everything that the checks use. The bundle contains its serialized form, so a field that may hold a secret must be skipped.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Observed {
    pub status: ClusterStatus,
    pub node_details: BTreeMap<NodeId, NodeDetails>,
    /// The clouds that one other cloud reports as convicted, without proof.
    pub unproven: Vec<CloudId>,
    pub versions: BTreeMap<NodeId, Seen<String>>,
    pub diagnostics: BTreeMap<NodeId, Seen<Diagnostics>>,
    pub tokens: BTreeMap<NodeId, Seen<TokenStatus>>,
    #[serde(skip)]
    pub credentials: Seen<Declared>,
    /// `None` in a cluster without a root update.
    #[serde(skip)]
    pub replacements: Option<Seen<Replacements>>,
    /// `None` unless a cloud has been convicted or replaced.
    #[serde(skip)]
    pub undecided: Option<Seen<Searches>>,
    pub backups: BTreeMap<CloudId, Seen<Backups>>,
    pub anchors: BTreeMap<CloudId, Seen<Anchors>>,
    pub alerts: BTreeMap<CloudId, Seen<Vec<Alert>>>,
    /// The workloads are not serialized, because a service's definition contains its environment variables.
    #[serde(skip)]
    pub workloads: Seen<Workloads>,
    #[serde(skip)]
    pub genesis: Seen<Genesis>,
    /// The `--context` option that commands need to reach this cluster.
    #[serde(skip)]
    pub context_option: String,
    /// The cluster's configuration, if it is on this machine.
    #[serde(skip)]
    pub config: Option<PathBuf>,
}

/// The services, queues, roles and zones of the cluster.
#[derive(Debug, Default)]
pub struct Workloads {
    pub services: Vec<Service>,
    pub queues: Vec<QueueStats>,
    pub roles: Vec<(String, Scope)>,
    pub zones: Vec<String>,
    pub hosts: Vec<HostRoute>,
}

impl Observed {
    pub async fn of(globals: &Globals, context: &Context, client: &Client) -> Self {
        let (mut status, node_details) = client.cluster_status_with_details().await;
        let unproven = confirm_convictions(client, context, &mut status).await;
        let of_nodes = join_all(status.clouds.iter().flat_map(|cloud| &cloud.nodes).map(async |node| {
            let (version, diagnostics) = tokio::join!(
                from_node::<Version>(client, node, &["v1", "version"]),
                from_node::<Diagnostics>(client, node, &["v1", "diagnostics"])
            );
            let valid = |Version { version, .. }| match Program::is_version(&version) {
                true => Ok(version),
                false => Err(Missing::Other("its version is not valid".into())),
            };
            ((node.id.clone(), version.and_then(valid)), (node.id.clone(), diagnostics))
        }));
        let of_clouds = join_all(status.clouds.iter().map(|cloud| of_cloud(client, cloud)));
        let nodes = status.clouds.iter().flat_map(|cloud| &cloud.nodes);
        let tokens =
            join_all(nodes.map(async |node| (node.id.clone(), from_node(client, node, &["v1", "credentials"]).await)));
        let (of_nodes, of_clouds, workloads, tokens, credentials) =
            tokio::join!(of_nodes, of_clouds, workloads(client, &status), tokens, credentials(client, &status));
        let (versions, diagnostics) = of_nodes.into_iter().unzip();
        let mut seen = Self {
            node_details,
            versions,
            diagnostics,
            tokens: tokens.into_iter().collect(),
            credentials,
            unproven,
            replacements: None,
            undecided: None,
            backups: BTreeMap::new(),
            anchors: BTreeMap::new(),
            alerts: BTreeMap::new(),
            workloads,
            genesis: context
                .trust_bundle()
                .map(|trust| trust.genesis)
                .map_err(|error| Missing::Other(error.to_string())),
            context_option: globals.command(&TenantArgs { tenant: None }, "").trim_start_matches("tercet ").to_owned(),
            config: Some(context.folder().join("cluster.toml")).filter(|path| path.exists()),
            status: status.clone(),
        };
        for (cloud, (backups, anchors, alerts)) in status.clouds.iter().zip(of_clouds) {
            // Lists omit the objects that an account may not see, so an empty list proves nothing unless the caller is
            // an administrator.
            let is_partial = anchors.as_ref().err() == Some(&Missing::Forbidden);
            if is_partial {
                (seen.workloads, seen.credentials) = (Err(Missing::Forbidden), Err(Missing::Forbidden));
            }
            seen.alerts.insert(cloud.cloud.clone(), if is_partial { Err(Missing::Forbidden) } else { alerts });
            seen.backups.insert(cloud.cloud.clone(), backups);
            seen.anchors.insert(cloud.cloud.clone(), anchors);
        }
        seen.read_what_is_left(context, client).await;
        seen
    }

    /// Reads what a conviction or a root update has left to do. It asks nothing in a cluster that has had neither.
    async fn read_what_is_left(&mut self, context: &Context, client: &Client) {
        let mut may_be_marked = self.status.clouds.iter().any(|cloud| cloud.flagged);
        // Like the credentials, both need an administrator's token and a quorum of clouds.
        let readable = self.credentials.as_ref().map(|_| ()).map_err(Missing::clone);
        if client.root_updates() > 0 {
            let roots = context.trust_bundle().map_err(|error| Missing::Other(error.to_string())).map(|mut trust| {
                client.add_root_updates(&mut trust);
                trust.roots()
            });
            may_be_marked |= !roots.as_ref().is_ok_and(|it| it.updates().iter().all(|it| it.successor.is_none()));
            self.replacements = Some(match readable.clone().and(roots) {
                Ok(roots) => Replacements::read(client, roots).await.map_err(Missing::from),
                Err(why) => Err(why),
            });
        }
        if may_be_marked {
            self.undecided = Some(match readable {
                Ok(()) => Ok(undecided::search(client, &self.status).await),
                Err(why) => Err(why),
            });
        }
    }

    pub fn is_quorum<'a>(&self, clouds: impl IntoIterator<Item = &'a CloudId>) -> bool {
        match &self.genesis {
            Ok(genesis) => genesis.is_quorum(genesis.set(clouds)),
            Err(_) => clouds.into_iter().count() >= 2,
        }
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeLine> {
        self.status.clouds.iter().flat_map(|cloud| &cloud.nodes)
    }

    /// Completes a command of the CLI, so that it can be pasted.
    pub fn tercet(&self, words: &str) -> String {
        format!("tercet {words}{}", self.context_option)
    }

    /// Completes a `tercetd` command with its `--config` option, so that it can be pasted.
    pub fn tercetd(&self, words: &str) -> String {
        let config = self.config.clone().unwrap_or_else(|| "cluster.toml".into());
        format!("tercetd {words} {}", option("--config", config))
    }
}

async fn of_cloud(client: &Client, cloud: &CloudStatus) -> (Seen<Backups>, Seen<Anchors>, Seen<Vec<Alert>>) {
    // Ask the cloud's best node: only the leader has the alerts of leader tasks, and a hung node must not be waited for
    // again.
    let Some(node) = best_node(cloud) else {
        let why = cloud.nodes.iter().map(silence).max().unwrap_or(Missing::NoAnswer);
        return (Err(why.clone()), Err(why.clone()), Err(why));
    };
    let route = Route::Only(cloud.cloud.clone());
    let (backups, anchors, alerts) = tokio::join!(
        from_node(client, node, &["v1", "backups"]),
        from_node(client, node, &["v1", "audit", "anchors"]),
        client.alerts(&route)
    );
    (backups, anchors, alerts.map_err(Missing::from))
}

pub(super) fn best_node(cloud: &CloudStatus) -> Option<&NodeLine> {
    cloud
        .nodes
        .iter()
        .filter(|node| node.role.is_some())
        .max_by_key(|node| (node.role.as_deref() == Some("leader"), node.applied))
}

async fn workloads(client: &Client, status: &ClusterStatus) -> Seen<Workloads> {
    let answering = status.clouds.iter().filter(|cloud| best_node(cloud).is_some());
    let best = answering.max_by_key(|cloud| (cloud.ready, !cloud.is_cut_off(&status.clouds)));
    let route = Route::Only(best.ok_or(Missing::NoAnswer)?.cloud.clone());
    let (services, queues, roles, zones, routes) = tokio::try_join!(
        client.services(&route),
        client.queues(&route),
        client.objects(&route, Some("role"), false),
        client.objects(&route, Some(tercet_core::traffic::ZONE), false),
        client.routes(&route, None, None)
    )?;
    let roles = roles
        .objects
        .into_iter()
        .filter_map(|role| Some((role.name, serde_json::from_value(role.spec?["scope"].take()).ok()?)));
    let zones = zones.objects.into_iter().map(|zone| zone.name).collect();
    Ok(Workloads { services, queues, roles: roles.collect(), zones, hosts: routes.hosts })
}

async fn credentials(client: &Client, status: &ClusterStatus) -> Seen<Declared> {
    // A cloud that hangs must not be waited for again.
    if !client.is_quorum(status.clouds.iter().filter(|cloud| best_node(cloud).is_some()).map(|cloud| &cloud.cloud)) {
        return Err(Missing::NoAnswer);
    }
    Ok(Declared::read(client).await?)
}

async fn from_node<T: DeserializeOwned>(client: &Client, node: &NodeLine, path: &[&str]) -> Seen<T> {
    Ok(ask(client, node, path).await?.json()?)
}

/// Asks one node, unless it has just failed to report its status.
pub async fn ask(client: &Client, node: &NodeLine, path: &[&str]) -> Seen<Answer> {
    let known = client.clouds().iter().flat_map(|cloud| &cloud.nodes).find(|it| it.id == node.id);
    let known = known.filter(|_| node.role.is_some()).ok_or_else(|| silence(node))?;
    let timeout = client.patience().total.unwrap_or(NODE_TIMEOUT);
    client.transport().attempt(node.id.as_str(), &known.url, &Call::get(path), timeout).await.map_err(|failure| {
        match failure {
            http::Failure::Refused { problem, .. } => Error::Refused(problem).into(),
            http::Failure::Unsent(_) | http::Failure::Lost(_) => Missing::NoAnswer,
        }
    })
}

/// Why a node did not report its status.
pub fn silence(node: &NodeLine) -> Missing {
    if matches!(node.refusal.as_deref(), Some("unauthenticated" | "forbidden")) {
        Missing::Forbidden
    } else {
        Missing::NoAnswer
    }
}

impl From<Error> for Missing {
    fn from(error: Error) -> Self {
        match error.code() {
            Some("forbidden" | "unauthenticated") => Self::Forbidden,
            Some("not_found") => Self::TooOld,
            _ if error.is_retryable() => Self::NoAnswer,
            _ => Self::Other(error.to_string()),
        }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoAnswer => "no answer",
            Self::Forbidden => "it needs an administrator's token",
            Self::TooOld => "the node's version is too old",
            Self::Unfinished => "there are too many events for one run",
            Self::Other(why) => why,
        })
    }
}

impl Missing {
    pub fn fix(&self, seen: &Observed) -> Fix {
        match self {
            Self::NoAnswer => super::nodes::bring_back(seen),
            Self::Forbidden => Fix::new("with an administrator's context", "tercet doctor --context ADMIN_CONTEXT"),
            Self::TooOld => upgrade("each such machine"),
            Self::Unfinished => Fix::new("the nodes remember how far they got, so repeat", seen.tercet("doctor")),
            Self::Other(_) => Fix::new("after you have corrected that", seen.tercet("doctor")),
        }
    }
}

pub fn upgrade(machines: &str) -> Fix {
    Fix::new(
        format!("on {machines}, one at a time"),
        "sudo apt install ./tercet_*.deb && sudo systemctl restart 'tercetd@*'",
    )
}
