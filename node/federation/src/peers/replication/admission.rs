//! The admission step: the only place where another cloud's bytes become values. It checks everything that needs no
//! state, so that each admitted value is bounded and fits into every message that passes it on. Before a value is
//! proposed, `verify.rs` checks its signatures and `budgets.rs` charges it to its sender.
//!
//! An oversized item in a list is dropped, and the rest is admitted: an older, correct cloud may have stored one. Any
//! other refusal ends the connection, or leaves a domain's request without an answer.

use crate::peers::frames::{
    Answer, EXTENSION, Extension, Frame, MAX_ANNOUNCED, MAX_ASKED_EVIDENCE, MAX_ASKED_TAGS, MAX_MESSAGE_BYTES,
    MAX_TRUSTED_KEYS, Question, Reply, Request,
};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::io;
use tercet_core::codec::{self, CodecError};
use tercet_core::epochs::MAX_NODES_PER_CLOUD;
use tercet_core::evidence::{Evidence, Lie, Statement};
use tercet_core::genesis::CLOUDS;
use tercet_core::mirrors::LogChunk;
use tercet_core::mutant;
use tercet_core::ordering::{self, Signed};
use tercet_core::transparency::{MAX_NOTE_BYTES, MAX_PATH, SignedNote};

/// Maximum audits and closings in one checkpoint. A correct one has at most two for each epoch of another cloud.
pub(in crate::peers) const MAX_NOTE_LINES: usize = 256;
/// Maximum statements, and maximum checkpoints, in one answer with testimony.
const MAX_STATEMENTS: usize = 2 * MAX_ASKED_TAGS;
pub(in crate::peers) const MAX_STRAYS: usize = 64;

/// A value from another cloud that has passed its checks. Only this module creates one.
pub struct Admitted<T>(T);

impl<T> Admitted<T> {
    pub fn into_inner(self) -> T {
        self.0
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("a message of {0} bytes, at most {MAX_MESSAGE_BYTES} are allowed")]
    TooLarge(usize),
    #[error(transparent)]
    Undecodable(#[from] CodecError),
    #[error("a message was refused: {0}")]
    Invalid(&'static str),
}

impl From<Refused> for io::Error {
    fn from(refused: Refused) -> Self {
        Self::new(io::ErrorKind::InvalidData, refused)
    }
}

/// Decodes a message. `check` refuses it, or removes the parts that may not be used.
pub fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    check: impl FnOnce(&mut T) -> Result<(), Refused>,
) -> Result<Admitted<T>, Refused> {
    let mut value = codec::decode(bytes)?;
    check(&mut value)?;
    Ok(Admitted(value))
}

pub(crate) fn require(holds: bool, what: &'static str) -> Result<(), Refused> {
    if holds { Ok(()) } else { Err(Refused::Invalid(what)) }
}

/// Admits one frame of a stream, or returns `None` for an extension of an unknown type. The body of an extension is
/// admitted by its topic (`requests.rs`).
pub(in crate::peers) fn frame<T: Message>(bytes: &Bytes) -> Result<Option<Admitted<Frame<T>>>, Refused> {
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(Refused::TooLarge(bytes.len()));
    }
    if bytes.first() == Some(&EXTENSION) {
        return Ok(Extension::decode(bytes).map(|extension| Admitted(Frame::Extension(extension))));
    }
    Ok(Some(Admitted(Frame::Message(decode(bytes, T::admit)?.0))))
}

/// The messages of one direction of a stream.
pub trait Message: DeserializeOwned + Send + 'static {
    fn admit(&mut self) -> Result<(), Refused>;
}

impl Message for Request {
    fn admit(&mut self) -> Result<(), Refused> {
        match self {
            Self::Hello { notes, .. } => keep(notes, CLOUDS, note_fits),
            Self::Subscribe { .. } | Self::Unsubscribe { .. } | Self::Ack { .. } => {}
            Self::Ask { question, .. } => match question {
                Question::Bodies(tags) | Question::Testimony(tags) => tags.truncate(MAX_ASKED_TAGS),
                Question::Evidence(ids) => ids.truncate(MAX_ASKED_EVIDENCE),
                Question::Openings
                | Question::Note(..)
                | Question::Root { .. }
                | Question::Leaf { .. }
                | Question::Proofs(_) => {}
            },
        }
        Ok(())
    }
}

impl Message for Reply {
    fn admit(&mut self) -> Result<(), Refused> {
        if let Self::Welcome { notes, statements, .. } = self {
            keep(notes, CLOUDS, note_fits);
            keep(statements, ordering::MAX_STATEMENTS, Signed::is_bounded);
        }
        match self {
            Self::Welcome { openings, evidence, .. } | Self::News { openings, evidence } => {
                openings.truncate(MAX_TRUSTED_KEYS);
                evidence.truncate(MAX_ANNOUNCED);
            }
            Self::Redirect { .. } => {}
            Self::Register(message) => require(message.is_bounded(), "a report on the register is too long")?,
            Self::Chunk { chunk, .. } => check_chunk(chunk)?,
            Self::Answer { answer, .. } => match answer {
                Answer::Evidence(found) => keep(found, MAX_ASKED_EVIDENCE, evidence_fits),
                Answer::Openings(found) => found.truncate(MAX_TRUSTED_KEYS),
                Answer::Note(note) => _ = note.take_if(|note| !note_fits(note)),
                Answer::Leaf(leaf) => _ = leaf.take_if(|(_, proof)| proof.len() > MAX_PATH),
                Answer::Testimony { statements, strays } => {
                    keep(statements, MAX_STATEMENTS, statement_fits);
                    keep(strays, MAX_STRAYS, note_fits);
                }
                // Decoding has bounded the number of bodies, and each is checked with its signature.
                Answer::Bodies(_) | Answer::Root(_) | Answer::Outdated => {}
            },
        }
        Ok(())
    }
}

/// Keeps the first `most` items that fit.
pub(in crate::peers) fn keep<T>(items: &mut Vec<T>, most: usize, fits: fn(&T) -> bool) {
    items.retain(fits);
    items.truncate(most);
}

/// Decoding has bounded the chunk's leaves and bodies.
pub(in crate::peers) fn check_chunk(chunk: &LogChunk) -> Result<(), Refused> {
    require(is_short(&chunk.note), "the checkpoint of a chunk is too long")?;
    // Below this size, the proof of every prefix is short enough to pass it on.
    require(chunk.note.body.size < 1 << 62, "the checkpoint of a chunk names too many leaves")?;
    require(chunk.consistency.len() <= MAX_PATH, "the proof of a chunk is too long")
}

pub(in crate::peers) fn note_fits(note: &SignedNote) -> bool {
    is_short(note) || mutant!(LongNotesAdmitted)
}

fn is_short(note: &SignedNote) -> bool {
    note.body.audits.len() + note.body.closings.len() <= MAX_NOTE_LINES && note.signatures.len() <= MAX_NODES_PER_CLOUD
}

pub(in crate::peers) fn statement_fits(statement: &Statement) -> bool {
    note_fits(&statement.note) && statement.proof.len() <= MAX_PATH
}

pub(super) fn evidence_fits(evidence: &Evidence) -> bool {
    match &evidence.lie {
        Lie::DoubleVote(one, other) | Lie::ForkAtIndex(one, other) => statement_fits(one) && statement_fits(other),
        Lie::ForkAtSize(one, other) | Lie::DivergingNotes(one, other) => note_fits(one) && note_fits(other),
        Lie::DoubleBlock(one, other) => one.is_bounded() && other.is_bounded(),
        Lie::DoubleLeaseVote(..) => codec::encode(evidence).len() <= MAX_NOTE_BYTES,
    }
}
