//! The kind `cut`: how far each vote log is taken into the audit log, and the size and root that the audit log has then.

use super::SINCE;
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, Writers};
use crate::base::genesis::CLOUDS;
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::opening::MAX_EPOCHS;
use crate::base::rejection::{Answer, Code, Rejection};
use crate::base::transparency::{empty_root, leaf_hash};
use crate::base::wire::{Reader, WireError, Writer, domain};
use serde::{Deserialize, Serialize};

pub const CUT: &str = "cut";
/// The name of the only object of this kind. Its version n is cut n.
pub const CUT_NAME: &str = "log";
/// The most leaves of one cloud that a cut adds.
pub const MAX_ADVANCE: u64 = 131_072;
const MAX_HEADS: usize = CLOUDS * MAX_EPOCHS as usize;

/// A prefix of one epoch of a cloud's vote log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Head {
    pub cloud: CloudId,
    pub epoch: EpochId,
    pub size: u64,
    pub root: Hash,
}

/// The default is cut 0, which has no heads and is never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cut {
    /// 1 for the first.
    pub number: u64,
    /// The hash of the cut before; zeros in the first.
    pub previous: Hash,
    /// Sorted by cloud and epoch. None is empty.
    pub heads: Vec<Head>,
    /// Epochs whose votes no longer count, sorted.
    pub convicted: Vec<EpochId>,
    /// The size and root of the audit log with this cut's entries.
    pub size: u64,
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
    /// Its leaf in the tree of cuts.
    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::CUT).u64(self.number).raw(&self.previous.0).u32(self.heads.len() as u32);
        let out = self.heads.iter().fold(out, |out, head| {
            out.lp(head.cloud.as_str().as_bytes()).raw(&head.epoch.0).u64(head.size).raw(&head.root.0)
        });
        let out = self.convicted.iter().fold(out.u32(self.convicted.len() as u32), |out, epoch| out.raw(&epoch.0));
        out.u64(self.size).raw(&self.root.0).finish()
    }

    /// Accepts exactly what [`Cut::bytes`] writes.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::CUT)?;
        let (number, previous) = (reader.u64()?, Hash(reader.array()?));
        let heads = reader.list("heads", MAX_HEADS, |reader| {
            let cloud = CloudId::new(reader.text(CloudId::MAX_BYTES)?).map_err(|it| WireError(it.to_string()))?;
            Ok(Head { cloud, epoch: EpochId(reader.array()?), size: reader.u64()?, root: Hash(reader.array()?) })
        })?;
        let convicted = reader.list("convicted epochs", MAX_HEADS, |reader| reader.array().map(EpochId))?;
        let cut = Self { number, previous, heads, convicted, size: reader.u64()?, root: Hash(reader.array()?) };
        reader.finish().map(|()| cut)
    }

    /// The hash of its leaf; zeros for cut 0.
    pub fn hash(&self) -> Hash {
        if self.number == 0 { NONE } else { leaf_hash(&self.bytes()) }
    }

    pub fn head(&self, epoch: &EpochId) -> Option<&Head> {
        self.heads.iter().find(|head| head.epoch == *epoch)
    }

    /// How many leaves of an epoch it contains.
    pub fn size_of(&self, epoch: &EpochId) -> u64 {
        self.head(epoch).map_or(0, |head| head.size)
    }

    /// How many leaves of a cloud it adds to an earlier cut.
    pub fn advance(&self, before: &Self, cloud: &CloudId) -> u64 {
        let heads = self.heads.iter().filter(|head| head.cloud == *cloud);
        heads.fold(0, |sum, head| sum.saturating_add(head.size.saturating_sub(before.size_of(&head.epoch))))
    }

    /// Whether a cloud's head is at its limit, so that more leaves may be waiting.
    pub fn is_full(&self, before: &Self) -> bool {
        self.heads.iter().any(|head| self.advance(before, &head.cloud) == MAX_ADVANCE)
    }

    /// Checks its heads against the cut before it, without looking at any log.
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
            checked.map_err(|why| Rejection::Refused {
                code: Code::InvalidRequest,
                detail: format!("cut {} is refused: {why}", cut.number),
            })?;
        }
        Ok(())
    }
}
