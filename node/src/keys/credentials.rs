//! The TLS authorities, certificates and cluster tokens of a running node, which it reads again from their files on request.

use super::{ADMIN_TOKEN, CLIENT_CA, Certificates, KeyError, PEER_CA, load_authorities, load_identities, load_token};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use subtle::ConstantTimeEq;
use tercet_core::ids::Hash;
use tercet_core::wire::sha256;
use tokio::sync::watch;

/// Beside `admin.token` during a rotation: the token that will replace it, and the one that it replaced.
pub const NEXT_ADMIN_TOKEN: &str = "admin.token.next";
pub const PREVIOUS_ADMIN_TOKEN: &str = "admin.token.previous";

/// The hashes of the cluster tokens that a node accepts: one, or two during a rotation.
#[derive(Clone)]
pub(crate) struct AdminTokens(watch::Sender<Vec<Hash>>);

impl AdminTokens {
    pub fn new(hash: Hash) -> Self {
        Self(watch::Sender::new(vec![hash]))
    }

    pub fn accepts(&self, hash: &Hash) -> bool {
        is_among(&self.0.borrow(), hash)
    }

    pub fn count(&self) -> usize {
        self.0.borrow().len()
    }

    /// Resolves once the token is no longer accepted.
    pub async fn withdrawn(&self, hash: &Hash) {
        // The sender outlives the wait, so there is no error.
        let _ = self.0.subscribe().wait_for(|accepted| !is_among(accepted, hash)).await;
    }

    /// Returns whether they changed. After an error, they stay as they were.
    fn reload(&self, root: &Path) -> Result<bool, KeyError> {
        let mut read = Vec::new();
        // A token moves through the files in this order, so a rotation's step cannot hide one from this loop.
        for file in [NEXT_ADMIN_TOKEN, ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN] {
            match load_token(&root.join(file)) {
                Err(KeyError::Missing { .. }) if file != ADMIN_TOKEN => {}
                token => read.push(sha256(token?.as_bytes())),
            }
        }
        read.sort_unstable();
        read.dedup();
        Ok(self.0.send_if_modified(|accepted| std::mem::replace(accepted, read) != *accepted))
    }
}

fn is_among(accepted: &[Hash], hash: &Hash) -> bool {
    accepted.iter().any(|known| known.0.ct_eq(&hash.0).into())
}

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::write_private;
    use futures::FutureExt;

    #[test]
    fn two_tokens_are_accepted_during_an_overlap_and_a_bad_file_changes_nothing() {
        let root = tempfile::tempdir().unwrap();
        let (root, [old, new]) = (root.path(), ["old", "new"].map(|token| sha256(token.as_bytes())));
        let write = |file, text: &str| write_private(&root.join(file), text.as_bytes()).unwrap();
        let tokens = AdminTokens::new(old);
        write(ADMIN_TOKEN, "old\n");
        assert!(!tokens.reload(root).unwrap());
        write(NEXT_ADMIN_TOKEN, "\u{feff}new\r\n");
        assert!(tokens.reload(root).unwrap() && tokens.accepts(&old) && tokens.accepts(&new));
        write(ADMIN_TOKEN, "");
        assert!(
            tokens.reload(root).is_err() && tokens.accepts(&old) && tokens.withdrawn(&old).now_or_never().is_none()
        );
        std::fs::rename(root.join(NEXT_ADMIN_TOKEN), root.join(ADMIN_TOKEN)).unwrap();
        assert!(tokens.reload(root).unwrap() && !tokens.accepts(&old) && tokens.accepts(&new));
        assert!(tokens.withdrawn(&old).now_or_never().is_some());
    }
}
