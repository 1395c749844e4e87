//! The TLS authorities and cluster tokens that one node has loaded.

use serde::{Deserialize, Serialize};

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
