//! Verifies each tree's table list before lsm-tree 3.1 reads it. lsm-tree ignores the checksum that it stores in
//! `current` and allocates memory for whatever count it finds, so one flipped bit could crash the process at every
//! start.

use crate::folder::OpenError;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_128;

/// Verifies the table list of every tree. `folder` has one subfolder per tree.
pub fn check(folder: &Path) -> Result<(), OpenError> {
    for tree in fs::read_dir(folder)? {
        let tree = tree?.path();
        // fjall skips a stray file, and aborts the process at a stray folder.
        if tree.is_file() {
            continue;
        }
        if tree.file_name().and_then(|name| name.to_str()?.parse::<u64>().ok()).is_none() {
            return Err(OpenError::Io(anyhow::anyhow!("{} does not belong to the store; remove it", tree.display())));
        }
        if !is_whole(&tree).map_err(OpenError::of_files)? {
            return Err(OpenError::Damaged(format!("the list of tables in {} is damaged", tree.display())));
        }
    }
    Ok(())
}

/// Whether a tree's table list matches the checksum in its file `current`. A tree without that file is valid only if it
/// has no tables: its creation was interrupted, and fjall creates it again.
fn is_whole(tree: &Path) -> io::Result<bool> {
    let current = match fs::read(tree.join("current")) {
        Ok(current) => current,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(is_empty(&tree.join("tables"))),
        Err(error) => return Err(error),
    };
    let Some((number, rest)) = current.split_first_chunk() else { return Ok(false) };
    let Some((sum, _)) = rest.split_first_chunk() else { return Ok(false) };
    let list = fs::read(tree.join(format!("v{}", u64::from_le_bytes(*number))))?;
    Ok(xxh3_128(&list) == u128::from_le_bytes(*sum))
}

fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).map_or(true, |mut files| files.next().is_none())
}
