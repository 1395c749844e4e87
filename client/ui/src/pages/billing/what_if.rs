//! The what-if form. It runs the simulation of `tercet economics simulate`, and changes nothing.

use super::{margin_meter, margin_tone};
use crate::prelude::*;
use std::collections::BTreeSet;
use std::time::Duration;
use tercet::error::OperationError;
use tercet::what_if::{self, Objects};
use tercet_api::billing::UsageReports;
use tercet_core::billing::Month;
use tercet_core::billing::economics::{ALL, Change, ScenarioSpec};
use tercet_core::quote::inert;
use tercet_economics::figures::{self, chance, money, points};
use tercet_economics::{Analysis, Assumptions, Books, analyse};

const EVERY: Duration = Duration::from_secs(30);
/// Draws times customers, which bounds the time of one simulation.
const MAX_SAMPLES: u64 = 200_000;
const MAX_DRAWS: u64 = 2_000;
/// With fewer draws the range would mislead, so it is left out.
const MIN_DRAWS: u64 = 200;
const MAX_LISTED: usize = 15;

pub async fn section(view: &View, usage: &UsageReports) -> Result<Html, Failure> {
    let lines = usage.reports.iter().flat_map(|report| &report.lines);
    let providers = BTreeSet::from_iter(lines.filter_map(|line| line.provider.as_deref()));
    let regions = BTreeSet::from_iter(usage.reports.iter().filter_map(|report| report.region.as_deref()));
    let given = |param: &str| view.param(param).unwrap_or_default();
    let form = card(
        "Scenario",
        html! {
            form.form.scenario action="billing" {
                input type="hidden" name="tab" value="what-if";
                input type="hidden" name="month" value=(usage.month.to_string());
                (select("Provider", "provider", [ALL].into_iter().chain(providers), given("provider")))
                (field("Cost change in %", "cost", given("cost")))
                (select("Region", "region", [ALL].into_iter().chain(regions), given("region")))
                (field("Latency change in %", "latency", given("latency")))
                (field("SLA penalty in %", "penalty", given("penalty")))
                button.button.primary { "Simulate" }
            }
        },
    );
    let result = match scenario(view) {
        Ok(scenario) => simulate(view, usage.month, scenario).await?,
        Err(why) => Err(why),
    };
    Ok(html! { (form) (result.map_or_else(|why| notice(Tone::Warn, text(&why)), |analysis| outcome(&analysis))) })
}

fn scenario(view: &View) -> Result<ScenarioSpec, String> {
    // The labels say that these are percentages, so the sign is optional.
    let change = |param: &str| {
        view.param(param).map(|it| format!("{}%", it.trim_end_matches('%')).parse::<Change>()).transpose()
    };
    let selector = |param: &str| view.param(param).unwrap_or(ALL).to_lowercase();
    let share = |change: Change| {
        u32::try_from(change.ppm()).ok().filter(|ppm| *ppm <= 1_000_000).ok_or("a penalty is between 0 % and 100 %")
    };
    let mut scenario = ScenarioSpec::default();
    scenario.provider_cost.extend(change("cost")?.map(|change| (selector("provider"), change)));
    scenario.latency.extend(change("latency")?.map(|change| (selector("region"), change)));
    scenario.penalty_ppm = change("penalty")?.map(share).transpose()?;
    Ok(scenario)
}

/// The inner error is a mistake in the scenario.
async fn simulate(view: &View, month: Month, scenario: ScenarioSpec) -> Result<Result<Analysis, String>, Failure> {
    let (key, measured) = (format!("books {month} {}", scenario.latency.is_empty()), scenario.clone());
    let books = view.read(key, EVERY, move |cloud| read(cloud, month, measured.clone())).await.best()?;
    let mut assumptions = Assumptions::new(Month::of(view.now()).next().first_day());
    let draws = MAX_DRAWS.min(MAX_SAMPLES / books.totals.len().max(1) as u64);
    assumptions.sampling.draws = if draws < MIN_DRAWS { 0 } else { draws };
    let analysis = tokio::task::spawn_blocking(move || analyse(&books, &scenario, &assumptions, &mut |_| {})).await;
    Ok(analysis.unwrap_or_else(|error| Err(format!("the simulation failed: {error}"))))
}

async fn read(cloud: OneCloud, month: Month, scenario: ScenarioSpec) -> Reply<Books> {
    let (client, route) = (cloud.client(), cloud.route());
    let books = async {
        what_if::of_cluster(client, route, &Objects::of_cluster(client, route).await?, Some(month), &scenario).await
    };
    let books = books.await.map_err(|error| match error {
        OperationError::Call(error) => error,
        other => tercet::Error::Protocol { node: cloud.first().to_string(), why: inert(&other.to_string()) },
    })?;
    // The route names one cloud, so all figures are its own.
    Ok(Unverified::new(cloud.first(), books))
}

fn outcome(analysis: &Analysis) -> Html {
    let steps = analysis.steps.iter().filter_map(|step| {
        let ppm = step.outcome.margin_ppm()?;
        Some((step.name.clone(), ppm.max(0) as f64, figures::percent(ppm), margin_tone(ppm)))
    });
    let drivers = analysis.drivers.iter().map(|it| {
        (
            it.input.clone(),
            it.largest_ppm() as f64,
            format!("{} / {}", points(it.lower_ppm), points(it.higher_ppm)),
            Tone::Info,
        )
    });
    let prices = analysis.changes.prices.iter().map(ToString::to_string);
    let tone = analysis.total.scenario.margin_ppm().map_or(Tone::Info, margin_tone);
    html! {
        (notice(tone, html! { strong { (text(&analysis.question)) } " " (text(&analysis.answer)) }))
        .grid {
            (card("Margin, step by step", html! {
                (bars(steps))
                @if let Some(range) = &analysis.range {
                    p.muted.small {
                        "In 90 % of " (number(range.sampling.draws)) " draws the margin is between " (figures::percent(range.p5_ppm)) " and "
                        (figures::percent(range.p95_ppm)) ". The chance of a margin below 35 % is " (chance(range.below_floor_ppm)) "."
                    }
                }
            }))
            (card("What moves the margin most", html! {
                (bars(drivers))
                p.muted.small { "Percentage points of margin if the input falls or rises by 10 %." }
            }))
        }
        (card("Customers with the lowest margins", table("Margins", &["Customer", ">Revenue", ">Cost", ">Penalty", "Margin now", "In this scenario"], html! {
            @for row in analysis.customers.iter().take(MAX_LISTED) {
                @let after = row.figures.scenario;
                tr {
                    td { (name(&row.customer)) }
                    td.num { (money(after.revenue)) } td.num { (money(after.cost)) } td.num { (money(after.penalty)) }
                    td { (margin_meter(row.figures.baseline.margin_ppm())) }
                    td { (margin_meter(after.margin_ppm())) }
                }
            }
        })))
        .grid {
            (card("What to change ahead of time", sentences(&Vec::from_iter(prices.chain(analysis.changes.sentences())))))
            (card("Assumptions", sentences(&analysis.assumptions)))
            @if !analysis.not_included.is_empty() { (card("Not included", sentences(&analysis.not_included))) }
        }
    }
}

fn sentences(all: &[String]) -> Html {
    html! {
        ul.sentences {
            @for sentence in all.iter().take(MAX_LISTED) { li { (text(sentence)) } }
            @if all.len() > MAX_LISTED { li.muted { "and " (all.len() - MAX_LISTED) " more" } }
        }
    }
}
