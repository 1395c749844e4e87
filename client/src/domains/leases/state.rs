//! A quorum read of a role, for programs that must tell a free role from one whose holder is unknown.

use super::{LeaseView, Views};
use crate::connection::client::{Client, Patience};
use crate::connection::error::Error;
use std::time::Duration;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tokio::time::{Instant, sleep_until, timeout};

/// The wait for the last cloud in each attempt. It starts short, because votes differ for a moment at every change of holder, and a
/// silent cloud must not delay a failover.
const GRACES: [Duration; 4] =
    [Duration::from_millis(100), Duration::from_millis(200), Duration::from_millis(700), Duration::from_secs(2)];
/// The same once that cloud cannot change the result. It only saves its connection.
const DECIDED_GRACE: Duration = Duration::from_millis(10);
/// The same for a new role, so that the read also starts the wait of a distant cloud.
const STARTING_GRACE: Duration = Duration::from_millis(700);
/// How long the clouds have to say why a candidate was not elected.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// What enough clouds for a grant say about a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleState {
    /// The holder and its fencing token.
    Held(HolderId, u64),
    /// They have no unexpired vote.
    Free,
    /// They name no holder, but not all have waited the one lease that precedes a cloud's first vote. Reading starts that wait.
    Starting,
}

impl RoleState {
    /// Returns the role's state and the duration of its lease. It fails if the clouds still disagree after 3 s.
    pub async fn read(client: &Client, tenant: &TenantId, role: &LeaseId) -> Result<(Self, Duration), Error> {
        Self::read_with_views(client, tenant, role).await.map(|(state, lease, _)| (state, lease))
    }

    /// Like [`Self::read`], with the answers that decided it.
    #[doc(hidden)]
    pub async fn read_with_views(
        client: &Client,
        tenant: &TenantId,
        role: &LeaseId,
    ) -> Result<(Self, Duration, Views), Error> {
        let (clouds, mut why) = (client.clouds().len(), None);
        for grace in GRACES {
            let next = Instant::now() + grace;
            let wait = |views: &Views| match Self::of(views, clouds).zip(lease(views, clouds)) {
                Some((Self::Held(..) | Self::Free, _)) => DECIDED_GRACE,
                Some((Self::Starting, _)) => grace.max(STARTING_GRACE),
                None => grace,
            };
            let views = Views::ask_with(client, tenant, role, wait).await?;
            if let Some((state, lease)) = Self::of(&views, clouds).zip(lease(&views, clouds)) {
                return Ok((state, lease, views));
            }
            why = views.unknown(clouds).or_else(|| views.unconfirmed(clouds));
            if !views.has_enough(clouds, |_| true) {
                break;
            }
            sleep_until(next).await;
        }
        Err(why.unwrap_or_else(|| Error::NoQuorum(format!("the clouds disagree on who holds role {role}; ask again"))))
    }

    /// Reads the state, with a sentence that tells a candidate why it was not elected.
    #[doc(hidden)]
    pub async fn explain(client: &Client, tenant: &TenantId, role: &LeaseId) -> Result<(Self, String), Error> {
        let client = client.with_patience(Patience::once(EXPLAIN_TIMEOUT));
        let read = timeout(EXPLAIN_TIMEOUT, Box::pin(Self::read(&client, tenant, role))).await;
        let (state, lease) =
            read.map_err(|_| Error::NoQuorum(format!("too few clouds say who holds role {role}")))??;
        let why = match &state {
            Self::Held(holder, _) => format!("role {role} is held by {holder}"),
            Self::Free => format!("role {role} has no holder, but the election did not end in time"),
            Self::Starting => format!("role {role} is new: its first holder waits one lease, which is {lease:?}"),
        };
        Ok((state, why))
    }

    fn of(views: &Views, clouds: usize) -> Option<Self> {
        let is_starting = |view: &LeaseView| view.vote.is_none() && view.free_in_ms != Some(0) && !view.frozen;
        let is_idle = |view: &LeaseView| view.holder_identity.is_none();
        if let Some((holder, token)) = views.holder(clouds) {
            return Some(Self::Held(holder.clone(), token));
        }
        if views.has_enough(clouds, |view| is_idle(view) && !is_starting(view)) {
            return Some(Self::Free);
        }
        // A renewed cloud may have forgotten that it voted for the holder that another cloud names.
        let is_unclaimed = views.views.iter().all(is_idle);
        views.has_enough(clouds, |view| is_unclaimed || is_starting(view)).then_some(Self::Starting)
    }
}

impl Views {
    /// The highest number of changes of holder that enough clouds for a grant have counted. With a fencing token, only clouds that
    /// were shown its grant count, so the number includes that tenure.
    #[doc(hidden)]
    pub fn transitions(&self, clouds: usize, token: Option<u64>) -> Option<u64> {
        let is_current =
            |view: &LeaseView| token.is_none() || (view.fencing_token == token && view.acquire_time.is_some());
        let said = self.views.iter().map(|view| view.lease_transitions);
        said.filter(|count| self.has_enough(clouds, |view| is_current(view) && view.lease_transitions >= *count)).max()
    }
}

/// The lease's duration, if enough clouds agree on it and on the scope.
fn lease(views: &Views, clouds: usize) -> Option<Duration> {
    let mut said = views.views.iter().map(|view| view.lease_duration_ms);
    let agreed = said.find(|ms| views.has_enough(clouds, |view| view.lease_duration_ms == *ms))?;
    Some(Duration::from_millis(agreed.into()))
}
