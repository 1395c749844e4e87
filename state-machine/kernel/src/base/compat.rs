//! Packs signer sets and root updates into the type [`Opening`], and unpacks them.
//!
//! Trust bundles, backups and other stored files hold all three statements as one list of `Opening`s. Only this module knows
//! how they are packed. Code that treats them differently matches on [`Opening::statement`].

use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, Hash, NodeId};
use crate::base::opening::{Opening, RootStatement};
use crate::base::root_update::{MAX_KEPT, RootSignature, RootUpdate};
use crate::base::signature::{PublicKey, Signature};
use crate::base::signer_set::{MAX_SIGNER_SETS, SignerSet};
use crate::base::wire::{Reader, WireError, Writer, domain};

/// How many low bits of [`Opening::number`] hold the epoch's number. The higher bits hold a signer set's serial number.
const EPOCH_BITS: u32 = 8;
const EPOCH_MASK: u32 = (1 << EPOCH_BITS) - 1;
/// The [`Opening::number`] of a converted root update. No epoch certificate or signer set has it.
const ROOT_UPDATE_NUMBER: u32 = u32::MAX;

impl Opening {
    /// The statement that this value stands for. It is not verified.
    pub(crate) fn statement(&self) -> RootStatement {
        match self.serial() {
            _ if self.number == ROOT_UPDATE_NUMBER => RootStatement::RootUpdate,
            0 => RootStatement::Epoch { number: self.number },
            serial => RootStatement::SignerSet { epoch: self.epoch_number(), serial },
        }
    }

    /// Whether this value is an epoch certificate. Otherwise it is a later [`SignerSet`] of an epoch, or a root
    /// update.
    pub fn is_epoch(&self) -> bool {
        matches!(self.statement(), RootStatement::Epoch { .. })
    }

    /// Whether this value stands for a [`RootUpdate`], and not for an epoch certificate or a signer set.
    pub fn is_root_update(&self) -> bool {
        self.statement() == RootStatement::RootUpdate
    }

    /// The number of the epoch that this epoch certificate or signer set belongs to.
    pub fn epoch_number(&self) -> u32 {
        self.number & EPOCH_MASK
    }

    /// The number of the signer set within its epoch, or 0 for the epoch's first keys.
    pub fn serial(&self) -> u32 {
        self.number >> EPOCH_BITS
    }

    /// The root update that this value stands for, if any. It is not verified.
    pub fn root_update(&self) -> Option<RootUpdate> {
        let names = self.is_root_update().then_some(&self.keys)?.iter().map(|(name, _)| name.as_str());
        RootUpdate::decode(&hex::decode(names.collect::<String>()).ok()?).ok()
    }

    /// The signer sets of this epoch among `known`, newest first, followed by the epoch certificate itself.
    pub fn with_signer_sets<'a>(&'a self, known: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        let is_set = |set: &&Self| !set.is_epoch() && set.epoch_number() == self.number && set.cloud == self.cloud;
        known.iter().rev().filter(is_set).chain([self])
    }
}

/// Packs a signer set's epoch and serial numbers into `Opening::number`. A number that is out of range stays out of
/// range, so that `check` refuses it.
impl From<SignerSet> for Opening {
    fn from(SignerSet { cloud, epoch, serial, keys, threshold, root_signature }: SignerSet) -> Self {
        let number = (serial.min(MAX_SIGNER_SETS + 1) << EPOCH_BITS) | epoch.min(EPOCH_MASK);
        Self { cloud, number, keys, threshold, root_signature }
    }
}

impl From<&Opening> for SignerSet {
    fn from(opening: &Opening) -> Self {
        let Opening { cloud, keys, threshold, root_signature, .. } = opening.clone();
        Self { cloud, epoch: opening.epoch_number(), serial: opening.serial(), keys, threshold, root_signature }
    }
}

/// Puts the update's bytes, in hexadecimal, where an epoch certificate has the names of its nodes.
impl From<&RootUpdate> for Opening {
    fn from(update: &RootUpdate) -> Self {
        let name = |bytes: &[u8]| NodeId::new(hex::encode(bytes)).expect("hexadecimal digits form a name");
        let keys = update.encode().chunks(NodeId::MAX_BYTES / 2).map(|bytes| (name(bytes), update.key)).collect();
        Self {
            cloud: update.cloud.clone(),
            number: ROOT_UPDATE_NUMBER,
            keys,
            threshold: 0,
            root_signature: Signature([0; 64]),
        }
    }
}

impl RootUpdate {
    fn encode(&self) -> Vec<u8> {
        let signed = |out: Writer, it: &RootSignature| out.lp(it.cloud.as_bytes()).raw(&it.signature.0);
        self.write_fields(Writer::new(domain::ROOT_UPDATE)).list(&self.signatures, signed).finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::ROOT_UPDATE)?;
        let update = Self {
            serial: reader.u32()?,
            previous: Hash(reader.array()?),
            cloud: reader.name(CloudId::MAX_BYTES)?,
            key: PublicKey::from_bytes(&reader.array()?).map_err(|error| WireError(error.to_string()))?,
            kept: reader.list("kept statements", MAX_KEPT, |reader| reader.array().map(Hash))?,
            successor: reader.option("a successor", Reader::u32)?,
            signatures: reader.list("signatures", CLOUDS, |reader| {
                Ok(RootSignature { cloud: reader.name(CloudId::MAX_BYTES)?, signature: Signature(reader.array()?) })
            })?,
        };
        reader.finish().map(|()| update)
    }
}
