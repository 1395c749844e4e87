//! Decodes the container engine's log stream into redacted lines of bounded length.
//!
//! A frame is a stream number, three zeros, a big-endian length of four bytes, and a timestamp followed by a space and text. The
//! engine splits a long line into several frames, possibly inside a secret's value, so a line is joined before it is redacted.

use crate::agent::secrets::Redactor;
use std::collections::BTreeMap;
use tercet_api::logs::{LogLine, LogStream, LogTime, MAX_LINE_BYTES, NANOS_PER_SECOND};
use tercet_core::secrets::MAX_VALUE_BYTES;

const HEADER_BYTES: usize = 8;
const MAX_FRAME_BYTES: usize = 1 << 20;
/// The maximum bytes of a log line that are buffered. The margin beyond `MAX_LINE_BYTES` lets redaction recognise the
/// largest secret, in base64, even if the line is cut inside it.
const MAX_JOINED_BYTES: usize = MAX_LINE_BYTES + 2 * MAX_VALUE_BYTES;
const STREAMS: [LogStream; 2] = [LogStream::Stdout, LogStream::Stderr];
const UNREADABLE: &str = "the engine's log format is not understood";

pub struct Decoder<'a> {
    redactor: &'a Redactor,
    version: u64,
    /// The bytes received so far of an incomplete frame of the container engine's log stream.
    rest: Vec<u8>,
    /// For stdout and for stderr, the log line whose newline has not arrived yet.
    open: [Option<(LogTime, Vec<u8>)>; 2],
    lines: Vec<LogLine>,
}

impl<'a> Decoder<'a> {
    pub fn new(redactor: &'a Redactor, version: u64) -> Self {
        Self { redactor, version, rest: Vec::new(), open: [None, None], lines: Vec::new() }
    }

    pub fn push(&mut self, chunk: &[u8]) -> Result<(), &'static str> {
        let mut bytes = std::mem::take(&mut self.rest);
        bytes.extend_from_slice(chunk);
        let mut rest = &bytes[..];
        while let Some((&[stream, _, _, _, a, b, c, d], body)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if !(1..=2).contains(&stream) || length > MAX_FRAME_BYTES {
                return Err(UNREADABLE);
            }
            let Some((frame, next)) = body.split_at_checked(length) else { break };
            self.frame(usize::from(stream - 1), frame).ok_or(UNREADABLE)?;
            rest = next;
        }
        self.rest = rest.to_vec();
        Ok(())
    }

    /// Returns all decoded log lines, including an unterminated last line, which a crashing program may leave.
    pub fn finish(mut self) -> Vec<LogLine> {
        (0..STREAMS.len()).for_each(|stream| self.end_line(stream));
        // Podman before 5.8 gives log timestamps in whole seconds. Clients page through a log by timestamp, so the
        // lines of one second get distinct nanoseconds.
        let mut counts = BTreeMap::<LogTime, u64>::new();
        for line in self.lines.iter_mut().filter(|line| line.time.0.is_multiple_of(NANOS_PER_SECOND)) {
            let earlier = counts.entry(line.time).or_default();
            line.time.0 += std::mem::replace(earlier, *earlier + 1);
        }
        self.lines
    }

    fn frame(&mut self, stream: usize, frame: &[u8]) -> Option<()> {
        let (time, text) = frame.split_at(frame.iter().position(|byte| *byte == b' ')? + 1);
        let time = LogTime::parse(std::str::from_utf8(time).ok()?.trim_end())?;
        let (_, line) = self.open[stream].get_or_insert((time, Vec::new()));
        line.extend_from_slice(text);
        line.truncate(MAX_JOINED_BYTES);
        if text.ends_with(b"\n") {
            self.end_line(stream);
        }
        Some(())
    }

    fn end_line(&mut self, stream: usize) {
        let Some((time, line)) = self.open[stream].take() else { return };
        let text = self.redactor.apply(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']), MAX_LINE_BYTES);
        self.lines.push(LogLine::new(time, self.version, STREAMS[stream], text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(stream: u8, text: &[u8]) -> Vec<u8> {
        let payload = [&b"2026-01-31T09:30:00.000000001Z "[..], text].concat();
        [&[stream, 0, 0, 0][..], &(payload.len() as u32).to_be_bytes()[..], &payload[..]].concat()
    }

    #[test]
    fn lines_are_joined_redacted_and_bounded_however_the_bytes_arrive() {
        let mut redactor = Redactor::default();
        redactor.add(b"hunter2");
        let long = [&[b'x'; 20_000][..], &b"\n"[..]].concat();
        let frames =
            [frame(1, b"pw=hun"), frame(2, b"caf\xe9\r\n"), frame(1, b"ter2\n"), frame(1, &long), frame(2, b"FATAL")];
        for size in [7, 100_000] {
            let mut decoder = Decoder::new(&redactor, 3);
            frames.concat().chunks(size).for_each(|chunk| decoder.push(chunk).unwrap());
            let lines = decoder.finish();
            let texts: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
            let cut = format!("{}[cut]", "x".repeat(MAX_LINE_BYTES));
            assert_eq!(texts, ["caf\u{fffd}", "pw=[redacted]", cut.as_str(), "FATAL"]);
            assert_eq!((lines[3].stream, lines[3].version), (LogStream::Stderr, 3));
        }
    }

    #[test]
    fn lines_of_one_whole_second_get_distinct_times() {
        let redactor = Redactor::default();
        let mut decoder = Decoder::new(&redactor, 1);
        for second in [0, 0, 0, 1] {
            let payload = format!("2026-01-31T09:30:0{second}Z text\n");
            decoder
                .push(&[&[1, 0, 0, 0][..], &(payload.len() as u32).to_be_bytes(), payload.as_bytes()].concat())
                .unwrap();
        }
        let lines = decoder.finish();
        let times: Vec<_> = lines.iter().map(|line| line.time.0 - lines[0].time.0).collect();
        assert_eq!(times, [0, 1, 2, NANOS_PER_SECOND]);
    }

    #[test]
    fn another_format_is_refused_and_not_passed_on() {
        assert_eq!(Decoder::new(&Redactor::default(), 1).push(b"plain text of a terminal\n"), Err(UNREADABLE));
    }
}
