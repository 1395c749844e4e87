use super::*;
use crate::damage::copy;
use crate::open;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn all(engine: &dyn Engine) -> Model {
    engine.scan(&[], END, usize::MAX).unwrap().into_iter().collect()
}

fn key(table: u8, number: u32) -> Vec<u8> {
    [&[table][..], &number.to_be_bytes()].concat()
}

/// Writes 24 MB of payloads between small rows that stay, and deletes the payloads.
fn publish_and_acknowledge(engine: &dyn Engine) {
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..4 {
        let numbers = round * 60..(round + 1) * 60;
        let mut payload = vec![0; 100_000];
        random.fill(&mut payload);
        let rows = numbers.flat_map(|n| [(key(b'B', n), payload.clone()), (key(b'E', n), vec![1; 200])]);
        engine.commit(&refs(&Vec::from_iter(rows))).unwrap();
    }
    engine.commit(&refs(&Vec::from_iter((0..240).map(|n| (key(b'B', n), Vec::new()))))).unwrap();
}

#[test]
fn deleted_large_rows_leave_no_space_behind() {
    for kind in EngineKind::ALL {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("state");
        let mut engine = open(kind, &dir).unwrap();
        assert!(!engine.wants_reclaim());
        for _ in 0..2 {
            publish_and_acknowledge(&*engine);
            assert!(engine.wants_reclaim());
            let rows = all(&*engine);
            engine.reclaim(&|| false).unwrap();
            assert!(own_bytes(&dir) < 3 << 20, "{kind:?} keeps {} bytes", own_bytes(&dir));
            assert!(!engine.wants_reclaim());
            drop(engine);
            engine = open(kind, &dir).unwrap();
            assert!(rows.len() == 240 && all(&*engine) == rows);
        }
        assert!(!dir.with_extension("broken-1").exists());
    }
}

#[test]
fn a_rewrite_keeps_concurrent_writes_and_a_crash_in_the_middle_loses_nothing() {
    for kind in EngineKind::ALL {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("state");
        let engine = crate::folder::open(&dir, |dir, condemn| Rewriting::open(kind, dir, condemn)).unwrap();
        let model = RefCell::new(Model::from_iter((0..500).map(|n| (key(b'E', n), vec![1; 200]))));
        engine.commit(&refs(&Vec::from_iter(model.borrow().clone()))).unwrap();
        let (pages, crashed) = (Cell::new(0), RefCell::new(None));
        // It is asked before each page, which is the moment to write behind and ahead of the copy.
        let write = || {
            let page = pages.replace(pages.get() + 1);
            let changes = [(key(b'E', page), Vec::new()), (key(b'E', 499 - page), vec![2]), (key(b'A', page), vec![3])];
            engine.commit(&refs(&changes)).unwrap();
            model.borrow_mut().extend(changes);
            model.borrow_mut().retain(|_, value| !value.is_empty());
            if page == 2 {
                copy(&dir, &folder.path().join("crashed"));
                crashed.replace(Some(model.borrow().clone()));
            }
            false
        };
        assert_eq!(engine.rewrite(&write), Ok(true));
        assert!(!dir.join(kind.as_str()).exists());
        drop(engine);
        // The other engine takes over a rewritten store too.
        for next in [kind, EngineKind::ALL.into_iter().find(|other| *other != kind).unwrap()] {
            assert!(all(&*open(next, &dir).unwrap()) == *model.borrow(), "{kind:?} as {next:?}");
        }
        let dir = folder.path().join("crashed");
        assert!(path(&dir, 1).exists());
        assert!(Some(all(&*open(kind, &dir).unwrap())) == crashed.take());
        assert!(!path(&dir, 1).exists());
    }
}

#[test]
fn a_rewrite_is_abandoned_when_it_is_cancelled_or_a_snapshot_replaces_the_state() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("state");
    let open = |dir: &Path, condemn| Rewriting::open(EngineKind::Fjall, dir, condemn);
    let engine = crate::folder::open(&dir, open).unwrap();
    engine.commit(&[(b"a", b"old")]).unwrap();
    assert_eq!(engine.rewrite(&|| true), Ok(false));
    assert_eq!(all(&engine).len(), 1);
    let pages = Cell::new(0);
    let clear = || {
        if pages.replace(pages.get() + 1) == 1 {
            engine.clear().unwrap();
        }
        false
    };
    assert_eq!(engine.rewrite(&clear), Ok(false));
    assert!(all(&engine).is_empty() && !path(&dir, 1).exists());
}
