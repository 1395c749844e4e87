//! Tenants. Requests use snake case field names, like the tenant files next to a context; responses use camel case.

#[cfg(feature = "schemas")]
use crate::schemas::{ConfirmName, KeyHex, Name, SecretHex};
use serde::{Deserialize, Serialize};
use tercet_core::content::TenantSecret;
use tercet_core::ids::TenantId;
use tercet_core::signature::PublicKey;
use tercet_core::tenants::{Confirm, Tenant as Registered};

/// A tenant to create or update on one cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TenantRequest {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub id: TenantId,
    /// 32 random bytes, the same on every cloud. If omitted, an existing tenant keeps its secret, so its keys can be
    /// replaced even after the secret was lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<SecretHex>))]
    pub secret: Option<TenantSecret>,
    /// `auto`: each cloud confirms every correctly signed event that it receives. `manual`: a cloud confirms only when
    /// its operator does.
    #[cfg_attr(feature = "schemas", schema(value_type = ConfirmName))]
    pub confirm: Confirm,
    /// Replaces the tenant's keys. May be empty only if `unsigned` is true.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<KeyHex>, max_items = 16))]
    pub keys: Vec<PublicKey>,
    /// Whether events without a signature are accepted. Cannot be changed.
    pub unsigned: bool,
    /// The maximum number of this tenant's events that may wait for FINAL in one cloud.
    pub max_pending: u64,
}

/// A tenant as a cloud returns it, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub id: TenantId,
    #[cfg_attr(feature = "schemas", schema(value_type = ConfirmName))]
    pub confirm: Confirm,
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<KeyHex>))]
    pub keys: Vec<PublicKey>,
    pub unsigned: bool,
    pub max_pending: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct TenantAnswer {
    pub tenant: Tenant,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Tenants {
    pub tenants: Vec<Tenant>,
}

impl From<&Registered> for TenantRequest {
    fn from(tenant: &Registered) -> Self {
        let Registered { id, secret, confirm, keys, unsigned, max_pending } = tenant.clone();
        Self { id, secret: Some(secret), confirm, keys, unsigned, max_pending }
    }
}
