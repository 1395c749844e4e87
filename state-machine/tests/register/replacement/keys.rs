//! What a cloud accepts of an old root key once it has committed a root update.

use super::*;
use std::time::Duration;
use tercet_core::epochs::{self, Opening, SignerSet};
use tercet_core::mirrors;

/// An epoch certificate of gcp that the fixture does not know, and that no update therefore keeps.
fn rogue_epoch(clouds: &Clouds, root: &SigningKey) -> Opening {
    crate::clouds::opening(&clouds.fed, root, &id("gcp"), 1, &key("thief"))
}

fn rogue_set(clouds: &Clouds, root: &SigningKey) -> SignerSet {
    let keys = vec![("gcp-1".parse().unwrap(), key("thief").public())];
    SignerSet::unsigned(id("gcp"), 0, 1, keys).signed_by(&clouds.fed, root)
}

fn introduce(clouds: &mut Clouds, label: &str, opening: &Opening) -> bool {
    clouds.apply(label, Command::Mirrors(mirrors::Command::Introduce(opening.clone()))).0.is_ok()
}

fn learn(clouds: &mut Clouds, label: &str, set: &SignerSet) -> bool {
    clouds.apply(label, Command::Epochs(epochs::Command::LearnSigners(set.clone()))).0.is_ok()
}

#[test]
fn a_cloud_goes_on_in_its_epoch_under_a_new_root_key_and_the_old_key_certifies_nothing_more() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    let old = clouds.roots[&id("gcp")].clone();
    let (epoch, set) = (rogue_epoch(&clouds, &old), rogue_set(&clouds, &old));
    clouds.replace_root_key("gcp");
    assert!(!introduce(&mut clouds, "aws", &epoch) && !learn(&mut clouds, "aws", &set));
    assert!(clouds.apply("gcp", Command::Epochs(epochs::Command::CommitSigners(set))).0.is_err());
    assert!(clouds.apply("gcp", Command::Epochs(epochs::Command::Open(epoch))).0.is_err());
    assert_seals(&mut clouds, "same-epoch");
    clouds.rekey("gcp", true).unwrap();
    PEERS.iter().for_each(|peer| clouds.learn_signers(peer));
    clouds.renew("gcp");
    clouds.learn_signers("gcp");
    clouds.exchange(&NAMES);
    assert_seals(&mut clouds, "renewed");
    assert_eq!(certified(&clouds, "gcp", "shop", "before"), Some(Level::Sealed));
}

#[test]
fn neither_root_key_adds_keys_to_a_replaced_cloud() {
    let mut clouds = Clouds::default();
    let old = clouds.roots[&id("gcp")].clone();
    clouds.sign_update("gcp", Some(1));
    clouds.commit_updates("aws");
    let epoch = rogue_epoch(&clouds, &old);
    assert!(!introduce(&mut clouds, "aws", &epoch));
    for set in [&old, &clouds.roots[&id("gcp")]].map(|root| rogue_set(&clouds, root)) {
        assert!(!learn(&mut clouds, "aws", &set));
    }
}

#[test]
fn a_cloud_commits_updates_only_in_order_and_with_a_quorum_and_each_once() {
    let mut clouds = Clouds::default();
    let [first, second] = ["aws", "gcp"].map(|label| clouds.sign_update(label, None));
    let (mut alone, mut rival) = (first.clone(), second.clone());
    alone.signatures.truncate(1);
    assert!(clouds.commit_update("aws", &alone).is_err() && clouds.commit_update("aws", &second).is_err());
    for _ in 0..2 {
        clouds.commit_update("aws", &first).unwrap();
    }
    rival.previous = Hash([1; 32]);
    PEERS.map(id).iter().for_each(|by| rival.sign(&clouds.fed, by, &clouds.roots[by]));
    assert!(clouds.commit_update("aws", &rival).is_err(), "it belongs to another chain");
    clouds.commit_update("aws", &second).unwrap();
    assert_eq!(state(&clouds, "aws").roots(), &clouds.chain);
}

#[test]
fn a_signer_set_that_the_update_does_not_keep_is_dropped_until_another_update_keeps_it() {
    let mut clouds = Clouds::default();
    clouds.restarts = true;
    let set = rogue_set(&clouds, &clouds.roots[&id("gcp")]);
    assert!(learn(&mut clouds, "aws", &set));
    clouds.replace_root_key("gcp");
    let (aws, keys) = (state(&clouds, "aws"), Opening::from(set.clone()));
    assert!(!aws.trusted_keys().contains(&keys) && aws.accepted_keys().contains(&keys));
    clouds.rekey("azure", true).unwrap();
    clouds.learn_signers("aws");
    clouds.signer_sets.push(set);
    clouds.replace_root_key("gcp");
    assert_eq!(state(&clouds, "aws").signer_sets().len(), 2);
}

#[test]
fn an_epoch_that_the_update_does_not_keep_stops_the_successor_until_a_second_replacement_keeps_it() {
    for successor in [1, 2] {
        let mut clouds = forked();
        let unkept = rogue_epoch(&clouds, &clouds.roots[&id("gcp")]);
        assert!(introduce(&mut clouds, "aws", &unkept));
        let head = state(&clouds, "gcp").head(&id("gcp")).unwrap();
        let (opening, config_hash) = (sha256(&unkept.bytes(&clouds.fed)), Hash(clouds.fed.0));
        let predecessor = Some(Predecessor { epoch: head.epoch, size: head.size, root: head.root });
        let open = Leaf::Open(Open { opening, config: 0, config_hash, predecessor });
        let leaves = vec![open, invented_vote(tag(&clouds, "shop", "unkept"))];
        let chunk = forge(&clouds, "gcp", leaves, |body| body.origin.epoch = unkept.id(&clouds.fed));
        assert_eq!(clouds.ingest("aws", chunk), Some(ChunkOutcome::Extended { size: 2 }));

        clouds.sign_update("gcp", Some(successor));
        PEERS.iter().for_each(|peer| clouds.commit_updates(peer));
        clouds.renew("gcp");
        clouds.exchange(&NAMES);
        assert!(!state(&clouds, "gcp").may_vote());
        let aws = state(&clouds, "aws");
        assert!(!aws.trusted_keys().contains(&unkept) && aws.accepted_keys().contains(&unkept));

        clouds.openings.push(unkept);
        replace(&mut clouds, "gcp");
        assert_levels(&clouds);
        assert_seals(&mut clouds, "unkept");
        assert!(!has_voted(&clouds, "gcp", "shop", "unkept"));
    }
}

#[test]
fn a_candidate_does_not_count_the_predecessors_vote() {
    let mut clouds = Clouds::default();
    clouds.twin("gcp");
    replace(&mut clouds, "gcp");
    let (trust, scope) = (clouds.trust(), Scope::Global);
    let (tenant, lease) = ("shop".parse().unwrap(), "primary".parse().unwrap());
    let spec = leases::Spec { tenant, lease, scope: scope.clone(), duration_ms: 3_000, preferred: None, frozen: false };
    let mut campaign = leases::Campaign::new(trust.genesis, trust.openings, spec, "web".parse().unwrap(), key("web"));
    let claim = campaign.ask(Duration::ZERO).claim;
    for (label, counts, holds) in [("aws", true, false), ("gcp-twin", false, false), ("gcp", true, true)] {
        let (cloud, state) = &clouds.clouds[label];
        let (opening, voted_at) = (state.opening(&cloud.id).unwrap(), WallMillis(7));
        let (epoch, claim, scope) = (opening.id(&clouds.fed), claim.clone(), scope.clone());
        let vote = Vote { cloud: cloud.id.clone(), epoch, claim, scope, voted_at };
        let signatures = vec![(opening.keys[0].0.clone(), vote.sign(&clouds.fed, &cloud.key))];
        let is_heard = campaign.hear(SignedVote { vote, signatures }).is_ok();
        assert_eq!((is_heard, campaign.holds(Duration::ZERO).is_some()), (counts, holds), "{label}");
    }
}
