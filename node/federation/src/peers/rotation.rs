//! Changes this cloud's signer set, and learns those of the other clouds.
//!
//! `prepare` collects a fresh public key from each node, the operator signs the set with the cloud's root key, and `commit` puts it
//! through Raft. Each node then switches by itself (`follow`). No private key leaves its node in a rotation.

use super::{Federation, Shared};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tercet_api::health::NO_SIGNING_KEY;
use tercet_core::alerts::Severity;
use tercet_core::codec;
use tercet_core::command::Command;
use tercet_core::epochs::{self, MAX_NODES_PER_CLOUD, Opening, SignerSet};
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote;
use tercet_core::records::Fatal;
use tercet_core::rejection::Rejection;
use tercet_core::signature::{PublicKey, SigningKey};
use tercetd_host::keys::KeyError;
use tercetd_host::peer::{Handler, Method};
use tercetd_raft::ProposeError;
use tokio::time::{sleep, timeout};

/// How long a node may take to apply the current set before it prepares the next.
const CATCH_UP: Duration = Duration::from_secs(2);
/// How long a node may take to answer, which includes a write to its disk.
const KEY_TIMEOUT: Duration = Duration::from_secs(6);
/// Minimum interval between two checks for a new signer set. A node also checks before each signature.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);
/// How long a node may lack its key before that raises an alert. While it replays its log, it passes through older
/// signer sets whose keys it has destroyed.
const REPLAY: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(1);

/// Why the signer set did not change.
#[derive(Debug, thiserror::Error)]
pub enum SignersError {
    #[error("node {node} gave no new key: {why}; every node of the new signer set must be running")]
    NoKey { node: NodeId, why: String },
    #[error(transparent)]
    Refused(#[from] Rejection),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Broken(#[from] Fatal),
}

impl Federation {
    /// Returns the next signer set for these nodes, with a fresh key from each, for the root key to sign. Repeated
    /// calls return the same set.
    pub async fn prepare_signers(&self, nodes: Vec<NodeId>) -> Result<SignerSet, SignersError> {
        prepare(&self.shared, nodes).await
    }

    /// Switches this cloud to a prepared and signed set. Committing it again changes nothing.
    pub async fn commit_signers(&self, set: SignerSet) -> Result<(), SignersError> {
        commit(&self.shared, set).await
    }
}

/// Asks a node for its key in the set after `current`.
#[derive(Serialize, Deserialize)]
struct NextKey {
    current: SignerSet,
    /// The nodes of the next set, sorted.
    nodes: Vec<NodeId>,
}

pub(crate) async fn prepare(shared: &Shared, mut nodes: Vec<NodeId>) -> Result<SignerSet, SignersError> {
    nodes.sort();
    nodes.dedup();
    if !(1..=MAX_NODES_PER_CLOUD).contains(&nodes.len()) {
        return Err(Rejection::BadEpoch(format!("a signer set has 1 to {MAX_NODES_PER_CLOUD} nodes")).into());
    }
    let current = shared.replica.read(|view| Ok(view.state.signer_set().filter(|_| view.state.may_vote())))?;
    let request = NextKey { current: current.ok_or(Rejection::EpochNotOpen)?, nodes };
    let keys = try_join_all(request.nodes.iter().map(|node| ask(shared, node, &request))).await?;
    Ok(SignerSet::unsigned(shared.me.clone(), request.current.epoch, request.current.serial + 1, keys))
}

pub(crate) async fn commit(shared: &Shared, set: SignerSet) -> Result<(), SignersError> {
    let refuse = |why: String| Err(Rejection::BadEpoch(why).into());
    // PROTOCOL.md, "Epoch certificates": a signer set needs its cloud's root signature, or no verifier would accept its
    // notes.
    if let Err(error) = set.check_under(&shared.members.roots()) {
        return refuse(error.to_string());
    }
    if set.cloud != shared.me {
        return refuse(format!("it is a signer set of cloud {}, and this is cloud {}", set.cloud, shared.me));
    }
    if shared.replica.read(|view| Ok(view.state.signer_sets().contains(&set)))? {
        return Ok(());
    }
    // If the nodes did not hold the set's private keys, the cloud could no longer sign.
    let prepared = prepare(shared, set.nodes().cloned().collect()).await?;
    if prepared.bytes(&shared.fed) != set.bytes(&shared.fed) {
        return refuse(format!(
            "it is not signer set {} of epoch {} as the nodes have prepared it; prepare and sign it again",
            prepared.serial, prepared.epoch
        ));
    }
    let committed = shared.replica.propose(None, Command::Epochs(epochs::Command::CommitSigners(set))).await?;
    committed.reply?;
    Ok(())
}

async fn ask(shared: &Shared, node: &NodeId, request: &NextKey) -> Result<(NodeId, PublicKey), SignersError> {
    let answer = async {
        if *node == shared.node {
            return next_key(shared, request).await;
        }
        let answer = shared.peers.call(node, Method::NextKey, codec::encode(request).into()).await;
        codec::decode(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    };
    let key = timeout(KEY_TIMEOUT, answer).await.unwrap_or_else(|_| Err("no answer in time".into()));
    key.map(|key| (node.clone(), key)).map_err(|why| SignersError::NoKey { node: node.clone(), why })
}

pub(super) fn method(shared: Arc<Shared>) -> (Method, Handler) {
    let handler: Handler = Arc::new(move |_, request| {
        let shared = shared.clone();
        Box::pin(async move {
            let request = codec::decode(&request).map_err(|error| error.to_string())?;
            Ok(codec::encode(&next_key(&shared, &request).await?).into())
        })
    });
    (Method::NextKey, handler)
}

async fn next_key(shared: &Shared, NextKey { current, nodes }: &NextKey) -> Result<PublicKey, String> {
    // The switch to the current set deletes the seed, so it must come first. A joining node has no such switch to make.
    if current.key(&shared.node).is_some() {
        let is_applied =
            |_: &u64| shared.replica.read(|view| Ok(view.state.signer_set().as_ref() == Some(current))) == Ok(true);
        let mut applied = shared.replica.applied();
        if !timeout(CATCH_UP, applied.wait_for(is_applied)).await.is_ok_and(|waited| waited.is_ok()) {
            return Err(format!("its state is not at signer set {}", current.serial));
        }
        switch(shared).map_err(|error| error.to_string())?;
    }
    let key = shared.keys.next(current.epoch, current.serial + 1, nodes, &*shared.env.entropy);
    key.map_err(|error| error.to_string())
}

/// Returns this node's signing key in the signer set that it has applied.
pub(super) fn own_key(shared: &Shared) -> Arc<SigningKey> {
    // `follow` reports a failure, and retries.
    let _ = switch(shared);
    shared.keys.current()
}

/// Switches this node's key whenever it has applied a new set, from the log or from a snapshot.
pub(super) async fn follow(shared: &Shared) {
    let (mut applied, alerts) = (shared.replica.applied(), shared.replica.local_alerts());
    loop {
        applied.mark_unchanged();
        adopt_committed_updates(shared);
        let failure = switch(shared).err().map(|error| {
            format!("this node cannot replace its signing key, so the old one is still on its disk: {error}")
        });
        let has_failed = failure.is_some();
        alerts.set("node.signing-key", "not-replaced", Severity::High, failure);
        let missing = missing_key(shared);
        alerts.after(REPLAY).set("node.signing-key", "missing", Severity::High, missing);
        if !has_failed && applied.changed().await.is_err() {
            return;
        }
        sleep(if has_failed { RETRY } else { FOLLOW_PAUSE }).await;
    }
}

/// Gives this node the root updates in its state, in case it missed their exchange or has lost its member lists.
fn adopt_committed_updates(shared: &Shared) {
    let known = shared.members.roots().updates().len();
    let newer = shared.replica.read(|view| Ok(view.state.roots().updates().get(known..).unwrap_or_default().to_vec()));
    if let Some(Err(error)) = newer.ok().filter(|it| !it.is_empty()).map(|it| shared.members.adopt(it, Vec::new())) {
        tercetd_host::error!("cannot store the root updates: {error}");
    }
}

/// Returns advice for the operator if this node lacks its key of the current signer set, as after its directory was
/// restored from an old copy.
pub fn missing_key(shared: &Shared) -> Option<String> {
    let wanted = shared.replica.read(|view| {
        Ok(view.state.signing_keys().filter(|set| !set.is_epoch()).and_then(|set| set.key(&shared.node).copied()))
    });
    let is_missing = wanted.ok().flatten().is_some_and(|wanted| wanted != own_key(shared).public());
    let rotate = || quote::Command::new("tercet rotate node-keys").option("--cloud", &shared.me);
    is_missing.then(|| format!("{NO_SIGNING_KEY}; run `{}`", rotate()))
}

/// Switches this node's key to the signer set that it has applied.
fn switch(shared: &Shared) -> Result<(), KeyError> {
    let new_set = shared.replica.read(|view| {
        let is_new = |set: &&Opening| !set.is_epoch() && set.number != shared.switched_to.load(SeqCst);
        let Some(set) = view.state.signing_keys().filter(is_new) else { return Ok(None) };
        Ok(Some((set.clone(), view.state.trusted_keys())))
    });
    let Ok(Some((keys, known))) = new_set else { return Ok(()) };
    let (set, node, own) = (SignerSet::from(&keys), &shared.node, shared.keys.current().public());
    if shared.keys.switch_to(&set, node)? {
        tercetd_host::info!(serial = set.serial, "switched to a new signing key, and destroyed the old one");
    } else if set.key(node).is_none() && known.iter().any(|earlier| earlier.key(node) == Some(&own)) {
        shared.keys.retire(&set, &*shared.env.entropy)?;
        tercetd_host::info!(serial = set.serial, "this node is no longer a signer, and destroyed its signing key");
    }
    shared.switched_to.store(keys.number, SeqCst);
    Ok(())
}

/// Commits the new signer sets that cloud `by` showed. Sets of this cloud's current epoch are only kept in memory,
/// to verify the notes that peers show of this cloud's log.
pub(super) async fn learn(shared: &Shared, by: &CloudId, sets: Vec<Opening>) {
    let known = shared.replica.read(|view| Ok(view.state.trusted_keys())).unwrap_or_default();
    for keys in sets.into_iter().filter(|keys| !known.contains(keys)) {
        let set = SignerSet::from(&keys);
        if let Err(error) = keys.check_under(&shared.members.roots()) {
            // An honest cloud sends no invalid set once it has the latest root update, so the rest of the answer is not
            // worth checking.
            return tercetd_host::warn!(cloud = %set.cloud, "a signer set was not learned: {error}");
        }
        if !shared.replica.read(|view| Ok(view.state.may_learn(&set))).unwrap_or(false) {
            shared.peer_status.remember_own_set(keys);
        } else if is_within_quota(shared, by, &set) {
            let (cloud, number) = (set.cloud.clone(), set.epoch);
            crate::peers::recovery::epochs::propose(
                shared,
                &cloud,
                number,
                Command::Epochs(epochs::Command::LearnSigners(set)),
            )
            .await;
        }
    }
}

fn is_within_quota(shared: &Shared, by: &CloudId, set: &SignerSet) -> bool {
    shared.replica.read(|view| Ok(view.state.takes_signer_set(set, by))).unwrap_or(false)
}
