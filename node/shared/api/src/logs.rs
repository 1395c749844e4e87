//! Container logs. A reader asks a node, the node asks the device in its answer to the device's next poll, and the device posts the lines.

#[cfg(feature = "schemas")]
use crate::schemas::Name;
use serde::{Deserialize, Serialize};
use std::fmt;
use tercet_core::secrets::Proof;
use tercet_core::services::DeviceId;
use tercet_core::time::WallMillis;

/// The most lines of one page, and the default.
pub const MAX_LINES: usize = 1_000;
pub const DEFAULT_LINES: usize = 100;
/// The most bytes of text in one page.
pub const MAX_PAGE_BYTES: usize = 256 << 10;
/// A longer line is cut.
pub const MAX_LINE_BYTES: usize = 4 << 10;

#[doc(hidden)]
pub const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Unix time in nanoseconds, by the device's clock. In JSON it is RFC 3339 with nine decimal places.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LogTime(pub u64);

impl LogTime {
    /// Reads RFC 3339 with any offset and any number of decimal places.
    pub fn parse(text: &str) -> Option<Self> {
        let (whole, rest) = text.split_once('.').unwrap_or((text, ""));
        let zone = rest.trim_start_matches(|it: char| it.is_ascii_digit());
        let nanos: u64 = format!("{:0<9.9}", &rest[..rest.len() - zone.len()]).parse().ok()?;
        let seconds = WallMillis::from_rfc3339(&format!("{whole}{zone}"))?.0 / 1_000;
        seconds.checked_mul(NANOS_PER_SECOND)?.checked_add(nanos).map(Self)
    }
}

impl fmt::Display for LogTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let second = WallMillis(self.0 / NANOS_PER_SECOND * 1_000).to_rfc3339();
        write!(f, "{second:.19}.{:09}Z", self.0 % NANOS_PER_SECOND)
    }
}

impl TryFrom<String> for LogTime {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("a time must be RFC 3339, such as 2026-01-31T09:30:00.5Z")
    }
}

impl From<LogTime> for String {
    fn from(time: LogTime) -> Self {
        time.to_string()
    }
}

/// The devices that may have logs of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LogDevices {
    /// The service is placed on these, or is moving there.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub current: Vec<DeviceId>,
    /// The service left these within the last day.
    #[cfg_attr(feature = "schemas", schema(value_type = Vec<Name>))]
    pub former: Vec<DeviceId>,
}

/// Asks one device for the latest lines of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct LogQuery {
    #[cfg_attr(feature = "schemas", schema(value_type = Name))]
    pub device: DeviceId,
    /// The most lines to return: 1 to 1000, by default 100.
    #[serde(default = "default_lines")]
    pub tail: usize,
    /// Only lines after this time. To follow a log, pass the time of the last line received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub after: Option<LogTime>,
    /// Only lines before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub before: Option<LogTime>,
    /// Only lines of this version of the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

fn default_lines() -> usize {
    DEFAULT_LINES
}

impl LogQuery {
    pub fn new(device: DeviceId, tail: usize, after: Option<LogTime>) -> Self {
        Self { device, tail, after, before: None, version: None }
    }
}

/// A reader's query, as the device gets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LogRequest {
    pub id: String,
    /// `TENANT/NAME`.
    pub service: String,
    pub tail: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub after: Option<LogTime>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<String>))]
    pub before: Option<LogTime>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}

impl LogRequest {
    pub fn new(id: String, service: String, query: &LogQuery) -> Self {
        Self { id, service, tail: query.tail, after: query.after, before: query.before, version: query.version }
    }

    /// Whether the reader asks for this line.
    pub fn selects(&self, line: &LogLine) -> bool {
        Some(line.time) > self.after
            && self.before.is_none_or(|before| line.time < before)
            && self.version.is_none_or(|version| line.version == version)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LogStream {
    Stdout,
    Stderr,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LogLine {
    /// RFC 3339, by the device's clock.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub time: LogTime,
    /// The version of the service that the container ran.
    pub version: u64,
    pub stream: LogStream,
    /// Without its line feed. It may contain any other character, so escape it for display.
    pub text: String,
}

impl LogLine {
    pub fn new(time: LogTime, version: u64, stream: LogStream, text: String) -> Self {
        Self { time, version, stream, text }
    }
}

/// The latest lines of one device, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct LogPage {
    pub lines: Vec<LogLine>,
    /// Whether earlier lines were left out because of `tail` or the page's size.
    pub truncated: bool,
    /// Why the device could not read a container's log. The lines of its other containers are still there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl LogPage {
    /// Sorts the lines, and keeps the latest `tail` of them that fit into a page.
    pub fn trim(&mut self, tail: usize) {
        self.lines.sort_by_key(|line| line.time);
        let mut bytes = 0;
        let fits = |line: &&LogLine| {
            bytes += line.text.len();
            bytes <= MAX_PAGE_BYTES
        };
        let dropped = self.lines.len() - self.lines.iter().rev().take(tail).take_while(fits).count();
        self.truncated |= dropped > 0;
        self.lines.drain(..dropped);
    }
}

/// A device's answer to a [`LogRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct LogUpload {
    /// The id of the request.
    pub id: String,
    pub page: LogPage,
    /// `sentAt` and `mac`, under the key of the device's agent.
    #[cfg_attr(feature = "schemas", schema(value_type = serde_json::Value))]
    pub proof: Proof,
}

impl LogUpload {
    pub fn new(id: String, page: LogPage, proof: Proof) -> Self {
        Self { id, page, proof }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_nanoseconds_in_any_zone() {
        for (text, utc) in [
            ("2026-01-31T09:30:00.123456789Z", "2026-01-31T09:30:00.123456789Z"),
            ("2026-01-31T10:30:00.5+01:00", "2026-01-31T09:30:00.500000000Z"),
            ("2026-01-31T09:30:00Z", "2026-01-31T09:30:00.000000000Z"),
        ] {
            assert_eq!(LogTime::parse(text).unwrap().to_string(), utc);
        }
        assert_eq!([LogTime::parse("yesterday"), LogTime::parse("9999-01-01T00:00:00Z")], [None, None]);
    }

    #[test]
    fn a_page_keeps_the_latest_lines_that_fit() {
        let line = |at| LogLine::new(LogTime(at), 1, LogStream::Stdout, "x".repeat(MAX_LINE_BYTES));
        let mut page = LogPage { lines: (0..100).rev().map(line).collect(), ..LogPage::default() };
        page.trim(MAX_LINES);
        assert_eq!((page.lines.len(), page.lines[0].time, page.truncated), (64, LogTime(36), true));
        page.trim(1);
        assert_eq!(page.lines, [line(99)]);
    }
}
