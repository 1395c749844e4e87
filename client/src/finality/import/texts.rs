//! Splits a stream into the texts of single events. It accepts JSON Lines, indented objects and JSON arrays in any layout, and decodes
//! the encoding that a file declares (`tercet_core::text`).
//!
//! It tracks only brackets and strings; events are validated later. After an unterminated text it resumes at the next line that begins
//! with `{`, so a damaged event does not affect the others.

use super::{MAX_LINE_BYTES, MAX_SKIPPED_BYTES};
use std::io::{self, BufRead, ErrorKind};
use std::ops::Range;
use tercet_core::text::{self, Encoding, HEAD_BYTES};

pub struct Texts<R> {
    input: R,
    /// The input's encoding; `None` until its first bytes have been read.
    encoding: Option<Encoding>,
    /// Input bytes that are not decoded yet.
    raw: Vec<u8>,
    /// The decoded text. The bytes before `at` are consumed.
    held: Vec<u8>,
    at: usize,
    /// The line number at `at`, counted from 1.
    line: u64,
    /// The line on which the top-level array began, while it is open.
    array: Option<u64>,
    bytes: u64,
}

/// One piece of the input: the range of an event's text, or a fault.
#[derive(Debug, PartialEq, Eq)]
pub enum Cut {
    Text(Range<usize>),
    /// The text is longer than the limit for an event.
    TooLong,
    /// The array that begins at this line is never closed.
    Endless,
}

/// The state of the scan for the end of one event's text.
#[derive(Default)]
struct Scan {
    /// The stack of open brackets.
    open: Vec<u8>,
    in_string: bool,
    escaped: bool,
    /// Whether a string was cut off by a line end, after which brackets can no longer be trusted.
    broken: bool,
    /// The last byte that was not white space.
    last: u8,
    line_begins: bool,
}

impl<R: BufRead> Texts<R> {
    pub fn new(input: R) -> Self {
        let (raw, held) = (Vec::new(), Vec::new());
        Self { input, encoding: None, raw, held, at: 0, line: 1, array: None, bytes: 0 }
    }

    /// How many bytes of the input were read.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The bytes of a `Cut::Text`. The range is valid only until the next call of `next`.
    pub fn text(&self, cut: Range<usize>) -> &[u8] {
        &self.held[cut]
    }

    /// The next text and the line where it begins; `None` at the end.
    pub fn next(&mut self) -> io::Result<Option<(u64, Cut)>> {
        loop {
            let Some(byte) = self.byte(0)? else {
                return Ok(self.array.take().map(|line| (line, Cut::Endless)));
            };
            match byte {
                b'[' if self.array.is_none() => self.array = Some(self.line),
                b']' if self.array.is_some() => self.array = None,
                b',' if self.array.is_some() => {}
                byte if byte.is_ascii_whitespace() => {}
                _ => return self.cut().map(Some),
            }
            self.advance(1);
        }
    }

    fn cut(&mut self) -> io::Result<(u64, Cut)> {
        let (line, mut scan, mut length, mut skipped) = (self.line, Scan::default(), 0, 0);
        while let Some(byte) = self.byte(length)? {
            if scan.ends_before(byte, self.array.is_some()) {
                break;
            }
            scan.take(byte);
            length += 1;
            if length > MAX_LINE_BYTES {
                // Discard the overlong text so far, and keep scanning for its end.
                skipped += length;
                if skipped > MAX_SKIPPED_BYTES {
                    let why = format!("line {line} does not end within the limit of {MAX_SKIPPED_BYTES} bytes");
                    return Err(io::Error::other(why));
                }
                self.advance(length);
                length = 0;
            }
        }
        let cut = self.at..self.at + length;
        self.advance(length);
        Ok((line, if skipped > 0 { Cut::TooLong } else { Cut::Text(cut) }))
    }

    fn advance(&mut self, length: usize) {
        let passed = &self.held[self.at..self.at + length];
        self.line += passed.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.at += length;
    }

    /// Peeks at the byte `ahead` positions on, reading more input if necessary; `None` at the end of the input.
    fn byte(&mut self, ahead: usize) -> io::Result<Option<u8>> {
        while self.at + ahead >= self.held.len() {
            if !self.read()? && self.at + ahead >= self.held.len() {
                return Ok(None);
            }
        }
        Ok(Some(self.held[self.at + ahead]))
    }

    /// Reads and decodes more input. Returns false at the end of the input.
    fn read(&mut self) -> io::Result<bool> {
        self.held.drain(..self.at);
        self.at = 0;
        let part = loop {
            match self.input.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                part => break part?,
            }
        };
        let (count, ended) = (part.len(), part.is_empty());
        self.raw.extend_from_slice(part);
        self.input.consume(count);
        self.bytes += count as u64;
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None if self.raw.len() < HEAD_BYTES && !ended => return Ok(true),
            None => {
                let head = &self.raw[..self.raw.len().min(HEAD_BYTES)];
                let (encoding, mark) = text::encoding(head).map_err(io::Error::other)?;
                self.raw.drain(..mark);
                *self.encoding.insert(encoding)
            }
        };
        match encoding {
            Encoding::Utf8 => self.held.append(&mut self.raw),
            Encoding::Utf16 { big_endian } => {
                let mut decoded = String::new();
                let used = text::decode_utf16(&self.raw, big_endian, &mut decoded);
                let used = used.filter(|used| !ended || *used == self.raw.len());
                let used =
                    used.ok_or_else(|| io::Error::other("it is damaged or truncated UTF-16; save it as UTF-8"))?;
                self.raw.drain(..used);
                self.held.append(&mut decoded.into_bytes());
            }
        }
        Ok(!ended)
    }
}

impl Scan {
    /// Whether the current text ends just before this byte.
    fn ends_before(&self, byte: u8, in_array: bool) -> bool {
        if self.in_string && byte != b'\n' {
            return false;
        }
        if self.open.is_empty() && !self.broken {
            // Outside an array, a line holds one event. Trailing text on that line counts as part of the event, and
            // makes it invalid.
            return match in_array {
                true => matches!(byte, b',' | b']' | b'\n') || matches!(self.last, b'}' | b']'),
                false => byte == b'\n',
            };
        }
        // A `{` at the start of a line begins the next event, unless it is an element of an unindented inner array.
        let is_inner = self.open.last() == Some(&b'[') && matches!(self.last, b'[' | b',') && !self.broken;
        self.line_begins && byte == b'{' && !is_inner
    }

    fn take(&mut self, byte: u8) {
        self.line_begins = byte == b'\n';
        if self.in_string {
            match byte {
                b'\n' => (self.in_string, self.broken) = (false, true),
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = true,
                b'"' => self.in_string = false,
                _ => {}
            }
        } else {
            match byte {
                b'"' => self.in_string = true,
                b'{' | b'[' => self.open.push(byte),
                b'}' | b']' => drop(self.open.pop()),
                _ => {}
            }
        }
        if !byte.is_ascii_whitespace() {
            self.last = byte;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines and texts, with what is no text in brackets.
    fn cuts(bytes: &[u8]) -> Vec<(u64, String)> {
        // Read in the smallest pieces.
        let mut texts = Texts::new(io::BufReader::with_capacity(1, bytes));
        let mut found = Vec::new();
        while let Some((line, cut)) = texts.next().unwrap() {
            let text = match cut {
                Cut::Text(cut) => String::from_utf8(texts.text(cut).trim_ascii().to_vec()).unwrap(),
                other => format!("({other:?})"),
            };
            found.push((line, text));
        }
        assert_eq!(texts.bytes(), bytes.len() as u64);
        found
    }

    fn expect(text: &str, expected: &[(u64, &str)]) {
        let found = cuts(text.as_bytes());
        let found: Vec<(u64, &str)> = found.iter().map(|(line, text)| (*line, text.as_str())).collect();
        assert_eq!(found, expected, "{text}");
    }

    #[test]
    fn events_come_one_a_line_indented_or_in_an_array() {
        expect("{\"a\":1}\r\n\n{\"a\":\"}\\\"{\"}", &[(1, "{\"a\":1}"), (3, "{\"a\":\"}\\\"{\"}")]);
        expect("\n{\n  \"a\": [\n1]\n}\n{\n}\n", &[(2, "{\n  \"a\": [\n1]\n}"), (6, "{\n}")]);
        expect("[{},{\"a\":[{}]} , {}]", &[(1, "{}"), (1, "{\"a\":[{}]}"), (1, "{}")]);
        expect("[\n{},\n{}\n]\n[]\n{}", &[(2, "{}"), (3, "{}"), (6, "{}")]);
        expect("{\"a\":[\n{\n},\n{\n}\n]}", &[(1, "{\"a\":[\n{\n},\n{\n}\n]}")]);
        expect("", &[]);
    }

    #[test]
    fn a_damaged_event_costs_no_other() {
        let good = "{\"b\":1}";
        for bad in ["{\"a\":1", "{\"a\":", "{\"a\":\"x", "{\"a\":1,", "not json", "{}}", "{} {}", "\"x", "}"] {
            expect(&format!("{bad}\n{good}\n{good}"), &[(1, bad), (2, good), (3, good)]);
        }
        for bad in ["{\"a\":1,", "{\"a\":\"x,", "7", "\"a,b\"", "[{}]"] {
            let comma = if bad.ends_with(',') { "" } else { "," };
            expect(&format!("[\n{bad}{comma}\n{good}]"), &[(2, bad), (3, good)]);
        }
    }

    #[test]
    fn what_ends_too_early_is_told() {
        expect("[{}", &[(1, "{}"), (1, "(Endless)")]);
        expect("{\n\"a\":", &[(1, "{\n\"a\":")]);
        let long = format!("{{\"a\":\"{}\"}}\n{{}}", "x".repeat(2 * MAX_LINE_BYTES));
        expect(&long, &[(1, "(TooLong)"), (2, "{}")]);
    }

    #[test]
    fn an_endless_line_is_refused_at_its_limit() {
        let error = Texts::new(io::BufReader::new(io::repeat(b'['))).next().unwrap_err();
        assert_eq!(error.to_string(), "line 1 does not end within the limit of 16777216 bytes");
    }

    #[test]
    fn files_with_a_mark_are_decoded_and_others_refused() {
        let utf16: Vec<u8> = "\u{feff}{}\n{\"😀\":1}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(cuts(&utf16), [(1, "{}".to_owned()), (2, "{\"😀\":1}".to_owned())]);
        expect("\u{feff}{}", &[(1, "{}")]);
        assert!(Texts::new(&utf16[2..]).next().unwrap_err().to_string().contains("UTF-16 without"));
        let mut cut = Texts::new(&utf16[..utf16.len() - 1]);
        assert!(cut.next().is_err() || cut.next().is_err());
    }
}
