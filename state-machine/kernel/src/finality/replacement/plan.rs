//! The decisions behind a replacement: what its root update keeps, where the successor begins, and which clouds' data
//! this cloud still lacks. Nothing that the replaced cloud has signed or withheld may prevent it.

use crate::base::genesis::CloudSet;
use crate::base::ids::CloudId;
use crate::base::opening::Opening;
use crate::base::records::{Fatal, Records};
use crate::base::roots::Roots;
use crate::base::signer_set::MAX_SIGNER_SETS;
use crate::finality::events::RecordedVote;
use crate::finality::ledger::Ledger;
use std::collections::BTreeSet;

/// The most node keys in the signer sets that a replacement keeps. The trust bundle must stay below 1 MiB.
const MAX_KEPT_NODE_KEYS: usize = 3 * MAX_SIGNER_SETS as usize;

/// The epoch certificates and signer sets that a replacement keeps, among those of the replaced cloud that the others
/// have accepted. That cloud can sign more sets than a root update or a trust bundle holds, so the later ones are left
/// out.
pub fn kept_by_replacement(accepted: &[Opening]) -> Vec<Opening> {
    let numbers = BTreeSet::from_iter(accepted.iter().filter(|it| it.is_epoch()).map(|it| it.number));
    let mut kept = Vec::new();
    let mut sets = 0;
    let mut node_keys = 0;

    // A signer set without its epoch signs nothing, and would cost the successor that epoch's number.
    for keys in accepted.iter().filter(|it| numbers.contains(&it.epoch_number())) {
        if kept.contains(keys) {
            continue;
        }
        if !keys.is_epoch() && !mutant!(AllSignerSetsKept) {
            sets += 1;
            node_keys += keys.keys.len();
            if sets > MAX_SIGNER_SETS || node_keys > MAX_KEPT_NODE_KEYS {
                continue;
            }
        }
        kept.push(keys.clone());
    }

    kept
}

/// The number of the first epoch of a cloud's successor, if its root update keeps these keys.
pub fn successor_epoch(roots: &Roots, cloud: &CloudId, kept: &[Opening]) -> u32 {
    kept.iter().map(Opening::epoch_number).fold(roots.first_epoch(cloud), u32::max) + 1
}

impl Ledger {
    /// The clouds that voted for a content whose body this cloud lacks, although it has a quorum's votes. Such a body
    /// is always admitted, so the wait ends. Any other may never arrive, and is no loss: it cannot have been FINAL.
    pub fn lacks_bodies_of(&self, records: &dyn Records) -> Result<Vec<CloudId>, Fatal> {
        // Such a body can be absent from the list only if the logs of all its voters have overflowed it.
        let unlisted = self.memory.unlisted.keys().filter(|(_, store)| !self.is_retired(&self.epoch_in(store)));
        let overflowed = self.genesis.set(unlisted.map(|(cloud, _)| cloud));
        let mut lacking = if self.genesis.is_quorum(overflowed) { overflowed } else { CloudSet::default() };

        // The whole list is read, or one cloud's votes on invented events could hide a real one.
        for tag in &self.memory.missing {
            let Some(mut record) = self.record(records, tag)? else { continue };
            let tenant = record.key.as_ref().and_then(|(tenant, _)| self.tenants.get(tenant));
            let held = tenant.map_or(Vec::new(), |tenant| record.salted_contents(&tenant.secret).to_vec());

            for vote in record.votes.iter().filter(|it| !held.contains(&it.vote.content)) {
                let counts =
                    |it: &&RecordedVote| it.vote.content == vote.vote.content || mutant!(OtherContentsVotersAwaited);
                let voters = self.genesis.set(record.votes.iter().filter(counts).map(|it| &it.cloud));
                if self.genesis.is_quorum(voters) {
                    lacking = lacking.union(voters);
                }
            }
        }
        Ok(self.genesis.names(lacking).cloned().collect())
    }

    /// The clouds of whose earlier logs this cloud lacks a part. A cloud can name leaves of its own that do not exist.
    pub fn lacks_history_of(&self, records: &dyn Records) -> Result<Vec<CloudId>, Fatal> {
        let heads = self.lacking_heads(records)?;
        let mut lacking = Vec::new();
        for cloud in self.genesis.clouds() {
            let has_head = heads.iter().any(|head| self.opening_of(&head.epoch).is_some_and(|it| it.cloud == *cloud));
            if has_head || self.unfinished_past(records, cloud)?.is_some() || self.has_lost_history(records, cloud)? {
                lacking.push(cloud.clone());
            }
        }
        Ok(lacking)
    }
}
