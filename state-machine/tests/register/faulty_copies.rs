//! Queue input that no correct cloud sends. gcp is faulty, and the queue is `post/jobs`.

use super::queues::{Script, jobs};
use super::*;
use proptest::sample::select;
use serde::Serialize;
use tercet_core::codec;
use tercet_core::content::{Content, MAX_PAYLOAD_BYTES};
use tercet_core::queues::admission::{Excess, MIN_COPIES_ROOM};
use tercet_core::queues::copies::{CopyBatch, MAX_UNREAD_MS};
use tercet_core::queues::message::Key;
use tercet_core::queues::{self, MAX_BATCH, MAX_QUEUES, Options, QueueName, Receipt, Request, Settlement, Stage, Step};
use tercet_core::time::Millis;

/// The encoding of a copy, with fields that a test may choose.
#[derive(Debug, Clone, Serialize)]
enum Copied {
    /// The message, its turns, its targets and those that are done, its delay and its TTL.
    Held(Content, u32, [u8; 2], u64, Option<u64>),
    Ended(Key, Stage, Hash, Option<Receipt>, [u8; 2]),
    Stamped(Content, u32, [u8; 2], u64, Option<u64>, Delivery),
    State(Key, Delivery),
}

/// Three stamps, the attempt, the receipt, the tries, the turns, the delay and the lease.
type Delivery = ([(u64, u32, u64); 3], Option<u64>, Option<Receipt>, u64, u32, u64, Option<(u64, u64)>);

fn recoded<T: serde::de::DeserializeOwned>(value: impl Serialize) -> T {
    codec::decode(&codec::encode(&value)).unwrap()
}

fn parcel_of(queues: Vec<(QueueName, &[Copied])>) -> CopyBatch {
    recoded(([u64::MAX; 7], queues))
}

fn parcel(copies: &[Copied]) -> CopyBatch {
    parcel_of(copies.chunks(MAX_BATCH).map(|copies| (jobs(), copies)).collect())
}

fn message(n: usize, after: &[usize]) -> Content {
    let after = Vec::from_iter(after.iter().map(usize::to_string)).join(" ");
    Content {
        tenant: jobs().tenant,
        key: EventKey::new(jobs().source(), n.to_string()).unwrap(),
        attributes: vec![("after".into(), after)],
        content_type: String::new(),
        payload: Vec::new(),
        supersedes: None,
    }
}

fn key_of(n: usize) -> Key {
    Key::of(&n.to_string())
}

fn held(message: Content) -> Copied {
    Copied::Held(message, 0, [0; 2], 0, None)
}

fn large(n: usize) -> Copied {
    held(Content { payload: vec![0; MAX_PAYLOAD_BYTES], ..message(n, &[]) })
}

fn ended(key: Key, stage: Stage) -> Copied {
    Copied::Ended(key, stage, Hash([0; 32]), None, [0; 2])
}

impl Script {
    fn with(rules: u32, spec: serde_json::Value) -> Self {
        let mut script = Self::default();
        script.register = Register::under_rules(rules);
        script.declare(&NAMES, spec.as_object().unwrap().clone());
        script
    }

    fn plain() -> Self {
        Self::with(register::RULES, json!({ "home": "aws" }))
    }

    /// Applies a parcel without any check, as the replay of an older version's Raft log does.
    fn store(&mut self, at: &str, from: &str, parcel: CopyBatch) {
        let command = queues::Command { session: self.session(at), step: Step::Copy { from: id(from), parcel } };
        self.register.clouds.must(at, Command::Queues(Box::new(command)));
    }

    /// Sends aws's copies to azure. Each parcel must be admitted, and there must be an end.
    fn relay(&mut self) {
        for _ in 0..20 {
            let clouds = &self.register.clouds.clouds;
            let ((cloud, state), has) = (&clouds["aws"], clouds["azure"].1.queues().has(self.session("azure")));
            let pages = state.queues().pages_upto(&cloud.records, &has.read[0]).unwrap();
            let has = if pages < state.queues().trimmed_pages() { has.only_of(0) } else { has };
            let Some(mut parcel) =
                state.queues().parcel(&cloud.records, pages, &has, Millis(state.now().0 + 1_000)).unwrap()
            else {
                return;
            };
            assert!(parcel.admit());
            self.store("azure", "aws", parcel);
        }
        panic!("azure does not catch up");
    }

    fn stage(&self, at: &str, n: usize) -> Option<Stage> {
        self.find(at, key_of(n)).map(|shown| shown.stage)
    }

    fn excess(&self, parcel: &mut CopyBatch, min_room: (u64, u64)) -> Vec<Excess> {
        let (cloud, state) = &self.register.clouds.clouds["aws"];
        let excess = state.queues().excess(&cloud.records, parcel, min_room).unwrap();
        state.queues().remove_excess(parcel, &excess);
        excess.into_values().collect()
    }
}

#[test]
fn a_long_chain_of_dead_letters_is_released_on_a_small_stack() {
    const LAST: usize = 5_000;
    // Under later rules a dead letter releases nothing.
    let mut script = Script::with(12, json!({ "home": "aws" }));
    let link = |n| [0, 1].map(|turns| Copied::Held(message(n, &[n - 1]), turns, [7, 0], 0, None));
    script.store("aws", "gcp", parcel(&Vec::from_iter((1..=LAST).flat_map(link))));
    assert_eq!(script.stage("aws", LAST), Some(Stage::Waiting));
    std::thread::scope(|scope| {
        let release = || script.store("aws", "gcp", parcel(&[ended(key_of(0), Stage::Acknowledged)]));
        std::thread::Builder::new().stack_size(256 << 10).spawn_scoped(scope, release).unwrap();
    });
    assert_eq!(script.stage("aws", LAST), Some(Stage::Dead));
}

#[test]
fn impossible_copies_are_removed_and_an_oversized_parcel_is_refused() {
    let good = [held(message(1, &[0])), ended(key_of(2), Stage::Purged)];
    let bad = [
        Copied::Held(message(3, &[]), 1, [7, 0], 0, None),
        Copied::Held(message(4, &[]), 0, [8, 0], 0, None),
        held(message(5, &[5])),
        ended(key_of(6), Stage::Ready),
    ];
    let mut mixed = parcel(&[&bad[..], &good].concat());
    assert!(mixed.admit());
    assert_eq!(mixed, parcel(&good));
    assert!(!parcel(&vec![good[1].clone(); 2 * MAX_BATCH + 1]).admit());
    assert!(!parcel(&vec![large(0); 17]).admit());
}

#[test]
fn an_undeclared_queue_is_removed_from_a_parcel_and_the_others_stay() {
    let copies = [held(message(0, &[]))];
    let mut mixed = parcel_of(vec![("post/invented".parse().unwrap(), &copies), (jobs(), &copies)]);
    assert_eq!(Script::plain().excess(&mut mixed, MIN_COPIES_ROOM), [Excess::Undeclared]);
    assert_eq!(mixed, parcel(&copies));
}

#[test]
fn a_queue_takes_new_copies_up_to_four_times_the_highest_capacity_that_it_had() {
    for (limit, each) in [("maxMessages", 1), ("maxBytes", MAX_PAYLOAD_BYTES)] {
        let mut script = Script::with(register::RULES, json!({ "home": "aws", limit: 2 * each }));
        script.declare(&NAMES, json!({ limit: each }).as_object().unwrap().clone());
        for n in 0..8 {
            let mut next = parcel(&[large(n)]);
            assert_eq!(script.excess(&mut next, (0, 0)), []);
            script.store("aws", "gcp", next);
        }
        let copies = [held(message(8, &[])), held(message(0, &[])), ended(key_of(1), Stage::Purged)];
        let mut next = parcel(&copies);
        assert_eq!(script.excess(&mut next, MIN_COPIES_ROOM), []);
        assert_eq!(script.excess(&mut next, (0, 0)), [Excess::Full]);
        assert_eq!(next, parcel(&copies[1..]));
    }
}

#[test]
fn invented_queues_stop_counting_towards_the_limit_under_rules_11() {
    let mut script = Script::with(10, json!({ "home": "aws" }));
    let invented = Vec::from_iter((0..MAX_QUEUES).map(|n| (format!("t/q{n}").parse().unwrap(), &[][..])));
    invented.chunks(MAX_BATCH).for_each(|queues| script.store("aws", "gcp", parcel_of(queues.to_vec())));
    let publish = Request::publish(vec![message(0, &[])], None, None);
    let refused = script.ask("aws", publish.clone());
    assert!(refused.starts_with("queue_full") && refused.contains("rules 11"), "{refused}");
    script.register.clouds.must("aws", Command::Register(register::Command::Learn { rules: 11 }));
    assert_eq!(script.ask("aws", publish), "");
}

#[test]
fn a_deleted_queue_stops_counting_towards_the_limit_once_it_is_empty() {
    let mut script = Script::plain();
    let names = Vec::from_iter((0..MAX_QUEUES).map(|n| format!("post/q{n}")));
    for (names, spec) in names.chunks(1_000).flat_map(|names| [(names, json!({ "home": "aws" })), (names, json!(null))])
    {
        let operations = Vec::from_iter(names.iter().map(|name| ("queue", name.as_str(), spec.clone())));
        let change = script.register.change("ann", "aws", &operations);
        script.register.submit("aws", "ann", &change);
        script.register.settle(&NAMES);
    }
    for name in names.iter().map(|name| name.parse::<QueueName>().unwrap()) {
        let copy = held(Content { key: EventKey::new(name.source(), "0").unwrap(), ..message(0, &[]) });
        script.store("aws", "gcp", parcel_of(vec![(name, &[copy])]));
    }
    script.step("aws", Step::Merged { token: 0 });
    let publish = Request::publish(vec![message(0, &[])], None, None);
    assert!(script.ask("aws", publish.clone()).starts_with("queue_full"));
    script.store("aws", "gcp", parcel_of(vec![("post/q0".parse().unwrap(), &[ended(key_of(0), Stage::Purged)])]));
    assert_eq!(script.ask("aws", publish), "");
}

#[test]
fn a_token_that_the_register_never_gave_is_removed_and_its_message_stays() {
    let delivery = ([(u64::MAX, 0, 1); 3], None, None, 0, 0, 0, None);
    let mut invented =
        parcel(&[Copied::Stamped(message(0, &[]), 0, [0; 2], 0, None, delivery), Copied::State(key_of(1), delivery)]);
    assert_eq!(Script::plain().excess(&mut invented, MIN_COPIES_ROOM), [Excess::UnknownToken]);
    assert_eq!(invented, parcel(&[held(message(0, &[]))]));
}

#[test]
fn a_page_whose_tombstones_became_large_messages_is_still_relayed() {
    let mut script = Script::plain();
    script.store("aws", "gcp", parcel(&Vec::from_iter((0..17).map(|n| ended(key_of(n), Stage::TimeoutExceeded)))));
    script.store("aws", "gcp", parcel(&Vec::from_iter((0..17).map(large))));
    script.relay();
    assert!((0..17).all(|n| script.stage("azure", n) == Some(Stage::Ready)));
}

#[test]
fn a_catch_up_gets_past_tombstones_whose_keys_share_a_prefix() {
    let mut script = Script::plain();
    let keys = (0..=MAX_BATCH as u128).flat_map(|n| [n, u128::MAX - n]).map(recoded).chain([key_of(0)]);
    script.store("aws", "gcp", parcel(&Vec::from_iter(keys.map(|key| ended(key, Stage::Purged)))));
    script.trim("aws");
    script.relay();
    assert_eq!(script.stage("azure", 0), Some(Stage::Purged));
}

#[test]
fn the_third_cloud_cannot_move_the_position_of_a_catch_up() {
    let mut script = Script::plain();
    script.store("aws", "gcp", parcel(&Vec::from_iter((0..=MAX_BATCH).map(|n| held(message(n, &[]))))));
    script.trim("aws");
    let ((cloud, state), mut planted) = (&script.register.clouds.clouds["aws"], parcel(&[]));
    planted.upto = state.queues().parcel(&cloud.records, 0, &state.queues().has(0), state.now()).unwrap().unwrap().upto;
    script.store("azure", "gcp", planted);
    script.relay();
    assert_eq!(script.stage("azure", 0), Some(Stage::Ready));
}

#[test]
fn an_unread_page_is_kept_for_one_to_two_weeks() {
    let mut script = Script::plain();
    for (n, expected) in [0, 0, 0, 0, 2, 2, 4].into_iter().enumerate() {
        script.store("aws", "gcp", parcel(&[held(message(n, &[]))]));
        let (cloud, state) = &script.register.clouds.clouds["aws"];
        assert_eq!(state.queues().stale_pages(&cloud.records, state.now()), Ok(expected));
        script.register.clouds.passed += MAX_UNREAD_MS / 2;
    }
}

/// Few ids, so that the steps meet each other's messages.
const IDS: std::ops::Range<usize> = 0..6;

fn number() -> impl Strategy<Value = u64> {
    select(vec![0, 0, 0, 1, 2_000, 1 << 63, u64::MAX - 1, u64::MAX])
}

fn any_message() -> impl Strategy<Value = Content> {
    (IDS, prop::collection::vec(IDS, 0..3), any::<bool>()).prop_map(|(n, after, is_grouped)| {
        let mut message = message(n, &after);
        message.attributes.extend(is_grouped.then(|| ("group".into(), "g".into())));
        message
    })
}

fn any_receipt() -> impl Strategy<Value = Receipt> {
    (IDS, select(vec![1, 2, u64::MAX]), select(vec![1, 2, u64::MAX]), select(vec![0, 0, u8::MAX]))
        .prop_map(|(n, delivery, fencing, cloud)| Receipt { key: key_of(n), delivery, fencing, cloud })
}

fn any_delivery() -> impl Strategy<Value = Delivery> {
    use prop::option::of;
    let stamps = prop::array::uniform3((number(), select(vec![0, u32::MAX]), number()));
    (
        stamps,
        of(number()),
        of(any_receipt()),
        number(),
        select(vec![0, 0, 1, 2, u32::MAX]),
        number(),
        of((number(), number())),
    )
}

fn any_copy() -> impl Strategy<Value = Copied> {
    let sets = || prop::array::uniform2(select(vec![0, 0, 0, 1, 2, 6, 7, 8, u8::MAX]));
    let turns = select(vec![0, 0, 1, 2, u32::MAX - 1, u32::MAX]);
    prop_oneof![
        5 => (any_message(), turns, sets(), number(), prop::option::of(number()))
            .prop_map(|(message, turns, sets, delay, ttl)| Copied::Held(message, turns, sets, delay, ttl)),
        3 => (any_message(), sets(), any_delivery()).prop_map(|(it, sets, delivery)| Copied::Stamped(it, 0, sets, 0, None, delivery)),
        2 => (IDS, any_delivery()).prop_map(|(n, delivery)| Copied::State(key_of(n), delivery)),
        1 => (any_message(), 0..=Stage::TimeoutExceeded as u32, prop::option::of(any_receipt()), sets())
            .prop_map(|(it, stage, receipt, sets)| Copied::Ended(Key::of(it.key.id()), recoded(stage), it.hash(), receipt, sets)),
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    use prop::{collection::vec, option::of};
    let settlement = prop_oneof![
        Just(Settlement::Acknowledge),
        number().prop_map(|delay_ms| Settlement::GiveBack { delay_ms }),
        of(number()).prop_map(|lease_ms| Settlement::Extend { lease_ms }),
    ];
    let request = prop_oneof![
        (vec(any_message(), 0..3), of(number())).prop_map(|(messages, ms)| Request::publish(messages, None, ms)),
        (number(), of(number())).prop_map(|(max, lease_ms)| Request::Receive { max: max as usize, lease_ms }),
        (vec(any_receipt(), 0..40), settlement)
            .prop_map(|(receipts, settlement)| Request::Settle { receipts, settlement }),
        of(vec(IDS.prop_map(key_of), 0..4)).prop_map(|keys| Request::Redrive { keys }),
        any::<bool>().prop_map(|dead| Request::Purge { dead }),
    ];
    prop_oneof![
        4 => (prop::array::uniform7(number()), vec(any_copy(), 0..6))
            .prop_map(|(marks, copies)| Step::Copy { from: id("gcp"), parcel: recoded((marks, vec![(jobs(), copies)])) }),
        1 => number().prop_map(|token| Step::Merged { token }),
        2 => (request.clone(), of(number()), any::<[bool; 2]>()).prop_map(|(request, attempt, [whole_groups, any_receipt])| {
            let options = Options { attempt, whole_groups, any_receipt, ..Options::default() };
            Step::Serve { at: WallMillis(1), requests: vec![(jobs(), request, options)] }
        }),
        4 => request.prop_map(|request| Step::Requests { at: WallMillis(1), requests: vec![(jobs(), request)] }),
        1 => prop::array::uniform3(of(number().prop_map(WallMillis))).prop_map(|readings| Step::Clocks { asked: Millis(0), readings }),
        1 => Just(Step::Tick),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// `Script::step` also compares each result with that of a restarted replica.
    #[test]
    fn no_parcel_or_request_stops_a_cloud_or_its_relay(
        guarantee in select(vec!["at-least-once", "broadcast", "global-quorum"]),
        home in select(vec!["aws", "aws", "gcp"]),
        forgets_ids in any::<bool>(),
        steps in prop::collection::vec((any_step(), select(vec![0, 0, 0, 3_000, 4_000_000])), 1..40),
    ) {
        let mut script = Script::with(register::RULES, json!({ "home": home, "guarantee": guarantee, "maxDeliveries": 2 }));
        if forgets_ids {
            script.register.put("aws", "ann", "queue-retention", "post/jobs", json!({ "idsMs": 1_000 }));
            script.register.settle(&NAMES);
        }
        script.step("aws", Step::Upgrade);
        for (step, pause_ms) in steps {
            script.step("aws", step);
            script.register.clouds.passed += pause_ms;
            if pause_ms > 0 {
                script.retarget("aws");
                script.relay();
            }
            IDS.for_each(|n| drop(script.find("aws", key_of(n))));
        }
    }
}
