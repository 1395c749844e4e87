//! Finds a tenant's newest events. A cloud lists events only forwards, by positions that all tenants share, so this reads windows of
//! growing width backwards from the end.

use crate::view::ROWS;
use tercet::Error;
use tercet_api::events::EventPage;

/// The events that one request asks for.
pub const BATCH: usize = 4 * ROWS;
/// The most requests for one page. It may end up short, and still has a next one.
const MAX_REQUESTS: usize = 40;

/// The newest events before a position, the newest first. `list` returns up to [`BATCH`] events after a position, and `count` is about
/// the cloud's last position. `next` of the result is the position before which older events are.
pub async fn find<F>(list: impl Fn(u64) -> F, count: u64, before: Option<u64>) -> Result<EventPage, Error>
where
    F: Future<Output = Result<EventPage, Error>>,
{
    // Every event after `upto` is found already. While it is `None`, `end` is a guess of the last position.
    let (mut upto, mut end) = (before.map(|before| before.saturating_sub(1)), count);
    let (mut events, mut width) = (Vec::new(), ROWS as u64);
    for _ in 0..MAX_REQUESTS {
        if events.len() >= ROWS || upto == Some(0) {
            break;
        }
        let after = upto.unwrap_or(end).saturating_sub(width);
        let page = list(after).await?;
        match (page.next, upto) {
            (Some(next), None) => end = next.saturating_add(next - after.min(next)).max(end.saturating_add(width)),
            (Some(next), Some(upto)) if next < upto => width = (width / 2).max(1),
            _ => {
                events.extend(page.events.into_iter().rev().filter(|event| upto.is_none_or(|upto| event.seq <= upto)));
                (upto, width) = (Some(after), width.saturating_mul(8));
            }
        }
    }
    let next = match events.len() > ROWS {
        true => Some(events[ROWS - 1].seq),
        false => Some(upto.unwrap_or(end).saturating_add(1)).filter(|next| *next > 1),
    };
    events.truncate(ROWS);
    Ok(EventPage { events, next })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::cell::Cell;
    use tercet_api::events::EventSummary;
    use tercet_core::events::{Level, Marks};

    /// The positions that are found, the next position, and the number of requests.
    fn found(positions: &[u64], count: u64, before: Option<u64>) -> (Vec<u64>, Option<u64>, usize) {
        let requests = Cell::new(0);
        let list = |after: u64| {
            requests.set(requests.get() + 1);
            let rest = &positions[positions.partition_point(|seq| *seq <= after)..];
            let event = |&seq: &u64| {
                let (id, source, tag) = Default::default();
                EventSummary { seq, id, source, tag, level: Level::Sealed, marks: Marks::default(), content_hash: None }
            };
            let next = (rest.len() > BATCH).then(|| rest[BATCH - 1]);
            std::future::ready(Ok(EventPage { events: rest.iter().take(BATCH).map(event).collect(), next }))
        };
        let page = find(list, count, before).now_or_never().unwrap().unwrap();
        (page.events.iter().map(|event| event.seq).collect(), page.next, requests.get())
    }

    #[test]
    fn the_newest_of_a_million_events_take_one_request() {
        let positions: Vec<u64> = (1..=1_000_000).collect();
        let (seqs, next, requests) = found(&positions, 1_000_000, None);
        assert_eq!((seqs[0], seqs.len(), next, requests), (1_000_000, ROWS, Some(999_951), 1));
    }

    #[test]
    fn the_pages_list_every_event_once_however_tenants_share_positions() {
        let dense_then_idle: Vec<u64> = (1..=700).collect();
        let sparse: Vec<u64> = (1..=130).map(|step| step * 7_001).collect();
        let bursts: Vec<u64> = (5_000..5_400).chain(900_000..900_020).collect();
        for (positions, count) in [
            (&dense_then_idle, 1_000_000),
            (&dense_then_idle, 0),
            (&sparse, 1_000_000),
            (&bursts, 950_000),
            (&Vec::new(), 9),
        ] {
            let (mut all, mut before, _) = found(positions, count, None);
            while before.is_some() {
                let (seqs, next, _) = found(positions, count, before);
                all.extend(seqs);
                before = next;
            }
            all.reverse();
            assert_eq!(&all, positions);
        }
    }
}
