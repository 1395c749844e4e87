//! Runs a service's release command (a one-off job, such as a database migration) in a container of its own, at most
//! once for each version. The device writes a record before it starts the container, so after a crash it reports the
//! same container's result, or that the result is unknown, and never starts another.

use super::container::Template;
use super::engine::{Container, SERVICE};
use super::host::Host;
use super::replica::Order;
use super::volumes::Volumes;
use super::{fetch, peers};
use crate::base::files::{self, Readers};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tercet_core::services::agreement::Assigned;
use tercet_core::services::rollout::released_service;
use tercet_core::services::{Phase, ReplicaStatus, Revision, RevisionId};
use tokio::sync::watch;
use tokio::time::timeout;

const EVERY: Duration = Duration::from_millis(500);
/// The subfolder of the device's folder that holds a record of each service's latest release command (its one-off job
/// for each version).
const FOLDER: &str = ".releases";
const UNKNOWN: &str = "its outcome is unknown, because its container was lost";

pub struct Release {
    host: Arc<Host>,
    /// The name under which the clouds assign this release command (a service's one-off job for each version) to the
    /// device, and under which the device reports the command's state.
    key: String,
    template: Template,
}

/// The stored record of a service's latest release command.
#[derive(Serialize, Deserialize)]
struct Record {
    key: String,
    version: u64,
    revision: RevisionId,
    /// The release command's result; `None` until the command's container has ended.
    outcome: Option<Result<(), String>>,
}

impl Release {
    /// Creates the runner of a service's release command. Returns `None` unless the assignment's `key` names a release
    /// command.
    pub fn new(host: Arc<Host>, key: String) -> Option<Self> {
        let mut template = Template::of(&host, released_service(&key)?)?;
        // No service or device has an underscore in its name, so this container name cannot collide with a replica's.
        template.name += "_release";
        let release = Self { host, key, template };
        // A later version's command waits until this device no longer reports this one, so report it from the start.
        if let Ok(Some(Record { version, revision, outcome: None, .. })) = Record::read(&release.path()) {
            release.publish((version, revision), None);
        }
        Some(release)
    }

    /// Lists the release commands that were running when the agent stopped.
    pub fn unfinished(state_dir: &Path) -> BTreeSet<String> {
        let files = std::fs::read_dir(state_dir.join(FOLDER)).into_iter().flatten().flatten();
        let records = files.filter_map(|file| Record::read(&file.path()).ok()?);
        records.filter(|record| record.outcome.is_none()).map(|record| record.key).collect()
    }

    /// Runs or stops the release command as the `orders` channel says, until `Stop` is carried out or the sender is
    /// dropped. A dropped sender leaves the command's container running.
    pub async fn run(self, mut orders: watch::Receiver<Order>) {
        let mut last_logged = None;
        while orders.has_changed().is_ok() {
            let order = orders.borrow_and_update().clone();
            let result = match &order {
                Order::Run(wanted) => self.advance(wanted, &mut orders).await,
                Order::Keep => Ok(()),
                Order::Stop => match self.stop().await {
                    Ok(()) => return self.host.publish(&self.key, None),
                    failed => failed,
                },
            };
            if let Some(why) = result.as_ref().err().filter(|why| last_logged.as_ref() != Some(*why)) {
                crate::tell!("{}: {why}; retrying", self.key);
            }
            last_logged = result.err();
            let _ = timeout(EVERY, orders.changed()).await;
        }
    }

    /// Starts or observes the revision's release command, and reports its state. An error means that the outcome is not
    /// known yet, and the caller retries.
    async fn advance(&self, wanted: &Assigned, orders: &mut watch::Receiver<Order>) -> Result<(), String> {
        let revision = &wanted.assignment.run;
        let run = (revision.version, revision.id());
        let is_same = |record: &Record| (record.version, record.revision) == run;
        let outcome = match Record::read(&self.path())?.filter(is_same) {
            Some(Record { outcome: Some(outcome), .. }) => Some(outcome),
            Some(_) => self.observe(revision).await?,
            None => {
                self.publish(run, None);
                self.start(wanted, orders).await?
            }
        };
        self.publish(run, outcome);
        Ok(())
    }

    async fn start(
        &self,
        wanted: &Assigned,
        orders: &mut watch::Receiver<Order>,
    ) -> Result<Option<Result<(), String>>, String> {
        let (revision, service) = (&wanted.assignment.run, released_service(&self.key).unwrap_or_default());
        self.stop().await?;
        let past = fetch::Past::default();
        let fetched = tokio::select! {
            fetched = fetch::attempt(&self.host, &self.template.belongs.tenant, &self.key, revision, &past) => fetched,
            _ = orders.changed() => return Ok(None),
        };
        let mut job = revision.clone();
        let definition = &mut job.definition;
        (definition.command, definition.role) = (definition.release.clone(), None);
        definition.ports.clear();
        let body = fetched.and_then(|secrets| self.template.prepare(&job, None, &secrets));
        self.record(revision, None)?;
        crate::tell!("{}: running the release command of version {}", self.key, revision.version);
        let (engine, cannot_start) =
            (self.host.engine(), |why| self.host.secrets.redact(&self.key, &format!("it could not start: {why}")));
        let created = async {
            let mut body = body?;
            if revision.definition.release_volumes {
                Volumes::new(self.host.clone(), service.to_owned()).mount(&mut body, &wanted.assignment).await?;
            }
            self.template.join_network(engine, &mut body).await?;
            peers::add_variables(&mut body, service, &self.host.device, wanted);
            peers::write_file(&self.template.folder(), &self.host.device, wanted)?;
            // Blank the service label, or the agent would take the release command's container for the service's
            // replica. An empty value also overrides a label inherited from the image.
            body["Labels"][SERVICE] = "".into();
            engine.create(&self.template.name, body).await.map_err(|error| error.to_string())
        };
        let id = match created.await {
            Ok(id) => id,
            Err(why) => return self.finish(revision, Err(cannot_start(why))).await,
        };
        self.host.logs.attach(&self.key, &id, revision);
        match engine.start(&id).await {
            // The container may have started although the call failed, so check its state before recording a failure.
            Err(error) if self.inspect().await?.is_none_or(|it| it.state.status == "created") => {
                self.finish(revision, Err(cannot_start(error.to_string()))).await
            }
            _ => Ok(None),
        }
    }

    async fn observe(&self, revision: &Revision) -> Result<Option<Result<(), String>>, String> {
        let Some(container) = self.inspect().await? else { return self.finish(revision, Err(UNKNOWN.into())).await };
        self.host.logs.attach(&self.key, &container.id, revision);
        let outcome = match (&container.state, container.state.exit_code) {
            (state, _) if state.running => return Ok(None),
            (state, _) if state.status == "created" => Err("it was interrupted before it started".into()),
            (_, Some(0)) => Ok(()),
            (state, Some(code)) if state.oom_killed => Err(format!("it exited with code {code}: it ran out of memory")),
            (_, Some(code)) => Err(format!("it exited with code {code}")),
            (_, None) => Err(UNKNOWN.into()),
        };
        self.finish(revision, outcome).await
    }

    async fn finish(
        &self,
        revision: &Revision,
        outcome: Result<(), String>,
    ) -> Result<Option<Result<(), String>>, String> {
        self.record(revision, Some(outcome.clone()))?;
        self.remove().await?;
        Ok(Some(outcome))
    }

    /// Removes the release command's container, and records an unfinished run as stopped.
    async fn stop(&self) -> Result<(), String> {
        self.remove().await?;
        match Record::read(&self.path())?.filter(|record| record.outcome.is_none()) {
            Some(record) => Record { outcome: Some(Err("it was stopped".into())), ..record }.write(&self.path()),
            None => Ok(()),
        }
    }

    async fn remove(&self) -> Result<(), String> {
        if let Some(container) = self.inspect().await? {
            let engine = self.host.engine();
            engine.stop(&container.id, container.stop_grace()).await.map_err(|error| error.to_string())?;
            self.host.logs.keep(&container.id).await;
            engine.remove(&container.id).await.map_err(|error| error.to_string())?;
        }
        self.template.remove_secret_files(None);
        Ok(())
    }

    async fn inspect(&self) -> Result<Option<Container>, String> {
        self.host.engine().inspect(&self.template.name).await.map_err(|error| error.to_string())
    }

    fn publish(&self, (version, revision): (u64, RevisionId), outcome: Option<Result<(), String>>) {
        let mut status = ReplicaStatus::default();
        (status.revision, status.version) = (Some(revision), version);
        (status.phase, status.exit_code, status.error) = match outcome {
            None => (Phase::Starting, None, None),
            Some(Ok(())) => (Phase::Healthy, Some(0), None),
            Some(Err(why)) => (Phase::Failed, None, Some(why)),
        };
        self.host.publish(&self.key, Some(status));
    }

    fn record(&self, revision: &Revision, outcome: Option<Result<(), String>>) -> Result<(), String> {
        Record { key: self.key.clone(), version: revision.version, revision: revision.id(), outcome }
            .write(&self.path())
    }

    /// The path of the file that records the service's latest release command. The name includes the cluster's id,
    /// because a device's folder can outlive a cluster, and the next cluster counts versions from 1 again.
    fn path(&self) -> PathBuf {
        self.template.state_dir.join(FOLDER).join(format!(
            "{}.{:.16}",
            self.template.name,
            self.host.shared.fed.to_string()
        ))
    }
}

impl Record {
    /// Reads the record of a release command; `None` if there is no file. An unreadable record is an error, because the
    /// command may have run.
    fn read(path: &Path) -> Result<Option<Self>, String> {
        match std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| format!("cannot read {}: {error}", path.display())),
        }
    }

    fn write(&self, path: &Path) -> Result<(), String> {
        let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written =
            folder.and_then(|()| files::replace(path, serde_json::json!(self).to_string().as_bytes(), Readers::Owner));
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}
