//! Raises a critical alert when a change or an agreed proposal waits too long, although this cloud and a connected one are a quorum.
//! The alert is local, because an agreed one would need the register. Time spent catching up does not count. That is judged for each
//! peer, so a third cloud cannot suppress the alert.
//!
//! No timer runs while nothing is committed, and nothing is sent before a change has waited for `ASK_EVERY`.

use super::stalls::exchanges_logs;
use crate::peers::Shared;
use crate::peers::replication::admission::Refused;
use crate::peers::requests::CloudRequest;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::verdict::BLOCKING;
use tercet_core::alerts::Severity;
use tercet_core::ids::{CloudId, Hash};
use tercet_core::quote::Command;
use tercet_core::records::Fatal;
use tercet_core::register::waits::Position;
use tokio::time::{Instant, sleep};

/// How long a change may wait while two clouds are connected.
const STUCK_AFTER: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_secs(1);
/// The interval at which the other clouds are asked for their positions while a change waits.
const ASK_EVERY: Duration = Duration::from_secs(5);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The clouds that answer, with their positions.
type Positions = BTreeMap<CloudId, Position>;

impl Shared {
    /// Whether this cloud and a working one could decide now.
    pub(crate) fn has_partner(&self) -> bool {
        self.partners().iter().any(|cloud| self.stall_of(cloud).is_none() && !self.exchanges_backlog(cloud))
    }

    /// The way out when the clouds decide nothing. `absent` is a cloud that is convicted or does not answer.
    pub(crate) fn way_out(&self, absent: Option<&CloudId>) -> String {
        match absent {
            Some(cloud) => {
                let replace = Command::new("tercetd renew").option("--cloud", cloud).words("--replace");
                format!(
                    "check the clocks with `tercet status`; then bring cloud {cloud} back, or replace it with `{replace}`"
                )
            }
            None => {
                "repair the clocks and links that `tercet doctor` names; if that fails, see docs/operate/troubleshoot.md".into()
            }
        }
    }

    /// The connected, unconvicted clouds with which this one is a quorum.
    fn partners(&self) -> Vec<CloudId> {
        let (genesis, mut clouds) = (&self.directory.genesis, self.connected_clouds());
        clouds.retain(|cloud| self.replica.read(|view| Ok(exchanges_logs(&view, cloud))).unwrap_or(false));
        if genesis.is_quorum(genesis.set(clouds.iter().chain([&self.me]))) { clouds } else { Vec::new() }
    }
}

pub(in crate::peers) async fn run(shared: Arc<Shared>) {
    // `watch` fails only when the replica has stopped, and the replica reports the reason.
    let _ = watch(&shared).await;
}

async fn watch(shared: &Shared) -> Result<(), Fatal> {
    let mut applied = shared.replica.applied();
    loop {
        applied.mark_unchanged();
        let oldest = shared.replica.read(|view| view.state.register().oldest_item(view.state, view.records))?;
        if let Some(change) = oldest {
            follow(shared, change).await?;
            set_alerts(shared, None, None);
            continue;
        }
        sleep(TICK).await;
        if applied.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Returns once the change no longer waits.
async fn follow(shared: &Shared, change: Hash) -> Result<(), Fatal> {
    let (mut waited, mut asked, mut common_heights) = (Duration::ZERO, Instant::now(), BTreeMap::new());
    loop {
        sleep(TICK).await;
        if !shared.replica.read(|view| Ok(view.state.register().is_waiting(&change)))? {
            return Ok(());
        }
        if asked.elapsed() < ASK_EVERY {
            continue;
        }
        // A pause of this process does not count.
        let passed = std::mem::replace(&mut asked, Instant::now()).elapsed().min(ASK_EVERY + TICK);
        let peers = ask_partners(shared).await;
        let Some(own) = own_position(shared)?.filter(|_| !peers.is_empty()) else {
            waited = Duration::ZERO;
            set_alerts(shared, None, None);
            continue;
        };
        let has_backlog = peers.keys().any(|cloud| shared.exchanges_backlog(cloud));
        let mut is_level = false;
        for (cloud, position) in &peers {
            let height = position.height;
            let common = height.min(own.height);
            let has_advanced = common_heights.insert(cloud.clone(), common).is_some_and(|before| before < common);
            let catches_up = (height != own.height && has_advanced) || (height > own.height && has_backlog);
            is_level |= !catches_up && !shared.exchanges_backlog(cloud);
        }
        if is_level {
            waited += passed;
        }
        if waited >= STUCK_AFTER {
            report(shared, waited, own, &peers)?;
        }
    }
}

async fn ask_partners(shared: &Shared) -> Positions {
    let asked = shared.partners().into_iter().map(|cloud| async move {
        let position = shared.request(&cloud, AskPosition, ASK_TIMEOUT).await??;
        Some((cloud, position))
    });
    join_all(Vec::from_iter(asked)).await.into_iter().flatten().collect()
}

/// `None` while this cloud recovers or does not sign, which has alerts of its own.
fn own_position(shared: &Shared) -> Result<Option<Position>, Fatal> {
    let signs = shared.signed.borrow().is_some();
    shared.replica.read(|view| {
        let takes_part = signs && view.state.may_vote();
        Ok(takes_part.then(|| view.state.register().position()))
    })
}

fn report(shared: &Shared, waited: Duration, own: Position, peers: &Positions) -> Result<(), Fatal> {
    let known = peers.iter().map(|(cloud, position)| (cloud, *position));
    let all = Vec::from_iter([(&shared.me, own)].into_iter().chain(known));
    let positions = all.iter().map(|(cloud, it)| {
        let fork = if it.height == own.height && it.hash != own.hash { "another " } else { "" };
        format!("{cloud} has executed {fork}block {} and is in term {}", it.height, it.term.number)
    });

    let wait =
        shared.replica.read(|view| view.state.register().wait(view.state, view.records, shared.env.wall.now()))?;
    let absent = shared.other_clouds().into_iter().find(|cloud| !peers.contains_key(cloud));
    let message = format!(
        "a change or proposal has waited {} s although two clouds are connected, so failovers wait too: {wait}. {}. To go on, {}",
        waited.as_secs(),
        Vec::from_iter(positions).join(", "),
        shared.way_out(absent.as_ref())
    );

    // A cloud that answers is never named, or a liar could have an honest cloud replaced.
    let needs_third = all.iter().any(|(_, it)| it.is_behind);
    set_alerts(shared, Some(message), absent.filter(|_| needs_third));
    Ok(())
}

fn set_alerts(shared: &Shared, stuck: Option<String>, blocking: Option<CloudId>) {
    let alerts = shared.replica.local_alerts().while_leading();
    alerts.set("register", "stuck", Severity::Critical, stuck);
    for cloud in shared.other_clouds() {
        let message = blocking.as_ref().filter(|it| **it == cloud).map(|cloud| {
            format!("changes are stuck until cloud {cloud} shows its latest blocks, and it takes no part; see register.stuck")
        });
        alerts.set(cloud.as_str(), BLOCKING, Severity::High, message);
    }
}

/// Asks a cloud how far its register has come. The answer only goes into alerts.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskPosition;

impl CloudRequest for AskPosition {
    const TOPIC: &'static str = "register/position";
    type Answer = Option<Position>;

    fn admit(&mut self) -> Result<(), Refused> {
        Ok(())
    }

    /// A position has a fixed size, and its numbers are only compared and shown.
    fn admit_answer(_: &mut Self::Answer) -> Result<(), Refused> {
        Ok(())
    }

    async fn answer(self, shared: &Shared, _: &CloudId) -> Self::Answer {
        own_position(shared).ok().flatten()
    }
}
