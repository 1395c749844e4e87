//! A holder that renews only when its program asks, and keeps its tenure across restarts.

use super::{Candidate, POLL_INTERVAL, SessionFile, UNREACHABLE_PAUSE, Waiting, random, spec};
use crate::connection::client::Client;
use crate::connection::error::Error;
use crate::domains::leases::{RoleState, boottime};
use crate::lock;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{HolderId, LeaseId, TenantId};
use tercet_core::leases::Grant;
use tercet_core::rejection::Code;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Holds a role without background renewals. After a successful call, the program may act for the duration that it named, up to
/// [`Session::lease`], counted from before the call. A file lets the next process on this machine continue the tenure.
pub struct Session {
    candidate: Candidate,
    path: PathBuf,
}

/// Why a [`Session`] could not acquire or renew its role.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// Too few clouds voted, or they refused.
    #[error(transparent)]
    Clouds(#[from] Error),
    /// The session file is locked or cannot be written.
    #[error("cannot use the session file {}: {}", .0.display(), .1)]
    File(PathBuf, std::io::Error),
}

impl Session {
    /// Continues the session in the file at `path`, or begins one. The file stays locked while this value lives.
    pub async fn open(
        client: Arc<Client>,
        trust: TrustBundle,
        (tenant, role): (&TenantId, &LeaseId),
        holder: HolderId,
        path: &Path,
    ) -> Result<Self, SessionError> {
        let spec = spec(&client, tenant, role).await?;
        let name = format!("{} {tenant} {role} {holder}", trust.genesis.fed_id());
        let file = SessionFile::open(path, &name).map_err(|error| SessionError::File(path.into(), error))?;
        let inherited = file.inherited;
        let candidate = Candidate::of(client, trust, spec, holder, Some(file));
        if let Some((last, deadline)) = inherited {
            candidate.shared.campaign().resume(last, deadline);
        }
        Ok(Self { candidate, path: path.into() })
    }

    /// The role's lease, which is the longest duration that a call can get.
    pub fn lease(&self) -> Duration {
        self.candidate.shared.duration
    }

    /// The time for which a program may still be acting on this session's grants.
    pub fn left(&self) -> Duration {
        self.candidate.shared.campaign().deadline().saturating_sub(boottime())
    }

    /// The latest grant to this process, unless it has expired.
    pub fn grant(&self) -> Option<Grant> {
        self.candidate.shared.campaign().holds(boottime()).cloned()
    }

    /// Renews the role if this session holds it, and otherwise campaigns. Returns `None` as soon as the clouds name another holder,
    /// or if the role was not free within `patience`.
    pub async fn acquire(&mut self, duration: Duration, patience: Duration) -> Result<Option<Grant>, SessionError> {
        let deadline = Instant::now() + patience;
        if let Some(grant) = self.renew(duration, patience).await? {
            return Ok(Some(grant));
        }
        let (candidate, mut found) = (&self.candidate, None);
        candidate.is_forbidden.store(false, Relaxed);
        let is_taken = tokio::select! {
            () = candidate.win(&mut found) => return Ok(self.grant()),
            () = self.taken() => true,
            () = sleep_until(deadline) => false,
        };
        candidate.withdraw().await;
        self.check_file()?;
        let waiting = candidate.waiting.borrow().clone();
        match (waiting, &found) {
            _ if is_taken => Ok(None),
            (Waiting::Clouds(why), _) if candidate.is_forbidden() => Err(refusal(Code::Forbidden, why)),
            (_, Some(Waiting::Turn)) => Ok(None),
            (_, Some(Waiting::Frozen)) => {
                Err(refusal(Code::LeaseFrozen, format!("role {} is frozen; ask again", candidate.lease)))
            }
            _ => Err(candidate.not_won(found).into()),
        }
    }

    /// Asks the clouds for a renewal now. Returns `None` if this session does not hold the role. After an error, the earlier deadline
    /// stands, and the call may be repeated.
    pub async fn renew(&mut self, duration: Duration, patience: Duration) -> Result<Option<Grant>, SessionError> {
        let wanted_ms = duration.min(self.lease()).as_nanos().div_ceil(1_000_000) as u32;
        self.candidate.shared.wanted_ms.store(wanted_ms, Relaxed);
        let mut why = "they have not answered in time".to_owned();
        let renewed = timeout(patience, self.keep_renewing(&mut why)).await;
        renewed.unwrap_or_else(|_| Err(self.candidate.not_won(Some(Waiting::Clouds(why))).into()))
    }

    /// Releases the role, and returns whether this session held it. The program must already have stopped acting.
    pub async fn release(&mut self) -> Result<bool, SessionError> {
        let was_held = !self.left().is_zero();
        self.candidate.withdraw().await;
        self.check_file().map(|()| was_held)
    }

    async fn keep_renewing(&self, why: &mut String) -> Result<Option<Grant>, SessionError> {
        let Candidate { shared, holder, .. } = &self.candidate;
        loop {
            let Some(token) = shared.campaign().claim().map(|claim| claim.token) else { return Ok(None) };
            // Restarted clouds still keep an expired tenure's votes. But renewing a minority of votes would only block a successor.
            if self.left().is_zero() && self.state().await? != RoleState::Held(holder.clone(), token) {
                self.candidate.withdraw().await;
                return Ok(None);
            }
            if shared.renew().await
                && let Some(grant) = self.grant()
            {
                return Ok(Some(grant));
            }
            self.check_file()?;
            let refusals = std::mem::take(&mut *lock(&shared.refusals));
            if let Some(why) = shared.forbidden(&refusals) {
                return Err(refusal(Code::Forbidden, why));
            }
            if let Some(error) = refusals.values().next() {
                *why = error.to_string();
            }
            sleep(random(UNREACHABLE_PAUSE)).await;
        }
    }

    /// Returns once the clouds name a holder with another name.
    async fn taken(&self) {
        while !matches!(self.state().await, Ok(RoleState::Held(holder, _)) if holder != self.candidate.holder) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn state(&self) -> Result<RoleState, Error> {
        let Candidate { shared, tenant, lease, .. } = &self.candidate;
        Ok(RoleState::read(&shared.client, tenant, lease).await?.0)
    }

    fn check_file(&self) -> Result<(), SessionError> {
        let failure = self.candidate.shared.file.as_ref().and_then(|file| lock(&file.failure).take());
        failure.map_or(Ok(()), |error| Err(SessionError::File(self.path.clone(), error)))
    }
}

fn refusal(code: Code, why: String) -> SessionError {
    Error::Refused(crate::error::problem(code, why)).into()
}
