//! Declares a single object and its dependencies, for commands such as `tercet role create`.

use super::existing::{Said, agreed, hear, tenant_spec};
use super::file::{Entry, fields_of};
use super::kinds::TENANT;
use super::plan::Step;
use super::send::send_one;
use super::{AccountArgs, Cluster};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tercet::client::Patience;
use tercet::objects::Author;
use tercet::plan::Edit;
use tercet::plan::spec_of;
use tercet::tenants::described;
use tercet::{Agreed, Error, OneCloud, Reply};
use tercet_api::kinds::Spec;
use tercet_api::objects::{ChangeAnswer, Object, Standing};
use tercet_cli_kit::everywhere::{self, Told};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, Hash, TenantId};
use tercet_core::quote::Command;
use tercet_core::tenants::Tenant;
use tokio::time::Instant;

/// How often a change is attempted. Each attempt rereads the object, which others may change concurrently.
const ATTEMPTS: usize = 5;
/// How long a reachable cloud may take to apply a change that two others agreed on.
const FOLLOWS: Duration = Duration::from_secs(5);
/// The extra time allowed for a cloud's response, beyond `FOLLOWS`.
const GRACE: Duration = Duration::from_secs(1);
/// A change that took no longer than this waits only briefly for the third cloud, so that one that is stuck causes no long pause.
const PROMPT: Duration = Duration::from_secs(1);
/// Until when the third cloud is then waited for, counted from the sending of the change, and the least time that it gets.
const THIRD_CLOUD_UNTIL: Duration = Duration::from_millis(750);
const THIRD_CLOUD_MIN: Duration = Duration::from_millis(250);

/// An object that is now in its desired state.
pub struct Made {
    pub object: Object,
    /// The clouds that have applied it so far, and those that have not.
    pub told: Told,
}

impl Cluster<'_> {
    /// Changes objects as a file with these fields would.
    pub async fn put(
        &self,
        args: &super::ChangeArgs,
        objects: impl IntoIterator<Item = (ObjectId, Value)>,
    ) -> Result<(), Failure> {
        super::carry_out(self, args, self.plan(objects).await?).await
    }

    pub async fn plan(&self, objects: impl IntoIterator<Item = (ObjectId, Value)>) -> Result<super::Plan, Failure> {
        let mut plan = super::Plan { after: self.height().await?, ..Default::default() };
        for (id, spec) in objects {
            let (there, fields) = (self.object(&id).await?, fields_of(spec.as_object().cloned().unwrap_or_default()));
            let step = Step::put(&Entry { id, line: 0, version: None, fields, saved: None }, there)
                .map_err(|wrong| Failure::usage(wrong.why))?;
            plan.unchanged += usize::from(step.is_none());
            plan.steps.extend(step);
        }
        Ok(plan)
    }

    /// Returns the author for declared changes. It fails without an account key, or if the cluster has no administrator yet.
    pub async fn declarer(&self, account: &AccountArgs) -> Result<Author, Failure> {
        if self.administrators().await?.is_empty() {
            let first = "tercet account recover NAME --root-key FILE --root-key FILE";
            return Err(Failure::new(
                REFUSED,
                format!("the cluster has no administrator; name the first with `{first}`"),
            ));
        }
        account.author(&self.context)
    }

    /// Declares an object as `plan` says, and waits for each reachable cloud to apply it. It plans again after a
    /// conflict.
    pub async fn make(
        &self,
        author: &Author,
        why: &str,
        id: &ObjectId,
        plan: impl AsyncFn() -> Result<Vec<Step>, Failure>,
    ) -> Result<Made, Failure> {
        let (mut attempt, begun) = (1, Instant::now());
        let change = loop {
            let after = self.height().await?;
            let steps = plan().await?;
            if steps.is_empty() {
                break self.known(id).await?.change;
            }
            match send_one(self, author, why, after, steps).await {
                Err(failure) if failure.is("change_conflict") && attempt < ATTEMPTS => attempt += 1,
                sent => break sent?.id,
            }
        };
        let told = self.follow(&change, begun).await;
        told.say_who_follows();
        let gone = || Failure::new(REFUSED, format!("{id} no longer exists; run the command again"));
        let object = self.object(id).await?.ok_or_else(gone)?.into_inner();
        Ok(Made { object, told })
    }

    /// Waits until the clouds have a change that is in force, and was sent at `sent`. The third cloud gets only a short time, unless the
    /// other two were slow as well.
    pub async fn follow(&self, change: &Hash, sent: Instant) -> Told {
        let behind = || Error::NoQuorum("it has not received the whole change yet".into());
        let in_force = |answer: ChangeAnswer| match answer.standing {
            Standing::InForce => Ok(()),
            Standing::Waiting => Err(behind()),
        };
        let look = |cloud: OneCloud| async move {
            Ok(cloud.change_standing(change, FOLLOWS, Patience::once(FOLLOWS + GRACE)).await?.try_map(in_force)?)
        };
        let looks: Vec<Reply<()>> = self.client.each_cloud_within(third_cloud_grace(sent.elapsed()), look).await;
        let result = async |cloud: &CloudId| match looks.iter().flatten().any(|look| look.cloud() == cloud) {
            true => Ok(()),
            false => {
                let refusal = looks.iter().filter_map(|look| look.as_ref().err()).find(|it| it.cloud() == Some(cloud));
                Err(refusal.cloned().map_or_else(behind, Error::from))
            }
        };
        everywhere::tell(&self.client, result).await
    }

    /// Whether the clouds have this tenant, declared or not.
    pub async fn knows_tenant(&self, tenant: &TenantId) -> Result<bool, Failure> {
        let read = |cloud: OneCloud| async move { cloud.knows_tenant(tenant).await };
        Ok(*self.client.quorum(&format!("whether tenant {tenant} exists"), read).await?)
    }

    /// Whether this local description has the secret of the clouds' tenant.
    pub async fn is_secret_of(&self, known: &Tenant) -> Result<bool, Error> {
        let read = |cloud: OneCloud| async move { cloud.is_secret_of(&known.id, &known.secret).await };
        Ok(*self.client.quorum(&format!("the secret of tenant {}", known.id), read).await?)
    }

    /// Returns the steps that must precede declaring an object of a tenant: none, or the adoption of the tenant.
    /// It fails if the tenant cannot be declared here, because no local file has its secret or the clouds disagree.
    pub async fn tenancy(&self, tenant: &TenantId) -> Result<Vec<Step>, Failure> {
        let id = ObjectId::new(TENANT, tenant.as_str());
        let there = self.object(&id).await?;
        if there.as_ref().is_some_and(|there| there.spec.is_some()) {
            return Ok(Vec::new());
        }

        let undeclared = |why: &str| {
            Failure::new(REFUSED, format!("tenant {tenant} is not declared: {why}; see `tercet adopt --plan`"))
        };
        if described(&self.context, tenant)?.is_none() {
            let create = Command::new("tercet tenant create").arg(tenant);
            return Err(match self.knows_tenant(tenant).await? {
                true => undeclared("no local file holds its secret"),
                false => Failure::new(REFUSED, format!("there is no tenant {tenant}; create it with `{create}`")),
            });
        }

        let mut said = Said::new();
        for (_, shown) in self.each_cloud(|cloud| async move { cloud.tenant(tenant).await }).await {
            shown.into_iter().for_each(|shown| hear(&mut said, shown.map(|shown| tenant_spec(&json!(shown)))));
        }
        let spec = agreed(TENANT, &said, |clouds| self.client.is_quorum(clouds)).map_err(|why| undeclared(&why))?;
        put(id, spec, there, &[])
    }
}

/// How long the third cloud may take for a change that two clouds put in force after `took`.
fn third_cloud_grace(took: Duration) -> Duration {
    if took > PROMPT { took.min(FOLLOWS) } else { THIRD_CLOUD_UNTIL.saturating_sub(took).max(THIRD_CLOUD_MIN) }
}

/// Returns the step that gives an object these fields, or `None` if nothing changes. The fields in `again` are
/// regenerated even if they have a value.
pub fn put(
    id: ObjectId,
    fields: Spec,
    there: Option<Agreed<Object>>,
    again: &[&'static str],
) -> Result<Vec<Step>, Failure> {
    let (held, before) = (spec_of(there.as_deref()), there.clone());
    let entry = Entry { id: id.clone(), line: 0, version: None, fields: fields_of(fields), saved: None };
    let mut step = Step::put(&entry, there).map_err(|wrong| Failure::new(wrong.code, wrong.why))?;
    if held.is_some() && !again.is_empty() {
        let step = step.get_or_insert(Edit::new(id, before, held).into());
        step.makes.extend(again);
    }
    Ok(step.into_iter().collect())
}

/// The error for a tenant that exists, but whose secret is not in a local file.
pub fn no_secret(tenant: &TenantId, description: &Path) -> String {
    format!(
        "tenant {tenant} exists, but its secret is not in {}. If it is yours, copy that file from where it was created, or run \
         `{}`; if not, choose another name (nothing was changed)",
        description.display(),
        Command::new("tercet tenant create").arg(tenant).words("--new-key")
    )
}
