//! A load generator. Each client has one request in flight, and sends either as fast as responses arrive (closed loop) or at a fixed
//! rate (open loop). In an open loop, latency is measured from the time a request was due, so a stall is not hidden by the requests
//! that it delayed (Gil Tene's "coordinated omission"). A request that was never sent counts as waiting until the end. Histograms are
//! HDR with three significant digits, from 1 us to 10 minutes.

use hdrhistogram::Histogram;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// The largest latency that the histogram records, in microseconds.
const MAX_LATENCY_US: u64 = 600_000_000;
/// The resolution of the latencies of requests that were never sent.
const LATENCY_STEP: Duration = Duration::from_millis(1);
/// A client's pause after a failed request, so that a failing server is not flooded.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(40);
/// The width of one time slot in a run's throughput series.
pub const SLOT: Duration = Duration::from_millis(100);

/// The shape of a load: the number of clients, the duration and the rate.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub clients: u32,
    /// How many units one request counts for, such as the events of a batch.
    pub weight: u32,
    pub duration: Duration,
    /// The target rate in weight per second over all clients, or `None` for as fast as possible.
    pub rate: Option<f64>,
}

/// The outcome of a request that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answered {
    Done,
    /// The server was overloaded. The request is retried after this delay, and its latency is measured from the retry.
    Refused(Duration),
}

/// The live counters of a run, for a progress bar, and a way to stop the run early.
#[derive(Debug, Default)]
pub struct Progress {
    pub done: AtomicU64,
    pub failed: AtomicU64,
    /// The number of refusals for overload. A request that is refused twice counts twice.
    pub refused: AtomicU64,
    stopped: watch::Sender<Option<Instant>>,
}

impl Progress {
    /// Stops the load now. Requests in flight are still awaited, and count as late.
    pub fn stop(&self) {
        self.stopped.send_if_modified(|stopped| stopped.replace(stopped.unwrap_or_else(Instant::now)).is_none());
    }
}

#[derive(Debug, Clone)]
pub struct Measured {
    pub seconds: f64,
    /// The latency of each request from when it was due or sent, counted with its weight.
    pub latencies: Histogram<u64>,
    pub done: u64,
    pub failed: u64,
    /// The weight of the requests that completed before the run ended.
    pub in_time: u64,
    /// The requests that were due but never sent, because every client was waiting for a response. Their latency is
    /// recorded as the time they had waited, which is a lower bound.
    pub unsent: u64,
    /// The weight completed in each [`SLOT`] since the start.
    pub course: Vec<u64>,
    pub last_error: Option<String>,
}

/// Latencies in milliseconds.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Latencies {
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
    pub mean: f64,
}

impl Measured {
    fn new(load: &Load) -> Self {
        let latencies = Histogram::new_with_bounds(1, MAX_LATENCY_US, 3).expect("bounds that it accepts");
        let seconds = load.duration.as_secs_f64();
        Self { seconds, latencies, done: 0, failed: 0, in_time: 0, unsent: 0, course: Vec::new(), last_error: None }
    }

    fn add(&mut self, other: Self) {
        // Both histograms have the same bounds, so adding cannot fail.
        let _ = self.latencies.add(other.latencies);
        (self.done, self.failed) = (self.done + other.done, self.failed + other.failed);
        self.in_time += other.in_time;
        self.unsent += other.unsent;
        self.course.resize(self.course.len().max(other.course.len()), 0);
        self.course.iter_mut().zip(&other.course).for_each(|(sum, more)| *sum += more);
        self.last_error = other.last_error.or(self.last_error.take());
    }

    /// Counts the requests that were due in the last `rest` of the time, one in each `every`.
    fn never_sent(&mut self, rest: Duration, every: Duration, weight: u64) {
        let due = |time: Duration| time.as_nanos().div_ceil(every.as_nanos().max(1));
        let step = every.max(LATENCY_STEP);
        let (mut waited, mut counted) = (rest, 0);
        while !waited.is_zero() {
            // The requests that were due within this step are all recorded with the latency `waited`.
            let upto = due(rest - waited.saturating_sub(step));
            let count = u64::try_from(upto - counted).unwrap_or(u64::MAX).saturating_mul(weight);
            self.latencies.saturating_record_n((waited.as_micros() as u64).clamp(1, MAX_LATENCY_US), count);
            self.unsent = self.unsent.saturating_add(count);
            (counted, waited) = (upto, waited.saturating_sub(step));
        }
    }

    pub fn per_second(&self) -> f64 {
        self.in_time as f64 / self.seconds
    }

    pub fn latency_ms(&self) -> Latencies {
        let at = |quantile: f64| self.latencies.value_at_quantile(quantile) as f64 / 1000.0;
        let (max, mean) = (self.latencies.max() as f64 / 1000.0, self.latencies.mean() / 1000.0);
        Latencies { p50: at(0.5), p90: at(0.9), p99: at(0.99), p999: at(0.999), max, mean }
    }
}

/// Runs the load. `request(client, round)` sends the request with that number for that client.
pub async fn run<F, Asked>(load: Load, progress: &Arc<Progress>, request: F) -> Measured
where
    F: Fn(u32, u32) -> Asked + Clone + Send + 'static,
    Asked: Future<Output = Result<(), String>> + Send + 'static,
{
    let request = move |client, round| {
        let asked = request(client, round);
        async move { asked.await.map(|()| Answered::Done) }
    };
    run_refusable(load, progress, request).await
}

/// Like `run`, for requests that may be refused for overload and are then retried after the given delay.
pub async fn run_refusable<F, Asked>(load: Load, progress: &Arc<Progress>, request: F) -> Measured
where
    F: Fn(u32, u32) -> Asked + Clone + Send + 'static,
    Asked: Future<Output = Result<Answered, String>> + Send + 'static,
{
    let begun = Instant::now();
    let mut clients = JoinSet::new();
    for number in 0..load.clients {
        clients.spawn(one_client(load, number, begun, progress.clone(), request.clone()));
    }
    let mut total = Measured::new(&load);
    while let Some(measured) = clients.join_next().await {
        match measured {
            Ok(measured) => total.add(measured),
            Err(error) => total.last_error = Some(format!("a client ended: {error}")),
        }
    }
    if let Some(stopped) = *progress.stopped.borrow() {
        total.seconds = total.seconds.min((stopped - begun).as_secs_f64());
    }
    total
}

async fn one_client<F, Asked>(load: Load, number: u32, begun: Instant, progress: Arc<Progress>, request: F) -> Measured
where
    F: Fn(u32, u32) -> Asked,
    Asked: Future<Output = Result<Answered, String>>,
{
    let mut measured = Measured::new(&load);
    let weight = u64::from(load.weight);
    let mut stopped = progress.stopped.subscribe();
    let until = |stopped: &watch::Receiver<Option<Instant>>| {
        let end = begun + load.duration;
        stopped.borrow().map_or(end, |stopped| stopped.min(end))
    };
    let every = load.rate.map(|rate| Duration::from_secs_f64(f64::from(load.clients) * f64::from(load.weight) / rate));
    // Clients with a rate begin one after the other, not all at once.
    let offset = every.map_or(Duration::ZERO, |every| every * number / load.clients);
    for round in 0_u32.. {
        let mut due = every.map_or_else(Instant::now, |every| begun + offset + every * round);
        let end = until(&stopped);
        if due.max(Instant::now()) >= end {
            if let Some(every) = every {
                measured.never_sent(end.saturating_duration_since(due), every, weight);
            }
            break;
        }
        tokio::select! {
            biased;
            _ = stopped.wait_for(Option::is_some) => continue,
            () = sleep_until(due) => {}
        }
        let answered = loop {
            match request(number, round).await {
                Ok(Answered::Refused(pause)) => {
                    progress.refused.fetch_add(weight, Relaxed);
                    due = Instant::now() + pause;
                    if due >= until(&stopped) {
                        break None;
                    }
                    tokio::select! {
                        _ = stopped.wait_for(Option::is_some) => break None,
                        () = sleep_until(due) => {}
                    }
                }
                Ok(Answered::Done) => break Some(Ok(())),
                Err(why) => break Some(Err(why)),
            }
        };
        match answered {
            // The retry of a refused request would come after the end of the run.
            None => break,
            Some(Ok(())) => {
                let latency_us = (due.elapsed().as_micros() as u64).clamp(1, MAX_LATENCY_US);
                measured.latencies.saturating_record_n(latency_us, weight);
                measured.done += weight;
                progress.done.fetch_add(weight, Relaxed);
                let slot = (begun.elapsed().as_millis() / SLOT.as_millis()) as usize;
                measured.course.resize(measured.course.len().max(slot + 1), 0);
                measured.course[slot] += weight;
                if Instant::now() <= until(&stopped) {
                    measured.in_time += weight;
                }
            }
            Some(Err(why)) => {
                measured.failed += weight;
                progress.failed.fetch_add(weight, Relaxed);
                measured.last_error = Some(why);
                sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }
    measured
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(rate: Option<f64>) -> Load {
        Load { clients: 2, weight: 1, duration: Duration::from_secs(10), rate }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_counts_for_every_request_that_was_due_in_it() {
        // Answers take 10 ms; the first of one client takes 5 s.
        let answer = |client, round| async move {
            sleep(Duration::from_millis(if (client, round) == (0, 0) { 5_000 } else { 10 })).await;
            Ok(())
        };
        let measured = run(load(Some(20.0)), &Arc::default(), answer).await;
        assert_eq!((measured.done, measured.failed, measured.unsent), (200, 0, 0));
        let slow = 200 - measured.latencies.count_between(0, 100_000);
        assert!(
            (54..=56).contains(&slow),
            "{slow} of the 100 requests of that client were due in the stall or waited behind it, 55 should be"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_due_and_never_sent_is_told() {
        let answer = |_, _| async move {
            sleep(Duration::from_secs(1)).await;
            Ok(())
        };
        // Two clients can do two of the twenty a second.
        let measured = run(load(Some(20.0)), &Arc::default(), answer).await;
        assert_eq!((measured.done, measured.unsent), (20, 180));
        // Whoever waits behind a backlog that grows waits longer and longer.
        assert_eq!(measured.latencies.len(), 200);
        assert!((4_000.0..5_500.0).contains(&measured.latency_ms().p50), "{measured:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_at_the_end_counts_as_one_in_the_middle_does() {
        for stall_at in [20, 70] {
            let answer = move |_, round| async move {
                sleep(Duration::from_millis(if round == stall_at { 3_000 } else { 10 })).await;
                Ok(())
            };
            let measured = run(load(Some(20.0)), &Arc::default(), answer).await;
            assert_eq!(measured.latencies.len(), 200);
            let p90 = measured.latency_ms().p90;
            assert!((1_500.0..2_500.0).contains(&p90), "{p90} ms with a stall at request {stall_at}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_load_that_is_stopped_tells_what_it_did_until_then() {
        for rate in [None, Some(20.0)] {
            let progress = Arc::<Progress>::default();
            let answer = |_, _| async move {
                sleep(Duration::from_millis(100)).await;
                Ok(())
            };
            let stop = async {
                sleep(Duration::from_millis(2_080)).await;
                progress.stop();
            };
            let (measured, ()) = tokio::join!(run(load(rate), &progress, answer), stop);
            assert!((2.07..2.09).contains(&measured.seconds), "{measured:?}");
            assert_eq!((measured.in_time, measured.done, measured.unsent), (40, 42, 0), "{rate:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_refused_comes_again_when_it_is_told_to_and_is_counted_apart() {
        let tries = Arc::new(AtomicU64::new(0));
        let progress = Arc::<Progress>::default();
        let asked = tries.clone();
        let answer = move |_, _| {
            let tries = asked.clone();
            async move {
                sleep(Duration::from_millis(100)).await;
                // Every second try is taken.
                let taken = tries.fetch_add(1, Relaxed) % 2 == 1;
                Ok(if taken { Answered::Done } else { Answered::Refused(Duration::from_millis(300)) })
            }
        };
        let one = Load { clients: 1, ..load(None) };
        let measured = run_refusable(one, &progress, answer).await;
        assert_eq!((measured.done, progress.refused.load(Relaxed), measured.failed), (20, 20, 0), "{measured:?}");
        assert!(measured.latency_ms().max < 101.0, "the pause is no latency: {measured:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_rate_the_next_request_follows_the_answer() {
        let answer = |_, round| async move {
            sleep(Duration::from_millis(100)).await;
            if round % 10 == 9 { Err("no".to_owned()) } else { Ok(()) }
        };
        let measured = run(load(None), &Arc::default(), answer).await;
        assert!((165..=180).contains(&measured.done) && measured.failed > 10, "{measured:?}");
        assert_eq!(measured.last_error.as_deref(), Some("no"));
        assert_eq!(measured.course.iter().sum::<u64>(), measured.done);
    }
}
