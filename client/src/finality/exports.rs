//! Reads proofs and records that a user passes on to third parties. A proof is verified, and must be about the
//! requested subject. A closed invoice or a page of the audit log carries no proof, so it comes from a quorum of
//! clouds.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::error::{Error, problem};
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::finality::verify::{Checked, is_binary, verify};
use bytes::Bytes;
use std::time::Duration;
use tercet_core::audit::bundle::{Bundle, Proven, certified_snapshot};
use tercet_core::billing::Month;
use tercet_core::billing::invoices::Invoice;
use tercet_core::certificate::{Certificate, TrustBundle, Verified};
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::position;
use tercet_core::rejection::Code;

/// How long a cloud may take to send the keys that its proof needs.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// A file that verifies offline.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Proof<'a> {
    /// The certificate that an event is FINAL or SEALED.
    Certificate(&'a TenantId, &'a EventKey),
    /// An event's bundle, under this snapshot or else the first one that covers it.
    Bundle(&'a TenantId, &'a EventKey, Option<u64>),
    /// The certificate of a snapshot.
    Snapshot(u64),
    /// The bundle of a customer's closed invoice. It may have been cancelled since, which no bundle shows.
    Invoice(&'a str, Month),
    /// The evidence with this id.
    Evidence(&'a str),
    /// The bundle of exactly this revision of a customer's closed invoice.
    InvoiceRevision(&'a str, Month, u32),
    /// The sealed position of the change with this id in the register.
    Position(&'a Hash),
}

/// A proof that verifies and is about the requested subject.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct CheckedProof {
    /// The proof in its binary form, ready to be stored or passed on.
    pub bytes: Bytes,
    /// The event, if the proof is its certificate.
    pub event: Option<Verified>,
    /// An updated trust bundle, if the given one lacks a root update, or keys that the proof needs. The clouds' root
    /// keys have signed the additions.
    pub newer_trust: Option<TrustBundle>,
}

impl Proof<'_> {
    /// Fails unless the bytes verify and prove exactly the requested subject.
    pub fn check(self, bytes: &[u8], trust: &TrustBundle) -> Result<(), String> {
        self.open(bytes, trust).map(drop)
    }

    /// Like `check`, and returns the event of a certificate.
    fn open(self, bytes: &[u8], trust: &TrustBundle) -> Result<Option<Verified>, String> {
        let is_of = |event: &Verified, tenant: &TenantId, key: &EventKey| {
            event.content.tenant == *tenant && event.content.key == *key
        };
        let mut certified = None;
        let bundle = || Bundle::verify(bytes, trust).map_err(|why| why.to_string());
        let matches = match self {
            Self::Certificate(tenant, key) => {
                is_of(certified.insert(Certificate::verify(bytes, trust).map_err(|refused| refused.0)?), tenant, key)
            }
            // The text form is refused, because a cloud could surround it with arbitrary unverified text.
            Self::Evidence(_) if !is_binary(bytes) => return Err("it is not in the binary form".into()),
            Self::Evidence(id) => {
                let checked = verify(bytes, trust).map_err(|why| why.to_string())?;
                matches!(checked, Checked::Evidence(it) if it.id.to_string().eq_ignore_ascii_case(id))
            }
            Self::Position(id) => position::verify(bytes, trust).map_err(|why| why.to_string())?.change == *id,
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
            Self::Invoice(customer, month) | Self::InvoiceRevision(customer, month, _) => match bundle()?.subject {
                Proven::LedgerRow(row) => {
                    let is_revision = |it: &Invoice| match self {
                        Self::InvoiceRevision(.., revision) => it.revision == revision,
                        _ => it.cancels.is_none(),
                    };
                    Invoice::from_row(&row)
                        .is_ok_and(|it| it.customer == customer && it.month == month && is_revision(&it))
                }
                _ => false,
            },
        };
        if matches { Ok(certified) } else { Err("it proves something other than what was asked for".into()) }
    }

    /// The error for an invalid proof. It uses the nodes' code `bad_signature`, so that the CLI and the proxy report it
    /// as a refusal.
    fn refuse(self, why: &str) -> Error {
        let what = match self {
            Self::Certificate(..) | Self::Snapshot(_) => "certificate",
            Self::Bundle(..) | Self::Invoice(..) | Self::InvoiceRevision(..) => "bundle",
            Self::Evidence(_) => "evidence",
            Self::Position(_) => "proof of a position",
        };
        Error::Refused(problem(Code::BadSignature, format!("the {what} that a cloud sent does not verify: {why}")))
    }
}

impl OneCloud {
    /// Fetches a proof and verifies it. After an invalid proof or a refusal, the other clouds that the route allows are
    /// asked, so that one cloud cannot hide a proof. An invalid proof is refused with the code `bad_signature`.
    pub async fn proof(&self, trust: &TrustBundle, proof: Proof<'_>) -> Result<CheckedProof, ReplyError> {
        self.or_another(|cloud: Self| async move { cloud.checked_proof(trust, proof).await }).await
    }

    /// Fetches a proof without verifying it, for a caller without a trust bundle.
    pub async fn unverified_proof(&self, proof: Proof<'_>) -> Reply<Bytes> {
        match proof {
            Proof::Certificate(tenant, key) => self.certificate(tenant, key).await,
            Proof::Bundle(tenant, key, snapshot) => self.bundle(tenant, key, snapshot).await,
            Proof::Snapshot(number) => self.snapshot_certificate(number).await,
            Proof::Invoice(customer, month) => Ok(self.invoice_bundle(customer, month).await?.map(Bytes::from)),
            Proof::InvoiceRevision(customer, month, revision) => {
                Ok(self.bundle_of_invoice(customer, month, Some(revision)).await?.map(Bytes::from))
            }
            Proof::Evidence(id) => self.evidence(id).await,
            Proof::Position(id) => self.position(id).await,
        }
    }

    async fn checked_proof(&self, trust: &TrustBundle, proof: Proof<'_>) -> Result<CheckedProof, ReplyError> {
        let bytes = self.unverified_proof(proof).await?;
        let check = |trust: &TrustBundle, is_newer: bool| {
            bytes.clone().verify_with(|bytes| {
                let event = proof.open(&bytes, trust).map_err(|why| proof.refuse(&why))?;
                Ok::<_, Error>(CheckedProof { bytes, event, newer_trust: is_newer.then(|| trust.clone()) })
            })
        };
        let mut trust = trust.clone();
        let has_new_roots = self.client().add_root_updates(&mut trust);
        if let Ok(checked) = check(&trust, has_new_roots) {
            return Ok(checked);
        }
        // A cloud may have been renewed since the trust bundle was written.
        let client = self.client().with_patience(Patience::once(REFRESH_TIMEOUT));
        let _ = client.refresh_trust(&Route::Only(bytes.cloud().clone()), &mut trust).await;
        Ok(check(&trust, true)?)
    }
}

impl Client {
    /// Like [`OneCloud::proof`], with a plain error.
    pub async fn proof(&self, route: &Route, trust: &TrustBundle, proof: Proof<'_>) -> Result<CheckedProof, Error> {
        Ok(self.one_cloud(route).proof(trust, proof).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_certificate_counts_only_for_its_own_event_and_only_if_it_is_intact() {
        let trust = serde_json::from_str(include_str!("../../../docs/vectors/trust.json")).unwrap();
        let vectors: Value = serde_json::from_str(include_str!("../../../docs/vectors/certificates.json")).unwrap();
        let mut bytes = hex::decode(vectors["certificates"][0]["bytes"].as_str().unwrap()).unwrap();
        let content = Certificate::decode(&bytes).unwrap().content;
        let proof = Proof::Certificate(&content.tenant, &content.key);
        assert_eq!(proof.open(&bytes, &trust).unwrap().unwrap().content, content);
        let (other_key, other_tenant) = (EventKey::new("", "other").unwrap(), TenantId::new("other").unwrap());
        assert!(Proof::Certificate(&content.tenant, &other_key).check(&bytes, &trust).is_err());
        assert!(Proof::Certificate(&other_tenant, &content.key).check(&bytes, &trust).is_err());
        let with_words = format!("Paid in full.\n{}", crate::finality::verify::to_text(&bytes).unwrap());
        assert!(proof.check(with_words.as_bytes(), &trust).is_err());
        *bytes.last_mut().unwrap() ^= 1;
        assert!(proof.check(&bytes, &trust).is_err());
    }
}
