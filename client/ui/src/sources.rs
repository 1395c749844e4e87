//! The cache between the pages and the clouds. A source is something that pages read, such as the list of queues. One task per source
//! and cloud polls it for as long as some page reads it, so the load on the nodes does not depend on the number of tabs, and a cloud
//! that hangs holds up only its own tasks.

use crate::lock;
use futures::future::BoxFuture;
use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::Error;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

/// The most sources that are kept. The one that was read longest ago makes room.
const MAX_SOURCES: usize = 512;
/// Polling stops when no page has read a source for this long.
const IDLE: Duration = Duration::from_secs(4);
/// A source that nobody reads is dropped after this long. Until then it is shown, with its age, if no cloud answers.
const KEPT: Duration = Duration::from_secs(3600);
/// The pause after a read is at least this many times its duration, up to [`MAX_PAUSE`], so that large sources cost the nodes little.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The pause after a read that got no answer.
const RETRY: Duration = Duration::from_secs(1);
/// An answer stops being current when the next one is this late.
const LATE: Duration = Duration::from_secs(2);
/// For this long after polling starts, a page waits for a majority of the clouds, because one answer confirms nothing.
const MAJORITY_WAIT: Duration = Duration::from_secs(1);
/// How much longer a page that had no answer waits for the remaining healthy clouds.
const GRACE: Duration = Duration::from_millis(100);
/// How long a page waits for a new answer when it has an old one.
const REFRESH_WAIT: Duration = Duration::from_millis(350);
/// For this long after an action, a page waits until no healthy cloud's answer is from before it.
const ACTION_WAIT: Duration = Duration::from_secs(2);

/// One cloud's answer is kept as an `Unverified`, which only `reads` and `View::observe` open.
pub type Value = Arc<dyn Any + Send + Sync>;
/// Reads a source at the cloud with this index.
pub type Fetch = Arc<dyn Fn(usize) -> BoxFuture<'static, Result<Value, Error>> + Send + Sync>;
pub type Key = (String, TypeId);

/// What one cloud last said about a source.
#[derive(Clone, Default)]
pub struct Slot {
    pub value: Option<Value>,
    /// Why the latest read brought no value.
    pub error: Option<Error>,
    /// When the cloud last answered, with a value or a refusal.
    pub answered: Option<Instant>,
    /// When the latest finished read began, and until when its result is current.
    latest: Option<(Instant, Instant)>,
    polled_since: Option<Instant>,
}

impl Slot {
    /// Whether the latest read brought a value or a refusal, and the next one is not overdue.
    pub fn is_current(&self) -> bool {
        self.latest.is_some_and(|(_, until)| Instant::now() < until) && self.error.as_ref().is_none_or(is_refusal)
    }

    fn predates(&self, time: Instant) -> bool {
        self.latest.is_some_and(|(begun, _)| begun < time)
    }

    fn is_settled(&self, since: Instant) -> bool {
        self.latest.is_some_and(|(begun, until)| begun >= since && Instant::now() < until)
    }
}

/// The cloud answered, and would say the same again.
pub fn is_refusal(error: &Error) -> bool {
    !error.is_retryable()
}

struct Source {
    slots: watch::Sender<Vec<Slot>>,
    read_at: Mutex<Instant>,
}

pub struct Sources {
    sources: Mutex<HashMap<Key, Arc<Source>>>,
    /// Reads that began earlier may lack the effect of the user's latest action.
    changed_at: watch::Sender<Instant>,
}

impl Sources {
    pub fn new() -> Self {
        Self { sources: Mutex::default(), changed_at: watch::Sender::new(Instant::now()) }
    }

    /// Reads every source again now.
    pub fn invalidate(&self) {
        self.changed_at.send_replace(Instant::now());
    }

    /// What each cloud said. `expected` says for each cloud whether it is worth waiting for, and `credible` whether its answer counts
    /// towards a majority.
    pub async fn read(
        &self,
        key: Key,
        every: Duration,
        fetch: Fetch,
        expected: &[bool],
        credible: &[bool],
        deadline: Instant,
    ) -> Vec<Slot> {
        let source = self.source(key, expected.len());
        source.slots.send_if_modified(|slots| {
            for (cloud, slot) in slots.iter_mut().enumerate().filter(|(_, slot)| slot.polled_since.is_none()) {
                slot.polled_since = Some(Instant::now());
                tokio::spawn(poll(source.clone(), cloud, every, fetch.clone(), self.changed_at.subscribe()));
            }
            false
        });
        let (mut slots, since) = (source.slots.subscribe(), *self.changed_at.borrow());
        let all = |slots: &Vec<Slot>| slots.iter().zip(expected).all(|(slot, is)| !is || slot.is_settled(since));
        let has_answered = |slot: &Slot| slot.is_settled(since) && slot.is_current();
        let first =
            |slots: &Vec<Slot>| slots.iter().any(has_answered) || slots.iter().all(|slot| slot.is_settled(since));
        let votes = |slots: &[Slot]| slots.iter().zip(credible).filter(|(slot, is)| **is && has_answered(slot)).count();
        let majority = |slots: &Vec<Slot>| votes(slots) * 2 > slots.len() || all(slots);
        let is_renewed = |slots: &Vec<Slot>| slots.iter().zip(expected).all(|(slot, is)| !is || !slot.predates(since));
        if since.elapsed() < ACTION_WAIT {
            let _ = timeout_at(deadline.min(since + ACTION_WAIT), slots.wait_for(is_renewed)).await;
        }
        let has_old = slots.borrow().iter().any(|slot| slot.value.is_some());
        let is_hopeless = !expected.contains(&true);
        let limit = if has_old || is_hopeless { deadline.min(Instant::now() + REFRESH_WAIT) } else { deadline };
        let had_answer = first(&slots.borrow());
        let is_answered = timeout_at(limit, slots.wait_for(first)).await.is_ok();
        if is_answered {
            let polled_since = slots.borrow().iter().filter_map(|slot| slot.polled_since).max().unwrap_or(since);
            let _ = timeout_at(deadline.min(polled_since + MAJORITY_WAIT), slots.wait_for(majority)).await;
            if !had_answer {
                let _ = timeout(GRACE, slots.wait_for(all)).await;
            }
        }
        let mut slots = slots.borrow().clone();
        // An answer from before the action is not current, so that a page prefers any later one.
        for slot in slots.iter_mut().filter(|slot| slot.predates(since)) {
            slot.latest = None;
        }
        slots
    }

    fn source(&self, key: Key, clouds: usize) -> Arc<Source> {
        let mut sources = lock(&self.sources);
        if !sources.contains_key(&key) {
            sources.retain(|_, source| lock(&source.read_at).elapsed() < KEPT);
            if sources.len() >= MAX_SOURCES {
                let oldest = sources.iter().min_by_key(|(_, source)| *lock(&source.read_at));
                if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                    sources.remove(&oldest);
                }
            }
        }
        let source = sources.entry(key).or_insert_with(|| {
            let slots = watch::Sender::new(vec![Slot::default(); clouds]);
            Arc::new(Source { slots, read_at: Mutex::new(Instant::now()) })
        });
        *lock(&source.read_at) = Instant::now();
        source.clone()
    }
}

async fn poll(source: Arc<Source>, cloud: usize, every: Duration, fetch: Fetch, mut changed: watch::Receiver<Instant>) {
    loop {
        changed.mark_unchanged();
        let begun = Instant::now();
        let result = fetch(cloud).await;
        let (now, took) = (Instant::now(), begun.elapsed());
        let is_answer = result.as_ref().err().is_none_or(is_refusal);
        let pause = if is_answer { every.max((took * PAUSE_FACTOR).min(MAX_PAUSE)) } else { RETRY };
        source.slots.send_modify(|slots| {
            let slot = &mut slots[cloud];
            slot.latest = Some((begun, now + pause + took * 2 + LATE));
            // A refusal drops the value: a token that was revoked must not keep showing data.
            if is_answer {
                (slot.value, slot.answered) = (result.as_ref().ok().cloned(), Some(now));
            }
            slot.error = result.err();
        });
        let is_closed = matches!(timeout(pause, changed.changed()).await, Ok(Err(_)));
        let mut is_over = false;
        source.slots.send_if_modified(|slots| {
            is_over = is_closed || lock(&source.read_at).elapsed() > IDLE;
            slots[cloud].polled_since.take_if(|_| is_over);
            false
        });
        if is_over {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    /// Counts the reads of cloud 1, and answers with that count. Cloud 0 hangs, and cloud 2 answers too.
    fn clouds() -> (Fetch, Arc<AtomicUsize>) {
        let reads = Arc::new(AtomicUsize::new(0));
        let counted = reads.clone();
        let fetch: Fetch = Arc::new(move |cloud| match cloud {
            0 => Box::pin(std::future::pending()),
            1 => Box::pin(std::future::ready(Ok(Arc::new(counted.fetch_add(1, Relaxed)) as Value))),
            _ => Box::pin(std::future::ready(Ok(Arc::new(0_usize) as Value))),
        });
        (fetch, reads)
    }

    async fn read(sources: &Sources, key: &str, fetch: &Fetch) -> Vec<Slot> {
        let key = (key.to_owned(), TypeId::of::<usize>());
        sources.read(key, SECOND, fetch.clone(), &[true; 3], &[true; 3], Instant::now() + SECOND * 5).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_hundred_tabs_cost_as_many_reads_as_one() {
        let cost = async |tabs: usize| {
            let (sources, (fetch, reads)) = (Sources::new(), clouds());
            for _ in 0..10 {
                futures::future::join_all((0..tabs).map(|_| read(&sources, "a", &fetch))).await;
                sleep(SECOND).await;
            }
            reads.load(Relaxed)
        };
        assert_eq!(cost(100).await, cost(1).await);
    }

    /// Checks which clouds are current in each of three pages, and returns how long the pages took together.
    async fn three_pages(sources: &Sources, fetch: &Fetch, current: [bool; 3]) -> Duration {
        let begun = Instant::now();
        for _ in 0..3 {
            assert_eq!(Vec::from_iter(read(sources, "a", fetch).await.iter().map(Slot::is_current)), current);
        }
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_cloud_that_hangs_costs_the_first_page_a_short_wait_and_later_ones_nothing() {
        assert_eq!(three_pages(&Sources::new(), &clouds().0, [false, true, true]).await, GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_second_cloud_only_the_first_page_waits_for_one() {
        let (others, _) = clouds();
        let fetch: Fetch = Arc::new(move |cloud| match cloud {
            2 => Box::pin(std::future::ready(Err(Error::NoQuorum("down".into())))),
            _ => others(cloud),
        });
        assert_eq!(three_pages(&Sources::new(), &fetch, [false, true, false]).await, MAJORITY_WAIT + GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_distant_second_cloud_is_awaited_on_the_first_visit_and_after_a_break() {
        let (sources, delays) = (Sources::new(), [Duration::ZERO, SECOND / 2, SECOND * 9 / 10]);
        let fetch: Fetch = Arc::new(move |cloud| Box::pin(sleep(delays[cloud]).map(|()| Ok(Arc::new(()) as Value))));
        for _ in 0..2 {
            assert_eq!(three_pages(&sources, &fetch, [true, true, false]).await, SECOND / 2 + GRACE);
            sleep(SECOND * 60).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_convicted_clouds_answer_does_not_end_the_wait_for_a_second_cloud() {
        let delays = [Duration::ZERO, Duration::ZERO, SECOND / 2];
        let fetch: Fetch = Arc::new(move |cloud| Box::pin(sleep(delays[cloud]).map(|()| Ok(Arc::new(()) as Value))));
        let (key, deadline) = ((String::new(), TypeId::of::<()>()), Instant::now() + SECOND * 5);
        let slots = Sources::new().read(key, SECOND, fetch, &[true; 3], &[false, true, true], deadline).await;
        assert!(slots[2].is_current());
    }

    #[tokio::test(start_paused = true)]
    async fn polling_stops_when_nobody_reads_and_resumes_with_a_new_answer() {
        let (sources, (fetch, reads)) = (Sources::new(), clouds());
        read(&sources, "a", &fetch).await;
        sleep(SECOND * 60).await;
        let before = reads.load(Relaxed);
        assert!(before <= 6, "{before}");
        let slots = read(&sources, "a", &fetch).await;
        assert_eq!(slots[1].value.as_ref().unwrap().downcast_ref(), Some(&before));
    }

    #[tokio::test(start_paused = true)]
    async fn the_page_after_an_action_shows_its_effect() {
        let (sources, (fetch, _)) = (Sources::new(), clouds());
        read(&sources, "a", &fetch).await;
        sources.invalidate();
        let slots = read(&sources, "a", &fetch).await;
        assert_eq!(slots[1].value.as_ref().unwrap().downcast_ref(), Some(&1_usize));
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_action_a_slow_cloud_is_awaited_and_the_old_answer_of_one_that_hangs_is_not_current() {
        let (sources, state) = (Sources::new(), Arc::new(AtomicUsize::new(0)));
        let shared = state.clone();
        let fetch: Fetch = Arc::new(move |cloud| {
            let state = shared.load(Relaxed);
            Box::pin(async move {
                if state > 0 {
                    sleep([SECOND * 60, SECOND / 2, Duration::ZERO][cloud]).await;
                }
                Ok(Arc::new(state) as Value)
            })
        });
        read(&sources, "a", &fetch).await;
        sleep(GRACE).await;
        state.store(1, Relaxed);
        sources.invalidate();
        let current = |slot: &Slot| slot.value.as_ref().filter(|_| slot.is_current())?.downcast_ref::<usize>().copied();
        let slots = read(&sources, "a", &fetch).await;
        assert_eq!(slots.iter().map(current).collect::<Vec<_>>(), [None, Some(1), Some(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_sources_is_bounded() {
        let (sources, (fetch, _)) = (Sources::new(), clouds());
        for key in 0..MAX_SOURCES + 5 {
            read(&sources, &key.to_string(), &fetch).await;
        }
        assert_eq!(lock(&sources.sources).len(), MAX_SOURCES);
    }
}
