//! Atomic file writes. Data goes to a temporary file in the same folder, which is synced and then renamed. A full disk, a crash or
//! Ctrl-C leaves the old file intact, and no reader sees a partial file.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use tempfile::{Builder, TempPath};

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
    let placed = write_beside(path, bytes, readers, kept).and_then(|fresh| Ok(fresh.persist(path)?));
    match placed.inspect(|()| sync_folder(path)) {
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
    write_beside(path, bytes, readers, None)?.persist_noclobber(path)?;
    sync_folder(path);
    Ok(())
}

fn is_about_the_folder(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy)
}

/// Writes and syncs a temporary file in the folder of `path`. Dropping the result removes it.
fn write_beside(path: &Path, bytes: &[u8], readers: Readers, kept: Option<Permissions>) -> io::Result<TempPath> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    if readers == Readers::Owner {
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    // Unlike `tempfile_in`, this keeps the temporary name out of errors.
    let fresh = Builder::new().prefix(".tercet-").suffix(".new").make_in(folder(path), |name| options.open(name))?;
    let (mut file, fresh) = fresh.into_parts();
    file.write_all(bytes)?;
    if let Some(permissions) = kept {
        file.set_permissions(permissions)?;
    }
    file.sync_all()?;
    Ok(fresh)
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
