//! `tercet usage status`: how far usage is counted, and which events could not be counted.

use serde::Serialize;
use tercet::OneCloud;
use tercet::terminal::grouped;
use tercet_api::metering::{MalformedEvent, MalformedEvents, Metering, UsageLag};
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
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

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    #[serde(flatten)]
    metering: Metering,
    malformed: Vec<MalformedEvent>,
    has_more_malformed: bool,
}

pub async fn run(globals: &Globals, Args { wait, limit }: Args) -> Result<(), Failure> {
    let (_, client) = globals.asking()?;
    match &globals.cloud {
        Some(cloud) if wait => _ = client.only(cloud).wait_until_metered().await?,
        None if wait => _ = client.count_usage().await?,
        _ => {}
    }
    // The cursor also counts the events so far, so that the list ends at the limit.
    let fetch = |cloud: OneCloud, after: Option<(usize, String)>| async move {
        let (count, after) = after.unzip();
        let page = cloud.malformed_usage(after.as_deref()).await?;
        Ok(page.map(|page| (count.unwrap_or(0) + page.events.len(), page)))
    };
    let next = |(count, page): &(usize, MalformedEvents)| (*count <= limit).then_some((*count, page.next.clone()?));
    let read = |cloud: OneCloud| async move {
        let metering = cloud.metering().await?;
        let pages = cloud.only(metering.cloud()).pages(fetch, next).await?;
        Ok(metering.zip(pages).map(|(metering, pages)| {
            let mut events = pages.into_iter().flat_map(|(_, page)| page.events);
            let malformed = events.by_ref().take(limit).collect();
            Status { metering, malformed, has_more_malformed: events.next().is_some() }
        }))
    };
    globals.show(globals.one_cloud(&client).or_another(read).await?, text)
}

fn text(Status { metering, malformed, has_more_malformed }: &Status) -> String {
    if metering.meters.is_empty() {
        return "no meters; `tercet explain meter` shows how to declare one".into();
    }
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
    parts.extend(has_more_malformed.then(|| "more events are malformed; raise --limit to list them".into()));
    parts.join("\n\n")
}

pub(super) fn lag(lag: &UsageLag) -> String {
    match lag.max_ms {
        Some(ms) => format!("at most {} s, and about {} events", grouped(ms.div_ceil(1_000)), grouped(lag.events)),
        None => "nothing is counted yet".into(),
    }
}
