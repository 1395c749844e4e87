//! A congestion window for large batches of events. A batch takes a place in it before it is signed, so a client learns of an overload
//! from its first few batches, and spends no work on the rest. The window grows with each answer, as in TCP's slow start.
//!
//! It never refuses a batch unless a cloud has refused one: a batch that finds no place in time is otherwise sent without one.

use crate::connection::one_cloud::ReplyError;
use crate::lock;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

/// The first and the largest size of a window, in batches.
pub(crate) const FIRST_PLACES: usize = 4;
const MOST_PLACES: usize = 1024;
/// How long batches wait for a place while no answer arrives. A refusal should arrive within it even on a busy machine.
const SILENCE: Duration = Duration::from_secs(4);
/// How often a waiting batch checks for a refusal.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a route counts as overloaded after a refusal, and how many answers add one place during that time.
const OVERLOADED_FOR: Duration = Duration::from_secs(5);
const ANSWERS_PER_PLACE: usize = 4;

#[derive(Debug)]
pub(crate) struct Window {
    /// Waiting batches get their places in FIFO order.
    places: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    size: usize,
    /// The answers that count towards the next place.
    answers: usize,
    answered: Instant,
    refused: Option<(Instant, ReplyError)>,
}

/// The permission to send one batch. Dropping it leaves the window's size unchanged.
#[derive(Debug)]
pub(crate) struct Place<'a> {
    window: &'a Window,
    /// `None` for a batch that is sent beyond the window.
    permit: Option<SemaphorePermit<'a>>,
}

impl Default for Window {
    fn default() -> Self {
        let state = Mutex::new(State { size: FIRST_PLACES, answers: 0, answered: Instant::now(), refused: None });
        Self { places: Semaphore::new(FIRST_PLACES), state }
    }
}

impl Window {
    /// Waits for a place, for at most `wait`, or half of that if no answers arrive. A batch that finds none gets the recent refusal,
    /// unless its caller `retries` anyway.
    pub async fn enter(&self, wait: Duration, retries: bool) -> Result<Place<'_>, ReplyError> {
        let (begun, silence) = (Instant::now(), SILENCE.min(wait / 2));
        let (mut acquire, mut left) = (pin!(self.places.acquire()), silence);
        loop {
            if let Ok(permit) = timeout(left.min(CHECK_INTERVAL), &mut acquire).await {
                return Ok(Place { window: self, permit: permit.ok() });
            }
            let state = lock(&self.state);
            if !retries && let Some(refusal) = state.recent_refusal() {
                return Err(refusal.clone());
            }
            left = wait.min(state.answered.saturating_duration_since(begun) + silence).saturating_sub(begun.elapsed());
            if left.is_zero() {
                return Ok(Place { window: self, permit: None });
            }
        }
    }
}

impl State {
    fn recent_refusal(&self) -> Option<&ReplyError> {
        self.refused.as_ref().filter(|(at, _)| at.elapsed() < OVERLOADED_FOR).map(|(_, refusal)| refusal)
    }
}

impl Place<'_> {
    /// Records an answer, which widens a window that is at least half full.
    pub fn answered(self) {
        let (places, mut state) = (&self.window.places, lock(&self.window.state));
        state.answered = Instant::now();
        if state.size == MOST_PLACES || (self.permit.is_some() && places.available_permits() > state.size / 2) {
            return;
        }
        state.answers += 1;
        if state.answers >= ANSWERS_PER_PLACE || state.recent_refusal().is_none() {
            (state.size, state.answers) = (state.size + 1, 0);
            places.add_permits(1);
        }
    }

    /// Records a refusal for overload, which narrows the window to the other batches in flight, but to at least one.
    pub fn refused(self, refusal: &ReplyError) {
        let mut state = lock(&self.window.state);
        (state.refused, state.answers) = (Some((Instant::now(), refusal.clone())), 0);
        state.size -= self.window.places.forget_permits(state.size - 1);
        if let Some(permit) = self.permit.filter(|_| state.size > 1) {
            permit.forget();
            state.size -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::error::{Error, problem};
    use futures::FutureExt;
    use futures::future::join_all;
    use tercet_core::rejection::Code;
    use tokio::time::sleep;

    const ROUND_TRIP: Duration = Duration::from_millis(200);

    fn overloaded() -> ReplyError {
        Error::Refused(problem(Code::Overloaded, "no".into())).into()
    }

    fn free_places(window: &Window) -> Vec<Place<'_>> {
        std::iter::from_fn(|| window.enter(Duration::MAX, false).now_or_never()?.ok()).collect()
    }

    /// How long each of 100 concurrent batches waits, if the cloud answers after `latency`.
    async fn waits(window: &Window, latency: Duration) -> Vec<Duration> {
        let begun = Instant::now();
        let send = async |_| {
            let (place, waited) = (window.enter(Duration::MAX, false).await.unwrap(), begun.elapsed());
            sleep(latency).await;
            place.answered();
            waited
        };
        join_all((0..100).map(send)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_at_an_overloaded_cloud_is_refused_after_its_first_few_batches() {
        for latency in [ROUND_TRIP, ROUND_TRIP * 12] {
            let window = Window::default();
            let is_sent = async |_| {
                let Ok(place) = window.enter(Duration::MAX, false).await else { return false };
                sleep(latency).await;
                place.refused(&overloaded());
                true
            };
            let sent = join_all((0..100).map(is_sent)).await;
            assert_eq!(sent.into_iter().filter(|it| *it).count(), FIRST_PLACES + 1, "one place always remains");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn on_a_slow_link_the_window_doubles_in_each_round_trip_and_batches_keep_their_order() {
        let window = Window::default();
        let first = waits(&window, ROUND_TRIP).await;
        assert!(first.is_sorted() && first[99] == ROUND_TRIP * 4, "{first:?}");
        waits(&window, ROUND_TRIP).await;
        assert_eq!(waits(&window, ROUND_TRIP).await, [Duration::ZERO; 100]);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_keep_waiting_while_a_slow_cloud_answers() {
        assert_eq!(waits(&Window::default(), SILENCE / 2).await[99], SILENCE * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_cloud_delays_a_batch_for_a_bounded_time_and_causes_no_refusal() {
        let (window, silence) = (Window::default(), Duration::from_secs(60));
        assert_eq!(waits(&window, silence).await.into_iter().max(), Some(SILENCE));
        assert_eq!(waits(&window, silence).await, [Duration::ZERO; 100]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_repeated_only_for_a_while_and_never_to_a_caller_that_retries() {
        let window = Window::default();
        window.enter(Duration::MAX, false).await.unwrap().refused(&overloaded());
        for _ in 0..ANSWERS_PER_PLACE {
            assert_eq!(free_places(&window).len(), 1);
            free_places(&window).remove(0).answered();
        }
        let held = free_places(&window);
        assert_eq!(held.len(), 2);
        assert!(window.enter(Duration::MAX, false).await.is_err());
        assert!(window.enter(Duration::MAX, true).await.is_ok());
        sleep(OVERLOADED_FOR).await;
        assert!(window.enter(Duration::MAX, false).await.is_ok());
    }
}
