//! The trust bundle: all public keys that a verifier needs, chained to the one hash that a user pins.

use super::Refused;
use crate::base::genesis::CLOUDS;
use crate::base::genesis::Genesis;
use crate::finality::epochs::{MAX_SIGNER_SETS, Opening, SignerSet};
use serde::{Deserialize, Serialize};

/// The version of a trust bundle without signer sets.
pub const TRUST_VERSION: u32 = 1;
/// The version of a trust bundle with at least one signer set.
pub const TRUST_VERSION_WITH_SIGNER_SETS: u32 = 2;

/// The maximum number of epoch certificates in a trust bundle.
pub const MAX_OPENINGS: usize = 1024;

/// The public keys of a cluster: its genesis, and the epochs and signer sets known so far. Users pin the hash of the
/// genesis, which authenticates the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub struct TrustBundle {
    /// The trust bundle's format version: 2 if it has signer sets in addition to the epoch certificates, otherwise 1.
    pub version: u32,
    /// The clouds, their weights and their root keys.
    pub genesis: Genesis,
    /// The clouds' epoch certificates, followed by the signer sets that were added during those epochs, which use the
    /// same type; see [`Opening::is_epoch`].
    pub openings: Vec<Opening>,
}

impl TrustBundle {
    /// Builds a trust bundle without verifying it; [`Self::check`] does that.
    pub fn new(genesis: Genesis, mut openings: Vec<Opening>) -> Self {
        openings.sort_by_key(|opening| !opening.is_epoch());
        let version =
            if openings.iter().all(Opening::is_epoch) { TRUST_VERSION } else { TRUST_VERSION_WITH_SIGNER_SETS };
        Self { version, genesis, openings }
    }

    /// Adds to the trust bundle the epoch certificates and signer sets that the cluster's root keys have signed, and
    /// ignores all others. Returns whether any was new.
    pub fn merge(&mut self, openings: impl IntoIterator<Item = Opening>) -> bool {
        let before = self.openings.len();
        for opening in openings {
            if !self.openings.contains(&opening) && opening.check(&self.genesis).is_ok() {
                self.openings.push(opening);
            }
        }
        let has_grown = self.openings.len() > before;
        if has_grown {
            *self = Self::new(self.genesis.clone(), std::mem::take(&mut self.openings));
        }
        has_grown
    }

    /// Checks that the genesis is valid, and that each epoch and signer set is signed by its cloud's root key
    /// (PROTOCOL.md section 10). Otherwise anyone could add node keys and forge certificates.
    pub fn check(&self) -> Result<(), Refused> {
        if !(TRUST_VERSION..=TRUST_VERSION_WITH_SIGNER_SETS).contains(&self.version) {
            return Err(Refused(format!(
                "the trust bundle has version {}, this build reads {TRUST_VERSION} and {TRUST_VERSION_WITH_SIGNER_SETS}",
                self.version
            )));
        }
        self.genesis.check().map_err(|error| Refused(format!("the trust bundle's genesis: {error}")))?;
        let epochs = self.openings.iter().filter(|opening| opening.is_epoch()).count();
        if epochs > MAX_OPENINGS {
            return Err(Refused(format!("the trust bundle has more than {MAX_OPENINGS} epochs")));
        }
        if self.openings.len() - epochs > CLOUDS * MAX_SIGNER_SETS as usize {
            return Err(Refused(format!("the trust bundle has more than {MAX_SIGNER_SETS} signer sets per cloud")));
        }
        for opening in &self.openings {
            opening.check(&self.genesis).map_err(|error| {
                let set =
                    if opening.is_epoch() { String::new() } else { format!("signer set {} of ", opening.serial()) };
                Refused(format!("{set}epoch {} of the trust bundle: {error}", opening.epoch_number()))
            })?;
        }
        Ok(())
    }
}

/// The JSON form of a trust bundle, which has separate lists of epochs and signer sets.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename = "TrustBundle")]
struct Written {
    version: u32,
    genesis: Genesis,
    openings: Vec<Opening>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    signer_sets: Vec<SignerSet>,
}

impl From<TrustBundle> for Written {
    fn from(TrustBundle { version, genesis, openings }: TrustBundle) -> Self {
        let (openings, sets): (Vec<_>, Vec<_>) = openings.into_iter().partition(Opening::is_epoch);
        let version = if sets.is_empty() { version } else { version.max(TRUST_VERSION_WITH_SIGNER_SETS) };
        Self { version, genesis, openings, signer_sets: sets.iter().map(SignerSet::from).collect() }
    }
}

impl TryFrom<Written> for TrustBundle {
    type Error = &'static str;

    fn try_from(Written { version, genesis, mut openings, signer_sets }: Written) -> Result<Self, Self::Error> {
        if !openings.iter().all(Opening::is_epoch) || signer_sets.iter().any(|set| set.serial == 0) {
            return Err("the number of an epoch or the serial of a signer set is out of range");
        }
        if version < TRUST_VERSION_WITH_SIGNER_SETS && !signer_sets.is_empty() {
            return Err("a trust bundle with signer sets must have version 2");
        }
        if version == TRUST_VERSION_WITH_SIGNER_SETS && signer_sets.is_empty() {
            return Err("a trust bundle of version 2 must have a signer set");
        }
        openings.extend(signer_sets.into_iter().map(Opening::from));
        Ok(Self { version, genesis, openings })
    }
}
