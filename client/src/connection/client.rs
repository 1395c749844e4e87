//! Routing and retries: which cloud and node receive a call, when it is repeated, and when the client gives up. Every call is
//! idempotent (events are deduplicated by key, commands by request id), so it is repeated until it is answered or times out. The final
//! error tells the caller whether the call may have taken effect. Calls go to the nodes that `addresses.rs` names.

mod hedge;

use crate::connection::addresses::Addresses;
use crate::connection::context::{CloudAddress, Context};
use crate::connection::credentials::{Bound, Files};
use crate::connection::error::{Error, Outcome, Problem, follows_a_lost_attempt};
use crate::connection::http::{ALWAYS, Answer, Call, Failure, Missed, Transport};
#[cfg(doc)]
use crate::connection::one_cloud::OneCloud;
use crate::connection::one_cloud::{Reply, ReplyError};
use crate::connection::recovery::Recovery;
use crate::finality::backpressure::Backpressure;
use crate::finality::events::Lanes;
use futures::future::{BoxFuture, join_all};
use hedge::{Ended, Observed, Round};
use reqwest::{Method, Url};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::health::UNLESS_CUT_OFF_HEADER;
use tercet_api::unverified::Unverified;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::quote::inert;
use tercet_core::register::roots::Pass;
use tercet_core::signature::SigningKey;
use tokio::time::Instant;

/// The first and the longest pause between rounds over the clouds.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The longest pause while a queue's home is unreachable, and for how long that holds. A new home is usually seconds away.
const FAILOVER_PAUSE: Duration = Duration::from_millis(400);
const FAILOVER_TIME: Duration = Duration::from_secs(10);
/// A cloud that refused connections is asked last for this long.
const COOL_DOWN: Duration = Duration::from_secs(2);
/// A cloud that accepted a request and did not answer is asked last for this long. Finding that out again costs more
/// time than a refused connection.
const COOL_DOWN_SILENT: Duration = Duration::from_secs(10);
/// The most leader hints followed in one visit to a cloud.
const MAX_HINTS: usize = 3;
/// A failed attempt that took this long suggests that the cloud's other nodes hang too, so another cloud is asked next.
const SILENT: Duration = Duration::from_secs(1);
/// The shortest attempt worth starting.
const ATTEMPT_MIN: Duration = Duration::from_millis(50);

/// The clouds that may answer a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// Any cloud, in this client's order of preference.
    Any,
    /// This cloud first, another if it does not answer.
    Prefer(CloudId),
    /// This cloud alone.
    Only(CloudId),
}

/// A retry policy: how long to keep trying a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// The overall timeout; `None` retries forever.
    pub total: Option<Duration>,
    /// A shorter timeout for the case that no node has accepted a connection, which suggests that the cluster is not
    /// running.
    pub nobody_listens: Option<Duration>,
    /// Whether to start another round after all nodes were tried.
    pub again: bool,
}

impl Patience {
    /// A policy for interactive use: gives up early if no node accepts connections.
    pub fn interactive(total: Duration) -> Self {
        Self { total: Some(total), nobody_listens: Some(Duration::from_millis(1500)), again: true }
    }

    /// A policy that retries through outages, until the total timeout.
    pub fn through_outages(total: Option<Duration>) -> Self {
        Self { total, nobody_listens: None, again: true }
    }

    /// This policy with `elapsed` subtracted from its total timeout.
    #[must_use]
    pub(crate) fn after(self, elapsed: Duration) -> Self {
        Self { total: self.total.map(|total| total.saturating_sub(elapsed)), ..self }
    }

    /// A policy that tries each node once, for a caller with its own retry loop.
    pub fn once(total: Duration) -> Self {
        Self { total: Some(total), nobody_listens: None, again: false }
    }
}

/// One node, as the context or a member list names it.
#[derive(Debug)]
pub struct Node {
    /// The node's name, by which leader hints and error messages refer to it.
    pub id: NodeId,
    /// The base URL of the node's client listener.
    pub url: Url,
}

/// One cloud: its nodes, and the client's routing state for it.
#[derive(Debug)]
pub struct Cloud {
    /// The name by which a [`Route`] selects this cloud.
    pub name: CloudId,
    /// The context's nodes that were not removed, followed by those that have joined since.
    pub nodes: Vec<Node>,
    /// Index of the node that answered last or that is the leader.
    first: AtomicUsize,
    /// Until when this cloud is asked last, in milliseconds since the client was made.
    cooling_until_ms: AtomicU64,
    pub(crate) backpressure: Backpressure,
}

/// A client of one cluster. It is cheap to clone and safe to use concurrently. Clones share their routing state.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Transport,
    pub(crate) addresses: Arc<Addresses>,
    /// The batchers that combine concurrent event submissions.
    pub(crate) lanes: Arc<Lanes>,
    observed: Arc<Mutex<Observed>>,
    patience: Patience,
    born: Instant,
    /// The index of the cloud that `Route::Any` asks first: the preferred cloud, if there is one.
    start: usize,
}

/// The outcome of trying one cloud's nodes without getting an answer.
#[derive(Default)]
struct Miss {
    /// Whether some node accepted the connection.
    listened: bool,
    /// Whether some node may have acted on the call.
    unknown: bool,
    /// Whether the last node showed a certificate that cannot be used.
    untrusted: bool,
    why: String,
    retry_after: Option<Duration>,
    problem: Option<Box<Problem>>,
}

impl Miss {
    fn is_overload(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.code == "overloaded")
    }
}

/// The outcome of trying one cloud's nodes. A final refusal has a flag that says whether an earlier node may have executed the call.
type Visited = Result<Answer, Result<(Box<Problem>, bool), Miss>>;

impl Client {
    /// Reads the context's certificate authority and token, and reads them again whenever they are refused. `preferred` is asked first.
    pub fn new(context: &Context, preferred: Option<&CloudId>, patience: Patience) -> Result<Self, Error> {
        let files = Files { context: context.clone(), token: true };
        Self::connect(files, &context.token()?, preferred, patience)
    }

    /// Like `new`, but with a fixed token instead of the context's.
    pub fn with_token(
        context: &Context,
        token: &str,
        preferred: Option<&CloudId>,
        patience: Patience,
    ) -> Result<Self, Error> {
        Self::connect(Files { context: context.clone(), token: false }, token, preferred, patience)
    }

    /// Like `new`, but authenticated by the root keys of a quorum of clouds, for five minutes. Each cloud gets a pass
    /// that is valid only there, so it cannot reuse the pass at another cloud.
    pub fn with_root_keys(
        context: &Context,
        roots: &[(CloudId, SigningKey)],
        preferred: Option<&CloudId>,
        patience: Patience,
    ) -> Result<Self, Error> {
        let in_force = context.trust_bundle()?.roots();
        let fed = *in_force.fed_id();
        let at = crate::base::clock::now();
        let roots = roots.to_vec();
        let sign = move |cloud: &CloudId, replacements| {
            let message = Pass::message_for(&fed, cloud, replacements, at);
            crate::register::objects::sign_with_roots(&roots, &message).map(|roots| Pass { at, roots }.to_text())
        };

        // A key may be a command, whose failure can be reported only here. Later, only a successor needs another pass.
        let mut passes = std::collections::BTreeMap::new();
        for cloud in in_force.genesis().clouds() {
            let replacements = in_force.replacements(cloud, u32::MAX);
            passes.insert((cloud.clone(), replacements), sign(cloud, replacements)?);
        }

        let client = Self::with_token(context, "", preferred, patience)?;
        client.transport.bind(Bound::new(move |cloud, replacements| {
            passes.get(&(cloud.clone(), replacements)).cloned().or_else(|| sign(cloud, replacements).ok())
        }));
        Ok(client)
    }

    fn connect(files: Files, token: &str, preferred: Option<&CloudId>, patience: Patience) -> Result<Self, Error> {
        let addresses = Arc::new(Addresses::new(&files.context)?);
        let clouds = addresses.clouds();
        let recovery = files.context.is_access_file().then(|| Recovery::new(addresses.clone()));
        let transport = Transport::reloading(&files.context.ca_pem()?, token, Some(files))?;
        let transport = transport.among(addresses.clone()).recovering(recovery);
        let start = preferred.map_or(Ok(0), |name| position_of(clouds, name))?;
        let (lanes, observed) = Default::default();
        Ok(Self { transport, addresses, lanes, observed, patience, born: Instant::now(), start })
    }

    /// The clouds with their current nodes. A later call may return other nodes.
    pub fn clouds(&self) -> &[Cloud] {
        self.addresses.clouds()
    }

    /// The cloud that is asked first.
    pub fn preferred(&self) -> &CloudId {
        &self.clouds()[self.start].name
    }

    /// The transport, which sends one request to one node.
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    /// How long, and whether, a call retries by default.
    pub fn patience(&self) -> Patience {
        self.patience
    }

    /// A client with the same connections and another retry policy.
    #[must_use]
    pub fn with_patience(&self, patience: Patience) -> Self {
        Self { patience, ..self.clone() }
    }

    /// The cloud with this name. It fails if the context has none.
    pub fn cloud(&self, name: &CloudId) -> Result<&Cloud, Error> {
        let clouds = self.clouds();
        Ok(&clouds[position_of(clouds, name)?])
    }

    /// The cloud that gave this answer.
    pub fn cloud_of(&self, answer: &Answer) -> &CloudId {
        self.addresses.cloud_of(&answer.node).expect("only nodes of these clouds are asked")
    }

    /// Sends the call until it is answered, gets a refusal that is not retryable, or times out. With `needs_refusal`, it starts another
    /// round only after a node has refused, and so does not wait for a cloud that is down.
    ///
    /// Without the box, the retries and the transport would be compiled again in each crate that makes a call.
    pub(super) fn send_boxed<'a>(
        &'a self,
        route: &'a Route,
        call: &'a Call,
        needs_refusal: bool,
    ) -> BoxFuture<'a, Reply<Answer>> {
        Box::pin(self.send_in_rounds(route, call, needs_refusal))
    }

    async fn send_in_rounds(&self, route: &Route, call: &Call, needs_refusal: bool) -> Reply<Answer> {
        let (begun, patience) = (Instant::now(), self.patience);
        let deadline = patience.total.map(|total| begun + total);
        let has_time = || deadline.is_none_or(|deadline| Instant::now() + ATTEMPT_MIN < deadline);
        let (mut unknown, mut ever_listened, mut backoff) = (false, false, BACKOFF_MIN);
        // The time that must be left to start another round. A cloud without a quorum takes seconds to refuse, and
        // abandoning a request before that refusal would leave its outcome unknown.
        let (mut needed, mut has_asked_others, mut met_overload) = (ATTEMPT_MIN, false, false);
        let mut call = std::borrow::Cow::Borrowed(call);
        'rounds: loop {
            let (mut pause, clouds, mut met_cut_off) = (None, self.clouds(), false);
            let mut last = None;
            let mut round = Round::new(self, self.order(route)?, &call, deadline);
            while let Some(Ended { cloud, begun: asked, result }) = round.next(&mut met_overload).await {
                match result {
                    Ok(answer) => return Ok(Unverified::new(&cloud.name, answer)),
                    Err(Ok((refusal, lost))) if self.may_have_new_value(&refusal, clouds) && has_time() => {
                        unknown |= lost;
                        continue 'rounds;
                    }
                    Err(Ok((mut refusal, lost))) => {
                        if (unknown || lost) && call.method != Method::GET {
                            follows_a_lost_attempt(&mut refusal);
                        }
                        return Err(Unverified::new(&cloud.name, Error::Refused(refusal)).into());
                    }
                    Err(Err(miss)) => {
                        tracing::debug!(cloud = %cloud.name, why = %miss.why, "no answer");
                        if miss.problem.is_some() {
                            needed = needed.max(asked.elapsed());
                        }
                        met_cut_off |= miss.problem.as_ref().is_some_and(|problem| problem.text("stale").is_some());
                        unknown |= miss.unknown;
                        ever_listened |= miss.listened;
                        // The shortest pause counts, so that one cloud cannot keep the client from the others.
                        let wanted = miss.retry_after.or(miss.listened.then_some(Duration::ZERO));
                        pause = pause.into_iter().chain(wanted).min();
                        // Prefer a refusal as the reported error: it explains more than a cloud that does not answer.
                        let refused = last.as_ref().is_some_and(|(_, last): &(CloudId, Miss)| last.problem.is_some());
                        // So does a certificate that cannot be used.
                        let explains_less =
                            !miss.listened && !miss.untrusted && last.as_ref().is_some_and(|(_, last)| last.untrusted);
                        if !(refused || explains_less) || miss.problem.is_some() {
                            last = Some((cloud.name.clone(), miss));
                        }
                    }
                }
                if !has_time() {
                    break;
                }
            }
            unknown |= round.abandon();
            let again = patience.again && (!needs_refusal || last.as_ref().is_some_and(|(_, it)| it.problem.is_some()));
            // No other cloud accepted the call, so retry without the header that makes a cut-off cloud refuse it.
            if met_cut_off
                && let Some(at) =
                    call.headers.iter().position(|(name, value)| *name == UNLESS_CUT_OFF_HEADER && value != ALWAYS)
            {
                call.to_mut().headers.remove(at);
                if has_time() {
                    continue;
                }
            }
            // Another program may have learned of new nodes while this one was idle.
            self.addresses.read_file();
            if let Route::Only(cloud) = route
                && again
                && !ever_listened
                && !std::mem::replace(&mut has_asked_others, true)
            {
                self.ask_for_members(cloud).await;
            }
            if !std::ptr::eq(clouds, self.clouds()) && has_time() {
                continue;
            }
            let refusal = last.as_ref().and_then(|(_, miss)| miss.problem.as_ref());
            let awaits_home = refusal.is_some_and(|problem| problem.code == "home_unreachable");
            let sleep = match awaits_home && !met_overload && begun.elapsed() < FAILOVER_TIME {
                true => jittered(FAILOVER_PAUSE),
                false => jittered(backoff).max(pause.unwrap_or_default()),
            };
            backoff = (backoff * 2).min(BACKOFF_MAX);
            let resumed = Instant::now() + sleep;
            let idle = !ever_listened && patience.nobody_listens.is_some_and(|limit| begun.elapsed() >= limit);
            if !again || idle || deadline.is_some_and(|deadline| resumed + needed >= deadline) {
                return Err(give_up(route, begun.elapsed(), unknown, ever_listened, last));
            }
            tokio::time::sleep_until(resumed).await;
        }
    }

    /// Asks the other clouds for newer member lists. Only they know the nodes of a cloud's successor.
    pub(crate) async fn ask_for_members(&self, of: &CloudId) {
        // The body is ignored: the answer's header announces the versions of the member lists.
        let (call, deadline) =
            (&Call::get(&["livez"]), Some(Instant::now() + crate::connection::addresses::FETCH_TIMEOUT));
        let ask =
            |cloud| async move { self.visit(cloud, &mut Cloud::nodes_in_order(cloud), false, call, deadline).await };
        join_all(Vec::from_iter(self.clouds().iter().filter(|cloud| cloud.name != *of).map(ask))).await;
    }

    /// Tries one cloud's nodes from the end of `queue`, and follows leader hints. If `others` says that more clouds
    /// remain, it stops at the first slow node and leaves the rest in `queue`.
    async fn visit(
        &self,
        cloud: &Cloud,
        queue: &mut Vec<usize>,
        others: bool,
        call: &Call,
        deadline: Option<Instant>,
    ) -> Visited {
        let mut miss = Miss::default();
        let (mut hints, mut silent) = (0, false);
        while let Some(index) = queue.pop() {
            let remaining = deadline.map_or(call.attempt_timeout, |deadline| deadline - Instant::now());
            if remaining < ATTEMPT_MIN {
                break;
            }
            // Use only half of the remaining time, so that a node that hangs leaves time for another cloud.
            let share = if others { remaining / 2 } else { remaining };
            let (node, timeout) = (&cloud.nodes[index], call.attempt_timeout.min(share));
            let asked = Instant::now();
            let attempt = || self.transport.attempt_noting(node.id.as_str(), &node.url, call, timeout);
            let attempt = cloud.backpressure.send(call, attempt).await;
            self.follow_members(cloud, node).await;
            let failure = match attempt {
                Ok(answer) => {
                    cloud.first.store(index, Ordering::Relaxed);
                    cloud.cooling_until_ms.store(0, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(Missed { failure, untrusted, .. }) => {
                    miss.untrusted = untrusted;
                    failure
                }
            };
            match failure {
                // Keep an earlier node's refusal as the reason: it explains more than a failed connection.
                Failure::Unsent(_) if miss.problem.is_some() => {}
                Failure::Unsent(why) => miss.why = format!("{}: {why}", node.id),
                Failure::Lost(why) => {
                    miss.listened = true;
                    miss.unknown = true;
                    miss.why = format!("{}: {why}", node.id);
                }
                Failure::Refused { problem, retry_after } => {
                    miss.listened = true;
                    let leader = problem.text("leader").and_then(|id| cloud.index_of(id));
                    if problem.status == 421 || problem.code == "not_leader" {
                        if let Some(leader) = leader.filter(|leader| *leader != index && hints < MAX_HINTS) {
                            hints += 1;
                            queue.retain(|other| *other != leader);
                            queue.push(leader);
                        }
                    } else if !problem.retryable {
                        return Err(Ok((problem, miss.unknown)));
                    }
                    miss.unknown |= problem.outcome == Outcome::Unknown;
                    miss.why = format!("{}: {}", node.id, inert(&problem.to_string()));
                    miss.retry_after = miss.retry_after.max(retry_after);
                    // The cloud's other nodes would give the same refusal, so they are skipped.
                    let same = matches!(
                        problem.code.as_str(),
                        "overloaded"
                            | "quota_exceeded"
                            | "not_final"
                            | "lease_held"
                            | "lease_frozen"
                            | "home_unreachable"
                    );
                    miss.problem = Some(problem);
                    if same {
                        queue.clear();
                    }
                }
            }
            // Move on to another cloud after a slow failure: a cloud without a quorum takes seconds to refuse at each
            // of its nodes.
            if others && asked.elapsed() >= SILENT.min(timeout) {
                silent = true;
                cloud.first.store(index + 1, Ordering::Relaxed);
                break;
            }
        }
        if !miss.listened || miss.unknown || silent {
            let until = self.born.elapsed() + if miss.unknown || silent { COOL_DOWN_SILENT } else { COOL_DOWN };
            cloud.cooling_until_ms.store(until.as_millis() as u64, Ordering::Relaxed);
        }
        Err(Err(miss))
    }

    /// The clouds in the order in which they are asked.
    pub(crate) fn order(&self, route: &Route) -> Result<Vec<&Cloud>, Error> {
        let start = match route {
            Route::Only(name) => return Ok(vec![self.cloud(name)?]),
            Route::Prefer(name) => position_of(self.clouds(), name).unwrap_or(self.start),
            Route::Any => self.start,
        };
        let count = self.clouds().len();
        let now_ms = self.born.elapsed().as_millis() as u64;
        let mut order: Vec<&Cloud> = (0..count).map(|step| &self.clouds()[(start + step) % count]).collect();
        // The sort is stable: clouds that recently failed move to the end, and the rest keep their order.
        let observed = crate::lock(&self.observed);
        order.sort_by_key(|cloud| {
            (observed.avoids(&cloud.name), cloud.cooling_until_ms.load(Ordering::Relaxed) > now_ms)
        });
        Ok(order)
    }
}

impl Cloud {
    pub(crate) fn new(address: &CloudAddress) -> Result<Self, Error> {
        let nodes = address.nodes.iter().map(|node| {
            let url = Url::parse(&node.url).map_err(|error| Error::Invalid(format!("url of {}: {error}", node.id)))?;
            Ok(Node { id: node.id.clone(), url })
        });
        Ok(Self {
            name: address.name.clone(),
            nodes: nodes.collect::<Result<_, Error>>()?,
            first: AtomicUsize::new(0),
            cooling_until_ms: AtomicU64::new(0),
            backpressure: Backpressure::default(),
        })
    }

    /// This cloud after a membership change. It keeps its routing state, and leaves out a node whose address is not a
    /// URL.
    pub(crate) fn with_nodes(&self, address: &CloudAddress) -> Self {
        let nodes =
            address.nodes.iter().filter_map(|node| Some(Node { id: node.id.clone(), url: node.url.parse().ok()? }));
        let nodes: Vec<Node> = nodes.collect();
        let first =
            self.nodes_in_order().last().and_then(|first| nodes.iter().position(|it| it.id == self.nodes[*first].id));
        let cooling_until_ms = self.cooling_until_ms.load(Ordering::Relaxed).into();
        let (first, backpressure) = (first.unwrap_or(0).into(), Backpressure::default());
        Self { name: self.name.clone(), nodes, first, cooling_until_ms, backpressure }
    }

    /// The indexes of the nodes as a stack: the node to try first, usually the one that answered last, is at the end.
    fn nodes_in_order(&self) -> Vec<usize> {
        let (count, first) = (self.nodes.len(), self.first.load(Ordering::Relaxed));
        (0..count).rev().map(|step| (first + step) % count).collect()
    }

    fn index_of(&self, node: &str) -> Option<usize> {
        self.nodes.iter().position(|other| other.id.as_str() == node)
    }
}

fn position_of(clouds: &[Cloud], name: &CloudId) -> Result<usize, Error> {
    let known = || clouds.iter().map(|cloud| cloud.name.as_str()).collect::<Vec<_>>().join(", ");
    let found = clouds.iter().position(|cloud| cloud.name == *name);
    found.ok_or_else(|| Error::Invalid(format!("cloud {name} is not in the context; it names {}", known())))
}

fn give_up(
    route: &Route,
    waited: Duration,
    unknown: bool,
    ever_listened: bool,
    last: Option<(CloudId, Miss)>,
) -> ReplyError {
    let waited = format!("{:.1} s", waited.as_secs_f32());
    let (why, problem, untrusted) = match last {
        Some((cloud, miss)) => {
            (format!("cloud {cloud}, node {}", miss.why), miss.problem.map(|problem| (cloud, problem)), miss.untrusted)
        }
        None => ("no attempt was possible".to_owned(), None, false),
    };
    if unknown {
        return Error::OutcomeUnknown(format!(
            "no definite answer within {waited}, so the request may have taken effect; it is safe to repeat. Last error: {why}"
        ))
        .into();
    }
    if !ever_listened {
        let whom = match route {
            Route::Only(cloud) => format!("no node of cloud {cloud} answers"),
            _ => "no node of any cloud answers".to_owned(),
        };
        let advice = match untrusted {
            // The node is running but its certificate was rejected, and that error carries its own advice.
            true => "see `tercet status`.",
            false => "is it running? Start it with `tercetd up`, or see `tercet status`.",
        };
        let text = format!("{whom} (tried for {waited}); {advice} Last error: {why}");
        let mut error = ReplyError::from(Error::NoQuorum(text));
        error.is_untrusted = untrusted;
        return error;
    }
    match problem {
        Some((cloud, problem)) if problem.code == "not_leader" => {
            Unverified::new(&cloud, Error::NotLeader(problem)).into()
        }
        // These codes mean that the cloud cannot act, and become `NoQuorum`. Any other refusal is returned as it is.
        Some((cloud, problem))
            if !problem.code.is_empty()
                && !matches!(
                    problem.code.as_str(),
                    "no_leader" | "epoch_not_open" | "home_unreachable" | "loop_detected"
                ) =>
        {
            Unverified::new(&cloud, Error::Refused(problem)).into()
        }
        _ => {
            Error::NoQuorum(format!("nothing was done within {waited}; see `tercet status`. Last error: {why}")).into()
        }
    }
}

/// A random time between half and all of `pause`, so that clients that failed together do not retry together.
fn jittered(pause: Duration) -> Duration {
    let mut random = [0; 2];
    // If the system has no random bytes, the pause merely lacks jitter.
    let _ = getrandom::fill(&mut random);
    let half = pause / 2;
    half + half * u32::from(u16::from_le_bytes(random)) / u32::from(u16::MAX)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::connection::context::NodeAddress;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Of clouds where nobody listens.
    pub(crate) fn client() -> Client {
        client_of([&[1], &[1], &[1]])
    }

    fn client_of(ports: [&[u16]; 3]) -> Client {
        client_at("https", ports)
    }

    fn client_at(scheme: &str, ports: [&[u16]; 3]) -> Client {
        let node = |port: &u16| NodeAddress {
            id: NodeId::new(format!("node-{port}")).unwrap(),
            url: format!("{scheme}://127.0.0.1:{port}"),
        };
        let clouds = ["aws", "azure", "gcp"].into_iter().zip(ports).map(|(name, ports)| CloudAddress {
            name: CloudId::new(name).unwrap(),
            nodes: ports.iter().map(node).collect(),
        });
        Client {
            transport: Transport::new(b"", "token").unwrap(),
            addresses: Arc::new(Addresses::fixed(clouds.map(|cloud| Cloud::new(&cloud).unwrap()).collect())),
            lanes: Arc::default(),
            observed: Arc::default(),
            patience: Patience::interactive(Duration::from_secs(5)),
            born: Instant::now(),
            start: 2,
        }
    }

    /// The same over plain HTTP, for nodes that `node` plays.
    pub(crate) fn client_of_played(ports: [&[u16]; 3]) -> Client {
        Client { transport: Transport::plain(), ..client_at("http", ports) }
    }

    /// Answers every request after a while, or hangs up if there is no answer.
    pub(crate) async fn node(after: Duration, answer: Option<(u16, &str)>) -> u16 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let answer = answer.map_or_else(String::new, |(status, body)| {
            let head = "content-type: application/problem+json\r\nconnection: close";
            format!("HTTP/1.1 {status} x\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        });
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                tokio::time::sleep(after).await;
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        });
        port
    }

    fn names(order: &[&Cloud]) -> String {
        order.iter().map(|cloud| cloud.name.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[tokio::test]
    async fn the_preferred_cloud_is_asked_first_and_a_failed_one_last() {
        let client = client();
        assert_eq!(names(&client.order(&Route::Any).unwrap()), "gcp aws azure");
        let azure = CloudId::new("azure").unwrap();
        assert_eq!(names(&client.order(&Route::Prefer(azure.clone())).unwrap()), "azure gcp aws");
        client.clouds()[2].cooling_until_ms.store(60_000, Ordering::Relaxed);
        assert_eq!(names(&client.order(&Route::Any).unwrap()), "aws azure gcp");
        assert_eq!(names(&client.order(&Route::Only(azure)).unwrap()), "azure");
        assert!(client.order(&Route::Only(CloudId::new("mars").unwrap())).is_err());
    }

    #[tokio::test]
    async fn a_cluster_that_does_not_run_is_given_up_early() {
        let patience =
            Patience { nobody_listens: Some(Duration::ZERO), ..Patience::interactive(Duration::from_secs(60)) };
        let error = send(&client().with_patience(patience), &Call::get(&["v1", "status"])).await.unwrap_err();
        assert!(matches!(error, Error::NoQuorum(_)), "{error}");
        assert!(error.to_string().contains("tercetd up"), "{error}");
        assert_eq!(error.outcome(), Outcome::None);
    }

    #[tokio::test]
    async fn a_connection_that_was_only_slow_is_used_again() {
        use axum::extract::ConnectInfo;
        use std::net::SocketAddr;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let client = client_of_played([&[port]; 3]);
        let transport = client.transport.clone();
        let answer = move |ConnectInfo(from): ConnectInfo<SocketAddr>| {
            transport.forget_silent(Instant::now());
            async move { from.port().to_string() }
        };
        let node = axum::Router::new().fallback(answer).into_make_service_with_connect_info::<SocketAddr>();
        tokio::spawn(axum::serve(listener, node).into_future());
        let from = async || send(&client, &Call::get(&["v1"])).await.unwrap().json::<u16>().unwrap();
        assert_eq!(from().await, from().await);
    }

    #[tokio::test]
    async fn after_a_node_that_hangs_another_cloud_is_asked() {
        // Nobody answers there, but the system takes connections.
        let listen = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (hangs, beside, other) = (listen().await, listen().await, listen().await);
        let port = |listener: &tokio::net::TcpListener| listener.local_addr().unwrap().port();
        let client = client_of([&[port(&other)], &[1], &[port(&hangs), port(&beside)]]);
        let call = Call::get(&["v1", "status"]).attempt_timeout(Duration::from_millis(200));
        tokio::select! {
            answer = send(&client, &call) => panic!("{answer:?}"),
            asked = other.accept() => drop(asked.unwrap()),
        }
        assert!(tokio::time::timeout(Duration::from_millis(10), beside.accept()).await.is_err());
        assert_eq!(client.clouds()[2].nodes_in_order().last(), Some(&1), "the next call begins beside it");
    }

    #[tokio::test]
    async fn a_cloud_that_refuses_slowly_is_left_and_then_asked_last() {
        let refuses = node(SILENT, Some((503, r#"{"code":"no_leader","retryable":true}"#))).await;
        let answers = node(Duration::ZERO, Some((200, "{}"))).await;
        let client = client_of_played([&[answers], &[1], &[refuses, refuses]]);
        let patience = Patience::through_outages(None);
        send(&client.with_patience(patience), &Call::get(&["v1", "status"])).await.unwrap();
        assert_eq!(names(&client.order(&Route::Any).unwrap()), "aws azure gcp");
    }

    #[tokio::test]
    async fn a_refusal_does_not_hide_that_an_earlier_attempt_may_have_taken_effect() {
        let hangs_up = node(Duration::ZERO, None).await;
        let refuses = node(Duration::ZERO, Some((404, r#"{"code":"unknown_tenant","detail":"no"}"#))).await;
        // At another cloud, and at another node of the same.
        for ports in [[&[refuses][..], &[1], &[hangs_up]], [&[1], &[1], &[hangs_up, refuses]]] {
            for (method, outcome) in [(Method::POST, Outcome::Unknown), (Method::GET, Outcome::None)] {
                let call = Call::new(method, &["v1"]);
                let error = send(&client_of_played(ports), &call).await.unwrap_err();
                assert_eq!((error.code(), error.outcome()), (Some("unknown_tenant"), outcome), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn one_cloud_that_refuses_the_token_ends_no_call_and_no_backup() {
        let denies = node(Duration::ZERO, Some((401, r#"{"code":"unauthenticated","outcome":"none"}"#))).await;
        let serves = node(Duration::ZERO, Some((200, "{}"))).await;
        let hangs_up = node(Duration::ZERO, None).await;
        // gcp is asked first, then aws.
        for (aws, azure, code) in [
            (serves, denies, None),
            (hangs_up, serves, None),
            (denies, serves, Some("unauthenticated")),
            (hangs_up, hangs_up, Some("unauthenticated")),
        ] {
            let client = || client_of_played([&[aws], &[azure], &[denies, denies]]);
            let sent = send(&client(), &Call::get(&["v1"])).await.err();
            for error in [
                sent,
                believed(client().one_cloud(&Route::Any).download_backup_with(None, &Default::default()).await).err(),
            ] {
                assert_eq!(error.as_ref().map(Error::code), code.map(Some), "{error:?}");
            }
        }
    }

    /// One cloud's answer or refusal as it came.
    pub(crate) fn believed<T>(reply: Reply<T>) -> Result<T, Error> {
        reply.map(|it| it.believe("the test plays the cloud")).map_err(|it| it.believe("the test plays the cloud"))
    }

    pub(crate) async fn send(client: &Client, call: &Call) -> Result<Answer, Error> {
        believed(client.one_cloud(&Route::Any).send(call).await)
    }

    #[test]
    fn jitter_stays_within_the_pause() {
        for _ in 0..100 {
            let pause = jittered(BACKOFF_MAX);
            assert!(pause >= BACKOFF_MAX / 2 && pause <= BACKOFF_MAX);
        }
    }
}
