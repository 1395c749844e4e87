//! While all clouds are honest, an event is FINAL with at most one content, unless a lying predecessor voted on it.

use super::Views;
use std::collections::{BTreeMap, BTreeSet};

pub fn check(views: &Views<'_>) -> Result<(), String> {
    if !views.liars.is_empty() {
        return Ok(());
    }
    let mut finals = BTreeMap::new();
    let lied_about = views.events().filter(|(_, _, it)| it.votes.iter().any(|vote| !views.is_honest_vote(vote)));
    let lied_about: BTreeSet<_> = lied_about.map(|(_, key, _)| key).collect();
    for (view, key, event) in views.events().filter(|(_, key, event)| event.is_final() && !lied_about.contains(key)) {
        let (first, at) = finals.entry(key).or_insert((event.settled, &view.cloud));
        if *first != event.settled || event.marks.conflict {
            return Err(format!("{} is FINAL with different contents at {at} and at {}", key.1.id(), view.cloud));
        }
    }
    Ok(())
}
