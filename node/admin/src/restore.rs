//! `tercetd renew --cloud NAME --from-backup FILE`: verifies a backup, and makes each node's first `raft` and `state` from it.
//!
//! The whole file is verified before anything is written. The directories are then built under another name and renamed at the end,
//! so a failure leaves nothing that a node would start from.

use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_backup::{Passphrase, Reader, Summary};
use tercet_core::epochs::Opening;
use tercet_core::ids::CloudId;
use tercet_core::quote::word;
use tercet_core::records::Records;
use tercet_core::roots::Roots;
use tercet_core::state::State;
use tercetd_host::config::{EngineKind, RAFT_DIR, RESTORE_DIR, STATE_DIR};
use tercetd_host::keys::make_private_dir;
use tercetd_raft as raft;
use tercetd_storage as storage;
use tokio::time::Instant;

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// How many bytes are read to recognise a backup.
const START_BYTES: u64 = 64;

/// A backup that was verified.
pub struct Backup {
    path: PathBuf,
    /// The backup file, or a temporary copy if it came from a pipe.
    file: File,
    passphrase: Option<Passphrase>,
    pub(super) summary: Summary,
}

impl Backup {
    pub fn verify(path: &Path, passphrase_file: Option<&Path>) -> Result<Self> {
        Self::verify_in(path, passphrase_file, &std::env::temp_dir())
    }

    /// Opens and verifies a backup. It is read once for each node, so a pipe is first copied to a private, unnamed file
    /// in `scratch`.
    pub(super) fn verify_in(path: &Path, passphrase_file: Option<&Path>, scratch: &Path) -> Result<Self> {
        let passphrase = passphrase_file.map(read_passphrase).transpose()?;
        let verify = || -> Result<(File, Summary)> {
            let file = seekable(path, scratch)?;
            let summary = open(&file, passphrase.as_ref(), "verifying".into())?.finish()?;
            Ok((file, summary))
        };
        let (file, summary) =
            verify().with_context(|| format!("cannot restore {}, so nothing was changed", word(path)))?;
        Ok(Self { path: path.to_owned(), file, passphrase, summary })
    }

    /// Refuses a backup of another cluster or cloud, and adds the root updates and epochs that only the backup knows.
    pub(super) fn check(&self, roots: &mut Roots, cloud: &CloudId, openings: &mut Vec<Opening>) -> Result<()> {
        let (name, Summary { fed_id, header, trailer, .. }) = (word(&self.path), &self.summary);
        let fed = roots.fed_id();
        ensure!(fed_id == fed, "{name} is a backup of another cluster: its federation is {fed_id}, not {fed}");
        ensure!(
            header.cloud == *cloud,
            "{name} is a backup of cloud {of}, not of {cloud}: restore it with --cloud {of}. If {cloud} lost its state too, \
             renew it without --from-backup, and it fetches everything from the other clouds",
            of = header.cloud
        );
        roots.follow(trailer.trust.openings.iter().filter_map(Opening::root_update));
        for opening in trailer.trust.openings.iter().filter(|keys| keys.is_epoch() && keys.check_under(roots).is_ok()) {
            // A root update may keep several epochs of a replaced cloud that have one number.
            let is_rival = |known: &Opening| {
                (&known.cloud, known.number) == (&opening.cloud, opening.number) && !roots.is_retired(opening)
            };
            match openings.iter().find(|known| *known == opening || is_rival(known)) {
                None => openings.push(opening.clone()),
                Some(known) if known == opening => {}
                Some(_) => bail!(
                    "openings.json and {name} have different epochs with number {} of cloud {}, so that cloud was renewed from an \
                     outdated openings.json. Put the latest openings.json back, restore the backup first, and then renew the others",
                    opening.number,
                    opening.cloud
                ),
            }
        }
        Ok(())
    }

    /// Builds the state and log of `opening` in each of its nodes' folders.
    pub(super) async fn draft(
        &self,
        roots: &Roots,
        opening: &Opening,
        folders: &[PathBuf],
        engine: EngineKind,
        inspect: raft::Inspect<'_>,
    ) -> Result<Drafts> {
        let mut drafts = Drafts(Vec::new());
        // All drafts are begun first, because a node refuses to start beside one.
        for folder in folders {
            remove_draft(folder)?;
            drafts.0.push(folder.join(RESTORE_DIR));
            [RAFT_DIR, STATE_DIR].iter().try_for_each(|name| make_private_dir(&folder.join(RESTORE_DIR).join(name)))?;
        }
        for (folder, draft) in folders.iter().zip(&drafts.0) {
            let (inspect, first) = (&mut *inspect, &folders[0]);
            // Every node gets the same state.
            let mut inspect = move |state: &State, records: &dyn Records| match folder == first {
                true => inspect(state, records),
                false => Ok(()),
            };
            let restore = async {
                let backup = open(&self.file, self.passphrase.as_ref(), format!("restoring {}", folder.display()))?;
                ensure!(*backup.header() == self.summary.header, "the file was replaced meanwhile");
                let log = raft::open_log(Some(draft.join(RAFT_DIR))).await?;
                raft::restore_under(
                    backup,
                    roots.updates(),
                    opening,
                    storage::open(engine, &draft.join(STATE_DIR))?,
                    &*log,
                    &mut inspect,
                )
                .await
            };
            let failed =
                || format!("cannot restore {} into {}, so nothing was changed", word(&self.path), word(folder));
            restore.await.with_context(failed)?;
        }
        Ok(drafts)
    }
}

pub(super) fn read_passphrase(file: &Path) -> Result<Passphrase> {
    // Permissions are checked only for a regular file, since those of a pipe are meaningless.
    if file.is_file() {
        tercetd_host::keys::files::expect_private(file)?;
    }
    Passphrase::read(file).map_err(|why| anyhow!(why))
}

/// Removes the remains of an interrupted restore from a node's folder, since they hold payloads and secrets.
pub(super) fn remove_draft(folder: &Path) -> Result<()> {
    let draft = folder.join(RESTORE_DIR);
    if draft.exists() {
        fs::remove_dir_all(&draft).with_context(|| format!("cannot remove {}", word(&draft)))?;
    }
    Ok(())
}

/// Restored directories that are not in place yet. Dropping them removes them.
pub(super) struct Drafts(Vec<PathBuf>);

impl Drafts {
    pub fn put_in_place(self) -> Result<()> {
        for draft in &self.0 {
            let folder = draft.parent().expect("it is in a node's folder");
            let moved =
                [STATE_DIR, RAFT_DIR].iter().try_for_each(|name| fs::rename(draft.join(name), folder.join(name)));
            let synced = moved.and_then(|()| tercetd_storage::sync_dir(folder));
            synced.with_context(|| format!("cannot move the restored state into {}", folder.display()))?;
        }
        Ok(())
    }
}

impl Drop for Drafts {
    fn drop(&mut self) {
        // If a removal fails, the next run retries it.
        self.0.iter().for_each(|draft| drop(fs::remove_dir_all(draft)));
    }
}

fn seekable(path: &Path, scratch: &Path) -> Result<File> {
    let is_stdin = path == Path::new("-");
    ensure!(
        !(is_stdin && io::IsTerminal::is_terminal(&io::stdin())),
        "the standard input is a terminal; pipe the backup into this command"
    );
    if !is_stdin && path.metadata()?.is_file() {
        return Ok(File::open(path)?);
    }
    let (_, mut input) = super::join::open_input(path)?;
    // The first bytes are checked before the copy, so that an endless input such as a device cannot fill the disk.
    let (mut copy, mut start) = (tempfile::tempfile_in(scratch)?, Vec::new());
    input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    copy.write_all(&start)?;
    if tercet_backup::is_backup(&start[..])? {
        io::copy(&mut input, &mut copy).with_context(|| format!("cannot copy it to {}", scratch.display()))?;
    }
    Ok(copy)
}

fn open(file: &File, passphrase: Option<&Passphrase>, what: String) -> Result<Reader<Progress>> {
    let mut file = file.try_clone()?;
    file.rewind()?;
    let progress = Progress { total: file.metadata()?.len(), file, what, read: 0, told: Instant::now() };
    Ok(Reader::new(progress, passphrase)?)
}

/// A file that reports on stderr how much of it was read.
struct Progress {
    file: File,
    what: String,
    read: u64,
    total: u64,
    told: Instant,
}

impl Read for Progress {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.read += count as u64;
        if self.told.elapsed() >= PROGRESS_EVERY {
            self.told = Instant::now();
            // A closed stderr must not fail the restore.
            let _ = writeln!(io::stderr(), "{}: {} %", self.what, self.read * 100 / self.total.max(1));
        }
        Ok(count)
    }
}
