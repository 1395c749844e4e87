//! `tercet usage corrections`, and the warnings about usage that `supersedes` leaves counted.

use super::counted::{Days, Parts, attribute, contents};
use super::import::WRITTEN_TIME;
use serde::Serialize;
use std::collections::{BTreeSet, HashSet};
use tercet::{Client, Error, OneCloud};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::meters::{SUPERSEDES_NOTHING, metered};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::billing::invoices::Invoice;
use tercet_core::billing::rating::LineKind;
use tercet_core::billing::{Dimensions, MeterSpec, Month, Quantity, Usage, customer_name};
use tercet_core::cloudevents::SUPERSEDES_ID;
use tercet_core::content::Content;
use tercet_core::ids::TenantId;
use tercet_core::quote::{Command, escape};

/// How many of the latest entries of the audit log are searched when a draft is shown.
const MAX_DRAFT_ENTRIES: u64 = 100_000;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tercet usage corrections --month 2026-12
  tercet usage corrections acme -o json

To restore rows that were taken back by mistake, import their file again without --replace. Erased events are not listed.
The command needs the operator right on a meter's tenant, and only administrators can leave out the customer.")]
pub struct Args {
    /// The customer [default: all]
    #[arg(value_parser = customer_name)]
    customer: Option<String>,
    /// The month of the usage, as YYYY-MM [default: the current one, in UTC]
    #[arg(long)]
    month: Option<Month>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Corrections {
    taken_back: Vec<Listed>,
    superseding: Vec<Listed>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listed {
    customer: String,
    time: String,
    #[serde(skip)]
    written: Option<String>,
    tenant: TenantId,
    source: String,
    id: String,
    #[serde(rename = "type")]
    event_type: String,
    dimensions: Dimensions,
    quantities: std::collections::BTreeMap<String, Quantity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    supersedes: Option<String>,
    /// For a row that was taken back: another is counted with its source, dimensions and time, in UTC or as written.
    #[serde(skip_serializing_if = "Option::is_none")]
    has_replacement: Option<bool>,
}

pub async fn run(globals: &Globals, Args { customer, month }: Args) -> Result<(), Failure> {
    let ((_, client), month) = (globals.asking()?, month.unwrap_or_else(|| Month::of(tercet::clock::now())));
    let tenants = BTreeSet::from_iter(metered(&client).await?.into_iter().map(|(tenant, _)| tenant));
    if tenants.is_empty() {
        return Err(Failure::new(REFUSED, "there is no meter in a tenant that this account operates"));
    }
    let read = |cloud: OneCloud| async move {
        Ok(cloud
            .all_usage_reports(Some(month))
            .await?
            .map(|all| all.reports.into_iter().map(|it| it.customer).collect::<Vec<_>>()))
    };
    let customers: Vec<String> = match &customer {
        Some(customer) => vec![customer.clone()],
        None if client.agreed_objects(tercet_core::billing::METER, false).await?.is_empty() => {
            return Err(Failure::usage("name a customer; only administrators can list all"));
        }
        None => client.quorum("the customers", read).await?.into_inner(),
    };
    let days = Days::from_iter(customers.into_iter().map(|name| (name, (month.first_day(), month.last_day()))));
    let (mut all, mut has_usage) = (Corrections::default(), false);
    for tenant in &tenants {
        let parts = Parts::of(&client, tenant, &days).await?;
        has_usage |= parts.entries() > 0;
        all.taken_back.extend(taken_back(&client, tenant, &parts, &days).await?);
        match superseding(&client, tenant, &parts, &days).await {
            Ok(events) => all.superseding.extend(events),
            Err(error) => globals.warn(format!("superseding events could not be listed: {error}")),
        }
    }
    // Usage needs no declared customer, and the operator of a meter's tenant may not be allowed to read the customer.
    if let Some(name) = customer.as_ref().filter(|_| !has_usage) {
        let read = |cloud: OneCloud| async move { cloud.usage_report(name, Some(month)).await };
        client.quorum("the customer", read).await?;
    }
    if globals.is_json() {
        return output::json(&all);
    }
    let rows = match all.taken_back.is_empty() {
        true => format!("--replace has taken back no row of {month}"),
        false => format!("Taken back by --replace:\n{}", table(&all.taken_back, "replacement")),
    };
    output::print(&Vec::from_iter([rows].into_iter().chain(superseding_text(&all.superseding))).join("\n\n"))
}

/// The superseding events of a draft's days. The draft is worth showing without them, so a failure is only a warning.
pub async fn of_draft(globals: &Globals, client: &Client, draft: &Invoice) -> Vec<Listed> {
    let lines = || draft.lines.iter().filter(|line| line.kind == LineKind::Usage);
    let Some(days) = lines().map(|it| it.from).min().zip(lines().map(|it| it.to).max()) else { return Vec::new() };
    let (days, mut found) = (Days::from([(draft.customer.clone(), days)]), Vec::new());
    let search = async {
        for tenant in BTreeSet::from_iter(metered(client).await?.into_iter().map(|(tenant, _)| tenant)) {
            let mut parts = Parts::of(client, &tenant, &days).await?;
            if !parts.keep_last(MAX_DRAFT_ENTRIES) {
                let all = Command::new("tercet usage corrections").arg(&draft.customer).option("--month", draft.month);
                globals
                    .warn(format!("only the latest usage was searched for superseding events; `{all}` searches all"));
            }
            found.extend(superseding(client, &tenant, &parts, &days).await?);
        }
        Ok(())
    };
    match search.await {
        Err(Error::Refused(problem)) if problem.code == "forbidden" => {}
        Err(error) => globals.warn(format!("superseding events could not be listed: {error}")),
        Ok(()) => {}
    }
    found
}

/// The ID of the event that this one supersedes. Users also write the plain form's `supersedes` into a CloudEvent.
pub fn superseded(event: &Content) -> Option<&str> {
    let named = || attribute(event, SUPERSEDES_ID).or_else(|| attribute(event, "supersedes"));
    event.supersedes.as_ref().map(tercet_core::ids::EventKey::id).or_else(named)
}

pub fn superseding_text(events: &[Listed]) -> Option<String> {
    let table = (!events.is_empty()).then(|| table(events, "supersedes"))?;
    Some(format!(
        "Counted, and superseding another event:\n{table}\n{SUPERSEDES_NOTHING}. Do that once: this list stays."
    ))
}

async fn superseding(
    client: &Client,
    tenant: &TenantId,
    parts: &Parts,
    days: &Days,
) -> Result<BTreeSet<Listed>, Error> {
    let mut found = BTreeSet::new();
    let read = parts.read(client, tenant, true, |page| {
        found.extend(contents(tenant, page.events).filter_map(|event| Listed::of(&event, &page.meters, days)));
    });
    read.await?;
    found.retain(|event| event.quantities.values().all(|quantity| quantity.0 >= 0));
    Ok(found)
}

/// Reads the log a second time if it has reversals, so that only those are held in memory.
async fn taken_back(client: &Client, tenant: &TenantId, parts: &Parts, days: &Days) -> Result<Vec<Listed>, Error> {
    let (mut rows, mut gone, mut empty) = (Vec::new(), HashSet::new(), HashSet::new());
    let read = parts.read(client, tenant, false, |page| {
        for event in contents(tenant, page.events) {
            let Some(id) = attribute(&event, "reverses") else { continue };
            let Some(mut row) = Listed::of(&event, &page.meters, days) else { continue };
            gone.extend([id, event.key.id()].map(|id| (row.source.clone(), id.to_owned())));
            empty.extend(row.places());
            row.quantities.values_mut().for_each(|quantity| quantity.0 = -quantity.0);
            rows.push(Listed { id: id.into(), ..row });
        }
    });
    read.await?;
    if !rows.is_empty() {
        let read = parts.read(client, tenant, false, |page| {
            let all = contents(tenant, page.events).filter_map(|event| Listed::of(&event, &page.meters, days));
            for row in all.filter(|row| !gone.contains(&(row.source.clone(), row.id.clone()))) {
                row.places().for_each(|place| _ = empty.remove(&place));
            }
        });
        read.await?;
    }
    rows.iter_mut().for_each(|row| row.has_replacement = Some(row.places().any(|place| !empty.contains(&place))));
    rows.sort_unstable();
    Ok(rows)
}

impl Listed {
    /// `None` unless a meter reads the event as usage of these days.
    fn of(event: &Content, meters: &[MeterSpec], days: &Days) -> Option<Self> {
        let read = Vec::from_iter(meters.iter().filter_map(|meter| Some((meter, meter.read(event).ok()??))));
        let (meter, Usage { customer, day, .. }) = read.first()?;
        days.get(customer).filter(|(first, last)| (first..=last).contains(&day))?;
        Some(Self {
            customer: customer.clone(),
            time: attribute(event, "time")?.into(),
            written: attribute(event, WRITTEN_TIME).map(str::to_owned),
            tenant: event.tenant.clone(),
            source: event.key.source().into(),
            id: event.key.id().into(),
            event_type: meter.event_type.clone(),
            dimensions: read.iter().flat_map(|(_, usage)| usage.dimensions.clone()).collect(),
            quantities: read.iter().filter_map(|(meter, it)| Some((meter.quantity.clone()?, it.quantity))).collect(),
            supersedes: superseded(event).map(str::to_owned),
            has_replacement: None,
        })
    }

    fn places(&self) -> impl Iterator<Item = ([String; 4], Dimensions)> + use<> {
        let place =
            |time| ([&self.customer, &self.event_type, &self.source, time].map(String::clone), self.dimensions.clone());
        [place(&self.time)].into_iter().chain(self.written.as_ref().map(place))
    }
}

fn table(events: &[Listed], last: &str) -> String {
    let row = |it: &Listed| {
        let quantities = it.quantities.iter().map(|(name, quantity)| format!("{name}={quantity}"));
        let usage =
            Vec::from_iter(quantities.chain(it.dimensions.iter().map(|(name, value)| format!("{name}={value}"))));
        let replacement = it.has_replacement.map(|has| if has { "counted" } else { "none at that time" });
        let last = replacement.or(it.supersedes.as_deref()).unwrap_or_default();
        let cells: [&str; 6] = [&it.customer, &it.time, &usage.join(" "), &it.source, &it.id, last];
        cells.map(|cell| escape(cell).into_owned()).to_vec()
    };
    output::table(&["customer", "time", "usage", "source", "id", last], events.iter().map(row))
}
