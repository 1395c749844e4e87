//! A correct cloud never audits two contradictory votes of one cloud, and a SEALED event keeps its content.

use crate::clouds::{Clouds, NAMES, id};
use crate::lies::{Forged, kinds_of_proofs, renewed, vote};
use tercet_core::certificate::Certificate;
use tercet_core::command::Command;
use tercet_core::events::Level;
use tercet_core::evidence::{self, Statement};
use tercet_core::ids::{EpochId, EventKey, Hash, Tag, TenantId};
use tercet_core::mirrors::{ChunkOutcome, LogChunk};
use tercet_core::rules::{DOUBLE_VOTES_SINCE, PEERS_SINCE, RULES};
use tercet_core::transparency::{Audit, Leaf, Verdict, Vote};

const PAIR: [&str; 2] = ["aws", "azure"];
const OLD_RULES: u32 = DOUBLE_VOTES_SINCE - 1;
/// Each payload is tried as the first to be SEALED, because the smaller hash wins a tie.
const ORDERS: [[&str; 2]; 2] = [["100", "999"], ["999", "100"]];

fn payment() -> (TenantId, EventKey) {
    (TenantId::new("shop").unwrap(), EventKey::new("", "pay").unwrap())
}

fn tag(clouds: &Clouds) -> Tag {
    let (tenant, key) = payment();
    clouds.clouds["aws"].1.tag(&tenant, &key).unwrap()
}

fn salted(clouds: &Clouds, payload: &str) -> Hash {
    let secret = &clouds.clouds["aws"].1.tenant(&payment().0).unwrap().secret;
    secret.salted_content(&clouds.content("shop", "pay", payload).hash())
}

fn vote_for(clouds: &Clouds, payload: &str) -> Leaf {
    let content = salted(clouds, payload);
    Leaf::Vote(Vote { config: 0, tag: tag(clouds), verdict: Verdict::Confirm, content, envelope: Hash([0; 32]) })
}

/// The payload of the payment that is SEALED at a cloud.
fn sealed(clouds: &Clouds, at: &str) -> Option<&'static str> {
    let (cloud, state) = &clouds.clouds[at];
    let record = state.record_of(&cloud.records, &tag(clouds)).unwrap().filter(|it| it.level == Level::Sealed)?;
    ORDERS[0].into_iter().find(|payload| record.settled == Some(salted(clouds, payload)))
}

/// Whether the checkpoint that a cloud would sign now covers both of gcp's votes on the payment.
fn audits_both(clouds: &Clouds, at: &str) -> bool {
    let (cloud, state) = &clouds.clouds[at];
    let audits = state.note_body().unwrap().audits;
    let record = state.record_of(&cloud.records, &tag(clouds)).unwrap().unwrap();
    let is_audited = |epoch: EpochId, index| audits.iter().any(|it| it.epoch == epoch && it.size > index);

    ORDERS[0].iter().all(|payload| {
        let votes =
            record.votes.iter().filter(|it| it.cloud == id("gcp") && it.vote.content == salted(clouds, payload));
        votes.into_iter().any(|it| is_audited(it.epoch, it.index))
    })
}

fn contradicted_seals(clouds: &Clouds, at: &str) -> Vec<Tag> {
    let (cloud, state) = &clouds.clouds[at];
    state.contradicted_seals(&cloud.records, 9).unwrap()
}

/// aws and azure have voted for different payments. gcp has voted for one of them, and on an invented event, in a chunk
/// that ends before its checkpoint.
struct Dispute {
    clouds: Clouds,
    log: Forged,
    /// A checkpoint that covers the vote on the payment alone. gcp has not shown it yet.
    late: LogChunk,
}

impl Dispute {
    fn new(rules: u32, payload: &str) -> Self {
        let mut clouds = Clouds::under_rules(rules);
        clouds.restarts = true;
        clouds.exchange(&NAMES);
        clouds.submit("aws", "shop", "pay", "100").unwrap();
        clouds.submit("azure", "shop", "pay", "999").unwrap();
        clouds.exchange(&PAIR);

        let mut log = Forged::new(&clouds);
        let heads = PAIR.map(|at| clouds.clouds[at].1.head(&id(at)).unwrap());
        let audits = heads.map(|it| Audit { cloud: it.cloud, epoch: it.epoch, size: it.size, root: it.root });
        log.body.audits = audits.into();
        log.leaves.push(vote_for(&clouds, payload));
        let late = log.chunk(&clouds, 2, 2);

        log.leaves.extend([vote(1, 1), vote(2, 1), vote(3, 1)]);
        for at in PAIR {
            assert_eq!(clouds.ingest(at, log.chunk(&clouds, 1, 4)), Some(ChunkOutcome::Extended { size: 4 }));
        }
        Self { clouds, log, late }
    }

    /// gcp is renewed. Its new log contradicts the vote on the invented event, and then that on the payment.
    fn vote_again(&mut self, payload: &str) {
        let votes = [vote(1, 2), vote_for(&self.clouds, payload)];
        let next = renewed(&mut self.clouds, &self.log, 4, &votes);
        for at in PAIR {
            self.clouds.introduce_all(at);
            self.clouds.ingest(at, next.chunk(&self.clouds, 0, 3));
        }
        self.clouds.exchange(&PAIR);
    }

    fn show_late_checkpoint(&mut self) {
        PAIR.iter().for_each(|at| _ = self.clouds.ingest(at, self.late.clone()));
    }

    /// After all that the correct clouds can tell each other, gcp is convicted and nothing else has happened.
    fn assert_ends_with(&mut self, payload: Option<&str>) {
        self.clouds.exchange(&PAIR);
        for at in PAIR {
            assert!(!audits_both(&self.clouds, at), "{at}");
            assert_eq!(sealed(&self.clouds, at), payload, "{at}");
            assert_eq!(contradicted_seals(&self.clouds, at), [], "{at}");
            assert!(kinds_of_proofs(&self.clouds, at).contains(&"double-vote"), "{at}");
        }
    }
}

#[test]
fn a_double_vote_on_an_invented_event_hides_none_on_a_payment() {
    for [first, second] in ORDERS {
        let mut dispute = Dispute::new(RULES, second);
        dispute.vote_again(first);
        assert!(PAIR.iter().all(|at| dispute.clouds.clouds[*at].1.is_flagged(&id("gcp"))));

        dispute.show_late_checkpoint();
        dispute.assert_ends_with(None);
    }
}

#[test]
fn a_vote_whose_checkpoint_came_first_stays_the_only_one_that_is_audited() {
    for [first, second] in ORDERS {
        let mut dispute = Dispute::new(RULES, first);
        dispute.show_late_checkpoint();
        dispute.vote_again(second);
        dispute.assert_ends_with(Some(first));
    }
}

#[test]
fn rules_12_still_audit_both_votes_when_their_entries_are_applied_again() {
    let outcomes = ORDERS.map(|[first, second]| {
        let mut dispute = Dispute::new(OLD_RULES, second);
        dispute.vote_again(first);
        assert_eq!(sealed(&dispute.clouds, "aws"), Some(first));

        dispute.show_late_checkpoint();
        dispute.clouds.exchange(&PAIR);
        assert!(audits_both(&dispute.clouds, "aws") && kinds_of_proofs(&dispute.clouds, "aws").is_empty());
        assert_eq!(contradicted_seals(&dispute.clouds, "aws"), []);
        sealed(&dispute.clouds, "aws")
    });

    // So in one of the two orders, the content has moved.
    assert_eq!(outcomes[0], outcomes[1]);
}

#[test]
fn a_double_vote_that_rules_12_dropped_is_found_by_the_upgrade() {
    // A tail from before rules 11 has no checkpoint, so nothing can be proven until the late one arrives.
    for (rules, is_provable) in [(OLD_RULES, true), (PEERS_SINCE - 1, false)] {
        for [first, second] in ORDERS {
            let mut dispute = Dispute::new(rules, second);
            dispute.vote_again(first);
            dispute.clouds.adopt(RULES);
            assert_eq!(dispute.clouds.clouds["aws"].1.is_flagged(&id("gcp")), is_provable);

            dispute.show_late_checkpoint();
            dispute.assert_ends_with(Some(first));
        }
    }
}

#[test]
fn of_two_votes_that_cannot_be_proven_only_one_is_audited() {
    for [first, second] in ORDERS {
        let mut dispute = Dispute::new(PEERS_SINCE - 1, second);
        dispute.clouds.adopt(RULES);
        dispute.vote_again(first);
        assert!(kinds_of_proofs(&dispute.clouds, "aws").is_empty());

        dispute.show_late_checkpoint();
        dispute.assert_ends_with(Some(first));
    }
}

#[test]
fn a_sealed_content_stays_when_the_audits_of_a_lie_under_rules_12_arrive() {
    for [first, second] in ORDERS {
        let mut dispute = Dispute::new(OLD_RULES, second);
        dispute.vote_again(first);
        dispute.show_late_checkpoint();

        let clouds = &mut dispute.clouds;
        clouds.adopt(RULES);
        clouds.exchange(&PAIR);

        for at in PAIR {
            assert_eq!((sealed(clouds, at), contradicted_seals(clouds, at)), (Some(first), vec![tag(clouds)]));
            assert!(clouds.show(at, "shop", "pay").starts_with("SEALED REVIEW CONFLICT"));

            let ((cloud, state), (tenant, key)) = (&clouds.clouds[at], payment());
            let certificate = state.certificate(&cloud.records, &clouds.note(at).unwrap(), &tenant, &key).unwrap();
            let bytes = certificate.expect("the first content has a certificate").bytes();
            Certificate::verify(&bytes, &clouds.trust()).unwrap();
            assert!(bytes.array_windows().any(|it: &[u8; 7]| it[..4] == [0, 0, 0, 3] && it[4..] == *first.as_bytes()));
        }
    }
}

#[test]
fn a_renewed_cloud_does_not_take_back_its_audits_of_both_votes() {
    let mut dispute = Dispute::new(OLD_RULES, "999");
    dispute.vote_again("100");
    dispute.show_late_checkpoint();

    let clouds = &mut dispute.clouds;
    clouds.exchange(&PAIR);
    clouds.adopt(RULES);
    let old = LogChunk::of_note(clouds.note("aws").unwrap());
    clouds.renew("aws");
    clouds.exchange(&PAIR);
    clouds.ingest("aws", old);

    assert!(audits_both(clouds, "azure") && !audits_both(clouds, "aws"));
}

#[test]
fn a_convicted_clouds_testimony_from_a_third_branch_counts_as_audited_by_nobody() {
    for (rules, expected) in [(OLD_RULES, ORDERS[0].map(Some)), (RULES, [None; 2])] {
        let mut clouds = Clouds::under_rules(rules);
        clouds.exchange(&NAMES);
        let start = Forged::new(&clouds);
        PAIR.iter().zip(ORDERS[0]).for_each(|(at, payload)| _ = clouds.submit(at, "shop", "pay", payload).unwrap());

        // Each cloud audits a branch with a vote for its own payment. A further branch has that vote too.
        let heads = PAIR.map(|at| clouds.clouds[at].1.head(&id(at)).unwrap());
        let audits = heads.map(|it| Audit { cloud: it.cloud, epoch: it.epoch, size: it.size, root: it.root });
        let mut statements = Vec::new();
        for (at, payload) in PAIR.into_iter().zip(ORDERS[0]) {
            let leaf = vote_for(&clouds, payload);
            let mut log = Forged { body: start.body.clone(), leaves: vec![leaf.clone()] };
            statements.push(Statement { note: log.chunk(&clouds, 0, 1).note, index: 0, leaf, proof: Vec::new() });

            log.leaves.splice(..0, start.leaves.clone());
            log.body.audits = audits.to_vec();
            clouds.ingest(at, log.chunk(&clouds, 0, log.leaves.len()));
        }

        // The renewal closes that log, so that the other cloud's audit of it is unreadable.
        clouds.rotate("gcp");
        PAIR.iter().for_each(|at| clouds.introduce_all(at));
        clouds.exchange(&PAIR);

        let fork = evidence::Evidence::fork_at_size(statements[0].note.clone(), statements[1].note.clone());
        for (at, statement) in PAIR.into_iter().zip(statements) {
            clouds.must(at, Command::Evidence(evidence::Command::Accuse(Box::new(fork.clone()))));
            clouds.must(at, Command::Evidence(evidence::Command::Testify(Box::new(statement))));
        }
        clouds.exchange(&PAIR);

        assert_eq!(PAIR.map(|at| sealed(&clouds, at)), expected, "rules {rules}");

        // The correct clouds' own testimony still counts, so both learn of the conflict.
        let is_conflict = |at: &&str| clouds.show(at, "shop", "pay").starts_with("FINAL REVIEW CONFLICT");
        assert_eq!(PAIR.iter().all(is_conflict), rules == RULES);
    }
}

#[test]
fn a_double_vote_within_a_tail_convicts_at_once() {
    let mut clouds = Clouds::default();
    let mut log = Forged::new(&clouds);
    log.leaves.extend([vote(1, 1), vote(1, 2), vote(2, 1), vote(3, 1)]);
    clouds.ingest("aws", log.chunk(&clouds, 0, 4));
    clouds.exchange(&PAIR);

    assert_eq!(PAIR.map(|at| kinds_of_proofs(&clouds, at)), [["double-vote"]; 2]);
}

#[test]
fn an_epoch_that_leaves_out_an_audited_vote_may_not_contradict_it() {
    let mut dispute = Dispute::new(RULES, "100");
    dispute.show_late_checkpoint();

    // The third epoch continues from an empty second one, as if no cloud held any of gcp's leaves.
    let clouds = &mut dispute.clouds;
    let second = renewed(clouds, &dispute.log, 4, &[]);
    let votes = [vote(1, 2), vote_for(clouds, "999")];
    let third = renewed(clouds, &second, 0, &votes);
    for at in PAIR {
        clouds.introduce_all(at);
        clouds.ingest(at, third.chunk(clouds, 0, 3));
        assert!(!audits_both(clouds, at) && clouds.clouds[at].1.is_flagged(&id("gcp")), "{at}");
    }
}

#[test]
fn a_void_vote_in_a_restored_clouds_tail_does_not_stop_the_audit_of_an_honest_cloud() {
    for rules in [OLD_RULES, RULES] {
        let mut clouds = Clouds::under_rules(rules);
        clouds.exchange(&NAMES);

        // Only aws gets gcp's vote, without its body and in a chunk that ends before its checkpoint.
        for event in ["pay", "b", "c", "d"] {
            clouds.submit("gcp", "shop", event, "100").unwrap();
        }
        clouds.ingest("aws", Forged::new(&clouds).chunk(&clouds, 1, 4));
        let backup = clouds.back_up("aws");

        clouds.lose("gcp");
        clouds.reopen("gcp");
        clouds.restore(&backup);
        NAMES.iter().for_each(|at| clouds.introduce_all(at));
        clouds.exchange(&NAMES);

        // The second vote is cast before the upgrade, and another one after it.
        clouds.submit("gcp", "shop", "pay", "999").unwrap();
        clouds.exchange(&NAMES);
        clouds.adopt(RULES);
        clouds.submit("gcp", "shop", "b", "999").unwrap();
        clouds.exchange(&NAMES);

        assert!(clouds.show("aws", "shop", "pay").contains("gcp confirms ? (audited by nobody)"));
        for at in NAMES {
            assert!(["pay", "b"].iter().all(|event| clouds.show(at, "shop", event).starts_with("SEALED")), "{at}");
            assert!(kinds_of_proofs(&clouds, at).is_empty(), "{at}");
        }
    }
}

#[test]
fn votes_on_invented_events_hide_no_missing_body_from_a_replacement() {
    let mut clouds = Clouds::default();
    clouds.withheld = Some(tag(&clouds));
    clouds.submit("azure", "shop", "pay", "100").unwrap();
    clouds.send_log(&id("azure"), "azure", "aws");

    // The invented tags sort before any real one.
    let mut log = Forged::new(&clouds);
    log.leaves.push(vote_for(&clouds, "100"));
    for page in 0..3 {
        let first = if page == 0 { 0 } else { log.leaves.len() };
        log.leaves.extend((0..2000_u16).map(|number| {
            let mut tag = [0; 32];
            tag[30..].copy_from_slice(&(2000 * page + number).to_be_bytes());
            Leaf::Held { config: 0, tag: Tag(tag) }
        }));
        clouds.ingest("aws", log.chunk(&clouds, first, log.leaves.len()));
    }

    let (cloud, state) = &clouds.clouds["aws"];
    assert_eq!(state.lacks_bodies_of(&cloud.records).unwrap(), [id("azure"), id("gcp")]);
}
