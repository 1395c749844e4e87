//! Admits a correction only if it can replace its original. Otherwise a consumer would count both, or count two corrections.

use crate::error::Problem;
use crate::{Context, Stopping};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::confirmers::{MAX_CORRECTIONS, Sequel};
use tercet_core::billing::{MAX_METERS, METER, MeterSpec, NOW, Quantity, specs_at};
use tercet_core::content::Content;
use tercet_core::events::{EventRecord, Level};
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::index::{self, original_of};
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tercet_core::tenants::Tenant;
use tercetd_raft::View;
use tokio::time::{Instant, sleep};

/// How long an unknown original may still be on its way, from another node or in another request.
const ON_ITS_WAY: Duration = Duration::from_secs(1);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// For each of the contents that are submitted together, the reason to refuse it.
pub async fn refusals(
    context: &Context,
    stopping: &Stopping,
    tenant: &Tenant,
    contents: &[&Content],
) -> Result<Vec<Option<Problem>>, Problem> {
    if contents.iter().all(|content| content.supersedes.is_none()) {
        return Ok(contents.iter().map(|_| None).collect());
    }

    let meters = context.api.replica.read(|view| specs_at(view.records, METER, None, MAX_METERS, NOW))?;
    let meters = Vec::from_iter(meters.into_iter().map(|(_, meter)| meter));

    let begun = Instant::now();
    loop {
        let mut batch = Batch { tenant, meters: &meters, admitted: BTreeMap::new(), corrected: BTreeMap::new() };
        let mut refusals = Vec::new();
        for content in contents {
            refusals.push(context.api.replica.read(|view| batch.admit(&view, content))?);
            tokio::task::coop::consume_budget().await;
        }

        let lacks_one = refusals.iter().flatten().any(|problem| problem.code == Code::MissingReference);
        if !lacks_one || begun.elapsed() >= ON_ITS_WAY {
            return Ok(refusals);
        }
        tokio::select! {
            () = sleep(LOOK_AGAIN) => {}
            () = stopping.wait() => return Err(Problem::busy(ON_ITS_WAY)),
        }
    }
}

/// The earlier items of a request that were admitted.
struct Batch<'a> {
    tenant: &'a Tenant,
    meters: &'a [MeterSpec],
    admitted: BTreeMap<&'a EventKey, &'a Content>,
    /// The correction of each original.
    corrected: BTreeMap<&'a EventKey, &'a EventKey>,
}

impl<'a> Batch<'a> {
    fn admit(&mut self, view: &View<'_>, content: &'a Content) -> Result<Option<Problem>, Fatal> {
        if let Some(original) = original_of(content) {
            // A retry gets its receipt, or `id_reuse`.
            let is_stored = self.record(view, &content.key)?.is_some();
            if is_stored || self.admitted.contains_key(&content.key) {
                return Ok(None);
            }
            if let Some(refusal) = self.refusal(view, content, original)? {
                return Ok(Some(refusal));
            }
            self.corrected.insert(original, &content.key);
        }
        self.admitted.insert(&content.key, content);
        Ok(None)
    }

    /// The record of an event whose content this cloud has, or has erased.
    fn record(&self, view: &View<'_>, key: &EventKey) -> Result<Option<EventRecord>, Fatal> {
        let Some(tag) = view.state.tag(&self.tenant.id, key) else { return Ok(None) };
        Ok(view.state.record_of(view.records, &tag)?.filter(|it| it.key.is_some() || it.is_erased()))
    }

    fn refusal(&self, view: &View<'_>, correction: &Content, original: &EventKey) -> Result<Option<Problem>, Fatal> {
        if let Err(problem) = expect_all_known(view, &self.tenant.id) {
            return Ok(Some(problem));
        }

        let record = self.record(view, original)?;
        let (level, content) = match (&record, self.admitted.get(original)) {
            (Some(it), _) if it.is_erased() => (it.level, None),
            (Some(it), _) => (it.level, Some(view.state.body(view.records, it, 0)?.content)),
            (None, Some(content)) => (Level::Pending, Some(Content::clone(content))),
            (None, None) => {
                let detail =
                    format!("there is no event {original} to correct; check its id and source, or submit it first");
                return Ok(Some(Problem::new(Code::MissingReference, detail)));
            }
        };

        // If that correction ends as rejected, a consumer never learns which event this one replaces.
        let is_unsure = level == Level::Pending && !view.state.votes_at_once(self.tenant, original);
        if let Some(first) = content.as_ref().and_then(original_of).filter(|_| is_unsure || level == Level::Quarantined)
        {
            let before = if is_unsure { "withdraw it, and once it is rejected, " } else { "" };
            let detail =
                format!("{original} is itself a correction, and not confirmed; {before}correct {first} instead");
            return Ok(Some(Problem::invalid(detail)));
        }

        let may_count = level != Level::Quarantined && !record.as_ref().is_some_and(|it| view.state.is_rejected(it));
        if may_count && let Some(meter) = summing_both(self.meters, correction, content.as_ref()) {
            let detail = format!(
                "a meter of {meter} counts {original}, and would add this event to it; send the difference as a new event, \
                 with a negative quantity if it is less"
            );
            return Ok(Some(Problem::invalid(detail)));
        }

        let stored = record.map(|it| index::corrections(view.state, view.records, &it.tag, 1)).transpose()?;
        let stored = stored.into_iter().flatten().next().map(|it| it.body.map(|body| body.content.key));
        Ok(stored.or_else(|| self.corrected.get(original).map(|it| Some(EventKey::clone(it)))).map(|first| {
            let Some(first) = first else {
                return Problem::new(Code::AlreadyCorrected, format!("{original} has a correction, which was erased"));
            };
            let advice = "correct that one once it is confirmed, or withdraw it while it waits";
            Problem::new(Code::AlreadyCorrected, format!("{original} is already corrected by {first}; {advice}"))
                .with("correctedBy", serde_json::json!(first))
        }))
    }
}

/// The quantity of a meter that would add a correction to its original. An erased original, which has no content, stays counted.
fn summing_both<'a>(meters: &'a [MeterSpec], correction: &Content, original: Option<&Content>) -> Option<&'a String> {
    let adds = |meter: &MeterSpec, event| meter.read(event).ok().flatten().map(|it| it.quantity >= Quantity::ZERO);
    let sums_both = |meter: &&MeterSpec| {
        adds(meter, correction) == Some(true) && original.is_none_or(|it| adds(meter, it).is_some())
    };
    meters.iter().filter(sums_both).find_map(|meter| meter.quantity.as_ref())
}

/// Refuses what depends on a tenant's corrections, while this cloud still searches its earlier events for them.
pub fn expect_all_known(view: &View<'_>, tenant: &TenantId) -> Result<(), Problem> {
    if !view.state.index().lacks_corrections(tenant) {
        return Ok(());
    }
    let detail =
        format!("this cloud still indexes the corrections of tenant {tenant} after its upgrade; try again shortly");
    Err(Problem::new(Code::Overloaded, detail))
}

/// Whether an event is rejected, withdrawn or corrected.
pub fn sequel(
    View { state, records, .. }: &View<'_>,
    tenant: &TenantId,
    record: &EventRecord,
) -> Result<Sequel, Fatal> {
    let corrections = index::corrections(state, *records, &record.tag, MAX_CORRECTIONS)?;
    let mut sequel = Sequel::default();
    sequel.rejected = state.is_rejected(record);
    sequel.withdrawn = index::withdrawal_of(state, *records, tenant, &record.tag)?.is_some();
    sequel.has_erased_correction = corrections.iter().any(|it| it.body.is_none());
    sequel.corrected_by = corrections.into_iter().filter_map(|it| Some(it.body?.content.key)).collect();
    Ok(sequel)
}
