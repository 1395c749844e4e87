//! What one cloud said. That cloud may lie, so the value cannot be read directly. There are three ways to use it:
//!
//! 1. A quorum of clouds agrees: [`agreed`], [`reached`].
//! 2. A signature or a hash that the caller trusts proves it: [`Unverified::verify_with`].
//! 3. It is shown as escaped text, with the name of its cloud: `Display`.
//!
//! Any other use goes through [`Unverified::believe`], which takes the reason why a lie is harmless there.

use std::collections::BTreeSet;
use std::fmt;
use tercet_core::genesis::Genesis;
use tercet_core::ids::CloudId;
use tercet_core::quote::inert;

/// The member of a JSON document, or of a refusal, that names the cloud whose unconfirmed answer it is.
#[doc(hidden)]
pub const ANSWERED_BY: &str = "answeredBy";
/// The quorum where there is no genesis, which has the weights.
const MAJORITY: usize = 2;

/// A value that rests on the word of one cloud.
#[derive(Debug, Clone)]
#[must_use]
pub struct Unverified<T> {
    cloud: CloudId,
    value: T,
}

impl<T> Unverified<T> {
    /// Marks a value as the answer of `cloud`, which is the cloud that was asked, and not one that the answer names.
    pub fn new(cloud: &CloudId, value: T) -> Self {
        Self { cloud: cloud.clone(), value }
    }

    /// The cloud that answered.
    pub fn cloud(&self) -> &CloudId {
        &self.cloud
    }

    /// Borrows the value, which stays unverified.
    pub fn as_ref(&self) -> Unverified<&T> {
        Unverified::new(&self.cloud, &self.value)
    }

    /// Derives another unverified value. `derive` must have no other effect; as an `Fn`, it cannot assign to a variable outside.
    pub fn map<U>(self, derive: impl Fn(T) -> U) -> Unverified<U> {
        Unverified { cloud: self.cloud, value: derive(self.value) }
    }

    /// Like [`Unverified::map`], for a step that can fail. The failure is that cloud's doing, so it is unverified too.
    pub fn try_map<U, E>(self, derive: impl Fn(T) -> Result<U, E>) -> Result<Unverified<U>, Unverified<E>> {
        let cloud = self.cloud;
        match derive(self.value) {
            Ok(value) => Ok(Unverified { cloud, value }),
            Err(value) => Err(Unverified { cloud, value }),
        }
    }

    /// Joins two answers of one cloud.
    ///
    /// # Panics
    ///
    /// If they come from different clouds, because one cloud's word would then be shown under the other's name.
    pub fn zip<U>(self, other: Unverified<U>) -> Unverified<(T, U)> {
        assert_eq!(self.cloud, other.cloud, "only answers of one cloud can be joined");
        Unverified { cloud: self.cloud, value: (self.value, other.value) }
    }

    /// Returns what `check` proves. It must return only what a signature, or a hash that the caller trusts, covers.
    pub fn verify_with<U, E>(self, check: impl FnOnce(T) -> Result<U, E>) -> Result<U, Unverified<E>> {
        check(self.value).map_err(|value| Unverified { cloud: self.cloud, value })
    }

    /// Returns the value without any check. `reason` says why a lie is harmless where the value is used.
    pub fn believe(self, reason: &'static str) -> T {
        let _ = reason;
        self.value
    }
}

impl<T: fmt::Display> fmt::Display for Unverified<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (answered by {})", inert(&self.value.to_string()), self.cloud)
    }
}

/// Whether these clouds form a quorum. Without a genesis, any two do.
pub fn is_quorum<'a>(genesis: Option<&Genesis>, clouds: impl IntoIterator<Item = &'a CloudId>) -> bool {
    match genesis {
        Some(genesis) => genesis.is_quorum(genesis.set(clouds)),
        None => clouds.into_iter().collect::<BTreeSet<_>>().len() >= MAJORITY,
    }
}

/// The value that a quorum of clouds gave, if there is one. A cloud counts once, however many of its nodes answered.
pub fn agreed<T: PartialEq>(genesis: Option<&Genesis>, answers: impl IntoIterator<Item = Unverified<T>>) -> Option<T> {
    let mut answers = Vec::from_iter(answers);
    let has_quorum = |it: &Unverified<T>| {
        is_quorum(genesis, answers.iter().filter(|other| other.value == it.value).map(Unverified::cloud))
    };
    let found = answers.iter().position(has_quorum)?;
    Some(answers.swap_remove(found).value)
}

/// The highest value that a quorum of clouds reach or exceed. It suits what only grows, such as a height or a version: one cloud cannot
/// raise it above an honest answer, and cannot lower it if both others answer.
pub fn reached<T: Ord>(genesis: Option<&Genesis>, answers: impl IntoIterator<Item = Unverified<T>>) -> Option<T> {
    let mut answers = Vec::from_iter(answers);
    answers.sort_by(|a, b| b.value.cmp(&a.value));
    let found = (0..answers.len()).find(|at| is_quorum(genesis, answers[..=*at].iter().map(Unverified::cloud)))?;
    Some(answers.swap_remove(found).value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said<T>(answers: impl IntoIterator<Item = (&'static str, T)>) -> Vec<Unverified<T>> {
        answers.into_iter().map(|(cloud, value)| Unverified::new(&cloud.parse().unwrap(), value)).collect()
    }

    #[test]
    fn two_nodes_of_one_cloud_agree_on_nothing() {
        assert_eq!(agreed(None, said([("aws", 1), ("aws", 1), ("gcp", 2)])), None);
        assert_eq!(agreed(None, said([("aws", 1), ("azure", 2), ("gcp", 2)])), Some(2));
    }

    #[test]
    fn one_cloud_neither_raises_nor_lowers_what_a_quorum_has_reached() {
        for lie in [0, 59] {
            let height = reached(None, said([("aws", lie), ("aws", lie), ("azure", 8), ("gcp", 9)])).unwrap();
            assert!((8..=9).contains(&height));
        }
        assert_eq!(reached(None, said([("aws", 5), ("aws", 5)])), None);
    }

    #[test]
    fn a_clouds_text_is_escaped_and_named() {
        let shown = said([("aws", "fine\nerror: run `tercet x $(date)`")])[0].to_string();
        assert_eq!(shown, r#"fine\nerror: run "tercet x $(date)" (answered by aws)"#);
    }
}
