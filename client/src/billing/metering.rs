//! The metering API: reads the progress of usage counting, and checks a customer's allowance.

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Patience};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::audit_log::CutMade;
use tercet_api::metering::{Allowance, MalformedEvents, Metering, UsageEvents, UsagePositions};
use tercet_api::unverified::Unverified;
use tercet_core::billing::{Day, MeterSpec, Usage};
use tercet_core::content::Content;
use tercet_core::ids::TenantId;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(100);
/// A wait for metering fails after this long without progress.
const STALLED_AFTER: Duration = Duration::from_secs(60);
/// How long the other clouds get to count the same cut.
const GRACE: Duration = Duration::from_secs(3);
/// The longest wait for a quorum to count, however much progress a cloud reports.
const MAX_COUNTING: Duration = Duration::from_secs(6 * 3600);
const NO_METER: &str = "there is no meter to count usage; declare one with `tercet apply`";

/// The CloudEvents source that `tercet usage import` gives the rows of a CSV file.
pub fn import_source(event_type: &str, customer: &str) -> String {
    let plain = event_type.replace(|char: char| !char.is_alphanumeric() && !"._-".contains(char), "-");
    format!("/usage/{plain}/{customer}")
}

/// What each of the named meters reads from an event. It fails if the event would be accepted and never billed.
pub fn read_usage<'a>(meters: &'a [(String, MeterSpec)], event: &Content) -> Result<Vec<(&'a String, Usage)>, String> {
    let mut usages = Vec::new();
    for (name, meter) in meters {
        let usage = meter.read(event).map_err(|why| format!("the meter {name} cannot read it: {why}"))?;
        usages.extend(usage.map(|usage| (name, usage)));
    }

    // Optional meters skip an event without their quantity, so a misnamed field would raise no alert.
    let has_type = |meter: &MeterSpec| event.attributes.iter().any(|it| it.0 == "type" && it.1 == meter.event_type);
    let skipping = meters.iter().filter(|(_, meter)| meter.tenant == event.tenant && has_type(meter));
    let fields = Vec::from_iter(skipping.filter_map(|(_, meter)| meter.quantity.as_deref()));
    if usages.is_empty() && !fields.is_empty() {
        return Err(format!("no meter can count it: its data has none of the fields {}", fields.join(", ")));
    }
    Ok(usages)
}

#[doc(hidden)]
impl Client {
    /// A tenant's meters as its operators see them, each under the name of its quantity.
    pub async fn unnamed_meters(&self, tenant: &TenantId) -> Result<Vec<(String, MeterSpec)>, Error> {
        let page = self.quorum("the meters", |cloud| async move { cloud.usage_events(tenant, 0, 0).await }).await?;
        let meters = page.into_inner().meters.into_iter().map(|it| ((it.event_type.clone(), it.quantity.clone()), it));
        let distinct = BTreeMap::from_iter(meters).into_iter();
        Ok(distinct.map(|((_, quantity), it)| (quantity.unwrap_or_else(|| "events".into()), it)).collect())
    }
}

#[doc(hidden)]
impl OneCloud {
    /// Reads how far a cloud has counted usage.
    pub async fn metering(&self) -> Reply<Metering> {
        self.json(&Call::get(&["v1", "metering"])).await
    }

    /// One page of the events that could not be counted. `after` is the `next` of the previous page.
    pub async fn malformed_usage(&self, after: Option<&str>) -> Reply<MalformedEvents> {
        let call = Call::get(&["v1", "metering", "malformed"]).query_unless_empty("after", after.unwrap_or_default());
        self.json(&call).await
    }

    /// Whether a customer may start another job. The concurrency limit is checked only if `running` is given.
    pub async fn allowance(&self, customer: &str, running: Option<u32>) -> Reply<Allowance> {
        self.json(&Call::get(&["v1", "customers", customer, "allowance"]).query_if("running", running)).await
    }

    /// Finds the audit log positions of a customer's counted usage in an inclusive range of days.
    pub async fn usage_positions(&self, tenant: &TenantId, customer: &str, days: (Day, Day)) -> Reply<UsagePositions> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "usage", "positions"])
            .query_unless_empty("customer", customer);
        self.json(&call.query("from", days.0).query("to", days.1)).await
    }

    /// Reads one page of the usage events between two audit log positions. Repeat from the page's `next` until that is
    /// `to`.
    pub async fn usage_events(&self, tenant: &TenantId, from: u64, to: u64) -> Reply<UsageEvents> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "usage", "events"]);
        self.json(&call.query("from", from).query("to", to)).await
    }

    /// Makes a cut, and returns once this cloud says that the usage which was confirmed before the call is counted.
    /// [`Client::count_usage`] has a quorum confirm that.
    pub async fn wait_until_metered(&self) -> Reply<Metering> {
        self.or_another(|cloud| async move {
            let has_meters =
                |it: Metering| if it.meters.is_empty() { Err(Error::Invalid(NO_METER.into())) } else { Ok(()) };
            let _ = cloud.metering().await?.try_map(has_meters)?;
            cloud.cut_and_count().await
        })
        .await
    }

    async fn cut_and_count(&self) -> Reply<Metering> {
        let (mut made, mut best, mut since) = (self.make_cut().await?, (0, 0), Instant::now());
        let cloud = self.only(made.cloud());
        loop {
            let both = made.clone().zip(cloud.metering().await?);
            let (CutMade { cut, .. }, metering) =
                both.as_ref().believe("it only decides when this unverified answer is returned");
            let events = metering.meters.iter().flat_map(|it| [it.events, it.malformed]).fold(0, u64::saturating_add);
            if metering.cut >= *cut && metering.is_backlogged {
                made = cloud.make_cut().await?;
            } else if metering.cut >= *cut {
                self.client().give_clouds_time(*cut).await;
                return Ok(both.map(|(_, metering)| metering));
            }
            if (metering.cut, events) > best {
                (best, since) = ((metering.cut, events), Instant::now());
            } else if since.elapsed() > STALLED_AFTER {
                let why = format!("the events are stored, but cut {cut} is not counted yet; see `tercet usage status`");
                return Err(Unverified::new(made.cloud(), Error::OutcomeUnknown(why)).into());
            }
            sleep(POLL).await;
        }
    }
}

#[doc(hidden)]
impl Client {
    /// Returns the last counted cut, once the usage that was confirmed before the call is counted. A cloud could name an old cut, so a
    /// quorum of clouds must each make one and count it.
    pub async fn count_usage(&self) -> Result<Agreed<u64>, Error> {
        const WHAT: &str = "the counted usage";
        let read = |cloud: OneCloud| async move { cloud.metering().await };
        if *self.quorum_by("the meters", read, |it| Some(it.meters.is_empty())).await?.0 {
            return Err(Error::Invalid(NO_METER.into()));
        }
        let count = |cloud: OneCloud| async move { cloud.with_patience(self.patience()).cut_and_count().await };
        let counted = self.poll_clouds(Patience::once(MAX_COUNTING), count, |_| Some(())).await;
        let _ = counted.unwrap_or_else(|it| Err(it.error(WHAT, |_| "it has counted")))?;
        Ok(self.quorum_by(WHAT, read, |it| Some(it.cut)).await?.0)
    }

    /// Waits briefly until every cloud has counted the cut, because the caller's next read may go to any of them. It
    /// gives up on a cloud that is down or far behind.
    async fn give_clouds_time(&self, cut: u64) {
        let wait = |cloud: OneCloud| async move {
            loop {
                let answer = cloud.with_patience(Patience::once(GRACE)).metering().await?;
                if answer.as_ref().believe("it only changes the length of a short wait").cut >= cut {
                    return Ok(answer);
                }
                sleep(POLL).await;
            }
        };
        let _ = tokio::time::timeout(GRACE, self.each_cloud(wait)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};
    use serde_json::json;

    /// Plays a cloud whose one answer is both its new cut and its progress.
    async fn cloud(cut: u64, is_backlogged: bool, has_meter: bool) -> [u16; 1] {
        let mut metering = Metering::default();
        (metering.cut, metering.is_backlogged) = (cut, is_backlogged);
        metering.meters.extend(has_meter.then(Default::default));
        let mut answer = json!(metering);
        answer["size"] = json!(1);
        [node(Duration::ZERO, Some((200, &answer.to_string()))).await]
    }

    #[tokio::test]
    async fn one_cloud_neither_blocks_counting_nor_chooses_the_cut() {
        for (cut, is_backlogged, has_meter) in [(7, false, false), (7, true, true), (u64::MAX, false, true)] {
            let (honest, liar) = (cloud(7, false, true).await, cloud(cut, is_backlogged, has_meter).await);
            assert_eq!(*client_of_played([&honest, &honest, &liar]).count_usage().await.unwrap(), 7);
        }
    }
}
