//! `tercet tier`: the SLA tiers of services.

use crate::exit::Failure;
use crate::output::{self, percent};
use crate::session::Globals;
use clap::Subcommand;
use serde_json::json;

/// Show the SLA tiers that services can choose
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the tiers with their targets and prices
    #[command(after_help = "Examples:
  tercet tier list
  tercet tier list -o json

To declare a custom tier, apply a [[tier]] with `like = \"gold\"` and the fields that differ.")]
    List,
}

pub async fn run(globals: &Globals, Command::List: Command) -> Result<(), Failure> {
    let (_, client) = globals.asking()?;
    let tiers = client.tiers(&globals.reading()).await?;
    let constraints = client.tier_constraints(&globals.reading()).await?;
    if globals.is_json() {
        return output::json(&json!({ "tiers": tiers, "constraints": constraints }));
    }
    let mut tiers: Vec<_> = tiers.into_iter().collect();
    tiers.sort_by_key(|(_, tier)| tier.price_milli);
    let rows = tiers.into_iter().map(|(name, tier)| {
        vec![
            name,
            format!("{} ms", tier.p95_ms),
            percent(tier.uptime_ppm.into()),
            percent(tier.errors_ppm.into()),
            tier.replicas.to_string(),
            output::text(&json!(tier.level)),
            output::text(&json!(tier.evidence)),
            format!("{:?}x", f64::from(tier.price_milli) / 1000.0),
        ]
    });
    let table = output::table(&["tier", "p95", "uptime", "errors", "replicas", "level", "evidence", "price"], rows);
    let added: String = constraints.iter().map(|(tier, added)| format!("\n{tier} also requires {added}")).collect();
    output::print(&(table.trim_end().to_owned() + &added))
}
