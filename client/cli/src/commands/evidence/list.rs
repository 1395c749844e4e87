//! `tercet evidence list`: the proofs of Byzantine behaviour that a cloud holds.

use crate::exit::Failure;
use crate::output;
use crate::session::Globals;
use clap::Args;
use serde_json::json;
use tercet::evidence::EvidenceSummary;
use tercet::exports::Proof;
use tercet::verify::is_against_predecessor;
use tercet::{Client, Context};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet evidence list
  tercet evidence list --cloud azure -o json

Evidence stays listed after its cloud has been replaced. It is then marked, and says nothing about the successor.")]
pub struct List {}

pub async fn run(globals: &Globals) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let evidence = client.evidence_list(&globals.reading()).await?;
    let replaced = against_predecessors(globals, &context, &client, &evidence).await;
    if globals.is_json() {
        let shown = evidence.iter().zip(replaced).map(|(found, replaced)| {
            json!({ "id": found.id, "cloud": found.cloud, "kind": found.kind, "replaced": replaced })
        });
        return output::json(&json!({ "evidence": Vec::from_iter(shown) }));
    }
    if evidence.is_empty() {
        tercet::tell!("no cloud is convicted");
    }
    let rows = evidence.into_iter().zip(replaced).map(|(found, replaced)| {
        vec![found.id, found.cloud + if replaced { " (replaced since)" } else { "" }, found.kind]
    });
    output::print(&output::table(&["id", "convicted cloud", "lie"], rows))
}

/// Whether each piece accuses a cloud that has been replaced since. That is verified here, and not taken from the cloud.
async fn against_predecessors(
    globals: &Globals,
    context: &Context,
    client: &Client,
    evidence: &[EvidenceSummary],
) -> Vec<bool> {
    let mut replaced = vec![false; evidence.len()];
    let Some(mut trust) = context.trust_bundle().ok().filter(|_| client.root_updates() > 0) else { return replaced };
    for (found, replaced) in evidence.iter().zip(&mut replaced) {
        match client.proof(&globals.reading(), &trust, Proof::Evidence(&found.id)).await {
            Ok(proof) => {
                trust = proof.newer_trust.unwrap_or(trust);
                *replaced = is_against_predecessor(&proof.bytes, &trust);
            }
            Err(why) => {
                globals.warn(format!("cannot tell whether evidence {} is against a replaced cloud: {why}", found.id))
            }
        }
    }
    replaced
}
