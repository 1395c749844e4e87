//! How a lying cloud reads and writes messages. This runs a whole seed, so it is no unit test: CI does not optimise those.

use bytes::Bytes;
use jepsen::sim::Message;
use jepsen::sim::cluster::Cluster;
use jepsen::sim::lane::{Lane, Tamper};
use jepsen::sim::run::{Options, Prepare, run};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercetd::peer::Service;

/// Changes nothing, and counts the messages that reading and writing gives back, and those that it
/// does not. Tokio would swallow a panic here.
#[derive(Default)]
struct Honest {
    same: Arc<AtomicU64>,
    other: Arc<AtomicU64>,
}

impl Honest {
    fn again(&self, lane: &Lane, frame: Bytes) -> Bytes {
        if Service::of_first_frame(&frame).is_some() {
            return frame;
        }
        let written = Message::decode(lane, &frame).map(|message| message.encode());
        let count = if written.as_ref() == Some(&frame) { &self.same } else { &self.other };
        count.fetch_add(1, Ordering::Relaxed);
        frame
    }
}

impl Tamper for Honest {
    fn sends(&mut self, lane: &Lane, frame: Bytes) -> Vec<(Duration, Bytes)> {
        vec![(Duration::ZERO, self.again(lane, frame))]
    }

    fn hears(&mut self, lane: &Lane, frame: Bytes) -> Bytes {
        self.again(lane, frame)
    }
}

#[test]
fn messages_that_nobody_changes_are_written_as_they_were_read() {
    let (same, other) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
    let (counting, missing) = (same.clone(), other.clone());
    let prepare: Prepare = Box::new(move |cluster: &Cluster| {
        for seat in cluster.seats() {
            let honest = Honest { same: counting.clone(), other: missing.clone() };
            cluster.network.tamper(&seat, Arc::new(Mutex::new(honest)));
        }
    });
    let sim_time = Duration::from_secs(20);
    run(Options { seed: 5, sim_time, trace: None, frames: false, liar: None, prepare: Some(prepare) });
    assert!(same.load(Ordering::Relaxed) > 100, "messages between clouds were read");
    assert_eq!(other.load(Ordering::Relaxed), 0, "a message changed");
}
