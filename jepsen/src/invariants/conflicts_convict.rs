//! One event can be FINAL with two contents only if a cloud lies, and that cloud is then convicted.

use super::Views;

pub fn check(views: &Views<'_>) -> Result<(), String> {
    for (view, key, event) in views.events().filter(|(_, _, event)| event.marks.conflict) {
        let proven = view.evidence.values().any(|proof| proof.verified.is_ok() && view.flagged.contains(&proof.cloud));
        let mut retired = event.votes.iter().filter(|vote| views.is_of_replaced_liar(&vote.epoch));
        if !proven && !retired.any(|vote| views.has_convicted_predecessor(view, &vote.cloud)) {
            return Err(format!("{} is in conflict at {}, and nobody is proven to have lied", key.1.id(), view.cloud));
        }
    }
    Ok(())
}
