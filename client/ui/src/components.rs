//! The building blocks of pages. `assets/style.css` styles them. Text that users wrote goes through [`text`], which shows control
//! characters and keeps its writing direction from affecting its surroundings.

use crate::href::Href;
use maud::{Html, ToHtml, html};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tercet_api::kinds::{self, Kind};
use tercet_core::alerts::Severity;
use tercet_core::quote::{escape, escape_lines, inert};

/// The most characters of a payload or log that a page shows.
const MAX_PRE_CHARS: usize = 65_536;
/// The most fields of one difference that a page shows.
const MAX_DIFFERENCE_ROWS: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Ok,
    Warn,
    Bad,
    Info,
    Muted,
}

impl Tone {
    pub fn class(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Bad => "bad",
            Self::Info => "info",
            Self::Muted => "neutral",
        }
    }
}

pub fn text(text: impl ToString) -> Html {
    html! { bdi { (escape(&text.to_string())) } }
}

/// An identifier.
pub fn name(name: impl ToString) -> Html {
    html! { bdi.mono { (escape(&name.to_string())) } }
}

pub fn link(href: impl Into<Href>, label: impl ToString) -> Html {
    html! { a href=(href.into()) { (text(label)) } }
}

/// The start of a hash, with all of it as the tooltip.
pub fn hash(hash: impl ToString) -> Html {
    let whole = hash.to_string();
    html! { span.mono.nowrap title=(whole) { (text(whole.chars().take(12).collect::<String>())) } }
}

/// A message in which commands stand between backticks.
pub fn prose(message: &str) -> Html {
    let is_paired = message.matches('`').count().is_multiple_of(2);
    html! {
        @if is_paired {
            @for (index, part) in message.split('`').enumerate() {
                @if index % 2 == 1 { code { (text(part)) } } @else { (text(part)) }
            }
        } @else { (text(message)) }
    }
}

/// A message that a cloud or a device wrote. It cannot pass off shell syntax as a command.
pub fn reported(message: &str) -> Html {
    prose(&inert(message))
}

pub fn badge(tone: Tone, label: impl ToHtml) -> Html {
    html! { span.badge.(tone.class()) { (label) } }
}

pub fn severity(severity: Severity) -> Html {
    let tone = match severity {
        Severity::Critical | Severity::High => Tone::Bad,
        Severity::Medium => Tone::Warn,
        Severity::Low => Tone::Info,
    };
    html! { span.badge.(tone.class()).solid[severity == Severity::Critical] { (severity.as_str()) } }
}

pub fn notice(tone: Tone, body: impl ToHtml) -> Html {
    html! { div.notice.(tone.class()) { (body) } }
}

/// For a feature that is not used yet, with the command that begins to use it.
pub fn empty(message: impl ToHtml, command: impl ToHtml) -> Html {
    html! { p.empty { (message) " Begin with " code { (command) } } }
}

/// For a list that is empty.
pub fn none(message: impl ToHtml) -> Html {
    html! { p.empty { (message) } }
}

pub fn card(title: impl ToHtml, body: impl ToHtml) -> Html {
    card_with(title, "", body)
}

/// A card with something to the right of its title.
pub fn card_with(title: impl ToHtml, aside: impl ToHtml, body: impl ToHtml) -> Html {
    html! { section.card { header { h2 { (title) } div.row { (aside) } } (body) } }
}

/// A row of [`stat`]s.
pub fn stats(stats: impl IntoIterator<Item = Html>) -> Html {
    html! { dl.stats { @for stat in stats { (stat) } } }
}

pub fn stat(label: impl ToHtml, value: impl ToHtml, hint: impl ToHtml) -> Html {
    html! { div { dt { (label) } dd.value { (value) } dd.hint { (hint) } } }
}

pub fn facts<L: ToHtml>(facts: impl IntoIterator<Item = (L, Html)>) -> Html {
    html! { dl.facts { @for (label, value) in facts { dt { (label) } dd { (value) } } } }
}

/// A heading that starts with `>` is right-aligned. An empty one is that of a column of buttons.
pub fn table(caption: &str, headings: &[&str], rows: Html) -> Html {
    html! {
        // A table that is wider than the screen scrolls, also by keyboard.
        div.table tabindex="0" role="group" aria-label=(caption) {
            table {
                thead { tr {
                    @for heading in headings {
                        th.num[heading.starts_with('>')] scope="col" {
                            @match heading.trim_start_matches('>') {
                                "" => span.unseen { "Actions" },
                                heading => (heading),
                            }
                        }
                    }
                } }
                tbody { (rows) }
            }
        }
    }
}

/// The links under a list that has several pages.
pub fn page_links(place: &str, previous: Option<(&str, Href)>, next: Option<(&str, Href)>) -> Html {
    html! {
        @if previous.is_some() || next.is_some() {
            div.pager {
                span.muted { (place) }
                @for (label, href) in previous.into_iter().chain(next) { a.button.small href=(href) { (label) } }
            }
        }
    }
}

/// Each tab is its label, its link, and whether it is the current one.
pub fn tabs<L: ToHtml>(tabs: impl IntoIterator<Item = (L, Href, bool)>) -> Html {
    html! {
        div.tabs {
            @for (label, href, is_current) in tabs { a href=(href) aria-current=[is_current.then_some("true")] { (label) } }
        }
    }
}

pub fn field(label: &str, name: &str, value: &str) -> Html {
    html! { label.field { span { (label) } input type="text" name=(name) value=(value) autocomplete="off" spellcheck="false"; } }
}

pub fn select(label: &str, name: &str, options: impl IntoIterator<Item = impl AsRef<str>>, chosen: &str) -> Html {
    html! {
        label.field {
            span { (label) }
            select name=(name) {
                @for option in options {
                    @let option = option.as_ref();
                    option value=(option) selected[option == chosen] { (escape(option)) }
                }
            }
        }
    }
}

pub fn json(value: &Value) -> Html {
    pre(format!("{value:#}"))
}

/// Text that keeps its lines.
pub fn pre(text: impl AsRef<str>) -> Html {
    let text = text.as_ref();
    let end = text.char_indices().nth(MAX_PRE_CHARS).map_or(text.len(), |(end, _)| end);
    html! {
        pre tabindex="0" dir="ltr" { (escape_lines(&text[..end])) }
        @if end < text.len() { p.muted.small { "Only the first " (crate::format::number(MAX_PRE_CHARS as u64)) " characters are shown." } }
    }
}

/// The fields in which two specs differ, with names and values as a file of this kind writes them.
pub fn difference_of(kind: &str, before: Option<&Value>, after: Option<&Value>) -> Html {
    difference_up_to(MAX_DIFFERENCE_ROWS, kind, before, after)
}

pub fn difference_up_to(rows: usize, kind: &str, before: Option<&Value>, after: Option<&Value>) -> Html {
    let fields = changed_fields(kinds::find(kind), before, after);
    if fields.is_empty() {
        return html! { p.muted { "No field differs." } };
    }
    html! {
        div.difference {
            @for (field, before, after) in fields.iter().take(rows) {
                @if let Some(value) = before { del { span.unseen { "Before: " } (text(field)) " = " (text(value)) } }
                @if let Some(value) = after { ins { span.unseen { "After: " } (text(field)) " = " (text(value)) } }
            }
            @if fields.len() > rows { p.muted { "And " (fields.len() - rows) " more fields." } }
        }
    }
}

/// Each field that differs: its name, and its value before and after.
pub fn changed_fields(
    kind: Option<&Kind>,
    before: Option<&Value>,
    after: Option<&Value>,
) -> Vec<(String, Option<String>, Option<String>)> {
    let [before, after] = [before, after].map(|spec| {
        let mut fields = BTreeMap::new();
        spec.into_iter().for_each(|spec| flatten("", spec, &mut fields));
        fields
    });
    let show = |path: &str, value: &Value| {
        kind.map_or_else(|| (path.to_owned(), value.to_string()), |kind| kind.show(path, value))
    };
    let paths: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = paths.into_iter().filter(|path| before.get(*path) != after.get(*path));
    let mut rows = Vec::new();
    for path in changed {
        let (mut field, values) =
            (show(path, &Value::Null).0, [&before, &after].map(|fields| fields.get(path).copied()));
        if field == "secret" {
            // A spec names a secret by its hash, and never holds it.
            field += " (hash)";
        }
        let items = |of: usize| values[of]?.as_array().filter(|items| items.iter().all(Value::is_object));
        // Of a list of tables, such as a zone's records, only the items that were removed or added are shown.
        let only_in = |one: usize| {
            let other: BTreeSet<String> = items(1 - one)?.iter().map(Value::to_string).collect();
            let own = items(one)?.iter().filter(|item| !other.contains(&item.to_string()));
            Some(own.map(|item| show(path, &Value::Array(vec![item.clone()])).1).collect::<Vec<_>>())
        };
        match only_in(0).zip(only_in(1)).filter(|(removed, added)| removed.len() + added.len() > 0) {
            Some((removed, added)) => {
                rows.extend(removed.into_iter().map(|item| (field.clone(), Some(item), None)));
                rows.extend(added.into_iter().map(|item| (field.clone(), None, Some(item))));
            }
            None => {
                let [before, after] = values.map(|value| value.map(|value| show(path, value).1));
                rows.push((field, before, after));
            }
        }
    }
    rows
}

fn flatten<'a>(path: &str, value: &'a Value, fields: &mut BTreeMap<String, &'a Value>) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                flatten(&if path.is_empty() { name.clone() } else { format!("{path}.{name}") }, member, fields);
            }
        }
        Value::Null => {}
        _ => drop(fields.insert(path.to_owned(), value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn markup_and_direction_marks_stay_text() {
        assert_eq!(text("<b>\"a\u{202e}\n").into_string(), r"<bdi>&lt;b&gt;&quot;a\u202e\n</bdi>");
        assert_eq!(prose("run `<x>`").into_string(), "<bdi>run </bdi><code><bdi>&lt;x&gt;</bdi></code><bdi></bdi>");
    }

    #[test]
    fn a_changed_list_of_tables_shows_only_the_new_item() {
        let (before, after) = (json!({"records": [{"a": 1}]}), json!({"records": [{"a": 1}, {"b": 2}]}));
        let added = ("records".to_owned(), None, Some(r#"[{"b":2}]"#.to_owned()));
        assert_eq!(changed_fields(None, Some(&before), Some(&after)), [added]);
    }

    #[test]
    fn a_difference_lists_only_the_fields_that_changed() {
        let (before, after) =
            (json!({"a": 1, "env": {"x": "1", "y": "2"}}), json!({"a": 1, "env": {"x": "3"}, "b": true}));
        let row = |name: &str, before: Option<&str>, after: Option<&str>| {
            (name.to_owned(), before.map(str::to_owned), after.map(str::to_owned))
        };
        let expected = [
            row("b", None, Some("true")),
            row("env.x", Some("\"1\""), Some("\"3\"")),
            row("env.y", Some("\"2\""), None),
        ];
        assert_eq!(changed_fields(None, Some(&before), Some(&after)), expected);
    }
}
