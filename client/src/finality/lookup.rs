//! Lists a tenant's events with one subject or id, whether they are confirmed, rejected or waiting.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply};
use serde::Serialize;
use tercet_api::content::EventContent;
pub use tercet_api::lookup::{EventState, MAX_PAGE, Outcome};
use tercet_api::lookup::{Match, Matches};
use tercet_core::billing::{Day, Month};
use tercet_core::ids::TenantId;
use tercet_core::quote::shown;
use tercet_core::time::WallMillis;

/// What events are found by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Term {
    /// Their CloudEvents `subject`.
    Subject(String),
    /// Their id, in any source.
    Id(String),
}

/// Which events to list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Query {
    /// The subject or the id.
    pub term: Term,
    /// Only those of this time or later.
    pub since: Option<WallMillis>,
    /// Only those before this time.
    pub before: Option<WallMillis>,
    /// The `next` of the previous page.
    pub from: Option<String>,
    /// The most events in the page, up to [`MAX_PAGE`].
    pub limit: usize,
}

impl Query {
    /// The first hundred events with this term.
    pub fn new(term: Term) -> Self {
        Self { term, since: None, before: None, from: None, limit: 100 }
    }
}

/// An event, and what has become of it.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FoundEvent {
    /// Its id, source, attributes and payload.
    #[serde(flatten)]
    pub content: EventContent,
    /// Its outcome and its corrections.
    #[serde(flatten)]
    pub state: EventState,
    /// When its first cloud accepted it, in RFC 3339. It is one cloud's word.
    pub created_at: String,
}

impl FoundEvent {
    /// Its `time`, or else when it was accepted.
    pub fn time(&self) -> &str {
        self.content.attributes.get("time").unwrap_or(&self.created_at)
    }
}

/// One page of events, the oldest first.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct FoundEvents {
    /// It may be empty although more follow.
    pub events: Vec<FoundEvent>,
    /// The value for [`Query::from`], if more may follow.
    pub next: Option<String>,
}

impl From<Matches> for FoundEvents {
    fn from(page: Matches) -> Self {
        let found = |Match { content, state, created_at }| FoundEvent { content, state, created_at };
        let mut events = Vec::from_iter(page.events.into_iter().map(found));

        // The index orders events without a `time` only by the minute.
        events.sort_by_cached_key(|event| WallMillis::from_rfc3339(event.time()));
        Self { events, next: page.next }
    }
}

/// Reads a time as RFC 3339, or as the start of a day or a month in UTC.
pub fn parse_time(text: &str) -> Result<WallMillis, String> {
    let start = || text.parse().map(Day::start).or_else(|_| text.parse().map(Month::start)).ok();
    WallMillis::from_rfc3339(text.trim())
        .or_else(start)
        .ok_or_else(|| format!("{} is not a time; write it like 2027-01-04 or 2027-01-04T09:30:00Z", shown(text)))
}

impl OneCloud {
    /// One page of the events that a query names, as this cloud has them.
    pub async fn lookup(&self, tenant: &TenantId, query: &Query) -> Reply<FoundEvents> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "lookup"]).query("limit", query.limit);
        let call = match &query.term {
            Term::Subject(subject) => call.query("subject", subject),
            Term::Id(id) => call.query("id", id),
        };
        let call = call.query_if("since", query.since.map(|it| it.0)).query_if("before", query.before.map(|it| it.0));
        Ok(self.json::<Matches>(&call.query_if("from", query.from.as_ref())).await?.map(FoundEvents::from))
    }
}

impl Client {
    /// One page of the events that a query names, as a quorum of clouds has them, or as the cloud of a [`Route::Only`] has.
    pub async fn lookup(&self, route: &Route, tenant: &TenantId, query: &Query) -> Result<FoundEvents, Error> {
        if let Route::Only(cloud) = route {
            return Ok(self
                .only(cloud)
                .lookup(tenant, query)
                .await?
                .believe("the user asked for the view of this cloud"));
        }

        let agreed = |page: &FoundEvents| {
            let json = |event: &FoundEvent| serde_json::to_string(&(&event.content, &event.state)).ok();
            let mut events = page.events.iter().map(json).collect::<Option<Vec<_>>>()?;
            events.sort_unstable();
            Some((events, page.next.clone()))
        };
        let read = |cloud: OneCloud| async move { cloud.lookup(tenant, query).await };
        let (_, page) = self.quorum_by("the list of events", read, agreed).await?;
        Ok(page.believe("a quorum agrees on all but the times of acceptance"))
    }
}

#[cfg(test)]
#[test]
fn a_time_is_a_moment_a_day_or_a_month() {
    for text in ["2027-01-01T01:00:00+01:00", "2027-01-01", " 2027/1/1 ", "2027-01"] {
        assert_eq!(parse_time(text).unwrap().to_rfc3339(), "2027-01-01T00:00:00.000Z", "{text}");
    }
    assert!(parse_time("01/02/2027").unwrap_err().contains("2027-01-04"));
}
