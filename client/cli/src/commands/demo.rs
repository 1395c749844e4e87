//! `tercet demo`. The crate `tercet-demo` runs the cluster and its traffic.

use super::role::stopped;
use crate::exit::{Failure, OTHER};
use crate::output;
use crate::session::Globals;
use clap::Args;
use serde_json::json;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tercet_core::quote::word;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet demo
  tercet demo --no-open --data-dir /tmp/shop

Starts three clouds on this machine, fills them with a sample shop, sends live traffic, and opens the dashboard. There you can kill a \
cloud and start it again. The demo needs no Docker, and does not use or change any other cluster. Ctrl-C stops it.")]
pub struct Demo {
    /// Print the dashboard's link without opening a browser
    #[arg(long)]
    no_open: bool,
    /// Keep the cluster's files in this folder, which must be new or an earlier demo's [default: a temporary folder]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet demo-replica 127.0.0.11:8080 1

Internal. The demo starts it in place of a container.")]
pub struct Replica {
    /// The address to listen on
    #[arg(value_name = "IP:PORT")]
    address: SocketAddr,
    /// The image's tag
    #[arg(value_name = "TAG")]
    tag: String,
}

pub async fn run(globals: &Globals, command: &Demo) -> Result<(), Failure> {
    if globals.context.is_some() {
        return Err(Failure::usage("the demo creates its own cluster, so it takes no --context"));
    }
    let program = std::env::current_exe().map_err(|error| failed(format!("cannot find this program: {error}")))?;
    let demo = Arc::new(tercet_demo::Demo::new(&program, command.data_dir.as_deref()).map_err(Failure::usage)?);
    let ended = tokio::select! {
        // First, so that the signals are handled before a process starts.
        biased;
        () = stopped() => Ok(()),
        ended = show(globals, command, &demo) => ended,
    };
    demo.stop().await;
    if ended.is_ok() {
        tercet::tell!("the demo has stopped");
    }
    ended
}

pub async fn replica(command: Replica) -> Result<(), Failure> {
    let served = tercet_demo::replica::serve(command.address, command.tag).await;
    served.map_err(|error| Failure::new(OTHER, format!("cannot serve on {}: {error}", command.address)))
}

/// Ends only with an error.
async fn show(globals: &Globals, _command: &Demo, demo: &Arc<tercet_demo::Demo>) -> Result<(), Failure> {
    let context = demo.fill(|step| tercet::tell!("{step}")).await.map_err(failed)?;
    if globals.is_json() {
        output::print(&json!({ "context": context.path, "processes": demo.process_ids() }).to_string())?;
    } else {
        tercet::tell!(
            "the sample shop runs until Ctrl-C; to use it from another terminal:\nexport TERCET_CONTEXT={}",
            word(&context.path)
        );
    }
    std::future::pending().await
}

fn failed(why: String) -> Failure {
    Failure::new(OTHER, format!("the demo could not start: {why}"))
}
