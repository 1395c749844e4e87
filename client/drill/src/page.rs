//! Renders a report as one self-contained HTML page without scripts.

use crate::PROVIDERS;
use crate::report::{Counts, Report};
use maud::{DOCTYPE, Html, html};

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

const CAPTION: &str = "Each bar shows the share of requests that a provider, or a quorum of providers, initiated.
Orange marks the period in which a provider lies. The dashed line marks the failover.";

pub fn html(report: &Report) -> String {
    String::from(html! {
        (DOCTYPE)
        html lang="en" {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width";
            title { "Region failover, " (report.started_at) }
            style { (Html::from_already_escaped_const(STYLE)) }
            h1 { "Region failover" }
            p { "A drill of Tercet, started at " (report.started_at) "." }
            figure { (picture(report)) figcaption { (CAPTION) } }
            table { @for (name, value) in report.fields() { tr { th { (name) } td { (value) } } } }
        }
    })
}

fn picture(report: &Report) -> Html {
    let Report { plan, liar, .. } = report;
    let (right, failover, turn) = (LEFT + WIDTH, x(report, plan.failover_at), x(report, liar.from));
    html! {
        svg viewBox={ "0 0 " (right) " " (BOTTOM + 24.0) } role="img" aria-label="Initiations over the run" {
            (text(0.0, 18.0, "start", "region"))
            @for (name, from, to, colour) in [("A", LEFT, failover, "#dde7f2"), ("B", failover, right, "#e3dcf0")] {
                @if from < to { (rect(from, 0.0, to - from, 26.0, colour)) (text(from.midpoint(to), 18.0, "middle", name)) }
            }
            @for at in 0..=PROVIDERS { (rect(LEFT, TOP + ROW * at as f64, WIDTH, BAR, "#f2f2f2")) }
            (rect(turn, TOP + ROW * (liar.provider - 1) as f64, right - turn, BAR, "#ffc98f"))
            @for at in 0..PROVIDERS {
                (bars(report, at, &format!("provider {}", at + 1), "#4477aa", |slice| slice.initiations[at]))
            }
            (bars(report, PROVIDERS, "quorum", "#2b7d52", |slice| slice.successes))
            @if plan.failover_at < plan.requests {
                path d=(format!("M{failover:.1} 0V{BOTTOM}")) stroke="black" stroke-dasharray="5 4" {}
            }
            (text(0.0, BOTTOM + 14.0, "start", "request"))
            @for (index, anchor) in [(0, "start"), (plan.requests / 2, "middle"), (plan.requests, "end")] {
                (text(x(report, index), BOTTOM + 14.0, anchor, &index.to_string()))
            }
        }
    }
}

fn bars(report: &Report, row: usize, name: &str, colour: &str, count: impl Fn(&Counts) -> u64) -> Html {
    let ground = TOP + ROW * row as f64 + BAR;
    let mut shapes = vec![text(0.0, ground - BAR * 0.4, "start", name)];
    let mut first = 0;
    for slice in report.slices.iter().filter(|slice| slice.total > 0) {
        let (from, to) = (x(report, first), x(report, first + slice.total));
        let height = BAR * count(slice) as f64 / slice.total as f64;
        shapes.push(rect(from + 1.0, ground - height, to - from - 2.0, height, colour));
        first += slice.total;
    }
    html! { @for shape in shapes { (shape) } }
}

fn x(report: &Report, index: u64) -> f64 {
    LEFT + WIDTH * index as f64 / report.plan.requests as f64
}

fn rect(x: f64, y: f64, width: f64, height: f64, colour: &str) -> Html {
    let [x, y, width, height] = [x, y, width, height].map(|it| format!("{it:.1}"));
    html! { rect x=(x) y=(y) width=(width) height=(height) fill=(colour) {} }
}

fn text(x: f64, y: f64, anchor: &str, words: &str) -> Html {
    html! { text x=(format!("{x:.1}")) y=(format!("{y:.1}")) text-anchor=(anchor) { (words) } }
}
