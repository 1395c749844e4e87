//! Atomic file writes. Data goes to a temporary file in the same folder, which is synced and then renamed. A full disk, a crash or
//! Ctrl-C leaves the old file intact, and no reader sees a partial file.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The read permissions of a new file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    /// Any user that the process's umask allows.
    Anybody,
    Owner,
}

/// Writes a file, atomically replacing an existing one. The old file's permissions are kept, unless `readers` is
/// `Owner`. A path that is not a regular file (`/dev/stdout`, a pipe) is written to directly.
pub fn replace(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    // Resolve symbolic links, so that the target is replaced and the link stays.
    let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let old = fs::metadata(path).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return OpenOptions::new().write(true).open(path)?.write_all(bytes);
    }
    let kept = old.as_ref().filter(|_| readers == Readers::Anybody).map(fs::Metadata::permissions);
    let placed = Fresh::write(path, bytes, readers, kept).and_then(|fresh| fresh.rename(path));
    match placed {
        // Overwrite in place if the folder is not writable, or the file is a mount point.
        Err(error) if old.is_some() && is_about_the_folder(&error) => {
            let mut file = OpenOptions::new().write(true).truncate(true).open(path)?;
            file.write_all(bytes)?;
            file.sync_all()
        }
        placed => placed,
    }
}

/// Atomically creates a file. Fails if the file exists, and leaves it unchanged.
pub fn create(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    let fresh = Fresh::write(path, bytes, readers, None)?;
    // Unlike a rename, a hard link never replaces an existing file.
    fs::hard_link(&fresh.0, path)?;
    sync_folder(path);
    Ok(())
}

fn is_about_the_folder(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy)
}

/// A fully written temporary file. Dropping it removes the temporary name.
struct Fresh(PathBuf);

impl Fresh {
    fn write(path: &Path, bytes: &[u8], readers: Readers, kept: Option<Permissions>) -> io::Result<Self> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = format!(".tercet-{}-{}.new", std::process::id(), COUNT.fetch_add(1, Relaxed));
        let fresh = Self(folder(path).join(name));
        // An earlier process with the same PID may have left a file of this name.
        let _ = fs::remove_file(&fresh.0);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        if readers == Readers::Owner {
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        }
        let mut file = options.open(&fresh.0)?;
        file.write_all(bytes)?;
        if let Some(permissions) = kept {
            file.set_permissions(permissions)?;
        }
        file.sync_all()?;
        Ok(fresh)
    }

    fn rename(self, path: &Path) -> io::Result<()> {
        fs::rename(&self.0, path)?;
        sync_folder(path);
        Ok(())
    }
}

impl Drop for Fresh {
    fn drop(&mut self) {
        // After a rename, the temporary name no longer exists.
        let _ = fs::remove_file(&self.0);
    }
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Syncs the folder of `path`, to make a new name durable. Errors are ignored, because not every file system can sync a
/// folder.
fn sync_folder(path: &Path) {
    let _ = File::open(folder(path)).and_then(|folder| folder.sync_all());
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_file_is_replaced_whole_with_its_permissions_and_through_its_link() {
        let folder = tempfile::tempdir().unwrap();
        let (file, link) = (folder.path().join("a.cert"), folder.path().join("link"));
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink("a.cert", &link).unwrap();
        let reader = File::open(&file).unwrap();
        replace(&link, b"new", Readers::Anybody).unwrap();
        assert_eq!((fs::read(&file).unwrap(), mode(&file)), (b"new".to_vec(), 0o640));
        assert_eq!(io::read_to_string(reader).unwrap(), "old", "who reads the old file reads it to its end");
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(names(folder.path()), ["a.cert", "link"]);
    }

    #[test]
    fn a_secret_is_its_owners_alone_and_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("t.key");
        create(&key, b"one", Readers::Owner).unwrap();
        assert_eq!(create(&key, b"two", Readers::Owner).unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!((fs::read(&key).unwrap(), mode(&key)), (b"one".to_vec(), 0o600));
        replace(&key, b"three", Readers::Owner).unwrap();
        assert_eq!((fs::read(&key).unwrap(), mode(&key)), (b"three".to_vec(), 0o600));
        assert_eq!(names(folder.path()), ["t.key"]);
    }

    #[test]
    fn what_is_no_regular_file_is_written_to() {
        replace(Path::new("/dev/null"), b"gone", Readers::Anybody).unwrap();
        assert!(!fs::metadata("/dev/null").unwrap().is_file());
    }
}
