//! The conformance tests that every storage engine must pass.

use super::folder::OpenError;
use super::sled::SledEngine;
use super::{Engine, MemoryEngine, folder, open};
use crate::refs;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use tercet_core::records::{MemoryRecords, Records, Row};
use tercetd_host::config::EngineKind;

/// Runs a case against every engine, each in a folder of its own. `reopen` closes and opens again.
fn on_every_engine(case: impl Fn(&mut dyn FnMut() -> Arc<dyn Engine>)) {
    let memory: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
    case(&mut || memory.clone());
    for kind in [EngineKind::Sled, EngineKind::Fjall] {
        let dir = tempfile::tempdir().unwrap();
        case(&mut || open(kind, &dir.path().join("state")).unwrap());
    }
}

fn row(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Row {
    (key.as_ref().to_vec(), value.as_ref().to_vec())
}

fn all(engine: &dyn Engine) -> Vec<Row> {
    engine.scan(&[], &[0xff; 8], usize::MAX).unwrap()
}

#[test]
fn what_was_written_is_read_back_after_reopening() {
    on_every_engine(|reopen| {
        let engine = reopen();
        engine.write(&refs(&[row("a", "1"), row("b", ""), row("c", vec![7; 300_000])])).unwrap();
        engine.write(&refs(&[row("a", "2")])).unwrap();
        engine.write(&refs(&[])).unwrap();
        drop(engine);
        let engine = reopen();
        assert_eq!(engine.get(b"a").unwrap(), Some(b"2".to_vec()));
        assert_eq!(engine.get(b"b").unwrap(), Some(Vec::new()));
        assert_eq!(engine.get(b"c").unwrap().unwrap().len(), 300_000);
        assert_eq!(engine.get(b"d").unwrap(), None);
    });
}

#[test]
fn a_committed_tombstone_deletes_its_row_for_good() {
    on_every_engine(|reopen| {
        let engine = reopen();
        let rows: Vec<Row> = (0u32..1200).map(|n| row(n.to_be_bytes(), vec![7; 200])).collect();
        engine.commit(&refs(&rows)).unwrap();
        engine.commit(&refs(&[row("body", "1"), row("leaf", "1")])).unwrap();
        let range: Vec<Row> = rows[1..1199].iter().map(|(key, _)| row(key, "")).collect();
        engine.commit(&refs(&range)).unwrap();
        engine.commit(&refs(&[row("body", ""), row("leaf", ""), row("never stored", "")])).unwrap();
        engine.commit(&refs(&[row("leaf", "again")])).unwrap();
        let check = |engine: Arc<dyn Engine>| {
            assert_eq!(all(&*engine), [rows[0].clone(), rows[1199].clone(), row("leaf", "again")]);
            assert_eq!(engine.keys(&rows[1].0, b"z", 1).unwrap(), [rows[1199].0.clone()]);
            assert_eq!(engine.get(b"body").unwrap(), None);
        };
        check(engine);
        check(reopen());
    });
}

#[test]
fn tombstones_in_a_snapshot_delete_and_are_not_stored() {
    on_every_engine(|reopen| {
        let pieces = [[row("a", "1"), row("b", ""), row("c", "1")], [row("a", ""), row("d", "2"), row("e", "")]];
        reopen().fill(&mut |take| pieces.iter().try_for_each(|rows| take(&refs(rows)))).unwrap();
        assert_eq!(all(&*reopen()), [row("c", "1"), row("d", "2")]);
    });
}

#[test]
fn tombstones_that_an_older_program_stored_are_reclaimed() {
    on_every_engine(|reopen| {
        let engine = reopen();
        let mut rows: Vec<Row> = (0u32..700).map(|n| row(n.to_be_bytes(), "")).collect();
        rows.push(row("kept", "1"));
        engine.write(&refs(&rows)).unwrap();
        engine.reclaim(&|| false).unwrap();
        drop(engine);
        assert_eq!(all(&*reopen()), [row("kept", "1")]);
    });
}

#[test]
fn deletions_that_a_crash_interrupted_are_finished_at_the_next_open() {
    let rows: Vec<Row> = (0u32..1200).map(|n| row(n.to_be_bytes(), "old")).collect();
    for batches in [0, 1, 3] {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("state");
        let sled = folder::open(&dir, SledEngine::open).unwrap();
        sled.write(&refs(&rows)).unwrap();
        sled.write_and_crash_after(rows[1..].iter().map(|(key, _)| row(key, "")).collect(), batches);
        drop(sled);
        assert_eq!(all(&*open(EngineKind::Sled, &dir).unwrap()), rows[..1], "crash after {batches} batches");
    }
}

#[test]
fn scans_are_ordered_half_open_and_limited() {
    on_every_engine(|reopen| {
        let engine = reopen();
        let mut model = MemoryRecords::default();
        let rows: Vec<Row> =
            (0u32..1300).map(|n| row((n.wrapping_mul(2_654_435_761)).to_be_bytes(), n.to_be_bytes())).collect();
        model.0.extend(rows.clone());
        engine.write(&refs(&rows)).unwrap();
        let bounds: [&[u8]; 6] = [&[], &[0], &[0x40, 1], &[0x80], &[0xff], &[0xff; 5]];
        for from in bounds {
            for to in bounds {
                for limit in [0, 1, 10, usize::MAX] {
                    let rows = model.scan(from, to, limit).unwrap();
                    let keys: Vec<_> = rows.iter().map(|(key, _)| key.clone()).collect();
                    assert_eq!(engine.keys(from, to, limit).unwrap(), keys);
                    assert_eq!(engine.scan(from, to, limit).unwrap(), rows);
                }
            }
        }
    });
}

#[test]
fn a_cleared_store_is_empty_and_takes_new_rows() {
    on_every_engine(|reopen| {
        let engine = reopen();
        let rows: Vec<Row> = (0u32..2000).map(|n| row(n.to_be_bytes(), "old")).collect();
        engine.write(&refs(&rows)).unwrap();
        engine.clear().unwrap();
        assert_eq!(all(&*engine), []);
        engine.write(&refs(&[row("new", "1")])).unwrap();
        drop(engine);
        assert_eq!(all(&*reopen()), [row("new", "1")]);
    });
}

#[test]
fn a_store_is_filled_with_rows_in_order_and_with_later_ones_of_the_same_keys() {
    let fill = |engine: Arc<dyn Engine>, reopen: &mut dyn FnMut() -> Arc<dyn Engine>| {
        engine.write(&refs(&[row(b"\xffmark", "incomplete")])).unwrap();
        let mut rows: Vec<Row> = (0u32..3000).map(|n| row(n.to_be_bytes(), vec![n as u8; 200])).collect();
        rows.extend([row("body", vec![7; 300_000]), row("event", "1"), row("leaf", "1")]);
        let later = [row("event", "2"), row("fresh", "2"), row(5u32.to_be_bytes(), "2"), row("event", "3")];
        let pieces = [&rows[..1000], &rows[1000..], &later[..3], &later[3..]];
        engine.fill(&mut |take| pieces.iter().try_for_each(|rows| take(&refs(rows)))).unwrap();
        engine.write(&refs(&[row(b"\xffmark", "complete")])).unwrap();
        let mut expected = MemoryRecords::default();
        expected.0.extend(rows.clone().into_iter().chain(later.clone()));
        expected.0.insert(b"\xffmark".to_vec(), b"complete".to_vec());
        drop(engine);
        assert!(all(&*reopen()) == expected.0.into_iter().collect::<Vec<_>>());
    };
    on_every_engine(|reopen| fill(reopen(), reopen));
    on_every_engine(|reopen| {
        let engine = reopen();
        engine.write(&refs(&[row("old", "1")])).unwrap();
        engine.clear().unwrap();
        fill(engine, reopen);
    });
}

#[test]
fn a_crash_between_the_batches_of_a_generation_is_finished_at_the_next_open() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("state");
    let rows: Vec<Row> = (0u32..1200).map(|n| row(n.to_be_bytes(), "new")).collect();
    for batches in 0..=3 {
        let _ = fs::remove_dir_all(&dir);
        let sled = folder::open(&dir, SledEngine::open).unwrap();
        let old: Vec<Row> = rows.iter().map(|(key, _)| row(key, "old")).collect();
        sled.write(&refs(&old)).unwrap();
        sled.write_and_crash_after(rows.clone(), batches);
        drop(sled);
        assert_eq!(all(&*open(EngineKind::Sled, &dir).unwrap()), rows, "crash after {batches} batches");
    }
}

#[test]
fn a_generation_whose_redo_file_was_never_named_did_not_happen() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("state");
    let engine = open(EngineKind::Sled, &dir).unwrap();
    engine.write(&refs(&[row("a", "1")])).unwrap();
    drop(engine);
    fs::write(dir.join("generation.draft"), b"half a generation").unwrap();
    assert_eq!(all(&*open(EngineKind::Sled, &dir).unwrap()), [row("a", "1")]);
}

#[test]
fn one_process_opens_a_folder() {
    for kind in [EngineKind::Sled, EngineKind::Fjall] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("state");
        let _first = open(kind, &dir).unwrap();
        let second = open(kind, &dir).err().map(|error| error.to_string());
        assert!(second.is_some_and(|text| text.contains("in use")));
    }
}

#[test]
fn a_store_that_cannot_be_read_is_set_aside() {
    for kind in [EngineKind::Sled, EngineKind::Fjall] {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        open(kind, &state).unwrap().write(&refs(&[row("a", "1")])).unwrap();
        damage_every_file(&state);
        let engine = open(kind, &state).unwrap();
        assert_eq!(all(&*engine), []);
        assert!(dir.path().join("state.broken-1").is_dir(), "{kind:?}");
        engine.write(&refs(&[row("b", "2")])).unwrap();
        drop(engine);
        assert_eq!(all(&*open(kind, &state).unwrap()), [row("b", "2")]);
    }
}

#[test]
fn a_condemned_folder_is_set_aside_at_the_next_open() {
    let dir = tempfile::tempdir().unwrap();
    let state = dir.path().join("state");
    let engine = folder::open(&state, |_, condemn| Ok::<_, OpenError>(condemn)).unwrap();
    assert_eq!(engine.damaged("a bad record").0, "a bad record");
    drop(engine);
    assert_eq!(all(&*open(EngineKind::Fjall, &state).unwrap()), []);
    assert!(dir.path().join("state.broken-1").is_dir());
}

#[test]
fn a_sector_that_cannot_be_read_is_damage_and_a_full_disk_is_not() {
    let damaged = |code| matches!(OpenError::of_files(io::Error::from_raw_os_error(code)), OpenError::Damaged(_));
    use nix::libc::{EACCES, EINVAL, EIO, EMFILE, ENOENT, ENOSPC};
    assert_eq!([EIO, EINVAL, ENOENT, ENOSPC, EMFILE, EACCES].map(damaged), [true, true, true, false, false, false]);
}

fn damage_every_file(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            damage_every_file(&path);
            continue;
        }
        let mut bytes = fs::read(&path).unwrap();
        for byte in &mut bytes {
            *byte ^= 0x5a;
        }
        fs::write(&path, bytes).unwrap();
    }
}

#[test]
fn another_engine_takes_over_what_one_held_and_a_copy_that_was_cut_short_loses_nothing() {
    for [from, to] in [[EngineKind::Sled, EngineKind::Fjall], [EngineKind::Fjall, EngineKind::Sled]] {
        for next in [to, from] {
            let folder = tempfile::tempdir().unwrap();
            let dir = folder.path().join("state");
            let mut rows: Vec<Row> = (0_u32..1_700).map(|n| row(n.to_be_bytes(), format!("value {n}"))).collect();
            rows.extend([row("body", vec![7; 300_000]), row(b"\xffapplied", "last")]);
            open(from, &dir).unwrap().write(&refs(&rows)).unwrap();
            // As a crash leaves it in the middle: what is copied is marked, and a part is in the other engine.
            fs::write(dir.join(from.as_str()).join("copying"), "").unwrap();
            let elsewhere = folder.path().join("cut-short");
            open(to, &elsewhere).unwrap().write(&refs(&[row("left over", "")])).unwrap();
            fs::rename(elsewhere.join(to.as_str()), dir.join(to.as_str())).unwrap();
            for _ in 0..2 {
                let taken = all(&*open(next, &dir).unwrap());
                assert!(taken == rows, "{} rows of {} with {}", taken.len(), rows.len(), next.as_str());
                let other = if next == to { from } else { to };
                assert!(!dir.join(other.as_str()).exists(), "one engine holds the state");
            }
            assert!(!folder.path().join("state.broken-1").exists(), "nothing was damaged");
        }
    }
}

#[test]
fn a_store_whose_first_start_was_killed_is_made_anew() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("state");
    fs::create_dir_all(dir.join("fjall").join("keyspaces")).unwrap();
    fs::write(dir.join("fjall").join("0.jnl"), "").unwrap();
    open(EngineKind::Fjall, &dir).unwrap().write(&refs(&[row("a", "1")])).unwrap();
    assert_eq!(all(&*open(EngineKind::Fjall, &dir).unwrap()), [row("a", "1")]);
    assert!(!folder.path().join("state.broken-1").exists(), "nothing was damaged");
}
