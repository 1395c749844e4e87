//! What the clients of queues write down, and what that must show.

use super::{BY_HAND, NAME, QUEUES, place};
use crate::history::run::Run;
use crate::history::{Record, What};
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tercet_core::ids::CloudId;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Sent {
    pub after: Vec<usize>,
    pub group: Option<usize>,
}

/// Each is written with the name of its queue.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    /// The next messages, before they are sent.
    Written(Vec<Sent>),
    /// Those that were accepted, and whether as new ones; and those that timed out at the only home that they were sent to.
    Answered { accepted: Vec<(usize, bool)>, timed_out: Vec<usize>, path: Vec<CloudId>, held_by: Vec<CloudId> },
    /// An operator is about to let a cloud vote.
    Confirming { id: usize, at: String },
    /// A consumer got them, and is about to acknowledge them if they are `done`.
    Delivered { ids: Vec<usize>, place: Option<String>, done: bool },
}

pub fn deliveries(history: &[Record]) -> usize {
    let of = |record: &Record| match &record.what {
        What::Noted { workload, note } if workload == NAME => Some(note[1]["delivered"]["ids"].as_array()?.len()),
        _ => None,
    };
    history.iter().filter_map(of).sum()
}

/// `wrong` gets the notes of one queue with their times, and says what is wrong with them.
fn each_queue(run: &Run<'_>, wrong: impl Fn(&str, Vec<(u64, &Note)>) -> Option<String>) -> Verdict {
    let notes = match run.notes::<(String, Note)>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let found = QUEUES.iter().find_map(|(queue, ..)| {
        let own = notes.iter().filter(|(_, (of, _))| of == queue).map(|(record, (_, note))| (record.time_ns, note));
        Some(format!("{queue}: {}", wrong(queue, own.collect())?))
    });
    found.map_or(Verdict::Holds, Verdict::Broken)
}

/// Nothing is owed of what, by the answer, only a liar held, or only clouds that lost their state in one fault that ended later.
pub fn none_is_lost(run: &Run<'_>) -> Verdict {
    let is_excused = |time: u64, held_by: &[CloudId]| {
        let losses = run.faults.iter().filter(|fault| fault.name.starts_with("lost-state"));
        let mut later = losses.filter(|fault| fault.ended.is_none_or(|at| run.history[at].time_ns >= time));
        held_by.iter().all(|cloud| !run.is_honest(cloud.as_str()))
            || later
                .any(|fault| held_by.iter().all(|cloud| fault.on.iter().any(|node| node.starts_with(cloud.as_str()))))
    };
    each_queue(run, |queue, notes| {
        let (mut owed, mut finished) = (BTreeSet::new(), BTreeSet::new());
        let is_through = |finished: &BTreeSet<_>, id| run.honest().all(|at| finished.contains(&(id, place(queue, at))));
        for (time, note) in notes {
            match note {
                Note::Answered { accepted, held_by, .. } => {
                    if let Some((id, _)) =
                        accepted.iter().find(|(id, new)| *new && owed.contains(id) && !is_through(&finished, *id))
                    {
                        return Some(format!("{id} was accepted and not delivered, and after healing it was unknown"));
                    }
                    if !is_excused(time, held_by) {
                        owed.extend(accepted.iter().map(|(id, _)| *id));
                    }
                }
                Note::Delivered { ids, place, done: true } => {
                    finished.extend(ids.iter().map(|id| (*id, place.clone())))
                }
                _ => {}
            }
        }
        owed.into_iter()
            .find(|id| !is_through(&finished, *id))
            .map(|id| format!("{id} was accepted, and no consumer finished it"))
    })
}

pub fn causes_come_first(run: &Run<'_>) -> Verdict {
    each_queue(run, |_, notes| {
        let (mut sent, mut finished) = (Vec::new(), BTreeSet::new());
        for (_, note) in notes {
            match note {
                Note::Written(more) => sent.extend(more),
                Note::Delivered { ids, place, done } => {
                    for id in ids {
                        let Some(Sent { after, group }) = sent.get(*id) else {
                            return Some("nobody wrote a message that came".into());
                        };
                        let before =
                            id.checked_sub(1).filter(|before| group.is_some() && sent[*before].group == *group);
                        if let Some(cause) =
                            after.iter().chain(&before).find(|cause| !finished.contains(&(**cause, place)))
                        {
                            return Some(format!("{id} was delivered before {cause} was done"));
                        }
                    }
                    finished.extend(ids.iter().filter(|_| *done).map(|id| (*id, place)));
                }
                _ => {}
            }
        }
        None
    })
}

/// A timeout is its home's word, so a liar's is worth nothing.
pub fn quorums_come_first(run: &Run<'_>) -> Verdict {
    each_queue(run, |queue, notes| {
        let (mut voters, mut over, mut delivered) =
            (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new(), BTreeSet::new());
        for (_, note) in notes {
            match note {
                Note::Confirming { id, at } => drop(voters.entry(id).or_default().insert(at)),
                Note::Answered { timed_out, path, .. }
                    if path.last().is_some_and(|home| run.is_honest(home.as_str())) =>
                {
                    over.extend(timed_out)
                }
                Note::Delivered { ids, .. } => {
                    if let Some(id) =
                        ids.iter().find(|id| queue == BY_HAND && voters.get(id).map_or(0, BTreeSet::len) < 2)
                    {
                        return Some(format!("{id} was delivered before two clouds had confirmed it"));
                    }
                    delivered.extend(ids);
                }
                _ => {}
            }
        }
        over.intersection(&delivered).next().map(|id: &&usize| format!("{id} timed out, and was delivered"))
    })
}

pub fn no_loops(run: &Run<'_>) -> Verdict {
    each_queue(run, |_, notes| {
        notes.into_iter().find_map(|(_, note)| match note {
            Note::Answered { path, .. } if BTreeSet::from_iter(path).len() < path.len() => {
                Some(format!("a request went {path:?}"))
            }
            _ => None,
        })
    })
}
