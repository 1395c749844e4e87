//! The file with all outcomes of a tenant between two snapshots (PROTOCOL.md, "A period"). It consists of parts, each of which a
//! quorum of clouds signs as the complete list for a range of the audit log. So no node reads more than one part at a time.

use super::bundle::certified_snapshot;
use super::outcomes::{Outcome, decisions_on, outcome};
use super::read::entries;
use super::snapshot::Snapshot;
use crate::base::confirmer::SignedDecision;
use crate::base::content::Content;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::{CloudId, Tag, TenantId};
use crate::base::records::{Fatal, Records};
use crate::base::wire::{Reader, WireError, Writer, domain, sha256};
use crate::finality::certificate::{MAX_CERTIFICATE_BYTES, Refused, TrustBundle, read_content};
use crate::finality::epochs::CloudSignature;
use crate::finality::events::MAX_CONTENTS;
use crate::finality::ledger::Ledger;

pub const MEDIA_TYPE: &str = "application/vnd.tercet.period";
/// The largest file.
pub const MAX_BYTES: usize = 1 << 30;
/// A part covers at most so many positions, and gets no further item once it has so many bytes.
const MAX_SCANNED: u64 = 4_096;
const FULL_BYTES: usize = 1 << 20;
const MAX_PART_BYTES: usize = 2 * FULL_BYTES;
/// The entries that one step reads.
const STEP: u64 = 64;
const MAX_DECISIONS: usize = CLOUDS * CLOUDS * MAX_CONTENTS;
const MAX_DECISION_BYTES: usize = 16 << 10;

const REJECTED: u8 = 0;
const CONFIRMED: u8 = 1;
const ERASED: u8 = 2;

/// The outcome at one position of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    Decided { is_confirmed: bool, content: Box<Content>, decisions: Vec<SignedDecision> },
    Erased(Tag),
}

/// The encoded items of a range of positions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    pub from: u64,
    pub to: u64,
    items: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedPart {
    pub part: Part,
    pub signatures: Vec<CloudSignature>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    pub tenant: TenantId,
    /// The certificate of the snapshot after which it begins, unless it begins with the log.
    pub first: Option<Vec<u8>>,
    /// The certificate of the snapshot at which it ends.
    pub last: Vec<u8>,
    pub parts: Vec<SignedPart>,
}

/// What a valid file proves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    pub tenant: TenantId,
    pub first: Option<Snapshot>,
    pub last: Snapshot,
    /// Each with its position, in the order of the audit log.
    pub items: Vec<(u64, Item)>,
}

/// How far [`Part::step`] has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    More,
    Whole,
    /// This cloud lacks an entry or a body.
    Lacking,
}

impl Part {
    pub fn starting(from: u64) -> Self {
        Self { from, to: from, items: Vec::new() }
    }

    /// Adds the next few entries. Where a part ends depends only on the log, which has `size` entries at the period's end.
    pub fn step(
        &mut self,
        ledger: &Ledger,
        records: &dyn Records,
        tenant: &TenantId,
        size: u64,
    ) -> Result<Progress, Fatal> {
        let end = size.min(self.from.saturating_add(MAX_SCANNED));
        if self.to >= end {
            return Ok(Progress::Whole);
        }

        let run = entries(records, self.to, STEP.min(end - self.to) as usize)?;
        for entry in &run {
            let out = Writer::default().u64(self.to);
            let decided = |out: Writer, content: &Content| {
                let json = |it: &SignedDecision| serde_json::to_vec(it).expect("a decision is plain JSON");
                let decisions = decisions_on(ledger, records, content)?;
                Ok::<_, Fatal>(content.write(out).list(&decisions, |out, it| out.lp(&json(it))))
            };
            let item = match outcome(ledger, records, tenant, (self.to, entry), true)? {
                Outcome::Confirmed(content) => decided(out.u8(CONFIRMED), &content)?,
                Outcome::Rejected(content) => decided(out.u8(REJECTED), &content)?,
                Outcome::Erased(_) => out.u8(ERASED).raw(&entry.tag.0),
                Outcome::Nothing => Writer::default(),
                Outcome::Missing => return Ok(Progress::Lacking),
            };

            self.items.extend(item.finish());
            self.to += 1;
            if self.items.len() >= FULL_BYTES {
                return Ok(Progress::Whole);
            }
        }
        Ok(if run.is_empty() { Progress::Lacking } else { Progress::More })
    }

    /// What a cloud signs. The snapshot's digest names the federation and its history.
    pub fn message(&self, cloud: &CloudId, tenant: &TenantId, last: &Snapshot) -> Vec<u8> {
        let out = Writer::new(domain::PERIOD_PART).lp(cloud.as_bytes()).lp(tenant.as_bytes()).raw(&last.digest().0);
        out.u64(self.from).u64(self.to).raw(&sha256(&self.items).0).finish()
    }

    fn items(&self) -> Result<Vec<(u64, Item)>, WireError> {
        let (mut reader, mut items) = (Reader::bare(&self.items), Vec::new());
        let decision = |reader: &mut Reader<'_>| {
            serde_json::from_slice(reader.lp(MAX_DECISION_BYTES)?).map_err(|error| WireError(error.to_string()))
        };
        while !reader.is_empty() {
            let position = reader.u64()?;
            let item = match reader.u8()? {
                ERASED => Item::Erased(Tag(reader.array()?)),
                kind @ (CONFIRMED | REJECTED) => Item::Decided {
                    is_confirmed: kind == CONFIRMED,
                    content: read_content(&mut reader)?.into(),
                    decisions: reader.list("decisions", MAX_DECISIONS, decision)?,
                },
                other => return Err(WireError(format!("no outcome has number {other}"))),
            };
            items.push((position, item));
        }
        Ok(items)
    }
}

impl SignedPart {
    /// The form in which a node sends it.
    pub fn bytes(&self) -> Vec<u8> {
        self.write(Writer::default()).finish()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::bare(bytes);
        let part = Self::read(&mut reader)?;
        reader.finish().map(|()| part)
    }

    /// The clouds that have signed it, or `None` if a signature is wrong.
    pub fn signers(&self, trust: &TrustBundle, tenant: &TenantId, last: &Snapshot) -> Option<CloudSet> {
        let roots = trust.roots();
        let is_valid = |it: &CloudSignature| {
            it.is_valid(&roots, &trust.openings, &self.part.message(&it.signers.cloud, tenant, last))
        };
        let clouds = self.signatures.iter().map(|it| &it.signers.cloud);
        self.signatures.iter().all(is_valid).then(|| trust.genesis.set(clouds))
    }

    fn write(&self, out: Writer) -> Writer {
        out.u64(self.part.from).u64(self.part.to).lp(&self.part.items).list(&self.signatures, |out, it| it.write(out))
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let part = Part { from: reader.u64()?, to: reader.u64()?, items: reader.lp(MAX_PART_BYTES)?.to_vec() };
        Ok(Self { part, signatures: reader.list("signatures", CLOUDS, CloudSignature::read)? })
    }
}

impl Period {
    /// Whether a file begins like a period.
    pub fn is_one(bytes: &[u8]) -> bool {
        Reader::new(bytes, domain::PERIOD).is_ok()
    }

    pub fn bytes(&self) -> Vec<u8> {
        let out = Writer::new(domain::PERIOD).lp(self.tenant.as_bytes());
        let out = out.option(self.first.as_ref(), |out, first| out.lp(first)).lp(&self.last);
        out.list(&self.parts, |out, part| part.write(out)).finish()
    }

    /// Decodes a file without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::PERIOD)?;
        let certificate = |reader: &mut Reader<'_>| Ok(reader.lp(MAX_CERTIFICATE_BYTES)?.to_vec());
        let period = Self {
            tenant: reader.name(TenantId::MAX_BYTES)?,
            first: reader.option("the first snapshot", certificate)?,
            last: certificate(&mut reader)?,
            parts: reader.list("parts", MAX_BYTES >> 8, SignedPart::read)?,
        };
        reader.finish().map(|()| period)
    }

    /// Verifies a file with public keys alone. The caller has checked the trust bundle.
    pub fn verify(bytes: &[u8], trust: &TrustBundle) -> Result<Verified, Refused> {
        let damaged = |error: WireError| Refused(format!("the file was changed or cut short ({error})"));
        let Self { tenant, first, last, parts } = Self::decode(bytes).map_err(damaged)?;

        let snapshot = |bytes: &[u8]| certified_snapshot(bytes, trust).map_err(|why| Refused(why.to_string()));
        let (first, last) = (first.map(|it| snapshot(&it)).transpose()?.map(|it| it.0), snapshot(&last)?.0);
        if first.as_ref().is_some_and(|first| first.number >= last.number) {
            return Err(Refused("its first snapshot is not before its last one".into()));
        }

        // Even an empty period has a part, because nothing else is signed for this tenant.
        let bounds = parts.first().zip(parts.last()).map(|(one, other)| (one.part.from, other.part.to));
        let is_whole = bounds == Some((first.as_ref().map_or(0, |first| first.log_size), last.log_size))
            && parts.array_windows().all(|[one, next]| one.part.to == next.part.from);
        if !is_whole {
            return Err(Refused("its parts do not cover the audit log between its snapshots".into()));
        }

        let mut items = Vec::new();
        for signed in &parts {
            if !signed.signers(trust, &tenant, &last).is_some_and(|clouds| trust.genesis.is_quorum(clouds)) {
                return Err(Refused(format!(
                    "two clouds have not signed its list from position {}, so an event was added, removed or changed. If a \
                     cloud was renewed since your trust bundle was written, get a newer one",
                    signed.part.from
                )));
            }
            items.extend(signed.part.items().map_err(damaged)?);
        }
        Ok(Verified { tenant, first, last, items })
    }
}
