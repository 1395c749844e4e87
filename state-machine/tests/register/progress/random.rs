//! A liar that sees both correct clouds, and acts at random before each message between them.

use super::*;
use fastrand::Rng;

struct Attack {
    register: Register,
    rng: Rng,
    pair: Vec<&'static str>,
    /// One log, or one for each correct cloud after a fork.
    logs: Vec<Liar>,
    /// The chance of each kind of action, in percent.
    chances: [u8; 6],
    /// The blocks that a correct cloud has voted for.
    blocks: BTreeMap<Place, Block>,
    numbers: BTreeMap<tercet_core::ids::Tag, u64>,
    read: [u64; 2],
    /// By height: each sealed block, and the number of the block that sealed it, which may be a descendant.
    sealed: BTreeMap<u64, (Place, u64)>,
}

impl Attack {
    fn new(seed: u64, rules: u32) -> Self {
        let (mut register, mut rng) = (under_rules(rules), Rng::with_seed(seed));
        let liar = Liar::new(&register, NAMES[rng.usize(..3)]);
        register.clouds.clouds.values_mut().for_each(|(cloud, _)| cloud.index += rng.u64(..48_000));
        let mut chances = [(); 6].map(|()| [0, 10, 50, 100][rng.usize(..4)]);
        chances[0] = [0, 20, 100, 100, 100][rng.usize(..5)];
        let (blocks, numbers, read, sealed) = Default::default();
        Self { register, rng, pair: liar.others(), logs: vec![liar], chances, blocks, numbers, read, sealed }
    }

    /// Reads the correct clouds' new votes. Returns whether one was for a block.
    fn watch(&mut self) -> bool {
        let (register, links, mut is_new) = (&self.register, TenantId::new(register::LINKS).unwrap(), false);
        for (at, read) in self.pair.iter().zip(&mut self.read) {
            let size = register.at(at).own_size();
            for index in std::mem::replace(read, size)..size {
                let end = self.blocks.keys().next_back().map_or(0, |place| place.number) + 4 * register::MAX_JUMP;
                let tagged = |number| (register.at(at).tag(&links, &link::key(number)).unwrap(), number);
                self.numbers.extend((self.numbers.len() as u64..end).map(tagged));
                let Leaf::Vote(vote) = register.clouds.leaf(at, &id(at), index) else { continue };
                let Some(&number) = self.numbers.get(&vote.tag) else { continue };
                let secret = &register.at(at).tenant(&links).unwrap().secret;
                let mut contents = register.blocks_numbered(at, number).into_iter();
                let content = contents.find(|it| secret.salted_content(&it.hash()) == vote.content).unwrap();
                self.blocks.insert(Place { number, link: content.hash() }, Block::read(&content).unwrap().1);
                is_new = true;
            }
        }
        is_new
    }

    fn interfere(&mut self, target: usize) {
        let is_provoked = self.watch() || self.rng.u8(..3) == 0;
        let [audits, votes_late, competes, passes_over, jumps, omits] = self.chances.map(|it| self.rng.u8(..100) < it);
        let Self { register, rng, pair, logs, blocks, .. } = self;
        let (to, face) = (pair[target], target % logs.len());
        let liar = &mut logs[face];
        let mut recent = Vec::from_iter(blocks.iter().rev().take(4));
        let mut number = recent[0].0.number + if jumps { [1, 5, 127, 250, 254, 256][rng.usize(..6)] } else { 1 };
        recent.truncate(rng.usize(1..=4));
        let (&parent, last) = recent[recent.len() - 1];
        if votes_late && recent.len() > 1 && parent.number > 2 && !liar.has_voted(&link::key(parent.number)) {
            liar.vote(register, last.content(parent.number));
        }
        let changes = register.at(to).register().waiting_ids().copied().skip(usize::from(omits)).collect();
        let results = if rng.bool() { register.at(to).register().head().results } else { last.results };
        let child = Block { changes, height: last.height + 1, parent, results, ..last.clone() };
        let invalid = Block { parent: Place::default(), ..child.clone() };
        let is_one_sided = rng.bool();
        for (is_chosen, block) in [(competes, child), (passes_over, invalid)] {
            if is_one_sided {
                liar.show(register, to);
            }
            if audits {
                pair.iter().for_each(|of| liar.audit(register, of));
            }
            if is_one_sided {
                liar.show(register, to);
            }
            if is_chosen && is_provoked {
                number = (number..u64::MAX).find(|number| !liar.has_voted(&link::key(*number))).unwrap();
                liar.vote(register, block.content(number));
            }
        }
        // The target may have executed a block. The other cloud then learns of it together with a vote that passes over it.
        liar.show(register, if is_one_sided { pair[1 - target] } else { to });
    }

    /// Neither cloud stops or is convicted, and both seal the same blocks. A cloud may still be on the losing branch of
    /// a fork, but only below the block that sealed the other branch.
    fn check_safety(&mut self) {
        for at in &self.pair {
            let (cloud, state) = &self.register.clouds.clouds[*at];
            assert_eq!(state.register().stopped(), None);
            assert!(self.pair.iter().all(|correct| !state.is_flagged(&id(correct))));
            let (mut place, mut chain) = (state.register().head().place, BTreeMap::new());
            let head = place.number;
            while let Some(block) = register::link_at(&cloud.records, &place).unwrap() {
                chain.insert(block.height, std::mem::replace(&mut place, block.parent));
            }
            let sealed = state.register().sealed();
            for (height, place) in chain.range(..=sealed) {
                assert_eq!(self.sealed.entry(*height).or_insert((*place, chain[&sealed].number)).0, *place);
            }
            assert!(self.sealed.iter().all(|(height, (place, by))| *by > head || chain.get(height) == Some(place)));
        }
    }

    /// Submits changes during and after a partition of the pair, which learns `rules` meanwhile. Returns whether both
    /// clouds execute every change in time.
    fn run(&mut self, changes: usize, rules: u32) -> bool {
        let heals = [0, 8, 24, 80][self.rng.usize(..4)];
        let (forks, learns) = (self.rng.u64(..400), [(); 2].map(|()| self.rng.u64(..=heals)));
        let (relays, pause) = (self.rng.u64(1..12), self.rng.u64(1..24));
        let (mut waiting, mut left) = (Vec::new(), changes);
        for step in 0..u64::MAX {
            if left > 0 && step % pause == 0 {
                waiting.push((self.register.add_account(self.pair[self.rng.usize(..2)]), step.max(heals)));
                left -= 1;
            }
            if step == forks {
                self.logs.push(self.logs[0].clone());
            }
            self.register.step(&self.pair);
            let target = (step % 2) as usize;
            let (from, to) = (self.pair[1 - target], self.pair[target]);
            if step / 2 == learns[target] / 2 {
                learn(&mut self.register, to, rules);
            }
            self.interfere(target);
            let clouds = &mut self.register.clouds;
            if step >= heals && step / 2 % relays == 0 {
                clouds.send(from, to);
            } else if step >= heals {
                clouds.send_log(&id(from), from, to);
                clouds.send_rest(from, to);
            }
            self.check_safety();
            waiting.retain(|(change, _)| !self.register.has_executed(&self.pair, change));
            if (left == 0 && waiting.is_empty()) || waiting.iter().any(|(_, since)| step >= since + BOUND_MS / STEP_MS)
            {
                break;
            }
        }
        waiting.is_empty()
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn two_correct_clouds_execute_every_change_in_time_and_keep_what_is_sealed(seed: u64, rules in 10..=register::RULES) {
        prop_assert!(Attack::new(seed, rules).run(6, register::RULES));
    }
}

#[test]
fn a_cloud_that_is_ahead_on_a_fork_joins_the_branch_that_the_other_has_sealed() {
    let mut attack = Attack::new(17_857_141_960_773_857_617, 11);
    assert!(attack.run(6, register::RULES));
    let heads = Vec::from_iter(attack.pair.iter().map(|at| attack.register.at(at).register().head().place.number));
    assert!(attack.sealed.values().any(|(place, by)| place.number < *by), "no descendant sealed a block");
    assert!(attack.sealed.values().all(|(_, by)| heads.iter().all(|head| head >= by)));
}

#[test]
fn the_same_liar_stops_changes_under_rules_10() {
    assert!((0..12).any(|seed| !Attack::new(seed, 10).run(2, 10)));
}

#[test]
fn a_replica_that_restarts_after_every_command_casts_the_same_votes() {
    for seed in 0..3 {
        let [running, restarted] = [false, true].map(|restarts| {
            let mut attack = Attack::new(seed, register::RULES);
            attack.register.clouds.restarts = restarts;
            assert!(attack.run(2, register::RULES));
            NAMES.map(|at| attack.register.at(at).note_body())
        });
        assert_eq!(running, restarted, "seed {seed}");
    }
}
