//! `tercet bench economics`: the time and memory of a what-if simulation.

use super::rounded;
use clap::Args;
use serde_json::json;
use std::time::Instant;
use tercet::picker::Chance;
use tercet::terminal::grouped;
use tercet_bench::usage::Usage;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::progress::analyse_with_progress;
use tercet_cli_kit::session::Globals;
use tercet_core::billing::economics::{Change, Item, ScenarioSpec, Totals};
use tercet_core::billing::{Day, MAX_CUSTOMERS, Money};
use tercet_economics::{Assumptions, Books, MAX_DRAWS};

const PROVIDERS: [&str; 3] = ["openai", "anthropic", "azure"];
const REGIONS: [&str; 3] = ["eu", "us", "apac"];

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet bench economics
  tercet bench economics --customers 10000 --draws 10000 -o json

No cluster is needed. The customers are synthetic and the same in every run: each uses three providers and is in one of three \
regions. The scenario changes one provider's cost and one region's latency.")]
pub struct Economics {
    /// The number of customers
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=MAX_CUSTOMERS as u64))]
    customers: u64,
    /// The number of Monte Carlo draws
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=MAX_DRAWS))]
    draws: u64,
}

pub fn run(globals: &Globals, command: &Economics) -> Result<(), Failure> {
    let (mut books, mut scenario, mut chance) = (Books::default(), ScenarioSpec::default(), Chance(7));
    books.totals = (0..command.customers).map(|number| customer(number, &mut chance)).collect();
    scenario.provider_cost.extend(Change::from_ppm(300_000).map(|change| (PROVIDERS[0].into(), change)));
    scenario.latency.extend(Change::from_ppm(200_000).map(|change| (REGIONS[0].into(), change)));
    let mut assumptions = Assumptions::new(Day::of(tercet::clock::now()));
    assumptions.sampling.draws = command.draws;

    let begun = Instant::now();
    let range = analyse_with_progress(&books, &scenario, &assumptions)?.range;
    let seconds = rounded(begun.elapsed().as_secs_f64());
    let peak_bytes = Usage::of(std::process::id()).map(|usage| usage.peak_rss_bytes);
    if globals.is_json() {
        let (customers, draws, p50) = (command.customers, command.draws, range.map(|range| range.p50_ppm));
        return output::json(
            &json!({ "customers": customers, "draws": draws, "seconds": seconds, "peakBytes": peak_bytes, "p50Ppm": p50 }),
        );
    }
    let memory = peak_bytes.map_or_else(|| "-".into(), |bytes| format!("{} MiB", bytes >> 20));
    let row = vec![grouped(command.customers), grouped(command.draws), format!("{seconds:.2} s"), memory];
    output::print(&output::table(&["customers", "draws", "time", "peak memory"], [row]))
}

fn customer(number: u64, chance: &mut Chance) -> Totals {
    let mut totals = Totals::new(format!("customer-{number}"));
    totals.region = Some(REGIONS[number as usize % REGIONS.len()].into());
    (totals.target_ms, totals.p95_ms) = (Some(400), Some(250 + chance.below(150) as u32));
    for provider in PROVIDERS {
        let revenue = 100 + chance.below(10_000) as i64;
        let mut item = Item::new(Money::whole(revenue * (30 + chance.below(50) as i64) / 100), Money::whole(revenue));
        item.provider = Some(provider.into());
        totals.items.push(item);
    }
    totals
}
