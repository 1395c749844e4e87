//! The finality rule: a pure function from the set of votes and audits of one event to its level. Arrival order is not
//! an input, so the result cannot depend on it.

use crate::base::genesis::{CLOUDS, CloudSet, Genesis};
use crate::base::ids::Hash;
use crate::base::transparency::Verdict;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// How far the clouds have agreed on an event. FINAL means that a quorum confirmed it and audited those votes, SEALED
/// that every cloud audited them, and QUARANTINED that no content can reach a quorum any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Level {
    /// The event is undecided: some content may still reach a quorum.
    Pending,
    /// No content of the event can reach a quorum any more.
    Quarantined,
    /// A quorum confirmed the event, and its members audited each other's votes. This never reverts.
    Final,
    /// The event is FINAL, and every cloud has audited the votes.
    Sealed,
}

/// The flags beside an event's level: REVIEW, CONFLICT, dissent and actionable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// The event's level rests on the vote of a convicted cloud. That cloud's audits cause no mark.
    pub review: bool,
    /// Two different contents of this event are FINAL. An operator must resolve the conflict.
    pub conflict: bool,
    /// An unconvicted cloud rejected the content that became FINAL or SEALED, or voted for another. This does not lower
    /// the event's level.
    pub dissent: bool,
    /// The event is QUARANTINED, and every cloud's vote on it is known and audited by both others, so it is safe to act
    /// on the quarantine.
    pub actionable: bool,
}

/// The input for computing an event's level: one vote, and the clouds that audited a checkpoint containing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteFact {
    /// The index of the voting cloud in the genesis.
    pub cloud: usize,
    /// Whether the voting cloud confirmed or rejected the event's content.
    pub verdict: Verdict,
    /// The salted hash of the content that the vote is about.
    pub content: Hash,
    /// The clouds that audited the voter's log up to and including this vote.
    pub audited_by: CloudSet,
}

/// A list with one item for each vote on an event. The list allocates only if a cloud has voted twice.
pub(crate) type PerVote<T> = SmallVec<T, CLOUDS>;

/// An event's level, marks and winning content, as computed from its votes and audits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Judgement {
    /// How far the clouds have agreed on the event, as far as this cloud knows.
    pub level: Level,
    /// The flags beside the event's level, such as CONFLICT when two of its contents are FINAL.
    pub marks: Marks,
    /// The salted hash of the content that became FINAL or SEALED, if any did.
    pub settled: Option<Hash>,
}

/// Computes an event's level and marks from its votes (docs/reference/guarantees.md, "Levels of an event"): FINAL when
/// a quorum voted for one content and audited each other's votes, SEALED when every other cloud audited them too, and
/// QUARANTINED when no content can reach a quorum any more.
pub fn judge(genesis: &Genesis, votes: &[VoteFact], flagged: CloudSet) -> Judgement {
    // A convicted cloud's vote counts only if it was audited. Honest clouds stop auditing a cloud once it is convicted.
    let counts = |vote: &&VoteFact| !flagged.contains(vote.cloud) || !vote.audited_by.is_empty();
    let counted = if mutant!(LevelDependsOnOrder) { 2 } else { usize::MAX };
    let votes: PerVote<VoteFact> = votes.iter().filter(counts).take(counted).copied().collect();

    let (level, settled, conflict) = level(genesis, &votes, flagged);

    // REVIEW: without the votes of convicted clouds, the content would have a lower level.
    let review = match settled {
        Some(content) if !flagged.is_empty() => {
            let without: Vec<VoteFact> = votes.iter().filter(|vote| !flagged.contains(vote.cloud)).copied().collect();
            content_level(genesis, &without, content, flagged) < level
        }
        _ => false,
    };

    // Dissent: an unconvicted cloud has voted otherwise.
    let dissents = |vote: &VoteFact, content| !vote.confirms(content) && !flagged.contains(vote.cloud);
    let dissent = settled.is_some_and(|content| votes.iter().any(|vote| dissents(vote, content)));

    // Actionable: every cloud has voted, and both others have audited each of its votes.
    let everybody = genesis.everybody();
    let all_audited = everybody.iter().all(|cloud| {
        let mut own = votes.iter().filter(|vote| vote.cloud == cloud).peekable();
        own.peek().is_some() && own.all(|vote| vote.audited_by.with(cloud).holds_all(everybody))
    });
    let actionable = level == Level::Quarantined && all_audited;

    Judgement { level, settled, marks: Marks { review, conflict, dissent, actionable } }
}

impl VoteFact {
    fn confirms(&self, content: Hash) -> bool {
        self.verdict == Verdict::Confirm && self.content == content
    }
}

/// Returns the highest level that any of an event's contents reaches, that content (the smallest hash on a tie), and
/// whether two contents are FINAL.
fn level(genesis: &Genesis, votes: &[VoteFact], flagged: CloudSet) -> (Level, Option<Hash>, bool) {
    let confirmed = votes.iter().filter(|vote| vote.verdict == Verdict::Confirm);
    let mut contents: PerVote<Hash> = confirmed.map(|vote| vote.content).collect();
    contents.sort_unstable();
    contents.dedup();

    // A content that is FINAL decides the event. The contents are sorted, so the order of the votes cannot break a tie.
    let mut best: Option<(Level, Hash)> = None;
    let mut finals: usize = 0;
    for &content in &contents {
        let level = content_level(genesis, votes, content, CloudSet::default());
        if level >= Level::Final {
            finals += 1;
            best = best.filter(|(known, _)| *known >= level).or(Some((level, content)));
        }
    }
    let overwritten = mutant!(FinalOverwritten) && contents.len() > 1;
    if let Some((level, content)) = best.filter(|_| !overwritten) {
        return (level, Some(content), finals > 1);
    }

    // Otherwise the event is PENDING while some content can still reach a quorum, with the unconvicted clouds that have
    // not voted. That may be a content which no cloud has voted for yet.
    let voted: CloudSet = votes.iter().map(|vote| vote.cloud).collect();
    let may_vote = |cloud: &usize| !voted.contains(*cloud) && !flagged.contains(*cloud);
    let silent = genesis.weight_of(genesis.everybody().iter().filter(may_vote).collect());
    let voters_for = |content: Hash| votes.iter().filter(move |vote| vote.confirms(content)).map(|vote| vote.cloud);
    let reachable =
        |content: &Hash| silent + genesis.weight_of(voters_for(*content).collect()) >= u64::from(genesis.quorum);
    let open = silent >= u64::from(genesis.quorum) || contents.iter().any(reachable);
    (if open { Level::Pending } else { Level::Quarantined }, None, false)
}

/// The level that the votes for one content prove: SEALED, FINAL, or else PENDING. The clouds in `waived` count as
/// having audited every vote.
fn content_level(genesis: &Genesis, votes: &[VoteFact], content: Hash, waived: CloudSet) -> Level {
    // A Byzantine cloud may have voted for one content in several branches of its forked log. An audit of any of those
    // votes counts as an audit of that cloud's vote.
    let mut audits = [waived; CLOUDS];
    let mut voters = CloudSet::default();
    for vote in votes.iter().filter(|vote| vote.confirms(content)) {
        audits[vote.cloud] = audits[vote.cloud].with(vote.cloud).union(vote.audited_by);
        voters = voters.with(vote.cloud);
    }

    let quorum = if mutant!(QuorumOfOne) { 1 } else { u64::from(genesis.quorum) };
    let mut best = Level::Pending;
    for members in voters.subsets() {
        let audited_by = |all: CloudSet| members.iter().all(|of| audits[of].holds_all(all));
        // FINAL needs a quorum whose members audited each other (PROTOCOL.md section 11). Without the audits, a vote
        // could be lost with its cloud's state, and the event would have no certificate.
        if genesis.weight_of(members) < quorum || !(mutant!(FinalWithoutAudits) || audited_by(members)) {
            continue;
        }

        // SEALED needs every cloud's audit of these votes. Any two quorums share a cloud, and an honest cloud never
        // audits a double vote. So one honest cloud is enough to keep a second content from being SEALED.
        let asked = if mutant!(SealedWithoutTheThird) { members } else { genesis.everybody() };
        best = best.max(if audited_by(asked) { Level::Sealed } else { Level::Final });
    }

    best
}
