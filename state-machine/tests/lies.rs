//! What a Byzantine cloud can sign into its own log, and how the other clouds' mirrors handle it.

use crate::clouds;
use crate::clouds::{Clouds, id};
use tercet_core::command::Command;
use tercet_core::epochs::{self, MAX_EPOCHS, OpeningError};
use tercet_core::evidence::Evidence;
use tercet_core::ids::{Hash, Tag};
use tercet_core::mirrors::{self, ChunkOutcome, LogChunk};
use tercet_core::rules::DOUBLE_VOTES_SINCE;
use tercet_core::transparency::{Frontier, Leaf, NoteBody, Open, Predecessor, SignedNote, Verdict, Vote, leaf_hash};
use tercet_core::wire::sha256;

/// A log of gcp that its own state machine would never write, signed with gcp's key.
pub struct Forged {
    pub body: NoteBody,
    pub leaves: Vec<Leaf>,
}

impl Forged {
    /// What gcp really says so far.
    pub fn new(clouds: &Clouds) -> Self {
        let (gcp, state) = &clouds.clouds["gcp"];
        let body = clouds.note("gcp").expect("its epoch is open").body;
        let leaf = |index| state.leaf(&gcp.records, &id("gcp"), index).unwrap().expect("below its size");
        Self { leaves: (0..body.size).map(leaf).collect(), body }
    }

    fn head(&self, size: usize) -> Frontier {
        let mut frontier = Frontier::default();
        self.leaves[..size].iter().for_each(|leaf| frontier.append(leaf_hash(&leaf.bytes())));
        frontier
    }

    /// The leaves from `first` up to `end` under a note for all: where that is more, `end` is a power of two and one is left.
    pub fn chunk(&self, clouds: &Clouds, first: usize, end: usize) -> LogChunk {
        let whole = self.head(self.leaves.len());
        let body = NoteBody { size: whole.size(), root: whole.root(), ..self.body.clone() };
        let signatures = vec![body.sign(&"gcp-1".parse().unwrap(), &clouds.clouds["gcp"].0.key)];
        LogChunk {
            cloud: id("gcp"),
            epoch: body.origin.epoch,
            first_index: first as u64,
            leaves: self.leaves[first..end].to_vec(),
            note: SignedNote { body, signatures },
            consistency: self.leaves[end..].iter().map(|leaf| leaf_hash(&leaf.bytes())).collect(),
            bodies: Vec::new(),
        }
    }
}

/// A vote for a content that nobody submitted.
pub fn vote(tag: u8, content: u8) -> Leaf {
    let (tag, content) = (Tag([tag; 32]), Hash([content; 32]));
    Leaf::Vote(Vote { config: 0, tag, verdict: Verdict::Confirm, content, envelope: Hash([0; 32]) })
}

pub fn kinds_of_proofs(clouds: &Clouds, cloud: &str) -> Vec<&'static str> {
    let (cloud, state) = &clouds.clouds[cloud];
    let proofs = state.evidence(&cloud.records).unwrap();
    proofs.iter().for_each(|proof| proof.verify(&clouds.genesis, &clouds.openings).unwrap());
    proofs.iter().map(Evidence::kind).collect()
}

#[test]
fn a_cloud_that_answers_a_tag_twice_in_one_log_is_convicted_of_a_double_vote() {
    let mut clouds = Clouds::default();
    let mut log = Forged::new(&clouds);
    log.leaves.extend([vote(1, 1), vote(1, 2)]);
    assert_eq!(clouds.ingest("aws", log.chunk(&clouds, 0, 3)), Some(ChunkOutcome::Extended { size: 3 }));
    assert!(clouds.clouds["aws"].1.is_flagged(&id("gcp")));
    assert_eq!(kinds_of_proofs(&clouds, "aws"), ["double-vote"]);
}

/// gcp begins a new epoch that goes on from the first `size` leaves of this log, and says these things in it.
pub fn renewed(clouds: &mut Clouds, log: &Forged, size: usize, votes: &[Leaf]) -> Forged {
    clouds.rotate("gcp");
    let opening = clouds.openings.last().unwrap();
    let head = log.head(size);
    let open = Leaf::Open(Open {
        opening: sha256(&opening.bytes(&clouds.fed)),
        config: 0,
        config_hash: Hash(clouds.fed.0),
        predecessor: Some(Predecessor { epoch: log.body.origin.epoch, size: head.size(), root: head.root() }),
    });
    let mut body = log.body.clone();
    body.origin.epoch = opening.id(&clouds.fed);
    Forged { body, leaves: [&[open], votes].concat() }
}

#[test]
fn under_rules_12_votes_that_no_note_covers_hide_no_double_vote_of_the_next_epoch() {
    let mut clouds = Clouds::under_rules(DOUBLE_VOTES_SINCE - 1);
    let mut log = Forged::new(&clouds);
    // A double vote and one more, of a run that has not reached its note.
    log.leaves.extend([vote(1, 1), vote(1, 2), vote(2, 1), vote(3, 1)]);
    assert_eq!(clouds.ingest("aws", log.chunk(&clouds, 0, 4)), Some(ChunkOutcome::Extended { size: 4 }));
    assert!(kinds_of_proofs(&clouds, "aws").is_empty());
    let rest = log.chunk(&clouds, 4, 5);
    let next = renewed(&mut clouds, &log, 5, &[vote(2, 2), vote(2, 3)]);
    clouds.introduce_all("aws");
    assert_eq!(clouds.ingest("aws", next.chunk(&clouds, 0, 3)), Some(ChunkOutcome::Extended { size: 3 }));
    assert_eq!(kinds_of_proofs(&clouds, "aws"), ["double-vote"]);
    // The first note is reached after all, and proves what it covers.
    assert_eq!(clouds.ingest("aws", rest), Some(ChunkOutcome::Extended { size: 5 }));
    assert_eq!(kinds_of_proofs(&clouds, "aws").len(), 2);
}

#[test]
fn under_rules_12_a_late_note_proves_what_an_epoch_said_that_was_convicted_for_something_else() {
    let mut clouds = Clouds::under_rules(DOUBLE_VOTES_SINCE - 1);
    let mut log = Forged::new(&clouds);
    log.leaves.extend([vote(2, 1), vote(3, 1), vote(4, 1), vote(5, 1)]);
    clouds.ingest("aws", log.chunk(&clouds, 0, 4));
    let rest = log.chunk(&clouds, 4, 5);
    let mut next = renewed(&mut clouds, &log, 5, &[vote(2, 2)]);
    clouds.introduce_all("aws");
    clouds.ingest("aws", next.chunk(&clouds, 0, 2));
    next.leaves.push(vote(2, 3));
    clouds.ingest("aws", next.chunk(&clouds, 2, 3));
    assert_eq!(kinds_of_proofs(&clouds, "aws"), ["double-vote"]);
    clouds.ingest("aws", rest);
    assert_eq!(kinds_of_proofs(&clouds, "aws").len(), 2);
}

#[test]
fn a_closed_epoch_takes_no_more_leaves() {
    let mut clouds = Clouds::default();
    clouds.submit("gcp", "shop", "a", "1").unwrap();
    clouds.exchange(&["gcp", "aws"]);
    // An old copy goes on in the lost epoch, after aws has promised what it holds of it.
    clouds.twin("gcp");
    clouds.lose("gcp");
    clouds.introduce_all("aws");
    clouds.submit("gcp-twin", "shop", "b", "1").unwrap();
    assert_eq!(clouds.send_log(&id("gcp"), "gcp-twin", "aws"), Some(ChunkOutcome::WrongEpoch));
}

#[test]
fn a_cloud_renewed_from_an_old_list_stays_silent_as_soon_as_the_epoch_that_it_lacks_is_named() {
    // Before it opens its new epoch, after that, and never.
    for (before, after) in [(true, false), (false, true), (false, false)] {
        let mut clouds = Clouds::default();
        clouds.lose("gcp");
        let lacking = Command::Mirrors(mirrors::Command::Introduce(clouds.openings.last().unwrap().clone()));
        clouds.introduce_all("aws");
        clouds.introduce_all("azure");
        clouds.forget("gcp");
        clouds.lose("gcp");
        if before {
            clouds.must("gcp", lacking.clone());
        }
        let opens = Command::Epochs(epochs::Command::Open(clouds.openings.last().unwrap().clone()));
        assert_eq!(clouds.apply("gcp", opens).0.is_err(), before);
        if after {
            clouds.must("gcp", lacking);
        }
        for opening in clouds.openings.clone() {
            let _ = clouds.apply("gcp", Command::Mirrors(mirrors::Command::Introduce(opening)));
        }
        clouds.exchange(&["aws", "azure", "gcp"]);
        // Both others have closed epoch 0, and audited nothing of epoch 1: without its name nothing tells of it.
        assert_eq!(clouds.clouds["gcp"].1.may_vote(), !before && !after);
    }
}

#[test]
fn a_cloud_cannot_open_more_epochs_than_notes_have_room_for() {
    let clouds = Clouds::default();
    let (gcp, _) = &clouds.clouds["gcp"];
    let check = |number| {
        let opening = clouds::opening(&clouds.fed, &clouds.roots[&gcp.id], &gcp.id, number, &gcp.key);
        opening.check(&clouds.genesis)
    };
    assert_eq!(check(MAX_EPOCHS - 1), Ok(()));
    assert_eq!(check(MAX_EPOCHS), Err(OpeningError::TooMany(MAX_EPOCHS)));
}
