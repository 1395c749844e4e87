//! Finds a tenant's newest events. A cloud lists events only forwards, by positions that all tenants share, so this reads windows of
//! growing width backwards from the end, and bisects a window that holds too many. It first searches forwards for the end, because erased
//! events keep their positions but are not counted.

use crate::view::ROWS;
use tercet::Error;
use tercet_api::events::EventPage;

/// The events that one request asks for.
pub const BATCH: usize = 4 * ROWS;
/// The most requests for one page. It may end up short, and still has a next one.
const MAX_REQUESTS: usize = 40;

/// The newest events before a position, the newest first. `list` returns up to [`BATCH`] events after a position, and `count` is a guess
/// of the cloud's last position. `next` of the result is the position before which older events are.
pub async fn find<F>(list: impl Fn(u64) -> F, count: u64, before: Option<u64>) -> Result<EventPage, Error>
where
    F: Future<Output = Result<EventPage, Error>>,
{
    // Every event after `upto` is found already. The page after `low` ended before it reached those, or the list's end.
    let (mut upto, mut low) = (before.map(|before| before.saturating_sub(1)), None::<u64>);
    let (mut events, mut width) = (Vec::new(), ROWS as u64);
    for _ in 0..MAX_REQUESTS {
        if events.len() >= ROWS || upto == Some(0) {
            break;
        }
        let after = match (low, upto) {
            (None, None) => count.saturating_sub(width),
            (Some(low), None) => low.saturating_add(width),
            (Some(low), Some(upto)) if low < upto => low.midpoint(upto),
            (_, Some(upto)) => upto.saturating_sub(width),
        };
        let page = list(after).await?;
        if page.next.is_some_and(|next| upto.is_none_or(|upto| next < upto)) {
            low = Some(after);
        } else {
            events.extend(page.events.into_iter().rev().filter(|event| upto.is_none_or(|upto| event.seq <= upto)));
            upto = Some(after);
        }
        width = width.saturating_mul(8);
    }
    let next = match events.len() > ROWS {
        true => Some(events[ROWS - 1].seq),
        false => Some(upto.or(low).unwrap_or(count).saturating_add(1)).filter(|next| *next > 1),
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
    fn the_newest_events_are_on_the_first_page_however_many_were_erased() {
        for (erased, kept) in [(20_100, 21_000), (1_000_000, 10), (1_000_000_000, 21_000)] {
            let positions: Vec<u64> = (erased + 1..=erased + kept).collect();
            let newest: Vec<u64> = positions.iter().rev().take(ROWS).copied().collect();
            assert_eq!(found(&positions, kept, None).0, newest, "{erased} erased");
        }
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
