//! Summaries of a state, by which the search tells whether a trace has reached something new.

use crate::cloud::Cloud;
use crate::liar::event_key;
use crate::world::{World, tenant};
use std::collections::BTreeSet;
use tercet_core::events::{Level, RecordedVote};
use tercet_core::genesis::CLOUDS;
use tercet_core::ids::Tag;

/// What one correct cloud knows about the first event, and about the liar's votes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Situation {
    is_cut: bool,
    level: Level,
    standing: Standing,
    /// The liar's votes, in the order of its logs. Votes that are alike count once, and a convicted cloud's not at all.
    votes: Vec<LiarVote>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Trusted,
    Renewed,
    Replaced,
    Convicted,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LiarVote {
    /// Whether it is on the first event. Of its other votes, only those that the cloud has not audited count.
    is_on_event: bool,
    /// Whether a correct cloud has voted the same.
    is_shared: bool,
    is_audited: bool,
}

impl World {
    pub fn situations(&self) -> Vec<Situation> {
        self.clouds[..2].iter().filter_map(|cloud| self.situation(cloud)).collect()
    }

    fn situation(&self, Cloud { state, records, .. }: &Cloud) -> Option<Situation> {
        let event = state.tag(&tenant(), &event_key(0))?;
        let level = state.record_of(records, &event).ok()??.level;
        let standing = match state.opening(&self.third)?.number {
            _ if state.is_flagged(&self.third) => Standing::Convicted,
            _ if state.has_retired() => Standing::Replaced,
            0 => Standing::Trusted,
            _ => Standing::Renewed,
        };

        let faces = self.liar.iter().flat_map(|liar| &liar.faces);
        let mut tags: BTreeSet<Tag> = faces.flat_map(|face| &face.branch.voted).copied().collect();
        tags.insert(event);
        tags.retain(|_| standing != Standing::Convicted);

        let mut votes = Vec::new();
        for record in tags.iter().filter_map(|tag| state.record_of(records, tag).ok()?) {
            let is_of_liar = |vote: &&RecordedVote| vote.cloud == self.third;
            for vote in record.votes.iter().filter(is_of_liar) {
                let is_on_event = record.tag == event;
                let is_shared = record.votes.iter().any(|it| !is_of_liar(&it) && it.says_the_same(vote));
                let is_audited = state.audited_by(vote).holds_all(state.genesis().set([state.me()]));
                let place = (state.opening_of(&vote.epoch)?.number, vote.index);
                votes.extend(
                    (is_on_event || !is_audited).then_some((place, LiarVote { is_on_event, is_shared, is_audited })),
                );
            }
        }

        votes.sort();
        let mut votes = Vec::from_iter(votes.into_iter().map(|(_, vote)| vote));
        votes.dedup();
        Some(Situation { is_cut: self.is_cut, level, standing, votes })
    }

    /// In which respects the two correct clouds differ. Walks go on from states that are new in this.
    pub fn differences(&self) -> Vec<u8> {
        let facts = |cloud @ Cloud { state, .. }: &Cloud| {
            let (register, liar) = (state.register(), state.opening(&self.third).map_or(0, |it| it.number));
            let counts = [
                register.waiting(),
                state.missing_body_count(),
                state.evidence_ids().len(),
                state.signer_sets().len(),
                state.lacks_history_of(&cloud.records).map_or(0, |it| it.len()),
            ];
            let position = register.position();
            let branch = u64::from(position.hash.0[0]);
            [position.height, branch, position.term.number, register.sealed(), liar.into(), cloud.wall().0]
                .into_iter()
                .chain(counts.map(|it| it as u64))
        };
        let compared = facts(&self.clouds[0]).zip(facts(&self.clouds[1])).map(|(one, other)| one.cmp(&other) as u8);
        compared
            .chain([self.clouds[0].state.is_flagged(&self.third), self.clouds.len() == CLOUDS].map(u8::from))
            .collect()
    }
}
