//! Asks the clouds how the register would judge changes, without signing or submitting them.

use crate::connection::client::{Client, Patience};
use crate::connection::error::{Error, Outcome, Problem};
use crate::connection::http::Call;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use reqwest::Method;
use std::time::Duration;
use tercet_api::dry_runs::{BillingEffect, DryRunAnswer, DryRunRequest, RefusedChange};
use tokio::time::Instant;

/// The timeout for a dry run of several changes, which may execute tens of thousands of operations.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clouds that agree on the codes of refusals may take to agree on their texts, beyond the time of a dry run.
const TEXTS_TIMEOUT: Duration = Duration::from_secs(2);
const VERDICT: &str = "the verdict on this plan";

#[doc(hidden)]
impl OneCloud {
    /// Asks one node for a dry run.
    pub async fn dry_run(&self, request: &DryRunRequest) -> Reply<DryRunAnswer> {
        let mut call = Call::new(Method::POST, &["v1", "dry-runs"]).json(request);
        if request.changes.len() > 1 {
            call = call.attempt_timeout(ATTEMPT_TIMEOUT);
        }
        self.json(&call).await
    }
}

#[doc(hidden)]
impl Client {
    /// The changes that a quorum of clouds would refuse. If they word a refusal differently, its text names the cloud that
    /// gave it.
    pub async fn dry_run_refusals(&self, request: &DryRunRequest) -> Result<Vec<RefusedChange>, Error> {
        let begun = Instant::now();
        let read = |cloud: OneCloud| async move { Ok(cloud.dry_run(request).await?.map(|it| it.refusals)) };
        let (codes, worded) = self.quorum_by(VERDICT, read, |it| Some(codes(it))).await?;
        let codes = codes.into_inner();
        if codes.is_empty() {
            return Ok(Vec::new());
        }

        let patience = Patience::interactive(TEXTS_TIMEOUT + begun.elapsed());
        if let Ok(refusals) = self.with_patience(patience).quorum(VERDICT, read).await {
            return Ok(refusals.into_inner());
        }
        let named = |(at, (change, _))| {
            let refusal = worded.as_ref().map(|all| {
                let RefusedChange { problem, .. } = &all[at];
                let (outcome, extra) = (Outcome::None, serde_json::Map::new());
                Error::Refused(Box::new(Problem { outcome, retryable: false, extra, ..Problem::clone(problem) }))
            });
            let Error::Refused(problem) = ReplyError::from(refusal).into() else { unreachable!("it stays a refusal") };
            RefusedChange::new(change, *problem)
        };
        Ok(codes.into_iter().enumerate().map(named).collect())
    }

    /// What the changes would do to invoices, from a quorum of clouds.
    pub async fn dry_run_billing(&self, request: &DryRunRequest) -> Result<Option<BillingEffect>, Error> {
        let read = |cloud: OneCloud| async move { Ok(cloud.dry_run(request).await?.map(|it| it.billing)) };
        Ok(self.quorum("the effect of this plan", read).await?.into_inner())
    }
}

fn codes(refusals: &[RefusedChange]) -> Vec<(usize, String)> {
    refusals.iter().map(|refusal| (refusal.change, refusal.problem.code.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::tests::{client_of_played, node};
    use serde_json::{Value, json};

    /// The first cloud lies. The lie arrives between the honest answers, so that it completes the first quorum.
    async fn lied_to(lie: Value, truth: Value) -> Client {
        let mut ports = Vec::new();
        for (answer, delay) in [(&lie, 30), (&truth, 0), (&truth, 90)] {
            ports.push([node(Duration::from_millis(delay), Some((200, &answer.to_string()))).await]);
        }
        client_of_played([&ports[0], &ports[1], &ports[2]])
    }

    #[tokio::test]
    async fn one_cloud_does_not_word_the_refusal_of_a_plan() {
        let refusal =
            |detail| json!({ "refusals": [{ "change": 0, "problem": { "code": "forbidden", "detail": detail } }] });
        let client = lied_to(refusal("forged"), refusal("true")).await;
        let refusals = client.dry_run_refusals(&DryRunRequest::new(None, Vec::new())).await.unwrap();
        assert_eq!(refusals[0].problem.detail, "true");
    }

    #[tokio::test]
    async fn one_cloud_does_not_hide_the_effect_in_money() {
        let truth = json!({ "refusals": [], "billing": { "currency": "EUR", "drafts": [] } });
        let client = lied_to(json!({ "refusals": [] }), truth).await;
        let effect = client.dry_run_billing(&DryRunRequest::new(None, Vec::new())).await.unwrap();
        assert!(effect.is_some());
    }
}
