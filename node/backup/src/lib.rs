//! The backup file: one cloud's state, the signed checkpoint of exactly that state, and checksums. Nodes write it, `tercet`
//! stores and verifies it, and `tercetd renew` restores it. All of them stream, holding a few frames in memory.
//!
//! A file is a [`Header`], any number of batches of rows, and a [`Trailer`], each in one frame (`frames.rs`). A key may occur again
//! in a later batch: the last value counts, and an empty one deletes it. docs/PROTOCOL.md specifies the bytes.
//!
//! [`Reader`] and the types that it returns are meant for users who inspect a backup. The other items serve Tercet's own programs.

mod age;
mod cipher;
#[doc(hidden)]
pub mod envelope;
mod frames;

pub use cipher::{Passphrase, SALT_BYTES};
pub use frames::{is_age, is_backup};

use frames::{FrameReader, FrameWriter, Kind, MAX_FRAME_BYTES};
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
    /// The highest register rules of the program that wrote the state.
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
}

impl Trailer {
    pub fn new(trust: TrustBundle, note: &SignedNote) -> Self {
        Self { trust, note: note.text() }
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

pub struct Writer<W>(FrameWriter<W>);

impl<W: Write> Writer<W> {
    /// Begins a backup. To encrypt it, pass a passphrase and a fresh random salt.
    pub fn new(out: W, header: &Header, encryption: Option<(&Passphrase, [u8; SALT_BYTES])>) -> io::Result<Self> {
        let mut frames = FrameWriter::new(out, encryption)?;
        frames.write(Kind::Header, &serde_json::to_vec(header)?)?;
        Ok(Self(frames))
    }

    pub fn rows(&mut self, rows: &[Row<'_>]) -> io::Result<()> {
        let batch = wire::Writer::new(ROWS).u32(rows.len() as u32);
        let batch = rows.iter().fold(batch, |batch, (key, value)| batch.lp(key).lp(value)).finish();
        self.0.write(Kind::Rows, &lz4_flex::block::compress_prepend_size(&batch))
    }

    /// Ends the backup.
    pub fn finish(&mut self, trailer: &Trailer) -> io::Result<()> {
        self.0.write(Kind::Trailer, &serde_json::to_vec(trailer)?)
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
    /// The latest batch, decompressed.
    batch: Vec<u8>,
    /// The few rows from which the state's heads and counts can be loaded.
    summary_rows: MemoryRecords,
    trailer: Option<Trailer>,
}

impl<R: Read> Reader<R> {
    /// Reads the header. With a passphrase, the backup must be encrypted, or anybody could replace it with a forged one.
    pub fn new(input: R, passphrase: Option<&Passphrase>) -> Result<Self, Error> {
        let mut frames = FrameReader::new(input, passphrase)?;
        let header: Header = match frames.read()? {
            (Kind::Header, json) => parse(&json, "header")?,
            _ => return Err(Error::Invalid("it does not begin with a header".into())),
        };
        if header.rules > RULES {
            return Err(Error::Newer);
        }
        Ok(Self { frames, header, batch: Vec::new(), summary_rows: MemoryRecords::default(), trailer: None })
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
        match self.frames.read()? {
            (Kind::Rows, packed) => self.batch = decompress(&packed)?,
            (Kind::Trailer, json) => {
                self.trailer = Some(parse(&json, "trailer")?);
                return Ok(None);
            }
            (Kind::Abort, why) => return Err(Error::Aborted(String::from_utf8_lossy(&why).into_owned())),
            (Kind::Header, _) => return Err(Error::Invalid("it has a second header".into())),
            (Kind::Ciphertext, _) => return Err(Error::Invalid("it has a frame that no backup has".into())),
        }
        let rows = split(&self.batch).map_err(|error| Error::Invalid(format!("its rows cannot be read: {error}")))?;
        let kept = rows.iter().filter(|(key, _)| State::is_summary_key(key));
        self.summary_rows.0.extend(kept.map(|(key, value)| (key.to_vec(), value.to_vec())));
        Ok(Some(rows))
    }

    /// Reads the rest, and checks that the cloud's nodes signed exactly the logs that the state holds.
    pub fn finish(mut self) -> Result<Summary, Error> {
        while self.next_rows()?.is_some() {}
        self.frames.expect_end()?;
        let Self { frames, header, summary_rows, trailer, .. } = self;
        let trailer = trailer.expect("the rows end with the trailer");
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
            header,
            trailer,
            note,
        })
    }
}

fn parse<T: DeserializeOwned>(json: &[u8], what: &str) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| Error::Invalid(format!("its {what} cannot be read: {error}")))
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
