//! The image that a role's leader last deployed. Its agent sends it to each cloud, and the role's other agents read it, so a deployment
//! survives a failover.

use super::AgentSecret;
use crate::base::ids::{FedId, Hash, HolderId, LeaseId, TenantId};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::signature::{PublicKey, Signature, SigningKey};
use crate::base::table::{Prefix, Record, Table, named};
use crate::base::wire::{Writer, domain, hmac_sha256, hmac_sha256_verifies};
use serde::{Deserialize, Serialize};

const DEPLOYMENTS: Table<Deployment> = Table::new(Prefix::Deployments);
const SIGNATURES: Table<DeploymentSignature> = Table::new(Prefix::DeploymentSignatures);

/// An image that a role's leader has deployed, for the role's other agents to follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Deployment {
    /// The fencing token of the leader that deployed the image.
    pub token: u64,
    /// A sequence number that orders the image deployments made under one fencing token.
    pub sequence: u64,
    /// The container image that was deployed.
    pub image: String,
    /// The image named in the configuration of the role's holder, which the deployed image replaces. An agent that is
    /// configured with another image ignores the deployment.
    pub replaces: String,
}

/// An agent's signature of an image deployment. The signed message names no cloud, because the role's other agents
/// verify it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeploymentSignature {
    /// The agent whose key verifies the signature.
    pub agent: HolderId,
    /// The agent's signature of the deployment, made with `Deployment::sign`.
    pub signature: Signature,
}

impl Record for Deployment {}
impl Record for DeploymentSignature {}

impl DeploymentSignature {
    /// The HTTP header that carries a deployment's signature in hexadecimal.
    pub const HEADER: &str = "tercet-deployment-signature";

    /// Pairs a signature with its agent, without verifying it.
    pub fn new(agent: HolderId, signature: Signature) -> Self {
        Self { agent, signature }
    }

    /// The signature of a role's latest deployment, if it has one.
    pub fn of(records: &dyn Records, tenant: &TenantId, lease: &LeaseId) -> Result<Option<Self>, Fatal> {
        SIGNATURES.get(records, &named(tenant, lease.as_str()))
    }
}

impl Deployment {
    /// The maximum length of an image's name, in bytes.
    pub const MAX_IMAGE_BYTES: usize = 255;

    /// Builds a deployment without checking its fields.
    pub fn new(token: u64, sequence: u64, image: String, replaces: String) -> Self {
        Self { token, sequence, image, replaces }
    }

    /// The latest deployment of a role.
    pub fn of(records: &dyn Records, tenant: &TenantId, lease: &LeaseId) -> Result<Option<Self>, Fatal> {
        DEPLOYMENTS.get(records, &named(tenant, lease.as_str()))
    }

    /// Whether this deployment is later than `other`, by fencing token and then by sequence number. Every deployment is
    /// later than `None`.
    pub fn is_later_than(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| (other.token, other.sequence) < (self.token, self.sequence))
    }

    /// The MAC that proves that an agent of the tenant sent this deployment.
    pub fn mac(&self, fed: &FedId, tenant: &TenantId, lease: &LeaseId, secret: &AgentSecret) -> Hash {
        hmac_sha256(&secret.0, &self.message(fed, tenant, lease))
    }

    /// Whether `mac` is this deployment's HMAC for the role under the agent's secret.
    pub fn verifies(&self, fed: &FedId, tenant: &TenantId, lease: &LeaseId, secret: &AgentSecret, mac: &Hash) -> bool {
        hmac_sha256_verifies(&secret.0, &self.message(fed, tenant, lease), mac)
    }

    /// Signs the deployment for one role of one cluster.
    pub fn sign(&self, fed: &FedId, tenant: &TenantId, lease: &LeaseId, key: &SigningKey) -> Signature {
        key.sign(&self.message(fed, tenant, lease))
    }

    /// Whether `key` signed the deployment for this role and cluster.
    pub fn is_signed_by(
        &self,
        fed: &FedId,
        tenant: &TenantId,
        lease: &LeaseId,
        key: &PublicKey,
        signature: &Signature,
    ) -> bool {
        key.verify(&self.message(fed, tenant, lease), signature).is_ok()
    }

    pub(super) fn store(
        &self,
        records: &mut dyn RecordsMut,
        tenant: &TenantId,
        lease: &LeaseId,
        signed: Option<&DeploymentSignature>,
    ) -> Result<(), Fatal> {
        if self.is_later_than(Self::of(records, tenant, lease)?.as_ref()) {
            let name = named(tenant, lease.as_str());
            DEPLOYMENTS.put(records, &name, self);
            match signed {
                Some(signed) => SIGNATURES.put(records, &name, signed),
                None if SIGNATURES.get(records, &name)?.is_some() => SIGNATURES.remove(records, &name),
                None => {}
            }
        }
        Ok(())
    }

    fn message(&self, fed: &FedId, tenant: &TenantId, lease: &LeaseId) -> Vec<u8> {
        Writer::new(domain::DEPLOYMENT)
            .raw(&fed.0)
            .lp(tenant.as_str().as_bytes())
            .lp(lease.as_str().as_bytes())
            .u64(self.token)
            .u64(self.sequence)
            .lp(self.image.as_bytes())
            .lp(self.replaces.as_bytes())
            .finish()
    }
}
