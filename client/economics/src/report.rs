//! An analysis as one HTML page without scripts or outside resources. Every name and sentence goes through [`text`].

use crate::analysis::{Analysis, Comparison, CustomerRow};
use crate::charts;
use crate::figures::{chance, grouped, margin, money, percent};
use crate::monte_carlo::Range;
use maud::{DOCTYPE, Html, ToHtml, html};
use tercet_core::billing::Money;
use tercet_core::billing::economics::{MARGIN_FLOOR_PPM, Outcome};
use tercet_core::quote::{escape, escape_lines};

const STYLE: &str = include_str!("report.css");
const MAX_CHARTED: usize = 15;

pub fn html(analysis: &Analysis) -> String {
    let question = text(&analysis.question);
    let month = analysis.month.map(|month| format!(" · usage of {month}")).unwrap_or_default();
    String::from(html! {
        (DOCTYPE)
        html lang="en" {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
            title { (question) }
            style { (Html::from_already_escaped_const(STYLE)) }
            main {
                header {
                    p.eyebrow { "Tercet what-if report" (month) " · amounts in " (text(&analysis.currency)) }
                    h1 { (question) }
                    p.answer { (text(&analysis.answer)) }
                }
                (cards(&analysis.total))
                @if !analysis.not_included.is_empty() {
                    section.warning { h2 { "Not included in these figures" } (list(&analysis.not_included)) }
                }
                @if analysis.total.scenario.margin_ppm().is_some() { (steps(analysis)) }
                @if analysis.customers.len() > 1 { (customers(analysis)) }
                @if !analysis.latency.is_empty() { (latency(analysis)) }
                @if !analysis.drivers.is_empty() { (drivers(analysis)) }
                @if let Some(it) = &analysis.range { (range(it)) }
                (changes(analysis))
                (section("Assumptions", "", list(&analysis.assumptions)))
            }
        }
    })
}

fn cards(total: &Comparison) -> Html {
    let of = |name, figure: &dyn Fn(&Outcome) -> String, class| {
        let (before, after) = (figure(&total.baseline), figure(&total.scenario));
        card(name, &after, &if before == after { "unchanged".into() } else { format!("baseline {before}") }, class)
    };
    html! { div.cards {
        (of("Margin", &margin, if total.scenario.is_below(MARGIN_FLOOR_PPM) { "bad" } else { "good" }))
        (of("Revenue", &|it| money(it.revenue), ""))
        (of("Cost", &|it| money(it.cost), ""))
        (of("Penalty", &|it| money(it.penalty), ""))
    } }
}

fn steps(analysis: &Analysis) -> Html {
    let mut keys = vec![("profit", "profit"), ("penalty", "penalty"), ("cost", "cost")];
    keys.extend(analysis.steps.iter().any(|step| step.outcome.is_below(0)).then_some(("loss", "loss")));
    section("Where the revenue goes", legend(&keys), charts::steps(&analysis.steps))
}

fn customers(analysis: &Analysis) -> Html {
    let rows = &analysis.customers;
    let row = |name: &str, figures: &Comparison, below: Option<i64>| {
        let amount = |of: fn(&Outcome) -> Money| change(&money(of(&figures.baseline)), &money(of(&figures.scenario)));
        let margins = change(&margin(&figures.baseline), &margin(&figures.scenario));
        html! {
            td { (text(name)) }
            td { (amount(|it| it.revenue)) } td { (amount(|it| it.cost)) } td { (amount(|it| it.penalty)) }
            td { span.bad[figures.scenario.is_below(MARGIN_FLOOR_PPM)] { (margins) } }
            td { (below.map_or_else(|| "-".into(), |ppm| text(&chance(ppm)))) }
        }
    };
    let total = row("Total", &analysis.total, analysis.range.as_ref().map(|range| range.below_floor_ppm));
    let each = rows.iter().map(|it: &CustomerRow| row(&it.customer, &it.figures, it.below_floor_ppm));
    let header = ["Customer", "Revenue", "Cost", "Penalty", "Margin", "Chance below 35 %"];
    let table = table("totals", &header, each.chain([total]));
    let (title, table) = match rows.len() > MAX_CHARTED {
        true => (format!("The {MAX_CHARTED} lowest margins"), folded(&format!("All {} customers", rows.len()), table)),
        false => ("Margin by customer".into(), table),
    };
    let keys = legend(&[("before", "baseline"), ("profit", "scenario"), ("loss", "scenario, below the floor")]);
    section(&title, keys, html! { (charts::customers(&rows[..rows.len().min(MAX_CHARTED)])) (table) })
}

fn latency(analysis: &Analysis) -> Html {
    let rows = analysis.latency.iter().map(|it| {
        html! {
            td { (text(&it.customer)) } td { (it.source.as_str()) }
            td { (change(&it.before_ms.to_string(), &it.after_ms.to_string())) " ms" } td { (it.target_ms) " ms" }
            td { @if it.credit_ppm == 0 { "none" } @else { span.bad { (it.credit_ppm / 10_000) " % of revenue" } } }
        }
    });
    let table = table("", &["Customer", "Source", "p95 latency", "Tier's target", "Credit"], rows);
    let breaches = analysis.latency.iter().filter(|it| it.credit_ppm > 0).count();
    let summary = format!("{breaches} of {} miss their target", analysis.latency.len());
    let body = if analysis.latency.len() > MAX_CHARTED { folded(&summary, table) } else { table };
    section("From latency to penalties", "", body)
}

fn drivers(analysis: &Analysis) -> Html {
    let keys = legend(&[("lower", "10 % lower"), ("higher", "10 % higher")]);
    section("What moves the margin most", keys, charts::drivers(&analysis.drivers))
}

fn range(range: &Range) -> Html {
    let class = if range.below_floor_ppm > 50_000 { "bad" } else { "" };
    let cards = html! { div.cards {
        (card("P5", &percent(range.p5_ppm), "1 in 20 is worse", ""))
        (card("P50", &percent(range.p50_ppm), "the median", ""))
        (card("P95", &percent(range.p95_ppm), "1 in 20 is better", ""))
        (card("Chance below 35 %", &chance(range.below_floor_ppm), "of all draws", class))
    } };
    let draws = format!("{} draws, seed {}", grouped(range.sampling.draws.into()), range.sampling.seed);
    section("The range of the margin", draws, html! { (charts::range(range)) (cards) })
}

fn changes(analysis: &Analysis) -> Html {
    let changes = &analysis.changes;
    let rows = changes.prices.iter().map(|it| {
        html! {
            td { (text(&it.price)) } td { (change(&it.before.fixed(2), &it.after.fixed(2))) }
            td { "+" (percent(it.change_ppm)) } td { (it.from.to_string()) }
        }
    });
    let body = html! {
        @if !changes.prices.is_empty() { (table("", &["Price", "Amount", "Change", "From"], rows)) }
        (list(&changes.sentences()))
        @if let Some(file) = &changes.file { (folded("The file for tercet apply", html! { pre { (escape_lines(file)) } })) }
    };
    section("What to change ahead of time", "", body)
}

fn section(title: &str, aside: impl ToHtml, body: impl ToHtml) -> Html {
    html! { section { div.head { h2 { (title) } p { (aside) } } (body) } }
}

fn card(name: &str, value: &str, note: &str, class: &str) -> Html {
    html! { div { h2 { (name) } p class={ "value " (class) } { (text(value)) } p { (text(note)) } } }
}

fn legend(keys: &[(&str, &str)]) -> Html {
    html! { @for (class, name) in keys { span { i class=(class) {} (name) } } }
}

fn change(before: &str, after: &str) -> Html {
    html! { @if before != after { small { (before) " →" } " " } (after) }
}

fn table(class: &str, header: &[&str], rows: impl Iterator<Item = Html>) -> Html {
    html! { div.wide { table class=(class) {
        thead { tr { @for name in header { th { (name) } } } }
        tbody { @for cells in rows { tr { (cells) } } }
    } } }
}

fn folded(summary: &str, body: impl ToHtml) -> Html {
    html! { details { summary { (summary) } (body) } }
}

fn list(sentences: &[String]) -> Html {
    html! { ul { @for sentence in sentences { li { (text(sentence)) } } } }
}

/// One line of text without control characters. A number stays on the line of its percent sign.
pub(crate) fn text(words: &str) -> String {
    escape(words).replace(" %", "\u{a0}%")
}
