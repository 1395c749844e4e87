//! A successor never votes on an event on which its predecessor has an audited vote, in any branch of its log. Otherwise one
//! content could be SEALED with the predecessor's vote, and another with the successor's.

use super::Views;

pub fn check(views: &Views<'_>) -> Result<(), String> {
    for (_, key, event) in views.events() {
        for old in event.votes.iter().filter(|vote| vote.is_inherited && views.is_honest(&vote.cloud)) {
            let mut votes = views.clouds.iter().filter_map(|view| view.events.get(key)).flat_map(|it| &it.votes);
            if votes.any(|vote| vote.cloud == old.cloud && !views.retired.contains_key(&vote.epoch)) {
                return Err(format!("both the successor of {} and its predecessor voted on {}", old.cloud, key.1.id()));
            }
        }
    }
    Ok(())
}
