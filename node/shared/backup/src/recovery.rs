//! The recovery file: those files of the cluster folder that a restore needs besides a backup, in one encrypted frame.

use crate::frames::{FrameReader, FrameWriter, Kind};
use crate::{Error, Passphrase, SALT_BYTES, Summary, compress, decompress, parse, split};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use tercet_core::certificate::TrustBundle;
use tercet_core::genesis::Genesis;
use tercet_core::quote::Command;
use tercet_core::wire::sha256;

/// This file marks a folder that has been packed, so that commands say when they outdate its recovery file. It lists the hash of
/// every key that was ever packed there, and is packed too.
pub const MARKER: &str = ".packed";
/// This folder has an empty file for each cloud whose Kubernetes Secret has been written, for the same purpose.
pub const SECRET_MARKERS: &str = ".secrets";
/// A change of one of these outdates the Secrets of all clouds.
const IN_EVERY_SECRET: &[&str] = &[
    "ca/peer.key",
    "ca/peer.pem",
    "ca/client.pem",
    "admin.token",
    "admin.token.next",
    "admin.token.previous",
    "sealing-keys.json",
];
pub const TRUST: &str = "trust.json";
/// No restore works without these, and the root keys.
const REQUIRED: &[&str] = &[
    "cluster.toml",
    "genesis.json",
    "openings.json",
    "admin.token",
    "ca/peer.key",
    "ca/peer.pem",
    "ca/client.key",
    "ca/client.pem",
];
/// The other files and directories that are packed, if they exist.
const OPTIONAL: &[&str] = &[
    "account.key",
    "accounts",
    "admin.pub",
    "admin.pub.next",
    "admin.pub.previous",
    "admin.token.next",
    "admin.token.previous",
    "agents",
    "ca",
    "context.toml",
    "members.json",
    "renewals",
    crate::revocations::FILE,
    "roots",
    "sealing-keys.json",
    "tenants",
    TRUST,
];
/// The files whose names begin with one of these hold secrets, as all `*.key` do.
const SECRET_FILES: &[&str] = &["accounts/", "admin.token", "agents/", "roots/", "tenants/"];
/// The most that is packed, before compression. It leaves room in a frame for the names.
const MAX_BYTES: u64 = 32 << 20;
/// It comes before the frames, so that `backup create` does not take the file for an earlier backup, and replace it.
pub(crate) const MAGIC: &[u8] = b"tercet recovery\n";

/// The contents of files, by their paths within the cluster folder.
#[derive(Default, PartialEq, Eq)]
pub struct Folder(pub BTreeMap<String, Vec<u8>>);

impl Folder {
    pub fn collect(root: &Path) -> io::Result<Self> {
        let mut names = Vec::from_iter(REQUIRED.iter().chain(OPTIONAL).map(ToString::to_string));
        let (mut folder, mut bytes) = (Self::default(), 0);
        while let Some(name) = names.pop() {
            let path = root.join(&name);
            let named = |error: io::Error| io::Error::other(format!("{name}: {error}"));
            let found = match path.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found.map_err(named)?,
            };
            bytes += found.len();
            if bytes > MAX_BYTES {
                return Err(named(io::Error::other(format!("the files exceed the limit of {MAX_BYTES} bytes"))));
            } else if found.is_dir() {
                for entry in fs::read_dir(&path).map_err(named)? {
                    names.push(format!("{name}/{}", entry?.file_name().to_string_lossy()));
                }
            } else if found.is_file() {
                folder.0.insert(name.clone(), fs::read(&path).map_err(named)?);
            }
        }
        Ok(folder)
    }

    /// The bytes of the recovery file. `salt` must be fresh and random.
    pub fn seal(&self, passphrase: &Passphrase, salt: [u8; SALT_BYTES]) -> io::Result<Vec<u8>> {
        let rows = Vec::from_iter(self.0.iter().map(|(name, bytes)| (name.as_bytes(), &bytes[..])));
        let mut frames = FrameWriter::new(MAGIC.to_vec(), Some((passphrase, salt)))?;
        frames.write(Kind::Folder, &compress(&rows))?;
        Ok(frames.out)
    }

    /// Reads a recovery file. No path in the result leads out of the folder.
    pub fn open(path: &Path, passphrase: &Passphrase) -> Result<Self, Error> {
        let other = || Error::Invalid("it is not a recovery file; pass one that `tercetd pack` wrote".into());
        let (mut file, mut start) = (File::open(path)?, Vec::new());
        file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        if start != MAGIC {
            return Err(other());
        }
        let mut frames = FrameReader::new(file, Some(passphrase)).map_err(|error| match error {
            Error::NotABackup | Error::NotEncrypted | Error::Age => other(),
            error => error,
        })?;
        let (Kind::Folder, packed) = frames.read()? else { return Err(other()) };
        frames.expect_end()?;
        let is_within = |name: &&str| Path::new(name).components().all(|it| matches!(it, Component::Normal(_)));
        let mut folder = Self::default();
        for (name, bytes) in split(&decompress(&packed)?).map_err(|_| other())? {
            folder.0.insert(str::from_utf8(name).ok().filter(is_within).ok_or_else(other)?.into(), bytes.into());
        }
        Ok(folder)
    }

    /// Checks that these files suffice to renew every cloud, and to restore this backup if there is one.
    pub fn check(&self, backup: Option<&Summary>) -> Result<(), Error> {
        let mut trust: TrustBundle = parse(self.0.get(TRUST).map_or(&[], Vec::as_slice), TRUST)?;
        if let Some(backup) = backup {
            if backup.fed_id != trust.genesis.fed_id() {
                return Err(Error::Invalid("they are of different clusters".into()));
            }
            backup.check_under(&trust)?;
            trust.merge(backup.trailer.trust.openings.clone());
        }
        let mut missing =
            Vec::from_iter(REQUIRED.iter().filter(|it| !self.0.contains_key(**it)).map(ToString::to_string));
        missing.extend(self.lacking_root_keys(&trust).iter().map(|name| format!("the current {name}")));
        if let Some(backup) = backup {
            let outdated = [self.outdated_authorities(backup), self.outdated_tenant_keys(backup)].concat();
            missing.extend(outdated.iter().map(|name| format!("the current {name}")));
        }
        if missing.is_empty() { Ok(()) } else { Err(Error::Invalid(format!("it lacks {}", missing.join(", ")))) }
    }

    /// Whether the backup is of this folder's cluster.
    pub fn is_of(&self, backup: &Summary) -> bool {
        serde_json::from_str::<Genesis>(&self.text("genesis.json")).is_ok_and(|it| it.fed_id() == backup.fed_id)
    }

    /// The hashes of the keys that this folder has, or has packed before and replaced or deleted since.
    pub fn known_keys(&self) -> BTreeSet<String> {
        let packed = self.text(MARKER);
        packed.lines().map(str::to_owned).chain(self.keys().map(|(_, hash)| hash)).collect()
    }

    /// The files with keys that `other` has never known. `other` is then an older copy, or one that was changed separately.
    pub fn keys_unknown_to(&self, other: &Self) -> Vec<&str> {
        let known = other.known_keys();
        self.keys().filter(|(_, hash)| !known.contains(hash)).map(|(name, _)| name).collect()
    }

    /// The files that hold secrets, each with its hash. A rotation moves a key between names, so only the content counts.
    fn keys(&self) -> impl Iterator<Item = (&str, String)> {
        let is_key = |name: &str| name.contains(".key") || SECRET_FILES.iter().any(|start| name.starts_with(start));
        let keys = self.0.iter().filter(move |(name, _)| is_key(name));
        keys.map(|(name, bytes)| (name.as_str(), sha256(bytes).to_string()))
    }
}

/// A cluster folder as it was before a command, if it has been packed or has written a Kubernetes Secret.
pub struct Watch(PathBuf, Folder);

pub const OUTDATED: &str =
    "note: the cluster folder has changed, so its recovery file is out of date; run `tercetd pack` again";

impl Watch {
    pub fn begin(root: &Path) -> Option<Self> {
        let has_copies = root.join(MARKER).exists() || root.join(SECRET_MARKERS).exists();
        Some(Self(root.to_owned(), has_copies.then(|| Folder::collect(root))?.ok()?))
    }

    /// The notes for the operator, if the command has outdated a copy of the folder's files.
    pub fn end(self) -> Option<String> {
        let Self(root, before) = self;
        let (after, mut notes) = (Folder::collect(&root).ok()?, Vec::new());
        if after != before && root.join(MARKER).exists() {
            notes.push(OUTDATED.into());
        }
        let [old, new] = [&before, &after].map(|it| parse::<TrustBundle>(it.0.get(TRUST)?, TRUST).ok());
        let are_all_outdated = IN_EVERY_SECRET.iter().any(|name| before.0.get(*name) != after.0.get(*name));
        for cloud in new.iter().flat_map(|it| it.genesis.clouds()) {
            let mut signed = new.iter().flat_map(|it| &it.openings).filter(|it| it.cloud == *cloud);
            let has_new_keys = signed.any(|it| old.as_ref().is_some_and(|old| !old.openings.contains(it)));
            if (are_all_outdated || has_new_keys) && root.join(SECRET_MARKERS).join(cloud.as_str()).exists() {
                let writing = Command::new("tercetd helm secret").option("--cloud", cloud);
                notes.push(format!(
                    "note: the Secret tercet-{cloud} is out of date; update it in the cluster of {cloud}:\n  {} | \
                     kubectl --context CONTEXT -n NAMESPACE apply --server-side -f -",
                    writing.path_option("--config", root.join("cluster.toml"))
                ));
            }
        }
        (!notes.is_empty()).then(|| notes.join("\n"))
    }
}
