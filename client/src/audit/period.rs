//! Exports all outcomes of a tenant in a period, as one file that two clouds have signed and that verifies offline.

use crate::connection::client::{Client, Route};
use crate::connection::error::{Error, problem};
use crate::connection::http::{Answer, Call};
use crate::connection::one_cloud::OneCloud;
use crate::finality::exports::Proof;
use crate::lock;
use std::sync::Mutex;
use tercet_core::audit::bundle::certified_snapshot;
use tercet_core::audit::period::{MAX_BYTES, Period, SignedPart};
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::TenantId;
use tercet_core::rejection::Code;
use tercet_core::time::WallMillis;

/// The times between which events are exported. Each is moved to the first snapshot at or after it, so two adjacent spans have
/// every event once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Span {
    /// Without it, the file begins with the audit log.
    pub since: Option<WallMillis>,
    /// Without it, or if no snapshot is that late yet, the file ends at the latest snapshot.
    pub before: Option<WallMillis>,
}

/// The file of a period.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Exported {
    /// What `tercet verify` checks.
    pub bytes: Vec<u8>,
    /// The snapshot after which it begins.
    pub first: Option<Snapshot>,
    /// The snapshot at which it ends.
    pub last: Snapshot,
}

impl Client {
    /// Exports a tenant's period. `progress` gets the positions of the audit log that are done, and their total.
    pub async fn export_period(
        &self,
        trust: &TrustBundle,
        tenant: &TenantId,
        span: Span,
        progress: impl Fn(u64, u64),
    ) -> Result<Exported, Error> {
        // A cloud may have been renewed since the trust bundle was written. If not, a failure does no harm.
        let mut trust = trust.clone();
        let _ = self.refresh_trust(&Route::Any, &mut trust).await;

        let (first, last) = self.bounds(span).await?;
        let (last_certificate, last) = self.certified(&trust, last).await?;
        let (first_certificate, first) = match first {
            Some(number) => Some(self.certified(&trust, number).await?).unzip(),
            None => (None, None),
        };

        let start = first.as_ref().map_or(0, |first| first.log_size);
        let (mut parts, mut from, mut bytes) = (Vec::new(), start, 0);
        while parts.is_empty() || from < last.log_size {
            let signed = self.signed_part(&trust, tenant, &last, from).await?;
            (from, bytes) = (signed.part.to, bytes + signed.bytes().len());
            if bytes > MAX_BYTES {
                let detail =
                    format!("the period has more than {} GiB of events; export a shorter one", MAX_BYTES >> 30);
                return Err(Error::Refused(problem(Code::TooLarge, detail)));
            }
            parts.push(signed);
            progress(from - start, last.log_size - start);
        }

        let period = Period { tenant: tenant.clone(), first: first_certificate, last: last_certificate, parts };
        Ok(Exported { bytes: period.bytes(), first, last })
    }

    /// The numbers of the snapshots between which a span lies.
    async fn bounds(&self, Span { since, before }: Span) -> Result<(Option<u64>, u64), Error> {
        if since.zip(before).is_some_and(|(since, before)| since >= before) {
            return Err(Error::Invalid("the period ends before it begins; exchange the two times".into()));
        }
        let read = async |cloud: OneCloud| Ok(cloud.snapshots(None, 1).await?.map(|list| list.latest));
        let latest = self.quorum("the latest snapshot", read).await?.into_inner();
        let (first, last) = (self.snapshots_before(since, latest).await?, self.snapshots_before(before, latest).await?);

        // The first snapshot has the cluster's first events, which belong to the span in which it was made.
        if last == Some(0) && latest > 0 {
            return Err(Error::Refused(problem(Code::NotFound, "the audit log began after this period".to_owned())));
        }
        let first = first.filter(|earlier| *earlier > 0).map(|earlier| earlier + 1);
        let last = last.map_or(latest, |earlier| latest.min(earlier + 1));
        if first.unwrap_or(0) >= last {
            let advice = "one is made after each midnight UTC, or an administrator can run `tercet audit snapshot`";
            return Err(Error::Refused(problem(
                Code::MissingReference,
                format!("no snapshot covers this period yet; {advice}"),
            )));
        }
        Ok((first, last))
    }

    /// How many snapshots are earlier than a time.
    async fn snapshots_before(&self, time: Option<WallMillis>, latest: u64) -> Result<Option<u64>, Error> {
        let Some(time) = time else { return Ok(None) };
        let (mut earlier, mut most) = (0, latest);
        while earlier < most {
            let middle = earlier.midpoint(most);
            let read = async |cloud: OneCloud| {
                let list = cloud.snapshots(Some(middle), 1).await?;
                Ok(list.map(|list| list.snapshots.first().map(|view| view.snapshot.time)))
            };
            let made = self.quorum_by("the time of a snapshot", read, |made| *made).await?.0.into_inner();
            if made < time { earlier = middle + 1 } else { most = middle }
        }
        Ok(Some(earlier))
    }

    async fn certified(&self, trust: &TrustBundle, number: u64) -> Result<(Vec<u8>, Snapshot), Error> {
        let checked = self.proof(&Route::Any, trust, Proof::Snapshot(number)).await?;
        let read = certified_snapshot(&checked.bytes, checked.newer_trust.as_ref().unwrap_or(trust));
        Ok((checked.bytes.to_vec(), read.map_err(|why| Error::Invalid(why.to_string()))?.0))
    }

    /// The part that begins at a position, with the signatures of the clouds that agree on it.
    async fn signed_part(
        &self,
        trust: &TrustBundle,
        tenant: &TenantId,
        last: &Snapshot,
        from: u64,
    ) -> Result<SignedPart, Error> {
        let call = Call::get(&["v1", "tenants", tenant.as_str(), "audit", "period"]);
        let call = call.query("snapshot", last.number).query("from", from);
        let valid = Mutex::new(Vec::<SignedPart>::new());

        let read = async |cloud: OneCloud| {
            let name = cloud.first().clone();
            let decode =
                |answer: Answer| SignedPart::decode(&answer.body).map_err(|why| Error::protocol(answer.node, why));
            let signed = cloud.parsed(&call, decode).await?;
            let kept = signed.clone().verify_with(|signed| {
                let is_own = signed.signatures.len() == 1
                    && signed.signers(trust, tenant, last) == Some(trust.genesis.set([&name]));
                if is_own { Ok(signed) } else { Err(Error::protocol(&name, "its signature of a period is wrong")) }
            })?;

            let mut valid = lock(&valid);
            valid.retain(|it| it.signatures[0].signers.cloud != name);
            valid.push(kept);
            Ok(signed.map(|signed| signed.part))
        };
        let part = self.quorum(&format!("the events from position {from}"), read).await?.into_inner();

        let alike = std::mem::take(&mut *lock(&valid)).into_iter().filter(|it| it.part == part);
        let signatures = alike.flat_map(|it| it.signatures).collect();
        Ok(SignedPart { part, signatures })
    }
}
