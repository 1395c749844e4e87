//! Tracks the index up to which the log is durable.

use super::Done;
use std::sync::{Arc, Mutex};
use tercetd_host::mutex::lock;
use tokio::sync::watch;

/// The index after the last durable entry. A truncation starts a new generation, and writes of earlier generations no
/// longer advance the index.
#[derive(Clone)]
pub struct Durable(Arc<DurableState>);

struct DurableState {
    generation: Mutex<u64>,
    next: watch::Sender<u64>,
}

impl Durable {
    pub fn new(next: u64) -> Self {
        Self(Arc::new(DurableState { generation: Mutex::new(0), next: watch::Sender::new(next) }))
    }

    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.next.subscribe()
    }

    /// Wraps `done`, so that a successful write advances the durable index to `next`.
    pub fn when_done(&self, next: u64, done: Done) -> Done {
        let (this, issued) = (self.clone(), *lock(&self.0.generation));
        Done::new(move |result| {
            if result.is_ok() {
                let generation = lock(&this.0.generation);
                if *generation == issued {
                    this.raise(next);
                }
            }
            done.tell(result);
        })
    }

    pub fn raise(&self, next: u64) {
        self.0.next.send_if_modified(|current| {
            let more = next > *current;
            *current = next.max(*current);
            more
        });
    }

    pub fn truncate(&self, next: u64) {
        *lock(&self.0.generation) += 1;
        self.0.next.send_if_modified(|current| {
            *current = next.min(*current);
            false
        });
    }
}
