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
        // Walks can take many minutes to reach these situations.
        lines: &[
            "--liar aws --replay change-a-alone,send-a,change-b-alone,send-b,offer-head-plain-a,offer-head-reversed-b",
            "--liar aws --replay change-a-alone,send-a,cut,offer-head-plain-a,complain-both,wait-second,accept-both-both",
            "--liar aws --replay change-a-alone,send-a,offer-head-plain-both,renew-approved-b,offer-below-plain-both",
            "--liar aws --replay propose-a-peer,stop-a,echo-proposals-both-both,offer-head-old-both,serve-both",
            "--liar aws --replay motion-peer-now-both,offer-head-proposals-both,repeat",
            "--liar aws --replay skew-a-ahead,change-a-alone,offer-head-early-both,day",
            "--liar gcp --replay complain-both,repeat,change-a-contested,wait-long",
            "--liar gcp --replay change-a-alone,renew-approved-adopting-a,bridge-a,repeat",
            "--liar gcp --replay signers-all-both-forked,serve-both",
            "--liar gcp --replay event-b-contested,serve-b,audit-huge-both-b",
            "--liar gcp --replay propose-a-peer,day,serve-both",
            "--liar gcp --replay motion-peer-ahead-a,propose-a-peer,day,serve-both",
            "--liar aws --replay change-a-alone,day,renew-approved-voiding-b,renew-approved-voiding-both,skew-a-ahead",
            "--liar azure --replay replace-a-lies,lose-b-stale,skew-b-behind",
            "--liar aws --replay serve-both-forked,burst-twins-both-cut,renew-approved-adopting-a",
            "--liar azure --rules 10-13 --weights 2/1/1 --replay block-beyond-head-plain-both,change-a-contested,\
             renew-approved-adopting-both-forked,block-last-head-plain-both",
            "--liar gcp --rules 10-13 --strict --replay change-a-contested,renew-next-adopting-both-forked,lose-b-stale,bridge-a",
            "--liar gcp --depth 4 --walks 0 --seconds 3600",
            "--walks 300 --seconds 3600",
        ],
    },
    Config {
        name: "register-late",
        about: "the same across the handover from rules 11",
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
