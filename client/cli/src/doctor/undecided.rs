//! The check for events that a lie has left in CONFLICT or REVIEW, and that have no decision. One cloud can neither hide such an event
//! nor add one, as long as both others finish their search.

use super::observe::{Missing, Seen, best_node};
use super::{Check, Finding, Fix, Observed, Status, count, named};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet::Client;
use tercet::client::Route;
use tercet::status::{CloudStatus, ClusterStatus};
use tercet_api::events::EventSummary;
use tercet_core::ids::{CloudId, EventKey, TenantId};
use tercet_core::quote::{option, shown, word};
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
    let credible = status.clouds.iter().filter(|cloud| !cloud.flagged && !cloud.awaits_successor());
    join_all(credible.map(at)).await.into_iter().collect()
}

impl Search {
    async fn run(&mut self, client: &Client, cloud: &CloudId) -> Seen<()> {
        let (route, malformed) = (Route::Only(cloud.clone()), || Missing::Other("its answer is malformed".into()));
        for tenant in client.tenants(cloud).await? {
            let tenant: TenantId = tenant["id"].as_str().and_then(|id| id.parse().ok()).ok_or_else(malformed)?;
            let mut next = Some(0);
            while let Some(after) = next {
                let (_, page) = client.list_undecided(&route, &tenant, Some(after), MAX_READ as u32).await?;
                for event in page.events {
                    if self.found.len() == MAX_READ {
                        return Err(Missing::Unfinished);
                    }
                    let event: EventSummary = serde_json::from_value(event).map_err(|_| malformed())?;
                    let key = EventKey::new(event.source, event.id).map_err(|_| malformed())?;
                    self.found.insert((tenant.clone(), key), event.marks.conflict);
                }
                next = page.next;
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
            open.push((is_conflict, event, Vec::from_iter(by)));
        }
    }
    open.sort_by_key(|(is_conflict, _, by)| (!is_conflict, by.len() < 2));
    for (is_conflict, event, by) in open.iter().take(MAX_LISTED) {
        add(&mut check, seen, *is_conflict, event, by);
    }
    let mut more = BTreeMap::<&TenantId, u64>::new();
    open.iter().skip(MAX_LISTED).for_each(|(_, (tenant, _), _)| *more.entry(tenant).or_default() += 1);
    for (tenant, events) in more.into_iter().take(MAX_LISTED) {
        let list = seen.tercet(&format!("event list --undecided --all {}", option("--tenant", tenant.as_str())));
        let summary = format!("tenant {tenant} has at least {} in CONFLICT or REVIEW", count(events, "more event"));
        check.add(Status::Warning, summary, Fix::new("to list them", list));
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

fn add(check: &mut Check, seen: &Observed, is_conflict: bool, (tenant, key): &(TenantId, EventKey), by: &[&CloudId]) {
    let (status, state, how) = match is_conflict {
        true => (Status::Problem, "is in CONFLICT: two contents are FINAL", "choose one; this shows them, and how"),
        false => (
            Status::Warning,
            "is in REVIEW: its level depends on a convicted cloud",
            "check its content; this shows it, and how to accept it",
        ),
    };
    let only = if seen.is_quorum(by.iter().copied()) { String::new() } else { format!(", according to {}", named(by)) };
    let source = if key.source().is_empty() { String::new() } else { format!(" {}", option("--source", key.source())) };
    // A cloud that does not have the mark would not offer the decision.
    let at = format!("{} --cloud {}{source}", option("--tenant", tenant.as_str()), by[0]);
    let command = format!("{} -- {}", seen.tercet(&format!("event contents {at}")), word(key.id()));
    check.add(status, format!("event {} of tenant {tenant} {state}{only}", shown(key.id())), Fix::new(how, command));
}
