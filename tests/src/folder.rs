//! The folder of a test cluster. A node on a nearly full disk raises an alert, so a test that waits for a healthy cluster needs a disk with room.

use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tercet_api::status::Disk;

/// What a test, and whatever shares its disk, may write while it runs.
const GROWTH_BYTES: u64 = 2 << 30;
const IN_MEMORY: &str = "/dev/shm";

/// Creates a temporary folder, in memory if only that has room.
pub fn for_nodes() -> TempDir {
    let usual = std::env::temp_dir();
    let parent = [usual.clone(), PathBuf::from(IN_MEMORY)].into_iter().find(|path| has_room(path)).unwrap_or(usual);
    tempfile::Builder::new().prefix("tercet-").tempdir_in(parent).expect("the temporary folder is writable")
}

fn has_room(path: &Path) -> bool {
    nix::sys::statvfs::statvfs(path).is_ok_and(|stat| {
        let free_bytes = (stat.blocks_available() * stat.fragment_size()).saturating_sub(GROWTH_BYTES);
        !Disk { free_bytes, total_bytes: stat.blocks() * stat.fragment_size() }.is_nearly_full()
    })
}
