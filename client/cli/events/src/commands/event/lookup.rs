//! `tercet event list --subject TEXT`: one subject's events, as two clouds have them.

use super::content;
use clap::Args;
use serde_json::json;
use tercet::lookup::{FoundEvent, MAX_PAGE, Query, Term, parse_time};
use tercet::{Client, client::Route};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::ids::TenantId;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
pub struct SubjectArgs {
    /// Only the events with this CloudEvents subject, by time. The tenant needs confirmers or an `index` object
    #[arg(long, value_name = "TEXT")]
    pub subject: Option<String>,
    /// With --subject: only events of this time or later, such as 2027-01-04
    #[arg(long, value_name = "TIME", requires = "subject", value_parser = parse_time)]
    since: Option<WallMillis>,
    /// With --subject: only events before this time
    #[arg(long, value_name = "TIME", requires = "subject", value_parser = parse_time)]
    before: Option<WallMillis>,
}

impl SubjectArgs {
    /// The first `most` events, and whether more may follow.
    pub async fn find(
        &self,
        (client, route): (&Client, &Route),
        tenant: &TenantId,
        most: usize,
    ) -> Result<(Vec<FoundEvent>, bool), Failure> {
        let mut query = Query::new(Term::Subject(self.subject.clone().unwrap_or_default()));
        (query.since, query.before) = (self.since, self.before);

        // A node orders events without a `time` only by the minute, so a short page would not hold the oldest.
        query.limit = MAX_PAGE;

        let mut events = Vec::new();
        loop {
            let page = client.lookup(route, tenant, &query).await?;
            let is_empty = page.events.is_empty();
            events.extend(page.events);

            // With --cloud, a lying cloud could send empty pages without end.
            let is_stuck = is_empty && matches!(route, Route::Only(_));
            query.from = page.next;
            if query.from.is_none() || events.len() >= most || is_stuck {
                break;
            }
        }

        events.sort_by_cached_key(|event| WallMillis::from_rfc3339(event.time()));
        let has_more = query.from.is_some() || events.len() > most;
        events.truncate(most);
        Ok((events, has_more))
    }
}

pub fn show(globals: &Globals, events: &[FoundEvent], has_more: bool) -> Result<(), Failure> {
    if globals.is_json() {
        #[derive(serde::Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Shown<'a> {
            events: &'a [FoundEvent],
            has_more: bool,
        }
        return output::json(&Shown { events, has_more });
    }

    if events.is_empty() {
        globals.tell("no event has this subject in this time; a subject must match exactly");
        return Ok(());
    }
    output::print(&table(events))?;
    if has_more {
        globals.tell("more: add --all");
    }
    Ok(())
}

pub fn table(events: &[FoundEvent]) -> String {
    let row = |event: &FoundEvent| {
        let FoundEvent { content: shown, state, .. } = event;
        let corrected = state.corrected_by.iter().map(|key| format!(", corrected by {}", key.id()));
        let corrected = corrected.chain(state.has_erased_correction.then(|| ", corrected by an erased event".into()));
        let withdrawn = if state.withdrawn { ", withdrawn" } else { "" };
        vec![
            shown.id.clone(),
            shown.source.clone(),
            output::moment(&json!(event.time())),
            shown.attributes.get("type").cloned().unwrap_or_default(),
            format!("{}{withdrawn}{}", state.outcome.as_str(), String::from_iter(corrected)),
            content::shortened(&content::payload(shown)),
        ]
    };
    output::table(&["id", "source", "time", "type", "outcome", "payload"], events.iter().map(row))
}
