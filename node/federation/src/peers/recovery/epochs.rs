//! The leader introduces epochs that the configuration or other clouds know and the state does not. It opens this cloud's own epoch
//! only after the others have had a chance to show that they already hold leaves of it.

use super::renewals::MAX_WAITING;
use super::replacement;
use crate::peers::Shared;
use crate::peers::health::peer_status::Rival;
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::command::Command;
use tercet_core::epochs::{Offer, Opening, RenewalApproval};
use tercet_core::ids::{CloudId, EpochId};
use tercet_core::{epochs, mirrors};
use tercetd_raft::ProposeError;

const RETRY: Duration = Duration::from_millis(200);

/// Introduces the other clouds' first epochs from the configuration. Later epochs are not taken from there: each closes
/// the epoch before it, and the configuration may name one that was never started. They are learned only from other
/// clouds, and so ultimately from the renewed nodes themselves.
pub(in crate::peers) async fn introduce_configured(shared: &Shared) {
    replacement::commit_updates(shared).await;
    let is_first = |opening: &&Opening| opening.cloud != shared.me && opening.number == 0;
    introduce(shared, shared.directory.openings.iter().filter(is_first).cloned().collect()).await;
}

/// Introduces the epochs of this node's files that the state does not know yet, in the order of their numbers.
async fn introduce(shared: &Shared, mut openings: Vec<Opening>) {
    openings.sort_by_key(|opening| opening.number);
    for opening in openings.into_iter().filter(|opening| is_new(shared, opening)) {
        propose_introduction(shared, opening).await;
    }
}

/// Introduces the new epochs that cloud `by` has shown, in the order of their numbers. Returns those that must wait, for
/// an approval or for the replacement of their cloud. `approval` is the one that `by` has shown, if any.
pub(in crate::peers) async fn introduce_shown(
    shared: &Shared,
    by: &CloudId,
    mut openings: Vec<Opening>,
    approval: Option<&RenewalApproval>,
) -> Vec<Opening> {
    let stored = shared.members.lists().renewal_of(by).cloned();
    let mut waiting = Vec::new();

    openings.sort_by_key(|opening| opening.number);
    for opening in openings.into_iter().filter(|opening| is_new(shared, opening)) {
        let is_configured = shared.directory.openings.contains(&opening);
        let must_wait = shared.replica.read(|view| {
            let takes = |approval| view.state.takes_epoch(&opening, Offer { by, approval, is_configured });
            let is_of_third = opening.cloud != *by && opening.cloud != shared.me;
            Ok(!(takes(approval) || takes(stored.as_ref())) || (is_of_third && view.state.has_rival_of(&opening)))
        });
        if must_wait == Ok(false) {
            propose_introduction(shared, opening).await;
        } else if waiting.len() < MAX_WAITING {
            waiting.push(opening);
        }
    }
    waiting
}

/// Whether an epoch certificate is valid, and the state lacks it.
fn is_new(shared: &Shared, opening: &Opening) -> bool {
    if (opening.cloud == shared.me && !takes_own(shared, opening)) || knows(shared, &opening.id(&shared.fed)) {
        return false;
    }

    // PROTOCOL.md, "Epoch certificates": without the root key's signature, a peer could invent keys for another cloud.
    let checked = opening.check_under(&shared.members.roots());
    checked
        .inspect_err(|error| tercetd_host::warn!(cloud = %opening.cloud, "an epoch was not introduced: {error}"))
        .is_ok()
}

async fn propose_introduction(shared: &Shared, opening: Opening) {
    let cloud = opening.cloud.clone();
    propose(shared, &cloud, opening.number, Command::Mirrors(mirrors::Command::Introduce(opening))).await;
}

/// Whether an epoch of this cloud that a peer reported should be introduced. A recovering cloud accepts its past
/// epochs. A cloud that has not opened an epoch yet accepts those that openings.json lacks. A successor always accepts its
/// predecessor's.
fn takes_own(shared: &Shared, opening: &Opening) -> bool {
    if shared.members.roots().is_retired(opening) {
        return true;
    }
    let lacks = !shared.directory.openings.contains(opening);
    let takes = shared
        .replica
        .read(|view| Ok(view.state.is_recovering() || (lacks && view.state.opening(&shared.me).is_none())));
    takes.unwrap_or(false)
}

/// Reports an epoch of this cloud that the others know and openings.json lacks. It is either later than the configured
/// epoch or conflicts with it. The others keep the first epoch that they learn of, and accept nothing of a conflicting
/// one.
pub(in crate::peers) fn rival(shared: &Shared, found: &[Opening]) -> Option<Rival> {
    let (configured, roots) = (shared.configured_epoch()?, shared.members.roots());
    let lacks = |opening: &&Opening| {
        opening.cloud == shared.me
            && !shared.directory.openings.contains(opening)
            && !roots.is_retired(opening)
            && opening.check_under(&roots).is_ok()
    };
    let number = found.iter().filter(lacks).map(|opening| opening.number).max()?;
    let replaced = found.contains(configured) && number > configured.number;
    let why = if replaced {
        format!(
            "this cloud was renewed since, and the others accept only its epoch {number}, not epoch {} of this node: stop this \
             node, or give it the files that the renewal created for it",
            configured.number
        )
    } else {
        format!(
            "other clouds know epoch {number} of this cloud, which openings.json lacks, so it cannot recover that epoch's log: \
             copy `openings` from `/v1/trust` of another cloud into openings.json, then renew this cloud again"
        )
    };
    Some(Rival { why, replaced })
}

/// Opens this cloud's latest configured epoch unless it is open.
pub(in crate::peers) async fn open_own(shared: &Shared) {
    let Some(latest) = shared.configured_epoch().cloned() else {
        let message = format!(
            "the configuration has no epoch of cloud {}; write its epoch certificate to openings.json",
            shared.me
        );
        return shared.replica.local_alerts().raise("openings.json", "invalid", Severity::Critical, message);
    };
    let current = shared.replica.read(|view| Ok(view.state.opening(&shared.me).map(|opening| opening.number)));
    if matches!(current, Ok(None)) || matches!(current, Ok(Some(number)) if number < latest.number) {
        let number = latest.number;
        propose(shared, &shared.me, number, Command::Epochs(epochs::Command::Open(latest))).await;
    }
    // A recovering cloud mirrors its own past like another cloud's.
    introduce(shared, shared.directory.openings.iter().filter(|it| it.cloud == shared.me).cloned().collect()).await;
}

/// The ids of the epochs, signer sets and root updates that this cloud knows.
pub(in crate::peers) fn known(shared: &Shared) -> Vec<EpochId> {
    let openings = shared.replica.read(|view| Ok(view.state.trusted_keys())).unwrap_or_default();
    openings.iter().map(|opening| opening.id(&shared.fed)).collect()
}

fn knows(shared: &Shared, epoch: &EpochId) -> bool {
    shared.replica.read(|view| Ok(view.state.opening_of(epoch).is_some())).unwrap_or(false)
}

pub(in crate::peers) async fn propose(shared: &Shared, cloud: &CloudId, number: u32, command: Command) {
    loop {
        match shared.replica.propose(None, command.clone()).await {
            Ok(committed) => {
                if let Err(rejection) = committed.reply {
                    tercetd_host::warn!(%cloud, number, "{rejection}");
                }
                return;
            }
            Err(
                ProposeError::Overloaded
                | ProposeError::NoLeader
                | ProposeError::NotStarted
                | ProposeError::OutcomeUnknown,
            ) => {
                tokio::time::sleep(RETRY).await;
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => return,
        }
    }
}
