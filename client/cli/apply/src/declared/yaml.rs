//! Translates YAML into JSON that has each field on its original line, so that one reader serves both formats.

use super::file::Wrong;
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::{Number, Value};
use std::collections::BTreeMap;

const MAX_DEPTH: usize = 16;
/// The most bytes that aliases may add to a file.
const MAX_ALIAS_BYTES: usize = 16 << 20;

/// One document of a file, as JSON.
pub struct Document {
    /// The number of lines in the file before this document.
    pub offset: usize,
    pub json: String,
}

/// A YAML value, with the line of each member and item.
#[derive(Clone)]
enum Node {
    /// A scalar, already encoded as JSON.
    Scalar(String),
    List(Vec<(usize, Node)>),
    Map(Vec<(usize, String, Node)>),
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    alias_bytes: usize,
}

/// Whether the first statement is YAML's `key:`, `- item` or `---`, and not TOML's `[table]` or `key =`.
pub fn is_yaml(text: &str) -> bool {
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line.starts_with(['-', '%']) || line.matches([':', '=', '[', '{']).next() == Some(":"))
}

/// Converts each YAML document to JSON, and leaves out empty ones.
pub fn documents(text: &str) -> Result<Vec<Document>, Wrong> {
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), alias_bytes: 0 };
    let mut documents = Vec::new();
    loop {
        let (event, mut line) = reader.next()?;
        match event {
            Event::StreamEnd => return Ok(documents),
            Event::Nothing | Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => match reader.node(event, line, 0)? {
                Node::Scalar(json) if json == "null" => {}
                Node::Scalar(_) => return Err(Wrong::new(line, "expected a kind of object, such as `tenant:`")),
                node => {
                    let (offset, mut json) = (line.saturating_sub(1), String::new());
                    node.write(&mut json, &mut line);
                    documents.push(Document { offset, json });
                }
            },
        }
    }
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize), Wrong> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => Err(Wrong::new(error.marker().line(), format!("{} (read as YAML)", error.info()))),
            None => Ok((Event::StreamEnd, 1)),
        }
    }

    fn node(&mut self, event: Event<'a>, line: usize, depth: usize) -> Result<Node, Wrong> {
        let (anchor, node) = match event {
            _ if depth > MAX_DEPTH => return Err(too_deep(line)),
            Event::Alias(anchor) => return self.copy(anchor, line, depth),
            Event::Scalar(_, _, _, Some(tag))
            | Event::SequenceStart(_, Some(tag))
            | Event::MappingStart(_, Some(tag))
                if !tag.is_yaml_core_schema() =>
            {
                return Err(Wrong::new(
                    line,
                    format!("the YAML tag !{} is not supported; write the value", tag.suffix),
                ));
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
                (anchor, Node::Scalar(scalar(&text, is_plain)))
            }
            Event::SequenceStart(anchor, _) => (anchor, self.list(depth + 1)?),
            Event::MappingStart(anchor, _) => (anchor, self.map(depth + 1)?),
            _ => return Err(Wrong::new(line, "a value is missing (read as YAML)")),
        };
        if anchor > 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Node, Wrong> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Node::List(items)),
                (event, line) => items.push((line, self.node(event, line, depth)?)),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Node, Wrong> {
        let (mut members, mut merged) = (Vec::new(), Vec::new());
        loop {
            let (key, line) = match self.next()? {
                (Event::MappingEnd, _) => break,
                (Event::Scalar(key, ..), line) => (key.into_owned(), line),
                (_, line) => return Err(Wrong::new(line, "a key must be a plain name (read as YAML)")),
            };
            let (event, _) = self.next()?;
            match (key == "<<", self.node(event, line, depth)?) {
                (true, Node::List(maps)) => merged.extend(maps),
                (true, map) => merged.push((line, map)),
                (false, value) => members.push((line, key, value)),
            }
        }
        for (line, map) in merged {
            let Node::Map(mut more) = map else { return Err(Wrong::new(line, "`<<` needs the alias of a mapping")) };
            more.retain(|(_, key, _)| members.iter().all(|(_, own, _)| own != key));
            members.extend(more);
        }
        Ok(Node::Map(members))
    }

    fn copy(&mut self, anchor: usize, line: usize, depth: usize) -> Result<Node, Wrong> {
        let node =
            self.anchors.get(&anchor).ok_or_else(|| Wrong::new(line, "an alias cannot be inside its own anchor"))?;
        let (bytes, levels) = node.size();
        self.alias_bytes += bytes;
        if self.alias_bytes > MAX_ALIAS_BYTES {
            return Err(Wrong::new(line, format!("aliases add more than {} MiB; use fewer", MAX_ALIAS_BYTES >> 20)));
        }
        if depth + levels > MAX_DEPTH { Err(too_deep(line)) } else { Ok(node.clone()) }
    }
}

impl Node {
    /// Returns the node's approximate size as JSON in bytes, and its depth.
    fn size(&self) -> (usize, usize) {
        let add = |(bytes, levels): (usize, usize), key: &str, node: &Self| {
            let inner = node.size();
            (bytes + key.len() + inner.0 + 4, levels.max(inner.1 + 1))
        };
        match self {
            Self::Scalar(json) => (json.len(), 0),
            Self::List(items) => items.iter().fold((2, 0), |size, (_, item)| add(size, "", item)),
            Self::Map(members) => members.iter().fold((2, 0), |size, (_, key, value)| add(size, key, value)),
        }
    }

    /// Appends the node as JSON, keeping its line numbers. `at` is the line that `json` has reached.
    fn write(&self, json: &mut String, at: &mut usize) {
        let (brackets, parts): (_, Vec<_>) = match self {
            Self::Scalar(scalar) => return json.push_str(scalar),
            Self::List(items) => (['[', ']'], items.iter().map(|(line, item)| (*line, None, item)).collect()),
            Self::Map(members) => (['{', '}'], members.iter().map(|(line, key, it)| (*line, Some(key), it)).collect()),
        };
        json.push(brackets[0]);
        for (index, (line, key, node)) in parts.into_iter().enumerate() {
            json.extend((index > 0).then_some(','));
            json.extend(std::iter::repeat_n('\n', line.saturating_sub(*at)));
            *at = line.max(*at);
            json.extend(key.map(|key| format!("{}:", Value::from(key.as_str()))));
            node.write(json, at);
        }
        json.push(brackets[1]);
    }
}

/// Converts a scalar to JSON. As in YAML 1.2, `no` is a string. So is a number that is not valid JSON, such as `010`.
fn scalar(text: &str, is_plain: bool) -> String {
    match text {
        "" | "~" | "null" | "Null" | "NULL" if is_plain => "null".into(),
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" if is_plain => text.to_lowercase(),
        _ if is_plain && text.parse::<Number>().is_ok() => text.into(),
        _ => Value::from(text).to_string(),
    }
}

fn too_deep(line: usize) -> Wrong {
    Wrong::new(line, format!("values are nested more than {MAX_DEPTH} levels deep"))
}

#[cfg(test)]
mod tests {
    use crate::declared::file::parse;
    use serde_json::json;

    #[test]
    fn documents_aliases_and_merges_keep_their_lines() {
        let text = "# fleet\n---\ndevices:\n  - &first\n    name: a\n    cloud: aws\n    declared:\n      country: NO\n\n  \
                    - <<: *first\n    name: b\n---\n---\nqueue: {name: t/q, ttl: , max_messages: 010, lease: '5'}\n";
        let entries = parse(text).unwrap();
        let seen: Vec<_> = entries.iter().map(|entry| (entry.id.name.as_str(), entry.line)).collect();
        assert_eq!(seen, [("a", 4), ("b", 10), ("t/q", 14)]);
        assert_eq!(entries[0].fields["declared"].line, 7);
        assert_eq!(entries[1].fields["declared"].value, json!({ "country": "NO" }));
        let queue = ["ttl", "max_messages", "lease"].map(|name| entries[2].fields[name].value.clone());
        assert_eq!(queue, [json!(null), json!("010"), json!("5")]);
    }

    #[test]
    fn slips_that_earlier_releases_applied_are_still_read() {
        for (command, read) in [
            ("[sh, >out, |]", json!(["sh", ">out", "|"])),
            ("\n    - \"echo\n    a\"", json!(["echo a"])),
            ("[\"\u{1b}[1m\"]", json!(["\u{1b}[1m"])),
        ] {
            let entries = parse(&format!("service:\n  - name: t/s\n    command: {command}\n")).unwrap();
            assert_eq!(entries[0].fields["command"].value, read);
        }
    }

    #[test]
    fn mistakes_name_their_line() {
        let doubled = |at| format!("a{at}: &a{at} [{}]\n", vec![format!("*a{}", at - 1); 10].join(","));
        let bomb = format!("a0: &a0 {}\n{}", "x".repeat(1_000), (1..9).map(doubled).collect::<String>());
        for (text, line, why) in [
            ("tenant:\n  - name: a\n    name: b\n", 2, "occurs twice"),
            ("tenant:\n  - name: 'a\n", 2, "read as YAML"),
            ("tenant:\n  - name: !Ref a\n", 2, "!Ref is not supported"),
            ("tenant:\n  - confirm: auto\n", 2, "has no name"),
            (&format!("a: {}{}", "[".repeat(40), "]".repeat(40)), 1, "nested"),
            (&bomb, 6, "aliases add more"),
        ] {
            let wrong = parse(text).expect_err(text);
            assert!(wrong.line == line && wrong.why.contains(why), "{text}: {wrong:?}");
        }
    }
}
