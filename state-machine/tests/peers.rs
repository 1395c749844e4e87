//! What a cloud keeps of another cloud's log when that cloud stops in mid-stream, or votes on events that it never sends.

use crate::clouds::{Clouds, NAMES, id};
use tercet_core::audit::{self, Cut};
use tercet_core::command::Command;
use tercet_core::mirrors::{Checked, ChunkOutcome, LogChunk, PeerLimits};
use tercet_core::register;
use tercet_core::rules::{PEERS_SINCE, RULES};
use tercet_core::state::State;
use tercet_core::transparency::{leaf_hash, root_from_inclusion, verify_consistency};

const PAIR: [&str; 2] = ["aws", "azure"];

fn under_rules(rules: u32) -> Clouds {
    let mut clouds = Clouds::under_rules(rules);
    clouds.exchange(&NAMES);
    clouds
}

fn learn(clouds: &mut Clouds, at: &str, rules: u32) {
    clouds.must(at, Command::Register(register::Command::Learn { rules }));
}

fn state<'a>(clouds: &'a Clouds, at: &str) -> &'a State {
    &clouds.clouds[at].1
}

fn limit(clouds: &mut Clouds, at: &str, change: impl FnOnce(&mut PeerLimits)) {
    let mut limits = PeerLimits::default();
    change(&mut limits);
    clouds.clouds.get_mut(at).unwrap().1.set_limits(limits);
}

fn submit(clouds: &mut Clouds, at: &str, name: &str, count: usize) {
    (0..count).for_each(|number| _ = clouds.submit(at, "shop", &format!("{name}-{number}"), "1").unwrap());
}

/// Only this many further leaves of a cloud's log arrive.
fn send_part(clouds: &mut Clouds, from: &str, to: &str, leaves: usize) {
    limit(clouds, from, |limits| limits.chunk_leaves = leaves);
    assert!(matches!(clouds.send_log(&id(from), from, to), Some(ChunkOutcome::Extended { .. })));
}

fn cut_short(rules: u32) -> Clouds {
    let mut clouds = under_rules(rules);
    submit(&mut clouds, "gcp", "order", 9);
    send_part(&mut clouds, "gcp", "aws", 4);
    clouds
}

#[test]
fn every_leaf_and_prefix_of_an_unfinished_chunk_can_be_proven_under_its_checkpoint() {
    let (mut clouds, gcp) = (under_rules(RULES), id("gcp"));
    submit(&mut clouds, "gcp", "order", 36);
    let note = clouds.note("gcp").unwrap();
    let (size, root) = (note.body.size, note.body.root);
    limit(&mut clouds, "aws", |limits| limits.chunk_leaves = 1);
    for held in 2..size {
        send_part(&mut clouds, "gcp", "aws", 1);
        let (aws, state) = &clouds.clouds["aws"];
        for index in 0..held {
            let proof = state.proof(&aws.records, &gcp, index, size).unwrap().unwrap();
            let leaf = leaf_hash(&clouds.leaf("aws", &gcp, index).bytes());
            assert_eq!(root_from_inclusion(leaf, index, size, &proof), Some(root));
            let chunk = state.log_chunk(&aws.records, &gcp, index, &note).unwrap().unwrap();
            let prefix = state.root_at(&aws.records, &gcp, index + 1).unwrap().unwrap();
            assert!(verify_consistency(index + 1, size, &prefix, &root, &chunk.consistency));
        }
        assert_eq!(state.proof(&aws.records, &gcp, held, size).unwrap(), None);
        assert_eq!(state.audited(&gcp, &id("aws")), 1);
    }
}

#[test]
fn an_unfinished_chunk_reaches_the_third_cloud_only_under_the_new_rules() {
    for (rules, size) in [(PEERS_SINCE - 1, 1), (PEERS_SINCE, 5), (RULES, 5)] {
        let mut clouds = cut_short(rules);
        clouds.restarts = true;
        clouds.exchange(&PAIR);
        assert_eq!(state(&clouds, "azure").head(&id("gcp")).unwrap().size, size);
    }
}

#[test]
fn a_cloud_that_lost_its_disks_in_mid_stream_is_renewed_and_all_get_its_old_log() {
    let mut clouds = cut_short(RULES);
    let old = state(&clouds, "gcp").head(&id("gcp")).unwrap().epoch;
    clouds.lose("gcp");
    clouds.reopen("gcp");
    PAIR.iter().for_each(|at| clouds.introduce_all(at));
    clouds.exchange(&NAMES);
    assert!(state(&clouds, "gcp").may_vote());
    assert_eq!(NAMES.map(|at| state(&clouds, at).log_size(&id("gcp"), &old)), [Some(5); 3]);

    // The kept checkpoint covers void votes, which the renewed cloud may contradict.
    clouds.submit("gcp", "shop", "order-8", "2").unwrap();
    clouds.exchange(&NAMES);
    for event in ["order-3", "order-8"] {
        assert!(NAMES.iter().all(|at| clouds.show(at, "shop", event).starts_with("SEALED\n")), "{event}");
    }
}

#[test]
fn a_fork_between_two_unfinished_chunks_convicts_their_sender() {
    let mut clouds = under_rules(RULES);
    clouds.twin("gcp");
    for (from, to, events) in [("gcp", "aws", 5), ("gcp-twin", "azure", 7)] {
        submit(&mut clouds, from, to, events);
        send_part(&mut clouds, from, to, 2);
    }
    clouds.exchange(&PAIR);
    assert!(PAIR.iter().all(|at| state(&clouds, at).is_flagged(&id("gcp"))));
    let epoch = state(&clouds, "aws").head(&id("gcp")).unwrap().epoch;
    assert_eq!(state(&clouds, "aws").leaf_budget(&id("gcp"), &epoch), 0, "no more than was audited");
}

#[test]
fn a_checkpoint_that_ends_within_an_unfinished_chunk_is_audited() {
    let mut clouds = under_rules(RULES);
    submit(&mut clouds, "gcp", "early", 2);
    let early = clouds.note("gcp").unwrap();
    submit(&mut clouds, "gcp", "late", 5);
    send_part(&mut clouds, "gcp", "aws", 4);
    assert_eq!(clouds.ingest("aws", LogChunk::of_note(early)), Some(ChunkOutcome::Extended { size: 5 }));
    assert_eq!(state(&clouds, "aws").audited(&id("gcp"), &id("aws")), 3);
}

#[test]
fn a_cut_names_no_leaf_that_the_third_cloud_may_never_get() {
    let mut clouds = cut_short(PEERS_SINCE - 1);
    clouds.exchange(&PAIR);
    let ([aws, azure], before) = (PAIR.map(|at| &clouds.clouds[at]), Cut::default());
    let cut = audit::draft(&aws.1, &aws.0.records, &before, 100).unwrap();
    assert_eq!(audit::objection(&azure.1, &azure.0.records, &before, &cut).unwrap(), None);
}

#[test]
fn votes_without_bodies_crowd_out_no_other_clouds_bodies_once_the_rules_allow_it() {
    let mut clouds = under_rules(PEERS_SINCE - 1);
    limit(&mut clouds, "azure", |limits| limits.missing_bodies = 8);
    clouds.submit("gcp", "shop", "first", "1").unwrap();
    submit(&mut clouds, "gcp", "never-sent", 40);
    clouds.withheld = Some(tercet_core::ids::Tag([0; 32]));
    clouds.send_log(&id("gcp"), "gcp", "azure");
    clouds.submit("aws", "shop", "order", "1").unwrap();
    clouds.exchange(&PAIR);
    assert_eq!(clouds.show("azure", "shop", "order"), "unknown");

    learn(&mut clouds, "azure", PEERS_SINCE);
    (0..3).for_each(|_| clouds.exchange(&PAIR));
    assert!(clouds.show("azure", "shop", "order").starts_with("FINAL"));
    assert_eq!(state(&clouds, "azure").missing_bodies(usize::MAX).len(), 16);
    clouds.twin("azure");
    limit(&mut clouds, "azure-twin", |limits| limits.missing_bodies = 8);
    clouds.send_rest("aws", "azure-twin");
    assert_eq!(state(&clouds, "azure-twin").missing_bodies(usize::MAX).len(), 16, "a restart frees no reserve");

    // The cloud was only slow.
    (0..20).for_each(|_| _ = clouds.send_rest("gcp", "azure"));
    assert_eq!((state(&clouds, "azure").counts().events, state(&clouds, "azure").has_backlog()), (42, false));
}

#[test]
fn the_budget_of_leaves_grows_with_events_and_not_with_votes() {
    for (has_bodies, budget) in [(true, 64), (false, 6)] {
        let mut clouds = under_rules(RULES);
        limit(&mut clouds, "aws", |limits| limits.unbacked_leaves = 4);
        submit(&mut clouds, "gcp", "order", 40);
        clouds.withheld = (!has_bodies).then_some(tercet_core::ids::Tag([0; 32]));
        send_part(&mut clouds, "gcp", "aws", 29);
        let epoch = state(&clouds, "aws").head(&id("gcp")).unwrap().epoch;
        assert_eq!(state(&clouds, "aws").leaf_budget(&id("gcp"), &epoch), budget);
    }
}

#[test]
fn two_clouds_do_not_raise_each_others_budget_by_their_audits() {
    let mut clouds = under_rules(RULES);
    PAIR.iter().for_each(|at| limit(&mut clouds, at, |limits| limits.unbacked_leaves = 4));
    clouds.withheld = Some(tercet_core::ids::Tag([0; 32]));

    // Each chunk begins below the other cloud's audit, and ends above it.
    for (round, to) in PAIR.into_iter().cycle().take(10).enumerate() {
        submit(&mut clouds, "gcp", &format!("round-{round}"), 8);
        let (note, (sender, log), (cloud, receiver)) =
            (clouds.note("gcp").unwrap(), &clouds.clouds["gcp"], &clouds.clouds[to]);
        let held = receiver.head(&id("gcp")).unwrap().size;
        let chunk = log.log_chunk(&sender.records, &id("gcp"), held, &note).unwrap().unwrap();
        if let Checked::Good(chunk) = receiver.check_chunk(&cloud.records, &id("gcp"), chunk).unwrap() {
            clouds.ingest(to, *chunk);
        }
        clouds.send_log(&id(to), to, PAIR[1 - round % 2]);
    }

    let held = PAIR.map(|at| state(&clouds, at).head(&id("gcp")).unwrap().size);
    assert_eq!(held, [9, 17], "each takes the one chunk that begins within its own budget");
}
