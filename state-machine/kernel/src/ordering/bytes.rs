//! The bytes of blocks and statements, as they are hashed, signed and shown to outsiders (PROTOCOL.md section 18).

use super::block::{Block, BlockId, Era, Header, Rank, Results, Term};
use super::statement::{Signed, Statement};
use crate::base::ids::{EpochId, Hash};
use crate::base::signer_set::{SignerSet, read_signatures, write_signatures};
use crate::base::time::WallMillis;
use crate::base::wire::{Reader, WireError, Writer};

const LEGACY: u8 = 0;
const OF_TERM: u8 = 1;

const ENTER: u8 = 0;
const COMPLAIN: u8 = 1;
const OFFER: u8 = 2;
const ACCEPT: u8 = 3;

impl Term {
    fn write(&self, out: Writer) -> Writer {
        self.era.epochs.into_iter().fold(out.u32(self.era.root_serial), Writer::u32).u64(self.number)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let era = Era { root_serial: reader.u32()?, epochs: [reader.u32()?, reader.u32()?, reader.u32()?] };
        Ok(Self { era, number: reader.u64()? })
    }
}

impl BlockId {
    fn write(&self, out: Writer) -> Writer {
        let out = match self.rank {
            Rank::Legacy { number } => out.u8(LEGACY).u64(number),
            Rank::Term { term, height } => term.write(out.u8(OF_TERM)).u64(height),
        };
        out.raw(&self.hash.0)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let rank = match reader.u8()? {
            LEGACY => Rank::Legacy { number: reader.u64()? },
            OF_TERM => Rank::Term { term: Term::read(reader)?, height: reader.u64()? },
            other => return Err(WireError(format!("unknown kind of block {other}"))),
        };
        Ok(Self { rank, hash: Hash(reader.array()?) })
    }
}

impl Block {
    pub(crate) fn write(&self, out: Writer) -> Writer {
        let Header { height, time, results, sealed } = self.header;
        let out = self.parent.write(self.term.write(out));
        let out = out.u32(self.rules).u64(height).u64(time.0).raw(&results.hash.0).u64(results.height).u64(sealed);
        out.list(&self.items, |out, item| out.raw(&item.0))
    }

    pub(crate) fn read(reader: &mut Reader<'_>, max_items: usize) -> Result<Self, WireError> {
        let term = Term::read(reader)?;
        let parent = BlockId::read(reader)?;
        let rules = reader.u32()?;

        let header = Header {
            height: reader.u64()?,
            time: WallMillis(reader.u64()?),
            results: Results { hash: Hash(reader.array()?), height: reader.u64()? },
            sealed: reader.u64()?,
        };
        let items = reader.list("items", max_items, |reader| reader.array().map(Hash))?;
        Ok(Self { term, parent, rules, header, items })
    }
}

impl Statement {
    pub(super) fn write(&self, out: Writer) -> Writer {
        match self {
            Self::Enter { term, highest } => highest.write(term.write(out.u8(ENTER))),
            Self::Complain(term) => term.write(out.u8(COMPLAIN)),
            Self::Offer(block) => block.write(out.u8(OFFER)),
            Self::Accept(block) => block.write(out.u8(ACCEPT)),
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(match reader.u8()? {
            ENTER => Self::Enter { term: Term::read(reader)?, highest: BlockId::read(reader)? },
            COMPLAIN => Self::Complain(Term::read(reader)?),
            OFFER => Self::Offer(BlockId::read(reader)?),
            ACCEPT => Self::Accept(BlockId::read(reader)?),
            other => return Err(WireError(format!("unknown kind of statement {other}"))),
        })
    }
}

impl Signed {
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let out = self.statement.write(Writer::default()).u8(self.cloud as u8).raw(&self.epoch.0);
        write_signatures(self.signers.write(out), &self.signatures).finish()
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let statement = Statement::read(reader)?;
        let cloud = reader.u8()?.into();
        let epoch = EpochId(reader.array()?);
        let signers = SignerSet::read(reader)?;
        Ok(Self { statement, cloud, epoch, signers, signatures: read_signatures(reader)? })
    }
}
