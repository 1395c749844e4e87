//! `tercet backup verify`: checks a backup without a cluster.

use super::progress::Progress;
use crate::exit::{Failure, REFUSED};
use crate::session::{Globals, open, unreadable};
use clap::Args;
use std::io::Read;
use std::path::{Path, PathBuf};
use tercet_backup::recovery::Folder;
use tercet_backup::{Error, Reader, Summary};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::FedId;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet backup verify aws.backup
  tercet backup verify aws.backup --passphrase-file backup.passphrase
  tercet backup verify aws.backup --recovery-file cluster.recovery --passphrase-file backup.passphrase
  age -d -i key.txt aws.backup.age | tercet backup verify -

Reads the whole file, checks every checksum, and checks that the cloud's nodes signed the heads of the logs in it. It needs no
cluster and no context. The exit code is 3 if the backup is damaged, truncated or of another cluster than --federation.")]
pub struct Verify {
    /// The backup, or - for stdin
    file: PathBuf,
    /// The file with the passphrase of an encrypted backup
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Also check that the backup and this file from `tercetd pack` suffice to restore the cluster
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
    /// The file with the passphrase of the recovery file [default: --passphrase-file]
    #[arg(long, value_name = "FILE", requires = "recovery_file")]
    recovery_passphrase_file: Option<PathBuf>,
    /// Refuse a backup of any cluster but this one; `tercet status` shows the ID
    #[arg(long, alias = "fed-id", value_name = "ID")]
    federation: Option<FedId>,
}

pub fn run(globals: &Globals, command: &Verify) -> Result<(), Failure> {
    let Verify { file, passphrase_file, recovery_file, recovery_passphrase_file, federation } = command;
    let Some(recovery) = recovery_file else {
        return check(globals, open(file)?, file, passphrase_file.as_deref(), *federation, None);
    };
    let refused = |error| match error {
        Error::Io(_) => unreadable(recovery, &error),
        _ => Failure::new(REFUSED, format!("{} cannot restore {}: {error}", recovery.display(), file.display())),
    };
    let passphrase = super::passphrase(recovery_passphrase_file.as_deref().or(passphrase_file.as_deref()))?;
    let passphrase = passphrase.ok_or_else(|| Failure::usage("--recovery-file needs --recovery-passphrase-file"))?;
    let folder = Folder::open(recovery, &passphrase).map_err(refused)?;
    let summary = read(globals, open(file)?, file, passphrase_file.as_deref(), *federation)?;
    folder.check(Some(&summary)).map_err(refused)?;
    print(globals, file, &summary, " The recovery file suffices to restore it.")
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
    let (summary, name) = (read(globals, input, file, passphrase_file, federation)?, file.display());
    if let Some(trust) = trust {
        summary
            .check_under(trust)
            .map_err(|error| Failure::new(REFUSED, format!("{name} cannot be restored: {error}")))?;
        let cloud = &summary.header.cloud;
        if summary.epoch < trust.roots().first_epoch(cloud) {
            globals.warn(format!("this is a backup of a predecessor of {cloud}, which has been replaced since"));
        }
    }
    print(globals, file, &summary, "")
}

fn read(
    globals: &Globals,
    input: impl Read,
    file: &Path,
    passphrase_file: Option<&Path>,
    federation: Option<FedId>,
) -> Result<Summary, Failure> {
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
    Ok(summary)
}

fn print(globals: &Globals, file: &Path, summary: &Summary, more: &str) -> Result<(), Failure> {
    super::describe(file, summary).print(globals)?;
    if !globals.is_json() {
        crate::output::print(&format!("\nThe backup is complete and intact.{more}"))?;
    }
    Ok(())
}
