//! The Billing page: each customer's revenue and margin in a month, with tabs for what-if analysis and price proposals. Only
//! administrators get costs from the nodes, so others see revenue alone.

mod proposals;
mod what_if;

pub use proposals::{plan_approve, plan_reject};

use crate::prelude::*;
use std::time::Duration;
use tercet_api::billing::{UsageReport, UsageReports};
use tercet_core::billing::economics::{MARGIN_FLOOR_PPM, Outcome};
use tercet_core::billing::rating::Unpriced;
use tercet_core::billing::{Money, Month};
use tercet_economics::figures::{self, money};

/// Usage is counted about once a minute, and rating every customer is costly.
const EVERY: Duration = Duration::from_secs(5);
const TABS: [(&str, &str); 3] = [("margins", "Margins"), ("what-if", "What if"), ("proposals", "Proposals")];

pub async fn page(view: &View) -> Result<Page, Failure> {
    let month = view.parsed::<Month>("month")?;
    let usage = view.read(format!("usage {month:?}"), EVERY, move |cloud| read(cloud, month)).await.best()?;
    let page =
        |body| Page::new("Billing", body).lead("What each customer pays, what it costs you, and what to change.");
    if usage.reports.is_empty() && month.is_none() {
        return Ok(page(empty(
            "No customers that you may see. Declare a meter, a price and a customer in a file.",
            "tercet apply -f billing.toml",
        )));
    }
    let has_costs = usage.reports.iter().any(|report| report.cost.is_some());
    let tab = TABS.iter().map(|(key, _)| *key).find(|key| view.param("tab") == Some(key)).unwrap_or(TABS[0].0);
    let content = match tab {
        "margins" => margins(view, &usage, has_costs),
        _ if !has_costs && !usage.reports.is_empty() => {
            none("Only a cluster administrator may see costs and proposals.")
        }
        "what-if" => what_if::section(view, &usage).await?,
        _ => proposals::section(view).await?,
    };
    let here = month.into_iter().fold(Href::to("billing"), |href, month| href.with("month", month));
    let to = |month: Month, label: &str| html! { a.button href=(view.here().without("page").with("month", month)) { (label) } };
    let months = html! {
        nav.row aria-label="Month" {
            (to(usage.month.previous(), "Previous month")) strong { (usage.month.to_string()) }
            @if usage.month < Month::of(view.now()) { (to(usage.month.next(), "Next month")) }
        }
    };
    let page = page(html! {
        (totals(&usage, has_costs))
        @if has_costs { (tabs(TABS.map(|(key, label)| (label, here.clone().with("tab", key), key == tab)))) }
        (content)
    });
    // A simulation answers one question, and is too costly to repeat every second.
    Ok(if tab == "what-if" { page.actions(months).still() } else { page.actions(months) })
}

async fn read(cloud: OneCloud, month: Option<Month>) -> Reply<UsageReports> {
    Ok(cloud.all_usage_reports(month).await?.map(lowest_margin_first))
}

fn lowest_margin_first(mut all: UsageReports) -> UsageReports {
    // Costs without revenue are the worst case, although they have no margin.
    let without_revenue = |report: &UsageReport| if report.cost > Some(Money::ZERO) { i64::MIN } else { i64::MAX };
    all.reports
        .sort_by_key(|report| (report.margin_ppm.unwrap_or_else(|| without_revenue(report)), !has_unpriced(report)));
    all
}

fn has_unpriced(report: &UsageReport) -> bool {
    report.unpriced.iter().any(Unpriced::is_outstanding)
}

fn totals(usage: &UsageReports, has_costs: bool) -> Html {
    let sum =
        |of: fn(&UsageReport) -> Money| Money(usage.reports.iter().map(|it| of(it).0).fold(0, i128::saturating_add));
    let total = Outcome::new(sum(|it| it.cost.unwrap_or_default()), sum(|it| it.revenue), sum(|it| it.credits));
    let thin = usage.reports.iter().filter(|it| it.margin_ppm.is_some_and(|ppm| ppm < MARGIN_FLOOR_PPM)).count() as u64;
    let mut all = vec![stat("Revenue", money(total.revenue), format!("{} in {}", usage.currency, usage.month))];
    if has_costs {
        all.push(stat("Provider cost", money(total.cost), &usage.currency));
        all.push(stat("Margin", figures::margin(&total), format!("{} below 35 %", plural(thin, "customer"))));
    }
    all.push(stat("SLA credits", money(total.penalty), &usage.currency));
    stats(all)
}

fn margins(view: &View, usage: &UsageReports, has_costs: bool) -> Html {
    let reports = Vec::from_iter(usage.reports.iter().filter(|report| view.matches(&report.customer)));
    let (shown, pager) = view.paged(&reports);
    let mut header = vec!["Customer", "Tier", ">Usage events", ">Revenue", ">Credits"];
    header.extend(if has_costs { &[">Cost", "Margin"][..] } else { &[] });
    let rows = html! {
        @for report in shown {
            tr {
                td {
                    (name(&report.customer))
                    @if has_unpriced(report) { " " (badge(Tone::Warn, "unpriced usage")) }
                    @if report.lines.iter().any(|line| line.is_cost_missing) { " " (badge(Tone::Warn, "cost missing")) }
                }
                td { (text(report.tier.as_deref().unwrap_or("not declared"))) }
                td.num { (number(report.events)) }
                td.num { (money(report.revenue)) }
                td.num { (money(report.credits)) }
                @if has_costs {
                    td.num { (money(report.cost.unwrap_or_default())) }
                    td { (margin_meter(report.margin_ppm)) }
                }
            }
        }
    };
    html! {
        @if !usage.malformed.is_empty() {
            (notice(Tone::Warn, html! { "Some usage events are malformed and not counted. " code { "tercet usage status" } " lists them." }))
        }
        (card_with(if has_costs { "Customers, lowest margin first" } else { "Customers" }, view.filter("Filter by customer"), html! {
            (table("Customers", &header, rows))
            (pager)
        }))
    }
}

fn margin_tone(ppm: i64) -> Tone {
    match ppm {
        ..0 => Tone::Bad,
        0..MARGIN_FLOOR_PPM => Tone::Warn,
        _ => Tone::Ok,
    }
}

fn margin_meter(ppm: Option<i64>) -> Html {
    match ppm {
        Some(ppm) => meter((ppm.unsigned_abs() as f64 / 1e6).min(1.0), margin_tone(ppm), figures::percent(ppm)),
        None => html! { span.muted { "no revenue" } },
    }
}
