//! The tokio runtime for openraft, with openraft's timer ticks aligned so that each costs one wakeup. tokio keeps
//! timers longer than 64 ms in 64 ms slots, and wakes both at the start of the slot and at the deadline. On an idle
//! node, which does nothing but wake up, those extra wakeups were a third of the total. The number of ticks is
//! unchanged; each is up to 64 ms late.

use futures::FutureExt;
use openraft::Instant as _;
use openraft::OptionalSend;
use openraft::async_runtime::AsyncRuntime;
use openraft::impls::TokioRuntime;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// The length of one slot of tokio's timer wheel.
const SLOT: Duration = Duration::from_millis(64);

/// When tokio's timer wheel in this process started.
static WHEEL: OnceLock<Instant> = OnceLock::new();

/// Records when tokio's timer wheel starts; call it right before the process builds its runtime. Without this call, as
/// in simulations, openraft's ticks are not aligned with the wheel's slots.
pub fn about_to_start() {
    let _ = WHEEL.set(Instant::now());
}

/// Returns the time from `due` to the start of the next slot of tokio's timer wheel.
fn until_slot(due: Duration) -> Duration {
    let over = (due.as_nanos() % SLOT.as_nanos()) as u64;
    if over == 0 { Duration::ZERO } else { SLOT - Duration::from_nanos(over) }
}

#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Boxed, so that tokio's task is compiled once for each output type.
        TokioRuntime::spawn(future.boxed())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    /// Extends a sleep that is longer than one slot of tokio's timer wheel to the start of the next slot, which saves a
    /// wakeup. In openraft, only the sleeps between its periodic ticks are that long.
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        let left = deadline.saturating_duration_since(Self::Instant::now());
        match WHEEL.get().filter(|_| left > SLOT) {
            Some(wheel) => TokioRuntime::sleep_until(deadline + until_slot(wheel.elapsed() + left)),
            None => TokioRuntime::sleep_until(deadline),
        }
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
