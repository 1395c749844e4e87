//! Says why an event can never become FINAL: who has rejected it and for what reason, as a quorum of clouds knows it.

use super::confirmers::EventAnswer;
use crate::connection::client::{Client, Patience};
use crate::connection::error::{Error, Problem, problem};
use crate::connection::one_cloud::OneCloud;
use serde::Serialize;
use std::time::Duration;
use tercet_api::confirmers::describe;
use tercet_core::confirmers::{Decision, Verdict};
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, EventKey, Hash, TenantId};
use tercet_core::rejection::Code;
use tercet_core::transparency;

/// How long the clouds may take to agree, and a confirmer's decision to follow its vote.
const LOOK: Duration = Duration::from_secs(2);
/// The member of a problem document that lists the rejections.
const REJECTIONS: &str = "rejections";

/// A QUARANTINED event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantine {
    key: EventKey,
    /// The clouds that voted against it, each with its confirmer's decision. There is none if only other contents are the cause.
    rejections: Vec<(CloudId, Option<Decision>)>,
}

/// A cloud's vote against an event, as an error shows it.
#[derive(Serialize)]
#[cfg_attr(feature = "schemas", derive(utoipa::ToSchema))]
pub struct RejectedAt {
    cloud: String,
    account: Option<String>,
    reason: String,
}

impl Quarantine {
    /// `None` if a quorum says that the event is not QUARANTINED. With `content`, only rejections of that content count.
    pub async fn read(
        client: &Client,
        tenant: &TenantId,
        key: &EventKey,
        content: Option<&Hash>,
    ) -> Result<Option<Self>, Error> {
        let client = client.with_patience(Patience::interactive(LOOK));
        let read = |cloud: OneCloud| async move { cloud.event_with_confirmation(tenant, key).await };
        let found = |answer: &EventAnswer| Some(Self::of(answer, key, content));
        let with_decisions = |answer: &EventAnswer| {
            let has_confirmers = answer.confirmation.as_ref().is_some_and(|it| it.confirmers.is_some());
            let lacks_one = |it: &Self| it.rejections.iter().any(|(_, decision)| decision.is_none());
            found(answer).filter(|it| !(has_confirmers && it.as_ref().is_some_and(lacks_one)))
        };

        // A decision arrives just after its vote, but a lying cloud may never send one.
        let (agreed, _) = match client.quorum_by("the level of an event", read, with_decisions).await {
            Err(error) if error.is_retryable() => client.quorum_by("the level of an event", read, found).await?,
            result => result?,
        };
        Ok(agreed.into_inner())
    }

    fn of(
        EventAnswer { event, confirmation, .. }: &EventAnswer,
        key: &EventKey,
        content: Option<&Hash>,
    ) -> Option<Self> {
        let against = event.votes.iter().filter(|vote| {
            vote.verdict == transparency::Verdict::RejectOperator
                && content.is_none_or(|content| vote.content_hash == Some(*content))
        });
        let decisions = confirmation.iter().flat_map(|it| &it.decisions).map(|signed| &signed.decision);
        let decision =
            |cloud: &CloudId| decisions.clone().find(|it| it.cloud == *cloud && it.verdict == Verdict::Reject).cloned();

        // Clouds list votes in their order of arrival.
        let mut rejections = Vec::from_iter(against.map(|vote| (vote.cloud.clone(), decision(&vote.cloud))));
        rejections.sort_by(|one, other| one.0.cmp(&other.0));
        rejections.dedup();
        (event.level == Level::Quarantined).then(|| Self { key: key.clone(), rejections })
    }

    /// Whether a confirmer or an operator has rejected it.
    pub fn is_rejected(&self) -> bool {
        !self.rejections.is_empty()
    }

    /// A refusal that says what happened, and that a retry is useless.
    pub fn problem(&self, code: Code) -> Box<Problem> {
        let said = self.rejections.iter().map(|(cloud, decision)| match decision {
            Some(decision) => describe(decision),
            None => format!("it was rejected at {cloud}"),
        });
        let what = match self.is_rejected() {
            true => format!("was rejected ({}). It", Vec::from_iter(said).join("; ")),
            false => "has different contents at the clouds. It is QUARANTINED and".into(),
        };
        let detail = format!("event {} {what} will never be FINAL, so retrying is useless", self.key);

        let shown = self.rejections.iter().map(|(cloud, decision)| RejectedAt {
            cloud: cloud.to_string(),
            account: decision.as_ref().map(|it| it.account.clone()),
            reason: decision.as_ref().map(|it| it.reason.clone()).unwrap_or_default(),
        });
        let mut problem = problem(code, detail);
        problem.retryable = false;
        problem.extra.insert(REJECTIONS.to_owned(), serde_json::json!(Vec::from_iter(shown)));
        problem
    }
}
