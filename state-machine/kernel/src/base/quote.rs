//! Quotes untrusted text for display. IDs, sources and paths may contain anything, so printed shell commands are built
//! with [`Command`], and messages pass them through [`shown`]. That prevents a name from changing what a pasted
//! command does, or from being invisible on screen.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt;

/// A shell command for the user to paste. Its fixed words are literals, and every value is quoted, so no value can
/// change what it does.
///
/// ```
/// use tercet_kernel::base::quote::Command;
///
/// let command = Command::new("tercet event get").arg("a $(b)").option("--source", "-shop").words("--wait final");
/// assert_eq!(command.to_string(), "tercet event get 'a $(b)' --source=-shop --wait final");
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Command {
    line: String,
    /// The arguments from the first one that starts with a dash. They go after `--`, so that they are not read as
    /// options.
    operands: String,
}

impl Command {
    /// Starts with fixed words, such as `tercet service logs`.
    pub fn new(words: &'static str) -> Self {
        Self { line: words.to_owned(), operands: String::new() }
    }

    /// Starts with the path of a program.
    pub fn program(path: impl AsRef<OsStr>) -> Self {
        Self { line: word(path), operands: String::new() }
    }

    /// Adds fixed words: a subcommand, flags, or a placeholder such as `FILE`.
    pub fn words(self, words: &'static str) -> Self {
        self.push(words)
    }

    /// Adds a positional argument.
    pub fn arg(self, value: impl fmt::Display) -> Self {
        self.path(value.to_string())
    }

    /// Adds a positional argument that need not be UTF-8.
    pub fn path(mut self, value: impl AsRef<OsStr>) -> Self {
        let bytes = value.as_ref().as_encoded_bytes();
        if self.operands.is_empty() && !matches!(bytes, [b'-', _, ..]) {
            return self.push(&word(value));
        }
        self.operands = format!("{} {}", self.operands, word(value));
        self
    }

    /// Adds an option with its value.
    pub fn option(self, name: &'static str, value: impl fmt::Display) -> Self {
        self.path_option(name, value.to_string())
    }

    /// Adds `--name=value`, for an option whose value may be left out.
    pub fn joined_option(self, name: &'static str, value: impl fmt::Display) -> Self {
        self.push(&format!("{name}={}", word(value.to_string())))
    }

    /// Adds an option for each value, and so nothing for `None`.
    pub fn options(self, name: &'static str, values: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        values.into_iter().fold(self, |command, value| command.option(name, value))
    }

    /// Adds an option whose value need not be UTF-8.
    pub fn path_option(self, name: &'static str, value: impl AsRef<OsStr>) -> Self {
        self.push(&option(name, value))
    }

    fn push(mut self, words: &str) -> Self {
        self.line = format!("{} {words}", self.line);
        self
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.operands.is_empty() { "" } else { " --" };
        write!(f, "{}{separator}{}", self.line, self.operands)
    }
}

/// Escapes a message from a source that may lie, for one line. Backticks mark a command for pasting, so they become
/// double quotes around anything that a shell would expand, redirect or split into several commands.
pub fn inert(text: &str) -> String {
    let is_one_command = |span: &str| {
        let has_syntax = |unquoted: &str| unquoted.contains(['$', ';', '|', '&', '<', '>', '(', ')', '\\', '"', '!']);
        span.matches('\'').count().is_multiple_of(2) && !span.split('\'').step_by(2).any(has_syntax)
    };
    let text = escape(text);
    let mut parts = text.split('`');
    let mut out = parts.next().unwrap_or_default().to_owned();
    while let Some(span) = parts.next() {
        match parts.next() {
            Some(rest) if is_one_command(span) => out.extend(["`", span, "`", rest]),
            Some(rest) => out.extend(["\"", span, "\"", rest]),
            None => out.extend(["\"", span]),
        }
    }
    out
}

/// Quotes a text as one shell word that expands to exactly that text. Plain names stay unquoted.
pub fn word(text: impl AsRef<OsStr>) -> String {
    let text = text.as_ref();
    let bytes = text.as_encoded_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_@%+:,./-".contains(byte);
    match text.to_str() {
        Some(text) if !text.is_empty() && bytes.iter().all(is_plain) => text.to_owned(),
        Some(text) if !text.chars().any(is_hidden) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => escaped(bytes),
    }
}

/// Formats an option and its quoted value for a shell: `--id order-17`. A value that starts with a dash is joined with
/// `=`, so that it is not read as another option.
pub fn option(name: &str, value: impl AsRef<OsStr>) -> String {
    let value = value.as_ref();
    let tie = if value.as_encoded_bytes().starts_with(b"-") { '=' } else { ' ' };
    format!("{name}{tie}{}", word(value))
}

/// Puts a text in double quotes for a message. Invisible characters, quotes and backslashes are escaped; accents and
/// emoji are kept.
pub fn shown(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for char in text.chars() {
        match char {
            '"' | '\\' => out.extend(['\\', char]),
            char if is_hidden(char) => out.extend(char.escape_default()),
            char => out.push(char),
        }
    }
    out.push('"');
    out
}

/// The maximum length of an error message in bytes, however much input it quotes.
pub const MAX_REFUSAL_BYTES: usize = 2_048;

/// The first 80 characters of an input, for an error that quotes it.
pub(crate) fn shorten(text: &str) -> String {
    text.chars().take(80).collect()
}

/// Cuts the middle out of an error message if it is longer than [`MAX_REFUSAL_BYTES`]. Both ends are kept, because the
/// start names the fault and the end names the remedy.
pub fn abridge(text: String) -> String {
    const GAP: &str = " [...] ";
    if text.len() <= MAX_REFUSAL_BYTES {
        return text;
    }
    let kept = (MAX_REFUSAL_BYTES - GAP.len()) / 2;
    let head = text.floor_char_boundary(kept);
    let tail = text.ceil_char_boundary(text.len() - kept);
    [&text[..head], GAP, &text[tail..]].concat()
}

/// Escapes text for one line of a terminal or a log. Control characters and bidirectional controls become escapes such
/// as `\n` and `\u001b`, which mean the same inside a JSON string. Escaping twice changes nothing more.
pub fn escape(text: &str) -> Cow<'_, str> {
    escape_except(text, &[])
}

/// Like [`escape`], but keeps line feeds and tabs: for text that is already laid out, including JSON.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    escape_except(text, &['\n', '\t'])
}

fn escape_except<'a>(text: &'a str, kept: &[char]) -> Cow<'a, str> {
    const ARABIC_LETTER_MARK: char = '\u{61c}';
    let is_escaped = |char: char| (is_hidden(char) || char == ARABIC_LETTER_MARK) && !kept.contains(&char);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 8);
    for char in text.chars() {
        match char {
            _ if !is_escaped(char) => out.push(char),
            '\n' | '\r' | '\t' => out.extend(char.escape_default()),
            _ => out.push_str(&format!("\\u{:04x}", u32::from(char))),
        }
    }
    Cow::Owned(out)
}

/// Whether a character is invisible or changes the layout: a control character, a line or paragraph separator, a
/// bidirectional control or a byte-order mark.
fn is_hidden(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Quotes bytes in the `$'...'` form, which supports escapes (bash, zsh, ksh, and POSIX since 2024).
fn escaped(bytes: &[u8]) -> String {
    let mut out = String::from("$'");
    for &byte in bytes {
        match byte {
            b'\'' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..=b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("\\{byte:03o}")),
        }
    }
    out.push('\'');
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;

    /// What `shell` makes of these words.
    fn read_by(shell: &str, words: &[String]) -> Vec<Vec<u8>> {
        let script = format!("printf '%s\\0' {}", words.join(" "));
        let output = std::process::Command::new(shell).args(["-c", &script]).output().expect("the shell starts");
        assert!(output.status.success(), "{script}");
        output.stdout.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect()
    }

    #[test]
    fn no_argument_of_a_command_becomes_an_option() {
        let command = Command::new("tercet event get").arg("-").arg("--force").arg("b").option("--tenant", "shop");
        assert_eq!(command.to_string(), "tercet event get - --tenant shop -- --force b");
    }

    #[test]
    fn only_a_plain_command_stays_marked_for_pasting() {
        for plain in ["set `max_pending`", "run `tercet event get 'a $(b)'` or `tercet status`"] {
            assert_eq!(inert(plain), plain);
        }
        for hostile in ["`a $(b)`", "`a; b`", "`a \"'\" $b \"'\"`", "`a \\'; b \\'`", "`a\nb`", "`a 'b`", "a ` b"] {
            assert!(!inert(hostile).contains('`'), "{hostile}");
        }
    }

    #[test]
    fn a_pasted_word_is_the_text_that_it_was() {
        let names = [
            "order-17",
            "price-$5",
            "`reboot`",
            "$(reboot)",
            "it's",
            "a b",
            "~",
            "#1",
            "=ls",
            "a\\nb",
            "!!",
            "*",
            "",
            "caf\u{65}\u{301} ❤\u{fe0f}",
            "\"quoted\"",
            "a;b|c&d>e<f",
        ];
        let read = read_by("sh", &names.map(word));
        assert_eq!(read[..names.len()], names.map(|name| name.as_bytes().to_vec()));
        let hidden = [&b"a\nb"[..], b"\x1b[2Jgone", b"\xff'\\ 7", "abc\u{202e}def".as_bytes()];
        let read = read_by("bash", &hidden.map(|bytes| word(OsStr::from_bytes(bytes))));
        assert_eq!(read[..hidden.len()], hidden);
    }

    #[test]
    fn a_long_refusal_keeps_its_start_and_its_end() {
        let fits = "x".repeat(MAX_REFUSAL_BYTES);
        assert_eq!(abridge(fits.clone()), fits);
        for start in ["", "a", "ab", "abc"] {
            let cut = abridge(format!("{start}{} is no name; use{start}", "😀".repeat(100_000)));
            assert!(cut.len() <= MAX_REFUSAL_BYTES && cut.starts_with(&format!("{start}😀")), "{}", cut.len());
            assert!(cut.contains("😀 [...] 😀") && cut.ends_with(&format!("is no name; use{start}")));
        }
    }

    #[test]
    fn plain_names_stay_plain_and_others_can_be_read() {
        assert_eq!(word("/srv/a-1.cert"), "/srv/a-1.cert");
        assert_eq!(word("Grüße 😀"), "'Grüße 😀'");
        assert_eq!(option("--id", "a b"), "--id 'a b'");
        assert_eq!(option("--id", "-x $5"), "--id='-x $5'");
        assert_eq!(shown("caf\u{65}\u{301} ❤\u{fe0f} \"x\"\n"), "\"caf\u{65}\u{301} ❤\u{fe0f} \\\"x\\\"\\n\"");
    }
}
