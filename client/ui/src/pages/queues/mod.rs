//! The Queues page: depth, age and dead letters, with stuck queues first. Each queue's counts are taken from its home's list.

mod queue;

pub use queue::plan_redrive;

use crate::prelude::*;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tercet::queues::{QueueStats, Stage};

const EVERY: Duration = Duration::from_secs(1);
/// A message that has been ready for this long, and for two visibility timeouts, is overdue.
const OVERDUE_MS: u64 = 60_000;

type Listed = BTreeMap<String, QueueStats>;

/// The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// Messages are overdue, and no consumer holds one.
    Stuck,
    DeadLetters,
    /// The counts come from another cloud's copies, or messages wait in a cloud that is down.
    HomeDown,
    Backlog,
    Active,
    Empty,
}

pub async fn page(view: &View) -> Result<Page, Failure> {
    if let Some(id) = view.param("name") {
        return queue::page(view, id).await;
    }
    let page = |body| Page::new("Queues", body).lead("How many messages wait, for how long, and which ones failed.");
    let reads = view.read("queues", EVERY, list).await;
    let best = reads.best()?;
    if best.is_empty() {
        return Ok(page(empty(
            "No queues that you may see. Declare a [[queue]] in a file.",
            "tercet apply -f queue.toml",
        )));
    }
    let lists = Vec::from_iter(reads.credible());
    let answers = |queue: &QueueStats| Vec::from_iter(lists.iter().filter_map(|listed| listed.get(&queue.name)));
    let mut queues = all_queues(&reads, &best);
    let failed = Vec::from_iter(queues.iter().map(|queue| most_dead(queue, &answers(queue))));
    name_sources(&reads, &failed);
    let (dead, sum) = (total(&failed, Stage::Dead), |stage| number(total(&queues, stage)));
    let stuck = queues.iter().filter(|queue| state(queue) == State::Stuck).count() as u64;
    let totals = stats([
        stat("Queues", number(queues.len() as u64), format!("{} stuck", number(stuck))),
        stat("Ready", sum(Stage::Ready), "waiting for a consumer"),
        stat("In flight", sum(Stage::InFlight), "held by consumers"),
        stat("Dead letters", number(dead), "failed too often"),
    ]);
    queues.retain(|queue| view.matches(&queue.name));
    queues.sort_by_cached_key(|queue| {
        (state(queue).min(State::Active), Reverse(queue.oldest_ms.filter(|_| is_overdue(queue))))
    });
    let (shown, pager) = view.paged(&queues);
    let header =
        ["Queue", "State", ">Ready", ">In flight", ">Oldest ready", ">Dead letters", ">Acknowledged", "Home", ""];
    Ok(page(html! {
        @if stuck > 0 { (notice(Tone::Bad, format!("No consumer takes the messages of {}.", plural(stuck, "queue")))) }
        (totals)
        (card_with("Queues", view.filter("Filter by queue"), html! {
            (table("Queues", &header, html! { @for queue in shown { (row(view, queue, most_dead(queue, &answers(queue)))) } }))
            (pager)
        }))
    }))
}

/// Sums over all queues.
pub struct Totals {
    pub queues: u64,
    pub stuck: u64,
    pub ready: u64,
    pub dead_letters: u64,
}

pub async fn totals(view: &View) -> Result<Totals, Failure> {
    let reads = view.read("queues", EVERY, list).await;
    let best = reads.best()?;
    let queues = all_queues(&reads, &best);
    let sum = |stage| total(&queues, stage);
    let stuck = queues.iter().filter(|queue| state(queue) == State::Stuck).count() as u64;
    Ok(Totals { queues: queues.len() as u64, stuck, ready: sum(Stage::Ready), dead_letters: sum(Stage::Dead) })
}

fn all_queues<'a>(reads: &'a Reads<Listed>, best: &'a Listed) -> Vec<&'a QueueStats> {
    let lists = Vec::from_iter(reads.credible());
    let all =
        Vec::from_iter(best.values().map(|queue| telling(queue, lists.iter().filter_map(|it| it.get(&queue.name)))));
    name_sources(reads, &all);
    all
}

fn name_sources(reads: &Reads<Listed>, shown: &[&QueueStats]) {
    reads.name_sources(|listed| shown.iter().any(|it| listed.get(&it.name).is_some_and(|own| std::ptr::eq(own, *it))));
}

fn total(queues: &[&QueueStats], stage: Stage) -> u64 {
    queues.iter().map(|queue| count(queue, stage)).fold(0, u64::saturating_add)
}

async fn list(cloud: OneCloud) -> Reply<Listed> {
    Ok(cloud.queues().await?.map(|all| all.into_iter().map(|queue| (queue.name.clone(), queue)).collect()))
}

/// The answer to show for a queue: its home's, or for a broadcast that of the target in the worst state.
fn telling<'a>(known: &'a QueueStats, answers: impl Iterator<Item = &'a QueueStats>) -> &'a QueueStats {
    answers.filter(|answer| delivers(answer)).min_by_key(|answer| state(answer)).unwrap_or(known)
}

/// The answer with the most dead letters. Each target of a broadcast has its own, and another target may be in a worse state.
fn most_dead<'a>(shown: &'a QueueStats, answers: &[&'a QueueStats]) -> &'a QueueStats {
    let delivering = answers.iter().copied().filter(|answer| delivers(answer));
    delivering.max_by_key(|answer| count(answer, Stage::Dead)).unwrap_or(shown)
}

/// Whether the counts are from a cloud that delivers this queue. Any other cloud counts messages in flight as ready.
fn delivers(queue: &QueueStats) -> bool {
    if queue.behind.is_empty() { queue.counted_at == queue.home } else { queue.behind.contains_key(&queue.counted_at) }
}

fn count(queue: &QueueStats, stage: Stage) -> u64 {
    queue.messages.get(&stage).copied().unwrap_or(0)
}

fn is_overdue(queue: &QueueStats) -> bool {
    queue.oldest_ms >= Some(OVERDUE_MS.max(queue.lease_ms.saturating_mul(2)))
}

fn state(queue: &QueueStats) -> State {
    match (is_overdue(queue), count(queue, Stage::InFlight)) {
        (true, 0) if delivers(queue) => State::Stuck,
        _ if count(queue, Stage::Dead) > 0 => State::DeadLetters,
        _ if !delivers(queue) || !queue.waits_for.is_empty() => State::HomeDown,
        (true, _) => State::Backlog,
        _ if Stage::HELD.into_iter().any(|stage| count(queue, stage) > 0) => State::Active,
        _ => State::Empty,
    }
}

fn state_badge(queue: &QueueStats) -> Html {
    match state(queue) {
        State::Stuck => badge(Tone::Bad, "stuck"),
        State::DeadLetters => badge(Tone::Warn, "dead letters"),
        State::HomeDown => badge(Tone::Warn, "no answer from home"),
        State::Backlog => badge(Tone::Warn, "backlog"),
        State::Active => badge(Tone::Ok, "active"),
        State::Empty => badge(Tone::Muted, "empty"),
    }
}

fn redrive_button(view: &View, queue: &QueueStats) -> Html {
    html! {
        @if count(queue, Stage::Dead) > 0 { (view.action("redrive", &[("name", &queue.name), ("cloud", queue.counted_at.as_str())], "Redrive")) }
    }
}

fn row(view: &View, queue: &QueueStats, failed: &QueueStats) -> Html {
    let dead = count(failed, Stage::Dead);
    html! {
        tr {
            td { (link(Href::to("queues").with("name", &queue.name), &queue.name)) div.muted.small.nowrap { (queue.guarantee.as_str()) } }
            td { (state_badge(queue)) }
            td.num { (number(count(queue, Stage::Ready))) }
            td.num { (number(count(queue, Stage::InFlight))) }
            td.num.bad[is_overdue(queue)] { (queue.oldest_ms.map_or("–".into(), span)) }
            td.num.warn[dead > 0] { (number(dead)) }
            td.num { (number(count(queue, Stage::Acknowledged))) }
            td { (text(queue.home.as_str())) @if queue.home != queue.declared_home { span.muted { " for " (text(queue.declared_home.as_str())) } } }
            td { (redrive_button(view, failed)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn counted(at: &str, in_flight: u64, oldest_ms: u64) -> QueueStats {
        let stats = json!({ "name": "shop/jobs", "guarantee": "at-least-once", "home": "aws", "declaredHome": "aws", "fencing": 1,
            "leaseMs": 30_000, "countedAt": at, "messages": { "ready": 5, "in-flight": in_flight }, "bytes": 0, "oldestMs": oldest_ms });
        serde_json::from_value(stats).unwrap()
    }

    #[test]
    fn a_queue_is_stuck_only_if_its_home_has_old_messages_that_nobody_takes() {
        assert_eq!(state(&counted("aws", 0, 59_000)), State::Active);
        assert_eq!(state(&counted("aws", 0, 60_000)), State::Stuck);
        assert_eq!(state(&counted("aws", 1, 60_000)), State::Backlog);
        let (copy, home) = (counted("gcp", 0, 60_000), counted("aws", 1, 10));
        assert_eq!(state(telling(&copy, [&copy, &home].into_iter())), State::Active);
        assert_eq!(state(telling(&copy, [&copy].into_iter())), State::HomeDown);
    }

    #[test]
    fn a_stuck_target_of_a_broadcast_does_not_hide_the_dead_letters_of_another() {
        let (mut stuck, mut failing) = (counted("aws", 0, 60_000), counted("gcp", 0, 10));
        failing.messages.insert(Stage::Dead, 2);
        stuck.behind = [(stuck.counted_at.clone(), 5), (failing.counted_at.clone(), 5)].into();
        failing.behind.clone_from(&stuck.behind);
        let answers = [&failing, &stuck];
        let shown = telling(&failing, answers.into_iter());
        assert_eq!((state(shown), count(most_dead(shown, &answers), Stage::Dead)), (State::Stuck, 2));
    }
}
