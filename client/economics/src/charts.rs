//! The charts of the report, as inline SVG. Their colours come from the classes in `report.css`.

use crate::analysis::{CustomerRow, Step};
use crate::figures::{self, percent, points, units};
use crate::monte_carlo::Range;
use crate::report::text;
use crate::sensitivity::Driver;
use maud::{Html, html};
use tercet_core::billing::economics::MARGIN_FLOOR_PPM;

const WIDTH: f64 = 880.0;
/// Labels end here, and the plot lies between this and `RIGHT`.
const LEFT: f64 = 210.0;
const RIGHT: f64 = 760.0;
const TOP: f64 = 26.0;
const MAX_LABEL_CHARS: usize = 26;
const FLOOR: f64 = MARGIN_FLOOR_PPM as f64 / 1e4;

/// An image with a horizontal axis in percent.
struct Chart {
    low: f64,
    high: f64,
    left: f64,
    right: f64,
    /// Where the plot ends and the axis labels begin.
    bottom: f64,
    shapes: String,
}

/// Each bar is the revenue, divided into profit, penalty and cost. A loss extends it to the left of zero.
pub(crate) fn steps(steps: &[Step]) -> Html {
    let margins: Vec<f64> = steps.iter().map(|step| step.outcome.margin_ppm().unwrap_or(0) as f64 / 1e4).collect();
    let mut chart = Chart::new(margins.iter().copied().fold(0.0, f64::min), 100.0, TOP + 48.0 * steps.len() as f64);
    chart.grid(" %");
    for (at, (step, margin)) in steps.iter().zip(margins).enumerate() {
        let (y, outcome) = (TOP + 48.0 * at as f64 + 24.0, step.outcome);
        let after_penalty = margin + units(outcome.penalty) / units(outcome.revenue) * 100.0;
        chart.label(y, &if at > 1 { format!("and {}", step.name) } else { step.name.clone() });
        chart.bar("cost", after_penalty, 100.0, y, 30.0);
        chart.bar("penalty", margin, after_penalty, y, 30.0);
        chart.bar(if margin < 0.0 { "loss" } else { "profit" }, 0.0, margin, y, 30.0);
        let class = if outcome.is_below(MARGIN_FLOOR_PPM) { "end strong bad" } else { "end strong" };
        chart.text(class, WIDTH, y, &figures::margin(&outcome));
    }
    chart.text("end faint", WIDTH, TOP / 2.0, "margin");
    chart.floor();
    chart.finish("Profit, penalty and cost as shares of revenue, in the baseline and under the scenario")
}

/// A line from each customer's baseline margin to its margin under the scenario. Margins below -100 % are drawn at -100 %.
pub(crate) fn customers(rows: &[CustomerRow]) -> Html {
    let share = |ppm: i64| (ppm as f64 / 1e4).max(-100.0);
    let margins = |row: &CustomerRow| row.figures.baseline.margin_ppm().zip(row.figures.scenario.margin_ppm());
    let low = rows.iter().filter_map(margins).map(|(before, after)| share(before.min(after))).fold(0.0, f64::min);
    let mut chart = Chart::new(low * 1.1, 100.0, TOP + 30.0 * rows.len() as f64);
    chart.grid(" %");
    chart.floor();
    for (at, row) in rows.iter().enumerate() {
        let (y, is_below) = (TOP + 30.0 * at as f64 + 15.0, row.figures.scenario.is_below(MARGIN_FLOOR_PPM));
        chart.label(y, &row.customer);
        if let Some((before, after)) = margins(row) {
            chart.bar("cost", share(before), share(after), y, 3.0);
            chart.dot("before", share(before), y);
            chart.dot(if is_below { "loss" } else { "profit" }, share(after), y);
        }
        chart.text(
            if is_below { "end strong bad" } else { "end strong" },
            WIDTH,
            y,
            &figures::margin(&row.figures.scenario),
        );
    }
    chart.finish("The margin of each customer in the baseline and under the scenario")
}

/// A tornado chart.
pub(crate) fn drivers(drivers: &[Driver]) -> Html {
    let reach = drivers.iter().map(Driver::largest_ppm).max().unwrap_or(1) as f64 / 1e4 * 1.2;
    let mut chart = Chart::new(-reach, reach, TOP + 32.0 * drivers.len() as f64);
    chart.right = WIDTH - 20.0;
    chart.grid("");
    for (at, driver) in drivers.iter().enumerate() {
        let y = TOP + 32.0 * at as f64 + 16.0;
        chart.label(y, &driver.input);
        for (class, ppm) in [("lower", driver.lower_ppm), ("higher", driver.higher_ppm)] {
            let effect = ppm as f64 / 1e4;
            chart.bar(class, 0.0, effect, y, 20.0);
            if ppm.abs() >= 500 {
                chart.text(if ppm < 0 { "end" } else { "" }, chart.x(effect) + 6.0 * effect.signum(), y, &points(ppm));
            }
        }
    }
    chart.text("middle faint", chart.x(0.0), TOP / 2.0, "percentage points of margin");
    chart.finish("The change in the total margin if one input falls or rises by 10 %")
}

pub(crate) fn range(range: &Range) -> Html {
    let share = |ppm: i64| ppm as f64 / 1e4;
    let low = range.histogram.first().map_or(FLOOR, |bin| share(bin.from_ppm)).min(FLOOR);
    let high = range.histogram.last().map_or(FLOOR, |bin| share(bin.to_ppm)).max(FLOOR);
    let room = (high - low) * 0.05 + 0.5;
    let mut chart = Chart::new(low - room, high + room, 210.0);
    (chart.left, chart.right) = (24.0, WIDTH - 24.0);
    chart.grid(" %");
    let most = range.histogram.iter().map(|bin| bin.draws).max().unwrap_or(0).max(1) as f64;
    for bin in &range.histogram {
        let height = bin.draws as f64 / most * (chart.bottom - TOP - 34.0);
        let class = if bin.from_ppm < MARGIN_FLOOR_PPM { "loss bin" } else { "profit bin" };
        chart.bar(class, share(bin.from_ppm), share(bin.to_ppm), chart.bottom - height / 2.0, height);
    }
    chart.floor();
    let y = TOP + 14.0;
    chart.bar("ink", share(range.p5_ppm), share(range.p95_ppm), y, 2.0);
    chart.dot("ink", share(range.p50_ppm), y);
    chart.text("end strong halo", chart.x(share(range.p5_ppm)) - 8.0, y, "P5");
    chart.text("strong halo", chart.x(share(range.p95_ppm)) + 8.0, y, "P95");
    chart.finish(&format!(
        "Nine of ten draws have a margin from {} to {}",
        percent(range.p5_ppm),
        percent(range.p95_ppm)
    ))
}

impl Chart {
    fn new(low: f64, high: f64, bottom: f64) -> Self {
        Self { low, high, left: LEFT, right: RIGHT, bottom, shapes: String::new() }
    }

    fn x(&self, value: f64) -> f64 {
        self.left + (value.clamp(self.low, self.high) - self.low) / (self.high - self.low) * (self.right - self.left)
    }

    fn grid(&mut self, unit: &str) {
        let rough = (self.high - self.low) / 8.0;
        let power = 10_f64.powf(rough.log10().floor());
        let step = [1.0, 2.0, 5.0].map(|it| it * power).into_iter().find(|it| *it >= rough).unwrap_or(10.0 * power);
        let decimals = (-step.log10().floor()).max(0.0) as usize;
        for tick in (self.low / step).ceil() as i64..=(self.high / step).floor() as i64 {
            let value = tick as f64 * step;
            self.rule(if tick == 0 { "zero" } else { "grid" }, value);
            self.text("middle faint", self.x(value), self.bottom + 14.0, &format!("{value:.decimals$}{unit}"));
        }
    }

    fn floor(&mut self) {
        self.rule("floor", FLOOR);
        self.text("middle faint", self.x(FLOOR), TOP / 2.0, &format!("{FLOOR} % floor"));
    }

    fn rule(&mut self, class: &str, value: f64) {
        self.shapes += &format!(r#"<path class="{class}" d="M{:.1} {TOP}V{}"/>"#, self.x(value), self.bottom);
    }

    fn bar(&mut self, class: &str, from: f64, to: f64, middle: f64, height: f64) {
        let (x, y) = (self.x(from.min(to)), middle - height / 2.0);
        let width = self.x(from.max(to)) - x;
        let width = if from == to { 0.0 } else { width.max(1.5) };
        self.shapes +=
            &format!(r#"<rect class="{class}" x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}"/>"#);
    }

    fn dot(&mut self, class: &str, value: f64, y: f64) {
        self.shapes += &format!(r#"<circle class="{class}" cx="{:.1}" cy="{y}" r="6"/>"#, self.x(value));
    }

    fn label(&mut self, y: f64, name: &str) {
        let short: String = name.chars().take(MAX_LABEL_CHARS).collect();
        self.text("", 0.0, y, &if short == name { short } else { short + "…" });
    }

    fn text(&mut self, class: &str, x: f64, y: f64, words: &str) {
        let [x, y] = [x, y].map(|it| format!("{it:.1}"));
        self.shapes += &html! { text class=(class) x=(x) y=(y) { (text(words)) } }.into_string();
    }

    fn finish(self, description: &str) -> Html {
        let frame = format!("0 0 {WIDTH} {}", self.bottom + 26.0);
        html! { div.wide { svg viewBox=(frame) role="img" aria-label=(text(description)) { (Html::from_already_escaped(self.shapes)) } } }
    }
}
