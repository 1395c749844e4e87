//! Time for the register: on the leader, a command each time that a link, or a vote that was held back, is due. Nothing wakes this
//! as long as nobody declares anything.

use super::Shared;
use super::upgraded::is_upgraded;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::content::Content;
use tercet_core::records::Broken;
use tercet_core::register;
use tokio::time::sleep;

/// The pause after each command: whatever could not follow from one rarely follows from the next at once.
const PAUSE: Duration = Duration::from_millis(5);
/// Between two looks whether all nodes of this cloud are upgraded.
const UPGRADE_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn lead(shared: Arc<Shared>) {
    let mut due = shared.replica.register_due();
    learn(&shared).await;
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
        learn(&shared).await;
        let go = Command::Register(register::Command::Go { at: shared.env.wall.now() });
        // Who leads no more need not know; whoever does now goes on.
        let _ = shared.replica.propose(None, &go).await;
        sleep(PAUSE).await;
    }
}

/// A link of newer rules waits until this cloud's log says that it goes by them.
async fn learn(shared: &Shared) {
    while shared.replica.read(|view| view.state.register().has_to_learn(view.records)).unwrap_or(false) {
        if !has_learnt(shared).await {
            sleep(UPGRADE_PAUSE).await;
        }
    }
}

/// Whether this cloud goes by the rules that a change needs. It begins to, if all its nodes know them.
pub(super) async fn knows_rules_of(shared: &Shared, change: &Content) -> Result<bool, Broken> {
    Ok(!shared.replica.read(|view| view.state.is_unlearnt(view.records, change))? || has_learnt(shared).await)
}

async fn has_learnt(shared: &Shared) -> bool {
    let learn = Command::Register(register::Command::Learn { rules: register::RULES });
    is_upgraded(shared).await && shared.replica.propose_anywhere(None, learn).await.is_ok()
}
