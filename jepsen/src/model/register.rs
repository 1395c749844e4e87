//! Two fixed runs of the search (`jepsen/search`) as configurations of `jepsen model`.

use super::Outcome;
use clap::Parser as _;
use std::time::Instant;

#[derive(Debug, Clone, Copy)]
pub struct Config {
    pub name: &'static str,
    pub about: &'static str,
    /// The arguments of each run of `jepsen model search`.
    pub lines: &'static [&'static str],
}

pub const CONFIGS: [Config; 2] = [
    Config {
        name: "register",
        about: "random walks of the register with a liar that holds its root key",
        // Each trace fails without one of the fixes. Walks can take many minutes to find that.
        lines: &[
            "--liar gcp --replay change-a-alone,renew-approved-adopting-a,block-next-head-plain-a,bridge-b",
            "--liar gcp --replay renew-approved-b,block-next-head-plain-both",
            "--liar gcp --replay signers-all-both-forked,block-next-head-plain-both",
            "--liar gcp --replay skew-a-ahead,vote-last-both",
            "--liar azure --weights 2/1/1 --replay skew-b-ahead,block-last-head-plain-b",
            "--liar gcp --replay block-next-head-plain-both,burst-proposals-both-forked,block-next-own-plain-both",
            "--liar gcp --replay event-b-contested,serve-b,audit-huge-both-b",
            "--liar gcp --replay propose-a-peer,day,serve-both",
            "--liar gcp --replay motion-peer-ahead-a,propose-a-peer,day,serve-both",
            "--liar gcp --replay cut,change-b-alone,wait-second,serve-b,delegate-b,block-last-below-empty-b,\
             block-last-head-empty-a,audit-true-both-a,relay-all-b,supply-b,block-next-voted-plain-b,audit-true-both-b",
            "--liar aws --replay renew-approved-a,vote-next-b,lose-a-true",
            "--liar aws --replay vote-last-a,block-next-head-plain-both-forked,cut,change-a-alone,wait-long",
            "--liar azure --weights 2/1/1 --replay close-false-both-cut,vote-next-both,vote-last-both,\
             dissent-future-b-forked,change-b-contested,relay-all-both-bare,repeat,dissent-twice-both",
            "--liar azure --replay block-last-head-plain-b-forked,block-next-missing-plain-a,block-next-head-plain-both,\
             renew-approved-adopting-both,block-next-own-plain-both",
            "--liar aws --replay change-a-alone,day,renew-approved-voiding-b,renew-approved-voiding-both,skew-a-ahead",
            "--liar gcp --weights 2/1/1 --replay block-range-head-plain-b-bare,lose-a-stale,day",
            "--liar azure --replay replace-a-lies,lose-b-stale,skew-b-behind,burst-numbers-both",
            "--liar gcp --replay change-b-contested,renew-approved-adopting-a,burst-reports-both-cut",
            "--liar gcp --replay burst-pairs-both,replace-a-lies,cut,change-a-contested,wait-moment,\
             block-same-head-empty-b-forked,serve-a",
            "--liar gcp --replay burst-pairs-both,replace-a-lies,cut,change-a-contested,block-same-head-empty-b-forked,\
             block-same-head-empty-a-forked",
            "--liar azure --weights 2/1/1 --replay burst-pairs-a",
            "--liar gcp --replay change-a-alone,renew-approved-adopting-a,bridge-a,repeat",
            "--liar gcp --replay block-last-head-plain-both-forked",
            "--liar azure --rules 10-13 --weights 2/1/1 --replay block-beyond-head-plain-both,change-a-contested,\
             renew-approved-adopting-both-forked,block-last-head-plain-both",
            "--liar aws --replay serve-both-forked,burst-twins-both-cut,renew-approved-adopting-a",
            "--liar gcp --weights 2/1/1 --replay event-a-alone,audit-true-both-both-forked,serve-both,audit-huge-both-a,\
             audit-absent-both-both,block-last-head-plain-a,audit-stale-both-both-cut,block-next-head-plain-b-cut,send-a,\
             audit-huge-both-b,serve-a,send-b",
            "--liar gcp --replay skew-b-behind,change-a-contested,wait-overdue,audit-huge-both-b,\
             audit-ahead-both-b-forked,vote-next-b,serve-a,lose-a-true",
            "--liar azure --replay renew-approved-adopting-b,burst-blocks-a-cut,renew-approved-adopting-both,change-a-alone",
            "--liar gcp --rules 10-13 --strict --replay change-a-contested,renew-next-adopting-both-forked,lose-b-stale,bridge-a",
            "--liar gcp --depth 4 --walks 0 --seconds 3600",
            "--walks 300 --seconds 3600",
        ],
    },
    Config {
        name: "register-late",
        about: "the same with a late switch from rules 11",
        lines: &["--rules 11-13 --walks 100 --seconds 3600"],
    },
];

pub fn run(Config { name, about, lines }: Config) -> Outcome {
    let begun = Instant::now();
    let mut outcome = Outcome { config: name, about, ..Outcome::default() };
    for line in lines {
        let report = jepsen_search::Args::parse_from([name].into_iter().chain(line.split(' '))).report();
        outcome.states += report.steps as usize;
        outcome.unique += report.traces as usize;
        outcome.failures.extend(report.findings.into_iter().map(|finding| finding.why));
    }
    Outcome { seconds: begun.elapsed().as_secs_f64(), ..outcome }
}
