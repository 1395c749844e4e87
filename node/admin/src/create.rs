//! Creates a cluster in a directory, for `tercetd up` and `tercetd create`: addresses, certificate authorities, keys,
//! genesis, epochs and the default tenant. `cluster.toml` is written last, so a directory that contains it is complete.

use super::certificates::Authorities;
use super::context;
use anyhow::{Context, Result, bail};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use tercet_core::certificate::{TRUST_VERSION, TrustBundle};
use tercet_core::content::TenantSecret;
use tercet_core::epochs::Opening;
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::ids::{CloudId, FedId, NodeId, TenantId};
use tercet_core::roots::Roots;
use tercet_core::rules::RULES;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::tenants::{Confirm, Tenant};
use tercetd_host::config::{Address, ApiSection, ClusterFile, EngineKind, IDENTITY_FILE, Identity, RaftSection};
use tercetd_host::env::Entropy;
use tercetd_host::keys::{self, Pair, make_private_dir, make_signing_key, write_private, write_signing_key};

/// The folder of the clouds' root keys.
pub(super) const ROOTS: &str = "roots";
/// The default tenant's limit on events that wait for FINAL in one cloud.
const DEFAULT_MAX_PENDING: u64 = 1_000_000;

/// The shape of a new federation, before it has keys and addresses.
#[derive(Debug, Clone)]
pub struct Template {
    pub clouds: Vec<CloudTemplate>,
    pub quorum: u32,
    pub engine: EngineKind,
    pub raft: RaftSection,
    /// A node that is not named here gets free ports on a loopback address.
    pub addresses: BTreeMap<NodeId, Addresses>,
}

/// A node's addresses for other nodes and for clients, and the IP address to bind if those are not its own.
#[derive(Debug, Clone, Copy)]
pub struct Addresses<A = SocketAddr> {
    pub peer: A,
    pub client: A,
    pub listen: Option<IpAddr>,
}

impl From<Addresses> for Addresses<Address> {
    fn from(Addresses { peer, client, listen }: Addresses) -> Self {
        Self { peer: peer.into(), client: client.into(), listen }
    }
}

#[derive(Debug, Clone)]
pub struct CloudTemplate {
    pub name: CloudId,
    pub weight: u32,
    pub region: String,
    pub nodes: Vec<NodeId>,
}

impl Template {
    /// The default template: aws, azure and gcp with equal weights.
    pub fn standard(nodes_per_cloud: usize) -> Result<Self> {
        let clouds = ["aws", "azure", "gcp"].map(|name| {
            let nodes = numbered(name, nodes_per_cloud)?;
            Ok(CloudTemplate { name: CloudId::new(name)?, weight: 1, region: "local".into(), nodes })
        });
        let clouds = clouds.into_iter().collect::<Result<_>>()?;
        let (engine, raft) = (EngineKind::default(), RaftSection::default());
        Ok(Self { clouds, quorum: 2, engine, raft, addresses: BTreeMap::new() })
    }

    /// The clouds, weights, nodes and settings of a file, without its addresses.
    pub fn from_file(file: &ClusterFile, nodes_per_cloud: Option<usize>) -> Result<Self> {
        let clouds = file.clouds.iter().map(|cloud| {
            let nodes = match nodes_per_cloud {
                Some(count) => numbered(cloud.name.as_str(), count)?,
                None => cloud.nodes.iter().map(|node| node.id.get_ref().clone()).collect(),
            };
            let (weight, region) = (*cloud.weight.get_ref(), cloud.region.clone());
            Ok(CloudTemplate { name: cloud.name.clone(), weight, region, nodes })
        });
        let clouds = clouds.collect::<Result<_>>()?;
        let quorum = *file.federation.quorum.get_ref();
        Ok(Self { clouds, quorum, engine: file.storage.engine, raft: file.raft, addresses: BTreeMap::new() })
    }
}

fn numbered(cloud: &str, count: usize) -> Result<Vec<NodeId>> {
    (1..=count).map(|n| Ok(NodeId::new(format!("{cloud}-{n}"))?)).collect()
}

/// A node with its addresses. The listeners hold the ports until all are chosen.
pub(super) struct Placed {
    node: NodeId,
    pub at: Addresses<Address>,
    _held: Option<[TcpListener; 2]>,
}

impl Placed {
    pub fn at(node: &NodeId, at: Addresses<Address>) -> Self {
        Self { node: node.clone(), at, _held: None }
    }
}

/// Creates a cluster in `dir`, which may exist but must not hold a cluster.
pub fn create(dir: &Path, template: &Template, entropy: &dyn Entropy) -> Result<()> {
    let given = template.addresses.iter().map(|(node, at)| (node.clone(), (*at).into()));
    create_at(dir, template, &given.collect(), entropy)
}

/// Like `create`, with these addresses in place of the template's. They may contain host names.
pub fn create_at(
    dir: &Path,
    template: &Template,
    addresses: &BTreeMap<NodeId, Addresses<Address>>,
    entropy: &dyn Entropy,
) -> Result<()> {
    create_with(dir, template, addresses, ApiSection::default(), entropy)
}

/// Like `create_at`, with these settings of the API.
pub(super) fn create_with(
    dir: &Path,
    template: &Template,
    addresses: &BTreeMap<NodeId, Addresses<Address>>,
    api: ApiSection,
    entropy: &dyn Entropy,
) -> Result<()> {
    if dir.join(ROOTS).exists() || holds_state(dir) {
        bail!(
            "{}: the directory contains keys or state of a cluster, but no cluster.toml; restore that file (each \
             machine of the cluster has a copy), or choose another --data-dir. If the cluster's creation was \
             interrupted, or you no longer need the cluster, remove the directory",
            dir.display()
        );
    }
    make_cluster_folder(dir)?;
    let placed = place(template, addresses)?;
    let roots: Vec<SigningKey> = template.clouds.iter().map(|_| make_signing_key(entropy)).collect();
    let voters = template.clouds.iter().zip(&roots).map(|(cloud, root)| Voter {
        cloud: cloud.name.clone(),
        weight: cloud.weight,
        root_key: root.public(),
    });
    let mut voters: Vec<Voter> = voters.collect();
    voters.sort_by(|a, b| a.cloud.cmp(&b.cloud));
    let genesis = Genesis { voters, quorum: template.quorum, nonce: keys::random(entropy) }.starting_with(RULES);
    genesis.check()?;
    let openings = make_nodes(dir, template, &placed, &genesis, &roots, entropy)?;
    make_tenant(dir, entropy)?;
    keys::make_token(&dir.join(keys::ADMIN_TOKEN), genesis.fed_id(), entropy)?;
    keys::admin_tokens::publish(dir)?;
    write_json(&dir.join("genesis.json"), &genesis)?;
    write_json(&dir.join("openings.json"), &openings)?;
    write_json(&dir.join("trust.json"), &TrustBundle { version: TRUST_VERSION, genesis, openings })?;
    let clouds =
        template.clouds.iter().zip(&placed).map(|(cloud, nodes)| {
            (&cloud.name, nodes.iter().map(|placed| (&placed.node, &placed.at.client)).collect())
        });
    context::write(dir, clouds)?;
    write_private(&dir.join("cluster.toml"), cluster_toml(template, api, &placed).as_bytes())?;
    Ok(())
}

/// Creates a folder for a cluster's or a node's keys, which git does not stage.
pub(super) fn make_cluster_folder(dir: &Path) -> Result<()> {
    make_private_dir(dir)?;
    tercet_keys::git::protect_cluster_folder(dir).with_context(|| format!("cannot write to {}", dir.display()))
}

fn holds_state(dir: &Path) -> bool {
    let nodes = std::fs::read_dir(dir.join("nodes")).into_iter().flatten().flatten();
    nodes.into_iter().any(|node| node.path().join("raft").exists())
}

/// Takes the given addresses, and else chooses free ports, each cloud on its own loopback address.
fn place(template: &Template, addresses: &BTreeMap<NodeId, Addresses<Address>>) -> Result<Vec<Vec<Placed>>> {
    let mut order: Vec<&CloudId> = template.clouds.iter().map(|cloud| &cloud.name).collect();
    order.sort();
    let cloud = |cloud: &CloudTemplate| {
        let rank = order.iter().position(|name| **name == cloud.name).unwrap_or_default();
        let address = IpAddr::V4(Ipv4Addr::new(127, 0, rank as u8 + 1, 1));
        // Systems other than Linux give only 127.0.0.1 to loopback.
        let address = if TcpListener::bind((address, 0)).is_ok() { address } else { Ipv4Addr::LOCALHOST.into() };
        let place = |node| match addresses.get(node) {
            Some(at) => Ok(Placed::at(node, at.clone())),
            None => place_node(node, address),
        };
        cloud.nodes.iter().map(place).collect::<Result<Vec<_>>>()
    };
    template.clouds.iter().map(cloud).collect()
}

pub(super) fn place_node(node: &NodeId, address: IpAddr) -> Result<Placed> {
    let listen = || TcpListener::bind((address, 0)).with_context(|| format!("cannot listen on {address}"));
    let held = [listen()?, listen()?];
    let at = Addresses { peer: held[0].local_addr()?, client: held[1].local_addr()?, listen: None };
    Ok(Placed { node: node.clone(), at: at.into(), _held: Some(held) })
}

fn make_nodes(
    dir: &Path,
    template: &Template,
    placed: &[Vec<Placed>],
    genesis: &Genesis,
    roots: &[SigningKey],
    entropy: &dyn Entropy,
) -> Result<Vec<Opening>> {
    let fed = genesis.fed_id();
    let authorities = Authorities::make(fed)?;
    authorities.write(dir)?;
    make_private_dir(&dir.join(ROOTS))?;
    super::sealing::create(dir, &fed, template.clouds.iter().map(|cloud| &cloud.name).zip(roots))?;
    let mut openings = Vec::new();
    for ((cloud, root), nodes) in template.clouds.iter().zip(roots).zip(placed) {
        write_signing_key(&dir.join(ROOTS).join(format!("{}.key", cloud.name)), root)?;
        let mut node_keys = Vec::new();
        for node in nodes {
            let folder = dir.join("nodes").join(node.node.as_str());
            make_private_dir(&folder)?;
            let key = make_signing_key(entropy);
            write_signing_key(&folder.join(keys::SIGNING_KEY), &key)?;
            super::sealing::for_node(dir, &Roots::new(genesis), &cloud.name, root, false)?.write(&folder)?;
            authorities.certify(&folder, &node.node, node.at.client.host())?;
            write_json(&folder.join(IDENTITY_FILE), &Identity { fed_id: fed, node: node.node.clone() })?;
            node_keys.push((node.node.clone(), key.public()));
        }
        node_keys.sort_by(|a, b| a.0.cmp(&b.0));
        let threshold = node_keys.len() as u32 / 2 + 1;
        openings.push(sign_opening(&fed, &cloud.name, 0, node_keys, threshold, root));
    }
    openings.sort_by(|a, b| a.cloud.cmp(&b.cloud));
    Ok(openings)
}

pub(super) fn sign_opening(
    fed: &FedId,
    cloud: &CloudId,
    number: u32,
    keys: Vec<(NodeId, tercet_core::signature::PublicKey)>,
    threshold: u32,
    root: &SigningKey,
) -> Opening {
    let unsigned = Signature([0; 64]);
    let mut opening = Opening { cloud: cloud.clone(), number, keys, threshold, root_signature: unsigned };
    opening.root_signature = root.sign(&opening.bytes(fed));
    opening
}

fn make_tenant(dir: &Path, entropy: &dyn Entropy) -> Result<()> {
    let folder = dir.join("tenants");
    make_private_dir(&folder)?;
    let key = make_signing_key(entropy);
    write_signing_key(&folder.join("default.key"), &key)?;
    let tenant = Tenant {
        id: TenantId::new("default")?,
        secret: TenantSecret(keys::random(entropy)),
        confirm: Confirm::Auto,
        keys: vec![key.public()],
        unsigned: false,
        max_pending: DEFAULT_MAX_PENDING,
    };
    write_json(&folder.join("default.json"), &tenant)
}

pub(super) fn write_pair(folder: &Path, name: &str, pair: &Pair) -> Result<()> {
    write_private(&folder.join(format!("{name}.pem")), pair.cert_pem.as_bytes())?;
    Ok(write_private(&folder.join(format!("{name}.key")), pair.key_pem.as_bytes())?)
}

pub(super) fn write_json<T: serde::Serialize>(path: &Path, value: &T) -> Result<()> {
    let mut bytes = serde_json::to_vec_pretty(value)?;
    bytes.push(b'\n');
    Ok(write_private(path, &bytes)?)
}

pub(super) fn cluster_toml(template: &Template, api: ApiSection, placed: &[Vec<Placed>]) -> String {
    let mut out = format!(
        "# Made by `tercetd`. One node by hand: tercetd run --config cluster.toml --node {}\n\n\
         [federation]\nquorum = {}\ngenesis = \"genesis.json\"\nopenings = \"openings.json\"\n",
        placed[0][0].node, template.quorum
    );
    for (cloud, nodes) in template.clouds.iter().zip(placed) {
        let region = toml::Value::from(cloud.region.clone());
        let _ = write!(out, "\n[[clouds]]\nname = \"{}\"\nweight = {}\nregion = {region}\n", cloud.name, cloud.weight);
        for Placed { node, at: Addresses { peer, client, listen }, .. } in nodes {
            let _ = write!(
                out,
                "\n[[clouds.nodes]]\nid = \"{node}\"\npeer_addr = \"{peer}\"\nclient_addr = \"{client}\"\ndata_dir = \"nodes/{node}\"\n"
            );
            if let Some(listen) = listen {
                let _ = writeln!(out, "listen = \"{listen}\"");
            }
        }
    }
    let RaftSection { heartbeat_ms, election_min_ms, election_max_ms } = template.raft;
    let _ = write!(
        out,
        "\n[storage]\nengine = \"{}\"\n\n[raft]\nheartbeat_ms = {heartbeat_ms}\nelection_min_ms = {election_min_ms}\nelection_max_ms = {election_max_ms}\n",
        template.engine.as_str()
    );
    if let Some(connections) = api.connections_per_address {
        let _ = write!(out, "\n[api]\nconnections_per_address = {connections}\n");
    }
    out
}
