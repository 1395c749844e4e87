//! `tercet backup verify`: checks a backup without a cluster.

use super::progress::Progress;
use crate::exit::{Failure, REFUSED};
use crate::session::{Globals, open, unreadable};
use clap::Args;
use std::io::Read;
use std::path::{Path, PathBuf};
use tercet_backup::{Error, Reader};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::FedId;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet backup verify aws.backup
  tercet backup verify aws.backup --passphrase-file backup.passphrase
  age -d -i key.txt aws.backup.age | tercet backup verify -

Reads the whole file, checks every checksum, and checks that the cloud's nodes signed the heads of the logs in it. It needs no
cluster and no context. The exit code is 3 if the backup is damaged, truncated or of another cluster than --federation.")]
pub struct Verify {
    /// The backup, or - for stdin
    file: PathBuf,
    /// The file with the passphrase of an encrypted backup
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Refuse a backup of any cluster but this one; `tercet status` shows the ID
    #[arg(long, alias = "fed-id", value_name = "ID")]
    federation: Option<FedId>,
}

pub fn run(globals: &Globals, command: &Verify) -> Result<(), Failure> {
    check(globals, open(&command.file)?, &command.file, command.passphrase_file.as_deref(), command.federation, None)
}

/// Verifies the backup in `input`, which was opened from `file`, and prints its summary.
pub fn check(
    globals: &Globals,
    input: impl Read,
    file: &Path,
    passphrase_file: Option<&Path>,
    federation: Option<FedId>,
    trust: Option<&TrustBundle>,
) -> Result<(), Failure> {
    let (passphrase, name) = (super::passphrase(passphrase_file)?, file.display());
    let length = file.metadata().ok().filter(|it| it.is_file() && file != Path::new("-")).map(|it| it.len());
    let verify = || {
        let mut progress = Progress::new(length, globals.is_json());
        let mut reader = Reader::new(input, passphrase.as_ref())?;
        while reader.next_rows()?.is_some() {
            progress.set(reader.bytes());
        }
        reader.finish()
    };
    let summary = verify().map_err(|error| match error {
        Error::Io(_) | Error::Encrypted | Error::Age => unreadable(file, &error),
        _ => Failure::new(REFUSED, format!("{name} cannot be restored: {error}")),
    })?;
    if let Some(wanted) = federation.filter(|wanted| *wanted != summary.fed_id) {
        let text = format!("{name} is a backup of federation {}, not of {wanted}", summary.fed_id);
        return Err(Failure::new(REFUSED, text));
    }
    if let Some(trust) = trust {
        summary
            .check_under(trust)
            .map_err(|error| Failure::new(REFUSED, format!("{name} cannot be restored: {error}")))?;
        let cloud = &summary.header.cloud;
        if summary.epoch < trust.roots().first_epoch(cloud) {
            globals.warn(format!("this is a backup of a predecessor of {cloud}, which has been replaced since"));
        }
    }
    super::describe(file, &summary).print(globals)?;
    if !globals.is_json() {
        crate::output::print("\nThe backup is complete and intact.")?;
    }
    Ok(())
}
