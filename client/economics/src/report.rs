//! An analysis as one HTML page without scripts or outside resources. Every name and sentence goes through [`text`].

use crate::analysis::{Analysis, Comparison, CustomerRow};
use crate::charts;
use crate::figures::{chance, grouped, margin, money, percent};
use crate::monte_carlo::Range;
use tercet_core::billing::Money;
use tercet_core::billing::economics::{MARGIN_FLOOR_PPM, Outcome};
use tercet_core::quote::{escape, escape_lines};

const STYLE: &str = include_str!("report.css");
const MAX_CHARTED: usize = 15;

pub fn html(analysis: &Analysis) -> String {
    let question = text(&analysis.question);
    let month = analysis.month.map(|month| format!(" · usage of {month}")).unwrap_or_default();
    let sections = [
        cards(&analysis.total),
        not_included(analysis),
        steps(analysis),
        customers(analysis),
        latency(analysis),
        drivers(analysis),
        analysis.range.as_ref().map(range).unwrap_or_default(),
        changes(analysis),
        section("Assumptions", "", &list(&analysis.assumptions)),
    ];
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{question}</title>\n<style>\n{STYLE}</style>\n<main>\n\
         <header><p class=\"eyebrow\">Tercet what-if report{month} · amounts in {}</p><h1>{question}</h1>\
         <p class=\"answer\">{}</p></header>\n{}</main>\n</html>\n",
        text(&analysis.currency),
        text(&analysis.answer),
        sections.concat()
    )
}

fn cards(total: &Comparison) -> String {
    let of = |name, figure: &dyn Fn(&Outcome) -> String, class| {
        let (before, after) = (figure(&total.baseline), figure(&total.scenario));
        card(name, &after, &if before == after { "unchanged".into() } else { format!("baseline {before}") }, class)
    };
    let cards = [
        of("Margin", &margin, if total.scenario.is_below(MARGIN_FLOOR_PPM) { "bad" } else { "good" }),
        of("Revenue", &|it| money(it.revenue), ""),
        of("Cost", &|it| money(it.cost), ""),
        of("Penalty", &|it| money(it.penalty), ""),
    ];
    format!("<div class=\"cards\">{}</div>\n", cards.concat())
}

fn not_included(analysis: &Analysis) -> String {
    if analysis.not_included.is_empty() {
        return String::new();
    }
    format!(
        "<section class=\"warning\"><h2>Not included in these figures</h2>{}</section>\n",
        list(&analysis.not_included)
    )
}

fn steps(analysis: &Analysis) -> String {
    if analysis.total.scenario.margin_ppm().is_none() {
        return String::new();
    }
    let mut keys = vec![("profit", "profit"), ("penalty", "penalty"), ("cost", "cost")];
    keys.extend(analysis.steps.iter().any(|step| step.outcome.is_below(0)).then_some(("loss", "loss")));
    section("Where the revenue goes", &legend(&keys), &charts::steps(&analysis.steps))
}

fn customers(analysis: &Analysis) -> String {
    let rows = &analysis.customers;
    if rows.len() < 2 {
        return String::new();
    }
    let row = |name: &str, figures: &Comparison, below: Option<i64>| {
        let amount = |of: fn(&Outcome) -> Money| change(money(of(&figures.baseline)), money(of(&figures.scenario)));
        let class = if figures.scenario.is_below(MARGIN_FLOOR_PPM) { "bad" } else { "" };
        let margins = change(margin(&figures.baseline), margin(&figures.scenario));
        let margins = format!("<span class=\"{class}\">{margins}</span>");
        let below = below.map_or_else(|| "-".into(), |ppm| text(&chance(ppm)));
        vec![text(name), amount(|it| it.revenue), amount(|it| it.cost), amount(|it| it.penalty), margins, below]
    };
    let total = row("Total", &analysis.total, analysis.range.as_ref().map(|range| range.below_floor_ppm));
    let each = rows.iter().map(|it: &CustomerRow| row(&it.customer, &it.figures, it.below_floor_ppm));
    let header = ["Customer", "Revenue", "Cost", "Penalty", "Margin", "Chance below 35 %"];
    let table = table("totals", &header, each.chain([total]));
    let (title, table) = match rows.len() > MAX_CHARTED {
        true => (format!("The {MAX_CHARTED} lowest margins"), folded(&format!("All {} customers", rows.len()), &table)),
        false => ("Margin by customer".into(), table),
    };
    let keys = legend(&[("before", "baseline"), ("profit", "scenario"), ("loss", "scenario, below the floor")]);
    section(&title, &keys, &(charts::customers(&rows[..rows.len().min(MAX_CHARTED)]) + &table))
}

fn latency(analysis: &Analysis) -> String {
    if analysis.latency.is_empty() {
        return String::new();
    }
    let rows = analysis.latency.iter().map(|it| {
        let credit = match it.credit_ppm {
            0 => "none".into(),
            ppm => format!("<span class=\"bad\">{} % of revenue</span>", ppm / 10_000),
        };
        let p95 = change(it.before_ms.to_string(), it.after_ms.to_string());
        vec![text(&it.customer), it.source.as_str().into(), format!("{p95} ms"), format!("{} ms", it.target_ms), credit]
    });
    let table = table("", &["Customer", "Source", "p95 latency", "Tier's target", "Credit"], rows);
    let breaches = analysis.latency.iter().filter(|it| it.credit_ppm > 0).count();
    let summary = format!("{breaches} of {} miss their target", analysis.latency.len());
    section(
        "From latency to penalties",
        "",
        &if analysis.latency.len() > MAX_CHARTED { folded(&summary, &table) } else { table },
    )
}

fn drivers(analysis: &Analysis) -> String {
    if analysis.drivers.is_empty() {
        return String::new();
    }
    let keys = legend(&[("lower", "10 % lower"), ("higher", "10 % higher")]);
    section("What moves the margin most", &keys, &charts::drivers(&analysis.drivers))
}

fn range(range: &Range) -> String {
    let cards = [
        card("P5", &percent(range.p5_ppm), "1 in 20 is worse", ""),
        card("P50", &percent(range.p50_ppm), "the median", ""),
        card("P95", &percent(range.p95_ppm), "1 in 20 is better", ""),
        card(
            "Chance below 35 %",
            &chance(range.below_floor_ppm),
            "of all draws",
            if range.below_floor_ppm > 50_000 { "bad" } else { "" },
        ),
    ];
    let draws = format!("{} draws, seed {}", grouped(range.sampling.draws.into()), range.sampling.seed);
    section(
        "The range of the margin",
        &draws,
        &format!("{}<div class=\"cards\">{}</div>", charts::range(range), cards.concat()),
    )
}

fn changes(analysis: &Analysis) -> String {
    let changes = &analysis.changes;
    let rows = changes.prices.iter().map(|it| {
        let amounts = change(it.before.fixed(2), it.after.fixed(2));
        vec![text(&it.price), amounts, format!("+{}", percent(it.change_ppm)), it.from.to_string()]
    });
    let mut body = String::new();
    if !changes.prices.is_empty() {
        body += &table("", &["Price", "Amount", "Change", "From"], rows);
    }
    body += &list(&changes.sentences());
    if let Some(file) = &changes.file {
        body += &folded("The file for tercet apply", &format!("<pre>{}</pre>", markup_escaped(&escape_lines(file))));
    }
    section("What to change ahead of time", "", &body)
}

// The functions below take HTML, except `card` and `list`.

fn section(title: &str, aside: &str, body: &str) -> String {
    format!("<section><div class=\"head\"><h2>{title}</h2><p>{aside}</p></div>{body}</section>\n")
}

fn card(name: &str, value: &str, note: &str, class: &str) -> String {
    format!("<div><h2>{name}</h2><p class=\"value {class}\">{}</p><p>{}</p></div>", text(value), text(note))
}

fn legend(keys: &[(&str, &str)]) -> String {
    keys.iter().map(|(class, name)| format!("<span><i class=\"{class}\"></i>{name}</span>")).collect()
}

fn change(before: String, after: String) -> String {
    if before == after { after } else { format!("<small>{before} →</small> {after}") }
}

fn table(class: &str, header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: String = rows.map(|cells| format!("<tr><td>{}\n", cells.join("<td>"))).collect();
    format!(
        "<div class=\"wide\"><table class=\"{class}\"><thead><tr><th>{}<tbody>\n{rows}</table></div>",
        header.join("<th>")
    )
}

fn folded(summary: &str, body: &str) -> String {
    format!("<details><summary>{summary}</summary>{body}</details>")
}

fn list(sentences: &[String]) -> String {
    format!("<ul>{}</ul>", sentences.iter().map(|it| format!("<li>{}</li>", text(it))).collect::<String>())
}

/// One line of text, safe in an element and in a quoted attribute. A number stays on the line of its percent sign.
pub(crate) fn text(words: &str) -> String {
    markup_escaped(&escape(words)).replace(" %", "&nbsp;%")
}

fn markup_escaped(words: &str) -> String {
    words.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
