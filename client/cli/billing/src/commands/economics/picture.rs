//! An analysis as tables and bars for a terminal.

use tercet::terminal::grouped;
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_core::billing::Money;
use tercet_core::billing::economics::{MARGIN_FLOOR_PPM, Outcome};
use tercet_core::quote::escape;
use tercet_economics::figures::{chance, margin, money, percent, points};
use tercet_economics::{Analysis, Comparison, Driver, Range};

/// The width, in characters, of a bar that stands for all revenue.
const REVENUE_WIDTH: i64 = 40;
const DRIVER_WIDTH: i64 = 20;

pub fn draw(analysis: &Analysis, top: usize) -> String {
    let month = analysis.month.map(|month| format!(" (usage of {month})")).unwrap_or_default();
    let parts = [
        format!("{}{month}\n{}", escape(&analysis.question), escape(&analysis.answer)),
        not_included(&analysis.not_included, top.max(1)),
        steps(analysis),
        customers(analysis, top),
        latency(analysis, top),
        drivers(analysis),
        analysis.range.as_ref().map(range).unwrap_or_default(),
        format!("Assumptions:{}", list(&analysis.assumptions)),
        changes(analysis),
    ];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n")
}

fn not_included(gaps: &[String], top: usize) -> String {
    if gaps.is_empty() {
        return String::new();
    }
    paint(Colour::Yellow, "Not included in these figures:")
        + &list(&gaps[..gaps.len().min(top)])
        + &more(gaps.len(), top)
}

fn steps(analysis: &Analysis) -> String {
    if analysis.total.scenario.margin_ppm().is_none() {
        return String::new();
    }
    let rows = analysis.steps.iter().enumerate().map(|(at, step)| {
        let outcome = step.outcome;
        let share = |amount: Money| (amount.0 as f64 / outcome.revenue.0 as f64 * REVENUE_WIDTH as f64).round() as i64;
        let cost = share(outcome.cost).clamp(0, REVENUE_WIDTH);
        let penalty = share(outcome.penalty).clamp(0, REVENUE_WIDTH - cost);
        let profit = paint(colour(&outcome), &cells("█", REVENUE_WIDTH - cost - penalty));
        let bar = profit + &paint(Colour::Yellow, &cells("▒", penalty)) + &paint(Colour::Dim, &cells("░", cost));
        let name = if at > 1 { format!("and {}", step.name) } else { step.name.clone() };
        vec![name, paint(colour(&outcome), &margin(&outcome)), bar]
    });
    output::table(&["step", "margin", "█ profit  ▒ penalty  ░ cost"], rows)
}

fn customers(analysis: &Analysis, top: usize) -> String {
    let row = |name: &str, figures: &Comparison| {
        let amount = |of: fn(&Outcome) -> Money| change(money(of(&figures.baseline)), money(of(&figures.scenario)));
        let margins = paint(colour(&figures.scenario), &change(margin(&figures.baseline), margin(&figures.scenario)));
        vec![name.to_owned(), amount(|it| it.revenue), amount(|it| it.cost), amount(|it| it.penalty), margins]
    };
    let listed = analysis.customers.iter().take(top).map(|it| row(&it.customer, &it.figures));
    let total = (analysis.customers.len() != 1 || top == 0).then(|| row("TOTAL", &analysis.total));
    output::table(&["customer", "revenue", "cost", "penalty", "margin"], listed.chain(total))
        + &more(analysis.customers.len(), top)
}

fn latency(analysis: &Analysis, top: usize) -> String {
    if analysis.latency.is_empty() {
        return String::new();
    }
    let rows = analysis.latency.iter().take(top).map(|it| {
        let credit = match it.credit_ppm {
            0 => "none".into(),
            ppm => paint(Colour::Red, &format!("{} %", ppm / 10_000)),
        };
        let p95 = format!("{} ms", change(it.before_ms.to_string(), it.after_ms.to_string()));
        vec![it.customer.clone(), p95, it.source.as_str().into(), format!("{} ms", it.target_ms), credit]
    });
    output::table(&["customer", "p95", "source", "target", "credit"], rows) + &more(analysis.latency.len(), top)
}

fn drivers(analysis: &Analysis) -> String {
    let Some(largest) = analysis.drivers.first().map(Driver::largest_ppm) else { return String::new() };
    let rows = analysis.drivers.iter().map(|it| {
        let width = (it.largest_ppm() as f64 / largest as f64 * DRIVER_WIDTH as f64).ceil() as i64;
        vec![it.input.clone(), points(it.lower_ppm), points(it.higher_ppm), cells("█", width)]
    });
    format!(
        "What moves the margin most, in percentage points:\n{}",
        output::table(&["input", "-10 %", "+10 %", ""], rows)
    )
}

fn range(range: &Range) -> String {
    let most = range.histogram.iter().map(|bin| bin.draws).max().unwrap_or(0).max(1);
    let columns = |is_below: bool| -> String {
        let bins = range.histogram.iter().filter(|bin| (bin.from_ppm < MARGIN_FLOOR_PPM) == is_below);
        bins.filter_map(|bin| " ▁▂▃▄▅▆▇█".chars().nth((bin.draws * 8).div_ceil(most) as usize)).collect()
    };
    let ends = range.histogram.first().zip(range.histogram.last());
    let (low, high) = ends.map(|(first, last)| (percent(first.from_ppm), percent(last.to_ppm))).unwrap_or_default();
    format!(
        "The margin in {} draws (seed {}):\n{low} {}{} {high}\nP5 {}   P50 {}   P95 {}   chance of a margin below 35 %: {}",
        grouped(range.sampling.draws),
        range.sampling.seed,
        paint(Colour::Red, &columns(true)),
        paint(Colour::Green, &columns(false)),
        percent(range.p5_ppm),
        percent(range.p50_ppm),
        percent(range.p95_ppm),
        chance(range.below_floor_ppm)
    )
}

fn changes(analysis: &Analysis) -> String {
    let prices = analysis.changes.prices.iter().map(ToString::to_string);
    format!("What to change ahead of time:{}", list(&prices.chain(analysis.changes.sentences()).collect::<Vec<_>>()))
}

fn list(sentences: &[String]) -> String {
    sentences.iter().map(|sentence| format!("\n- {}", escape(sentence))).collect()
}

fn change(before: String, after: String) -> String {
    if before == after { after } else { format!("{before} -> {after}") }
}

fn more(all: usize, top: usize) -> String {
    if all > top {
        format!("\n{} more are not listed; raise --top", grouped((all - top) as u64))
    } else {
        String::new()
    }
}

fn cells(cell: &str, count: i64) -> String {
    cell.repeat(count.max(0) as usize)
}

fn colour(outcome: &Outcome) -> Colour {
    if outcome.is_below(MARGIN_FLOOR_PPM) { Colour::Red } else { Colour::Green }
}
