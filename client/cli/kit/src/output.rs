//! Everything that the CLI writes to stdout: text, tables, JSON and raw bytes.
//!
//! Output often contains text that other users chose, so it is escaped here and nowhere else. `print` escapes control characters and
//! bidirectional controls; table cells and painted text also lose their line breaks. Pass a value through [`escape`] before you put it into
//! a line of your own layout. Only `bytes` and `binary_stream` write exact data, and only if stdout is not a terminal.

use crate::exit::{Failure, OTHER};
use clap::ValueEnum;
use comfy_table::{ContentArrangement, Table, presets};
use serde::Serialize;
use std::ffi::OsString;
use std::fs::File;
use std::io::{ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::LazyLock;
use tercet::files::{self, Readers};
use tercet::terminal::grouped;
use tercet_core::events::Level;
use tercet_core::quote::{Command, escape, escape_lines};
use tercet_core::time::WallMillis;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable tables.
    Table,
    /// JSON with stable field names.
    Json,
}

/// Whether a command line that failed to parse asks for JSON output. Arguments after `--` belong to another program.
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
    part(&format!("{}\n", text.trim_end_matches('\n')))
}

/// Like `print`, but adds no line feed.
pub fn part(text: &str) -> Result<(), Failure> {
    write(render(text).as_bytes())
}

/// Escapes the text, and only then turns the marks that `paint` left into colour codes.
fn render(text: &str) -> String {
    let escaped = escape_lines(text).into_owned();
    if !escaped.contains(MARK.as_str()) {
        return escaped;
    }
    CODES.iter().fold(escaped, |text, code| text.replace(&mark(code), &format!("\x1b[{code}m")))
}

/// Writes the error that ends the program to stderr.
pub fn error(text: &str) {
    let label = if coloured(std::io::stderr().is_terminal()) { "\x1b[31merror:\x1b[0m" } else { "error:" };
    let _ = writeln!(std::io::stderr(), "{label} {}", tercet::terminal::escape_message(text));
}

/// Joins the items' texts with a separator.
pub fn listed(items: impl IntoIterator<Item = impl ToString>, between: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(between)
}

/// Formats millionths as a percentage: `999_000` becomes `99.9 %`.
pub fn percent(ppm: u64) -> String {
    format!("{} %", ppm as f64 / 10_000.0)
}

/// Writes data exactly to a pipe or a file, and escaped to a terminal.
pub fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    if std::io::stdout().is_terminal() { part(&String::from_utf8_lossy(bytes)) } else { write(bytes) }
}

/// Stdout as a file, for binary data that is too large for [`bytes`].
pub fn binary_stream() -> std::io::Result<File> {
    unless_terminal(std::io::stdout().as_fd().try_clone_to_owned()?.into())
}

pub fn unless_terminal(file: File) -> std::io::Result<File> {
    match file.is_terminal() {
        true => Err(std::io::Error::other("the output is binary; name a file, or redirect stdout")),
        false => Ok(file),
    }
}

fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Failure::new(OTHER, "")),
        Err(error) => Err(Failure::new(OTHER, format!("cannot write to stdout: {error}"))),
        Ok(()) => Ok(()),
    }
}

/// Refuses to write binary data to a terminal. Commands call it before they send any request.
pub fn check_binary(what: &str, out: Option<&Path>) -> Result<(), Failure> {
    if out.is_none() && std::io::stdout().is_terminal() {
        return Err(Failure::usage(format!("{what} is binary; name a file with --out, or redirect stdout")));
    }
    Ok(())
}

/// Writes a proof for `tercet verify` to a file, or to stdout.
pub fn binary(bytes: &[u8], out: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = out else { return self::bytes(bytes) };
    file(path, bytes)?;
    let (name, verify) = (path.display(), Command::new("tercet verify").path(path));
    tercet::tell!("wrote {name} ({} bytes); check it with `{verify}`", bytes.len());
    Ok(())
}

/// Writes a world-readable file atomically, so a failure leaves the old contents.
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
        table.add_row(cells(&row));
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
        table.add_rows(rows.map(|row| cells(&row)));
        self.widths = table.column_max_content_widths();
        let lines = trimmed(&table);
        lines.lines().skip(usize::from(!is_first)).map(|line| format!("{line}\n")).collect()
    }
}

/// Formats names and values, one pair per line. Empty values are left out.
pub fn fields(rows: &[(&str, String)]) -> String {
    let mut table = plain();
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) {
        table.add_row(cells(&[*name, value.as_str()]));
    }
    trimmed(&table)
}

/// Escapes each cell into one line, so that its text cannot forge a row.
fn cells(row: &[impl AsRef<str>]) -> Vec<String> {
    row.iter().map(|cell| escape(cell.as_ref()).into_owned()).collect()
}

fn plain() -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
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

/// One line of text, which `print` shows in this colour on a terminal.
pub fn paint(colour: Colour, text: &str) -> String {
    let text = escape(text);
    if coloured(std::io::stdout().is_terminal()) { painted(colour, &text) } else { text.into_owned() }
}

/// The SGR codes of the colours in their order, then that of the reset.
const CODES: [&str; 5] = ["32", "33", "31", "2", "0"];

/// Stands for a colour code until the text has been escaped. It is random, so that no other text contains it, and it consists of
/// Unicode tag characters, which have no width in a table.
static MARK: LazyLock<String> = LazyLock::new(|| {
    let mut random = [0; 12];
    getrandom::fill(&mut random).expect("the operating system has random bytes");
    random.into_iter().filter_map(|byte| tag(b' ' + byte % 64)).collect()
});

fn tag(ascii: u8) -> Option<char> {
    char::from_u32(0xe_0000 + u32::from(ascii))
}

fn mark(code: &str) -> String {
    MARK.chars().chain(code.bytes().chain(*b"m").filter_map(tag)).collect()
}

fn painted(colour: Colour, text: &str) -> String {
    format!("{}{text}{}", mark(CODES[colour as usize]), mark("0"))
}

pub fn level(level: Level) -> String {
    let colour = match level {
        Level::Sealed | Level::Final => Colour::Green,
        Level::Pending => Colour::Yellow,
        Level::Quarantined => Colour::Red,
    };
    paint(colour, tercet::events::level_name(level))
}

/// Adds thousands separators to a decimal: `-1234.5` becomes `-1,234.5`.
pub fn decimal(number: &str) -> String {
    let (sign, digits) = number.split_at(usize::from(number.starts_with('-')));
    let (whole, fraction) = digits.split_at(digits.find('.').unwrap_or(digits.len()));
    format!("{sign}{}{fraction}", whole.parse().map_or_else(|_| whole.to_owned(), grouped))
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

    const HOSTILE: &str = "a\x1b[31m\r\x7f\u{9b}\u{202e}\u{2066}\nFAKE\tROW";
    const ESCAPED: &str = r"a\u001b[31m\r\u007f\u009b\u202e\u2066\nFAKE\tROW";

    #[test]
    fn a_cell_cannot_control_the_terminal_or_forge_a_row() {
        let row = || vec![HOSTILE.to_owned()];
        assert_eq!(table(&["name"], [row()]), format!("NAME\n{ESCAPED}"));
        assert_eq!(Growing::default().rows(&["name"], [row()].into_iter()), format!("NAME\n{ESCAPED}\n"));
        assert_eq!(fields(&[(HOSTILE, HOSTILE.into())]), format!("{ESCAPED}  {ESCAPED}"));
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({ HOSTILE: [HOSTILE, "Grüße 😀"] });
        let printed = render(&format!("{value:#}"));
        assert!(printed.contains(ESCAPED) && printed.contains("Grüße 😀"), "{printed}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&printed).unwrap(), value);
    }

    #[test]
    fn only_our_own_colours_reach_the_terminal_and_they_take_no_width() {
        let rows = [vec![painted(Colour::Red, "up"), "\x1b[31mx".into()], vec!["down".into(), "y".into()]];
        assert_eq!(render(&table(&["a", "b"], rows)), "A     B\n\x1b[31mup\x1b[0m    \\u001b[31mx\ndown  y");
    }

    /// New code has to write through this module or `tell!`, so that it cannot forget to escape.
    #[test]
    fn no_other_code_writes_to_stdout_or_stderr() {
        const WRITERS: [&str; 3] = ["cli/kit/src/output.rs", "cli/src/main.rs", "src/base/terminal.rs"];
        const WRITES: [&str; 6] = ["print!(", "println!(", ".println(", "stdout()", "stderr()", "output::bytes("];
        const HARMLESS: [&str; 6] =
            ["is_terminal()", "is_closed(", "ProgressDrawTarget", "let stdout = ", "bytes(&script)", "bytes(&payload"];
        let client = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        let (mut paths, mut found) = (["src", "cli", "drill/src"].map(|it| client.join(it)).to_vec(), Vec::new());
        let is_source = |path: &Path| path.strip_prefix(client).unwrap().iter().any(|part| part == "src");
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if is_source(&path)
                && !WRITERS.iter().any(|writer| path.ends_with(writer))
                && !path.ends_with("tests.rs")
            {
                let text = std::fs::read_to_string(&path).unwrap();
                let code = text.lines().take_while(|line| *line != "#[cfg(test)]");
                let writes = code.filter(|line| !line.trim_start().starts_with("//")).filter(|line| {
                    WRITES.iter().any(|it| line.contains(it)) && !HARMLESS.iter().any(|it| line.contains(it))
                });
                found.extend(writes.map(|line| format!("{}: {}", path.display(), line.trim())));
            }
        }
        assert_eq!(found, [""; 0]);
    }
}
