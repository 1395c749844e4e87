//! If the honest clouds together hold two different votes of one cloud on one event, they convict it. A lying predecessor and its
//! successor are two clouds.

use super::Views;
use std::collections::BTreeMap;

pub fn check(views: &Views<'_>) -> Result<(), String> {
    let mut answers = BTreeMap::new();
    for (_, key, event) in views.events() {
        for vote in &event.votes {
            let answer = (vote.verdict, vote.content);
            let is_replaced = views.is_of_replaced_liar(&vote.epoch);
            let first = *answers.entry((key, &vote.cloud, is_replaced)).or_insert(answer);
            let unaware = views.clouds.iter().find(|view| match is_replaced {
                true => !views.has_convicted_predecessor(view, &vote.cloud),
                false => !view.flagged.contains(&vote.cloud),
            });
            if let Some(view) = unaware.filter(|_| first != answer) {
                return Err(format!(
                    "{} answered {} twice, and {} does not flag it",
                    vote.cloud,
                    key.1.id(),
                    view.cloud
                ));
            }
        }
    }
    Ok(())
}
