//! What a Byzantine cloud can do with its own root key, and that it can be replaced afterwards.

use super::*;
use tercet_core::certificate::TrustBundle;
use tercet_core::codec;
use tercet_core::epochs::{
    self, MAX_EPOCHS, MAX_SIGNER_SETS, Offer, Opening, RenewalApproval, SignerSet, kept_by_replacement, successor_epoch,
};
use tercet_core::mirrors;

/// An epoch certificate of gcp for the node key with this name.
fn epoch(clouds: &Clouds, number: u32, node: &str) -> Opening {
    crate::clouds::opening(&clouds.fed, &clouds.roots[&id("gcp")], &id("gcp"), number, &key(node))
}

fn signer_set(clouds: &Clouds, epoch: u32, serial: u32, node: &str) -> SignerSet {
    let keys = vec![("gcp-1".parse().unwrap(), key(node).public())];
    SignerSet::unsigned(id("gcp"), epoch, serial, keys).signed_by(&clouds.fed, &clouds.roots[&id("gcp")])
}

fn approval(clouds: &Clouds, epochs: &[Opening], signers: &[&str]) -> RenewalApproval {
    let mut approval = RenewalApproval::unsigned(&clouds.fed, &id("gcp"), epochs);
    signers.iter().for_each(|by| approval.sign(&clouds.fed, &id(by), &clouds.roots[&id(by)]));
    approval
}

/// Whether aws takes an epoch that cloud `by` shows.
fn takes(clouds: &Clouds, opening: &Opening, by: &str, approval: Option<&RenewalApproval>) -> bool {
    state(clouds, "aws").takes_epoch(opening, Offer { by: &id(by), approval, is_configured: false })
}

fn introduce(clouds: &mut Clouds, at: &str, opening: &Opening) {
    clouds.must(at, Command::Mirrors(mirrors::Command::Introduce(opening.clone())));
}

/// Cloud `by` shows a signer set, which is learned if the leader would propose it.
fn show_set(clouds: &mut Clouds, at: &str, by: &str, set: &SignerSet) -> bool {
    let is_taken = state(clouds, at).takes_signer_set(set, &id(by));
    if is_taken {
        clouds.must(at, Command::Epochs(epochs::Command::LearnSigners(set.clone())));
    }
    is_taken
}

fn with_a_change() -> Register {
    let mut register = Register::default();
    register.put("aws", "ann", "account", "earlier", json!({}));
    register.settle(&NAMES);
    register
}

/// Replaces gcp, and requires that its successor seals an event and executes a change with aws alone.
#[track_caller]
fn assert_replaceable(register: &mut Register) {
    register.clouds.replace("gcp");
    register.settle(&NAMES);
    assert_seals(&mut register.clouds, "after");

    let change = register.put("aws", "ann", "account", "later", json!({}));
    register.settle(&["aws", "gcp"]);
    assert_eq!(["aws", "gcp"].map(|at| register.refusal(at, &change)), [None, None]);
}

#[test]
fn a_cloud_is_renewed_only_by_a_quorum_of_root_keys_that_names_its_certificate() {
    for (weights, quorum, enough) in [([1, 1, 1], 2, true), ([2, 1, 1], 3, false)] {
        let clouds = Clouds::new(weights, quorum);
        let [first, second, rival] = [(1, "a"), (2, "b"), (1, "c")].map(|(number, node)| epoch(&clouds, number, node));
        let approved = |opening, signers: &[&str]| {
            let approval = approval(&clouds, &[second.clone(), first.clone()], signers);
            takes(&clouds, opening, "gcp", Some(&approval))
        };

        assert!(!takes(&clouds, &first, "gcp", None));
        assert!(!approved(&first, &["gcp"]));
        assert_eq!(approved(&first, &["gcp", "azure"]), enough);
        assert_eq!([&first, &second, &rival].map(|it| approved(it, &["gcp", "aws"])), [true, true, false]);
    }
}

#[test]
fn an_approval_counts_each_root_key_once_and_only_while_it_is_in_force() {
    let mut clouds = Clouds::default();
    let renewed = epoch(&clouds, 1, "a");
    let mut doubled = approval(&clouds, std::slice::from_ref(&renewed), &["gcp"]);
    doubled.signatures.push(doubled.signatures[0].clone());
    assert!(!takes(&clouds, &renewed, "gcp", Some(&doubled)));

    let signed = approval(&clouds, std::slice::from_ref(&renewed), &["gcp", "azure"]);
    clouds.replace_root_key("azure");
    assert!(!takes(&clouds, &renewed, "gcp", Some(&signed)));
}

#[test]
fn a_renewal_without_approval_is_learned_later_from_the_third_cloud_or_the_operators_files() {
    let mut clouds = Clouds::default();
    let renewed = epoch(&clouds, 1, "a");
    assert!(takes(&clouds, &renewed, "azure", None));

    let gcp = id("gcp");
    let configured = Offer { by: &gcp, approval: None, is_configured: true };
    assert!(!state(&clouds, "aws").takes_epoch(&renewed, configured));
    clouds.lose("aws");
    assert!(state(&clouds, "aws").takes_epoch(&renewed, configured));
    assert!(!takes(&clouds, &renewed, "gcp", None));
}

#[test]
fn a_cloud_that_has_used_up_its_epochs_is_replaced_and_its_successor_can_be_renewed() {
    let mut register = with_a_change();
    for number in 1..MAX_EPOCHS {
        // Each peer gets a certificate of its own.
        for at in PEERS {
            let opening = epoch(&register.clouds, number, at);
            introduce(&mut register.clouds, at, &opening);
            register.clouds.openings.push(opening);
        }
    }
    assert!(epoch(&register.clouds, MAX_EPOCHS, "liar").check_under(&register.clouds.chain).is_err());

    assert_replaceable(&mut register);
    assert_eq!(register.clouds.chain.first_epoch(&id("gcp")), MAX_EPOCHS);

    register.clouds.renew("gcp");
    register.settle(&NAMES);
    assert_seals(&mut register.clouds, "renewed");
}

#[test]
fn rival_certificates_are_noticed_and_a_replacement_ends_them() {
    let mut register = with_a_change();
    let rivals = ["a", "b"].map(|node| epoch(&register.clouds, 1, node));
    PEERS.iter().zip(&rivals).for_each(|(at, opening)| introduce(&mut register.clouds, at, opening));
    assert_eq!(rivals.each_ref().map(|it| state(&register.clouds, "aws").has_rival_of(it)), [false, true]);

    let kept = kept_by_replacement(&[&register.clouds.openings[2..], &rivals].concat());
    assert_eq!((kept.len(), successor_epoch(&register.clouds.chain, &id("gcp"), &kept)), (3, 2));
    register.clouds.openings.extend(rivals.clone());
    assert_replaceable(&mut register);
    assert!(PEERS.iter().all(|at| rivals.iter().all(|it| !state(&register.clouds, at).has_rival_of(it))));
}

#[test]
fn each_cloud_can_learn_every_signer_set_that_a_liar_gave_the_other_and_a_successor_has_its_own_quota() {
    let mut clouds = with_a_change().clouds;
    for (_, state) in clouds.clouds.values_mut() {
        let mut limits = state.limits();
        limits.signer_sets = 2;
        state.set_limits(limits);
    }
    let sets = PEERS.map(|at| [1, 2, 3].map(|serial| signer_set(&clouds, 0, serial, &format!("{at} {serial}"))));
    for (at, sets) in PEERS.iter().zip(&sets) {
        assert_eq!(sets.each_ref().map(|set| show_set(&mut clouds, at, "gcp", set)), [true, true, false]);
    }

    assert!(sets[1][..2].iter().all(|set| show_set(&mut clouds, "aws", "azure", set)));
    assert!(sets[0][..2].iter().all(|set| show_set(&mut clouds, "azure", "aws", set)));
    assert!(!show_set(&mut clouds, "aws", "azure", &sets[1][2]));

    clouds.signer_sets.extend(sets.iter().flat_map(|sets| sets[..2].to_vec()));
    clouds.replace("gcp");
    let of_successor = signer_set(&clouds, 1, 1, "successor");
    assert!(show_set(&mut clouds, "aws", "gcp", &of_successor));
}

#[test]
fn a_replacement_keeps_every_epoch_and_as_many_signer_sets_as_a_correct_cloud_can_have() {
    let clouds = Clouds::default();
    let (first, unsigned) = (epoch(&clouds, 0, "a"), signer_set(&clouds, 0, 1, "a"));
    let sets = ["a", "b"].map(key).into_iter().flat_map(|node| {
        let keys = vec![(unsigned.keys[0].0.clone(), node.public())];
        (1..=MAX_SIGNER_SETS).map(move |serial| SignerSet::unsigned(id("gcp"), 0, serial, keys.clone()).into())
    });
    let later = Vec::from_iter((1..MAX_EPOCHS).map(|number| Opening { number, ..first.clone() }));
    let accepted = Vec::from_iter([first].into_iter().chain(sets).chain(later.clone()));

    let kept = kept_by_replacement(&accepted);
    assert_eq!(kept, [&accepted[..=MAX_SIGNER_SETS as usize], &later].concat());
}

#[test]
fn a_liars_vote_for_a_content_that_it_withholds_does_not_hold_up_its_replacement() {
    let mut clouds = Clouds::default();
    clouds.submit("aws", "shop", "order", "A").unwrap();
    clouds.exchange(&PEERS);
    let chunk = extended(&clouds, "gcp", [invented_vote(tag(&clouds, "shop", "order"))]);
    clouds.ingest("aws", chunk);

    let (cloud, state) = &clouds.clouds["aws"];
    assert_eq!(state.lacks_bodies_of(&cloud.records).unwrap(), []);
}

#[test]
fn a_missing_body_holds_up_a_replacement_only_if_a_quorum_voted_for_it() {
    let mut clouds = Clouds::default();
    let lacking = |clouds: &Clouds| state(clouds, "aws").lacks_bodies_of(&clouds.clouds["aws"].0.records).unwrap();
    clouds.submit("azure", "shop", "order", "A").unwrap();
    clouds.exchange(&["azure", "gcp"]);

    // aws may never admit a body with one vote, for example after its tenant's key was removed.
    for (voter, expected) in [("azure", vec![]), ("gcp", vec![id("azure"), id("gcp")])] {
        let without_body = extended(&clouds, voter, []);
        clouds.ingest("aws", without_body);
        assert_eq!(lacking(&clouds), expected);
    }
}

#[test]
fn a_key_that_is_no_curve_point_leaves_the_trust_bundle_readable() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    let saved = certificate(&clouds, "aws", "shop", "before").unwrap();

    let keys = vec![("gcp-1".parse().unwrap(), codec::decode(&codec::encode(&Hash([0; 32]))).unwrap())];
    let set = SignerSet::unsigned(id("gcp"), 0, 1, keys).signed_by(&clouds.fed, &clouds.roots[&id("gcp")]);
    assert!(show_set(&mut clouds, "aws", "gcp", &set));

    // `tercetd` reads the accepted keys before a replacement.
    let aws = state(&clouds, "aws");
    serde_json::from_value::<Vec<Opening>>(json!(aws.accepted_keys())).unwrap();
    let served = serde_json::from_value(json!(TrustBundle::new(clouds.genesis.clone(), aws.trusted_keys())));
    Certificate::verify(&saved, &served.unwrap()).unwrap();
}

#[test]
fn a_cloud_fills_only_its_own_share_of_a_trust_bundle_and_its_successor_gets_a_new_one() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    let saved = certificate(&clouds, "aws", "shop", "before").unwrap();

    let mut trust = clouds.trust();
    trust.merge((0..1025).map(|at| epoch(&clouds, 0, &format!("epoch {at}"))));
    clouds.signer_sets.extend(Vec::from_iter((0..2001).map(|at| signer_set(&clouds, 0, 1, &format!("set {at}")))));
    trust.merge(clouds.trust().openings);
    assert_eq!(trust.openings.len(), 2 + 1024 / 3 + 2000);
    Certificate::verify(&saved, &trust).unwrap();

    // The update keeps 2,001 sets, and the successor adds as many.
    clouds.replace("gcp");
    trust.merge(clouds.trust().openings);
    trust.merge((0..2001).map(|at| signer_set(&clouds, 1, 1, &format!("set {at}")).into()));
    assert_eq!(trust.openings.len(), 4 + 1 + 2001 + 2000);
    Certificate::verify(&saved, &trust).unwrap();
}
