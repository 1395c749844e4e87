//! The version of a program. Two programs of one version number can know different rules, so both identify it.

use serde::Serialize;
use std::fmt;
use std::sync::LazyLock;
use tercet_core::register::RULES;

/// The longest version number that is accepted from a node.
const MAX_VERSION_BYTES: usize = 32;

/// A program's version, and the highest register rules that it knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Program {
    pub version: String,
    /// `None` if the node did not tell.
    pub known_rules: Option<u32>,
}

impl Program {
    pub fn new(version: impl Into<String>, known_rules: Option<u32>) -> Self {
        Self { version: version.into(), known_rules }
    }

    /// Whether a node's text can be a version, and so be shown as one.
    #[doc(hidden)]
    pub fn is_version(text: &str) -> bool {
        text.len() <= MAX_VERSION_BYTES
            && text.starts_with(|char: char| char.is_ascii_digit())
            && text.chars().all(|char| char.is_ascii_alphanumeric() || ".-+".contains(char))
    }

    /// The text of `--version`. Packaging takes the version number from its first word.
    #[doc(hidden)]
    pub fn own_version() -> &'static str {
        static TEXT: LazyLock<String> =
            LazyLock::new(|| Program::new(env!("CARGO_PKG_VERSION"), Some(RULES)).to_string());
        &TEXT
    }

    /// The program with the highest version, and of those the one with the highest rules.
    pub fn newest<'a>(programs: impl IntoIterator<Item = &'a Self>) -> Option<&'a Self> {
        programs.into_iter().max_by_key(|program| (program.rank(), program.known_rules))
    }

    /// Whether this program is known to be older than the [newest](Self::newest) one.
    pub fn is_behind(&self, newest: &Self) -> bool {
        self.rank() < newest.rank() || (self.known_rules.is_some() && self.known_rules < newest.known_rules)
    }

    /// The precedence of Semantic Versioning: a pre-release comes before its release, and build metadata does not count.
    fn rank(&self) -> impl Ord {
        let version = self.version.split('+').next().unwrap_or_default();
        let (release, pre) = version.split_once('-').unwrap_or((version, ""));
        let parts = |text: &str| Vec::from_iter(text.split('.').map(|it| it.parse::<u64>().map_err(|_| it.to_owned())));
        (parts(release), pre.is_empty(), parts(pre))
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
    fn a_pre_release_is_behind_its_release_and_a_build_is_not() {
        let ascending = ["0.3.0-1", "0.3.0-rc.2", "0.3.0-rc.10", "0.3.0", "0.10.0"].map(|it| Program::new(it, Some(9)));
        for pair in ascending.windows(2) {
            assert!(pair[0].is_behind(&pair[1]) && !pair[1].is_behind(&pair[0]), "{pair:?}");
        }
        assert!(!ascending[3].is_behind(&Program::new("0.3.0+abc", Some(9))));
    }

    #[test]
    fn the_own_version_begins_with_its_number_and_names_the_rules() {
        assert_eq!(Program::own_version(), format!("{} (rules {RULES})", env!("CARGO_PKG_VERSION")));
    }
}
