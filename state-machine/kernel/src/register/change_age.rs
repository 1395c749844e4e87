//! When a signed change is too old to be executed, so that nobody can hold one back and use it later.
//!
//! A change has no time, only the height that its author saw. Cuts can add two blocks a second, so from rules 13 on a
//! number of blocks is not enough: that height must also be seven days old.

use super::MAX_AGE;
use super::link::Block;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rules::CHANGE_DAYS_SINCE;
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::DAY_MS;
use serde::{Deserialize, Serialize};

const MIN_DAYS: u64 = 7;

/// By the number of the day.
const FIRST_BLOCKS: Table<FirstBlock> = Table::new(Prefix::FirstBlocks);

#[derive(Serialize, Deserialize)]
struct FirstBlock {
    height: u64,
}

impl Record for FirstBlock {}

/// Records a block that is executed, if it is the first of its day.
pub(super) fn note(records: &mut dyn RecordsMut, block: &Block, rules: u32) -> Result<(), Fatal> {
    let day = (block.time.0 / DAY_MS).to_be_bytes();
    if rules >= CHANGE_DAYS_SINCE && FIRST_BLOCKS.get(records, &day)?.is_none() {
        FIRST_BLOCKS.put(records, &day, &FirstBlock { height: block.height });
    }
    Ok(())
}

/// Whether a change whose author saw the height `after` has expired in this block.
pub(super) fn has_expired(records: &dyn Records, after: u64, block: &Block) -> Result<bool, Fatal> {
    if after.saturating_add(MAX_AGE) >= block.height {
        return Ok(false);
    }

    // The block before the first recent one was still the last when those days began.
    let since = (block.time.0 / DAY_MS).saturating_sub(MIN_DAYS).to_be_bytes();
    let first_recent = FIRST_BLOCKS.range(records, &since, &[u8::MAX], 1)?.pop();
    Ok(first_recent.is_none_or(|(_, first)| after + 1 < first.height))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::records::MemoryRecords;
    use crate::base::time::WallMillis;

    /// A block of a register that has this many each day.
    fn block(height: u64, each_day: u64) -> Block {
        let (changes, parent, results) = Default::default();
        let time = WallMillis(height * DAY_MS / each_day);
        Block { changes, height, parent, results, rules: CHANGE_DAYS_SINCE, sealed: 0, time }
    }

    /// The height of the first block in which a change has expired.
    fn expiry(after: u64, each_day: u64, rules: u32) -> u64 {
        let mut records = MemoryRecords::default();
        let is_late = |height: &u64| {
            let block = block(*height, each_day);
            note(&mut records, &block, rules).unwrap();
            has_expired(&records, after, &block).unwrap()
        };
        (1..).find(is_late).unwrap()
    }

    #[test]
    fn a_change_expires_after_both_its_blocks_and_its_days() {
        assert_eq!(expiry(150, 100, CHANGE_DAYS_SINCE), 150 + MAX_AGE + 1);
        assert_eq!(expiry(7_500, 5_000, CHANGE_DAYS_SINCE), 9 * 5_000, "the eighth day after its own");
        assert_eq!(expiry(7_500, 5_000, CHANGE_DAYS_SINCE - 1), 7_500 + MAX_AGE + 1);
    }
}
