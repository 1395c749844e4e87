//! `tercet device run`.

use clap::Args;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet::agent::{AgentKey, Containers, Placed};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_apply::declared::kinds::AGENT;
use tercet_cli_kit::exit::{Failure, NO_QUORUM, NOT_LEADER, REFUSED, TIMED_OUT};
use tercet_cli_kit::session::{Globals, parse_duration};
use tercet_cli_kit::signals::stopping;
use tercet_core::declared::ObjectId;
use tercet_core::ids::HolderId;
use tercet_core::services::DeviceId;
use tercet_core::services::kind::DEVICE;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet device run nyc-1
  tercet device run nyc-1 --engine /run/podman/podman.sock --state /var/lib/tercet-device

Run this on the device for as long as it is in service. It needs the folder that `tercet device enrol` creates, or the \
agent's key in agents/ next to an administrator's context. Containers keep running when the command exits. After the agent's \
`stale` time without a report, the device counts as dead and its services are placed elsewhere.")]
pub struct Run {
    /// The device's name
    #[arg(value_name = "DEVICE")]
    device: DeviceId,
    /// The container engine's socket
    #[arg(long, value_name = "SOCKET", default_value = "/var/run/docker.sock")]
    engine: PathBuf,
    /// The folder for the containers' grant and secret files, and for the lock that excludes a second process [default: devices/DEVICE next to the context]
    #[arg(long, value_name = "FOLDER")]
    state: Option<PathBuf>,
    /// How often to report when nothing changes, such as 5s
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    report_every: Duration,
    /// Load missing images from the archives (`docker save`) in this folder, instead of pulling them
    #[arg(long, value_name = "FOLDER")]
    images: Option<PathBuf>,
    /// Share the container engine with other devices, for example to try everything on one machine
    #[arg(long)]
    shared_engine: bool,
}

pub async fn run(globals: &Globals, command: Run) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let Run { device, engine, state, report_every, images, shared_engine } = command;
    let state_dir = state.unwrap_or_else(|| cluster.context.folder().join("devices").join(device.as_str()));
    let state_dir = std::path::absolute(&state_dir).map_err(|error| Failure::usage(error.to_string()))?;
    let agent = agent_of(&cluster, &device, &state_dir).await?;
    let id = ObjectId::new(AGENT, &agent);
    let (tenant, name) = id.in_tenant().map_err(Failure::usage)?;
    let name = HolderId::new(name)?;
    let path = AgentKey::find(&cluster.context, &tenant, &name);
    if !path.exists() {
        let why = format!(
            "the key of agent {agent} is not at {}; copy it from the machine where the agent was declared",
            path.display()
        );
        return Err(Failure::usage(why));
    }
    let key = AgentKey::read(&path)?;
    let stopping = stopping("containers keep running");
    tercet::tell!("device {device} is running, and starts the services placed on it");
    let placed = Placed { device, tenant, key, engine, state_dir, report_every };
    Ok(placed
        .run_with_key_file(
            Some(path),
            Containers { images, shares_engine: shared_engine },
            cluster.client.clone(),
            cluster.context.trust_bundle()?,
            stopping,
        )
        .await?)
}

/// The device's agent, as `TENANT/NAME`. It is remembered, so that a device can restart while the clouds are unreachable.
async fn agent_of(cluster: &Cluster<'_>, device: &DeviceId, state_dir: &Path) -> Result<String, Failure> {
    let remembered = state_dir.join(".agent");
    let known = match cluster.known(&ObjectId::new(DEVICE, device.as_str())).await {
        Err(failure) if [NO_QUORUM, NOT_LEADER, TIMED_OUT].contains(&failure.code) => {
            return std::fs::read_to_string(remembered).map_err(|_| failure);
        }
        known => known?,
    };
    let Some(agent) = known.spec.as_ref().and_then(|spec| spec["agent"].as_str()) else {
        let why =
            format!("device {device} has no agent; declare an agent and set the device's `agent = \"TENANT/NAME\"`");
        return Err(Failure::new(REFUSED, why));
    };
    // The agent itself reports a folder that cannot be written.
    let _ = std::fs::create_dir_all(state_dir).and_then(|()| std::fs::write(remembered, agent));
    Ok(agent.to_owned())
}
