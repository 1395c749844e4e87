//! The version of a program. Two programs of one version number can know different rules, so both identify it.

use serde::Serialize;
use std::fmt;
use std::sync::LazyLock;
use tercet_core::register::RULES;

/// A program's version, and the highest register rules that it knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Program {
    pub version: String,
    /// `None` if the node did not tell. Before 0.3.0, a node tells only administrators.
    pub known_rules: Option<u32>,
}

impl Program {
    pub fn new(version: impl Into<String>, known_rules: Option<u32>) -> Self {
        Self { version: version.into(), known_rules }
    }

    /// The text of `--version`. Packaging takes the version number from its first word.
    pub fn own_version() -> &'static str {
        static TEXT: LazyLock<String> =
            LazyLock::new(|| Program::new(env!("CARGO_PKG_VERSION"), Some(RULES)).to_string());
        &TEXT
    }

    /// The program with the highest version, and of those the one with the highest rules.
    pub fn newest<'a>(programs: impl IntoIterator<Item = &'a Self>) -> Option<&'a Self> {
        programs.into_iter().max_by_key(|program| {
            let numbers = program.version.split(['.', '-', '+']).map_while(|part| part.parse::<u64>().ok());
            (Vec::from_iter(numbers), program.known_rules)
        })
    }

    /// Whether this program is known to differ from the [newest](Self::newest) one.
    pub fn is_behind(&self, newest: &Self) -> bool {
        self.version != newest.version || (self.known_rules.is_some() && self.known_rules < newest.known_rules)
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.known_rules {
            Some(rules) => write!(f, "{} (rules {rules})", self.version),
            None => write!(f, "{} (rules unknown)", self.version),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_compared_by_version_and_then_by_rules() {
        let all = [("0.2.3", Some(8)), ("0.2.3", Some(9)), ("0.2.3", None), ("0.2.10", None)]
            .map(|(version, rules)| Program::new(version, rules));
        let behind = |programs: &[Program]| {
            let newest = Program::newest(programs).unwrap();
            Vec::from_iter(programs.iter().map(|program| program.is_behind(newest)))
        };
        assert_eq!(behind(&all[..3]), [true, false, false]);
        assert_eq!(behind(&all), [true, true, true, false]);
    }

    #[test]
    fn the_own_version_begins_with_its_number_and_names_the_rules() {
        assert_eq!(Program::own_version(), format!("{} (rules {RULES})", env!("CARGO_PKG_VERSION")));
    }
}
