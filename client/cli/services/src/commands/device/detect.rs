//! `tercet device detect`: declares a device's capacity from the machine that it runs on.

use clap::Args;
use serde_json::json;
use tercet_cli_apply::declared::{ChangeArgs, Cluster};
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::session::Globals;
use tercet_core::services::kind::DEVICE;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet device detect nyc-1
  tercet device detect nyc-1 --system 25 --plan

Run this on the device itself. It sets the device's `memory` and `cpu`, which limit what its services may reserve.")]
pub struct Detect {
    /// The device's name
    #[arg(value_name = "DEVICE")]
    device: String,
    /// The share of memory to keep for the operating system, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=90))]
    system: u64,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Detect) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let id = cluster.id(DEVICE, Some(&command.device))?;
    cluster.known(&id).await?;
    let memory = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| usable_memory(&text, command.system));
    let Some((memory, cores)) = memory.zip(std::thread::available_parallelism().ok()) else {
        return Err(Failure::new(OTHER, "cannot detect this machine's size; set `memory` and `cpu` in its [[device]]"));
    };
    cluster.put(&command.change, [(id, json!({ "memoryBytes": memory, "cpuMilli": cores.get() * 1000 }))]).await
}

/// Returns the memory available to services, in bytes, rounded down to whole MiB.
fn usable_memory(meminfo: &str, system_percent: u64) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some((kib * (100 - system_percent) / 100 / 1024) << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_the_memory_is_kept_for_the_system() {
        let meminfo = "MemTotal:        8388608 kB\nMemFree:          123456 kB\n";
        assert_eq!([0, 10].map(|percent| usable_memory(meminfo, percent)), [Some(8192 << 20), Some(7372 << 20)]);
        assert_eq!(usable_memory("MemFree: 1 kB", 10), None);
    }
}
