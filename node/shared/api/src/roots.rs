//! What a node knows of root updates, and whether its cloud is ready for the next one.

#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use tercet_core::epochs::Opening;
use tercet_core::ids::CloudId;
use tercet_core::roots::RootUpdate;

/// One node's state, as far as it concerns replacing a root key or a cloud.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RootStatus {
    /// Whether this node leads its cloud. A follower may be behind, and has no connection to other clouds.
    pub is_leader: bool,
    /// The root updates that this cloud has committed, oldest first.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub updates: Vec<RootUpdate>,
    /// How many of them are in the register.
    pub registered: u32,
    /// All epoch certificates and signer sets that this cloud has accepted, even if they are no longer valid.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Object>))]
    pub accepted_keys: Vec<Opening>,
    /// The other clouds from which this node has a stream.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub connected: Vec<CloudId>,
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub convicted: Vec<CloudId>,
    /// The replaced clouds whose successors this cloud has not admitted yet.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub awaited: Vec<CloudId>,
    /// Whether this cloud cannot vote yet, after an upgrade, a renewal or a replacement.
    pub is_recovering: bool,
    /// The clouds of whose earlier epochs' logs this cloud lacks a part.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub lacks_history_of: Vec<CloudId>,
    /// The clouds that voted for contents whose bodies this cloud lacks. Only a content with a quorum's votes counts.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub lacks_bodies_of: Vec<CloudId>,
    /// The clouds whose root key was replaced, and whose shares of secrets still await `tercet secret reshare`.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub awaits_reshare: Vec<CloudId>,
}
