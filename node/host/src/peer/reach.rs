//! Rate-limited logging of unreachable nodes: once, with the reason, when an outage persists; occasionally after that;
//! and once when it ends.

use std::collections::HashMap;
use std::io;
use std::time::Duration;
use tercet_core::ids::NodeId;
use tokio::time::Instant;

/// An outage is logged only after this time, because nodes start one after the other, and restart.
const LOG_AFTER: Duration = Duration::from_secs(10);
/// Interval at which a continuing outage is logged again.
const REPEAT_AFTER: Duration = Duration::from_secs(60 * 60);

#[derive(Default)]
pub struct Reach {
    lost: HashMap<NodeId, Lost>,
}

struct Lost {
    since: Instant,
    logged: Option<(Instant, String)>,
}

impl Reach {
    /// Records the result of a dial, and returns the message to log, if any.
    fn note(&mut self, node: &NodeId, failure: Option<&io::Error>) -> Option<String> {
        let Some(failure) = failure else {
            let lost = self.lost.remove(node).filter(|lost| lost.logged.is_some())?;
            return Some(format!("{node} can be reached again, after {} s", lost.since.elapsed().as_secs()));
        };
        let lost = self.lost.entry(node.clone()).or_insert_with(|| Lost { since: Instant::now(), logged: None });
        let why = failure.to_string();
        let is_due = match &lost.logged {
            None => lost.since.elapsed() >= LOG_AFTER,
            Some((at, before)) => at.elapsed() >= REPEAT_AFTER || (*before != why && at.elapsed() >= LOG_AFTER),
        };
        if !is_due {
            return None;
        }
        let text = format!("{node} cannot be reached for {} s: {why}", lost.since.elapsed().as_secs());
        lost.logged = Some((Instant::now(), why));
        Some(text)
    }

    pub fn tell<T>(&mut self, node: &NodeId, dialled: &io::Result<T>) {
        match (self.note(node, dialled.as_ref().err()), dialled) {
            (Some(text), Ok(_)) => crate::info!("{text}"),
            (Some(text), Err(_)) => crate::warn!("{text}"),
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_away_for_a_day_costs_a_line_an_hour() {
        let (mut reach, node) = (Reach::default(), NodeId::new("aws-2").unwrap());
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let mut said = Vec::new();
        for _ in 0..24 * 60 * 60 {
            said.extend(reach.note(&node, Some(&refused)));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(said.len(), 24, "{said:?}");
        assert!(said[0].contains("aws-2 cannot be reached for 10 s: connection refused"), "{}", said[0]);
        assert!(reach.note(&node, None).unwrap().contains("reached again"));
        // A restart is no news.
        assert_eq!(reach.note(&node, Some(&refused)), None);
        assert_eq!(reach.note(&node, None), None);
    }
}
