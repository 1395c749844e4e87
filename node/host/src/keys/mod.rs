//! Generates, stores (in mode 0600 files) and loads keys and certificates. A key file that other users can read is
//! refused, and the error gives the command that fixes it. Key material is never logged.

#[doc(hidden)]
pub mod admin_tokens;
pub mod certificates;
mod credentials;
pub mod files;
mod renewal;
mod sealing;
mod shown;
mod signing;
mod update;

#[doc(hidden)]
pub use admin_tokens::AdminTokens;
pub use admin_tokens::{ADMIN_PUBLIC, ADMIN_TOKEN, NEXT_ADMIN_TOKEN, PREVIOUS_ADMIN_TOKEN};
pub use certificates::{Authority, Pair, Plane};
#[doc(hidden)]
pub use credentials::{Credentials, reload_certificates};
pub use files::{KeyError, make_private_dir, read_private, write_private};
pub use renewal::follow;
#[doc(hidden)]
pub use renewal::{follow_with_alerts, warning as expiry_warning};
#[doc(hidden)]
pub use sealing::{SEALING_KEYS, SealingFile, SealingKeys};
pub use shown::{CertificateEnd, Certificates, Shown};
#[doc(hidden)]
pub use signing::{KeyFolder, SigningKeys, fits as fits_signer_set, forget_signer_sets};
pub use signing::{KeyStore, MemoryKeys, NEXT_SEED, SIGNER_SET};
#[doc(hidden)]
pub use tercet_api::authorities::fingerprint;
#[doc(hidden)]
pub use update::{PLANES, expect_step, finish_switch, next_key};

use crate::env::Entropy;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::path::Path;
use tercet_core::ids::FedId;
use tercet_core::register::tokens::SecretToken;
use tercet_core::signature::SigningKey;
use tercet_core::time::WallMillis;

/// File names inside a node's data folder.
pub const SIGNING_KEY: &str = "signing.key";
pub const PEER_CERT: &str = "peer.pem";
pub const PEER_KEY: &str = "peer.key";
pub const CLIENT_CERT: &str = "client.pem";
pub const CLIENT_KEY: &str = "client.key";
/// File names beside `cluster.toml`.
pub const PEER_CA: &str = "ca/peer.pem";
pub const CLIENT_CA: &str = "ca/client.pem";

/// A node's TLS certificate and private key, and the authority that it trusts.
pub struct TlsIdentity {
    pub ca: CertificateDer<'static>,
    pub cert: CertificateDer<'static>,
    pub key: PrivateKeyDer<'static>,
}

impl Clone for TlsIdentity {
    fn clone(&self) -> Self {
        Self { ca: self.ca.clone(), cert: self.cert.clone(), key: self.key.clone_key() }
    }
}

/// All keys of one node.
pub struct NodeKeys {
    pub signing: SigningKey,
    pub peer: TlsIdentity,
    pub client: TlsIdentity,
    /// SHA-256 of the admin bearer token.
    pub token_hash: [u8; 32],
}

impl NodeKeys {
    /// Loads a node's keys. `root` is the folder of `cluster.toml`, and `data` is the node's data folder.
    pub fn load(root: &Path, data: &Path) -> Result<Self, KeyError> {
        let [peer, client] = load_identities(root, data)?;
        Ok(Self {
            signing: load_signing_key(&data.join(SIGNING_KEY))?,
            peer,
            client,
            token_hash: admin_tokens::load_current(root)?.hash.0,
        })
    }
}

/// A fresh Ed25519 key.
pub fn make_signing_key(entropy: &dyn Entropy) -> SigningKey {
    SigningKey::from_seed(&random(entropy))
}

/// 32 fresh random bytes.
pub fn random(entropy: &dyn Entropy) -> [u8; 32] {
    let mut out = [0; 32];
    entropy.fill(&mut out);
    out
}

/// Writes a new token of this federation.
#[doc(hidden)]
pub fn make_token(path: &Path, fed: FedId, entropy: &dyn Entropy) -> Result<(), KeyError> {
    write_private(path, format!("{}\n", SecretToken::new(fed, &random(entropy)).to_text()).as_bytes())
}

pub fn write_signing_key(path: &Path, key: &SigningKey) -> Result<(), KeyError> {
    write_private(path, format!("{}\n", hex::encode(key.seed())).as_bytes())
}

/// Loads a signing key. Only lower-case hexadecimal is accepted, so that a damaged byte is never taken for another
/// spelling of the key.
pub fn load_signing_key(path: &Path) -> Result<SigningKey, KeyError> {
    let bytes = read_private(path)?;
    let mut seed = [0; 32];
    let read = hex::decode_to_slice(bytes.strip_suffix(b"\n").unwrap_or(&bytes), &mut seed);
    if read.is_err() || bytes.iter().any(u8::is_ascii_uppercase) {
        let what = "64 lower-case hexadecimal digits (an Ed25519 seed)".into();
        return Err(KeyError::Malformed { path: path.into(), what });
    }
    Ok(SigningKey::from_seed(&seed))
}

/// Reads a token from a private file, and trims the white space around it.
pub fn load_token(path: &Path) -> Result<String, KeyError> {
    let bytes = read_private(path)?;
    let text = tercet_core::text::decode(&bytes).map(|text| text.trim().to_owned()).unwrap_or_default();
    if text.is_empty() {
        return Err(KeyError::Malformed { path: path.into(), what: "a non-empty token".into() });
    }
    Ok(text)
}

/// Loads a node's TLS identities: one for other nodes, and one for clients.
#[doc(hidden)]
pub fn load_identities(root: &Path, data: &Path) -> Result<[TlsIdentity; 2], KeyError> {
    Ok([
        load_identity(&root.join(PEER_CA), &data.join(PEER_CERT), &data.join(PEER_KEY))?,
        load_identity(&root.join(CLIENT_CA), &data.join(CLIENT_CERT), &data.join(CLIENT_KEY))?,
    ])
}

/// The authorities in a file: one, or two during a rotation.
#[doc(hidden)]
pub fn load_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, KeyError> {
    let bytes = files::read(path)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let are_usable = |all: &Vec<CertificateDer<'_>>| {
        !all.is_empty() && all.iter().all(|ca| webpki::anchor_from_trusted_cert(ca).is_ok())
    };
    read.ok()
        .filter(are_usable)
        .ok_or_else(|| KeyError::Malformed { path: path.into(), what: "a certificate in PEM form".into() })
}

/// Orders a node's certificates from old to new: by the place of the issuer among `authorities`, and then by their expiry.
#[doc(hidden)]
pub fn certificate_order(
    path: &Path,
    authorities: &[CertificateDer<'_>],
) -> Result<(Option<usize>, WallMillis), KeyError> {
    let malformed = |_| KeyError::Malformed { path: path.into(), what: "a certificate in PEM form".into() };
    let certificate = CertificateDer::from_pem_slice(&files::read(path)?).map_err(malformed)?;
    Ok((authorities.iter().position(|ca| shown::is_issuer(ca, &certificate)), shown::end_of(&certificate)?))
}

fn load_identity(ca: &Path, cert: &Path, key: &Path) -> Result<TlsIdentity, KeyError> {
    let malformed = |path: &Path, what: &str| KeyError::Malformed { path: path.into(), what: what.into() };
    let certificate = |path: &Path| {
        let bytes = files::read(path)?;
        CertificateDer::from_pem_slice(&bytes).map_err(|_| malformed(path, "a certificate in PEM form"))
    };
    let mut key_bytes = read_private(key)?;
    let (mut authorities, certificate) = (load_authorities(ca)?, certificate(cert)?);
    // The node stopped between storing a certificate and putting its key in place.
    if fits(&certificate, &update::next_key(key)) {
        key_bytes = read_private(&update::next_key(key))?;
    }
    let issuer = authorities.iter().position(|ca| shown::is_issuer(ca, &certificate)).unwrap_or(0);
    let identity = TlsIdentity {
        ca: authorities.swap_remove(issuer),
        cert: certificate,
        key: PrivateKeyDer::from_pem_slice(&key_bytes).map_err(|_| malformed(key, "a private key in PEM form"))?,
    };
    let provider = tercet_api::tls::provider();
    CertifiedKey::from_der(vec![identity.cert.clone()], identity.key.clone_key(), &provider)
        .map_err(|_| malformed(key, &format!("the private key of {}", cert.display())))?;
    Ok(identity)
}

/// Whether the file holds the certificate's private key.
fn fits(certificate: &CertificateDer<'static>, key: &Path) -> bool {
    let key = read_private(key).ok().and_then(|bytes| PrivateKeyDer::from_pem_slice(&bytes).ok());
    let provider = tercet_api::tls::provider();
    key.is_some_and(|key| CertifiedKey::from_der(vec![certificate.clone()], key, &provider).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_in_a_signing_key_is_refused_or_is_another_key() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(SIGNING_KEY);
        let key = SigningKey::from_seed(&[0xab; 32]);
        write_signing_key(&path, &key).unwrap();
        assert_eq!(load_signing_key(&path).unwrap().seed(), key.seed());
        let bytes = std::fs::read(&path).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&path, bad).unwrap();
            // Another key is noticed by its public half, which everybody knows.
            assert!(!load_signing_key(&path).is_ok_and(|read| read.seed() == key.seed()), "bit {bit}");
        }
    }
}
