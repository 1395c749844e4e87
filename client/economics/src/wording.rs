//! The question, the answer and the assumptions of an analysis, as sentences.

use crate::analysis::{Assumptions, Comparison, CustomerRow, LatencyRow};
use crate::changes::Changes;
use crate::figures::{grouped, money, percent};
use tercet_core::billing::economics::{ALL, Change, MARGIN_FLOOR_PPM, ScenarioSpec, Source, TAIL_RATIO};

const MAX_NAMED: usize = 5;

/// `openai cost`, or `provider cost` for all providers.
pub(crate) fn of(selector: &str, noun: &str) -> String {
    match (selector.eq_ignore_ascii_case(ALL), noun) {
        (true, "cost") => "provider cost".into(),
        (true, _) => noun.into(),
        (false, _) => format!("{selector} {noun}"),
    }
}

pub(crate) fn question(scenario: &ScenarioSpec) -> String {
    let part = |noun: &str, (selector, change): (&String, &Change)| {
        let verb = if change.ppm() < 0 { "falls" } else { "rises" };
        format!("{} {verb} by {}", of(selector, noun), exact(change.ppm().abs()))
    };
    let mut parts: Vec<String> = scenario.provider_cost.iter().map(|it| part("cost", it)).collect();
    parts.extend(scenario.latency.iter().map(|it| part("latency", it)));
    parts.extend(scenario.penalty_ppm.map(|ppm| format!("SLA penalties take {} of revenue", exact(ppm.into()))));
    if parts.is_empty() { "What if nothing changes?".into() } else { format!("What if {}?", list(&parts)) }
}

pub(crate) fn answer(total: &Comparison, customers: &[CustomerRow], currency: &str) -> String {
    let [before, after] = [total.baseline, total.scenario].map(|it| money(it.profit().unwrap_or_default()));
    let profit = match before == after {
        true => format!("stays at {after} {currency}"),
        false => format!("goes from {before} to {after} {currency}"),
    };
    let Some((from, to)) = total.baseline.margin_ppm().zip(total.scenario.margin_ppm()) else {
        return format!("There is no revenue, so there is no margin. The profit {profit}.");
    };
    let margin = match percent(from) == percent(to) {
        true => format!("stays at {}", percent(to)),
        false => format!("{} from {} to {}", if to < from { "falls" } else { "rises" }, percent(from), percent(to)),
    };
    let mut answer = format!("The margin {margin}, and the profit {profit}.");
    if customers.len() > 1 {
        let now = customers.iter().filter(|row| row.figures.scenario.is_below(MARGIN_FLOOR_PPM)).count();
        let before = customers.iter().filter(|row| row.figures.baseline.is_below(MARGIN_FLOOR_PPM)).count();
        let (all, verb) = (grouped(customers.len() as u128), if now == 1 { "is" } else { "are" });
        answer += &format!(" {now} of {all} customers {verb} below {} (baseline: {before}).", exact(MARGIN_FLOOR_PPM));
    }
    answer
}

pub(crate) fn assumptions(
    scenario: &ScenarioSpec,
    assumptions: &Assumptions,
    latency: &[LatencyRow],
    is_sampled: bool,
    changes: &Changes,
) -> Vec<String> {
    let mut all =
        vec!["Margin is (revenue - cost - penalty) / revenue. Volumes and selling prices stay as they were.".into()];
    if scenario.penalty_ppm.is_some() || !latency.is_empty() {
        all.push("Penalties do not add up: the worst of credit owed, stated penalty and latency credit counts.".into());
    }
    if !latency.is_empty() {
        all.push(format!(
            "A p95 above the tier's target costs 10 % of the revenue in that region, and a median above it 25 %. The p95 is \
             {TAIL_RATIO} times the median."
        ));
    }
    let mut unknown: Vec<_> =
        latency.iter().filter(|it| it.source == Source::Assumed).map(|it| it.customer.clone()).collect();
    unknown.dedup();
    if !unknown.is_empty() {
        all.push(format!(
            "No latency is measured or stated for {}, so it is taken to be at the tier's target. State it with --p95 NAME=350ms.",
            some(&unknown)
        ));
    }
    if is_sampled {
        let sampling = assumptions.sampling;
        let [cost, volume, for_latency] =
            [sampling.cost_spread_ppm, sampling.volume_spread_ppm, sampling.latency_spread_ppm]
                .map(|it| exact(it.into()));
        let mut parts = vec![format!("each provider's cost by {cost}"), format!("each customer's volume by {volume}")];
        parts.extend(latency.first().map(|_| format!("each changed latency by {for_latency}")));
        all.push(format!("The range varies {} (independent, log-normal, one standard deviation).", list(&parts)));
    }
    if !changes.prices.is_empty() {
        all.push(match assumptions.elasticity {
            0.0 => "Customers use as much at the suggested prices as they do today (--elasticity 0).".into(),
            lost => format!("Each 1 % on a suggested price loses {lost} % of its volume."),
        });
    }
    all
}

/// `2.5 %`.
pub(crate) fn exact(ppm: i64) -> String {
    format!("{} %", ppm as f64 / 1e4)
}

/// The first few names, and how many more there are.
pub(crate) fn some(names: &[String]) -> String {
    match names.len().checked_sub(MAX_NAMED) {
        Some(more @ 2..) => format!("{} and {more} more", names[..MAX_NAMED].join(", ")),
        _ => list(names),
    }
}

fn list(parts: &[String]) -> String {
    match parts {
        [most @ .., last] if !most.is_empty() => format!("{} and {last}", most.join(", ")),
        _ => parts.concat(),
    }
}
