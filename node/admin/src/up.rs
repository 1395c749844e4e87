//! `tercetd up`: creates a cluster in a data directory (`create.rs`) or opens an existing one (`prepare.rs`), runs its
//! nodes as child processes (`children.rs`), and shows a first event become FINAL and SEALED (`hello.rs`). It runs
//! until Ctrl-C. It uses only the public API and never touches a node's state, so a user could do every step manually.

use super::children::{Children, Exit};
use super::{hello, prepare};
use anyhow::Result;
use futures::future::BoxFuture;
use std::path::PathBuf;
use tercet_core::ids::CloudId;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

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
pub fn up(options: Options) -> BoxFuture<'static, Result<()>> {
    Box::pin(run(options))
}

async fn run(options: Options) -> Result<()> {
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
