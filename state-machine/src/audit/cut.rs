//! The object kind `cut`. A cut states how many leaves of each cloud's vote log the audit log covers, and the audit
//! log's resulting size and root (PROTOCOL.md section 20).

use super::SINCE;
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, Writers};
use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::opening::MAX_EPOCHS;
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::transparency::{empty_root, leaf_hash};
use crate::base::wire::{Reader, WireError, Writer, domain};
use serde::{Deserialize, Serialize};

/// The kind of the object whose versions are the cuts.
pub const CUT: &str = "cut";
/// The name of the only `cut` object in the register. Version n of that object is cut n.
pub const CUT_NAME: &str = "log";
/// The maximum number of leaves that one cut adds from one cloud's vote log.
pub const MAX_ADVANCE: u64 = 131_072;
const MAX_HEADS: usize = CLOUDS * MAX_EPOCHS as usize;

/// A prefix of one epoch of a cloud's vote log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Head {
    /// The cloud that wrote the vote log.
    pub cloud: CloudId,
    /// The cloud's epoch to which the vote log belongs.
    pub epoch: EpochId,
    /// The number of leaves of the vote log that the cut covers.
    pub size: u64,
    /// The Merkle root of the first `size` leaves.
    pub root: Hash,
}

/// One step of the audit log: the prefixes of the vote logs that it covers, and its resulting size and root. The
/// default value is cut 0, which has no heads and is never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cut {
    /// The cut's sequence number, starting at 1.
    pub number: u64,
    /// The hash of the previous cut, or zeros in cut 1.
    pub previous: Hash,
    /// The prefix of each vote log that this cut covers, sorted by cloud and epoch. No prefix is empty.
    pub heads: Vec<Head>,
    /// The epochs whose votes no longer count because their cloud was convicted, in sorted order.
    pub convicted: Vec<EpochId>,
    /// The number of entries in the audit log after this cut's entries are appended.
    pub size: u64,
    /// The audit log's Merkle root at `size` entries.
    pub root: Hash,
}

impl Default for Cut {
    fn default() -> Self {
        Self { number: 0, previous: NONE, heads: Vec::new(), convicted: Vec::new(), size: 0, root: empty_root() }
    }
}

const NONE: Hash = Hash([0; 32]);

pub(super) fn id() -> ObjectId {
    ObjectId::new(CUT, CUT_NAME)
}

impl Cut {
    /// Encodes the cut as its leaf in the Merkle tree of cuts (PROTOCOL.md section 20).
    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::CUT).u64(self.number).raw(&self.previous.0);
        let out = out.list(&self.heads, |out, head| {
            out.lp(head.cloud.as_str().as_bytes()).raw(&head.epoch.0).u64(head.size).raw(&head.root.0)
        });
        let out = out.list(&self.convicted, |out, epoch| out.raw(&epoch.0));
        out.u64(self.size).raw(&self.root.0).finish()
    }

    /// Decodes a cut. It accepts only the encoding that [`Cut::bytes`] writes.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::CUT)?;
        let (number, previous) = (reader.u64()?, Hash(reader.array()?));
        let heads = reader.list("heads", MAX_HEADS, |reader| {
            let cloud = reader.name(CloudId::MAX_BYTES)?;
            Ok(Head { cloud, epoch: EpochId(reader.array()?), size: reader.u64()?, root: Hash(reader.array()?) })
        })?;
        let convicted = reader.list("convicted epochs", MAX_HEADS, |reader| reader.array().map(EpochId))?;
        let cut = Self { number, previous, heads, convicted, size: reader.u64()?, root: Hash(reader.array()?) };
        reader.finish().map(|()| cut)
    }

    /// The cut's leaf hash in the Merkle tree of cuts, or zeros for cut 0.
    pub fn hash(&self) -> Hash {
        if self.number == 0 { NONE } else { leaf_hash(&self.bytes()) }
    }

    /// The prefix of an epoch's vote log that this cut covers, or `None` if the cut covers none of it.
    pub fn head(&self, epoch: &EpochId) -> Option<&Head> {
        self.heads.iter().find(|head| head.epoch == *epoch)
    }

    /// The number of leaves of an epoch's vote log that this cut covers.
    pub fn size_of(&self, epoch: &EpochId) -> u64 {
        self.head(epoch).map_or(0, |head| head.size)
    }

    /// The number of leaves of a cloud's vote logs that this cut covers beyond the earlier cut `before`.
    pub fn advance(&self, before: &Self, cloud: &CloudId) -> u64 {
        let heads = self.heads.iter().filter(|head| head.cloud == *cloud);
        heads.fold(0, |sum, head| sum.saturating_add(head.size.saturating_sub(before.size_of(&head.epoch))))
    }

    /// Whether this cut adds the maximum number of leaves for some cloud, so that more may be waiting for the next cut.
    pub fn is_full(&self, before: &Self) -> bool {
        self.heads.iter().any(|head| self.advance(before, &head.cloud) == MAX_ADVANCE)
    }

    /// Checks, without reading any log, that this cut is a well-formed successor of `before`. Heads only grow and
    /// convicted epochs stay excluded (PROTOCOL.md section 20), or a later cut could withdraw votes that were counted.
    pub fn may_follow(&self, before: &Self) -> Result<(), String> {
        if (self.number, self.previous) != (before.number + 1, before.hash()) {
            return Err(format!("it does not follow cut {}", before.number));
        }
        let is_sorted = self.heads.is_sorted_by(|one, other| (&one.cloud, one.epoch) < (&other.cloud, other.epoch))
            && self.convicted.is_sorted_by(|one, other| one < other);
        if !is_sorted || self.heads.len() + self.convicted.len() > MAX_HEADS {
            return Err(format!("it must name at most {MAX_HEADS} epochs, sorted and each once"));
        }
        if before.convicted.iter().any(|epoch| !self.convicted.contains(epoch)) {
            return Err("a convicted epoch must stay left out".into());
        }
        for old in before.heads.iter().filter(|old| !self.convicted.contains(&old.epoch)) {
            if !self.head(&old.epoch).is_some_and(|new| new == old || (new.cloud == old.cloud && new.size > old.size)) {
                return Err(format!("the head of cloud {} goes back", old.cloud));
            }
        }
        for Head { cloud, epoch, size, .. } in &self.heads {
            if *size == 0 || self.convicted.contains(epoch) {
                return Err(format!("a head of cloud {cloud} is empty or convicted"));
            }
            if self.advance(before, cloud) > MAX_ADVANCE {
                return Err(format!("it adds more than {MAX_ADVANCE} leaves of cloud {cloud}"));
            }
        }
        Ok(())
    }
}

impl Declared for Cut {
    const KIND: &'static str = CUT;
    const SINCE: u32 = SINCE;

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        if id.name != CUT_NAME {
            return Err(format!("its name must be `{CUT_NAME}`"));
        }
        Ok(Needs { writers: Writers::Clouds, ..Needs::default() })
    }

    fn may_become(&self, new: Option<&Self>) -> Result<(), String> {
        new.map(|_| ()).ok_or_else(|| "the audit log cannot be deleted".into())
    }

    fn validate(edits: &[Edit<'_, Self>], _: &dyn Objects) -> Answer {
        for edit in edits {
            let (Some(cut), before) = (&edit.after, edit.before.clone().unwrap_or_default()) else { continue };
            let grows = cut.size > before.size || (cut.size, cut.root) == (before.size, before.root);
            let checked = if grows { cut.may_follow(&before) } else { Err("it rewrites the audit log".into()) };
            checked.or_else(|why| refuse(Code::InvalidRequest, format!("cut {} is refused: {why}", cut.number)))?;
        }
        Ok(())
    }
}
