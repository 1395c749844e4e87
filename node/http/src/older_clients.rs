//! Remembers which clients from before version 0.2.3 have called this node, so that a plan can name those that it would break.

use super::rights::Caller;
use axum::http::request::Parts;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tercet_api::diagnostics::OlderClient;
use tercet_core::ids::{LeaseId, TenantId};
use tercetd_host::mutex::lock;
use tokio::time::Instant;

const OLDER_VERSIONS: [&str; 4] = ["0.1.0", "0.2.0", "0.2.1", "0.2.2"];
/// The maximum number of clients that are recorded.
const MAX_CLIENTS: usize = 256;
const REMEMBERED: Duration = Duration::from_secs(24 * 60 * 60);

/// The time at which each older client was last seen.
#[derive(Default)]
pub(crate) struct OlderClients(Mutex<BTreeMap<OlderClient, Instant>>);

impl OlderClients {
    pub fn observe(&self, request: &Parts, caller: &Caller) {
        let version = super::client_rules::version(request);
        let Some(version) = version.filter(|version| OLDER_VERSIONS.contains(version)) else { return };
        let role = match request.uri.path().split('/').collect::<Vec<_>>()[..] {
            [_, "v1", "tenants", tenant, "leases", role, ..] => TenantId::new(tenant).ok().zip(LeaseId::new(role).ok()),
            _ => None,
        };
        let account = if let Caller::Account(known) = caller { Some(known.0.to_string()) } else { None };
        let client = OlderClient::new(version.into(), account, role.map(|(tenant, role)| format!("{tenant}/{role}")));
        let mut seen = lock(&self.0);
        seen.retain(|_, at| at.elapsed() < REMEMBERED);
        if seen.len() < MAX_CLIENTS || seen.contains_key(&client) {
            seen.insert(client, Instant::now());
        }
    }

    pub fn list(&self) -> Vec<OlderClient> {
        lock(&self.0).iter().filter(|(_, at)| at.elapsed() < REMEMBERED).map(|(client, _)| client.clone()).collect()
    }
}
