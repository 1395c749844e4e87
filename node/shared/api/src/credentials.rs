//! The TLS authorities and cluster tokens that one node has loaded, and their replacement.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tercet_core::ids::{FedId, Hash, NodeId};
use tercet_core::register::tokens::PublicToken;
use tercet_core::signature::{Signature, SigningKey};
use tercet_core::wire::Writer;

/// What a node uses after it has read its files again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LoadedCredentials {
    /// For connections between nodes.
    pub peer: LoadedPlane,
    /// For the API.
    pub client: LoadedPlane,
    /// How many cluster tokens the node accepts: two during a rotation.
    pub admin_tokens: usize,
    /// The account that also has the token of this request. Rotating the cluster token does not revoke that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// Why a file could not be loaded. The node keeps what it had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Identifies all of this. An [`Update`] names it, so that it cannot be replayed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub digest: Option<Hash>,
    /// During a TLS rotation: the devices that have not told this node that they trust its newest client authority, each with
    /// whether it is alive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices_behind: Option<BTreeMap<String, bool>>,
}

/// The public halves of the TLS keys that a node will use next, as uncompressed P-256 points in hexadecimal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct NextKeys {
    pub peer: String,
    pub client: String,
}

/// New credentials for one node. None is secret. Of two values, the first is for peers and the second for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Update {
    /// In PEM form, the oldest authority first. The certificates are for the node's [`NextKeys`].
    Tls {
        authorities: [String; 2],
        certificates: Option<[String; 2]>,
    },
    Tokens {
        previous: Option<PublicToken>,
        current: PublicToken,
        next: Option<PublicToken>,
    },
}

/// An update that the root key of the node's cloud has signed. A token alone must not change whom a node trusts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SignedUpdate {
    /// The update's JSON.
    pub update: String,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub signature: Signature,
}

impl SignedUpdate {
    /// `digest` is that of the node's [`LoadedCredentials`].
    pub fn new(update: &Update, fed: &FedId, node: &NodeId, digest: &Hash, root_key: &SigningKey) -> Self {
        let update = serde_json::to_string(update).expect("it is plain JSON");
        Self { signature: root_key.sign(&Self::message(&update, fed, node, digest)), update }
    }

    pub fn message(update: &str, fed: &FedId, node: &NodeId, digest: &Hash) -> Vec<u8> {
        Writer::new("tercet/v1/credentials")
            .raw(&fed.0)
            .lp(node.as_str().as_bytes())
            .raw(&digest.0)
            .lp(update.as_bytes())
            .finish()
    }
}

/// A request for a node's signing key. The root key of the node's cloud signs it, since that could certify other keys anyway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyExport {
    /// An X25519 public key that is used once, so the answer to a replayed request is useless.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub recipient: Hash,
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub signature: Signature,
}

impl KeyExport {
    pub fn new(fed: &FedId, node: &NodeId, recipient: Hash, root_key: &SigningKey) -> Self {
        Self { recipient, signature: root_key.sign(&Self::message(fed, node, &recipient)) }
    }

    pub fn message(fed: &FedId, node: &NodeId, recipient: &Hash) -> Vec<u8> {
        Writer::new("tercet/v1/key-export").raw(&fed.0).lp(node.as_str().as_bytes()).raw(&recipient.0).finish()
    }
}

/// The answer to a [`KeyExport`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ExportedKey {
    /// The key's seed, encrypted to the recipient with HPKE, in hexadecimal.
    pub sealed: String,
}

/// Authorities are named by 16 hexadecimal digits of the SHA-256 of their public key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LoadedPlane {
    /// The authorities that the node trusts.
    pub authorities: Vec<String>,
    /// The authority of the certificate that the node presents.
    pub issuer: String,
}

/// How a node authenticates tokens. A node that does not accept bound values has no such answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TokenStatus {
    /// Whether it accepts only bound values.
    pub refuses_unbound: bool,
    /// Only administrators get this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_token: Option<ClusterToken>,
}

/// The cluster token as one node has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClusterToken {
    /// It is an old token, which works at every cloud. During a rotation: one of the two is.
    pub unbound: bool,
    /// The node's machine has the token itself (`admin.token`), and not only `admin.pub`.
    pub on_disk: bool,
}
