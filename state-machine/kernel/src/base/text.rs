//! Decodes text files as editors save them: UTF-8 with or without a byte-order mark, and UTF-16 with one. Any other
//! encoding is rejected with the line number and the likely encoding, because a wrong guess would be stored.

use std::borrow::Cow;

/// The number of leading bytes needed to detect a file's encoding.
pub const HEAD_BYTES: usize = 4;

/// A decoding error: the line that is not valid text, and its likely encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8 (it looks like {looks_like}); save the file as UTF-8")]
pub struct NotText {
    pub line: usize,
    pub looks_like: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    Utf8,
    Utf16 { big_endian: bool },
}

/// The text of a whole file, without its byte-order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (encoding, mark) = encoding(&bytes[..bytes.len().min(HEAD_BYTES)])?;
    let bytes = &bytes[mark..];
    match encoding {
        Encoding::Utf8 => utf8(bytes, 1).map(Cow::Borrowed),
        Encoding::Utf16 { big_endian } => {
            let mut text = String::with_capacity(bytes.len() / 2);
            let used = decode_utf16(bytes, big_endian, &mut text);
            let broken = NotText { line: lines(text.as_bytes()) + 1, looks_like: "damaged or truncated UTF-16" };
            if used == Some(bytes.len()) { Ok(Cow::Owned(text)) } else { Err(broken) }
        }
    }
}

/// Detects a file's encoding from its first bytes. Also returns the length of the byte-order mark.
pub fn encoding(head: &[u8]) -> Result<(Encoding, usize), NotText> {
    let refused = |looks_like| Err(NotText { line: 1, looks_like });
    match head {
        [0xef, 0xbb, 0xbf, ..] => Ok((Encoding::Utf8, 3)),
        [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => refused("UTF-32"),
        [0xff, 0xfe, ..] => Ok((Encoding::Utf16 { big_endian: false }, 2)),
        [0xfe, 0xff, ..] => Ok((Encoding::Utf16 { big_endian: true }, 2)),
        // A zero among a file's first two bytes suggests UTF-16. Without a byte-order mark that would be a guess, so
        // the file is refused.
        [0, 1..=0xff, ..] | [1..=0xff, 0, ..] => refused("UTF-16 without a byte-order mark"),
        _ => Ok((Encoding::Utf8, 0)),
    }
}

/// Validates UTF-8. `line` is the number of the line at which `bytes` begin, for the error message.
pub fn utf8(bytes: &[u8], line: usize) -> Result<&str, NotText> {
    std::str::from_utf8(bytes).map_err(|error| {
        let looks_like = "Windows-1252 or another code page";
        NotText { line: line + lines(&bytes[..error.valid_up_to()]), looks_like }
    })
}

/// Decodes UTF-16 and appends it to `out`. Returns the number of bytes consumed, which excludes an incomplete character
/// at the end, or `None` for invalid UTF-16.
pub fn decode_utf16(bytes: &[u8], big_endian: bool, out: &mut String) -> Option<usize> {
    let unit = |pair: &[u8; 2]| if big_endian { u16::from_be_bytes(*pair) } else { u16::from_le_bytes(*pair) };
    let is_first_half = |pair| (0xd800..0xdc00).contains(&unit(pair));
    let whole = match bytes.as_chunks().0 {
        [whole @ .., last] if is_first_half(last) => whole,
        whole => whole,
    };
    for char in char::decode_utf16(whole.iter().map(unit)) {
        out.push(char.ok()?);
    }
    Some(size_of_val(whole))
}

fn lines(text: &[u8]) -> usize {
    text.iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, big_endian: bool) -> Vec<u8> {
        let bytes = |unit: u16| if big_endian { unit.to_be_bytes() } else { unit.to_le_bytes() };
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn a_file_that_says_its_encoding_is_read() {
        let text = "a = \"ü\"\n# 😀\n";
        for bytes in
            [text.as_bytes().to_vec(), format!("\u{feff}{text}").into_bytes(), utf16(text, false), utf16(text, true)]
        {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_named_once_with_their_line() {
        let unmarked = &utf16("{}", false)[2..];
        for (bytes, line, looks_like) in [
            (&b"a\nb = \"\xfc\"\n"[..], 2, "Windows-1252"),
            (unmarked, 1, "UTF-16 without"),
            (&[0xff, 0xfe, 0, 0, b'a', 0, 0, 0], 1, "UTF-32"),
            (&utf16("a\nb", true)[..7], 2, "damaged or truncated"),
            (&[0xff, 0xfe, 0, 0xdc], 1, "damaged or truncated"),
        ] {
            let refused = decode(bytes).expect_err(looks_like);
            assert!(refused.line == line && refused.looks_like.contains(looks_like), "{refused}");
        }
    }

    #[test]
    fn pieces_of_utf16_add_up() {
        let bytes = utf16("x😀y", true);
        for cut in 2..bytes.len() {
            let mut text = String::new();
            let used = 2 + decode_utf16(&bytes[2..cut], true, &mut text).expect("UTF-16");
            assert_eq!(decode_utf16(&bytes[used..], true, &mut text), Some(bytes.len() - used));
            assert_eq!(text, "x😀y");
        }
    }
}
