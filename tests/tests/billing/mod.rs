//! Usage, invoices and prices with real processes. Each topic is a module; this file holds what they share.

mod costs;
mod economics;
pub mod invoices;
mod races;
mod restated;
mod totals;
mod usage_files;
mod warnings;

use std::path::PathBuf;
use tercet_tests::Cluster;

/// Two meters, prices for two models, and the customers `code` (silver) and `conv` (gold).
const BILLING: &str = include_str!("billing.toml");

/// A small cluster on which [`BILLING`] is applied.
fn billing_cluster() -> Cluster {
    let cluster = Cluster::small();
    cluster.cli().run(&["apply", "-f", &write(&cluster, "billing.toml", BILLING)]).ok();
    cluster
}

/// Writes a file of the test, and returns its path.
fn write(cluster: &Cluster, name: &str, contents: impl AsRef<[u8]>) -> String {
    let path = cluster.scratch().join(name);
    std::fs::write(&path, contents).unwrap();
    path.display().to_string()
}

/// The folder with real request traces, cloud bills and their totals, if it is beside the repository or above it.
fn shared_usage() -> Option<PathBuf> {
    tercet_needs::shared("usage")
}
