//! Reads counted usage events from the audit log, as two clouds give them.

use futures::stream::{StreamExt, TryStreamExt, iter};
use std::collections::BTreeMap;
use std::ops::Range;
use tercet::http::Call;
use tercet::{Client, Error, OneCloud};
use tercet_api::metering::{UsageEvent, UsageEvents};
use tercet_core::billing::Day;
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};

/// How many customers' usage is requested concurrently.
pub const AT_ONCE: usize = 16;
const WHAT: &str = "the usage that is counted";

/// The first and the last day, by customer.
pub type Days = BTreeMap<String, (Day, Day)>;

/// Sorted and disjoint ranges of positions in the audit log.
#[derive(Default)]
pub struct Parts(Vec<Range<u64>>);

impl Parts {
    /// The parts that hold the usage of these days, among other events.
    pub async fn of(client: &Client, tenant: &TenantId, days: &Days) -> Result<Self, Error> {
        let asked = iter(days).map(|(customer, days)| {
            client.quorum(WHAT, move |cloud| async move { cloud.usage_positions(tenant, customer, *days).await })
        });
        let mut parts = Self::default();
        parts.add(Self(asked.buffered(AT_ONCE).map_ok(|part| part.from..part.to).try_collect().await?));
        Ok(parts)
    }

    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0.into_iter().filter(|part| !part.is_empty()));
        self.0.sort_unstable_by_key(|part| part.start);
        self.0.dedup_by(|next, part| {
            let joins = next.start <= part.end;
            part.end = if joins { part.end.max(next.end) } else { part.end };
            joins
        });
    }

    pub fn without(self, other: &Self) -> Self {
        other.0.iter().fold(self, |left, cut| {
            let sides = left.0.iter().flat_map(|it| [it.start..it.end.min(cut.start), it.start.max(cut.end)..it.end]);
            Self(sides.filter(|part| !part.is_empty()).collect())
        })
    }

    /// Keeps the last `count` positions, and returns whether there were no others.
    pub fn keep_last(&mut self, count: u64) -> bool {
        let (before, first) = (self.entries(), self.0.last().map_or(0, |part| part.end.saturating_sub(count)));
        self.0.retain_mut(|part| {
            part.start = part.start.max(first);
            part.start < part.end
        });
        self.entries() == before
    }

    pub fn entries(&self) -> u64 {
        self.0.iter().map(|part| part.end - part.start).sum()
    }

    /// Visits each page. With `superseding`, it has only the events that supersede another.
    pub async fn read(
        &self,
        client: &Client,
        tenant: &TenantId,
        superseding: bool,
        mut visit: impl FnMut(UsageEvents),
    ) -> Result<(), Error> {
        for &Range { start, end } in &self.0 {
            let fetch = |cloud: OneCloud, from: Option<u64>| async move {
                let call = Call::get(&["v1", "tenants", tenant.as_str(), "usage", "events"])
                    .query("from", from.unwrap_or(start));
                let call = if superseding { call.query("superseding", true) } else { call };
                cloud.json::<UsageEvents>(&call.query("to", end)).await
            };
            let next = |page: &UsageEvents| (page.next < end).then_some(page.next);
            let mut pages = client.agreed_pages(WHAT, Some(start), fetch, next);
            while let Some(page) = pages.try_next().await? {
                visit(page.into_inner());
            }
        }
        Ok(())
    }
}

pub fn contents(tenant: &TenantId, events: Vec<UsageEvent>) -> impl Iterator<Item = Content> {
    events.into_iter().filter_map(|event| {
        Some(Content {
            tenant: tenant.clone(),
            key: EventKey::new(event.source, event.id).ok()?,
            attributes: event.attributes.into_iter().collect(),
            content_type: cloudevents::JSON_TYPE.into(),
            payload: event.data.into_bytes(),
            supersedes: None,
        })
    })
}

pub fn attribute<'a>(content: &'a Content, name: &str) -> Option<&'a str> {
    content.attributes.iter().find(|it| it.0 == name).map(|it| it.1.as_str())
}
