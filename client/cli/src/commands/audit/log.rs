//! `tercet audit log`: a tenant's events in the order that all clouds agree on.

use crate::exit::{Failure, WAITING};
use crate::output::{self, Growing};
use crate::session::{DEFAULT_TIMEOUT, Globals, TenantArgs};
use clap::Args;
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet_api::audit_log::{AuditLogEntry, MAX_PAGE};
use tokio::time::{Instant, sleep};

/// The pause before a cloud is asked again for entries that it did not have.
const POLL: Duration = Duration::from_millis(500);
/// How long `--cut` may take, unless `--timeout` says otherwise.
const CUT_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet audit log --cut
  tercet audit log --from 1200 --follow
  tercet audit log --tenant shop -o json | jq -r .id

Positions are the same at every cloud. They count the events of all tenants, so one tenant's have gaps. New events are \
listed about once a minute. With -o json, each event is one line.")]
pub struct Log {
    /// Start at this position; to resume, pass the last position that you processed plus one
    #[arg(long, value_name = "N", default_value_t = 0)]
    from: u64,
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
    let mut end = None;
    if command.cut {
        let patient = globals.client(&context, Patience::interactive(globals.timeout.unwrap_or(CUT_TIMEOUT)))?;
        end = Some(patient.make_cut(&route).await?.size);
    }
    let (mut from, mut table, mut is_empty, mut moved) = (command.from, Growing::default(), true, Instant::now());
    let mut is_told = false;
    let mut page = client.audit_log(&route, &tenant, from, MAX_PAGE).await?;
    let end = end.unwrap_or(0).max(page.size);
    if command.follow {
        client = globals.client(&context, Patience::through_outages(globals.timeout))?;
    }
    loop {
        if !page.entries.is_empty() {
            is_empty = false;
            output::part(&if globals.is_json() { lines(&page.entries) } else { rows(&mut table, &page.entries) })?;
        }
        if page.next > from || (page.next >= end && !page.blocked) {
            (moved, is_told) = (Instant::now(), false);
        }
        let has_advanced = std::mem::replace(&mut from, page.next) < from;
        if from >= end && !command.follow {
            break;
        }
        if moved.elapsed() > globals.timeout.unwrap_or(DEFAULT_TIMEOUT) && !std::mem::replace(&mut is_told, true) {
            let who = if let Route::Only(cloud) = &route { cloud.as_str() } else { "the cloud that answers" };
            let why = format!("{who} does not have the event at position {from} yet; see `tercet status`");
            if !command.follow {
                return Err(Failure::new(WAITING, format!("{why}, and resume with --from {from}")));
            } else if !globals.is_json() {
                tercet::tell!("waiting: {why}");
            }
        }
        if !has_advanced {
            sleep(POLL).await;
        }
        page = client.audit_log(&route, &tenant, from, MAX_PAGE).await?;
    }
    if !globals.is_json() {
        if is_empty {
            let hint = if command.cut { "" } else { "; new ones take up to a minute, or add --cut" };
            tercet::tell!("tenant {tenant} has no events from position {} on{hint}", command.from);
        }
        tercet::tell!("resume with --from {from}");
    }
    Ok(())
}

fn lines(entries: &[AuditLogEntry]) -> String {
    entries.iter().map(|entry| format!("{}\n", serde_json::json!(entry))).collect()
}

fn rows(table: &mut Growing, entries: &[AuditLogEntry]) -> String {
    let row = |entry: &AuditLogEntry| {
        let state = if entry.provisional { "provisional" } else { "settled" };
        vec![entry.position.to_string(), entry.id.clone(), entry.source.clone(), state.to_owned()]
    };
    table.rows(&["position", "id", "source", "state"], entries.iter().map(row))
}
