//! Polls the status of every node for as long as the server runs, and keeps the recent event counts from which rates are drawn.

use crate::convictions::Convictions;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tercet::status::ClusterStatus;
use tercet::{Client, Context};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const EVERY: Duration = Duration::from_secs(1);
/// With [`EVERY`] and a page's own refresh, a cloud that hangs shows within 5 s.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// About ten minutes.
const MAX_SAMPLES: usize = 600;
/// A rate is the mean over this many samples.
const WINDOW: usize = 10;

#[derive(Clone, Default)]
pub struct Observed {
    pub status: Option<Arc<ClusterStatus>>,
    /// When each cloud last told its status.
    pub heard: Vec<Option<Instant>>,
    pub samples: Arc<VecDeque<Sample>>,
}

/// The highest counts that two clouds have reached so far, so that a cloud that catches up adds nothing.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    pub unix_ms: u64,
    pub at: Instant,
    pub accepted: u64,
    pub sealed: u64,
}

impl Observed {
    /// The growth of a count per second, by Unix time in milliseconds.
    pub fn rates(&self, count: fn(&Sample) -> u64) -> Vec<(u64, f64)> {
        let rate = |index: usize| {
            let (from, to) = (&self.samples[index.saturating_sub(WINDOW)], &self.samples[index]);
            (to.unix_ms, (count(to) - count(from)) as f64 / (to.at - from.at).max(EVERY).as_secs_f64())
        };
        (1..self.samples.len()).map(rate).collect()
    }

    fn add(&mut self, status: ClusterStatus) {
        let at = Instant::now();
        self.heard.resize(status.clouds.len(), None);
        for (heard, cloud) in self.heard.iter_mut().zip(&status.clouds) {
            if cloud.nodes.iter().any(|node| node.reachable) {
                *heard = Some(at);
            }
        }
        let credible = || status.clouds.iter().filter(|cloud| !cloud.convicted);
        // One cloud alone could report a count that the others never reach.
        let second_highest = |name: &str| {
            let mut counts = Vec::from_iter(credible().filter_map(|cloud| cloud.counts.get(name).copied()));
            counts.sort_unstable();
            counts.into_iter().nth_back(1)
        };
        if let Some((accepted, sealed)) = second_highest("events").zip(second_highest("sealed")) {
            let samples = Arc::make_mut(&mut self.samples);
            let (before, sealed_before) = samples.back().map_or((0, 0), |last| (last.accepted, last.sealed));
            if samples.len() == MAX_SAMPLES {
                samples.pop_front();
            }
            let unix_ms = tercet::clock::now().0;
            samples.push_back(Sample {
                unix_ms,
                at,
                accepted: accepted.max(before),
                sealed: sealed.max(sealed_before),
            });
        }
        self.status = Some(Arc::new(status));
    }
}

pub async fn run(client: &Client, context: &Context, observed: &watch::Sender<Observed>) {
    let mut convictions = Convictions::default();
    loop {
        let mut status = client.cluster_status_within(NODE_TIMEOUT).await;
        convictions.review(client, context, &mut status).await;
        observed.send_modify(|observed| observed.add(status));
        sleep(EVERY).await;
    }
}
