//! The commands of `tercetd` that work on a cluster's folder: `up`, `create`, `join`, `helm`, `renew`, `rotate`, `certificates` and
//! `context`. They hold the root keys and the certificate authorities, and reach running nodes only through the API.
//!
//! This crate is internal to `tercetd`, and may change in any release.

/// Prints a line and ignores errors, so that a closed pipe (`up | head`) does not stop the cluster.
macro_rules! say {
    ($($arg:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($arg)*);
    }};
}

mod access;
mod administrator;
mod archive;
mod certificates;
mod children;
mod context;
mod copy;
pub mod create;
mod hello;
mod helm;
mod join;
mod machines;
mod newer;
mod pack;
mod pack_cluster;
mod pending;
mod prepare;
mod progress;
mod removed;
mod renew;
mod renew_command;
mod renewal_approval;
mod renewed_members;
mod reports;
mod restore;
mod revocations;
mod root_keys;
mod root_update;
mod rotate;
mod sealing;
mod signing_key;
mod up;
mod used_epochs;

use anyhow::Result;
pub use archive::{accept_input, export_node};
pub use certificates::renew_certificates;
pub use children::die_with_parent;
pub use context::context;
pub use helm::Helm;
pub use join::{approve_join, check_not_removed, join_locally, request_join};
pub use machines::create_for_machines;
pub use pack::{Pack, watching};
pub use removed::wipe_if_removed;
pub use renew::{renew, renew_from_backup};
pub use renew_command::Renew;
pub use restore::Backup;
pub use rotate::{Rotate, rotate};
use std::path::Path;
use tercet_core::quote::Command;
pub use up::{Options, up};

/// Prints a command's output, and ignores a closed pipe.
pub fn say(text: &str) {
    say!("{text}");
}

/// Stores the epochs and member lists that running nodes know and the cluster folder lacks. Fails in a copy from before a TLS rotation.
pub async fn refresh_folder(config: &Path) -> Result<()> {
    anyhow::ensure!(!reports::Reports::refresh(config).await?.has_old_authorities(), reports::OUTDATED);
    Ok(())
}

/// Returns the `tercet` command for the cluster in `dir`, with `--context` unless that is `.tercet`.
fn tercet_in(dir: &Path) -> Command {
    match dir.ends_with(".tercet") {
        true => program("tercet"),
        false => program("tercet").path_option("--context", dir.join("context.toml")),
    }
}

/// Returns a `tercetd` command for the cluster of this cluster.toml.
fn tercetd(words: &'static str, config: &Path) -> Command {
    program("tercetd").words(words).path_option("--config", config)
}

/// Returns the command that renews a cloud, for a message.
fn renewing(config: &Path, cloud: &tercet_core::ids::CloudId) -> Command {
    tercetd("renew", config).option("--cloud", cloud)
}

/// Returns the command that runs one of Tercet's programs: its name if it is on `PATH`, or else its path beside this
/// program.
fn program(name: &'static str) -> Command {
    let own = std::env::current_exe().ok();
    let Some(folder) = own.as_deref().and_then(Path::parent) else { return Command::new(name) };
    let found = std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|entry| entry == folder));
    let beside = folder.join(name);
    if found || !beside.exists() { Command::new(name) } else { Command::program(&beside) }
}
