//! A reader's place in the feed, and its text. Between two cuts it is a cursor of the audit log.

use super::order::{Erasures, Key};
use serde::{Deserialize, Serialize};
use std::fmt;
use tercet_api::audit_log::Cursor;

/// A place in a tenant's feed, which is valid at every cloud. Store its text as it is. The default is the beginning.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct FeedCursor {
    /// The reader has every event before this place in the audit log.
    pub(super) start: Cursor,
    pub(super) inside: Option<Inside>,
}

/// Where a reader starts. Its text is a cursor, or `now`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Start {
    /// After the events that the audit log lists so far.
    Now,
    /// At a cursor.
    At(FeedCursor),
}

impl Default for Start {
    fn default() -> Self {
        Self::At(FeedCursor::default())
    }
}

impl std::str::FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().eq_ignore_ascii_case("now") {
            true => Ok(Self::Now),
            false => text.parse().map(Self::At).map_err(|why| format!("{why}, or `now`")),
        }
    }
}

impl TryFrom<String> for Start {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// How far a reader has come in the cut that follows `start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Inside {
    /// The cut's fingerprint, which differs after a rollback.
    pub cut: u64,
    /// The key of the last event that the reader has.
    pub key: Key,
    /// The erasures under which the cut was ordered.
    pub erasures: Erasures,
    /// Whether a correction with an earlier time was still waiting for its event.
    pub holds_back: bool,
}

impl From<Cursor> for FeedCursor {
    fn from(start: Cursor) -> Self {
        Self { start, inside: None }
    }
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.start)?;
        let Some(Inside { cut, key, erasures, holds_back }) = self.inside else { return Ok(()) };
        write!(f, ".{cut:x}.{:x}.{:x}.{:x}.{:x}", key.time, key.anchor, key.depth, key.position)?;
        write!(f, ".{:x}.{:x}.{}", erasures.latest, erasures.digest, u8::from(holds_back))
    }
}

impl std::str::FromStr for FeedCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse(text.trim()).ok_or_else(|| "write a `cursor` exactly as the feed gave it, or 0 for the beginning".into())
    }
}

fn parse(text: &str) -> Option<FeedCursor> {
    let mut parts = text.split('.');

    // A bare position could not show that the log has gone back.
    let start = parts.next()?.parse::<Cursor>().ok().filter(|it| it.position == 0 || it.fingerprint.is_some())?;
    let numbers = parts.map(|part| u128::from_str_radix(part, 16).ok()).collect::<Option<Vec<_>>>()?;
    let [cut, time, anchor, depth, position, latest, digest, holds_back @ (0 | 1)] = numbers[..] else {
        return numbers.is_empty().then(|| start.into());
    };
    let short = |number| u64::try_from(number).ok();
    let key = Key { time, anchor: short(anchor)?, depth: short(depth)?, position: short(position)? };
    let erasures = Erasures { latest: short(latest)?, digest: short(digest)? };
    Some(FeedCursor { start, inside: Some(Inside { cut: short(cut)?, key, erasures, holds_back: holds_back == 1 }) })
}

impl From<FeedCursor> for String {
    fn from(cursor: FeedCursor) -> Self {
        cursor.to_string()
    }
}

impl TryFrom<String> for FeedCursor {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}
