//! Shows each waiting event in full, and asks the person at the terminal.

use super::Session;
use crate::commands::event::content::{self, Length};
use futures::StreamExt;
use tercet::confirmers::{Verdict, WaitingEvent, describe};
use tercet::terminal::{plural, visible};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::stdin;

const QUESTION: &str = "Type c to confirm, r to reject, s to skip or q to quit. A reason may follow c or r: ";

pub async fn ask(session: &Session<'_>) -> Result<(), Failure> {
    let (mut events, has_reasons) = (std::pin::pin!(session.events()), session.reviewer.has_confirmers().await?);
    while let Some(event) = events.next().await {
        let event = event?;
        if let Some(rejection) = event.forced_choice() {
            session.decide(&[rejection]).await?;
            continue;
        }

        // A line that was typed earlier must not decide this event.
        stdin::discard_typed_lines();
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
    let mut rows = vec![
        ("id", visible(event.key.id())),
        ("source", visible(event.key.source())),
        ("created", visible(&output::moment(&event.created_at.as_str().into()))),
        ("content hash", event.content_hash.to_string()),
    ];
    rows.extend(content::rows(&event.content(), Length::Whole));

    // These come last, so that a long payload does not push them off the screen.
    rows.extend(event.decisions.iter().map(|decision| ("decision", visible(&describe(decision)))));
    rows.extend(event.why_offered().map(|why| ("note", why.to_owned())));
    output::fields(&rows)
}
