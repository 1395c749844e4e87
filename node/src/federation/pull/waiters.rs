//! The unanswered questions of one connection, and their bounds.

use crate::federation::frames::{Answer, Question};
use crate::federation::requests::MAX_REQUESTS;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::mem::Discriminant;
use tokio::sync::oneshot;

/// Questions of the federation itself that are unanswered; whoever asks more asks again later.
const MAX_ASKED: usize = 32;

#[derive(Default)]
pub(super) struct Waiters {
    asked: BTreeMap<u64, Waiter>,
    questions: u64,
}

impl Waiters {
    /// The id for a new question; `None` if too many of its type are unanswered.
    pub fn admit(&mut self, waiter: Waiter) -> Option<u64> {
        self.asked.retain(|_, waiter| !waiter.is_abandoned());
        let most = match waiter {
            // The answer on its way is made after whatever this question is about.
            Waiter::Openings => 1,
            Waiter::Request(..) | Waiter::Older(..) => MAX_REQUESTS,
            Waiter::Link(_) | Waiter::Bodies | Waiter::Evidence | Waiter::Version => MAX_ASKED,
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

/// Who waits for an answer.
pub(super) enum Waiter {
    Link(oneshot::Sender<Answer>),
    /// A domain's request, by its topic. These are many, and must leave room for the others.
    Request(&'static str, oneshot::Sender<Option<Bytes>>),
    /// The same to a node that has no topics, by the type of its question.
    Older(Discriminant<Question>, oneshot::Sender<Answer>),
    /// A ping behind the request for the server's version. A server answers in order, so it has no version to announce if this comes first.
    Version,
    Bodies,
    Evidence,
    Openings,
}

impl Waiter {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Link(answer) | Self::Older(_, answer) => answer.is_closed(),
            Self::Request(_, answer) => answer.is_closed(),
            Self::Version | Self::Bodies | Self::Evidence | Self::Openings => false,
        }
    }

    /// Whether both count towards the same bound.
    fn competes_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Request(one, _), Self::Request(other, _)) => one == other,
            (Self::Older(one, _), Self::Older(other, _)) => one == other,
            (Self::Link(_) | Self::Bodies, Self::Link(_) | Self::Bodies) | (Self::Openings, Self::Openings) => true,
            _ => false,
        }
    }
}
