//! Answers readers' requests for container logs. It reads the engine only when somebody asks, and once before a container is removed,
//! so that the output of a failed version outlives its container. No line leaves the device before it is redacted.

mod frames;

use super::secrets::Secrets;
use crate::lock;
use frames::Decoder;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::logs::{LogLine, LogPage, LogRequest, LogTime, LogUpload, MAX_LINES};
use tercet_core::ids::CloudId;
use tercet_core::secrets::Purpose;
use tercet_core::services::Revision;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How long reading one container's log may take.
const READ: Duration = Duration::from_secs(3);
/// The most lines that are kept of a removed container.
const KEPT_LINES: usize = 200;
/// The most removed containers whose lines are kept, for one service and for all. The oldest one is forgotten first.
const MAX_KEPT_PER_SERVICE: usize = 4;
const MAX_KEPT: usize = 64;
/// The most requests of one cloud that are answered at once. Others are taken from a later poll.
const MAX_SERVING: usize = 32;
/// A request may appear in several polls, so the ids of this many are remembered for each cloud.
const MAX_SEEN: usize = 1_024;
const MAX_ID_BYTES: usize = 256;

/// The logs of one device.
pub(super) struct Logs {
    secrets: Arc<Secrets>,
    /// The current container of each service.
    live: Mutex<BTreeMap<String, Live>>,
    kept: Mutex<VecDeque<Kept>>,
    /// Each cloud has its own, so that one cannot keep the readers at the others waiting.
    requests: Mutex<BTreeMap<CloudId, Requests>>,
}

struct Requests {
    seen: VecDeque<String>,
    serving: Arc<Semaphore>,
}

#[derive(Clone)]
struct Live {
    container: String,
    revision: Revision,
}

struct Kept {
    service: String,
    container: String,
    lines: Vec<LogLine>,
}

impl Logs {
    pub fn new(secrets: Arc<Secrets>) -> Self {
        Self { secrets, live: Mutex::default(), kept: Mutex::default(), requests: Mutex::default() }
    }

    /// Records the container of a service. An adopted container's secrets are fetched now, because the clouds will refuse them once
    /// the container is to be replaced, and its lines could then not be redacted.
    pub fn attach(&self, service: &str, container: &str, revision: &Revision) {
        let (secrets, service, revision) = (self.secrets.clone(), service.to_owned(), revision.clone());
        lock(&self.live).insert(service.clone(), Live { container: container.to_owned(), revision: revision.clone() });
        tokio::spawn(async move { secrets.redactor(&service, &revision).await.is_ok() });
    }

    /// Keeps the last lines of a container that is about to be removed.
    pub async fn keep(&self, container: &str) {
        let found =
            lock(&self.live).iter().find(|(_, it)| it.container == container).map(|it| (it.0.clone(), it.1.clone()));
        let Some((service, live)) = found else { return };
        let mut page = LogPage::default();
        match self.read(&service, &live, KEPT_LINES, None).await {
            Ok(lines) => page.lines = lines,
            Err(why) => tracing::warn!("cannot keep the log of {service}: {why}"),
        }
        page.trim(KEPT_LINES);
        if !page.lines.is_empty() {
            let mut kept = lock(&self.kept);
            let own: Vec<usize> = (0..kept.len()).filter(|at| kept[*at].service == service).collect();
            if own.len() >= MAX_KEPT_PER_SERVICE {
                kept.remove(own[0]);
            } else if kept.len() >= MAX_KEPT {
                kept.pop_front();
            }
            kept.push_back(Kept { service: service.clone(), container: live.container, lines: page.lines });
        }
        lock(&self.live).remove(&service);
    }

    /// Answers a cloud's requests in the background.
    pub fn serve(self: &Arc<Self>, cloud: &CloudId, requests: &[LogRequest]) {
        let mut all = lock(&self.requests);
        let new = || Requests { seen: VecDeque::new(), serving: Arc::new(Semaphore::new(MAX_SERVING)) };
        let Requests { seen, serving } = all.entry(cloud.clone()).or_insert_with(new);
        for request in requests.iter().filter(|request| request.id.len() <= MAX_ID_BYTES) {
            if seen.contains(&request.id) {
                continue;
            }
            let Ok(permit) = serving.clone().try_acquire_owned() else { return };
            if seen.len() >= MAX_SEEN {
                seen.pop_front();
            }
            seen.push_back(request.id.clone());
            let (logs, cloud, request) = (self.clone(), cloud.clone(), request.clone());
            tokio::spawn(async move {
                logs.answer(&cloud, &request).await;
                drop(permit);
            });
        }
    }

    async fn answer(&self, cloud: &CloudId, request: &LogRequest) {
        let page = self.page(request).await;
        let upload = |proof| LogUpload::new(request.id.clone(), page.clone(), proof);
        if let Err(error) = self.secrets.post(cloud, "logs", Purpose::Logs(&request.id), upload).await {
            tracing::warn!("cloud {cloud} did not accept the log of {}: {error}", request.service);
        }
    }

    async fn page(&self, LogRequest { service, tail, after, .. }: &LogRequest) -> LogPage {
        let (tail, live) = (MAX_LINES.min(*tail), lock(&self.live).get(service).cloned());
        let read = match &live {
            Some(live) => self.read(service, live, tail, *after).await,
            None => Ok(Vec::new()),
        };
        let (mut page, kept) = (LogPage::default(), lock(&self.kept));
        match read {
            // It was removed while it was read.
            _ if live.as_ref().is_some_and(|live| kept.iter().any(|kept| kept.container == live.container)) => {}
            Ok(lines) => page.lines = lines,
            Err(why) => page.error = Some(format!("cannot read the container's log: {why}")),
        }
        page.lines.extend(kept.iter().filter(|kept| kept.service == *service).flat_map(|kept| kept.lines.clone()));
        page.lines.retain(|line| Some(line.time) > *after);
        page.trim(tail);
        page
    }

    /// Reads one line more than `tail`, which shows whether lines are left out.
    async fn read(
        &self,
        service: &str,
        live: &Live,
        tail: usize,
        after: Option<LogTime>,
    ) -> Result<Vec<LogLine>, String> {
        let read = async {
            let redactor = self.secrets.redactor(service, &live.revision).await;
            let redactor = redactor.map_err(|why| format!("it is withheld until it can be redacted: {why}"))?;
            let engine = self.secrets.shared.engine.as_ref().ok_or("the agent has no container engine")?;
            let response = engine.logs(&live.container, tail + 1, after.map(|time| time.0)).await;
            let mut response = response.map_err(|error| error.to_string())?;
            let mut decoder = Decoder::new(&redactor, live.revision.version);
            while let Some(chunk) = response.chunk().await.map_err(|error| crate::http::cause(&error))? {
                decoder.push(&chunk)?;
            }
            Ok::<_, String>(decoder.finish())
        };
        timeout(READ, read).await.map_err(|_| format!("it took more than {} s", READ.as_secs()))?
    }
}
