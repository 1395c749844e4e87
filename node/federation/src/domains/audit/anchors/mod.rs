//! Anchors snapshots as anchors.toml says. On each cloud's leader, every method has one task that sends (`send.rs`) and one that verifies
//! the other clouds' receipts (`adopt.rs`), so a slow service delays no other. Nothing runs until a snapshot exists.
//!
//! These tasks wait for the network, so they are no controllers, and propose their motions themselves.

mod adopt;
mod send;

use crate::peers::{Federation, Shared};
use futures::future::try_join_all;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tercet_anchor::{Config, FILE};
use tercet_core::alerts::Severity;
use tercet_core::audit::anchors::{Method, Receipt};
use tercet_core::audit::snapshot;
use tercet_core::canonical::canonicalise;
use tercet_core::command::Command;
use tercet_core::records::Fatal;
use tercet_core::register::{self, motion};
use tokio::sync::watch;

/// How often anchors.toml is read.
const RELOAD: Duration = Duration::from_secs(2);
/// How often a configured method looks at the replicated state.
const TICK: Duration = Duration::from_millis(500);

/// The folder of anchors.toml. A simulated node has none.
pub(crate) type Folder = OnceLock<PathBuf>;

/// This node's anchors.toml, as it is now.
pub async fn config(shared: &Shared) -> Config {
    let nothing = || Config::parse("", "".as_ref());
    let Some(folder) = shared.domains().anchors.get().cloned() else { return nothing() };
    tokio::task::spawn_blocking(move || Config::read(&folder)).await.unwrap_or_else(|_| nothing())
}

pub async fn run(federation: Arc<Federation>, folder: PathBuf) {
    let shared = &*federation.shared;
    shared.domains().anchors.get_or_init(|| folder);
    shared.replica.until_started().await;

    let mut leadership = shared.replica.leadership();
    while let Ok(term) = leadership.wait_for(|now| now.is_leader).await.map(|now| now.term) {
        tokio::select! {
            biased;
            _ = leadership.wait_for(|now| !now.is_leader || now.term != term) => {}
            // The replica has stopped, and says why.
            _ = lead(shared) => return,
        }
    }
}

async fn lead(shared: &Shared) -> Result<(), Fatal> {
    let mut agreed = shared.replica.agreed();
    while shared.replica.read(|view| snapshot::count(view.records))? == 0 {
        agreed.changed().await.map_err(|_| Fatal("the replica has stopped".into()))?;
    }
    let configs = watch::Sender::new(Arc::new(config(shared).await));
    let reload = async {
        let alerts = shared.replica.local_alerts().while_leading();
        loop {
            let errors = configs.borrow().errors.join(". ");
            let message = format!("{FILE} has errors; correct them to anchor: {errors}");
            alerts.set(FILE, "invalid", Severity::High, (!errors.is_empty()).then_some(message));
            tokio::time::sleep(RELOAD).await;
            configs.send_replace(Arc::new(config(shared).await));
        }
    };
    let task = |method| Task { shared, method, configs: configs.subscribe() };
    tokio::select! {
        ended = try_join_all(Method::ALL.map(|method| send::run(task(method)))) => ended.map(drop),
        ended = try_join_all(Method::ALL.map(|method| adopt::run(task(method)))) => ended.map(drop),
        never = reload => never,
    }
}

/// What the tasks of one method work with.
struct Task<'a> {
    shared: &'a Shared,
    method: Method,
    configs: watch::Receiver<Arc<Config>>,
}

impl Task<'_> {
    /// Waits for the next round, and until the method is configured. While it is not, the task's alerts are resolved.
    async fn next_round(&mut self, alerts: &[&str]) -> Result<Arc<Config>, Fatal> {
        tokio::time::sleep(TICK).await;
        self.shared.replica.until_replayed().await;
        let method = self.method;
        if self.configs.borrow().anchor(method).is_none() {
            alerts.iter().for_each(|what| self.alert(what, Severity::Low, Duration::ZERO, None));
        }
        let config = self.configs.wait_for(|config| config.anchor(method).is_some()).await;
        config.map(|config| config.clone()).map_err(|_| Fatal("anchors.toml is no longer read".into()))
    }

    /// Raises the alert `anchor.METHOD.WHAT` once a problem has lasted for `delay`, or resolves it.
    fn alert(&self, what: &str, severity: Severity, delay: Duration, problem: Option<String>) {
        let alerts = self.shared.replica.local_alerts().while_leading().after(delay);
        alerts.set(&format!("anchor.{}", self.method), what, severity, problem);
    }

    /// Votes for another cloud's motion for this receipt, or writes one. Returns whether Raft has committed that.
    async fn vote_for(&self, receipt: &Receipt) -> Result<bool, Fatal> {
        let (id, replica) = (receipt.id(), &self.shared.replica);
        let replaces = replica.read(|view| register::object(view.records, &id))?.map(|object| object.hash(&id));
        let json = serde_json::to_vec(receipt).expect("a receipt is plain JSON");
        let (spec, why) =
            (Some(canonicalise(&json).unwrap_or(json)), format!("{} has verified the proof", self.shared.me));
        let wishes = vec![motion::DesiredState { id, replaces, spec, why, fresh_ms: motion::LIFE_MS }];
        let command = Command::Register(register::Command::Move { at: self.shared.env.wall.now(), wishes });
        Ok(replica.propose(None, &command).await.is_ok())
    }
}
