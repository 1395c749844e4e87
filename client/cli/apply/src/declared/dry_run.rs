//! `--plan`: the clouds judge the changes that `apply` would send.

use super::plan::Step;
use super::seed;
use super::send::{Sender, summed_up};
use super::split::{Wave, split};
use super::{AccountArgs, Cluster, make};
use tercet::Error;
use tercet::objects::{KEY_FILE, key_path};
use tercet::terminal::grouped;
use tercet_api::dry_runs::{BILLING_KINDS, BillingEffect, DryRunRequest, MAX_CHANGES};
use tercet_cli_kit::exit::Failure;
use tercet_core::register::change::Operation;
use tercet_core::signature::PublicKey;

impl Sender<'_> {
    /// Has the clouds check the waves without applying them. It fails with the error that sending them would give.
    pub(super) async fn dry_run(&self, waves: &[Wave], account: &AccountArgs) -> Result<(), Failure> {
        let changes: Vec<&Vec<Step>> = waves.iter().flat_map(|wave| &wave.changes).collect();
        let (judged, rest) = changes.split_at(changes.len().min(MAX_CHANGES));
        let has_seed = !changes.iter().copied().flatten().any(seed::is_created_by);
        let mut operations = Vec::new();
        for steps in judged {
            self.check_tenants(steps, true).await?;
            operations.push(self.with_placeholders(steps, has_seed)?);
        }
        let request = DryRunRequest::new(self.cluster.signing_key(account)?, operations);
        let refusals = self.cluster.client.dry_run_refusals(&request).await?;
        if !rest.is_empty() {
            let unchecked = grouped(rest.iter().map(|steps| steps.len() as u64).sum());
            tercet::tell!(
                "note: a dry run has at most {MAX_CHANGES} changes, so the last {unchecked} objects are not checked"
            );
        }
        let failures = refusals.into_iter().map(|refusal| {
            let steps = judged.get(refusal.change).map_or(&[][..], |steps| steps.as_slice());
            let mut failure = self.refused(steps, Error::Refused(Box::new(refusal.problem)));
            // Keep the wording that plans use for a missing reference.
            for id in steps.iter().map(|step| &step.id) {
                failure.message =
                    failure.message.replace(&format!("missing_reference: {id} names"), &format!("{id}: it names"));
            }
            failure
        });
        summed_up(failures.collect(), changes.len(), "would fail; correct the file")
    }

    /// Returns the steps' effect on invoices, or `None` if they do not affect billing or would be refused.
    pub(super) async fn billing_effect(&self, steps: &[Step]) -> Result<Option<BillingEffect>, Failure> {
        if !steps.iter().any(|step| BILLING_KINDS.contains(&step.id.kind.as_str())) {
            return Ok(None);
        }
        let waves = split(Vec::from(steps))?;
        let changes = Vec::from_iter(waves.into_iter().flat_map(|wave| wave.changes));
        if changes.len() > MAX_CHANGES {
            tercet::tell!("note: the effect in money covers only the first {MAX_CHANGES} of {} changes", changes.len());
        }
        let operations = changes.iter().take(MAX_CHANGES).map(|steps| self.with_placeholders(steps, false));
        let request = DryRunRequest::new(None, operations.collect::<Result<_, _>>()?);
        Ok(self.cluster.client.dry_run_billing(&request).await?)
    }

    /// A new tenant keeps a stand-in secret unless the cluster `has_seed`, because a dry run seals nothing.
    fn with_placeholders(&self, steps: &[Step], has_seed: bool) -> Result<Vec<Operation>, Failure> {
        let context = &self.cluster.context;
        let operation = |step: &Step| {
            let mut step = step.clone();
            if has_seed && seed::is_needed_by(context, &step)? {
                step.makes.retain(|name| *name != "secret");
            }
            self.operation(&make::with_placeholders(context, &step)?)
        };
        steps.iter().map(operation).collect()
    }
}

impl Cluster<'_> {
    /// Returns the public key of the local account, or `None` if the default key file is missing. A key file that the
    /// user names must exist.
    fn signing_key(&self, account: &AccountArgs) -> Result<Option<PublicKey>, Failure> {
        let path = key_path(&self.context, account.account_key.as_deref());
        if path == self.context.folder().join(KEY_FILE) && !path.exists() {
            tercet::tell!("note: there is no account key here, so the plan is checked with the rights of the token");
            return Ok(None);
        }
        Ok(Some(account.author(&self.context)?.public()))
    }
}
