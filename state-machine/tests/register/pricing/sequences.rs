//! Seeded random sequences of proposals, approvals, rollbacks and lies. The oracle keeps one factor for each day, and shares no code
//! with the register's check.

use super::*;
use tercet_core::billing::pricing::{Bounds, automatic_step, check};

const OPERATIONS: usize = 24;

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u32) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % u64::from(end)) as u32
    }
}

#[derive(Default)]
struct World {
    today: u32,
    is_stopped: bool,
    has_contract: bool,
    /// In thousandths of the list price, which the tier multiplies by 2.5.
    cost_milli: u32,
    stored: AdjustmentSpec,
    accepted: Vec<Step>,
    /// The factor of each day, up to the start of the latest step.
    calendar: Vec<u32>,
}

impl World {
    fn bounds(&self) -> Bounds {
        let mut policy = PolicySpec::default();
        policy.auto_pricing = !self.is_stopped;
        Bounds::new(policy, self.has_contract, self.cost_milli * 400)
    }

    /// Fails if this change should have been refused.
    fn accept(&mut self, spec: AdjustmentSpec, by_clouds: bool, seed: u64) {
        let step = *spec.steps.last().unwrap();
        let (from, new, old) = (step.from.0 as usize, u64::from(step.factor_ppm), *self.calendar.last().unwrap());
        let context = || format!("seed {seed}, day {}: {step:?} after {:?}", self.today, self.accepted);
        assert!(step.from.0 > self.today && from + 1 >= self.calendar.len(), "backdated; {}", context());
        assert_eq!(step.automatic, by_clouds, "{}", context());
        let recent = self.accepted.iter().filter(|it| it.from.0 + 30 > step.from.0).chain([&step]);
        assert!(recent.eq(&spec.steps), "history lost; {}", context());
        let mut calendar = self.calendar.clone();
        calendar.resize(from, old);
        if by_clouds {
            let is_within =
                |factor: &u32, percent| new.abs_diff((*factor).into()) * 100 <= u64::from(*factor) * percent;
            assert!(!self.is_stopped && !self.has_contract, "not allowed; {}", context());
            assert!(is_within(&old, 5), "step too large; {}", context());
            assert!(calendar.iter().rev().take(30).all(|it| is_within(it, 10)), "too much; {}", context());
            assert!(self.accepted.iter().all(|it| it.from.0 + 7 <= step.from.0), "too soon; {}", context());
            let covers_cost = new * 2_500 >= u64::from(self.cost_milli) * 1_000_000;
            assert!(new >= old.into() || covers_cost, "below cost; {}", context());
        }
        calendar.push(step.factor_ppm);
        (self.calendar, self.stored) = (calendar, spec);
        self.accepted.push(step);
    }
}

/// Runs one sequence, on three clouds if there is a `shop`. Returns how many automatic steps were accepted and refused.
fn run(seed: u64, mut shop: Option<&mut Shop>) -> (usize, usize) {
    let (mut random, mut refused) = (Random(seed), 0);
    let mut world = World { cost_milli: 1_000, calendar: vec![ONE], ..World::default() };
    for _ in 0..OPERATIONS {
        let days = [0, 1, 6, 7, 7, 7, 8, 15, 29, 30][random.below(10) as usize];
        world.today += days;
        shop.iter_mut().for_each(|shop| shop.wait(days));
        let (now, tomorrow) = (world.stored.factor_ppm(), Day(world.today + 1));
        let (spec, by_clouds, must_pass) = match random.below(16) {
            0 | 1 => {
                (world.is_stopped, world.has_contract) = (random.below(5) == 0, random.below(5) == 0);
                world.cost_milli = now / 400 * (90 + random.below(12)) / 100;
                let terms = [
                    ("pricing", "cluster", json!({ "autoPricing": !world.is_stopped })),
                    ("customer", "code", json!({ "tier": "silver", "contract": world.has_contract })),
                    ("price", "list", price(&format!("{}e-3", world.cost_milli))),
                ];
                shop.iter_mut().for_each(|shop| shop.0.must("ann", &terms));
                continue;
            }
            // An approval or a rollback.
            kind @ (2 | 3) => {
                let earlier = world.accepted.iter().rev().nth(1).map_or(ONE, |step| step.factor_ppm);
                let factor = if kind == 2 { ONE / 2 + random.below(2 * ONE) } else { earlier };
                let from = world.stored.steps.last().map_or(tomorrow, |last| last.from.max(tomorrow));
                (world.stored.with(Step::new(from, factor, false)), false, true)
            }
            // An honest step towards a proposed price.
            4..=8 => {
                let (factors, target) = (Factors::from_iter(world.accepted.clone()), now / 2 + random.below(now));
                let Ok(step) = automatic_step(&world.bounds(), &factors, target, tomorrow) else { continue };
                (world.stored.with(step), true, true)
            }
            // Two faulty clouds try the edges of the bounds.
            _ => {
                let reach = [now / 20, now / 20, now / 20 + 1, random.below(now / 10)][random.below(4) as usize];
                let factor = if random.below(2) == 0 { now + reach } else { now - reach };
                let from = Day(world.today + [0, 1, 1, 1, 1, 2, 3][random.below(7) as usize]);
                let mut spec = world.stored.with(Step::new(from, factor, random.below(12) != 0));
                if random.below(8) == 0 {
                    spec.steps.drain(..spec.steps.len() - 1);
                }
                (spec, true, false)
            }
        };
        let is_accepted = match (&mut shop, by_clouds) {
            (Some(shop), true) => shop.by_clouds(&spec),
            (Some(shop), false) => shop.by_administrator(&spec),
            (None, _) => check(&world.stored, &spec, Day(world.today), by_clouds.then(|| world.bounds())).is_ok(),
        };
        assert!(is_accepted || !must_pass, "seed {seed}, day {}: {spec:?} was refused", world.today);
        if is_accepted { world.accept(spec, by_clouds, seed) } else { refused += 1 }
    }
    let factors = shop.map_or_else(|| Factors::from_iter(world.accepted.clone()), |shop| shop.factors(NOW));
    assert!((0..).zip(&world.calendar).all(|(day, factor)| factors.on(Day(day)) == *factor), "seed {seed}");
    (world.accepted.iter().filter(|step| step.automatic).count(), refused)
}

#[test]
fn no_bound_is_broken_in_ten_thousand_random_sequences() {
    let (accepted, refused) = (0..10_000).map(|seed| run(seed, None)).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    assert!(accepted > 30_000 && refused > 30_000, "{accepted} automatic steps accepted, {refused} refused");
}

#[test]
fn three_clouds_decide_these_sequences_as_the_check_alone_does() {
    for seed in 0..8 {
        assert_eq!(run(seed, Some(&mut Shop::new())), run(seed, None), "seed {seed}");
    }
}
