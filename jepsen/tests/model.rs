//! Tests of the model checker: a small run passes, a run that explores too little is rejected, a violation prints its
//! trace, and the known counterexample ends in a conviction.

use clap::Parser as _;
use jepsen::model::leases::{self, LeaseModel};
use jepsen::model::replacement;
use jepsen::model::{Action, CONFIGS, Config, FinalityModel, Limits, Outcome, Reach, What, explore, run};
use stateright::Model as _;

fn config(name: &str) -> Config {
    CONFIGS.into_iter().find(|config| config.name == name).expect("a configuration of this name")
}

fn limits(depth: usize) -> Limits {
    Limits { threads: 1, depth: Some(depth) }
}

#[test]
fn honest_clouds_keep_every_invariant() {
    let small = Config { reaches: &[Reach::Final], floor: 200, ..config("honest") };
    let outcome = run(small, limits(4), |_| {});
    assert!(outcome.is_green(), "{:?}\n{:?}", outcome.failures, outcome.counterexample);
    assert_eq!(outcome.reached["FINAL"], 3, "submitted, sent there, sent back");
    assert!(outcome.restarts > 0);
}

#[test]
fn a_run_that_did_too_little_is_refused() {
    let outcome = run(Config { floor: 1_000, ..config("honest") }, limits(1), |_| {});
    assert!(outcome.failures.iter().any(|why| why.contains("at least 1000 are needed")), "{:?}", outcome.failures);
    assert!(outcome.failures.iter().any(|why| why.contains("never reached: SEALED")), "{:?}", outcome.failures);
}

#[test]
fn a_broken_invariant_shows_the_shortest_way() {
    // Whoever takes a liar for honest sees at once that it holds two logs.
    let mut gullible = FinalityModel::new(config("one-liar")).expect("the clouds meet");
    gullible.liars.clear();
    let outcome = explore(gullible, limits(4), |_| {});
    assert!(!outcome.is_green());
    let trace = outcome.counterexample.expect("a way to the violation");
    assert!(trace.contains("1. a client submits") && !trace.contains("2. "), "{trace}");
}

/// gcp and its twin confirm A to aws and B to azure, under a partition.
#[test]
fn two_finals_conflict_and_convict_the_liar() {
    let model = FinalityModel::new(config("one-liar")).expect("the clouds meet");
    let (aws, azure, gcp, twin) = (0, 1, 2, 3);
    let log = |from: u8, cloud: u8, to: u8| Action::Deliver { from, to, what: What::Log(cloud) };
    let steps = [
        Action::Submit { at: aws, event: 0, content: 0 },
        log(aws, aws, gcp),
        log(gcp, gcp, aws),
        Action::Submit { at: azure, event: 0, content: 1 },
        log(azure, azure, twin),
        log(twin, gcp, azure),
    ];
    let mut system = model.init_states().remove(0);
    for step in steps {
        assert!(!model.reaches(&system, Reach::Conflict));
        system = model.next_state(&system, step).expect("the step changes something");
    }
    assert!(model.reaches(&system, Reach::Conflict));
    // Judged as it stands and once the honest clouds have told each other everything: among the
    // invariants is that a conflict convicts, with evidence that a stranger can verify.
    assert_eq!(model.judge(&system), None);
    let compare = Action::Deliver { from: azure, to: aws, what: What::Proofs };
    let convicted = model.next_state(&system, compare).expect("they have been told different things");
    assert!(model.reaches(&convicted, Reach::Convicted));
}

/// azure takes back from gcp what aws never heard of. If gcp is lost too, it is void.
#[test]
fn a_cloud_that_takes_back_its_state_shows_nothing_as_final_that_may_yet_be_void() {
    let model = FinalityModel::new(config("lost-states")).expect("the clouds meet");
    let (azure, gcp) = (1, 2);
    let steps = [
        Action::Submit { at: azure, event: 0, content: 0 },
        Action::Deliver { from: azure, to: gcp, what: What::Log(azure) },
        Action::Lose { at: azure },
        Action::Deliver { from: gcp, to: azure, what: What::Log(gcp) },
    ];
    let mut system = model.init_states().remove(0);
    for step in steps {
        system = model.next_state(&system, step).expect("the step changes something");
    }
    assert!(!model.reaches(&system, Reach::Final));
    let lost = model.next_state(&system, Action::Lose { at: gcp }).expect("it loses something");
    assert_eq!(model.judge(&lost), None);
}

fn lease_config(name: &str) -> leases::Config {
    leases::CONFIGS.into_iter().find(|config| config.name == name).expect("a configuration of this name")
}

#[test]
fn a_lease_has_one_holder_in_every_order_of_few_steps() {
    for config in leases::CONFIGS {
        let outcome = leases::run(leases::Config { floor: 100, reaches: &[], ..config }, limits(5), |_| {});
        assert!(outcome.is_green(), "{}: {:?}\n{:?}", config.name, outcome.failures, outcome.counterexample);
        assert!(outcome.restarts > 0);
    }
}

#[test]
fn a_cloud_that_voted_for_who_lost_joins_the_winner() {
    let outcome = leases::run(leases::Config { floor: 100, ..lease_config("lease-release") }, limits(6), |_| {});
    assert!(outcome.is_green(), "{:?}\n{:?}", outcome.failures, outcome.counterexample);
    assert_eq!(outcome.reached["a cloud joins the winner"], 5, "released, told, shown, renewed, voted");
}

#[test]
fn who_promises_one_holder_beside_a_liar_is_shown_two() {
    let mut gullible = LeaseModel::new(lease_config("lease-liar")).expect("the clouds meet");
    gullible.promised = true;
    let outcome = explore(gullible, limits(7), |_| {});
    let trace = outcome.counterexample.expect("a way to two holders");
    assert!(trace.contains("Lie") && (trace.contains("two hold") || trace.contains("was granted after")), "{trace}");
}

fn replacement_config(name: &str) -> replacement::Config {
    replacement::CONFIGS.into_iter().find(|config| config.name == name).expect("a configuration of this name")
}

fn run_replacement(config: replacement::Config) -> Outcome {
    let outcome = replacement::run(config, Limits { threads: 1, depth: None }, |_| {});
    assert!(outcome.is_green(), "{}: {:?}\n{:?}", config.name, outcome.failures, outcome.counterexample);
    outcome
}

/// Asserts that a configuration reaches the violation, by a trace that contains this step.
fn assert_violation(name: &str, violation: &str, step: &str) {
    let trace = &run_replacement(replacement_config(name)).expected[violation];
    assert!(trace.contains(step) && trace.contains(&format!("violation: {violation}")), "{trace}");
}

#[test]
fn a_replaced_cloud_that_goes_on_lying_seals_no_second_content_and_convicts_no_honest_cloud() {
    assert!(run_replacement(replacement_config("replace-event")).complete);
}

#[test]
fn a_successor_that_votes_on_its_predecessors_tags_seals_a_second_content() {
    assert_violation("replace-revote", "two contents SEALED", "the successor votes for");
}

#[test]
fn old_keys_convict_the_successor_if_votes_outside_the_named_heads_count_against_it() {
    assert_violation("replace-forgery", "the successor convicted", "the old keys sign a vote");
}

#[test]
fn the_predecessors_fork_convicts_the_successor_if_evidence_accuses_the_clouds_name() {
    assert_violation("replace-inherit", "the successor convicted", "azure audits a vote of the predecessor");
}

#[test]
fn a_branch_that_only_one_peer_stores_convicts_the_successor_after_two_losses_but_not_after_one() {
    assert_violation("replace-1-branch", "the successor convicted", "the successor loses its state");
    let one_loss = replacement::Config { losses: 1, reaches: &[], ..replacement_config("replace-1-branch") };
    assert!(run_replacement(one_loss).complete);
}

#[test]
fn peers_that_audit_both_branches_seal_two_contents() {
    assert_violation("replace-reaudit", "two contents SEALED", "accepts the successor's first leaf");
}

#[test]
fn a_queue_survives_two_moves_and_a_renewal_and_needs_each_of_its_rules() {
    for config in jepsen::model::queues::CONFIGS {
        let outcome = jepsen::model::queues::run(config, jepsen::model::Limits { threads: 1, depth: None }, |_| {});
        assert!(outcome.is_green() && outcome.complete == config.flaw.is_none(), "{outcome:#?}");
    }
}

#[test]
fn a_replay_says_how_long_progress_took_or_that_it_was_not_checked() {
    let report = |line: &str| jepsen_search::Args::parse_from(line.split(' ')).report();

    let checked = report("search --liar aws --replay complain-both");
    assert!(checked.slowest_ms > 0 && checked.unchecked == 0, "{checked:?}");

    // No quorum remains without a liar of weight 2.
    let unchecked = report("search --liar aws --weights 2/1/1 --replay change-a-alone");
    assert!(unchecked.findings.is_empty() && unchecked.unchecked == 1, "{unchecked:?}");
}
