//! `tercet backup create`: downloads a backup, verifying and optionally encrypting it on the way.

use super::progress::Progress;
use crate::declared::AccountArgs;
use crate::exit::{Failure, OTHER, REFUSED};
use crate::session::Globals;
use clap::Args;
use std::fs::File;
use std::io::{self, Cursor, Read, Write};
use std::path::{Path, PathBuf};
use tempfile::TempPath;
use tercet::backups::{BackupOptions, Download};
use tercet::objects::key_path;
use tercet_api::backups::BackupRecord;
use tercet_backup::envelope::{self, Part, Receipt};
use tercet_backup::{Error, Passphrase, Reader, SALT_BYTES, Summary, Writer, is_age, is_backup};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

/// The file name prefix of a backup that is still being written.
const DRAFT_PREFIX: &str = ".tercet-unfinished-backup-";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet backup create tercet.backup
  tercet backup create aws.backup --cloud aws --passphrase-file backup.passphrase
  tercet backup create nightly.backup.age --policy nightly

The cloud keeps serving meanwhile. One backup of any cloud can restore the whole cluster, with `tercetd renew --cloud NAME --from-backup FILE`. You also
need the cluster folder for that, because a backup holds no root keys.

A backup holds every payload, and every secret that is stored whole, so it takes an administrator's token and account key, and only you can read the file. An earlier backup at that path is replaced once the new one is
complete. Any other file is left alone.

With --policy, the token of that backup-policy's account is enough: the node encrypts the backup to the policy's age recipients.")]
pub struct Create {
    /// The file to write, or - for stdout
    file: PathBuf,
    /// Encrypt the backup with the passphrase in this file
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Let the node encrypt the backup to the recipients of this backup-policy
    #[arg(long, value_name = "NAME", conflicts_with = "passphrase_file")]
    policy: Option<String>,
    /// Also accept a cloud that is cut off from the others, although it may lack recent events
    #[arg(long)]
    allow_stale: bool,
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: Create) -> Result<(), Failure> {
    let passphrase = super::passphrase(command.passphrase_file.as_deref())?;
    let (context, client) = globals.asking()?;
    let (name, fed_id) = (command.file.display().to_string(), context.trust_bundle()?.genesis.fed_id());
    // Without an account key the request is sent unsigned, and the node refuses it if it needs a signature.
    let has_key = command.account.account_key.is_some() || key_path(&context, None).exists();
    let author = (has_key && command.policy.is_none()).then(|| command.account.author(&context)).transpose()?;
    let unwritable = |error: io::Error| Failure::new(OTHER, format!("cannot write {name}: {error}"));
    let interrupted = interruption().map_err(unwritable)?;
    let (file, draft) =
        open(&command.file, command.policy.is_some()).map_err(|error| Failure::usage(unwritable(error).message))?;
    let is_json = globals.is_json();
    let mut options = BackupOptions::default();
    (options.policy, options.allow_stale) = (command.policy, command.allow_stale);
    let copied = async {
        let download = client.download_backup_with(&globals.reading(), author.as_ref(), &options).await?;
        let sender = download.cloud().clone();
        let input = Blocking { download, runtime: Handle::current(), chunk: Cursor::default() };
        let has_policy = options.policy.is_some();
        let outcome = tokio::task::spawn_blocking(move || match has_policy {
            true => copy_encrypted(input, file, is_json),
            false => copy(input, file, passphrase.as_ref(), is_json),
        });
        let copied =
            outcome.await.map_err(|_| Failure::new(OTHER, "the backup failed unexpectedly"))?.map_err(|error| {
                match error {
                    Failed::Write(error) => unwritable(error),
                    Failed::Read(error) => {
                        Failure::new(OTHER, format!("the backup failed: {error}; run the command again"))
                    }
                }
            })?;
        match copied.receipt.header.cloud == sender {
            true => Ok(copied),
            false => Err(Failure::new(REFUSED, format!("cloud {sender} sent a backup that names another cloud"))),
        }
    };
    let Copied { receipt, bytes, summary } = tokio::select! {
        copied = copied => copied?,
        () = interrupted => return Err(Failure::new(OTHER, "interrupted; no backup was made")),
    };
    if receipt.fed_id != fed_id {
        return Err(Failure::new(REFUSED, "the node sent a backup of another cluster than the one in trust.json"));
    }
    let is_file = draft.is_some();
    draft.map_or(Ok(()), Draft::put_in_place).map_err(unwritable)?;
    let record = BackupRecord::new(receipt.header.taken_at, bytes, receipt.events);
    if let Err(error) = client.record_backup_with(&receipt.header.cloud, &record, &options).await {
        let warning = format!("the backup is complete, but `tercet status` will not show it: {error}");
        match is_json {
            true => tercet::tell!("{}", serde_json::json!({ "warning": warning })),
            false => tercet::tell!("warning: {warning}"),
        }
    }
    match summary {
        // No summary is printed, because stdout may carry the backup itself.
        _ if !is_file => Ok(()),
        Some(summary) => super::show(globals, &command.file, &summary),
        None => super::show_encrypted(globals, &command.file, &receipt, bytes),
    }
}

/// Resolves on Ctrl-C or SIGTERM, so that the unfinished file can be removed.
fn interruption() -> io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

/// A private file beside the target. Dropping it removes it.
struct Draft {
    path: TempPath,
    target: PathBuf,
    /// Tells other runs that the draft is in use.
    _lock: File,
}

impl Draft {
    fn put_in_place(self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()?;
        self.path.persist(&self.target)?;
        File::open(self.target.parent().unwrap_or(Path::new("/")))?.sync_all()
    }
}

/// Opens stdout, a pipe or a device as it is, and a draft for a regular file.
fn open(path: &Path, is_for_age: bool) -> io::Result<(File, Option<Draft>)> {
    let stream = |file| crate::output::unless_terminal(file).map(|file| (file, None));
    if path == Path::new("-") || path == Path::new("/dev/stdout") {
        return crate::output::binary_stream().map(|file| (file, None));
    }
    match std::fs::metadata(path) {
        Ok(old) if old.is_dir() => return Err(io::Error::other("it is a directory; name a file in it")),
        Ok(old) if !old.is_file() => return stream(File::options().write(true).open(path)?),
        Ok(old) if old.len() > 0 && !is_replaceable(path, is_for_age)? => {
            return Err(io::Error::other("it exists and is not a backup; choose another name"));
        }
        _ => {}
    }
    // If the path is a symbolic link, the file that it points to is replaced, and the link stays.
    let target = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let folder = target.parent().unwrap_or(Path::new("/"));
    std::fs::metadata(folder)?;
    remove_abandoned_drafts(folder);
    let (file, path) = tempfile::Builder::new().prefix(DRAFT_PREFIX).tempfile_in(folder)?.into_parts();
    // If the file system has no locks, other runs cannot lock the draft either, and leave it alone.
    let _ = file.lock();
    Ok((file.try_clone()?, Some(Draft { path, target, _lock: file })))
}

fn is_replaceable(path: &Path, is_for_age: bool) -> io::Result<bool> {
    Ok(is_backup(File::open(path)?)? || (is_for_age && is_age(File::open(path)?)?))
}

/// Removes the drafts of runs that were killed, because they hold secrets and fill the disk. A run locks its draft before it writes,
/// so an empty one may be in use. A failure here must not prevent a backup.
fn remove_abandoned_drafts(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let is_draft = entry.file_name().to_string_lossy().starts_with(DRAFT_PREFIX)
            && entry.metadata().is_ok_and(|it| it.is_file() && it.len() > 0);
        if is_draft && File::open(entry.path()).is_ok_and(|file| file.try_lock().is_ok()) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

struct Copied {
    receipt: Receipt,
    bytes: u64,
    /// The backup's summary, if it could be read and verified here.
    summary: Option<Summary>,
}

enum Failed {
    Read(Error),
    Write(io::Error),
}

/// Copies and verifies a backup. The trailer is written only after verification, so the reader of a pipe cannot mistake
/// a failed backup for a complete one.
fn copy(input: impl Read, out: File, passphrase: Option<&Passphrase>, is_json: bool) -> Result<Copied, Failed> {
    let mut salt = [0; SALT_BYTES];
    getrandom::fill(&mut salt).map_err(|error| Failed::Write(io::Error::other(error.to_string())))?;
    let mut progress = Progress::new(None, is_json);
    let mut reader = Reader::new(input, None).map_err(Failed::Read)?;
    let mut writer = Writer::new(out, reader.header(), passphrase.map(|it| (it, salt))).map_err(Failed::Write)?;
    while let Some(rows) = reader.next_rows().map_err(Failed::Read)? {
        writer.rows(&rows).map_err(Failed::Write)?;
        progress.set(writer.bytes());
    }
    let mut summary = reader.finish().map_err(Failed::Read)?;
    writer.finish(&summary.trailer).and_then(|()| writer.get_mut().flush()).map_err(Failed::Write)?;
    (summary.bytes, summary.is_encrypted) = (writer.bytes(), passphrase.is_some());
    let receipt = Receipt::new(summary.header.clone(), summary.fed_id, summary.events);
    Ok(Copied { receipt, bytes: summary.bytes, summary: Some(summary) })
}

fn copy_encrypted(input: impl Read, mut out: File, is_json: bool) -> Result<Copied, Failed> {
    let (mut reader, mut progress) =
        (envelope::Reader::new(input).map_err(Failed::Read)?, Progress::new(None, is_json));
    let mut bytes = 0;
    loop {
        let part = reader.read().map_err(Failed::Read)?;
        if bytes == 0 && !matches!(&part, Part::Ciphertext(start) if tercet_backup::is_age(&start[..]).unwrap_or(false))
        {
            return Err(Failed::Read(tercet_backup::Error::Invalid("the node sent no `age` file".into())));
        }
        match part {
            Part::Ciphertext(part) => {
                out.write_all(&part).map_err(Failed::Write)?;
                bytes += part.len() as u64;
                progress.set(bytes);
            }
            Part::End(receipt) => return Ok(Copied { receipt, bytes, summary: None }),
        }
    }
}

/// Adapts an async download to blocking reads, for a thread outside the runtime.
struct Blocking {
    download: Download,
    runtime: Handle,
    chunk: Cursor<Vec<u8>>,
}

impl Read for Blocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let Some(chunk) = self.runtime.block_on(self.download.chunk())? else { return Ok(0) };
            self.chunk = Cursor::new(chunk.into());
        }
        self.chunk.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_removes_the_draft_of_a_killed_run_and_no_other_file() {
        let folder = tempfile::tempdir().unwrap();
        let (mut file, running) = open(&folder.path().join("aws.backup"), false).unwrap();
        file.write_all(b"rows").unwrap();
        drop(file);
        let [killed, other] = [&*format!("{DRAFT_PREFIX}killed"), "gcp.backup"].map(|name| folder.path().join(name));
        for path in [&killed, &other] {
            std::fs::write(path, "rows").unwrap();
        }
        open(&folder.path().join("azure.backup"), false).unwrap();
        assert!(!killed.exists() && other.exists());
        running.unwrap().put_in_place().unwrap();
        assert_eq!(std::fs::read(folder.path().join("aws.backup")).unwrap(), b"rows");
    }
}
