//! Deletes the data of a node that was removed from its cloud. No later erasure would reach it.

use super::access::{Access, send};
use anyhow::{Context, Result};
use futures::future::join_all;
use std::path::Path;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tercet_core::members::MemberList;
use tercetd_host::config::{ClusterFile, RAFT_DIR, STATE_DIR, node_dir, read_lists};
use tokio::time::{sleep, timeout};

/// How long the remaining nodes may take to be ready. They elect a leader if the removed node led.
const READY_WITHIN: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(250);

/// Returns what was done, if the node was removed and still had data. It keeps the data unless all remaining nodes of the cloud are
/// ready, because it may be the last copy.
pub async fn wipe_if_removed(config: &Path, node: &NodeId) -> Result<Option<String>> {
    // `Config::load` reports what is wrong with the files.
    let Ok(file) = ClusterFile::read(config) else { return Ok(None) };
    let dir = file.find(node).map_or_else(|_| node_dir(file.root(), node), |(_, entry)| file.data_dir(entry));
    let data = Vec::from_iter([RAFT_DIR, STATE_DIR].map(|name| dir.join(name)).into_iter().filter(|it| it.exists()));

    let lists = read_lists(&dir).unwrap_or_default().lists;
    let Some(list) = lists.iter().find(|list| list.is_removed(node)).filter(|_| !data.is_empty()) else {
        return Ok(None);
    };

    // The data of a replaced cloud is evidence, which an investigation needs.
    let current = ClusterFile::read_current(config)?;
    if list.epoch < current.roots()?.first_epoch(&list.cloud) {
        return Ok(None);
    }

    let access = Access::open(&current)?;
    let all_ready = async {
        while !are_ready(&access, list).await {
            sleep(PAUSE).await;
        }
    };
    if timeout(READY_WITHIN, all_ready).await.is_err() {
        let cloud = &list.cloud;
        return Ok(Some(format!(
            "{node} keeps its data, because not all nodes of {cloud} are ready; start it again once they are"
        )));
    }

    for folder in &data {
        std::fs::remove_dir_all(folder).with_context(|| format!("cannot delete {}", folder.display()))?;
    }
    Ok(Some(format!("deleted the data of {node}")))
}

async fn are_ready(access: &Access, list: &MemberList) -> bool {
    let ask = |address| send(&list.cloud, access.client.get(format!("https://{address}/readyz")));
    let answers = join_all(list.members().map(|member| ask(&member.client_addr))).await;
    let mut answers = answers.into_iter().map(|it| it.believe("a cloud decides about its own node's copy"));
    answers.all(|answer| answer.is_ok_and(|answer| answer.status.is_success()))
}
