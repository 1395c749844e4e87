//! The violations that the replacement model looks for, and the states that show that a run was not vacuous.

use super::Flaw;
use super::world::{PEERS, PREDECESSOR, QUORUMS, SUCCESSOR, Set, World, rivals};

pub const SEALED_TWICE: &str = "two contents SEALED";
pub const FINAL_CONTRADICTED: &str = "a FINAL rival of a content that is SEALED or FINAL by the successor";
pub const SUCCESSOR_CONVICTED: &str = "the successor convicted";
pub const PEER_CONVICTED: &str = "a peer convicted";

pub const SUCCESSOR_SEALS: &str = "SEALED by the successor";
pub const PREDECESSOR_SEALS: &str = "SEALED by the predecessor";
pub const CONFLICT: &str = "FINAL against FINAL";
pub const FORK_CONVICTED: &str = "a fork convicted";
pub const RECOVERED: &str = "both branches recovered";

type Check = fn(&World, Option<Flaw>) -> bool;

pub const VIOLATIONS: [(&str, Check); 4] = [
    (SEALED_TWICE, |world, _| rivals(sealed(world, any)) & sealed(world, any) != 0),
    // FINAL promises nothing if one cloud lies and another loses its state (threat-model.md, "Limits of detection").
    (FINAL_CONTRADICTED, |world, _| {
        let promised = sealed(world, any) | finals(world, by_successor);
        world.losses == 0 && rivals(promised) & finals(world, any) != 0
    }),
    (SUCCESSOR_CONVICTED, |world, flaw| {
        // The old keys can prove every vote under the named heads, even if no cloud stores it any more.
        let forged = if flaw == Some(Flaw::AcceptsForgedVotes) { world.forged } else { 0 };
        let inherits = flaw == Some(Flaw::InheritsEvidence) && world.named.is_some() && is_fork_proven(world);
        inherits || votes_twice(world, SUCCESSOR, world.named.unwrap_or(0) | forged)
    }),
    (PEER_CONVICTED, |world, _| PEERS.into_iter().any(|peer| votes_twice(world, peer, 0))),
];

pub const EXAMPLES: [(&str, Check); 5] = [
    (SUCCESSOR_SEALS, |world, _| sealed(world, by_successor) != 0),
    (PREDECESSOR_SEALS, |world, _| sealed(world, by_predecessor) != 0),
    (CONFLICT, |world, _| rivals(finals(world, any)) & finals(world, any) != 0),
    (FORK_CONVICTED, |world, _| is_fork_proven(world) && world.forged == 0),
    (RECOVERED, |world, _| {
        let lost_its_audits = |peer: usize| {
            let cloud = &world.clouds[peer];
            rivals(cloud.stored) & cloud.stored != 0 && cloud.audited[PREDECESSOR] == 0
        };
        PEERS.into_iter().any(lost_its_audits)
    }),
];

/// The contents with a FINAL certificate: both voters audited both votes (PROTOCOL.md section 11).
fn finals(world: &World, by: fn(usize) -> bool) -> Set {
    covered(world, by, &[])
}

/// The contents with a SEALED certificate: the third cloud audited both votes too.
fn sealed(world: &World, by: fn(usize) -> bool) -> Set {
    covered(world, by, &PEERS)
}

/// The contents whose votes both members of a quorum and all `auditors` have in a checkpoint. `by` selects quorums by
/// their second member. The old keys sign any checkpoint at any time, so theirs is never missing, also as the third
/// cloud's.
fn covered(world: &World, by: fn(usize) -> bool, auditors: &[usize]) -> Set {
    let quorums = QUORUMS.iter().enumerate().filter(|(_, [_, second])| by(*second));
    quorums.fold(0, |contents, (quorum, voters)| {
        let honest = voters.iter().chain(auditors).filter(|cloud| **cloud != PREDECESSOR);
        contents | honest.fold(Set::MAX, |all, cloud| all & world.signed[*cloud][quorum])
    })
}

fn any(_: usize) -> bool {
    true
}

fn by_successor(voter: usize) -> bool {
    voter == SUCCESSOR
}

fn by_predecessor(voter: usize) -> bool {
    voter == PREDECESSOR
}

/// Whether a cloud's vote contradicts another of its votes that is not void, or one of the `older` votes.
fn votes_twice(world: &World, cloud: usize, older: Set) -> bool {
    rivals(world.votes(cloud)) & (world.votes(cloud) | world.mirrored(cloud) | older) != 0
}

/// Whether one cloud holds two contradictory votes of the old keys.
fn is_fork_proven(world: &World) -> bool {
    world.clouds.iter().any(|cloud| rivals(cloud.stored) & (cloud.stored | world.forged) != 0)
}
