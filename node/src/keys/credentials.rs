//! The TLS authorities, certificates and cluster tokens of a running node, which it reads again from their files on request.

use super::{AdminTokens, CLIENT_CA, Certificates, KeyError, PEER_CA, load_authorities, load_identities};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Everything that a node reloads while it runs.
pub(crate) struct Credentials {
    /// The folder of `cluster.toml`, and the node's own. Locked during a reload, so that an older reading never wins.
    folders: Mutex<(PathBuf, PathBuf)>,
    pub certificates: Certificates,
    pub tokens: AdminTokens,
}

impl Credentials {
    pub fn new(root: PathBuf, data: PathBuf, certificates: Certificates, tokens: AdminTokens) -> Self {
        Self { folders: Mutex::new((root, data)), certificates, tokens }
    }

    /// Reads all files again, and returns whether anything changed. Tokens are reloaded even if a certificate is unusable.
    pub fn reload(&self) -> Result<bool, KeyError> {
        let (root, data) = &*crate::federation::lock(&self.folders);
        let (tokens, certificates) = (self.tokens.reload(root), reload_certificates(root, data, &self.certificates));
        Ok(tokens? | certificates?)
    }

    /// Whether a rotation has begun and not finished, so that an old authority or token is still accepted.
    pub fn overlap(&self) -> bool {
        let Certificates { peer, client } = &self.certificates;
        self.tokens.count() > 1 || peer.authorities().len() > 1 || client.authorities().len() > 1
    }
}

pub(super) fn reload_certificates(root: &Path, data: &Path, certificates: &Certificates) -> Result<bool, KeyError> {
    let [peer, client] = load_identities(root, data)?;
    let peer = certificates.peer.reload(&peer, load_authorities(&root.join(PEER_CA))?)?;
    Ok(certificates.client.reload(&client, load_authorities(&root.join(CLIENT_CA))?)? | peer)
}
