//! What a Raft leader proposes for the ordering protocol (`node/federation/src/peers/register/`), without its pauses and
//! its transport. `jepsen/search` and `node/examples/grow_register.rs` include this file too.

use tercet_core::epochs::SignerSet;
use tercet_core::events::PackedBody;
use tercet_core::ids::{CloudId, EpochId, NodeId};
use tercet_core::ordering::{Signed, Statement};
use tercet_core::records::{Fatal, Records};
use tercet_core::register::driver::{self, Input, MAX_SENT_BLOCKS, Message};
use tercet_core::signature::SigningKey;
use tercet_core::state::State;

pub type View<'a> = (&'a State, &'a dyn Records);

pub fn position(state: &State, cloud: &CloudId) -> usize {
    state.genesis().position(cloud).expect("the cloud is one of the genesis")
}

/// Signs any statement with the keys of these nodes. `state` only supplies the genesis.
pub fn sign(
    state: &State,
    statement: Statement,
    (epoch, signers): (EpochId, &SignerSet),
    nodes: &[(NodeId, SigningKey)],
) -> Signed {
    let message = statement.bytes(state.roots().fed_id(), &signers.cloud, &epoch);
    let signatures = nodes.iter().map(|(node, key)| (node.clone(), key.sign(&message))).collect();
    Signed { statement, cloud: position(state, &signers.cloud), epoch, signers: signers.clone(), signatures }
}

/// The signatures that a cloud's nodes owe it.
pub fn signatures(state: &State, nodes: &[(NodeId, SigningKey)]) -> Option<Input> {
    let statements = state.register().statements_to_sign(state);
    let signers = state.signer_set().filter(|_| !statements.is_empty())?;
    let epoch = state.opening(state.me())?.id(state.roots().fed_id());
    Some(Input::Signed(statements.into_iter().map(|it| sign(state, it, (epoch, &signers), nodes)).collect()))
}

/// The part of a peer's message that counts, if it has anything new.
pub fn report(to: &State, from: &CloudId, message: &Message) -> Option<Input> {
    let peer = position(to, from);
    let report = to.register().admission(to, peer).admit(&message.report)?;
    Some(Input::Report { peer, report })
}

/// A peer's answers to one round of requests.
#[derive(Default)]
pub struct Fetched {
    /// Blocks, and items with proofs of their votes.
    pub inputs: Vec<Input>,
    pub listed: Vec<PackedBody>,
    pub announced: Vec<PackedBody>,
}

/// Asks a peer for what this cloud lacks of the blocks and items in that peer's message.
pub fn fetch((state, records): View<'_>, (peer, held): View<'_>, message: &Message) -> Result<Fetched, Fatal> {
    let at = position(state, peer.me());
    let announced = if state.is_flagged(peer.me()) { Vec::new() } else { message.announced() };
    let wants = state.wants(records, at, &announced)?;

    let mut inputs = Vec::new();
    if let Some(block) = wants.block {
        let blocks = driver::ancestors(held, &block, state.register().sealed(), MAX_SENT_BLOCKS)?;
        inputs.extend((!blocks.is_empty()).then_some(Input::Blocks { peer: at, blocks }));
    }
    if !wants.items.is_empty() {
        let proofs = driver::prove_votes(peer, held, state.me(), &wants.items)?;
        let votes = proofs.iter().filter_map(|proof| proof.verify(state, peer.me())).collect();
        inputs.push(Input::Items { ids: wants.items, votes });
    }
    Ok(Fetched { inputs, listed: peer.bodies(held, &wants.listed)?, announced: peer.bodies(held, &wants.announced)? })
}
