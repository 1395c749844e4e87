//! The progress of metering, malformed usage, and customers' limits. These routes are for the programs that report usage: operators of
//! a meter's tenant may call them, so they show no cost.

use crate::Context;
use crate::error::Problem;
use crate::request::{Params, Search};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use std::sync::{Arc, Mutex};
use tercet_api::metering::{Allowance, BudgetUse, CapUse, MAX_PAGE, MalformedEvents, MeterStatus, Metering, UsageLag};
use tercet_core::accounts::Right;
use tercet_core::audit;
use tercet_core::billing::rating::{PriceBook, Unpriced};
use tercet_core::billing::{self, CUSTOMER, CustomerSpec, MAX_METERS, METER, MeterSpec, Month, NOW, Progress, Work};
use tercet_core::records::Fatal;
use tercet_core::register::link::Place;
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;
use tercetd_host::mutex::lock;
use tercetd_raft::View;
use utoipa::IntoParams;

/// A cloud votes for a cut whose heads are at most this old.
const CUT_AGE_MS: u64 = 60_000;

/// Caches the price book of the register's latest block. Building it reads every price, which is too slow for each
/// request.
#[derive(Default)]
pub struct Prices(Mutex<Option<(Place, Arc<PriceBook>)>>);

impl Prices {
    pub fn current(&self, view: &View<'_>) -> Result<Arc<PriceBook>, Fatal> {
        let (place, mut cached) = (view.state.register().head().place, lock(&self.0));
        if let Some((_, book)) = cached.as_ref().filter(|(of, _)| *of == place) {
            return Ok(book.clone());
        }
        Ok(cached.insert((place, Arc::new(PriceBook::read(view.records, NOW)?))).1.clone())
    }
}

pub fn routes() -> Routes {
    routes![progress(Account), malformed(Account), allowance(Account): [NotFound]]
}

/// Returns how far this cloud has counted usage. For administrators, and operators of a meter's tenant.
#[utoipa::path(get, path = "/v1/metering", tag = "metering", responses((status = 200, body = Metering)))]
pub async fn progress(State(context): State<Arc<Context>>, caller: Caller) -> Result<Json<Metering>, Problem> {
    let (meters, now) = (meters_of(&context, &caller)?, context.api.env.wall.now());
    Ok(Json(context.api.replica.read(|view| {
        let (progress, mut answer) = (billing::progress(view.records)?, Metering::default());
        (answer.cut, answer.listed_cut) = (progress.cut, audit::listed(view.records)?.cut);
        (answer.open_month, answer.is_backlogged) = (progress.open, progress.complete_at < progress.time);
        answer.first_month = billing::ledger::first_closed(view.records)?.or(progress.open);
        if let Work::Paused { position } = billing::work(view.state, view.records)? {
            answer.paused_at = Some(position);
        }
        answer.hold = billing::hold::at(view.records, NOW)?;
        answer.lag = lag(&view, &progress, now)?;
        for (name, spec) in meters {
            let (counted, mut meter) =
                (progress.meters.get(&name).copied().unwrap_or_default(), MeterStatus::default());
            (meter.name, meter.tenant, meter.event_type) = (name, spec.tenant.to_string(), spec.event_type);
            (meter.events, meter.malformed) = (counted.events, counted.malformed);
            answer.meters.push(meter);
        }
        Ok(answer)
    })?))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Page {
    /// The `next` of the previous page.
    after: Option<String>,
}

/// Lists the events that a meter could not count, oldest first. Operators see those of their tenants.
#[utoipa::path(
    get, path = "/v1/metering/malformed", tag = "metering", params(Page),
    responses((status = 200, body = MalformedEvents)),
)]
pub async fn malformed(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(Page { after }): Search<Page>,
) -> Result<Json<MalformedEvents>, Problem> {
    meters_of(&context, &caller)?;
    let after = after.as_deref().map(|after| {
        let parts = after.split_once('.').and_then(|(position, meter)| Some((position.parse().ok()?, meter)));
        parts.ok_or_else(|| Problem::new(Code::InvalidRequest, "`after` must be the `next` of the previous page"))
    });
    let after = after.transpose()?;
    let page = context.api.replica.read(|view| billing::malformed(view.records, after, MAX_PAGE))?;
    let mut answer = MalformedEvents::default();
    answer.next = page.get(MAX_PAGE - 1).map(|last| format!("{}.{}", last.position, last.meter));
    answer.events = page.into_iter().filter(|it| caller.may(&it.tenant, Right::Operator)).map(Into::into).collect();
    Ok(Json(answer))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Load {
    /// How many of the customer's jobs are running, without the one that is about to start.
    running: Option<u32>,
}

/// Tells whether a customer is within its budget, caps and concurrency limit, and how far the answer can lag. For administrators,
/// and operators of a meter's tenant.
#[utoipa::path(
    get, path = "/v1/customers/{name}/allowance", tag = "metering", params(("name" = String, Path), Load),
    responses((status = 200, body = Allowance)),
)]
pub async fn allowance(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params(name): Params<String>,
    Search(Load { running }): Search<Load>,
) -> Result<Json<Allowance>, Problem> {
    let meters = meters_of(&context, &caller)?;
    let name = billing::customer_name(&name).map_err(|why| Problem::new(Code::InvalidRequest, why))?;
    let answer = context.api.replica.read(|view| {
        let customer = billing::spec_at::<CustomerSpec>(view.records, CUSTOMER, &name, NOW)?;
        customer.map(|customer| used(&context, &view, &name, &customer)).transpose()
    })?;
    let unknown =
        || Problem::new(Code::NotFound, format!("there is no customer {name}; declare it with `tercet apply`"));
    let mut answer = answer.ok_or_else(unknown)?;
    if answer.budget.as_ref().is_some_and(|budget| budget.used >= budget.limit) {
        answer.reasons.push("its budget is used up".into());
    }
    let reached = answer.caps.iter().filter(|cap| cap.used >= cap.limit);
    answer.reasons.extend(reached.map(|cap| format!("its cap on {} is reached", cap.meter)));
    if running.zip(answer.concurrency).is_some_and(|(running, limit)| running >= limit) {
        answer.reasons.push("its concurrency limit is reached".into());
    }
    answer.allowed = answer.reasons.is_empty();
    answer.caps.retain(|cap| meters.iter().any(|(name, _)| *name == cap.meter));
    Ok(Json(answer))
}

/// A customer's limits, and how much of each it has used this month.
fn used(context: &Context, view: &View<'_>, name: &str, customer: &CustomerSpec) -> Result<Allowance, Fatal> {
    let now = context.api.env.wall.now();
    let (records, month, mut answer) = (view.records, Month::of(now), Allowance::default());
    (answer.customer, answer.month, answer.concurrency) = (name.into(), month, customer.concurrency);
    answer.lag = lag(view, &billing::progress(records)?, now)?;
    for (meter, limit) in &customer.caps {
        let mut cap = CapUse::default();
        (cap.meter, cap.limit, cap.used) = (meter.clone(), *limit, billing::total(records, month, name, meter)?.sum);
        answer.caps.push(cap);
    }
    if let Some(limit) = customer.budget {
        let rated = billing::invoices::usage(records, &*context.prices.current(view)?, name, month)?;
        let budget: &mut BudgetUse = answer.budget.insert(BudgetUse::default());
        (budget.currency, budget.limit) = (billing::settings(records, NOW)?.currency, limit);
        (budget.used, budget.has_unpriced) = (rated.revenue, rated.unpriced.iter().any(Unpriced::is_outstanding));
    }
    Ok(answer)
}

fn lag(view: &View<'_>, progress: &Progress, now: WallMillis) -> Result<UsageLag, Fatal> {
    let (cut, mut lag) =
        (audit::cut(view.records, progress.cut)?.map(|it| it.cut).unwrap_or_default(), UsageLag::default());
    lag.counted_until = progress.complete_at.0.checked_sub(CUT_AGE_MS).map(WallMillis);
    lag.max_ms = lag.counted_until.map(|until| now.0.saturating_sub(until.0));
    let open =
        view.state.logs().into_iter().filter(|(cloud, .., is_closed)| !is_closed && !view.state.is_flagged(cloud));
    lag.events = open.map(|(_, epoch, size, _)| size.saturating_sub(cut.size_of(&epoch))).max().unwrap_or(0);
    Ok(lag)
}

/// The meters of the tenants that the caller operates. It refuses an account that has none.
fn meters_of(context: &Context, caller: &Caller) -> Result<Vec<(String, MeterSpec)>, Problem> {
    let mut meters: Vec<(_, MeterSpec)> =
        context.api.replica.read(|view| billing::specs_at(view.records, METER, None, MAX_METERS, NOW))?;
    meters.retain(|(_, meter)| caller.may(&meter.tenant, Right::Operator));
    match caller {
        Caller::Account(known) if meters.is_empty() => {
            let lacks = "the operator right on a tenant that has a meter";
            Err(Problem::new(
                Code::Forbidden,
                format!("account {} lacks {lacks}; `tercet whoami` lists its rights", known.0),
            ))
        }
        _ => Ok(meters),
    }
}
