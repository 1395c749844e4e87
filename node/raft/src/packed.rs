//! Compresses large payloads for disk or network when that makes them smaller. Compression pays off for snapshot
//! chunks, and for log entries with many events, whose signatures and Merkle paths mostly repeat.

use bytes::Bytes;
use std::borrow::Cow;
use tercet_core::codec::{CodecError, MAX_BYTES};

/// First byte of compressed data. The uncompressed length and an LZ4 block follow. Uncompressed data never begins with
/// this byte.
const COMPRESSED: u8 = b'z';
const PREFIX_BYTES: usize = 5;
/// Data shorter than this many bytes is not compressed.
const COMPRESSED_FROM: usize = 8 << 10;
/// Size of the sample that decides whether compression is worthwhile. A Raft snapshot is mostly hashes, which do not
/// compress.
const SAMPLE_BYTES: usize = 16 << 10;
/// First byte of the uncompressed output of `pack`, which is a list of length-prefixed byte strings.
const STRINGS: u8 = 0;

/// Compresses the bytes, or returns them unchanged if compression saves too little.
pub fn compress(plain: Vec<u8>) -> Bytes {
    let sample = &plain[plain.len() / 2..];
    let sample = &sample[..sample.len().min(SAMPLE_BYTES)];
    if plain.len() < COMPRESSED_FROM || lz4_flex::block::compress(sample).len() > sample.len() / 8 * 7 {
        return plain.into();
    }
    let mut out = vec![0; PREFIX_BYTES + lz4_flex::block::get_maximum_output_size(plain.len())];
    out[0] = COMPRESSED;
    out[1..PREFIX_BYTES].copy_from_slice(&(plain.len() as u32).to_be_bytes());
    match lz4_flex::block::compress_into(&plain, &mut out[PREFIX_BYTES..]) {
        Ok(length) if PREFIX_BYTES + length < plain.len() => {
            out.truncate(PREFIX_BYTES + length);
            out.into()
        }
        _ => plain.into(),
    }
}

pub fn decompress(bytes: &[u8]) -> Result<Cow<'_, [u8]>, CodecError> {
    let Some((prefix, block)) = bytes.split_first_chunk::<PREFIX_BYTES>().filter(|(prefix, _)| prefix[0] == COMPRESSED)
    else {
        return Ok(Cow::Borrowed(bytes));
    };
    let length = u32::from_be_bytes([prefix[1], prefix[2], prefix[3], prefix[4]]) as usize;
    if length > MAX_BYTES {
        return Err(CodecError(format!("{length} bytes exceed the limit of {MAX_BYTES}")));
    }
    let plain = lz4_flex::block::decompress(block, length);
    plain.map(Cow::Owned).map_err(|error| CodecError(error.to_string()))
}

/// Concatenates length-prefixed byte strings, and compresses the result.
pub fn pack<'s>(strings: impl Iterator<Item = &'s [u8]> + Clone) -> Bytes {
    let mut out = Vec::with_capacity(1 + strings.clone().map(|string| 4 + string.len()).sum::<usize>());
    out.push(STRINGS);
    for string in strings {
        out.extend_from_slice(&(string.len() as u32).to_be_bytes());
        out.extend_from_slice(string);
    }
    compress(out)
}

/// Splits the decompressed output of `pack` into its strings.
pub fn unpack(plain: &[u8]) -> Result<Vec<&[u8]>, CodecError> {
    let cut = || CodecError("packed strings are truncated".into());
    let mut rest = plain.strip_prefix(&[STRINGS]).ok_or_else(cut)?;
    let mut strings = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or_else(cut)?;
        let (string, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(cut)?;
        strings.push(string);
        rest = after;
    }
    Ok(strings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Text that repeats itself, or that does not.
    fn plain(bytes: usize, repeats: bool) -> Vec<u8> {
        let scattered = |at: usize| ((at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_pow(3) >> 40) as u8;
        let text = (1..bytes).map(|at| if repeats { at as u8 } else { scattered(at) });
        std::iter::once(3).chain(text).collect()
    }

    #[test]
    fn bytes_are_shortened_if_that_helps_and_read_as_they_were() {
        for (bytes, repeats, shorter) in [(100, true, false), (100_000, true, true), (100_000, false, false)] {
            let plain = plain(bytes, repeats);
            let short = compress(plain.clone());
            assert_eq!(short.len() < plain.len(), shorter);
            assert_eq!(*decompress(&short).unwrap(), plain);
        }
    }

    #[test]
    fn damaged_bytes_are_refused_and_take_no_memory() {
        let short = compress(plain(100_000, true));
        assert!(decompress(&short[..short.len() - 1]).is_err());
        for length in [0_u32, 99_999, u32::MAX] {
            let mut bad = short.to_vec();
            bad[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
            assert!(decompress(&bad).is_err(), "{length} bytes");
        }
    }

    proptest! {
        #[test]
        fn strings_come_out_as_they_went_in(strings in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 0..99)) {
            let packed = pack(strings.iter().map(Vec::as_slice));
            let plain = decompress(&packed).unwrap();
            prop_assert_eq!(unpack(&plain).unwrap(), strings);
            prop_assert!(unpack(&plain[..plain.len() - 1]).is_err());
        }
    }
}
