//! `tercet backup`.

mod create;
mod not_a_copy;
mod progress;
pub mod verify;

use clap::Subcommand;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tercet::Client;
use tercet::client::Patience;
use tercet::status::NODE_TIMEOUT;
use tercet::terminal::grouped;
use tercet_api::backups::Backups;
use tercet_backup::envelope::Receipt;
use tercet_backup::{Header, Passphrase, Summary};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;

/// Back up a cloud, and verify backups
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a consistent backup of a running cloud to a file
    Create(create::Create),
    /// Check a backup offline
    Verify(verify::Verify),
    /// State that a cloud which has restarted runs on its original disks
    NotACopy(not_a_copy::NotACopy),
}

pub async fn run(globals: &Globals, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create(command) => create::run(globals, command).await,
        Command::Verify(command) => verify::run(globals, &command),
        Command::NotACopy(_) => not_a_copy::run(globals).await,
    }
}

/// Each cloud's record of its latest backup. Clouds that fail the first attempt are left out.
pub async fn records(client: &Client) -> Vec<Backups> {
    let client = client.with_patience(Patience::once(NODE_TIMEOUT));
    let replies = client.each_cloud(|cloud| async move { cloud.backups().await }).await;
    let answers = replies.into_iter().filter_map(|(_, reply)| reply.ok());
    answers.map(|it| it.believe("it is only shown, and its `cloud` is the one that was asked")).collect()
}

/// The line of `tercet status` about backups, given the answers of `clouds` clouds or fewer. It is empty if none answered.
pub fn status_line(answers: &[Backups], clouds: usize) -> String {
    let youngest = answers.iter().filter_map(|it| Some((it.age_ms?, &it.cloud, it.latest?))).min_by_key(|it| it.0);
    let partly = if answers.len() < clouds { ", in the clouds that answer" } else { "" };
    match youngest {
        Some((age_ms, cloud, latest)) => {
            let age = HumanDuration(Duration::from_millis(age_ms));
            format!("{age} ago, of {cloud}, {}{partly}", HumanBytes(latest.bytes))
        }
        None if answers.is_empty() => String::new(),
        None => format!("none{partly}"),
    }
}

fn passphrase(file: Option<&Path>) -> Result<Option<Passphrase>, Failure> {
    // Permissions are checked only for a regular file, since those of a pipe are meaningless.
    if let Some(file) = file.filter(|file| file.is_file()) {
        tercet::context::expect_private(file).map_err(|error| Failure::usage(error.to_string()))?;
    }
    file.map(Passphrase::read).transpose().map_err(Failure::usage)
}

/// What is printed about a backup.
struct Described {
    json: Value,
    text: String,
}

impl Described {
    fn print(&self, globals: &Globals) -> Result<(), Failure> {
        if globals.is_json() { output::json(&self.json) } else { output::print(&self.text) }
    }
}

fn describe(file: &Path, summary: &Summary) -> Described {
    let Summary { header, fed_id, epoch, events, register_height, bytes, is_encrypted, note, .. } = summary;
    let json = json!({
        "file": file.to_string_lossy(), "fedId": fed_id, "cloud": header.cloud, "epoch": epoch,
        "takenAt": header.taken_at, "events": events, "registerHeight": register_height, "logSize": note.body.size,
        "logRoot": note.body.root, "bytes": bytes, "encrypted": is_encrypted, "kind": "backup",
    });
    let signers: Vec<&str> = note.signatures.iter().map(|signature| signature.node.as_str()).collect();
    let text = output::fields(&[
        ("file", file.display().to_string()),
        ("size", format!("{}, {}", HumanBytes(*bytes), if *is_encrypted { "encrypted" } else { "not encrypted" })),
        ("taken", header.taken_at.to_rfc3339()),
        ("cloud", format!("{}, epoch {epoch}", header.cloud)),
        ("federation", fed_id.to_string()),
        ("events", grouped(*events)),
        ("log", format!("{} entries, signed by {}", grouped(note.body.size), signers.join(", "))),
    ]);
    Described { json, text }
}

fn describe_unverified(file: &Path, header: &Header, bytes: u64, is_encrypted: bool) -> Described {
    let json = json!({
        "file": file.to_string_lossy(), "cloud": header.cloud, "takenAt": header.taken_at, "bytes": bytes,
        "encrypted": is_encrypted, "verified": false,
    });
    let text = output::fields(&[
        ("file", file.display().to_string()),
        ("size", format!("{}, not verified", HumanBytes(bytes))),
        ("taken", header.taken_at.to_rfc3339()),
        ("cloud", header.cloud.to_string()),
    ]);
    Described { json, text }
}

fn describe_encrypted(file: &Path, receipt: &Receipt, bytes: u64) -> Described {
    let Receipt { header, fed_id, events, .. } = receipt;
    let json = json!({
        "file": file.to_string_lossy(), "fedId": fed_id, "cloud": header.cloud, "takenAt": header.taken_at, "events": events,
        "bytes": bytes, "encrypted": true,
    });
    let text = output::fields(&[
        ("file", file.display().to_string()),
        ("size", format!("{}, encrypted with age", HumanBytes(bytes))),
        ("taken", header.taken_at.to_rfc3339()),
        ("cloud", header.cloud.to_string()),
        ("federation", fed_id.to_string()),
        ("events", grouped(*events)),
    ]);
    Described { json, text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_api::backups::BackupRecord;
    use tercet_core::ids::CloudId;
    use tercet_core::time::WallMillis;

    #[test]
    fn status_shows_the_youngest_backup_and_says_when_a_cloud_is_missing() {
        let answer = |cloud: &str, hours: Option<u64>| {
            let latest = hours.map(|hours| BackupRecord::new(WallMillis((100 - hours) * 3_600_000), 2048, 7));
            Backups::new(CloudId::new(cloud).unwrap(), latest, WallMillis(100 * 3_600_000))
        };
        let all = [answer("aws", Some(9)), answer("azure", None), answer("gcp", Some(3))];
        assert_eq!(status_line(&all, 3), "3 hours ago, of gcp, 2.00 KiB");
        assert_eq!(status_line(&all[1..2], 3), "none, in the clouds that answer");
        assert_eq!(status_line(&[], 3), "");
    }
}
