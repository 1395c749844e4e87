//! An honest successor: what it votes on, and what every cloud knows afterwards.

use super::*;
use tercet_core::mirrors::MAX_CHUNK_LEAVES;

/// The heads that the first leaves of a successor name.
fn named(clouds: &Clouds, label: &str) -> Vec<Predecessor> {
    let head = |leaf| if let Leaf::Open(open) = leaf { open.predecessor } else { None };
    leaves(clouds, label).into_iter().filter_map(head).collect()
}

#[track_caller]
fn assert_stored_everywhere(clouds: &Clouds, heads: &[Predecessor]) {
    for label in NAMES {
        let (cloud, state) = &clouds.clouds[label];
        assert!(heads.iter().all(|head| state.retired_chunk(&cloud.records, head, 0).unwrap().is_some()), "{label}");
    }
}

#[test]
fn a_successor_abstains_on_the_tags_of_both_branches_and_votes_on_all_others() {
    let mut clouds = forked();
    replace(&mut clouds, "gcp");
    for event in ["before", "left", "right", "both"] {
        assert!(!has_voted(&clouds, "gcp", "shop", event), "{event}");
    }
    for event in ["with-aws", "with-azure"] {
        let payload = if event == "with-aws" { "A" } else { "B" };
        let refused = clouds.decide("gcp", event, payload, Verdict::RejectOperator);
        assert!(matches!(refused, Err(Rejection::AlreadyVoted(_))), "{event}: {refused:?}");
    }
    clouds.decide("gcp", "undecided", "B", Verdict::Confirm).unwrap();
    assert!(has_voted(&clouds, "gcp", "shop", "meanwhile") && has_voted(&clouds, "gcp", "bank", "undecided"));
}

#[test]
fn every_cloud_stores_both_branches_and_has_the_same_levels_marks_and_certificates() {
    let mut clouds = forked();
    let heads = PEERS.map(|peer| state(&clouds, peer).head(&id("gcp")).unwrap());
    let [shorter, longer] = heads.map(|head| Predecessor { epoch: head.epoch, size: head.size, root: head.root });
    replace(&mut clouds, "gcp");
    let named = named(&clouds, "gcp");
    assert!(named == [shorter, longer] || named == [longer, shorter], "{named:?}");
    assert_stored_everywhere(&clouds, &named);
    assert_levels(&clouds);
    for (tenant, event, level) in EVENTS {
        let expected = Some(if level == "SEALED" { Level::Sealed } else { Level::Final });
        assert_eq!(NAMES.map(|label| certified(&clouds, label, tenant, event)), [expected; 3], "{event}");
    }
}

#[test]
fn the_conviction_ends_with_the_successors_first_leaves_and_the_evidence_stays() {
    let mut clouds = forked();
    clouds.replace("gcp");
    clouds.send("aws", "gcp");
    clouds.exchange(&["aws", "gcp"]);
    assert!(!state(&clouds, "gcp").may_vote(), "azure has not closed the old log");
    open_unheard(&mut clouds);
    assert_eq!(convicted(&clouds), [true, true, false]);
    assert_eq!(clouds.send_log(&id("gcp"), "gcp", "aws"), Some(ChunkOutcome::WrongEpoch), "aws lacks a branch");
    assert_eq!((convicted(&clouds), clouds.lacking_heads("aws").len()), ([true, true, false], 1));
    assert_seals(&mut clouds, "after");
    let trust = clouds.trust();
    for label in NAMES {
        let evidence = state(&clouds, label).evidence(&clouds.clouds[label].0.records).unwrap();
        assert!(!evidence.is_empty(), "{label}");
        for evidence in evidence {
            assert_eq!(evidence.verify(&trust.genesis, &trust.openings), Ok(()));
            assert!(evidence.is_against_predecessor(&trust.genesis, &trust.openings));
        }
    }
}

#[test]
fn a_fork_that_nobody_had_noticed_is_found_by_the_replacement() {
    let mut clouds = Clouds::default();
    clouds.twin("gcp");
    for (gcp, peer, payload) in [("gcp", "aws", "A"), ("gcp-twin", "azure", "B")] {
        clouds.submit(gcp, "shop", "both", payload).unwrap();
        clouds.exchange(&[gcp, peer]);
    }
    replace(&mut clouds, "gcp");
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "both")), ["FINAL REVIEW CONFLICT dissent"; 3]);
    assert_seals(&mut clouds, "after");
}

#[test]
fn branches_of_several_chunks_are_stored_whole() {
    let mut clouds = Clouds::default();
    for (peer, byte) in [("aws", 1), ("azure", 2)] {
        let tag = |n: u16| Tag([[byte; 30].as_slice(), &n.to_be_bytes()].concat().try_into().unwrap());
        let votes = Vec::from_iter((0..MAX_CHUNK_LEAVES as u16 + 9).map(|n| invented_vote(tag(n))));
        for (from, to) in [(0, 100), (101, votes.len())] {
            let mut chunk = extended(&clouds, "gcp", votes[..to].iter().cloned());
            (chunk.first_index, chunk.leaves) = (from as u64, chunk.leaves.split_off(from));
            assert_eq!(clouds.ingest(peer, chunk), Some(ChunkOutcome::Extended { size: to as u64 + 1 }));
        }
    }
    replace(&mut clouds, "gcp");
    assert_eq!(named(&clouds, "gcp").len(), 2);
    assert_stored_everywhere(&clouds, &named(&clouds, "gcp"));
}

#[test]
fn a_peer_that_is_renewed_afterwards_gets_both_branches() {
    for peer in PEERS {
        let mut clouds = forked();
        replace(&mut clouds, "gcp");
        clouds.renew(peer);
        clouds.exchange(&NAMES);
        assert_stored_everywhere(&clouds, &named(&clouds, "gcp"));
        assert_levels(&clouds);
        assert_seals(&mut clouds, "after");
    }
}

#[test]
fn all_three_clouds_are_replaced_in_turn() {
    let (mut clouds, mut issued) = (forked(), Vec::new());
    for label in ["gcp", "aws", "azure"] {
        replace(&mut clouds, label);
        assert_levels(&clouds);
        assert_seals(&mut clouds, label);
        issued.extend(EVENTS.iter().filter_map(|(tenant, event, _)| certificate(&clouds, label, tenant, event)));
    }
    assert_eq!(issued.len(), 3 * EVENTS.len());
    assert!(issued.iter().all(|bytes| Certificate::verify(bytes, &clouds.trust()).is_ok()));
    for event in NAMES {
        assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", event)), ["SEALED"; 3], "{event}");
    }
}

#[test]
fn a_successor_that_forks_is_replaced_like_its_predecessor() {
    let mut clouds = forked();
    replace(&mut clouds, "gcp");
    clouds.twin("gcp");
    for (gcp, peer, payload) in [("gcp", "aws", "A"), ("gcp-twin", "azure", "B")] {
        clouds.submit(gcp, "shop", "again", payload).unwrap();
        clouds.exchange(&[gcp, peer]);
    }
    clouds.exchange(&PEERS);
    assert_eq!(convicted(&clouds), [true, true, false]);
    replace(&mut clouds, "gcp");
    assert_eq!(named(&clouds, "gcp").len(), 4);
    clouds.renew("aws");
    clouds.exchange(&NAMES);
    assert_stored_everywhere(&clouds, &named(&clouds, "gcp"));
    assert_levels(&clouds);
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "again")), ["FINAL REVIEW CONFLICT dissent"; 3]);
    assert!(["left", "right", "meanwhile", "again"].iter().all(|event| !has_voted(&clouds, "gcp", "shop", event)));
    assert_seals(&mut clouds, "after");
}

#[test]
fn two_clouds_are_replaced_at_once() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    clouds.replace("gcp");
    replace(&mut clouds, "aws");
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "before")), ["SEALED"; 3]);
    assert_seals(&mut clouds, "after");
}

#[test]
fn a_cloud_that_was_renewed_and_had_new_keys_is_replaced() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "first");
    clouds.renew("gcp");
    clouds.exchange(&NAMES);
    clouds.rekey("gcp", true).unwrap();
    PEERS.iter().for_each(|peer| clouds.learn_signers(peer));
    assert_seals(&mut clouds, "second");
    clouds.replace("gcp");
    clouds.learn_signers("gcp");
    clouds.exchange(&NAMES);
    assert_seals(&mut clouds, "third");
    assert_eq!(named(&clouds, "gcp").len(), 2, "one head of each epoch");
    for event in ["first", "second"] {
        assert!(!has_voted(&clouds, "gcp", "shop", event), "{event}");
        assert_eq!(certified(&clouds, "gcp", "shop", event), Some(Level::Sealed), "{event}");
    }
}

#[test]
fn nobody_waits_for_a_body_that_only_the_predecessor_voted_for_and_a_retry_still_confirms_it() {
    let mut clouds = Clouds::default();
    clouds.exchange(&NAMES);
    clouds.submit("gcp", "shop", "lost", "A").unwrap();
    let without_body = extended(&clouds, "gcp", []);
    clouds.ingest("aws", without_body);
    assert_eq!(state(&clouds, "aws").missing_bodies(9), [tag(&clouds, "shop", "lost")]);

    replace(&mut clouds, "gcp");
    assert_eq!(NAMES.map(|label| state(&clouds, label).missing_bodies(9).len()), [0; 3]);
    clouds.submit("gcp", "shop", "lost", "A").unwrap();
    clouds.exchange(&NAMES);
    assert!(!has_voted(&clouds, "gcp", "shop", "lost"));
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "lost")), ["SEALED"; 3]);
}

#[test]
fn nobody_waits_for_a_body_that_only_the_predecessor_announced_and_those_of_others_still_arrive() {
    let mut clouds = Clouds::default();
    clouds.exchange(&NAMES);
    for (at, event) in [("gcp", "lost"), ("azure", "kept")] {
        clouds.submit(at, "bank", event, "A").unwrap();
        let without_body = extended(&clouds, at, []);
        clouds.ingest("aws", without_body);
    }
    assert_eq!(state(&clouds, "aws").missing_bodies(9).len(), 2);

    clouds.replace("gcp");
    clouds.exchange(&NAMES);
    assert_eq!(NAMES.map(|label| state(&clouds, label).missing_bodies(9).len()), [0; 3]);
    assert_eq!(NAMES.map(|label| level(&clouds, label, "bank", "kept")), ["PENDING"; 3]);
}

/// aws and gcp vote for one content of an event, and azure for another. Only azure has audited gcp's vote.
fn contested() -> Clouds {
    let mut clouds = Clouds::default();
    clouds.exchange(&NAMES);
    for (label, payload) in [("aws", "A"), ("azure", "B"), ("gcp", "A")] {
        clouds.submit(label, "shop", "contested", payload).unwrap();
    }
    clouds.exchange(&PEERS);
    clouds.exchange(&["gcp", "azure"]);
    clouds
}

#[test]
fn an_event_is_quarantined_if_its_quorum_lacks_an_audit_of_the_predecessor() {
    let mut clouds = contested();
    let levels = |clouds: &Clouds| NAMES.map(|label| level(clouds, label, "shop", "contested"));
    replace(&mut clouds, "gcp");
    assert_eq!(levels(&clouds), ["QUARANTINED"; 3]);
    for label in NAMES {
        clouds.renew(label);
        clouds.exchange(&NAMES);
        assert_eq!(levels(&clouds), ["QUARANTINED"; 3], "after renewing {label}");
    }
}

#[test]
fn an_event_is_not_quarantined_while_an_audit_of_the_predecessor_may_still_arrive() {
    let mut clouds = contested();
    clouds.send("gcp", "aws");
    clouds.replace("gcp");
    open_unheard(&mut clouds);
    clouds.send_log(&id("gcp"), "gcp", "azure");
    assert!(!state(&clouds, "azure").awaits_successor(&id("gcp")));
    assert_eq!(level(&clouds, "azure", "shop", "contested"), "PENDING");
    clouds.exchange(&NAMES);
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "contested")), ["SEALED dissent"; 3]);
}

#[test]
fn a_successor_does_not_wait_for_a_body_that_only_its_predecessor_held() {
    for (rules, missing) in [(10, 1), (11, 0), (register::RULES, 0)] {
        let mut clouds = Clouds::under_rules(rules);
        clouds.exchange(&NAMES);
        clouds.submit("gcp", "bank", "lost", "A").unwrap();
        clouds.decide("gcp", "lost", "A", Verdict::Confirm).unwrap();
        let without_body = extended(&clouds, "gcp", []);
        clouds.ingest("aws", without_body);
        clouds.replace("gcp");
        clouds.exchange(&NAMES);
        assert_eq!(state(&clouds, "gcp").missing_bodies(9).len(), missing, "rules {rules}");
    }
}

#[test]
fn an_event_that_awaits_confirmation_outlives_the_replacement_of_every_cloud_in_turn() {
    // The log of an earlier release can hold a recovery from before the successor adopted its peers' rules.
    for first_rules in [register::RULES, 2] {
        let mut clouds = Clouds::under_rules(first_rules);
        let learn = |clouds: &mut Clouds, label: &str| {
            clouds.must(label, Command::Register(register::Command::Learn { rules: register::RULES }));
        };
        NAMES.iter().for_each(|label| learn(&mut clouds, label));
        for event in ["unvoted", "voted"] {
            clouds.submit("gcp", "bank", event, "A").unwrap();
        }
        clouds.decide("gcp", "voted", "A", Verdict::Confirm).unwrap();
        clouds.exchange(&NAMES);

        for label in ["azure", "aws", "gcp"] {
            clouds.replace(label);
            clouds.exchange(&NAMES);
            learn(&mut clouds, label);
            let levels = ["unvoted", "voted"].map(|event| level(&clouds, label, "bank", event));
            assert_eq!(levels, ["PENDING"; 2], "{label}");
        }
        assert_healthy(&clouds);
    }
}
