//! Collects the results. Each is printed as soon as it is known, so a later failure loses nothing.

use crate::table::{self, Row};
use crate::{Output, Point};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tercet_bench::plot::{self, Axis};

/// The page that holds the table, in a folder of documents.
pub const DOCUMENT: &str = "performance.md";

#[derive(Default)]
pub struct Report {
    output: Output,
    machine: String,
    rows: Vec<Row>,
    pub ratios: BTreeMap<&'static str, f64>,
    /// etcd's own figures.
    pub etcd: BTreeMap<&'static str, f64>,
    /// The results of `tercet bench events`.
    pub raw: BTreeMap<&'static str, Value>,
    /// The lines of the latency plot.
    pub sweep: Vec<(String, Vec<Point>)>,
    /// Events stored, and FINAL events per second there.
    pub growth: Vec<Point>,
}

impl Report {
    pub fn begin(output: Output, machine: String) -> Self {
        let report = Self { output, machine, ..Self::default() };
        report.show(&format!("{}\n\n{}", report.machine, table::HEADER));
        report
    }

    pub fn add(&mut self, row: Row) {
        self.show(&row.markdown());
        self.ratios.extend(row.key.zip(row.ratio));
        self.rows.push(row);
    }

    pub fn extend(&mut self, rows: impl IntoIterator<Item = Row>) {
        rows.into_iter().for_each(|row| self.add(row));
    }

    /// JSON is one document at the end, so meanwhile the table goes to standard error.
    fn show(&self, text: &str) {
        match self.output {
            Output::Table => println!("{text}"),
            Output::Json => eprintln!("{text}"),
        }
    }

    pub fn json(&self) -> Value {
        let rows: Vec<Value> = self.rows.iter().map(Row::json).collect();
        let sweep: Value = self.sweep.iter().map(|(name, points)| json!({ "of": name, "points": points })).collect();
        json!({ "ratios": self.ratios, "rows": rows, "machine": self.machine, "sweep": sweep, "raw": self.raw,
            "etcd": self.etcd })
    }

    /// Rewrites the table, and the plots that were measured.
    pub fn write(&self, folder: &Path) -> Result<()> {
        let save = |name: &str, plot: String| {
            std::fs::write(folder.join(name), plot).with_context(|| format!("{name} cannot be written"))
        };
        if !self.sweep.is_empty() {
            let (x, y) = (("puts or FINAL events per second", Axis::Logarithmic), ("p50, ms", Axis::Logarithmic));
            save("latency.svg", plot::draw("Latency against throughput", x, y, &self.sweep))?;
        }
        if !self.growth.is_empty() {
            let line = [(format!("in batches of {}", crate::BATCHES.1), self.growth.clone())];
            let (x, y) = (("events held", Axis::Linear), ("FINAL events per second", Axis::Linear));
            save("growth.svg", plot::draw("Throughput against the size of the ledger", x, y, &line))?;
        }
        table::write(&folder.join(DOCUMENT), &self.machine, &self.rows)
    }
}
