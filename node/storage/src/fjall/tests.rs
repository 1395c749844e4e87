use super::*;
use crate::{folder, refs};
use std::process::Command;

/// The folder in which the process that is watched writes.
const WATCHED: &str = "TERCET_WATCHED_STORE";

fn open(dir: &Path) -> FjallEngine {
    folder::open(dir, FjallEngine::open).unwrap()
}

/// Only who watches the system calls sees whether a name is on the disk: this runs itself under strace.
#[test]
fn the_names_of_files_with_large_values_are_synced_before_a_generation_counts() {
    let row = |n: u8| (vec![b'e', n], vec![n; 1000]);
    if let Some(dir) = std::env::var_os(WATCHED) {
        let engine = open(Path::new(&dir));
        engine.write(&refs(&[row(1)])).unwrap();
        engine.write_tables(0);
        engine.write(&refs(&[row(2)])).unwrap();
        File::create(Path::new(&dir).join("counts")).unwrap();
        return;
    }
    if tercet_needs::Need::Strace.lacks("strace") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let calls = folder.path().join("calls");
    let name = "fjall::tests::the_names_of_files_with_large_values_are_synced_before_a_generation_counts";
    let mut strace = Command::new("strace");
    strace.args(["-f", "-y", "-e", "trace=openat,fsync", "-o"]).arg(&calls).arg(std::env::current_exe().unwrap());
    let status = strace.args(["--exact", name]).env(WATCHED, folder.path().join("state")).output();
    let status = status.expect("strace runs");
    assert!(status.status.success(), "{status:?}");
    let calls = fs::read_to_string(calls).unwrap();
    let last = |what: &str, more: &str| {
        let found = calls.lines().enumerate().filter(|(_, line)| line.contains(what) && line.contains(more));
        found.last().map(|(place, _)| place)
    };
    let made = last("/blobs/", "O_CREAT").expect("a file with large values was made");
    let synced = last("fsync(", "/blobs>").expect("its folder was synced");
    let counts = last("/counts", "O_CREAT").expect("the generation counts");
    assert!(made < synced && synced < counts, "{made} {synced} {counts}");
}

#[test]
fn a_store_that_counts_no_generations_opens_whole_and_counts_from_then_on() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("state");
    let engine = open(&dir);
    // As it was written before they were counted.
    let mut batch = engine.database.batch().durability(Some(PersistMode::SyncAll));
    for key in [b"e1", b"b1", b"l1"] {
        batch.insert(&engine.trees[tree(key)], *key, record::seal(key, b"old"));
    }
    batch.commit().unwrap();
    engine.write_tables(1);
    drop(engine);
    let engine = open(&dir);
    assert_eq!(engine.scan(&[], &[0xff], 9).unwrap().len(), 3);
    assert_eq!(*engine.generation.lock().unwrap(), 0);
    engine.write(&[]).unwrap();
    drop(engine);
    assert_eq!(*open(&dir).generation.lock().unwrap(), 1);
    assert!(!folder.path().join("state.broken-1").exists());
}

#[test]
fn a_flipped_bit_in_the_list_of_tables_is_damage_and_takes_no_memory() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("state");
    let engine = open(&dir);
    engine.write(&refs(&[(vec![b'e'], vec![1; 1000])])).unwrap();
    engine.write_tables(0);
    drop(engine);
    let trees = dir.join("fjall/keyspaces");
    tables::check(&trees).unwrap();
    let current = fs::read(trees.join("1/current")).unwrap();
    let list = trees.join("1").join(format!("v{}", current[0]));
    let bytes = fs::read(&list).unwrap();
    for bit in 0..bytes.len() * 8 {
        let mut bad = bytes.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        fs::write(&list, bad).unwrap();
        assert!(matches!(tables::check(&trees), Err(OpenError::Damaged(_))), "bit {bit}");
    }
}
