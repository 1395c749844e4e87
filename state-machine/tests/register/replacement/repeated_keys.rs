//! A cloud that holds its own root key certifies signer sets that repeat a key, or a key's id. They void none of its
//! signatures.

use super::*;
use crate::support::seeded;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::{self, SignerSet};
use tercet_core::evidence::{self, Evidence};
use tercet_core::rules::{EVERY_SIGNER_SET_SINCE, RULES};

/// A signer set of gcp's first epoch, whose nodes have these keys.
fn signer_set(clouds: &Clouds, serial: u32, keys: &[&SigningKey]) -> SignerSet {
    let keys = keys.iter().zip(1..).map(|(key, node)| (format!("gcp-{node}").parse().unwrap(), key.public()));
    SignerSet::unsigned(id("gcp"), 0, serial, keys.collect()).signed_by(&clouds.fed, &clouds.roots[&id("gcp")])
}

/// A signer set that repeats the key with which gcp signs, and needs a second signature.
fn with_higher_threshold(clouds: &Clouds, serial: u32) -> SignerSet {
    signer_set(clouds, serial, &[&clouds.clouds["gcp"].0.key, &seeded("second node")])
}

fn learn(clouds: &mut Clouds, label: &str, set: &SignerSet) {
    clouds.must(label, Command::Epochs(epochs::Command::LearnSigners(set.clone())));
}

fn show_to_peers(clouds: &mut Clouds, set: SignerSet) {
    PEERS.iter().for_each(|peer| learn(clouds, peer, &set));
    clouds.signer_sets.push(set);
}

/// The trust bundle that a cloud serves.
fn served_trust(clouds: &Clouds, label: &str) -> TrustBundle {
    TrustBundle::new(clouds.genesis.clone(), state(clouds, label).trusted_keys())
}

/// Both peers admit gcp's next checkpoint as a node does, and audit it. A certificate from before still verifies.
#[track_caller]
fn assert_signatures_count(clouds: &mut Clouds, saved: &[u8]) {
    clouds.submit("gcp", "shop", "after", "A").unwrap();
    let chunk = extended(clouds, "gcp", []);
    for peer in PEERS {
        let keys = state(clouds, peer).keys_for(&chunk).unwrap();
        assert_eq!(chunk.note.verify_trusted(&clouds.fed, &keys), Ok(()), "{peer}");
    }

    clouds.exchange(&NAMES);
    for peer in PEERS {
        let trust = served_trust(clouds, peer);
        let level = |bytes: &[u8]| Certificate::verify(bytes, &trust).map(|it| it.level);
        assert_eq!(level(saved), Ok(Level::Sealed), "{peer}");
        assert_eq!(level(&certificate(clouds, peer, "shop", "after").unwrap()), Ok(Level::Sealed), "{peer}");
    }
}

#[test]
fn a_set_that_repeats_a_key_stops_no_audit_and_voids_no_certificate() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    let saved = certificate(&clouds, "aws", "shop", "before").unwrap();

    let set = with_higher_threshold(&clouds, 1);
    show_to_peers(&mut clouds, set);
    assert_signatures_count(&mut clouds, &saved);
}

#[test]
fn another_key_with_the_same_id_stops_no_audit_and_voids_no_certificate() {
    // The ids collide only in this cluster, whose genesis names no rules.
    let mut clouds = Clouds::under_rules(FIRST_RULES);
    clouds.adopt(RULES);
    let [signer, other] = ["collision 12678", "collision 89047"].map(seeded);
    let (body, node) = (state(&clouds, "gcp").note_body().unwrap(), "gcp-1".parse().unwrap());
    assert_eq!(body.sign(&node, &signer).key_id, body.sign(&node, &other).key_id);

    let [real, decoy] = [(1, &signer), (2, &other)].map(|(serial, key)| signer_set(&clouds, serial, &[key]));
    show_to_peers(&mut clouds, real);
    clouds.clouds.get_mut("gcp").unwrap().0.key = signer;
    assert_seals(&mut clouds, "before");
    let saved = certificate(&clouds, "aws", "shop", "before").unwrap();

    show_to_peers(&mut clouds, decoy);
    assert_signatures_count(&mut clouds, &saved);
}

#[test]
fn a_cloud_that_repeats_a_key_is_convicted_and_the_evidence_holds_after_its_replacement() {
    let mut clouds = Clouds::default();
    let set = with_higher_threshold(&clouds, 1);
    show_to_peers(&mut clouds, set);
    fork(&mut clouds);
    replace(&mut clouds, "gcp");

    for peer in PEERS {
        let trust = served_trust(&clouds, peer);
        assert!(trust.openings.contains(&clouds.signer_sets[0].clone().into()), "the replacement keeps the set");
        let evidence = state(&clouds, peer).evidence(&clouds.clouds[peer].0.records).unwrap();
        assert!(!evidence.is_empty(), "{peer}");
        for evidence in evidence {
            assert_eq!(evidence.verify(&trust.genesis, &trust.openings), Ok(()), "{peer}");
        }
        assert_eq!(certified(&clouds, peer, "shop", "before"), Some(Level::Sealed));
    }
}

#[test]
fn a_checkpoints_serial_does_not_depend_on_the_order_in_which_sets_were_learned() {
    let mut clouds = Clouds::default();
    let key = clouds.clouds["gcp"].0.key.clone();
    let sets = [signer_set(&clouds, 1, &[&key]), signer_set(&clouds, 2, &[&key]), with_higher_threshold(&clouds, 3)];
    sets.iter().for_each(|set| learn(&mut clouds, "aws", set));
    sets.iter().rev().for_each(|set| learn(&mut clouds, "azure", set));

    let note = clouds.note("gcp").unwrap();
    assert_eq!(PEERS.map(|peer| state(&clouds, peer).serial_of(&note)), [Some(2); 2]);
}

#[test]
fn a_retired_key_gains_the_serial_of_a_set_that_needs_more_signatures_only_under_earlier_rules() {
    for (rules, is_refused) in [(EVERY_SIGNER_SET_SINCE - 1, false), (RULES, true)] {
        let mut clouds = Clouds::under_rules(rules);
        let repeating = with_higher_threshold(&clouds, 2);
        clouds.twin("gcp");
        clouds.rekey("gcp", true).unwrap();
        clouds.learn_signers("aws");
        clouds.send_log(&id("gcp"), "gcp", "aws");
        learn(&mut clouds, "aws", &repeating);

        clouds.submit("gcp-twin", "shop", "late", "A").unwrap();
        let outcome = clouds.send_log(&id("gcp"), "gcp-twin", "aws");
        assert_eq!(outcome == Some(ChunkOutcome::Mismatch), is_refused, "rules {rules}: {outcome:?}");
    }
}

#[test]
fn an_accusation_from_before_the_rules_is_refused_again_and_convicts_under_them() {
    let mut clouds = Clouds::under_rules(EVERY_SIGNER_SET_SINCE - 1);
    let set = with_higher_threshold(&clouds, 1);
    show_to_peers(&mut clouds, set);
    let [left, right] =
        ["left", "right"].map(|event| extended(&clouds, "gcp", [invented_vote(tag(&clouds, "shop", event))]));
    let accuse = Command::Evidence(evidence::Command::Accuse(Box::new(Evidence::fork_at_size(left.note, right.note))));

    let why =
        "this evidence does not prove that a cloud lied: the checkpoint carries 1 signatures, exactly 2 are needed";
    assert_eq!(clouds.apply("aws", accuse.clone()).0, Err(Rejection::BadEvidence(why.into())));

    clouds.adopt(RULES);
    clouds.must("aws", accuse);
    assert_eq!(convicted(&clouds), [true, false, false]);
}
