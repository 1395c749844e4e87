//! The demo's folder. A marker file identifies it, and is locked while a demo runs there. Only a folder with an unlocked marker is ever
//! emptied, so no other data can be lost.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;

const MARKER: &str = "SAMPLE-DATA.txt";
const EARLIER: &str = "earlier";
const MARKER_TEXT: &str = "`tercet demo` made this folder, and deletes everything in it when it runs here again.\n";
const PREFIX: &str = "tercet-demo-";

pub struct Folder {
    path: PathBuf,
    is_temporary: bool,
    _lock: File,
}

impl Folder {
    /// A new folder in `parent`, which is removed on drop. It also removes this user's folders of demos that were killed.
    pub fn temporary(parent: &Path) -> Result<Self, String> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            let is_own = entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == nix::unistd::geteuid().as_raw());
            if is_own
                && entry.file_name().to_string_lossy().starts_with(PREFIX)
                && let Some(marker) = marker(&entry.path())
                && marker.try_lock().is_ok()
            {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        let luck = getrandom::u32().map_err(|error| format!("no random bytes: {error}"))?;
        let path = parent.join(format!("{PREFIX}{luck:08x}"));
        let created = DirBuilder::new().mode(0o700).create(&path).and_then(|()| Self::claim(&path, true));
        created
            .map_err(|error| format!("cannot create {}: {error}; name another folder with --data-dir", path.display()))
    }

    /// A folder that is new, empty, or was an earlier demo's. It is kept. An earlier run's files, with its proofs, move to `earlier/N`.
    pub fn named(path: &Path) -> Result<Self, String> {
        let failed = |error: io::Error| format!("cannot use {}: {error}", path.display());
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
        let Some(marker) = marker(path) else {
            if fs::read_dir(path).map_err(failed)?.next().is_some() {
                let why = "is not empty and is not a demo's folder, so nothing was changed; name a new folder";
                return Err(format!("{} {why}", path.display()));
            }
            return Self::claim(path, false).map_err(failed);
        };
        if marker.try_lock().is_err() {
            return Err(format!("another demo runs in {}; stop it, or name another folder", path.display()));
        }

        let earlier = (1..).map(|run: u32| path.join(EARLIER).join(run.to_string())).find(|it| !it.exists());
        let earlier = earlier.expect("there are fewer runs than numbers");
        for entry in fs::read_dir(path)
            .map_err(failed)?
            .flatten()
            .filter(|it| it.file_name() != MARKER && it.file_name() != EARLIER)
        {
            fs::create_dir_all(&earlier)
                .and_then(|()| fs::rename(entry.path(), earlier.join(entry.file_name())))
                .map_err(failed)?;
        }
        Ok(Self { path: path.canonicalize().map_err(failed)?, is_temporary: false, _lock: marker })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> Result<(), String> {
        let path = self.path.join(name);
        fs::write(&path, bytes).map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    pub fn listen(&self, name: &str) -> Result<UnixListener, String> {
        // A socket's path has at most 107 bytes, and the folder's may be longer.
        let bind = |folder: File| UnixListener::bind(format!("/proc/self/fd/{}/{name}", folder.as_raw_fd()));
        let bound = File::open(&self.path).and_then(bind);
        bound.map_err(|error| format!("cannot create the socket {}: {error}", self.path.join(name).display()))
    }

    /// The marker gets its text only once it is locked, so that no other demo takes the folder for an abandoned one.
    fn claim(path: &Path, is_temporary: bool) -> io::Result<Self> {
        let mut marker = File::create_new(path.join(MARKER))?;
        marker.lock()?;
        marker.write_all(MARKER_TEXT.as_bytes())?;
        Ok(Self { path: path.canonicalize()?, is_temporary, _lock: marker })
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_temporary {
            // The next demo removes whatever is left.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

fn marker(folder: &Path) -> Option<File> {
    let file = File::open(folder.join(MARKER)).ok()?;
    (io::read_to_string(&file).ok()? == MARKER_TEXT).then_some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_with_other_data_is_refused_and_left_alone() {
        let real = tempfile::tempdir().unwrap();
        fs::write(real.path().join("cluster.toml"), "real").unwrap();
        assert!(Folder::named(real.path()).err().unwrap().contains("is not a demo's folder"));
        assert_eq!(fs::read_dir(real.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_named_folder_is_used_by_one_demo_at_a_time_and_keeps_the_files_of_each() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("demo");
        let first = Folder::named(&path).unwrap();
        first.write("old", "").unwrap();
        assert!(Folder::named(&path).err().unwrap().contains("another demo runs"));
        drop(first);
        assert!(path.join("old").exists());
        let _second = Folder::named(&path).unwrap();
        assert!(!path.join("old").exists() && path.join("earlier/1/old").exists());
    }

    #[test]
    fn only_abandoned_temporary_folders_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let [killed, foreign] = ["killed", "foreign"].map(|name| parent.path().join(format!("{PREFIX}{name}")));
        drop(Folder::named(&killed).unwrap());
        fs::create_dir(&foreign).unwrap();
        let running = Folder::temporary(parent.path()).unwrap();
        let second = Folder::temporary(parent.path()).unwrap().path().to_owned();
        assert_eq!([&*killed, &*foreign, running.path(), &*second].map(Path::exists), [false, true, true, false]);
    }
}
