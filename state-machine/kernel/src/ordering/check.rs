//! The blocks that a correct leader writes, and a follower's check that an offered block could be one of them.

use super::block::{Block, BlockId, Header};
use super::host::{Chain, Context};
use super::orderer::Orderer;
use crate::base::ids::Hash;
use crate::base::records::Fatal;
use crate::base::rules::RULES;

/// How far a block's time may be from a follower's clock.
pub const MAX_SKEW_MS: u64 = 300_000;

impl Orderer {
    /// A term's first block claims nothing new, so a follower can check it without having executed the parent.
    pub(super) fn first_block(&self, parent: BlockId, chain: &dyn Chain) -> Result<Block, Fatal> {
        let before = chain.header(&parent)?;
        let header = Header { height: before.height + 1, ..before };
        Ok(Block { term: self.term, parent, rules: RULES, header, items: Vec::new() })
    }

    /// A block on top of the executed one.
    pub(super) fn next_block(
        &self,
        items: Vec<Hash>,
        context: &Context<'_>,
        chain: &dyn Chain,
    ) -> Result<Block, Fatal> {
        let executed = chain.executed();
        let before = chain.header(&executed.block)?;
        let header = Header {
            height: before.height + 1,
            time: before.time.max(context.wall),
            results: executed.results,
            // A legacy seal does not count, because a follower may have no proof of it.
            sealed: before.sealed.max(self.sealed.rank.stated_height()),
        };
        Ok(Block { term: self.term, parent: executed.block, rules: RULES, header, items })
    }

    /// Rule 5: whether an offer of this term is valid. The cloud holds its parent.
    pub(super) fn is_valid(&self, offer: &Block, context: &Context<'_>, chain: &dyn Chain) -> Result<bool, Fatal> {
        if offer.parent.term() != Some(self.term) {
            return Ok(*offer == self.first_block(offer.parent, chain)? || mutant!(OrderingFirstBlockUnchecked));
        }

        // Without an item, a leader could write blocks for ever. Items are judged in the state after the parent.
        let own = self.next_block(Vec::new(), context, chain)?;
        if offer.parent != own.parent || offer.items.is_empty() {
            return Ok(false);
        }
        if !chain.admits(&offer.items)? && !mutant!(OrderingItemsUnchecked) {
            return Ok(false);
        }

        // False results would stop every cloud that executes the block.
        let Header { height, time, results, sealed } = offer.header;
        if (offer.rules, height, results) != (own.rules, own.header.height, own.header.results) {
            return Ok(false);
        }

        // `sealed` decides which administrators count, so it never falls, and rises only with a known seal.
        let before = chain.header(&offer.parent)?;
        if !(before.sealed..=own.header.sealed).contains(&sealed) {
            return Ok(false);
        }

        // Time never falls, so a parent that is ahead of this clock leaves the leader no choice but to repeat its time.
        let is_near = time.0.abs_diff(context.wall.0) <= MAX_SKEW_MS || mutant!(OrderingTimeUnchecked);
        Ok(time >= before.time && (is_near || time == own.header.time))
    }
}
