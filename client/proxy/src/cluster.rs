//! What all routes share: the client, the user's keys, and verification. An event is verified by its certificate. Anything else that is
//! verified needs the same answer from a quorum of clouds, so that one cloud alone cannot make it up.

use crate::error::Failure;
use crate::lock;
use axum::Json;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet::http::{Answer, Call};
use tercet::objects::Author;
use tercet::sign::Signer;
use tercet::{Client, Context, Error};
use tercet_core::certificate::{Certificate, TrustBundle, Verified};
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, EventKey, TenantId};
use tercet_core::rejection::Code;

/// How long one cloud gets before the next one is asked.
pub const TURN: Duration = Duration::from_secs(3);
/// The pause before a cloud is asked again.
pub const PAUSE: Duration = Duration::from_millis(100);
/// How many certificates or objects one request fetches at a time.
pub const AT_ONCE: usize = 16;

pub struct Cluster {
    pub context: Context,
    pub client: Arc<Client>,
    /// How long a request tries, unless it names its own time.
    pub timeout: Duration,
    account_key: Option<PathBuf>,
    /// From the context's trust bundle. Nothing that a cloud sends can replace it.
    genesis: Genesis,
    trust: Mutex<Arc<TrustBundle>>,
    /// The index of the cloud that is asked first.
    first: AtomicUsize,
}

/// How an answer was verified: the value of its `Tercet-Verified` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    Certificate,
    Quorum,
    No,
}

impl Proof {
    pub fn json(self, body: impl Serialize) -> Response {
        self.of(Json(body))
    }

    /// A node's JSON, byte for byte.
    pub fn relay(self, answer: Answer) -> Response {
        self.of(([(CONTENT_TYPE, "application/json")], answer.body))
    }

    pub fn of(self, body: impl IntoResponse) -> Response {
        let value = match self {
            Self::Certificate => "certificate",
            Self::Quorum => "quorum",
            Self::No => "no",
        };
        ([("tercet-verified", value)], body).into_response()
    }
}

impl Cluster {
    pub fn new(
        context: Context,
        client: Client,
        timeout: Duration,
        account_key: Option<PathBuf>,
    ) -> Result<Self, Error> {
        let trust = context.trust_bundle()?;
        let first = client.clouds().iter().position(|cloud| cloud.name == *client.preferred()).unwrap_or(0);
        Ok(Self {
            context,
            client: Arc::new(client),
            timeout,
            account_key,
            genesis: trust.genesis.clone(),
            trust: Mutex::new(Arc::new(trust)),
            first: AtomicUsize::new(first),
        })
    }

    /// Keys are read for each request, so a new or replaced key needs no restart.
    pub fn signer(&self, tenant: &TenantId) -> Result<Signer, Failure> {
        Ok(Signer::new(self.genesis.fed_id(), tenant.clone(), self.context.signing_key(tenant)?))
    }

    pub fn author(&self) -> Result<Author, Failure> {
        Author::of(&self.context, self.account_key.as_deref()).map_err(|error| Failure::new(Code::Forbidden, error))
    }

    pub fn trust(&self) -> Arc<TrustBundle> {
        lock(&self.trust).clone()
    }

    /// Every cloud, in the order in which to ask them.
    pub fn clouds(&self) -> Vec<CloudId> {
        let mut names: Vec<CloudId> = self.client.clouds().iter().map(|cloud| cloud.name.clone()).collect();
        names.rotate_left(self.first.load(Relaxed));
        names
    }

    /// Later requests begin at this cloud, because it succeeded where another one did not.
    pub fn prefer(&self, cloud: &CloudId) {
        if let Some(at) = self.client.clouds().iter().position(|it| it.name == *cloud) {
            self.first.store(at, Relaxed);
        }
    }

    /// Fetches an event's certificate, from `cloud` if that answers, and verifies it.
    pub async fn certificate_from(
        &self,
        cloud: &CloudId,
        tenant: &TenantId,
        key: &EventKey,
    ) -> Result<(Verified, Answer), Failure> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "events", key.id(), "certificate"]);
        let call = call.query_unless_empty("source", key.source());
        let answer = self.client.send_for(&Route::Prefer(cloud.clone()), &call, Patience::once(self.timeout)).await?;
        let verified = match check(&answer.body, &self.trust(), tenant, key) {
            Err(_) => {
                self.learn_keys(self.client.cloud_of(&answer)).await;
                check(&answer.body, &self.trust(), tenant, key)
            }
            verified => verified,
        };
        match verified {
            Ok(verified) => Ok((verified, answer)),
            Err(why) => Err(Failure::new(Code::BadSignature, format!("the certificate from {}: {why}", answer.node))),
        }
    }

    /// The first valid certificate that any cloud has. A cloud that lags or lies cannot hide one.
    pub async fn certificate(&self, tenant: &TenantId, key: &EventKey) -> Result<(Verified, Answer), Failure> {
        let mut failure = Failure::new(Code::UnknownEvent, format!("no cloud knows event {key}"));
        for cloud in self.clouds() {
            match self.certificate_from(&cloud, tenant, key).await {
                Ok(found) => return Ok(found),
                Err(error) if error.is(Code::UnknownEvent) => {}
                // Every cloud was asked already.
                Err(error) if error.0.retryable => return Err(error),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Adds the node keys that a cloud has gained since the trust bundle was written. They count only if its root key signed them.
    async fn learn_keys(&self, cloud: &CloudId) {
        let mut learned = TrustBundle::clone(&self.trust());
        if self.client.refresh_trust(&Route::Only(cloud.clone()), &mut learned).await.is_ok() {
            Arc::make_mut(&mut lock(&self.trust)).merge(learned.openings);
        }
    }
}

/// Verifies a certificate, and that it is about this event and not another one that is also FINAL.
fn check(bytes: &[u8], trust: &TrustBundle, tenant: &TenantId, key: &EventKey) -> Result<Verified, String> {
    let verified = Certificate::verify(bytes, trust).map_err(|refused| refused.0)?;
    if (&verified.content.tenant, &verified.content.key) != (tenant, key) {
        return Err("it is about another event".into());
    }
    Ok(verified)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_certificate_counts_only_for_its_own_event_and_only_if_it_is_intact() {
        let trust = serde_json::from_str(include_str!("../../../docs/vectors/trust.json")).unwrap();
        let vectors: Value = serde_json::from_str(include_str!("../../../docs/vectors/certificates.json")).unwrap();
        let digits = vectors["certificates"][0]["bytes"].as_str().unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let mut bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let content = Certificate::decode(&bytes).unwrap().content;
        assert!(check(&bytes, &trust, &content.tenant, &content.key).is_ok());
        let (other_key, other_tenant) = (EventKey::new("", "other").unwrap(), TenantId::new("other").unwrap());
        assert!(check(&bytes, &trust, &content.tenant, &other_key).is_err());
        assert!(check(&bytes, &trust, &other_tenant, &content.key).is_err());
        *bytes.last_mut().unwrap() ^= 1;
        assert!(check(&bytes, &trust, &content.tenant, &content.key).is_err());
    }
}
