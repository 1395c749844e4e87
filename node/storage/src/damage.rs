//! Corruption tests: after flipped bits, truncated files or deleted files, a store either opens with one complete
//! generation or is set aside. Forty cases run by default; `DAMAGES=1000` runs a thousand, and `DAMAGE_SEED` selects
//! different ones.

mod files;

pub use files::{cases, copy, damage, files};

use super::fjall::FjallEngine;
use super::wal::{Done, Log, LogState, Position, Record, SavedVote, Wal};
use super::{Engine, folder, open, refs};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use tercet_core::records::Row;
use tercetd_host::config::EngineKind;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// Rows as the state has them: some are written once, some grow, some change with every generation; in all trees of fjall.
fn generation(number: u64, before: &Rows, random: &mut fastrand::Rng) -> Vec<Row> {
    let bytes =
        |random: &mut fastrand::Rng, most| (0..random.usize(1..most)).map(|_| random.u8(..)).collect::<Vec<_>>();
    let mut rows = vec![(b"\xffapplied".to_vec(), number.to_be_bytes().to_vec()), (b"h".to_vec(), bytes(random, 600))];
    let events = if number.is_multiple_of(8) { 600 } else { random.u64(1..12) };
    for event in 0..events {
        rows.push(([b"e".as_slice(), &random.u64(..).to_be_bytes()].concat(), bytes(random, 300)));
        rows.push(([b"b".as_slice(), &number.to_be_bytes(), &event.to_be_bytes()].concat(), bytes(random, 300)));
    }
    // sled puts such large ones into files of their own.
    if number.is_multiple_of(5) {
        rows.push(([b"b".as_slice(), &number.to_be_bytes()].concat(), vec![number as u8; 200_000]));
    }
    let tile = [b"l".as_slice(), &(number / 4).to_be_bytes()].concat();
    let mut leaves = before.get(&tile).cloned().unwrap_or_default();
    leaves.extend(bytes(random, 100));
    rows.push((tile, leaves));
    rows
}

/// Stores with what they held after each generation.
struct Stored {
    kind: EngineKind,
    dir: PathBuf,
    generations: Vec<Rows>,
}

impl Stored {
    fn write(&mut self, engine: &dyn Engine, generations: usize, random: &mut fastrand::Rng) {
        for _ in 0..generations {
            let mut all = self.generations.last().cloned().unwrap_or_default();
            let rows = generation(self.generations.len() as u64, &all, random);
            engine.write(&refs(&rows)).unwrap();
            all.extend(rows);
            self.generations.push(all);
        }
    }
}

fn all(engine: &dyn Engine) -> Result<Rows, String> {
    let rows = catch_unwind(AssertUnwindSafe(|| engine.scan(&[], &[0xff, 0xff], usize::MAX)));
    let rows = rows.map_err(|_| "reading panicked".to_owned())?;
    Ok(rows.map_err(|broken| broken.0)?.into_iter().collect())
}

fn sled(dir: &Path, random: &mut fastrand::Rng) -> Stored {
    let mut stored = Stored { kind: EngineKind::Sled, dir: dir.join("sled"), generations: vec![Rows::new()] };
    stored.write(&*open(stored.kind, &stored.dir).unwrap(), 20, random);
    stored.write(&*open(stored.kind, &stored.dir).unwrap(), 20, random);
    stored
}

/// With tables of some trees, and with two journals: what a crash leaves that comes before the tables are written.
fn fjall(dir: &Path, tables: &[usize], random: &mut fastrand::Rng) -> Stored {
    let dir = dir.join(format!("fjall-{}", tables.len()));
    let mut stored = Stored { kind: EngineKind::Fjall, dir: dir.clone(), generations: vec![Rows::new()] };
    let engine = folder::open(&dir, FjallEngine::open).unwrap();
    stored.write(&engine, 10, random);
    tables.iter().for_each(|tree| engine.write_tables(*tree));
    stored.write(&engine, 10, random);
    drop(engine);
    // Closed and opened once, it is as long as what it holds.
    drop(folder::open(&dir, FjallEngine::open).unwrap());
    let (path, before) = (dir.join("fjall"), dir.with_extension("before"));
    copy(&path, &before);
    File::create(path.join("1.jnl")).unwrap();
    let engine = folder::open(&dir, FjallEngine::open).unwrap();
    stored.write(&engine, 20, random);
    drop(engine);
    fs::rename(path.join("1.jnl"), before.join("1.jnl")).unwrap();
    fs::remove_dir_all(&path).unwrap();
    fs::rename(before, path).unwrap();
    stored
}

#[test]
fn whatever_is_damaged_in_a_store_it_opens_with_a_whole_generation_or_is_set_aside() {
    let folder = tempfile::tempdir().unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    let stores = [
        fjall(folder.path(), &[], &mut random),
        fjall(folder.path(), &[1], &mut random),
        fjall(folder.path(), &[0, 1, 2], &mut random),
        sled(folder.path(), &mut random),
    ];
    for stored in &stores {
        let copied = folder.path().join("whole");
        copy(&stored.dir, &copied);
        assert!(all(&*open(stored.kind, &copied).unwrap()).as_ref() == Ok(stored.generations.last().unwrap()));
        assert!(!copied.with_extension("broken-1").exists());
        fs::remove_dir_all(&copied).unwrap();
    }
    let (mut failures, mut outcomes) = (Vec::new(), BTreeMap::new());
    for seed in cases() {
        let stored = &stores[seed as usize % stores.len()];
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("state");
        copy(&stored.dir, &dir);
        let how = damage(&files(&dir), &mut fastrand::Rng::with_seed(seed));
        match outcome(stored, &dir) {
            Ok(outcome) => *outcomes.entry((stored.kind.as_str(), outcome)).or_insert(0) += 1,
            Err(why) => failures.push(format!("seed {seed}, {}: {how}: {why}", stored.dir.display())),
        }
    }
    eprintln!("{outcomes:#?}");
    assert!(failures.is_empty(), "{} silent losses:\n{}", failures.len(), failures.join("\n"));
}

fn outcome(stored: &Stored, dir: &Path) -> Result<&'static str, String> {
    let opened = |engine: anyhow::Result<_>| engine.map_err(|error| format!("refused: {error:#}"));
    let engine = opened(open(stored.kind, dir))?;
    let set_aside = || dir.with_extension("broken-1").exists();
    let (found, outcome) = match all(&*engine) {
        Ok(rows) if set_aside() => (rows, "set aside"),
        Ok(rows) => (rows, "opened"),
        Err(_) => {
            drop(engine);
            let rows = all(&*opened(open(stored.kind, dir))?)?;
            if !set_aside() {
                return Err("what cannot be read is not set aside".into());
            }
            (rows, "set aside after it was read")
        }
    };
    let place = stored.generations.iter().position(|rows| *rows == found);
    match place {
        None => Err(format!("{outcome} with {} rows that were never together", found.len())),
        Some(0) if !set_aside() => Err("it has lost everything".into()),
        Some(0) => Ok(outcome),
        Some(_) if set_aside() => Err("a fresh store has rows".into()),
        Some(place) if place + 1 == stored.generations.len() => Ok("whole"),
        Some(_) => Ok("an earlier generation"),
    }
}

/// A log of several files, some of them closed; each has a few records.
fn written_log(raft: &Path) -> (LogState, Vec<Record>) {
    let position = |term, index| Position { term, node: 1, index };
    let log = Wal::open_few(&raft.join("wal"), 20, 1).unwrap();
    let durably = |write: &dyn Fn(Done) -> io::Result<()>| {
        let (tell, told) = mpsc::channel();
        write(Done::new(move |result| tell.send(result).unwrap())).unwrap();
        told.recv().unwrap().unwrap();
    };
    for term in 1..10 {
        durably(&|done| log.save_vote(SavedVote { term, node: 1, committed: false }, done));
        let entries = (term * 10 - 10..term * 10).map(|index| (position(term, index), vec![term as u8; 90].into()));
        durably(&|done| log.append(entries.clone().collect(), done));
        log.save_committed(position(term, term * 10 - 5)).unwrap();
        log.close_older().unwrap();
    }
    assert!(files(&raft.join("wal.older")).len() > 1);
    (log.state(), log.read(0, u64::MAX, usize::MAX).unwrap())
}

#[test]
fn whatever_is_damaged_in_a_log_nothing_acknowledged_is_missing_in_silence() {
    let folder = tempfile::tempdir().unwrap();
    let written = folder.path().join("written");
    let (state, entries) = written_log(&written);
    let (mut failures, mut outcomes) = (Vec::new(), BTreeMap::new());
    for seed in cases() {
        let folder = tempfile::tempdir().unwrap();
        let raft = folder.path().join("raft");
        copy(&written, &raft);
        let how = damage(&files(&raft), &mut fastrand::Rng::with_seed(seed));
        let log = match catch_unwind(|| Wal::open(&raft.join("wal"))) {
            Ok(Ok(log)) => log,
            Ok(Err(_)) => {
                *outcomes.entry("refused").or_insert(0) += 1;
                continue;
            }
            Err(_) => {
                failures.push(format!("seed {seed}: {how}: panicked"));
                continue;
            }
        };
        // A committed pointer is synced with what comes after it.
        let found = LogState { committed: state.committed, ..log.state() };
        match log.read(0, u64::MAX, usize::MAX) {
            Ok(read) if found == state && read == entries => *outcomes.entry("whole").or_insert(0) += 1,
            Ok(read) => failures.push(format!("seed {seed}: {how}: {} entries, {found:?}", read.len())),
            Err(_) => *outcomes.entry("noticed when it is read").or_insert(0) += 1,
        }
    }
    eprintln!("{outcomes:#?}");
    assert!(failures.is_empty(), "{} silent losses:\n{}", failures.len(), failures.join("\n"));
}
