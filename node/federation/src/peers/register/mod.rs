//! The leader's part in ordering the register (docs/internals/ordering.md). The state machine decides everything. These
//! tasks give it the time and the peers' messages, and sign and send what it has decided.
//!
//! | file | job |
//! |---|---|
//! | `tick.rs` | Proposes a tick when a step is due |
//! | `links.rs` | Measures the round trip to each peer, and suspects those that are gone |
//! | `sign.rs` | Has this cloud's nodes sign its statements |
//! | `exchange.rs` | Publishes this cloud's message, and admits the peers' |
//! | `fetch.rs` | Gets missing blocks, bodies and votes from a peer, and serves them |
//!
//! Nothing is sent, and no timer runs, while the register is idle.

mod exchange;
pub(crate) mod fetch;
pub(crate) mod links;
pub(super) mod sign;
mod tick;

use super::Shared;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tercet_core::register::Command::Order;
use tercet_core::register::driver::{Input, Message};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The pause after a proposal that was not committed.
const RETRY: Duration = Duration::from_millis(20);

/// What the tasks share with each other, and with the connections.
#[derive(Default)]
pub(super) struct Exchange {
    /// Each cloud's latest message, in the order of the genesis. This cloud's own is the one to send.
    messages: [watch::Sender<Option<Arc<Message>>>; CLOUDS],
    /// The time that this cloud's slower commits have taken of late.
    commit_ms: AtomicU64,
}

impl Shared {
    /// The latest message of a cloud, as this leader has it.
    pub(super) fn message_of(&self, cloud: &CloudId) -> &watch::Sender<Option<Arc<Message>>> {
        &self.register.messages[self.position_of(cloud)]
    }

    /// Gives the protocol an input. Returns whether it was committed, and pauses first if not.
    async fn order(&self, input: Input) -> bool {
        let started = Instant::now();
        let command = Command::Register(Order { at: self.env.wall.now(), input: Box::new(input) });
        if self.replica.propose_owned(command, Some(RETRY)).await.is_err() {
            sleep(RETRY).await;
            return false;
        }

        let took = started.elapsed().as_millis() as u64;
        self.register.commit_ms.update(Ordering::Relaxed, Ordering::Relaxed, |before| took.max(before * 15 / 16));
        true
    }
}

impl Exchange {
    /// Forgets the messages when this node stops leading. Each connection of a later term begins with a new one.
    pub fn clear(&self) {
        for message in &self.messages {
            message.send_replace(None);
        }
    }
}

pub(super) fn lead(shared: &Arc<Shared>, work: &mut JoinSet<()>) {
    work.spawn(task(shared, "register", tick::run));
    work.spawn(task(shared, "register-links", links::run));
    work.spawn(task(shared, "register-sign", sign::run));
    work.spawn(task(shared, "register-send", exchange::publish));

    for cloud in shared.other_clouds() {
        let from = cloud.clone();
        work.spawn(task(shared, &format!("register-receive-{cloud}"), move |it| exchange::receive(it, from.clone())));
        work.spawn(task(shared, &format!("register-fetch-{cloud}"), move |it| fetch::run(it, cloud.clone())));
    }
}

/// Supervises a task. It fails only when the replica has stopped, and the replica reports the reason.
fn task<F: Future<Output = Result<(), Fatal>> + Send + 'static>(
    shared: &Arc<Shared>,
    name: &str,
    run: impl Fn(Arc<Shared>) -> F + Send + 'static,
) -> BoxFuture<'static, ()> {
    shared.supervised(name, move |shared| futures::FutureExt::map(run(shared), drop))
}

/// Waits for a change. `Shared` holds every sender, so none is closed while a task runs.
async fn changed<T>(watched: &mut watch::Receiver<T>) {
    if watched.changed().await.is_err() {
        std::future::pending().await
    }
}
