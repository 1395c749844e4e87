//! `tercet drill hub`.

use super::PartArgs;
use crate::exit::Failure;
use crate::session::Globals;
use clap::Args;
use std::net::SocketAddr;
use tercet_drill::failover::{HUBS, PROVIDER_ADDRESSES};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet drill hub
  tercet drill hub --listen 127.0.0.1:8101 --provider 127.0.0.1:9001

Its port is 8100. It has no key and no policy, and always answers an empty 204.")]
pub struct Hub {
    /// A provider; once for each
    #[arg(long = "provider", value_name = "IP:PORT", default_values_t = PROVIDER_ADDRESSES)]
    providers: Vec<SocketAddr>,
    #[command(flatten)]
    part: PartArgs,
}

pub async fn run(globals: &Globals, command: Hub) -> Result<(), Failure> {
    tercet_drill::relay::hub(command.part.listen(globals, HUBS[0]).await?, command.providers).await;
    Ok(())
}
