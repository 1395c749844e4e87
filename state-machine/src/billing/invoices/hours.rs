//! Service hours and SLA credits for invoices. Both are computed from the register and not from probe counts, which
//! differ between clouds.

use super::{Invoice, Rater, closed};
use crate::base::declared::ObjectId;
use crate::base::records::{Fatal, Records};
use crate::base::time::WallMillis;
use crate::billing::calendar::{Day, Month};
use crate::billing::meter::{Dimensions, SERVICE_HOURS};
use crate::billing::money::Quantity;
use crate::billing::objects::{NOW, spec_at};
use crate::billing::rating::{Line, LineKind, Span, Used, credit, spans};
use crate::billing::{CUSTOMER, CustomerSpec};
use crate::domains::services::kind::{CREDIT, PLACEMENT, SERVICE};
use crate::domains::services::measured::{Course, MINUTE_MS, SLOT_MS, Sum};
use crate::domains::services::{CreditSpec, LAG_MS, PlacementSpec, ServiceDefinition, ServiceSpec};
use crate::register;
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: i128 = 3_600_000;
/// The number of placements that one scan of the register reads.
const PAGE: usize = 16;
/// How many months after its own a credit is still looked for.
const MAX_LATE_MONTHS: u32 = 3;

/// A customer's billable service hours in one month up to `until`, by service and day. An hour counts while the service
/// was declared and placed on devices, and its tenant belonged to the customer.
pub(super) fn of(rater: &Rater<'_>, month: Month, until: WallMillis) -> Result<Vec<Used>, Fatal> {
    let (records, height) = (rater.records, rater.book.height());
    let (id, whole) = (ObjectId::new(CUSTOMER, rater.name), month.start()..month.end().min(until));
    let mut owned = BTreeMap::<_, Vec<Span>>::new();
    for (span, spec) in spans::<CustomerSpec>(records, &id, height, &whole)? {
        spec.tenant.into_iter().for_each(|tenant| owned.entry(tenant).or_default().push(span.clone()));
    }
    let mut millis = BTreeMap::<(Dimensions, Day), u64>::new();
    for (tenant, owned) in owned {
        for placement in placements(records, tenant.as_str())? {
            let placed = spans::<PlacementSpec>(records, &placement, height, &whole)?;
            let placed = placed.into_iter().filter(|(_, spec)| !spec.devices.is_empty()).map(|(span, _)| span);
            let billed = Vec::from_iter(placed.flat_map(|span| overlaps(span, &owned)));
            let service = ObjectId::new(SERVICE, &placement.name);
            for (declared, spec) in spans::<ServiceDefinition>(records, &service, height, &whole)? {
                let dimensions =
                    Dimensions::from([("service".into(), service.name.clone()), ("tier".into(), spec.tier)]);
                for Span { mut start, end } in overlaps(declared, &billed) {
                    while start < end {
                        let day = Day::of(start);
                        let stop = end.min(day.next().start());
                        *millis.entry((dimensions.clone(), day)).or_default() += stop.0 - start.0;
                        start = stop;
                    }
                }
            }
        }
    }
    // The register still has the customer on the days after its `deleted_on`.
    millis.retain(|(_, day), _| rater.customer.on(*day).is_some());
    let hours = |millis: u64| Quantity(i128::from(millis) * Quantity::ONE.0 / HOUR_MS);
    Ok(millis
        .into_iter()
        .map(|((named, day), millis)| Used::new(SERVICE_HOURS, named, day, hours(millis), 0))
        .collect())
}

/// The SLA credits in percent, by month and service, for the tenants and months that have service hours in `usage`.
pub(super) fn credits(
    records: &dyn Records,
    height: u64,
    usage: &[Used],
) -> Result<BTreeMap<(Month, String), u8>, Fatal> {
    let hours = usage.iter().filter(|used| used.meter == SERVICE_HOURS);
    let tenants = hours.filter_map(|used| Some((used.day.month(), used.dimensions.get("service")?.split_once('/')?.0)));
    let mut credits = BTreeMap::new();
    for (month, tenant) in BTreeSet::from_iter(tenants) {
        let credit = spec_at::<CreditSpec>(records, CREDIT, &format!("{tenant}/{month}"), height)?;
        let percents = credit.into_iter().flat_map(|credit| credit.percent);
        credits.extend(percents.map(|(service, percent)| ((month, format!("{tenant}/{service}")), percent)));
    }
    Ok(credits)
}

/// The credits that were decided only after their month had closed, and that no invoice has yet.
pub(super) fn late_credits(rater: &Rater<'_>, invoiced: &[Month], month: Month) -> Result<Vec<Line>, Fatal> {
    let (records, mut lines) = (rater.records, Vec::new());
    let recent = Vec::from_iter(invoiced.iter().copied().filter(|it| *it < month && it.0 + MAX_LATE_MONTHS >= month.0));
    // Only a customer with a tenant has service hours.
    if !rater.has_late_credits || rater.customer.since(Day(0)).all(|(_, spec)| spec.tenant.is_none()) {
        return Ok(lines);
    }

    let invoices = recent.iter().filter_map(|month| closed(records, rater.name, *month).transpose());
    let invoices: Vec<Invoice> = invoices.collect::<Result<_, _>>()?;
    let all = || invoices.iter().flat_map(|invoice| invoice.lines.iter().map(move |line| (invoice, line)));
    let place = |line: &Line| (line.from.month(), line.dimensions.get("service").cloned().unwrap_or_default());
    let credited = BTreeSet::from_iter(all().filter(|(_, line)| line.kind == LineKind::Credit).map(|it| place(it.1)));

    for (invoice, hours) in all().filter(|(_, it)| it.kind == LineKind::ServiceHours && !credited.contains(&place(it)))
    {
        let used = Used::new(SERVICE_HOURS, hours.dimensions.clone(), hours.from, hours.quantity, 0);
        let percent = credits(records, rater.book.height(), &[used])?.remove(&place(hours));
        let line = percent.and_then(|percent| credit(rater.book, hours, percent));
        lines.extend(line.map(|line| Line { corrects: Some(invoice.number()), ..line }));
    }
    Ok(lines)
}

/// The spec with which a service last ran containers between two times, and its probes' results while it did. A deletion ends its
/// promise, and loses no credit.
pub fn promised(records: &dyn Records, course: &Course, within: Span) -> Result<Option<(ServiceSpec, Sum)>, Fatal> {
    let mut lives = spans::<ServiceDefinition>(records, &ObjectId::new(SERVICE, &course.service), NOW, &within)?;
    lives.retain(|(_, it)| it.image.is_some());
    let (Some((last, service)), Some((first, _))) = (lives.first(), lives.last()) else { return Ok(None) };

    // The counts of the last minute before a deletion are never reported.
    let end =
        if last.end < within.end { WallMillis(last.end.0.saturating_sub(LAG_MS + MINUTE_MS)) } else { within.end };
    let mut sum = course.days(records, within.start, end)?;

    let since = course.since.unwrap_or(0) * SLOT_MS;
    let pauses = lives.windows(2).map(|pair| (pair[1].0.end, pair[0].0.start)).chain([(within.start, first.start)]);
    let paused: u64 = pauses.map(|(from, to)| to.0.saturating_sub(from.0.max(since))).sum();
    sum.slots = sum.slots.saturating_sub(paused / SLOT_MS).max(sum.up);
    Ok(Some((service.spec(), sum)))
}

fn overlaps(span: Span, others: &[Span]) -> impl Iterator<Item = Span> {
    others.iter().map(move |other| span.start.max(other.start)..span.end.min(other.end)).filter(|it| !it.is_empty())
}

/// Every placement that a tenant has ever had.
fn placements(records: &dyn Records, tenant: &str) -> Result<Vec<ObjectId>, Fatal> {
    let (first, mut found) = (ObjectId::new(PLACEMENT, format!("{tenant}/")), Vec::new());
    loop {
        let page = register::objects(records, Some(PLACEMENT), found.last().or(Some(&first)), PAGE)?;
        let before = found.len();
        found.extend(page.into_iter().map(|(id, _)| id).take_while(|id| id.name.starts_with(&first.name)));
        if found.len() - before < PAGE {
            return Ok(found);
        }
    }
}
