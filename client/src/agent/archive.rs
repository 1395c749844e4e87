//! Finds the archives of `docker save` that may hold an image, by reading their tar headers and their manifest.

use serde_json::Value;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

const BLOCK: u64 = 512;
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// Lists the `docker save` archives in `folder` that may hold the image, newest first. An archive that cannot be
/// parsed, such as a compressed one, is always listed.
pub fn candidates(folder: &Path, image: &str) -> std::io::Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(folder)?.flatten().map(|file| file.path());
    let mut files: Vec<_> = files.filter(|path| path.is_file() && holds(path, image) != Some(false)).collect();
    files.sort_by_cached_key(|path| std::cmp::Reverse(path.metadata().and_then(|file| file.modified()).ok()));
    Ok(files)
}

/// Whether a `docker save` archive holds the image; `None` if the archive cannot be parsed. `image` is a name with an
/// image tag or a digest, or an image id.
fn holds(archive: &Path, image: &str) -> Option<bool> {
    // An image archive names its files by their hashes, so a digest or an image id can be found among the file names.
    let hash = image.rsplit_once("sha256:").map(|(_, hash)| hash).or((!image.contains(':')).then_some(image));
    let (mut file, mut header, mut at, mut has_tag) = (File::open(archive).ok()?, [0; BLOCK as usize], 0, None);
    loop {
        file.seek(SeekFrom::Start(at)).ok()?;
        file.read_exact(&mut header).ok()?;
        let field = |from: usize, to: usize| Some(str::from_utf8(&header[from..to]).ok()?.trim_matches(['\0', ' ']));
        let name = field(0, 100)?.trim_start_matches("./");
        if header[0] == 0 {
            return has_tag;
        }
        if hash.is_some_and(|hash| name.contains(hash)) {
            return Some(true);
        }
        let size = u64::from_str_radix(field(124, 136)?, 8).ok()?;
        if name == "manifest.json" {
            let manifest: Vec<Value> = serde_json::from_reader((&file).take(size.min(MAX_MANIFEST_BYTES))).ok()?;
            let tags = manifest.iter().filter_map(|entry| entry["RepoTags"].as_array()).flatten();
            has_tag = Some(tags.filter_map(Value::as_str).any(|tag| short(tag) == short(image)));
        }
        at += BLOCK + size.next_multiple_of(BLOCK);
    }
}

/// Strips the prefixes that container engines add to a short image name.
fn short(image: &str) -> &str {
    ["docker.io/", "localhost/", "library/"]
        .iter()
        .fold(image, |image, prefix| image.strip_prefix(prefix).unwrap_or(image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn only_archives_that_may_hold_the_image_are_candidates() {
        let (source, folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        for (archive, tag, id, flags) in [
            ("web", "docker.io/library/web:1", "0123456789abcdef", "-cf"),
            ("db", "shop/db:latest", "fedcba9876543210", "-cf"),
            ("zipped", "other:1", "00", "-czf"),
        ] {
            let config = format!("{id}.json");
            std::fs::write(source.path().join(&config), [b' '; 700]).unwrap();
            std::fs::write(source.path().join("manifest.json"), format!("[{{\"RepoTags\": [{tag:?}]}}]")).unwrap();
            let mut tar = Command::new("tar");
            tar.current_dir(source.path())
                .arg(flags)
                .arg(folder.path().join(archive))
                .args([config.as_str(), "manifest.json"]);
            assert!(tar.status().unwrap().success());
        }
        for (image, expected) in [
            ("web:1", "web zipped"),
            ("web:2", "zipped"),
            ("sha256:fedcba9876543210", "db zipped"),
            ("0123456789ab", "web zipped"),
            ("web@sha256:1111111111111111", "zipped"),
        ] {
            let found = candidates(folder.path(), image).unwrap();
            let mut names: Vec<_> = found.iter().map(|path| path.file_name().unwrap().to_str().unwrap()).collect();
            names.sort_unstable();
            assert_eq!(names.join(" "), expected, "{image}");
        }
    }
}
