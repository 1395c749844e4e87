//! What to do about an alert, taken from its section in `docs/alerts.md`.

use crate::prelude::*;
use tercet_api::alerts::guide::heading;

const GUIDE: &str = include_str!("../../../../docs/alerts.md");

pub fn advice(alert: &str) -> Option<Html> {
    let heading = heading(alert)?;
    let section = GUIDE.split_once(&format!("\n### {heading}\n"))?.1.split("\n#").next()?;
    // A section begins with the severity in bold, which the page shows already.
    let section =
        section.trim().strip_prefix("**").and_then(|rest| rest.split_once("**")).map_or(section, |(_, rest)| rest);
    Some(html! { p { (prose(&plain(section))) } })
}

/// Markdown as one line, in which a link is followed by the name of its file.
fn plain(markdown: &str) -> String {
    let joined = markdown.split_whitespace().collect::<Vec<_>>().join(" ").replace("**", "");
    let (mut out, mut rest) = (String::new(), joined.as_str());
    while let Some((before, after)) = rest.split_once("](")
        && let Some(((before, label), (target, after))) = before.rsplit_once('[').zip(after.split_once(')'))
    {
        let file = target.split('#').next().filter(|file| !file.is_empty()).unwrap_or("alerts.md");
        out += &if label == file { format!("{before}docs/{file}") } else { format!("{before}{label} (docs/{file})") };
        rest = after;
    }
    out + rest
}

#[cfg(test)]
#[test]
fn an_alert_gets_its_section_without_markdown() {
    assert_eq!(plain("see [a\nb](c.md#d), [c.md](c.md) and `[x]`"), "see a b (docs/c.md), docs/c.md and `[x]`");
    let text = advice("azure.down").unwrap().into_string();
    assert!(text.contains("docs/operate/troubleshoot.md") && !text.contains(['*', '#']), "{text}");
}
