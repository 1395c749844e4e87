//! Asks a node how the register would judge changes, without signing or submitting them.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use reqwest::Method;
use std::time::Duration;
use tercet_api::dry_runs::{DryRunAnswer, DryRunRequest};

/// The timeout for a dry run of several changes, which may execute tens of thousands of operations.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// Asks one node for a dry run. Returns `None` if the node is too old to support dry runs.
    pub async fn dry_run(&self, route: &Route, request: &DryRunRequest) -> Result<Option<DryRunAnswer>, Error> {
        let mut call = Call::new(Method::POST, &["v1", "dry-runs"]).json(request);
        if request.changes.len() > 1 {
            call = call.attempt_timeout(ATTEMPT_TIMEOUT);
        }
        self.find(route, &call).await
    }

    /// Like [`Client::dry_run`], once a quorum of clouds refuses the same changes with the same codes.
    pub async fn agreed_dry_run(&self, request: &DryRunRequest) -> Result<Option<DryRunAnswer>, Error> {
        let read = |route| async move { self.dry_run(&route, request).await };
        let codes = |answer: &DryRunAnswer| -> Vec<_> {
            answer.refusals.iter().map(|refusal| (refusal.change, refusal.problem.code.clone())).collect()
        };
        Ok(self.agreed_by("the verdict on this plan", read, |answer| Some(answer.as_ref().map(codes))).await?.1)
    }
}
