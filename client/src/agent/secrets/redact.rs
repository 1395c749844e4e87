//! Removes secret values from text. Redaction finds a value verbatim, in base64, and line by line if the value has
//! several lines. It cannot find a value that a program printed in any other form.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use std::collections::BTreeSet;

const MARK: &str = "[redacted]";
/// The minimum lengths of a secret value, and of one line of a multi-line value, for it to be redacted. Shorter strings
/// occur in ordinary text, where redacting them would reveal them.
const MIN_VALUE_BYTES: usize = 4;
const MIN_LINE_BYTES: usize = 8;

/// Hides secret values in text. It holds the strings to hide: each value, its lines and its base64.
#[derive(Default, Clone)]
pub struct Redactor(BTreeSet<String>);

impl Redactor {
    pub fn add(&mut self, value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        if text.trim().len() >= MIN_VALUE_BYTES {
            let lines = text.lines().map(str::trim).filter(|line| line.len() >= MIN_LINE_BYTES);
            self.0.extend(lines.chain([text.trim()]).map(str::to_owned));
            self.0.insert(STANDARD_NO_PAD.encode(value));
        }
    }

    /// Hides the secret values in `text`, and truncates the result after `max_bytes` of the original. A value that
    /// straddles that limit is still hidden.
    pub fn apply(&self, text: &str, max_bytes: usize) -> String {
        let found = self.0.iter().flat_map(|secret| text.match_indices(secret.as_str()));
        let mut found: Vec<(usize, usize)> = found.map(|(at, secret)| (at, at + secret.len())).collect();
        found.sort_unstable();
        let cut = text.floor_char_boundary(max_bytes);
        let (mut out, mut done) = (String::new(), 0);
        for (start, end) in found.into_iter().filter(|(start, _)| *start < cut) {
            if start >= done {
                out.extend([&text[done..start], MARK]);
            }
            done = done.max(end);
        }
        out.push_str(&text[done.min(cut)..cut]);
        if cut.max(done) < text.len() {
            out.push_str("[cut]");
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redacted(values: &[&str], text: &str, max_bytes: usize) -> String {
        let mut redactor = Redactor::default();
        values.iter().for_each(|value| redactor.add(value.as_bytes()));
        redactor.apply(text, max_bytes)
    }

    #[test]
    fn values_their_base64_and_their_lines_are_hidden() {
        let values = ["hunter2\n", "ter2-and-more", "{\n  first-long-line\r\n}", "on"];
        assert_eq!(redacted(&values, "db://u:hunter2@db on {", 99), "db://u:[redacted]@db on {");
        assert_eq!(redacted(&values, "hunter2-and-more!", 99), "[redacted]!", "two values overlap");
        assert_eq!(redacted(&values, "aHVudGVyMgo= first-long-line", 99), "[redacted]= [redacted]");
    }

    #[test]
    fn a_cut_reveals_no_part_of_a_value_and_splits_no_character() {
        assert_eq!(redacted(&["hunter2"], "pw=hunter2 and more", 6), "pw=[redacted][cut]");
        assert_eq!(redacted(&[], "äää", 3), "ä[cut]");
    }
}
