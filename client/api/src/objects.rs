//! The register: what is declared for all clouds, its versions, and the changes that brought them.

#[cfg(feature = "schemas")]
use crate::schemas::{HashHex, Name, SecretHex, SignatureOfTenant};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_core::accounts::AccountId;
use tercet_core::content::TenantSecret;
use tercet_core::ids::Hash;
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;

/// The most objects of one answer, and how many there are if nobody asks for another number.
pub const MAX_OBJECTS: usize = 1_000;
pub const DEFAULT_OBJECTS: usize = 100;

/// One version of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Object {
    #[cfg_attr(feature = "schemas", schema(example = "tenant"))]
    pub kind: String,
    /// What belongs to a tenant is named with it: `shop/primary`.
    #[cfg_attr(feature = "schemas", schema(example = "shop"))]
    pub name: String,
    /// 1 for the first one.
    pub version: u64,
    /// What a change names that replaces this version.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub hash: Hash,
    /// Absent where it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Value>,
    /// The change that brought it: an event of the tenant `system`, which has a certificate.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub change: Hash,
    /// The link that put the change into force.
    pub height: u64,
    /// Unix time in milliseconds, by the clock of the cloud that wrote the link.
    #[cfg_attr(feature = "schemas", schema(value_type = u64))]
    pub time: WallMillis,
    /// Absent if root keys of the clouds signed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Name>))]
    pub by: Option<AccountId>,
    /// What its author said about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Objects {
    pub objects: Vec<Object>,
    /// How long the list of links is that these follow from.
    pub height: u64,
    /// There are more: ask again with `after` set to this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A change to be made, signed with a key of an account.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ChangeRequest {
    /// See PROTOCOL.md, section 18.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub change: Value,
    #[cfg_attr(feature = "schemas", schema(value_type = SignatureOfTenant))]
    pub signature: TenantSignature,
    /// What the change names by hash and clouds do not have yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Secret>,
}

/// 32 random bytes for the clouds alone. No route shows them again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Secret {
    #[cfg_attr(feature = "schemas", schema(value_type = SecretHex))]
    pub secret: TenantSecret,
    #[cfg_attr(feature = "schemas", schema(value_type = SignatureOfTenant))]
    pub signature: TenantSignature,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Standing {
    /// Taken, and not in force yet: two clouds have to agree.
    Waiting,
    InForce,
}

/// What became of a change. One that was refused is a problem, with its code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ChangeAnswer {
    /// The id of its event in the tenant `system`, with the source `/changes`.
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub id: Hash,
    pub standing: Standing,
    /// The link that put it into force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub height: Option<u64>,
    /// Whether every cloud has seen it. New administrators count once every cloud says so.
    #[serde(default)]
    pub sealed: bool,
}
