//! The cluster's seed in a plan. A new tenant needs it sealed, so it goes first, in a change of its own.

use super::Cluster;
use super::kinds::TENANT;
use super::one::put;
use super::plan::Step;
use tercet::context::Context;
use tercet::tenants::described;
use tercet_api::kinds::Spec;
use tercet_cli_kit::exit::Failure;
use tercet_core::content::TenantSecret;
use tercet_core::ids::TenantId;
use tercet_core::tenants::{SEED, SeedSpec};

impl Cluster<'_> {
    /// Returns the step that creates the seed, or none if it exists.
    pub async fn missing_seed(&self) -> Result<Vec<Step>, Failure> {
        put(SeedSpec::id(), Spec::new(), self.object(&SeedSpec::id()).await?, &[])
    }

    /// Adds the seed's creation to the steps, if they need it and lack it.
    pub(super) async fn plan_seed(&self, steps: &mut Vec<Step>) -> Result<(), Failure> {
        let needs = steps.iter().map(|step| is_needed_by(&self.context, step)).collect::<Result<Vec<_>, _>>()?;
        if needs.contains(&true) && !steps.iter().any(is_created_by) {
            steps.splice(..0, self.missing_seed().await?);
        }
        Ok(())
    }
}

pub(super) fn is_created_by(step: &Step) -> bool {
    step.id.kind == SEED && !step.makes.is_empty()
}

/// Whether the step creates a tenant whose secret derives from the seed.
pub(super) fn is_needed_by(context: &Context, step: &Step) -> Result<bool, Failure> {
    if step.id.kind != TENANT || !step.makes.contains(&"secret") {
        return Ok(false);
    }
    let known = described(context, &TenantId::new(&step.id.name)?)?;
    Ok(known.is_none_or(|known| known.secret == TenantSecret::WITHHELD))
}
