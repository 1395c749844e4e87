//! Reads the source for the places where one cloud's answer loses its type, and for commands that are printed without the builder.

use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const LIST: &str = "tests/believed.txt";
const HEAD: &str = "# Each use of one cloud's answer without a quorum: `believe` with its reason, and `verify_with` and `quorum_unless_only` with their callers.
# A reviewer checks that a lie is harmless there, or that a signature or a trusted hash is checked.
# `UPDATE_GOLDENFILES=1 tests/run believed::` rewrites this file.\n";

#[test]
fn every_use_of_one_clouds_answer_is_listed() {
    let mut listed = String::from(HEAD);
    for (path, code) in sources(&["client", "node"]) {
        let mut uses = Vec::new();
        for (at, call) in code.match_indices(".believe(") {
            let reason = code[at + call.len()..].trim_start().strip_prefix('"').and_then(|rest| rest.split('"').next());
            uses.push(format!("believe: {}", reason.unwrap_or_else(|| panic!("{path}: write the reason at the call"))));
        }
        assert!(!code.contains("::believe"), "{path}: call `believe` as a method");
        uses.extend(
            code.match_indices(".verify_with(").map(|(at, _)| format!("verify: {}", function_around(&code, at))),
        );
        let chosen = code.match_indices(".quorum_unless_only(");
        uses.extend(chosen.map(|(at, _)| format!("only with --cloud: {}", function_around(&code, at))));
        if !uses.is_empty() {
            listed += &format!("\n{path}\n  {}\n", uses.join("\n  "));
        }
    }
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(Path::new(ROOT).join(LIST), &listed).unwrap();
    }
    let known = read(LIST);
    let new = Vec::from_iter(listed.lines().filter(|line| !known.contains(line)));
    assert!(known == listed, "{LIST} differs from the code, and UPDATE_GOLDENFILES=1 rewrites it. New: {new:#?}");
}

#[test]
fn no_printed_command_has_a_value_that_the_builder_did_not_quote() {
    let mut found = Vec::new();
    for (path, code) in sources(&["client", "node", "state-machine"]) {
        for start in ["`tercet ", "`tercetd ", "format!(\"tercet ", "format!(\"tercetd ", "`sudo "] {
            let commands =
                code.match_indices(start).map(|(at, _)| code[at + start.len()..].split(['`', '"']).next().unwrap());
            found.extend(commands.filter(|it| it.replace("{{", "").contains('{')).map(|it| format!("{path}: {it}")));
        }
    }
    assert!(found.is_empty(), "build these with `quote::Command`: {found:#?}");
}

/// The path and the code of each source file of the programs, without comments and tests.
fn sources(folders: &[&str]) -> Vec<(String, String)> {
    let (mut paths, mut files) = (Vec::from_iter(folders.iter().map(ToString::to_string)), Vec::new());
    while let Some(path) = paths.pop() {
        if let Ok(entries) = std::fs::read_dir(Path::new(ROOT).join(&path)) {
            let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            paths.extend(
                names
                    .filter(|name| !name.trim_end_matches(".rs").ends_with("tests"))
                    .map(|name| format!("{path}/{name}")),
            );
        } else if path.ends_with(".rs") {
            let text = read(&path);
            let is_tests = |at: &usize| text[*at..].lines().nth(2).is_some_and(|line| line.ends_with("mod tests {"));
            let end = text.match_indices("\n#[cfg(test)]").map(|(at, _)| at).find(is_tests).unwrap_or(text.len());
            let code = Vec::from_iter(text[..end].lines().filter(|line| !line.trim_start().starts_with("//")));
            files.push((path, code.join("\n")));
        }
    }
    files.sort();
    files
}

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(ROOT).join(path)).unwrap()
}

fn function_around(code: &str, at: usize) -> &str {
    identifier(code[..at].rsplit_once("fn ").unwrap().1)
}

fn identifier(text: &str) -> &str {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').next().unwrap()
}
