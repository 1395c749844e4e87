//! The admission control algorithm. It has no clock of its own: callers pass the time.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// How long an admitted event may wait for FINAL before less is let in, however slow the links are.
pub const TARGET: Duration = Duration::from_secs(1);
/// The same, beyond the shortest time that events need. More events under way add no throughput, and cost CPU: each
/// flush writes all that are not SEALED yet.
const QUEUEING: Duration = Duration::from_millis(250);
/// When nothing was audited for so long although something waits, FINAL stands still.
pub const STANDSTILL: Duration = Duration::from_secs(5);
/// Room in bytes of requests: the first, the least and the most. One request is let in at any rate.
const FIRST_ROOM: u64 = 512 << 10;
const MIN_ROOM: u64 = 32 << 10;
const MAX_ROOM: u64 = 64 << 20;
/// By how much a round may change the room.
const SHRINK: f64 = 0.5;
const GROW: f64 = 1.5;
/// Those that are refused come back one after the other: so many times as many as there will be room for, since some do not
/// come, within this time.
const OVERBOOKED: f64 = 3.0;
const MIN_RETRY_AFTER: Duration = Duration::from_secs(1);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(10);

/// How long this cloud's log is, and how much of it another cloud has audited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Log {
    pub size: u64,
    pub audited: u64,
}

/// Committed events of one request. They are FINAL once the log is audited up to their end.
struct Waiting {
    end: u64,
    bytes: u64,
    since: Instant,
}

pub struct Gate {
    room: u64,
    under_way: u64,
    /// Oldest first.
    waiting: VecDeque<Waiting>,
    log: Log,
    /// When more of the log was last audited, or something began to wait for that.
    moved: Instant,
    /// No other cloud audits.
    pub stands: bool,
    /// What is let in from here on tells next how long it took.
    round: Instant,
    /// Whether somebody found no room in this round.
    was_full: bool,
    /// How long that took in the last round.
    pub took: Duration,
    /// The shortest time that a request has taken, since one last had the clouds to itself.
    least: Duration,
    /// When the last one that was refused comes back.
    returns: Instant,
    pub refused: Option<Instant>,
}

impl Gate {
    /// Until the first audit nothing says that another cloud is there.
    pub fn new(log: Log, now: Instant) -> Self {
        Self {
            room: FIRST_ROOM,
            under_way: 0,
            waiting: VecDeque::new(),
            log,
            moved: now,
            stands: true,
            round: now,
            was_full: false,
            took: Duration::ZERO,
            least: TARGET,
            returns: now,
            refused: None,
        }
    }

    /// Takes room for a request, if there is enough.
    pub fn enter(&mut self, bytes: u64) -> bool {
        let enters = self.under_way == 0 || self.under_way + bytes <= self.room;
        if enters {
            self.under_way += bytes;
        } else {
            self.was_full = true;
        }
        enters
    }

    /// When somebody shall come back for whom there is no room now. What there is room for is done within the target.
    pub fn refuse(&mut self, bytes: u64, now: Instant) -> Duration {
        self.refused = Some(now);
        let turn = self.target().mul_f64(bytes as f64 / self.room as f64 / OVERBOOKED);
        let next = self.returns.max(now + MIN_RETRY_AFTER) + turn;
        // A larger crowd is spread over the same time once more, so that it never comes all at once.
        self.returns = if next > now + MAX_RETRY_AFTER { now + MIN_RETRY_AFTER } else { next };
        self.returns - now
    }

    /// The request came to nothing. That it took long is news all the same.
    pub fn leave(&mut self, bytes: u64, since: Instant, now: Instant) {
        if now - since > TARGET {
            self.finish(bytes, since, now);
        } else {
            self.under_way -= bytes;
        }
    }

    /// The request is committed, and the log ends here.
    pub fn commit(&mut self, bytes: u64, since: Instant, end: u64, now: Instant) {
        if self.stands {
            return self.finish(bytes, since, now);
        }
        if self.waiting.is_empty() {
            self.moved = now;
        }
        self.waiting.push_back(Waiting { end, bytes, since });
    }

    /// Learns how far the log is audited. Returns whether something still waits for that.
    pub fn look(&mut self, log: Log, now: Instant) -> bool {
        // A renewed cloud begins a log: what waited for the audit of the old one is not heard of again.
        let renewed = log.size < self.log.size;
        if renewed || log.audited > self.log.audited {
            (self.moved, self.stands) = (now, false);
        }
        self.log = log;
        self.stands |= !self.waiting.is_empty() && now - self.moved >= STANDSTILL;
        while let Some(oldest) = self.waiting.pop_front_if(|oldest| oldest.end <= log.audited) {
            self.finish(oldest.bytes, oldest.since, now);
        }
        if renewed || self.stands {
            self.under_way -= self.waiting.drain(..).map(|waiting| waiting.bytes).sum::<u64>();
        }
        !self.waiting.is_empty()
    }

    pub fn load(&self) -> f64 {
        (self.under_way as f64 / self.room as f64).min(1.0)
    }

    pub fn oldest(&self, now: Instant) -> Duration {
        self.waiting.front().map_or(Duration::ZERO, |oldest| now - oldest.since)
    }

    fn target(&self) -> Duration {
        TARGET.min(self.least + QUEUEING)
    }

    fn finish(&mut self, bytes: u64, since: Instant, now: Instant) {
        self.under_way -= bytes;
        if !self.stands {
            self.least = self.least.min(now - since);
        }
        if since < self.round {
            return;
        }

        // With the least room nothing queues, so a longer time means that the links or the disks have become slower.
        self.took = now - since;
        if self.room == MIN_ROOM {
            self.least = self.took;
        }

        let fits = self.target().as_secs_f64() / self.took.as_secs_f64().max(f64::MIN_POSITIVE);
        if fits < 1.0 || self.was_full {
            let room = self.room as f64 * fits.clamp(SHRINK, GROW);
            self.room = (room as u64).clamp(MIN_ROOM, MAX_ROOM);
        }
        (self.round, self.was_full) = (now, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: u64 = 100 << 10;
    const STEP: Duration = Duration::from_millis(5);

    /// Clouds that make so many batches a second FINAL, behind a gate at which `asking` more ask in each step.
    struct World {
        gate: Gate,
        now: Instant,
        /// End in the log and time of the admission of each that waits.
        log: Log,
        capacity: f64,
        /// The least time from admission to FINAL.
        delay: Duration,
        done: f64,
        took: Vec<Duration>,
        admitted: VecDeque<Instant>,
    }

    impl World {
        fn new(capacity: f64) -> Self {
            let (now, log) = (Instant::now(), Log { size: 1, audited: 0 });
            let mut gate = Gate::new(log, now);
            // Another cloud has audited the opening.
            gate.look(Log { size: 1, audited: 1 }, now);
            let log = Log { size: 1, audited: 1 };
            Self {
                gate,
                now,
                log,
                capacity,
                delay: Duration::ZERO,
                done: 0.0,
                took: Vec::new(),
                admitted: VecDeque::new(),
            }
        }

        fn run(&mut self, time: Duration, asking: usize) {
            let end = self.now + time;
            while self.now < end {
                for _ in 0..asking {
                    if self.gate.enter(BATCH) {
                        self.log.size += 1;
                        self.gate.commit(BATCH, self.now, self.log.size, self.now);
                        self.admitted.push_back(self.now);
                    }
                }
                self.now += STEP;
                self.done += self.capacity * STEP.as_secs_f64();
                while self.done >= 1.0 && self.admitted.front().is_some_and(|at| self.now - *at >= self.delay) {
                    self.log.audited += 1;
                    self.done -= 1.0;
                    self.took.push(self.now - self.admitted.pop_front().unwrap());
                }
                self.done = self.done.min(1.0);
                self.gate.look(self.log, self.now);
            }
        }
    }

    #[test]
    fn whatever_the_capacity_is_all_of_it_is_used_and_nobody_waits_much_longer_than_the_target() {
        for capacity in [5.0, 30.0, 400.0] {
            let mut world = World::new(capacity);
            world.run(Duration::from_secs(20), 10);
            world.took.clear();
            world.run(Duration::from_secs(60), 10);
            let (count, worst) = (world.took.len() as f64, *world.took.iter().max().unwrap());
            assert!(count >= 0.9 * 60.0 * capacity, "{count} of {} at {capacity}/s", 60.0 * capacity);
            assert!(worst <= TARGET * 2, "{worst:?} at {capacity}/s");
        }
    }

    #[test]
    fn events_queue_briefly_and_all_capacity_is_used_also_after_the_links_have_become_slow() {
        let mut world = World::new(100.0);
        for delay in [10, 600, 10].map(Duration::from_millis) {
            // Shorter times show only in a lull.
            world.delay = delay;
            world.run(Duration::from_secs(2), 0);
            world.run(Duration::from_secs(30), 10);
            world.took.clear();
            world.run(Duration::from_secs(30), 10);

            let (count, worst) = (world.took.len(), *world.took.iter().max().unwrap());
            assert!(count >= 2_700, "{count} of 3000 with a delay of {delay:?}");
            assert!(worst <= delay + 2 * QUEUEING, "{worst:?} with a delay of {delay:?}");
        }
    }

    #[test]
    fn what_comes_in_slower_than_it_becomes_final_is_never_refused() {
        let mut world = World::new(400.0);
        for _ in 0..1000 {
            world.run(STEP, 1);
            assert!(!world.gate.was_full);
        }
    }

    #[test]
    fn while_no_other_cloud_audits_events_are_taken_as_pending() {
        let mut world = World::new(100.0);
        world.run(Duration::from_secs(5), 10);
        world.capacity = 0.0;
        world.run(STANDSTILL + Duration::from_secs(1), 10);
        let before = world.log.size;
        world.run(Duration::from_secs(1), 10);
        assert_eq!(world.log.size - before, 10 * 200, "all are taken");
        assert!(world.gate.stands);
        // Once they audit again, what waits is finished first.
        world.capacity = 1000.0;
        world.run(Duration::from_secs(20), 10);
        assert!(!world.gate.stands);
        world.took.clear();
        world.run(Duration::from_secs(20), 10);
        assert!(*world.took.iter().max().unwrap() <= TARGET * 2);
    }

    #[test]
    fn those_who_are_refused_come_back_one_after_the_other() {
        let now = Instant::now();
        let mut gate = Gate::new(Log::default(), now);
        // Of these there is room for 40, so 120 a second come back.
        let pauses: Vec<Duration> = (0..2000).map(|_| gate.refuse(FIRST_ROOM / 40, now)).collect();
        let within = |second: u64| pauses.iter().filter(|pause| pause.as_secs() == second).count();
        assert_eq!(within(0), 0);
        for second in 1..MAX_RETRY_AFTER.as_secs() {
            assert!((119..=242).contains(&within(second)), "{} after {second} s", within(second));
        }
        assert!(pauses.iter().all(|pause| *pause <= MAX_RETRY_AFTER));
        assert_eq!(gate.refuse(1, now + Duration::from_secs(60)).as_secs(), 1);
    }
}
