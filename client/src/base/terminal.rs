//! Text for people: numbers, and messages on stderr. Messages often quote text that other users chose, so it is escaped here, on output.

use icu_properties::props::{
    BinaryProperty, DefaultIgnorableCodePoint, EnumeratedProperty, GeneralCategory, GeneralCategoryGroup,
};
use std::io::Write;
use std::sync::OnceLock;
use tercet_core::quote::escape_lines;

/// Like stderr, which it stands for, it belongs to the whole process.
static REDIRECTED: OnceLock<fn(&str)> = OnceLock::new();

/// Writes one message; [`tell!`](crate::tell) calls this. A closed stderr is ignored, because it must not stop an agent.
pub fn tell(message: &str) {
    if let Some(write) = REDIRECTED.get() {
        return write(message);
    }
    let _ = std::io::stderr().write_all(format!("{}\n", escape_message(message)).as_bytes());
}

/// Gives all further messages to `write`, which must escape them. Only the first call counts.
#[doc(hidden)]
pub fn redirect(write: fn(&str)) {
    REDIRECTED.get_or_init(|| write);
}

/// Escapes control characters, and indents every line after the first, so that quoted text cannot pose as a message of its own.
pub fn escape_message(message: &str) -> String {
    escape_lines(message).replace('\n', "\n  ")
}

/// Adds thousands separators: 1234567 becomes 1,234,567.
pub fn grouped(number: u64) -> String {
    if number < 1_000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1_000), number % 1_000) }
}

/// Formats a count with its noun, such as `1 queue` or `2 queues`.
pub fn plural(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// Escapes the characters without a shape, such as a zero-width space, by which two payees could look alike.
pub fn visible(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_ascii() || has_shape(c) { c.to_string() } else { c.escape_unicode().to_string() })
        .collect()
}

/// `escape_debug` would also escape combining marks, which many scripts need.
fn has_shape(c: char) -> bool {
    let blank = GeneralCategoryGroup::Other.union(GeneralCategoryGroup::Separator);
    !blank.contains(GeneralCategory::for_char(c)) && !DefaultIgnorableCodePoint::for_char(c)
}

#[cfg(test)]
#[test]
fn characters_without_a_shape_are_shown_and_other_scripts_stay() {
    assert_eq!(visible("\"b\u{200b}ob\u{e0041}\" Zoë हिंदी"), "\"b\\u{200b}ob\\u{e0041}\" Zoë हिंदी");
    assert_eq!(visible("a\u{a0}b\u{3164}\u{fe0f}"), "a\\u{a0}b\\u{3164}\\u{fe0f}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_cannot_control_the_terminal_or_begin_a_message() {
        let escaped = escape_message("token a\x1b[2J\r\u{9b}\u{202e}\nerror: forged");
        assert_eq!(escaped, "token a\\u001b[2J\\r\\u009b\\u202e\n  error: forged");
    }
}
