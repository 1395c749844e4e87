//! **Frozen.** The protocol by which rules 12 and older ordered blocks as events. It runs only while a node applies Raft
//! entries from before rules 13 again, and must then cast exactly the same votes. Do not mend or extend it.
//!
//! Its only entries are [`apply`], [`before_learning`] and [`settle`]. Their callers first check the rules, and
//! `state-machine/tests/house.rs` checks that there are no others.
//!
//! Comments here cite three rules by number. Their other references are to `docs/internals/ordering.md` of release 0.5.0.
//!
//! - Rule 1: a cloud votes at most once per block number, in ascending order.
//! - Rule 2: a cloud votes only for a block whose parent has a quorum of votes and is no lower than the cloud's *lock*,
//!   or for the highest block that has a quorum (its *tip*). It never rejects a block.
//! - Rule 3: a cloud *passes over* a block when it votes for a higher block that does not descend from it. A block is in
//!   force, with all its ancestors, once a quorum has voted for it, audited those votes, and not passed it over.

mod advance;
mod answers;
mod expiry;
mod handover;
mod index;
mod leader;
mod old_proposals;
mod order;
mod pace;
mod replay;
mod restore;
mod round;
mod successor;
mod switch;
mod turn;
mod versions;
mod vote;

pub(super) use index::Index;
pub(super) use pace::Pace;
pub use switch::Switch;

use super::apply::{Register, has_seal_rules};
use super::{
    CHANGES, Changed, Command, Effect, Fact, Kinds, LINKS, MAX_CHANGES, MAX_JUMP, MAX_LINK_BYTES, MAX_WAIT_MS, MOTIONS,
    SECRETS, SYSTEM, VALIDATED_SINCE, accounts, apply, change, link, link_at, motion, objects, proposal_age, rules,
    waiting,
};
use crate::base::records::Fatal;
use crate::base::rules::{FINAL_SEALS_SINCE, TERMS_SINCE};
use crate::base::time::{Millis, WallMillis};
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;
use round::Round;
use serde::{Deserialize, Serialize};

/// The number of executed blocks whose votes are still tracked, to find out when they are sealed.
const MAX_WATCHED: usize = 16;

/// The state outside the register that affects its decisions, as the register last saw it: whether this cloud may vote,
/// and how many clouds were convicted or renewed. When any of these changes, the register checks again whether it can
/// write, vote on or execute a block. The values are stored, so that a restarted replica does so at the same Raft
/// entries as the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Around {
    may_vote: bool,
    convicted: usize,
    floor: u64,
}

/// Applies a command that only the old protocol gives this meaning.
pub(super) fn apply(register: &mut Register, tx: &mut Tx<'_>, command: &Command) -> Result<(), Fatal> {
    match command {
        Command::Go { .. } => register.index.is_tick = true,
        Command::Answer { at, wishes } => answers::answer(tx, register.proposal_time(tx.records, *at)?, wishes)?,
        Command::KeepSwitch(switch) => switch.keep(tx.records)?,
        Command::Learn { .. } | Command::Move { .. } | Command::Order { .. } => {}
    }
    Ok(())
}

/// Prepares for newer rules. If they are 13 or later, the old protocol ends here.
pub(super) fn before_learning(register: &mut Register, tx: &mut Tx<'_>, rules: u32) -> Result<(), Fatal> {
    if rules >= TERMS_SINCE {
        return register.hand_over(tx);
    }

    if rules >= FINAL_SEALS_SINCE && !has_seal_rules(tx.records)? {
        register.reset_window(tx);
    }
    Ok(())
}

/// Recomputes event levels and advances the register, in turns, until neither changes.
pub(super) fn settle(
    register: &mut Register,
    tx: &mut Tx<'_>,
    kinds: &dyn Kinds,
    wall: Option<WallMillis>,
    facts: &mut dyn Facts<Fact>,
) -> Result<Vec<Effect>, Fatal> {
    // Most commands concern only users' events, and cost the register nothing more.
    let mut round = Round::begin(register, tx, kinds, wall)?;
    if round.is_idle() && !settle_levels(tx, &mut round)? {
        return Ok(Vec::new());
    }

    round.write_link(tx)?;

    // A vote can bring a block into force, and executing that block can allow the next vote.
    loop {
        round.vote(tx)?;
        let has_proposal = settle_levels(tx, &mut round)?;
        let has_advanced = round.execute(tx, facts)?;
        if !has_advanced && !has_proposal {
            return round.finish(tx, facts);
        }
    }
}

/// Recomputes the levels of the events that got votes or audits. Returns whether a proposal became FINAL.
fn settle_levels(tx: &mut Tx<'_>, round: &mut Round<'_>) -> Result<bool, Fatal> {
    let from = tx.facts.len();
    tx.settle()?;
    round.take_motions(tx, from)
}

impl Register {
    /// The lowest block number whose votes this cloud still tracks. It normally lies below the last executed block: a
    /// slower cloud's votes and audits may still arrive, and are needed to make executed blocks safe from rollback.
    fn first(&self) -> u64 {
        let at = self.recent.len().saturating_sub(MAX_WATCHED);
        self.recent.get(at).map_or(0, |head| head.place.number).max(self.replay.window_start)
    }

    /// Marks the register as having work if its timer is due, or if this cloud's right to vote, the number of convicted
    /// clouds or the count of cloud renewals changed.
    fn wake_if_due(&mut self, tx: &Tx<'_>) {
        if self.is_unused() {
            return;
        }

        let around = Around {
            may_vote: tx.ledger.may_vote(),
            convicted: tx.ledger.memory.flagged.len(),
            floor: self.index.floor(tx),
        };

        let is_due = self.due.is_some_and(|due| due <= tx.ledger.now());
        self.work.is_due |= is_due || around != self.around;
        if around != self.around {
            self.pace.refill();
        }
        self.around = around;
    }

    /// Records the events that the command accepted, and wakes the register if votes on a block changed.
    fn notice_events(&mut self, tx: &mut Tx<'_>, kinds: &dyn Kinds, read: &mut usize) -> Result<(), Fatal> {
        self.notice(tx, kinds, read)?;

        // An unused register watches no numbers.
        if self.moved > Millis(0) {
            self.follow_votes(tx)?;
        }
        Ok(())
    }
}
