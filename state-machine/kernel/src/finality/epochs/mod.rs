//! Epochs. Each log belongs to one epoch, whose node keys are certified by the cloud's root key. A cloud that lost its
//! state opens a new epoch, and may vote in it only after every other cloud has closed the old one.

mod apply;
mod offers;
mod recovery;
mod restore;
mod signers;

pub use crate::base::opening::{Closing, Opening, OpeningError};
#[doc(hidden)]
pub use crate::base::opening::{MAX_EPOCHS, MAX_NODES_PER_CLOUD, MAX_SUCCESSOR_EPOCHS};
pub use crate::base::renewal::RenewalApproval;
pub use crate::base::signer_set::SignerSet;
#[doc(hidden)]
pub use crate::base::signer_set::{CloudSignature, MAX_SIGNER_SETS};
#[doc(hidden)]
pub use crate::finality::replacement::{RetiredChunk, kept_by_replacement, successor_epoch};
pub(crate) use apply::{admits, introduce, is_kept_by, open_leaf_fits};
#[doc(hidden)]
pub use apply::{adopted, apply, stands};
#[doc(hidden)]
pub use offers::Offer;
#[doc(hidden)]
pub use recovery::Recovery;
#[doc(hidden)]
pub use recovery::finish_recovery;
pub(crate) use recovery::take_closings;
#[doc(hidden)]
pub use restore::Continuation;
#[doc(hidden)]
pub use restore::restore;
pub(crate) use signers::load_signer_sets;

use crate::base::roots::RootUpdate;
use serde::{Deserialize, Serialize};

#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens this cloud's own epoch: the first command of a new cluster, and of a cloud that was renewed after losing
    /// its data.
    Open(Opening),
    /// Switches this cloud to its next signer set.
    CommitSigners(SignerSet),
    /// Stores a signer set of another cloud, or of an earlier epoch of this cloud.
    LearnSigners(SignerSet),
    /// Applies the next root update. Every replica verifies its signatures.
    UpdateRoots(Box<RootUpdate>),
    /// Stores leaves of a replaced cloud's log. Every replica proves them against a head that it needs.
    StoreRetired(Box<RetiredChunk>),
}
