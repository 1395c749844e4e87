//! The feed: a tenant's confirmed events with their contents, each once, and in one order at every cloud.
//!
//! Two clouds must agree on each page of the audit log's index, which has the content hashes. Any one cloud then sends the contents.
//! Cuts come in the order of the log, and `order.rs` sorts each one. A reader holds the index of one large cut, or of a page of small
//! ones, and the contents of one page.

mod cursor;
mod order;
mod ready;

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, problem};
use crate::connection::http::Call;
use crate::connection::one_cloud::OneCloud;
use crate::lock;
use crate::register::objects::waiting;
pub use cursor::{FeedCursor, Start};
use order::{Item, Planned, What};
use ready::Ready;
use reqwest::Method;
use serde::Serialize;
use std::sync::Mutex;
use std::time::Duration;
use tercet_api::audit_log::{Cursor, RESUME_FROM};
pub use tercet_api::content::EventContent;
use tercet_api::erasure::ErasureOrder;
pub use tercet_api::feed::MAX_PAGE;
use tercet_api::feed::{
    ContentsAnswer, ContentsRequest, DecisionsAtPositions, ErasureNotice, IndexPage, MAX_CONTENTS_BYTES,
};
use tercet_core::confirmers::Decision;
use tercet_core::ids::{CloudId, Hash, TenantId};
use tercet_core::rejection::Code;
use tokio::time::{Instant, sleep, sleep_until};

/// The pause before the clouds are asked again for a page that did not advance.
const POLL: Duration = Duration::from_millis(250);
/// How long one request waits for news.
const MAX_WAIT: Duration = Duration::from_secs(50);
/// How long two clouds may take to agree on a page before the third is asked as well.
const THIRD_CLOUD_DELAY: Duration = Duration::from_secs(1);
/// How long one call goes on reading the index without an event to return, unless it is to wait longer.
const MAX_SEARCH: Duration = Duration::from_secs(2);
/// How long the clouds may lack the next event before that is an error.
const MAX_BLOCKED: Duration = Duration::from_secs(10);

/// Which events a feed returns. Erased events have no attributes, so they pass every filter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter {
    /// Only events with this CloudEvents `type`.
    pub kind: Option<String>,
    /// Only events with this CloudEvents `subject`.
    pub subject: Option<String>,
    /// Wait until every cloud has seen a cut, so that no lying cloud can roll it back.
    pub settled: bool,
    /// Also return rejected events, and erasures of events that were returned earlier. Check each [`FeedEvent::outcome`].
    pub outcomes: bool,
    /// Add the confirmers' decisions to each event.
    pub decisions: bool,
}

/// What has become of an event of the feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum FeedOutcome {
    /// It is FINAL.
    Confirmed,
    /// Its confirmers have rejected it. It must not be booked.
    Rejected,
    /// The event at this position is erased, or about to be.
    Erased,
}

/// An event of the feed. It has either a content or an erasure.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FeedEvent {
    /// Its position in the audit log. Positions do not ascend within a cut.
    pub position: u64,
    /// It is present if the filter asks for all outcomes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<FeedOutcome>,
    /// The content that a quorum has confirmed, or that was rejected.
    #[serde(flatten)]
    #[cfg_attr(feature = "schemas", schema(value_type = tercet_api::schemas::OptionalContent, inline))]
    pub content: Option<EventContent>,
    /// The hash of that content.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<tercet_api::schemas::HashHex>))]
    pub content_hash: Option<Hash>,
    /// Why the content is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased: Option<ErasureOrder>,
    /// Whether the tenant's events at all lower positions are erased too, as by its retention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub and_earlier: bool,
    /// The confirmers' decisions that a quorum of clouds has now, if the filter asks for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemas", schema(value_type = Option<Vec<tercet_api::schemas::ConfirmerDecision>>))]
    pub decisions: Option<Vec<Decision>>,
    /// Not every cloud has seen its cut yet.
    pub provisional: bool,
    /// Where to resume once this event is processed.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub cursor: FeedCursor,
}

/// The next events of a feed.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FeedPage {
    /// It may be empty although more follow.
    pub events: Vec<FeedEvent>,
    /// Where to resume once all of them are processed. It also passes the events that the filter leaves out.
    #[cfg_attr(feature = "schemas", schema(value_type = String))]
    pub cursor: FeedCursor,
    /// Whether the log may have further events already.
    pub has_more: bool,
}

/// A reader of one tenant's feed. [`Client::feed`] makes it.
#[derive(Debug)]
pub struct Feed {
    client: Client,
    tenant: TenantId,
    filter: Filter,
    /// The place after the last page that was returned.
    cursor: FeedCursor,
    index: Index,
    /// The cloud that is asked for the index only if the other two do not agree in time.
    third: CloudId,
    /// The cloud that is asked first for contents.
    sender: CloudId,
}

/// The part of the index that has been read and not returned.
#[derive(Debug, Default)]
struct Index {
    /// The events of whole cuts, in the feed's order, and the end of those cuts.
    ready: Ready,
    ready_to: Cursor,
    /// The events of a cut whose end has not been read yet, and the place up to which it has.
    partial: Vec<Item>,
    notices: Vec<ErasureNotice>,
    read_to: Cursor,
    has_more: bool,
    /// The events of whole cuts that the filter has left out since the last page was returned.
    skipped: usize,
    blocked_since: Option<Instant>,
}

impl Index {
    fn at(cursor: &FeedCursor) -> Self {
        Self { ready_to: cursor.start, read_to: cursor.start, has_more: true, ..Self::default() }
    }
}

impl Client {
    /// The cursor at which a reader starts. [`Start::Now`] is the end of the audit log, as two clouds have it.
    pub async fn feed_cursor(&self, tenant: &TenantId, filter: &Filter, start: Start) -> Result<FeedCursor, Error> {
        if let Start::At(cursor) = start {
            return Ok(cursor);
        }

        let call = &index_call(tenant, filter).query("end", true);
        let read = |cloud: OneCloud| async move { Ok(cloud.json::<IndexPage>(call).await?.map(|page| page.cursor)) };
        Ok(self.quorum("the end of the feed", read).await?.into_inner().into())
    }

    /// A reader of the tenant's feed, from a cursor on. The default cursor is the beginning.
    pub fn feed(&self, tenant: &TenantId, filter: Filter, cursor: FeedCursor) -> Feed {
        let last = self.clouds().iter().rev().find(|cloud| cloud.name != *self.preferred());
        Feed {
            client: self.clone(),
            tenant: tenant.clone(),
            filter,
            cursor,
            index: Index::at(&cursor),
            third: last.map_or(self.preferred(), |cloud| &cloud.name).clone(),
            sender: self.preferred().clone(),
        }
    }
}

fn index_call(tenant: &TenantId, filter: &Filter) -> Call {
    let call = Call::get(&["v1", "tenants", tenant.as_str(), "audit", "index"]).query("settled", filter.settled);
    call.query_if("outcomes", filter.outcomes.then_some(true))
}

/// The cursor at which to go on, if the error says that a feed has gone back. Some events then come a second time.
pub fn resume_from(error: &Error) -> Option<FeedCursor> {
    match error {
        Error::Refused(problem) if problem.code == Code::StaleToken.as_str() => problem.text(RESUME_FROM)?.parse().ok(),
        _ => None,
    }
}

impl Feed {
    /// Returns at most `limit` further events, and waits up to `wait` if there are none, or until the filter has left out many. After an error the reader is where it was,
    /// so a retryable one loses nothing. For `stale_token`, see [`resume_from`].
    pub async fn next(&mut self, limit: usize, wait: Duration) -> Result<FeedPage, Error> {
        let begun = Instant::now();
        let mut is_read_again = false;
        loop {
            self.search(begun, wait).await?;
            match self.take(limit.clamp(1, MAX_PAGE)).await {
                Ok(page) => return Ok(page),
                // An erasure or a rollback since the index was read also explains that no cloud has a content.
                Err(_) if !std::mem::replace(&mut is_read_again, true) => self.index = Index::at(&self.cursor),
                Err(error) => return Err(error),
            }
        }
    }

    /// The place after the last page that was returned.
    pub fn cursor(&self) -> FeedCursor {
        self.cursor
    }

    /// The tenant and the filter that this reader was made with.
    pub fn selection(&self) -> (&TenantId, &Filter) {
        (&self.tenant, &self.filter)
    }

    /// Saves memory if another reader is in the same cut.
    #[doc(hidden)]
    pub fn share_index(&mut self, other: &Self) {
        self.index.ready.share(&other.index.ready);
    }

    /// The number of index entries that these readers hold in memory together.
    #[doc(hidden)]
    pub fn held_by<'a>(feeds: impl Iterator<Item = &'a Self> + Clone) -> usize {
        let partial: usize = feeds.clone().map(|feed| feed.index.partial.capacity()).sum();
        partial + Ready::held_by(feeds.map(|feed| &feed.index.ready))
    }

    /// Reads the index until an event is ready, or the time is over.
    async fn search(&mut self, begun: Instant, wait: Duration) -> Result<(), Error> {
        while self.index.ready.is_empty() {
            let had_more = self.index.has_more;
            let left = if had_more { Duration::ZERO } else { wait.saturating_sub(begun.elapsed()) };
            let page = self.agreed_page(left.min(MAX_WAIT)).await?;
            let has_advanced = page.cursor != self.index.read_to;
            self.absorb(page).inspect_err(|_| self.index = Index::at(&self.cursor))?;

            let index = &mut self.index;
            let is_blocked = index.has_more && !has_advanced;
            index.blocked_since = is_blocked.then(|| index.blocked_since.unwrap_or_else(Instant::now));
            if index.blocked_since.take_if(|since| since.elapsed() >= MAX_BLOCKED).is_some() {
                return Err(Error::NoQuorum(format!(
                    "two clouds lack position {} of the audit log, so they lag or were restored, or the cursor is another cluster's; \
                     see `tercet status`",
                    index.read_to.position
                )));
            }

            let limit = if index.has_more { wait.max(MAX_SEARCH) } else { wait };
            // An empty page lets the reader store its position, so that it need not skip those events again.
            if begun.elapsed() >= limit || index.skipped >= MAX_PAGE {
                break;
            }

            // The first page that ends the log is followed by a request that waits.
            if is_blocked || !(has_advanced || had_more) {
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// The next page of the index, as two clouds give it. Each cloud waits so long for news, so one alone can neither end
    /// the wait nor prolong it.
    async fn agreed_page(&mut self, wait: Duration) -> Result<IndexPage, Error> {
        let after = self.index.read_to;
        let call = index_call(&self.tenant, &self.filter).query("after", after);
        let begun = Instant::now();

        // Any cloud may be the one to propose the next cut, so all must know of a waiting reader.
        let third_at = if wait.is_zero() { begun + THIRD_CLOUD_DELAY } else { begun };
        let latest = Mutex::new(Vec::new());

        // The place to resume from is part of the value, so that one cloud cannot make a reader skip events.
        let read = async |cloud: OneCloud| {
            if *cloud.first() == self.third {
                sleep_until(third_at).await;
            }
            let left = wait.saturating_sub(begun.elapsed());
            let call = if left.is_zero() { call.clone() } else { waiting(call.clone(), left) };
            let answer = match cloud.json::<IndexPage>(&call).await {
                Ok(page) => page.map(Ok),
                Err(error) => error.recover(|problem| {
                    let resume = problem.text(RESUME_FROM).filter(|_| problem.code == Code::StaleToken.as_str());
                    resume?.parse::<Cursor>().ok().map(Err)
                })?,
            };
            let mut latest = lock(&latest);
            latest.retain(|(name, _)| name != cloud.first());
            latest.push((cloud.first().clone(), answer.clone().believe("it only chooses which cloud is asked last")));
            Ok(answer)
        };
        let what = format!("the feed from position {}", after.position);
        let patience = self.client.patience();
        let patience = Patience { total: patience.total.map(|total| total + wait), ..patience };
        let agreed = self.client.with_patience(patience).quorum(&what, read).await?.into_inner();

        // A cloud that is down, slow or lying delays one page, and not each.
        let agrees = |cloud: &CloudId| lock(&latest).iter().any(|(name, said)| name == cloud && *said == agreed);
        if let Some(cloud) = self.client.clouds().iter().find(|cloud| !agrees(&cloud.name)) {
            self.third = cloud.name.clone();
        }
        agreed.map_err(|resume| gone_back(resume.into(), "the audit log has gone back, as after a restore"))
    }

    /// Adds a page to the index, and orders each cut that ends in it.
    fn absorb(&mut self, page: IndexPage) -> Result<(), Error> {
        let passes = |wanted: &Option<String>, value: &Option<String>| wanted.is_none() || wanted == value;
        let live = page.entries.iter().map(|entry| {
            Item::live(entry, passes(&self.filter.kind, &entry.kind) && passes(&self.filter.subject, &entry.subject))
        });
        let mut items = Vec::from_iter(live.chain(page.erased.iter().map(Item::erased)));
        items.sort_unstable_by_key(|item| item.position);
        let mut items = items.into_iter().peekable();

        let index = &mut self.index;
        index.notices.extend(&page.notices);
        for end in &page.cuts {
            index.partial.extend(std::iter::from_fn(|| items.next_if(|item| item.position < end.cursor.position)));
            let from = if self.cursor.start == index.ready_to { self.cursor } else { index.ready_to.into() };
            let mut items = std::mem::take(&mut index.partial);
            let due = index.notices.partition_point(|notice| notice.at < end.cursor.position);
            items.extend(index.notices.drain(..due).map(|notice| Item::notice(&notice)));
            items.sort_by_key(|item| item.position);
            items.dedup_by_key(|item| item.position);
            let plan = |from| order::plan(&items, from, end).map_err(|back| gone_back(back.resume, back.why));

            // The whole cut is kept, so that readers at different places in it hold the same list.
            let whole = plan(index.ready_to.into())?;
            let left = if from.inside.is_some() { plan(from)?.len() } else { whole.len() };
            index.skipped += items.len() - whole.len();
            index.ready.push(whole, left);
            index.ready_to = end.cursor;
        }
        index.partial.extend(items);
        index.read_to = page.cursor;
        index.has_more = page.has_more;
        Ok(())
    }

    /// Takes the next events out of the index, with their contents.
    async fn take(&mut self, limit: usize) -> Result<FeedPage, Error> {
        // A node sends a further content while it is below its limit, so an honest one sends all of these.
        let mut wanted = Vec::new();
        let mut bytes = 0;
        let mut count = 0;
        for planned in self.index.ready.iter().take(limit) {
            if bytes >= MAX_CONTENTS_BYTES {
                break;
            }
            if let What::Live { hash, bytes: size, .. } = planned.what {
                wanted.push((planned.position, hash));
                bytes += size;
            }
            count += 1;
        }
        let mut contents = self.contents(&wanted).await?.into_iter();
        let mut decisions = self.decisions(&wanted).await?.into_iter();

        let (index, all_outcomes) = (&mut self.index, self.filter.outcomes);
        let events = std::iter::from_fn(|| index.ready.pop()).take(count).map(|planned| {
            let Planned { position, what, provisional, cursor } = planned;
            let outcome = all_outcomes.then_some(FeedOutcome::Erased);
            let erased = FeedEvent {
                position,
                outcome,
                content: None,
                content_hash: None,
                erased: None,
                and_earlier: false,
                decisions: None,
                provisional,
                cursor,
            };
            match what {
                What::Erased(order) => FeedEvent { erased: Some(order), ..erased },
                What::Notice(it) => {
                    FeedEvent { position: it.position, erased: Some(it.erased), and_earlier: it.and_earlier, ..erased }
                }
                What::Live { hash, is_rejected, .. } => FeedEvent {
                    outcome: outcome.and(Some(if is_rejected {
                        FeedOutcome::Rejected
                    } else {
                        FeedOutcome::Confirmed
                    })),
                    content: contents.next(),
                    content_hash: Some(hash),
                    decisions: decisions.next(),
                    ..erased
                },
            }
        });
        let events = Vec::from_iter(events);

        if let Some(last) = events.last() {
            self.cursor = last.cursor;
        }
        if index.ready.is_empty() && index.ready_to != self.cursor.start {
            self.cursor = index.ready_to.into();
        }
        index.skipped = 0;
        Ok(FeedPage { events, cursor: self.cursor, has_more: index.has_more || !index.ready.is_empty() })
    }

    fn call_about(&self, wanted: &[(u64, Hash)], route: &str) -> Call {
        let request = ContentsRequest { positions: wanted.iter().map(|(position, _)| *position).collect() };
        Call::new(Method::POST, &["v1", "tenants", self.tenant.as_str(), "audit", route]).json(&request)
    }

    /// The decisions on these events, if the filter asks for them. One cloud alone could hide a dissent.
    async fn decisions(&self, wanted: &[(u64, Hash)]) -> Result<Vec<Vec<Decision>>, Error> {
        if wanted.is_empty() || !self.filter.decisions {
            return Ok(Vec::new());
        }
        let call = &self.call_about(wanted, "decisions");
        let read = |cloud: OneCloud| async move { cloud.json::<DecisionsAtPositions>(call).await };
        let whole = |it: &DecisionsAtPositions| (it.decisions.len() == wanted.len()).then(|| it.decisions.clone());
        Ok(self.client.quorum_by("the decisions on the feed's events", read, whole).await?.0.into_inner())
    }

    /// The contents with these positions and hashes, from whichever cloud has them all.
    async fn contents(&mut self, wanted: &[(u64, Hash)]) -> Result<Vec<EventContent>, Error> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let call = self.call_about(wanted, "contents");

        let read = async |cloud: OneCloud| {
            let answer = cloud.first_answer(&call, |answer| answer.json::<ContentsAnswer>()).await?;
            let sender = answer.cloud().clone();
            let contents = answer.verify_with(|ContentsAnswer { contents, .. }| {
                // What is returned is built from the hashed bytes, so a cloud can add no field to it.
                let mut contents = contents.into_iter().map(|shown| shown.content(&self.tenant));
                let checked = wanted.iter().map(|(position, hash)| match contents.next().flatten() {
                    Some(content) if content.hash() == *hash => Ok(EventContent::from(&content)),
                    _ => Err(Error::protocol(&sender, format!("it lacks the agreed content at position {position}"))),
                });
                checked.collect::<Result<Vec<_>, _>>()
            })?;
            Ok((sender, contents))
        };
        let route = Route::Prefer(self.sender.clone());
        let (sender, contents) = self.client.one_cloud(&route).or_another(read).await.map_err(|error| {
            Error::NoQuorum(format!("no cloud sends the next contents of the feed: {error}; see `tercet status`"))
        })?;
        self.sender = sender;
        Ok(contents)
    }
}

fn gone_back(resume: FeedCursor, why: &str) -> Error {
    let detail =
        format!("{why}; resume at cursor {resume}, and skip the events that you have processed, by source and id");
    let mut problem = problem(Code::StaleToken, detail);
    problem.extra.insert(RESUME_FROM.to_owned(), resume.to_string().into());
    Error::Refused(problem)
}
