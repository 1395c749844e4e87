//! One round over the clouds, in which a cloud that is unusually slow does not hold up the call. The next cloud is asked as well, and if it
//! answers in place of the slow one, that one is asked last for a while. Such second requests have a budget, and none follows a
//! refusal for overload. A request about leased messages is never sent twice at once: it leaves a cloud only when that is down, or
//! has lost the queue to another.

use super::{COOL_DOWN_SILENT, Client, Cloud, Miss, Patience, Visited};
use crate::connection::http::{ATTEMPT_TIMEOUT, Answer, Call};
use crate::finality::backpressure::LARGE_BYTES;
use crate::lock;
use futures::future::{BoxFuture, FutureExt, join_all};
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::future::{pending, poll_fn};
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The shortest and the longest silence that counts as unusual. The shortest covers a TLS handshake and a commit, so it also suits a
/// client that has seen no answer yet.
const DELAY_MIN: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(6);
/// How long an answer waits for the other request, which may have the better one.
const GRACE: Duration = Duration::from_millis(250);
/// How often a request that waits looks at what the client's other requests have found.
const LOOK: Duration = Duration::from_millis(100);
/// The budget: this many second requests at once, and one more after each interval.
const BURST: u32 = 10;
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a refusal for overload stops all second requests of the client.
const OVERLOAD_PAUSE: Duration = Duration::from_secs(2);
/// The shortest pause before a cloud that has refused is asked again in the same round.
const REPEAT_PAUSE: Duration = Duration::from_millis(250);
/// How often a client asks one other cloud whether a cloud is down, while a request about leased messages waits there.
const DOWN_INTERVAL: Duration = Duration::from_millis(300);
/// The timeout of a question about a queue's home. A cloud waits up to 2 s for the home before it answers.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// What a call does about a slow cloud.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Policy {
    /// It waits for the timeout of the attempt.
    Wait,
    /// It asks the next cloud as well.
    Hedge(Kind),
    /// It leaves the cloud once a quorum says that it is down, or that the queue has failed over from it.
    LeaveIfDown,
}

/// Calls of one kind usually take a similar time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    is_write: bool,
    is_queue: bool,
    is_large: bool,
    is_long_poll: bool,
    waits_for_sealed: bool,
}

impl Policy {
    fn of(call: &Call) -> Self {
        let (path, is_write) = (Vec::from_iter(call.path.iter().map(String::as_str)), call.method != Method::GET);
        match (is_write, &path[..]) {
            // Events and messages are deduplicated by their ids.
            (true, ["v1", "tenants", _, "events"] | ["v1", "tenants", _, "events", "batch"])
            | (true, ["v1", "queues", _, _, "messages"])
            | (false, ["v1", "tenants", _, "events", ..]) => {}
            // A read with a longer timeout is known to be expensive.
            (false, _) if call.attempt_timeout <= ATTEMPT_TIMEOUT => {}
            (
                true,
                [
                    "v1",
                    "queues",
                    _,
                    _,
                    "messages:receive" | "messages:acknowledge" | "messages:give-back" | "messages:extend",
                ],
            ) => return Self::LeaveIfDown,
            _ => return Self::Wait,
        }
        Self::Hedge(Kind {
            is_write,
            is_queue: path.get(1) == Some(&"queues"),
            is_large: call.body.as_ref().is_some_and(|(_, body)| body.len() >= LARGE_BYTES),
            is_long_poll: call.query.iter().any(|(name, _)| matches!(*name, "wait" | "timeoutMs")),
            waits_for_sealed: call.query.iter().any(|(name, value)| *name == "wait" && value == "sealed"),
        })
    }
}

/// What a client and its clones have observed.
#[derive(Debug, Default)]
pub(super) struct Observed {
    latencies: BTreeMap<(CloudId, Kind), Latency>,
    /// Until when each cloud that was too slow is asked last. Its answers do not end that: a cloud with a hung disk still serves reads.
    avoided: BTreeMap<CloudId, Instant>,
    /// When the budget is whole again.
    refilled: Option<Instant>,
    overloaded: Option<Instant>,
    /// When the client last asked whether each cloud is down.
    down_asked: BTreeMap<CloudId, Instant>,
    /// When the client last asked whether a queue has failed over from each cloud.
    failover_asked: BTreeMap<CloudId, Instant>,
    /// The cloud that a quorum last reported as down, and when.
    down: Option<(CloudId, Instant)>,
}

#[derive(Debug, Clone, Copy)]
struct Latency {
    /// The longest recent latency. It falls by an eighth with each faster answer.
    peak: Duration,
    answered: Instant,
}

impl Observed {
    pub fn avoids(&self, cloud: &CloudId) -> bool {
        self.avoided.get(cloud).is_some_and(|until| Instant::now() < *until)
    }

    /// Whether the caller is the one to ask whether `cloud` is down.
    fn asks_about(&mut self, cloud: &CloudId) -> bool {
        let is_due = self.down_asked.get(cloud).is_none_or(|at| at.elapsed() >= DOWN_INTERVAL);
        if is_due {
            self.down_asked.insert(cloud.clone(), Instant::now());
        }
        is_due
    }

    /// Whether the caller is the one to ask whether its queue has failed over from `cloud`.
    fn asks_about_failover(&mut self, cloud: &CloudId) -> bool {
        let is_due = self.failover_asked.get(cloud).is_none_or(|at| at.elapsed() >= DOWN_INTERVAL);
        if is_due {
            self.failover_asked.insert(cloud.clone(), Instant::now());
        }
        is_due
    }

    fn was_down_since(&self, cloud: &CloudId, since: Instant) -> bool {
        self.down.as_ref().is_some_and(|(down, at)| down == cloud && *at >= since)
    }

    fn latency(&self, cloud: &CloudId, kind: Kind, begun: Instant) -> Latency {
        let assumed = Latency { peak: if kind.is_large { DELAY_MAX / 2 } else { Duration::ZERO }, answered: begun };
        self.latencies.get(&(cloud.clone(), kind)).copied().unwrap_or(assumed)
    }

    fn note_answer(&mut self, cloud: &CloudId, kind: Kind, begun: Instant) {
        let peak = (self.latency(cloud, kind, begun).peak * 7 / 8).max(begun.elapsed().min(DELAY_MAX / 2));
        self.latencies.insert((cloud.clone(), kind), Latency { peak, answered: Instant::now() });
    }

    /// Whether a request that `cloud` has had since `begun` goes to `next` as well. If so, it takes that from the budget.
    fn hedges(&mut self, cloud: &CloudId, next: &CloudId, kind: Kind, begun: Instant) -> bool {
        let now = Instant::now();
        if self.overloaded.is_some_and(|at| now < at + OVERLOAD_PAUSE) {
            return false;
        }
        // Another request has found the cloud stuck. All that wait there must leave it, however many they are.
        if self.avoids(cloud) && !self.avoids(next) {
            return true;
        }
        // A cloud that keeps answering similar calls is only busy.
        let Latency { peak, answered } = self.latency(cloud, kind, begun);
        let refilled = self.refilled.map_or(now, |at| at.max(now)) + INTERVAL;
        let hedges = now >= begun.max(answered) + (peak * 2).max(DELAY_MIN) && refilled <= now + INTERVAL * BURST;
        if hedges {
            self.refilled = Some(refilled);
        }
        hedges
    }
}

/// A visit to a cloud that has ended.
pub(super) struct Ended<'a> {
    pub cloud: &'a Cloud,
    pub begun: Instant,
    pub result: Visited,
}

struct Running<'a> {
    cloud: &'a Cloud,
    begun: Instant,
    /// Whether the cloud has already refused in this round.
    is_repeat: bool,
    /// It also gives the nodes that were not tried.
    visit: BoxFuture<'a, (Visited, Vec<usize>)>,
}

/// The visits of one call to each cloud of its route.
pub(super) struct Round<'a> {
    client: &'a Client,
    call: &'a Call,
    deadline: Option<Instant>,
    policy: Policy,
    /// The clouds that are still to be visited, each with its nodes.
    turns: VecDeque<(&'a Cloud, Vec<usize>)>,
    /// The clouds that have refused for now, and when they may be asked again if a slow cloud keeps the round from ending.
    repeats: VecDeque<(&'a Cloud, Instant)>,
    running: Vec<Running<'a>>,
}

impl<'a> Round<'a> {
    pub fn new(client: &'a Client, clouds: Vec<&'a Cloud>, call: &'a Call, deadline: Option<Instant>) -> Self {
        let turns = clouds.into_iter().map(|cloud| (cloud, cloud.nodes_in_order())).collect();
        Self { client, call, deadline, policy: Policy::of(call), turns, repeats: VecDeque::new(), running: Vec::new() }
    }

    /// Ends the round, and returns whether that abandons a request.
    pub fn abandon(self) -> bool {
        !self.running.is_empty()
    }

    /// The next visit that ends, or `None` after the last. `met_overload` remembers a refusal for overload from round to round.
    pub async fn next(&mut self, met_overload: &mut bool) -> Option<Ended<'a>> {
        loop {
            if self.running.is_empty() || !*met_overload {
                self.start();
            }
            let (cloud, begun, is_repeat) = self.running.first().map(|it| (it.cloud, it.begun, it.is_repeat))?;
            let next = self.turns.front().map(|it| it.0).or(self.repeats.front().filter(|_| !is_repeat).map(|it| it.0));
            let next = next.filter(|_| self.running.len() == 1 && !*met_overload);
            let (client, policy, call) = (self.client, self.policy, self.call);
            let (ended, untried) = tokio::select! {
                biased;
                ended = first_to_end(&mut self.running) => ended,
                () = client.until_slow(policy, call, cloud, next, begun) => {
                    if policy != Policy::LeaveIfDown {
                        continue;
                    }
                    self.running.clear();
                    client.avoid(cloud);
                    let why = format!("of {}: no answer, and the other clouds say that it is down", cloud.name);
                    let miss = Miss { listened: true, unknown: true, why, ..Miss::default() };
                    (Ended { cloud, begun, result: Err(Err(miss)) }, Vec::new())
                }
            };
            self.observe(&ended);
            let Err(Err(miss)) = &ended.result else { return Some(self.best(ended).await) };
            *met_overload |= miss.is_overload();
            let again = Instant::now() + miss.retry_after.unwrap_or_default().max(REPEAT_PAUSE);
            let has_time = self.deadline.is_none_or(|deadline| again + ended.begun.elapsed() < deadline);
            if !untried.is_empty() {
                self.turns.push_back((ended.cloud, untried));
            } else if miss.problem.is_some() && client.patience.again && has_time {
                self.repeats.push_back((ended.cloud, again));
            }
            return Some(ended);
        }
    }

    fn start(&mut self) {
        let (cloud, mut nodes, repeat_at) = if let Some((cloud, nodes)) = self.turns.pop_front() {
            (cloud, nodes, None)
        } else if self.running.iter().any(|it| !it.is_repeat)
            && let Some((cloud, at)) = self.repeats.pop_front()
        {
            (cloud, cloud.nodes_in_order(), Some(at))
        } else {
            return;
        };
        let (client, call, deadline, others) = (self.client, self.call, self.deadline, !self.turns.is_empty());
        let visit = async move {
            if let Some(at) = repeat_at {
                sleep_until(at).await;
            }
            (client.visit(cloud, &mut nodes, others, call, deadline).await, nodes)
        };
        let begun = repeat_at.into_iter().fold(Instant::now(), Instant::max);
        self.running.push(Running { cloud, begun, is_repeat: repeat_at.is_some(), visit: visit.boxed() });
    }

    fn observe(&self, ended: &Ended<'_>) {
        match (&ended.result, self.policy) {
            (Ok(_), Policy::Hedge(kind)) => {
                lock(&self.client.observed).note_answer(&ended.cloud.name, kind, ended.begun);
            }
            (Err(Err(miss)), _) if miss.is_overload() => lock(&self.client.observed).overloaded = Some(Instant::now()),
            _ => {}
        }
    }

    /// Chooses between an answer or a final refusal, and those of the visits that are still running. An answer beats a refusal. Each of
    /// two requests can make the other look like a duplicate, so more new items win next, and then the cloud that was asked first.
    async fn best(&mut self, mut best: Ended<'a>) -> Ended<'a> {
        let (is_write, limit, mut lost) = (self.call.method != Method::GET, Instant::now() + GRACE, false);
        let rank = |it: &Ended<'_>| {
            let new = it.result.as_ref().ok().map(|answer| if is_write { count_new(answer).0 } else { 0 });
            (new, std::cmp::Reverse(it.begun))
        };
        while !self.running.is_empty() {
            let is_first = self.running.iter().all(|it| it.begun >= best.begun);
            let other = match &best.result {
                Ok(answer) if is_write && count_new(answer).1 => break,
                _ if !is_write && is_first => break,
                // The other request may take effect, so only its end makes the refusal of a write certain.
                Err(_) if is_write => first_to_end(&mut self.running).await.0,
                _ => match timeout_at(limit, first_to_end(&mut self.running)).await {
                    Ok((other, _)) => other,
                    Err(_) => break,
                },
            };
            self.observe(&other);
            lost |= best.may_have_acted() || other.may_have_acted();
            if !matches!(other.result, Err(Err(_))) && rank(&other) > rank(&best) {
                best = other;
            }
        }
        for slow in self.running.drain(..).filter(|it| it.begun < best.begun) {
            self.client.avoid(slow.cloud);
        }
        if let Err(Ok((_, follows_a_lost_attempt))) = &mut best.result {
            *follows_a_lost_attempt |= lost;
        }
        best
    }
}

impl Ended<'_> {
    fn may_have_acted(&self) -> bool {
        match &self.result {
            Ok(_) => true,
            Err(Ok((_, lost))) => *lost,
            Err(Err(miss)) => miss.unknown,
        }
    }
}

/// Removes the visit that ends first, and also returns the nodes that it did not try.
async fn first_to_end<'a>(running: &mut Vec<Running<'a>>) -> (Ended<'a>, Vec<usize>) {
    poll_fn(|context| {
        for at in 0..running.len() {
            if let Poll::Ready((result, untried)) = running[at].visit.poll_unpin(context) {
                let Running { cloud, begun, .. } = running.remove(at);
                return Poll::Ready((Ended { cloud, begun, result }, untried));
            }
        }
        Poll::Pending
    })
    .await
}

/// How many of the events or messages in an answer are new, and whether all are.
fn count_new(answer: &Answer) -> (usize, bool) {
    let body: Value = answer.json().unwrap_or_default();
    let items = body["results"].as_array().map_or(std::slice::from_ref(&body), Vec::as_slice);
    let new = items.iter().filter(|item| item["new"] == true || item["ok"]["new"] == true).count();
    (new, new == items.len())
}

impl Client {
    /// Ends when a request that `cloud` has had since `begun` should go to `next`.
    async fn until_slow(&self, policy: Policy, call: &Call, cloud: &Cloud, next: Option<&Cloud>, begun: Instant) {
        match (policy, next) {
            (Policy::Hedge(kind), Some(next)) => loop {
                sleep(LOOK).await;
                if lock(&self.observed).hedges(&cloud.name, &next.name, kind, begun) {
                    return;
                }
            },
            (Policy::LeaveIfDown, Some(next)) => {
                sleep(DELAY_MIN).await;
                tokio::select! {
                    biased;
                    () = self.until_down(&cloud.name, &next.name, begun) => {}
                    () = self.until_failed_over(&cloud.name, call) => {}
                }
            }
            _ => pending().await,
        }
    }

    async fn until_down(&self, cloud: &CloudId, other: &CloudId, begun: Instant) {
        while !lock(&self.observed).was_down_since(cloud, begun) {
            let asks = lock(&self.observed).asks_about(cloud);
            if !asks {
                sleep(LOOK).await;
            } else if self.is_down(cloud, other).boxed().await {
                lock(&self.observed).down = Some((cloud.clone(), Instant::now()));
            }
        }
    }

    /// Ends once both other clouds say that the call's queue has failed over from `cloud`. They pass the question on to the home, so
    /// it also tells them that a request waits.
    async fn until_failed_over(&self, cloud: &CloudId, call: &Call) {
        // The timeout of a long poll includes its wait, during which silence means nothing.
        sleep(call.attempt_timeout.saturating_sub(ATTEMPT_TIMEOUT)).await;

        let queue = Call::get(&Vec::from_iter(call.path.iter().take(4).map(String::as_str)));
        loop {
            let asks = lock(&self.observed).asks_about_failover(cloud);
            if !asks {
                sleep(LOOK).await;
            } else if self.has_failed_over(cloud, &queue).boxed().await {
                lock(&self.observed).down = Some((cloud.clone(), Instant::now()));
                return;
            }
        }
    }

    async fn has_failed_over(&self, cloud: &CloudId, queue: &Call) -> bool {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Homes {
            home: CloudId,
            declared_home: CloudId,
        }

        let others = self.clouds().iter().filter(|other| other.name != *cloud);
        let answers = others.map(|other| async move {
            let other = self.only(&other.name).with_patience(Patience::once(FAILOVER_TIMEOUT));
            let Ok(homes) = other.json::<Homes>(queue).await else { return false };
            let homes = homes.believe("both other clouds must say so");
            homes.declared_home == *cloud && homes.home != *cloud
        });
        join_all(answers).await.into_iter().all(|has_moved| has_moved)
    }

    /// Asks this cloud last for a while, and then begins at another of its nodes.
    fn avoid(&self, cloud: &Cloud) {
        let mut observed = lock(&self.observed);
        if !observed.avoids(&cloud.name) {
            cloud.first.fetch_add(1, Relaxed);
        }
        observed.avoided.insert(cloud.name.clone(), Instant::now() + COOL_DOWN_SILENT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::Route;
    use crate::connection::client::tests::{client_of_played, node};

    const NEVER: Duration = Duration::from_secs(600);
    const NEW: Option<(u16, &str)> = Some((200, r#"{"new":true}"#));

    fn post(path: &[&str]) -> Call {
        Call::new(Method::POST, path).attempt_timeout(NEVER)
    }

    fn submit() -> Call {
        post(&["v1", "tenants", "t", "events"])
    }

    /// It asks gcp first, then aws and azure, and never times out.
    fn client([gcp, aws, azure]: [u16; 3]) -> Client {
        client_of_played([&[aws], &[azure], &[gcp]]).with_patience(Patience::through_outages(None))
    }

    async fn answered_by(client: &Client, call: &Call) -> String {
        let sent =
            tokio::time::timeout(Duration::from_secs(60), crate::connection::client::tests::send(client, call)).await;
        client.cloud_of(&sent.expect("the call waits for a cloud that hangs").unwrap()).to_string()
    }

    #[tokio::test]
    async fn a_cloud_that_hangs_is_overtaken_and_then_asked_last() {
        let client = client([node(NEVER, None).await, node(Duration::ZERO, NEW).await, 1]);
        assert_eq!(answered_by(&client, &submit()).await, "aws");
        assert_eq!(client.order(&Route::Any).unwrap()[2].name.as_str(), "gcp");
    }

    #[tokio::test]
    async fn a_second_clouds_refusal_does_not_end_a_write_that_the_first_accepts() {
        let refuses = node(Duration::ZERO, Some((404, r#"{"code":"unknown_tenant"}"#))).await;
        let client = client([node(DELAY_MIN * 3, NEW).await, refuses, 1]);
        assert_eq!(answered_by(&client, &submit()).await, "gcp");
    }

    #[tokio::test]
    async fn no_second_request_follows_a_refusal_for_overload() {
        let overloaded = node(Duration::ZERO, Some((429, r#"{"code":"overloaded","retryable":true}"#))).await;
        let client = client([overloaded, node(DELAY_MIN * 3, NEW).await, node(Duration::ZERO, NEW).await]);
        assert_eq!(answered_by(&client, &submit()).await, "aws");
    }

    #[tokio::test]
    async fn a_receive_leaves_a_slow_cloud_only_if_two_others_say_that_it_is_down() {
        let receive = post(&["v1", "queues", "t", "q", "messages:receive"]);
        let says = async |down: &str| node(Duration::ZERO, Some((200, &format!(r#"{{"down":[{down}]}}"#)))).await;
        let slow = client([node(DELAY_MIN * 3, NEW).await, says(r#""gcp""#).await, says("").await]);
        assert_eq!(answered_by(&slow, &receive).await, "gcp");
        let down = client([node(NEVER, None).await, says(r#""gcp""#).await, says(r#""gcp""#).await]);
        assert_eq!(answered_by(&down, &receive).await, "aws");
    }

    #[tokio::test]
    async fn a_receive_leaves_a_slow_cloud_if_two_others_say_that_its_queue_has_failed_over() {
        let receive = Call::new(Method::POST, &["v1", "queues", "t", "q", "messages:receive"]);
        let says = async |home: &str| {
            node(Duration::ZERO, Some((200, &format!(r#"{{"declaredHome":"gcp","home":"{home}"}}"#)))).await
        };

        for (azure, expected) in [("gcp", "gcp"), ("aws", "aws")] {
            let client = client([node(DELAY_MIN * 4, NEW).await, says("aws").await, says(azure).await]);
            assert_eq!(answered_by(&client, &receive).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_requests_share_one_question_about_each_cloud() {
        let (mut observed, clouds) = (Observed::default(), ["aws", "gcp"].map(|name| CloudId::new(name).unwrap()));
        for _ in 0..2 {
            for cloud in &clouds {
                assert_eq!((0..100).filter(|_| observed.asks_about(cloud)).count(), 1);
            }
            sleep(DOWN_INTERVAL).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_answer_with_the_new_event_wins_over_its_duplicate() {
        let (client, call) = (client([1; 3]), submit());
        let answer =
            |new: bool| Ok(Answer { status: 200, body: format!(r#"{{"new":{new}}}"#).into(), node: "n".into() });
        // The cloud that answers first reports a duplicate, whether it was asked first or second.
        for (early, late) in [(0_u32, 1_u32), (1, 0)] {
            let (mut round, now) = (Round::new(&client, Vec::new(), &call, None), Instant::now());
            let visit = sleep(GRACE / 2).map(move |()| (answer(true), Vec::new())).boxed();
            round.running.push(Running {
                cloud: &client.clouds()[0],
                begun: now + LOOK * late,
                is_repeat: false,
                visit,
            });
            let duplicate = Ended { cloud: &client.clouds()[1], begun: now + LOOK * early, result: answer(false) };
            assert_eq!(round.best(duplicate).await.cloud.name.as_str(), "aws");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn second_requests_follow_the_observed_latency_and_have_a_budget() {
        let Policy::Hedge(kind) = Policy::of(&submit()) else { panic!("an event can be repeated") };
        let [aws, gcp] = ["aws", "gcp"].map(|name| CloudId::new(name).unwrap());
        let (mut observed, begun) = (Observed::default(), Instant::now());
        assert!(!observed.hedges(&gcp, &aws, kind, begun));
        sleep(DELAY_MIN * 2).await;
        observed.note_answer(&gcp, kind, begun);
        sleep(DELAY_MIN * 3).await;
        assert!(!observed.hedges(&gcp, &aws, kind, begun), "it is not twice as slow as before");
        sleep(DELAY_MIN * 2).await;
        assert_eq!((0..100).filter(|_| observed.hedges(&gcp, &aws, kind, begun)).count(), BURST as usize);
        sleep(INTERVAL).await;
        assert_eq!((0..100).filter(|_| observed.hedges(&gcp, &aws, kind, begun)).count(), 1);
    }
}
