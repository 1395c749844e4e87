//! The TLS authorities, certificates and cluster tokens of a running node, which it reads again from their files on request.

use super::{AdminTokens, CLIENT_CA, Certificates, KeyError, PEER_CA, load_authorities, load_identities};
use crate::mutex::lock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use tercet_api::authorities::FINGERPRINT_BYTES;
use tercet_api::credentials::{NextKeys, Update};
use tercet_core::ids::Hash;
use tercet_core::wire::sha256;

/// The most agents whose authority is remembered. A further one counts as not having followed.
const MAX_AGENTS: usize = 100_000;

/// Everything that a node reloads while it runs.
#[doc(hidden)]
pub struct Credentials {
    /// The folder of `cluster.toml`, and the node's data folder. The lock serializes reloads, so that stale contents
    /// never overwrite newer ones.
    folders: Mutex<(PathBuf, PathBuf)>,
    pub certificates: Certificates,
    pub tokens: AdminTokens,
    /// The client authority that each agent named in its latest heartbeat to this node. Agents name one only during a rotation.
    kept: Mutex<BTreeMap<String, String>>,
}

impl Credentials {
    pub fn new(root: PathBuf, data: PathBuf, certificates: Certificates, tokens: AdminTokens) -> Self {
        Self { folders: Mutex::new((root, data)), certificates, tokens, kept: Mutex::default() }
    }

    pub fn data_folder(&self) -> PathBuf {
        lock(&self.folders).1.clone()
    }

    /// Records the newest client authority that an agent says it trusts.
    pub fn hear(&self, agent: &str, authority: Option<&str>) {
        let mut kept = lock(&self.kept);
        kept.remove(agent);
        if let Some(authority) = authority.filter(|it| it.len() == FINGERPRINT_BYTES && kept.len() < MAX_AGENTS) {
            kept.insert(agent.to_owned(), authority.to_owned());
        }
    }

    pub fn is_trusted_by(&self, agent: &str, authority: &str) -> bool {
        lock(&self.kept).get(agent).is_some_and(|it| it == authority)
    }

    /// Reads all files again, and returns whether anything changed. Tokens are reloaded even if a certificate is unusable.
    pub fn reload(&self) -> Result<bool, KeyError> {
        let (root, data) = &*lock(&self.folders);
        let (tokens, certificates) = (self.tokens.reload(root), reload_certificates(root, data, &self.certificates));
        Ok(tokens? | certificates?)
    }

    /// Identifies the authorities, the issuers and the tokens in use.
    pub fn digest(&self) -> Hash {
        let names = |plane: &super::Shown| {
            Vec::from_iter(plane.authorities().iter().chain([&plane.issuer()]).map(super::fingerprint))
        };
        let Certificates { peer, client } = &self.certificates;
        sha256(serde_json::json!([names(peer), names(client), self.tokens.hashes()]).to_string().as_bytes())
    }

    pub fn next_keys(&self) -> anyhow::Result<NextKeys> {
        super::update::next_keys(&lock(&self.folders).1)
    }

    /// Encrypts the node's signing key for a request whose signature the caller has checked.
    pub fn sealed_signing_key(&self, recipient: &Hash) -> anyhow::Result<Vec<u8>> {
        let key = super::load_signing_key(&lock(&self.folders).1.join(super::SIGNING_KEY))?;
        tercet_sealing::seal_signing_key(recipient, &key)
            .ok_or_else(|| anyhow::anyhow!("the recipient is no public key"))
    }

    /// Writes the files of an update, whose signature the caller has checked. It does not load them.
    pub fn update(&self, update: &Update) -> anyhow::Result<()> {
        let (root, data) = &*lock(&self.folders);
        super::update::apply(root, data, update)
    }

    /// Whether a rotation has begun and not finished, so that an old authority or token is still accepted.
    pub fn overlap(&self) -> bool {
        let Certificates { peer, client } = &self.certificates;
        self.tokens.count() > 1 || peer.authorities().len() > 1 || client.authorities().len() > 1
    }
}

#[doc(hidden)]
pub fn reload_certificates(root: &Path, data: &Path, certificates: &Certificates) -> Result<bool, KeyError> {
    let [peer, client] = load_identities(root, data)?;
    let peer = certificates.peer.reload(&peer, load_authorities(&root.join(PEER_CA))?)?;
    Ok(certificates.client.reload(&client, load_authorities(&root.join(CLIENT_CA))?)? | peer)
}
