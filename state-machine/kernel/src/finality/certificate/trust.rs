//! The trust bundle: all public keys that a verifier needs, chained to the one hash that a user pins.

use super::Refused;
use crate::base::genesis::CLOUDS;
use crate::base::genesis::Genesis;
use crate::base::opening::RootStatement;
use crate::base::roots::{RootUpdate, Roots};
use crate::finality::epochs::{MAX_SIGNER_SETS, Opening, SignerSet};
use serde::{Deserialize, Serialize};

/// The version of a trust bundle without signer sets.
pub const TRUST_VERSION: u32 = 1;
/// The version of a trust bundle with at least one signer set.
pub const TRUST_VERSION_WITH_SIGNER_SETS: u32 = 2;
/// The version of a trust bundle with at least one root update.
pub const TRUST_VERSION_WITH_ROOT_UPDATES: u32 = 3;

/// The maximum number of epoch certificates in a trust bundle. Retired ones do not count: root updates bound them.
pub const MAX_OPENINGS: usize = 1024;
/// The maximum number of signer sets in a trust bundle, without retired ones. A cloud stores two quotas of each cloud.
const MAX_SETS: usize = CLOUDS * (CLOUDS - 1) * MAX_SIGNER_SETS as usize;

/// The public keys of a cluster: its genesis, and the epochs and signer sets known so far. Users pin the hash of the
/// genesis, which authenticates the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub struct TrustBundle {
    /// The trust bundle's format version: 3 if it has root updates, 2 if it has signer sets, and otherwise 1.
    pub version: u32,
    /// The clouds, their weights and their first root keys. [`Self::roots`] has the root keys in force.
    pub genesis: Genesis,
    /// The clouds' epoch certificates, followed by the signer sets that were added during those epochs and by the
    /// root updates, which use the same type; see [`Opening::is_epoch`] and [`Opening::is_root_update`].
    pub openings: Vec<Opening>,
}

impl TrustBundle {
    /// Builds a trust bundle without verifying it; [`Self::check`] does that.
    pub fn new(genesis: Genesis, mut openings: Vec<Opening>) -> Self {
        openings.sort_by_key(|opening| (opening.is_root_update(), !opening.is_epoch()));
        Self { version: version_of(&openings), genesis, openings }
    }

    /// The root keys in force, after the trust bundle's valid root updates.
    pub fn roots(&self) -> Roots {
        Roots::among(&self.genesis, &self.openings)
    }

    /// Adds to the trust bundle the root updates that extend its own, and the epoch certificates and signer sets that
    /// the root keys have signed. Ignores all others and those beyond their cloud's share of the bundle, and drops what
    /// a new update does not keep. Returns whether the bundle changed.
    pub fn merge(&mut self, openings: impl IntoIterator<Item = Opening>) -> bool {
        let offered = Vec::from_iter(openings.into_iter().filter(|opening| !self.openings.contains(opening)));
        if offered.is_empty() {
            return false;
        }

        // Root updates come first, because they decide which keys are valid.
        let mut roots = self.roots();
        let mut all = self.openings.clone();
        let has_new_roots = roots.follow(offered.iter().filter_map(Opening::root_update));
        if has_new_roots {
            all.retain(|opening| opening.check_under(&roots).is_ok());
            all.extend(roots.openings());
        }

        for opening in offered {
            if has_room(&all, &opening, &roots) && !all.contains(&opening) && opening.check_under(&roots).is_ok() {
                all.push(opening);
            }
        }

        let has_changed = has_new_roots || all.len() > self.openings.len();
        if has_changed {
            *self = Self::new(self.genesis.clone(), all);
        }
        has_changed
    }

    /// Checks that the genesis and the root updates are valid, and that each epoch and signer set is signed by its
    /// cloud's root key (PROTOCOL.md section 10). Otherwise anyone could add node keys and forge certificates.
    pub fn check(&self) -> Result<(), Refused> {
        if !(TRUST_VERSION..=TRUST_VERSION_WITH_ROOT_UPDATES).contains(&self.version) {
            return Err(Refused(format!(
                "the trust bundle has version {}, this build reads {TRUST_VERSION} to {TRUST_VERSION_WITH_ROOT_UPDATES}",
                self.version
            )));
        }

        self.genesis.check().map_err(|error| Refused(format!("the trust bundle's genesis: {error}")))?;

        // Follow the chain of root updates from the genesis.
        let mut roots = Roots::new(&self.genesis);
        for opening in self.openings.iter().filter(|opening| opening.is_root_update()) {
            let update = opening.root_update().ok_or_else(|| Refused("a root update is malformed".into()))?;
            roots.push(update).map_err(|error| Refused(format!("the trust bundle: {error}")))?;
        }

        let (epochs, sets): (Vec<_>, Vec<_>) = in_force(&self.openings, &roots).partition(|keys| keys.is_epoch());
        if epochs.len() > MAX_OPENINGS {
            return Err(Refused(format!("the trust bundle has more than {MAX_OPENINGS} epochs")));
        }
        if sets.len() > MAX_SETS {
            return Err(Refused(format!("the trust bundle has more than {MAX_SETS} signer sets")));
        }

        // Only the root keys in force, and what an update keeps, vouch for node keys.
        for opening in &self.openings {
            let name = match opening.statement() {
                RootStatement::Epoch { number } => format!("epoch {number}"),
                RootStatement::SignerSet { epoch, serial } => format!("signer set {serial} of epoch {epoch}"),
                RootStatement::RootUpdate => continue,
            };
            opening.check_under(&roots).map_err(|error| Refused(format!("{name} of the trust bundle: {error}")))?;
        }
        Ok(())
    }
}

/// The epoch certificates and signer sets of the clouds that have not been replaced since.
fn in_force<'a>(openings: &'a [Opening], roots: &Roots) -> impl Iterator<Item = &'a Opening> {
    openings.iter().filter(|keys| !keys.is_root_update() && !roots.is_retired(keys))
}

/// Whether these keys fit into their cloud's share of a trust bundle. A Byzantine cloud can certify any number, and a
/// bundle beyond its limits verifies no certificate at all.
fn has_room(openings: &[Opening], keys: &Opening, roots: &Roots) -> bool {
    let most = if keys.is_epoch() { MAX_OPENINGS } else { MAX_SETS };
    let alike = in_force(openings, roots).filter(|it| it.cloud == keys.cloud && it.is_epoch() == keys.is_epoch());
    roots.is_retired(keys) || alike.count() < most / CLOUDS
}

/// The lowest version of a trust bundle that can hold these keys.
fn version_of(openings: &[Opening]) -> u32 {
    let version = |opening: &Opening| match opening.statement() {
        RootStatement::Epoch { .. } => TRUST_VERSION,
        RootStatement::SignerSet { .. } => TRUST_VERSION_WITH_SIGNER_SETS,
        RootStatement::RootUpdate => TRUST_VERSION_WITH_ROOT_UPDATES,
    };
    openings.iter().map(version).max().unwrap_or(TRUST_VERSION)
}

/// The JSON form of a trust bundle, which has separate lists of epochs, signer sets and root updates.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename = "TrustBundle")]
struct Written {
    version: u32,
    genesis: Genesis,
    openings: Vec<Opening>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    signer_sets: Vec<SignerSet>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    root_updates: Vec<RootUpdate>,
}

impl From<TrustBundle> for Written {
    fn from(TrustBundle { version, genesis, openings }: TrustBundle) -> Self {
        let (openings, others): (Vec<_>, Vec<_>) = openings.into_iter().partition(Opening::is_epoch);
        let version = if others.is_empty() { version } else { version.max(version_of(&others)) };
        let signer_sets = others.iter().filter(|it| !it.is_root_update()).map(SignerSet::from).collect();
        let root_updates = others.iter().filter_map(Opening::root_update).collect();
        Self { version, genesis, openings, signer_sets, root_updates }
    }
}

impl TryFrom<Written> for TrustBundle {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        let Written { version, genesis, mut openings, signer_sets, root_updates } = written;
        if !openings.iter().all(Opening::is_epoch) || signer_sets.iter().any(|set| set.serial == 0) {
            return Err("the number of an epoch or the serial of a signer set is out of range");
        }

        // The version must agree with the lists that are present (PROTOCOL.md section 10).
        if version < TRUST_VERSION_WITH_SIGNER_SETS && !signer_sets.is_empty() {
            return Err("a trust bundle with signer sets must have version 2");
        }
        if version == TRUST_VERSION_WITH_SIGNER_SETS && signer_sets.is_empty() {
            return Err("a trust bundle of version 2 must have a signer set");
        }
        if version < TRUST_VERSION_WITH_ROOT_UPDATES && !root_updates.is_empty() {
            return Err("a trust bundle with root updates must have version 3");
        }
        if version == TRUST_VERSION_WITH_ROOT_UPDATES && root_updates.is_empty() {
            return Err("a trust bundle of version 3 must have a root update");
        }

        openings.extend(signer_sets.into_iter().map(Opening::from).chain(root_updates.iter().map(Opening::from)));
        Ok(Self { version, genesis, openings })
    }
}
