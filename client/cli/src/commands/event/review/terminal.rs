//! Shows each waiting event in full, and asks the person at the terminal.

use super::Session;
use crate::exit::Failure;
use crate::output;
use futures::StreamExt;
use tercet::confirmers::{Verdict, WaitingEvent};
use tercet::terminal::{plural, visible};

const QUESTION: &str = "Type c to confirm, r to reject, s to skip or q to quit. A reason may follow c or r: ";

pub async fn ask(session: &Session<'_>) -> Result<(), Failure> {
    let (mut events, has_reasons) = (std::pin::pin!(session.events()), session.reviewer.has_confirmers().await?);
    while let Some(event) = events.next().await {
        let event = event?;
        // A line that was typed earlier must not decide this event.
        crate::stdin::discard_typed_lines();
        output::print(&format!("\n{}\n", draw(&event)))?;
        loop {
            output::part(if has_reasons {
                QUESTION
            } else {
                "Type c to confirm, r to reject, s to skip or q to quit: "
            })?;
            let Some(Ok(line)) = std::io::stdin().lines().next() else { return Ok(()) };
            let (word, reason) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
            let verdict = match word.to_lowercase().as_str() {
                "c" | "confirm" if has_reasons || reason.is_empty() => Verdict::Confirm,
                "r" | "reject" if has_reasons || reason.is_empty() => Verdict::Reject,
                "s" | "skip" => break,
                "q" | "quit" => return Ok(()),
                _ => continue,
            };
            session.decide(&[event.choice(verdict, reason.trim())]).await?;
            break;
        }
    }
    let left = session.left();
    output::print(&format!(
        "{} left to decide at this cloud",
        if left == 0 { "no event".into() } else { plural(left, "event") }
    ))
}

fn draw(event: &WaitingEvent) -> String {
    let payload = match (&event.payload, &event.payload_base64) {
        (Some(json), _) => json.get().to_owned(),
        (None, Some(encoded)) => event.text().unwrap_or_else(|| format!("base64 {encoded}")),
        (None, None) => "none".into(),
    };
    let mut rows = vec![
        ("id", event.key.id().to_owned()),
        ("source", event.key.source().to_owned()),
        ("created", output::moment(&event.created_at.as_str().into())),
        ("supersedes", event.supersedes.as_ref().map(ToString::to_string).unwrap_or_default()),
    ];
    rows.extend(event.attributes.iter().map(|(name, value)| ("attribute", format!("{name}={value}"))));
    rows.extend([("content type", event.content_type.clone()), ("content hash", event.content_hash.to_string())]);
    rows.push(("payload", payload));
    output::fields(&Vec::from_iter(rows.into_iter().map(|(name, text)| (name, visible(&text)))))
}
