//! `tercetd up`: creates a cluster in a data directory (`create.rs`) or opens an existing one (`prepare.rs`), runs its
//! nodes as child processes (`children.rs`), and shows a first event become FINAL and SEALED (`hello.rs`). It runs
//! until Ctrl-C. It uses only the public API and never touches a node's state, so a user could do every step manually.

use super::children::{Children, Exit};
use super::{hello, prepare};
use anyhow::{Result, bail};
use futures::future::BoxFuture;
use std::path::PathBuf;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// How often the cluster's folder is checked. That is less than another `up` takes to create a cluster and start its nodes.
const FOLDER_CHECK: Duration = Duration::from_millis(50);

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

/// Runs until Ctrl-C or SIGTERM, or until every node or the cluster's folder is gone.
pub fn up(options: Options) -> BoxFuture<'static, Result<()>> {
    Box::pin(run(options))
}

async fn run(options: Options) -> Result<()> {
    let begun = Instant::now();
    // From here on a signal waits for the loop below. Otherwise it could leave half a cluster, which the next run refuses.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let cluster = prepare::prepare(&options)?;
    cluster.print_plan();
    let mut children = Children::start(&cluster, options.log, options.restart)?;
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
            () = until_gone(&cluster) => break Ok(()),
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

    // The nodes reach their files by path, so even an orderly stop could write into a new cluster at that path.
    if cluster.is_gone() {
        children.kill();
        bail!("{} was moved or deleted, so its nodes were killed", cluster.dir.display());
    }

    say!("\nStopping the nodes ...");
    tokio::select! {
        () = children.stop() => {}
        _ = interrupt.recv() => children.kill(),
    }
    say!("Stopped. All data is kept; run the same command to start again.");
    outcome
}

async fn until_gone(cluster: &prepare::Cluster) {
    while !cluster.is_gone() {
        tokio::time::sleep(FOLDER_CHECK).await;
    }
}
