//! The first leaves of a successor's log: one for each head of a retired log, and one that ends the list. A cloud
//! stores them only once it holds every head that they name, so no branch is lost with the state of one cloud.

use super::Admitted;
use crate::base::ids::{CloudId, EpochId, Hash};
use crate::base::opening::Opening;
use crate::base::records::{Fatal, Records};
use crate::base::transparency::{Leaf, NoteBody, Open, Predecessor};
use crate::base::wire::sha256;
use crate::finality::evidence;
use crate::finality::ledger::{Ledger, Tx};
use crate::finality::logs::{self, Log, StoredNodes};

/// The most heads that a successor may name.
const MAX_HEADS: usize = 256;

/// How the start of a log relates to a replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FirstLeaves {
    /// The log does not begin as a successor's.
    Ordinary,
    /// The successor is admitted. This many leaves open its log.
    Admitted(usize),
    /// This cloud must first fetch the heads that the leaves name.
    Early,
    /// The leaves are malformed, or leave out something that this cloud holds.
    Invalid,
}

impl FirstLeaves {
    pub(super) fn may_be_stored(self) -> bool {
        matches!(self, Self::Ordinary | Self::Admitted(_))
    }
}

/// What a successor's first leaves state.
struct Named {
    /// Each head, with the range of block numbers from which its votes no longer count.
    heads: Vec<(Predecessor, u32)>,
    /// The range of block numbers in which the successor begins to vote.
    range: u32,
}

impl Named {
    fn leaves(&self, ledger: &Ledger, opening: &Opening) -> Vec<Leaf> {
        let opening = sha256(&opening.bytes(&ledger.fed));
        let config_hash = Hash(ledger.fed.0);
        let leaf = |predecessor, config| Leaf::Open(Open { opening, config, config_hash, predecessor });
        self.heads.iter().map(|(head, range)| leaf(Some(*head), *range)).chain([leaf(None, self.range)]).collect()
    }

    /// Reads the first leaves of the log of `opening`. They must be exactly those that [`Named::leaves`] writes.
    fn read(ledger: &Ledger, opening: &Opening, leaves: &[Leaf]) -> Option<Self> {
        let mut heads = Vec::new();
        for leaf in leaves.iter().take(MAX_HEADS + 1) {
            let Leaf::Open(Open { config: range @ 1.., predecessor, .. }) = leaf else { return None };
            let Some(head) = predecessor else {
                let named = Self { heads, range: *range };
                return leaves.starts_with(&named.leaves(ledger, opening)).then_some(named);
            };
            heads.push((*head, *range));
        }
        None
    }
}

/// Admits a successor, if `leaves` begin its log and this cloud holds the heads that they name. The caller has proven
/// the leaves, and stores them unless the result forbids it.
pub(crate) fn take_first_leaves(
    tx: &mut Tx<'_>,
    (cloud, epoch): &(CloudId, EpochId),
    leaves: &[Leaf],
) -> Result<FirstLeaves, Fatal> {
    let is_named = matches!(leaves.first(), Some(Leaf::Open(open)) if open.config > 0);
    let opening = tx.ledger.opening_of(epoch).filter(|_| is_named && tx.ledger.replacements_before(epoch) > 0);
    let Some(opening) = opening.cloned() else { return Ok(FirstLeaves::Ordinary) };
    let Some(named) = Named::read(tx.ledger, &opening, leaves) else { return Ok(FirstLeaves::Invalid) };

    // Each head must be of a predecessor of this cloud.
    let mut heads = Vec::new();
    for (head, _) in &named.heads {
        let Some(of) = tx.ledger.opening_of(&head.epoch) else { return Ok(FirstLeaves::Early) };
        if of.cloud != *cloud || tx.ledger.replacements_before(&head.epoch) >= tx.ledger.replacements_before(epoch) {
            return Ok(FirstLeaves::Invalid);
        }
        heads.push(*head);
    }

    // Fetch every head first. Otherwise a branch could be lost with the state of one cloud, and with it a vote that the
    // successor must not contradict.
    for head in &heads {
        if tx.ledger.store_with(tx.records, head)?.is_none() {
            tx.ledger.replaced.announced.entry(*epoch).or_insert_with(|| heads.clone());
            return Ok(FirstLeaves::Early);
        }
    }

    // The heads must cover all that this cloud has closed or audited, or the successor could vote against a vote that
    // counts here.
    if !tx.ledger.is_retired(epoch) && !tx.ledger.is_covered(tx.records, &opening, &heads)? {
        return Ok(FirstLeaves::Invalid);
    }

    admit(tx, &opening, &named)?;
    Ok(FirstLeaves::Admitted(heads.len() + 1))
}

/// Opens this cloud's epoch as a successor's, once both other clouds have closed all retired logs and this cloud holds
/// all that they hold. Returns whether it did.
pub(crate) fn open_as_successor(tx: &mut Tx<'_>, opening: &Opening) -> Result<bool, Fatal> {
    let ledger = &*tx.ledger;

    // Voting earlier could contradict a predecessor's vote that another cloud has audited.
    let has_all = ledger.lacking_heads(tx.records)?.iter().all(|head| !ledger.is_own(&head.epoch));
    if !ledger.peers().all(|note| note.is_some_and(|note| ledger.is_final_word(note))) || !has_all {
        return Ok(false);
    }

    // Name the head of every branch of every retired log. A log that an earlier successor has named keeps its range.
    let range = (ledger.cloud().renewals_floor() >> 32) as u32;
    let mut heads = Vec::new();
    for (epoch, retired) in ledger.replaced.retired.iter().filter(|(epoch, _)| ledger.is_own(epoch)) {
        let mirror = &ledger.memory.logs[&(ledger.me.clone(), *epoch)];
        let mirror = Predecessor { epoch: *epoch, size: mirror.size(), root: mirror.frontier.root() };
        let branches = ledger.replaced.branches.values().map(|branch| branch.head).filter(|head| head.epoch == *epoch);
        for head in [mirror].into_iter().chain(branches).filter(|head| head.size > 0) {
            if ledger.store_with(tx.records, &head)?.is_some() {
                heads.push((head, if retired.heads.is_empty() { range } else { retired.range }));
            }
        }
    }

    let named = Named { heads, range };
    let at = (ledger.me.clone(), opening.id(&ledger.fed));
    for leaf in named.leaves(ledger, opening) {
        let log = tx.ledger.memory.logs.get_mut(&at).expect("the recovery began it");
        logs::append(tx.records, &at.0, &at.1, &mut log.frontier, &leaf, &mut tx.ledger.leaf_hashes)?;
    }

    admit(tx, opening, &named).map(|()| true)
}

/// Records the heads that a successor names, and ends its predecessor's conviction.
fn admit(tx: &mut Tx<'_>, opening: &Opening, named: &Named) -> Result<(), Fatal> {
    let ledger = &mut *tx.ledger;
    let cloud = &opening.cloud;
    ledger.replaced.announced.remove(&opening.id(&ledger.fed));

    for (head, range) in &named.heads {
        let Some(retired) = ledger.replaced.retired.get_mut(&head.epoch) else { continue };
        // The range never falls, so a vote that has counted for a block goes on counting.
        if retired.heads.is_empty() {
            retired.range = retired.range.max(*range);
        }
        retired.heads.insert((head.size, head.root));
    }

    if ledger.replaced.admitted.get(cloud).is_none_or(|known| known.epoch < opening.number) {
        ledger.replaced.admitted.insert(cloud.clone(), Admitted { epoch: opening.number, range: named.range });
    }

    // The conviction ends, unless a successor has lied too, or a later one is still awaited.
    let has_lied = ledger.memory.frozen.iter().any(|(of, epoch)| of == cloud && !ledger.is_retired(epoch));
    if !has_lied && !ledger.awaits_successor(cloud) {
        ledger.memory.flagged.remove(cloud);
    }

    // Heads on two branches show a fork, even if the replacement came before a conviction.
    let mut is_new_fork = false;
    for (one, _) in &named.heads {
        for (other, _) in named.heads.iter().filter(|(it, _)| it.epoch == one.epoch && it.size <= one.size) {
            is_new_fork |=
                !ledger.extends(tx.records, one, other)? && ledger.memory.frozen.insert((cloud.clone(), one.epoch));
        }
    }

    if is_new_fork { evidence::touch_unsettled(tx, cloud) } else { evidence::touch_all_below_final(tx) }
}

impl Ledger {
    /// Whether the successor to which this epoch belongs names a head, in the first leaves of one of its stored logs.
    pub(super) fn has_named(
        &self,
        records: &dyn Records,
        (cloud, epoch): (&CloudId, &EpochId),
        head: &Predecessor,
    ) -> Result<bool, Fatal> {
        let names_it = |leaf: &Leaf| matches!(leaf, Leaf::Open(open) if open.predecessor == Some(*head));
        for (_, own) in self.epochs.iter().filter(|(of, _)| of == cloud) {
            if self.replacements_before(own) == self.replacements_before(epoch)
                && (StoredNodes { records, cloud, epoch: own }).leaves(0, MAX_HEADS as u64)?.iter().any(names_it)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_own(&self, epoch: &EpochId) -> bool {
        self.opening_of(epoch).is_some_and(|opening| opening.cloud == self.me)
    }

    /// The latest checkpoint of each other cloud, or `None` for a cloud without one that counts.
    fn peers(&self) -> impl Iterator<Item = Option<&NoteBody>> {
        let others = self.genesis.clouds().filter(|cloud| **cloud != self.me);
        others.map(|cloud| self.note(cloud).map(|note| &note.body).filter(|body| !self.is_retired(&body.origin.epoch)))
    }

    /// Whether a peer's checkpoint closes every retired log of this cloud, so that the peer audits no more of them.
    /// This cloud must also know every epoch that the peer knows, or it would begin in a range of block numbers that is
    /// in use.
    fn is_final_word(&self, note: &NoteBody) -> bool {
        let is_closed = |epoch: &EpochId| note.closings.iter().any(|closing| closing.epoch == *epoch);
        self.replaced.retired.keys().filter(|epoch| self.is_own(epoch)).all(is_closed)
            && note.closings.iter().any(|closing| closing.cloud == self.me)
            && note.closings.iter().all(|closing| {
                self.opening_of(&closing.epoch).is_some()
                    && self.memory.current.get(&closing.cloud) != Some(&closing.epoch)
            })
    }

    /// While this cloud waits to open as a successor: the heads of its retired logs that the other clouds have closed
    /// or audited.
    pub(super) fn heads_of_peers(&self) -> Vec<Predecessor> {
        let notes = self.peers().flatten().filter(|_| self.is_recovering() && self.awaits_successor(&self.me));
        let heads = notes.flat_map(|note| {
            let closed = note.closings.iter().map(|it| Predecessor { epoch: it.epoch, size: it.size, root: it.root });
            closed.chain(note.audits.iter().map(|it| Predecessor { epoch: it.epoch, size: it.size, root: it.root }))
        });
        heads.filter(|head| head.size > 0 && self.is_own(&head.epoch)).collect()
    }

    /// Whether the heads that a successor names include every leaf that this cloud has closed or audited in the
    /// cloud's earlier logs. Otherwise the successor could vote against a vote that counts here.
    fn is_covered(&self, records: &dyn Records, successor: &Opening, heads: &[Predecessor]) -> Result<bool, Fatal> {
        for closing in self.memory.closings.iter().filter(|closing| closing.cloud == successor.cloud) {
            let epoch = closing.epoch;
            if !self.is_retired(&epoch) && self.opening_of(&epoch).is_some_and(|it| it.number >= successor.number) {
                continue;
            }

            // The longer of this cloud's closing and its audit must lie on the branch of a named head.
            let audit = |log: &Log| log.audits.get(&self.me).copied();
            let audited = self.memory.logs.get(&(closing.cloud.clone(), epoch)).and_then(audit);
            let (size, root) = audited.into_iter().fold((closing.size, closing.root), Ord::max);
            let mut is_under = size == 0;
            for head in heads.iter().filter(|head| head.epoch == epoch && head.size >= size) {
                is_under |= self.extends(records, head, &Predecessor { epoch, size, root })?;
            }
            if !is_under {
                return Ok(false);
            }
        }

        Ok(true)
    }

    /// Whether this cloud stores `head`, and `earlier` on the same branch.
    fn extends(&self, records: &dyn Records, head: &Predecessor, earlier: &Predecessor) -> Result<bool, Fatal> {
        self.store_with(records, head)?.map_or(Ok(false), |store| self.holds_in(records, &store, earlier))
    }
}
