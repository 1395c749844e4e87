//! An honest cloud votes once per event key, across epochs and losses of state. A cloud running from a backup is
//! exempt, because it must not sign its votes.

use super::Views;
use std::collections::BTreeMap;

pub fn check(views: &Views<'_>) -> Result<(), String> {
    let mut answers = BTreeMap::new();
    for (_, key, event) in views.events() {
        for vote in event.votes.iter().filter(|vote| views.is_honest_vote(vote)) {
            let answer = (vote.verdict, vote.content);
            let first = *answers.entry((key, &vote.cloud)).or_insert(answer);
            if first != answer {
                return Err(format!("{} answered {} in two ways", vote.cloud, key.1.id()));
            }
        }
    }
    Ok(())
}
