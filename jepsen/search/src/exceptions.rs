//! Every violation that the judge lets pass, each beside the sentence of docs/reference/guarantees.md that allows it.
//! A test checks that the page has those sentences. Nothing else in the search may excuse a violation.

use crate::auditor::Obtained;
use crate::cloud::Cloud;
use crate::judge::Invariant;
use crate::world::World;
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs;
use tercet_core::events::{EventRecord, Level, RecordedVote};
use tercet_core::ids::Hash;
use tercet_core::ordering::MAX_SKEW_MS;
use tercet_core::register::waits::Wait;
use tercet_core::rules::{FINAL_SEALS_SINCE, PEERS_SINCE, PERMANENT_QUARANTINE_SINCE};

/// A broken invariant, with the facts on which an exception can depend.
#[derive(Clone, Copy)]
pub enum Violation<'a> {
    /// Any violation of this invariant. If it is excused, the trace ends there.
    Of(Invariant),
    /// Changes do not go on. If that is excused, they must after the liar's replacement.
    Stop,
    /// Changes need an operator who corrects the clocks.
    Clocks,
    /// A cloud refuses every block after the replacement. If that is excused, its renewal must help.
    RefusedBlocks,
    /// This proposal was executed long after the time at which a correct cloud last wanted it.
    OldProposal { change: Hash },
    /// A cloud now builds an event's certificate at a lower level, or not at all. `is_gone` says that it refuses the
    /// request with `certificate_gone`.
    LostCertificate { before: Obtained, level: Option<Level>, is_gone: bool, record: &'a EventRecord },
    /// A QUARANTINED event became FINAL, although none of the liar's votes on it contradict each other.
    Revived,
    /// The auditor's trust bundle refuses a certificate that this cloud has just built.
    RefusedCertificate(&'a Cloud, &'a TrustBundle),
    /// This cloud has not convicted the liar for these contradictory votes.
    Unconvicted(&'a Cloud, [&'a RecordedVote; 2]),
}

pub struct Exception {
    pub sentence: &'static str,
    covers: fn(&World, Violation<'_>) -> bool,
}

pub const EXCEPTIONS: &[Exception] = &[
    Exception {
        sentence: "No cloud lied [under an earlier release](../operate/upgrade.md#lies-from-before-the-upgrade) that \
                   allowed it more.",
        covers: |world, violation| match violation {
            Violation::Of(_) if !world.has_switched() => true,
            Violation::Of(Invariant::Audits | Invariant::Levels) | Violation::Unconvicted(..) => {
                world.memory.has_contradicted_before_switch && !world.memory.is_strict
            }
            Violation::Revived => has_lied_before_switch(world) && world.setup.rules.0 < PERMANENT_QUARANTINE_SINCE,
            _ => false,
        },
    },
    Exception {
        sentence: "An upgrade does not undo such a lie: a stop may last until that cloud is replaced",
        covers: |world, violation| matches!(violation, Violation::Stop) && has_lied_before_switch(world),
    },
    Exception {
        sentence: "a cloud that it misled into sealing a block stops and must be renewed.",
        covers: |world, violation| {
            matches!(violation, Violation::Of(Invariant::Sealed | Invariant::Running) | Violation::RefusedBlocks)
                && has_lied_before_switch(world)
                && world.memory.has_sealed_alone
        },
    },
    Exception {
        sentence: "If the lie filled a list of missing bodies before release 0.5.0, the replacement may need `--force`.",
        covers: |world, violation| {
            matches!(violation, Violation::Of(Invariant::Replacement))
                && has_lied_before_switch(world)
                && world.setup.rules.0 < FINAL_SEALS_SINCE
                && world.objection().is_ok_and(|objection| objection.is_some())
        },
    },
    Exception {
        sentence: "A proposal can still take effect at any age if a correct cloud voted to execute it under such a \
                   release.",
        covers: |world, violation| {
            let Violation::OldProposal { change } = violation else { return false };
            world.memory.voted_before_switch.contains(&change) && !world.memory.is_strict
        },
    },
    // A liar without which there is no quorum can complete a block at any time after that vote.
    Exception {
        sentence: "takes effect only if a correct cloud wanted it at most 20 minutes before one voted to execute it.",
        covers: |world, violation| {
            let Violation::OldProposal { change } = violation else { return false };
            world.memory.voted_in_time.contains(&change)
        },
    },
    Exception {
        sentence: "Changes stop, with an alert, while no two correct clouds' clocks agree within five minutes.",
        covers: |world, violation| {
            let [one, other] = [0, 1].map(|at| world.clouds[at].wall().0);
            matches!(violation, Violation::Clocks) && one.abs_diff(other) > MAX_SKEW_MS
        },
    },
    Exception {
        sentence: "No cloud is Byzantine while another loses its state or is being replaced.",
        covers: |world, violation| match violation {
            // A renewed cloud takes its lock from both peers.
            Violation::Stop => world.clouds.iter().any(|cloud| {
                world.memory.has_lost
                    && cloud.state.register().wait(&cloud.state, &cloud.records, cloud.wall()) == Ok(Wait::Recovery)
            }),
            // It has also forgotten which of the liar's votes it has audited.
            Violation::Of(Invariant::Audits) | Violation::Revived => world.memory.has_lost,
            _ => false,
        },
    },
    Exception {
        sentence: "The cloud was renewed between the votes, and one of them came in a chunk that ended before its \
                   checkpoint. The later epoch leaves the first vote out, or the start of an epoch in between is withheld.",
        covers: |world, violation| {
            let Violation::Unconvicted(_, votes @ [one, other]) = violation else { return false };
            let lacks_proof = |cloud: &Cloud| {
                votes.iter().any(|vote| !is_covered(cloud, vote)) && votes.iter().any(|vote| !stands(cloud, vote))
            };
            one.epoch != other.epoch && world.clouds[..2].iter().all(lacks_proof)
        },
    },
    Exception {
        sentence: "One vote came in such a chunk before release 0.4.0",
        covers: |world, violation| {
            let Violation::Unconvicted(_, votes) = violation else { return false };
            let lacks_checkpoint = |cloud: &Cloud| votes.iter().any(|vote| !is_covered(cloud, vote));
            world.setup.rules.0 < PEERS_SINCE
                && has_lied_before_switch(world)
                && world.clouds[..2].iter().all(lacks_checkpoint)
        },
    },
    Exception {
        sentence: "The first vote is a predecessor's, and its successor has not named it, or no stored checkpoint covers it.",
        covers: |world, violation| {
            let Violation::Unconvicted(_, [one, other]) = violation else { return false };
            has_replacement_between(world, one, other)
        },
    },
    Exception {
        sentence: "its new log may continue the old one as only one correct cloud holds it. A correct cloud that does not \
                   mirror both votes may then never convict it, even if two contents are FINAL.",
        covers: |world, violation| {
            let Violation::Unconvicted(cloud, votes) = violation else { return false };
            let closings = |cloud: &Cloud| {
                let closings = cloud.state.note_body().into_iter().flat_map(|note| note.closings);
                Vec::from_iter(closings.filter(|closing| closing.cloud == world.third))
            };
            closings(&world.clouds[0]) != closings(&world.clouds[1]) && !votes.iter().all(|vote| mirrors(cloud, vote))
        },
    },
    Exception {
        sentence: "Nor is a cloud convicted that is replaced before the others have compared their mirrors of its log.",
        covers: |world, violation| {
            let Violation::Unconvicted(_, votes) = violation else { return false };
            votes.iter().all(|vote| world.clouds[0].state.is_retired(&vote.epoch))
        },
    },
    Exception {
        sentence: "If two clouds are replaced, or a renewed one has not got the event back yet, the request can fail in \
                   the same way.",
        covers: |world, violation| {
            matches!(violation, Violation::LostCertificate { is_gone: true, .. })
                && (world.memory.has_lost || world.clouds[0].state.roots().updates().len() >= 2)
        },
    },
    Exception {
        sentence: "An event marked CONFLICT has a certificate only for the content that `tercet event get` lists.",
        covers: |_, violation| {
            let Violation::LostCertificate { before, record, .. } = violation else { return false };
            record.marks.conflict && record.settled != before.content
        },
    },
    // A cloud may have taken such a set, and a checkpoint under it, before it heard of the replacement.
    Exception {
        sentence: "Certificates under the others verify only with an earlier trust bundle.",
        covers: |_, violation| {
            let Violation::RefusedCertificate(cloud, trust) = violation else { return false };
            cloud.state.accepted_keys().iter().any(|keys| !keys.is_epoch() && !trust.openings.contains(keys))
        },
    },
    Exception {
        sentence: "Of later ones that contradict each other, only twelve are kept, so a SEALED certificate that needs \
                   one can fall back to FINAL.",
        covers: |world, violation| {
            let Violation::LostCertificate { before, level: Some(Level::Final), .. } = violation else { return false };
            before.is_after_conviction && world.memory.has_many_checkpoints
        },
    },
];

impl World {
    pub fn excuses(&self, violation: Violation<'_>) -> bool {
        EXCEPTIONS.iter().any(|exception| (exception.covers)(self, violation))
    }
}

fn has_replacement_between(world: &World, one: &RecordedVote, other: &RecordedVote) -> bool {
    let state = &world.clouds[0].state;
    let replacements =
        |vote: &RecordedVote| state.opening_of(&vote.epoch).map(|it| state.roots().replacements(&it.cloud, it.number));
    replacements(one).zip(replacements(other)).is_some_and(|(one, other)| one != other)
}

fn mirrors(cloud: &Cloud, vote: &RecordedVote) -> bool {
    let Ok(Some(record)) = cloud.state.record_of(&cloud.records, &vote.vote.tag) else { return false };
    record.mirrored_votes_of(&vote.cloud).any(|held| held.says_the_same(vote))
}

/// Whether a cloud holds a vote under a complete checkpoint.
fn is_covered(cloud: &Cloud, vote: &RecordedVote) -> bool {
    cloud.state.note_in(&vote.cloud, &vote.epoch).is_some_and(|note| vote.index < note.body.size)
}

/// Whether a cloud knows that no renewal has left a vote out.
fn stands(cloud: &Cloud, vote: &RecordedVote) -> bool {
    epochs::stands(&cloud.state, &cloud.records, (&vote.cloud, &vote.epoch), vote.index) == Ok(Some(true))
}

fn has_lied_before_switch(world: &World) -> bool {
    world.memory.has_lied_before_switch && !world.memory.is_strict
}
