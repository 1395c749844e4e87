//! The offline proof of a change's position: its block, the blocks after that up to a sealed one, and the seal
//! (PROTOCOL.md section 18, "A position").

use super::apply::own;
use super::change::key;
use super::driver::{self, AnyBlock};
use super::objects::OUTCOMES;
use super::{CHANGES, LINKS, MAX_CHANGES, MOTIONS, SYSTEM, link_at};
use crate::base::content::MAX_PAYLOAD_BYTES;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::{CloudId, Hash};
use crate::base::records::{Fatal, Records};
use crate::base::rules::TERMS_SINCE;
use crate::base::time::WallMillis;
use crate::base::wire::{Reader, WireError, Writer, domain, sha256};
use crate::finality::certificate::TrustBundle;
use crate::finality::evidence::Evidence;
use crate::finality::ledger::Ledger;
use crate::ordering::{Block, BlockId, Era, Header, Signed, Statement};

/// The HTTP media type of a proof of a position.
pub const MEDIA_TYPE: &str = "application/vnd.tercet.position";
/// The most blocks in a proof.
pub const MAX_BLOCKS: usize = 100_000;
/// The most blocks and items together that [`Proof::extend`] reads at once.
const READ_AT_ONCE: usize = 2_048;
const MAX_EVIDENCE_BYTES: usize = 1 << 20;

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    /// The JSON of the change or proposal. Its hash is the id that a block lists.
    pub payload: Vec<u8>,
    /// The accepts of the first of `blocks`, in the order of the genesis.
    pub seal: Vec<Signed>,
    /// Evidence against the cloud whose accept is missing, if one is.
    pub evidence: Option<Evidence>,
    /// The sealed block, and its ancestors down to the one that lists the change.
    pub blocks: Vec<Block>,
}

/// What a valid proof shows. It does not show whether the change was carried out or refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    /// The id of the change.
    pub change: Hash,
    /// Its JSON.
    pub payload: Vec<u8>,
    /// The height of the change's block.
    pub height: u64,
    /// The change's index in that block, from 0.
    pub index: usize,
    /// The block's time.
    pub time: WallMillis,
    /// The clouds whose signatures seal the block. If one is missing, the proof has evidence against it.
    pub sealed_by: Vec<CloudId>,
}

/// The reason why a proof of a position fails verification.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this does not prove a position: {0}")]
pub struct NotProven(pub String);

/// The reason why a cloud cannot prove a change's position.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    /// It has not executed the change, or holds no seal at or above its block.
    NotSealed,
    /// The block was ordered under rules before 13, which could list a change twice.
    Legacy,
    /// The first seal that it holds is more than [`MAX_BLOCKS`] later.
    TooFar,
}

/// Whether a file is meant as the proof of a position. It may be damaged.
pub fn is_proof(bytes: &[u8]) -> bool {
    Reader::new(bytes, domain::POSITION).is_ok()
}

/// Verifies a proof with public keys alone. The caller has checked the trust bundle.
pub fn verify(bytes: &[u8], trust: &TrustBundle) -> Result<Verified, NotProven> {
    let damaged = |error: WireError| NotProven(format!("it was changed in transit or cut short ({error})"));
    Proof::decode(bytes).map_err(damaged)?.verify(trust)
}

impl Proof {
    /// Begins a proof. It is complete once [`Self::extend`] has reached the height that is returned with it.
    pub fn begin(ledger: &Ledger, records: &dyn Records, id: &Hash) -> Result<Result<(Self, u64), Unavailable>, Fatal> {
        let Some(outcome) = OUTCOMES.get(records, &id.0)? else { return Ok(Err(Unavailable::NotSealed)) };
        if link_at(records, &outcome.place)?.is_none_or(|link| link.rules < TERMS_SINCE) {
            return Ok(Err(Unavailable::Legacy));
        }
        let Some(seal) = driver::seal_at(records, outcome.height)? else { return Ok(Err(Unavailable::NotSealed)) };

        let mut payload = None;
        for (tenant, source) in [(SYSTEM, CHANGES), (LINKS, MOTIONS)] {
            let bodies = ledger.event(records, &own(tenant), &key(source, id))?.into_iter().flat_map(|it| it.bodies);
            payload = payload.or(bodies.map(|body| body.content.payload).next());
        }
        let payload = payload.ok_or_else(|| Fatal(format!("change {id} was executed and is gone")))?;

        let mut proof = Self { payload, seal, evidence: None, blocks: Vec::new() };
        proof.evidence = proof.excuse(ledger, records)?;
        Ok(Ok((proof, outcome.height)))
    }

    /// Evidence against the cloud that has not accepted the sealed block, if there is such a cloud.
    fn excuse(&self, ledger: &Ledger, records: &dyn Records) -> Result<Option<Evidence>, Fatal> {
        let Some(era) = self.sealed().term().map(|term| term.era).filter(|_| self.seal.len() < CLOUDS) else {
            return Ok(None);
        };

        let trust = TrustBundle::new(ledger.genesis.clone(), ledger.trusted_keys());
        let accepted = CloudSet::from_iter(self.seal.iter().map(|accept| accept.cloud));
        let excuses = |it: &Evidence| convicted(it, era, &trust).is_some_and(|cloud| !accepted.contains(cloud));
        Ok(ledger.evidence(records)?.into_iter().find(excuses))
    }

    /// Adds some ancestors of the sealed block. Returns whether the block at `height` is among them now.
    pub fn extend(&mut self, records: &dyn Records, height: u64) -> Result<Result<bool, Unavailable>, Fatal> {
        let from = self.blocks.last().map_or(self.sealed(), |block| block.parent);
        for block in driver::ancestors(records, &from, height - 1, READ_AT_ONCE)? {
            let AnyBlock::Offered(block) = block else { return Ok(Err(Unavailable::Legacy)) };
            self.blocks.push(block);
        }

        let last = self.blocks.last().filter(|block| block.parent != from);
        let last = last.ok_or_else(|| Fatal(format!("sealed block {} is gone", from.hash)))?;
        Ok(if self.blocks.len() > MAX_BLOCKS { Err(Unavailable::TooFar) } else { Ok(last.header.height == height) })
    }

    fn sealed(&self) -> BlockId {
        self.seal.first().and_then(|accept| accept.statement.block()).unwrap_or_default()
    }

    fn verify(&self, trust: &TrustBundle) -> Result<Verified, NotProven> {
        let refuse = |why: &str| Err(NotProven(why.into()));
        let Some((sealed, own)) = self.blocks.first().zip(self.blocks.last()) else { return refuse("it has no block") };

        // A seal covers every ancestor, and each block names its parent by hash.
        if self.blocks.array_windows().any(|[child, parent]| child.parent != parent.id()) {
            return refuse("its blocks form no chain, so it is damaged or forged");
        }
        let change = sha256(&self.payload);
        let Some(index) = own.items.iter().position(|item| *item == change) else {
            return refuse("the last block does not list the change");
        };

        let roots = trust.roots();
        let accept = Statement::Accept(sealed.id());
        if self.seal.iter().any(|it| it.statement != accept) {
            return refuse("the seal has a statement that is no accept of the first block");
        }
        if !self.seal.iter().all(|it| it.is_attributable(&roots, &trust.openings)) {
            return refuse(
                "keys of the trust bundle have not signed the seal; check that the bundle is this cluster's, and if a \
                 cloud was renewed since, get a newer trust bundle",
            );
        }

        if !self.seal.is_sorted_by(|one, other| one.cloud < other.cloud) {
            return refuse("the accepts are not of distinct clouds, in the order of the genesis");
        }

        // With only a quorum's accepts, a faulty cloud could still have the block rolled back.
        let accepted = CloudSet::from_iter(self.seal.iter().map(|accept| accept.cloud));
        let excused = self.evidence.as_ref().and_then(|evidence| convicted(evidence, sealed.term.era, trust));
        if self.evidence.is_some() && excused.is_none_or(|cloud| accepted.contains(cloud)) {
            return refuse("its evidence does not convict the cloud whose accept is missing");
        }
        let covered = excused.into_iter().fold(accepted, CloudSet::with);
        if !trust.genesis.is_quorum(accepted) || !covered.holds_all(trust.genesis.everybody()) {
            return refuse(
                "a seal needs the accepts of all clouds, or of a quorum and evidence against the other cloud",
            );
        }

        let sealed_by = trust.genesis.names(accepted).cloned().collect();
        let Header { height, time, .. } = own.header;
        Ok(Verified { change, payload: self.payload.clone(), height, index, time, sealed_by })
    }

    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::POSITION).lp(&self.payload);
        let out = out.list(&self.seal, |out, accept| out.raw(&accept.bytes()));
        let out = out.option(self.evidence.as_ref(), |out, evidence| out.lp(&evidence.bytes()));
        out.list(&self.blocks, |out, block| block.write(out)).finish()
    }

    /// Decodes a proof without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::POSITION)?;
        let proof = Self {
            payload: reader.lp(MAX_PAYLOAD_BYTES)?.to_vec(),
            seal: reader.list("accepts", CLOUDS, Signed::read)?,
            evidence: reader.option("evidence", |reader| Evidence::decode(reader.lp(MAX_EVIDENCE_BYTES)?))?,
            blocks: reader.list("blocks", MAX_BLOCKS, |reader| Block::read(reader, MAX_CHANGES))?,
        };
        reader.finish().map(|()| proof)
    }
}

/// The index of the cloud that this evidence convicts in this era. A predecessor's lie says nothing about its successor.
fn convicted(evidence: &Evidence, era: Era, trust: &TrustBundle) -> Option<usize> {
    evidence.verify(&trust.genesis, &trust.openings).ok()?;

    let roots = trust.roots();
    let cloud = trust.genesis.position(&evidence.cloud)?;
    let lied_in = *evidence.epochs().first()?;
    let epoch = trust.openings.iter().find(|it| it.is_epoch() && it.id(roots.fed_id()) == lied_in)?;
    let replacements = |number| roots.replacements(&evidence.cloud, number);
    (replacements(epoch.number) == replacements(era.epochs[cloud])).then_some(cloud)
}
