//! The three rules of `mod.rs`, as pure functions of the known votes.
//!
//! - Rules 1 and 2 say which blocks a cloud may vote for: [`votable_from_lock`], and [`votable_tip`] for a late vote.
//! - Rule 3 says which blocks are in force, and which are sealed: [`in_force_with_locks`].

use super::link::Place;
use crate::base::genesis::{CLOUDS, CloudSet, Genesis};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A block and the votes that this cloud knows for it. Votes may arrive before the block's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Known {
    pub place: Place,
    /// The parent block, or `None` until the block's content has arrived.
    pub parent: Option<Place>,
    /// For each cloud, by its index: the clouds that audited that cloud's vote for this block, or `None` if that cloud
    /// has not voted for the block.
    pub votes: [Option<CloudSet>; CLOUDS],
}

impl Known {
    pub(super) fn voters(&self) -> CloudSet {
        (0..CLOUDS).filter(|cloud| self.votes[*cloud].is_some()).collect()
    }

    pub(super) fn has_quorum(&self, genesis: &Genesis) -> bool {
        genesis.is_quorum(self.voters())
    }

    fn may_be_parent(&self, genesis: &Genesis) -> bool {
        self.has_quorum(genesis)
    }

    /// Whether every cloud in `members` voted for this block, and every cloud in `by` audited those votes.
    fn is_audited(&self, members: CloudSet, by: CloudSet) -> bool {
        members.iter().all(|of| self.votes[of].is_some_and(|audits| audits.with(of).holds_all(by)))
    }

    /// The quorums that make this block FINAL: their members voted for it and audited each other's votes.
    fn final_by(&self, genesis: &Genesis) -> impl Iterator<Item = CloudSet> {
        let all = self.voters().subsets();
        all.filter(|members| genesis.is_quorum(*members) && self.is_audited(*members, *members))
    }

    /// The sort key among conflicting blocks: the higher number wins, then the smaller hash.
    fn rank(&self) -> (u64, Reverse<Place>) {
        rank(self.place)
    }
}

/// Whether block `this` wins over block `other`: the higher number wins, then the smaller hash. Honest clouds thus
/// choose the same branch after a fork (ordering.md, "Byzantine and renewed clouds").
pub fn goes_before(this: Place, other: Place) -> bool {
    rank(this) > rank(other)
}

fn rank(place: Place) -> (u64, Reverse<Place>) {
    (place.number, Reverse(place))
}

/// The tip, which a writer extends (ordering.md, "Rules"): the highest block with matching votes of a quorum,
/// whether or not it is FINAL or in force. Model checking shows that requiring a FINAL parent fails.
pub fn tip(genesis: &Genesis, known: &[Known], head: Place) -> Place {
    highest(known.iter().filter(|block| block.may_be_parent(genesis)), head)
}

fn highest<'a>(blocks: impl Iterator<Item = &'a Known>, head: Place) -> Place {
    blocks.map(|block| block.place).chain([head]).max_by_key(|place| rank(*place)).expect("the head is one")
}

/// The lock of cloud `me` (ordering.md, rule 2): the highest block with a quorum that may be in force or sealed on its
/// word. That excludes a block that it did not vote for, or that a later vote of its own has skipped.
fn lock(genesis: &Genesis, known: &[Known], head: Place, me: usize, locks_all: &dyn Fn(Place) -> bool) -> Place {
    let mut own = Vec::from_iter(known.iter().filter(|block| block.votes[me].is_some()));
    own.retain(|block| block.place.number > head.number);

    // A later vote for a block with a lower parent passes over this number. Rule 3 then no longer counts this cloud for
    // it, so it need not lock the cloud.
    let is_skipped = |number: u64| {
        own.iter().any(|later| later.place.number > number && later.parent.is_some_and(|it| it.number < number))
    };
    let locks =
        |block: &&Known| locks_all(block.place) || (block.votes[me].is_some() && !is_skipped(block.place.number));

    highest(known.iter().filter(|block| block.may_be_parent(genesis)).filter(locks), head)
}

/// The tip, if cloud `me` can still add its vote. The tip has its quorum already, so that vote only helps to seal it.
pub fn votable_tip<'a>(genesis: &Genesis, known: &'a [Known], head: Place, me: usize) -> Option<&'a Known> {
    let tip = tip(genesis, known, head);

    // Rule 1 holds for this vote too: the tip must be above every number that this cloud has voted for.
    let is_next = known.iter().all(|block| block.votes[me].is_none() || block.place.number < tip.number);
    known.iter().find(|block| is_next && block.place == tip && block.has_quorum(genesis))
}

/// The blocks that cloud `me` may vote for (ordering.md, rules 1 and 2), in the order of `known`: those numbered above
/// all that it has voted for, whose parent has a quorum of votes and is no lower than its lock. `locks_all` says
/// whether a block with a quorum locks a cloud that did not vote for it.
pub fn votable_from_lock<'a>(
    genesis: &Genesis,
    known: &'a [Known],
    head: Place,
    me: usize,
    locks_all: &dyn Fn(Place) -> bool,
) -> Vec<&'a Known> {
    let lock = lock(genesis, known, head, me, locks_all);

    // Rule 1: a cloud votes only for a block number above all that it has voted for. Otherwise two blocks with one
    // number could both get a quorum, or a cloud could vote for a block that it has already passed over by voting for a
    // higher, competing one.
    let own = || known.iter().filter(|block| block.votes[me].is_some()).map(|block| block.place.number);
    let highest = own().max();
    let is_next = |number: u64| Some(number) > highest;

    // Rule 2: a block's parent must have a quorum, and be no lower than the lock. Otherwise a later block could branch
    // off below a block in force, and an acknowledged change would be lost.
    let goes_on = |parent: Place| {
        parent == lock
            || goes_before(parent, lock)
                && known.iter().any(|block| block.place == parent && block.may_be_parent(genesis))
    };

    known.iter().filter(|block| is_next(block.place.number) && block.parent.is_some_and(goes_on)).collect()
}

/// The blocks in descending rank, each with the clouds that passed over it: they voted for a higher block that does not
/// descend from it (ordering.md, rule 3). A vote for a block whose content has not arrived also counts, because its
/// parent is unknown.
fn with_passed_over(known: &[Known]) -> impl Iterator<Item = (&Known, CloudSet)> {
    let mut ranked = Vec::from_iter(known);
    ranked.sort_unstable_by_key(|block| Reverse(block.rank()));

    // The voters of the blocks above the current number, by their first ancestor that is not above it. `None` stands
    // for an unknown ancestor.
    let mut branches = BTreeMap::<Option<Place>, CloudSet>::new();
    let mut above = 0;
    (0..ranked.len()).map(move |at| {
        let block = ranked[at];

        // Each higher block hands its voters, and those of its descendants, down to its parent.
        while ranked[above].place.number > block.place.number {
            let higher = ranked[above];
            let descendants = branches.remove(&Some(higher.place)).unwrap_or_default();
            let voters = branches.entry(higher.parent).or_default();
            *voters = voters.union(descendants).union(higher.voters());
            above += 1;
        }

        // An ancestor that is still above this number is not among the known blocks, so its branch ends there.
        while let Some(broken) =
            branches.last_entry().filter(|it| it.key().is_some_and(|it| it.number > block.place.number))
        {
            let voters = broken.remove();
            branches.entry(None).and_modify(|all| *all = all.union(voters)).or_insert(voters);
        }

        // Every branch that does not lead to this block passes over it.
        let others = branches.iter().filter(|(ancestor, _)| **ancestor != Some(block.place));
        (block, others.fold(CloudSet::default(), |all, (_, voters)| all.union(*voters)))
    })
}

/// The clouds that passed over the block `at`, which must be among the known ones.
pub fn passed_over(known: &[Known], at: Place) -> CloudSet {
    with_passed_over(known).find(|(block, _)| block.place == at).map(|(_, passed)| passed).unwrap_or_default()
}

/// Whether these clouds need no other's word for a block numbered `from` or higher: they voted for it, audited each
/// other's votes, and have not passed it over.
pub(super) fn is_shared(known: &[Known], clouds: CloudSet, from: u64) -> bool {
    let mut higher = with_passed_over(known).take_while(|(block, _)| block.place.number >= from);
    higher.any(|(block, passed)| block.is_audited(clouds, clouds) && passed.iter().all(|cloud| !clouds.contains(cloud)))
}

/// Returns the highest block in force and the highest sealed block.
///
/// A block is in force once a quorum has voted for it, audited those votes, and not passed it over, that is, not voted
/// for a higher block that does not descend from it (ordering.md, rule 3). It is sealed once every unconvicted cloud
/// has audited the votes and none has passed it over. Unless the block `locks_all`, each must also have voted for it.
pub fn in_force_with_locks(
    genesis: &Genesis,
    known: &[Known],
    convicted: CloudSet,
    locks_all: &dyn Fn(Place) -> bool,
) -> (Option<Place>, Option<Place>) {
    let honest: CloudSet = genesis.everybody().iter().filter(|cloud| !convicted.contains(*cloud)).collect();

    let mut best = None;
    for (block, passed) in with_passed_over(known).filter(|(block, _)| block.parent.is_some()) {
        // Rule 3: a block is not in force merely because it is FINAL. A voter that passed over this block, by voting
        // for a higher one that does not descend from it, may have helped a conflicting block to a quorum, and clouds
        // would then execute different changes.
        let stays = |members: CloudSet| members.iter().all(|cloud| !passed.contains(cloud));
        if !block.final_by(genesis).any(&stays) {
            continue;
        }
        best = best.or(Some(block.place));

        // Sealing needs the word of every unconvicted cloud, because a Byzantine cloud can be the only one that two
        // quorums share. Each must also be locked on the block, or rule 2 would still let it vote for another branch.
        let is_audited_by_all = |members: CloudSet| honest.holds_all(members) && block.is_audited(members, honest);
        let are_locked = locks_all(block.place) || block.voters().holds_all(honest);
        if are_locked && stays(honest) && block.final_by(genesis).any(is_audited_by_all) {
            return (best, Some(block.place));
        }
    }

    (best, None)
}
