//! The leader's task that has earlier events indexed, after an upgrade or when a tenant turns its index on.

use crate::peers::Shared;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::index;
use tokio::time::{Instant, sleep};

/// The least pause between two looks at the state, and that after a failure.
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn lead(shared: Arc<Shared>) {
    let (replica, mut applied) = (&shared.replica, shared.replica.applied());
    replica.until_started().await;

    // A read fails only when the replica has stopped, and the replica reports the cause.
    while let Ok(has_unread) = replica.read(|view| Ok(view.state.index().has_unread())) {
        let begun = Instant::now();
        if has_unread && replica.propose(None, Command::Index(index::Command::ReadEarlier)).await.is_ok() {
            // Clients get at least half of the time.
            sleep(begun.elapsed()).await;
            continue;
        }

        if !has_unread && applied.changed().await.is_err() {
            return;
        }
        sleep(PAUSE).await;
    }
}
