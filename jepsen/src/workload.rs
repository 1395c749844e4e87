//! The list of workloads. To add one, write a module with a `workload` function and add its name below.

use crate::history::run::Invariant;
use crate::port::Port;
use crate::world::{Actor, Workload, World};
use std::sync::Arc;
use tercet::http::Call;

macro_rules! workloads {
    ($($name:ident),* $(,)?) => {
        $(pub mod $name;)*

        /// One of each, for one run.
        pub fn all() -> Vec<Arc<dyn Workload>> {
            vec![$($name::workload()),*]
        }
    };
}

workloads!(
    events, leases, objects, values, statuses, audit, billing, placements, queues, traffic, rollouts, erasure,
    rotation, confirmers
);

/// What an operator does at a cloud that knows the tenants.
pub async fn prepare(port: &dyn Port, cloud: &str) -> Result<(), String> {
    let calls: Vec<Call> = all().iter().flat_map(|workload| workload.prepare()).collect();
    for call in calls {
        port.call(cloud, call).await?;
    }
    Ok(())
}

/// Everybody who is at work until the world is over.
pub fn actors(workloads: &[Arc<dyn Workload>], world: &Arc<World>) -> Vec<Actor> {
    workloads.iter().flat_map(|workload| workload.clone().act(world)).collect()
}

pub fn invariants() -> Vec<(&'static str, Invariant)> {
    all().iter().flat_map(|workload| workload.check()).copied().collect()
}

#[cfg(test)]
mod tests {
    /// `cargo fmt` does not find modules that a macro names.
    #[test]
    fn every_workload_is_formatted() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/workload");
        let files =
            std::fs::read_dir(folder).expect("the folder of this module").map(|file| file.expect("a file").path());
        let files = files.filter(|path| path.extension().is_some_and(|of| of == "rs"));
        let told = std::process::Command::new("rustfmt").args(["--edition", "2024", "--check"]).args(files).output();
        let told = told.expect("rustfmt is installed");
        assert!(told.status.success(), "run rustfmt on src/workload/*.rs:\n{}", String::from_utf8_lossy(&told.stdout));
    }
}
