//! When a submission is safe from the loss of one cloud.

use super::Wait;
use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Patience};
use crate::connection::error::Error;
use crate::connection::one_cloud::OneCloud;
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::tenants::Confirm;

/// How long a quorum may take to say how a tenant confirms.
const LOOK: Duration = Duration::from_secs(2);

/// How far an event must get before its submission is done.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Until {
    /// One cloud has it, and may lose it.
    Accepted,
    /// Two clouds have it.
    #[default]
    Stored,
    Level(Wait),
}

#[doc(hidden)]
impl Client {
    /// Whether a quorum says in time that the tenant's events wait for operators or confirmers.
    pub async fn is_manual(&self, tenant: &TenantId) -> bool {
        let read = |cloud: OneCloud| async move { Ok(cloud.tenant(tenant).await?.map(|it| it.confirm)) };
        let confirm = self.with_patience(Patience::interactive(LOOK)).quorum("the tenant", read).await;
        confirm.is_ok_and(|confirm| *confirm == Confirm::Manual)
    }

    /// What a submission waits for by default. People may take days to confirm an event, so FINAL cannot be waited for then.
    pub async fn until_durable(&self, tenant: &TenantId) -> Until {
        if self.is_manual(tenant).await { Until::Stored } else { Until::Level(Wait::Final) }
    }

    /// Waits until a quorum of clouds knows the event, and returns the level of this content, with FINAL for SEALED.
    pub async fn wait_until_stored(
        &self,
        (tenant, key, content): (&TenantId, &EventKey, &Hash),
        limit: Duration,
    ) -> Result<Agreed<Level>, Error> {
        let client = self.with_patience(Patience::through_outages(Some(limit)));
        let read = |cloud: OneCloud| async move { cloud.wait_for_levels(tenant, &[(key, content)], None).await };
        let level = |answer: &tercet_api::events::LevelsAnswer| answer.known.levels[0].map(|it| it.min(Level::Final));
        Ok(client.quorum_by(&format!("the copies of event {key}"), read, level).await?.0)
    }
}
