//! Renders a report as one self-contained HTML page without scripts.

use crate::PROVIDERS;
use crate::report::{Counts, Report};

/// The chart's dimensions in SVG units: the left edge of the bars, their full width, and a row's height with and
/// without its gap.
const LEFT: f64 = 100.0;
const WIDTH: f64 = 700.0;
const ROW: f64 = 70.0;
const BAR: f64 = 56.0;
/// Where the rows of the providers and the quorum begin and end.
const TOP: f64 = 40.0;
const BOTTOM: f64 = TOP + ROW * (PROVIDERS + 1) as f64;

const STYLE: &str = "body { font: 16px/1.5 system-ui, sans-serif; color: #222; max-width: 52rem; margin: 2rem auto; padding: 0 1rem }
th { text-align: left; padding-right: 2rem } figure { margin: 2rem 0 } figcaption { color: #555 } svg { font-size: 14px }";

pub fn html(report: &Report) -> String {
    let row = |(name, value): (&str, String)| format!("<tr><th>{name}</th><td>{}</td></tr>\n", escaped(&value));
    let rows: String = report.fields().into_iter().map(row).collect();
    let (started, picture) = (escaped(&report.started_at), picture(report));
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Region failover, {started}</title>
<style>{STYLE}</style>
<h1>Region failover</h1>
<p>A drill of Tercet, started at {started}.</p>
<figure>
{picture}
<figcaption>Each bar shows the share of requests that a provider, or a quorum of providers, initiated.
Orange marks the period in which a provider lies. The dashed line marks the failover.</figcaption>
</figure>
<table>
{rows}</table>
</html>
"#
    )
}

fn picture(report: &Report) -> String {
    let Report { plan, liar, .. } = report;
    let (right, failover, turn) = (LEFT + WIDTH, x(report, plan.failover_at), x(report, liar.from));
    let mut out = text(0.0, 18.0, "start", "region");
    for (name, from, to, colour) in [("A", LEFT, failover, "#dde7f2"), ("B", failover, right, "#e3dcf0")] {
        if from < to {
            out += &rect(from, 0.0, to - from, 26.0, colour);
            out += &text(from.midpoint(to), 18.0, "middle", name);
        }
    }
    for at in 0..=PROVIDERS {
        out += &rect(LEFT, TOP + ROW * at as f64, WIDTH, BAR, "#f2f2f2");
    }
    out += &rect(turn, TOP + ROW * (liar.provider - 1) as f64, right - turn, BAR, "#ffc98f");
    for at in 0..PROVIDERS {
        out += &bars(report, at, &format!("provider {}", at + 1), "#4477aa", |slice| slice.initiations[at]);
    }
    out += &bars(report, PROVIDERS, "quorum", "#2b7d52", |slice| slice.successes);
    if plan.failover_at < plan.requests {
        out += &format!(r#"<path d="M{failover:.1} 0V{BOTTOM}" stroke="black" stroke-dasharray="5 4"/>"#);
    }
    out += &text(0.0, BOTTOM + 14.0, "start", "request");
    for (index, anchor) in [(0, "start"), (plan.requests / 2, "middle"), (plan.requests, "end")] {
        out += &text(x(report, index), BOTTOM + 14.0, anchor, &index.to_string());
    }
    format!(
        r#"<svg viewBox="0 0 {right} {}" role="img" aria-label="Initiations over the run">{out}</svg>"#,
        BOTTOM + 24.0
    )
}

fn bars(report: &Report, row: usize, name: &str, colour: &str, count: impl Fn(&Counts) -> u64) -> String {
    let ground = TOP + ROW * row as f64 + BAR;
    let mut out = text(0.0, ground - BAR * 0.4, "start", name);
    let mut first = 0;
    for slice in report.slices.iter().filter(|slice| slice.total > 0) {
        let (from, to) = (x(report, first), x(report, first + slice.total));
        let height = BAR * count(slice) as f64 / slice.total as f64;
        out += &rect(from + 1.0, ground - height, to - from - 2.0, height, colour);
        first += slice.total;
    }
    out
}

fn x(report: &Report, index: u64) -> f64 {
    LEFT + WIDTH * index as f64 / report.plan.requests as f64
}

fn rect(x: f64, y: f64, width: f64, height: f64, colour: &str) -> String {
    format!(r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{colour}"/>"#)
}

fn text(x: f64, y: f64, anchor: &str, words: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{words}</text>"#)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
