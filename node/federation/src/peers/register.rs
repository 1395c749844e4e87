//! Drives the register from the leader: proposes a `Go` command whenever a link or a delayed vote is due. It stays asleep
//! while the register is unused.

use super::Shared;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::register::link::Place;
use tercet_core::register::{self, Objection};
use tokio::time::sleep;

/// The pause after each `Go` command. It avoids a busy loop if the register could not make progress.
const PAUSE: Duration = Duration::from_millis(5);
/// The most refused blocks that are logged at one tick.
const MAX_LOGGED: usize = 4;

pub(super) async fn lead(shared: Arc<Shared>) {
    let mut due = shared.replica.register_due();
    let mut logged = Vec::new();
    loop {
        let at = *due.borrow_and_update();
        let wait = async {
            let Some(at) = at else { return std::future::pending().await };
            let now = shared.replica.read(|view| Ok(view.now)).unwrap_or(at);
            sleep(Duration::from_millis(at.0.saturating_sub(now.0))).await;
        };
        tokio::select! {
            biased;
            changed = due.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            () = wait => {}
        }

        let go = Command::Register(register::Command::Go { at: shared.env.wall.now() });
        // If this node is no longer the leader, the new one takes over.
        let _ = shared.replica.propose(None, &go).await;
        log_objections(&shared, &mut logged);
        sleep(PAUSE).await;
    }
}

/// Logs why this cloud does not vote for a block, once for each block and reason. `logged` holds those of the last tick.
fn log_objections(shared: &Shared, logged: &mut Vec<(Place, Objection)>) {
    let objections = shared.replica.read(|view| Ok(view.state.register().objections().to_vec())).unwrap_or_default();
    for (place, why) in objections.iter().filter(|objection| !logged.contains(objection)).take(MAX_LOGGED) {
        tercetd_host::info!(node = %shared.node, "block {} gets no vote for now: {why}", place.number);
    }
    *logged = objections;
}
