//! What `tercetd pack` exchanges with a running cluster: it fetches the revocations that were made elsewhere, and tells the clouds that
//! a recovery file exists.

use super::access::{Access, answer};
use super::reports::Reports;
use anyhow::Result;
use futures::future::join_all;
use reqwest::{Method, Url};
use serde::de::{DeserializeOwned, IgnoredAny};
use tercet_api::objects::{MAX_OBJECTS, Object, Objects};
use tercet_api::unverified::{Unverified, agreed};
use tercet_backup::revocations::{self, KINDS, Version, may_revoke};
use tercetd_host::config::ClusterFile;
use tercetd_host::keys::{ADMIN_TOKEN, load_token};

/// The nodes that have just answered.
pub(super) struct Running<'a> {
    file: &'a ClusterFile,
    reports: &'a Reports,
    access: Access,
    token: String,
}

impl<'a> Running<'a> {
    pub fn new(file: &'a ClusterFile, reports: &'a Reports) -> Result<Self> {
        let token = load_token(&file.root().join(ADMIN_TOKEN)).unwrap_or_default();
        Ok(Self { file, reports, access: Access::open(file)?, token })
    }

    /// Adds to the folder's log what two clouds list and it lacks. Returns whether they listed everything.
    pub async fn fetch_revocations(&self) -> Result<bool> {
        let logged = revocations::latest(self.file.root())?;
        let is_new = |it: &Version| logged.get(&it.id()).is_none_or(|known| known.spec != it.spec);

        for kind in KINDS {
            let mut after = None;
            loop {
                let Some((objects, next)) = self.page(kind, after.as_deref()).await else { return Ok(false) };
                let revoking = objects.into_iter().filter(|it| may_revoke(kind, it.version == 1));
                let versions = revoking.map(|Object { kind, name, time, spec, .. }| Version { kind, name, time, spec });
                revocations::append(self.file.root(), &Vec::from_iter(versions.filter(is_new)))?;

                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(true)
    }

    async fn page(&self, kind: &str, after: Option<&str>) -> Option<(Vec<Object>, Option<String>)> {
        let limit = MAX_OBJECTS.to_string();
        let search = [("kind", kind), ("deleted", "true"), ("limit", &limit)].into_iter();
        let search = Vec::from_iter(search.chain(after.map(|after| ("after", after))));

        let pages = self.ask::<Objects>(Method::GET, "objects", &search).await;
        agreed(
            None,
            pages.into_iter().filter_map(|page| page.try_map(|it| it.map(|it| (it.objects, it.next)).ok_or(())).ok()),
        )
    }

    /// Returns whether two clouds have recorded it.
    pub async fn record_recovery_file(&self) -> bool {
        let answers = self.ask::<IgnoredAny>(Method::POST, "backups/recovery-file", &[]).await;
        agreed(None, answers.into_iter().filter_map(|it| it.try_map(|it| it.map(drop).ok_or(())).ok())).is_some()
    }

    /// Asks every node, because only a cloud's leader may accept a write.
    async fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        route: &str,
        search: &[(&str, &str)],
    ) -> Vec<Unverified<Option<T>>> {
        let mut asked = Vec::new();
        for cloud in &self.file.clouds {
            let is_running = |id| self.reports.of(&cloud.name).any(|(node, report)| node == id && report.is_running());
            for node in cloud.nodes.iter().filter(|node| is_running(node.id.get_ref())) {
                let url = format!("https://{}/v1/{route}", node.client_addr.get_ref());
                let Ok(url) = Url::parse_with_params(&url, search) else { continue };
                let request = self.access.client.request(method.clone(), url);
                asked.push(answer(&cloud.name, request.bearer_auth(self.access.bearer(&self.token, &cloud.name))));
            }
        }
        join_all(asked).await
    }
}
