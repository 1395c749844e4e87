//! The public encoding of evidence. The decoder accepts only the exact bytes that the encoder writes.

use super::{Evidence, Lie, Statement};
use crate::base::ids::{CloudId, Hash};
use crate::base::transparency::{Leaf, MAX_LEAF_BYTES, MAX_PATH, SignedNote};
use crate::base::wire::{Reader, WireError, Writer, domain};
use crate::domains::leases::SignedVote;
use crate::ordering::Signed;

const DOUBLE_VOTE: u8 = 1;
const FORK_AT_SIZE: u8 = 2;
const FORK_AT_INDEX: u8 = 3;
const DIVERGING_NOTES: u8 = 4;
const DOUBLE_LEASE_VOTE: u8 = 5;
const DOUBLE_BLOCK: u8 = 6;

impl Evidence {
    /// Encodes the evidence (PROTOCOL.md section 12).
    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::EVIDENCE).lp(self.cloud.as_str().as_bytes());
        match &self.lie {
            Lie::DoubleVote(a, b) => out.u8(DOUBLE_VOTE).raw(&a.bytes()).raw(&b.bytes()).finish(),
            Lie::ForkAtSize(a, b) => out.u8(FORK_AT_SIZE).lp(a.text().as_bytes()).lp(b.text().as_bytes()).finish(),
            Lie::ForkAtIndex(a, b) => out.u8(FORK_AT_INDEX).raw(&a.bytes()).raw(&b.bytes()).finish(),
            Lie::DivergingNotes(a, b) => {
                out.u8(DIVERGING_NOTES).lp(a.text().as_bytes()).lp(b.text().as_bytes()).finish()
            }
            Lie::DoubleLeaseVote(a, b) => out.u8(DOUBLE_LEASE_VOTE).raw(&a.bytes()).raw(&b.bytes()).finish(),
            Lie::DoubleBlock(a, b) => out.u8(DOUBLE_BLOCK).raw(&a.bytes()).raw(&b.bytes()).finish(),
        }
    }

    /// Decodes evidence without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::EVIDENCE)?;

        let cloud = reader.name(CloudId::MAX_BYTES)?;
        let lie = match reader.u8()? {
            DOUBLE_VOTE => Lie::DoubleVote(read_statement(&mut reader)?, read_statement(&mut reader)?),
            FORK_AT_SIZE => {
                Lie::ForkAtSize(SignedNote::read(&mut reader)?.into(), SignedNote::read(&mut reader)?.into())
            }
            FORK_AT_INDEX => Lie::ForkAtIndex(read_statement(&mut reader)?, read_statement(&mut reader)?),
            DIVERGING_NOTES => {
                Lie::DivergingNotes(SignedNote::read(&mut reader)?.into(), SignedNote::read(&mut reader)?.into())
            }
            DOUBLE_LEASE_VOTE => {
                let a = SignedVote::read(&mut reader)?;
                let b = SignedVote::read(&mut reader)?;
                Lie::DoubleLeaseVote(a.into(), b.into())
            }
            DOUBLE_BLOCK => Lie::DoubleBlock(Signed::read(&mut reader)?.into(), Signed::read(&mut reader)?.into()),
            other => return Err(WireError(format!("unknown evidence kind {other}"))),
        };
        reader.finish()?;

        let evidence = Self { cloud, lie };
        // One contradiction must have one encoding, because the hash of the encoding is the evidence's id.
        if !evidence.is_ordered() {
            return Err(WireError("the two parts of the evidence are not in order".into()));
        }
        if evidence.bytes() != bytes {
            return Err(WireError("the evidence is not in canonical form".into()));
        }

        Ok(evidence)
    }
}

impl Statement {
    pub(super) fn bytes(&self) -> Vec<u8> {
        let out = Writer::default().lp(self.note.text().as_bytes()).u64(self.index).lp(&self.leaf.bytes());
        out.list(&self.proof, |out, hash| out.raw(&hash.0)).finish()
    }
}

fn read_statement(reader: &mut Reader<'_>) -> Result<Box<Statement>, WireError> {
    let note = SignedNote::read(reader)?;
    let index = reader.u64()?;
    let leaf = Leaf::decode(reader.lp(MAX_LEAF_BYTES)?)?;

    let hashes = reader.u32()? as usize;
    if hashes > MAX_PATH {
        return Err(WireError(format!("a proof of {hashes} hashes, at most {MAX_PATH} are possible")));
    }
    let proof = (0..hashes).map(|_| reader.array().map(Hash)).collect::<Result<_, _>>()?;
    Ok(Box::new(Statement { note, index, leaf, proof }))
}
