//! The signed statement from which clients learn a new TLS authority (PROTOCOL.md, "Client authorities").

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use tercet_core::ids::{CloudId, FedId};
use tercet_core::roots::{RootSignature, Roots};
use tercet_core::signature::SigningKey;
use tercet_core::wire::{Writer, sha256};

/// The header of an agent's heartbeat during a rotation: the newest authority that the agent would trust after a restart.
#[doc(hidden)]
pub const KEPT_HEADER: &str = "tercet-authority";
/// The length of a [`fingerprint`].
#[doc(hidden)]
pub const FINGERPRINT_BYTES: usize = 16;
/// The most earlier authorities that a statement names. Beyond that, it leaves out the oldest.
const MAX_FORMER: usize = 1_000;

/// The authorities that certify the nodes' API, signed by a quorum of the root keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClientAuthorities {
    /// A statement replaces only one with a lower serial.
    pub serial: u32,
    /// Their certificates, the oldest first.
    pub pem: String,
    /// The fingerprints of all authorities before the newest, including one that is still in `pem`.
    pub former: Vec<String>,
    pub signatures: Vec<RootSignature>,
}

impl ClientAuthorities {
    /// Creates the statement that follows `previous`, without signatures.
    pub fn after(previous: Option<&Self>, pem: String) -> Self {
        let (mut listed, mut former) = (fingerprints(pem.as_bytes()), Vec::new());
        let newest = listed.pop();
        let earlier = previous.into_iter().flat_map(|it| [it.former.clone(), fingerprints(it.pem.as_bytes())].concat());
        for name in earlier.chain(listed) {
            if Some(&name) != newest.as_ref() && !former.contains(&name) {
                former.push(name);
            }
        }
        former.drain(..former.len().saturating_sub(MAX_FORMER));
        Self { serial: previous.map_or(1, |it| it.serial.saturating_add(1)), pem, former, signatures: Vec::new() }
    }

    pub fn sign(&mut self, fed: &FedId, cloud: &CloudId, root_key: &SigningKey) {
        self.signatures.push(RootSignature { cloud: cloud.clone(), signature: root_key.sign(&self.message(fed)) });
    }

    fn message(&self, fed: &FedId) -> Vec<u8> {
        let head = Writer::new("tercet/v1/client-authorities").raw(&fed.0).u32(self.serial).lp(self.pem.as_bytes());
        self.former.iter().fold(head.u32(self.former.len() as u32), |out, name| out.lp(name.as_bytes())).finish()
    }

    /// Whether a quorum of the root keys in force signed it. A statement that arrives over the network needs that.
    pub fn is_signed(&self, roots: &Roots) -> bool {
        roots.is_quorum(&self.signatures, &self.message(roots.fed_id()))
    }

    /// Like [`Self::is_signed`], but retired root keys count. It is for a statement in the reader's own files, which a later root
    /// update must not undo.
    pub fn was_signed(&self, roots: &Roots) -> bool {
        let (message, genesis) = (self.message(roots.fed_id()), roots.genesis());
        let valid = self.signatures.iter().filter(|it| roots.was_signed(&it.cloud, &message, &it.signature));
        genesis.is_quorum(genesis.set(valid.map(|it| &it.cloud)))
    }

    /// Returns what a client with this CA file trusts: the statement's authorities replace the former ones. A file without a former
    /// authority is at least as new as the statement, and stays as it is.
    pub fn apply(&self, file: Vec<u8>) -> Vec<u8> {
        if !fingerprints(&file).iter().any(|name| self.former.contains(name)) {
            return file;
        }
        let (listed, text) = (fingerprints(self.pem.as_bytes()), String::from_utf8_lossy(&file));
        let is_other = |name: &String| !self.former.contains(name) && !listed.contains(name);
        let certificates = text.split_inclusive("-----END CERTIFICATE-----");
        let others = certificates.filter(|it| fingerprints(it.as_bytes()).iter().any(is_other)).map(str::trim);
        Vec::from_iter(others.chain([self.pem.as_str()])).join("\n").into_bytes()
    }
}

/// Names an authority by its public key, which a renewal of its certificate keeps.
#[doc(hidden)]
pub fn fingerprint(ca: &CertificateDer<'_>) -> String {
    let hash = webpki::anchor_from_trusted_cert(ca).map(|anchor| sha256(&anchor.subject_public_key_info));
    hash.unwrap_or_else(|_| sha256(ca)).to_string()[..FINGERPRINT_BYTES].to_owned()
}

/// The fingerprints of the certificates in a PEM file, in its order.
#[doc(hidden)]
pub fn fingerprints(pem: &[u8]) -> Vec<String> {
    CertificateDer::pem_slice_iter(pem).map_while(Result::ok).map(|ca| fingerprint(&ca)).collect()
}

#[cfg(test)]
#[test]
fn a_statement_replaces_older_authorities_in_a_file_and_never_brings_one_back() {
    let pem = |names: &str| -> String {
        let one = |name: char| format!("-----BEGIN CERTIFICATE-----\nAAA{name}\n-----END CERTIFICATE-----\n");
        names.chars().map(one).collect()
    };
    let begun = ClientAuthorities::after(None, pem("ab"));
    let finished = ClientAuthorities::after(Some(&begun), pem("b"));
    let next = ClientAuthorities::after(Some(&finished), pem("bc"));
    for (statement, file, trusted) in [
        (&begun, "a", "ab"),
        (&begun, "xa", "xab"),
        (&begun, "b", "b"),
        (&finished, "ab", "b"),
        (&finished, "bc", "bc"),
        (&finished, "c", "c"),
        (&next, "a", "bc"),
    ] {
        assert_eq!(statement.apply(pem(file).into_bytes()), pem(trusted).into_bytes(), "{file} to {trusted}");
    }
}
