//! One order: all honest clouds list each confirmed event once, at the same position.

use super::*;
use tercet_core::audit::{Head, Listed, MAX_PAGE, Urgency};
use tercet_core::mirrors::LogChunk;
use tercet_core::transparency::{self, Frontier, Leaf, SignedNote, Verdict, leaf_hash};

const TWO: [&str; 2] = ["aws", "azure"];

fn three() -> Register {
    Register::default()
}

/// The listed events of the tenants `shop` and `bank`, as `ID=PAYLOAD`, sorted.
fn events(register: &Register, label: &str) -> Vec<String> {
    let (state, records) = at(register, label);
    let bodies = entries(register, label).into_iter().filter_map(|it| audit::body_of(state, records, &it).unwrap());
    let contents = bodies.map(|body| body.content).filter(|content| !content.tenant.is_reserved());
    let mut events: Vec<String> =
        contents.map(|it| format!("{}={}", it.key.id(), String::from_utf8_lossy(&it.payload))).collect();
    events.sort();
    events
}

/// A cloud's operator answers an event of the tenant `bank`.
fn decide(register: &mut Register, label: &str, event: &str, payload: &str, verdict: Verdict) {
    register.clouds.submit(label, "bank", event, payload).unwrap();
    register.clouds.decide(label, event, payload, verdict).unwrap();
}

fn confirm(register: &mut Register, label: &str, event: &str, payload: &str) {
    decide(register, label, event, payload, Verdict::Confirm);
}

fn renew(register: &mut Register, label: &str) {
    register.clouds.lose(label);
    register.clouds.reopen(label);
    NAMES.iter().for_each(|label| register.clouds.introduce_all(label));
}

#[track_caller]
fn assert_same_log(register: &Register, labels: &[&str]) {
    let log = entries(register, labels[0]);
    labels.iter().for_each(|label| assert_eq!(entries(register, label), log, "{label}"));
    for (position, entry) in (0..).zip(&log) {
        assert_eq!(audit::position(at(register, labels[0]).1, &entry.tag).unwrap(), Some(position), "listed twice");
    }
}

#[test]
fn nothing_is_stored_until_the_first_request_and_then_stored_events_are_covered() {
    let mut register = three();
    register.clouds.submit("gcp", "shop", "old", "1").unwrap();
    register.put("aws", "ann", "account", "eve", json!({}));
    register.settle(&NAMES);
    assert!(at(&register, "aws").1.0.keys().all(|key| !b"LX012".contains(&key[0])));
    let request = register.put("aws", "ann", "snapshot-request", "cluster", json!({"serial": 1}));
    register.settle(&NAMES);
    let urgency = |register: &Register| audit::urgency(at(register, "gcp").0, at(register, "gcp").1).unwrap();
    assert_eq!(urgency(&register), Urgency::Now);
    cut_by(&mut register, &NAMES, 2);
    assert_eq!(urgency(&register), Urgency::Soon, "the request itself is not listed yet");
    assert_eq!(cut(&mut register), 2);
    assert_eq!((events(&register, "gcp"), urgency(&register)), (vec!["old=1".to_owned()], Urgency::Usual));
    assert_eq!(audit::cut_of_change(at(&register, "gcp").0, at(&register, "gcp").1, &request), Ok(Some(2)));
}

#[test]
fn rule_1_the_register_refuses_a_cut_that_goes_back_or_too_far() {
    let mut register = three();
    let first = cut_by(&mut register, &NAMES, MAX_ADVANCE);
    assert_eq!(Cut::decode(&first.bytes()), Ok(first.clone()));
    let spoilers: [fn(&mut Cut, &Cut); 6] = [
        |cut, first| cut.heads[0].size = first.heads[0].size + MAX_ADVANCE + 1,
        |cut, first| cut.heads[0].size = first.heads[0].size - 1,
        |cut, _| cut.heads.truncate(cut.heads.len() - 1),
        |cut, _| cut.number += 1,
        |cut, _| cut.previous = Hash([1; 32]),
        |cut, first| cut.size = first.size - 1,
    ];
    for spoil in spoilers {
        let mut cut = propose(&register, "aws", MAX_ADVANCE).cut().clone();
        spoil(&mut cut, &first);
        for label in TWO {
            vote(&mut register, label, &cut);
            register.settle(&NAMES);
        }
        assert_eq!(audit::latest_cut(at(&register, "gcp").1), Ok(Some(first.clone())), "{cut:?}");
    }
    let deleted = register.put("aws", "ann", CUT, CUT_NAME, serde_json::Value::Null);
    register.settle(&NAMES);
    assert!(register.refusal("gcp", &deleted).is_some());
    assert_eq!(cut(&mut register), 2);
}

#[test]
fn rule_2_an_event_joins_at_the_first_cut_with_matching_confirmations_of_a_quorum() {
    let mut register = three();
    for event in ["alone", "later", "rejected"] {
        confirm(&mut register, "aws", event, "1");
    }
    decide(&mut register, "gcp", "rejected", "1", Verdict::RejectOperator);
    decide(&mut register, "azure", "rejected", "1", Verdict::RejectOperator);
    for (label, payload) in NAMES.into_iter().zip(["1", "2", "2"]) {
        confirm(&mut register, label, "outvoted", payload);
    }
    for (label, payload) in NAMES.into_iter().zip(["1", "2", "3"]) {
        confirm(&mut register, label, "split", payload);
    }
    cut(&mut register);
    assert_eq!(events(&register, "aws"), ["outvoted=2"]);
    register.clouds.decide("gcp", "later", "1", Verdict::Confirm).unwrap();
    cut(&mut register);
    assert_eq!(events(&register, "azure"), ["later=1", "outvoted=2"]);
    assert_same_log(&register, &NAMES);
}

#[test]
fn rule_2_a_quorum_is_a_weight() {
    let mut register = Register::of(Clouds::new([2, 2, 1], 4));
    for (event, other) in [("heavy", "azure"), ("light", "gcp")] {
        ["aws", other].iter().for_each(|label| confirm(&mut register, label, event, "1"));
    }
    cut(&mut register);
    assert_eq!(events(&register, "gcp"), ["heavy=1"]);
}

/// gcp shows aws one more leaf, under a valid note. Returns the head that has it.
fn forge(register: &mut Register, leaf: Leaf) -> Head {
    let (gcp, (state, records)) = (id("gcp"), at(register, "gcp"));
    let (mut body, mut frontier) = (state.note_body().unwrap(), Frontier::default());
    let first_index = body.size;
    let leaves = (0..first_index).map(|index| state.leaf(records, &gcp, index).unwrap().unwrap());
    leaves.chain([leaf.clone()]).for_each(|leaf| frontier.append(leaf_hash(&leaf.bytes())));
    (body.size, body.root) = (frontier.size(), frontier.root());
    let head = Head { cloud: gcp.clone(), epoch: body.origin.epoch, size: body.size, root: body.root };
    let signatures = vec![body.sign(&"gcp-1".parse().unwrap(), &register.clouds.clouds["gcp"].0.key)];
    let (note, epoch, leaves) = (SignedNote { body, signatures }, head.epoch, vec![leaf]);
    let chunk = LogChunk { cloud: gcp, epoch, first_index, leaves, note, consistency: Vec::new(), bodies: Vec::new() };
    register.clouds.ingest("aws", chunk);
    head
}

#[test]
fn rule_2_only_a_clouds_first_vote_counts() {
    for is_cut_between in [false, true] {
        let mut register = three();
        confirm(&mut register, "gcp", "twice", "2");
        confirm(&mut register, "aws", "twice", "1");
        let (state, records) = at(&register, "aws");
        let honest = state.leaf(records, &id("aws"), state.own_size() - 1).unwrap().unwrap();
        register.settle(&NAMES);
        if is_cut_between {
            cut(&mut register);
        }
        // A cut that was agreed before the second vote convicted gcp.
        let mut cut = draft(&register, "aws", MAX_ADVANCE);
        cut.heads[2] = forge(&mut register, honest.clone());
        let page = derive(&register, "aws", &cut).unwrap().page(at(&register, "aws").1, cut.size).unwrap();
        assert!(!page.entries.is_empty() && page.entries.iter().all(|entry| Some(entry.tag) != honest.tag()));
    }
}

#[test]
fn rule_3_the_log_is_one_tree_sorted_by_tag_within_each_cut() {
    let mut register = three();
    for round in 0..3 {
        for n in 0..13 {
            register.clouds.submit(NAMES[n % 3], "shop", &format!("{round}-{n}"), "1").unwrap();
        }
        cut(&mut register);
    }
    let (records, log) = (at(&register, "gcp").1, entries(&register, "gcp"));
    let (mut tree, mut cuts, size) = (Frontier::default(), Frontier::default(), log.len() as u64);
    for stored in (1..=3).map(|number| audit::cut(records, number).unwrap().unwrap()) {
        let own = &log[stored.first as usize..stored.cut.size as usize];
        assert!(own.len() > 13 && own.is_sorted_by(|one, other| one.tag < other.tag));
        own.iter().for_each(|entry| tree.append(leaf_hash(&[entry.tag.0, entry.content.0].concat())));
        cuts.append(leaf_hash(&stored.cut.bytes()));
        assert_eq!((tree.size(), tree.root()), (stored.cut.size, stored.cut.root));
        assert_eq!(audit::cuts_root(records, stored.cut.number), Ok(cuts.root()));
        assert_eq!(audit::cut_at(records, stored.first), Ok(Some(stored)));
    }
    for (position, entry) in (0..).zip(&log) {
        let proof = audit::inclusion_proof(records, position, size).unwrap();
        assert_eq!(transparency::root_from_inclusion(entry.leaf_hash(), position, size, &proof), Some(tree.root()));
    }
    let (second, proof) = (audit::cut(records, 2).unwrap().unwrap(), audit::cut_proof(records, 2, 3).unwrap());
    assert_eq!(transparency::root_from_inclusion(second.hash, 1, 3, &proof), Some(cuts.root()));
}

#[test]
fn rule_3_the_events_that_carry_a_cut_are_no_reason_for_another() {
    let mut register = three();
    let has_news = |register: &Register| {
        let (next, (state, records)) = (propose(register, "aws", MAX_ADVANCE), at(register, "aws"));
        assert!(next.cut().size > last(register, "aws").size);
        next.has_news(state, records).unwrap()
    };
    cut(&mut register);
    assert!(!has_news(&register));
    register.clouds.submit("gcp", "shop", "new", "1").unwrap();
    register.settle(&NAMES);
    assert!(has_news(&register));
}

#[test]
fn rule_4_a_cloud_adopts_only_heads_that_it_holds_and_a_root_that_it_derives() {
    let mut register = three();
    register.clouds.submit("aws", "shop", "order", "1").unwrap();
    let early = propose(&register, "aws", MAX_ADVANCE).cut().clone();
    assert!(verify(&register, "azure", &early).unwrap_err().contains("does not hold"));
    register.settle(&NAMES);
    let good = propose(&register, "aws", MAX_ADVANCE).cut().clone();
    assert_eq!(verify(&register, "azure", &good), Ok(()));
    // It names the votes on the order, and leaves the order out.
    let censored = Cut { size: early.size, root: early.root, ..good.clone() };
    assert_eq!(verify(&register, "azure", &censored), Err("another root".into()));
    let mut framed = good.clone();
    framed.convicted = vec![framed.heads.pop().unwrap().epoch];
    assert!(verify(&register, "azure", &framed).unwrap_err().contains("not convicted"));
}

#[test]
fn rule_4_a_head_is_recent_or_at_its_limit() {
    let mut register = three();
    let (before, old) = (Cut::default(), draft(&register, "aws", MAX_ADVANCE));
    confirm(&mut register, "gcp", "order", "1");
    register.settle(&NAMES);
    let view = draft(&register, "azure", u64::MAX);
    assert!(audit::stale_clouds(&before, &old, &view).contains(&id("gcp")));
    assert_eq!(audit::stale_clouds(&before, &view, &old), []);
    let (mut full, mut far) = (view.clone(), view);
    (full.heads[2].size, far.heads[2].size) = (MAX_ADVANCE, 2 * MAX_ADVANCE);
    assert_eq!(audit::stale_clouds(&before, &full, &far), []);
}

#[test]
fn rule_4_one_of_two_competing_cuts_comes_into_force_and_one_cloud_alone_makes_none() {
    let mut register = three();
    let cuts = [("aws", 1), ("gcp", MAX_ADVANCE)].map(|(label, limit)| {
        let cut = propose(&register, label, limit).cut().clone();
        vote(&mut register, label, &cut);
        cut
    });
    register.settle(&NAMES);
    assert_eq!((audit::latest_cut(at(&register, "aws").1), proposals(&register, "azure").len()), (Ok(None), 2));
    cuts.iter().for_each(|cut| vote(&mut register, "azure", cut));
    assert_eq!(proposals(&register, "azure"), []);
    register.settle(&NAMES);
    NAMES.iter().for_each(|label| assert_eq!(list(&mut register, label, &[]), 0));
    assert!(cuts.contains(&last(&register, "gcp")));
    assert_same_log(&register, &NAMES);
}

#[test]
fn rule_5_the_late_votes_of_an_absent_cloud_list_nothing_twice() {
    let mut register = three();
    cut(&mut register);
    let absent = at(&register, "aws").0.head(&id("gcp")).unwrap();
    for event in ["a", "b", "c"] {
        register.clouds.submit("aws", "shop", event, "1").unwrap();
        register.settle(&TWO);
        let cut = cut_by(&mut register, &TWO, MAX_ADVANCE);
        assert_eq!(cut.size_of(&absent.epoch), absent.size);
    }
    let is_provisional = |register: &Register| {
        audit::is_provisional(at(register, "aws").0.register(), &audit::cut(at(register, "aws").1, 4).unwrap().unwrap())
    };
    assert!(is_provisional(&register));
    register.settle(&NAMES);
    assert_eq!(list(&mut register, "gcp", &[]), 0);
    cut_by(&mut register, &["gcp", "aws", "azure"], MAX_ADVANCE);
    assert_eq!(events(&register, "gcp"), ["a=1", "b=1", "c=1"]);
    assert_same_log(&register, &NAMES);
    assert!(!is_provisional(&register));
}

#[test]
fn rule_5_two_repeated_votes_and_a_late_one_list_nothing_twice() {
    let mut register = three();
    register.clouds.submit("aws", "bank", "a", "1").unwrap();
    register.clouds.exchange(&NAMES);
    for label in ["gcp", "azure"] {
        register.clouds.decide(label, "a", "1", Verdict::Confirm).unwrap();
        TWO.iter().filter(|to| **to != label).for_each(|to| _ = register.clouds.send(label, to));
    }
    register.settle(&TWO);
    cut_by(&mut register, &TWO, MAX_ADVANCE);
    assert_eq!(events(&register, "aws"), ["a=1"]);

    // gcp has not audited azure's vote, and azure is renewed before it has audited gcp's repeat.
    for label in ["gcp", "azure"] {
        renew(&mut register, label);
        while NAMES.iter().any(|from| *from != label && register.clouds.send(from, label)) {}
    }
    register.clouds.decide("aws", "a", "1", Verdict::Confirm).unwrap();
    register.settle(&NAMES);
    let (state, records) = at(&register, "aws");
    let content = register.clouds.content("bank", "a", "1");
    assert_eq!(state.event(records, &content.tenant, &content.key).unwrap().unwrap().record.votes.len(), 5);

    NAMES.iter().for_each(|label| _ = list(&mut register, label, &["aws"]));
    cut(&mut register);
    assert_eq!(events(&register, "aws"), ["a=1"]);
}

#[test]
fn rule_5_a_closed_epoch_ends_where_its_successor_says() {
    let mut register = three();
    cut(&mut register);
    confirm(&mut register, "gcp", "kept", "1");
    register.clouds.send_log(&id("gcp"), "gcp", "aws");
    let end = at(&register, "aws").0.head(&id("gcp")).unwrap();
    confirm(&mut register, "gcp", "void", "1");
    ["kept", "void"].iter().for_each(|event| confirm(&mut register, "azure", event, "1"));
    renew(&mut register, "gcp");
    register.settle(&NAMES);
    register.clouds.submit("gcp", "shop", "new", "1").unwrap();
    register.settle(&NAMES);
    assert_eq!(list(&mut register, "gcp", &[]), 0, "a renewed cloud derives the log again");
    let mut skipping = draft(&register, "aws", MAX_ADVANCE);
    let old = last(&register, "aws").head(&end.epoch).unwrap().clone();
    *skipping.heads.iter_mut().find(|head| head.epoch == end.epoch).unwrap() = old;
    assert!(verify(&register, "azure", &skipping).unwrap_err().contains("skips the end"));
    let cut = cut_by(&mut register, &["gcp", "azure", "aws"], MAX_ADVANCE);
    assert_eq!((cut.heads.len(), cut.size_of(&end.epoch)), (4, end.size));
    assert_eq!(events(&register, "aws"), ["kept=1", "new=1"]);
    assert_same_log(&register, &NAMES);
}

#[test]
fn rule_5_a_convicted_epoch_lists_nothing_more() {
    let mut register = three();
    ["aws", "gcp"].iter().for_each(|label| confirm(&mut register, label, "listed", "1"));
    cut(&mut register);
    ["aws", "gcp"].iter().for_each(|label| confirm(&mut register, label, "unlisted", "1"));
    register.settle(&NAMES);
    let trusting = propose(&register, "aws", MAX_ADVANCE).cut().clone();
    register.clouds.twin("gcp");
    for (liar, payload, to) in [("gcp", "1", "aws"), ("gcp-twin", "2", "azure")] {
        confirm(&mut register, liar, "lie", payload);
        register.clouds.send_log(&id("gcp"), liar, to);
    }
    register.settle(&TWO);
    assert!(verify(&register, "azure", &trusting).unwrap_err().contains("convicted"));
    let cut = cut_by(&mut register, &TWO, MAX_ADVANCE);
    assert_eq!((cut.heads.len(), cut.convicted.len()), (2, 1));
    assert_eq!(events(&register, "azure"), ["listed=1"]);
    let (state, records) = at(&register, "aws");
    assert!(
        !audit::is_provisional(state.register(), &audit::last_cut(records).unwrap().unwrap()),
        "the other two suffice"
    );
    for event in ["listed", "unlisted"] {
        register.clouds.decide("azure", event, "1", Verdict::Confirm).unwrap();
    }
    register.settle(&TWO);
    cut_by(&mut register, &TWO, MAX_ADVANCE);
    assert_eq!(events(&register, "azure"), ["listed=1", "unlisted=1"]);
    assert_same_log(&register, &TWO);
}

/// Like `settle`, without the search for forks, which takes long in long logs.
fn flow(register: &mut Register) {
    for _ in 0..8 {
        for (from, to) in [("aws", "azure"), ("azure", "aws")] {
            register.clouds.send_log(&id(from), from, to);
            register.clouds.send_rest(from, to);
            register.clouds.send_message(from, to);
            register.pass(to, 300);
        }
    }
}

#[test]
fn rule_6_a_cut_is_appended_in_pages_and_each_is_checked_against_its_root() {
    let mut register = three();
    for batch in 0..2 {
        for n in 0..MAX_PAGE / 2 + 10 {
            register.clouds.submit("aws", "shop", &format!("{batch}-{n}"), "1").unwrap();
        }
        flow(&mut register);
    }
    let derived = propose(&register, "aws", MAX_ADVANCE);
    for label in TWO {
        vote(&mut register, label, derived.cut());
        flow(&mut register);
    }
    let [first, second] = [0, MAX_PAGE as u64].map(|from| derived.page(at(&register, "aws").1, from).unwrap());
    let spoilers: [fn(&mut Page); 4] = [
        |page| page.entries[7].content.0[0] ^= 1,
        |page| page.entries.swap(0, 1),
        |page| page.entries.truncate(9),
        |page| page.proof.push(Hash([0; 32])),
    ];
    assert!(append(&mut register, "aws", second.clone()).is_err(), "a gap");
    for page in [first, second] {
        assert_eq!(audit::listed(at(&register, "aws").1), Ok(Listed::default()), "half a cut is not shown");
        for spoil in spoilers {
            let mut spoiled = page.clone();
            spoil(&mut spoiled);
            assert!(append(&mut register, "aws", spoiled).is_err());
        }
        append(&mut register, "aws", page.clone()).unwrap();
        assert!(append(&mut register, "aws", page).is_err(), "a repetition");
    }
    while let Some(next) = audit::unlisted(at(&register, "azure").1).unwrap() {
        let fetched = Page::stored(at(&register, "aws").1, 1, next.next).unwrap().unwrap();
        append(&mut register, "azure", fetched).unwrap();
    }
    assert_eq!(events(&register, "azure").len(), MAX_PAGE + 20);
    assert_eq!(audit::root(at(&register, "azure").1, derived.cut().size), Ok(derived.cut().root));
    assert_same_log(&register, &TWO);
}

#[test]
fn rule_6_a_rolled_back_cut_is_truncated_and_the_other_forks_entries_are_fetched() {
    let mut register = three();
    cut(&mut register);
    register.clouds.twin("gcp");
    let links = [("aws", "gcp", "left"), ("azure", "gcp-twin", "right")].map(|(honest, liar, event)| {
        register.clouds.submit(liar, "shop", event, "1").unwrap();
        register.settle(&[honest, liar]);
        cut_by(&mut register, &[honest, liar], MAX_ADVANCE);
        assert_eq!(events(&register, honest), [format!("{event}=1")]);
        let stored = audit::cut(at(&register, honest).1, 2).unwrap().unwrap();
        assert!(audit::is_provisional(at(&register, honest).0.register(), &stored));
        stored.link
    });
    register.settle(&TWO);
    let kept = TWO.map(|label| audit::cut(at(&register, label).1, 2).unwrap().map(|it| it.link));
    assert!(kept == [Some(links[0]), None] || kept == [None, Some(links[1])], "{kept:?}");
    let (loser, lost) = if kept[0].is_none() { ("aws", "left") } else { ("azure", "right") };
    let (state, records) = at(&register, loser);
    let tag = state.tag(&TenantId::new("shop").unwrap(), &EventKey::new("", lost).unwrap()).unwrap();
    assert_eq!((audit::listed(records).unwrap().cut, audit::position(records, &tag)), (1, Ok(None)));
    assert_eq!(list(&mut register, loser, &TWO), 1);
    assert_eq!(audit::position(at(&register, loser).1, &tag), Ok(None));
    cut_by(&mut register, &TWO, MAX_ADVANCE);
    assert_eq!(events(&register, loser), ["left=1", "right=1"]);
    assert_same_log(&register, &TWO);
}

/// Submissions as (cloud, event, payload), the clouds in the order proposer, voter, third, whether the third is up, and the cut's limit.
type Round = (Vec<(usize, u8, bool)>, Vec<&'static str>, bool, u64);

fn round() -> impl Strategy<Value = Round> {
    let submissions = prop::collection::vec((0..3_usize, 0..16_u8, prop::bool::weighted(0.3)), 0..10);
    (submissions, Just(NAMES.to_vec()).prop_shuffle(), any::<bool>(), 1..16_u64)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, failure_persistence: None, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn histories_with_outages_and_a_renewal_list_exactly_the_confirmed_events(rounds in prop::collection::vec(round(), 5)) {
        let mut register = three();
        for (number, (submissions, mut labels, is_third_up, limit)) in rounds.into_iter().enumerate() {
            if number == 3 {
                renew(&mut register, labels[0]);
                register.settle(&NAMES);
            }
            for (cloud, event, is_other) in submissions {
                // It is refused if that cloud has voted for another content.
                let _ = register.clouds.submit(NAMES[cloud], "shop", &event.to_string(), &is_other.to_string());
            }
            labels.truncate(2 + usize::from(is_third_up));
            register.settle(&labels);
            labels.iter().for_each(|label| assert_eq!(list(&mut register, label, &[]), 0));
            cut_by(&mut register, &labels, limit);
        }
        register.settle(&NAMES);
        NAMES.iter().for_each(|label| assert_eq!(list(&mut register, label, &[]), 0));
        cut(&mut register);
        assert_same_log(&register, &NAMES);
        let ((state, records), shop) = (at(&register, "gcp"), TenantId::new("shop").unwrap());
        for (_, event) in state.events(records, &shop, 0, 100).unwrap() {
            let position = audit::position(records, &event.tag).unwrap();
            prop_assert_eq!(position.map(|at| audit::entries(records, at, 1).unwrap()[0].content), event.settled);
        }
    }
}
