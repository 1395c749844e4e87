//! Has this cloud's nodes sign one part of a tenant's period. Each node builds the part from its own replica.

use super::replication::signers::{follow, gather};
use super::rotation::own_key;
use super::{Federation, Shared};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tercet_core::audit::period::{Part, Progress, SignedPart};
use tercet_core::audit::{self, snapshot};
use tercet_core::codec;
use tercet_core::epochs::{CloudSignature, SignerSet};
use tercet_core::ids::{NodeId, TenantId};
use tercet_core::records::Fatal;
use tercet_core::signature::Signature;
use tercetd_host::peer::{Handler, Method};

#[derive(Serialize, Deserialize)]
struct Ask {
    index: u64,
    tenant: TenantId,
    snapshot: u64,
    from: u64,
}

impl Federation {
    /// The part that begins at position `from` of the log under a snapshot, or why this cloud cannot sign it now.
    pub async fn signed_part(&self, tenant: &TenantId, snapshot: u64, from: u64) -> Result<SignedPart, String> {
        let shared = &*self.shared;
        let read = shared.replica.read(|view| Ok((view.applied, view.state.signing_keys().cloned())));
        let (index, keys) = read.map_err(|broken| broken.0)?;
        let keys = keys.ok_or("it has no signing keys yet")?;

        let ask = Ask { index, tenant: tenant.clone(), snapshot, from };
        let (part, message) = build(shared, &ask).await?;
        let is_valid =
            |node: &NodeId, it: &Signature| keys.key(node).is_some_and(|key| key.verify(&message, it).is_ok());
        let signatures = gather(shared, &keys, |key| key.sign(&message), (Method::SignPeriod, &ask), is_valid).await?;
        Ok(SignedPart { part, signatures: vec![CloudSignature { signers: SignerSet::from(&keys), signatures }] })
    }
}

pub(super) fn method(shared: Arc<Shared>) -> (Method, Handler) {
    let handler: Handler = Arc::new(move |_, request| {
        let shared = shared.clone();
        Box::pin(async move {
            let ask: Ask = codec::decode(&request).map_err(|error| error.to_string())?;
            follow(&shared, ask.index).await?;
            let (_, message) = build(&shared, &ask).await?;
            Ok(codec::encode(&own_key(&shared).sign(&message)).into())
        })
    });
    (Method::SignPeriod, handler)
}

/// The part, and the message that stands for it.
async fn build(shared: &Shared, ask: &Ask) -> Result<(Part, Vec<u8>), String> {
    let broken = |it: Fatal| it.0;
    let last = shared.replica.read(|view| snapshot::get(view.records, ask.snapshot)).map_err(broken)?;
    let last = last.ok_or("it does not know the snapshot yet")?;

    let mut part = Part::starting(ask.from);
    loop {
        // A rollback between two steps must not join two histories.
        let step = shared.replica.read(|view| match audit::cut(view.records, last.cut)? {
            Some(it) if it.cut.root == last.log_root => part.step(view.state, view.records, &ask.tenant, last.log_size),
            _ => Ok(Progress::Lacking),
        });
        match step.map_err(broken)? {
            Progress::More => tokio::task::yield_now().await,
            Progress::Lacking => return Err(format!("it lacks the event at position {} of the audit log", part.to)),
            Progress::Whole => {
                let message = part.message(&shared.me, &ask.tenant, &last);
                return Ok((part, message));
            }
        }
    }
}
