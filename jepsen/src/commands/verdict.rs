//! The short output that `sim`, `replay` and `real` share: the first cause on top, labelled lines, and PASS or FAIL at the end.

use super::{Failed, Output, not_shown};
use anyhow::Result;
use jepsen::checker::Cause;

/// The most characters of a description. The report has all of it.
const MAX_CHARS: usize = 300;
/// A list continues on the next line after this many characters.
const LIST_WIDTH: usize = 110;

/// How a run ended, in one line.
pub enum Outcome {
    Passed(String),
    /// Nothing is broken, but nothing is proven either.
    Quiet(String),
    Failed(String),
}

impl Outcome {
    /// Prints the last line, and returns the command's result.
    pub fn conclude(self, output: &Output) -> Result<()> {
        let why = match self {
            Self::Failed(why) => why,
            Self::Quiet(why) => format!("the run proves nothing: {why}"),
            Self::Passed(_) if output.json() => return Ok(()),
            Self::Passed(what) => {
                println!("PASS: {what}");
                return Ok(());
            }
        };
        if output.json() {
            return not_shown(why);
        }
        println!("FAIL: {}", brief(&why));
        Err(Failed.into())
    }
}

/// Prints text for people. Beside JSON, it goes to standard error.
pub fn say(output: &Output, text: &str) {
    if output.json() { eprintln!("{text}") } else { println!("{text}") }
}

pub fn line(label: &str, text: &str) -> String {
    format!("{label:<9}{text}")
}

/// A labelled list, on as many lines as it needs.
pub fn list(label: &str, items: impl IntoIterator<Item = String>) -> String {
    let mut lines: Vec<String> = Vec::new();
    for item in items {
        match lines.last_mut() {
            Some(last) if last.len() + item.len() < LIST_WIDTH => *last += &format!(", {item}"),
            _ => lines.push(item),
        }
    }
    if lines.is_empty() {
        lines.push("none".into());
    }
    line(label, &lines.join(&format!(",\n{}", line("", ""))))
}

/// Two or three lines: the invariant, what broke it, and the last error that a client saw.
pub fn cause(cause: &Cause) -> String {
    let when = cause.time_ms.map_or(String::new(), |ms| format!(" at {:.1} s", ms as f64 / 1000.0));
    let mut lines = vec![line("cause", &format!("\"{}\" failed{when}", cause.invariant)), line("", &brief(&cause.why))];
    let last_error = cause.state.as_ref().and_then(|state| state.last_error.as_ref());
    lines.extend(last_error.map(|error| line("", &format!("last error: {}", brief(error)))));
    lines.join("\n")
}

/// One line of bounded length, whatever a node or a panic wrote.
pub fn brief(text: &str) -> String {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// A number with its noun: `1 seed`, `2 seeds`.
pub fn counted(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
