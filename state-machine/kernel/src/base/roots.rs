//! The root keys in force: those of the genesis, as a chain of root updates has replaced them. Every signature of a
//! root key is verified here.

pub use crate::base::root_update::{MAX_KEPT, MAX_ROOT_UPDATES, RootSignature, RootUpdate};

use crate::base::genesis::{CloudSet, Genesis};
use crate::base::ids::{CloudId, FedId, Hash};
use crate::base::opening::{MAX_EPOCHS, MAX_SUCCESSOR_EPOCHS, Opening};
use crate::base::signature::{PublicKey, Signature};
use crate::base::wire::sha256;

/// A genesis, and the verified root updates that follow it (PROTOCOL.md section 24).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roots {
    genesis: Genesis,
    fed: FedId,
    updates: Vec<RootUpdate>,
}

/// The reason why a root update does not extend a chain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RootUpdateError {
    /// The update has another serial than the next, or follows another update than the latest known one.
    #[error("root update {serial} does not follow the {known} root updates that are known")]
    NotNext {
        /// The update's serial.
        serial: u32,
        /// The number of updates in the chain.
        known: usize,
    },
    /// One of the update's fields breaks a rule of the protocol.
    #[error("the root update is invalid: {0}")]
    Invalid(String),
    /// The signatures are valid, but too few.
    #[error("the root update needs the signatures of a quorum of root keys; a cloud that is replaced does not count")]
    TooFew,
}

impl Roots {
    /// The root keys of a genesis, before any update.
    pub fn new(genesis: &Genesis) -> Self {
        Self { genesis: genesis.clone(), fed: genesis.fed_id(), updates: Vec::new() }
    }

    /// The root keys after the valid updates in a list such as a trust bundle's `openings`.
    pub fn among(genesis: &Genesis, openings: &[Opening]) -> Self {
        let mut roots = Self::new(genesis);
        roots.follow(openings.iter().filter_map(Opening::root_update));
        roots
    }

    /// Appends those updates that extend the chain, and ignores all others. Returns whether the chain grew.
    pub fn follow(&mut self, updates: impl IntoIterator<Item = RootUpdate>) -> bool {
        let known = self.updates.len();
        let mut updates = Vec::from_iter(updates);
        updates.sort_by_key(|update| update.serial);
        for update in updates {
            // An update that is refused cannot harm, and does not hide a valid one with the same serial.
            let _ = self.push(update);
        }
        self.updates.len() > known
    }

    /// Verifies the next update, and appends it.
    pub fn push(&mut self, update: RootUpdate) -> Result<(), RootUpdateError> {
        self.check(&update)?;
        self.updates.push(update);
        Ok(())
    }

    /// Verifies an update as the next one. [`RootUpdateError::TooFew`] means that it lacks nothing but signatures.
    pub fn check(&self, update: &RootUpdate) -> Result<(), RootUpdateError> {
        // The updates form one chain, so that all clouds and clients arrive at the same root keys.
        let RootUpdate { serial, cloud, signatures, .. } = update;
        let known = self.updates.len();
        if *serial as usize != known + 1 || (update.previous != self.latest() && !mutant!(RootChainNotChecked)) {
            return Err(RootUpdateError::NotNext { serial: *serial, known });
        }

        // The other steps of PROTOCOL.md section 24.
        let mut keys = self.genesis.voters.iter().map(|it| it.root_key).chain(self.updates.iter().map(|it| it.key));
        let message = update.message(&self.fed);
        let epochs = if mutant!(NoEpochForLateSuccessor) { MAX_EPOCHS } else { MAX_SUCCESSOR_EPOCHS };
        let fault = if *serial > MAX_ROOT_UPDATES {
            format!("a cluster has at most {MAX_ROOT_UPDATES}")
        } else if self.genesis.voter(cloud).is_none() {
            format!("this cluster has no cloud {cloud}")
        } else if keys.any(|key| key == update.key) {
            "its key has been a root key before".into()
        } else if update.kept.len() > MAX_KEPT || !update.kept.is_sorted_by(|a, b| a < b) {
            format!("it may keep at most {MAX_KEPT} statements, in ascending order")
        } else if update.successor.is_some_and(|epoch| epoch <= self.first_epoch(cloud) || epoch >= epochs) {
            format!("the successor's epoch must be above {} and below {epochs}", self.first_epoch(cloud))
        } else if !signatures.is_sorted_by(|a, b| a.cloud < b.cloud) {
            "its signatures are not sorted by cloud".into()
        } else if let Some(bad) = signatures.iter().find(|it| !self.is_signed(&it.cloud, &message, &it.signature)) {
            format!("the signature of {} is not by that cloud's root key in force", bad.cloud)
        } else {
            // Only a quorum of root keys replaces a root key. A cloud that is being replaced does not count.
            let signers = signatures.iter().map(|it| &it.cloud).filter(|by| update.successor.is_none() || *by != cloud);
            let is_quorum = self.genesis.is_quorum(self.genesis.set(signers));
            return if is_quorum { Ok(()) } else { Err(RootUpdateError::TooFew) };
        };
        Err(RootUpdateError::Invalid(fault))
    }

    /// Creates the next update, without signatures. `kept` are the signed bytes of the cloud's epoch certificates,
    /// signer sets and member list that are to stay valid. `successor` is the first epoch of a cloud that replaces it.
    pub fn draft(
        &self,
        cloud: &CloudId,
        key: PublicKey,
        kept: impl IntoIterator<Item = Vec<u8>>,
        successor: Option<u32>,
    ) -> RootUpdate {
        let mut kept = Vec::from_iter(kept.into_iter().filter(|it| !self.keeps(cloud, it)).map(|it| sha256(&it)));
        kept.sort_unstable();
        kept.dedup();
        let serial = self.updates.len() as u32 + 1;
        let previous = self.latest();
        RootUpdate { serial, previous, cloud: cloud.clone(), key, kept, successor, signatures: Vec::new() }
    }

    /// The genesis that the chain starts from. Its root keys may have been replaced.
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// The federation's id.
    pub fn fed_id(&self) -> &FedId {
        &self.fed
    }

    /// The updates, oldest first.
    pub fn updates(&self) -> &[RootUpdate] {
        &self.updates
    }

    /// The root keys as they were after the update with this serial, or `None` if that update is unknown.
    pub(crate) fn as_of(&self, serial: u32) -> Option<Self> {
        let updates = self.updates.get(..serial as usize)?.to_vec();
        Some(Self { genesis: self.genesis.clone(), fed: self.fed, updates })
    }

    /// The first serial under which the two chains hold different updates.
    pub fn first_difference(&self, other: &Self) -> Option<u32> {
        let mut pairs = self.updates.iter().zip(&other.updates);
        pairs.find(|(own, their)| own.hash(&self.fed) != their.hash(&self.fed)).map(|(own, _)| own.serial)
    }

    /// The updates in the form that a trust bundle's `openings` holds them.
    pub fn openings(&self) -> impl Iterator<Item = Opening> {
        self.updates.iter().map(Opening::from)
    }

    /// The hash of the latest update, or the federation's id if there is none.
    pub fn latest(&self) -> Hash {
        self.updates.last().map_or(Hash(self.fed.0), |update| update.hash(&self.fed))
    }

    /// A cloud's root key in force.
    pub fn key(&self, cloud: &CloudId) -> Option<PublicKey> {
        self.keys(cloud).last()
    }

    /// All root keys that a cloud has had, oldest first.
    pub fn keys(&self, cloud: &CloudId) -> impl Iterator<Item = PublicKey> {
        self.genesis.voter(cloud).map(|voter| voter.root_key).into_iter().chain(self.of(cloud).map(|it| it.key))
    }

    /// The number of the first epoch of the cloud that has this name now: 0, unless it is a successor. The epochs
    /// before it are retired.
    pub fn first_epoch(&self, cloud: &CloudId) -> u32 {
        self.of(cloud).filter_map(|update| update.successor).last().unwrap_or(0)
    }

    /// How often a cloud had been replaced when its epoch with this number began.
    pub fn replacements(&self, cloud: &CloudId, epoch: u32) -> u32 {
        self.of(cloud).filter(|update| update.successor.is_some_and(|first| first <= epoch)).count() as u32
    }

    /// Whether an epoch certificate or a signer set belongs to a cloud that has been replaced since.
    pub fn is_retired(&self, opening: &Opening) -> bool {
        opening.epoch_number() < self.first_epoch(&opening.cloud)
    }

    /// Whether the cloud's root key in force signed this message.
    pub fn is_signed(&self, cloud: &CloudId, message: &[u8], signature: &Signature) -> bool {
        let signs = |key: PublicKey| key.verify(message, signature).is_ok();
        self.key(cloud).is_some_and(signs) || (mutant!(OldRootKeyAccepted) && self.keys(cloud).any(signs))
    }

    /// Whether any of the cloud's root keys signed this message. That alone does not make it valid.
    pub fn was_signed(&self, cloud: &CloudId, message: &[u8], signature: &Signature) -> bool {
        self.keys(cloud).any(|key| key.verify(message, signature).is_ok())
    }

    /// Whether an epoch certificate, a signer set or a member list is valid: the cloud's root key in force signed it,
    /// or an earlier one did and an update keeps it.
    pub fn certifies(&self, cloud: &CloudId, message: &[u8], signature: &Signature) -> bool {
        match self.keeps(cloud, message) {
            true => self.was_signed(cloud, message, signature),
            false => self.is_signed(cloud, message, signature),
        }
    }

    /// Whether a root update of this cloud lists the message's hash in `kept`. Such a message stays valid although the
    /// root key that signed it has been replaced.
    pub fn keeps(&self, cloud: &CloudId, message: &[u8]) -> bool {
        let hash = std::cell::LazyCell::new(|| sha256(message));
        self.of(cloud).any(|update| update.kept.binary_search(&hash).is_ok())
    }

    /// Whether the root keys in force of a quorum of clouds signed this message.
    pub fn is_quorum(&self, signatures: &[RootSignature], message: &[u8]) -> bool {
        let valid = signatures.iter().filter(|it| self.is_signed(&it.cloud, message, &it.signature));
        signatures.len() <= self.genesis.voters.len()
            && self.genesis.is_quorum(valid.filter_map(|it| self.genesis.position(&it.cloud)).collect::<CloudSet>())
    }

    fn of(&self, cloud: &CloudId) -> impl Iterator<Item = &RootUpdate> {
        self.updates.iter().filter(move |update| update.cloud == *cloud)
    }
}
