//! `tercet audit log`: a tenant's events in the order that all clouds agree on.

use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet::OneCloud;
use tercet::audit_log::Resumed;
use tercet::client::{Client, Patience, Route};
use tercet_api::audit_log::{AuditLogEntry, Cursor, MAX_PAGE};
use tercet_api::erasure::{AuditLogListing, ErasedEntry};
use tercet_cli_kit::exit::{Failure, REFUSED, WAITING};
use tercet_cli_kit::output::{self, Growing};
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, TenantArgs};
use tercet_core::ids::TenantId;
use tokio::time::{Instant, sleep};

/// The pause before a cloud is asked again for entries that it did not have.
const POLL: Duration = Duration::from_millis(500);
/// How long `--cut` may take, unless `--timeout` says otherwise.
const CUT_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet audit log --cut
  tercet audit log --from 1200-000000a3f09c51d2 --follow
  tercet audit log --tenant shop -o json | jq -r .id

Positions are the same at every cloud. They count the events of all tenants, so one tenant's have gaps. New events are \
listed about once a minute. With -o json, each event is one line; that of an erased event has `erased` and no `id`. \
Two clouds must give the same page, unless --cloud asks for the view of one.

To resume, pass the `cursor` of the last event that you processed. If the log has gone back since, as after a restore, \
the exit code is 3, and the error names the cursor to use instead.")]
pub struct Log {
    /// Resume at this cursor, or start at this position
    #[arg(long, value_name = "CURSOR", default_value = "0")]
    from: Cursor,
    /// Keep waiting for new events
    #[arg(long, short)]
    follow: bool,
    /// First have the clouds list the latest events; needs the operator right
    #[arg(long)]
    cut: bool,
    #[command(flatten)]
    tenant: TenantArgs,
}

pub async fn run(globals: &Globals, command: &Log) -> Result<(), Failure> {
    let (context, mut client) = globals.asking()?;
    let (tenant, route) = (command.tenant.tenant(&context)?, globals.reading());
    if let Some(cloud) = globals.cloud.as_ref().filter(|_| !globals.is_json()) {
        tercet::tell!(
            "note: this is the log as {cloud} alone reports it; without --cloud, a second cloud confirms each page"
        );
    }
    let mut end = 0;
    if command.cut {
        let patient = globals.interactive(&context, CUT_TIMEOUT)?;
        let cut = |cloud: OneCloud| async move { Ok(cloud.make_cut().await?.map(|made| made.size)) };
        match route {
            Route::Only(_) => end = patient.quorum_unless_only(&route, "the cut", cut).await?,
            _ => patient.list_confirmed_events(&tenant).await?,
        }
    }
    let (mut from, mut table, mut is_empty, mut moved) = (command.from, Growing::default(), true, Instant::now());
    let (mut is_told, mut was_short) = (false, false);
    let mut listing = read(&client, &route, &tenant, from).await?;
    let end = end.max(listing.page.size);
    if command.follow {
        client = globals.client(&context, Patience::through_outages(globals.timeout))?;
    }
    loop {
        let page = &listing.page;
        let is_short = page.size < from.position;
        was_short |= is_short;
        if let Some(renewed) = listing.renewed {
            check_position(globals, from, renewed, was_short)?;
        }
        if !page.entries.is_empty() || !listing.erased.is_empty() {
            is_empty = false;
            output::part(&if globals.is_json() { lines(&listing) } else { rows(&mut table, &listing) })?;
        }
        let (has_advanced, is_at_end) = (page.next > from.position, page.next >= end && !is_short);
        if has_advanced || (is_at_end && !page.blocked) {
            (moved, is_told) = (Instant::now(), false);
        }
        from = listing.cursor.unwrap_or(Cursor::new(page.next, None));
        if is_at_end && !command.follow {
            break;
        }
        if moved.elapsed() > globals.timeout.unwrap_or(DEFAULT_TIMEOUT) && !std::mem::replace(&mut is_told, true) {
            let who = if let Route::Only(cloud) = &route { cloud.as_str() } else { "a quorum of clouds" };
            let (position, size) = (from.position, page.size);
            let why = match is_short {
                true => {
                    format!("{who} has only {size} of the {position} entries before --from, so it lags or was restored")
                }
                false => format!("{who} does not have the event at position {position} yet"),
            };
            if !command.follow {
                return Err(Failure::new(
                    WAITING,
                    format!("{why}; see `tercet status`, and resume with --from {from}"),
                ));
            }
            globals.tell(&format!("waiting: {why}; see `tercet status`"));
        }
        if !has_advanced {
            sleep(POLL).await;
        }
        listing = read(&client, &route, &tenant, from).await?;
    }
    if !globals.is_json() {
        if is_empty {
            let hint = if command.cut { "" } else { "; new ones take up to a minute, or add --cut" };
            tercet::tell!("tenant {tenant} has no events from position {} on{hint}", command.from.position);
        }
        tercet::tell!("resume with --from {from}");
    }
    Ok(())
}

/// A page from a quorum of clouds, unless the user asks for one cloud's view.
async fn read(client: &Client, route: &Route, tenant: &TenantId, from: Cursor) -> Result<AuditLogListing, Failure> {
    match client.resume_audit_log(route, tenant, from, MAX_PAGE).await? {
        Resumed::Page(listing) => Ok(listing),
        Resumed::Rewound(resume) => Err(rewound(from, resume)),
    }
}

fn rewound(from: Cursor, resume: Cursor) -> Failure {
    let why = format!("the audit log has gone back since you read up to {from}, as after a restore");
    let advice = format!("skip the events that you have processed, by source and id, and resume with --from {resume}");
    Failure::new(REFUSED, format!("{why}; {advice}")).resuming_from(resume)
}

/// Checks a position without a fingerprint that lies beyond the renewal of all clouds, and so may predate a restore. It
/// fails if the log was shorter than the position, and otherwise warns.
fn check_position(globals: &Globals, from: Cursor, renewed: Cursor, was_short: bool) -> Result<(), Failure> {
    if was_short {
        return Err(rewound(from, renewed));
    }
    globals.warn(format!(
        "all clouds were renewed before position {from}. If that was a restore, and you stored the position before it, start \
         again with --from {renewed}. Store cursors instead of positions to have this checked"
    ));
    Ok(())
}

fn lines(listing: &AuditLogListing) -> String {
    let line = |(at, mut event): (usize, Value)| {
        if let Some(cursor) = listing.cursors.get(at) {
            event["cursor"] = json!(cursor);
        }
        format!("{event}\n")
    };
    by_position(listing, |entry| json!(entry), |erased| json!(erased)).enumerate().map(line).collect()
}

fn rows(table: &mut Growing, listing: &AuditLogListing) -> String {
    let row = |entry: &AuditLogEntry| {
        let state = if entry.provisional { "provisional" } else { "settled" };
        vec![entry.position.to_string(), entry.id.clone(), entry.source.clone(), state.to_owned()]
    };
    let erased = |entry: &ErasedEntry| vec![entry.position.to_string(), "-".into(), String::new(), "erased".into()];
    table.rows(&["position", "id", "source", "state"], by_position(listing, row, erased))
}

fn by_position<T>(
    listing: &AuditLogListing,
    present: impl Fn(&AuditLogEntry) -> T,
    erased: impl Fn(&ErasedEntry) -> T,
) -> impl Iterator<Item = T> {
    let present = listing.page.entries.iter().map(|entry| (entry.position, present(entry)));
    let erased = listing.erased.iter().map(|entry| (entry.position, erased(entry)));
    present.chain(erased).collect::<BTreeMap<_, _>>().into_values()
}
