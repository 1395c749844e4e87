//! The invariants of confirmers. They compare what honest clouds show with the workload's own record of what was signed.

use super::{LAST, NAME};
use crate::history::run::{Fault, Run};
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tercet_api::events::EventVote;
use tercet_core::confirmers::{self, Decision, SignedDecision};
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::Hash;

const QUORUM: usize = 2;
/// The most time between reading who confirms and the answer to a decision.
const ROUND_MS: u64 = 15_000;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    /// A decision is about to be sent.
    Signed {
        by: Signer,
        signed: Box<SignedDecision>,
    },
    Answered {
        at: String,
        by: Signer,
        id: String,
        is_accepted: bool,
    },
    Shown(Shown),
    Ended(Ended),
    /// The lying cloud voted on this event without a valid decision, and sends forged ones.
    Forged {
        id: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Signer {
    /// The confirmer that the cloud has just named.
    Confirmer,
    /// A confirmer whose removal the cloud has executed.
    Removed,
    OtherCloud,
    Submitter,
    /// An operator, on the route for tenants without confirmers.
    Unsigned,
    /// The confirmer's signature for other content.
    Replay,
}

/// An event as an honest cloud shows it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Shown {
    pub at: String,
    pub id: String,
    pub tag: String,
    pub is_pending: bool,
    /// The content that is FINAL or SEALED.
    pub confirmed: Option<Hash>,
    pub votes: Vec<EventVote>,
    pub decisions: Vec<SignedDecision>,
}

/// All that a cloud holds of the tenant, after the confirmers have decided whatever was listed as waiting.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ended {
    pub at: String,
    pub honest: Vec<String>,
    pub events: Vec<Shown>,
    /// The ids of the events that hold decisions.
    pub decisions: Vec<String>,
    /// The decisions that any honest cloud acknowledged.
    pub accepted: Vec<Decision>,
    /// The tags of the events whose erasure was ordered.
    pub ordered: BTreeSet<String>,
}

/// Whether a decision allows a vote. A cloud does not show the content of a vote before it has that body.
fn allows(decision: &Decision, id: &str, vote: &EventVote) -> bool {
    (decision.event.id(), &decision.cloud, decision.verdict.into()) == (id, &vote.cloud, vote.verdict)
        && vote.content_hash.is_none_or(|content| content == decision.content_hash)
}

impl Ended {
    pub fn check(&self) -> Result<(), String> {
        let at = &self.at;
        for Shown { id, tag, is_pending, votes, decisions, .. } in &self.events {
            if self.ordered.contains(tag) && self.honest.len() == CLOUDS {
                return Err(format!("{at} has not erased {id}"));
            }
            if *is_pending && !votes.iter().any(|vote| vote.cloud.as_str() == at) {
                return Err(format!("{id} still waits at {at}, whose confirmer has decided all that was listed"));
            }
            let honest = votes.iter().filter(|vote| self.honest.iter().any(|cloud| cloud == vote.cloud.as_str()));
            for vote in honest.filter(|_| !self.ordered.contains(tag)) {
                if !decisions.iter().any(|signed| allows(&signed.decision, id, vote)) {
                    return Err(format!("{at} shows the vote of {} on {id} without its decision", vote.cloud));
                }
            }
        }
        let shown = Vec::from_iter(self.events.iter().flat_map(|event| &event.decisions).map(|it| &it.decision));
        // A confirmer's successor may repeat its decision, which is then not stored again.
        let is_shown = |it: &Decision| shown.iter().any(|held| (held.tag, &held.cloud) == (it.tag, &it.cloud));
        if let Some(lost) = self.accepted.iter().find(|it| !self.ordered.contains(&it.tag.to_string()) && !is_shown(it))
        {
            return Err(format!("{at} lacks the decision of {} on {}", lost.cloud, lost.event.id()));
        }
        for id in &self.decisions {
            let tag = id.split_once('/').map_or(id.as_str(), |(tag, _)| tag);
            // A lying cloud can hold up an erasure.
            let is_excused = self.ordered.contains(tag) && self.honest.len() < CLOUDS;
            if !is_excused && !self.events.iter().any(|event| event.tag == tag) {
                return Err(format!("{at} holds decision {id}, whose event is erased or unknown"));
            }
        }
        match self.events.iter().any(|event| event.id == LAST && event.confirmed.is_some()) {
            true => Ok(()),
            false => Err(format!("the event that every honest cloud's confirmer confirms is not FINAL at {at}")),
        }
    }
}

/// A removal may be undone for a while: a renewed cloud executes the register again, and a fork rolls it back.
fn may_decide(run: &Run<'_>, by: Signer, cloud: &str, time_ms: u64) -> bool {
    let is_near = |loss: &Fault<'_>| {
        run.time_ms(loss.began) <= time_ms + ROUND_MS
            && loss.ended.is_none_or(|ended| time_ms <= run.time_ms(ended) + ROUND_MS)
    };
    by == Signer::Confirmer
        || (by == Signer::Removed && (run.losses(cloud).any(is_near) || !run.convictions().is_empty()))
}

/// Checks each event that a cloud showed against the decisions that confirmers had signed until then.
fn judge(run: &Run<'_>, check: impl Fn(&Shown, &[SignedDecision]) -> Result<(), String>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let (mut valid, mut is_exercised) = (Vec::new(), false);
    for (record, note) in notes {
        let events = match note {
            Note::Signed { by, signed } if may_decide(run, by, signed.decision.cloud.as_str(), record.time_ms()) => {
                valid.push(*signed);
                continue;
            }
            Note::Shown(shown) => vec![shown],
            Note::Ended(ended) => ended.events,
            Note::Signed { .. } | Note::Answered { .. } | Note::Forged { .. } => continue,
        };
        is_exercised |= events.iter().any(|event| !event.decisions.is_empty());
        if let Err(why) = events.iter().try_for_each(|event| check(event, &valid)) {
            return Verdict::Broken(why);
        }
    }
    Verdict::Holds.if_exercised(is_exercised, "no confirmer decided")
}

pub fn votes_are_signed(run: &Run<'_>) -> Verdict {
    // `judge` reports notes that cannot be read.
    for (record, note) in run.notes::<Note>(NAME).unwrap_or_default() {
        if let Note::Answered { at, by, id, is_accepted: true } = note
            && !may_decide(run, by, &at, record.time_ms())
        {
            return Verdict::Broken(format!("{at} accepted an outsider's decision on {id}: {by:?}"));
        }
    }
    judge(run, |Shown { at, id, confirmed, votes, .. }, valid| {
        let is_signed = |vote: &EventVote| valid.iter().any(|signed| allows(&signed.decision, id, vote));
        if let Some(vote) = votes.iter().find(|vote| run.is_honest(vote.cloud.as_str()) && !is_signed(vote)) {
            return Err(format!("{at} shows a vote of {} on {id} that its confirmer did not sign", vote.cloud));
        }
        let confirms =
            |it: &&Decision| (Some(it.content_hash), it.verdict) == (*confirmed, confirmers::Verdict::Confirm);
        let clouds = valid.iter().map(|signed| &signed.decision).filter(confirms).map(|it| it.cloud.as_str());
        match BTreeSet::from_iter(clouds.chain(run.liars.iter().copied())).len() {
            count if confirmed.is_some() && count < QUORUM => {
                Err(format!("{id} is FINAL at {at} with too few decisions"))
            }
            _ => Ok(()),
        }
    })
}

/// The record has only decisions by a key that was named for their cloud. The liar's confirmer signs none on a known event.
pub fn none_is_forged(run: &Run<'_>) -> Verdict {
    judge(run, |Shown { at, id, decisions, .. }, valid| {
        let Some(SignedDecision { decision, key, .. }) = decisions.iter().find(|it| !valid.contains(it)) else {
            return Ok(());
        };
        Err(format!(
            "{at} stores a forged decision for {} on {id}, by key {key}: {:?}",
            decision.cloud, decision.reason
        ))
    })
}

pub fn all_settles(run: &Run<'_>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => notes,
        Err(why) => return Verdict::Unknown(why),
    };
    let ends = notes.iter().filter_map(|(_, note)| if let Note::Ended(ended) = note { Some(ended) } else { None });
    Verdict::from(ends.clone().try_for_each(Ended::check)).if_exercised(ends.count() > 0, "no confirmer decided")
}
