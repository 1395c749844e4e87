//! Fetches the checkpoints that a cloud has shown only to the third one. Their audits make proposals FINAL and bring
//! blocks into force there, and a checkpoint without new leaves starts no relaying. Nothing is sent while every cloud's
//! audits keep up.

use super::testimony;
use crate::peers::Shared;
use crate::peers::frames::{Answer, Question};
use std::time::Duration;
use tercet_core::ids::CloudId;
use tercet_core::records::Fatal;
use tokio::time::sleep;

/// How long an audit may be outstanding before the third cloud is asked, and the interval between such questions.
const INTERVAL: Duration = Duration::from_secs(2);

/// Fetches the checkpoints of `cloud` from `third`, until the replica stops.
pub(in crate::peers) async fn fetch(shared: &Shared, cloud: &CloudId, third: &CloudId) -> Result<(), Fatal> {
    let coverage = || shared.replica.read(|view| Ok(view.state.coverage(cloud, third)));
    let (mut applied, mut kept, mut seen) = (shared.replica.applied(), None, Vec::new());
    loop {
        applied.mark_unchanged();
        let before = coverage()?;
        if before.iter().all(|(size, covered)| covered >= size) {
            if applied.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        sleep(INTERVAL).await;
        let lags = before.iter().zip(coverage()?).any(|((size, _), (_, covered))| covered < *size);
        // The checkpoints of a convicted cloud come with the testimony.
        let is_wanted =
            lags && shared.replica.read(|view| Ok(view.state.may_vote() && !view.state.is_frozen(cloud)))?;
        let Some(link) = shared.peer_status.link(third).filter(|_| is_wanted) else { continue };

        // If both clouds hold a checkpoint with false audits, the third may have counted those of an earlier one.
        if shared.replica.read(|view| Ok(view.state.has_unverified_audit(cloud)))? {
            seen = testimony::ask_for_notes(shared, &seen).await;
        }

        let Some(Answer::Note(Some(note))) = link.ask(Question::Note(cloud.clone(), None)).await else { continue };
        let is_news = shared.replica.read(|view| Ok(view.state.is_news(cloud, &note)))?;
        // A checkpoint that `apply` does not keep stays news, so each is proposed once.
        let news = is_news.then(|| note.body.clone());
        if news.is_some() && news != kept && !shared.is_outdated()? && testimony::keep(shared, *note).await {
            kept = news;
        }
    }
}
