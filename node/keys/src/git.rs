//! Keeps git from staging the keys in a folder.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::process::Command;

pub const IGNORE_FILE: &str = ".gitignore";
const HEADER: &str = "# Tercet keeps keys and tokens here.\n";
/// The secrets of a cluster folder, for one that also holds the user's own files.
const SECRETS: &str = "/*.key\n/admin.token*\n/accounts/\n/agents/\n/ca/\n/nodes/\n/renewals/\n/roots/\n/tenants/\n";

/// Creates a folder for keys, all of which git ignores. A folder that exists is the user's, and stays as it is.
pub fn create_ignored(folder: &Path) -> io::Result<()> {
    if folder.as_os_str().is_empty() || folder.exists() {
        return Ok(());
    }
    fs::create_dir_all(folder)?;
    append(&folder.join(IGNORE_FILE), &format!("{HEADER}*\n"))
}

/// Creates a cluster folder if it is missing, and makes git ignore its secrets. It can be repeated.
pub fn protect_cluster_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let before = fs::read_to_string(folder.join(IGNORE_FILE)).unwrap_or_default();
    if before.contains(HEADER) {
        return Ok(());
    }

    // The folder may be the top of a repository, whose other files must stay visible.
    let is_empty = fs::read_dir(folder)?.next().is_none();
    let patterns = if is_empty { "*\n" } else { SECRETS };
    let start = if before.is_empty() { "" } else { "\n" };
    append(&folder.join(IGNORE_FILE), &format!("{start}{HEADER}{patterns}"))
}

/// Keeps a file or folder out of the repository that it lies in, if any. No tracked file is changed.
pub fn exclude(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let git = |arguments: &[&OsStr]| {
        let output = Command::new("git").arg("-C").arg(folder).args(arguments).output();
        output.ok().filter(|output| output.status.success())
    };

    let place = git(&["rev-parse", "--git-path", "info/exclude", "--show-prefix"].map(OsStr::new));
    let Some(place) = place.filter(|_| git(&["check-ignore".as_ref(), "--".as_ref(), name]).is_none()) else {
        return Ok(());
    };
    let place = String::from_utf8_lossy(&place.stdout);
    let (rules, prefix) = place.trim_end_matches('\n').split_once('\n').unwrap_or((place.trim_end(), ""));

    let escape = |it: char| if "\\*?[ ".contains(it) { format!("\\{it}") } else { it.to_string() };
    let pattern: String = format!("/{prefix}{}", name.display()).chars().map(escape).collect();
    let rules = folder.join(rules);
    rules.parent().map_or(Ok(()), fs::create_dir_all)?;
    append(&rules, &format!("\n{HEADER}{pattern}\n"))
}

fn append(rules: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(rules)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_stages_no_excluded_file_whatever_its_name() {
        let top = tempfile::tempdir().unwrap();
        let git = |arguments: &[&str]| Command::new("git").current_dir(&top).args(arguments).output().unwrap().stdout;
        exclude(&top.path().join("outside a repository")).unwrap();
        git(&["init"]);
        fs::create_dir(top.path().join("a [b]")).unwrap();

        for name in ["ann.toml", "a [b]/*.toml", "a [b]/kept.toml"] {
            fs::write(top.path().join(name), "").unwrap();
        }
        for name in ["ann.toml", "a [b]/*.toml"] {
            exclude(&top.path().join(name)).unwrap();
        }

        git(&["add", "--all"]);
        assert_eq!(git(&["ls-files"]), b"a [b]/kept.toml\n");
    }

    #[test]
    fn a_new_folder_is_ignored_whole_and_a_repository_keeps_its_own_files_and_rules() {
        let top = tempfile::tempdir().unwrap();
        let rules = |folder: &Path| fs::read_to_string(folder.join(IGNORE_FILE)).unwrap();
        fs::write(top.path().join(IGNORE_FILE), "target").unwrap();

        for _ in 0..2 {
            protect_cluster_folder(&top.path().join("new")).unwrap();
            protect_cluster_folder(top.path()).unwrap();
            create_ignored(top.path()).unwrap();
        }

        assert_eq!(rules(&top.path().join("new")), format!("{HEADER}*\n"));
        assert_eq!(rules(top.path()), format!("target\n{HEADER}{SECRETS}"));
    }
}
