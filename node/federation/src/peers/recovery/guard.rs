//! Protects against signing from a restored backup, which would fork this cloud's log and which only other clouds can detect. A process
//! signs nothing until both other clouds have shown what they hold of its log, or one that is itself signing has (`pull/session.rs`). A
//! peer that is not signing may be a restored backup too, so its answer counts only after it has had time to find that out. This lets
//! two clouds continue while the third is down. After a restart of the whole cloud, not every peer is enough (`restart.rs`).

use crate::peers::Shared;
use crate::peers::frames::{Answer, Question};
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::ids::CloudId;
use tokio::time::{Instant, sleep};

/// How long a peer that is not signing must keep answering before its answer counts. This is longer than the third
/// cloud takes to elect a leader, or to dial again.
const VOUCH_AFTER: Duration = Duration::from_secs(3);
/// Interval at which a peer is asked for its note of this cloud's log.
const PAUSE: Duration = Duration::from_millis(200);

pub(in crate::peers) async fn lead(shared: Arc<Shared>) {
    // Each peer is asked by itself, so that a silent one does not keep the other from vouching.
    join_all(shared.other_clouds().iter().map(|cloud| ask(&shared, cloud))).await;
}

async fn ask(shared: &Shared, cloud: &CloudId) {
    let mut answering_since = None;
    loop {
        sleep(PAUSE).await;
        if shared.peer_status.is_vouched_for() {
            return;
        }
        let Some(link) = shared.peer_status.link(cloud) else {
            answering_since = None;
            continue;
        };
        let asked = Instant::now();
        let Some(Answer::Note(held)) = link.ask(Question::Note(shared.me.clone(), None)).await else {
            answering_since = None;
            continue;
        };
        // The peer may have received more of this cloud's log from the third cloud since its greeting.
        shared.peer_status.shown(shared, &link.cloud, held.map(|note| *note).as_slice());
        if asked >= *answering_since.get_or_insert_with(Instant::now) + VOUCH_AFTER {
            shared.peer_status.update(&link.cloud, |peer| peer.vouches = true);
        }
    }
}
