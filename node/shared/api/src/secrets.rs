//! Secrets of services: setting a value, and a device's request for the values of a service that it runs.

#[cfg(feature = "schemas")]
use crate::schemas::SignatureOfTenant;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use tercet_core::ids::Hash;
use tercet_core::secrets::{Proof, SaltedValue, SealingKey, Share};
use tercet_core::tenants::TenantSignature;

/// A change that puts one secret, and the value that it names. See PROTOCOL.md, section 18.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SetSecretRequest {
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub change: Value,
    #[cfg_attr(feature = "schemas", schema(value_type = SignatureOfTenant))]
    pub signature: TenantSignature,
    /// The base64 of a 32-byte header followed by the encrypted or whole value, which has 1 to 65,536 bytes.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub value: SaltedValue,
    /// The signature of the value's event.
    #[cfg_attr(feature = "schemas", schema(value_type = SignatureOfTenant))]
    pub value_signature: TenantSignature,
}

impl SetSecretRequest {
    pub fn new(
        change: Value,
        signature: TenantSignature,
        value: SaltedValue,
        value_signature: TenantSignature,
    ) -> Self {
        Self { change, signature, value, value_signature }
    }
}

/// Asks for versions of secrets that the device's assignment of a service names.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct SecretValuesRequest {
    /// `TENANT/NAME`.
    pub service: String,
    /// The version of each secret, by its name without the tenant.
    pub versions: BTreeMap<String, u64>,
    /// `sentAt` and `mac`, under the key of the device's agent.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub proof: Proof,
}

impl SecretValuesRequest {
    pub fn new(service: String, versions: BTreeMap<String, u64>, proof: Proof) -> Self {
        Self { service, versions, proof }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SecretValues {
    /// By name: the base64 of a 32-byte header followed by the encrypted or whole value.
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, String>))]
    pub values: BTreeMap<String, SaltedValue>,
    /// By name: this cloud's share of the key of each encrypted value, in hexadecimal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = BTreeMap<String, String>))]
    pub shares: BTreeMap<String, Share>,
}

impl SecretValues {
    pub fn new(values: BTreeMap<String, SaltedValue>) -> Self {
        Self { values, shares: BTreeMap::new() }
    }
}

/// What decides how a new secret is stored. Act only on an answer that two clouds give.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Sealing {
    /// The public keys of each cloud, signed by its root key. Empty until an older cluster has run `tercet secret reshare`.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub keys: Vec<SealingKey>,
    /// The keys of the clouds whose root key was replaced since. No share may be sealed to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<serde_json::Value>))]
    pub retired: Vec<SealingKey>,
    /// Whether there is a `keylessDevice`.
    pub has_keyless_device: bool,
    /// A device that runs a service with the secret that was asked about, and whose agent has no public key. It cannot fetch shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyless_device: Option<String>,
}

/// Gives a node the private keys of its cloud. It has no `Debug`, so that it cannot be logged.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct InstallSealingKeys {
    /// The public keys, signed by the cloud's root key. The node destroys its keys with lower serials.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub certificate: SealingKey,
    /// The private key of each, in the same order.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<String>))]
    pub private_keys: Vec<Hash>,
}

impl InstallSealingKeys {
    pub fn new(certificate: SealingKey, private_keys: Vec<Hash>) -> Self {
        Self { certificate, private_keys }
    }
}
