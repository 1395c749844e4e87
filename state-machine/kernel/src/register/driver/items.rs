//! The changes and proposals that a block may list (ordering.md, "Items").

use super::votes::{self, VerifiedVote};
use crate::base::ids::{EventKey, Hash, Tag};
use crate::base::records::{Fatal, Records};
use crate::base::time::Millis;
use crate::finality::ledger::{Ledger, Tx};
use crate::register::apply::{content, has_secrets, own};
use crate::register::change::{self, Change};
use crate::register::link::Place;
use crate::register::objects::OUTCOMES;
use crate::register::{
    CHANGES, Kinds, LINKS, MAX_CHANGES, MAX_LINK_BYTES, MOTIONS, RULES, Register, SECRETS, SYSTEM, accounts, motion,
    rights, rules, secret_values, written,
};
use std::collections::BTreeSet;

/// Whether these items are admissible, distinct, and fit into a block.
pub(super) fn admits(register: &Register, tx: &Tx<'_>, kinds: &dyn Kinds, items: &[Hash]) -> Result<bool, Fatal> {
    if items.len() > MAX_CHANGES || BTreeSet::from_iter(items).len() < items.len() {
        return Ok(false);
    }

    let mut total = 0;
    for id in items {
        let Some(bytes) = register.admissible_bytes(tx, kinds, id)? else { return Ok(false) };
        total += bytes;
    }
    Ok(items.len() == 1 || total <= MAX_LINK_BYTES)
}

pub(super) fn is_executed(records: &dyn Records, id: &Hash) -> Result<bool, Fatal> {
    Ok(OUTCOMES.first_field::<Place>(records, &id.0)?.is_some())
}

/// The tag of one of the register's events, unless this cloud has or has erased its body.
fn missing(ledger: &Ledger, records: &dyn Records, tenant: &str, key: &EventKey) -> Result<Option<Tag>, Fatal> {
    let Some(tag) = ledger.tag(&own(tenant), key) else { return Ok(None) };
    let is_here = ledger.seen(records, &tag)?.is_some_and(|record| !record.contents.is_empty() || record.is_erased());
    Ok((!is_here).then_some(tag))
}

/// The tags under which to ask for an item, unless it is here. An id does not show whether it names a change or a
/// proposal.
pub(super) fn missing_body(ledger: &Ledger, records: &dyn Records, id: &Hash) -> Result<Option<[Tag; 2]>, Fatal> {
    let Some(change) = missing(ledger, records, SYSTEM, &change::key(CHANGES, id))? else { return Ok(None) };
    Ok(missing(ledger, records, LINKS, &change::key(MOTIONS, id))?.map(|proposal| [change, proposal]))
}

/// The missing secret values that a change names.
pub(super) fn missing_values(ledger: &Ledger, records: &dyn Records, id: &Hash) -> Result<Vec<Tag>, Fatal> {
    let values = secret_values::awaited_by(records, id)?;
    values.iter().filter_map(|key| missing(ledger, records, SYSTEM, key).transpose()).collect()
}

fn has_author(ledger: &Ledger, records: &dyn Records, change: &Change) -> Result<bool, Fatal> {
    Ok(accounts::is_known_key(records, &change.key)? || rights::is_signed_by_roots(records, change, &ledger.genesis)?)
}

fn missing_among(ledger: &Ledger, records: &dyn Records, secrets: &[Hash]) -> Result<Vec<Tag>, Fatal> {
    secrets.iter().filter_map(|id| missing(ledger, records, SYSTEM, &change::key(SECRETS, id)).transpose()).collect()
}

impl Register {
    /// The size of an item, if it is admissible: this cloud holds it with its secrets, and has not executed it.
    pub(in crate::register) fn admissible_bytes(
        &self,
        tx: &Tx<'_>,
        kinds: &dyn Kinds,
        id: &Hash,
    ) -> Result<Option<usize>, Fatal> {
        if is_executed(tx.records, id)? {
            return Ok(None);
        }

        // Without a quorum's votes, a leader could change objects alone.
        let Some((content, _)) = content(tx, SYSTEM, &change::key(CHANGES, id), None)? else {
            let Some(proposal) = motion::held(tx, id)? else { return Ok(None) };
            let is_agreed = self.waits(tx.records, id)? || votes::has_quorum(tx, id, &[])?;
            return Ok(is_agreed.then(|| proposal.operation.spec.map_or(0, |spec| spec.get().len())));
        };

        // A rollback or a root update can take a key away. A follower would then refuse to store the change.
        let Ok(change) = Change::read(&content) else { return Ok(None) };
        let has_author = has_author(tx.ledger, tx.records, &change)?;

        // Execution needs the secrets. It needs no values, but a quorum must hold each value that is in force.
        let is_complete =
            has_secrets(tx, &rules::secrets_of(kinds, &change, RULES))? && secret_values::are_held(tx, id, RULES)?;
        Ok((has_author && is_complete).then_some(content.payload.len()))
    }

    /// The waiting items with their times of arrival, the oldest first.
    fn by_arrival(&self) -> Vec<(Millis, Hash)> {
        let mut waiting = Vec::from_iter(self.waiting.iter().map(|(id, waiting)| (waiting.since, *id)));
        waiting.sort_unstable();
        waiting
    }

    /// The oldest admissible items, as many as fit into a block.
    pub(super) fn next_items(&self, tx: &Tx<'_>, kinds: &dyn Kinds) -> Result<Vec<Hash>, Fatal> {
        let mut items = Vec::new();
        let mut total = 0;
        for (_, id) in self.by_arrival() {
            let Some(bytes) = self.admissible_bytes(tx, kinds, &id)? else { continue };
            total += bytes;
            if items.len() == MAX_CHANGES || (total > MAX_LINK_BYTES && !items.is_empty()) {
                break;
            }
            items.push(id);
        }
        Ok(items)
    }

    /// The time at which the oldest admissible item arrived.
    pub(super) fn first_arrival(&self, tx: &Tx<'_>, kinds: &dyn Kinds) -> Result<Option<Millis>, Fatal> {
        for (since, id) in self.by_arrival() {
            if self.admissible_bytes(tx, kinds, &id)?.is_some() {
                return Ok(Some(since));
            }
        }
        Ok(None)
    }

    fn is_complete(&self, ledger: &Ledger, records: &dyn Records, id: &Hash) -> Result<bool, Fatal> {
        let lacks_secret = !missing_among(ledger, records, &self.waiting[id].secrets)?.is_empty();
        Ok(!lacks_secret && missing_values(ledger, records, id)?.is_empty())
    }

    /// One block's worth of the waiting items that lack no secret, the oldest first.
    pub(super) fn items_to_relay(&self, ledger: &Ledger, records: &dyn Records) -> Result<Vec<Hash>, Fatal> {
        let mut items = Vec::new();
        for (_, id) in self.by_arrival() {
            if items.len() < MAX_CHANGES && self.is_complete(ledger, records, &id)? {
                items.push(id);
            }
        }
        Ok(items)
    }

    /// The oldest waiting item that a block could list.
    pub fn oldest_item(&self, ledger: &Ledger, records: &dyn Records) -> Result<Option<Hash>, Fatal> {
        for (_, id) in self.by_arrival() {
            let is_signed = written(ledger, records, &id)?.map_or(Ok(true), |it| has_author(ledger, records, &it))?;
            if is_signed && self.is_complete(ledger, records, &id)? {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// The missing secrets that a stored item needs in a block of these rules.
    pub(super) fn missing_secrets(
        &self,
        (ledger, records): (&Ledger, &dyn Records),
        kinds: &dyn Kinds,
        id: &Hash,
        rules: u32,
    ) -> Result<Vec<Tag>, Fatal> {
        // Few changes name a secret, and a waiting one has been parsed already.
        if self.waiting.get(id).is_some_and(|waiting| waiting.secrets.is_empty()) {
            return Ok(Vec::new());
        }

        let Some(change) = written(ledger, records, id)? else { return Ok(Vec::new()) };
        missing_among(ledger, records, &rules::secrets_of(kinds, &change, rules::of_link(records, rules)?))
    }

    /// Rule 8: waits for the items that a peer waits for, if they are admissible here. A change may have expired here
    /// before its secrets came, and a faulty cloud may have shown its vote for a proposal to that peer alone.
    pub(super) fn take_items(
        &mut self,
        tx: &mut Tx<'_>,
        kinds: &dyn Kinds,
        ids: &[Hash],
        proven: &[VerifiedVote],
    ) -> Result<(), Fatal> {
        for id in ids.iter().take(MAX_CHANGES) {
            if votes::has_quorum(tx, id, proven)? {
                self.take_agreed_motion(tx, *id)?;
            } else if !self.waits(tx.records, id)? && self.admissible_bytes(tx, kinds, id)?.is_some() {
                self.take_change(tx, kinds, &change::key(CHANGES, id))?;
            }
        }
        Ok(())
    }

    /// Stops waiting for the proposals whose votes this cloud could not prove. The controllers repeat those.
    pub(super) fn drop_unagreed_proposals(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        for (_, id) in self.by_arrival() {
            if motion::held(tx, &id)?.is_some() && !votes::has_quorum(tx, &id, &[])? {
                self.stop_waiting(tx, &id)?;
            }
        }
        Ok(())
    }
}
