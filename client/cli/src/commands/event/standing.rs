//! Which clouds have decided an event of a manual tenant, and whose confirmation is missing.

use crate::output;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet::client::Patience;
use tercet::confirmers::EventAnswer;
use tercet::{Agreed, Client, OneCloud};
use tercet_core::ids::{CloudId, EventKey, Hash, TenantId};
use tercet_core::quote::Command;
use tercet_core::transparency::Verdict;

/// How long the clouds may take to answer, and the last one after the other two.
const LOOK: Duration = Duration::from_secs(2);
const GRACE: Duration = Duration::from_millis(500);

pub struct Standing<'a> {
    client: &'a Client,
    /// Each cloud's vote as that cloud reports it, which may be before the others know of it.
    votes: BTreeMap<CloudId, (Verdict, Option<Hash>)>,
    /// Each cloud's confirmers, or no entry if operators decide. It is `None` unless a quorum calls the tenant manual.
    confirmers: Option<BTreeMap<CloudId, String>>,
}

impl<'a> Standing<'a> {
    pub async fn read(client: &'a Client, tenant: &TenantId, key: &EventKey) -> Self {
        let read = |cloud: OneCloud| async move { cloud.event_with_confirmation(tenant, key).await };
        let answers = client.with_patience(Patience::once(LOOK)).each_cloud_within(GRACE, read).await;
        let named = |answer: &EventAnswer| {
            let confirmers = answer.confirmation.as_ref()?.confirmers.iter().flatten();
            Some(confirmers.map(|(cloud, accounts)| (cloud.clone(), output::listed(accounts, " or "))).collect())
        };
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
    pub fn awaited(&self, tenant: &TenantId, key: &EventKey) -> Option<String> {
        let confirmers = self.confirmers.as_ref().filter(|_| !self.is_decided())?;
        let who = |cloud: &CloudId| match confirmers.get(cloud).map(String::as_str) {
            None => cloud.to_string(),
            Some("") => format!("{cloud} (which has no confirmer)"),
            Some(accounts) => format!("{cloud} ({accounts})"),
        };
        let clouds = match self.votes.values().any(|(verdict, _)| *verdict == Verdict::Confirm) {
            true => format!("a confirmation at {}", output::listed(self.silent().map(who), " or ")),
            false => format!("confirmations at two of {}", output::listed(self.silent().map(who), ", ")),
        };
        // Somebody else runs it, with another context.
        let source = Some(key.source()).filter(|source| !source.is_empty());
        let confirm = Command::new("tercet event confirm").arg(key.id()).options("--source", source);
        let confirm = confirm.option("--tenant", tenant).words("--cloud CLOUD");
        Some(format!("it waits for {clouds}: `{confirm}`"))
    }

    fn silent(&self) -> impl Iterator<Item = &CloudId> {
        self.client.clouds().iter().map(|cloud| &cloud.name).filter(|cloud| !self.votes.contains_key(cloud))
    }
}
