//! The check for events that a lie has left in CONFLICT or REVIEW, and that have no decision. One cloud can neither hide such an event
//! nor add one, as long as both others finish their search.

use super::observe::{Missing, Seen, best_node};
use super::{Check, Finding, Fix, Observed, Status, count, named};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet::client::Patience;
use tercet::status::{CloudStatus, ClusterStatus};
use tercet::{Client, OneCloud};
use tercet_api::events::EventSummary;
use tercet_core::ids::{CloudId, EventKey, TenantId};
use tercet_core::quote::{Command, shown};
use tokio::time::timeout;

/// The most events that are read from one cloud, and the most that are listed.
const MAX_READ: usize = 1_000;
const MAX_LISTED: usize = 20;
/// How long the search at one cloud may take. A node remembers its progress, so the next search gets further.
const SEARCH_FOR: Duration = Duration::from_secs(10);

/// The result of the search at each cloud that is not convicted.
pub type Searches = BTreeMap<CloudId, Search>;

#[derive(Debug)]
pub struct Search {
    /// Whether each event is in CONFLICT, or only in REVIEW.
    pub found: BTreeMap<(TenantId, EventKey), bool>,
    /// Why there may be more.
    pub ended: Seen<()>,
}

pub(super) async fn search(client: &Client, status: &ClusterStatus) -> Searches {
    let at = async |cloud: &CloudStatus| {
        let mut search = Search { found: BTreeMap::new(), ended: Err(Missing::NoAnswer) };
        if best_node(cloud).is_some() {
            let ended = timeout(SEARCH_FOR, search.run(client, &cloud.cloud)).await;
            search.ended = ended.unwrap_or(Err(Missing::Unfinished));
        }
        (cloud.cloud.clone(), search)
    };
    let credible = status.clouds.iter().filter(|cloud| !cloud.convicted && !cloud.awaits_successor);
    join_all(credible.map(at)).await.into_iter().collect()
}

impl Search {
    async fn run(&mut self, client: &Client, cloud: &CloudId) -> Seen<()> {
        let cloud = client.only(cloud).with_patience(Patience::once(SEARCH_FOR));
        let malformed = || Missing::Other("its answer is malformed".into());
        for tenant in cloud.tenants().await?.believe("a tenant only chooses what this cloud is asked next") {
            let tenant: &TenantId = &tenant["id"].as_str().and_then(|id| id.parse().ok()).ok_or_else(malformed)?;
            let fetch = |cloud: OneCloud, after: Option<u64>| async move {
                cloud.list_undecided(tenant, Some(after.unwrap_or(0)), MAX_READ as u32).await
            };
            let pages = cloud.pages(fetch, |(_, page)| page.next.filter(|_| page.events.len() < MAX_READ)).await?;
            let pages = pages.believe("the clouds' events are compared, and one that no quorum lists names its cloud");
            let has_more = pages.last().is_some_and(|(_, page)| page.next.is_some());
            for event in pages.into_iter().flat_map(|(_, page)| page.events) {
                if self.found.len() == MAX_READ {
                    return Err(Missing::Unfinished);
                }
                let event: EventSummary = serde_json::from_value(event).map_err(|_| malformed())?;
                let key = EventKey::new(event.source, event.id).map_err(|_| malformed())?;
                self.found.insert((tenant.clone(), key), event.marks.conflict);
            }
            if has_more {
                return Err(Missing::Unfinished);
            }
        }
        Ok(())
    }
}

/// It has no finding unless a cloud has been convicted or replaced.
pub(super) fn events(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("events");
    let searches = match &seen.undecided {
        None => return Vec::new(),
        Some(Ok(searches)) => searches,
        Some(Err(why)) => {
            check.unknown(seen, [("CONFLICT and REVIEW".to_owned(), why.clone())]);
            return check.findings;
        }
    };
    let finished = || searches.iter().filter(|(_, search)| search.ended.is_ok());
    let mut open = Vec::new();
    for event in searches.values().flat_map(|search| search.found.keys()).collect::<BTreeSet<_>>() {
        let denying = finished().filter(|(_, search)| !search.found.contains_key(event));
        if !seen.is_quorum(denying.map(|(cloud, _)| cloud)) {
            let marked = || searches.iter().filter_map(|(cloud, search)| Some((cloud, *search.found.get(event)?)));
            let is_conflict = marked().any(|(_, is_conflict)| is_conflict);
            let by = marked().filter(|(_, it)| *it == is_conflict).map(|(cloud, _)| cloud);
            open.push((is_conflict, event, Vec::from_iter(by), seen.is_quorum(marked().map(|(cloud, _)| cloud))));
        }
    }
    open.sort_by_key(|(is_conflict, _, by, _)| (!is_conflict, by.len() < 2));
    for (is_conflict, event, by, is_agreed) in open.iter().take(MAX_LISTED) {
        add(&mut check, seen, *is_conflict, event, by, *is_agreed);
    }
    let mut more = BTreeMap::<_, u64>::new();
    for (_, (tenant, _), by, is_agreed) in open.iter().skip(MAX_LISTED) {
        *more.entry(((!is_agreed).then_some(by[0]), tenant)).or_default() += 1;
    }
    for ((only, tenant), events) in more.into_iter().take(MAX_LISTED) {
        let (events, by) = (count(events, "more event"), only.map(|cloud| format!(", according to {cloud}")));
        let summary = format!("tenant {tenant} has at least {events} in CONFLICT or REVIEW{}", by.unwrap_or_default());
        check.add(Status::Warning, summary, list(seen, tenant, only));
    }
    if !seen.is_quorum(finished().map(|(cloud, _)| cloud)) {
        let mut missing = Vec::from_iter(
            searches.iter().filter_map(|(cloud, search)| Some((cloud.to_string(), search.ended.clone().err()?))),
        );
        if missing.is_empty() {
            missing.push(("CONFLICT and REVIEW".into(), Missing::Other("too few clouds can be believed".into())));
        }
        check.unknown(seen, missing);
    }
    check.or_passed("no event in CONFLICT or REVIEW lacks a decision")
}

fn add(
    check: &mut Check,
    seen: &Observed,
    is_conflict: bool,
    (tenant, key): &(TenantId, EventKey),
    by: &[&CloudId],
    is_agreed: bool,
) {
    let (status, state, how) = match is_conflict {
        true => (Status::Problem, "is in CONFLICT: two contents are FINAL", "choose one; this shows them, and how"),
        false => (
            Status::Warning,
            "is in REVIEW: its level depends on a convicted cloud",
            "check its content; this shows it, and how to accept it",
        ),
    };
    let only = if seen.is_quorum(by.iter().copied()) { String::new() } else { format!(", according to {}", named(by)) };
    // A cloud that does not have the mark would not offer the decision.
    let contents =
        Command::new("tercet event contents").arg(key.id()).option("--tenant", tenant).option("--cloud", by[0]);
    let contents = contents.options("--source", Some(key.source()).filter(|source| !source.is_empty()));
    let fix = if is_agreed { Fix::new(how, seen.with_context(contents)) } else { list(seen, tenant, Some(by[0])) };
    check.add(status, format!("event {} of tenant {tenant} {state}{only}", shown(key.id())), fix);
}

/// Lists a tenant's events. A name that `only` one cloud gave does not get into the command.
fn list(seen: &Observed, tenant: &TenantId, only: Option<&CloudId>) -> Fix {
    let tenant = if only.is_some() { "TENANT" } else { tenant.as_str() };
    let list = Command::new("tercet event list --undecided --all").option("--tenant", tenant).options("--cloud", only);
    Fix::new("to list them", seen.with_context(list))
}
