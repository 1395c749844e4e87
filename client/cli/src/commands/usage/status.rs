//! `tercet usage status`: how far usage is counted, and which events could not be counted.

use crate::exit::Failure;
use crate::output::{self, grouped};
use crate::session::Globals;
use serde_json::json;
use tercet_api::metering::{MalformedEvent, Metering, UsageLag};
use tercet_core::quote::escape;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tercet usage status
  tercet usage status --wait            # count the latest events first
  tercet usage status --limit 1000 -o json")]
pub struct Args {
    /// Count all confirmed events now, instead of within a minute
    #[arg(long)]
    wait: bool,
    /// The most malformed events to list, oldest first
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
}

pub async fn run(globals: &Globals, args: Args) -> Result<(), Failure> {
    let ((_, client), route) = (globals.asking()?, globals.reading());
    let metering = if args.wait { client.wait_until_metered(&route).await? } else { client.metering(&route).await? };
    let mut page = client.malformed_usage(&route, None).await?;
    let mut malformed = page.events;
    while let Some(after) = page.next.filter(|_| malformed.len() <= args.limit) {
        page = client.malformed_usage(&route, Some(&after)).await?;
        malformed.append(&mut page.events);
    }
    let has_more = malformed.len() > args.limit;
    malformed.truncate(args.limit);
    if globals.is_json() {
        let mut answer = json!(metering);
        (answer["malformed"], answer["hasMoreMalformed"]) = (json!(malformed), json!(has_more));
        return output::json(&answer);
    }
    if metering.meters.is_empty() {
        return output::print("no meters; `tercet explain meter` shows how to declare one");
    }
    output::print(&text(&metering, &malformed))?;
    if has_more {
        tercet::tell!("more events are malformed; raise --limit to list them");
    }
    Ok(())
}

fn text(metering: &Metering, malformed: &[MalformedEvent]) -> String {
    let state = match metering.paused_at {
        Some(position) => format!("paused: this cloud lacks the event at position {position} of the audit log"),
        None if metering.cut < metering.listed_cut => format!("counting up to cut {}", metering.listed_cut),
        None => format!("counted up to cut {}", metering.cut),
    };
    let open = metering.open_month.map_or("-".into(), |month| month.to_string());
    let head = output::fields(&[("state", state), ("lag", lag(&metering.lag)), ("open month", open)]);
    let meters = metering.meters.iter().map(|it| {
        let event_type = escape(&it.event_type).into_owned();
        vec![it.name.clone(), it.tenant.clone(), event_type, grouped(it.events), grouped(it.malformed)]
    });
    let mut parts = vec![head, output::table(&["meter", "tenant", "type", "events", "malformed"], meters)];
    if !malformed.is_empty() {
        let rows = malformed.iter().map(|it| {
            let cells: [&str; 5] = [&it.source, &it.id, &it.meter, it.customer.as_deref().unwrap_or("-"), &it.why];
            cells.map(|cell| escape(cell).into_owned()).to_vec()
        });
        parts.push(output::table(&["source", "malformed event", "meter", "customer", "reason"], rows));
    }
    parts.join("\n\n")
}

pub(super) fn lag(lag: &UsageLag) -> String {
    match lag.max_ms {
        Some(ms) => format!("at most {} s, and about {} events", grouped(ms.div_ceil(1_000)), grouped(lag.events)),
        None => "nothing is counted yet".into(),
    }
}
