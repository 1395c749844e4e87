//! The demo event of `tercetd up`. Using the public API, it waits until the clouds are ready, creates the default
//! tenant on each, submits one event, and shows it become FINAL and SEALED.

use super::access::{self, Access, NoResponse, REQUEST_TIMEOUT, Response};
use super::administrator;
use super::prepare::Cluster;
use super::progress::{Lamp, Lamps, level_name};
use super::{program, tercet_in};
use anyhow::{Context, Result, bail};
use reqwest::Client;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_api::health::{CUT_OFF, REFUSING, SIGNING};
use tercet_core::canonical::canonicalise;
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::genesis::Genesis;
use tercet_core::ids::{CloudId, EventKey, TenantId};
use tercet_core::tenants::TenantSignature;
use tercetd_host::config::{CloudEntry, ClusterFile, NodeEntry};
use tercetd_host::env::{Os, WallClock};
use tercetd_host::keys;
use tokio::time::Instant;

/// The pause between two polls.
const LOOK_PAUSE: Duration = Duration::from_millis(25);
/// The timeout of one long poll for the event's next level. It is short, so that the progress line keeps updating.
const LONG_LOOK: Duration = Duration::from_millis(250);
/// How long clouds may take to become ready, and the event to reach the level that is possible.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const LEVEL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clouds that are ready may take to reach each other.
const MEETING: Duration = Duration::from_secs(3);
/// How long startup may take before the user is told the reason for the delay.
const PATIENCE: Duration = Duration::from_secs(8);

const TENANT: &str = "default";
/// The route that submits a change. A change usually takes effect within milliseconds, but the request allows more
/// time.
const CHANGE: &str = "/v1/objects?timeoutMs=3000";

pub async fn show(cluster: &Cluster, begun: Instant) -> Result<()> {
    let api = Api::open(cluster)?;
    let origin = origin(cluster).context("no cloud has enough of its nodes left to elect a leader")?;
    wait_until_ready(cluster, &api).await?;
    let ready_after = begun.elapsed();
    let reachable = reachable(cluster, &api).await;
    say!("Ready after {:.1} s: {}", ready_after.as_secs_f64(), names(&reachable));
    put_tenant(cluster, &api, &reachable).await?;
    let genesis = &cluster.directory.genesis;
    let target = best_level(genesis, &reachable);
    if target == Level::Sealed
        && let Err(error) = declare(cluster, &api, origin, &reachable).await
    {
        // This is not fatal: everything except the register works without an administrator.
        say!("Could not set up the first administrator: {error:#}");
    }
    let level = show_event(cluster, &api, origin, target, begun).await?;
    if level < target {
        say!("The event is still {} after {} s.", level_name(level).0, LEVEL_TIMEOUT.as_secs());
    }
    explain(cluster, &reachable, target);
    print_next(cluster);
    Ok(())
}

/// The cloud that gets the event: gcp if it runs here, else the first that does.
fn origin(cluster: &Cluster) -> Option<&CloudEntry> {
    cluster.able().find(|entry| entry.cloud.as_str() == "gcp").or_else(|| cluster.able().next())
}

fn best_level(genesis: &Genesis, reachable: &BTreeSet<CloudId>) -> Level {
    let weight: u64 = reachable.iter().map(|cloud| genesis.weight(cloud)).sum();
    if weight < u64::from(genesis.quorum) {
        Level::Pending
    } else if reachable.len() < genesis.voters.len() {
        Level::Final
    } else {
        Level::Sealed
    }
}

fn names<'a>(clouds: impl IntoIterator<Item = &'a CloudId>) -> String {
    clouds.into_iter().map(CloudId::as_str).collect::<Vec<_>>().join(", ")
}

async fn wait_until_ready(cluster: &Cluster, api: &Api) -> Result<()> {
    let begun = Instant::now();
    let (mut told, mut has_put) = (false, false);
    loop {
        let have_met = begun.elapsed() > MEETING || api.have_met(cluster).await;
        // Check all clouds once more, because a cloud that lost its state seems ready until another cloud shows it a
        // longer log.
        let mut still = Vec::new();
        for entry in cluster.able() {
            if !api.is_ready(entry).await {
                still.push(entry);
            }
        }
        if still.is_empty() && have_met {
            return Ok(());
        }
        if begun.elapsed() > MEETING && !has_put {
            has_put = put_undeclared_tenant(cluster, api, &still).await?;
        }

        let clouds = || names(still.iter().map(|entry| &entry.cloud));
        if begun.elapsed() > READY_TIMEOUT {
            bail!(
                "not ready after {} s: {}; run `{}` to see why",
                READY_TIMEOUT.as_secs(),
                clouds(),
                tercet_in(&cluster.dir).words("status")
            );
        }
        if !told && begun.elapsed() > PATIENCE {
            say!(
                "Still waiting for {}; run `{}` in another terminal to see why.",
                clouds(),
                tercet_in(&cluster.dir).words("status")
            );
            for entry in &still {
                if let Some(why) = api.readiness(entry).await.as_ref().and_then(refusal) {
                    say!("  {} is {why}", entry.cloud);
                }
            }
            told = true;
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// The first two clouds of a new cluster have events of a tenant that is not declared yet. The third is ready only once it has read
/// those, and so needs the tenant first. Returns false if it has no leader yet.
async fn put_undeclared_tenant(cluster: &Cluster, api: &Api, late: &[&CloudEntry]) -> Result<bool> {
    let reachable = reachable(cluster, api).await;
    let is_ready =
        |entry: &&CloudEntry| reachable.contains(&entry.cloud) && late.iter().all(|it| it.cloud != entry.cloud);
    let Some(ready) = cluster.directory.clouds.iter().find(is_ready) else { return Ok(false) };
    for entry in late {
        if api.leader(entry, |_| true).await.is_none() {
            return Ok(false);
        }
    }

    // A declared tenant comes from the register.
    let declared =
        api.until_ok(ready, "/v1/objects?kind=tenant&deleted=true".into(), |url| api.client.get(url)).await?;
    if declared["objects"].as_array().is_some_and(Vec::is_empty) && !cluster.dir.join("account.key").exists() {
        put_tenant(cluster, api, &reachable).await?;
    }
    Ok(true)
}

/// Reads a node's answer to `/health`. A cloud that runs alone has nothing to catch up with.
fn has_caught_up(health: &Value) -> bool {
    health["status"] == "healthy" || health["why"] == CUT_OFF
}

/// Why a node refuses to sign, according to its answer to `/readyz`.
fn refusal(ready: &Value) -> Option<&str> {
    let signing = ready["checks"].as_array()?.iter().find(|check| check["name"] == SIGNING)?;
    signing["detail"].as_str().filter(|detail| detail.starts_with(REFUSING))
}

/// The clouds started here, and those that run already elsewhere.
async fn reachable(cluster: &Cluster, api: &Api) -> BTreeSet<CloudId> {
    let mut reachable: BTreeSet<CloudId> = cluster.able().map(|entry| entry.cloud.clone()).collect();
    for entry in &cluster.directory.clouds {
        if !reachable.contains(&entry.cloud) && api.is_ready(entry).await {
            reachable.insert(entry.cloud.clone());
        }
    }
    reachable
}

/// Creates the tenant on the clouds that lack it. Its file may be outdated, and must not bring back a key that was removed.
async fn put_tenant(cluster: &Cluster, api: &Api, reachable: &BTreeSet<CloudId>) -> Result<()> {
    let (mut lacking, mut known) = (Vec::new(), None);
    for entry in cluster.directory.clouds.iter().filter(|entry| reachable.contains(&entry.cloud)) {
        let listed = api.until_ok(entry, "/v1/tenants".into(), |url| api.client.get(url)).await?;
        match listed["tenants"].as_array().into_iter().flatten().find(|tenant| tenant["id"] == TENANT) {
            Some(tenant) => known = known.or_else(|| tenant.as_object().cloned()),
            None => lacking.push(entry),
        }
    }
    if lacking.is_empty() {
        return Ok(());
    }
    let mut body: Map<String, Value> =
        serde_json::from_slice(&keys::read_private(&cluster.dir.join("tenants/default.json"))?)?;
    // No cloud shows the secret, so only that still comes from the file.
    for (listed, put) in
        [("confirm", "confirm"), ("keys", "keys"), ("unsigned", "unsigned"), ("maxPending", "max_pending")]
    {
        body.extend(known.as_ref().and_then(|known| known.get(listed)).map(|value| (put.to_owned(), value.clone())));
    }
    let puts = lacking.into_iter().map(|entry| {
        let request = |url: String| api.client.put(url).json(&body);
        api.until_ok(entry, format!("/v1/tenants/{TENANT}"), request)
    });
    for put in futures::future::join_all(puts).await {
        put.context("the default tenant was not accepted")?;
    }
    Ok(())
}

/// Makes the first administrator and declares the first tenant, unless somebody did.
async fn declare(cluster: &Cluster, api: &Api, origin: &CloudEntry, reachable: &BTreeSet<CloudId>) -> Result<()> {
    let genesis = &cluster.directory.genesis;
    // A renewed cloud or a successor may not have caught up with the register yet.
    for entry in cluster.directory.clouds.iter().filter(|entry| reachable.contains(&entry.cloud)) {
        let path = "/v1/objects?kind=administrators&deleted=true";
        let all = api.until_ok(entry, path.into(), |url| api.client.get(url)).await?;
        if all["objects"].as_array().is_some_and(|objects| !objects.is_empty()) {
            return Ok(());
        }
    }
    let Some(first) = administrator::first(&cluster.dir, genesis)? else { return Ok(()) };

    // An administrator counts once every cloud has seen that, and so does the seed.
    if seal(cluster, api, origin, &first).await? {
        seal(cluster, api, origin, &administrator::tenant(&cluster.dir, genesis)?).await?;
    }
    Ok(())
}

/// Submits a change. Returns whether it is sealed in time at each cloud, any of which may write the next block.
async fn seal(cluster: &Cluster, api: &Api, origin: &CloudEntry, change: &Value) -> Result<bool> {
    let made = api.until_ok(origin, CHANGE.into(), |url| api.client.post(url).json(change)).await?;
    let id = made["id"].as_str().context("the node's response contains no change ID")?;

    let (path, begun) = (format!("/v1/changes/{id}?timeoutMs=3000"), Instant::now());
    for entry in cluster.able() {
        while api.until_ok(entry, path.clone(), |url| api.client.get(url)).await?["sealed"] != true {
            if begun.elapsed() > REQUEST_TIMEOUT {
                return Ok(false);
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }
    Ok(true)
}

/// Submits one event and shows its progress until it reaches `target`. Returns the level reached.
async fn show_event(cluster: &Cluster, api: &Api, origin: &CloudEntry, target: Level, begun: Instant) -> Result<Level> {
    let id = format!("hello-{}", Os.now().0);
    let body = signed_event(cluster, &id)?;
    say!("\nSubmitting event {id} of tenant {TENANT} to {}:", origin.cloud);
    let submitted = Instant::now();
    let request = |url: String| api.client.post(url).json(&body);
    api.until_ok(origin, format!("/v1/tenants/{TENANT}/events"), request)
        .await
        .context("the event was not accepted")?;
    let mut lamps = Lamps::new(&id);
    lamps.legend();
    let mut reached = Level::Pending;
    let path = format!("/v1/tenants/{TENANT}/events/{id}");
    let mut wait = String::new();
    while submitted.elapsed() < LEVEL_TIMEOUT {
        let view = api.until_ok(origin, format!("{path}{wait}"), |url: String| api.client.get(url)).await?;
        let level: Level =
            serde_json::from_value(view["level"].clone()).context("the node's response contains no event level")?;
        lamps.show(lamps_of(cluster, &view), level, submitted.elapsed());
        reached = level;
        if level >= target {
            break;
        }
        // The next request is a long poll, because FINAL and SEALED are only milliseconds apart.
        let next = if level < Level::Final { "final" } else { "sealed" };
        wait = format!("?wait={next}&timeoutMs={}", LONG_LOOK.as_millis());
    }
    lamps.end();
    if reached >= Level::Final {
        let (took, since) = (submitted.elapsed().as_secs_f64(), begun.elapsed().as_secs_f64());
        say!("{} in {took:.2} s, {since:.1} s after startup.", level_name(reached).0);
    }
    Ok(reached)
}

fn signed_event(cluster: &Cluster, id: &str) -> Result<Value> {
    let payload = json!({ "greeting": "three clouds confirm this event", "id": id });
    let content = Content {
        tenant: TenantId::new(TENANT)?,
        key: EventKey::new("", id)?,
        attributes: Vec::new(),
        content_type: "application/json".into(),
        payload: canonicalise(&serde_json::to_vec(&payload)?).context("the payload is not canonical")?,
        supersedes: None,
    };
    let key = super::root_keys::read(&cluster.dir.join("tenants/default.key")).with_context(|| {
        format!(
            "cannot load the tenant's signing key; if it is lost, run `{}` to replace it",
            tercet_in(&cluster.dir).words("tenant create").arg(TENANT)
        )
    })?;
    let signature =
        key.checked(|key| TenantSignature::sign(&cluster.directory.genesis.fed_id(), &content.hash(), key))?;
    Ok(json!({ "id": id, "payload": payload, "signature": signature }))
}

fn lamps_of(cluster: &Cluster, view: &Value) -> Vec<(CloudId, Lamp)> {
    let votes = view["votes"].as_array().cloned().unwrap_or_default();
    let others = cluster.directory.clouds.len() - 1;
    let lamp = |cloud: &CloudId| {
        let Some(vote) = votes.iter().find(|vote| vote["cloud"] == cloud.as_str()) else { return Lamp::Dark };
        let audits = vote["auditedBy"].as_array().map_or(0, Vec::len);
        match vote["verdict"].as_str() {
            Some("reject") => Lamp::Rejected,
            _ if audits >= others => Lamp::Audited,
            _ => Lamp::Voted,
        }
    };
    cluster.directory.clouds.iter().map(|entry| (entry.cloud.clone(), lamp(&entry.cloud))).collect()
}

/// Tells the user which levels need more clouds than are running, and how to start another cloud.
fn explain(cluster: &Cluster, reachable: &BTreeSet<CloudId>, target: Level) {
    let missing = || cluster.directory.clouds.iter().filter(|entry| !reachable.contains(&entry.cloud));
    if missing().next().is_none() {
        return;
    }
    match target {
        Level::Pending => say!("One cloud is not a quorum: events stay PENDING until a second cloud is up."),
        _ => say!("Events become FINAL now, and SEALED once all three clouds are up."),
    }
    // Clouds with lost nodes are skipped, because their instructions were printed earlier.
    if let Some(next) = missing().find(|entry| cluster.lost_of(entry) == 0) {
        let up = program("tercetd").words("up").path_option("--data-dir", &cluster.dir).option("--cloud", &next.cloud);
        say!("Start another cloud in a second terminal: {up}");
    }
}

fn print_next(cluster: &Cluster) {
    let tercet = tercet_in(&cluster.dir);
    say!(
        "\nThe cluster runs until Ctrl-C. Next, in another terminal:\n\
         \x20 {tercet} status\n\
         \x20 {tercet} event submit --id order-1 --payload '{{\"amount\":5}}' --wait sealed\n\
         \x20 {tercet} event certificate order-1 --out order-1.cert\n\
         \x20 {}\n\
         To see a sample shop on the dashboard, in a separate cluster, and kill a cloud there:\n\
         \x20 {} demo\n\
         Node logs: {}/nodes/<node>/log.txt",
        program("tercet").words("verify order-1.cert").path_option("--trust", cluster.dir.join("trust.json")),
        program("tercet"),
        cluster.dir.display()
    );
}

/// The public API of all nodes, over TLS with the admin token.
struct Api {
    access: Access,
    client: Client,
    token: String,
}

impl Api {
    fn open(cluster: &Cluster) -> Result<Self> {
        let access = Access::open(&ClusterFile::read_current(&cluster.config_path())?)?;
        Ok(Self {
            client: access.client.clone(),
            access,
            token: keys::load_token(&cluster.dir.join(keys::ADMIN_TOKEN))?,
        })
    }

    /// Whether the cloud has a leader that can take submissions. A cloud that lost its state also elects a leader, but
    /// that leader refuses to sign once other clouds show it a longer log.
    async fn is_ready(&self, entry: &CloudEntry) -> bool {
        self.readiness(entry).await.is_some_and(|ready| refusal(&ready).is_none())
    }

    /// The answer of the cloud's leader to `/readyz`.
    async fn readiness(&self, entry: &CloudEntry) -> Option<Value> {
        let leader = self.leader(entry, has_caught_up).await?;
        self.health(entry, format!("https://{}/readyz", leader.client_addr)).await
    }

    /// Whether all clouds that run here have a stream from each other.
    async fn have_met(&self, cluster: &Cluster) -> bool {
        for entry in cluster.able() {
            let Some(node) = self.leader(entry, has_caught_up).await else { return false };
            let url = format!("https://{}/v1/status", node.client_addr);
            let request = self.client.get(url).bearer_auth(self.access.bearer(&self.token, &entry.cloud));
            let Ok(answer) = Self::send(entry, request).await else { return false };
            let Ok(status) = answer.json::<Value>() else { return false };
            let clouds = status["clouds"].as_array().map_or(&[][..], Vec::as_slice);
            let is_up = |other: &CloudEntry| {
                clouds.iter().any(|cloud| cloud["cloud"] == other.cloud.as_str() && cloud["connected"] == true)
            };
            if !cluster.able().all(is_up) {
                return false;
            }
        }
        true
    }

    /// Returns the node that leads the cloud. A follower that has just started may still name the leader of its last
    /// run, so only a node's claim about itself counts.
    async fn leader<'a>(&self, entry: &'a CloudEntry, is_fit: fn(&Value) -> bool) -> Option<&'a NodeEntry> {
        let asked = entry.nodes.iter().map(|node| self.health(entry, format!("https://{}/health", node.client_addr)));
        let answers = futures::future::join_all(asked).await;
        let leads = |health: &Value| health["role"] == "leader" && is_fit(health);
        let mut nodes = entry.nodes.iter().zip(&answers);
        nodes.find(|(_, health)| health.as_ref().is_some_and(leads)).map(|(node, _)| node)
    }

    async fn send(entry: &CloudEntry, request: reqwest::RequestBuilder) -> Result<Response, NoResponse> {
        access::send(&entry.cloud, request).await.believe("all nodes of `tercetd up` are this user's own processes")
    }

    async fn health(&self, entry: &CloudEntry, url: String) -> Option<Value> {
        Self::send(entry, self.client.get(url)).await.ok()?.json().ok()
    }

    /// Sends a request to the cloud's leader, and retries it while the error is transient.
    async fn until_ok(
        &self,
        entry: &CloudEntry,
        path: String,
        request: impl Fn(String) -> reqwest::RequestBuilder,
    ) -> Result<Value> {
        let begun = Instant::now();
        loop {
            let error = match self.leader(entry, |_| true).await {
                None => anyhow::anyhow!("cloud {} has no leader", entry.cloud),
                Some(node) => {
                    match self.try_once(entry, node, request(format!("https://{}{path}", node.client_addr))).await {
                        Ok(answer) => return Ok(answer),
                        Err(Refused { passing: false, error }) => return Err(error),
                        Err(Refused { error, .. }) => error,
                    }
                }
            };
            if begun.elapsed() > READY_TIMEOUT {
                return Err(error);
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    async fn try_once(
        &self,
        entry: &CloudEntry,
        node: &NodeEntry,
        request: reqwest::RequestBuilder,
    ) -> Result<Value, Refused> {
        let passing = |e: anyhow::Error| {
            let error = e.context(format!("{} does not answer", node.node));
            Refused { passing: true, error }
        };
        let request = request.bearer_auth(self.access.bearer(&self.token, &entry.cloud));
        let answer = Self::send(entry, request).await.map_err(|e| passing(e.into()))?;
        let status = answer.status;
        if status.is_success() {
            return answer.json().map_err(|e| passing(e.into()));
        }
        let problem: Value = answer.json().unwrap_or_default();
        let detail = problem["detail"].as_str().unwrap_or("no reason given");
        let passing = problem["retryable"].as_bool().unwrap_or(status.is_server_error());
        Err(Refused { passing, error: anyhow::anyhow!("{} answered {status}: {detail}", node.node) })
    }
}

/// A failed request to a node, and whether a retry may succeed.
struct Refused {
    passing: bool,
    error: anyhow::Error,
}
