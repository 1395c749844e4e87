//! Backups: downloading one, and the record of the latest. The crate `tercet-backup` reads and verifies the bytes.

use crate::cluster::status::NODE_TIMEOUT;
use crate::connection::client::{Client, Route, needs_second_cloud};
use crate::connection::error::Error;
use crate::connection::http::{Call, Failure, cause};
use crate::register::objects::Author;
use bytes::Bytes;
use reqwest::Method;
use std::io;
use std::time::Duration;
use tercet_api::backups::{BackupRecord, BackupRequest, Backups, NotACopy, REQUEST_HEADER};
use tercet_core::ids::CloudId;
use tokio::time::{Instant, sleep, timeout};

/// How long a leader may take to start sending a backup. It flushes its state first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// A download fails if the node sends nothing for this long.
const SILENCE: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A backup that a node is sending. The node gives up if nothing is read for 30 s.
#[derive(Debug)]
pub struct Download(reqwest::Response, CloudId);

impl Download {
    /// The cloud whose node sends it.
    pub fn cloud(&self) -> &CloudId {
        &self.1
    }

    /// Reads the next bytes of the backup; `None` at the end.
    pub async fn chunk(&mut self) -> io::Result<Option<Bytes>> {
        let chunk = timeout(SILENCE, self.0.chunk()).await.map_err(|_| io::Error::other("the node stopped sending"))?;
        chunk.map_err(|error| io::Error::other(format!("the connection broke: {}", cause(&error))))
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

impl Client {
    /// Starts a backup at the leader of the first cloud that can make one. It needs an administrator's token and, unless the cluster has
    /// no accounts, an administrator as `author`.
    pub async fn download_backup(&self, route: &Route, author: Option<&Author>) -> Result<Download, Error> {
        self.download_backup_with(route, author, &BackupOptions::default()).await
    }

    /// Like `download_backup`, with options. With a backup policy, the token of the policy's account is enough.
    pub async fn download_backup_with(
        &self,
        route: &Route,
        author: Option<&Author>,
        options: &BackupOptions,
    ) -> Result<Download, Error> {
        let (begun, patience) = (Instant::now(), self.patience());
        loop {
            let call = Call::get(&["v1", "backups", "stream"]).query_if("policy", options.policy.as_ref());
            let mut call = call.query_if("allowStale", options.allow_stale.then_some(true));
            if let Some(author) = author {
                let request = BackupRequest::new(crate::base::clock::now(), |hash| author.signature(hash));
                call.headers.push((REQUEST_HEADER, serde_json::to_string(&request).expect("it is plain JSON")));
            }
            let (mut refusal, mut silence, mut denial) = (None, None, None);
            let before = self.clouds();
            for (cloud, node) in
                self.order(route)?.into_iter().flat_map(|cloud| cloud.nodes.iter().map(move |node| (cloud, node)))
            {
                let opened = self.transport().open_at(node.id.as_str(), &node.url, &call, OPEN_TIMEOUT).await;
                self.follow_members(cloud, node).await;
                match opened {
                    Ok(response) => return Ok(Download(response, cloud.name.clone())),
                    Err(Failure::Refused { problem, .. }) if self.may_have_new_value(&problem, before) => break,
                    Err(Failure::Refused { problem, .. }) if problem.code == "not_leader" => {
                        refusal = refusal.or(Some(format!("{}: {problem}", node.id)));
                    }
                    Err(Failure::Refused { problem, .. }) if needs_second_cloud(&problem, cloud, &denial) => {
                        denial = Some((cloud.name.clone(), problem));
                    }
                    Err(Failure::Refused { problem, .. }) if !problem.retryable => return Err(Error::Refused(problem)),
                    Err(Failure::Refused { problem, .. }) => refusal = Some(format!("{}: {problem}", node.id)),
                    Err(Failure::Unsent(why) | Failure::Lost(why)) => silence = Some(format!("{}: {why}", node.id)),
                }
            }
            if let (Route::Only(cloud), None) = (route, &refusal) {
                self.ask_for_members(cloud).await;
            }
            if !std::ptr::eq(before, self.clouds()) && patience.total.is_none_or(|total| begun.elapsed() < total) {
                continue;
            }
            if let Some((_, problem)) = denial.filter(|_| refusal.is_none()) {
                return Err(Error::Refused(problem));
            }
            let limit = patience.nobody_listens.filter(|_| refusal.is_none()).or(patience.total);
            if !patience.again || limit.is_some_and(|limit| begun.elapsed() + RETRY_PAUSE >= limit) {
                let why = refusal.or(silence).unwrap_or_default();
                return Err(Error::NoQuorum(format!("no node could start a backup: {why}")));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Tells a cloud that its backup was stored and verified. For administrators and the accounts of backup policies.
    pub async fn record_backup(&self, cloud: &CloudId, record: &BackupRecord) -> Result<Backups, Error> {
        self.record_backup_with(cloud, record, &BackupOptions::default()).await
    }

    /// The same with the options that it was taken with. Only a backup under a policy keeps that policy from being overdue.
    pub async fn record_backup_with(
        &self,
        cloud: &CloudId,
        record: &BackupRecord,
        options: &BackupOptions,
    ) -> Result<Backups, Error> {
        let call = Call::new(Method::PUT, &["v1", "backups", "latest"]).json(record);
        let call = call.query_if("policy", options.policy.as_ref());
        self.send(&Route::Only(cloud.clone()), &call).await?.json()
    }

    /// Reads one cloud's record of its latest backup.
    pub async fn backups(&self, route: &Route) -> Result<Backups, Error> {
        self.send(route, &Call::get(&["v1", "backups"])).await?.json()
    }

    /// Reads the record of the latest backup from every cloud. Clouds that fail the first attempt are left out.
    pub async fn cluster_backups(&self) -> Vec<Backups> {
        self.ask_each(&Call::get(&["v1", "backups"]), NODE_TIMEOUT).await
    }

    /// Declares that a cloud runs on its original disks, not on a restored copy. It then signs again after a long stop,
    /// even while another cloud is unreachable. Only for administrators.
    pub async fn declare_not_a_copy(&self, cloud: &CloudId) -> Result<NotACopy, Error> {
        let call = Call::new(Method::POST, &["v1", "backups", "not-a-copy"]);
        self.send(&Route::Only(cloud.clone()), &call).await?.json()
    }
}
