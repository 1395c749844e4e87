//! The ordered events that a reader has yet to return. Readers of one cut can share its list, because a large one takes tens
//! of megabytes.

use super::order::Planned;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Ready(VecDeque<Rest>);

/// All events of a cut, and how many of them the reader has had. At least one is left.
#[derive(Debug)]
struct Rest {
    cut: Arc<Vec<Planned>>,
    done: usize,
}

impl Ready {
    /// Adds a cut, of which so many events are left.
    pub fn push(&mut self, cut: Vec<Planned>, left: usize) {
        if left > 0 {
            self.0.push_back(Rest { done: cut.len() - left, cut: Arc::new(cut) });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Planned> {
        self.0.iter().flat_map(|rest| &rest.cut[rest.done..])
    }

    pub fn pop(&mut self) -> Option<Planned> {
        let rest = self.0.front_mut()?;
        let next = rest.cut[rest.done].clone();
        rest.done += 1;
        self.0.pop_front_if(|rest| rest.done == rest.cut.len());
        Some(next)
    }

    /// Uses the other's list of the current cut, if it is the same. Only that cut can be large.
    pub fn share(&mut self, other: &Self) {
        if let (Some(own), Some(theirs)) = (self.0.front_mut(), other.0.front())
            && !Arc::ptr_eq(&own.cut, &theirs.cut)
            && own.cut == theirs.cut
        {
            own.cut = theirs.cut.clone();
        }
    }

    /// The number of events that these hold in memory together.
    pub fn held_by<'a>(all: impl Iterator<Item = &'a Self>) -> usize {
        let lists = all.flat_map(|ready| &ready.0).map(|rest| (Arc::as_ptr(&rest.cut), rest.cut.capacity()));
        BTreeMap::from_iter(lists).into_values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::order::What;
    use super::*;
    use tercet_core::ids::Hash;

    fn reader(hash: u8, left: usize) -> Ready {
        let what = What::Live { hash: Hash([hash; 32]), bytes: 0, is_rejected: false };
        let event = |position| Planned { position, what: what.clone(), provisional: false, cursor: Default::default() };
        let mut ready = Ready::default();
        ready.push((0..10).map(event).collect(), left);
        ready
    }

    #[test]
    fn readers_share_an_equal_cut_and_keep_their_places() {
        let (mut first, mut second, mut other) = (reader(1, 10), reader(1, 2), reader(2, 10));
        second.share(&first);
        other.share(&first);
        assert_eq!(Ready::held_by([&first, &second, &other].into_iter()), 20);

        assert_eq!(first.pop().unwrap().position, 0);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| second.pop()).map(|it| it.position)), [8, 9]);
        assert!(second.is_empty() && first.iter().count() == 9);
    }
}
