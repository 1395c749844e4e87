//! Evidence that a cloud lied (equivocated). The evidence itself is binary (docs/internals/PROTOCOL.md, section 12).

#[cfg(feature = "schemas")]
use crate::schemas::{HashHex, Name};
use serde::{Deserialize, Serialize};
use tercet_core::ids::{CloudId, Hash};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct Evidence {
    #[cfg_attr(feature = "schemas", schema(value_type = HashHex))]
    pub id: Hash,
    /// The convicted cloud.
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub cloud: CloudId,
    /// `double-vote`, `fork-at-size`, `fork-at-index`, `diverging-notes`, `double-lease-vote` or `double-block`.
    pub kind: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct EvidenceList {
    /// Oldest first.
    pub evidence: Vec<Evidence>,
}
