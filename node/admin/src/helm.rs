//! `tercetd helm`: one cloud's values for the chart in `packaging/helm`, and its Secret, which holds an archive for each node.
//! The names and ports here must match the chart's templates.

use super::archive::write_archive;
use super::create::{Addresses, Placed, Template, cluster_toml};
use super::renew::section_of;
use super::reports::Reports;
use anyhow::{Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::LocalBoxFuture;
use serde_json::{Map, Value, json};
use std::io::IsTerminal;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use tercet_backup::recovery::SECRET_MARKERS;
use tercet_core::ids::CloudId;
use tercetd_host::config::{Address, CloudSection, ClusterFile, Host, NodeSection, RAFT_DIR};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{CLIENT_CA, files, make_private_dir, write_private};

/// The port on which every pod listens for other nodes.
const POD_PEER_PORT: u16 = 7100;
/// Kubernetes adds 11 characters to a StatefulSet's name for a label, which may have 63.
const MAX_NAME_BYTES: usize = 52;

/// The arguments of `tercetd helm`.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum Helm {
    /// Print the values for `helm install -f -`; they hold no secret
    #[command(after_help = "Example:\n  tercetd helm values --cloud aws --config federation/cluster.toml > aws.json")]
    Values(Target),
    /// Print the Secret with the nodes' current keys, for `kubectl apply`
    #[command(after_help = "Example:\n  tercetd helm secret --cloud aws | kubectl apply --server-side -f -")]
    Secret(Target),
}

#[derive(Debug, clap::Args)]
pub struct Target {
    /// The cloud that the release runs
    #[arg(long, value_name = "NAME")]
    cloud: CloudId,
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", default_value = ".tercet/cluster.toml")]
    config: PathBuf,
}

impl Helm {
    /// Returns the JSON to print.
    pub fn run<'a>(&'a self, entropy: &'a dyn Entropy) -> LocalBoxFuture<'a, Result<String>> {
        Box::pin(async move {
            let value = match self {
                Self::Values(target) => target.values()?,
                Self::Secret(target) => target.secret(entropy).await?,
            };
            Ok(serde_json::to_string_pretty(&value)?)
        })
    }
}

impl Target {
    fn values(&self) -> Result<Value> {
        let file = ClusterFile::read_current(&self.config)?;
        let pods = pods(section_of(&self.config, &file, &self.cloud)?)?;
        let nodes = pods.iter().map(|node| {
            let (peer, client) = (node.peer_addr.get_ref(), node.client_addr.get_ref());
            let (name, host) = (node.id.get_ref(), client.host().to_string());
            json!({ "name": name, "host": host, "peerPort": peer.port(), "clientPort": client.port() })
        });
        let mut values = json!({
            "cloud": self.cloud,
            "nodes": Vec::from_iter(nodes),
            "config": self.pods_config(&file)?,
            "secret": self.name(),
        });
        let first = pods[0].client_addr.get_ref().host();
        let is_shared =
            pods.iter().flat_map(|it| [&it.peer_addr, &it.client_addr]).all(|it| it.get_ref().host() == first);
        if let (Host::Ip(ip), true) = (first, is_shared) {
            values["service"] = json!({ "loadBalancerIP": ip });
        }
        Ok(values)
    }

    async fn secret(&self, entropy: &dyn Entropy) -> Result<Value> {
        ensure!(
            !std::io::stdout().is_terminal(),
            "the Secret holds keys; pipe it into `kubectl apply --server-side -f -`, or redirect it to a file"
        );
        pods(section_of(&self.config, &ClusterFile::read_current(&self.config)?, &self.cloud)?)?;
        let reports = Reports::refresh(&self.config).await?;
        let file = ClusterFile::read_current(&self.config)?;
        let (config, mut data) = (self.pods_config(&file)?, Map::new());
        for node in pods(section_of(&self.config, &file, &self.cloud)?)? {
            let (id, dir, mut archive) = (node.id.get_ref(), file.data_dir(node), Vec::new());
            ensure!(
                !dir.join(RAFT_DIR).exists(),
                "{} has state, and a pod that starts from such a copy can fork its cloud's log. After a restore, install the chart \
                 with restore=true (see docs/start/helm.md), and then delete the `raft` and `state` directories here",
                dir.display()
            );
            write_archive(&self.config, id, &reports, Some(&config), entropy, &mut archive).await?;
            data.insert(format!("{id}.tar"), BASE64_STANDARD.encode(archive).into());
        }
        // Prometheus verifies the nodes with it.
        data.insert("client-ca.pem".into(), BASE64_STANDARD.encode(files::read(&file.root().join(CLIENT_CA))?).into());
        let markers = file.root().join(SECRET_MARKERS);
        make_private_dir(&markers)?;
        write_private(&markers.join(self.cloud.as_str()), b"")?;
        let metadata = json!({ "name": self.name(), "labels": { "app.kubernetes.io/name": "tercet" } });
        Ok(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data }))
    }

    /// The name of the Secret, and of the Service below which the pods have their names.
    fn name(&self) -> String {
        format!("tercet-{}", self.cloud)
    }

    /// The pods' cluster.toml. They reach each other directly, which works because a peer certificate names no host.
    fn pods_config(&self, file: &ClusterFile) -> Result<String> {
        let place = |cloud: &CloudSection, node: &NodeSection| -> Result<Placed> {
            let (id, client) = (node.id.get_ref(), node.client_addr.get_ref());
            let mut at = Addresses { peer: node.peer_addr.get_ref().clone(), client: client.clone(), listen: None };
            if cloud.name == self.cloud {
                ensure!(client.port() != POD_PEER_PORT, "{id} needs another port for clients than {POD_PEER_PORT}");
                at.peer = format!("{id}.{}:{POD_PEER_PORT}", self.name()).parse::<Address>()?;
                at.listen = node.listen.filter(IpAddr::is_unspecified).or(Some(Ipv4Addr::UNSPECIFIED.into()));
            }
            Ok(Placed::at(id, at))
        };
        let mut placed = Vec::new();
        for cloud in &file.clouds {
            placed.push(cloud.nodes.iter().map(|node| place(cloud, node)).collect::<Result<Vec<_>>>()?);
        }
        Ok(cluster_toml(&Template::from_file(file, None)?, file.api, &placed))
    }
}

/// A cloud's nodes in the order of their numbers. They must have the names that a StatefulSet gives its pods.
fn pods(cloud: &CloudSection) -> Result<Vec<&NodeSection>> {
    let (name, mut nodes) = (&cloud.name, Vec::from_iter(&cloud.nodes));
    nodes.sort_by_key(|node| node.id.get_ref().as_str().len());
    let ids = Vec::from_iter(nodes.iter().map(|node| node.id.get_ref().as_str()));
    let is_numbered = ids.first().and_then(|it| it.rsplit_once('-')).is_some_and(|(prefix, first)| {
        let first = first.parse::<u16>().map(usize::from);
        first.is_ok_and(|first| ids.iter().enumerate().all(|(at, id)| *id == format!("{prefix}-{}", first + at)))
    });
    if !is_numbered || ids.contains(&name.as_str()) {
        bail!(
            "the nodes of {name} are {}, but pods are numbered consecutively; create the cluster with names such as {name}-1, {name}-2 \
             and {name}-3",
            ids.join(", ")
        );
    }
    let is_label = |it: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        it.len() <= MAX_NAME_BYTES && it.bytes().all(is_allowed) && !it.starts_with('-') && !it.ends_with('-')
    };
    if let Some(wrong) = ids.into_iter().chain([name.as_str()]).find(|it| !is_label(it)) {
        bail!(
            "Kubernetes does not take the name {wrong}; create the cluster with names of up to {MAX_NAME_BYTES} lower-case letters, \
             digits and hyphens"
        );
    }
    Ok(nodes)
}
