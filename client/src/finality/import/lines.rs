//! Reads CloudEvents from a file of JSON or JSON Lines (see [`super::texts`]). Each becomes an event that is ready to send, or an error
//! with its line number. A bad event never stops the ones after it.

use super::texts::{Cut, Texts};
use crate::finality::events::BatchItem;
use serde_json::value::RawValue;
use std::io::{self, BufRead};
use tercet_core::canonical::JsonError;
use tercet_core::cloudevents::{self, EventError};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::text;

/// The longest event in a file, in bytes: the largest payload as base64, its attributes, and some spaces.
pub const MAX_LINE_BYTES: usize = 1 << 20;
/// An overlong line is skipped, up to this many bytes. Beyond that it may never end, so the input is refused.
pub const MAX_SKIPPED_BYTES: usize = 16 << 20;

/// An event read from the file, ready to send.
#[derive(Debug, Clone)]
pub struct Prepared {
    /// The number of the line on which the event begins, for error reports.
    pub line: u64,
    /// The event's source and id, by which the import polls its level.
    pub key: EventKey,
    /// The event as it is submitted, with its time in the normalized spelling.
    pub item: BatchItem,
    /// The event with its time spelled as in the file, if that differs from the normalized spelling in `item`. Earlier
    /// versions sent this form.
    pub as_typed: Option<BatchItem>,
}

/// A line that is not a valid event, with the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadLine {
    /// The line's number, counted from 1.
    pub line: u64,
    /// The reason, as a message for the user.
    pub why: String,
}

/// A batch of input lines, limited in bytes and in events.
#[derive(Debug, Default)]
pub struct Chunk {
    pub events: Vec<Prepared>,
    pub bad: Vec<BadLine>,
    /// The number of wrongly encoded events that are not in `bad`. Only the file's first one is reported.
    pub unreadable: u64,
    /// The number of input bytes consumed for this chunk.
    pub bytes: u64,
}

impl Prepared {
    /// Parses one CloudEvent in JSON. `line` is the number of its first line.
    pub fn new(tenant: &TenantId, line: u64, text: &str) -> Result<Self, BadLine> {
        prepare(tenant, line, text).map_err(|error| {
            let (line, why) = explain(line, text, error);
            BadLine { line, why }
        })
    }
}

impl Chunk {
    /// Collects the next chunk from the iterator; `None` at its end.
    pub(super) fn of(
        events: &mut impl Iterator<Item = io::Result<Result<Prepared, BadLine>>>,
        max_events: usize,
        max_bytes: usize,
    ) -> io::Result<Option<Self>> {
        let (mut chunk, mut json_bytes) = (Self::default(), 0);
        while chunk.events.len() + chunk.bad.len() < max_events && json_bytes < max_bytes {
            match events.next().transpose()? {
                Some(Ok(event)) => {
                    json_bytes += event.item.json.get().len();
                    chunk.events.push(event);
                }
                Some(Err(bad)) => chunk.bad.push(bad),
                None => break,
            }
        }
        Ok(Some(chunk).filter(|chunk| chunk.events.len() + chunk.bad.len() > 0))
    }
}

/// Splits JSON Lines, indented objects or a JSON array into single events, without holding the whole input in memory.
pub struct Lines<R> {
    texts: Texts<R>,
    tenant: TenantId,
    bad_encoding: bool,
}

impl<R: BufRead> Lines<R> {
    /// A reader that parses the events in `input` as those of `tenant`.
    pub fn new(input: R, tenant: TenantId) -> Self {
        Self { texts: Texts::new(input), tenant, bad_encoding: false }
    }

    /// The next events; `None` at the end of the input.
    pub fn chunk(&mut self, max_events: usize, max_bytes: usize) -> io::Result<Option<Chunk>> {
        let (mut chunk, mut json_bytes, begun) = (Chunk::default(), 0, self.texts.bytes());
        while chunk.events.len() < max_events && chunk.bad.len() < max_events && json_bytes < max_bytes {
            let Some((line, cut)) = self.texts.next()? else { break };
            match self.prepare(line, cut) {
                Ok(event) => {
                    json_bytes += event.item.json.get().len();
                    chunk.events.push(event);
                }
                Err(None) => chunk.unreadable += 1,
                Err(Some(bad)) => chunk.bad.push(bad),
            }
        }
        chunk.bytes = self.texts.bytes() - begun;
        let empty = chunk.events.is_empty() && chunk.bad.is_empty() && chunk.unreadable == 0;
        Ok(if empty { None } else { Some(chunk) })
    }

    /// Returns the next JSON text with its line number, for callers that read something other than events; `None` at
    /// the end of the input.
    pub fn text(&mut self) -> io::Result<Option<Result<(u64, &str), BadLine>>> {
        Ok(self.texts.next()?.map(|(line, cut)| Ok((line, decoded(&self.texts, line, cut)?))))
    }

    /// Parses one event. The error is `None` for an encoding fault after the first, which is not reported again.
    fn prepare(&mut self, line: u64, cut: Cut) -> Result<Prepared, Option<BadLine>> {
        let is_whole = matches!(cut, Cut::Text(_));
        let is_repeat = |reported: &mut bool| is_whole && std::mem::replace(reported, true);
        let text =
            decoded(&self.texts, line, cut).map_err(|bad| (!is_repeat(&mut self.bad_encoding)).then_some(bad))?;
        Prepared::new(&self.tenant, line, text).map_err(Some)
    }
}

fn decoded<R: BufRead>(texts: &Texts<R>, line: u64, cut: Cut) -> Result<&str, BadLine> {
    match cut {
        Cut::Text(cut) => text::utf8(texts.text(cut).trim_ascii(), 0).map_err(|wrong| {
            let why = format!("not UTF-8 (it looks like {}); save the file as UTF-8", wrong.looks_like);
            BadLine { line: line + wrong.line as u64, why }
        }),
        Cut::TooLong => Err(BadLine { line, why: format!("the line is longer than {MAX_LINE_BYTES} bytes") }),
        Cut::Endless => Err(BadLine {
            line,
            why: "the array that begins here does not end; check whether the file is truncated".into(),
        }),
    }
}

fn prepare(tenant: &TenantId, line: u64, text: &str) -> Result<Prepared, EventError> {
    let typed = cloudevents::from_structured(tenant, text.as_bytes())?;
    // The text is sent unchanged: the server parses it with the same code and gets the same content.
    let item = |text: &str, content| {
        let json = RawValue::from_string(format!(r#"{{"cloudEvent":{text}}}"#));
        BatchItem { json: json.expect("canonical JSON is parsed more strictly"), content }
    };
    let as_typed = item(text, typed.hash());
    let settled = typed.settled().and_then(|settled| {
        let text = String::from_utf8(cloudevents::to_structured(&settled)?).ok()?;
        Some(item(&text, settled.hash()))
    });
    let (item, as_typed) = match settled {
        Some(settled) => (settled, Some(as_typed)),
        None => (as_typed, None),
    };
    Ok(Prepared { line, key: typed.key, item, as_typed })
}

/// The line number and message for an error. A JSON error in a multi-line event gets its own line, and its offset in
/// that line.
fn explain(line: u64, text: &str, error: EventError) -> (u64, String) {
    let EventError::Json(JsonError { at, problem }) = error else { return (line, error.to_string()) };
    let before = &text.as_bytes()[..at.min(text.len())];
    let begin = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let line = line + before.iter().filter(|byte| **byte == b'\n').count() as u64;
    (line, JsonError { at: at - begin, problem }.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","data":{"b":1,"a":2}}"#;

    fn lines(text: &str) -> Lines<&[u8]> {
        Lines::new(text.as_bytes(), TenantId::new("t").unwrap())
    }

    #[test]
    fn bad_lines_are_named_and_the_rest_is_read() {
        let text = format!("{GOOD}\n\nnot json\n{}\n{{}}", GOOD.replace("\"1\"", "\"2\""));
        let chunk = lines(&text).chunk(100, 1 << 20).unwrap().unwrap();
        assert_eq!(chunk.events.iter().map(|event| event.line).collect::<Vec<_>>(), [1, 4]);
        assert_eq!(chunk.bad.iter().map(|bad| bad.line).collect::<Vec<_>>(), [3, 5]);
        assert_eq!(chunk.bytes, text.len() as u64);
    }

    #[test]
    fn chunks_end_at_their_limit_and_the_input_at_its_end() {
        let text = [GOOD; 5].join("\n");
        let mut lines = lines(&text);
        let mut sizes = Vec::new();
        while let Some(chunk) = lines.chunk(2, 1 << 20).unwrap() {
            sizes.push(chunk.events.len());
        }
        assert_eq!(sizes, [2, 2, 1]);
    }

    #[test]
    fn a_line_that_is_too_long_is_skipped_whole() {
        let text = format!("\"{}\"\n{GOOD}\n", "x".repeat(MAX_LINE_BYTES + 10));
        let chunk = lines(&text).chunk(10, 1 << 20).unwrap().unwrap();
        assert!(chunk.bad[0].why.contains("longer than"), "{}", chunk.bad[0].why);
        assert_eq!(chunk.events[0].line, 2);
    }

    #[test]
    fn an_error_in_an_indented_event_is_told_once_with_its_line() {
        let text = format!("{{\n  \"specversion\": \"1.0\",\n  \"id\": 1 2\n}}\n{GOOD}\n");
        let chunk = lines(&text).chunk(10, 1 << 20).unwrap().unwrap();
        let [bad] = &chunk.bad[..] else { panic!("{:?}", chunk.bad) };
        assert_eq!((bad.line, bad.why.as_str()), (3, "JSON at byte 10: ',' or '}' was expected here"));
        assert_eq!(chunk.events[0].line, 5);
    }

    #[test]
    fn a_wrong_encoding_is_told_once_and_good_lines_are_read() {
        let latin = GOOD.replace("\"/s\"", "\"/s\",\"subject\":\"?\"");
        let bytes: Vec<u8> = [&latin, GOOD, &latin, &latin].map(String::from).join("\n").bytes().collect();
        let bytes: Vec<u8> = bytes.into_iter().map(|byte| if byte == b'?' { 0xfc } else { byte }).collect();
        let chunk = Lines::new(&bytes[..], TenantId::new("t").unwrap()).chunk(10, 1 << 20).unwrap().unwrap();
        let [bad] = &chunk.bad[..] else { panic!("{:?}", chunk.bad) };
        assert!(bad.line == 1 && bad.why.contains("looks like Windows-1252"), "{}", bad.why);
        assert_eq!((chunk.unreadable, chunk.events[0].line), (2, 2));
    }

    #[test]
    fn an_instant_is_sent_in_one_spelling_and_kept_as_typed() {
        let timed = |time: &str| GOOD.replace("\"/s\"", &format!("\"/s\",\"time\":\"{time}\""));
        let spellings = ["2026-03-04T09:15:00Z", "2026-03-04T09:15:00.000Z", "2026-03-04T10:15:00+01:00"];
        let chunk = lines(&spellings.map(timed).join("\n")).chunk(10, 1 << 20).unwrap().unwrap();
        let [first, others @ ..] = &chunk.events[..] else { panic!("{:?}", chunk.bad) };
        assert!(first.as_typed.is_none() && first.item.json.get().contains(spellings[0]));
        assert_eq!(others.len(), 2);
        for (other, spelling) in others.iter().zip(&spellings[1..]) {
            assert_eq!(other.item.content, first.item.content);
            let typed = other.as_typed.as_ref().unwrap();
            assert!(typed.content != first.item.content && typed.json.get().contains(spelling));
        }
    }

    #[test]
    fn spaces_and_member_order_do_not_change_the_content() {
        let other = r#" { "type":"t", "id":"1", "source":"/s", "specversion":"1.0", "data":{"a":2, "b":1} } "#;
        let chunk = lines(&format!("{GOOD}\n{other}\n")).chunk(10, 1 << 20).unwrap().unwrap();
        assert_eq!(chunk.events[0].item.content, chunk.events[1].item.content);
    }
}
