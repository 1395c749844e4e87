//! What follows every command: the levels of events are computed, and the register goes on.

use super::advance::effect;
use super::apply::has_terms;
use super::{Changed, Effect, Fact, Kinds, Register, legacy};
use crate::base::records::Fatal;
use crate::base::time::WallMillis;
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;

/// Recomputes event levels and advances the register. Returns the objects that changed. `wall` is the wall clock of the
/// node that proposed the command, if the command carries it.
#[doc(hidden)]
pub fn settle(
    register: &mut Register,
    tx: &mut Tx<'_>,
    kinds: &dyn Kinds,
    wall: Option<WallMillis>,
    facts: &mut dyn Facts<Fact>,
) -> Result<Vec<Effect>, Fatal> {
    register.update_named_secrets(tx, kinds)?;
    if !has_terms(tx.records)? {
        return legacy::settle(register, tx, kinds, wall, facts);
    }

    register.notice(tx, kinds, &mut 0)?;
    tx.settle()?;
    register.take_votes(tx)?;

    // Most commands concern only users' events, and cost the register nothing more.
    if !register.has_work(tx) {
        return Ok(Vec::new());
    }

    // Offers and their checks depend on the wall clock. The node answers a due time with a command that carries it.
    let Some(wall) = wall else {
        register.ask_for_step(tx);
        return Ok(Vec::new());
    };

    let mut changed = Changed::new();
    register.step(tx, kinds, wall, facts, &mut changed)?;

    // Executing a proposal can cast a vote, and a conviction changes levels.
    tx.settle()?;
    changed.into_iter().map(|(id, why)| effect(tx, kinds, facts, id, &why)).collect()
}
