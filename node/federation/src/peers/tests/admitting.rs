//! The sizes that a cloud admits from another, and the budget of bodies that only their sender has voted for.

use super::sim::{Sim, cloud, forged_vote};
use crate::peers::frames::{Answer, Frame, MAX_ASKED_EVIDENCE, Reply};
use crate::peers::replication::admission::{self, MAX_NOTE_LINES, MAX_STRAYS};
use crate::peers::replication::budgets;
use tercet_core::codec;
use tercet_core::content::{Content, Envelope};
use tercet_core::events::Body;
use tercet_core::evidence::{Evidence, Statement};
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::mirrors::{LogChunk, MAX_UNBACKED_BYTES, PeerLimits};
use tercet_core::register::{LINKS, MOTIONS, REGISTER};
use tercet_core::time::WallMillis;
use tercet_core::transparency::{Audit, MAX_PATH, SignedNote};

/// Each reply that carries checkpoints, as full as a server makes it.
fn full_replies(mut note: SignedNote, lines: usize) -> [Reply; 5] {
    let longest_name = (1..256).rev().find_map(|length| "a".repeat(length).parse().ok()).unwrap();
    let audit = Audit { cloud: longest_name, epoch: note.body.origin.epoch, size: u64::MAX, root: note.body.root };
    note.body.audits = vec![audit; lines];
    let statement =
        Statement { note: note.clone(), index: 0, leaf: forged_vote("x"), proof: vec![Hash([1; 32]); MAX_PATH] };
    let evidence = Evidence::fork_at_index(statement.clone(), statement.clone());
    let statements = PeerLimits::default().answer_bytes / codec::encode(&statement).len() + MAX_STRAYS;
    let answer = |answer| Reply::Answer { id: 1, answer };
    [
        Reply::Welcome {
            notes: vec![note.clone(); 3],
            openings: Vec::new(),
            evidence: Vec::new(),
            statements: Vec::new(),
        },
        Reply::Chunk { serial: 1, chunk: Box::new(LogChunk::of_note(note.clone())) },
        answer(Answer::Note(Some(Box::new(note.clone())))),
        answer(Answer::Evidence(vec![evidence; MAX_ASKED_EVIDENCE])),
        answer(Answer::Testimony { statements: vec![statement; statements], strays: vec![note; MAX_STRAYS] }),
    ]
}

fn admitted(reply: &Reply) -> Option<Reply> {
    match admission::frame(&codec::encode(reply).into()).ok()??.into_inner() {
        Frame::Message(reply) => Some(reply),
        Frame::Extension(_) => None,
    }
}

#[tokio::test(start_paused = true)]
async fn the_longest_checkpoint_fits_every_reply_and_none_admits_a_longer_one() {
    let sim = Sim::start(1).await;
    let note = SignedNote::clone(&sim.signed("gcp").await.unwrap());
    for reply in full_replies(note.clone(), MAX_NOTE_LINES) {
        assert!(admitted(&reply) == Some(reply));
    }
    let left = full_replies(note, MAX_NOTE_LINES + 1).map(|reply| admitted(&reply).map(|it| codec::encode(&it).len()));
    assert!(matches!(left, [Some(..8), None, Some(..8), Some(..8), Some(..8)]), "{left:?}");
    sim.stop().await;
}

#[tokio::test(start_paused = true)]
async fn old_proposals_leave_room_for_new_ones_and_no_cloud_uses_up_anothers_budget() {
    let sim = Sim::start(1).await;
    let (shared, links) = (sim.federation("aws").await.shared.clone(), TenantId::new(LINKS).unwrap());
    let tenant = sim.read("aws", |view| view.state.tenant(&links).cloned().unwrap());
    let taken = |from: &str, source: &str, created_at| {
        let is_taken = |number: &u32| {
            let (key, (attributes, content_type, payload, supersedes)) =
                (EventKey::new(source, number.to_string()).unwrap(), Default::default());
            let content = Content { tenant: links.clone(), key, attributes, content_type, payload, supersedes };
            let envelope =
                Envelope { origin_cloud: cloud("azure"), logical_clock: 1, region: String::new(), created_at };
            let (hash, body) = (content.hash(), Body { envelope, content, signature: None });
            budgets::admits(&shared, &cloud(from), &tenant, (&body, &hash), MAX_UNBACKED_BYTES / 9).unwrap()
        };
        (0..20).filter(is_taken).count()
    };
    let now = shared.env.wall.now();
    assert_eq!([WallMillis(1), now, now].map(|at| taken("gcp", MOTIONS, at)), [4, 4, 0]);
    assert_eq!([taken("gcp", REGISTER, now), taken("azure", MOTIONS, now)], [8, 8]);
    sim.stop().await;
}
