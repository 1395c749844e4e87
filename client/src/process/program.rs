//! Checks that a program can be executed before it is needed, so that a typo in a standby's command shows at startup instead of at
//! failover.

use nix::unistd::{AccessFlags, access};
use std::ffi::OsStr;
use std::path::Path;
use tercet_core::quote;

/// The search path if PATH is not set, as in execvp(3).
const PATH: &str = "/bin:/usr/bin";

/// Whether this program can be started, as execvp(3) finds it. An error says why not.
pub fn check(program: &OsStr) -> Result<(), String> {
    let named = quote::shown(&program.to_string_lossy());
    let is_program = |path: &Path| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
    if program.as_encoded_bytes().contains(&b'/') {
        let path = Path::new(program);
        return match path.metadata() {
            Err(error) => Err(format!("cannot run {named}: {error}")),
            Ok(_) if is_program(path) => Ok(()),
            Ok(_) => Err(format!("cannot run {named}: it is not a file that this user may execute")),
        };
    }
    let folders = std::env::var_os("PATH").unwrap_or_else(|| PATH.into());
    if !program.is_empty() && std::env::split_paths(&folders).any(|folder| is_program(&folder.join(program))) {
        return Ok(());
    }
    Err(format!("cannot run {named}: it was not found in PATH"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_found_as_the_system_finds_it() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("serve");
        std::fs::write(&file, "").unwrap();
        assert_eq!(check("sh".as_ref()), Ok(()));
        assert_eq!(check("/bin/sh".as_ref()), Ok(()));
        for (program, why) in [
            ("shh-no-such-program".as_ref(), "not found in PATH"),
            ("".as_ref(), "not found in PATH"),
            ("./no-such-program".as_ref(), "No such file"),
            (folder.path().as_os_str(), "not a file that this user may execute"),
            (file.as_os_str(), "not a file that this user may execute"),
        ] {
            let error = check(program).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
