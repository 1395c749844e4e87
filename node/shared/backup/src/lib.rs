//! The backup file: one cloud's state, the signed checkpoint of exactly that state, and checksums. Nodes write it, `tercet`
//! stores and verifies it, and `tercetd renew` restores it. All of them stream, holding a few frames in memory.
//!
//! A file is a [`Header`], any number of batches of rows, and a [`Trailer`], each in one frame (`frames.rs`). A key may occur again
//! in a later batch: the last value counts, and an empty one deletes it. docs/internals/PROTOCOL.md specifies the bytes.
//!
//! [`Reader`] and the types that it returns are meant for users who inspect a backup. The other items serve Tercet's own programs.

mod age;
mod cipher;
#[doc(hidden)]
pub mod envelope;
mod frames;
mod keys;
#[doc(hidden)]
pub mod recovery;
#[doc(hidden)]
pub mod revocations;

pub use cipher::{Passphrase, SALT_BYTES};
pub use frames::{is_age, is_backup};
pub use keys::Fingerprints;

use frames::{FrameReader, FrameWriter, Kind, MAX_FRAME_BYTES};
use keys::{KeyRows, Keys};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{CloudId, FedId};
use tercet_core::records::MemoryRecords;
use tercet_core::register::RULES;
use tercet_core::state::State;
use tercet_core::time::WallMillis;
use tercet_core::transparency::SignedNote;
use tercet_core::wire;

/// A key and its value.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// Begins a batch of rows.
const ROWS: &str = "tercet backup rows";
/// The header of a backup of rules 10 to 12 names these rules. The true ones follow in a batch of one row, under `RULES_KEY`.
const HEADER_RULES: u32 = 8;
const RULES_KEY: &[u8] = b"\xffrules";
/// In a backup of rules 12, that row names these rules, and the true ones follow in a second such batch.
const FIRST_ROW_RULES: u32 = 11;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("it is not a Tercet backup; pass a file that `tercet backup create` wrote")]
    NotABackup,
    #[error("it was written by a newer version of Tercet; use that version")]
    Newer,
    #[error("it is truncated after {0} bytes")]
    Truncated(u64),
    #[error("it is damaged near byte {at}: {why}")]
    Damaged { at: u64, why: String },
    #[error("it is encrypted; pass --passphrase-file FILE")]
    Encrypted,
    #[error("the passphrase is wrong")]
    WrongPassphrase,
    /// Its bytes are intact, but its contents are not a valid backup.
    #[error("{0}")]
    Invalid(String),
    /// The node that was sending it gave up.
    #[error("the node gave up: {0}")]
    Aborted(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is encrypted with age; pipe it through `age -d -i KEY_FILE`, and pass - as the file")]
    Age,
    #[error(
        "it is not encrypted, so the passphrase cannot vouch for it; if you trust the file, leave out --passphrase-file"
    )]
    NotEncrypted,
}

/// What is known when a backup begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Header {
    pub cloud: CloudId,
    /// The register rules that a program must know to restore the state.
    pub rules: u32,
    /// The backup holds everything that its cloud had committed at this time.
    pub taken_at: WallMillis,
}

impl Header {
    pub fn new(cloud: CloudId, taken_at: WallMillis) -> Self {
        Self { cloud, rules: RULES, taken_at }
    }
}

/// What is known when all rows have been read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Trailer {
    /// The public keys that the cloud knew.
    pub trust: TrustBundle,
    /// In the signed-note text format.
    note: String,
    /// Absent from the backups of releases before 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprints: Option<Fingerprints>,
}

impl Trailer {
    pub fn new(trust: TrustBundle, note: &SignedNote) -> Self {
        Self { trust, note: note.text(), fingerprints: None }
    }
}

/// A backup that was read to its end and verified.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Summary {
    pub header: Header,
    pub trailer: Trailer,
    pub note: SignedNote,
    pub fed_id: FedId,
    /// The number of the cloud's epoch.
    pub epoch: u32,
    pub events: u64,
    /// How many links of the register were executed.
    pub register_height: u64,
    pub bytes: u64,
    pub is_encrypted: bool,
    /// `None` if this program cannot read them.
    keys: Option<Keys>,
}

impl Summary {
    /// Verifies the checkpoint under the root keys in force in `trust`. The backup's own keys may lack a root update, and
    /// whoever has the replaced key could then have made it.
    pub fn check_under(&self, trust: &TrustBundle) -> Result<(), Error> {
        let mut trust = trust.clone();
        trust.merge(self.trailer.trust.openings.clone());
        let verified = self.note.verify_among(&trust.genesis, &trust.openings);
        verified.map(drop).map_err(|error| Error::Invalid(format!("a root update has withdrawn its keys: {error}")))
    }
}

/// A header as it is stored.
struct Start {
    json: Vec<u8>,
    rules_rows: Vec<u32>,
}

pub struct Writer<W>(FrameWriter<W>);

impl<W: Write> Writer<W> {
    /// Begins a backup. To encrypt it, pass a passphrase and a fresh random salt.
    pub fn new(out: W, header: &Header, encryption: Option<(&Passphrase, [u8; SALT_BYTES])>) -> io::Result<Self> {
        let start = Start { json: serde_json::to_vec(header)?, rules_rows: Vec::new() };
        Self::begin(out, &start, encryption)
    }

    /// Begins a copy of the backup that `reader` reads, with any fields that only a newer program knows.
    pub fn copying<R>(
        out: W,
        reader: &Reader<R>,
        encryption: Option<(&Passphrase, [u8; SALT_BYTES])>,
    ) -> io::Result<Self> {
        Self::begin(out, &reader.start, encryption)
    }

    fn begin(out: W, start: &Start, encryption: Option<(&Passphrase, [u8; SALT_BYTES])>) -> io::Result<Self> {
        let mut this = Self(FrameWriter::new(out, encryption)?);
        this.0.write(Kind::Header, &start.json)?;
        for rules in &start.rules_rows {
            this.rows(&[(RULES_KEY, &rules.to_be_bytes())])?;
        }
        Ok(this)
    }

    pub fn rows(&mut self, rows: &[Row<'_>]) -> io::Result<()> {
        self.0.write(Kind::Rows, &compress(rows))
    }

    /// Ends the backup.
    pub fn finish(&mut self, trailer: &Trailer) -> io::Result<()> {
        self.0.write(Kind::Trailer, &serde_json::to_vec(trailer)?)
    }

    /// Ends a copy with the trailer that [`Reader::finish_copy`] returned.
    pub fn finish_copy(&mut self, trailer: &[u8]) -> io::Result<()> {
        self.0.write(Kind::Trailer, trailer)
    }

    /// Tells the reader why no trailer will come.
    pub fn abort(&mut self, why: &str) -> io::Result<()> {
        self.0.write(Kind::Abort, why.as_bytes())
    }

    /// The bytes written so far.
    pub fn bytes(&self) -> u64 {
        self.0.bytes
    }

    pub fn get_mut(&mut self) -> &mut W {
        &mut self.0.out
    }
}

pub struct Reader<R> {
    frames: FrameReader<R>,
    header: Header,
    start: Start,
    /// A frame that was read in search of the row with the rules.
    ahead: Option<(Kind, Vec<u8>)>,
    /// The latest batch, decompressed.
    batch: Vec<u8>,
    /// The few rows from which the state's heads and counts can be loaded.
    summary_rows: MemoryRecords,
    key_rows: KeyRows,
    /// As JSON.
    trailer: Option<Vec<u8>>,
}

impl<R: Read> Reader<R> {
    /// Reads the header. With a passphrase, the backup must be encrypted, or anybody could replace it with a forged one.
    pub fn new(input: R, passphrase: Option<&Passphrase>) -> Result<Self, Error> {
        let reader = Self::of_any_rules(input, passphrase)?;
        if reader.header.rules > RULES { Err(Error::Newer) } else { Ok(reader) }
    }

    /// Like `new`, but also reads a backup of newer rules, which can be copied and must not be restored.
    pub fn of_any_rules(input: R, passphrase: Option<&Passphrase>) -> Result<Self, Error> {
        let mut frames = FrameReader::new(input, passphrase)?;
        let (Kind::Header, json) = frames.read()? else {
            return Err(Error::Invalid("it does not begin with a header".into()));
        };
        let mut header: Header = parse(&json, "header")?;

        // The header and the first row each have one value that lets a further row raise the rules.
        let mut start = Start { json, rules_rows: Vec::new() };
        let mut ahead = None;
        for stand_in in [HEADER_RULES, FIRST_ROW_RULES] {
            if header.rules != stand_in {
                break;
            }
            let next = frames.read()?;
            let Some(rules) = rules_in(&next) else {
                ahead = Some(next);
                break;
            };
            start.rules_rows.push(rules);
            header.rules = rules;
        }

        Ok(Self {
            frames,
            header,
            start,
            ahead,
            batch: Vec::new(),
            summary_rows: MemoryRecords::default(),
            key_rows: KeyRows::default(),
            trailer: None,
        })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The bytes read so far.
    pub fn bytes(&self) -> u64 {
        self.frames.bytes
    }

    /// The next batch, whose checksum has matched. The backup as a whole is valid only once [`Reader::finish`] says so.
    pub fn next_rows(&mut self) -> Result<Option<Vec<Row<'_>>>, Error> {
        if self.trailer.is_some() {
            return Ok(None);
        }
        match self.ahead.take().map_or_else(|| self.frames.read(), Ok)? {
            (Kind::Rows, packed) => self.batch = decompress(&packed)?,
            (Kind::Trailer, json) => {
                self.trailer = Some(json);
                return Ok(None);
            }
            (Kind::Abort, why) => return Err(Error::Aborted(String::from_utf8_lossy(&why).into_owned())),
            (Kind::Header, _) => return Err(Error::Invalid("it has a second header".into())),
            (Kind::Ciphertext | Kind::Folder, _) => {
                return Err(Error::Invalid("it has a frame that no backup has".into()));
            }
        }
        let rows = split(&self.batch).map_err(|error| Error::Invalid(format!("its rows cannot be read: {error}")))?;
        let kept = rows.iter().filter(|(key, _)| State::is_summary_key(key));
        self.summary_rows.0.extend(kept.map(|(key, value)| (key.to_vec(), value.to_vec())));
        self.key_rows.add(&rows);
        Ok(Some(rows))
    }

    /// Reads the rest, and checks that the cloud's nodes signed exactly the logs that the state holds.
    pub fn finish(mut self) -> Result<Summary, Error> {
        let trailer = self.read_to_end()?;
        self.verify(&trailer)
    }

    /// Like `finish`, and also returns the trailer as it is stored. A backup of newer rules whose frames are intact is no error:
    /// it has no summary if this program cannot verify it.
    pub fn finish_copy(mut self) -> Result<(Option<Summary>, Vec<u8>), Error> {
        let (trailer, is_newer) = (self.read_to_end()?, self.header.rules > RULES);
        match self.verify(&trailer) {
            Err(_) if is_newer => Ok((None, trailer)),
            summary => Ok((Some(summary?), trailer)),
        }
    }

    fn read_to_end(&mut self) -> Result<Vec<u8>, Error> {
        while self.next_rows()?.is_some() {}
        self.frames.expect_end()?;
        Ok(self.trailer.clone().expect("the rows end with the trailer"))
    }

    fn verify(self, trailer: &[u8]) -> Result<Summary, Error> {
        let Self { frames, header, summary_rows, key_rows, .. } = self;
        let trailer: Trailer = parse(trailer, "trailer")?;
        let invalid = |what: &str, error: &dyn std::error::Error| Error::Invalid(format!("its {what}: {error}"));
        let TrustBundle { genesis, openings, .. } = &trailer.trust;
        trailer.trust.check().map_err(|error| invalid("public keys are invalid", &error))?;
        let note = SignedNote::parse(&trailer.note).map_err(|error| invalid("checkpoint is malformed", &error))?;
        note.verify_among(genesis, openings).map_err(|error| invalid("checkpoint does not verify", &error))?;
        let state = State::load(genesis.clone(), header.cloud.clone(), String::new(), &summary_rows);
        let state = state.map_err(|error| invalid("state cannot be read", &error))?;
        let opening = state.opening(&header.cloud).filter(|_| state.note_body().as_ref() == Some(&note.body));
        let Some(opening) = opening else {
            return Err(Error::Invalid("its signed checkpoint does not describe its state".into()));
        };
        Ok(Summary {
            fed_id: genesis.fed_id(),
            epoch: opening.number,
            events: state.counts().events,
            register_height: state.register().head().results.height,
            bytes: frames.bytes,
            is_encrypted: frames.is_encrypted(),
            keys: key_rows.read(genesis, &header.cloud),
            header,
            trailer,
            note,
        })
    }
}

/// The rules in this frame, if it is the batch that holds them.
fn rules_in((kind, packed): &(Kind, Vec<u8>)) -> Option<u32> {
    let batch = (*kind == Kind::Rows).then(|| decompress(packed))?.ok()?;
    match split(&batch).ok()?[..] {
        [(RULES_KEY, rules)] => rules.try_into().ok().map(u32::from_be_bytes),
        _ => None,
    }
}

fn parse<T: DeserializeOwned>(json: &[u8], what: &str) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| Error::Invalid(format!("its {what} cannot be read: {error}")))
}

fn compress(rows: &[Row<'_>]) -> Vec<u8> {
    let batch = wire::Writer::new(ROWS).u32(rows.len() as u32);
    let batch = rows.iter().fold(batch, |batch, (key, value)| batch.lp(key).lp(value)).finish();
    lz4_flex::block::compress_prepend_size(&batch)
}

fn decompress(packed: &[u8]) -> Result<Vec<u8>, Error> {
    let invalid = |error| Error::Invalid(format!("its rows cannot be decompressed: {error}"));
    let (length, block) = lz4_flex::block::uncompressed_size(packed).map_err(invalid)?;
    if length > MAX_FRAME_BYTES {
        return Err(Error::Invalid(format!("a batch of its rows exceeds the limit of {MAX_FRAME_BYTES} bytes")));
    }
    lz4_flex::block::decompress(block, length).map_err(invalid)
}

fn split(batch: &[u8]) -> Result<Vec<Row<'_>>, wire::WireError> {
    let (mut reader, mut rows) = (wire::Reader::new(batch, ROWS)?, Vec::new());
    for _ in 0..reader.u32()? {
        rows.push((reader.lp(MAX_FRAME_BYTES)?, reader.lp(MAX_FRAME_BYTES)?));
    }
    reader.finish().map(|()| rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup whose header names these rules, followed by these rows of rules.
    fn stored(rules: u32, rules_rows: &[u32]) -> Vec<u8> {
        let header = Header { rules, ..Header::new("aws".parse().unwrap(), WallMillis(0)) };
        let mut writer = Writer::new(Vec::new(), &header, None).unwrap();
        for rules in rules_rows {
            writer.rows(&[(b"\xffrules", &rules.to_be_bytes())]).unwrap();
        }

        writer.rows(&[(b"h", b"a row")]).unwrap();
        writer.finish_copy(b"{}").unwrap();
        std::mem::take(writer.get_mut())
    }

    #[test]
    fn the_rules_of_every_release_are_read_and_copied_as_they_are_stored() {
        for (rules, bytes) in [
            (8, stored(8, &[])),
            (9, stored(9, &[])),
            (10, stored(8, &[10])),
            (11, stored(8, &[11])),
            (12, stored(8, &[11, 12])),
            (RULES, stored(RULES, &[])),
        ] {
            let mut reader = Reader::new(&bytes[..], None).unwrap();
            assert_eq!(reader.header().rules, rules);

            let mut copy = Writer::copying(Vec::new(), &reader, None).unwrap();
            let rows = reader.next_rows().unwrap().unwrap();
            assert_eq!(rows[0].0, b"h", "rules {rules}");

            copy.rows(&rows).unwrap();
            copy.finish_copy(b"{}").unwrap();
            assert_eq!(*copy.get_mut(), bytes, "rules {rules}");
        }
    }

    #[test]
    fn a_new_backup_names_its_rules_in_its_header_alone() {
        let bytes = stored(RULES, &[]);
        let has = |part: &[u8]| bytes.windows(part.len()).any(|it| it == part);
        assert!(has(format!(r#""rules":{RULES},"#).as_bytes()) && !has(RULES_KEY));
    }
}
