//! The register's work after each command, in steps. `State::apply` settles event levels between them, because a vote
//! changes levels, and a motion that becomes FINAL gives the register more to do.

use super::super::advance::effect;
use super::apply::Register;
use super::{Changed, Effect, Fact, Kinds, LINKS, MOTIONS, restore};
use crate::base::records::Fatal;
use crate::base::time::WallMillis;
use crate::domains::view::Facts;
use crate::finality::ledger::{self, Tx};

pub(super) struct Round<'a> {
    register: &'a mut Register,
    kinds: &'a dyn Kinds,
    /// This cloud's wall clock, if the command carries it.
    wall: Option<WallMillis>,
    /// How many of this command's facts (`tx.facts`) the register has already scanned for newly accepted events.
    noticed: usize,
    changed: Changed,
    /// Whether this command may still replay a page. Only a tick does, so that other commands stay short.
    may_replay: bool,
    /// Whether that page lacks a body, or cannot be executed.
    is_blocked: bool,
}

impl<'a> Round<'a> {
    /// Starts the register's work after a command: records the changes, blocks and votes that arrived with the command.
    pub fn begin(
        register: &'a mut Register,
        tx: &mut Tx<'_>,
        kinds: &'a dyn Kinds,
        wall: Option<WallMillis>,
    ) -> Result<Self, Fatal> {
        let mut noticed = 0;
        register.notice_events(tx, kinds, &mut noticed)?;
        register.take_proposers(tx)?;
        register.wake_if_due(tx);

        let may_replay = std::mem::take(&mut register.index.is_tick);
        Ok(Self { register, kinds, wall, noticed, changed: Changed::new(), may_replay, is_blocked: false })
    }

    /// Whether the command left the register with nothing to do.
    pub fn is_idle(&self) -> bool {
        !self.register.work.is_due
    }

    /// Writes the register's next block if it is this cloud's turn to do so.
    pub fn write_link(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        let Some(at) = self.wall else { return Ok(()) };
        self.register.update_pace(tx, self.wall)?;
        self.register.report_overdue(tx, at)?;
        self.register.write(tx, self.kinds, at)
    }

    /// Votes for every block that this cloud may vote for now.
    pub fn vote(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        self.register.notice_events(tx, self.kinds, &mut self.noticed)?;
        self.register.update_pace(tx, self.wall)?;
        while self.register.vote(tx, self.kinds, self.wall)? {}
        Ok(())
    }

    /// Queues for the next block the proposals that became FINAL according to the facts from position `from` on.
    /// Returns whether any was queued.
    pub fn take_motions(&mut self, tx: &mut Tx<'_>, from: usize) -> Result<bool, Fatal> {
        let waiting = self.register.waiting();
        for at in from..tx.facts.len() {
            if let ledger::Fact::LevelChanged { tenant, key, .. } = &tx.facts[at]
                && key.source() == MOTIONS
                && tenant.as_str() == LINKS
                && let Ok(id) = key.id().parse()
            {
                self.register.take_motion(tx, id)?;
            }
        }
        Ok(self.register.waiting() > waiting)
    }

    /// Executes the blocks that are in force. Returns whether the register advanced, which may let this cloud vote for
    /// more blocks.
    pub fn execute(&mut self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>) -> Result<bool, Fatal> {
        if !self.register.replay.is_running() {
            return self.register.execute_in_force(tx, self.kinds, facts, &mut self.changed);
        }

        if std::mem::take(&mut self.may_replay) {
            self.is_blocked = !self.register.replay_page(tx, self.kinds, facts, &mut self.changed)?;
        }
        Ok(!self.register.replay.is_running())
    }

    /// Schedules the register's next timer tick (`Command::Go`), and returns the objects that changed.
    pub fn finish(self, tx: &mut Tx<'_>, facts: &mut dyn Facts<Fact>) -> Result<Vec<Effect>, Fatal> {
        let Self { register, kinds, wall, changed, is_blocked, .. } = self;
        register.take_deferred(tx, kinds)?;
        register.work.is_due = false;
        let expiry = register.expire(tx)?;
        let tick = register.store_pace(tx)?;

        // The time of this cloud's turn to write a block.
        let known = if register.may_need_block(tx) { register.counted(tx)? } else { Vec::new() };
        let turn = register.turn(tx, &known)?.map(|turn| turn.from);

        // A vote on the first block after a restore needs the wall clock, which the next tick carries.
        let needs_clock = wall.is_none()
            && register.may_vote(tx)
            && restore::follows(tx, register.head().place)?
            && !register.votable(tx, &register.counted(tx)?)?.is_empty();

        // Work that needs no delay. A blocked replay does not count, or ticks would follow each other without a pause.
        let is_replaying = register.replay.is_running();
        let is_behind = if is_replaying { !is_blocked } else { register.work.is_behind };
        let is_due = needs_clock || register.awaits_clock(tx)? || is_behind || register.has_to_learn(tx.records)?;

        // A time that moved with every command would keep restarting the node's timer.
        let earlier = register.due.filter(|due| is_replaying && *due < tx.ledger.now());
        let at_once = is_due.then_some(earlier.unwrap_or(tx.ledger.now()));
        register.due = [turn, register.held_back(tx, &known)?, at_once, expiry, tick].into_iter().flatten().min();

        changed.into_iter().map(|(id, why)| effect(tx, kinds, facts, id, &why)).collect()
    }
}
