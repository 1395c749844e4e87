//! Pagination of a tenant's events in this cloud's order of acceptance. A list filtered by level may scan far, so scans take turns,
//! read little under each lock, and pause while there is other work.

mod undecided;
pub mod waiting;

use super::forms::{self, BATCH, Form, JSON};
use super::view::{summary, timestamp};
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::events::{EventDetails, EventListing, EventPage, MAX_PAGE, level_name};
use tercet_api::schemas::{CloudEvent, LevelName, Name};
use tercet_core::events::{EventRecord, Level};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::read::sealed_upto;
use tercet_core::records::Fatal;
use tercet_core::tenants::{Confirm, Tenant};
use tercet_core::{confirmers, withdrawal};
use tercetd_host::mutex::lock;
use tercetd_raft::Replica;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};
use utoipa::IntoParams;

/// The page size if the request sets no limit.
const DEFAULT_PAGE: usize = 100;
/// How many records are read under one lock of the applied state.
pub const READ_RUN: usize = 32;
/// How many records a scan reads in one turn when it skips SEALED events without the state lock.
const LOOK_RUN: usize = 256;
/// The most records that one request looks at while it searches for a level.
const MAX_SCANNED: usize = 20_000;
/// After scans have read for this long, they pause for an equal time if any entry was applied meanwhile.
const REST_AFTER: Duration = Duration::from_millis(4);
/// The maximum number of ranges of one kind that are cached for one tenant.
const MAX_STRETCHES: usize = 1024;

/// The sources of the events that record a decision or a withdrawal in a manual tenant.
pub const OWN_SOURCES: [&str; 2] = [confirmers::SOURCE, withdrawal::SOURCE];

/// `?after=&limit=&level=&undecided=&details=&decisions=`.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ListSearch {
    /// Continue after this position: the `next` of the previous page.
    #[serde(default)]
    after: u64,
    /// At most 1000; 100 if absent.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Only events at exactly this level, so FINAL leaves out SEALED.
    #[param(inline, value_type = Option<LevelName>)]
    level: Option<Level>,
    /// Only events that are marked REVIEW or CONFLICT, and have no FINAL decision. It excludes `level`.
    #[serde(default)]
    undecided: bool,
    /// Add each event's type, subject and time. That reads its body.
    #[serde(default)]
    details: bool,
    /// Also list the events that record confirmers' decisions, and withdrawals.
    #[serde(default)]
    decisions: bool,
}

pub fn routes() -> Routes {
    routes![list(Viewer)].and(waiting::routes())
}

/// Lists one page of a tenant's events. As a CloudEvents batch it omits plain events, and the header `Link` names the next page.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/events", tag = "events",
    params(("tenant" = Name, Path), ListSearch),
    responses(
        (status = 200, content((EventListing = "application/json"), (Vec<CloudEvent> = "application/cloudevents-batch+json"))),
    ),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    Params(tenant): Params<TenantId>,
    Search(search): Search<ListSearch>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let limit = search.limit.unwrap_or(DEFAULT_PAGE);
    if limit == 0 || limit > MAX_PAGE {
        return Err(Problem::invalid(format!("limit must be 1 to {MAX_PAGE}")));
    }
    if search.undecided && search.level.is_some() {
        return Err(Problem::invalid("pass level or undecided, not both"));
    }
    let tenant = context.tenant(&tenant).await?;
    let has_confirmers = context.api.replica.read(|view| Ok(view.state.has_confirmers(&tenant.id)))?;
    let is_own = |key: &EventKey| match key.source() {
        confirmers::SOURCE => has_confirmers,
        source => source == withdrawal::SOURCE && tenant.confirm == Confirm::Manual,
    };
    let is_listed = |record: &EventRecord| record.key.as_ref().is_some_and(|(_, key)| search.decisions || !is_own(key));

    let page = match search.level {
        None if search.undecided => undecided::find(&context, &tenant, search.after, limit).await?,
        Some(level) => find(&context, &tenant, level, is_listed, search.after, limit).await?,
        None => read(&context, &tenant, is_listed, search.after, limit).await?,
    };
    match forms::choose_among(&headers, &[(Form::Whole, JSON), (Form::Batch, BATCH)])? {
        Form::Batch => {
            let level = search.level.map_or_else(String::new, |level| format!("&level={}", level_name(level)));
            let undecided = if search.undecided { "&undecided=true" } else { "" };
            forms::show_page(&context, &tenant, page, &format!("&limit={limit}{level}{undecided}")).await
        }
        _ => {
            let details = if search.details { details(&context, &tenant.id, &page).await? } else { Vec::new() };
            Ok(Json(EventListing::new(page, details)).into_response())
        }
    }
}

async fn details(context: &Context, tenant: &TenantId, page: &EventPage) -> Result<Vec<EventDetails>, Problem> {
    let replica = &context.api.replica;
    let mut all = Vec::new();
    for listed in &page.events {
        let key = EventKey::new(listed.source.clone(), listed.id.clone())?;
        if Context::may_show(tenant, &key).is_err() {
            continue;
        }
        let read = || replica.read(|view| view.state.event(view.records, tenant, &key));
        let Some(event) = context.walks.take_turn(replica, read).await? else { continue };
        let shown =
            event.record.contents.iter().zip(&event.bodies).find(|(hash, _)| Some(**hash) == listed.content_hash);
        let Some((_, body)) = shown else { continue };

        let attribute = |name| body.content.attribute(name).map(str::to_owned);
        let mut details = EventDetails::default();
        details.seq = listed.seq;
        details.kind = attribute("type");
        details.time = attribute("time").unwrap_or_else(|| timestamp(body.envelope.created_at));
        details.subject = attribute("subject");
        details.rejected = replica.read(|view| Ok(view.state.is_rejected(&event.record)))?;
        all.push(details);
    }
    Ok(all)
}

/// Builds a page from up to `limit + 1` rows. The extra row only shows that there is a next page.
fn page(mut rows: Vec<(u64, EventRecord)>, tenant: &Tenant, limit: usize) -> EventPage {
    let more = rows.len() > limit;
    rows.truncate(limit);
    let next = rows.last().map(|(seq, _)| *seq).filter(|_| more);
    let events = rows.iter().filter_map(|(seq, record)| summary(*seq, record, tenant));
    EventPage { events: events.collect(), next }
}

async fn read(
    context: &Context,
    tenant: &Tenant,
    is_listed: impl Fn(&EventRecord) -> bool,
    mut after: u64,
    limit: usize,
) -> Result<EventPage, Problem> {
    let (mut rows, mut skipped) = (Vec::new(), 0);
    while rows.len() <= limit {
        if skipped >= MAX_SCANNED {
            return Ok(EventPage { next: Some(after), ..page(rows, tenant, limit) });
        }
        let wanted = if skipped > 0 { READ_RUN } else { (limit + 1 - rows.len()).min(READ_RUN) };
        let run = context.walks.read(&context.api.replica, &tenant.id, after, wanted).await?;
        let at_end = run.len() < wanted;
        after = run.last().map_or(after, |(seq, _)| *seq);
        skipped += run.iter().filter(|(_, record)| !is_listed(record)).count();
        rows.extend(run.into_iter().filter(|(_, record)| is_listed(record)));
        if at_end {
            break;
        }
    }
    Ok(page(rows, tenant, limit))
}

async fn find(
    context: &Context,
    tenant: &Tenant,
    level: Level,
    is_listed: impl Fn(&EventRecord) -> bool,
    mut after: u64,
    limit: usize,
) -> Result<EventPage, Problem> {
    let replica = &context.api.replica;
    if let Some(rows) = replica.read(|view| Ok(view.state.events_at(&tenant.id, level, after, limit + 1)))?
        && rows.iter().all(|(_, record)| is_listed(record))
    {
        return Ok(page(rows, tenant, limit));
    }
    let (mut found, mut scanned) = (Vec::new(), 0);
    while scanned < MAX_SCANNED {
        if level != Level::Sealed {
            let passed = context.walks.pass_sealed(replica, &tenant.id, after).await?;
            scanned += LOOK_RUN.min((passed - after) as usize);
            if passed > after {
                after = passed;
                continue;
            }
        }
        let rows = context.walks.read(replica, &tenant.id, after, READ_RUN).await?;
        let at_end = rows.len() < READ_RUN;
        scanned += rows.len();
        for (seq, record) in rows {
            if found.len() == limit {
                return Ok(EventPage { next: Some(after), ..page(found, tenant, limit) });
            }
            after = seq;
            if record.level == level && is_listed(&record) {
                found.push((seq, record));
            }
        }
        if at_end {
            return Ok(page(found, tenant, limit));
        }
    }
    Ok(EventPage { next: Some(after), ..page(found, tenant, limit) })
}

/// The state that all scans of event lists share: the lock by which they take turns, and the cached ranges that they skip.
#[derive(Default)]
pub struct Walks {
    turn: tokio::sync::Mutex<Effort>,
    sealed: Mutex<BTreeMap<TenantId, Stretches>>,
    erased: Mutex<BTreeMap<TenantId, Stretches>>,
    decided: Mutex<BTreeMap<TenantId, Stretches>>,
    cleared: Mutex<undecided::Cleared>,
    pub periods: crate::resources::audit::periods::Builders,
}

/// The time that scans have spent reading since their last pause, and the applied index at that pause.
#[derive(Default)]
struct Effort {
    spent: Duration,
    applied: u64,
}

impl Walks {
    /// The next events of a tenant. It skips the erased ones that an earlier read has found.
    async fn read(
        &self,
        replica: &Replica,
        tenant: &TenantId,
        after: u64,
        limit: usize,
    ) -> Result<Vec<(u64, EventRecord)>, Fatal> {
        let after = lock(&self.erased).get(tenant).map_or(after, |known| known.skip(after));
        let read = || replica.read(|view| view.state.events(view.records, tenant, after, limit));
        let rows = self.take_turn(replica, read).await?;
        // Only whole runs are remembered, so that single erasures do not use up the ranges.
        if let Some((upto, _)) = rows.get(READ_RUN - 1)
            && rows.iter().all(|(_, record)| record.is_erased())
        {
            lock(&self.erased).entry(tenant.clone()).or_default().add(after, *upto);
        }
        Ok(rows)
    }

    /// Skips the SEALED events that follow `after`, and returns the position of the last one. It uses the cache or one
    /// short scan, and does not take the state lock.
    async fn pass_sealed(&self, replica: &Replica, tenant: &TenantId, after: u64) -> Result<u64, Fatal> {
        let known = lock(&self.sealed).get(tenant).map_or(after, |known| known.skip(after));
        if known > after {
            return Ok(known);
        }
        let look = || replica.read_flushed(|records| sealed_upto(records, tenant, after, LOOK_RUN));
        let upto = self.take_turn(replica, look).await?;
        if upto > after {
            lock(&self.sealed).entry(tenant.clone()).or_default().add(after, upto);
        }
        Ok(upto)
    }

    /// Runs one read of a scan when its turn comes. Turns are FIFO, so a long scan cannot starve the others.
    pub(crate) async fn take_turn<R>(
        &self,
        replica: &Replica,
        read: impl FnOnce() -> Result<R, Fatal>,
    ) -> Result<R, Fatal> {
        let mut effort = self.turn.lock().await;
        let begun = Instant::now();
        let found = read();
        effort.spent += begun.elapsed();
        if effort.spent < REST_AFTER {
            yield_now().await;
            return found;
        }
        let applied = *replica.applied().borrow();
        if applied != effort.applied {
            sleep(effort.spent).await;
        }
        *effort = Effort { spent: Duration::ZERO, applied };
        found
    }
}

/// The ranges of one tenant's event list that a scan can skip, for example because all events are SEALED. Each entry
/// maps the position before a range to its last position. Ranges neither overlap nor touch.
#[derive(Default)]
struct Stretches(BTreeMap<u64, u64>);

impl Stretches {
    /// Returns the end of the range that follows `after`, or `after` itself if none is known.
    fn skip(&self, after: u64) -> u64 {
        self.0.range(..=after).next_back().map_or(after, |(_, upto)| after.max(*upto))
    }

    fn add(&mut self, after: u64, upto: u64) {
        let before = self.0.range(..=after).next_back().filter(|(_, its_upto)| **its_upto >= after);
        let after = before.map_or(after, |(its_after, _)| *its_after);
        let touched: Vec<u64> = self.0.range(after..=upto).map(|(its_after, _)| *its_after).collect();
        let upto = touched.iter().filter_map(|its_after| self.0.remove(its_after)).fold(upto, u64::max);
        if self.0.len() < MAX_STRETCHES {
            self.0.insert(after, upto);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn what_is_skipped_was_seen_to_be_sealed(stretches in prop::collection::vec((0_u64..40, 1_u64..9), 0..12)) {
            let (mut known, mut sealed) = (Stretches::default(), BTreeSet::new());
            for (after, length) in stretches {
                known.add(after, after + length);
                sealed.extend(after + 1..=after + length);
            }
            for after in 0..60 {
                let first_other = (after + 1..).find(|at| !sealed.contains(at)).unwrap();
                prop_assert_eq!(known.skip(after), first_other - 1);
            }
        }
    }
}
