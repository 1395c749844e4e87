//! Has this cloud's nodes sign its statements. Each node signs only what its own replica has decided. The signatures are
//! committed before they are sent, so the cloud can tell if a peer holds a statement that it has forgotten.

use super::changed;
use crate::peers::Shared;
use crate::peers::replication::signers::{follow, gather};
use crate::peers::rotation::own_key;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::ids::{EpochId, NodeId};
use tercet_core::ordering::{Signed, Statement};
use tercet_core::records::Fatal;
use tercet_core::register::driver::Input;
use tercet_core::signature::{Signature, SigningKey};
use tercetd_host::peer::Method;
use tokio::time::sleep;

/// The pause while the cloud may not sign, or too few of its nodes do. `replication/sign.rs` raises the alerts.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Serialize, Deserialize)]
struct Ask {
    index: u64,
    statements: Vec<Statement>,
}

/// The statements that one replica wants signed, with the keys for that.
struct Unsigned {
    ask: Ask,
    epoch: EpochId,
    keys: Opening,
}

impl Unsigned {
    fn read(shared: &Shared) -> Result<Option<Self>, Fatal> {
        shared.replica.read(|view| {
            let statements = view.state.register().statements_to_sign(view.state);
            if statements.is_empty() || shared.is_unchecked_backup(view.state) {
                return Ok(None);
            }

            let ask = Ask { index: view.applied, statements };
            let keys = view.state.opening(&shared.me).zip(view.state.signing_keys());
            Ok(keys.map(|(epoch, keys)| Self { ask, epoch: epoch.id(&shared.fed), keys: keys.clone() }))
        })
    }

    fn includes(&self, statements: &[Statement]) -> bool {
        statements.iter().all(|statement| self.ask.statements.contains(statement))
    }

    fn messages(&self, shared: &Shared, statements: &[Statement]) -> Vec<Vec<u8>> {
        statements.iter().map(|statement| statement.bytes(&shared.fed, &shared.me, &self.epoch)).collect()
    }
}

/// A follower's answer to `Method::SignStatements`.
pub(in crate::peers) async fn answer(shared: Arc<Shared>, request: Bytes) -> Result<Bytes, String> {
    let Ask { index, statements } = codec::decode(&request).map_err(|error| error.to_string())?;
    follow(&shared, index).await?;

    let own = Unsigned::read(&shared).map_err(|error| error.to_string())?.filter(|own| own.includes(&statements));
    let own = own.ok_or_else(|| format!("{} has other statements about the register to sign", shared.node))?;
    Ok(codec::encode(&sign_all(&own_key(&shared), &own.messages(&shared, &statements))).into())
}

fn sign_all(key: &SigningKey, messages: &[Vec<u8>]) -> Vec<Signature> {
    messages.iter().map(|message| key.sign(message)).collect()
}

pub(super) async fn run(shared: Arc<Shared>) -> Result<(), Fatal> {
    // A new leader may not have applied all that its predecessor has signed.
    while shared.replica.linearize().await.is_err() {
        sleep(PAUSE).await;
    }

    let mut steps = shared.replica.register_steps();
    let mut connections = shared.watch_connections();
    loop {
        steps.mark_unchanged();
        connections.mark_unchanged();
        let Some(unsigned) = Unsigned::read(&shared)? else {
            // A restored backup may be used once the peers have checked it, which takes no step.
            tokio::select! {
                biased;
                () = changed(&mut steps) => continue,
                () = changed(&mut connections) => continue,
            }
        };
        if !may_sign(&shared)? {
            sleep(PAUSE).await;
            continue;
        }

        // The followers refuse a statement that a later step has replaced.
        let signed = tokio::select! {
            biased;
            stopped = replacement(&shared, &unsigned.ask.statements) => stopped.map(|()| None)?,
            signed = round(&shared, &unsigned) => Some(signed),
        };
        match signed {
            Some(Ok(signed)) => _ = shared.order(Input::Signed(signed)).await,
            Some(Err(reason)) => {
                tercetd_host::debug!("no statement about the register: {reason}");
                sleep(PAUSE).await;
            }
            None => {}
        }
    }
}

/// Whether the peers have shown that this cloud is no old copy. One would contradict its forgotten statements.
fn may_sign(shared: &Shared) -> Result<bool, Fatal> {
    // An answer that arrives after this line is not counted, and so cannot allow signing before it was checked.
    let status = &shared.peer_status;
    let has_heard = status.guarded.load(Ordering::Relaxed) && status.is_vouched_for();
    Ok(has_heard && !status.is_replaced() && !status.is_outdated(shared)?)
}

/// Returns once one of these statements is no longer to be signed.
async fn replacement(shared: &Shared, statements: &[Statement]) -> Result<(), Fatal> {
    let mut steps = shared.replica.register_steps();
    while Unsigned::read(shared)?.is_some_and(|now| now.includes(statements)) {
        changed(&mut steps).await;
    }
    Ok(())
}

async fn round(shared: &Shared, unsigned: &Unsigned) -> Result<Vec<Signed>, String> {
    let Unsigned { ask, epoch, keys } = unsigned;
    let messages = unsigned.messages(shared, &ask.statements);

    let are_valid = |node: &NodeId, signatures: &Vec<Signature>| {
        let mut each = messages.iter().zip(signatures);
        signatures.len() == messages.len()
            && keys.key(node).is_some_and(|key| each.all(|(message, signature)| key.verify(message, signature).is_ok()))
    };
    let by_node =
        gather(shared, keys, |key| sign_all(key, &messages), (Method::SignStatements, ask), are_valid).await?;

    let signed = |(at, statement): (usize, &Statement)| Signed {
        statement: *statement,
        cloud: shared.position_of(&shared.me),
        epoch: *epoch,
        signers: SignerSet::from(keys),
        signatures: by_node.iter().map(|(node, signatures)| (node.clone(), signatures[at])).collect(),
    };
    Ok(ask.statements.iter().enumerate().map(signed).collect())
}
