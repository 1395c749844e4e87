//! Charts as SVG. Positions are percentages and labels are not scaled, so a chart is legible at any width without a script.

use crate::components::{Tone, none, text};
use crate::format::relative;
use maud::{Html, ToHtml, html};

/// The number of colours that `assets/style.css` has for series.
const COLOURS: usize = 6;
/// A span is at least this wide, in percent, so that a short one stays visible.
const MIN_SPAN_WIDTH: f64 = 0.5;
/// From this width on, a span shows its label.
const LABELLED_WIDTH: f64 = 10.0;

pub struct Series {
    pub name: String,
    /// Unix time in milliseconds and the value, the oldest first.
    pub points: Vec<(u64, f64)>,
}

pub struct Lane {
    pub name: String,
    pub spans: Vec<Span>,
}

pub struct Span {
    pub from: u64,
    pub to: u64,
    pub tone: Tone,
    pub label: String,
}

/// Values over time. `show` writes a value.
pub fn line_chart(label: &str, series: &[Series], show: impl Fn(f64) -> String) -> Html {
    let points = || series.iter().flat_map(|series| &series.points);
    let times = || points().map(|(time, _)| *time);
    let Some((from, to)) = times().min().zip(times().max()).filter(|(from, to)| from < to) else {
        return none("There are not enough measurements for a chart yet.");
    };
    let (least, most) =
        points().fold((0.0_f64, 0.0_f64), |(least, most), (_, value)| (least.min(*value), most.max(*value)));
    let (bottom, top) = (if least < 0.0 { -round_up(-least) } else { 0.0 }, round_up(most));
    let y = |value: f64| 100.0 - (value - bottom) / (top - bottom) * 100.0;
    html! {
        figure.chart {
            svg.plot role="img" aria-label=(label) {
                @for value in [bottom, f64::midpoint(bottom, top), top] {
                    @let y = at(y(value));
                    line.rule x1="0" x2="100%" y1=(y) y2=(y) {}
                    text x="-8" y=(y) dy="4" text-anchor="end" { (show(value)) }
                }
                svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                    @for (index, series) in series.iter().enumerate().rev() {
                        @let xs: Vec<f64> = series.points.iter().map(|(time, _)| place(*time, from, to)).collect();
                        @let line: String = xs.iter().zip(&series.points).map(|(x, (_, value))| format!("{x:.2},{:.2} ", y(*value))).collect();
                        g class={ "series-" (index % COLOURS) } {
                            @if let (0, Some(first), Some(last)) = (index, xs.first(), xs.last()) {
                                polygon points=(format!("{first:.2},{0:.2} {line}{last:.2},{0:.2}", y(0.0))) {}
                            }
                            polyline points=(line) {}
                        }
                    }
                }
            }
            (time_axis(from, to))
            figcaption.legend {
                @for (index, series) in series.iter().enumerate() {
                    span class={ "series-" (index % COLOURS) } {
                        (text(&series.name))
                        @if let Some((_, value)) = series.points.last() { " " b { (show(*value)) } }
                    }
                }
            }
        }
    }
}

/// Horizontal bars, each as its label, its value, the value as text, and its colour.
pub fn bars(bars: impl IntoIterator<Item = (String, f64, String, Tone)>) -> Html {
    let bars: Vec<_> = bars.into_iter().collect();
    let longest = bars.iter().map(|(_, value, ..)| value.abs()).fold(f64::MIN_POSITIVE, f64::max);
    html! {
        dl.bars {
            @for (label, value, shown, tone) in &bars {
                dt { (text(label)) }
                dd { (bar(value.abs() / longest, *tone)) }
                dd.num { (shown) }
            }
        }
    }
}

/// A small bar with a label beside it.
pub fn meter(fraction: f64, tone: Tone, label: impl ToHtml) -> Html {
    html! { span.meter { (bar(fraction, tone)) span { (label) } } }
}

/// Periods over time, in one row for each lane.
pub fn timeline(label: &str, from_ms: u64, to_ms: u64, lanes: &[Lane]) -> Html {
    html! {
        figure.timeline aria-label=(label) {
            @for lane in lanes {
                span { (text(&lane.name)) }
                svg.lane role="img" aria-label=(lane.spans.iter().map(|span| span.label.as_str()).collect::<Vec<_>>().join("; ") + ".") {
                    @for (span, left, width) in placed(&lane.spans, from_ms, to_ms) {
                        // A nested SVG clips the label to its span.
                        svg.(span.tone.class()).wide[width >= LABELLED_WIDTH] x=(at(left)) width=(at(width)) {
                            title { (span.label) }
                            rect width="100%" height="100%" rx="4" {}
                            @if width >= LABELLED_WIDTH { text x="8" y="50%" dy="4" { (span.label) } }
                        }
                    }
                }
            }
            (time_axis(from_ms, to_ms))
        }
    }
}

/// Each span with its left edge and width in percent. The narrowest come last, so that nothing covers them.
fn placed(spans: &[Span], from: u64, to: u64) -> Vec<(&Span, f64, f64)> {
    let mut spans = Vec::from_iter(spans.iter().filter(|span| span.to >= from && span.from <= to));
    spans.sort_by_key(|span| std::cmp::Reverse(span.to.saturating_sub(span.from)));
    let placed = spans.into_iter().map(|span| {
        let left = place(span.from, from, to).min(100.0 - MIN_SPAN_WIDTH);
        (span, left, (place(span.to, from, to) - left).max(MIN_SPAN_WIDTH))
    });
    placed.collect()
}

fn bar(fraction: f64, tone: Tone) -> Html {
    let width = if fraction.is_nan() { 0.0 } else { fraction.clamp(0.0, 1.0) * 100.0 };
    html! { svg.bar aria-hidden="true" { rect.(tone.class()) width=(at(width)) height="100%" rx="3" {} } }
}

fn time_axis(from: u64, to: u64) -> Html {
    let now = tercet::clock::now().0;
    html! { div.axis { @for time in [from, from.midpoint(to), to] { span { (relative(time, now)) } } } }
}

/// Where a time lies between two others, in percent.
fn place(time: u64, from: u64, to: u64) -> f64 {
    (time.saturating_sub(from) as f64 / to.saturating_sub(from).max(1) as f64).min(1.0) * 100.0
}

fn at(percent: f64) -> String {
    format!("{percent:.2}%")
}

/// The next round number, whose half is round too.
fn round_up(value: f64) -> f64 {
    if !value.is_normal() {
        return 1.0;
    }
    let unit = 10_f64.powf(value.log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0].into_iter().map(|step| step * unit).find(|top| *top >= value).unwrap_or(10.0 * unit)
}

#[cfg(test)]
#[test]
fn an_axis_ends_at_a_round_number_above_the_values() {
    assert_eq!([0.0, 1.0, 3.0, 81.0, 1_200.0, f64::NAN].map(round_up), [1.0, 1.0, 4.0, 100.0, 2_000.0, 1.0]);
}
