//! Starts the rules of this program by one Raft entry. It is a leader's first task, and all others wait for it.
//!
//! A node talks only to nodes of its own release, so a leader has a majority of upgraded nodes. After the entry, no
//! earlier release can open the cloud's files. So a cloud that such a release has run first waits for a second cloud: a
//! machine that was upgraded by mistake then adopts nothing, and can go back.

use super::Shared;
use super::recovery::restart;
use super::replication::pull;
use futures::future::{FutureExt, select_all};
use std::time::Duration;
use tercet_core::rules::RULES;
use tercetd_raft::START;
use tokio::time::sleep;

/// The time between two attempts to commit.
const PAUSE: Duration = Duration::from_millis(100);

/// Returns once this cloud has started the rules.
pub(super) async fn lead(shared: &Shared) {
    let replica = &shared.replica;

    // A new leader may not have applied its predecessor's entries yet, and one of them may be the start.
    while !replica.has_started() && replica.linearize().await.is_err() {
        sleep(PAUSE).await;
    }

    // Either of the others is enough, so that one cloud cannot block an upgrade.
    if replica.is_upgrading() {
        tercetd_host::info!("this cloud starts rules {RULES} once another cloud runs this release");
        let others = shared.other_clouds();
        let ((), first, _) = select_all(others.iter().map(|cloud| pull::until_welcomed(shared, cloud).boxed())).await;
        tercetd_host::info!("cloud {} runs this release, so this cloud starts rules {RULES}", others[first]);
    } else if !replica.has_started() {
        // A new, renewed or restored cloud has signed nothing in its epoch, so two of them can begin without the third.
        restart::end_doubt(shared);
    }

    while !replica.has_started() {
        if replica.propose(None, START).await.is_err() {
            sleep(PAUSE).await;
        }
    }
}
