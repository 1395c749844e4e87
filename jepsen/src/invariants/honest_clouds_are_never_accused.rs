//! No cloud holds a proof against an honest cloud, or flags it. A proof against a lying predecessor flags the cloud of that name only
//! until its successor is admitted.

use super::Views;

pub fn check(views: &Views<'_>) -> Result<(), String> {
    for view in views.clouds {
        let proofs = view.evidence.values().filter(|proof| !views.is_against_replaced_liar(proof));
        let is_inherited = |cloud| views.has_convicted_predecessor(view, cloud) && !view.admitted.contains(cloud);
        let flagged = view.flagged.iter().filter(|cloud| !is_inherited(*cloud));
        if let Some(accused) = proofs.map(|proof| &proof.cloud).chain(flagged).find(|cloud| views.is_honest(cloud)) {
            return Err(format!("{} accuses {accused}, which never lied", view.cloud));
        }
    }
    Ok(())
}
