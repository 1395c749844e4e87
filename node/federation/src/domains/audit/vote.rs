//! Casts this cloud's vote for a cut that it has derived.

use crate::peers::Shared;
use tercet_core::audit::{self, CUT, CUT_NAME, Cut};
use tercet_core::canonical::canonicalise;
use tercet_core::command::Command;
use tercet_core::declared::ObjectId;
use tercet_core::records::{Fatal, Records};
use tercet_core::register::motion::{DesiredState, LIFE_MS};
use tercet_core::register::{self, Command::Move};

/// Votes for other clouds' proposals of this cut, or else proposes it. Returns whether that was committed.
pub(super) async fn cast(shared: &Shared, cut: &Cut) -> Result<bool, Fatal> {
    let Some(wish) = shared.replica.read(|view| wish(view.records, cut))? else { return Ok(false) };
    let command = Command::Register(Move { at: shared.env.wall.now(), wishes: vec![wish] });
    Ok(shared.replica.propose(None, &command).await.is_ok())
}

/// Whether another cloud has a proposal of this cut that lacks this cloud's vote.
pub(super) fn is_awaited(shared: &Shared, cut: &Cut) -> Result<bool, Fatal> {
    shared.replica.read(|view| {
        let Some(wish) = wish(view.records, cut)? else { return Ok(false) };
        let date = view.state.register().proposal_time(view.records, shared.env.wall.now())?;
        wish.is_shared(view.state, view.records, view.now, date)
    })
}

/// The change that puts a cut into force, unless the register has gone on meanwhile.
fn wish(records: &dyn Records, cut: &Cut) -> Result<Option<DesiredState>, Fatal> {
    if cut.previous != audit::latest_cut(records)?.unwrap_or_default().hash() {
        return Ok(None);
    }

    let id = ObjectId::new(CUT, CUT_NAME);
    let replaces = register::object(records, &id)?.map(|object| object.hash(&id));
    let json = serde_json::to_vec(cut).expect("a cut is plain JSON");
    let spec = Some(canonicalise(&json).unwrap_or(json));
    Ok(Some(DesiredState { id, replaces, spec, why: format!("cut {}", cut.number), fresh_ms: LIFE_MS }))
}
