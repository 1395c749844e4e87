//! The invariants of the audit log.

use super::NAME;
use crate::history::run::Run;
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tercet_api::audit_log::AuditLogEntry;
use tercet_core::ids::Hash;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    pub position: u64,
    pub id: String,
    pub content: String,
}

impl From<AuditLogEntry> for Entry {
    fn from(entry: AuditLogEntry) -> Self {
        Self { position: entry.position, id: entry.id, content: entry.content_hash.to_string() }
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    /// A consumer read these entries during the run.
    Read { at: String, entries: Vec<Entry> },
    /// These events were FINAL before the last snapshot was requested.
    Owed(Vec<String>),
    /// A cloud's log and digests up to the last snapshot, and the contents that it called FINAL afterwards.
    Ended { at: String, entries: Vec<Entry>, digests: Vec<Hash>, confirmed: Option<BTreeMap<String, String>> },
}

impl Note {
    /// Whether all its entries are FINAL. An entry can be listed shortly before the audits arrive that make it so.
    pub fn is_confirmed(&self) -> bool {
        self.unconfirmed().is_none()
    }

    fn unconfirmed(&self) -> Option<&Entry> {
        let Self::Ended { entries, confirmed: Some(confirmed), .. } = self else { return None };
        entries.iter().find(|entry| confirmed.get(&entry.id) != Some(&entry.content))
    }
}

fn judge(run: &Run<'_>, check: fn(&[Note]) -> Result<(), String>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => Vec::from_iter(notes.into_iter().map(|(_, note)| note)),
        Err(why) => return Verdict::Unknown(why),
    };
    let has_entries = notes.iter().any(|note| matches!(note, Note::Ended { entries, .. } if !entries.is_empty()));
    Verdict::from(check(&notes)).if_exercised(has_entries, "no audit log was recorded")
}

pub fn one_order(run: &Run<'_>) -> Verdict {
    judge(run, |notes| {
        let mut ends = notes.iter().filter_map(|note| match note {
            Note::Ended { at, entries, digests, .. } => Some((at, entries, digests)),
            _ => None,
        });
        let Some((first, log, chain)) = ends.next() else { return Ok(()) };
        if let Some((at, entries, _)) = ends.find(|(_, entries, digests)| (*entries, *digests) != (log, chain)) {
            let what = if entries == log { "snapshots" } else { "audit logs" };
            return Err(format!("{first} and {at} have different {what}"));
        }
        let log = BTreeSet::from_iter(log);
        for note in notes {
            if let Note::Read { at, entries } = note
                && let Some(Entry { position, id, .. }) = entries.iter().find(|entry| !log.contains(entry))
            {
                return Err(format!("{at} served {id} at position {position}, and in the end it is not there"));
            }
        }
        Ok(())
    })
}

pub fn each_once(run: &Run<'_>) -> Verdict {
    judge(run, |notes| {
        let owed = notes.iter().flat_map(|note| if let Note::Owed(ids) = note { &ids[..] } else { &[] });
        for note in notes {
            let Note::Ended { at, entries, .. } = note else { continue };
            let mut ids = BTreeSet::new();
            if let Some(entry) = entries.iter().find(|entry| !ids.insert(&entry.id)) {
                return Err(format!("{at} lists {} twice", entry.id));
            }
            if let Some(id) = owed.clone().find(|id| !ids.contains(id)) {
                return Err(format!("{id} is FINAL, and the audit log of {at} lacks it"));
            }
            if let Some(entry) = note.unconfirmed() {
                return Err(format!("{at} lists {} with a content that is not FINAL", entry.id));
            }
        }
        Ok(())
    })
}
