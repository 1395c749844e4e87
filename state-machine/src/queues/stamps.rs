//! The delivery state that copies carry, so that a lease, a receipt and a delivery count outlive their home. The home stamps each
//! change, and the higher stamp wins. A lease that runs out needs no stamp, because every cloud sees that by itself.
//!
//! Once a home has merged (`fence.rs`), whatever else arrives from its predecessors was never confirmed. It keeps their ended messages,
//! and the new ones that may have been answered (`unconfirmed.rs`). It overrules the rest by stamping its own state again.

use super::index::{Held, QueueIndex, Stage};
use super::message::Key;
use super::request::Receipt;
use super::work::Work;
use crate::base::quote::shown;
use crate::base::records::Fatal;
use crate::base::time::Millis;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A position in the history of a queue, across its homes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub(super) token: u64,
    /// The home's epoch, because a renewed home can keep its token, and counts anew.
    pub(super) epoch: u32,
    pub(super) position: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamps {
    /// The latest change, by the home's journal page.
    pub changed: Stamp,
    /// The place in the queue, by the home's sequence number.
    pub placed: Stamp,
    /// The place of the last message of its group that this home took over from an earlier one.
    pub follows: Stamp,
    /// The attempt ID of the latest delivery.
    pub attempt: Option<u64>,
}

/// Times are durations, because clouds share no clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delivery {
    pub stamps: Stamps,
    pub receipt: Option<Receipt>,
    pub tries: u64,
    pub turns: u32,
    pub delay_ms: u64,
    /// The elapsed and the remaining time of the lease, if the message is in flight.
    pub lease_ms: Option<(u64, u64)>,
}

impl Stamp {
    fn home(self) -> (u64, u32) {
        (self.token, self.epoch)
    }
}

impl Held {
    pub fn is_stamped(&self) -> bool {
        self.stamps.changed != Stamp::default()
    }

    /// Whether stamps decide its state. With targets, each cloud has its own.
    pub fn follows_stamps(&self) -> bool {
        self.is_stamped() && self.targets.is_empty()
    }

    /// Its position within its group.
    pub fn rank(&self) -> (Stamp, u64) {
        (if self.targets.is_empty() { self.stamps.placed } else { Stamp::default() }, self.seq)
    }

    pub fn delivery(&self, now: Millis) -> Delivery {
        let until = self.until.filter(|_| self.stage == Stage::InFlight && !mutant!(QueueLeasesNotCopied));
        Delivery {
            stamps: self.stamps,
            receipt: self.receipt,
            tries: self.tries,
            turns: self.turns,
            delay_ms: self.not_before.0.saturating_sub(now.0),
            lease_ms: until.map(|until| (now.0.saturating_sub(self.since.0), until.0.saturating_sub(now.0))),
        }
    }
}

impl QueueIndex {
    /// The messages of groups that a home accepted after it was replaced, in their order. Their older token puts them before
    /// messages that were confirmed earlier.
    pub fn late_messages(&self, has_rules_12: bool) -> Vec<u64> {
        let (mut late, mut next) = (Vec::new(), None::<&Held>);
        for held in self.grouped().rev().filter(|held| held.follows_stamps()) {
            match next.filter(|next| next.group == held.group) {
                Some(next) if self.was_unknown(held, next, has_rules_12) => late.push(held.seq),
                _ => next = Some(held),
            }
        }
        late.reverse();
        late
    }

    /// Whether the home that placed `next` did not know `held`, which stands directly before it in its group.
    fn was_unknown(&self, held: &Held, next: &Held, has_rules_12: bool) -> bool {
        let (Stamps { changed, placed, .. }, follows) = (held.stamps, next.stamps.follows);

        // A home that has changed the message knew it, and may have confirmed it in this place.
        if changed.home() >= next.stamps.placed.home() {
            return false;
        }

        // The message that `next` follows may be gone. Those that its home knew have then left the group before it, or were
        // linked to `next` when it left (`close_gap`).
        placed > follows || (has_rules_12 && changed.home() < follows.home())
    }
}

impl Work<'_, '_> {
    /// Stamps a change of a message, and has its state replicated. Returns `false` where stamps do not apply.
    pub(super) fn stamp(&mut self, held: &mut Held) -> bool {
        let Some(stamp) = self.stamp.filter(|_| held.targets.is_empty()) else { return false };
        held.stamps.changed = stamp;
        self.states.push(held.key);
        self.needs_page = true;
        true
    }

    /// Stamps a held message as it is, because an answer rests on it, or to overrule a former home.
    pub(super) fn stamp_again(&mut self, key: Key) {
        if let Some(held) = self.line.find(key).filter(|it| self.stamp.is_some() && it.stage != Stage::Voting) {
            let mut held = self.line.remove(held.seq);
            self.stamp(&mut held);
            self.keep(held);
        }
    }

    /// Keeps what a message shows about its neighbours when it leaves its group out of turn, as when it expires: that the one before
    /// it is not late. Every cloud does this for itself, so it needs no home and no copy.
    pub(super) fn close_gap(&mut self, leaving: &Held) {
        self.stamp_predecessor(leaving);

        let home = leaving.stamps.placed.home();
        let follows_another_home = self.line.before(leaving).is_some_and(|it| it.stamps.placed.home() < home);
        if !self.has_rules_13 || !leaving.follows_stamps() || !follows_another_home {
            return;
        }

        // A late message says nothing of what the next one's home knew.
        let next = self.line.behind(leaving).filter(|next| !self.line.was_unknown(leaving, next, true));
        if let Some(seq) = next.map(|next| next.seq) {
            let mut next = self.line.remove(seq);
            next.stamps.follows = leaving.stamps.follows;
            self.keep(next);
        }
    }

    /// Tells the same to a cloud that gets the next message from another than the home, or that has rules 12.
    fn stamp_predecessor(&mut self, leaving: &Held) {
        let Some(own) = self.stamp.filter(|_| self.has_rules_12 && self.has_merged) else { return };

        let before =
            self.line.before(leaving).filter(|it| it.follows_stamps() && it.stamps.changed.home() < own.home());
        if let Some(key) = before.map(|it| it.key) {
            self.stamp_again(key);
        }
    }

    /// Stamps the place of a message that has just got the queue's last sequence number.
    pub(super) fn stamp_place(&self, held: &mut Held) {
        let Some(changed) = self.stamp else { return };
        let follows = match held.group.and_then(|group| self.line.group(group).next_back()) {
            Some(last) if last.stamps.placed.home() == changed.home() => last.stamps.follows,
            last => last.map(|last| last.stamps.placed).unwrap_or_default(),
        };
        held.stamps = Stamps { changed, placed: Stamp { position: held.seq, ..changed }, follows, ..held.stamps };
    }

    /// Moves the `late` messages to the end, stamps the deliveries from before rules 11, and makes the dead letters that fell due
    /// while this cloud held only copies.
    pub(super) fn take_over(&mut self, late: Vec<u64>) -> Result<(), Fatal> {
        let delivered = self.line.held.values().filter(|it| it.tries > 0 && it.targets.is_empty() && !it.is_dead());
        for key in Vec::from_iter(delivered.map(|it| it.key)) {
            match self.line.find(key) {
                Some(held) if !held.is_stamped() => self.stamp_again(key),
                Some(held) if held.stage != Stage::InFlight && self.is_exhausted(held) => {
                    let held = self.line.remove(held.seq);
                    self.dead_letter(held)?;
                }
                _ => {}
            }
        }
        for seq in late {
            let mut held = self.line.remove(seq);
            held.seq = self.line.next_seq();
            self.stamp_place(&mut held);
            self.stamp(&mut held);
            self.keep(held);
        }
        Ok(())
    }

    pub(super) fn overrules(&self, stamp: Stamp) -> bool {
        self.has_merged && self.stamp.is_some_and(|own| stamp.token <= own.token)
    }

    /// Merges the state of a message that this cloud holds.
    pub(super) fn merge_delivery(&mut self, key: Key, delivery: &Delivery) -> Result<(), Fatal> {
        let is_older = |held: &&Held| held.stamps.changed < delivery.stamps.changed;
        let held = self.line.find(key).filter(|held| held.targets.is_empty() && held.stage != Stage::Voting);
        let Some(seq) = held.filter(is_older).map(|held| held.seq) else { return Ok(()) };
        if self.overrules(delivery.stamps.changed) {
            self.stamp_again(key);
            return Ok(());
        }
        let mut held = self.line.remove(seq);
        if held.stamps.placed != delivery.stamps.placed {
            held.seq = self.line.next_seq();
        }
        self.states.push(key);
        self.adopt(held, delivery)
    }

    pub(super) fn adopt(&mut self, mut held: Box<Held>, delivery: &Delivery) -> Result<(), Fatal> {
        let Delivery { stamps, receipt, tries, turns, delay_ms, lease_ms } = *delivery;
        let has_turned = held.turns != turns;
        (held.stamps, held.receipt, held.tries, held.turns) = (stamps, receipt, tries, turns);
        held.not_before = self.after(delay_ms);
        // A delivered or redriven message has waited for its causes at its home.
        if receipt.is_some() || turns > 1 {
            held.after.clear();
        }
        if has_turned && held.is_dead() {
            self.tell(&held, Stage::Dead)?;
        }
        match lease_ms.filter(|_| !held.is_dead()) {
            Some((elapsed, left)) => {
                let mut since = Millis(self.now.0.saturating_sub(elapsed));

                // `since` also tells whether downtime counts for the TTL. It must not if this cloud set that deadline afterwards.
                let is_mended = self.has_rules_12 && !mutant!(QueueLeaseBackdatesTtl);
                if let Some(gap_at) = self.gap_at.filter(|gap_at| is_mended && held.since >= *gap_at) {
                    since = since.max(gap_at);
                }

                held.enter(Stage::InFlight, since, Some(self.after(left)));
                self.keep(held);
            }
            None => self.place(held),
        }
        Ok(())
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.token, self.epoch, self.position)
    }
}

impl FromStr for Stamp {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let [token, epoch, position] = text.splitn(3, '.').collect::<Vec<_>>()[..] else { return None };
            Some(Self { token: token.parse().ok()?, epoch: epoch.parse().ok()?, position: position.parse().ok()? })
        };
        read().ok_or_else(|| format!("{} is not a position in a queue; send the one from a dry run", shown(text)))
    }
}
