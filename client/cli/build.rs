//! Discovers the CLI's nouns: each directory in `src/commands` that has a `mod.rs` is one.

use std::path::Path;
use std::{env, fs, io};

const COMMANDS: &str = "src/commands";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={COMMANDS}");
    let mut nouns = Vec::new();
    for entry in fs::read_dir(COMMANDS)? {
        let entry = entry?;
        if entry.path().join("mod.rs").exists() {
            nouns.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    nouns.sort();
    let out = env::var_os("OUT_DIR").expect("cargo names a folder");
    fs::write(Path::new(&out).join("nouns.rs"), format!("nouns! {{ {} }}\n", nouns.join(", ")))
}
