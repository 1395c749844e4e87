//! Keeps old proposals from being executed, from rules 12 on. A cloud's vote on a proposal stays in its log for ever,
//! so a Byzantine cloud could otherwise complete the quorum for an outage a day after it has ended.

use super::apply::{Register, has_seal_rules};
use super::motion::{LIFE_MS, Motion};
use crate::base::records::{Fatal, Records};
use crate::base::rules::FINAL_SEALS_SINCE;
use crate::base::time::WallMillis;

/// How much older than its block a proposal may be. It may have had its last vote at the age of `LIFE_MS`.
pub(super) const MAX_AGE_MS: u64 = 2 * LIFE_MS;

/// Whether a block with this time refuses a proposal as too old, if it is executed under these rules.
pub(super) fn is_refused(motion: &Motion, time: WallMillis, rules: u32) -> bool {
    rules >= FINAL_SEALS_SINCE && time.0.saturating_sub(motion.at.0) > MAX_AGE_MS && !mutant!(OldProposalExecuted)
}

impl Register {
    /// The time by which this cloud dates and judges proposals while its clock shows `now`. No block can be dated
    /// before the last one, so a register that is ahead would refuse every proposal that is dated by the clock.
    pub fn proposal_time(&self, records: &dyn Records, now: WallMillis) -> Result<WallMillis, Fatal> {
        if !has_seal_rules(records)? {
            return Ok(now);
        }
        Ok(self.last_link(records)?.map_or(now, |link| link.time.max(now)))
    }
}
