//! Validates fjall's journals before fjall opens them. fjall treats any unreadable entry as a torn write, truncates the
//! file there and continues with the next one, so corruption would silently drop whole generations. We can detect this
//! because only the last journal can have a torn tail, and generations are numbered.
//!
//! The format is fjall 3's (its `journal/entry.rs`): a batch has a count, a sequence number, its items, their checksum
//! and four fixed bytes. A new file is filled with zeros.

use super::GENERATION;
use crate::folder::OpenError;
use crate::record::unseal_number;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Seek};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::Xxh3;

/// The first byte of a journal entry, which gives its type.
const BATCH: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
/// The last bytes of a batch.
const TRAILER: &[u8] = &[b'F', b'J', b'L', 3];
/// Size of an item's header, between its type and its key: value type, compression, tree, and the lengths of the key,
/// the value and the stored value.
const ITEM_HEAD_BYTES: usize = 20;
const BUFFER_BYTES: usize = 256 << 10;
/// The stored form of a generation number is shorter than this, in bytes.
const SHORT_BYTES: u32 = 64;

/// The first batch in the journals. All earlier generations must be in tables.
#[derive(Debug, Clone, Copy)]
pub struct Begin {
    pub seqno: u64,
    pub generation: u64,
}

/// Refuses journals from which fjall would drop more than a torn tail. Returns their first batch, or `None` if that has
/// no generation number or the journals clear a tree.
pub fn check(folder: &Path) -> Result<Option<Begin>, OpenError> {
    let mut journals = list(folder)?.into_iter().peekable();
    let mut read = Read::default();
    while let Some((number, path)) = journals.next() {
        let damaged = |what: &str| Err(OpenError::Damaged(format!("{} {what}", path.display())));
        let whole = read.journal(&path).map_err(OpenError::of_files)?;
        let Some((next, _)) = journals.peek() else {
            if let Some(at) = whole.unreadable_from {
                tercetd_host::warn!(
                    journal = %path.display(),
                    at,
                    "the applied state's journal has an unreadable tail, which is normal after a crash; the missing \
                     entries are applied again"
                );
            }
            break;
        };
        match whole {
            Journal { unreadable_from: Some(at), .. } => return damaged(&format!("cannot be read from byte {at} on")),
            Journal { batches: 0, .. } => return damaged("is empty"),
            _ if *next != number + 1 => return damaged("is not followed by the next journal in sequence"),
            _ => {}
        }
    }
    if let Some([before, after]) = read.gap {
        return Err(OpenError::Damaged(format!("generation {after} follows {before} in its journals")));
    }
    Ok(read.begin.filter(|_| !read.clears))
}

/// Lists all journals in order. fjall itself refuses journals with other names.
fn list(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(number) = number.filter(|_| path.extension().is_some_and(|end| end == "jnl")) {
            journals.push((number, path));
        }
    }
    journals.sort();
    Ok(journals)
}

struct Journal {
    batches: u64,
    unreadable_from: Option<u64>,
}

/// A summary of the journals that were read so far.
#[derive(Default)]
struct Read {
    begin: Option<Begin>,
    batches: u64,
    clears: bool,
    seqno: Option<u64>,
    generation: Option<u64>,
    /// The first two adjacent generations whose numbers are not consecutive.
    gap: Option<[u64; 2]>,
}

impl Read {
    fn journal(&mut self, path: &Path) -> io::Result<Journal> {
        let mut journal = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
        let before = self.batches;
        let ended = |read: &Self, unreadable_from| Ok(Journal { batches: read.batches - before, unreadable_from });
        loop {
            let at = journal.stream_position()?;
            if journal.fill_buf()?.first().is_none_or(|byte| *byte == 0) {
                let unreadable_from = if is_zero(&mut journal)? { None } else { Some(at) };
                return ended(self, unreadable_from);
            }
            match read_batch(&mut journal) {
                // The checksum does not cover sequence numbers, so check that they ascend. fjall skips a batch that
                // seems older than its tables.
                Ok(batch) if Some(batch.seqno) <= self.seqno => return ended(self, Some(at)),
                Ok(batch) => self.take(&batch),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
                    return ended(self, Some(at));
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn take(&mut self, batch: &Batch) {
        if self.batches == 0 {
            self.begin = batch.generation.map(|generation| Begin { seqno: batch.seqno, generation });
        }
        self.batches += 1;
        self.clears |= batch.clears;
        // Sequence numbers may restart after a tree was cleared.
        self.seqno = (!batch.clears).then_some(batch.seqno);
        if let Some(after) = batch.generation {
            let before = self.generation.replace(after);
            self.gap = self.gap.or(before.filter(|before| before + 1 != after).map(|before| [before, after]));
        }
    }
}

struct Batch {
    seqno: u64,
    clears: bool,
    generation: Option<u64>,
}

fn read_batch(journal: &mut impl BufRead) -> io::Result<Batch> {
    let invalid = || io::Error::from(ErrorKind::InvalidData);
    if take(journal)? != [BATCH] {
        return Err(invalid());
    }
    let (count, seqno) = (u32::from_le_bytes(take(journal)?), u64::from_le_bytes(take(journal)?));
    let (mut sum, mut clears, mut generation) = (Xxh3::new(), false, None);
    for _ in 0..count {
        let kind = take(journal)?;
        sum.update(&kind);
        match kind {
            [ITEM] => {
                let head: [u8; ITEM_HEAD_BYTES] = take(journal)?;
                sum.update(&head);
                let key = u16::from_le_bytes([head[10], head[11]]);
                let value = u32::from_le_bytes([head[16], head[17], head[18], head[19]]);
                let mut begin = Vec::new();
                if usize::from(key) == GENERATION.len() && value < SHORT_BYTES {
                    pass(journal, u64::from(key) + u64::from(value), |bytes| begin.extend_from_slice(bytes))?;
                    sum.update(&begin);
                } else {
                    pass(journal, u64::from(key) + u64::from(value), |bytes| sum.update(bytes))?;
                }
                if let Some(stored) = begin.strip_prefix(GENERATION) {
                    generation = Some(unseal_number(GENERATION, Some(stored)).map_err(|_| invalid())?);
                }
            }
            [CLEAR] => {
                pass(journal, 8, |tree| sum.update(tree))?;
                clears = true;
            }
            _ => return Err(invalid()),
        }
    }
    let (end, expected, trailer) = (take(journal)?, u64::from_le_bytes(take(journal)?), take::<4>(journal)?);
    if end != [END] || expected != sum.digest() || trailer != TRAILER {
        return Err(invalid());
    }
    Ok(Batch { seqno, clears, generation })
}

fn take<const N: usize>(journal: &mut impl BufRead) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    journal.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Passes the next `left` bytes to `show`, piece by piece.
fn pass(journal: &mut impl BufRead, mut left: u64, mut show: impl FnMut(&[u8])) -> io::Result<()> {
    while left > 0 {
        let here = journal.fill_buf()?;
        let take = here.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        if take == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        show(&here[..take]);
        journal.consume(take);
        left -= take as u64;
    }
    Ok(())
}

/// Whether the rest of the journal holds only zeros.
fn is_zero(journal: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let here = journal.fill_buf()?;
        if here.is_empty() {
            return Ok(true);
        }
        if here.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        let length = here.len();
        journal.consume(length);
    }
}
