//! One cloud's state in the protocol, and the rules by which it changes.

use super::block::{Block, BlockId, Era, Rank, Term};
use super::host::{Chain, Context, Standing};
use super::relay::{Inbox, Report};
use super::statement::{Signed, Statement};
use super::timer::{Deadlines, Timer};
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::records::Fatal;
use crate::base::time::Millis;
use serde::{Deserialize, Serialize};

/// One cloud's part in ordering blocks. Its size is bounded, whatever the peers send.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orderer {
    /// This cloud's index in the genesis.
    pub(super) me: usize,
    pub(super) term: Term,
    pub(super) lock: Rank,
    /// Whether the cloud has lost its state, and does not know its lock yet.
    is_recovering: bool,

    // The cloud's latest statements. Each counts only once its nodes have signed it.
    /// The block that its `Enter` names.
    entered_with: BlockId,
    has_complained: bool,
    pub(super) offered: Option<Block>,
    pub(super) accepted: Option<BlockId>,

    // The highest blocks that it holds.
    pub(super) certified: BlockId,
    pub(super) in_force: BlockId,
    pub(super) sealed: BlockId,

    pub(super) relayed: Vec<Signed>,
    pub(super) inboxes: [Inbox; CLOUDS],
    timer: Timer,
}

/// The caller has verified every statement with [`Signed::is_valid`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// A peer's latest report. Statements of later eras are dropped, so the caller repeats it after each new era.
    Report { peer: usize, report: Report },
    /// This cloud's nodes have signed one of its [unsigned](Orderer::unsigned) statements.
    Signed(Signed),
    /// The cloud has learnt of a renewal or a root update.
    Era(Era),
    /// A deadline has passed, or the context or the chain has changed.
    Tick,
}

/// How far the next block has come at one cloud.
#[derive(Debug, Clone, Copy)]
pub enum Stage<'a> {
    /// The cloud has yet to learn its lock from both peers.
    Recovering,
    /// Its nodes have not signed its latest statement.
    Signing,
    /// It has no offer of the leader.
    Offering,
    /// It has not accepted this offer.
    Checking(&'a Block),
    /// It has offered or accepted the block, and lacks the accepts of a quorum.
    Accepting,
}

impl Orderer {
    /// Rule 11: starts a cloud that has all its state. `lock` is the highest legacy block that it has executed, or has
    /// voted for and knows a quorum for. In a new cluster it is the default id.
    pub fn start(me: usize, era: Era, lock: BlockId, now: Millis) -> Self {
        let lock = if mutant!(OrderingLegacyLockForgotten) { BlockId::default() } else { lock };
        let mut timer = Timer::default();
        timer.enter_term(now);

        Self {
            me,
            term: Term { era, number: 0 },
            lock: lock.rank,
            is_recovering: false,
            entered_with: lock,
            has_complained: false,
            offered: None,
            accepted: None,
            certified: lock,
            in_force: BlockId::default(),
            sealed: BlockId::default(),
            relayed: Vec::new(),
            inboxes: Default::default(),
            timer,
        }
    }

    /// Begins rule 10 in a renewed or restored cloud, or a successor. Its new epoch is part of `era`. A restored cloud
    /// keeps its certified blocks, because its peers may have no others.
    pub fn begin_recovery(&mut self, era: Era, now: Millis) {
        self.is_recovering = true;
        self.accepted = None;
        self.lock = self.certified.rank;
        self.change_era(era, now);
    }

    pub fn term(&self) -> Term {
        self.term
    }

    pub fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    /// The highest certified block that the cloud holds.
    pub fn certified(&self) -> BlockId {
        self.certified
    }

    /// What the cloud waits for, if it has an item to order. No rule depends on this.
    pub fn stage(&self, executed: BlockId) -> Stage<'_> {
        let is_open = |block: BlockId| block.term() == Some(self.term) && block.rank > executed.rank;
        if self.is_recovering {
            Stage::Recovering
        } else if self.unsigned().iter().any(|statement| statement.term() == Some(self.term)) {
            Stage::Signing
        } else if let Some(offer) = self.leaders_offer() {
            Stage::Checking(offer)
        } else if self.own_statements().iter().filter_map(Statement::block).any(is_open) {
            Stage::Accepting
        } else {
            Stage::Offering
        }
    }

    /// The statements that this cloud's nodes are to sign, once Raft has committed the step that made them.
    pub fn unsigned(&self) -> Vec<Statement> {
        let mut statements = self.own_statements();
        statements.retain(|statement| !self.signers(*statement).contains(self.me));
        statements
    }

    /// Takes one input, and applies every rule. Returns the time at which the next [`Input::Tick`] is due, if any.
    pub fn step(
        &mut self,
        input: Input,
        context: &Context<'_>,
        chain: &mut dyn Chain,
    ) -> Result<Option<Millis>, Fatal> {
        match input {
            Input::Report { peer, report } => self.receive(peer, report, chain)?,
            Input::Signed(signed) => self.relayed.insert(0, signed),
            Input::Era(era) if era != self.term.era && era.includes(&self.term.era) => {
                self.change_era(era, context.now);
            }
            Input::Era(_) | Input::Tick => {}
        }

        // The cloud first catches up with what the others have said.
        self.change_term(context.now);
        let held = self.held_blocks(chain)?;
        self.execute(&held, context, chain)?;
        self.recover(context);

        // Its own statements count only once they are signed, so none of them affects the rules above in this step.
        let mut next_tick = None;
        if !self.is_recovering {
            let deadlines = self.timer.deadlines(context, self.term.leader(), chain.waiting_since()?);
            self.accept(&held, context, chain)?;
            self.offer(&deadlines, context, chain)?;
            self.complain(&deadlines, context.now);
            next_tick = self.next_tick(&deadlines, context.now);
        }

        self.relay();
        Ok(next_tick)
    }

    /// Rule 1: the certified blocks that count, in ascending order.
    fn held_blocks(&self, chain: &dyn Chain) -> Result<Vec<BlockId>, Fatal> {
        let mut held = Vec::new();

        // A block of a later term would be no parent for one of this term, and yet displace the highest certified one.
        for block in self.known_blocks().into_iter().filter(|block| block.term() <= Some(self.term)) {
            if self.is_certified(&block, chain)?
                && (chain.standing(&block)? == Standing::Held || mutant!(OrderingUnheldCounts))
            {
                held.push(block);
            }
        }
        Ok(held)
    }

    /// Whether two clouds stand behind a block, so that a correct one has offered or checked it.
    pub(super) fn is_certified(&self, block: &BlockId, chain: &dyn Chain) -> Result<bool, Fatal> {
        // A legacy block has no statements. A peer's word must not do, or a faulty cloud could invent one.
        let Some(term) = block.term() else {
            return Ok(*block == self.certified || chain.is_agreed(block)? || mutant!(OrderingLegacyBlockBelieved));
        };

        let has_follower = self.signers(Statement::Accept(*block)).iter().any(|cloud| cloud != term.leader());
        Ok((has_follower || mutant!(OrderingOfferCertifies)) && self.is_offered(*block))
    }

    /// Rule 2: enters the next term once two clouds complain about this one, or about the same later one.
    fn change_term(&mut self, now: Millis) {
        let complained_about = self.known().filter_map(|signed| match signed.statement {
            Statement::Complain(term) if term >= self.term => Some(term),
            _ => None,
        });

        // One of two clouds is correct, so a faulty one neither ends a term alone nor skips a correct leader's.
        let needed = if mutant!(OrderingOneComplaint) { 1 } else { 2 };
        let ended = complained_about.filter(|term| self.signers(Statement::Complain(*term)).iter().count() >= needed);
        if let Some(term) = ended.max() {
            self.enter(term.next(), now);
        }
    }

    fn change_era(&mut self, era: Era, now: Millis) {
        // A renewed peer may no longer have the blocks that it has named.
        for peer in self.peers().filter(|peer| era.epochs[*peer] != self.term.era.epochs[*peer]) {
            self.inboxes[peer] = Inbox::default();
        }
        self.enter(Term { era, number: 0 }, now);
    }

    fn enter(&mut self, term: Term, now: Millis) {
        self.term = term;
        self.has_complained = false;
        self.offered = None;
        self.timer.enter_term(now);

        // An accept that is not signed yet has certified nothing, but it binds this cloud already.
        let unsigned = self.accepted.filter(|block| block.rank > self.certified.rank);
        self.entered_with = unsigned.filter(|_| !mutant!(OrderingEnterOmitsLock)).unwrap_or(self.certified);
    }

    /// Rule 3: the leader offers an empty block, and then extends each of its blocks that has come into force.
    fn offer(&mut self, deadlines: &Deadlines, context: &Context<'_>, chain: &mut dyn Chain) -> Result<(), Fatal> {
        if self.term.leader() != self.me {
            return Ok(());
        }

        let block = match &self.offered {
            None if self.may_begin_term(deadlines, context.now) => self.first_block(self.certified, chain)?,
            None => return Ok(()),
            Some(last) => {
                // One block at a time, so that the term has one chain, and each block names its parent's results.
                if chain.executed().block != last.id() {
                    return Ok(());
                }

                let items = chain.waiting_items()?;
                if items.is_empty() {
                    return Ok(());
                }
                self.next_block(items, context, chain)?
            }
        };

        chain.store(&block)?;
        self.offered = Some(block);
        Ok(())
    }

    fn may_begin_term(&self, deadlines: &Deadlines, now: Millis) -> bool {
        // A parent below the lock could displace a block that is sealed with this cloud's accept.
        if self.certified.rank < self.lock && !mutant!(OrderingLeaderIgnoresLock) {
            return false;
        }

        // A follower refuses a parent below its own lock, which would waste the term. A faulty one can stay silent.
        let is_heard =
            |peer| self.entered_blocks(peer).any(|(term, rank)| term == self.term && rank <= self.certified.rank);
        let has_heard_all = self.peers().all(|peer| is_heard(peer) || deadlines.suspects.contains(peer));
        has_heard_all || now >= deadlines.offer || mutant!(OrderingLeaderDoesNotWait)
    }

    /// Rule 4: accepts the lowest certified block of this term above the lock, or else a valid offer.
    fn accept(&mut self, held: &[BlockId], context: &Context<'_>, chain: &mut dyn Chain) -> Result<(), Fatal> {
        // A cloud that signs slowly would otherwise replace each accept before it is signed, and never complete a seal.
        let last = self.accepted.filter(|block| block.term() == Some(self.term));
        if last.is_some_and(|block| !self.signers(Statement::Accept(block)).contains(self.me)) {
            return Ok(());
        }

        // After its `Enter`, a cloud accepts no block of an earlier term. A correct cloud has checked a certified one.
        let is_current = |block: &&BlockId| {
            block.term() == Some(self.term) || block.term().is_some() && mutant!(OrderingEarlierTermAccepted)
        };
        if let Some(block) = held.iter().filter(is_current).find(|block| block.rank > self.lock) {
            self.lock_on(*block);
            return Ok(());
        }

        // A certified parent that is not below the lock descends from every block that this cloud helped to seal.
        let Some(offer) = self.leaders_offer() else { return Ok(()) };
        let is_parent_safe = offer.parent.rank >= self.lock || mutant!(OrderingLockIgnored);
        if is_parent_safe && held.contains(&offer.parent) && self.is_valid(offer, context, chain)? {
            chain.store(offer)?;
            self.lock_on(offer.id());
        }
        Ok(())
    }

    fn lock_on(&mut self, block: BlockId) {
        self.lock = block.rank;
        self.accepted = Some(block);
    }

    /// Rule 6: executes the highest block in force, and seals the highest block that has a seal.
    fn execute(&mut self, held: &[BlockId], context: &Context<'_>, chain: &mut dyn Chain) -> Result<(), Fatal> {
        for block in held {
            if block.rank > self.certified.rank {
                self.certified = *block;
            }

            let accepts = self.signers(Statement::Accept(*block));
            if !context.genesis.is_quorum(accepts) {
                continue;
            }
            if block.outranks(&self.in_force) {
                self.in_force = *block;
            }
            if block.rank > self.sealed.rank && is_seal(block, accepts, chain) {
                self.sealed = *block;
            }
        }

        if self.in_force.outranks(&chain.executed().block) {
            chain.execute(&self.in_force)?;
        }

        // The highest block in force descends from every seal, so a cloud that has reached it has executed the seal.
        let executed = chain.executed().block;
        if executed == self.in_force && self.sealed.rank > chain.sealed().rank {
            let accept = Statement::Accept(self.sealed);
            let by = |cloud| self.known().find(|it| it.statement == accept && it.cloud == cloud).cloned();
            chain.seal(&self.sealed, &Vec::from_iter((0..CLOUDS).filter_map(by)))?;
        }

        if executed.term() == Some(self.term) {
            self.timer.note_block_of_term();
        }
        Ok(())
    }

    /// Rule 7: complains if it suspects the leader, or has waited too long for the term's first block or for an item.
    fn complain(&mut self, deadlines: &Deadlines, now: Millis) {
        // The leader complains too, because its correct follower needs a second complaint.
        let is_exempt = self.term.leader() == self.me && mutant!(OrderingLeaderNeverComplains);
        if !self.has_complained && !is_exempt && deadlines.complaint.is_some_and(|at| at <= now) {
            self.has_complained = true;
            self.timer.note_complaint(now);
        }
    }

    /// Rule 10: a cloud that has lost its state takes its lock from both peers.
    fn recover(&mut self, context: &Context<'_>) {
        if !self.is_recovering || !context.may_vote {
            return;
        }

        // Whatever its earlier epoch helped into force, one peer accepted before it entered this era. Either peer can
        // be that one, and after its `Enter` it adds no accept to the earlier epoch's.
        let mut lock = self.lock;
        for peer in self.peers() {
            let named = self.entered_blocks(peer).filter(|(term, _)| term.era == self.term.era).map(|(_, rank)| rank);
            match named.filter(|rank| *rank <= self.certified.rank).max() {
                Some(rank) => lock = lock.max(rank),
                None if mutant!(OrderingRecoversFromOnePeer) && peer == (self.me + 1) % CLOUDS => {}
                None => return,
            }
        }

        // Its highest certified block may be higher and of this term. As the lock, that one could never be sealed.
        self.lock = lock;
        self.is_recovering = false;
    }

    /// The latest statement of each kind, whether or not it is signed yet.
    pub(super) fn own_statements(&self) -> Vec<Statement> {
        let mut statements = vec![Statement::Enter { term: self.term, highest: self.entered_with }];
        statements.extend(self.has_complained.then_some(Statement::Complain(self.term)));
        statements.extend(self.offered.as_ref().map(|block| Statement::Offer(block.id())));
        statements.extend(self.accepted.map(Statement::Accept));
        statements
    }

    /// The terms that a peer says it has entered, each with the rank of the block that it named. No cloud relays these
    /// statements, so the other peer cannot pass off an old one, or one under retired keys.
    fn entered_blocks(&self, peer: usize) -> impl Iterator<Item = (Term, Rank)> {
        let own = self.inboxes[peer].statements().filter(move |signed| signed.cloud == peer);
        own.filter_map(|signed| match signed.statement {
            Statement::Enter { term, highest } => Some((term, highest.rank)),
            _ => None,
        })
    }

    fn next_tick(&self, deadlines: &Deadlines, now: Millis) -> Option<Millis> {
        let offer = (self.term.leader() == self.me && self.offered.is_none()).then_some(deadlines.offer);
        let complaint = deadlines.complaint.filter(|_| !self.has_complained);
        offer.into_iter().chain(complaint).filter(|at| *at > now).min()
    }

    fn peers(&self) -> impl Iterator<Item = usize> + use<> {
        let me = self.me;
        (0..CLOUDS).filter(move |cloud| *cloud != me)
    }
}

/// Whether every cloud that can be correct has accepted a block. The caller has checked that they form a quorum.
fn is_seal(block: &BlockId, accepts: CloudSet, chain: &dyn Chain) -> bool {
    let Some(Term { era, .. }) = block.term() else { return false };
    let is_waived = |cloud| chain.is_convicted(cloud, era.epochs[cloud]) || mutant!(OrderingQuorumSeals);
    (0..CLOUDS).all(|cloud| accepts.contains(cloud) || is_waived(cloud))
}
