//! A program that keeps running while clouds are replaced. It has its own copy of the context, which nobody updates for it.

use crate::replacement::{LIMIT, succeeds};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::client::{Client, Patience, Route};
use tercet::context::Context;
use tercet::events::{Draft, Payload, Wait};
use tercet::leases::Candidate;
use tercet::objects::{self, Author};
use tercet::plan::Edit;
use tercet::sign::Signer;
use tercet_core::declared::ObjectId;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, HolderId, LeaseId, TenantId};
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The pauses between two events, two tenures and two changes. They leave the processors to the nodes.
const PACE: [Duration; 3] = [Duration::from_millis(50), Duration::from_millis(500), Duration::from_secs(1)];

/// What the clouds have acknowledged so far.
#[derive(Debug, Clone, Default)]
pub struct Acknowledged {
    /// The id and content hash of each FINAL event.
    pub events: Vec<(String, String)>,
    pub fencing_tokens: Vec<u64>,
    /// The names of the accounts that changes have created.
    pub accounts: Vec<String>,
}

pub struct Load {
    client: Arc<Client>,
    signer: Signer,
    /// A candidate for a role that needs the votes of all three clouds.
    strict: Candidate,
    strict_token: u64,
    acknowledged: Arc<Mutex<Acknowledged>>,
    /// Each ends only by a panic.
    tasks: [JoinHandle<()>; 3],
    runtime: Runtime,
}

/// Copies the files of a client, and returns the path of its context.
pub fn copy_context(cluster: &Cluster, name: &str) -> std::path::PathBuf {
    let files = "context.toml trust.json ca/client.pem admin.token account.key tenants/default.key";
    succeeds(cluster, &format!("mkdir {name}; cd .tercet; cp -p --parents {files} ../{name}"));
    cluster.data_dir().with_file_name(name).join("context.toml")
}

impl Load {
    pub fn start(cluster: &Cluster) -> Self {
        succeeds(cluster, "tercet role create primary --lease 3s; tercet role create all --lease 3s --scope strict");
        let context = Context::read(&copy_context(cluster, "program")).unwrap();
        let (trust, tenant) = (context.trust_bundle().unwrap(), TenantId::new("default").unwrap());
        let signer = Signer::new(trust.genesis.fed_id(), tenant.clone(), context.signing_key(&tenant).unwrap());
        let client = Arc::new(Client::new(&context, None, Patience::through_outages(Some(LIMIT))).unwrap());
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let [primary, strict] = ["primary", "all"].map(|role| {
            let (role, holder) = (LeaseId::new(role).unwrap(), HolderId::new("program").unwrap());
            runtime.block_on(Candidate::new(client.clone(), trust.clone(), tenant.clone(), role, holder)).unwrap()
        });
        let acknowledged = Arc::new(Mutex::new(Acknowledged::default()));
        let tasks = [
            runtime.spawn(submit(client.clone(), signer.clone(), acknowledged.clone())),
            runtime.spawn(hold(primary, acknowledged.clone())),
            runtime.spawn(change(client.clone(), Author::of(&context, None).unwrap(), acknowledged.clone())),
        ];
        Self { client, signer, strict, strict_token: 0, acknowledged, tasks, runtime }
    }

    /// Waits until each kind of load has succeeded again, and fails if any request has failed.
    pub fn goes_on(&self) {
        let counts = || {
            let Acknowledged { events, fencing_tokens, accounts } = &*self.acknowledged.lock().unwrap();
            [events.len() / CLOUDS.len(), fencing_tokens.len(), accounts.len()]
        };
        let before = counts();
        eventually("events, tenures and changes go on", LIMIT, || {
            assert!(!self.tasks.iter().any(JoinHandle::is_finished), "the load has failed; see the panic above");
            let now = counts();
            check(now.iter().zip(before).all(|(now, before)| *now > before), || format!("{before:?}, then {now:?}"))
        });
    }

    /// Checks that the program has found a successor, is let in there, and accepts its role votes.
    pub fn follows(&mut self, cloud: &str) {
        let (route, draft) = (Route::Only(cloud.parse().unwrap()), draft(&format!("program-at-{cloud}")));
        let cloud = self.client.one_cloud(&route);
        let sealing = cloud.submit_and_wait(&self.signer, &draft, (Wait::Sealed, LIMIT));
        drop(self.runtime.block_on(sealing).unwrap());
        let held = eventually("all three clouds grant a role", LIMIT, || {
            self.runtime.block_on(self.strict.acquire(Some(LIMIT / 10))).map_err(|error| error.to_string())
        });
        let token = held.check().unwrap().claim.token;
        assert!(token > self.strict_token, "token {token} follows {}", self.strict_token);
        self.strict_token = token;
        self.runtime.block_on(held.release(None));
    }

    pub fn stop(self) -> Acknowledged {
        self.goes_on();
        drop(self.runtime);
        self.acknowledged.lock().unwrap().clone()
    }
}

fn draft(id: &str) -> Draft {
    let (key, payload) = (EventKey::new("", id).unwrap(), Payload::Bytes(id.into()));
    Draft { key, content_type: "text/plain".into(), payload, supersedes: None }
}

async fn submit(client: Arc<Client>, signer: Signer, acknowledged: Arc<Mutex<Acknowledged>>) {
    for (number, cloud) in CLOUDS.iter().cycle().enumerate() {
        let (id, route) = (format!("load-{number}"), Route::Prefer(cloud.parse().unwrap()));
        let receipt = client.one_cloud(&route).submit_and_wait(&signer, &draft(&id), (Wait::Final, LIMIT / 10)).await;
        let receipt = receipt.unwrap().believe("no cloud lies in this test");
        // An event that only a predecessor has accepted stays PENDING, and is lost with it.
        if matches!(receipt.level, Level::Final | Level::Sealed) {
            acknowledged.lock().unwrap().events.push((id, receipt.content_hash.to_string()));
        }
        sleep(PACE[0]).await;
    }
}

async fn hold(candidate: Candidate, acknowledged: Arc<Mutex<Acknowledged>>) {
    loop {
        let held = candidate.acquire(Some(LIMIT)).await.unwrap();
        acknowledged.lock().unwrap().fencing_tokens.extend(held.check().map(|grant| grant.claim.token));
        sleep(PACE[1]).await;
        held.release(None).await;
    }
}

async fn change(client: Arc<Client>, author: Author, acknowledged: Arc<Mutex<Acknowledged>>) {
    for name in (0..u32::MAX).map(|number| format!("load-{number}")) {
        let draft = create_account(&client, &name).await.unwrap();
        let answer = client.change(&Route::Any, &author, draft).await.unwrap();
        assert!(answer.height.is_some(), "the change that creates {name} is not in force: {answer:?}");
        acknowledged.lock().unwrap().accounts.push(name);
        sleep(PACE[2]).await;
    }
}

/// A change that only an administrator may make.
pub async fn create_account(client: &Client, name: &str) -> Result<objects::Draft, tercet::error::Error> {
    let operation = Edit::new(ObjectId::new("account", name), None, Some(serde_json::Map::new())).operation()?;
    Ok(objects::Draft { after: *client.agreed_height().await?, operations: vec![operation], ..Default::default() })
}
