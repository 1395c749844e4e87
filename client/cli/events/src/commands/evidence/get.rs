//! `tercet evidence get`: fetches the offline proof that a cloud signed conflicting statements.

use clap::Args;
use std::path::PathBuf;
use tercet::exports::Proof;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::proofs::{fetch_proof, write_proof};
use tercet_cli_kit::session::Globals;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet evidence get 5ad1... --out lie.evidence
  tercet evidence get 5ad1... --text                # to paste into an e-mail
  tercet verify lie.evidence --trust trust.json --expect evidence")]
pub struct Get {
    /// The evidence's id, from `tercet evidence list`
    #[arg(value_name = "ID")]
    id: String,
    /// Write to this file [default: stdout]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write a text form that survives e-mail and chat, instead of the binary form
    #[arg(long)]
    text: bool,
}

pub async fn run(globals: &Globals, command: Get) -> Result<(), Failure> {
    if !command.text {
        output::check_binary("evidence without --text", command.out.as_deref())?;
    }
    let (context, client) = globals.asking()?;
    let bytes = fetch_proof(globals, &context, &client, &globals.reading(), Proof::Evidence(&command.id)).await?;
    write_proof(&bytes, command.text, command.out.as_deref())
}
