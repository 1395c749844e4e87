//! Post-processing for all arguments and help texts: enum values are case-insensitive (the CLI prints levels in
//! capitals), duration options list the accepted formats, and paragraphs are wrapped to the terminal width.

use clap::{Arg, Command};

/// The placeholder for a duration's value in every help text.
const DURATION: &str = "DURATION";
const SPELLINGS: &str = "[such as 500ms, 3s, 1m30s; a bare number is seconds]";

pub fn polished(command: Command) -> Command {
    let command = command.mut_args(argument).mut_subcommands(polished);
    match command.get_after_help().map(|text| flowing(&text.to_string())) {
        Some(text) => command.after_help(text),
        None => command,
    }
}

fn argument(argument: Arg) -> Arg {
    let takes_value = argument.get_action().takes_values();
    let is_duration = argument.get_value_names().is_some_and(|names| names.iter().any(|name| name == DURATION));
    let argument = match argument.get_help().filter(|_| is_duration).map(|help| format!("{help} {SPELLINGS}")) {
        Some(help) => argument.help(help),
        None => argument,
    };
    if takes_value && !argument.get_possible_values().is_empty() { argument.ignore_case(true) } else { argument }
}

/// Joins the lines of each paragraph. Examples are indented, and stay as they are.
fn flowing(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut in_paragraph = false;
    for line in text.lines() {
        let continues = !line.is_empty() && !line.starts_with(' ');
        if !out.is_empty() {
            out.push(if in_paragraph && continues { ' ' } else { '\n' });
        }
        out.push_str(line);
        in_paragraph = continues;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paragraphs_flow_and_examples_stay() {
        let text = "Examples:\n  tercet a\n  tercet b\n\nA sentence that\nwas broken. Another.\n\nLast.";
        let flowing = flowing(text);
        assert_eq!(flowing, "Examples:\n  tercet a\n  tercet b\n\nA sentence that was broken. Another.\n\nLast.");
    }
}
