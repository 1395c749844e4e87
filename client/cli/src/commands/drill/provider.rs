//! `tercet drill provider`.

use super::{DEFAULT_SEED, PartArgs, up_to_providers};
use crate::exit::Failure;
use crate::session::Globals;
use clap::Args;
use std::net::SocketAddr;
use tercet_drill::failover::{AUDITOR, PROVIDER_ADDRESSES};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet drill provider 1
  tercet drill provider 3 --seed 7 --flip-from 100

Its port is 9000 plus its number. Whoever knows the seed has its keys: they are for drills alone.")]
pub struct Provider {
    /// Which provider, 1 to 3
    #[arg(value_name = "NUMBER", value_parser = up_to_providers())]
    number: usize,
    /// What its keys are made from
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SEED)]
    seed: u64,
    /// Lie where the verification context is request-N, or has a higher number
    #[arg(long, value_name = "N")]
    flip_from: Option<u64>,
    /// Who gets its signals
    #[arg(long, value_name = "IP:PORT", default_value_t = AUDITOR)]
    auditor: SocketAddr,
    #[command(flatten)]
    part: PartArgs,
}

pub async fn run(globals: &Globals, command: &Provider) -> Result<(), Failure> {
    let provider = tercet_drill::provider::Provider::new(command.seed, command.number, command.flip_from);
    let listener = command.part.listen(globals, PROVIDER_ADDRESSES[command.number - 1]).await?;
    if !command.part.in_drill {
        tercet::tell!("public key {}", provider.public_key());
    }
    provider.serve(listener, command.auditor).await;
    Ok(())
}
