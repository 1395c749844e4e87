//! The file with an event and its confirmers' decisions (PROTOCOL.md, "Confirmers").

use crate::base::confirmer::{SignedDecision, Verdict};
use crate::base::content::Content;
use crate::base::genesis::{CLOUDS, Genesis};
use crate::base::ids::CloudId;
use crate::base::signature::PublicKey;
use crate::base::wire::{Reader, WireError, Writer, domain};
use crate::finality::certificate::{Certificate, MAX_CERTIFICATE_BYTES, Refused, TrustBundle, Verified, read_content};
use crate::finality::events::MAX_CONTENTS;

/// Each cloud can show several decisions of each cloud.
const MAX_DECISIONS: usize = CLOUDS * CLOUDS * MAX_CONTENTS;
/// Room for a decision in which every character is escaped.
const MAX_DECISION_BYTES: usize = 16 << 10;

const REJECTED: u8 = 0;
const CONFIRMED: u8 = 1;

/// The event that was decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// The certificate of a FINAL or SEALED event.
    Confirmed(Vec<u8>),
    /// The content of a rejected event, which has no certificate.
    Rejected(Box<Content>),
}

/// An event with its confirmers' decisions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Export {
    /// The event.
    pub subject: Subject,
    /// The decisions on it, whoever signed them.
    pub decisions: Vec<SignedDecision>,
}

/// What an [`Export`] proves.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifiedExport {
    /// The event that the confirmers saw.
    pub content: Content,
    /// What the clouds certify. It is `None` if the confirmers rejected the event.
    pub certificate: Option<Verified>,
    /// The decisions that the given keys signed.
    pub decisions: Vec<SignedDecision>,
    /// The number of decisions by other keys, which prove nothing.
    pub ignored: usize,
}

impl Export {
    /// Puts an event and decisions together, without checking them.
    pub fn new(subject: Subject, decisions: Vec<SignedDecision>) -> Self {
        Self { subject, decisions }
    }

    /// Whether a file begins like an export.
    pub fn is_one(bytes: &[u8]) -> bool {
        Reader::new(bytes, domain::DECISIONS).is_ok()
    }

    /// Encodes the file.
    pub fn bytes(&self) -> Vec<u8> {
        let out = match &self.subject {
            Subject::Confirmed(certificate) => Writer::new(domain::DECISIONS).u8(CONFIRMED).lp(certificate),
            Subject::Rejected(content) => content.write(Writer::new(domain::DECISIONS).u8(REJECTED)),
        };
        let json = |signed: &SignedDecision| serde_json::to_vec(signed).expect("a decision is plain JSON");
        out.list(&self.decisions, |out, signed| out.lp(&json(signed))).finish()
    }

    /// Decodes a file without verifying it.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes, domain::DECISIONS)?;
        let subject = match reader.u8()? {
            CONFIRMED => Subject::Confirmed(reader.lp(MAX_CERTIFICATE_BYTES)?.to_vec()),
            REJECTED => Subject::Rejected(read_content(&mut reader)?.into()),
            other => return Err(WireError(format!("no outcome has number {other}"))),
        };
        let decisions = reader.list("decisions", MAX_DECISIONS, |reader| {
            serde_json::from_slice(reader.lp(MAX_DECISION_BYTES)?).map_err(|error| WireError(error.to_string()))
        })?;
        reader.finish()?;
        let export = Self { subject, decisions };
        (export.bytes() == bytes).then_some(export).ok_or_else(|| WireError("it is not in its canonical form".into()))
    }

    /// Checks that different confirmers decided the event's outcome. `keys` has each confirmer's cloud and public key, and must
    /// not come from the file's sender.
    pub fn verify(&self, trust: &TrustBundle, keys: &[(CloudId, PublicKey)]) -> Result<VerifiedExport, Refused> {
        trust.check()?;
        let (content, certificate) = match &self.subject {
            Subject::Confirmed(bytes) => Certificate::verify(bytes, trust).map(|it| (it.content.clone(), Some(it)))?,
            Subject::Rejected(content) => (Content::clone(content), None),
        };
        let decisions = proven_decisions(&trust.genesis, (&content, certificate.is_some()), &self.decisions, keys)?;
        Ok(VerifiedExport { content, certificate, ignored: self.decisions.len() - decisions.len(), decisions })
    }
}

/// The decisions that these keys have signed, if they prove that the content was confirmed, or else that it was rejected.
#[doc(hidden)]
pub fn proven_decisions(
    genesis: &Genesis,
    (content, is_confirmed): (&Content, bool),
    all: &[SignedDecision],
    keys: &[(CloudId, PublicKey)],
) -> Result<Vec<SignedDecision>, Refused> {
    let (fed, hash) = (genesis.fed_id(), content.hash());
    let is_known = |signed: &&SignedDecision| keys.contains(&(signed.decision.cloud.clone(), signed.key));
    let decisions = Vec::from_iter(all.iter().filter(is_known).cloned());
    for signed in &decisions {
        signed.verify(&fed, &content.tenant).map_err(Refused)?;
        let decision = &signed.decision;
        if (&decision.event, decision.content_hash) != (&content.key, hash) {
            return Err(Refused(format!("the decision for {} is about another event or content", decision.cloud)));
        }
        if decisions.iter().any(|other| other.has_same_party(signed)) {
            return Err(Refused("one account or key has decided for two clouds".into()));
        }
    }
    check_outcome(genesis, &decisions, is_confirmed).map(|()| decisions)
}

/// A confirmed event needs the confirmers of a quorum. A rejected one needs so many that the others are no quorum.
fn check_outcome(genesis: &Genesis, decisions: &[SignedDecision], is_confirmed: bool) -> Result<(), Refused> {
    let (wanted, word) = if is_confirmed { (Verdict::Confirm, "confirmed") } else { (Verdict::Reject, "rejected") };
    let clouds = decisions.iter().map(|signed| &signed.decision).filter(|it| it.verdict == wanted);
    let clouds = genesis.set(clouds.map(|decision| &decision.cloud));
    if (is_confirmed && genesis.is_quorum(clouds)) || (!is_confirmed && genesis.blocks_quorum(clouds)) {
        return Ok(());
    }
    let names = Vec::from_iter(genesis.names(clouds).map(CloudId::as_str));
    let at = if names.is_empty() { "at no cloud".into() } else { format!("only at {}", names.join(" and ")) };
    Err(Refused(format!("the confirmers' keys have {word} this event {at}")))
}
