//! The invariants of erasure.

use super::NAME;
use crate::history::run::{Fault, Run};
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    /// A cloud said that a payload is gone from all its nodes.
    Gone { at: String, event: usize },
    /// A cloud returned a payload, or accepted it.
    Held { at: String, event: usize, how: String },
    /// A node said twice that a payload is gone, and its disk had it both times.
    OnDisk { node: String, event: usize },
    /// Whether a cloud ends with an event for which there is no order.
    Kept { at: String, event: usize, is_held: bool },
}

/// A cloud that lost its state, or got an old copy back, may hold a payload until it has learnt of the erasure again. The workload
/// waits for that after healing.
pub fn never_returns(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let mut gone = BTreeMap::new();
    for (record, note) in &notes {
        match note {
            Note::Gone { at, event } => drop(gone.insert((at, event), record.time_ms())),
            Note::Held { at, event, how } => {
                let Some(since) = gone.get(&(at, event)) else { continue };
                let is_between = |loss: &Fault<'_>| {
                    run.time_ms(loss.began) <= record.time_ms()
                        && loss.ended.is_none_or(|ended| run.time_ms(ended) >= *since)
                };
                if !run.losses(at).any(is_between) {
                    return Verdict::Broken(format!("{at} {how} the payload of event {event} after it was gone"));
                }
            }
            Note::OnDisk { .. } | Note::Kept { .. } => {}
        }
    }
    Verdict::Holds.if_exercised(!gone.is_empty(), "nothing was erased")
}

pub fn is_exact(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let wrong = notes.iter().find_map(|(_, note)| match note {
        Note::OnDisk { node, event } => {
            Some(format!("{node} reports event {event} gone, but its disk has the payload"))
        }
        Note::Kept { at, event, is_held: false } => Some(format!("{at} lacks event {event}, which nobody erased")),
        _ => None,
    });
    let is_exercised = notes.iter().any(|(_, note)| matches!(note, Note::Gone { .. }));
    wrong.map_or_else(|| Verdict::Holds.if_exercised(is_exercised, "nothing was erased"), Verdict::Broken)
}
