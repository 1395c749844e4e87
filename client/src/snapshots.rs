//! Snapshots of the audit log, and the bundles that prove something about them.

use crate::client::{Client, Route};
use crate::{error::Error, http::Call};
use bytes::Bytes;
use tercet_api::snapshots::SnapshotList;

impl Client {
    /// At most `limit` snapshots after the number `after`; without it, the latest ones.
    pub async fn snapshots(&self, route: &Route, after: Option<u64>, limit: usize) -> Result<SnapshotList, Error> {
        let call = Call::get(&["v1", "audit", "snapshots"]).query("limit", limit);
        let call = after.into_iter().fold(call, |call, after| call.query("after", after));
        self.send(route, &call).await?.json()
    }

    /// The certificate of the motion that made a snapshot.
    pub async fn snapshot_certificate(&self, route: &Route, number: u64) -> Result<Bytes, Error> {
        let call = Call::get(&["v1", "audit", "snapshots", &number.to_string(), "certificate"]);
        Ok(self.send(route, &call).await?.body)
    }
}
