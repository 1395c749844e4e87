//! Snapshots of the audit log, and the bundles that prove something about them.

use crate::connection::client::{Client, Route};
use crate::{connection::error::Error, connection::http::Call, finality::events::event_call};
use bytes::Bytes;
use reqwest::Method;
use tercet_api::erasure::{ErasedEntry, RowListing};
use tercet_api::snapshots::{LogPrefix, RowPage, SnapshotList};
use tercet_core::audit::rehash::Page;
use tercet_core::certificate::{self, Certificate};
use tercet_core::ids::{EventKey, TenantId};

impl Client {
    /// At most `limit` snapshots after the number `after`; without it, the latest ones.
    pub async fn snapshots(&self, route: &Route, after: Option<u64>, limit: usize) -> Result<SnapshotList, Error> {
        let call = Call::get(&["v1", "audit", "snapshots"]).query("limit", limit);
        self.send(route, &call.query_if("after", after)).await?.json()
    }

    /// The certificate of the proposal that made a snapshot.
    pub async fn snapshot_certificate(&self, route: &Route, number: u64) -> Result<Bytes, Error> {
        let call = Call::get(&["v1", "audit", "snapshots", &number.to_string(), "certificate"]);
        Ok(self.send(route, &call).await?.body)
    }

    /// The root of the log's first `size` entries, with the consistency proof that leads from there to a snapshot.
    pub async fn log_prefix(&self, route: &Route, snapshot: u64, size: u64) -> Result<LogPrefix, Error> {
        let call = Call::get(&["v1", "audit", "snapshots", &snapshot.to_string(), "consistency"]);
        self.send(route, &call.query("size", size)).await?.json()
    }

    /// An event's bundle, under this snapshot or else the first one that covers it.
    pub async fn bundle(
        &self,
        route: &Route,
        tenant: &TenantId,
        key: &EventKey,
        snapshot: Option<u64>,
    ) -> Result<Bytes, Error> {
        let call = event_call(tenant, key, &["bundle"]).query_if("snapshot", snapshot);
        Ok(self.send(route, &call).await?.body)
    }

    /// The bundle for a certificate that the caller holds. It is a proof of omission if the log lacks the event.
    pub async fn bundle_for(&self, route: &Route, held: &Certificate, snapshot: Option<u64>) -> Result<Bytes, Error> {
        let mut call = Call::new(Method::POST, &["v1", "tenants", held.content.tenant.as_str(), "audit", "bundles"]);
        call.body = Some((certificate::MEDIA_TYPE, held.bytes().into()));
        Ok(self.send(route, &call.query_if("snapshot", snapshot)).await?.body)
    }

    /// A page of the entries that a snapshot covers, with their stored bodies if asked. Only for administrators.
    #[deprecated(note = "use `Client::audit_rows_with_erased`")]
    pub async fn audit_rows(
        &self,
        route: &Route,
        snapshot: u64,
        from: u64,
        limit: usize,
        bodies: bool,
    ) -> Result<Page, Error> {
        Ok(self.audit_rows_with_erased(route, snapshot, from, limit, bodies).await?.0)
    }

    /// A page of the entries that a snapshot covers, with their stored bodies if asked, and the entries that the cloud reports as
    /// erased. Only for administrators.
    pub async fn audit_rows_with_erased(
        &self,
        route: &Route,
        snapshot: u64,
        from: u64,
        limit: usize,
        bodies: bool,
    ) -> Result<(Page, Vec<ErasedEntry>), Error> {
        let call = Call::get(&["v1", "audit", "snapshots", &snapshot.to_string(), "rows"]);
        let call = call.query("from", from).query("limit", limit).query("bodies", bodies);
        let RowListing { page: RowPage { rows, proof }, erased, .. } = self.send(route, &call).await?.json()?;
        Ok((Page { rows, proof }, erased))
    }
}
