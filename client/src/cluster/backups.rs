//! Backups: downloading one, and the record of the latest. The crate `tercet-backup` reads and verifies the bytes.

use crate::connection::client::Route;
use crate::connection::error::Error;
use crate::connection::http::{Call, Failure, cause};
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::register::objects::Author;
use bytes::Bytes;
use reqwest::Method;
use std::io;
use std::time::Duration;
use tercet_api::backups::{BackupRecord, BackupRequest, Backups, NotACopy, REQUEST_HEADER};
use tercet_api::unverified::Unverified;
use tercet_core::ids::CloudId;
use tercet_core::quote::abridge;
use tokio::time::{Instant, sleep, timeout};

/// How long a leader may take to start sending a backup. It flushes its state first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// A download fails if the node sends nothing for this long.
const SILENCE: Duration = Duration::from_secs(120);
/// The slowest download, in bytes per second. Only the time in which the client waits for the node counts.
const MIN_RATE: f64 = 16_384.0;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A backup that a node is sending. The node gives up if nothing is read for 30 s.
#[derive(Debug)]
pub struct Download {
    response: reqwest::Response,
    cloud: CloudId,
    /// How long the node may take for the next bytes.
    time_left: Duration,
}

impl Download {
    /// The cloud whose node sends it.
    pub fn cloud(&self) -> &CloudId {
        &self.cloud
    }

    /// Reads the next bytes of the backup; `None` at the end.
    pub async fn chunk(&mut self) -> io::Result<Option<Bytes>> {
        let (begun, stopped) = (Instant::now(), |_| io::Error::other("the node stopped sending, or is too slow"));
        let chunk = timeout(self.time_left, self.response.chunk()).await.map_err(stopped)?;
        let chunk = chunk.map_err(|error| io::Error::other(format!("the connection broke: {}", cause(&error))))?;
        let earned = Duration::from_secs_f64(chunk.as_ref().map_or(0, Bytes::len) as f64 / MIN_RATE);
        self.time_left = SILENCE.min(self.time_left.saturating_sub(begun.elapsed()) + earned);
        Ok(chunk)
    }
}

/// Options for taking a backup.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct BackupOptions {
    /// The `backup-policy` to whose recipients the node encrypts the backup. It then arrives in a
    /// `tercet_backup::envelope`.
    pub policy: Option<String>,
    /// Whether to accept a backup from a cloud that is cut off from the others.
    pub allow_stale: bool,
}

#[doc(hidden)]
impl OneCloud {
    /// Starts a backup at the leader of the first cloud that can make one. It needs an administrator's token and, unless the cluster has
    /// no accounts, an administrator as `author`. With a backup policy, the token of the policy's account is enough.
    pub async fn download_backup_with(&self, author: Option<&Author>, options: &BackupOptions) -> Reply<Download> {
        let (client, begun) = (self.client(), Instant::now());
        let patience = client.patience();
        loop {
            let (mut refusal, mut silence, mut denials) = (None, None, Vec::<ReplyError>::new());
            let (before, clouds) = (client.clouds(), client.order(self.route())?);
            'clouds: for (at, cloud) in clouds.iter().enumerate() {
                for node in &cloud.nodes {
                    let call = Call::get(&["v1", "backups", "stream"]).query_if("policy", options.policy.as_ref());
                    let mut call = call.query_if("allowStale", options.allow_stale.then_some(true));
                    if let Some(author) = author {
                        let now = crate::base::clock::now();
                        let signature = author.signature(&BackupRequest::hash(now))?;
                        let request = BackupRequest::new(now, |_| signature);
                        call.headers.push((REQUEST_HEADER, serde_json::to_string(&request).expect("it is plain JSON")));
                    }
                    let (name, asked) = (&cloud.name, Instant::now());
                    let opened =
                        client.transport().open_stream(name, node.id.as_str(), &node.url, &call, OPEN_TIMEOUT).await;
                    client.follow_members(cloud, node).await;
                    let said = |text: String| Some(format!("{}: {}", node.id, Unverified::new(name, abridge(text))));
                    match opened.believe("it chooses the next node to ask, and the result is unverified again") {
                        Ok(response) => {
                            let download = Download { response, cloud: name.clone(), time_left: SILENCE };
                            return Ok(Unverified::new(name, download));
                        }
                        Err(Failure::Refused { problem, .. }) if client.may_have_new_value(&problem, before) => {
                            break 'clouds;
                        }
                        Err(Failure::Refused { problem, .. }) if problem.code == "not_leader" => {
                            refusal = refusal.or(said(problem.to_string()));
                        }
                        Err(Failure::Refused { problem, .. }) if !problem.retryable => {
                            let code = problem.code.clone();
                            let denial = ReplyError::from(Unverified::new(name, Error::Refused(problem)));
                            let alike = denials.iter().filter(|it| it.refusal().is_some_and(|it| it.code == code));
                            if client.is_quorum(alike.filter_map(ReplyError::cloud).chain([name])) {
                                return Err(denial.confirmed(&denials));
                            }
                            denials.push(denial);
                            break;
                        }
                        Err(Failure::Refused { problem, .. }) => refusal = said(problem.to_string()),
                        Err(Failure::Unsent(why) | Failure::Lost(why)) => silence = Some(format!("{}: {why}", node.id)),
                    }
                    // The other nodes of a cloud that hangs may hang too.
                    if asked.elapsed() >= OPEN_TIMEOUT && at + 1 < clouds.len() {
                        break;
                    }
                }
            }
            if let (Route::Only(cloud), None) = (self.route(), &refusal) {
                client.ask_for_members(cloud).await;
            }
            if !std::ptr::eq(before, client.clouds()) && patience.total.is_none_or(|total| begun.elapsed() < total) {
                continue;
            }
            if let Some(denial) = denials.pop().filter(|_| refusal.is_none() || clouds.len() == 1) {
                return Err(denial);
            }
            let limit = patience.nobody_listens.filter(|_| refusal.is_none()).or(patience.total);
            if !patience.again || limit.is_some_and(|limit| begun.elapsed() + RETRY_PAUSE >= limit) {
                let why = refusal.or(silence).unwrap_or_default();
                return Err(Error::NoQuorum(format!("no node could start a backup: {why}")).into());
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Tells a cloud that its backup was stored and verified, with the options that it was taken with. Only a backup under a policy keeps
    /// that policy from being overdue. For administrators and the accounts of backup policies.
    pub async fn record_backup_with(&self, record: &BackupRecord, options: &BackupOptions) -> Reply<Backups> {
        let call = Call::new(Method::PUT, &["v1", "backups", "latest"]).json(record);
        self.only(self.first()).json(&call.query_if("policy", options.policy.as_ref())).await
    }

    /// Reads one cloud's record of its latest backup.
    pub async fn backups(&self) -> Reply<Backups> {
        let answer = self.json::<Backups>(&Call::get(&["v1", "backups"])).await?;
        let cloud = answer.cloud().clone();
        Ok(answer.map(|mut backups| {
            backups.cloud = cloud.clone();
            backups
        }))
    }

    /// Declares that a cloud runs on its original disks, not on a restored copy. It then signs again after a restart,
    /// even while another cloud is unreachable. Only for administrators.
    pub async fn declare_not_a_copy(&self) -> Reply<NotACopy> {
        self.only(self.first()).json(&Call::new(Method::POST, &["v1", "backups", "not-a-copy"])).await
    }
}
