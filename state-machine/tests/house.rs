//! Enforces this crate's layering by reading its sources: `base` and `finality` import nothing from higher layers,
//! domains never import each other, and dependency cycles stay small.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const FLOORS: [&str; 7] = ["base", "domains", "finality", "register", "queues", "audit", "billing"];
/// How many parts may know each other: events, mirrors, evidence, epochs, replacement, their backlog and the ledger that
/// they share.
const MOST_IN_A_CIRCLE: usize = 7;

type Sources = BTreeMap<String, String>;

/// The text of each part: a file or folder of a floor, or a file above them.
fn parts() -> Sources {
    fn gather(folder: &Path, part: &str, parts: &mut Sources) {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let (path, name) = (entry.path(), entry.file_name().into_string().unwrap());
            let inner = match part.split_once('/') {
                Some(_) => part.to_owned(),
                None if part.is_empty() => name.trim_end_matches(".rs").to_owned(),
                None => format!("{part}/{}", name.trim_end_matches(".rs")),
            };
            if path.is_dir() {
                gather(&path, &inner, parts);
            } else if inner != "lib" {
                parts.entry(inner).or_default().push_str(&fs::read_to_string(&path).unwrap());
            }
        }
    }
    let mut parts = Sources::new();
    gather(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "", &mut parts);
    parts
}

/// The identifier with which a text starts.
fn word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The text from the start of each item of the group `{a, b::{c, d}}`, or the whole text if it starts with no group.
fn items(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return vec![text];
    }
    let (mut items, mut depth) = (Vec::new(), 0);
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => items.push(text[at + 1..].trim_start()),
            _ => {}
        }
    }
    items.retain(|item| !word(item).is_empty());
    items
}

/// The parts and floors that a text names in paths from the crate's root, with or without groups.
fn named(text: &str) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    for path in text.split("crate::").skip(1).flat_map(items) {
        let first = word(path);
        match path[first.len()..].strip_prefix("::").filter(|_| FLOORS.contains(&first)) {
            Some(rest) => named.extend(items(rest).into_iter().map(|item| format!("{first}/{}", word(item)))),
            // Every floor may use the macro for planted bugs.
            None => named.extend((first != "mutant").then(|| first.to_owned())),
        }
    }
    named
}

#[test]
fn every_form_of_import_is_seen() {
    let text = "use crate::{audit, base::{ids::{A, B}, time}, state::State,\n}; use crate::queues; use crate::mutant;";
    assert_eq!(Vec::from_iter(named(text)), ["audit", "base/ids", "base/time", "queues", "state"]);
}

#[test]
fn nothing_knows_what_is_above_it_and_no_domain_knows_another() {
    for (part, text) in parts() {
        for other in named(&text) {
            let floor = |of: &str| FLOORS.iter().position(|floor| of.split('/').next() == Some(floor));
            let (here, there) = (floor(&part).unwrap_or(FLOORS.len()), floor(&other).unwrap_or(FLOORS.len()));
            // The signature of `audit::is_provisional` takes a `State`, and is part of a release.
            let is_released = part == "audit/mod" && other == "state";
            assert!(there <= here || is_released, "{part} imports {other}, which is above it");
            let apart = here == 1 && there == 1 && other != part && other != "domains/scope";
            assert!(!apart, "domain {part} imports {other}; what it has to know belongs into its scope");
        }
    }
}

#[test]
fn few_parts_know_each_other_in_a_circle() {
    let parts = parts();
    let mut reached: BTreeMap<&String, BTreeSet<String>> =
        parts.iter().map(|(part, text)| (part, named(text))).collect();
    for _ in &parts {
        let before = reached.clone();
        for others in reached.values_mut() {
            let further: Vec<String> = others.iter().filter_map(|it| before.get(it)).flatten().cloned().collect();
            others.extend(further);
        }
    }
    let circle = |part: &String| {
        let mutual = |other: &&String| reached[part].contains(*other) && reached[*other].contains(part);
        parts.keys().filter(mutual).cloned().collect::<Vec<_>>()
    };
    let largest = parts.keys().map(circle).max_by_key(Vec::len).unwrap();
    assert!(largest.len() > 1, "the sources are read wrongly: finality is a circle");
    assert!(largest.len() <= MOST_IN_A_CIRCLE, "{largest:?}");
}

/// The compiler checks that the prefixes differ. This test checks that each is used once, and none is the node's.
#[test]
fn no_two_tables_have_the_same_first_byte() {
    let parts = parts();
    let variants = parts["base/prefix"].lines().filter(|line| line.starts_with("    ") && !line.contains("//"));
    let mut listed = Vec::new();
    for line in variants.map(str::trim) {
        let (name, byte) = line.split_once(" = ").unwrap_or_else(|| panic!("{line} must state its byte"));
        let is_allowed = byte.starts_with("b'") && !byte.contains('\\') || byte.starts_with("0x") && byte < "0xff";
        assert!(is_allowed && !byte.contains("0xF"), "{name} needs a byte from 0x80 to 0xfe, in lower case");
        listed.push(name);
    }
    // These rows are not in a `Table`; `finality/logs.rs` builds their keys.
    let mut used = vec!["Events", "Bodies", "EventLists", "Leaves", "MerkleNodes"];
    // Only the node uses these.
    used.extend(["PageIndex", "Pages", "PayloadPages"]);
    used.extend(parts.values().flat_map(|text| text.split("Table::new(Prefix::").skip(1).map(word)));
    listed.sort_unstable();
    used.sort_unstable();
    assert_eq!(used, listed);
}

#[test]
fn only_one_file_gives_rules_versions_their_numbers() {
    for (part, text) in parts().into_iter().filter(|(part, _)| part != "base/rules" && part != "base/declared") {
        let has_number = text.split("SINCE: u32 = ").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        assert!(!has_number, "{part} must take its rules version from base/rules.rs");
    }
}
