//! Rule 8: publishes this cloud's message, and proposes what counts of each peer's. Only a cloud's latest message is
//! kept, so a slow receiver skips the others.

use super::changed;
use crate::peers::Shared;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::codec;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tercet_core::register::driver::Input;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The least time between two messages that differ only in their waiting items. Those normally travel in the logs.
const ITEMS_GAP: Duration = Duration::from_millis(50);

/// What a peer is charged for each statement that is verified, and for each byte that is proposed. Its next report waits
/// once the charges exceed the time that has passed by `BURST`. A faulty peer thus gets a fraction of one core.
const STATEMENT_COST: Duration = Duration::from_micros(500);
const BYTE_COST: Duration = Duration::from_nanos(60);
const BURST: Duration = Duration::from_millis(100);

pub(super) async fn publish(shared: Arc<Shared>) -> Result<(), Fatal> {
    let published = shared.message_of(&shared.me);
    let mut steps = shared.replica.register_steps();
    let mut items_due = Instant::now();
    loop {
        steps.mark_unchanged();
        let message = shared.replica.read(|view| view.state.register().message(view.state, view.records))?;
        let before = published.borrow().clone();
        let Some(message) = message.filter(|message| before.as_deref() != Some(message)) else {
            changed(&mut steps).await;
            continue;
        };

        if before.is_some_and(|before| before.report == message.report) && Instant::now() < items_due {
            let _ = timeout_at(items_due, changed(&mut steps)).await;
            continue;
        }
        items_due = Instant::now() + ITEMS_GAP;
        published.send_replace(Some(Arc::new(message)));
    }
}

pub(super) async fn receive(shared: Arc<Shared>, cloud: CloudId) -> Result<(), Fatal> {
    let peer = shared.position_of(&cloud);
    let mut messages = shared.message_of(&cloud).subscribe();
    let mut steps = shared.replica.register_steps();
    let mut paid_at = Instant::now();
    loop {
        // A report is judged again after each step, because a new era or new keys can make more of it count.
        steps.mark_unchanged();
        let message = messages.borrow_and_update().clone();
        if let Some(message) = message {
            let started = Instant::now();
            let admission = shared.replica.read(|view| Ok(view.state.register().admission(view.state, peer)))?;
            let mut cost = STATEMENT_COST * admission.unknown(&message.report) as u32;

            if let Some(report) = admission.admit(&message.report) {
                shared.peer_status.shown_statements(&shared, &cloud, &report.statements);
                cost += BYTE_COST * codec::encode(&report).len() as u32;
                if !shared.order(Input::Report { peer, report }).await {
                    messages.mark_changed();
                }
            }

            paid_at = paid_at.max(started) + cost;
            if paid_at > Instant::now() + BURST {
                sleep_until(paid_at - BURST).await;
            }
        }

        tokio::select! {
            biased;
            () = changed(&mut messages) => {}
            () = changed(&mut steps) => {}
        }
    }
}
