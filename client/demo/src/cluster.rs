//! Three clouds of one node each, in a folder of their own. The demo adds its shop to them, and `tercet drill cloud-fork` uses them bare.

use crate::folder::Folder;
use crate::layout::{CLOUDS, Layout, TENANT};
use crate::processes::{self, CONTEXT, Process, Programs};
use crate::{CALL_TIMEOUT, STEP_TIMEOUT, text};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet::http::Call;
use tercet::sign::Signer;
use tercet::{Client, Context, Reply, lock};
use tercet_core::ids::CloudId;
use tokio::time::{Instant, sleep};

pub(crate) const CONFIG: &str = "cluster.toml";
const POLL: Duration = Duration::from_millis(200);

/// A throwaway cluster. Dropping it kills its processes, and removes its temporary folder.
pub struct Cluster {
    /// The processes that were started, by cloud and name.
    processes: Mutex<BTreeMap<(&'static str, String), Process>>,
    /// The name of each cloud's node. A successor's node has a new one.
    pub(crate) nodes: Mutex<BTreeMap<&'static str, String>>,
    /// The cloud that was forked and is not replaced yet.
    pub(crate) forked: Mutex<Option<&'static str>>,
    pub(crate) programs: Programs,
    pub(crate) layout: Layout,
    pub(crate) folder: Folder,
}

impl Cluster {
    /// Prepares the folder, and starts no process. `tercet` is the path of the program; `tercetd` must be beside it or on the `PATH`.
    pub fn new(tercet: &Path, data_dir: Option<&Path>) -> Result<Self, String> {
        let tercetd = processes::find_server(tercet)?;
        let folder = data_dir.map_or_else(|| Folder::temporary(&std::env::temp_dir()), Folder::named)?;
        let programs = Programs { tercet: tercet.into(), tercetd, folder: folder.path().into() };
        let nodes = Mutex::new(CLOUDS.map(|cloud| (cloud, format!("{cloud}-1"))).into());
        let (processes, forked, layout) = (Mutex::default(), Mutex::default(), Layout::choose()?);
        Ok(Self { processes, nodes, forked, programs, layout, folder })
    }

    /// Starts the nodes, and creates an administrator and a tenant.
    pub async fn create(&self) -> Result<Context, String> {
        self.folder.write("template.toml", self.layout.cluster_toml(&lock(&self.nodes), None))?;
        self.programs.run_server(&["create", "--config", "template.toml", "--data-dir", "."]).await?;
        let generated = std::fs::read_to_string(self.folder.path().join(CONTEXT)).map_err(text)?;
        self.folder.write(CONTEXT, generated.replace("default", TENANT))?;
        CLOUDS.into_iter().try_for_each(|cloud| self.start_node(cloud))?;
        let context = self.context()?;
        let client = connect(&context)?;
        for cloud in CLOUDS {
            self.wait_for(&format!("cloud {cloud}"), || ready(&client, cloud)).await?;
        }
        let recover = ["account", "recover", "admin", "--root-key", "roots/aws.key", "--root-key", "roots/gcp.key"];
        self.programs.run_client(&recover).await?;
        self.programs.run_client(&["tenant", "create", TENANT]).await?;
        Ok(context)
    }

    /// The id of each running process, by name.
    pub fn process_ids(&self) -> BTreeMap<String, u32> {
        lock(&self.processes).iter_mut().filter_map(|((_, name), it)| Some((name.clone(), it.running_id()?))).collect()
    }

    /// Whether this cloud's node runs.
    pub fn is_running(&self, cloud: &str) -> bool {
        known(cloud).is_ok_and(|cloud| self.process_ids().contains_key(&self.node(cloud)))
    }

    /// Whether this cloud was forked and is not replaced yet.
    pub fn is_forked(&self, cloud: &str) -> bool {
        *lock(&self.forked) == Some(cloud)
    }

    /// Returns once every process has exited.
    pub async fn stop(&self) {
        for cloud in CLOUDS {
            self.kill_all_of(cloud).await;
        }
    }

    pub(crate) fn context(&self) -> Result<Context, String> {
        Context::read(&self.folder.path().join(CONTEXT)).map_err(text)
    }

    pub(crate) fn node(&self, cloud: &'static str) -> String {
        lock(&self.nodes)[cloud].clone()
    }

    /// Repeats an attempt until it succeeds. It fails as soon as a process has exited, with its last words.
    pub(crate) async fn wait_for<T, F>(&self, what: &str, attempt: impl Fn() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let why = match attempt().await {
                Ok(done) => return Ok(done),
                Err(why) => why,
            };
            for ((_, name), process) in lock(&self.processes).iter_mut() {
                if process.running_id().is_none() {
                    return Err(format!("{name} has exited: {}", self.programs.last_log_line(name)));
                }
            }
            if Instant::now() > deadline {
                return Err(format!("gave up waiting for {what} after {} s: {why}", STEP_TIMEOUT.as_secs()));
            }
            sleep(POLL).await;
        }
    }

    pub(crate) fn start_node(&self, cloud: &'static str) -> Result<(), String> {
        self.start_node_as(cloud, &self.node(cloud), CONFIG)
    }

    /// `name` is that of the process and its log.
    pub(crate) fn start_node_as(&self, cloud: &'static str, name: &str, config: &str) -> Result<(), String> {
        let (node, log) = (self.node(cloud), processes::log_file(name));
        let arguments = ["run", "--config", config, "--node", &node, "--log-file", &log];
        self.ensure(cloud, name, &self.programs.tercetd, &arguments)
    }

    /// Starts a process, unless it runs.
    pub(crate) fn ensure(&self, cloud: &'static str, name: &str, program: &Path, words: &[&str]) -> Result<(), String> {
        let (mut processes, key) = (lock(&self.processes), (cloud, name.to_owned()));
        if processes.get_mut(&key).and_then(Process::running_id).is_none() {
            processes.insert(key, self.programs.start(name, program, words)?);
        }
        Ok(())
    }

    /// Hands a process over to the caller, who ends it.
    pub(crate) fn take(&self, cloud: &'static str, name: &str) -> Option<Process> {
        lock(&self.processes).remove(&(cloud, name.to_owned()))
    }

    pub(crate) async fn kill(&self, cloud: &'static str, name: &str) {
        if let Some(process) = self.take(cloud, name) {
            process.kill().await;
        }
    }

    pub(crate) async fn kill_all_of(&self, cloud: &str) {
        let doomed = {
            let mut processes = lock(&self.processes);
            let (doomed, others): (BTreeMap<_, _>, _) =
                std::mem::take(&mut *processes).into_iter().partition(|((home, _), _)| *home == cloud);
            *processes = others;
            doomed
        };
        join_all(doomed.into_values().map(Process::kill)).await;
    }
}

/// Checks the name of a cloud.
pub fn known(cloud: &str) -> Result<&'static str, String> {
    let found = CLOUDS.into_iter().find(|name| *name == cloud);
    found.ok_or_else(|| format!("there is no cloud {cloud}; the clouds are {}", CLOUDS.join(", ")))
}

/// A client that tries each call once, for [`Cluster::wait_for`].
pub(crate) fn connect(context: &Context) -> Result<Client, String> {
    Client::new(context, None, Patience::once(CALL_TIMEOUT)).map_err(text)
}

/// The answer of a cloud of the demo.
pub(crate) fn own<T>(reply: Reply<T>) -> Result<T, String> {
    Ok(reply.map_err(text)?.believe("the demo started these nodes itself, and they hold only sample data"))
}

pub(crate) async fn ready(client: &Client, cloud: &'static str) -> Result<(), String> {
    own(client.one_cloud(&only(cloud)).send(&Call::get(&["readyz"])).await).map(drop)
}

pub(crate) fn signer(context: &Context) -> Result<Signer, String> {
    let tenant = TENANT.parse().map_err(text)?;
    let key = context.signing_key(&tenant).map_err(text)?;
    Ok(Signer::new(context.trust_bundle().map_err(text)?.genesis.fed_id(), tenant, key))
}

pub(crate) fn only(cloud: &'static str) -> Route {
    Route::Only(CloudId::new(cloud).expect("the clouds have valid names"))
}
