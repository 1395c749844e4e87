//! Moves dead letters to their dead-letter queue: the home publishes them there, and removes those that two clouds then hold. The
//! others stay, and raise the usual alert about dead letters.

use super::change::{Change, NO_CHANGE};
use super::serve::until;
use super::{Failed, ForwardedRequest, Found, Published, QueueLeader, Task, Waiting};
use crate::peers::Shared;
use futures::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_core::queues::route::{HOPS, Route};
use tercet_core::queues::{Options, QueueName, Request, Step};
use tercet_core::records::Fatal;
use tercet_core::rejection::Code;
use tercetd_raft::View;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// The most queues whose dead letters are on their way.
const AT_ONCE: usize = 8;
/// The pause after a move that failed.
const BACKOFF: Duration = Duration::from_secs(2);

/// A queue and its dead-letter queue.
type Pair = (QueueName, QueueName);

pub(super) async fn run(shared: &Shared, leader: &QueueLeader) -> Result<(), Fatal> {
    let (mut agreed, turns) = (shared.replica.agreed(), &Semaphore::new(AT_ONCE));
    let (mut moves, mut moving) = (FuturesUnordered::new(), BTreeSet::<Pair>::new());
    loop {
        agreed.mark_unchanged();
        let mut pairs = shared.replica.read(|view| Ok(view.state.queues().dead_letter_queues(&shared.me)))?;
        pairs.retain(|pair| !moving.contains(pair));
        let is_due = |view: View<'_>, (name, _): &Pair| view.state.queues().has_dead_letters(name);
        tokio::select! {
            biased;
            Some(pair) = moves.next() => drop(moving.remove(&pair)),
            changed = agreed.changed() => changed.map_err(|_| Fatal("the replica has stopped".into()))?,
            found = until(shared, |view| pairs.iter().any(|pair| is_due(view, pair))), if !pairs.is_empty() => {
                found?;
                for pair in shared.replica.read(|view| Ok(Vec::from_iter(pairs.iter().filter(|it| is_due(view, it)).cloned())))? {
                    moving.insert(pair.clone());
                    moves.push(async move {
                        if move_all(shared, leader, &pair, turns).await != Ok(true) {
                            sleep(BACKOFF).await;
                        }
                        pair
                    });
                }
            }
        }
    }
}

/// Returns whether the dead-letter queue has taken them all.
async fn move_all(shared: &Shared, leader: &QueueLeader, pair: &Pair, turns: &Semaphore) -> Result<bool, Failed> {
    let ((name, target), options) = (pair, Options { never_alone: true, ..Options::default() });
    let (mut after, mut is_complete) = (0, true);
    loop {
        let _turn = turns.acquire().await;
        let mut change = Change::begin((shared, leader), name, &NO_CHANGE, options).await?;
        let batch = shared.replica.read(|view| view.state.queues().dead_letters_for(view.records, pair, after))?;
        let (seqs, messages): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let Some(&last) = seqs.last() else { return Ok(is_complete) };
        change.confirm_home().await?;
        let task = Task::Change(Request::publish(messages, None, None), Waiting::default(), options);
        let served =
            super::run(shared, ForwardedRequest { queue: target.clone(), route: Route::new(HOPS), task }, false)
                .await?;
        let Found::Published { results, .. } = served.found else { return Ok(false) };
        let taken = seqs.iter().zip(&results).filter(|(_, result)| match result {
            Ok(published) => matches!(published, Published::Accepted { .. }),
            // An earlier home has moved it, with another number of deliveries.
            Err(refused) => refused.code() == Code::IdReuse,
        });
        let taken = Vec::from_iter(taken.map(|(seq, _)| *seq));
        (after, is_complete) = (last, is_complete && taken.len() == seqs.len());
        leader.propose(shared, Step::Moved { queue: name.clone(), seqs: taken }).await?;
        if results.iter().any(|result| result.as_ref().is_err_and(|refused| refused.code().retryable())) {
            return Ok(false);
        }
    }
}
