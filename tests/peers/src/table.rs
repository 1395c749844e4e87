//! Formats the results as a table, for the terminal and for `docs/reference/performance.md`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::Path;

const BEGIN: &str = "<!-- peers:begin, written by `tercet bench peers --write docs/reference` -->";
pub const HEADER: &str = "| measurement | result | ratio | goal | met |\n|---|---|---|---|---|";
/// The manual has no goals.
const MANUAL_HEADER: &str = "| measurement | result | ratio |\n|---|---|---|";
const END: &str = "<!-- peers:end -->";

pub struct Row {
    /// The name of its ratio.
    pub key: Option<&'static str>,
    pub what: String,
    pub measured: String,
    pub ratio: Option<f64>,
    pub goal: String,
    pub met: Option<bool>,
}

impl Row {
    pub fn plain(what: &str, measured: String, goal: &str) -> Self {
        Self { key: None, what: what.into(), measured, ratio: None, goal: goal.into(), met: None }
    }

    pub fn named(self, what: &str) -> Self {
        Self { what: what.into(), ..self }
    }

    pub fn judged(self, met: bool) -> Self {
        Self { met: Some(met), ..self }
    }

    fn against(key: &'static str, what: String, (ours, theirs, unit): (f64, f64, &str)) -> Self {
        let measured = format!("{} against {} {unit}", figure(ours), figure(theirs));
        Self { key: Some(key), what, measured, ratio: Some(ours / theirs), goal: String::new(), met: None }
    }

    /// Ours should be at least so many times theirs.
    pub fn ratio(key: &'static str, what: String, measured: (f64, f64, &str), goal: f64) -> Self {
        let met = Some(measured.0 >= goal * measured.1);
        Self { goal: format!("at least {goal}"), met, ..Self::against(key, what, measured) }
    }

    /// Ours should be at most so many times theirs.
    pub fn at_most(key: &'static str, what: String, measured: (f64, f64, &str), goal: f64) -> Self {
        let met = Some(measured.0 <= goal * measured.1);
        Self { goal: format!("at most {goal}"), met, ..Self::against(key, what, measured) }
    }

    pub fn markdown(&self) -> String {
        let met = self.met.map_or("-", |met| if met { "yes" } else { "no" });
        format!("{} {} | {met} |", self.without_goal(), self.goal)
    }

    fn without_goal(&self) -> String {
        let ratio = self.ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
        format!("| {} | {} | {ratio} |", self.what, self.measured)
    }

    pub fn json(&self) -> Value {
        json!({ "key": self.key, "what": self.what, "measured": self.measured, "ratio": self.ratio, "goal": self.goal,
            "met": self.met })
    }
}

fn figure(value: f64) -> String {
    if value >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

/// What it ran on.
pub fn machine(peers: &[String]) -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let model = read("/proc/cpuinfo");
    let model =
        model.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map_or("?", |(_, m)| m);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let memory = read("/proc/meminfo");
    let kib = memory.lines().next().and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).unwrap_or(0);
    let kernel = read("/proc/sys/kernel/osrelease");
    format!(
        "{cores} cores ({model}), {} GiB, Linux {}, everything on that machine; {}Tercet {}.",
        kib >> 20,
        kernel.trim(),
        peers.iter().map(|peer| format!("{peer}, ")).collect::<String>(),
        env!("CARGO_PKG_VERSION")
    )
}

/// Whether the table can be written there, which is better known before an hour of measuring.
pub fn check(path: &Path) -> Result<()> {
    read(path)?;
    std::fs::File::options()
        .append(true)
        .open(path)
        .with_context(|| format!("{} cannot be written", path.display()))?;
    Ok(())
}

/// A document, and where the table stands in it.
fn read(path: &Path) -> Result<(String, usize, usize)> {
    let text = std::fs::read_to_string(path).with_context(|| format!("{} cannot be read", path.display()))?;
    let (Some(begin), Some(end)) = (text.find(BEGIN), text.find(END)) else {
        anyhow::bail!("{} lacks the lines between which the table stands:\n{BEGIN}\n{END}", path.display())
    };
    ensure!(begin < end, "the marks of the table in {} are the wrong way round", path.display());
    Ok((text, begin, end))
}

/// Rewrites what stands between the marks. The table holds one run, so that its figures can be compared.
pub fn write(path: &Path, machine: &str, rows: &[Row]) -> Result<()> {
    let (text, begin, end) = read(path)?;
    let rows: String = rows.iter().map(|row| row.without_goal() + "\n").collect();
    let table = format!("{BEGIN}\n\n{machine}\n\n{MANUAL_HEADER}\n{rows}\n");
    std::fs::write(path, [&text[..begin], &table, &text[end..]].concat())?;
    eprintln!("wrote {}", path.display());
    Ok(())
}
