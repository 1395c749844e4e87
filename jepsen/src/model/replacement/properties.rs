//! The violations that the replacement model looks for, and the states that show that a run was not vacuous.

use super::Flaw;
use super::world::{HONEST, PEERS, PREDECESSOR, QUORUMS, SUCCESSOR, Set, World, has, members};

pub const SEALED_TWICE: &str = "two contents SEALED";
pub const FINAL_CONTRADICTED: &str = "a FINAL rival of a content that is SEALED or FINAL by the successor";
pub const SEALED_LINK_LOST: &str = "a sealed link outranked";
pub const LINK_IN_FORCE_LOST: &str = "a link in force by honest clouds outranked";
pub const SUCCESSOR_CONVICTED: &str = "the successor convicted";
pub const PEER_CONVICTED: &str = "a peer convicted";

pub const SUCCESSOR_SEALS: &str = "SEALED by the successor";
pub const PREDECESSOR_SEALS: &str = "SEALED by the predecessor";
pub const CONFLICT: &str = "FINAL against FINAL";
pub const FORK_CONVICTED: &str = "a fork convicted";
pub const RECOVERED: &str = "both branches recovered";
pub const SUCCESSOR_EXTENDS: &str = "the successor extends the predecessor's link";

type Check = fn(&World, Option<Flaw>) -> bool;

pub const VIOLATIONS: [(&str, Check); 6] = [
    (SEALED_TWICE, |world, _| world.rivals(sealed(world, any)) & sealed(world, any) != 0),
    // FINAL promises nothing if one cloud lies and another loses its state (threat-model.md, "Limits of detection").
    (FINAL_CONTRADICTED, |world, _| {
        let promised = sealed(world, any) | finals(world, by_successor);
        world.losses == 0 && world.rivals(promised) & finals(world, any) != 0
    }),
    (SEALED_LINK_LOST, |world, flaw| is_outranked(world, covered(&world.upheld, any, &PEERS), flaw)),
    (LINK_IN_FORCE_LOST, |world, flaw| {
        is_outranked(world, covered(&world.upheld, |voter| voter != PREDECESSOR, &[]), flaw)
    }),
    (SUCCESSOR_CONVICTED, |world, flaw| {
        // The old keys can prove every vote under the named heads, even if no cloud stores it any more.
        let forged = if flaw == Some(Flaw::AcceptsForgedVotes) { world.forged } else { 0 };
        let inherits = flaw == Some(Flaw::InheritsEvidence) && world.named.is_some() && is_fork_proven(world);
        inherits || votes_twice(world, SUCCESSOR, world.named.unwrap_or(0) | forged)
    }),
    (PEER_CONVICTED, |world, _| PEERS.into_iter().any(|peer| votes_twice(world, peer, 0))),
];

pub const EXAMPLES: [(&str, Check); 6] = [
    (SUCCESSOR_SEALS, |world, _| sealed(world, by_successor) != 0),
    (PREDECESSOR_SEALS, |world, _| sealed(world, by_predecessor) != 0),
    (CONFLICT, |world, _| world.rivals(finals(world, any)) & finals(world, any) != 0),
    (FORK_CONVICTED, |world, _| is_fork_proven(world) && world.forged == 0),
    (RECOVERED, |world, _| {
        let lost_its_audits = |peer: usize| {
            let cloud = &world.clouds[peer];
            world.rivals(cloud.stored) & cloud.stored != 0 && cloud.audited[PREDECESSOR] == 0
        };
        PEERS.into_iter().any(lost_its_audits)
    }),
    (SUCCESSOR_EXTENDS, |world, _| {
        let old = covered(&world.upheld, by_predecessor, &PEERS);
        members(covered(&world.upheld, by_successor, &PEERS)).any(|link| world.contents[link].ancestors & old != 0)
    }),
];

/// The contents with a FINAL certificate: both voters audited both votes (PROTOCOL.md section 11).
fn finals(world: &World, by: fn(usize) -> bool) -> Set {
    covered(&world.signed, by, &[])
}

/// The contents with a SEALED certificate: the third cloud audited both votes too.
fn sealed(world: &World, by: fn(usize) -> bool) -> Set {
    covered(&world.signed, by, &PEERS)
}

/// The contents that both members of a quorum and all `auditors` have in `checkpoints`. `by` selects quorums by their
/// second member. The old keys sign any checkpoint at any time, so theirs is never missing, also as the third cloud's.
fn covered(checkpoints: &[[Set; QUORUMS.len()]; 3], by: fn(usize) -> bool, auditors: &[usize]) -> Set {
    let quorums = QUORUMS.iter().enumerate().filter(|(_, [_, second])| by(*second));
    quorums.fold(0, |contents, (quorum, voters)| {
        let honest = voters.iter().chain(auditors).filter(|cloud| **cloud != PREDECESSOR);
        contents | honest.fold(Set::MAX, |all, cloud| all & checkpoints[*cloud][quorum])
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

/// Whether the claim of ordering.md fails for one of `links`: a cloud knows a quorum for a link that is at least as
/// high and does not descend from it. That link can become the tip, and its child then rolls the other one back.
fn is_outranked(world: &World, links: Set, flaw: Option<Flaw>) -> bool {
    members(links).any(|link| {
        let known = HONEST.into_iter().fold(0, |known, at| known | world.with_quorum(at, flaw));
        let mut others = members(known).filter(|other| *other != link).map(|other| world.contents[other]);
        others.any(|other| other.tag >= world.contents[link].tag && !has(other.ancestors, link))
    })
}

/// Whether a cloud's vote contradicts another of its votes that is not void, or one of the `older` votes.
fn votes_twice(world: &World, cloud: usize, older: Set) -> bool {
    world.rivals(world.votes(cloud)) & (world.votes(cloud) | world.mirrored(cloud) | older) != 0
}

/// Whether one cloud holds two contradictory votes of the old keys.
fn is_fork_proven(world: &World) -> bool {
    world.clouds.iter().any(|cloud| world.rivals(cloud.stored) & (cloud.stored | world.forged) != 0)
}
