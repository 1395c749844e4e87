//! A cloud's record of one event: its votes by cloud, and its bodies by content.

use super::level::{Level, Marks};
use crate::base::codec::CodecError;
use crate::base::content::{Content, Envelope, TenantSecret};
use crate::base::ids::{CloudId, EpochId, EventKey, Hash, Tag, TenantId};
use crate::base::transparency::{Verdict, Vote};
use crate::domains::tenants::TenantSignature;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A vote as found in a cloud's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedVote {
    pub cloud: CloudId,
    pub epoch: EpochId,
    /// Index of the leaf in that epoch's log.
    pub index: u64,
    pub vote: Vote,
    /// Set for a vote known only from what another cloud showed: the forked branch that holds it.
    pub branch: Option<Branch>,
}

/// The head of a branch that this cloud does not mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Branch {
    pub size: u64,
    pub root: Hash,
    /// The clouds that audited exactly this head. They stay listed when they audit a later one.
    pub audited_by: BTreeSet<CloudId>,
}

impl RecordedVote {
    /// Two votes say the same when verdict and content agree; envelopes may differ.
    pub fn says_the_same(&self, other: &Self) -> bool {
        self.vote.verdict == other.vote.verdict && self.vote.content == other.vote.content
    }

    pub fn verdict(&self) -> Verdict {
        self.vote.verdict
    }

    /// Whether both votes are at the same index of the same log and branch.
    fn stands_with(&self, other: &Self) -> bool {
        let head = |vote: &Self| vote.branch.as_ref().map(|branch| (branch.size, branch.root));
        (&self.cloud, self.epoch, self.index, head(self)) == (&other.cloud, other.epoch, other.index, head(other))
    }
}

/// Limits on the votes kept per event, since a Byzantine cloud can vote any number of times. Two in one mirrored epoch
/// suffice to convict it. Among votes from other branches, audited ones are preferred.
const MAX_MIRRORED: usize = 2;
const MAX_BRANCHED: usize = 2;

/// Everything known about one tag. It may exist before any body: then `key` is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRecord {
    pub tag: Tag,
    pub key: Option<(TenantId, EventKey)>,
    /// Position in this cloud's list of events, set when the first body arrived.
    pub seq: Option<u64>,
    /// First votes first; a lying cloud has two.
    pub votes: Vec<RecordedVote>,
    /// Plain content hashes of the bodies held, in order of arrival; each is stored apart.
    pub contents: Vec<Hash>,
    /// A cache of the salted hashes of `contents`, as votes name them. It is filled on demand and not stored.
    pub salted: Vec<Hash>,
    pub level: Level,
    pub marks: Marks,
    /// The content that reached the level, if one did (salted).
    pub settled: Option<Hash>,
}

impl EventRecord {
    /// The contents held, as votes name them.
    pub(crate) fn salted_contents(&mut self, secret: &TenantSecret) -> &[Hash] {
        let new = self.contents[self.salted.len()..].iter().map(|content| secret.salted_content(content));
        self.salted.extend(new);
        &self.salted
    }

    /// The level of one content under this key: once the clouds settled on another, it reaches none, unless both are FINAL.
    pub(crate) fn level_of(&self, content: &Hash, secret: &TenantSecret) -> Level {
        let Some(settled) = self.settled else { return self.level };
        let known = self.contents.iter().zip(&self.salted).find(|(held, _)| *held == content);
        let salted = known.map_or_else(|| secret.salted_content(content), |(_, salted)| *salted);
        match salted == settled {
            true => self.level,
            false if self.marks.conflict => Level::Final,
            false => Level::Quarantined,
        }
    }

    /// The votes of a cloud that stand in its logs as mirrored here.
    pub(crate) fn mirrored_votes_of(&self, cloud: &CloudId) -> impl Iterator<Item = &RecordedVote> {
        self.votes.iter().filter(move |vote| vote.cloud == *cloud && vote.branch.is_none())
    }

    /// Adds a vote that stands in the log of its cloud as mirrored here.
    pub(crate) fn add_vote(&mut self, found: RecordedVote) {
        let in_epoch = self.mirrored_votes_of(&found.cloud).filter(|vote| vote.epoch == found.epoch);
        if in_epoch.count() < MAX_MIRRORED {
            self.votes.push(found);
        }
    }

    /// Adds a vote from a forked branch that is not mirrored here. At the limit, it replaces one that no cloud audited.
    pub(crate) fn add_branch_vote(&mut self, found: RecordedVote) {
        if self.votes.iter().any(|vote| vote.stands_with(&found)) {
            return;
        }
        let branched = |vote: &RecordedVote| vote.cloud == found.cloud && vote.branch.is_some();
        if self.votes.iter().filter(|vote| branched(vote)).count() >= MAX_BRANCHED {
            let audited = |vote: &RecordedVote| vote.branch.iter().any(|branch| !branch.audited_by.is_empty());
            let Some(at) = self.votes.iter().position(|vote| branched(vote) && !audited(vote)) else { return };
            self.votes.remove(at);
        }
        self.votes.push(found);
    }
}

/// One content of a key, with the first envelope seen for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Body {
    /// First, so that the origin is found without decoding the rest.
    pub envelope: Envelope,
    pub content: Content,
    pub signature: Option<TenantSignature>,
}

/// A [`Body`] in the bytes in which it is stored: clouds send these to each other, and whoever passes one on need not
/// decode it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedBody(Vec<u8>);

impl PackedBody {
    pub fn of(body: &Body) -> Self {
        Self(crate::base::codec::encode(body))
    }

    pub(crate) fn stored(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The encoded size in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    pub fn unpack(&self) -> Result<Body, CodecError> {
        crate::base::codec::decode(&self.0)
    }

    /// The cloud where it was submitted.
    pub(crate) fn origin(&self) -> Result<CloudId, CodecError> {
        crate::base::codec::decode_first(&self.0)
    }
}

impl Serialize for PackedBody {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for PackedBody {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        crate::base::codec::bytes(d).map(Self)
    }
}

/// A [`Body`] to be written: the same bytes, without a copy of what the command holds.
#[derive(Serialize)]
pub(crate) struct BodyRef<'a> {
    pub envelope: &'a Envelope,
    pub content: &'a Content,
    pub signature: &'a Option<TenantSignature>,
}
