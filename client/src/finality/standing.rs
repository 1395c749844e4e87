//! Which clouds have decided an event of a manual tenant, whose confirmation is missing, and the level of a corrected event.

use super::confirmers::{self, EventAnswer};
use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Patience};
use crate::connection::one_cloud::OneCloud;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use tercet_api::events::{LevelsAnswer, MAX_LEVELS};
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

/// The levels of the events that these keys name, as a quorum gives them, with FINAL for SEALED. They only add to the answer to a
/// correction, so an outage leaves them out.
pub async fn original_levels(client: &Client, tenant: &TenantId, keys: &[&EventKey]) -> HashMap<EventKey, Level> {
    let (client, mut found) = (client.with_patience(Patience::interactive(LOOK)), HashMap::new());
    for keys in keys.chunks(MAX_LEVELS) {
        let asked = &Vec::from_iter(keys.iter().map(|key| (*key, None)));
        let read = |cloud: OneCloud| async move { cloud.ask_levels(tenant, asked, None).await };
        let levels = |answer: &LevelsAnswer| {
            let levels = answer.known.levels.iter().map(|level| level.map(|it| it.min(Level::Final)));
            Some(Vec::from_iter(levels))
        };
        let Ok((levels, _)) = client.quorum_by("the levels of corrected events", read, levels).await else { break };
        found.extend(
            keys.iter().zip(levels.into_inner()).filter_map(|(key, level)| Some((EventKey::clone(key), level?))),
        );
    }
    found
}

/// What the submitter of a correction must know about its original.
pub fn correction_warning(original: &EventKey, level: Level) -> Option<String> {
    (level == Level::Pending).then(|| {
        format!("{original} is still PENDING. It gets no further confirmation from an operator or a confirmer, but may still become FINAL")
    })
}

/// Tells a confirmer that the event has ended against their verdict.
pub fn outvoted(verdict: confirmers::Verdict, level: Level) -> Option<&'static str> {
    match (verdict, level) {
        (confirmers::Verdict::Reject, Level::Final | Level::Sealed) => {
            Some("you were outvoted. The other two clouds have confirmed it, so it is FINAL and counts")
        }
        (confirmers::Verdict::Confirm, Level::Quarantined) => {
            Some("you were outvoted. The other two clouds have not confirmed it, so it will never count")
        }
        _ => None,
    }
}
