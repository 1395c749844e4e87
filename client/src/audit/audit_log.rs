//! Reading the audit log, and requesting a cut.

use crate::connection::client::{Client, Route};
use crate::connection::error::Error;
use crate::connection::http::Call;
use reqwest::Method;
use std::time::Duration;
use tercet_api::audit_log::{AuditLogPage, Cursor, CutMade, RESUME_FROM};
use tercet_api::erasure::AuditLogListing;
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;

/// The timeout of a request for a cut: slightly longer than the node's own wait.
const CUT_TIMEOUT: Duration = Duration::from_secs(35);

/// The result of reading the audit log at a cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resumed {
    /// The cursor is still valid, and this is the page that begins there.
    Page(AuditLogListing),
    /// The log has gone back, as after a restore. The reader must resume from this cursor, and skip the events that it has seen.
    Rewound(Cursor),
}

impl Client {
    /// Reads the page at a cursor. Two clouds must give the same answer, unless the route names a single cloud.
    pub async fn resume_audit_log(
        &self,
        route: &Route,
        tenant: &TenantId,
        cursor: Cursor,
        limit: usize,
    ) -> Result<Resumed, Error> {
        // The place to resume from is part of the value, so that one cloud cannot make a reader skip events.
        let read = |route| async move {
            if cursor.fingerprint.is_none() {
                return self.audit_log_with_erased(&route, tenant, cursor.position, limit).await.map(Resumed::Page);
            }
            let call = Call::get(&["v1", "tenants", tenant.as_str(), "audit", "log"]);
            match self.send(&route, &call.query("after", cursor).query("limit", limit)).await {
                Ok(answer) => answer.json().map(Resumed::Page),
                Err(Error::Refused(problem)) if problem.code == Code::StaleToken.as_str() => {
                    let resume = problem.text(RESUME_FROM).and_then(|text| text.parse().ok());
                    resume.map(Resumed::Rewound).ok_or(Error::Refused(problem))
                }
                Err(error) => Err(error),
            }
        };
        match route {
            Route::Only(_) => read(route.clone()).await,
            _ => Ok(self.agreed(&format!("the audit log from position {}", cursor.position), read).await?.into_inner()),
        }
    }

    /// One page of a tenant's part of the audit log, from a position on. If a cloud lacks the event at that position, the others that
    /// the route allows are asked.
    #[deprecated(note = "use `Client::audit_log_with_erased`")]
    pub async fn audit_log(
        &self,
        route: &Route,
        tenant: &TenantId,
        from: u64,
        limit: usize,
    ) -> Result<AuditLogPage, Error> {
        Ok(self.audit_log_with_erased(route, tenant, from, limit).await?.page)
    }

    /// One page of a tenant's part of the audit log, from a position on, with the tenant's erased events in the same range. If a cloud
    /// lacks the event at that position, the others that the route allows are asked.
    pub async fn audit_log_with_erased(
        &self,
        route: &Route,
        tenant: &TenantId,
        from: u64,
        limit: usize,
    ) -> Result<AuditLogListing, Error> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "audit", "log"]);
        let call = call.query("from", from).query("limit", limit);
        let answer = self.send(route, &call).await?;
        let listing: AuditLogListing = answer.json()?;
        if listing.page.blocked && listing.page.next == from && !matches!(route, Route::Only(_)) {
            for cloud in self.clouds().iter().filter(|cloud| cloud.name != *self.cloud_of(&answer)) {
                let other = self.send(&Route::Only(cloud.name.clone()), &call).await;
                let other = other.and_then(|it| it.json::<AuditLogListing>()).ok();
                if let Some(other) = other.filter(|it| it.page.next > from) {
                    return Ok(other);
                }
            }
        }
        Ok(listing)
    }

    /// Makes the clouds cut the audit log now, so that it lists every event that the answering cloud knows to be
    /// confirmed.
    pub async fn make_cut(&self, route: &Route) -> Result<CutMade, Error> {
        let call = Call::new(Method::POST, &["v1", "audit", "cuts"]).attempt_timeout(CUT_TIMEOUT);
        self.send(route, &call).await?.json()
    }
}
