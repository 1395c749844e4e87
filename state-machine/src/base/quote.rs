//! Quotes untrusted text for display. IDs, sources and paths may contain anything, so printed shell commands pass them
//! through [`word`] or [`option`], and messages through [`shown`]. That prevents a name from changing what a pasted
//! command does, or from being invisible on screen.

use std::borrow::Cow;
use std::ffi::OsStr;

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
    let head = (0..=kept).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let tail = (text.len() - kept..text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len());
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
    use std::process::Command;

    /// What `shell` makes of these words.
    fn read_by(shell: &str, words: &[String]) -> Vec<Vec<u8>> {
        let script = format!("printf '%s\\0' {}", words.join(" "));
        let output = Command::new(shell).args(["-c", &script]).output().expect("the shell starts");
        assert!(output.status.success(), "{script}");
        output.stdout.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect()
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
