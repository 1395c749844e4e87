//! Lets a cloud that is far behind catch up in linear time and bounded memory (ordering.md, "Catching up"). It finds
//! one block in force among the highest numbers, follows the parent hashes back once, and executes forwards, a page per
//! tick.
//!
//! Nothing here decides which block is in force. None of it happens before rules 11.

use super::apply::{Register, own};
use super::link::{self, Block, Place};
use super::objects::OUTCOMES;
use super::{
    CHANGES, Changed, Fact, Kinds, LINKS, MOTIONS, SECRETS, SYSTEM, change, is_agreed, link_at, rules, written,
};
use crate::base::ids::{EventKey, Tag};
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::domains::view::Facts;
use crate::finality::ledger::{Ledger, Tx};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The number of blocks in a page.
const PAGE_BLOCKS: u64 = 256;
/// The number of pages that one tick follows back, and whose missing bodies are asked for together.
const PAGES_AT_ONCE: u64 = 16;
/// The most changes among which missing bodies are looked for at once.
const SEARCHED_CHANGES: usize = 8_192;

const REPLAY: Table<Replay> = Table::new(Prefix::Replay);
/// A stack of the last block of each page. The block in force is at position 1, and each later one is an ancestor.
const PAGES: Table<Place> = Table::new(Prefix::ReplayPages);

impl Record for Replay {}
impl Record for Place {}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Replay {
    /// No lower number is watched. A cloud neither extends a lower block nor votes for a child of one.
    pub window_start: u64,
    /// The number of rows in `PAGES`.
    pages: u64,
    /// The number of waiting changes that are not in memory (`waiting.rs`).
    pub deferred: usize,
}

impl Replay {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(REPLAY.get(records, &[])?.unwrap_or_default())
    }

    pub fn store(&self, tx: &mut Tx<'_>) {
        REPLAY.put(tx.records, &[], self);
    }

    /// Whether this cloud is on its way to a block in force. It neither writes blocks nor votes on them meanwhile.
    pub fn is_running(&self) -> bool {
        self.pages > 0
    }

    pub fn push_page(&mut self, tx: &mut Tx<'_>, last: Place) {
        self.pages += 1;
        PAGES.put(tx.records, &self.pages.to_be_bytes(), &last);
        self.store(tx);
    }

    fn pop_page(&mut self, tx: &mut Tx<'_>) {
        PAGES.remove(tx.records, &self.pages.to_be_bytes());
        self.pages -= 1;
        self.store(tx);
    }
}

/// The blocks of a page that are not executed yet.
struct Page {
    last: Place,
    /// The highest comes first.
    blocks: Vec<Block>,
    below: Below,
}

/// What precedes the blocks of a [`Page`].
enum Below {
    Executed,
    Page(Place),
    Missing(Place),
}

impl Register {
    /// Whether more blocks remain to be executed than this cloud watches. Its objects may then be of any age.
    pub fn is_far_behind(&self) -> bool {
        self.replay.is_running() || self.head().place.number < self.replay.window_start
    }

    /// While this cloud is far behind: a value that changes whenever it gets on.
    pub fn replay_progress(&self) -> Option<[u64; 2]> {
        let Replay { window_start, pages, .. } = self.replay;
        self.is_far_behind().then_some([self.head().results.height, if pages > 0 { pages } else { window_start }])
    }

    /// Follows some pages back, or executes one. Returns whether the next tick can go on without a further body.
    pub(super) fn replay_page(
        &mut self,
        tx: &mut Tx<'_>,
        kinds: &dyn Kinds,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<bool, Fatal> {
        for _ in 0..PAGES_AT_ONCE {
            let Page { last, below, .. } = self.page(tx.records, self.replay.pages)?;
            match below {
                Below::Missing(_) => return Ok(false),
                Below::Page(earlier) => self.replay.push_page(tx, earlier),
                Below::Executed => {
                    let before = self.head();
                    self.go_to(tx, last, kinds, facts, changed)?;

                    // A correct voter had sealed the height that a block in force names. Waiting for the end of the
                    // replay would keep an undo record of every block.
                    let sealed = self.last_link(tx.records)?.map_or(0, |link| link.sealed.min(link.height));
                    self.seal(tx, sealed);
                    self.index.forget_below(self.first());

                    if self.head().place == last {
                        self.replay.pop_page(tx);
                    }
                    return Ok(self.head() != before);
                }
            }
        }
        Ok(true)
    }

    fn page(&self, records: &dyn Records, position: u64) -> Result<Page, Fatal> {
        let last = last_of_page(records, position)?;

        let mut at = last;
        let mut blocks = Vec::new();
        let below = loop {
            let Some(link) = link_at(records, &at)? else { break Below::Missing(at) };
            let is_next = link.height <= self.head().results.height + 1;
            at = link.parent;
            blocks.push(link);
            if is_next {
                break Below::Executed;
            } else if blocks.len() as u64 == PAGE_BLOCKS {
                break Below::Page(at);
            }
        };

        Ok(Page { last, blocks, below })
    }

    /// The missing bodies that the register needs next. The ledger's list may be too full to have them. With
    /// `only_agreed`, changes and secrets count only if a quorum has voted for their block.
    #[doc(hidden)]
    pub fn needed_bodies(
        &self,
        ledger: &Ledger,
        records: &dyn Records,
        kinds: &dyn Kinds,
        only_agreed: bool,
    ) -> Result<BTreeSet<Tag>, Fatal> {
        let mut needed = BTreeSet::new();
        let mut need = |tenant: &str, key: EventKey| -> Result<(), Fatal> {
            let record = ledger.tag(&own(tenant), &key).map(|tag| ledger.record(records, &tag)).transpose()?.flatten();
            if let Some(mut record) = record
                && ledger.lacks_body(records, &mut record)?
            {
                needed.insert(record.tag);
            }
            Ok(())
        };

        // The blocks on the watched numbers.
        if !self.replay.is_running() {
            self.index.heard.keys().try_for_each(|number| need(LINKS, link::key(*number)))?;
        }

        // Collect the changes of the next blocks, and of the next pages. Where the way back ends at a missing block,
        // its ancestors' numbers are unknown, so a whole range of numbers is asked for.
        let mut changes = Vec::new();
        for (place, link) in self.unexecuted_blocks(records)? {
            if !only_agreed || is_agreed(ledger, records, &link.content(place.number))? {
                changes.push((link.changes, link.rules));
            }
        }
        for position in (1..=self.replay.pages).rev().take(PAGES_AT_ONCE as usize) {
            let page = self.page(records, position)?;
            if let Below::Missing(Place { number, .. }) = page.below {
                let mut earlier = number.saturating_sub(PAGES_AT_ONCE * PAGE_BLOCKS)..=number;
                earlier.try_for_each(|number| need(LINKS, link::key(number)))?;
                break;
            }
            changes.extend(page.blocks.into_iter().rev().map(|link| (link.changes, link.rules)));
            if changes.iter().map(|(ids, _)| ids.len()).sum::<usize>() >= SEARCHED_CHANGES {
                break;
            }
        }

        // An id does not show whether it names a change or a proposal, so both are asked for.
        for id in changes.iter().flat_map(|(ids, _)| ids).take(SEARCHED_CHANGES) {
            if !self.waits(records, id)? && OUTCOMES.first_field::<Place>(records, &id.0)?.is_none() {
                need(SYSTEM, change::key(CHANGES, id))?;
                need(LINKS, change::key(MOTIONS, id))?;
            }
        }

        // Few changes name a secret, so a replay parses only those of the next block.
        for (ids, named) in changes.iter().take(if self.is_far_behind() { 1 } else { changes.len() }) {
            for id in ids {
                let Some(change) = written(ledger, records, id)? else { continue };
                kinds.hooks().secret_values(&change).into_iter().try_for_each(|value| need(SYSTEM, value))?;
                let secrets = rules::secrets_of(kinds, &change, rules::of_link(records, *named)?);
                secrets.iter().try_for_each(|secret| need(SYSTEM, change::key(SECRETS, secret)))?;
            }
        }

        Ok(needed)
    }

    /// The blocks that this cloud may have to vote for or execute next: each cloud's latest, and those with the votes
    /// of two. A cloud that is far behind has none, because it first needs the blocks below its window.
    pub(super) fn unexecuted_blocks(&self, records: &dyn Records) -> Result<Vec<(Place, Block)>, Fatal> {
        let mut blocks = Vec::new();
        if !self.is_far_behind() {
            for place in self.index.next_blocks(self.head().place.number) {
                blocks.extend(link_at(records, &place)?.map(|link| (place, link)));
            }
        }
        Ok(blocks)
    }

    /// A height that some correct cloud has executed, by the word of a quorum.
    pub fn agreed_height(&self, ledger: &Ledger, records: &dyn Records) -> Result<u64, Fatal> {
        let mut height = self.head().results.height;
        if self.replay.is_running() {
            return Ok(link_at(records, &last_of_page(records, 1)?)?.map_or(height, |link| link.height));
        }

        for place in self.index.backed_blocks(ledger).take_while(|place| place.number > self.head().place.number) {
            let Some(link) = link_at(records, place)?.filter(|link| link.results.height > height) else { continue };
            if is_agreed(ledger, records, &link.content(place.number))? {
                height = link.results.height;
                break;
            }
        }
        Ok(height)
    }
}

fn last_of_page(records: &dyn Records, position: u64) -> Result<Place, Fatal> {
    PAGES.get(records, &position.to_be_bytes())?.ok_or_else(|| Fatal(format!("page {position} of the replay is gone")))
}
