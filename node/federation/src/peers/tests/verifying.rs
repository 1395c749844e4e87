//! Messages from other clouds that a leader must reject before it proposes anything.

use super::sim::{CLOUDS, Sim, cloud};
use crate::peers::replication::verify::{Checked, Verifier};
use std::sync::Arc;
use tercet_core::codec;
use tercet_core::events::{Level, PackedBody};
use tercet_core::mirrors::{LogChunk, MAX_BODIES};
use tercet_core::signature::SigningKey;
use tercet_core::tenants::TenantSignature;
use tercet_core::transparency::SignedNote;

/// gcp has signed an event that aws did not hear of yet; what it would send.
async fn news(sim: &Sim) -> LogChunk {
    sim.submit("gcp", "before").await;
    sim.until_level(&CLOUDS, "before", Level::Sealed).await;
    sim.isolate("gcp");
    let known = sim.size("aws", "gcp");
    sim.submit("gcp", "news").await;
    let mut signed = sim.federation("gcp").await.signed_note();
    let note = signed.wait_for(|note| note.as_ref().is_some_and(|note| note.body.size > known)).await.unwrap();
    let note: Arc<SignedNote> = note.clone().unwrap();
    sim.read("gcp", |view| view.state.log_chunk(view.records, &cloud("gcp"), known, &note).unwrap().unwrap())
}

async fn check(sim: &Sim, chunk: LogChunk) -> Checked {
    let aws = sim.federation("aws").await;
    Verifier::new(cloud("gcp")).chunk(&aws.shared, chunk).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_chunk_is_believed_only_under_its_own_clouds_signatures() {
    let sim = Sim::start(3).await;
    let honest = news(&sim).await;
    let mut flipped = honest.clone();
    flipped.note.signatures[0].signature.0[9] ^= 1;
    let mut lone = honest.clone();
    lone.note.signatures.pop();
    let mut altered = honest.clone();
    altered.note.body.root.0[0] ^= 1;
    for forged in [flipped, lone, altered] {
        assert!(matches!(check(&sim, forged).await, Checked::UnknownSigners(_)));
    }
    assert!(matches!(check(&sim, honest).await, Checked::Good(_)));
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_body_is_admitted_only_under_its_tenants_signature() {
    let sim = Sim::start(1).await;
    let honest = news(&sim).await;
    let fed = sim.federation("aws").await.shared.fed;
    let bodies = |checked| match checked {
        Checked::Good(chunk) => chunk.bodies.len(),
        _ => panic!("the chunk itself is sound"),
    };
    assert_eq!(bodies(check(&sim, honest.clone()).await), 1);
    let strange = SigningKey::from_seed(&[8; 32]);
    let body = honest.bodies[0].unpack().unwrap();
    let (mut unsigned, mut foreign, mut other) = (body.clone(), body.clone(), body.clone());
    unsigned.signature = None;
    foreign.signature = Some(TenantSignature::sign(&fed, &body.content.hash(), &strange));
    other.content.payload = b"2".to_vec();
    // No signature covers the envelope, so it has limits.
    let (mut long, mut late) = (body.clone(), body);
    long.envelope.region = "x".repeat(12 << 20);
    late.envelope.logical_clock = u64::MAX;
    for forged in [unsigned, foreign, other, long, late] {
        let forged = LogChunk { bodies: vec![PackedBody::of(&forged)], ..honest.clone() };
        assert_eq!(bodies(check(&sim, forged).await), 0);
    }
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_chunk_with_more_bodies_than_its_limit_is_refused_while_it_is_read() {
    let sim = Sim::start(1).await;
    let honest = news(&sim).await;
    let reads = |count| {
        let chunk = LogChunk { bodies: vec![honest.bodies[0].clone(); count], ..honest.clone() };
        codec::decode::<LogChunk>(&codec::encode(&chunk)).is_ok()
    };
    assert!(reads(MAX_BODIES) && !reads(MAX_BODIES + 1));
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_votes_of_a_quorum_admit_neither_an_unsigned_body_nor_another_content() {
    let sim = Sim::start(1).await;
    let honest = news(&sim).await;
    sim.heal();
    sim.until_level(&CLOUDS, "news", Level::Sealed).await;
    let shared = &sim.federation("aws").await.shared;
    let body = honest.bodies[0].unpack().unwrap();
    let (mut unsigned, mut other) = (body.clone(), body);
    unsigned.signature = None;
    other.content.payload = b"2".to_vec();
    other.signature = Some(TenantSignature::sign(&shared.fed, &other.content.hash(), &SigningKey::from_seed(&[8; 32])));
    let forged = vec![PackedBody::of(&unsigned), PackedBody::of(&other)];
    assert!(Verifier::new(cloud("gcp")).bodies(shared, forged).await.unwrap().is_empty());
    sim.stop().await;
}
