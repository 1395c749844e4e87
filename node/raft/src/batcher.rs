//! Batches queued items into Raft commands. While earlier commands are in flight, items queue up, and the next command takes all that
//! fit. There is no timer, so a single item is never delayed.

use tokio::sync::mpsc;
use tokio::task::JoinSet;

pub struct Limits {
    /// The maximum number of commands in flight. More would only make each batch smaller.
    pub in_flight: usize,
    pub items: usize,
    /// The maximum size of a batch. A larger item is proposed alone.
    pub bytes: usize,
}

/// Calls `propose` with each batch, in order, until the queue is closed. Dropping this future cancels the proposals in flight.
pub async fn run<T, Proposed>(
    mut queue: mpsc::Receiver<T>,
    limits: Limits,
    bytes_of: impl Fn(&T) -> usize,
    propose: impl Fn(Vec<T>) -> Proposed,
) where
    Proposed: Future<Output = ()> + Send + 'static,
{
    let (mut in_flight, mut held_over) = (JoinSet::new(), None);
    loop {
        if in_flight.len() == limits.in_flight {
            in_flight.join_next().await;
        }
        if held_over.is_none() {
            held_over = queue.recv().await;
        }
        let Some(first) = held_over.take() else { break };
        // Lets tasks that are ready now add their items to this batch.
        tokio::task::yield_now().await;
        let (mut bytes, mut batch) = (bytes_of(&first), vec![first]);
        while batch.len() < limits.items
            && let Ok(next) = queue.try_recv()
        {
            bytes += bytes_of(&next);
            if bytes > limits.bytes {
                held_over = Some(next);
                break;
            }
            batch.push(next);
        }
        in_flight.spawn(propose(batch));
    }
    while in_flight.join_next().await.is_some() {}
}

#[cfg(test)]
#[tokio::test]
async fn batches_keep_the_order_and_stay_within_their_limits() {
    let (queue, queued) = mpsc::channel(16);
    [4, 6, 1, 50, 1, 1, 1, 1].into_iter().for_each(|bytes| queue.try_send(bytes).unwrap());
    drop(queue);
    let batches = std::sync::Mutex::new(Vec::new());
    let propose = |batch| {
        batches.lock().unwrap().push(batch);
        std::future::ready(())
    };
    run(queued, Limits { in_flight: 2, items: 3, bytes: 10 }, |bytes| *bytes, propose).await;
    assert_eq!(batches.into_inner().unwrap(), [vec![4, 6], vec![1], vec![50], vec![1, 1, 1], vec![1]]);
}
