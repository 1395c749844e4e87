//! `tercet backup create`: downloads a backup, verifying and optionally encrypting it on the way. A cloud that lies can spoil its own
//! backup unnoticed, so no cloud is always the one that is asked, and none can take the time or the disk space that the others need.

use super::Described;
use super::progress::Progress;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Cursor, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tempfile::TempPath;
use tercet::backups::{BackupOptions, Download};
use tercet::client::Route;
use tercet::objects::{Author, key_path};
use tercet::{Client, OneCloud, Unverified};
use tercet_api::backups::BackupRecord;
use tercet_api::unverified::ANSWERED_BY;
use tercet_backup::envelope::{self, Part, Receipt};
use tercet_backup::{Error, Passphrase, Reader, SALT_BYTES, Summary, Writer, is_age, is_backup};
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::{Failure, OTHER, REFUSED, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::ids::{CloudId, FedId};
use tercet_core::quote::abridge;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// The file name prefix of a backup that is still being written.
const DRAFT_PREFIX: &str = ".tercet-unfinished-backup-";
/// How far the time in a backup may be from this computer's clock.
const MAX_CLOCK_OFFSET: Duration = Duration::from_secs(3600);
/// Once two clouds are backed up, the third may take this many times their time and size, plus the following allowances.
const MAX_FACTOR: u32 = 4;
const EXTRA_TIME: Duration = Duration::from_secs(20);
const EXTRA_BYTES: u64 = 64 << 20;
/// How long the third cloud may take to say whether it knows of a recovery file.
const LAST_ANSWER: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet backup create tercet.backup --passphrase-file backup.passphrase
  tercet backup create - --cloud aws --plain | age -r \"$RECIPIENT\" > aws.backup.age
  tercet backup create nightly.backup.age --policy nightly --every-cloud

The cloud keeps serving meanwhile. One backup of any cloud can restore the whole cluster, with `tercetd renew --cloud NAME --from-backup FILE`. You also
need the file from `tercetd pack` for that, because a backup holds no root keys. Without a current one, the backup is stored, and the exit code is 7.

A cloud that lies can spoil its own backup, so keep backups of at least two.
Without --cloud or --every-cloud, the file's name decides which cloud is asked first.

A backup holds every payload, and every secret that is stored whole, so it takes an administrator's token and account key, and only you can read the file. An earlier backup at that path is replaced once the new one is
complete. A later backup, or any other file, is left alone.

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
    /// Do not encrypt the backup, although it holds every payload
    #[arg(long, conflicts_with_all = ["passphrase_file", "policy"])]
    plain: bool,
    /// Back up each cloud, into a folder with its name beside FILE. Two must succeed
    #[arg(long)]
    every_cloud: bool,
    /// Also accept a cloud that is cut off from the others, although it may lack recent events
    #[arg(long)]
    allow_stale: bool,
    #[command(flatten)]
    account: AccountArgs,
}

pub async fn run(globals: &Globals, command: Create) -> Result<(), Failure> {
    if command.passphrase_file.is_none() && command.policy.is_none() && !command.plain {
        let how = "pass --passphrase-file FILE or --policy NAME, or --plain if you encrypt it yourself";
        return Err(Failure::usage(format!("a backup holds every payload, so it must be encrypted; {how}")));
    }

    let passphrase = super::passphrase(command.passphrase_file.as_deref())?.map(Arc::new);
    let (context, client) = globals.asking()?;
    let fed_id = context.trust_bundle()?.genesis.fed_id();
    // Without an account key the request is sent unsigned, and the node refuses it if it needs a signature.
    let has_key = command.account.account_key.is_some() || key_path(&context, None).exists();
    let author = (has_key && command.policy.is_none()).then(|| command.account.author(&context)).transpose()?;
    let mut options = BackupOptions::default();
    (options.policy, options.allow_stale) = (command.policy, command.allow_stale);
    let job = Job { globals, client: &client, author, options, passphrase, fed_id, takes_all: command.every_cloud };
    let interrupted = interruption().map_err(|error| unwritable(&command.file, &error))?;
    let done = async {
        if command.every_cloud { job.every_cloud(&command.file).await } else { job.one(&command.file).await }?;
        expect_recovery_file(&client).await
    };
    tokio::select! {
        done = done => done,
        () = interrupted => Err(Failure::new(OTHER, "interrupted; the unfinished backup was removed")),
    }
}

/// Fails unless the cluster folder has been packed with its current keys, because a backup alone restores nothing.
async fn expect_recovery_file(client: &Client) -> Result<(), Failure> {
    let read = |cloud: OneCloud| async move { Ok(cloud.backups().await?.map(|it| it.has_recovery_file)) };
    let answers = Vec::from_iter(client.each_cloud_within(LAST_ANSWER, read).await.into_iter().flatten());
    let has_file = |answer: &&Unverified<bool>| {
        *answer.as_ref().believe("it counts towards a quorum, unless no other cloud answers")
    };
    let confirming = Vec::from_iter(answers.iter().filter(has_file).map(Unverified::cloud));

    // While the others are down, the cloud that was backed up is the only one to ask.
    if client.is_quorum(confirming.iter().copied()) || (confirming.len() == 1 && answers.len() == 1) {
        return Ok(());
    }
    Err(Failure::new(
        WAITING,
        "the backup is stored, but restores nothing without a recovery file that has the current keys, and the clouds know of none. \
         In the cluster folder, run `tercetd pack cluster.recovery --passphrase-file FILE`",
    ))
}

fn unwritable(file: &Path, error: &io::Error) -> Failure {
    Failure::new(OTHER, format!("cannot write {}: {error}", file.display()))
}

struct Job<'a> {
    globals: &'a Globals,
    client: &'a Client,
    author: Option<Author>,
    options: BackupOptions,
    passphrase: Option<Arc<Passphrase>>,
    fed_id: FedId,
    takes_all: bool,
}

/// A backup that was stored.
struct Taken {
    bytes: u64,
    /// `None` for a stream, because stdout may carry the backup itself.
    described: Option<Described>,
}

/// Why no backup was stored. If a cloud sent a bad one and nothing of it remains, that cloud is named, so that another can be asked.
type NotTaken = (Failure, Option<CloudId>);

impl Job<'_> {
    /// Backs up the cloud that the user named, or else one that the file's name chooses, and another if that fails. So a series of
    /// files has backups of every cloud, and one file is not overwritten by each cloud in turn.
    async fn one(&self, file: &Path) -> Result<(), Failure> {
        let mut left = Vec::from_iter(self.client.clouds().iter().map(|cloud| cloud.name.clone()));
        let name = file.file_name().unwrap_or_default().as_encoded_bytes();
        let first = usize::from(tercet_core::transparency::leaf_hash(name).0[0]) % left.len();
        left.rotate_left(first);
        let mut route = self.globals.cloud.clone().map_or_else(|| Route::Prefer(left[0].clone()), Route::Only);
        loop {
            let (failure, sender) = match self.take(&self.client.one_cloud(&route), file).await {
                Ok(taken) => return taken.described.map_or(Ok(()), |it| it.print(self.globals)),
                Err(not_taken) => not_taken,
            };
            left.retain(|cloud| Some(cloud) != sender.as_ref());
            let next = left.first().filter(|_| sender.is_some() && self.globals.cloud.is_none());
            let Some(next) = next else { return Err(failure) };
            self.globals.warn(format!("{}; asking {next}", failure.message));
            route = Route::Only(next.clone());
        }
    }

    /// Backs up all clouds at once, each into its own folder.
    async fn every_cloud(&self, file: &Path) -> Result<(), Failure> {
        let name = file.file_name().filter(|_| self.globals.cloud.is_none() && !is_stdout(file));
        let name = name.ok_or_else(|| Failure::usage("--every-cloud needs the name of a file, and no --cloud"))?;
        let path = |cloud: &CloudId| file.with_file_name(cloud.as_str()).join(name);
        for cloud in self.client.clouds().iter().map(|cloud| &cloud.name) {
            let folder = file.with_file_name(cloud.as_str());
            std::fs::create_dir_all(&folder).map_err(|error| Failure::usage(unwritable(&folder, &error).message))?;
        }
        let (begun, mut taken, mut failed) = (Instant::now(), BTreeMap::<CloudId, Taken>::new(), BTreeMap::new());
        let ask = |cloud| async move { self.take(&self.client.only(&cloud), &path(&cloud)).await };
        let note = |cloud: CloudId, result| {
            match result {
                Ok(backup) => drop(taken.insert(cloud, backup)),
                Err((failure, _)) => drop(failed.insert(cloud, failure)),
            }
            self.client.is_quorum(taken.keys()).then(|| begun.elapsed() * (MAX_FACTOR - 1) + EXTRA_TIME)
        };
        self.client.gather_for(ask, note).await;
        // Night after night, oversized backups of one cloud would fill the disk.
        let mut sizes = Vec::from_iter(taken.iter().map(|(cloud, backup)| (backup.bytes, cloud.clone())));
        sizes.sort();
        if let [_, (second, _), (largest, ref cloud)] = sizes[..]
            && largest > second * u64::from(MAX_FACTOR) + EXTRA_BYTES
        {
            std::fs::remove_file(path(cloud)).map_err(|error| unwritable(&path(cloud), &error))?;
            taken.remove(cloud);
            failed.insert(cloud.clone(), Failure::new(REFUSED, "it was far larger than the others, and was removed"));
        }
        let missing = self.client.clouds().iter().map(|cloud| &cloud.name).filter(|cloud| !taken.contains_key(cloud));
        let why = |cloud| failed.get(cloud).map_or("it took far longer than the others", |it: &Failure| &it.message);
        let missing = Vec::from_iter(missing.map(|cloud| format!("no backup of {cloud}: {}", why(cloud)))).join("\n");
        let is_enough = self.client.is_quorum(taken.keys());
        let (json, text): (Vec<_>, Vec<_>) =
            taken.into_values().filter_map(|it| it.described).map(|it| (it.json, it.text)).unzip();
        if !text.is_empty() {
            Described { json: json!({ "backups": json }), text: text.join("\n\n") }.print(self.globals)?;
        }
        if !is_enough {
            // The way in which a quorum fails counts, whatever the third cloud does.
            let with = |code: u8| failed.iter().filter(move |(_, it)| it.code == code).map(|(cloud, _)| cloud);
            let codes = failed.values().map(|failure| failure.code);
            let code = codes.max_by_key(|code| (self.client.is_quorum(with(*code)), *code)).unwrap_or(OTHER);
            return Err(Failure::new(code, format!("fewer than two clouds were backed up\n{missing}")));
        }
        if !missing.is_empty() {
            self.globals.warn(missing);
        }
        Ok(())
    }

    async fn take(&self, cloud: &OneCloud, path: &Path) -> Result<Taken, NotTaken> {
        let has_policy = self.options.policy.is_some();
        let (file, draft) =
            open(path, has_policy).map_err(|error| (Failure::usage(unwritable(path, &error).message), None))?;
        let download = cloud.download_backup_with(self.author.as_ref(), &self.options).await;
        let download = download.map_err(|error| (error.into(), None))?;
        let download =
            download.believe("it is checked, stored and shown as a backup of this cloud, which can spoil only that");
        let (sender, begun, is_file) = (download.cloud().clone(), SystemTime::now(), draft.is_some());
        let bad = |code, why: String| {
            let why = format!("the backup failed: {}", Unverified::new(&sender, abridge(why)));
            (Failure::new(code, why), is_file.then(|| sender.clone()))
        };
        let shares = if self.takes_all { self.client.clouds().len() as u64 } else { 1 };
        let room = draft.as_ref().and_then(Draft::room).map_or(u64::MAX, |room| room / shares);
        let input = Blocking { download, runtime: Handle::current(), chunk: Cursor::default(), room };
        let (passphrase, is_quiet) = (self.passphrase.clone(), self.globals.is_json() || self.takes_all);
        let fed_id = self.fed_id;
        let copied = tokio::task::spawn_blocking(move || match has_policy {
            true => copy_encrypted(input, file, is_quiet),
            false => copy(input, file, passphrase.as_deref(), fed_id, is_quiet),
        });
        let Copied { receipt, bytes, summary } = match copied.await {
            Ok(Ok(copied)) => copied,
            Ok(Err(Failed::Write(error))) => return Err((unwritable(path, &error), None)),
            Ok(Err(Failed::Read(error))) => return Err(bad(OTHER, error.to_string())),
            Err(_) => return Err(bad(OTHER, "it cannot be read".into())),
        };
        let taken_at = UNIX_EPOCH + Duration::from_millis(receipt.header.taken_at.0);
        let offset = begun.duration_since(taken_at).unwrap_or_else(|ahead| ahead.duration());
        let fault = match () {
            () if receipt.header.cloud != sender => Some("it names another cloud"),
            () if receipt.fed_id != self.fed_id => Some("it is of another cluster than the one in trust.json"),
            () if offset > MAX_CLOCK_OFFSET => Some("its time is over an hour from this computer's clock"),
            () if draft.as_ref().is_some_and(|it| it.replaces_later(taken_at)) => Some("the file holds a later backup"),
            () => None,
        };
        fault.map_or(Ok(()), |why| Err(bad(REFUSED, why.into())))?;
        let stored = draft.map_or(Ok(()), |draft| draft.put_in_place(taken_at.min(begun)));
        stored.map_err(|error| (unwritable(path, &error), None))?;
        let record = BackupRecord::new(receipt.header.taken_at, bytes, receipt.events);
        if let Err(error) = self.client.only(&sender).record_backup_with(&record, &self.options).await {
            self.globals
                .warn(format!("the backup of {sender} is complete, but `tercet status` will not show it: {error}"));
        }
        let is_verified = summary.is_some();
        let mut described = match summary {
            Some(summary) => super::describe(path, &summary),
            None if has_policy => super::describe_encrypted(path, &receipt, bytes),
            None => super::describe_unverified(path, &receipt.header, bytes, self.passphrase.is_some()),
        };
        if !has_policy && !is_verified {
            self.globals.warn(format!(
                "the backup of {sender} is stored, but is of newer rules than this program's; upgrade it to verify the backup"
            ));
        }
        described.json[ANSWERED_BY] = json!(sender);
        Ok(Taken { bytes, described: is_file.then_some(described) })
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
    lock: File,
}

impl Draft {
    /// The bytes that a backup may have, which leave a little of the disk free.
    fn room(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(&*self.path).ok().filter(|disk| disk.blocks() > 0)?;
        Some((disk.blocks_available() as u64).saturating_mul(disk.fragment_size() as u64) / 20 * 19)
    }

    /// Whether the target was taken after this time. An encrypted backup cannot be read, so the file's time tells.
    fn replaces_later(&self, taken_at: SystemTime) -> bool {
        let old = std::fs::metadata(&self.target).ok().filter(|old| old.len() > 0).and_then(|old| old.modified().ok());
        old.is_some_and(|old| taken_at < old && old <= SystemTime::now())
    }

    /// Stores the backup, with `taken_at` as the file's time.
    fn put_in_place(self, taken_at: SystemTime) -> io::Result<()> {
        // If the file system keeps the time of writing instead, that is later, and protects the file too.
        let _ = self.lock.set_modified(taken_at);
        File::open(&self.path)?.sync_all()?;
        self.path.persist(&self.target)?;
        File::open(self.target.parent().unwrap_or(Path::new("/")))?.sync_all()
    }
}

fn is_stdout(path: &Path) -> bool {
    path == Path::new("-") || path == Path::new("/dev/stdout")
}

/// Opens stdout, a pipe or a device as it is, and a draft for a regular file.
fn open(path: &Path, is_for_age: bool) -> io::Result<(File, Option<Draft>)> {
    let stream = |file| output::unless_terminal(file).map(|file| (file, None));
    if is_stdout(path) {
        return output::binary_stream().map(|file| (file, None));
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
    Ok((file.try_clone()?, Some(Draft { path, target, lock: file })))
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
/// a failed backup for a complete one. Of a backup of newer rules, maybe only the checksums can be verified. It then counts as
/// one of the cluster `fed_id`, without events.
fn copy(
    input: impl Read,
    out: File,
    passphrase: Option<&Passphrase>,
    fed_id: FedId,
    is_quiet: bool,
) -> Result<Copied, Failed> {
    let mut salt = [0; SALT_BYTES];
    getrandom::fill(&mut salt).map_err(|error| Failed::Write(io::Error::other(error.to_string())))?;
    let mut progress = Progress::new(None, is_quiet);
    let mut reader = Reader::of_any_rules(input, None).map_err(Failed::Read)?;
    let mut writer = Writer::copying(out, &reader, passphrase.map(|it| (it, salt))).map_err(Failed::Write)?;
    while let Some(rows) = reader.next_rows().map_err(Failed::Read)? {
        writer.rows(&rows).map_err(Failed::Write)?;
        progress.set(writer.bytes());
    }
    let mut receipt = Receipt::new(reader.header().clone(), fed_id, 0);
    let (mut summary, trailer) = reader.finish_copy().map_err(Failed::Read)?;
    writer.finish_copy(&trailer).and_then(|()| writer.get_mut().flush()).map_err(Failed::Write)?;
    if let Some(summary) = &mut summary {
        (summary.bytes, summary.is_encrypted) = (writer.bytes(), passphrase.is_some());
        (receipt.fed_id, receipt.events) = (summary.fed_id, summary.events);
    }
    Ok(Copied { receipt, bytes: writer.bytes(), summary })
}

fn copy_encrypted(input: impl Read, mut out: File, is_quiet: bool) -> Result<Copied, Failed> {
    let (mut reader, mut progress) =
        (envelope::Reader::new(input).map_err(Failed::Read)?, Progress::new(None, is_quiet));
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
    /// How many more bytes may arrive.
    room: u64,
}

impl Read for Blocking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.position() == self.chunk.get_ref().len() as u64 {
            let Some(chunk) = self.runtime.block_on(self.download.chunk())? else { return Ok(0) };
            let is_full = || io::Error::other("it is larger than its share of the free disk space");
            self.room = self.room.checked_sub(chunk.len() as u64).ok_or_else(is_full)?;
            self.chunk = Cursor::new(chunk.into());
        }
        self.chunk.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_core::register::RULES;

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
        running.unwrap().put_in_place(SystemTime::now()).unwrap();
        assert_eq!(std::fs::read(folder.path().join("aws.backup")).unwrap(), b"rows");
    }

    /// A backup of these rules, whose state and trailer this program cannot read.
    fn unreadable(rules: u32) -> Vec<u8> {
        let mut header = tercet_backup::Header::new("aws".parse().unwrap(), tercet_core::time::WallMillis(0));
        header.rules = rules;
        let mut writer = Writer::new(Vec::new(), &header, None).unwrap();
        writer.rows(&[(b"h", b"a later format")]).unwrap();
        writer.finish_copy(br#"{"later":1}"#).unwrap();
        std::mem::take(writer.get_mut())
    }

    #[test]
    fn a_backup_of_newer_rules_is_stored_as_it_came_and_cannot_be_restored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let store = |bytes: &[u8]| copy(bytes, File::create(file.path()).unwrap(), None, FedId([3; 32]), true).ok();
        let newer = unreadable(RULES + 1);
        assert!(store(&unreadable(RULES)).is_none() && store(&newer[..newer.len() - 1]).is_none());
        assert_eq!(store(&newer).map(|copied| copied.receipt.header.rules), Some(RULES + 1));
        assert_eq!(std::fs::read(file.path()).unwrap(), newer);
        assert!(matches!(Reader::new(&newer[..], None), Err(Error::Newer)));
    }

    #[test]
    fn an_older_backup_never_replaces_a_newer_one() {
        let folder = tempfile::tempdir().unwrap();
        let (path, second) = (folder.path().join("backup.age"), Duration::from_secs(1));
        let (taken_at, (mut file, draft)) = (SystemTime::now() - 60 * second, open(&path, true).unwrap());
        file.write_all(b"age-encryption.org/v1\n").unwrap();
        draft.unwrap().put_in_place(taken_at).unwrap();
        let draft = open(&path, true).unwrap().1.unwrap();
        assert!(draft.replaces_later(taken_at - 5 * second) && !draft.replaces_later(taken_at + 5 * second));
    }
}
