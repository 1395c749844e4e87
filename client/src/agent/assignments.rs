//! Reads a device's assignments (the services that it should run) from all clouds, and keeps those on which a quorum
//! agrees (`tercet_core::services::agreement`). The register height of each accepted assignment is stored before the
//! device acts, so that after a restart the device still rejects older assignments.

use super::host::Host;
use super::replica::Order;
use crate::base::files::{self, Readers};
use crate::connection::client::Patience;
use crate::connection::error::Error;
use crate::connection::http::Call;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::devices::{DeviceDetails, MAX_REMOVALS};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::Opening;
use tercet_core::ids::{CloudId, FedId};
use tercet_core::services::agreement::{Heights, Offer};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

/// How long a cloud may take to answer a request for this device's assignments or for the trust bundle.
const TIMEOUT: Duration = Duration::from_secs(2);
/// After this long without agreement among the clouds on its assignments, the device logs and reports the problem.
const STALL_AFTER: Duration = Duration::from_secs(60);
/// The minimum interval between two reads of the clouds' epochs.
const EPOCHS_EVERY: Duration = Duration::from_secs(5);
/// The maximum number of services named in one log message.
const MAX_NAMED: usize = 3;
/// The file in the device's folder that stores the register heights of the accepted service assignments, so that a
/// cloud cannot replay an older assignment. The leading dot keeps the name apart from services' folders.
const FILE: &str = ".heights";

pub struct Assignments {
    host: Arc<Host>,
    /// For each service, the latest instruction for this device on which the clouds agreed: run a revision of the
    /// service, or stop.
    orders: BTreeMap<String, Order>,
    memory: Memory,
    /// The copy of `memory` that was last written to disk: the register heights of this device's accepted service
    /// assignments, and the clouds' epochs.
    stored: Memory,
    trust: TrustBundle,
    /// When to read the clouds' epochs next, to detect that all clouds were renewed and the register may have gone
    /// back. That matters only when the register heights of this device's assignments change, or an assignment is
    /// disputed.
    epochs_due: Option<Instant>,
    stalled_since: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Memory {
    fed: FedId,
    /// Each cloud's epoch when the device began to record the register heights of its assignments. Empty until a quorum
    /// of clouds has sent its trust bundle.
    epochs: BTreeMap<CloudId, u32>,
    heights: Heights,
}

impl Assignments {
    pub fn new(host: Arc<Host>) -> Self {
        let memory = Memory::read(&host.shared.state_dir.join(FILE), host.shared.fed);
        let (trust, epochs_due) = (host.shared.trust.clone(), Some(Instant::now()));
        Self { host, orders: BTreeMap::new(), stored: memory.clone(), memory, trust, epochs_due, stalled_since: None }
    }

    /// The services that should run on this device.
    pub fn wanted(&self) -> impl Iterator<Item = &String> {
        self.orders.iter().filter(|(_, order)| matches!(order, Order::Run(_))).map(|(service, _)| service)
    }

    pub fn order(&self, service: &str) -> Order {
        self.orders.get(service).cloned().unwrap_or(Order::Keep)
    }

    /// Reads this device's assignments from all clouds once, and updates which services should run or stop. `held`
    /// lists the services that have a replica on this device. The error is a message to log.
    pub async fn read(&mut self, mut held: BTreeSet<String>) -> Result<(), String> {
        self.orders.retain(|service, order| *order != Order::Stop || held.contains(service));
        held.extend(self.memory.heights.assigned().chain(self.orders.keys()).cloned());
        let (host, is_due) = (self.host.clone(), self.epochs_due.is_some_and(|due| due <= Instant::now()));
        let asked = join_all(host.shared.client.clouds().iter().map(|cloud| ask(&host, &cloud.name, &held)));
        let (answers, ()) = tokio::join!(asked, async {
            if is_due {
                self.refresh_epochs().await;
            }
        });
        let (mut offers, mut silent) = (Vec::new(), String::new());
        for (cloud, answer) in host.shared.client.clouds().iter().zip(answers) {
            match answer {
                Ok(offer) => offers.push((cloud.name.clone(), offer)),
                Err(error) => silent += &format!("; {}: {error}", cloud.name),
            }
        }
        let genesis = &host.shared.trust.genesis;
        if !genesis.is_quorum(genesis.set(offers.iter().map(|(cloud, _)| cloud))) {
            let why = "fewer than two clouds answer";
            let stalled = self.stall(why).err();
            return Err(stalled.unwrap_or_else(|| {
                format!("cannot read this device's placements: {why}{silent}; containers keep running")
            }));
        }
        let agreement = self.memory.heights.agree(genesis, &offers, &held);
        if !agreement.disputed.is_empty() || self.memory != self.stored {
            self.epochs_due.get_or_insert_with(|| Instant::now() + EPOCHS_EVERY);
        }
        let stored = self.store();
        for (service, assigned) in agreement.decided {
            let assigned = assigned.filter(|it| it.assignment.run.definition.image.is_some());
            self.orders.insert(service, assigned.map_or(Order::Stop, |it| Order::Run(Arc::new(it))));
        }
        if !agreement.disputed.is_empty() {
            let named: Vec<String> = agreement.disputed.into_iter().take(MAX_NAMED).collect();
            return self.stall(&format!("the clouds lag or disagree on {}", named.join(", "))).and(stored);
        }
        self.stalled_since = None;
        if host.shared.report_stall(None) {
            crate::tell!("two clouds agree on this device's assignments again");
        }
        stored
    }

    /// Records that the clouds do not agree on this device's assignments. Clouds apply a change at different times, so
    /// only a lasting disagreement is an error.
    fn stall(&mut self, why: &str) -> Result<(), String> {
        if self.stalled_since.get_or_insert_with(Instant::now).elapsed() < STALL_AFTER {
            return Ok(());
        }
        let text = format!("no agreed answer for over a minute: {why}");
        self.host.shared.report_stall(Some(text.clone()));
        Err(format!("{text}; containers keep running as they are; see `tercet status`"))
    }

    /// Writes the register heights of the accepted assignments to disk if they changed. A failure is only reported,
    /// because a full disk must not keep the device from stopping or updating its services.
    fn store(&mut self) -> Result<(), String> {
        if self.memory != self.stored {
            let (path, text) = (self.host.shared.state_dir.join(FILE), serde_json::json!(self.memory).to_string());
            files::replace(&path, text.as_bytes(), Readers::Owner).map_err(|error| {
                format!("cannot write {}: {error}; after a restart this device could be rolled back", path.display())
            })?;
            self.stored = self.memory.clone();
        }
        Ok(())
    }

    async fn refresh_epochs(&mut self) {
        let client = self.host.shared.client.with_patience(Patience::once(TIMEOUT));
        let shown = client.each_cloud(|cloud| async move { timeout(TIMEOUT, cloud.trust()).await.map_err(no_answer)? });
        let mut answered = Vec::new();
        for served in shown.await.into_iter().filter_map(|(_, served)| served.ok()) {
            answered.push(served.cloud().clone());
            // `merge` accepts only epoch certificates signed by their cloud's root key (PROTOCOL.md, "Epoch
            // certificates"). So one cloud cannot fake a renewal of all clouds, which would make the device forget the
            // register heights that protect it from outdated assignments.
            let _ = served.verify_with(|served| Ok::<_, Infallible>(self.trust.merge(served.openings)));
        }
        if self.trust.genesis.is_quorum(self.trust.genesis.set(&answered)) {
            self.epochs_due = None;
            if self.memory.follow_epochs(epochs(&self.trust)) {
                crate::tell!("all clouds were renewed, so this device accepts an earlier state of the register");
            }
        }
    }
}

impl Memory {
    /// Loads the stored register heights of the accepted assignments, or starts with none if the file is unreadable or
    /// belongs to another cluster.
    fn read(path: &Path, fed: FedId) -> Self {
        let read = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice::<Self>(&bytes)?));
        if let Some(error) = read.as_ref().err().filter(|error| error.kind() != ErrorKind::NotFound) {
            crate::tell!(
                "cannot read {}: {error}; this device accepts the next state that two clouds give",
                path.display()
            );
        }
        let fresh = Self { fed, epochs: BTreeMap::new(), heights: Heights::default() };
        read.ok().filter(|memory| memory.fed == fed).unwrap_or(fresh)
    }

    /// Forgets the register heights of this device's accepted assignments if every cloud's epoch in `now` is later than
    /// the recorded one, as after a restore from a backup. Returns whether the heights were forgotten.
    fn follow_epochs(&mut self, now: BTreeMap<CloudId, u32>) -> bool {
        let is_renewed = !self.epochs.is_empty() && self.epochs.iter().all(|(cloud, then)| now.get(cloud) > Some(then));
        if is_renewed {
            self.heights = Heights::default();
        }
        if is_renewed || self.epochs.is_empty() {
            self.epochs = now;
        }
        is_renewed
    }
}

fn no_answer(_: Elapsed) -> Error {
    Error::NoQuorum("no answer".into())
}

fn epochs(trust: &TrustBundle) -> BTreeMap<CloudId, u32> {
    let keys = || trust.openings.iter().filter(|it| !it.is_root_update());
    let latest = |cloud: &CloudId| keys().filter(|it| it.cloud == *cloud).map(Opening::epoch_number).max();
    trust.genesis.clouds().map(|cloud| (cloud.clone(), latest(cloud).unwrap_or(0))).collect()
}

/// Reads this device's assignments from one cloud. If the answer lacks a service that has a replica here, the cloud is
/// also asked for the register height at which that service was removed.
async fn ask(host: &Host, cloud: &CloudId, held: &BTreeSet<String>) -> Result<Offer, Error> {
    let call = Call::get(&["v1", "devices", host.device.as_str()]);
    let get = |call: Call| async move {
        let details = host.shared.client.only(cloud).json::<DeviceDetails>(&call).await?;
        Ok::<_, Error>(
            details.believe("`Heights::agree` needs a quorum for each assignment, and any cloud may ask for logs"),
        )
    };
    let read = async {
        let details = get(call.clone()).await?;
        host.logs.serve(cloud, &details.log_requests);
        let missing = held.iter().filter(|service| !details.assignments.contains_key(*service));
        let missing: Vec<&str> = missing.map(String::as_str).take(MAX_REMOVALS).collect();
        if missing.is_empty() {
            return Ok(details);
        }
        get(call.clone().query("removed", missing.join(","))).await
    };
    let details = timeout(TIMEOUT, read).await.map_err(no_answer)??;
    Ok(details.into_offer())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(numbers: [u32; 3]) -> BTreeMap<CloudId, u32> {
        ["aws", "azure", "gcp"].map(|cloud| CloudId::new(cloud).unwrap()).into_iter().zip(numbers).collect()
    }

    fn memory() -> Memory {
        let heights = serde_json::from_str(r#"{ "assigned": { "shop/web": 7 } }"#).unwrap();
        Memory { fed: FedId([1; 32]), epochs: BTreeMap::new(), heights }
    }

    #[test]
    fn heights_are_forgotten_only_when_all_three_clouds_were_renewed() {
        let mut memory = memory();
        for epochs in [[1, 1, 1], [1, 1, 1], [2, 1, 1], [5, 2, 1]] {
            assert!(!memory.follow_epochs(at(epochs)) && memory.heights != Heights::default(), "{epochs:?}");
        }
        assert!(memory.follow_epochs(at([5, 2, 2])) && memory.heights == Heights::default());
        assert!(!memory.follow_epochs(at([5, 2, 2])));
    }

    #[test]
    fn a_root_update_is_no_epoch() {
        let mut trust: TrustBundle = serde_json::from_str(include_str!("../../../docs/vectors/trust.json")).unwrap();
        let (before, voter) = (epochs(&trust), trust.genesis.voters[0].clone());
        trust.openings.push(Opening::from(&trust.roots().draft(&voter.cloud, voter.root_key, [], None)));
        assert_eq!(epochs(&trust), before);
    }

    #[test]
    fn heights_outlast_a_restart_but_not_a_move_to_another_cluster() {
        let (folder, memory) = (tempfile::tempdir().unwrap(), memory());
        let path = folder.path().join(FILE);
        std::fs::write(&path, serde_json::json!(memory).to_string()).unwrap();
        assert_eq!(Memory::read(&path, memory.fed), memory);
        assert_eq!(Memory::read(&path, FedId([2; 32])).heights, Heights::default());
    }
}
