//! The search finds what is known to break rules 11, and none of it breaks the newest rules.

use clap::Parser as _;
use jepsen_search::{Args, EXCEPTIONS, Invariant, Report, steps};

fn report(line: &str) -> Report {
    Args::parse_from(["search", "--seconds", "3600"].into_iter().chain(line.split(' '))).report()
}

fn broken(line: &str) -> Option<Invariant> {
    report(line).findings.first().map(|finding| finding.invariant)
}

#[test]
fn what_breaks_rules_11_does_not_break_the_newest_rules() {
    let traces = [
        (Invariant::Certificates, "event-b-contested,serve-b,audit-huge-both-b"),
        (Invariant::Quarantine, "event-b-contested,burst-twins-both"),
    ];
    for (invariant, steps) in traces {
        assert_eq!(broken(&format!("--liar gcp --replay {steps} --rules 11")), Some(invariant), "{steps}");
        assert_eq!(broken(&format!("--liar gcp --replay {steps}")), None, "{steps}");
    }
}

#[test]
fn the_switch_ends_the_stops_that_are_known_from_rules_11() {
    let traces = [
        "propose-a-peer,audit-true-both-a,audit-huge-both-both,echo-all-both-both",
        "signers-all-both-forked,block-next-head-plain-both",
    ];
    for steps in traces {
        assert_eq!(
            broken(&format!("--liar gcp --rules 11-13 --strict --replay {steps},change-a-alone,wait-long")),
            None,
            "{steps}"
        );
    }
}

#[test]
fn a_first_lock_that_only_one_cloud_can_verify_stops_changes_until_the_replacement() {
    let line = "--rules 11-13 --liar gcp --replay renew-approved-b,block-next-head-plain-both";

    let report = report(line);
    assert_eq!((report.after_replacement, report.findings.len()), (1, 0));
    assert_eq!(broken(&format!("{line} --strict")), Some(Invariant::Progress));
}

#[test]
fn a_block_that_one_cloud_was_misled_into_sealing_is_excused_only_before_the_switch() {
    let steps = "change-b-contested,renew-next-a,block-next-head-plain-a,bridge-b";
    let line = |first: &str| format!("--rules 10-13 --liar gcp --replay {first}{steps}");

    assert_eq!(broken(&format!("{} --strict", line(""))), Some(Invariant::Progress));
    let excused = report(&line(""));
    assert_eq!((excused.after_replacement, excused.findings.len()), (1, 0));

    let switched = report(&line("switch-a,switch-b,"));
    assert_eq!((switched.unchecked, switched.after_replacement, switched.findings.len()), (0, 0, 0));
}

#[test]
fn a_misled_cloud_that_refuses_every_block_goes_on_after_the_replacement_and_its_own_renewal() {
    let steps = "block-range-head-plain-b,block-range-head-plain-a,change-a-alone,renew-next-adopting-a,bridge-b";
    for rules in ["10-13", "11-13"] {
        let line = format!("--rules {rules} --liar azure --weights 2/1/1 --replay {steps}");

        let report = report(&line);
        assert_eq!((report.after_replacement, report.findings.len()), (1, 0), "{rules}");
        assert_eq!(broken(&format!("{line} --strict")), Some(Invariant::Progress), "{rules}");
    }
}

#[test]
fn an_old_proposal_is_executed_only_if_a_correct_cloud_voted_for_its_block_before_the_switch() {
    let steps = "cut,propose-b-peer,serve-b,wait-second,stop-a,echo-blocks-both-both";
    let line = |first: &str| format!("--rules 11-13 --liar azure --replay {first}{steps}");

    assert_eq!(broken(&format!("{} --strict", line(""))), Some(Invariant::Proposals));
    assert_eq!(broken(&line("")), None);
    assert_eq!(broken(&format!("{} --strict", line("switch-a,switch-b,"))), None);
}

#[test]
fn a_quarantine_ends_only_after_a_lie_under_rules_11() {
    let steps = "event-a-contested,renew-approved-adopting-a,signers-all-both,change-b-alone,bridge-a,dissent-twice-a";
    let line = |rules: &str| format!("--rules {rules} --liar azure --replay {steps}");

    assert_eq!(broken(&line("11-13 --strict")), Some(Invariant::Quarantine));
    assert_eq!(["11-13", "12-13 --strict", "13"].map(|rules| broken(&line(rules))), [None; 3]);
}

#[test]
fn a_signer_set_that_one_cloud_took_during_the_replacement_needs_an_earlier_bundle() {
    let steps = "event-a-contested,replace-a-starts,signers-next-b,serve-both";
    assert_eq!(broken(&format!("--rules 13 --liar azure --replay {steps}")), None);
}

#[test]
fn a_tenant_that_both_sides_of_a_fork_create_has_one_secret() {
    let steps = "cut,complain-both,change-a-alone,serve-a,accept-both-b,wait-moment,offer-head-plain-both,\
                 offer-head-plain-b,change-b-contested,serve-a";
    assert_eq!(broken(&format!("--rules 13 --liar azure --replay {steps}")), None);
}

#[test]
fn a_walk_finds_a_fault_of_rules_11_and_needs_every_step_of_its_trace() {
    let found = report("--rules 11 --liar gcp --only quarantine --walks 2000").findings.remove(0);
    let replay = |steps: &[steps::Step]| {
        let codes = String::from_iter(steps.iter().map(|step| format!("{},", step.code())));
        broken(&format!("--rules 11 --liar gcp --only quarantine --replay {codes}heal"))
    };

    assert_eq!(replay(&found.steps), Some(Invariant::Quarantine));
    for at in 0..found.steps.len() {
        assert_eq!(replay(&[&found.steps[..at], &found.steps[at + 1..]].concat()), None, "{:?}", found.steps);
    }
}

#[test]
fn what_breaks_rules_12_does_not_break_the_newest_rules() {
    let decoy = "event-a-contested,serve-both-cut,dissent-invented-both-cut,renew-approved-contradicting-both";
    let traces = [
        (Invariant::Conviction, decoy.to_owned()),
        (Invariant::Audits, format!("{decoy},recall-oldest-both")),
        (Invariant::Certificates, "event-a-contested,bridge-both,dissent-invented-both-forked".to_owned()),
        (Invariant::Quarantine, "event-a-contested,serve-both-cut,replace-a-lies,serve-both".to_owned()),
        (
            Invariant::Levels,
            "event-a-contested,serve-both-forked,renew-approved-both,send-a,send-b,dissent-testimony-both-forked"
                .to_owned(),
        ),
    ];
    for (invariant, steps) in traces {
        assert_eq!(broken(&format!("--liar gcp --replay {steps} --rules 12")), Some(invariant), "{steps}");
        assert_eq!(broken(&format!("--liar gcp --replay {steps}")), None, "{steps}");
    }
}

#[test]
fn a_successor_that_repeats_its_predecessors_vote_is_still_convicted_of_a_double_vote() {
    assert_eq!(broken("--liar gcp --replay event-a-contested,replace-a-lies,bridge-both,dissent-twice-both"), None);
    assert_eq!(broken("--liar gcp --weights 2/1/1 --replay replace-b-lies,serve-a,burst-twins-a,serve-b"), None);
}

#[test]
fn a_leader_gets_no_old_proposal_executed_after_a_stop() {
    let steps = "propose-a-peer,stop-a,echo-proposals-both-both,offer-head-old-both,serve-both";
    assert_eq!(broken(&format!("--liar aws --strict --replay {steps}")), None);
}

#[test]
fn the_guarantees_have_every_sentence_by_which_the_judge_excuses_a_violation() {
    let page = include_str!("../../../docs/reference/guarantees.md");
    let page = Vec::from_iter(page.split_whitespace()).join(" ");
    for exception in EXCEPTIONS {
        assert!(page.contains(exception.sentence), "guarantees.md does not say: {}", exception.sentence);
    }
}

#[test]
fn a_hundred_walks_break_nothing_under_the_newest_rules() {
    assert_eq!(broken("--walks 100"), None);
}

#[test]
fn no_two_steps_have_the_same_code() {
    let codes = std::collections::BTreeSet::from_iter(steps::ALL.iter().map(|(step, ..)| step.code()));
    assert_eq!(codes.len(), steps::ALL.len());
}
