//! Enforces this crate's layering by reading its sources: `base` and `finality` import nothing from higher layers,
//! domains never import each other, and dependency cycles stay small.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use tercet_core::records::{BODIES, EVENTS, LEDGER};

const FLOORS: [&str; 7] = ["base", "domains", "finality", "register", "queues", "audit", "billing"];
/// How many parts may know each other: events, mirrors, evidence, epochs, their backlog and the ledger that they share.
const MOST_IN_A_CIRCLE: usize = 6;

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
            } else if !inner.ends_with("/mod") && inner != "lib" {
                parts.entry(inner).or_default().push_str(&fs::read_to_string(&path).unwrap());
            }
        }
    }
    let mut parts = Sources::new();
    gather(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "", &mut parts);
    parts
}

/// The parts that a text names: `crate::floor::part`, `crate::floor::{part, part}`, `crate::part`.
fn named(text: &str) -> BTreeSet<String> {
    let word =
        |text: &str| text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default().to_owned();
    let mut named = BTreeSet::new();
    for path in text.split("crate::").skip(1) {
        let first = word(path);
        let Some(rest) = path.strip_prefix(&first).and_then(|rest| rest.strip_prefix("::")) else { continue };
        if !FLOORS.contains(&first.as_str()) {
            named.insert(first);
            continue;
        }
        let Some(group) = rest.strip_prefix('{') else {
            named.insert(format!("{first}/{}", word(rest)));
            continue;
        };
        let mut depth = 0;
        let outermost = group.chars().take_while(|c| {
            depth += i32::from(*c == '{') - i32::from(*c == '}');
            depth >= 0
        });
        let mut depth = 0;
        let items: String = outermost
            .filter(|c| {
                depth += i32::from(*c == '{') - i32::from(*c == '}');
                depth == 0 && *c != '}'
            })
            .collect();
        named.extend(items.split(',').map(|item| format!("{first}/{}", word(item.trim()))));
    }
    named
}

#[test]
fn nothing_knows_what_is_above_it_and_no_domain_knows_another() {
    for (part, text) in parts() {
        for other in named(&text) {
            let floor = |of: &str| FLOORS.iter().position(|floor| of.split('/').next() == Some(floor));
            let (here, there) = (floor(&part).unwrap_or(FLOORS.len()), floor(&other).unwrap_or(FLOORS.len()));
            assert!(there <= here, "{part} imports {other}, which is above it");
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

#[test]
fn no_two_tables_have_the_same_first_byte() {
    let mut taken: Vec<u8> = [&LEDGER[..], &[BODIES, EVENTS]].concat();
    for text in parts().into_values() {
        let tables = text.split("Table::new(b'").skip(1).filter(|rest| rest.as_bytes()[1] == b'\'');
        taken.extend(tables.filter(|rest| !rest.starts_with('x')).map(|rest| rest.as_bytes()[0]));
    }
    let all = taken.len();
    taken.sort_unstable();
    taken.dedup();
    assert_eq!(taken.len(), all, "{:?}", String::from_utf8_lossy(&taken));
    assert!(all > LEDGER.len() + 2 + 5, "the sources are read wrongly: there are more tables");
}
