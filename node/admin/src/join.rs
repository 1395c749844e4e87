//! `tercetd join`: prepares a new node's directory. The node generates its keys (`request`), the holder of the certificate authorities
//! certifies them (`approve`), and the node stores the result (`accept`). No key that the node generates leaves its machine.

use super::certificates::{Authorities, expect_own_host};
use super::create::{place_node, write_json};
use super::machines::{enabling, is_local};
use super::{pending, renewing, tercetd};
use anyhow::{Context, Result, bail, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::epochs::Opening;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::members::owner_of_name;
use tercet_core::quote::Command;
use tercet_core::register::tokens::PublicToken;
use tercetd_host::config::{
    Address, ClusterFile, Config, Host, IDENTITY_FILE, Identity, JOIN_FILE, Joined, node_dir, read_json, read_lists,
};
use tercetd_host::env::Entropy;
use tercetd_host::keys::admin_tokens;
use tercetd_host::keys::certificates::{TLS_KEY_BYTES, make_tls_key, tls_public_key};
use tercetd_host::keys::{
    self, files, make_private_dir, make_signing_key, read_private, write_private, write_signing_key,
};

/// The largest request or approval, in bytes.
const MAX_INPUT_BYTES: u64 = 4 << 20;
/// The approved request, kept where it was approved.
const REQUEST_FILE: &str = "request.json";
pub(super) const CLUSTER_FILE: &str = "cluster.toml";

/// A new node's name, addresses and public TLS keys. It holds no secret.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Request {
    node: NodeId,
    peer_addr: Address,
    client_addr: Address,
    listen: Option<IpAddr>,
    peer_key: String,
    client_key: String,
}

/// The node's certificates, and the files that all nodes share. It holds the cluster's token only if that is an unbound one.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Approval {
    request: Request,
    cloud: CloudId,
    peer_certificate: String,
    client_certificate: String,
    cluster_toml: String,
    genesis: Genesis,
    openings: Vec<Opening>,
    members: MemberLists,
    peer_ca: String,
    client_ca: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    public_token: Option<PublicToken>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sealing: Option<keys::SealingFile>,
}

/// Generates a node's keys below `root`, unless it has them, and returns its request as JSON.
pub fn request_join(
    root: &Path,
    node: &NodeId,
    [peer_addr, client_addr]: [Address; 2],
    listen: Option<IpAddr>,
    entropy: &dyn Entropy,
) -> Result<String> {
    Ok(serde_json::to_string_pretty(&request(root, node, [peer_addr, client_addr], listen, entropy)?)?)
}

/// Certifies the request in `input` (`-` is stdin), and returns the approval as JSON.
pub fn approve_join(config: &Path, input: &Path) -> Result<String> {
    let (name, source) = open_input(input)?;
    let request = read_input(&name, source, "the output of `tercetd join request`")?;
    Ok(serde_json::to_string_pretty(&approve(config, request)?)?)
}

/// Stores the approval from `source` below `root`, and says what to do next.
pub(super) fn accept_approval(root: &Path, name: &str, source: impl Read) -> Result<String> {
    accept(
        &root.join(CLUSTER_FILE),
        root,
        &read_input(name, source, "the output of `tercetd join approve` or `export`")?,
    )
}

/// Runs `request`, `approve` and `accept` for a cluster on this machine, and picks free ports.
pub fn join_locally(config: &Path, node: &NodeId, entropy: &dyn Entropy) -> Result<String> {
    let file = ClusterFile::read_current(config)?;
    let cloud = cloud_for(&ClusterFile::read(config)?, node)?;
    ensure!(file.find(node).is_err(), "{node} is already a member of {cloud}; choose a new name");
    let neighbour = file.clouds.iter().filter(|it| it.name == cloud).flat_map(|it| &it.nodes).find(|it| is_local(it));
    let neighbour = neighbour.with_context(|| {
        format!(
            "the nodes of {cloud} do not listen on loopback addresses; use `tercetd join request` on the new machine"
        )
    })?;
    let ip = match neighbour.peer_addr.get_ref().host() {
        Host::Ip(ip) => *ip,
        Host::Name(_) => Ipv4Addr::LOCALHOST.into(),
    };
    let addresses = match Joined::read(&node_dir(file.root(), node))? {
        Some(joined) => [joined.peer_addr, joined.client_addr],
        None => place_node(node, ip).map(|placed| [placed.at.peer, placed.at.client])?,
    };
    accept(config, file.root(), &approve(config, request(file.root(), node, addresses, None, entropy)?)?)
}

/// Fails if the node's own directory records that it was removed, or the folder that its cloud was replaced.
pub fn check_not_removed(config: &Path, node: &NodeId) -> Result<()> {
    // `Config::load` reports what is wrong with the files.
    let Ok(file) = ClusterFile::read(config) else { return Ok(()) };
    let dir = file.find(node).map_or_else(|_| node_dir(file.root(), node), |(_, entry)| file.data_dir(entry));
    let mut lists = read_lists(&dir).unwrap_or_default().lists;
    let stored = lists.len();
    // A replaced cloud's nodes store no list of its successor, but the cluster folder does.
    if let (Ok(roots), Ok(known)) = (file.roots(), file.member_lists()) {
        lists.extend(known.lists.into_iter().filter(|list| roots.first_epoch(&list.cloud) > 0));
    }
    let is_own = |cloud: &CloudId| match file.find(node) {
        Ok((section, _)) => section.name == *cloud,
        Err(_) => owner_of_name(node, file.clouds.iter().map(|it| &it.name)) == Some(cloud),
    };
    let Some(at) = lists.iter().position(|list| is_own(&list.cloud) && list.is_removed(node)) else { return Ok(()) };
    let disks = if at < stored { "Delete" } else { "That cloud was replaced; for an investigation, keep" };
    bail!(
        "{node} was removed from cloud {}, and cannot return. {disks} {}; to use this machine again, join with a new name \
         (`tercetd join --help`)",
        lists[at].cloud,
        dir.display()
    )
}

/// Records new TLS keys in the directory of a node that joined from another machine, so that it can still repeat its request.
pub(super) fn record_new_keys(dir: &Path) -> Result<()> {
    if has_request(dir) { record_keys(dir, public_keys(dir)?) } else { Ok(()) }
}

/// Records a joined node's new public TLS keys in its stored request.
pub(super) fn record_keys(dir: &Path, [peer_key, client_key]: [String; 2]) -> Result<()> {
    let path = dir.join(REQUEST_FILE);
    write_json(&path, &Request { peer_key, client_key, ..read_json(&path, "a request")? })
}

pub(super) fn has_request(dir: &Path) -> bool {
    dir.join(REQUEST_FILE).exists()
}

/// Writes new certificates for the recorded keys of a node that joined from another machine.
pub(super) fn certify_again(authorities: &Authorities, dir: &Path, node: &NodeId, host: &Host) -> Result<()> {
    let Request { peer_key, client_key, .. } = read_json(&dir.join(REQUEST_FILE), "a request")?;
    let [peer, client] = authorities.certify_keys(node, host, &decode_keys([&peer_key, &client_key])?)?;
    write_private(&dir.join(keys::PEER_CERT), peer.as_bytes())?;
    Ok(write_private(&dir.join(keys::CLIENT_CERT), client.as_bytes())?)
}

pub(super) fn decode_keys(texts: [&str; 2]) -> Result<[Vec<u8>; 2]> {
    let [peer, client] = texts.map(|text| hex::decode(text).ok().filter(|key| key.len() == TLS_KEY_BYTES));
    Ok(peer.zip(client).context("a public key in the request is damaged; copy the request again")?.into())
}

fn request(
    root: &Path,
    node: &NodeId,
    [peer_addr, client_addr]: [Address; 2],
    listen: Option<IpAddr>,
    entropy: &dyn Entropy,
) -> Result<Request> {
    for address in [&peer_addr, &client_addr] {
        ensure!(
            address.is_connectable(),
            "{address} is not an address that others can connect to; give the node's reachable address and a fixed port, and \
             use --listen for the local one"
        );
    }
    let is_one_port = peer_addr == client_addr || (listen.is_some() && peer_addr.port() == client_addr.port());
    ensure!(!is_one_port, "--peer-addr and --client-addr need different ports");
    let dir = node_dir(root, node);
    super::create::make_cluster_folder(root)?;
    make_private_dir(&dir)?;
    // No signer set names this key. The node generates its real one when it becomes a voter.
    if !dir.join(IDENTITY_FILE).exists() && !dir.join(keys::SIGNING_KEY).exists() {
        write_signing_key(&dir.join(keys::SIGNING_KEY), &make_signing_key(entropy))?;
    }
    for name in [keys::PEER_KEY, keys::CLIENT_KEY].into_iter().filter(|name| !dir.join(name).exists()) {
        write_private(&dir.join(name), make_tls_key()?.as_bytes())?;
    }
    let [peer_key, client_key] = public_keys(&dir)?;
    Ok(Request { node: node.clone(), peer_addr, client_addr, listen, peer_key, client_key })
}

fn approve(config: &Path, request: Request) -> Result<Approval> {
    let file = ClusterFile::read(config)?;
    let (root, node) = (file.root(), &request.node);
    let (cloud, members, dir) = (cloud_for(&file, node)?, file.member_lists()?, node_dir(root, node));
    // A member that repeats its request gets new certificates.
    if members.of(&cloud).is_some_and(|list| list.is_member(node)) {
        let approved = read_json::<Request>(&dir.join(REQUEST_FILE), "a request").ok();
        let is_same = approved
            .is_some_and(|it| (it.peer_key, it.client_key) == (request.peer_key.clone(), request.client_key.clone()));
        ensure!(
            is_same,
            "{node} is already a member of {cloud}, with other keys; join with a new name, and replace {node}"
        );
    }
    let genesis: Genesis = read_json(&root.join(&file.federation.genesis), "the genesis")?;
    ensure!(
        pending::epochs(root, &cloud)?.is_empty(),
        "a renewal of {cloud} has not started; start its nodes, or run `{}`",
        renewing(config, &cloud).words("--cancel")
    );
    expect_own_host(&ClusterFile::read_current(config)?, &cloud, node, &request.client_addr)?;
    let openings: Vec<Opening> = read_json(&root.join(&file.federation.openings), "the epochs")?;
    let keys_of_node = decode_keys([&request.peer_key, &request.client_key])?;
    let [peer_certificate, client_certificate] =
        Authorities::open(&file, None)?.certify_keys(node, request.client_addr.host(), &keys_of_node)?;
    let (token, public_token) = match admin_tokens::file_for_nodes(root) {
        keys::ADMIN_TOKEN => (Some(text(read_private(&root.join(keys::ADMIN_TOKEN))?)?), None),
        _ => (None, Some(admin_tokens::load_current(root)?)),
    };
    let approval = Approval {
        sealing: super::sealing::for_joining(root, &file.roots()?, &cloud)?,
        openings: pending::openings_for(root, &cloud, &openings)?,
        cloud,
        peer_certificate,
        client_certificate,
        cluster_toml: text(files::read(config)?)?,
        genesis,
        members,
        peer_ca: text(files::read(&root.join(keys::PEER_CA))?)?,
        client_ca: text(files::read(&root.join(keys::CLIENT_CA))?)?,
        token,
        public_token,
        request,
    };
    make_private_dir(&dir)?;
    write_json(&dir.join(REQUEST_FILE), &approval.request)?;
    write_json(&dir.join(JOIN_FILE), &approval.joined())?;
    Ok(approval)
}

fn accept(config: &Path, root: &Path, approval: &Approval) -> Result<String> {
    let Request { node, peer_addr, client_addr, peer_key, client_key, .. } = &approval.request;
    let dir = node_dir(root, node);
    ensure!(
        public_keys(&dir).is_ok_and(|held| held == [peer_key.clone(), client_key.clone()]),
        "{} does not hold the keys that this approval certifies; run this command on the machine of {node}, with the --data-dir \
         of its `tercetd join request`",
        dir.display()
    );
    // The machine's own cluster.toml may have local edits.
    let is_new = !config.exists();
    let file = if is_new { ClusterFile::parse(&approval.cluster_toml, config)? } else { ClusterFile::read(config)? };
    let genesis_file = root.join(&file.federation.genesis);
    if genesis_file.exists() && read_json::<Genesis>(&genesis_file, "the genesis")? != approval.genesis {
        bail!("{} belongs to another cluster, so nothing was changed; choose another --data-dir", root.display());
    }
    make_private_dir(&root.join("ca"))?;
    write_json(&genesis_file, &approval.genesis)?;
    write_json(&root.join(&file.federation.openings), &approval.openings)?;
    for (path, text) in [
        (root.join(keys::PEER_CA), &approval.peer_ca),
        (root.join(keys::CLIENT_CA), &approval.client_ca),
        (dir.join(keys::PEER_CERT), &approval.peer_certificate),
        (dir.join(keys::CLIENT_CERT), &approval.client_certificate),
    ] {
        write_private(&path, text.as_bytes())?;
    }
    if let Some(token) = &approval.token {
        write_private(&root.join(keys::ADMIN_TOKEN), token.as_bytes())?;
    }
    if let Some(public) = &approval.public_token {
        admin_tokens::write_public(&root.join(keys::ADMIN_PUBLIC), public)?;
        // An outdated `admin.token` is removed, because the node would prefer it to the new `admin.pub`.
        if admin_tokens::load_current(root).ok() != Some(*public) {
            files::remove(&root.join(keys::ADMIN_TOKEN))?;
        }
    }
    if is_new {
        write_private(config, approval.cluster_toml.as_bytes())?;
    }
    let about_secrets = super::sealing::accept(&dir, approval.sealing.as_ref())?;
    let is_renewal = read_lists(&dir).is_ok_and(|lists| lists.header().is_some()) && dir.join(IDENTITY_FILE).exists();
    if !is_renewal && approval.members.header().is_some() {
        let mut lists = approval.members.clone();
        lists.renewals = read_lists(&dir).unwrap_or_default().renewals;
        write_private(&dir.join(LISTS_FILE), &lists.to_file())?;
    } else if !approval.members.root_updates.is_empty() {
        // The node may have been down during a root update, without which it cannot verify the new openings.json.
        write_private(&root.join(LISTS_FILE), &approval.members.to_file())?;
    }
    write_json(&dir.join(JOIN_FILE), &approval.joined())?;
    write_json(&dir.join(IDENTITY_FILE), &Identity { fed_id: approval.genesis.fed_id(), node: node.clone() })?;
    Config::load(config, node)?;
    if approval.members.of(&approval.cloud).is_some_and(|list| list.is_member(node)) {
        return Ok(format!(
            "{node} has new certificates. If it is running, it loads them within 30 s (immediately on SIGHUP)."
        ));
    }
    let adding =
        |words| Command::new(words).arg(node).option("--peer-addr", peer_addr).option("--client-addr", client_addr);
    Ok(format!(
        "{node} is ready to join {cloud}. Start it with `{enable}`, or:

  {run}

Then, where the root key of {cloud} is, run one of:

  {add}
  {replace}{about_secrets}",
        cloud = approval.cloud,
        enable = enabling(node),
        run = tercetd("run", config).option("--node", node),
        add = adding("tercet member add"),
        replace = adding("tercet member replace OLD"),
    ))
}

impl Approval {
    fn joined(&self) -> Joined {
        let Request { peer_addr, client_addr, listen, .. } = self.request.clone();
        Joined { cloud: self.cloud.clone(), peer_addr, client_addr, listen }
    }
}

/// The cloud that a new node of this name joins. `file` is cluster.toml as written.
fn cloud_for(file: &ClusterFile, node: &NodeId) -> Result<CloudId> {
    let lists = file.member_lists()?;
    let is_removed = file.owner_of(node).and_then(|cloud| lists.of(cloud)).is_some_and(|list| list.is_removed(node));
    ensure!(
        !is_removed && file.find(node).is_err(),
        "{node} is or was a node of this cluster; a new node needs a new name"
    );
    let clouds = || file.clouds.iter().map(|cloud| &cloud.name);
    owner_of_name(node, clouds()).cloned().with_context(|| {
        let prefixes: Vec<String> = clouds().map(|cloud| format!("{cloud}-")).collect();
        format!("a new node's name must begin with its cloud's: one of {}; {node} does not", prefixes.join(", "))
    })
}

/// The public halves of a node's peer and client keys, in hexadecimal.
fn public_keys(dir: &Path) -> Result<[String; 2]> {
    let public = |name| -> Result<String> { Ok(hex::encode(tls_public_key(&text(read_private(&dir.join(name))?)?)?)) };
    Ok([public(keys::PEER_KEY)?, public(keys::CLIENT_KEY)?])
}

fn text(bytes: Vec<u8>) -> Result<String> {
    Ok(tercet_core::text::decode(&bytes)?.into_owned())
}

/// A file, or stdin for `-`, with its name for messages.
pub(super) fn open_input(path: &Path) -> Result<(String, Box<dyn Read>)> {
    if path == Path::new("-") {
        return Ok(("the standard input".into(), Box::new(std::io::stdin())));
    }
    let file = std::fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok((path.display().to_string(), Box::new(file)))
}

fn read_input<T: DeserializeOwned>(name: &str, source: impl Read, what: &str) -> Result<T> {
    let mut bytes = Vec::new();
    source.take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes).with_context(|| format!("cannot read {name}"))?;
    ensure!(
        bytes.len() as u64 <= MAX_INPUT_BYTES,
        "{name} is larger than {MAX_INPUT_BYTES} bytes; it should be {what}"
    );
    ensure!(!bytes.is_empty(), "{name} is empty; see the error of the command that should have written it");
    let parsed = text(bytes).and_then(|text| Ok(serde_json::from_str(&text)?));
    parsed.with_context(|| format!("{name} is not {what}"))
}
