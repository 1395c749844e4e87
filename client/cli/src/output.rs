//! Printing: tables and JSON to stdout, colour only on a terminal.

use crate::exit::{Failure, OTHER};
use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
use std::ffi::OsString;
use std::io::{ErrorKind, IsTerminal, Write};
use std::path::Path;
use tercet::files::{self, Readers};
use tercet_core::events::Level;
use tercet_core::quote::word;
use tercet_core::time::WallMillis;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    Table,
    /// For programs: stable field names.
    Json,
}

/// Whether arguments that cannot be parsed ask for JSON. What follows `--` is another program's.
pub fn asks_for_json(arguments: impl Iterator<Item = OsString>) -> bool {
    let given: Vec<OsString> = arguments.take_while(|argument| argument != "--").collect();
    let ways = ["-ojson", "-o=json", "--output=json"];
    given.iter().any(|argument| ways.iter().any(|way| argument.eq_ignore_ascii_case(way)))
        || given
            .windows(2)
            .any(|pair| (pair[0] == "-o" || pair[0] == "--output") && pair[1].eq_ignore_ascii_case("json"))
}

/// Writes to stdout. A reader that went away (`| head`) is no error.
pub fn print(text: &str) -> Result<(), Failure> {
    bytes(format!("{}\n", text.trim_end_matches('\n')).as_bytes())
}

/// `999_000` millionths as `99.9 %`.
pub fn percent(ppm: u64) -> String {
    format!("{} %", ppm as f64 / 10_000.0)
}

pub fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Failure::new(OTHER, "")),
        Err(error) => Err(Failure::new(OTHER, format!("cannot write to stdout: {error}"))),
        Ok(()) => Ok(()),
    }
}

/// Refuses to fill a terminal with what is no text, before anything is asked for.
pub fn check_binary(what: &str, out: Option<&Path>) -> Result<(), Failure> {
    if out.is_none() && std::io::stdout().is_terminal() {
        return Err(Failure::usage(format!("{what} is binary; name a file with --out, or redirect stdout")));
    }
    Ok(())
}

/// Writes what `tercet verify` reads to a file, or to stdout.
pub fn binary(bytes: &[u8], out: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = out else { return self::bytes(bytes) };
    file(path, bytes)?;
    let (name, path) = (path.display(), word(path));
    tercet::tell!("wrote {name} ({} bytes); check it with `tercet verify {path}`", bytes.len());
    Ok(())
}

/// Writes a file for anybody to read; what was there stays if that fails.
pub fn file(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    files::replace(path, bytes, Readers::Anybody)
        .map_err(|error| Failure::new(OTHER, format!("cannot write {}: {error}", path.display())))
}

pub fn json(value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value).map_err(|error| Failure::new(OTHER, error.to_string()))?;
    print(&text)
}

/// A table with a header.
pub fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = plain();
    table.set_header(header.iter().map(|name| name.to_uppercase()));
    for row in rows {
        table.add_row(row);
    }
    trimmed(&table)
}

/// A table that is printed a part at a time: its columns only get wider.
#[derive(Debug, Default)]
pub struct Growing {
    widths: Vec<u16>,
}

impl Growing {
    /// The next rows, below a header if they are the first.
    pub fn rows(&mut self, header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
        let is_first = self.widths.is_empty();
        self.widths.resize(header.len(), 0);
        let mut table = plain();
        let name =
            |(name, width): (&&str, &u16)| format!("{:width$}", name.to_uppercase(), width = usize::from(*width));
        table.set_header(header.iter().zip(&self.widths).map(name));
        table.add_rows(rows);
        self.widths = table.column_max_content_widths();
        let lines = trimmed(&table);
        lines.lines().skip(usize::from(!is_first)).map(|line| format!("{line}\n")).collect()
    }
}

/// Names and values, one a line; what is empty is left out.
pub fn fields(rows: &[(&str, String)]) -> String {
    let mut table = plain();
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) {
        table.add_row([*name, value]);
    }
    trimmed(&table)
}

fn plain() -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table
}

fn trimmed(table: &Table) -> String {
    table
        .to_string()
        .lines()
        .map(|line| line.strip_prefix(' ').unwrap_or(line).trim_end())
        .collect::<Vec<_>>()
        .join("\n")
}

fn coloured(terminal: bool) -> bool {
    terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

#[derive(Debug, Clone, Copy)]
pub enum Colour {
    Green,
    Yellow,
    Red,
    Dim,
}

pub fn paint(colour: Colour, text: &str) -> String {
    if coloured(std::io::stdout().is_terminal()) { painted(colour, text) } else { text.to_owned() }
}

pub fn red_on_stderr(text: &str) -> String {
    if coloured(std::io::stderr().is_terminal()) { painted(Colour::Red, text) } else { text.to_owned() }
}

fn painted(colour: Colour, text: &str) -> String {
    let code = match colour {
        Colour::Green => "32",
        Colour::Yellow => "33",
        Colour::Red => "31",
        Colour::Dim => "2",
    };
    format!("\x1b[{code}m{text}\x1b[0m")
}

pub fn level(level: Level) -> String {
    let colour = match level {
        Level::Sealed | Level::Final => Colour::Green,
        Level::Pending => Colour::Yellow,
        Level::Quarantined => Colour::Red,
    };
    paint(colour, tercet::events::level_name(level))
}

/// 1234567 as 1,234,567.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Milliseconds since 1970 as a date, other values as they are.
pub fn moment(value: &serde_json::Value) -> String {
    value.as_u64().map_or_else(|| text(value), |millis| WallMillis(millis).to_rfc3339())
}

/// A JSON value without the quotes of a string.
pub fn text(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::String(text) => text.clone(),
        serde_json::Value::Null => "-".into(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_arguments_of_this_program_ask_for_json() {
        let asks = |given: &[&str]| asks_for_json(given.iter().map(OsString::from));
        for given in [&["-o", "json"][..], &["-ojson"], &["-o=json"], &["--output", "JSON"], &["--output=json"]] {
            assert!(asks(&[&["tercet", "status"], given].concat()), "{given:?}");
        }
        assert!(!asks(&["tercet", "role", "run", "x", "--typo", "--", "kubectl", "get", "-o", "json"]));
        assert!(!asks(&["tercet", "event", "submit", "--payload", "kubectl get -o json"]));
    }

    #[test]
    fn numbers_are_grouped_by_thousands() {
        assert_eq!(
            ["0", "999", "1,000", "1,234,567"],
            [0, 999, 1000, 1_234_567].map(grouped).each_ref().map(String::as_str)
        );
    }

    #[test]
    fn moments_are_dates() {
        assert_eq!(moment(&serde_json::json!(0)), "1970-01-01T00:00:00.000Z");
        assert_eq!(moment(&serde_json::json!("soon")), "soon");
    }
}
