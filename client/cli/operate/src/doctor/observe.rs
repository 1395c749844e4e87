//! Queries every node and cloud once, concurrently. A missing answer is recorded with its reason.

use super::Fix;
use super::credentials::{Declared, ExpiringFile};
use super::replacement::Replacements;
use super::undecided::{self, Searches};
use crate::commands::status::confirm_convictions;
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use tercet::client::Patience;
use tercet::http::{self, Answer, Call};
use tercet::status::{CloudStatus, ClusterStatus, NODE_TIMEOUT, NodeDetails, NodeLine};
use tercet::{Client, Context, Error, OneCloud, Reply, ReplyError};
use tercet_api::alerts::Alert;
use tercet_api::anchors::Anchors;
use tercet_api::backups::Backups;
use tercet_api::credentials::TokenStatus;
use tercet_api::diagnostics::Diagnostics;
use tercet_api::objects::Object;
use tercet_api::program::Program;
use tercet_api::services::Service;
use tercet_api::status::Version;
use tercet_api::traffic::HostRoute;
use tercet_cli_kit::session::Globals;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::leases::Scope;
use tercet_core::quote::Command;
use tercet_core::traffic::{Health, ZONE};

pub type Seen<T> = Result<T, Missing>;

/// Why there is no answer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Missing {
    NoAnswer,
    Forbidden,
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
    /// Among the accounts that the caller may see, which include its own.
    #[serde(skip)]
    pub expiring_files: Vec<ExpiringFile>,
    /// `None` in a cluster without a root update.
    #[serde(skip)]
    pub replacements: Option<Seen<Replacements>>,
    /// `None` unless a cloud has been convicted or replaced.
    #[serde(skip)]
    pub undecided: Option<Seen<Searches>>,
    pub backups: BTreeMap<CloudId, Seen<Backups>>,
    /// The names that a quorum lists; empty if they cannot be read.
    #[serde(skip)]
    pub backup_policies: Vec<String>,
    pub anchors: BTreeMap<CloudId, Seen<Anchors>>,
    /// The agreed alerts, and those that rest on this cloud.
    pub alerts: BTreeMap<CloudId, Seen<Vec<Alert>>>,
    #[serde(skip)]
    pub workloads: Seen<Workloads>,
    #[serde(skip)]
    pub genesis: Seen<Genesis>,
    /// The value of `--context` that commands need to reach this cluster.
    #[serde(skip)]
    pub context: Option<PathBuf>,
    /// The cluster's configuration, if it is on this machine.
    #[serde(skip)]
    pub config: Option<PathBuf>,
}

/// The services, queues, roles and zones of the cluster, as two clouds report them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Workloads {
    /// For each replica: its cloud, and whether it may be running.
    pub services: Vec<(String, Vec<(CloudId, bool)>)>,
    /// With their homes.
    pub queues: Vec<(String, CloudId)>,
    pub roles: Vec<(String, Scope)>,
    pub zones: Vec<String>,
    /// With the clouds in which they have an endpoint that is not down.
    pub hosts: Vec<(String, BTreeSet<CloudId>)>,
}

impl Observed {
    pub async fn of(globals: &Globals, context: &Context, client: &Client) -> Self {
        let ((mut status, node_details), listed) =
            tokio::join!(client.cluster_status_with_details(), client.cluster_alerts());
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
        let (of_nodes, of_clouds, workloads, tokens, credentials, backup_policies) = tokio::join!(
            of_nodes,
            of_clouds,
            workloads(client, &status),
            tokens,
            credentials(client, &status),
            backup_policies(client, &status)
        );
        let (versions, diagnostics) = of_nodes.into_iter().unzip();
        let mut seen = Self {
            node_details,
            versions,
            diagnostics,
            tokens: tokens.into_iter().collect(),
            expiring_files: credentials.as_ref().map(Declared::expiring_files).unwrap_or_default(),
            credentials,
            unproven,
            replacements: None,
            undecided: None,
            backups: BTreeMap::new(),
            backup_policies: backup_policies.unwrap_or_default(),
            anchors: BTreeMap::new(),
            alerts: BTreeMap::new(),
            workloads,
            genesis: context
                .trust_bundle()
                .map(|trust| trust.genesis)
                .map_err(|error| Missing::Other(error.to_string())),
            context: globals.context.clone(),
            config: Some(context.folder().join("cluster.toml")).filter(|path| path.exists()),
            status: status.clone(),
        };
        for (cloud, (backups, anchors)) in status.clouds.iter().zip(of_clouds) {
            // Lists omit the objects that an account may not see, so an empty list proves nothing unless the caller is
            // an administrator.
            let is_partial = anchors.as_ref().err() == Some(&Missing::Forbidden);
            let is_its_own = |alert: &&Alert| alert.cloud.as_ref().is_none_or(|it| *it == cloud.cloud);
            let alerts = match listed.unanswered.contains(&cloud.cloud) {
                _ if is_partial => Err(Missing::Forbidden),
                true => Err(cloud.nodes.iter().map(silence).max().unwrap_or(Missing::NoAnswer)),
                false => Ok(listed.alerts.iter().filter(is_its_own).cloned().collect()),
            };
            seen.alerts.insert(cloud.cloud.clone(), alerts);
            seen.backups.insert(cloud.cloud.clone(), backups);
            seen.anchors.insert(cloud.cloud.clone(), anchors);
        }
        let is_refused = seen.anchors.values().any(|it| it.as_ref().err() == Some(&Missing::Forbidden));
        if is_refused && !seen.is_quorum(seen.anchors.iter().filter(|(_, it)| it.is_ok()).map(|(cloud, _)| cloud)) {
            (seen.workloads, seen.credentials) = (Err(Missing::Forbidden), Err(Missing::Forbidden));
        }
        seen.read_what_is_left(context, client).await;
        seen
    }

    /// Reads what a conviction or a root update has left to do. It asks nothing in a cluster that has had neither.
    async fn read_what_is_left(&mut self, context: &Context, client: &Client) {
        let mut may_be_marked = self.status.clouds.iter().any(|cloud| cloud.convicted);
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

    /// A command of the CLI without arguments, ready for pasting.
    pub fn tercet(&self, words: &'static str) -> Command {
        self.with_context(Command::new("tercet").words(words))
    }

    /// Completes a command of the CLI, so that it can be pasted.
    pub fn with_context(&self, command: Command) -> Command {
        self.context.iter().fold(command, |command, path| command.path_option("--context", path))
    }

    /// Completes a `tercetd` command with its `--config` option, so that it can be pasted.
    pub fn with_config(&self, command: Command) -> Command {
        command.path_option("--config", self.config.clone().unwrap_or_else(|| "cluster.toml".into()))
    }
}

async fn of_cloud(client: &Client, cloud: &CloudStatus) -> (Seen<Backups>, Seen<Anchors>) {
    // Ask the cloud's best node, because a hung node must not be waited for again.
    let Some(node) = best_node(cloud) else {
        let why = cloud.nodes.iter().map(silence).max().unwrap_or(Missing::NoAnswer);
        return (Err(why.clone()), Err(why));
    };
    tokio::join!(from_node(client, node, &["v1", "backups"]), from_node(client, node, &["v1", "audit", "anchors"]))
}

pub(super) fn best_node(cloud: &CloudStatus) -> Option<&NodeLine> {
    cloud
        .nodes
        .iter()
        .filter(|node| node.role.is_some())
        .max_by_key(|node| (node.role.as_deref() == Some("leader"), node.applied))
}

/// Fails at once if too few clouds have reported their status, because a cloud that hangs must not be waited for again.
fn expect_quorum(client: &Client, status: &ClusterStatus) -> Seen<()> {
    let answering = status.clouds.iter().filter(|cloud| best_node(cloud).is_some());
    client.is_quorum(answering.map(|cloud| &cloud.cloud)).then_some(()).ok_or(Missing::NoAnswer)
}

async fn workloads(client: &Client, status: &ClusterStatus) -> Seen<Workloads> {
    expect_quorum(client, status)?;
    // The clouds are asked again if a change has reached only one of them.
    let client = client.with_patience(Patience::interactive(client.patience().total.unwrap_or(NODE_TIMEOUT)));
    Ok(client.quorum("the workloads", workloads_at).await?.into_inner())
}

async fn workloads_at(cloud: OneCloud) -> Reply<Workloads> {
    let (services, queues, roles, zones, routes) = tokio::try_join!(
        cloud.services(),
        cloud.queues(),
        cloud.objects(Some("role"), false),
        cloud.objects(Some(ZONE), false),
        cloud.routes(None, None)
    )?;
    let service = |service: Service| {
        let may_run = |state: &str| state != "dead" && !state.starts_with("does not run");
        (service.name, service.devices.into_iter().map(|it| (it.facts.cloud, may_run(&it.state))).collect())
    };
    let host = |host: HostRoute| {
        (host.host, host.shares.into_iter().filter(|it| it.health != Health::Down).map(|it| it.cloud).collect())
    };
    let role = |role: Object| Some((role.name, serde_json::from_value(role.spec?.get("scope")?.clone()).ok()?));
    let all = services.zip(queues).zip(roles.zip(zones)).zip(routes);
    Ok(all.map(|(((services, queues), (roles, zones)), routes)| Workloads {
        services: services.into_iter().map(service).collect(),
        queues: queues.into_iter().map(|queue| (queue.name, queue.home)).collect(),
        roles: roles.objects.into_iter().filter_map(role).collect(),
        zones: zones.objects.into_iter().map(|zone| zone.name).collect(),
        hosts: routes.hosts.into_iter().map(host).collect(),
    }))
}

async fn credentials(client: &Client, status: &ClusterStatus) -> Seen<Declared> {
    expect_quorum(client, status)?;
    Ok(Declared::read(client).await?)
}

async fn backup_policies(client: &Client, status: &ClusterStatus) -> Seen<Vec<String>> {
    expect_quorum(client, status)?;
    Ok(client.agreed_objects("backup-policy", false).await?.into_iter().map(|it| it.into_inner().name).collect())
}

async fn from_node<T: DeserializeOwned>(client: &Client, node: &NodeLine, path: &[&str]) -> Seen<T> {
    Ok(ask(client, node, path).await?.json()?)
}

/// Asks one node, unless it has just failed to report its status.
pub async fn ask(client: &Client, node: &NodeLine, path: &[&str]) -> Seen<Answer> {
    let mut all = client.clouds().iter().flat_map(|cloud| cloud.nodes.iter().map(|it| (&cloud.name, it)));
    let (cloud, known) =
        all.find(|(_, it)| it.id == node.id).filter(|_| node.role.is_some()).ok_or_else(|| silence(node))?;
    let timeout = client.patience().total.unwrap_or(NODE_TIMEOUT);
    let answer = client.transport().ask_node(cloud, node.id.as_str(), &known.url, &Call::get(path), timeout).await;
    answer
        .believe("a finding names the node or cloud that it rests on, and its command takes nothing from there")
        .map_err(|failure| match failure {
            http::Failure::Refused { problem, .. } => Error::Refused(problem).into(),
            http::Failure::Unsent(_) | http::Failure::Lost(_) => Missing::NoAnswer,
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

impl From<ReplyError> for Missing {
    fn from(error: ReplyError) -> Self {
        Error::from(error).into()
    }
}

impl From<Error> for Missing {
    fn from(error: Error) -> Self {
        match error.code() {
            Some("forbidden" | "unauthenticated") => Self::Forbidden,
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
            Self::Unfinished => Fix::new("the nodes remember how far they got, so repeat", seen.tercet("doctor")),
            Self::Other(_) => Fix::new("after you have corrected that", seen.tercet("doctor")),
        }
    }
}
