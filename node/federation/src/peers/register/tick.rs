//! Proposes a `Go` command whenever a step of the protocol is due.

use super::changed;
use crate::peers::Shared;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::records::Fatal;
use tercet_core::register;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The least time from one tick to the next. It batches the items of a busy cloud, and rules out a busy loop.
const MIN_GAP: Duration = Duration::from_millis(1);

pub(super) async fn run(shared: Arc<Shared>) -> Result<(), Fatal> {
    let mut steps = shared.replica.register_steps();
    loop {
        let Some(due) = steps.borrow_and_update().due else {
            changed(&mut steps).await;
            continue;
        };

        let now = shared.replica.read(|view| Ok(view.now))?;
        if due > now && timeout(Duration::from_millis(due.0 - now.0), changed(&mut steps)).await.is_ok() {
            continue;
        }

        let started = Instant::now();
        let go = Command::Register(register::Command::Go { at: shared.env.wall.now() });
        if shared.replica.propose(None, &go).await.is_err() {
            sleep(super::RETRY).await;
        }
        sleep_until(started + MIN_GAP).await;
    }
}
