//! The unanswered questions of one connection, and their bounds.

use crate::peers::frames::Answer;
use crate::peers::requests::MAX_REQUESTS;
use bytes::Bytes;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Maximum unanswered questions of the federation itself. Further ones are dropped, and their callers retry.
const MAX_ASKED: usize = 32;

#[derive(Default)]
pub(super) struct Waiters {
    asked: BTreeMap<u64, Waiter>,
    questions: u64,
}

impl Waiters {
    /// Registers a new question and returns its id, or `None` if too many of its type are unanswered.
    pub fn admit(&mut self, waiter: Waiter) -> Option<u64> {
        self.asked.retain(|_, waiter| !waiter.is_abandoned());
        let most = match waiter {
            // One is enough: the answer in flight is produced after the announcement that caused this question.
            Waiter::Openings => 1,
            Waiter::Request(..) => MAX_REQUESTS,
            Waiter::Link(_) | Waiter::Bodies | Waiter::Evidence => MAX_ASKED,
        };
        if self.asked.len() >= most && self.asked.values().filter(|other| waiter.competes_with(other)).count() >= most {
            return None;
        }
        self.questions += 1;
        self.asked.insert(self.questions, waiter);
        Some(self.questions)
    }

    pub fn remove(&mut self, id: u64) -> Option<Waiter> {
        self.asked.remove(&id)
    }

    pub fn was_asked(&self, id: u64) -> bool {
        (1..=self.questions).contains(&id)
    }
}

/// The recipient of an answer.
pub(super) enum Waiter {
    Link(oneshot::Sender<Answer>),
    /// A domain's request, with its topic. Each topic has its own limit, so that these many requests do not crowd out
    /// others.
    Request(&'static str, oneshot::Sender<Option<Bytes>>),
    Bodies,
    Evidence,
    Openings,
}

impl Waiter {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Link(answer) => answer.is_closed(),
            Self::Request(_, answer) => answer.is_closed(),
            Self::Bodies | Self::Evidence | Self::Openings => false,
        }
    }

    /// Whether both count towards the same bound.
    fn competes_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Request(one, _), Self::Request(other, _)) => one == other,
            (Self::Link(_) | Self::Bodies, Self::Link(_) | Self::Bodies) | (Self::Openings, Self::Openings) => true,
            (Self::Evidence, Self::Evidence) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
#[test]
fn a_peer_that_announces_evidence_and_never_sends_it_fills_no_memory() {
    let mut waiters = Waiters::default();
    assert_eq!((0..2 * MAX_ASKED).filter_map(|_| waiters.admit(Waiter::Evidence)).count(), MAX_ASKED);
    assert!(waiters.admit(Waiter::Bodies).is_some());
}
