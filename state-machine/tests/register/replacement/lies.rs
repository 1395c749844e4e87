//! A predecessor that goes on signing with its old keys, and a successor that breaks the rules.

use super::*;
use tercet_core::evidence::{self, Evidence, Statement};
use tercet_core::rules::{OWN_HEADS_SINCE, RULES};
use tercet_core::transparency::Origin;

/// The proof of a cloud's vote on an event of the tenant shop, under its current checkpoint.
fn statement(clouds: &Clouds, label: &str, event: &str) -> Statement {
    let index = leaves(clouds, label).iter().position(|leaf| leaf.tag() == Some(tag(clouds, "shop", event)));
    let (index, note, (cloud, state)) = (index.unwrap() as u64, clouds.note(label).unwrap(), &clouds.clouds[label]);
    let proof = state.proof(&cloud.records, &cloud.id, index, note.body.size).unwrap().unwrap();
    Statement { note, index, leaf: clouds.leaf(label, &cloud.id, index), proof }
}

fn accuse(clouds: &mut Clouds, label: &str, evidence: &Evidence) -> Result<Reply, Rejection> {
    clouds.apply(label, Command::Evidence(evidence::Command::Accuse(Box::new(evidence.clone())))).0
}

#[test]
fn first_leaves_that_omit_a_peers_head_or_are_malformed_are_refused() {
    let mut clouds = forked();
    let own = state(&clouds, "aws").head(&id("gcp")).unwrap();
    clouds.replace("gcp");
    open_unheard(&mut clouds);
    let Leaf::Open(first) = clouds.leaf("gcp", &id("gcp"), 0) else { panic!("a log begins with an `open` leaf") };
    let open = |config, predecessor| Leaf::Open(Open { config, predecessor, ..first.clone() });
    let whole = Some(Predecessor { epoch: own.epoch, size: own.size, root: own.root });
    let start = clouds.leaf("gcp-twin", &id("gcp"), 0);
    let prefix = Some(Predecessor { epoch: own.epoch, size: 1, root: leaf_hash(&start.bytes()) });
    let cases = [
        ("no head", vec![open(1, None)]),
        ("a prefix of the head", vec![open(1, prefix), open(1, None)]),
        ("no end", vec![open(1, whole)]),
        ("a renewal", vec![open(0, whole)]),
        ("a first epoch", vec![open(0, None)]),
    ];
    for (why, leaves) in cases {
        let chunk = forge(&clouds, "gcp", leaves, |_| ());
        assert_eq!(clouds.ingest("aws", chunk), Some(ChunkOutcome::Mismatch), "{why}");
        assert_eq!(convicted(&clouds), [true, true, false], "{why}");
    }

    // azure fetches the head of aws, which is on another branch than its own.
    let chunk = forge(&clouds, "gcp", vec![open(1, whole), open(1, None)], |_| ());
    assert_eq!(clouds.ingest("azure", chunk.clone()), Some(ChunkOutcome::WrongEpoch));
    clouds.send("aws", "azure");
    assert_eq!(clouds.ingest("azure", chunk), Some(ChunkOutcome::Mismatch));
    assert_eq!(convicted(&clouds), [true, true, false]);
}

#[test]
fn a_successor_that_contradicts_a_named_vote_is_convicted_and_not_audited() {
    for (event, peer) in [("before", "aws"), ("left", "aws"), ("right", "azure")] {
        let mut clouds = forked();
        replace(&mut clouds, "gcp");
        let audited = state(&clouds, peer).audited(&id("gcp"), &id(peer));
        let chunk = extended(&clouds, "gcp", [invented_vote(tag(&clouds, "shop", event))]);
        clouds.ingest(peer, chunk);
        assert_eq!(state(&clouds, peer).audited(&id("gcp"), &id(peer)), audited, "{event}");
        clouds.exchange(&PEERS);
        assert_eq!(convicted(&clouds), [true, true, false], "{event}");
    }
}

#[test]
fn a_successor_that_repeats_a_named_vote_is_not_audited() {
    let mut clouds = Clouds::default();
    let vote = invented_vote(tag(&clouds, "shop", "paid"));
    let chunk = extended(&clouds, "gcp", [vote.clone()]);
    clouds.ingest("aws", chunk);
    replace(&mut clouds, "gcp");

    let chunk = extended(&clouds, "gcp", [vote]);
    for peer in PEERS {
        let audited = state(&clouds, peer).audited(&id("gcp"), &id(peer));
        assert!(matches!(clouds.ingest(peer, chunk.clone()), Some(ChunkOutcome::Extended { .. })), "{peer}");
        assert_eq!(state(&clouds, peer).audited(&id("gcp"), &id(peer)), audited, "{peer}");
    }
}

#[test]
fn a_successor_cannot_avoid_its_first_leaves_by_continuing_an_epoch_that_it_withholds() {
    let mut clouds = Clouds::default();
    assert_seals(&mut clouds, "before");
    clouds.replace("gcp");
    let withheld = Origin::of(&clouds.fed, clouds.openings.last().unwrap()).epoch;
    clouds.renew("gcp");
    let opening = sha256(&clouds.openings.last().unwrap().bytes(&clouds.fed));
    let predecessor = Some(Predecessor { epoch: withheld, size: 2, root: Hash([1; 32]) });
    let open = Leaf::Open(Open { opening, config: 0, config_hash: Hash(clouds.fed.0), predecessor });
    let chunk = forge(&clouds, "gcp", vec![open, invented_vote(tag(&clouds, "shop", "before"))], |_| ());
    for peer in PEERS {
        clouds.ingest(peer, chunk.clone());
        assert_eq!(state(&clouds, peer).audited(&id("gcp"), &id(peer)), 0, "{peer} could seal a second content");
    }
}

#[test]
fn votes_that_the_old_keys_forge_accuse_only_the_predecessor() {
    let mut clouds = Clouds::default();
    clouds.twin("gcp");
    replace(&mut clouds, "gcp");
    assert_seals(&mut clouds, "after");
    let start = clouds.clouds["gcp-twin"].clone();
    let forged = ["B", "C"].map(|payload| {
        clouds.clouds.insert("gcp-twin".into(), start.clone());
        clouds.submit("gcp-twin", "shop", "after", payload).unwrap();
        statement(&clouds, "gcp-twin", "after")
    });
    let across = Evidence::double_vote(forged[0].clone(), statement(&clouds, "gcp", "after"));
    let fork = Evidence::double_vote(forged[0].clone(), forged[1].clone());
    for label in NAMES {
        assert!(matches!(accuse(&mut clouds, label, &across), Err(Rejection::BadEvidence(_))), "{label}");
        accuse(&mut clouds, label, &fork).unwrap();
        let testify = evidence::Command::Testify(Box::new(forged[0].clone()));
        clouds.must(label, Command::Evidence(testify));
        assert_eq!(level(&clouds, label, "shop", "after"), "SEALED");
    }
    assert_seals(&mut clouds, "later");
}

#[test]
fn a_head_that_only_an_earlier_successor_named_does_not_convict_the_next_one() {
    for rules in [OWN_HEADS_SINCE - 1, RULES] {
        let mut clouds = Clouds::under_rules(rules);

        // gcp votes in a log that no cloud has read when it is replaced.
        clouds.twin("gcp");
        clouds.submit("gcp-twin", "shop", "later", "B").unwrap();
        let hidden = statement(&clouds, "gcp-twin", "later");
        let NoteBody { origin: Origin { epoch, .. }, size, root, .. } = hidden.note.body.clone();
        clouds.replace("gcp");

        // Its successor has aws fetch that log. aws admits it, and then refuses the chunk for its last leaf.
        let opening = sha256(&clouds.openings.last().unwrap().bytes(&clouds.fed));
        let open = |predecessor| Leaf::Open(Open { opening, config: 1, config_hash: Hash(clouds.fed.0), predecessor });
        let first = vec![open(Some(Predecessor { epoch, size, root })), open(None), open(None)];
        let chunk = forge(&clouds, "gcp", first, |_| ());
        clouds.ingest("aws", chunk.clone());
        clouds.send_retired("gcp-twin", "aws");
        clouds.ingest("aws", LogChunk::of_note(hidden.note.clone()));
        assert_eq!(clouds.ingest("aws", chunk), Some(ChunkOutcome::Mismatch));

        // The next successor is correct, and cannot know of that vote.
        clouds.replace("gcp");
        clouds.exchange(&NAMES);
        clouds.submit("gcp", "shop", "later", "A").unwrap();
        clouds.send("gcp", "aws");
        let across = Evidence::double_vote(hidden, statement(&clouds, "gcp", "later"));

        assert_eq!(convicted(&clouds)[0], rules < OWN_HEADS_SINCE);
        assert_eq!(accuse(&mut clouds, "aws", &across).is_ok(), rules < OWN_HEADS_SINCE);
    }
}

#[test]
fn the_old_keys_extend_no_log_after_the_update() {
    let mut clouds = Clouds::default();
    clouds.twin("gcp");
    clouds.submit("gcp-twin", "shop", "late", "A").unwrap();
    let epoch = state(&clouds, "gcp").head(&id("gcp")).unwrap().epoch;
    clouds.replace("gcp");
    for _ in ["before the successor opens", "afterwards"] {
        for label in NAMES {
            let size = state(&clouds, label).log_size(&id("gcp"), &epoch);
            assert_eq!(clouds.send_log(&id("gcp"), "gcp-twin", label), Some(ChunkOutcome::WrongEpoch));
            assert_eq!(state(&clouds, label).log_size(&id("gcp"), &epoch), size);
            assert_eq!(level(&clouds, label, "shop", "late"), "unknown");
        }
        clouds.exchange(&NAMES);
    }
    assert_seals(&mut clouds, "late");
}

#[test]
fn an_invented_audit_by_the_predecessor_does_not_hide_the_successors() {
    let mut clouds = Clouds::default();
    clouds.exchange(&NAMES);
    let invent = |body: &mut NoteBody| body.audits.iter_mut().for_each(|audit| audit.size = 1 << 40);
    let chunk = forge(&clouds, "gcp", leaves(&clouds, "gcp"), invent);
    for peer in PEERS {
        assert!(matches!(clouds.ingest(peer, chunk.clone()), Some(ChunkOutcome::Extended { .. })));
    }
    replace(&mut clouds, "gcp");
    for label in NAMES {
        clouds.ingest(label, chunk.clone());
    }
    assert_seals(&mut clouds, "after");
    assert_eq!(NAMES.map(|label| level(&clouds, label, "shop", "after")), ["SEALED"; 3]);
}

#[test]
fn the_peers_decide_an_event_on_which_the_predecessor_voted_ahead() {
    let mut clouds = Clouds::default();
    let chunk = extended(&clouds, "gcp", [invented_vote(tag(&clouds, "shop", "future"))]);
    clouds.ingest("aws", chunk);
    replace(&mut clouds, "gcp");
    assert_seals(&mut clouds, "future");
    assert!(!has_voted(&clouds, "gcp", "shop", "future"));
}

#[test]
fn stating_a_block_number_does_not_let_a_successor_contradict_a_vote_on_another_event() {
    let mut register = Register::default();
    let clouds = &mut register.clouds;
    clouds.submit("gcp", "shop", "paid", "A").unwrap();
    clouds.exchange(&NAMES);
    replace(clouds, "gcp");

    let Leaf::Vote(mut vote) = invented_vote(tag(clouds, "shop", "paid")) else { unreachable!() };
    vote.envelope.0 = std::array::from_fn(|at| u8::from(at >= 27));
    let chunk = extended(clouds, "gcp", [Leaf::Vote(vote)]);
    clouds.ingest("aws", chunk);
    assert!(state(clouds, "aws").is_flagged(&id("gcp")));
}

#[test]
fn a_checkpoint_that_overstates_its_audits_takes_no_certificate_away_and_hides_no_true_audit() {
    for is_convicted in [false, true] {
        let mut register = Register::default();
        let clouds = &mut register.clouds;
        if is_convicted {
            fork(clouds);
            clouds.send("azure", "gcp");
        }
        clouds.restarts = true;

        // Only aws gets the checkpoint with the true audits in time.
        clouds.submit("aws", "shop", "paid", "A").unwrap();
        clouds.exchange(&PEERS);
        PEERS.iter().for_each(|from| _ = clouds.send(from, "gcp"));
        let overstated = forge(clouds, "gcp", leaves(clouds, "gcp"), |note| {
            note.audits.iter_mut().for_each(|audit| audit.size = 1 << 40);
        });
        clouds.send_log(&id("gcp"), "gcp", "aws");
        assert_eq!(certified(clouds, "aws", "shop", "paid"), Some(Level::Sealed));

        PEERS.iter().for_each(|to| _ = clouds.ingest(to, overstated.clone()));
        clouds.exchange(&PEERS);
        assert_eq!(PEERS.map(|at| certified(clouds, at, "shop", "paid")), [Some(Level::Sealed); 2], "{is_convicted}");
    }
}

#[test]
fn earlier_checkpoints_that_arrive_late_push_out_none_that_a_certificate_rests_on() {
    let mut register = Register::default();
    let clouds = &mut register.clouds;
    let audits_after = |clouds: &mut Clouds, event: &str| {
        clouds.submit("aws", "shop", event, "A").unwrap();
        clouds.exchange(&NAMES);
        state(clouds, "gcp").note_body().unwrap().audits
    };
    let early = Vec::from_iter((0..12).map(|at| audits_after(clouds, &format!("early-{at}"))));
    audits_after(clouds, "paid");
    let own = leaves(clouds, "gcp");

    // Each audits more of aws's log than the one before, and less of azure's, so none replaces another.
    let later = Vec::from_iter((0..12).map(|at| {
        clouds.submit("aws", "shop", &format!("later-{at}"), "A").unwrap();
        let NoteBody { size, root, .. } = state(clouds, "aws").note_body().unwrap();
        vec![transparency::Audit { size, root, ..early[0][0].clone() }, early[11 - at][1].clone()]
    }));
    let overstated = forge(clouds, "gcp", own.clone(), |note| note.audits.iter_mut().for_each(|it| it.size = 1 << 40));
    clouds.ingest("aws", overstated);
    for audits in later {
        let chunk = forge(clouds, "gcp", own.clone(), |note| note.audits = audits);
        clouds.ingest("aws", chunk);
    }
    assert_eq!(certified(clouds, "aws", "shop", "paid"), Some(Level::Sealed));
}
