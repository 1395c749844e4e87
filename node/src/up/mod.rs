//! `tercetd up`: creates a cluster in a data directory (`create.rs`) or opens an existing one (`prepare.rs`), runs its
//! nodes as child processes (`children.rs`), and shows a first event become FINAL and SEALED (`hello.rs`). It runs
//! until Ctrl-C. It uses only the public API and never touches a node's state, so a user could do every step manually.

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
pub mod create;
mod hello;
mod join;
mod lamps;
mod machines;
pub(crate) mod pending;
mod prepare;
mod renew;
mod renew_command;
mod renewed_members;
mod reports;
mod restore;
mod root_keys;
mod root_update;
mod rotate;
mod sealing;

use anyhow::Result;
pub use archive::{accept_input, export_node};
pub use certificates::renew_certificates;
pub use children::die_with_parent;
use children::{Children, Exit};
pub use context::context;
pub use join::{accept_join, approve_join, check_not_removed, join_locally, request_join};
pub use machines::create_for_machines;
pub use renew::{renew, renew_from_backup};
pub use renew_command::Renew;
pub use restore::Backup;
pub use rotate::{Rotate, rotate};
use std::path::{Path, PathBuf};
use tercet_core::ids::CloudId;
use tercet_core::quote::word;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Prints a command's output, and ignores a closed pipe.
pub fn say(text: &str) {
    say!("{text}");
}

/// Stores the epochs and member lists that running nodes know and the cluster folder lacks. Fails in a copy from before a TLS rotation.
pub async fn refresh_folder(config: &Path) -> Result<()> {
    anyhow::ensure!(!reports::Reports::refresh(config).await?.has_old_authorities(), reports::OUTDATED);
    Ok(())
}

/// The options of `tercetd up`.
pub struct Options {
    pub config: Option<PathBuf>,
    pub data_dir: PathBuf,
    pub nodes_per_cloud: Option<usize>,
    /// The clouds to run. An empty list means all of them.
    pub clouds: Vec<CloudId>,
    pub restart: bool,
    /// The log filter of the nodes.
    pub log: Option<String>,
}

/// Runs until Ctrl-C or SIGTERM, or until every node is gone.
pub async fn up(options: Options) -> Result<()> {
    let begun = Instant::now();
    let cluster = prepare::prepare(&options)?;
    cluster.print_plan();
    let mut children = Children::start(&cluster, options.log, options.restart)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hello = Some(Box::pin(hello::show(&cluster, begun)));
    // Children are started by the main task only: the kernel ties their lives to the thread that
    // started them, and this is the thread that lives as long as the process.
    let outcome = loop {
        let showing = async {
            match hello.as_mut() {
                Some(hello) => hello.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => break Ok(()),
            _ = interrupt.recv() => break Ok(()),
            shown = showing => {
                hello = None;
                if let Err(e) = shown {
                    say!("\nCould not show the first event: {e:#}\nThe nodes keep running; their logs are in \
                         {}/nodes/<node>/log.txt", cluster.dir.display());
                }
            }
            exit = children.changed() => match exit {
                Exit::One => {}
                Exit::All => break Err(anyhow::anyhow!("every node has exited; see their last log lines above")),
            }
        }
    };
    drop(hello);
    say!("\nStopping the nodes ...");
    tokio::select! {
        () = children.stop() => {}
        _ = interrupt.recv() => children.kill(),
    }
    say!("Stopped. All data is kept; run the same command to start again.");
    outcome
}

/// Returns the `tercet` command for the cluster in `dir`, with `--context` unless that is `.tercet`.
fn tercet_in(dir: &Path) -> String {
    match dir.ends_with(".tercet") {
        true => program("tercet"),
        false => format!("{} --context {}", program("tercet"), word(dir.join("context.toml"))),
    }
}

/// Returns the command that runs one of Tercet's programs: its name if it is on `PATH`, or else its path beside this
/// program.
fn program(name: &str) -> String {
    let own = std::env::current_exe().ok();
    let Some(folder) = own.as_deref().and_then(Path::parent) else { return name.to_owned() };
    let found = std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|entry| entry == folder));
    let beside = folder.join(name);
    if found || !beside.exists() { name.to_owned() } else { word(&beside) }
}
