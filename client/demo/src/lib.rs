//! `tercet demo`: a cluster of its own on this machine, with a sample shop and live traffic.
//!
//! The nodes and agents are the real programs. Only the container engine is replaced (`engine.rs`), by one that runs each replica as a
//! local process (`replica.rs`). The demo writes nothing outside its folder (`folder.rs`), and reads no context of the user.
//!
//! This crate is a part of the `tercet` program, and has no API for users. They use the library `tercet`.

#![doc(hidden)]

mod engine;
mod folder;
mod layout;
mod orders;
mod processes;
pub mod replica;
mod usage;
mod visitors;

use engine::Engine;
use folder::Folder;
use layout::{CLOUDS, DEVICES, HOSTS, Layout, QUEUE, ROLE, SCHEDULERS, TENANT};
use processes::{Process, Programs};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::client::{Patience, Route};
use tercet::http::Call;
use tercet::sign::Signer;
use tercet::{Client, Context, lock};
use tercet_core::ids::CloudId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How long one step of the start may take, even on a busy machine.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the sample traffic tries one request to the cluster.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);

/// A demo. Dropping it kills its processes, and removes its temporary folder.
pub struct Demo {
    tasks: Mutex<JoinSet<()>>,
    /// The processes that were started, by cloud and name.
    processes: Mutex<BTreeMap<(&'static str, String), Process>>,
    engines: BTreeMap<&'static str, Arc<Engine>>,
    /// Held while a cloud is killed or started.
    switching: tokio::sync::Mutex<()>,
    programs: Programs,
    layout: Layout,
    folder: Folder,
}

/// The client of the sample traffic.
#[derive(Clone)]
struct Shop {
    client: Client,
    signer: Signer,
    layout: Layout,
}

impl Demo {
    /// Prepares the folder, and starts no process. `tercet` is the path of the program; `tercetd` must be beside it or on the `PATH`.
    pub fn new(tercet: &Path, data_dir: Option<&Path>) -> Result<Self, String> {
        let tercetd = processes::find_server(tercet)?;
        let folder = data_dir.map_or_else(|| Folder::temporary(&std::env::temp_dir()), Folder::named)?;
        let programs = Programs { tercet: tercet.into(), tercetd, folder: folder.path().into() };
        let (layout, mut tasks, mut engines) = (Layout::choose()?, JoinSet::new(), BTreeMap::new());
        for (device, _) in DEVICES {
            let engine = Arc::new(Engine::new(programs.clone()));
            tasks.spawn(engine.clone().serve(folder.listen(&format!("{device}.sock"))?));
            engines.insert(device, engine);
        }
        let (tasks, processes, switching) = (Mutex::new(tasks), Mutex::default(), tokio::sync::Mutex::default());
        Ok(Self { tasks, processes, engines, switching, programs, layout, folder })
    }

    /// Creates the cluster, fills it and starts the traffic. `progress` is told of each step before it begins.
    pub async fn fill(&self, progress: impl Fn(&str)) -> Result<Context, String> {
        progress("starting three clouds: aws, azure and gcp");
        let context = self.create_cluster().await?;
        let client = Client::new(&context, None, Patience::through_outages(Some(STEP_TIMEOUT))).map_err(text)?;

        progress("declaring the sample shop");
        self.folder.write("shop.toml", &self.layout.shop_toml())?;
        self.programs.run_client(&["apply", "-f", "shop.toml", "--why", "sample data of tercet demo"]).await?;
        for (agent, _) in SCHEDULERS {
            let config = format!("id = \"{agent}\"\nstate_dir = \"{agent}\"\n\n[[role]]\nname = \"{ROLE}\"\n");
            self.folder.write(&format!("{agent}.toml"), &config)?;
        }
        CLOUDS.into_iter().try_for_each(|cloud| self.start_agents(cloud))?;

        progress("importing four weeks of sample usage, and taking a snapshot");
        let tenant = TENANT.parse().map_err(text)?;
        let key = context.signing_key(&tenant).map_err(text)?;
        let signer = Signer::new(context.trust_bundle().map_err(text)?.genesis.fed_id(), tenant, key);
        let shop = Shop { client, signer, layout: self.layout.clone() };
        usage::import_history(&shop).await?;
        self.programs.run_client(&["audit", "snapshot"]).await?;
        orders::make_dead_letter(&shop.client.queue(&context, QUEUE).await.map_err(text)?).await?;

        progress("waiting for the replicas and the leader election");
        self.wait_until_serving(&shop).await?;
        let client = Client::new(&context, None, Patience::interactive(CALL_TIMEOUT)).map_err(text)?;
        let emails = client.queue(&context, QUEUE).await.map_err(text)?;
        let shop = Shop { client, ..shop };
        let visitors = visitors::run(shop.clone())?;
        let mut tasks = lock(&self.tasks);
        tasks.spawn(visitors);
        tasks.spawn(orders::place(shop, emails.clone()));
        tasks.spawn(orders::send_emails(emails));
        Ok(context)
    }

    /// The id of each running node and agent, by name.
    pub fn process_ids(&self) -> BTreeMap<String, u32> {
        lock(&self.processes).iter_mut().filter_map(|((_, name), it)| Some((name.clone(), it.running_id()?))).collect()
    }

    /// Whether this cloud's node runs.
    pub fn is_running(&self, cloud: &CloudId) -> bool {
        self.process_ids().contains_key(&layout::node(cloud.as_str()))
    }

    /// Kills the cloud's node, and the agents and replicas on its machines, as a power cut would.
    pub async fn kill(&self, cloud: &CloudId) -> Result<(), String> {
        let (cloud, _alone) = (known(cloud)?, self.switching.lock().await);
        self.kill_all_of(cloud).await;
        Ok(())
    }

    /// Starts whichever of the cloud's processes do not run.
    pub async fn start(&self, cloud: &CloudId) -> Result<(), String> {
        let (cloud, _alone) = (known(cloud)?, self.switching.lock().await);
        self.start_node(cloud)?;
        self.start_agents(cloud)
    }

    /// Ends the traffic, and returns once every process has exited.
    pub async fn stop(&self) {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
        let _alone = self.switching.lock().await;
        // An agent that is killed leaves its watchdog until the lease ends.
        let schedulers = SCHEDULERS.map(|(agent, cloud)| lock(&self.processes).remove(&(cloud, agent.to_owned())));
        futures::future::join_all(schedulers.into_iter().flatten().map(Process::stop)).await;
        for cloud in CLOUDS {
            self.kill_all_of(cloud).await;
        }
    }

    async fn create_cluster(&self) -> Result<Context, String> {
        self.folder.write("template.toml", &self.layout.cluster_toml())?;
        self.programs.run_server(&["create", "--config", "template.toml", "--data-dir", "."]).await?;
        let path = self.folder.path().join(processes::CONTEXT);
        let generated = std::fs::read_to_string(&path).map_err(text)?;
        self.folder.write(processes::CONTEXT, &generated.replace("default", TENANT))?;
        CLOUDS.into_iter().try_for_each(|cloud| self.start_node(cloud))?;
        let context = Context::read(&path).map_err(text)?;
        let client = Client::new(&context, None, Patience::once(CALL_TIMEOUT)).map_err(text)?;
        for cloud in client.clouds() {
            let (route, call) = (Route::Only(cloud.name.clone()), Call::get(&["readyz"]));
            self.wait_for(&format!("cloud {}", cloud.name), || async { client.send(&route, &call).await.is_ok() })
                .await?;
        }
        let recover = ["account", "recover", "admin", "--root-key", "roots/aws.key", "--root-key", "roots/gcp.key"];
        self.programs.run_client(&recover).await?;
        self.programs.run_client(&["tenant", "create", TENANT]).await?;
        Ok(context)
    }

    async fn wait_until_serving(&self, shop: &Shop) -> Result<(), String> {
        for host in HOSTS {
            let service = format!("{TENANT}/{}", host.service);
            self.programs.run_client(&["service", "rollout", &service]).await?;
            self.wait_for(host.name, || async { !visitors::resolve(&self.layout, host.name).await.is_empty() }).await?;
        }
        let role = ROLE.parse().map_err(text)?;
        let has_leader =
            || async { shop.client.leader(shop.signer.tenant(), &role).await.is_ok_and(|it| it.leader.is_some()) };
        self.wait_for("the leader election", has_leader).await
    }

    /// Fails as soon as a process has exited, with its last words.
    async fn wait_for<F: Future<Output = bool>>(&self, what: &str, is_done: impl Fn() -> F) -> Result<(), String> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while !is_done().await {
            for ((_, name), process) in lock(&self.processes).iter_mut() {
                if process.running_id().is_none() {
                    return Err(format!("{name} has exited: {}", self.programs.last_log_line(name)));
                }
            }
            if Instant::now() > deadline {
                return Err(format!("{what} is not ready after {} s", STEP_TIMEOUT.as_secs()));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    fn start_node(&self, cloud: &'static str) -> Result<(), String> {
        let node = layout::node(cloud);
        let log = processes::log_file(&node);
        let arguments = ["run", "--config", "cluster.toml", "--node", &node, "--log-file", &log];
        self.ensure(cloud, &node, &self.programs.tercetd, &arguments)
    }

    fn start_agents(&self, cloud: &'static str) -> Result<(), String> {
        let tercet = &self.programs.tercet;
        for (device, _) in DEVICES.into_iter().filter(|(_, home)| *home == cloud) {
            self.ensure(cloud, device, tercet, &["device", "run", device, "--engine", &format!("{device}.sock")])?;
        }
        for (agent, _) in SCHEDULERS.into_iter().filter(|(_, home)| *home == cloud) {
            self.ensure(cloud, agent, tercet, &["agent", "run", &format!("{agent}.toml")])?;
        }
        Ok(())
    }

    fn ensure(&self, cloud: &'static str, name: &str, program: &Path, arguments: &[&str]) -> Result<(), String> {
        let (mut processes, key) = (lock(&self.processes), (cloud, name.to_owned()));
        if processes.get_mut(&key).and_then(Process::running_id).is_none() {
            processes.insert(key, self.programs.start(name, program, arguments)?);
        }
        Ok(())
    }

    async fn kill_all_of(&self, cloud: &str) {
        let doomed = {
            let mut processes = lock(&self.processes);
            let (doomed, others): (BTreeMap<_, _>, _) =
                std::mem::take(&mut *processes).into_iter().partition(|((home, _), _)| *home == cloud);
            *processes = others;
            doomed
        };
        // The agents go first, or they would restart their replicas.
        futures::future::join_all(doomed.into_values().map(Process::kill)).await;
        for (device, _) in DEVICES.into_iter().filter(|(_, home)| *home == cloud) {
            self.engines[device].kill_all().await;
        }
    }
}

fn known(cloud: &CloudId) -> Result<&'static str, String> {
    let found = CLOUDS.into_iter().find(|name| *name == cloud.as_str());
    found.ok_or_else(|| format!("the demo has no cloud {cloud}; its clouds are {}", CLOUDS.join(", ")))
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
