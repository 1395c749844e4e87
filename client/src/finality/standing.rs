//! Which clouds have decided an event of a manual tenant, whose confirmation is missing, and whether a correction needs a warning.

use super::confirmers::EventAnswer;
use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Patience, Route};
use crate::connection::one_cloud::OneCloud;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use tercet_api::events::MAX_LEVELS;
use tercet_core::accounts::AccountId;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, Hash, TenantId};
use tercet_core::transparency::Verdict;

/// How long the clouds may take to audit the deciding vote.
pub const AUDITED: Duration = Duration::from_secs(5);
/// How long the clouds may take to answer, and the last one after the other two.
const LOOK: Duration = Duration::from_secs(2);
const GRACE: Duration = Duration::from_millis(500);

pub struct Standing<'a> {
    client: &'a Client,
    /// Each cloud's vote as that cloud reports it, which may be before the others know of it.
    votes: BTreeMap<CloudId, (Verdict, Option<Hash>)>,
    /// Each cloud's confirmers, or no entry if operators decide. It is `None` unless a quorum calls the tenant manual.
    confirmers: Option<BTreeMap<CloudId, BTreeSet<AccountId>>>,
}

impl<'a> Standing<'a> {
    pub async fn read(client: &'a Client, tenant: &TenantId, key: &EventKey) -> Self {
        let read = |cloud: OneCloud| async move { cloud.event_with_confirmation(tenant, key).await };
        let answers = client.with_patience(Patience::once(LOOK)).each_cloud_within(GRACE, read).await;
        let named = |answer: &EventAnswer| Some(answer.confirmation.clone()?.confirmers.unwrap_or_default());
        let confirmers = client.agreed_among(answers.iter().flatten().map(|answer| answer.as_ref().map(named)));
        let votes = answers.into_iter().flatten().filter_map(|answer| {
            let cloud = answer.cloud().clone();
            let votes =
                answer.believe("it is about this cloud's own vote, and a level still needs a quorum").event.votes;
            votes.into_iter().find(|vote| vote.cloud == cloud).map(|vote| (cloud, (vote.verdict, vote.content_hash)))
        });
        Self { client, votes: votes.collect(), confirmers: confirmers.and_then(Agreed::into_inner) }
    }

    /// Whether the votes so far make the event FINAL or QUARANTINED, once the clouds have audited them.
    pub fn is_decided(&self) -> bool {
        let confirmed = self.votes.values().filter(|(verdict, _)| *verdict == Verdict::Confirm);
        let voters = |said| self.votes.iter().filter(move |(_, vote)| *vote == said).map(|(cloud, _)| cloud);
        let is_open = self.client.is_quorum(self.silent())
            || confirmed.clone().any(|said| self.client.is_quorum(voters(said).chain(self.silent())));
        !is_open || confirmed.into_iter().any(|said| self.client.is_quorum(voters(said)))
    }

    /// Says whose confirmation an undecided event needs. It is `None` if the clouds confirm the event by themselves.
    pub fn awaited(&self) -> Option<String> {
        let confirmers = self.confirmers.as_ref().filter(|_| !self.is_decided())?;
        let who = |cloud: &CloudId| match confirmers.get(cloud) {
            None => cloud.to_string(),
            Some(accounts) if accounts.is_empty() => format!("{cloud} (which has no confirmer)"),
            Some(accounts) => {
                format!("{cloud} ({})", Vec::from_iter(accounts.iter().map(AccountId::as_str)).join(" or "))
            }
        };
        let silent = Vec::from_iter(self.silent().map(who));
        Some(match self.votes.values().any(|(verdict, _)| *verdict == Verdict::Confirm) {
            true => format!("a confirmation at {}", silent.join(" or ")),
            false => format!("confirmations at two of {}", silent.join(", ")),
        })
    }

    fn silent(&self) -> impl Iterator<Item = &CloudId> {
        self.client.clouds().iter().map(|cloud| &cloud.name).filter(|cloud| !self.votes.contains_key(cloud))
    }
}

/// Takes the keys of events that are submitted together, each with the key that it supersedes. An event gets a warning if the
/// superseded one is unknown, or still waits for a decision: a confirmer's, or the vote of a cloud that is down or convicted.
/// An outage costs only the warnings.
pub async fn correction_warnings(
    client: &Client,
    tenant: &TenantId,
    events: &[(&EventKey, Option<&EventKey>)],
) -> Vec<Option<String>> {
    let superseded = Vec::from_iter(events.iter().filter_map(|(_, superseded)| *superseded));
    // An event that comes with its correction may not have arrived yet.
    let is_submitted = |key: &EventKey| events.iter().any(|(submitted, _)| *submitted == key);
    let cloud = client.one_cloud(&Route::Any).with_patience(Patience::once(LOOK));

    let mut warnings = HashMap::new();
    for keys in superseded.chunks(MAX_LEVELS) {
        let Ok(answer) = cloud.known_keys(tenant, keys).await else { break };
        let asked = answer.cloud().clone();
        let answer = answer.believe("it only adds a warning");
        for (index, (key, level)) in keys.iter().zip(answer.known.levels).enumerate() {
            let warning = match level {
                Some(Level::Pending) => format!(
                    "{key} still waits for a decision, and a correction does not withdraw it; unless it ends QUARANTINED, both become FINAL"
                ),
                None if !answer.erased.contains(&index) && !is_submitted(key) => format!(
                    "the event was submitted as a correction of {key}, which {asked} does not know; check that id and its source"
                ),
                _ => continue,
            };
            warnings.insert(*key, warning);
        }
    }

    events.iter().map(|(_, superseded)| warnings.get((*superseded)?).cloned()).collect()
}
