//! Runs the scripts in `scripts/`. The output of a command is all that the correct clouds do because of it, and
//! `ok` means that they do nothing.
//! `UPDATE_GOLDENFILES=1` rewrites the expected output.

use super::keys::NAMES;
use super::liar::{KINDS, Kind, Lie};
use super::world::{Setup, Story, World, legacy_block};
use goldenscript::{Command, Context};
use std::error::Error;
use tercet_kernel::ordering::{BlockId, Input};

type Outcome<T> = Result<T, Box<dyn Error>>;

#[derive(Default)]
struct Script(Option<World>);

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        let mut args = command.consume_args();
        let words = Vec::from_iter(std::iter::from_fn(|| args.next_pos()).map(str::to_owned));
        let words = Vec::from_iter(words.iter().map(String::as_str));

        // cluster [liar=CLOUD] [handover=CLOUD]: see `Setup`.
        if command.name == "cluster" {
            let liar = args.take_key("liar").map(cloud).transpose()?;
            let handover = args.take_key("handover").map(cloud).transpose()?;
            let setup = Setup { liar, is_weighted: false, handover };
            self.0 = Some(World::new(setup, Some(Story::default()))?);
        }

        let world = self.0.as_mut().ok_or("a script begins with `cluster`")?;
        run(world, &command.name, &words)?;
        world.check()?;

        let lines = std::mem::take(&mut world.story.as_mut().unwrap().lines);
        Ok(lines.into_iter().map(|line| line + "\n").collect())
    }
}

fn run(world: &mut World, name: &str, words: &[&str]) -> Outcome<()> {
    match (name, words) {
        ("cluster", _) => {}
        ("submit", [at, item]) => world.submit(cloud(at)?, item)?,
        ("send", [from, to]) => world.send(cloud(from)?, cloud(to)?)?,
        ("send", [from, to, "bare"]) => world.send_bare(cloud(from)?, cloud(to)?)?,
        ("fetch", [at, name]) => {
            let (blocks, block, now) = (world.blocks.clone(), block(world, name)?, world.now);
            world.cloud_mut(cloud(at)?).chain.fetch(&blocks, block, now);
            world.step(cloud(at)?, Input::Tick)?;
        }
        ("exchange", members) => exchange(world, &members.iter().copied().map(cloud).collect::<Outcome<Vec<_>>>()?)?,
        ("wait", [span_ms]) => world.wait(span_ms.parse()?)?,
        ("suspect", [at, peers @ ..]) => {
            world.suspect(cloud(at)?, peers.iter().copied().map(cloud).collect::<Outcome<_>>()?)?
        }
        ("signs", [at, when @ ("now" | "later")]) => world.set_signs_at_once(cloud(at)?, *when == "now")?,
        ("convict", [at]) => world.convict_liar(cloud(at)?)?,
        ("renew", [at]) => world.renew(cloud(at)?)?,
        ("learn", [at]) => world.learn_era(cloud(at)?)?,
        ("lie", [to, words @ ..]) => world.lie(cloud(to)?, &[lie(world, words)?], true)?,
        _ => return Err(format!("unknown command: {name} {words:?}").into()),
    }
    Ok(())
}

/// Lets these clouds talk until none has news.
fn exchange(world: &mut World, members: &[usize]) -> Outcome<()> {
    loop {
        let before = Vec::from_iter(members.iter().map(|at| world.cloud(*at).orderer.clone()));
        for from in members {
            members.iter().filter(|to| *to != from).try_for_each(|to| world.send(*from, *to))?;
        }
        if members.iter().map(|at| &world.cloud(*at).orderer).eq(&before) {
            return Ok(());
        }
    }
}

fn lie(world: &World, words: &[&str]) -> Outcome<Lie> {
    Ok(match words {
        ["complain"] => Lie::Complain,
        ["offer", parent] => Lie::Offer { parent: block(world, parent)?, kind: Kind::Plain, accepts: true },
        ["offer", parent, "only"] => Lie::Offer { parent: block(world, parent)?, kind: Kind::Plain, accepts: false },
        ["offer", parent, kind] => {
            let kind = KINDS.into_iter().find(|it| format!("{it:?}").eq_ignore_ascii_case(kind));
            Lie::Offer { parent: block(world, parent)?, kind: kind.ok_or("unknown kind of block")?, accepts: true }
        }
        _ => return Err(format!("unknown lie: {words:?}").into()),
    })
}

fn block(world: &World, name: &str) -> Outcome<BlockId> {
    let mut story = world.story.clone().unwrap();
    let mut blocks = [BlockId::default(), legacy_block(1), legacy_block(2)].into_iter().chain(story.blocks.clone());
    Ok(blocks.find(|block| story.name(*block) == name).ok_or(format!("there is no block {name}"))?)
}

fn cloud(name: &str) -> Outcome<usize> {
    Ok(NAMES.iter().position(|it| *it == name).ok_or(format!("there is no cloud {name}"))?)
}

macro_rules! scripts {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            let path = concat!("tests/ordering/scripts/", stringify!($name), ".script");
            goldenscript::run(&mut Script::default(), path).expect("the script runs as written");
        })*

        #[test]
        fn every_script_is_run() {
            assert_eq!(std::fs::read_dir("tests/ordering/scripts").unwrap().count(), [$(stringify!($name)),*].len());
        }
    };
}

scripts!(
    three_clouds_execute_and_seal_an_item,
    rule_1_a_block_counts_once_it_is_held,
    rule_1_a_cloud_that_fetches_slowly_keeps_up,
    rule_2_two_complaints_end_a_term,
    rule_3_a_new_leader_waits_for_its_followers,
    rule_4_a_lock_protects_a_seal,
    rule_4_a_slow_cloud_completes_a_seal,
    rule_5_an_invalid_offer_is_refused,
    rule_6_a_fork_is_rolled_back,
    rule_6_two_clouds_seal_without_a_convicted_one,
    rule_7_the_timeout_grows_while_an_item_waits,
    rule_7_an_idle_cloud_rarely_complains,
    rule_8_a_cloud_relays_what_a_leader_withheld,
    rule_8_a_block_in_force_is_relayed_beside_a_higher_one,
    rule_9_a_predecessor_does_not_count_in_its_successors_era,
    rule_10_a_renewed_cloud_takes_its_lock_from_both_peers,
    rule_10_an_unsigned_accept_is_named_too,
    rule_11_the_first_term_extends_the_legacy_blocks,
);
