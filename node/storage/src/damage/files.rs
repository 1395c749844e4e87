//! Copies and damages files. The tests of `node/raft` include this file too.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// How many cases to run, and the seed of the first.
pub fn cases() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text: String| text.parse().expect("it is a number"));
    let seed = number("DAMAGE_SEED").unwrap_or(0);
    seed..seed + number("DAMAGES").unwrap_or(40)
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// All files with something in them, in the order of their names.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => found.extend(files(&path)),
            false if fs::metadata(&path).unwrap().len() > 0 => found.push(path),
            false => {}
        }
    }
    found.sort();
    found
}

/// Damages one file, and says how.
pub fn damage(files: &[PathBuf], random: &mut fastrand::Rng) -> String {
    let path = random.choice(files).expect("there are files");
    let file = File::options().read(true).write(true).open(path).unwrap();
    let (length, at) = (file.metadata().unwrap().len(), random.u64(..file.metadata().unwrap().len()));
    let name = path.components().rev().take(3).map(|part| part.as_os_str().to_string_lossy().into_owned());
    let name = name.collect::<Vec<_>>().join(" of ");
    match random.u8(..12) {
        0 => {
            fs::remove_file(path).unwrap();
            return format!("{name} is gone");
        }
        // As file systems leave it that were repaired.
        1 => {
            file.set_len(0).unwrap();
            return format!("{name} is empty");
        }
        2 | 3 => {
            file.set_len(at).unwrap();
            return format!("{name} is cut from {length} to {at} bytes");
        }
        _ => {}
    }
    let (mut byte, bit) = ([0], random.u8(..8));
    file.read_exact_at(&mut byte, at).unwrap();
    byte[0] ^= 1 << bit;
    file.write_all_at(&byte, at).unwrap();
    format!("bit {bit} of byte {at} of {length} is flipped in {name}")
}
