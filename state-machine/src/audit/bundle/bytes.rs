//! The binary format of a bundle (docs/internals/PROTOCOL.md). Each bundle has exactly one encoding.

use super::omission::{Gap, MAX_CUTS, Neighbour, Omission, ProvenCut};
use super::{Bundle, BundleError, LedgerRow, MAX_LATER, MAX_RECEIPTS, Receipt, Step, Subject};
use crate::audit::snapshot::Snapshot;
use crate::audit::{Cut, Entry};
use crate::base::ids::{FedId, Hash, Tag};
use crate::base::transparency::MAX_PATH;
use crate::base::wire::{Reader, WireError, Writer, domain, sha256};

/// The largest bundle that is read, in bytes. It also bounds every field.
pub const MAX_BUNDLE_BYTES: usize = 16 << 20;
const MAX_KIND_BYTES: usize = 32;
/// The maximum length of an invoice's Merkle path in the ledger. It is twice the limit for other Merkle paths, to allow
/// for a tree whose leaves are the roots of other trees.
const MAX_STEPS: usize = 2 * MAX_PATH;
/// How many bytes at the start of a file are searched for the string that identifies a bundle. They hold that string
/// even after the file was converted to UTF-32.
const HEAD_BYTES: usize = 128;

const EVENT: u8 = 1;
const LEDGER_ROW: u8 = 2;
const OMISSION: u8 = 3;

impl Bundle {
    /// Encodes the bundle.
    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::BUNDLE).raw(&self.federation.0).lp(&self.certificate);
        let out = write_subject(out, &self.subject).list(&self.later, |out, it| out.lp(&it.bytes()));
        let out = out.list(&self.receipts, |out, it| out.u64(it.snapshot).lp(it.kind.as_bytes()).lp(&it.bytes));
        let mut bytes = out.finish();
        bytes.extend(sha256(&bytes).0);
        bytes
    }

    /// Whether a file starts like a bundle, also after a text transfer has added a byte order mark or zero bytes.
    pub fn is_one(bytes: &[u8]) -> bool {
        let head = bytes.iter().take(HEAD_BYTES).filter(|byte| byte.is_ascii_graphic());
        head.take(domain::BUNDLE.len()).eq(domain::BUNDLE.as_bytes())
    }

    /// Decodes a bundle and checks its checksum, but verifies no proof. The checksum is not signed; it only
    /// distinguishes damage from forgery.
    pub fn decode(bytes: &[u8]) -> Result<Self, BundleError> {
        if !Self::is_one(bytes) {
            return Err(BundleError::Unknown);
        }
        if bytes.len() > MAX_BUNDLE_BYTES {
            return Err(BundleError::Invalid(format!("a bundle has at most {} MiB", MAX_BUNDLE_BYTES >> 20)));
        }
        let checked = bytes.split_last_chunk::<32>().filter(|(body, checksum)| sha256(body).0 == **checksum);
        let (body, _) = checked.ok_or(BundleError::Damaged)?;
        read(body).map_err(|error| BundleError::Invalid(format!("the bundle is malformed: {error}")))
    }
}

fn read(body: &[u8]) -> Result<Bundle, WireError> {
    let mut reader = Reader::new(body, domain::BUNDLE)?;
    let bundle = Bundle {
        federation: FedId(reader.array()?),
        certificate: read_bytes(&mut reader)?,
        subject: read_subject(&mut reader)?,
        later: reader.list("later snapshots", MAX_LATER, |reader| Snapshot::decode(reader.lp(MAX_BUNDLE_BYTES)?))?,
        receipts: reader.list("receipts", MAX_RECEIPTS, |reader| {
            let (snapshot, kind) = (reader.u64()?, reader.text(MAX_KIND_BYTES)?.to_owned());
            Ok(Receipt { snapshot, kind, bytes: read_bytes(reader)? })
        })?,
    };
    reader.finish()?;
    Ok(bundle)
}

fn write_subject(out: Writer, subject: &Subject) -> Writer {
    match subject {
        Subject::Event { certificate, position, path } => {
            write_path(out.u8(EVENT).lp(certificate).u64(*position), path)
        }
        Subject::LedgerRow(LedgerRow { row, salt, path }) => {
            out.u8(LEDGER_ROW).raw(&salt.0).lp(row).list(path, |out, step| match step {
                Step::Left(sibling) => out.u8(0).raw(&sibling.0),
                Step::Right(sibling) => out.u8(1).raw(&sibling.0),
            })
        }
        Subject::Omission(Omission { certificate, before, gaps }) => {
            let out = out.u8(OMISSION).lp(certificate).option(before.as_ref(), write_cut);
            out.list(gaps, |out, Gap { cut, position, lower, upper }| {
                let out = write_cut(out, cut).u64(*position).option(lower.as_ref(), write_neighbour);
                out.option(upper.as_ref(), write_neighbour)
            })
        }
    }
}

fn read_subject(reader: &mut Reader<'_>) -> Result<Subject, WireError> {
    match reader.u8()? {
        EVENT => {
            Ok(Subject::Event { certificate: read_bytes(reader)?, position: reader.u64()?, path: read_path(reader)? })
        }
        LEDGER_ROW => Ok(Subject::LedgerRow(LedgerRow {
            salt: Hash(reader.array()?),
            row: read_bytes(reader)?,
            path: reader.list("steps of a path", MAX_STEPS, |reader| match reader.u8()? {
                0 => Ok(Step::Left(Hash(reader.array()?))),
                1 => Ok(Step::Right(Hash(reader.array()?))),
                other => Err(WireError(format!("a sibling is on the left (0) or on the right (1), not {other}"))),
            })?,
        })),
        OMISSION => Ok(Subject::Omission(Omission {
            certificate: read_bytes(reader)?,
            before: reader.option("an optional part", read_cut)?,
            gaps: reader.list("cuts", MAX_CUTS, |reader| {
                Ok(Gap {
                    cut: read_cut(reader)?,
                    position: reader.u64()?,
                    lower: reader.option("an optional part", read_neighbour)?,
                    upper: reader.option("an optional part", read_neighbour)?,
                })
            })?,
        })),
        other => Err(WireError(format!("no subject has number {other}; a newer version may read it"))),
    }
}

fn write_cut(out: Writer, proven: &ProvenCut) -> Writer {
    write_path(out.lp(&proven.cut.bytes()), &proven.path)
}

fn read_cut(reader: &mut Reader<'_>) -> Result<ProvenCut, WireError> {
    Ok(ProvenCut { cut: Cut::decode(reader.lp(MAX_BUNDLE_BYTES)?)?, path: read_path(reader)? })
}

fn write_neighbour(out: Writer, neighbour: &Neighbour) -> Writer {
    write_path(out.raw(&neighbour.entry.bytes()), &neighbour.path)
}

fn read_neighbour(reader: &mut Reader<'_>) -> Result<Neighbour, WireError> {
    let entry = Entry { tag: Tag(reader.array()?), content: Hash(reader.array()?) };
    Ok(Neighbour { entry, path: read_path(reader)? })
}

fn write_path(out: Writer, path: &[Hash]) -> Writer {
    out.list(path, |out, hash| out.raw(&hash.0))
}

fn read_path(reader: &mut Reader<'_>) -> Result<Vec<Hash>, WireError> {
    reader.list("hashes of a path", MAX_PATH, |reader| reader.array().map(Hash))
}

fn read_bytes(reader: &mut Reader<'_>) -> Result<Vec<u8>, WireError> {
    Ok(reader.lp(MAX_BUNDLE_BYTES)?.to_vec())
}
