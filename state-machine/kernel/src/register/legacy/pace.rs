//! Decides when the clouds follow a leader, and which (ordering.md, "Progress"). They do so from rules 11 on, while a
//! change is overdue at one of them. All of this only delays votes, so safety does not depend on it.

use super::apply::{Register, age, has_peer_rules};
use super::motion::{self, DesiredState};
use super::objects::OUTCOMES;
use super::order;
use crate::base::declared::ObjectId;
use crate::base::genesis::{CLOUDS, CloudSet};
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::{Millis, WallMillis};
use crate::finality::ledger::Tx;
use serde::{Deserialize, Serialize};

/// A change that has waited this long is overdue.
pub(super) const OVERDUE_MS: u64 = 5_000;
/// A peer is responsive if it audits this cloud's log within this time.
const RESPONSE_MS: u64 = 3_000;
/// How long the second cloud stays with one leader. The third stays three times as long, so that each of its terms
/// covers a whole term of the second with the same leader, whatever the offset of their clocks.
const TERM_MS: u64 = 8_000;
/// After this long under a leader, a cloud puts an overdue change before the accuracy of a block's time and sealed
/// height.
const URGENT_MS: u64 = 15_000;
/// The interval of the register's timer while a change is overdue.
const TICK_MS: u64 = 1_000;
/// The age at which a reading of the wall clock is renewed, if a change waits.
const CLOCK_MS: u64 = 60_000;

/// The kind of the proposal by which a cloud reports an overdue change. No other cloud votes for it.
const OVERDUE: &str = "overdue";
/// The interval between a cloud's reports of an overdue change.
const REPORT_MS: u64 = 10_000;
/// How long a report counts.
const REPORT_LIFE_MS: u64 = 15_000;
/// The most reports of one peer that count between two executed changes.
const MAX_REPORTS: u32 = 12;
/// The most empty blocks of one cloud that get this cloud's vote between two executed changes, while none is overdue.
const MAX_EMPTY_BLOCKS: u32 = 8;

const PACE: Table<Pace> = Table::new(Prefix::RegisterPace);

impl Record for Pace {}

/// This cloud's own record of timing. All times are by the Raft log's clock, and arrays follow the genesis.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::register) struct Pace {
    /// When this cloud last voted for a block, which includes writing one.
    pub voted: Option<Millis>,
    pub wrote: Millis,
    /// Since when this cloud has followed a leader.
    following: Option<Millis>,
    /// The size of this cloud's log at a recent time. It becomes `awaited_size` after `RESPONSE_MS`.
    sample: (Millis, u64),
    /// The size up to which a responsive peer has audited this cloud's log.
    awaited_size: u64,
    clock: Option<(Millis, WallMillis)>,
    next_report: Millis,
    /// The change that each peer has reported as overdue, and when.
    reports: [Option<(Hash, Millis)>; CLOUDS],
    reports_taken: [u32; CLOUDS],
    empty_blocks: [u32; CLOUDS],
}

impl Pace {
    pub fn load(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(PACE.get(records, &[])?.unwrap_or_default())
    }

    /// Renews every cloud's budget of reports and empty blocks.
    pub fn refill(&mut self) {
        (self.reports_taken, self.empty_blocks) = Default::default();
    }

    /// The wall clock, extrapolated from the last command that carried it.
    pub fn wall(&self, tx: &Tx<'_>) -> Option<WallMillis> {
        self.clock.map(|(read, wall)| WallMillis(wall.0.saturating_add(age(tx, read))))
    }

    /// Whether the last reading of the wall clock is recent.
    pub fn has_clock(&self, tx: &Tx<'_>) -> bool {
        self.clock.is_some_and(|(read, _)| age(tx, read) < CLOCK_MS)
    }

    /// The cloud that this cloud follows now, if any.
    pub fn leader(&self, tx: &Tx<'_>) -> Option<usize> {
        self.following?;

        // Progress, "One peer" and "Leader": whatever their clocks show, any two clouds follow the lower of them for a
        // whole term in every six.
        let terms = tx.ledger.now().0 / TERM_MS;
        Some(match (self.only_peer(tx), position(tx)) {
            (Some(peer), me) => peer.min(me),
            (None, 0) => 0,
            (None, 1) => (terms % 2) as usize,
            (None, _) => (terms / 3 % 2) as usize,
        })
    }

    /// The time until which this cloud writes only as a leader, and votes only with [`Self::binds_to`].
    pub fn bound_until(&self) -> Millis {
        self.following.and(self.voted).map_or(Millis(0), |voted| Millis(voted.0 + TERM_MS))
    }

    /// The cloud whose vote a block needs now to get this cloud's. A leader with one responsive peer also takes that
    /// peer's blocks, because older rules or a wrong clock may keep the peer from taking the leader's.
    pub fn binds_to(&self, tx: &Tx<'_>) -> Option<usize> {
        let leader = self.leader(tx).filter(|_| tx.ledger.now() < self.bound_until())?;
        Some(self.only_peer(tx).unwrap_or(leader))
    }

    pub fn allows_empty_block(&self, cloud: usize) -> bool {
        self.empty_blocks[cloud] < MAX_EMPTY_BLOCKS
    }

    /// Whether this cloud may vote for an empty block of these voters. If so, charges it to one of them. Under a leader
    /// only the rate is limited, because an overdue change may need any number of attempts.
    pub fn take_empty_vote(&mut self, tx: &Tx<'_>, voters: CloudSet) -> bool {
        if self.following.is_some() && self.voted.is_none_or(|voted| age(tx, voted) >= TICK_MS) {
            return true;
        }
        let Some(cloud) = voters.iter().find(|cloud| self.allows_empty_block(*cloud)) else { return false };
        self.empty_blocks[cloud] += 1;
        true
    }

    /// The unconvicted peers that audit this cloud's log in time. A correct peer with a timely link is always one.
    pub fn responsive(&self, tx: &Tx<'_>) -> CloudSet {
        let awaited = self.awaited_size.min(tx.ledger.own_size());
        audits(tx).into_iter().filter(|(_, size)| *size >= awaited).map(|(peer, _)| peer).collect()
    }

    /// The only responsive peer. If neither is responsive, the one that has audited more.
    fn only_peer(&self, tx: &Tx<'_>) -> Option<usize> {
        let mut peers = audits(tx);
        let most = peers.iter().map(|(_, size)| *size).max()?;
        peers.retain(|(_, size)| *size >= self.awaited_size.min(most));
        (peers.len() == 1).then(|| peers[0].0)
    }
}

impl Register {
    /// Indexes the proposals that got a peer's vote in this command, and records those that report an overdue change.
    pub(super) fn take_proposers(&mut self, tx: &mut Tx<'_>) -> Result<(), Fatal> {
        for (peer, id) in motion::index_voters(tx, self.is_far_behind())? {
            let Some(change) = id.name.parse().ok().filter(|_| id.kind == OVERDUE && !self.is_unused()) else {
                continue;
            };

            // The budget keeps a peer's reports from holding this cloud under a leader for ever.
            let pace = &mut self.pace;
            match &mut pace.reports[peer] {
                // The reports from a whole partition arrive together, and count as one.
                Some((named, since)) if age(tx, *since) < REPORT_MS / 2 => *named = change,
                report if pace.reports_taken[peer] < MAX_REPORTS => {
                    *report = Some((change, tx.ledger.now()));
                    pace.reports_taken[peer] += 1;
                }
                _ => {}
            }
            self.work.is_due = true;
        }
        Ok(())
    }

    /// Decides whether this cloud follows a leader now.
    pub(super) fn update_pace(&mut self, tx: &Tx<'_>, wall: Option<WallMillis>) -> Result<(), Fatal> {
        if !self.is_paced(tx)? {
            return Ok(());
        }

        let now = tx.ledger.now();
        let pace = &mut self.pace;
        pace.clock = wall.map(|wall| (now, wall)).or(pace.clock);

        // Progress, "Responsive": a peer must have audited the log as it was at least `RESPONSE_MS` ago.
        if age(tx, pace.sample.0) >= RESPONSE_MS {
            pace.awaited_size = pace.sample.1;
            pace.sample = (now, tx.ledger.own_size());
        }
        let responsive = pace.responsive(tx);

        // Progress, "Overdue": a change may wait here, or at a responsive peer. Without the peer's report, a cloud that
        // has executed the change on a liar's word would see no reason to follow.
        let mut follows = self.oldest_beyond(tx, OVERDUE_MS)?.is_some();
        for peer in 0..CLOUDS {
            let Some((change, since)) = self.pace.reports[peer] else { continue };
            if age(tx, since) >= REPORT_LIFE_MS {
                self.pace.reports[peer] = None;
            } else if !follows && responsive.contains(peer) {
                follows = self.may_wait_at(tx, peer, &change)?;
            }
        }

        self.pace.following = follows.then(|| self.pace.following.unwrap_or(now));
        Ok(())
    }

    /// Tells the peers of an overdue change. One of them may have executed it on the third cloud's word, and would
    /// otherwise see no reason to follow a leader.
    pub(super) fn report_overdue(&mut self, tx: &mut Tx<'_>, at: WallMillis) -> Result<(), Fatal> {
        let is_due = self.pace.following.is_some_and(|since| age(tx, since) >= TICK_MS);
        if !is_due || tx.ledger.now() < self.pace.next_report || !self.may_vote(tx) {
            return Ok(());
        }
        let Some(change) = self.oldest_beyond(tx, OVERDUE_MS)? else { return Ok(()) };

        // No leader can help a cloud that is catching up, has stopped executing, or is cut off.
        let is_behind = self.in_force(tx)?.0.is_some_and(|best| order::goes_before(best, self.head().place));
        if is_behind || self.pace.responsive(tx).is_empty() || tx.ledger.lacks_history(tx.records)? {
            return Ok(());
        }

        self.pace.next_report = Millis(tx.ledger.now().0 + REPORT_MS);
        let id = ObjectId::new(OVERDUE, change.to_string());
        let why = format!("it waits at {}", tx.ledger.me);
        motion::write(tx, &DesiredState { id, replaces: None, spec: None, why, fresh_ms: 0 }, at, at)
    }

    /// Whether a change has been overdue under a leader for `URGENT_MS`.
    pub(super) fn is_urgent(&self, tx: &Tx<'_>) -> Result<bool, Fatal> {
        Ok(self.pace.following.is_some_and(|since| age(tx, since) >= URGENT_MS)
            && self.oldest_beyond(tx, OVERDUE_MS + URGENT_MS)?.is_some())
    }

    /// Whether this cloud can afford to wait for another block than the one of these voters.
    pub(super) fn expects_better(&self, tx: &Tx<'_>, voters: CloudSet) -> Result<bool, Fatal> {
        Ok(!voters.holds_all(self.pace.responsive(tx)) && !self.is_urgent(tx)?)
    }

    /// Stores the record of timing, and returns when it must next be updated.
    pub(super) fn store_pace(&self, tx: &mut Tx<'_>) -> Result<Option<Millis>, Fatal> {
        if !self.is_paced(tx)? {
            return Ok(None);
        }
        PACE.put(tx.records, &[], &self.pace);

        let now = tx.ledger.now();
        let tick = Millis((now.0 / TICK_MS + 1) * TICK_MS);
        if self.pace.reports.iter().any(Option::is_some) {
            return Ok(Some(tick));
        }

        let oldest = self.listable(tx)?.into_iter().map(|(_, waiting)| waiting.since).min();
        Ok(oldest.map(|since| if self.pace.has_clock(tx) { tick.max(Millis(since.0 + OVERDUE_MS)) } else { now }))
    }

    fn is_paced(&self, tx: &Tx<'_>) -> Result<bool, Fatal> {
        Ok(!self.is_unused() && has_peer_rules(tx.records)?)
    }

    /// The oldest change that a block may list, if it has waited for `wait_ms`.
    fn oldest_beyond(&self, tx: &Tx<'_>, wait_ms: u64) -> Result<Option<Hash>, Fatal> {
        if self.waiting.values().all(|waiting| age(tx, waiting.since) < wait_ms) {
            return Ok(None);
        }
        let oldest = self.listable(tx)?.into_iter().min_by_key(|(_, waiting)| waiting.since);
        Ok(oldest.filter(|(_, waiting)| age(tx, waiting.since) >= wait_ms).map(|(change, _)| *change))
    }

    /// Whether a peer may need another block to execute a change that this cloud holds.
    fn may_wait_at(&self, tx: &Tx<'_>, peer: usize, change: &Hash) -> Result<bool, Fatal> {
        let Some(outcome) = OUTCOMES.get(tx.records, &change.0)? else { return self.waits(tx.records, change) };
        let pair = CloudSet::from_iter([position(tx), peer]);
        Ok(!order::is_shared(&self.known(tx)?, pair, outcome.place.number))
    }
}

/// Each unconvicted peer's index, and the size up to which it has audited this cloud's log.
fn audits(tx: &Tx<'_>) -> Vec<(usize, u64)> {
    let ledger = &*tx.ledger;
    let peers = ledger.genesis.clouds().enumerate().filter(|(_, it)| **it != ledger.me && !ledger.is_flagged(it));
    peers.map(|(at, peer)| (at, ledger.own_log().map_or(0, |log| log.audited(peer)))).collect()
}

/// This cloud's index in the genesis.
pub(super) fn position(tx: &Tx<'_>) -> usize {
    tx.ledger.genesis.position(&tx.ledger.me).unwrap_or(0)
}
