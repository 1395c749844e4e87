//! `tercetd certificates`: a cluster's certificate authorities, the node certificates they issue, and renewal of those
//! certificates while the nodes run.

use super::create::write_pair;
use super::machines::{copying, is_local};
use super::{context, join, tercetd};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use tercet_core::ids::{CloudId, FedId, NodeId};
use tercetd_host::config::{Address, ClusterFile, Host, IDENTITY_FILE, Joined, node_dir};
use tercetd_host::keys::{
    Authority, CLIENT_CA, PEER_CA, PEER_KEY, Plane, load_authorities, make_private_dir, read_private,
};

/// Both authorities of a federation, with their private keys.
pub struct Authorities {
    fed: FedId,
    peer: Authority,
    client: Authority,
}

impl Authorities {
    pub fn make(fed: FedId) -> Result<Self> {
        Ok(Self { fed, peer: Authority::make(Plane::Peer, &fed)?, client: Authority::make(Plane::Client, &fed)? })
    }

    /// Like `renew`, and says how to replace a key that is lost. The nodes of `absent` cannot take part in that.
    pub fn open(file: &ClusterFile, absent: Option<&CloudId>) -> Result<Self> {
        let keys = [Plane::Peer, Plane::Client].map(|plane| key_path(file.root(), plane));
        if let Some(missing) = keys.iter().find(|key| matches!(key.try_exists(), Ok(false))) {
            let skipped = file.clouds.iter().filter(|it| Some(&it.name) == absent).flat_map(|it| &it.nodes);
            bail!(
                "{}: the file is missing, and issuing certificates needs this CA key. Run this command where the cluster was \
                 created, or copy the key here. If it is lost, replace the authorities with the root keys, and then repeat this \
                 command:\n\n  {}",
                missing.display(),
                tercetd("rotate tls --all", file.path()).options("--skip", skipped.map(|node| node.id.get_ref()))
            );
        }
        Self::renew(file.root(), *file.roots()?.fed_id())
    }

    /// Loads the authorities whose keys are beside `cluster.toml`, and gives them fresh self-signed certificates.
    pub fn renew(root: &Path, fed: FedId) -> Result<Self> {
        let authority = |plane: Plane| read_authority(&key_path(root, plane), plane, &fed);
        Ok(Self { fed, peer: authority(Plane::Peer)?, client: authority(Plane::Client)? })
    }

    /// Writes both authorities into the folder `ca`.
    pub fn write(&self, root: &Path) -> Result<()> {
        let folder = root.join("ca");
        make_private_dir(&folder)?;
        write_pair(&folder, "peer", &self.peer.pair)?;
        write_pair(&folder, "client", &self.client.pair)
    }

    /// The peer and client certificates for a node's own public keys.
    pub fn certify_keys(&self, node: &NodeId, host: &Host, [peer, client]: &[Vec<u8>; 2]) -> Result<[String; 2]> {
        Ok([self.peer.certify_peer_key(&self.fed, node, peer)?, self.client.certify_api_key(node, host, client)?])
    }

    /// Writes both certificates of a node, which clients reach at `host`, into its folder.
    pub fn certify(&self, folder: &Path, node: &NodeId, host: &Host) -> Result<()> {
        write_pair(folder, "peer", &self.peer.certify_peer(&self.fed, node)?)?;
        write_pair(folder, "client", &self.client.certify_api(node, host)?)
    }
}

fn key_path(root: &Path, plane: Plane) -> PathBuf {
    root.join("ca").join(format!("{}.key", plane.as_str()))
}

/// Refuses a certificate for another cloud's host, with which a node could answer in that cloud's name. A host stays a cloud's own,
/// whatever another lists later, if cluster.toml gives it to that cloud, or this folder has approved it for the node.
pub(super) fn expect_own_host(file: &ClusterFile, cloud: &CloudId, node: &NodeId, address: &Address) -> Result<()> {
    let host = address.host();
    let node_there = |file: &ClusterFile, is_own: bool| {
        let mut nodes = file.clouds.iter().filter(|it| (it.name == *cloud) == is_own).flat_map(|it| &it.nodes);
        let found = nodes.find(|it| [&it.peer_addr, &it.client_addr].iter().any(|it| it.get_ref().host() == host));
        found.map(|it| it.id.get_ref().clone())
    };
    let Some(other) = node_there(file, false) else { return Ok(()) };
    let is_approved = Joined::read(&node_dir(file.root(), node))?.is_some_and(|it| it.client_addr.host() == host);
    ensure!(
        is_approved || node_there(&file.as_written()?, true).is_some(),
        "{host} is the host of {other}, so {node} gets no certificate for it; give it a host of its own cloud"
    );
    Ok(())
}

/// Loads an authority from its key file, and gives it a fresh self-signed certificate.
pub(super) fn read_authority(path: &Path, plane: Plane, fed: &FedId) -> Result<Authority> {
    let key = read_private(path).context(
        "issuing certificates needs the CA key, which is kept where the cluster was created; run this \
         command there, or copy the key here. If it is lost, run `tercetd rotate tls --all` in the folder that has the root keys",
    )?;
    let key = String::from_utf8(key).with_context(|| format!("{} is not text", path.display()))?;
    Ok(Authority::renew(plane, fed, &key)?)
}

/// Makes new certificates for all nodes whose folders are here, for the addresses that `cluster.toml` now has, and says how they get to
/// the nodes.
pub fn renew_certificates(config: &Path) -> Result<String> {
    let file = ClusterFile::read_current(config)?;
    let root = file.root();
    let authorities = Authorities::open(&file, None)?;
    let (mut here, mut away, mut refused) = (Vec::new(), Vec::new(), String::new());
    for (cloud, node) in file.clouds.iter().flat_map(|cloud| cloud.nodes.iter().map(move |node| (cloud, node))) {
        let dir = file.data_dir(node);
        match expect_own_host(&file, &cloud.name, node.id.get_ref(), node.client_addr.get_ref()) {
            Err(why) => refused += &format!("\n{why}."),
            Ok(()) if dir.join(IDENTITY_FILE).exists() || join::has_request(&dir) => here.push(node),
            Ok(()) => away.push(node),
        }
    }
    if here.is_empty() {
        bail!("{}: no node directory was found; run this command where the cluster was created", root.display());
    }
    // During a rotation, the files list a second authority, which must stay.
    if [PEER_CA, CLIENT_CA].iter().all(|file| !load_authorities(&root.join(file)).is_ok_and(|listed| listed.len() > 1))
    {
        authorities.write(root)?;
    }
    for node in &here {
        let (dir, id, host) = (file.data_dir(node), node.id.get_ref(), node.client_addr.get_ref().host());
        match dir.join(PEER_KEY).exists() || dir.join(IDENTITY_FILE).exists() {
            true => authorities.certify(&dir, id, host).and_then(|()| join::record_new_keys(&dir))?,
            false => join::certify_again(&authorities, &dir, id, host)?,
        }
    }
    context::write_again(&file)?;
    let mut out = format!(
        "{} nodes have new certificates for the addresses in {}, and context.toml was updated. Nodes that run from \
         this directory load them within 30 s without a restart (immediately on SIGHUP). If a node's address \
         changed, restart that node, and send SIGHUP to the others so that they reload its address.",
        here.len(),
        config.display()
    );
    out += &refused;
    for node in away {
        out += &format!(
            "\n{} got no certificates, because its directory ({}) is not on this machine. Run `tercetd rotate tls --all`, \
             or this command in the folder that approved it.",
            node.id.get_ref(),
            file.data_dir(node).display()
        );
    }
    if !here.iter().all(|node| is_local(node)) {
        out += "\n\nCopy the new files to each node that runs on another machine:\n";
        for node in here {
            out += &format!("\n{}", copying(root, node, false));
        }
    }
    Ok(out)
}
