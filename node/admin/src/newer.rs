//! Decides which keys of an archive are newer than those of an installed node, and takes only these. A pod reads its Secret at
//! every start, and either may have missed a rotation.
//!
//! An authority or a token is newer if it is the next step of a rotation, or if the cluster folder has retired the node's own.
//! The files are written in an order in which the node can start after any of them.

use super::copy::put;
use super::signing_key::stored_set;
use anyhow::{Result, ensure};
use std::path::Path;
use tercetd_host::keys::admin_tokens::{self, PUBLIC_FILES, TOKEN_FILES};
use tercetd_host::keys::{self, KeyError, SealingFile, files, fingerprint, load_authorities, write_private};

/// The authorities and cluster tokens that rotations have ended, each as a line with its fingerprint or hash.
pub(super) const RETIRED_FILE: &str = "ca/retired.txt";

/// The folder of a cluster.toml, and a node's directory.
#[derive(Clone, Copy)]
pub(super) struct Folders<'a> {
    pub root: &'a Path,
    pub dir: &'a Path,
}

/// Records in the cluster folder that these authorities or tokens have ended.
pub(super) fn retire(root: &Path, ended: impl IntoIterator<Item = String>) -> Result<()> {
    let mut all = retired(root)?;
    let new = Vec::from_iter(ended.into_iter().filter(|it| !all.contains(it)));
    if !new.is_empty() {
        all.extend(new);
        write_private(&root.join(RETIRED_FILE), (all.join("\n") + "\n").as_bytes())?;
    }
    Ok(())
}

/// Copies the newer keys, and returns their kinds.
pub(super) fn take(archive: Folders<'_>, own: Folders<'_>) -> Result<Vec<&'static str>> {
    let retired = retired(archive.root)?;
    let taken = [
        ("TLS files", take_tls(archive, own, &retired)?),
        ("cluster token", take_tokens(archive.root, own.root, &retired)?),
        ("signing key", take_signing_key(archive.dir, own.dir)?),
        ("sealing keys", take_sealing_keys(archive.dir, own.dir)?),
    ];
    Ok(taken.into_iter().filter(|(_, is_taken)| *is_taken).map(|(kind, _)| kind).collect())
}

/// Refuses an archive of certificates that would bring back an ended authority or an earlier certificate. Such an archive has no
/// list of retired authorities. Own files that cannot be read are no obstacle, because the archive repairs them.
pub(super) fn expect_current_certificates(archive: Folders<'_>, own: Folders<'_>) -> Result<()> {
    const ADVICE: &str = "nothing was changed. Run `tercetd certificates renew` in the current cluster folder, and then the command that it prints";
    for [ca, cert, _] in keys::PLANES {
        let offered = load_authorities(&archive.root.join(ca))?;
        let held = load_authorities(&own.root.join(ca)).unwrap_or_default();
        ensure!(
            offered.len() <= held.len() || offered.last().map(fingerprint) != held.last().map(fingerprint),
            "the archive has an authority that this node no longer trusts, so {ADVICE}"
        );
        let expiry = |of: Folders<'_>| keys::certificate_order(&of.dir.join(cert), &[]);
        ensure!(
            Some(expiry(archive)?) >= expiry(own).ok(),
            "the archive is older than {}, so {ADVICE}. If that file was issued under a wrong clock, delete it first",
            own.dir.join(cert).display()
        );
    }
    Ok(())
}

fn take_tls(archive: Folders<'_>, own: Folders<'_>, retired: &[String]) -> Result<bool> {
    let mut is_taken = false;
    for [ca, cert, key] in keys::PLANES {
        let (held, authorities) = (load_authorities(&own.root.join(ca))?, load_authorities(&archive.root.join(ca))?);
        let [held, offered] = [&held, &authorities].map(|all| Vec::from_iter(all.iter().map(fingerprint)));
        if held != offered && !is_later(&offered, &held, retired) {
            continue;
        }
        let order = |of: Folders<'_>| keys::certificate_order(&of.dir.join(cert), &authorities);
        let has_newer_certificate = order(archive)? > order(own)?;
        if has_newer_certificate {
            let next = keys::next_key(&own.dir.join(key));
            // An earlier update may have stopped before its last step.
            keys::finish_switch(&own.dir.join(cert), &own.dir.join(key))?;
            put(&archive.dir.join(key), &next)?;
            put(&archive.dir.join(cert), &own.dir.join(cert))?;
            keys::finish_switch(&own.dir.join(cert), &own.dir.join(key))?;
        }
        if has_newer_certificate || held != offered {
            put(&archive.root.join(ca), &own.root.join(ca))?;
            is_taken = true;
        }
    }
    Ok(is_taken)
}

fn take_tokens(archive: &Path, own: &Path, retired: &[String]) -> Result<bool> {
    let oldest_first = |root: &Path| -> Result<Vec<String>> {
        Ok(admin_tokens::load_all(root)?.iter().rev().map(|token| token.hash.to_string()).collect())
    };
    if !is_later(&oldest_first(archive)?, &oldest_first(own)?, retired) {
        return Ok(false);
    }
    let (present, absent): (Vec<_>, Vec<_>) = PUBLIC_FILES.into_iter().rev().partition(|it| archive.join(it).exists());
    present.into_iter().try_for_each(|name| put(&archive.join(name), &own.join(name)))?;
    // Without `admin.token`, the node reads the public files.
    let mut gone = [keys::ADMIN_TOKEN].into_iter().chain(TOKEN_FILES).chain(absent);
    gone.try_for_each(|name| files::remove(&own.join(name)))?;
    Ok(true)
}

fn take_signing_key(archive: &Path, own: &Path) -> Result<bool> {
    let place = |dir: &Path| -> Result<_> { Ok(stored_set(dir)?.map(|set| (set.epoch, set.serial))) };
    let key = |dir: &Path| keys::load_signing_key(&dir.join(keys::SIGNING_KEY)).map(|key| key.public());
    // With the same set and another key, an update was interrupted.
    let is_newer = place(archive)?.is_some() && place(archive)? >= place(own)? && key(archive)? != key(own)?;
    if is_newer {
        for name in [keys::SIGNER_SET, keys::SIGNING_KEY] {
            put(&archive.join(name), &own.join(name))?;
        }
    }
    Ok(is_newer)
}

/// The node keeps its other keys, and destroys them once no secret needs them.
fn take_sealing_keys(archive: &Path, own: &Path) -> Result<bool> {
    let (mut offered, held) = (SealingFile::read(archive)?, SealingFile::read(own)?);
    let latest = held.private_keys.keys().next_back().copied();
    offered.private_keys.retain(|serial, _| Some(*serial) > latest);
    if offered.private_keys.is_empty() {
        return Ok(false);
    }
    offered.private_keys.extend(held.private_keys);
    offered.write(archive)?;
    put(&archive.join(keys::SEALING_KEYS), &own.join(keys::SEALING_KEYS)).map(|()| true)
}

/// Both lists have the oldest first.
fn is_later(offered: &[String], held: &[String], retired: &[String]) -> bool {
    let has_ended = held.last().is_some_and(|newest| retired.contains(newest));
    offered != held && (has_ended || keys::expect_step(held, offered).is_ok())
}

fn retired(root: &Path) -> Result<Vec<String>> {
    match files::read(&root.join(RETIRED_FILE)) {
        Err(KeyError::Missing { .. }) => Ok(Vec::new()),
        bytes => Ok(String::from_utf8_lossy(&bytes?).lines().map(str::to_owned).collect()),
    }
}
