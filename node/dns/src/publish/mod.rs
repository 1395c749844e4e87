//! Hands zones to other name servers. Publishers know nothing of each other and remember nothing: each reads the marker at the server,
//! and if its own zone is newer, swaps marker and records in one update that fails if the marker has changed meanwhile.

mod plan;
mod rfc2136;
mod route53;
mod sigv4;

use crate::Zone;
use futures::future::BoxFuture;
use plan::Plan;
use serde::Deserialize;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

/// For one call of `publish`.
const LIMIT: Duration = Duration::from_secs(10);
/// Each of the two other clouds may come first, and one more is to spare.
const TRIES: usize = 4;

/// One zone at one name server.
pub trait Publisher: Send + Sync + Display {
    fn zone(&self) -> &str;

    /// Succeeds if the server has this serial or a higher one afterwards. Where somebody else's records are in the way, it publishes
    /// the rest and fails. An error does not name the publisher; call again after one.
    fn publish<'a>(&'a self, zone: &'a Zone) -> BoxFuture<'a, Result<(), String>>;
}

/// Reads the text of a `dns.toml`, whose paths are relative to `folder`. Tries the key files, and contacts nobody.
pub fn publishers(text: &str, folder: &Path) -> Result<Vec<Box<dyn Publisher>>, String> {
    // The whole error would quote the line, where a secret may have been put by mistake.
    let file: File = toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        format!("line {}: {}", before.filter(|&byte| byte == b'\n').count() + 1, error.message())
    })?;
    let mut all: Vec<Box<dyn Publisher>> = Vec::new();
    for entry in file.rfc2136 {
        all.push(Box::new(entry.checked(folder).map_err(|why| format!("[[rfc2136]]: {why}"))?));
    }
    for entry in file.route53 {
        all.push(Box::new(route53::Route53::new(entry, folder).map_err(|why| format!("[[route53]]: {why}"))?));
    }
    Ok(all)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    rfc2136: Vec<rfc2136::Rfc2136>,
    route53: Vec<route53::Entry>,
}

enum Failure {
    /// The server no longer has what was read from it.
    Overtaken(String),
    Other(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

async fn persist<F>(own: &str, zone: &Zone, attempt: impl Fn(Plan) -> F) -> Result<(), String>
where
    F: Future<Output = Result<(), Failure>>,
{
    if zone.name != own {
        return Err(format!("it takes the zone {own}, not {}", zone.name));
    }
    let (deadline, mut tries) = (tokio::time::Instant::now() + LIMIT, 1);
    loop {
        match tokio::time::timeout_at(deadline, attempt(Plan::of(zone)?)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(Failure::Overtaken(_))) if tries < TRIES => tries += 1,
            Ok(Err(Failure::Overtaken(why) | Failure::Other(why))) => return Err(why),
            Err(_) => return Err(format!("no answer in {LIMIT:?}")),
        }
    }
}

fn read(file: &Path) -> Result<String, String> {
    std::fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}
