//! Lets a cloud that is far behind catch up in linear time and bounded memory. It finds
//! one block in force among the highest numbers, follows the parent hashes back once, and executes forwards, a page per
//! tick.
//!
//! Nothing here decides which block is in force. None of it happens before rules 11.

use super::apply::Register;
use super::link::Place;
use super::waiting::Replay;
use super::{Changed, Fact, Kinds, link_at};
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::domains::view::Facts;
use crate::finality::ledger::Tx;

/// The number of blocks in a page.
const PAGE_BLOCKS: u64 = 256;
/// The number of pages that one tick follows back.
const PAGES_AT_ONCE: u64 = 16;

/// A stack of the last block of each page. The block in force is at position 1, and each later one is an ancestor.
const PAGES: Table<Place> = Table::new(Prefix::ReplayPages);

impl Record for Place {}

impl Replay {
    /// Whether this cloud is on its way to a block in force. It neither writes blocks nor votes on them meanwhile.
    pub fn is_running(&self) -> bool {
        self.pages > 0
    }

    pub fn push_page(&mut self, tx: &mut Tx<'_>, last: Place) {
        self.pages += 1;
        PAGES.put(tx.records, &self.pages.to_be_bytes(), &last);
        self.store(tx);
    }

    pub fn pop_page(&mut self, tx: &mut Tx<'_>) {
        PAGES.remove(tx.records, &self.pages.to_be_bytes());
        self.pages -= 1;
        self.store(tx);
    }
}

/// The blocks of a page that are not executed yet.
struct Page {
    last: Place,
    below: Below,
}

/// What precedes the blocks of a [`Page`].
enum Below {
    Executed,
    Page(Place),
    Missing,
}

impl Register {
    /// Follows some pages back, or executes one. Returns whether the next tick can go on without a further body.
    pub(super) fn replay_page(
        &mut self,
        tx: &mut Tx<'_>,
        kinds: &dyn Kinds,
        facts: &mut dyn Facts<Fact>,
        changed: &mut Changed,
    ) -> Result<bool, Fatal> {
        for _ in 0..PAGES_AT_ONCE {
            let Page { last, below } = self.page(tx.records, self.replay.pages)?;
            match below {
                Below::Missing => return Ok(false),
                Below::Page(earlier) => self.replay.push_page(tx, earlier),
                Below::Executed => {
                    let before = self.head();
                    self.move_window_to(tx, last, kinds, facts, changed)?;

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
        let mut blocks = 0;
        let below = loop {
            let Some(link) = link_at(records, &at)? else { break Below::Missing };
            let is_next = link.height <= self.head().results.height + 1;
            at = link.parent;
            blocks += 1;
            if is_next {
                break Below::Executed;
            } else if blocks == PAGE_BLOCKS {
                break Below::Page(at);
            }
        };

        Ok(Page { last, below })
    }
}

fn last_of_page(records: &dyn Records, position: u64) -> Result<Place, Fatal> {
    PAGES.get(records, &position.to_be_bytes())?.ok_or_else(|| Fatal(format!("page {position} of the replay is gone")))
}
