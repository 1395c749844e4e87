//! Batches concurrent calls: items that arrive while requests are in flight share the next request. There is no timer, so a single call
//! is sent at once.

use crate::connection::error::Error;
use crate::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::task::yield_now;
use tokio::time::timeout;

/// The maximum number of concurrent requests. More would only make each batch smaller.
const MAX_IN_FLIGHT: usize = 4;
/// How often a batch yields to callers that keep joining it.
const YIELDS: usize = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub items: usize,
    /// The maximum size of a batch. A larger item is sent alone.
    pub bytes: usize,
    /// How long a batch waits for one of the requests in flight to end, before it is sent anyway.
    pub wait: Duration,
}

#[derive(Debug)]
pub(crate) struct Batcher<Item, Answer> {
    limits: Limits,
    slots: Arc<Semaphore>,
    /// Each caller that is about to choose between a slot and the queue holds a clone.
    arriving: Arc<()>,
    queue: Mutex<Queue<Item, Answer>>,
}

#[derive(Debug)]
struct Queue<Item, Answer> {
    /// The queued items, each with its size in bytes and the channel for its answer.
    waiting: Vec<(usize, (Item, oneshot::Sender<Answer>))>,
    /// Whether a task is draining the queue.
    is_served: bool,
}

impl<Item: Send + 'static, Answer: Send + 'static> Batcher<Item, Answer> {
    pub fn new(limits: Limits) -> Arc<Self> {
        let queue = Mutex::new(Queue { waiting: Vec::new(), is_served: false });
        Arc::new(Self { limits, slots: Arc::new(Semaphore::new(MAX_IN_FLIGHT)), arriving: Arc::default(), queue })
    }

    /// Takes a request slot for a caller that sends its item directly, unless more callers are ready than slots are free. The first
    /// few of a burst would otherwise take all slots, and the rest would wait a whole round trip. A lone caller does not yield.
    pub async fn own_slot(&self) -> Option<SemaphorePermit<'_>> {
        let arriving = self.arriving.clone();
        let has_room =
            || !lock(&self.queue).is_served && Arc::strong_count(&arriving) - 1 <= self.slots.available_permits();
        if self.slots.available_permits() < MAX_IN_FLIGHT && has_room() {
            yield_now().await;
        }
        if has_room() { self.slots.try_acquire().ok() } else { None }
    }

    /// Queues an item and waits for its answer. `send` sends a batch and returns the answers in the same order. Returns
    /// `None` if the runtime shut down first.
    pub async fn join<Request, Sent>(self: &Arc<Self>, item: Item, bytes: usize, send: Request) -> Option<Answer>
    where
        Request: FnOnce(Vec<Item>) -> Sent + Clone + Send + 'static,
        Sent: Future<Output = Vec<Answer>> + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let is_served = {
            let mut queue = lock(&self.queue);
            queue.waiting.push((bytes, (item, answer)));
            std::mem::replace(&mut queue.is_served, true)
        };
        if !is_served {
            // Drain the queue in a separate task, because this caller may be cancelled while others still wait.
            tokio::spawn(self.clone().drain(send));
        }
        answered.await.ok()
    }

    async fn drain<Sent>(self: Arc<Self>, send: impl FnOnce(Vec<Item>) -> Sent + Clone)
    where
        Sent: Future<Output = Vec<Answer>> + Send + 'static,
    {
        let mut has_more = true;
        while has_more {
            let slot = timeout(self.limits.wait, self.slots.clone().acquire_owned()).await;
            // Yield, so that callers that are ready now can join this batch. The runtime may resume this task before all have run.
            for _ in 0..YIELDS {
                let before = lock(&self.queue).waiting.len();
                yield_now().await;
                if before >= self.limits.items || before == lock(&self.queue).waiting.len() {
                    break;
                }
            }
            let batch;
            (batch, has_more) = self.take();
            let (items, callers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            let sent = send.clone()(items);
            tokio::spawn(async move {
                // A caller that gave up needs no answer.
                callers.into_iter().zip(sent.await).for_each(|(caller, answer)| drop(caller.send(answer)));
                // Yield before freeing the slot, so that a caller that sends its next item at once joins the next batch
                // instead of taking the slot alone.
                yield_now().await;
                drop(slot);
            });
        }
    }

    /// Removes the items that fit into one request from the queue. Also returns whether more are waiting.
    fn take(&self) -> (Vec<(Item, oneshot::Sender<Answer>)>, bool) {
        let mut queue = lock(&self.queue);
        let totals = queue.waiting.iter().take(self.limits.items).scan(0, |total, (bytes, _)| {
            *total += bytes;
            Some(*total)
        });
        let count = totals.take_while(|total| *total <= self.limits.bytes).count().max(1);
        let batch = queue.waiting.drain(..count).map(|(_, waiting)| waiting).collect();
        queue.is_served = !queue.waiting.is_empty();
        (batch, queue.is_served)
    }
}

impl<Item: Send + 'static, Done: Clone + Send + 'static> Batcher<Item, Result<Done, Error>> {
    /// Like `join` for items without a size, where a failed request is the answer to each of its items.
    pub async fn call<Request, Sent>(self: &Arc<Self>, item: Item, send: Request) -> Result<Done, Error>
    where
        Request: FnOnce(Vec<Item>) -> Sent + Clone + Send + 'static,
        Sent: Future<Output = Result<Vec<Result<Done, Error>>, Error>> + Send + 'static,
    {
        let send_all = |items: Vec<Item>| {
            let (count, sent) = (items.len(), send(items));
            async move { sent.await.unwrap_or_else(|error| vec![Err(error); count]) }
        };
        let answer = self.join(item, 0, send_all).await;
        answer.unwrap_or_else(|| Err(Error::OutcomeUnknown("the batched request got no response".into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::future::{join_all, try_join_all};

    const LIMITS: Limits = Limits { items: 1_024, bytes: 10, wait: Duration::MAX };

    #[tokio::test]
    async fn concurrent_callers_share_requests_and_each_gets_its_own_answer() {
        let batcher = Batcher::new(LIMITS);
        let send = |all: Vec<usize>| async move { Ok(all.iter().map(|item| Ok((*item, all.len()))).collect()) };
        let answers = try_join_all((0..3_000).map(|item| batcher.call(item, send))).await.unwrap();
        assert!(answers.iter().enumerate().all(|(at, (item, with))| at == *item && *with <= LIMITS.items));
        assert!(answers[0].1 > 1);
        assert_eq!(batcher.call(7, send).await.unwrap(), (7, 1));
    }

    #[tokio::test]
    async fn a_lone_caller_gets_a_slot_without_yielding() {
        assert!(Batcher::<(), ()>::new(LIMITS).own_slot().now_or_never().flatten().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_shares_one_request_at_once_and_a_few_callers_each_send_their_own() {
        const ROUND_TRIP: Duration = Duration::from_millis(100);
        let batcher = Batcher::new(LIMITS);
        let send = |all: Vec<()>| tokio::time::sleep(ROUND_TRIP).map(move |()| vec![all.len(); all.len()]);
        let call = async |_| match batcher.own_slot().await {
            Some(_slot) => send(vec![()]).await[0],
            None => batcher.join((), 0, send).await.unwrap(),
        };
        assert_eq!(join_all((0..MAX_IN_FLIGHT).map(&call)).await, [1; MAX_IN_FLIGHT]);
        for count in [6, 8, 100] {
            tokio::time::sleep(ROUND_TRIP).await;
            let begun = tokio::time::Instant::now();
            assert_eq!(join_all((0..count).map(&call)).await, [vec![1], vec![count - 1; count - 1]].concat());
            assert_eq!(begun.elapsed(), ROUND_TRIP);
        }
    }

    #[tokio::test]
    async fn a_batch_stays_within_its_bytes_and_a_larger_item_goes_alone() {
        let batcher = Batcher::new(LIMITS);
        let send = |all: Vec<usize>| async move { vec![all.iter().sum::<usize>(); all.len()] };
        let totals = join_all([4, 6, 1, 50, 2].map(|bytes| batcher.join(bytes, bytes, send))).await;
        assert_eq!(totals, [10, 10, 1, 50, 2].map(Some));
    }
}
