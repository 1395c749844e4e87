//! Finds `tercetd` and `tercet` in the `target/<profile>/` of the test executable, after rebuilding them with cargo
//! (once per process, under a cross-process lock). They are optimised, unless `TERCET_CARGO_FLAGS` gives other flags. Set
//! `TERCET_PROGRAMS` to a directory to use the executables there without building.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

static FOLDER: OnceLock<PathBuf> = OnceLock::new();

/// The folder that holds the two programs.
pub fn folder() -> &'static Path {
    FOLDER.get_or_init(|| match given() {
        Some(given) => complaint().map_or(given, |complaint| panic!("{complaint}")),
        None => build(),
    })
}

/// What is wrong with the folder that `TERCET_PROGRAMS` names, if it names one.
pub fn complaint() -> Option<String> {
    let given = given()?;
    let missing = ["tercetd", "tercet"].into_iter().find(|name| !given.join(name).is_file())?;
    let folder = given.display();
    Some(format!("TERCET_PROGRAMS={folder}, but no {missing} is there; name a folder with both programs, or unset it"))
}

/// Takes the programs that lie beside this one as they are, and builds nothing. An error says what to do if they are not there.
pub fn take_those_beside() -> Result<(), String> {
    if given().is_some() {
        return complaint().map_or(Ok(()), Err);
    }
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let folder = program.parent().expect("a program lies in a folder");
    if let Some(missing) = ["tercetd", "tercet"].into_iter().find(|name| !folder.join(name).is_file()) {
        let profile = match folder.file_name().and_then(|name| name.to_str()) {
            None | Some("debug") => String::new(),
            Some("release") => " --release".to_owned(),
            Some(name) => format!(" --profile {name}"),
        };
        return Err(format!(
            "no {missing} is in {}; run `cargo build{profile} --bin tercetd --bin tercet` first, or set TERCET_PROGRAMS to a folder with both",
            folder.display()
        ));
    }
    FOLDER.get_or_init(|| folder.to_owned());
    Ok(())
}

fn given() -> Option<PathBuf> {
    std::env::var_os("TERCET_PROGRAMS").map(PathBuf::from)
}

pub fn tercetd() -> PathBuf {
    folder().join("tercetd")
}

pub fn tercet() -> PathBuf {
    folder().join("tercet")
}

/// `target/<profile>`, which holds cargo's lock. A program lies in it, and a test some folders below.
fn profile_folder() -> PathBuf {
    let own = std::env::current_exe().expect("the operating system tells where this program is");
    let locked = own.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    locked.or(own.parent()).expect("a program lies in a folder").to_owned()
}

fn build() -> PathBuf {
    let profile = profile_folder();
    let target = profile.parent().expect("a profile's folder lies in the target folder");
    let name = profile.file_name().and_then(|name| name.to_str()).unwrap_or("debug");
    let lock = std::fs::File::create(target.join("tercet-programs.lock")).expect("the target folder is writable");
    lock.lock().expect("a lock on a file of our own");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // What cargo told this test about its own package would make build scripts run again.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_about_this_package)) {
        command.env_remove(name);
    }
    let flags = match name {
        "debug" => std::env::var("TERCET_CARGO_FLAGS").unwrap_or_else(|_| "--config .cargo/optimised.toml".into()),
        _ => format!("--profile {name}"),
    };
    let built = command
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .args([
            "build", "--quiet",
            // Not `-p`: what a package asks of its dependencies by itself is less than what all ask together, so they would be built again.
            "--bin", "tercetd", "--bin", "tercet",
        ])
        .args(flags.split_whitespace())
        .arg("--target-dir")
        .arg(target)
        .status();
    match built {
        Ok(status) if status.success() => {}
        Ok(status) => panic!("cargo could not build tercetd and tercet: {status}"),
        // Without cargo (an archive of tests on another machine) what is there is used.
        Err(_) if profile.join("tercetd").exists() => {}
        Err(error) => panic!("no tercetd in {}, and cargo cannot build it: {error}", profile.display()),
    }
    profile
}

fn is_about_this_package(variable: &str) -> bool {
    ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"].iter().any(|prefix| variable.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_test_finds_the_folder_of_its_profile() {
        let profile = super::profile_folder();
        assert!(profile.join("build/tercet-tests").is_dir(), "{}", profile.display());
    }
}
