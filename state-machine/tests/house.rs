//! Enforces the layering of this crate and its kernel by reading their sources: no layer imports a higher one, domains
//! never import each other, and dependency cycles stay small.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The layers from the lowest to the highest. `kernel-domains` is the kernel's folder `domains`. The kernel ends with
/// the register, so neither that nor finality knows any other domain.
const FLOORS: [&str; 9] =
    ["base", "ordering", "kernel-domains", "finality", "register", "domains", "queues", "audit", "billing"];
const KERNEL_DOMAINS: [&str; 3] = ["domains/leases", "domains/tenants", "domains/view"];
/// How many parts may know each other: events, mirrors, evidence, epochs, replacement, their backlog and the ledger that
/// they share.
const MOST_IN_A_CIRCLE: usize = 7;

type Sources = BTreeMap<String, String>;

/// The text of each part: a file or folder of a floor, or a file above them. `lib.rs` and `register.rs` only re-export.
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
            } else if inner != "lib" && inner != "register" {
                parts.entry(inner).or_default().push_str(&fs::read_to_string(&path).unwrap());
            }
        }
    }
    let mut parts = Sources::new();
    for folder in ["kernel/src", "src"] {
        gather(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), "", &mut parts);
    }
    parts
}

/// The position of a part's floor in [`FLOORS`]. The files above the floors share the next one.
fn floor(part: &str) -> usize {
    let name = if KERNEL_DOMAINS.contains(&part) { "kernel-domains" } else { part.split('/').next().unwrap() };
    FLOORS.iter().position(|floor| *floor == name).unwrap_or(FLOORS.len())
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
    for path in text.replace("tercet_kernel::", "crate::").split("crate::").skip(1).flat_map(items) {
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
            assert!(floor(&other) <= floor(&part), "{part} imports {other}, which is above it");

            // A domain sees neither finality nor the register. `domains/mod.rs` re-exports the kernel's domains.
            let is_allowed = floor(&other) == 0 || other == part || other == "domains/view";
            let is_domain = part.starts_with("domains/") && part != "domains/mod";
            assert!(
                is_allowed || !is_domain,
                "domain {part} imports {other}; what it has to know belongs into its view"
            );
        }
    }
}

/// `register::ordering::handover` shows that the checks of the rules before these calls work.
#[test]
fn only_three_calls_reach_the_legacy_protocol_and_each_follows_a_check_of_the_rules() {
    let parts = parts();
    let (legacy, live): (Sources, Sources) = parts.into_iter().partition(|(part, _)| part == "register/legacy");

    let mut calls = Vec::new();
    for text in live.values() {
        for (at, _) in text.match_indices("legacy::").filter(|(at, _)| text[*at..].split_once('(').is_some_and(is_call))
        {
            let lines_before = Vec::from_iter(text[..at].lines().rev().take(2)).concat();
            assert!(lines_before.contains("if !has_terms("), "{lines_before}");
            calls.push(word(&text[at + "legacy::".len()..]));
        }
    }
    assert_eq!(calls, ["apply", "before_learning", "settle"]);

    // Its methods of `Register` are visible only within the folder. Other files load its state and nothing more.
    let wider =
        legacy["register/legacy"].lines().filter(|line| line.contains("pub(in ") || line.contains("pub(crate) "));
    let functions = Vec::from_iter(wider.filter_map(|line| line.split_once(" fn ")).map(|(_, rest)| word(rest)));
    assert!(functions.iter().all(|name| *name == "load"), "{functions:?}");

    fn is_call((path, _): (&str, &str)) -> bool {
        path.strip_prefix("legacy::").is_some_and(|name| name == word(name))
    }
}

#[test]
fn the_kernel_has_no_other_domain() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("kernel/src/domains");
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let parts = names.filter(|name| name != "mod.rs").map(|name| format!("domains/{}", name.trim_end_matches(".rs")));
    assert_eq!(BTreeSet::from_iter(parts), KERNEL_DOMAINS.map(String::from).into());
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
