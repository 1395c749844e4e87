//! Searches files for bytes, with compression undone. Every compressed form in a node's files is an LZ4 block. The search knows no
//! file format: it tries to decode a block from every offset.

use memchr::memmem::Finder;
use std::path::{Path, PathBuf};

/// More than any block in these tests. It bounds the work on bytes that only look like a block.
const MAX_BLOCK_BYTES: usize = 4 << 20;

/// A file that contains the bytes.
#[derive(Debug, PartialEq, Eq)]
pub struct Hit {
    /// Below the folder that was searched.
    pub file: String,
    /// Whether they are found only by decompressing.
    pub is_compressed: bool,
}

/// The hits for each needle.
pub fn search<const N: usize>(folder: &Path, needles: [&str; N]) -> [Vec<Hit>; N] {
    let (finders, mut hits) = (needles.map(Finder::new), needles.map(|_| Vec::new()));
    for path in files(folder) {
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            read => read.unwrap_or_else(|error| panic!("{}: {error}", path.display())),
        };
        let (mut in_block, mut block) = ([false; N], Vec::new());
        // Files are preallocated with zeros, and no block starts with one.
        for (number, page) in bytes.chunks(4096).enumerate().filter(|(_, page)| **page != [0; 4096]) {
            for start in number * 4096..number * 4096 + page.len() {
                block.clear();
                if decode(&bytes[start..], &mut block) {
                    (0..N).for_each(|at| in_block[at] |= finders[at].find(&block).is_some());
                }
            }
        }
        for at in 0..N {
            let is_plain = finders[at].find(&bytes).is_some();
            let file = path.strip_prefix(folder).expect("it is below").display().to_string();
            hits[at].extend((is_plain || in_block[at]).then_some(Hit { file, is_compressed: !is_plain }));
        }
    }
    hits
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries
        .flat_map(|path| if path.is_dir() { files(&path) } else { Vec::from_iter(path.is_file().then_some(path)) })
        .collect()
}

/// Decodes sequences until one is invalid. Returns whether any had a match; literals alone are found without decoding.
fn decode(mut input: &[u8], out: &mut Vec<u8>) -> bool {
    let mut has_match = false;
    let mut sequence = || {
        let token = *input.split_off_first()?;
        let literals = length(token >> 4, &mut input)?;
        out.extend_from_slice(input.split_off(..literals)?);
        let offset = usize::from(u16::from_le_bytes([*input.split_off_first()?, *input.split_off_first()?]));
        let from = out.len().checked_sub(offset).filter(|_| offset > 0 && out.len() < MAX_BLOCK_BYTES)?;
        (from..from + 4 + length(token & 15, &mut input)?).for_each(|at| out.push(out[at]));
        has_match = true;
        Some(())
    };
    while sequence().is_some() {}
    has_match
}

fn length(nibble: u8, input: &mut &[u8]) -> Option<usize> {
    let (mut length, mut goes_on) = (usize::from(nibble), nibble == 15);
    while goes_on && length < MAX_BLOCK_BYTES {
        let byte = *input.split_off_first()?;
        (length, goes_on) = (length + usize::from(byte), byte == u8::MAX);
    }
    Some(length)
}
