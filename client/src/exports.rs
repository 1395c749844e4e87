//! Reads what a user passes on to others. A proof is verified, and must be about what was asked for. A closed invoice or a page of the
//! audit log carries no proof, so it comes from a quorum of clouds.

use crate::agreed::Agreed;
use crate::client::{Client, Route};
use crate::error::Error;
use crate::verify::{Checked, verify};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use tercet_api::billing::{InvoiceStatus, InvoiceView};
use tercet_api::erasure::AuditLogListing;
use tercet_core::audit::bundle::{Bundle, Proven, certified_snapshot};
use tercet_core::billing::Month;
use tercet_core::billing::invoices::Invoice;
use tercet_core::certificate::{self, TrustBundle};
use tercet_core::ids::{EventKey, TenantId};

/// A file that verifies offline.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Proof<'a> {
    Certificate(&'a TenantId, &'a EventKey),
    /// An event's bundle, under this snapshot or else the first one that covers it.
    Bundle(&'a TenantId, &'a EventKey, Option<u64>),
    /// The certificate of a snapshot.
    Snapshot(u64),
    /// The bundle of a customer's closed invoice.
    Invoice(&'a str, Month),
    /// The evidence with this id.
    Evidence(&'a str),
}

impl Proof<'_> {
    /// Fails unless the bytes verify and prove exactly this.
    pub fn check(self, bytes: &[u8], trust: &TrustBundle) -> Result<(), String> {
        let is_of = |event: &certificate::Verified, tenant: &TenantId, key: &EventKey| {
            event.content.tenant == *tenant && event.content.key == *key
        };
        let checked = || verify(bytes, trust).map_err(|why| why.to_string());
        let bundle = || Bundle::verify(bytes, trust).map_err(|why| why.to_string());
        let matches = match self {
            Self::Certificate(tenant, key) => matches!(checked()?, Checked::Certificate(it) if is_of(&it, tenant, key)),
            Self::Evidence(id) => {
                matches!(checked()?, Checked::Evidence(it) if it.id.to_string().eq_ignore_ascii_case(id))
            }
            Self::Snapshot(number) => {
                certified_snapshot(bytes, trust).map_err(|why| why.to_string())?.0.number == number
            }
            Self::Bundle(tenant, key, snapshot) => {
                let bundle = bundle()?;
                let (Proven::Event { event, .. } | Proven::Omission { event, .. }) = &bundle.subject else {
                    return Err("it is not about an event".into());
                };
                is_of(event, tenant, key) && snapshot.is_none_or(|number| number == bundle.snapshot.number)
            }
            Self::Invoice(customer, month) => match bundle()?.subject {
                Proven::LedgerRow(row) => {
                    Invoice::from_row(&row).is_ok_and(|it| it.customer == customer && it.month == month)
                }
                _ => false,
            },
        };
        if matches { Ok(()) } else { Err("it proves something other than what was asked for".into()) }
    }
}

impl Client {
    /// Fetches a proof and checks it. After a false one, the other clouds that the route allows are asked.
    pub async fn proof(&self, route: &Route, trust: &TrustBundle, proof: Proof<'_>) -> Result<Bytes, Error> {
        let why = match self.checked_proof(route, trust, proof).await? {
            Ok(bytes) => return Ok(bytes),
            Err(why) => why,
        };
        if !matches!(route, Route::Only(_)) {
            let mut asked = FuturesUnordered::new();
            for cloud in self.clouds() {
                let route = Route::Only(cloud.name.clone());
                asked.push(async move { self.checked_proof(&route, trust, proof).await });
            }
            while let Some(answer) = asked.next().await {
                if let Ok(Ok(bytes)) = answer {
                    return Ok(bytes);
                }
            }
        }
        Err(Error::NoQuorum(format!("a cloud's answer does not verify, and no other cloud gave a valid one: {why}")))
    }

    /// The inner error says why the answer is false.
    async fn checked_proof(
        &self,
        route: &Route,
        trust: &TrustBundle,
        proof: Proof<'_>,
    ) -> Result<Result<Bytes, String>, Error> {
        let bytes = match proof {
            Proof::Certificate(tenant, key) => self.certificate(route, tenant, key).await?,
            Proof::Bundle(tenant, key, snapshot) => self.bundle(route, tenant, key, snapshot).await?,
            Proof::Snapshot(number) => self.snapshot_certificate(route, number).await?,
            Proof::Invoice(customer, month) => self.invoice_bundle(route, customer, month).await?.into(),
            Proof::Evidence(id) => self.evidence(route, id).await?,
        };
        if proof.check(&bytes, trust).is_ok() {
            return Ok(Ok(bytes));
        }
        // A cloud may have been renewed since the trust bundle was written.
        let mut trust = trust.clone();
        let _ = self.refresh_trust(route, &mut trust).await;
        Ok(proof.check(&bytes, &trust).map(|()| bytes))
    }

    /// Like [`Client::invoice`]. A quorum gives the invoice's status, and all of a closed one. The lines of a draft are one cloud's.
    pub async fn confirmed_invoice(&self, customer: &str, month: Option<Month>) -> Result<InvoiceView, Error> {
        let read = |route| async move { self.invoice(&route, customer, month).await };
        let settled = |view: &InvoiceView| {
            let closed = (view.status != InvoiceStatus::Draft).then(|| view.invoice.clone());
            Some((view.number.clone(), view.invoice.number(), view.status, closed))
        };
        Ok(self.agreed_by(&format!("the invoice of {customer}"), read, settled).await?.1)
    }

    /// Like [`Client::audit_log_with_erased`], from a quorum of clouds.
    pub async fn agreed_audit_log(
        &self,
        tenant: &TenantId,
        from: u64,
        limit: usize,
    ) -> Result<Agreed<AuditLogListing>, Error> {
        let read = |route| async move { self.audit_log_with_erased(&route, tenant, from, limit).await };
        self.agreed(&format!("the audit log from position {from}"), read).await
    }
}
