//! The genesis of a federation: three clouds, their weights and root keys, and the quorum. Its hash is the federation's
//! ID, so that ID is the only trust anchor a verifier needs.

use crate::base::ids::{CloudId, FedId};
use crate::base::signature::PublicKey;
use crate::base::wire::{Writer, domain};
use serde::{Deserialize, Serialize};

/// The number of clouds in a cluster. Version 1 of the protocol allows exactly three.
pub const CLOUDS: usize = 3;

/// Begins a nonce that names the cluster's first rules. A new field would make released clients refuse the genesis.
const RULES_MARK: &[u8; 8] = b"rules\0\0\0";

/// A cloud as the genesis lists it. Its root key is kept offline and certifies the node keys of each epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Voter {
    /// The cloud's name.
    pub cloud: CloudId,
    /// The weight of the cloud's vote. It is at least 1, and below the total weight that a quorum needs.
    pub weight: u32,
    /// The cloud's public root key, which verifies its epoch certificates, signer sets and lists of member nodes.
    pub root_key: PublicKey,
}

/// The immutable configuration of a federation (PROTOCOL.md section 2). Voters are sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Genesis {
    /// The three clouds, sorted by name.
    pub voters: Vec<Voter>,
    /// The total weight of votes that an event's content needs to become FINAL.
    pub quorum: u32,
    /// Random bytes, so that two clusters never share an id, which is the hash of the genesis. From 0.4.0 on, the first
    /// 12 name the cluster's [first rules](Genesis::first_rules).
    #[serde(with = "hex::serde")]
    pub nonce: [u8; 32],
}

/// A set of clouds, as a bit mask of their indexes in the genesis. It must be cheap, because each event's level is
/// computed several times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloudSet(u8);

impl CloudSet {
    /// This set of clouds, plus the cloud at index `at` of the genesis.
    #[must_use]
    pub fn with(self, at: usize) -> Self {
        Self(self.0 | 1 << at)
    }

    /// The clouds that are in either set.
    #[must_use]
    pub fn union(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    /// Whether the set has the cloud at index `at` of the genesis.
    pub fn contains(self, at: usize) -> bool {
        self.0 >> at & 1 == 1
    }

    /// Whether this set includes every cloud of `others`.
    pub fn holds_all(self, others: Self) -> bool {
        others.0 & !self.0 == 0
    }

    /// Whether the set has no cloud.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The genesis indexes of the clouds in this set, ascending.
    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..CLOUDS).filter(move |at| self.contains(*at))
    }

    /// All non-empty subsets of this set.
    pub fn subsets(self) -> impl Iterator<Item = Self> {
        (1..=self.0).map(Self).filter(move |set| self.holds_all(*set))
    }
}

impl FromIterator<usize> for CloudSet {
    fn from_iter<T: IntoIterator<Item = usize>>(positions: T) -> Self {
        positions.into_iter().fold(Self::default(), Self::with)
    }
}

/// The reason why a genesis is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    /// The genesis lists this many clouds, and not three.
    #[error("a federation has exactly {CLOUDS} clouds, this one has {0}")]
    NotThree(usize),
    /// The clouds are not sorted by name, or one occurs twice.
    #[error("the clouds are not in alphabetical order, or one is named twice")]
    Order,
    /// Two clouds have the same root key.
    #[error("two clouds share a root key")]
    SharedRootKey,
    /// This cloud has weight 0.
    #[error("cloud {0} has weight 0; give every cloud a weight of at least 1")]
    ZeroWeight(CloudId),
    /// The quorum is at most half of the clouds' total voting weight, so two conflicting contents of an event could
    /// both reach it.
    #[error(
        "ambiguous weights: the quorum {quorum} is not more than half of the total weight {total}; two contents could both reach it"
    )]
    NoMajority { quorum: u32, total: u64 },
    /// The quorum exceeds the total voting weight of all clouds, so it could never be reached.
    #[error("the quorum {quorum} is more than the total weight {total}; nothing could ever be FINAL")]
    Unreachable { quorum: u32, total: u64 },
    /// One cloud's voting weight alone reaches the quorum, so that cloud could decide by itself.
    #[error("cloud {cloud} has weight {weight}, which alone reaches the quorum {quorum}; no cloud may decide alone")]
    Dictator { cloud: CloudId, weight: u32, quorum: u32 },
}

impl Genesis {
    /// The genesis of a new cluster, which uses these register rules from its first Raft entries on.
    #[must_use]
    pub fn starting_with(mut self, rules: u32) -> Self {
        self.nonce[..12].copy_from_slice(&[&RULES_MARK[..], &rules.to_be_bytes()].concat());
        self
    }

    /// The register rules with which the cluster was created. `None` if that was before 0.4.0.
    pub fn first_rules(&self) -> Option<u32> {
        self.nonce.strip_prefix(RULES_MARK)?.first_chunk().copied().map(u32::from_be_bytes)
    }

    /// Validates the genesis (PROTOCOL.md section 2), with quorum Q and total voting weight W. Without 2Q > W, two
    /// disjoint quorums could finalize different contents of an event. Without Q <= W, nothing could become FINAL.
    /// Every cloud's weight must be below Q, or one cloud could decide alone.
    pub fn check(&self) -> Result<(), GenesisError> {
        if self.voters.len() != CLOUDS {
            return Err(GenesisError::NotThree(self.voters.len()));
        }
        if self.voters.windows(2).any(|pair| pair[0].cloud >= pair[1].cloud) {
            return Err(GenesisError::Order);
        }

        // With a shared root key, one key holder could act as two clouds.
        let shares_key = |a: usize, b: usize| self.voters[a].root_key == self.voters[b].root_key;
        if shares_key(0, 1) || shares_key(0, 2) || shares_key(1, 2) {
            return Err(GenesisError::SharedRootKey);
        }

        if let Some(voter) = self.voters.iter().find(|voter| voter.weight == 0) {
            return Err(GenesisError::ZeroWeight(voter.cloud.clone()));
        }

        // Any two quorums must share a cloud, and no cloud may be a quorum alone.
        let quorum = self.quorum;
        let total = self.total_weight();
        if 2 * u64::from(quorum) <= total {
            return Err(GenesisError::NoMajority { quorum, total });
        }
        if u64::from(quorum) > total {
            return Err(GenesisError::Unreachable { quorum, total });
        }
        if let Some(voter) = self.voters.iter().find(|voter| voter.weight >= quorum) {
            let Voter { cloud, weight, .. } = voter.clone();
            return Err(GenesisError::Dictator { cloud, weight, quorum });
        }
        Ok(())
    }

    /// The sum of all clouds' voting weights.
    pub fn total_weight(&self) -> u64 {
        self.voters.iter().map(|voter| u64::from(voter.weight)).sum()
    }

    /// A cloud's voting weight, or 0 if the cloud is unknown.
    pub fn weight(&self, cloud: &CloudId) -> u64 {
        self.voter(cloud).map_or(0, |voter| u64::from(voter.weight))
    }

    /// A cloud's entry in the genesis.
    pub fn voter(&self, cloud: &CloudId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.cloud == *cloud)
    }

    /// The names of all clouds.
    pub fn clouds(&self) -> impl Iterator<Item = &CloudId> {
        self.voters.iter().map(|voter| &voter.cloud)
    }

    /// The cloud's index in the sorted list of clouds in the genesis.
    pub fn position(&self, cloud: &CloudId) -> Option<usize> {
        self.clouds().position(|known| known == cloud)
    }

    /// The set of all clouds.
    pub fn everybody(&self) -> CloudSet {
        (0..self.voters.len()).collect()
    }

    /// Converts cloud names to a `CloudSet`. Names that are not in the genesis are ignored.
    pub fn set<'c>(&self, clouds: impl IntoIterator<Item = &'c CloudId>) -> CloudSet {
        clouds.into_iter().filter_map(|cloud| self.position(cloud)).collect()
    }

    /// The names of the clouds in a set, sorted.
    pub fn names(&self, set: CloudSet) -> impl Iterator<Item = &CloudId> {
        set.iter().map(|at| &self.voters[at].cloud)
    }

    /// The total weight of the clouds in a set.
    pub fn weight_of(&self, set: CloudSet) -> u64 {
        set.iter().map(|at| u64::from(self.voters[at].weight)).sum()
    }

    /// Whether the total weight of these clouds reaches the quorum.
    pub fn is_quorum(&self, set: CloudSet) -> bool {
        self.weight_of(set) >= u64::from(self.quorum)
    }

    /// Whether the other clouds are no quorum, so that these can reject an event.
    pub fn blocks_quorum(&self, set: CloudSet) -> bool {
        !self.is_quorum(self.everybody().iter().filter(|cloud| !set.contains(*cloud)).collect())
    }

    /// Whether the other clouds reach the quorum without `cloud`.
    pub fn lives_without(&self, cloud: &CloudId) -> bool {
        self.total_weight() - self.weight(cloud) >= u64::from(self.quorum)
    }

    /// Whether any two quorums share an honest cloud if `cloud` is Byzantine, so that two contents of one event cannot
    /// both become FINAL.
    pub fn safe_if_it_lies(&self, cloud: &CloudId) -> bool {
        self.total_weight() + self.weight(cloud) < 2 * u64::from(self.quorum)
    }

    /// The binary encoding of the genesis, whose hash is the cluster's id.
    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::GENESIS).raw(&self.nonce).u32(self.quorum);
        out.list(&self.voters, |out, it| out.lp(it.cloud.as_bytes()).u32(it.weight).raw(&it.root_key.to_bytes()))
            .finish()
    }

    /// The federation's id: the SHA-256 of the encoded genesis.
    pub fn fed_id(&self) -> FedId {
        FedId(crate::base::wire::sha256(&self.bytes()).0)
    }
}
