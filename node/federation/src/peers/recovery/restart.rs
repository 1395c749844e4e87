//! A cloud whose nodes have all restarted may be an old copy of its disks, and would then sign a second history. Only
//! another cloud can tell, and only if it has missed nothing. So the restarted cloud signs once
//!
//! - both other clouds have shown what they hold of its log (`guard.rs`), or
//! - one has, and that one has run without a break since it last heard this cloud signing, or
//! - an operator has stated that it is not a copy.
//!
//! None of this is stored, because a copy would include it. The nodes of a cloud pass it on to each other instead, so it
//! lasts for as long as one of them runs.

use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use crate::peers::{Federation, Shared};
use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::reason::Reason;
use tercet_core::codec;
use tercet_core::ids::{CloudId, NodeId};
use tercet_core::mutant;
use tercet_core::quote::Command;
use tercetd_host::mutex::lock;
use tercetd_host::peer::{Handler, Method};
use tokio::time::{Instant, sleep, timeout};

/// Interval between checks while this node may be a copy, and after that.
const PAUSE: Duration = Duration::from_millis(200);
const LATER_PAUSE: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a silent cloud is reported. Clouds that start together have answered by then.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// A cloud without a leader hears nothing. If that lasts longer than an election, it counts as a break.
const MAX_LEADERLESS: Duration = Duration::from_secs(10);

/// The other clouds that this cloud has heard signing since its last break.
#[derive(Default)]
pub(in crate::peers) struct HeardSigning(Mutex<BTreeSet<CloudId>>);

impl HeardSigning {
    /// Records that the mirror of `cloud` has reached a checkpoint which that cloud has sent itself.
    pub fn note(&self, cloud: &CloudId) {
        let mut clouds = lock(&self.0);
        if !clouds.contains(cloud) {
            clouds.insert(cloud.clone());
        }
    }
}

/// What a node tells the other nodes of its cloud.
#[derive(Serialize, Deserialize)]
struct MemberReport {
    is_not_a_copy: bool,
    heard_signing: BTreeSet<CloudId>,
}

pub(in crate::peers) async fn run(shared: &Shared) {
    tokio::join!(wait_for_proof(shared), follow_members(shared));
}

/// Returns once this cloud is known not to be a copy.
async fn wait_for_proof(shared: &Shared) {
    let begun = Instant::now();
    let mut answers = shared.peer_status.watch();
    while may_be_copy(shared) {
        answers.mark_unchanged();
        if has_proof(shared).await {
            break;
        }

        let is_starting = begun.elapsed() < REPORT_AFTER;

        // Until one cloud has answered, this one could not sign anyway, and the operator's word would not help.
        let is_reported = !is_starting && !shared.connected_clouds().is_empty();
        for cloud in shared.other_clouds() {
            report(shared, &cloud, is_reported && is_awaited(shared, &cloud));
        }
        shared.peer_status.is_starting.store(is_starting, Ordering::SeqCst);
        let _ = timeout(PAUSE, answers.changed()).await;
    }

    end_doubt(shared);
    for cloud in shared.other_clouds() {
        report(shared, &cloud, false);
    }
}

/// Whether the other clouds' answers would have shown any checkpoint that this cloud has signed and forgotten.
async fn has_proof(shared: &Shared) -> bool {
    let clouds = shared.other_clouds();
    let is_enough = clouds.iter().all(|cloud| !is_awaited(shared, cloud)) || {
        let answered = clouds.iter().filter(|cloud| has_answered(shared, cloud));
        let asked = Vec::from_iter(answered.map(|cloud| shared.request(cloud, AskHeardSigning, ASK_TIMEOUT)));
        join_all(asked).await.contains(&Some(true))
    };
    is_enough && matches!(shared.is_outdated(), Ok(false))
}

/// Learns what the other nodes of this cloud know, so that it outlasts a change of leader.
async fn follow_members(shared: &Shared) {
    let mut had_leader = Instant::now();
    loop {
        let is_leaderless = shared.replica.is_leaderless();
        if !is_leaderless {
            had_leader = Instant::now();
        } else if had_leader.elapsed() > MAX_LEADERLESS {
            lock(&shared.heard_signing.0).clear();
        }

        let clouds = shared.other_clouds();
        let knows_all = !may_be_copy(shared) && lock(&shared.heard_signing.0).len() == clouds.len();
        if !knows_all {
            for report in ask_members(shared).await {
                if report.is_not_a_copy {
                    end_doubt(shared);
                }
                // Without a leader, the members' reports are about to expire too, and must not renew each other.
                let heard = clouds.iter().filter(|cloud| !is_leaderless && report.heard_signing.contains(cloud));
                heard.for_each(|cloud| shared.heard_signing.note(cloud));
            }
        }
        sleep(if may_be_copy(shared) { PAUSE } else { LATER_PAUSE }).await;
    }
}

fn may_be_copy(shared: &Shared) -> bool {
    shared.peer_status.may_be_copy.load(Ordering::SeqCst)
}

/// Lets this node sign. Returns whether it still suspected a copy.
pub(in crate::peers) fn end_doubt(shared: &Shared) -> bool {
    let had_doubt = shared.peer_status.may_be_copy.swap(false, Ordering::SeqCst);
    if had_doubt {
        // Wakes the signing task.
        shared.peer_status.update(&shared.me, |_| ());
    }
    had_doubt
}

fn has_answered(shared: &Shared, cloud: &CloudId) -> bool {
    shared.peer_status.with(cloud, |peer| peer.answered) == Some(true)
}

/// Whether this node still needs an answer from `cloud`. The answer of a convicted or replaced cloud would prove
/// nothing.
fn is_awaited(shared: &Shared, cloud: &CloudId) -> bool {
    let is_out = shared.replica.read(|view| Ok(view.state.is_flagged(cloud) || view.state.awaits_successor(cloud)));
    is_out != Ok(true) && !has_answered(shared, cloud)
}

/// Shows in the status that this cloud waits for `cloud`, or withdraws that. Other reasons not to sign stay.
fn report(shared: &Shared, cloud: &CloudId, is_waiting: bool) {
    shared.peer_status.with(cloud, |peer| {
        if matches!(peer.withheld, None | Some((Reason::MayBeCopy, _))) {
            peer.withheld = is_waiting.then(|| (Reason::MayBeCopy, advice(shared, cloud)));
        }
    });
}

fn advice(shared: &Shared, silent: &CloudId) -> String {
    let remedy = if shared.members.of_other_release(silent).is_empty() { "start" } else { "upgrade" };
    format!(
        "this cloud has restarted, so it may be an old copy of its disks, and only cloud {silent} can tell, which has not \
         answered yet: {remedy} {silent}, or if these are the original disks, run `{}`",
        Command::new("tercet backup not-a-copy").option("--cloud", &shared.me)
    )
}

async fn ask_members(shared: &Shared) -> Vec<MemberReport> {
    let ask = async |node: NodeId| {
        let answer = timeout(ASK_TIMEOUT, shared.peers.call(&node, Method::NotACopy, Bytes::new())).await;
        codec::decode(&answer.ok()?.ok()?).ok()
    };
    let members = shared.members.own_nodes().into_iter().filter(|node| *node != shared.node);
    join_all(Vec::from_iter(members.map(ask))).await.into_iter().flatten().collect()
}

/// Returns the handler that answers the other nodes of this cloud. A node that is catching up cannot know whether its
/// cloud is a copy.
pub(in crate::peers) fn method(shared: Arc<Shared>) -> (Method, Handler) {
    let handler: Handler = Arc::new(move |_, _| {
        let is_not_a_copy = !may_be_copy(&shared) && shared.replica.takes_part();
        let report = MemberReport { is_not_a_copy, heard_signing: lock(&shared.heard_signing.0).clone() };
        Box::pin(async move { Ok(codec::encode(&report).into()) })
    });
    (Method::NotACopy, handler)
}

/// Asks another cloud whether it has run without a break since it last heard this cloud signing.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskHeardSigning;

impl CloudRequest for AskHeardSigning {
    const TOPIC: &'static str = "restart/heard-signing";
    type Answer = bool;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    /// A false yes harms only a cloud that is a copy, which is a second fault. A false no only makes it wait for the third.
    fn admit_answer(_: &mut bool) -> Result<(), Refused> {
        Ok(())
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> bool {
        lock(&shared.heard_signing.0).contains(from) || mutant!(RestartedPeerVouches)
    }
}

impl Federation {
    /// Records an operator's statement that this cloud runs on its original disks. Returns whether this node still
    /// suspected a copy.
    pub fn declare_not_a_copy(&self) -> bool {
        end_doubt(&self.shared)
    }

    /// Why this node does not sign during its first seconds. It is not ready then, or a rolling restart would go on to the
    /// only cloud that can vouch for it.
    pub fn waits_after_restart(&self) -> Option<(Reason, String)> {
        let is_waiting = self.shared.peer_status.is_starting.load(Ordering::SeqCst) && may_be_copy(&self.shared);
        is_waiting.then(|| (Reason::MayBeCopy, "this node has just started, and waits for the other clouds".into()))
    }
}
