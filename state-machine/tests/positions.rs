//! Proofs of a change's position, and evidence of two blocks for one place. The Python verifier checks the same cases.

use crate::support::Federation;
use serde_json::{Value, json};
use tercet_core::certificate::TrustBundle;
use tercet_core::evidence::Evidence;
use tercet_core::ids::Hash;
use tercet_core::ordering::{Block, BlockId, Header, Statement, Term};
use tercet_core::position::{self, Proof};
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;

const PAYLOAD: &[u8] = br#"{"why":"an example"}"#;

fn child(parent: BlockId, height: u64, items: Vec<Hash>) -> Block {
    let header = Header { height, time: WallMillis(1_766_200_000_000 + height), ..Header::default() };
    Block { term: Term { number: 2, ..Term::default() }, parent, rules: 13, header, items }
}

/// A cloud accepts two blocks of one term and height.
pub fn double_block(federation: &Federation, name: &str) -> Evidence {
    let accept = |item| Statement::Accept(child(BlockId::default(), 1, vec![Hash([item; 32])]).id());
    Evidence::of_blocks(&federation.statement(name, accept(1)), &federation.statement(name, accept(2))).unwrap()
}

pub fn vectors() -> Value {
    let federation = Federation::new();
    let trust = TrustBundle::new(federation.genesis.clone(), federation.openings.clone());
    let own = child(BlockId::default(), 1, vec![Hash([1; 32]), sha256(PAYLOAD)]);
    let sealed = child(own.id(), 2, vec![Hash([2; 32])]);

    let signed = |names: &[&str], statement| names.iter().map(|name| federation.statement(name, statement)).collect();
    let (accept, all) = (Statement::Accept(sealed.id()), ["aws", "azure", "gcp"]);
    let blocks = vec![sealed.clone(), own.clone()];
    let whole = Proof { payload: PAYLOAD.into(), seal: signed(&all, accept), evidence: None, blocks };
    let in_force = Proof { seal: signed(&all[..2], accept), ..whole.clone() };
    let against = |name| Proof { evidence: Some(double_block(&federation, name)), ..in_force.clone() };

    let valid = [whole.clone(), against("gcp")].map(|proof| {
        let it = position::verify(&proof.bytes(), &trust).unwrap();
        assert_eq!((it.height, it.index), (1, 1));
        json!({
            "id": it.change, "change": str::from_utf8(&it.payload).unwrap(), "height": it.height, "index": it.index,
            "time": it.time.0, "sealedBy": it.sealed_by, "bytes": hex::encode(proof.bytes()),
        })
    });

    let abandoned = child(BlockId::default(), 1, vec![sha256(PAYLOAD)]);
    let offer = federation.statement("gcp", Statement::Offer(sealed.id()));
    let invalid = [
        ("a block that is only in force", in_force.clone()),
        ("evidence against a cloud that has accepted", against("aws")),
        ("one cloud's accept three times", Proof { seal: signed(&["aws"; 3], accept), ..whole.clone() }),
        ("accepts in another order", Proof { seal: signed(&["gcp", "aws", "azure"], accept), ..whole.clone() }),
        (
            "an offer in place of an accept",
            Proof { seal: [in_force.seal.clone(), vec![offer]].concat(), ..whole.clone() },
        ),
        ("the seal of another block", Proof { seal: signed(&all, Statement::Accept(own.id())), ..whole.clone() }),
        ("an abandoned block", Proof { blocks: vec![sealed, abandoned], ..whole.clone() }),
        ("another change", Proof { payload: b"{}".into(), ..whole.clone() }),
        ("no block", Proof { blocks: Vec::new(), ..whole }),
    ];
    let invalid = invalid.map(|(why, proof)| {
        assert!(position::verify(&proof.bytes(), &trust).is_err(), "{why}");
        json!({ "why": why, "bytes": hex::encode(proof.bytes()) })
    });
    json!({ "mediaType": position::MEDIA_TYPE, "valid": valid, "invalid": invalid })
}
