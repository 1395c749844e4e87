//! The cluster token. Administrators have `admin.token`. A node needs only `admin.pub`, which grants no access to any
//! cloud. A node that finds `admin.token` reads that, and ignores `admin.pub`.

use super::{KeyError, files, load_token, write_private};
use std::path::Path;
use subtle::ConstantTimeEq;
use tercet_core::ids::Hash;
use tercet_core::register::tokens::PublicToken;
use tokio::sync::watch;

pub const ADMIN_TOKEN: &str = "admin.token";
/// The files beside `admin.token` during a rotation: the token that will replace it, and the token that it replaced.
pub const NEXT_ADMIN_TOKEN: &str = "admin.token.next";
pub const PREVIOUS_ADMIN_TOKEN: &str = "admin.token.previous";
/// The hash and the public key of `admin.token`.
pub const ADMIN_PUBLIC: &str = "admin.pub";

/// A rotation moves a token through the files in this order. Reading them in the same order cannot miss a token that is
/// moved concurrently.
#[doc(hidden)]
pub const TOKEN_FILES: [&str; 3] = [NEXT_ADMIN_TOKEN, ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN];
#[doc(hidden)]
pub const PUBLIC_FILES: [&str; 3] = ["admin.pub.next", ADMIN_PUBLIC, "admin.pub.previous"];

/// The cluster tokens that a node accepts: one, or two during a rotation.
#[derive(Clone)]
#[doc(hidden)]
pub struct AdminTokens(watch::Sender<Accepted>);

#[derive(PartialEq)]
struct Accepted {
    tokens: Vec<PublicToken>,
    /// Whether they were read from the secret token files rather than the public ones.
    on_disk: bool,
}

impl AdminTokens {
    /// Accepts one unbound token, given by its hash.
    pub fn new(hash: Hash) -> Self {
        Self(watch::Sender::new(Accepted { tokens: vec![PublicToken::unbound(hash)], on_disk: false }))
    }

    /// Accepts the token with this hash. Its public key is loaded from the folder of `cluster.toml`, if it is there.
    pub fn of_folder(root: &Path, hash: Hash) -> Self {
        let token = load_current(root).ok().filter(|token| token.hash == hash).unwrap_or(PublicToken::unbound(hash));
        Self(watch::Sender::new(Accepted { tokens: vec![token], on_disk: has_token(root) }))
    }

    pub fn accepts(&self, hash: &Hash) -> bool {
        self.0.borrow().has(hash)
    }

    /// The hash of the accepted token that has this public key.
    pub fn with_key(&self, key: &[u8; 32]) -> Option<Hash> {
        let has_key = |token: &&PublicToken| token.key.is_some_and(|own| own.to_bytes() == *key);
        self.0.borrow().tokens.iter().find(has_key).map(|token| token.hash)
    }

    pub fn hashes(&self) -> Vec<Hash> {
        self.0.borrow().tokens.iter().map(|token| token.hash).collect()
    }

    pub fn count(&self) -> usize {
        self.0.borrow().tokens.len()
    }

    pub fn is_any_unbound(&self) -> bool {
        self.0.borrow().tokens.iter().any(|token| token.key.is_none())
    }

    /// Whether the node's folder has `admin.token`.
    pub fn is_on_disk(&self) -> bool {
        self.0.borrow().on_disk
    }

    /// Resolves once the token is no longer accepted.
    pub async fn withdrawn(&self, hash: &Hash) {
        // The sender outlives the wait, so there is no error.
        let _ = self.0.subscribe().wait_for(|accepted| !accepted.has(hash)).await;
    }

    /// Reloads the accepted tokens, and returns whether they changed. An error leaves them unchanged.
    pub(super) fn reload(&self, root: &Path) -> Result<bool, KeyError> {
        let (on_disk, mut tokens) = (has_token(root), load_all(root)?);
        tokens.sort_unstable_by_key(|token| token.hash);
        tokens.dedup();
        let read = Accepted { tokens, on_disk };
        Ok(self.0.send_if_modified(|accepted| std::mem::replace(accepted, read) != *accepted))
    }
}

impl Accepted {
    fn has(&self, hash: &Hash) -> bool {
        self.tokens.iter().any(|known| known.hash.0.ct_eq(&hash.0).into())
    }
}

/// The public part of the cluster token in the folder of `cluster.toml`.
#[doc(hidden)]
pub fn load_current(root: &Path) -> Result<PublicToken, KeyError> {
    load(root, if has_token(root) { ADMIN_TOKEN } else { ADMIN_PUBLIC })
}

/// The tokens that a node in this folder accepts, the newest first.
#[doc(hidden)]
pub fn load_all(root: &Path) -> Result<Vec<PublicToken>, KeyError> {
    let mut tokens = Vec::new();
    for file in if has_token(root) { TOKEN_FILES } else { PUBLIC_FILES } {
        match load(root, file) {
            Err(KeyError::Missing { .. }) if file != ADMIN_TOKEN && file != ADMIN_PUBLIC => {}
            token => tokens.push(token?),
        }
    }
    Ok(tokens)
}

/// The public part of one of [`TOKEN_FILES`], if that exists.
#[doc(hidden)]
pub fn load_if_present(root: &Path, file: &str) -> Result<Option<PublicToken>, KeyError> {
    root.join(file).exists().then(|| load(root, file)).transpose()
}

/// Makes the public files match the token files, if the folder has `admin.token`.
#[doc(hidden)]
pub fn publish(root: &Path) -> Result<(), KeyError> {
    if !has_token(root) {
        return Ok(());
    }
    for (token, public) in TOKEN_FILES.into_iter().zip(PUBLIC_FILES) {
        match load(root, token) {
            Err(KeyError::Missing { .. }) => files::remove(&root.join(public))?,
            token => write_public(&root.join(public), &token?)?,
        }
    }
    Ok(())
}

/// The file that a new node gets. An unbound token is copied itself: every cloud receives it anyway.
#[doc(hidden)]
pub fn file_for_nodes(root: &Path) -> &'static str {
    let is_unbound = load(root, ADMIN_TOKEN).is_ok_and(|token| token.key.is_none());
    if is_unbound { ADMIN_TOKEN } else { ADMIN_PUBLIC }
}

#[doc(hidden)]
pub fn write_public(path: &Path, token: &PublicToken) -> Result<(), KeyError> {
    write_private(path, format!("{}\n", serde_json::json!(token)).as_bytes())
}

fn has_token(root: &Path) -> bool {
    root.join(ADMIN_TOKEN).exists()
}

fn load(root: &Path, file: &str) -> Result<PublicToken, KeyError> {
    // Anyone who can replace a public file can choose the token, so its permissions are checked like a secret's.
    let path = root.join(file);
    let text = load_token(&path)?;
    let malformed = |what: &str| KeyError::Malformed { path, what: what.into() };
    match (serde_json::from_str::<PublicToken>(&text), PUBLIC_FILES.contains(&file)) {
        (Ok(public), true) => Ok(public),
        (Err(_), false) => Ok(PublicToken::of(&text)),
        (Err(_), true) => Err(malformed("the hash and the public key of a token")),
        // Every cloud knows the text of `admin.pub`, so it must never be accepted as a token.
        (Ok(_), false) => Err(malformed("a token, but the text of admin.pub")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tercet_core::ids::FedId;
    use tercet_core::register::tokens::SecretToken;
    use tercet_core::wire::sha256;

    #[test]
    fn two_tokens_are_accepted_during_an_overlap_and_a_bad_file_changes_nothing() {
        let root = tempfile::tempdir().unwrap();
        let (root, [old, new]) = (root.path(), ["old", "new"].map(|token| sha256(token.as_bytes())));
        let write = |file, text: &str| write_private(&root.join(file), text.as_bytes()).unwrap();
        write(ADMIN_TOKEN, "old\n");
        let tokens = AdminTokens::of_folder(root, old);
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

    #[test]
    fn the_public_file_replaces_the_token_and_is_no_token_itself() {
        let root = tempfile::tempdir().unwrap();
        let (root, token) = (root.path(), SecretToken::new(FedId([1; 32]), &[2; 32]).to_text());
        let public = PublicToken::of(&token);
        write_private(&root.join(ADMIN_TOKEN), token.as_bytes()).unwrap();
        publish(root).unwrap();
        assert_eq!(file_for_nodes(root), ADMIN_PUBLIC);
        std::fs::remove_file(root.join(ADMIN_TOKEN)).unwrap();
        let tokens = AdminTokens::of_folder(root, public.hash);
        assert!(!tokens.reload(root).unwrap() && !tokens.is_on_disk() && !tokens.is_any_unbound());
        assert_eq!(tokens.with_key(&public.key.unwrap().to_bytes()), Some(public.hash));
        std::fs::copy(root.join(ADMIN_PUBLIC), root.join(ADMIN_TOKEN)).unwrap();
        assert!(tokens.reload(root).unwrap_err().to_string().contains("the text of admin.pub"));
    }
}
