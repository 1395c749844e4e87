//! `tercet pricing proposals`.

use super::traffic;
use clap::Args;
use tercet::terminal::grouped;
use tercet_api::pricing::{PricingAssessment, PricingOutcome, PricingProposal, PricingProposals, PricingUsage};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::Money;
use tercet_core::billing::pricing::{ONE, decimal};
use tercet_core::quote::escape;

/// With more customers than this, those without a proposal are only counted.
const MAX_QUIET: usize = 20;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet pricing proposals
  tercet pricing proposals code -o json

The optimizer reads each customer's last 30 days of usage in the latest snapshot, however old they are, and rates them under the terms
that apply next. After an import, run `tercet audit snapshot` first. A customer's proposals are alternatives.")]
pub struct Proposals {
    /// Only this customer
    #[arg(value_name = "CUSTOMER")]
    customer: Option<String>,
}

pub async fn run(globals: &Globals, Proposals { customer }: &Proposals) -> Result<(), Failure> {
    let ((_, client), route) = (globals.asking()?, globals.reading());
    let all = traffic::assessed(&client, &route, customer.as_deref()).await?;
    let shifts = if customer.is_none() { traffic::proposals(&client, &route, &all).await? } else { Vec::new() };
    if !globals.is_json() {
        return output::print(&text(&all, &shifts));
    }
    let mut value = serde_json::json!(all);
    value["traffic"] = serde_json::json!(shifts);
    output::json(&value)
}

fn text(all: &PricingProposals, shifts: &[traffic::Proposal]) -> String {
    if let Some(why) = &all.unavailable {
        return format!("no proposals: {}", escape(why));
    }
    if all.customers.is_empty() {
        return "no proposals: no customer is declared; see `tercet explain customer`".into();
    }
    let (snapshot, switch) = (all.snapshot.unwrap_or_default(), if all.auto_pricing { "on" } else { "off" });
    let mut out = format!("snapshot {snapshot}, amounts in {}, automatic pricing is {switch}\n", escape(&all.currency));
    let quiet = all.customers.iter().filter(|it| it.proposals.is_empty()).count();
    out.extend(all.customers.iter().filter(|it| quiet <= MAX_QUIET || !it.proposals.is_empty()).map(customer));
    if quiet > MAX_QUIET {
        out += &format!("\n{} customers have no proposal; name one to see why\n", grouped(quiet as u64));
    }
    for traffic::Proposal { id, scenario, change, .. } in shifts {
        out += &format!("\nscenario {}\n  {}  {}\n", escape(scenario), paint(Colour::Yellow, id), escape(change));
    }
    if quiet < all.customers.len() || !shifts.is_empty() {
        out += "\nAnswer with `tercet pricing approve ID` or `tercet pricing reject ID`.";
    }
    out
}

fn customer(assessment: &PricingAssessment) -> String {
    let PricingAssessment { customer, tier, market, factor_ppm, usage, proposals, automatic, notes } = assessment;
    let factor = (*factor_ppm != ONE).then(|| format!("factor {}", decimal((*factor_ppm).into(), 6)));
    let terms: Vec<String> = [Some(tier.clone()), market.clone(), factor].into_iter().flatten().collect();
    let mut out = format!("\n{} ({})", escape(customer), escape(&terms.join(", ")));
    out += &usage.as_ref().map_or_else(|| "\n".into(), figures);
    out.extend(proposals.iter().map(proposal));
    out.extend(automatic.iter().map(|step| format!("  the clouds are about to apply: {}\n", escape(step))));
    out.extend(notes.iter().map(|note| format!("  {}\n", paint(Colour::Dim, note))));
    out
}

fn figures(PricingUsage { from, to, jobs, outcome, .. }: &PricingUsage) -> String {
    let (revenue, cost) = (amount(outcome.revenue), amount(outcome.cost));
    let jobs = if *jobs == 1 { "1 job".into() } else { format!("{} jobs", grouped(*jobs)) };
    let days = if from == to { format!("on {to}") } else { format!("from {from} to {to}") };
    let credits =
        if outcome.penalty.is_zero() { String::new() } else { format!(", credits {}", amount(outcome.penalty)) };
    format!(": {jobs} {days}, revenue {revenue}, cost {cost}{credits}, margin {}\n", escape(margin(outcome)))
}

fn proposal(PricingProposal { id, change, reason, assuming, before, after, .. }: &PricingProposal) -> String {
    let profit =
        |it: &PricingOutcome| amount(Money(it.revenue.0.saturating_sub(it.cost.0).saturating_sub(it.penalty.0)));
    let (margins, profits) = ([before, after].map(margin).join(" -> "), [before, after].map(profit).join(" -> "));
    let effect = format!("margin {margins}, profit {profits}, if {assuming}");
    let (id, change, reason) = (paint(Colour::Yellow, id), escape(change), escape(reason));
    format!("  {id}  {change}\n      reason  {reason}\n      effect  {}\n", escape(&effect))
}

fn margin(outcome: &PricingOutcome) -> &str {
    outcome.margin.as_deref().unwrap_or("none")
}

fn amount(money: Money) -> String {
    money.round(2).unwrap_or(money).fixed(2)
}
