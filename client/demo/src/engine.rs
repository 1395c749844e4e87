//! A container engine without containers, so that the real device agent runs without Docker. It serves the part of the Docker API that
//! the agent uses, and runs each container as a local process. That process is always the sample shop (`replica.rs`): a service's
//! command, environment, mounts and limits are ignored, so nothing that is declared in the cluster can run on this machine.

use crate::lock;
use crate::processes::Programs;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use tercet_api::logs::LogTime;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::net::UnixListener;
use tokio::process::Child;

const API_VERSION: &str = "1.41";
/// Every tag of this image exists, and no other image.
const IMAGE: &str = "sample-shop";
const MAX_LOG_LINES: usize = 1_000;
const NANOS_PER_MILLI: u64 = 1_000_000;

pub struct Engine {
    programs: Programs,
    /// By name, which is also a container's id.
    containers: Mutex<BTreeMap<String, Container>>,
}

struct Container {
    /// The request that created it.
    spec: Value,
    process: Option<Child>,
    exit_code: Option<i32>,
    log: Log,
}

/// The latest lines, each with its time and the number of its stream.
type Log = Arc<Mutex<VecDeque<(LogTime, u8, String)>>>;
type Shared = State<Arc<Engine>>;
type Parameters = Query<BTreeMap<String, String>>;

struct Refusal(StatusCode, String);

impl Engine {
    pub fn new(programs: Programs) -> Self {
        Self { programs, containers: Mutex::default() }
    }

    pub async fn serve(self: Arc<Self>, listener: UnixListener) {
        let no_pull =
            async || Refusal(StatusCode::NOT_FOUND, format!("the demo has only the image {IMAGE}, with any tag"));
        let calls = Router::new()
            .route("/images/create", post(no_pull))
            .route("/images/{image}/json", get(image))
            .route("/containers/json", get(list))
            .route("/containers/create", post(create))
            .route("/containers/{id}", delete(remove))
            .route("/containers/{id}/json", get(inspect))
            .route("/containers/{id}/start", post(start))
            .route("/containers/{id}/stop", post(stop))
            .route("/containers/{id}/logs", get(logs));
        let version = async || Json(json!({ "ApiVersion": API_VERSION }));
        let router = Router::new().route("/version", get(version)).nest(&format!("/v{API_VERSION}"), calls);
        // It never ends: axum retries a failed accept.
        let _ = axum::serve(listener, router.with_state(self)).await;
    }

    /// Kills every process, and keeps the containers.
    pub async fn kill_all(&self) {
        let ids: Vec<String> = lock(&self.containers).keys().cloned().collect();
        for id in ids {
            let _ = self.kill(&id).await;
        }
    }

    async fn kill(&self, id: &str) -> Result<(), Refusal> {
        let Some(mut process) = self.with(id, |container| container.process.take())? else { return Ok(()) };
        let _ = process.start_kill();
        let status = process.wait().await.ok();
        self.with(id, |container| container.exit_code = status.and_then(exit_code))
    }

    fn with<T>(&self, id: &str, action: impl FnOnce(&mut Container) -> T) -> Result<T, Refusal> {
        let mut containers = lock(&self.containers);
        let container = containers.get_mut(id).ok_or(Refusal(StatusCode::NOT_FOUND, "no such container".into()))?;
        if let Some(Ok(Some(status))) = container.process.as_mut().map(Child::try_wait) {
            (container.process, container.exit_code) = (None, exit_code(status));
        }
        Ok(action(container))
    }
}

impl Container {
    /// Its first published port, if that is on a loopback address.
    fn address(&self) -> Option<SocketAddr> {
        let binding = &self.spec["HostConfig"]["PortBindings"].as_object()?.values().next()?[0];
        let ip = binding["HostIp"].as_str()?.parse().ok().filter(IpAddr::is_loopback)?;
        Some(SocketAddr::new(ip, binding["HostPort"].as_str()?.parse().ok()?))
    }

    fn start(&mut self, programs: &Programs) -> Result<(), String> {
        let address =
            self.address().ok_or("a service of the demo needs a port, on a device with a loopback address")?;
        let version = self.spec["Image"].as_str().and_then(tag).ok_or("no such image")?;
        let mut command = programs.command(&programs.tercet, &["demo-replica", "--", &address.to_string(), version]);
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(crate::text)?;
        if let (Some(stdout), Some(stderr)) = (process.stdout.take(), process.stderr.take()) {
            tokio::spawn(collect(stdout, 1, self.log.clone()));
            tokio::spawn(collect(stderr, 2, self.log.clone()));
        }
        (self.process, self.exit_code) = (Some(process), None);
        Ok(())
    }
}

async fn image(Path(image): Path<String>) -> Result<Json<Value>, Refusal> {
    let found = tag(&image).map(|_| Json(json!({ "Id": image })));
    found.ok_or(Refusal(StatusCode::NOT_FOUND, "no such image".into()))
}

/// The filter is ignored, because each device has its own engine.
async fn list(State(engine): Shared) -> Json<Value> {
    let containers = lock(&engine.containers);
    Json(containers.iter().map(|(id, container)| json!({ "Id": id, "Labels": container.spec["Labels"] })).collect())
}

async fn create(
    State(engine): Shared,
    Query(query): Parameters,
    Json(spec): Json<Value>,
) -> Result<Json<Value>, Refusal> {
    let (name, mut containers) = (query.get("name").cloned().unwrap_or_default(), lock(&engine.containers));
    if containers.contains_key(&name) {
        return Err(Refusal(StatusCode::CONFLICT, "the name is in use".into()));
    }
    containers.insert(name.clone(), Container { spec, process: None, exit_code: None, log: Log::default() });
    Ok(Json(json!({ "Id": name })))
}

async fn inspect(State(engine): Shared, Path(id): Path<String>) -> Result<Json<Value>, Refusal> {
    engine.with(&id, |container| {
        let ip = container.address().map(|address| address.ip().to_string()).unwrap_or_default();
        Json(json!({
            "Id": id, "Name": id, "Image": container.spec["Image"],
            "State": { "Running": container.process.is_some(), "ExitCode": container.exit_code },
            "Config": { "Image": container.spec["Image"], "Labels": container.spec["Labels"] },
            "NetworkSettings": { "Networks": { "loopback": { "IPAddress": ip } } },
        }))
    })
}

async fn start(State(engine): Shared, Path(id): Path<String>) -> Result<(), Refusal> {
    let started = engine.with(&id, |it| if it.process.is_some() { Ok(()) } else { it.start(&engine.programs) })?;
    started.map_err(|why| Refusal(StatusCode::INTERNAL_SERVER_ERROR, why))
}

async fn stop(State(engine): Shared, Path(id): Path<String>) -> Result<(), Refusal> {
    engine.kill(&id).await
}

async fn remove(State(engine): Shared, Path(id): Path<String>) -> Result<(), Refusal> {
    engine.kill(&id).await?;
    lock(&engine.containers).remove(&id);
    Ok(())
}

/// The last `tail` lines as Docker's frames. `since` is ignored, because the agent filters by time too.
async fn logs(State(engine): Shared, Path(id): Path<String>, Query(query): Parameters) -> Result<Vec<u8>, Refusal> {
    let log = engine.with(&id, |container| container.log.clone())?;
    let (log, mut frames) = (lock(&log), Vec::new());
    let tail = query.get("tail").and_then(|tail| tail.parse().ok()).unwrap_or(MAX_LOG_LINES);
    for (time, stream, line) in log.iter().skip(log.len().saturating_sub(tail)) {
        let text = format!("{time} {line}\n");
        frames.extend([*stream, 0, 0, 0].into_iter().chain((text.len() as u32).to_be_bytes()).chain(text.bytes()));
    }
    Ok(frames)
}

async fn collect(output: impl AsyncRead + Unpin, stream: u8, log: Log) {
    let mut lines = BufReader::new(output).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let mut log = lock(&log);
        if log.len() == MAX_LOG_LINES {
            log.pop_front();
        }
        // A reader resumes after a line's time, so no two lines share one.
        let time = (tercet::clock::now().0 * NANOS_PER_MILLI).max(log.back().map_or(0, |(last, ..)| last.0 + 1));
        log.push_back((LogTime(time), stream, line));
    }
}

fn tag(image: &str) -> Option<&str> {
    let (name, tag) = image.split_once(':').unwrap_or((image, "latest"));
    (name == IMAGE).then_some(tag)
}

/// As a shell and Docker report it.
fn exit_code(status: std::process::ExitStatus) -> Option<i32> {
    status.code().or(status.signal().map(|signal| 128 + signal))
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "message": self.1 }))).into_response()
    }
}
