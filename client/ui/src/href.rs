//! Links between pages. All pages are in one directory and all links are relative, so the dashboard works under any path prefix.

use maud::{Html, Output, ToHtml, html};
use std::fmt;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Href {
    /// Empty for the Overview.
    path: String,
    query: Vec<(String, String)>,
}

impl Href {
    pub fn to(path: &str) -> Self {
        Self { path: path.to_owned(), query: Vec::new() }
    }

    pub fn parse(path: &str, query: &[u8]) -> Self {
        Self { path: path.to_owned(), query: form_urlencoded::parse(query).into_owned().collect() }
    }

    /// Sets a parameter. An empty value removes it.
    #[must_use]
    pub fn with(self, name: &str, value: impl ToString) -> Self {
        let (mut href, value) = (self.without(name), value.to_string());
        if !value.is_empty() {
            href.query.push((name.to_owned(), value));
        }
        href
    }

    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.query.retain(|(other, _)| other != name);
        self
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// A parameter exactly as it was sent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// The parameters as fields of a form, because a GET form drops the query of its `action`.
    pub fn hidden_fields(&self) -> Html {
        html! { @for (name, value) in &self.query { input type="hidden" name=(name) value=(value); } }
    }
}

impl fmt::Display for Href {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.path.is_empty() { "./" } else { &self.path })?;
        if self.query.is_empty() {
            return Ok(());
        }
        write!(f, "?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.query).finish())
    }
}

impl ToHtml for Href {
    fn append_html_to(&self, output: &mut Output) {
        output.push(self.to_string());
    }
}

impl From<&str> for Href {
    fn from(path: &str) -> Self {
        Self::to(path)
    }
}

#[cfg(test)]
#[test]
fn any_text_survives_as_a_parameter() {
    let value = " a&b=c#d/../\"<\u{202e}+%";
    let text = Href::to("events").with("id", value).with("source", "").to_string();
    let (path, query) = text.split_once('?').unwrap();
    assert_eq!(Href::parse(path, query.as_bytes()), Href::to("events").with("id", value));
    assert!(!query.contains(['#', '"', '<', '&']), "{query}");
}
