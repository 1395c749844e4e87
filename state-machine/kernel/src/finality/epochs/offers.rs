//! Decides which of the epoch certificates and signer sets that another cloud shows are proposed to this cloud's Raft
//! log.
//!
//! A Byzantine cloud may hold its own root key, so its word about its own keys is limited. Whatever one correct cloud
//! has accepted, the other accepts from it. Otherwise the two could not verify each other's audits.

use super::signers::has_room;
use super::{Opening, RenewalApproval, SignerSet};
use crate::base::ids::CloudId;
use crate::base::rules::RULES;
use crate::finality::ledger::Ledger;

/// The circumstances in which another cloud shows an epoch certificate.
#[derive(Debug, Clone, Copy)]
pub struct Offer<'a> {
    /// The cloud at the other end of the connection.
    pub by: &'a CloudId,
    /// The approval of the certificate's cloud, from any source. It is not verified yet.
    pub approval: Option<&'a RenewalApproval>,
    /// Whether the operator has put this certificate into the node's own files.
    pub is_configured: bool,
}

impl Ledger {
    /// Whether this cloud may introduce an epoch that another cloud shows. `Introduce` checks the certificate itself.
    pub fn takes_epoch(&self, opening: &Opening, offer: Offer<'_>) -> bool {
        // Either the cloud that passes it on is correct and has accepted it, or the root key is a correct cloud's. This
        // covers renewals from before rules 12, and those that this cloud learns late or learns again.
        if *offer.by != opening.cloud {
            return true;
        }

        // A quorum has signed the root update that keeps a retired epoch, or that admits a successor.
        let first = self.roots.first_epoch(&opening.cloud);
        if first > 0 && opening.number <= first {
            return true;
        }

        // If two clouds have lost their state, neither can pass the third's earlier epochs on to the other.
        if offer.is_configured && (opening.number == 0 || !self.may_vote()) {
            return true;
        }

        offer.approval.is_some_and(|approval| approval.approves(&self.roots, opening)) || mutant!(RenewalByOneRootKey)
    }

    /// Whether this cloud holds another certificate with this one's cloud and number. Only a replacement of that cloud
    /// lets it accept both.
    pub fn has_rival_of(&self, opening: &Opening) -> bool {
        let id = opening.id(&self.fed);
        let mut known = self.memory.openings.iter().zip(&self.epochs);
        !self.roots.is_retired(opening)
            && known.any(|(it, (cloud, epoch))| *cloud == opening.cloud && it.number == opening.number && *epoch != id)
    }

    /// Whether this cloud may learn a signer set that cloud `by` shows. The set's own cloud has one
    /// quota, and the third cloud a second one, which holds all that the first can have given it.
    pub fn takes_signer_set(&self, set: &SignerSet, by: &CloudId) -> bool {
        self.may_learn(set) && has_room(self, set, RULES, *by != set.cloud)
    }
}
