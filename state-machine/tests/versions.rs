//! Reads the sources of the workspace, so that no code for old programs returns. A node serves only under today's rules,
//! so only `apply` and the readers of stored data have a reason to ask for a version.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The files of the node and the client that may name a version of the rules, each with its reason.
const MAY_NAME_RULES: [(&str, &str); 6] = [
    ("client/src/cluster/status/details.rs", "shows the rules that each node reports"),
    ("node/federation/src/domains/services/assignments.rs", "reads the rules of a stored block"),
    ("node/http/src/resources/cluster/status.rs", "shows the rules that the cloud has adopted"),
    ("node/raft/src/apply.rs", "refuses a stored state of newer rules"),
    ("node/shared/api/src/status.rs", "has the field that shows the adopted rules"),
    ("node/shared/backup/src/lib.rs", "reads the headers of old backups"),
];

/// The names that give a version of the rules, besides the constants that end in `SINCE` or `_RULES`.
const VERSIONS: [&str; 7] =
    ["LAST_AUTOMATIC", "adopted_rules", "block_and_rules", "first_rules", "latest_rules", "learnt_rules", "rules_of"];

/// The text of each Rust file in these folders, by its path in the workspace.
fn sources(folders: &[&str]) -> BTreeMap<String, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut sources = BTreeMap::new();
    let mut unread = Vec::from_iter(folders.iter().map(ToString::to_string));

    while let Some(folder) = unread.pop() {
        for entry in fs::read_dir(root.join(&folder)).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            let path = format!("{folder}/{name}");
            if entry.file_type().unwrap().is_dir() && name != "target" && !name.starts_with('.') {
                unread.push(path);
            } else if name.ends_with(".rs") {
                sources.insert(path, fs::read_to_string(entry.path()).unwrap());
            }
        }
    }
    sources
}

/// The lines of a file without its comments and its unit tests.
fn product_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().take_while(|line| line.starts_with(' ') || !line.ends_with("mod tests {"));
    lines.map(str::trim).filter(|line| !line.starts_with("//"))
}

fn names_version(line: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let is_version = |word: &str| word.ends_with("SINCE") || word.ends_with("_RULES") || VERSIONS.contains(&word);

    let is_rules = |operand: &str| operand.split(|c| !is_name(c)).any(|word| word.ends_with("rules"));
    let is_number = |operand: &str| operand.trim_start_matches("Some(").starts_with(|c: char| c.is_ascii_digit());
    let compares = |[left, sign, right]: &[&str; 3]| {
        ["<", "<=", "==", "!=", ">=", ">"].contains(sign)
            && (is_rules(left) && is_number(right) || is_number(left) && is_rules(right))
    };

    line.split(|c| !is_name(c)).any(is_version) || Vec::from_iter(line.split(' ')).array_windows().any(compares)
}

#[test]
fn every_form_of_a_gate_is_seen() {
    let gates = [
        "use tercet_core::rules::PEERS_SINCE;",
        "if known >= members::SINCE {",
        "const OLD_RULES: u32 = 8;",
        "register.learnt_rules(records)?",
        "if header.rules < 11 {",
        "status.known_rules >= Some(12)",
        "if 9 <= shared.rules() {",
    ];
    assert_eq!(gates.map(names_version), [true; 7]);
    assert_eq!(["if header.rules > RULES {", "if since < 11 {"].map(names_version), [false; 2]);

    let file = "// A_SINCE\nfn a() {}\n#[cfg(test)]\nmod tests {\n    use B_SINCE;\n}";
    assert!(!product_lines(file).any(names_version));
}

#[test]
fn only_the_listed_files_of_the_node_and_the_client_name_a_version_of_the_rules() {
    let mut gates = BTreeMap::new();
    for (path, text) in sources(&["client", "node"]) {
        let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
        if !is_test && let Some(line) = product_lines(&text).find(|line| names_version(line)) {
            gates.insert(path, line.to_owned());
        }
    }

    for (path, reason) in MAY_NAME_RULES {
        assert!(gates.remove(path).is_some(), "{path} ({reason}) names no version any more; remove it from the list");
    }
    assert!(gates.is_empty(), "a running node always has today's rules; delete these conditions: {gates:#?}");
}

#[test]
fn nothing_is_deprecated() {
    // In two parts, so that this file does not match.
    let attribute = concat!("#[", "deprecated");
    for (path, text) in sources(&["client", "docs", "jepsen", "node", "state-machine", "tests"]) {
        assert!(!text.contains(attribute), "{path}: delete the item, and name its replacement in the changelog");
    }
}
