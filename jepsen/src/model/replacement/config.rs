//! The configurations of the replacement model: one with all rules, and one for each rule that can be removed.

use super::properties::{
    CONFLICT, FORK_CONVICTED, PREDECESSOR_SEALS, RECOVERED, SEALED_TWICE, SUCCESSOR_CONVICTED, SUCCESSOR_SEALS,
};

/// A rule that is removed. The `about` of its configuration says what happens instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    VotesAgain,
    AcceptsForgedVotes,
    InheritsEvidence,
    StoresOneBranch,
    AuditsBothBranches,
}

#[derive(Debug, Clone, Copy)]
pub struct Config {
    pub name: &'static str,
    pub about: &'static str,
    /// How often an honest cloud loses its state. Each recovers before the next loss.
    pub losses: u8,
    /// Whether the old keys publish a vote that no cloud audited.
    pub forges: bool,
    /// With a flaw, the run looks only for the violation that `reaches` names, if it names one.
    pub flaw: Option<Flaw>,
    pub reaches: &'static [&'static str],
    pub floor: usize,
}

const EVENTS: Config = Config {
    name: "replace-event",
    about: "gcp forks, is replaced and goes on lying; two clouds lose their state in turn",
    losses: 2,
    forges: true,
    flaw: None,
    reaches: &[SUCCESSOR_SEALS, PREDECESSOR_SEALS, CONFLICT, FORK_CONVICTED, RECOVERED],
    floor: 400_000,
};

const FLAWED_EVENTS: Config = Config { losses: 0, floor: 1, ..EVENTS };

pub const CONFIGS: [Config; 6] = [
    EVENTS,
    Config {
        name: "replace-revote",
        about: "must fail: the successor votes on tags that the predecessor voted on",
        flaw: Some(Flaw::VotesAgain),
        reaches: &[SEALED_TWICE],
        ..FLAWED_EVENTS
    },
    Config {
        name: "replace-forgery",
        about: "must fail: any vote of the old keys counts against the successor",
        flaw: Some(Flaw::AcceptsForgedVotes),
        reaches: &[SUCCESSOR_CONVICTED],
        ..FLAWED_EVENTS
    },
    Config {
        name: "replace-inherit",
        about: "must fail: evidence that the old keys alone signed accuses the successor too",
        flaw: Some(Flaw::InheritsEvidence),
        reaches: &[SUCCESSOR_CONVICTED],
        ..FLAWED_EVENTS
    },
    Config {
        name: "replace-1-branch",
        about: "must fail: only the peer that audited a branch stores it, and two clouds lose their state in turn",
        losses: 2,
        flaw: Some(Flaw::StoresOneBranch),
        reaches: &[SUCCESSOR_CONVICTED],
        ..FLAWED_EVENTS
    },
    Config {
        name: "replace-reaudit",
        about: "must fail: a peer that stores the other peer's branch also audits it",
        flaw: Some(Flaw::AuditsBothBranches),
        reaches: &[SEALED_TWICE],
        ..FLAWED_EVENTS
    },
];
