//! Copies the files of an archive into a node's directory.

use anyhow::{Context, Result};
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use tercetd_host::keys::{make_private_dir, write_private};

/// Copies a file or a directory durably. The copy belongs to the owner of the directory that it is in, so that a running node can read it.
pub(super) fn put(from: &Path, to: &Path) -> Result<()> {
    let copy = || -> Result<()> {
        if from.is_dir() {
            make_private_dir(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                put(&from.join(&name), &to.join(&name))?;
            }
        } else if from.metadata()?.len() < 1 << 20 {
            write_private(to, &fs::read(from)?)?;
        } else if fs::rename(from, to).is_err() {
            fs::copy(from, to)?;
        }
        fs::File::open(to)?.sync_all()?;
        let folder = to.parent().unwrap_or(Path::new("/")).join(".").metadata()?;
        // A failure is ignored: only root may change the owner, and only root needs to.
        let _ = chown(to, Some(folder.uid()), Some(folder.gid()));
        Ok(())
    };
    copy().with_context(|| format!("cannot write {}", to.display()))
}
