use super::*;
use std::sync::mpsc;

fn position(term: u64, index: u64) -> Position {
    Position { term, node: 1, index }
}

fn record(term: u64, index: u64) -> Record {
    (position(term, index), Bytes::from(format!("entry {index} of term {term}")))
}

fn append(log: &dyn Log, records: Vec<Record>) {
    let (tell, told) = mpsc::channel();
    log.append(records, Done::new(move |result| tell.send(result).unwrap())).unwrap();
    told.recv().unwrap().unwrap();
}

fn vote(log: &dyn Log, term: u64) {
    let (tell, told) = mpsc::channel();
    let vote = SavedVote { term, node: 2, committed: false };
    log.save_vote(vote, Done::new(move |result| tell.send(result).unwrap())).unwrap();
    told.recv().unwrap().unwrap();
}

/// Closing a log lets go of its lock in the background, so reopening may have to wait for that.
fn reopen(dir: &Path) -> Wal {
    Wal::open(dir).unwrap()
}

fn last_file(dir: &Path) -> PathBuf {
    let mut files: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
    files.sort();
    files.pop().unwrap()
}

fn on_both_logs(case: impl Fn(&mut dyn FnMut() -> Arc<dyn Log>)) {
    let memory = MemoryLog::default();
    case(&mut || Arc::new(memory.clone()));
    let dir = tempfile::tempdir().unwrap();
    case(&mut || Arc::new(reopen(&dir.path().join("wal"))));
}

#[test]
fn entries_vote_and_committed_pointer_survive_reopening() {
    on_both_logs(|open| {
        let log = open();
        append(&*log, (0..5).map(|index| record(1, index)).collect());
        vote(&*log, 3);
        log.save_committed(position(1, 2)).unwrap();
        log.save_mark(Some(position(9, 9)), Done::new(|result| result.unwrap())).unwrap();
        append(&*log, vec![record(3, 5)]);
        assert_eq!(*log.durable().borrow(), 6);
        drop(log);
        let log = open();
        let state = log.state();
        assert_eq!(state.last, Some(position(3, 5)));
        assert_eq!(state.committed, Some(position(1, 2)));
        assert_eq!(state.mark, Some(position(9, 9)));
        assert_eq!(state.vote, Some(SavedVote { term: 3, node: 2, committed: false }));
        assert_eq!(log.read(1, 9, usize::MAX).unwrap().len(), 5);
        assert_eq!(log.read(4, 5, usize::MAX).unwrap(), [record(1, 4)]);
        assert_eq!(*log.durable().borrow(), 6);
    });
}

#[test]
fn reads_are_bounded_by_bytes_but_give_at_least_one_entry() {
    on_both_logs(|open| {
        let log = open();
        append(&*log, (0..5).map(|index| record(1, index)).collect());
        assert_eq!(log.read(0, 5, 1).unwrap(), [record(1, 0)]);
        assert_eq!(log.read(0, 5, 40).unwrap().len(), 2);
        assert_eq!(log.read(3, 3, 40).unwrap(), []);
    });
}

#[test]
fn truncation_beyond_the_end_changes_nothing_and_elsewhere_it_makes_room() {
    on_both_logs(|open| {
        let log = open();
        append(&*log, (0..5).map(|index| record(1, index)).collect());
        log.truncate_after(Some(position(1, 4))).unwrap();
        log.truncate_after(Some(position(9, 9))).unwrap();
        assert_eq!(log.state().last, Some(position(1, 4)));
        log.truncate_after(Some(position(1, 1))).unwrap();
        assert_eq!(*log.durable().borrow(), 2);
        append(&*log, vec![record(2, 2)]);
        drop(log);
        assert_eq!(open().read(0, 9, usize::MAX).unwrap(), [record(1, 0), record(1, 1), record(2, 2)]);
    });
}

#[test]
fn purging_keeps_what_follows_and_may_reach_beyond_the_end() {
    on_both_logs(|open| {
        let log = open();
        append(&*log, (0..5).map(|index| record(1, index)).collect());
        log.purge(position(1, 2)).unwrap();
        assert_eq!(log.read(0, 9, usize::MAX).unwrap().len(), 2);
        log.purge(position(7, 40)).unwrap();
        append(&*log, vec![record(8, 41)]);
        drop(log);
        let log = open();
        assert_eq!(log.state().purged, Some(position(7, 40)));
        assert_eq!(log.read(0, 99, usize::MAX).unwrap(), [record(8, 41)]);
    });
}

/// The others went on from an earlier term, and this log's end, of a later one, was never committed.
#[test]
fn purging_beyond_an_end_of_a_later_term_drops_that_end() {
    on_both_logs(|open| {
        let log = open();
        append(&*log, vec![record(1, 0), record(1, 1), record(5, 2), record(5, 3)]);
        log.save_committed(position(1, 1)).unwrap();
        log.purge(position(4, 9)).unwrap();
        append(&*log, vec![record(4, 10)]);
        drop(log);
        let log = open();
        assert_eq!((log.state().purged, log.state().last), (Some(position(4, 9)), Some(position(4, 10))));
        assert_eq!(log.read(0, 99, usize::MAX).unwrap(), [record(4, 10)]);
    });
}

#[test]
fn what_follows_a_truncated_end_of_a_later_term_stays_readable() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("wal");
    let log = reopen(&dir);
    append(&log, (0..3).map(|index| record(1, index)).collect());
    let long = |index| (position(5, index), Bytes::from(vec![0; 6 << 20]));
    append(&log, (3..7).map(long).collect());
    log.truncate_after(Some(position(1, 2))).unwrap();
    // More than are kept in memory, in one file.
    let count = CACHE_ENTRIES as u64 + 100;
    let records: Vec<Record> = (3..3 + count).map(|index| record(3, index)).collect();
    append(&log, records.clone());
    assert_eq!(log.read(3, u64::MAX, usize::MAX).unwrap(), records);
    drop(log);
    assert_eq!(reopen(&dir).read(3, u64::MAX, usize::MAX).unwrap(), records);
}

/// As it may have been left by a version that did not close the file.
#[test]
fn a_log_opens_readable_whose_open_file_follows_a_truncated_end_of_a_later_term() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("wal");
    drop(reopen(&dir));
    let mut log = RaftLog::<LogTypes>::open(Arc::new(config(&dir, CHUNK_RECORDS).unwrap())).unwrap();
    let mut append = |position, bytes| log.append([(position, Payload(bytes))]).map(drop).unwrap();
    append(position(1, 0), Bytes::new());
    (1..4).for_each(|index| append(position(5, index), Bytes::from(vec![0; 6 << 20])));
    log.truncate(1).unwrap();
    let records: Vec<Record> = (1..CACHE_ENTRIES as u64 + 100).map(|index| record(3, index)).collect();
    log.append(records.iter().map(|(position, bytes)| (*position, Payload(bytes.clone())))).unwrap();
    log.flush(true, None).unwrap();
    drop(log);
    assert_eq!(reopen(&dir).read(1, u64::MAX, usize::MAX).unwrap(), records);
}

#[test]
fn a_log_tells_what_lies_before_its_newest_bytes() {
    const MIB: u64 = 1 << 20;
    on_both_logs(|open| {
        let log = open();
        for index in 0..5 {
            append(&*log, vec![(position(1, index), Bytes::from(vec![0; 12 << 20]))]);
        }
        assert_eq!(log.before_newest(60 * MIB + 1024), None);
        // On disk in whole files of 16 MiB and an entry.
        let older = log.before_newest(20 * MIB);
        assert!(matches!(older, Some(1 | 2)), "{older:?}");
    });
}

#[test]
fn a_tail_torn_anywhere_leaves_the_entries_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("wal");
    let log = reopen(&dir);
    append(&log, (0..3).map(|index| record(1, index)).collect());
    drop(log);
    let file = last_file(&dir);
    let before = fs::read(&file).unwrap();
    let log = reopen(&dir);
    append(&log, vec![record(1, 3)]);
    drop(log);
    let after = fs::read(&file).unwrap();
    assert!(after.len() > before.len() + 40);
    for cut in before.len()..after.len() {
        for zeros in [0, (after.len() - cut).max(4), 4096, 100_000] {
            let mut torn = after[..cut].to_vec();
            torn.resize(cut + zeros, 0);
            if torn.len() >= after.len() && torn[..after.len()] == after[..] {
                continue;
            }
            for entry in fs::read_dir(&dir).unwrap() {
                fs::remove_file(entry.unwrap().path()).unwrap();
            }
            fs::write(&file, &torn).unwrap();
            // A power cut leaves what was written of it before.
            fs::remove_file(dir.with_extension("end")).unwrap();
            let log = reopen(&dir);
            assert_eq!(log.read(0, 9, usize::MAX).unwrap().len(), 3, "cut {cut}, {zeros} zeros");
            append(&log, vec![record(1, 3)]);
        }
    }
}

#[test]
fn a_log_that_lost_its_end_is_refused_and_goes_on_if_it_is_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("wal");
    let log = reopen(&dir);
    append(&log, vec![record(1, 0)]);
    let file = last_file(&dir);
    let copied = fs::read(&file).unwrap();
    append(&log, vec![record(1, 1)]);
    drop(log);
    fs::write(&file, copied).unwrap();
    let refused = Wal::open(&dir).err().map(|error| error.to_string()).unwrap();
    assert!(refused.contains("lost acknowledged entries"), "{refused}");
    let named = refused.split_once("remove ").and_then(|(_, rest)| rest.split_once(',')).unwrap().0;
    fs::remove_file(named).unwrap();
    assert_eq!(reopen(&dir).read(0, 9, usize::MAX).unwrap(), [record(1, 0)]);
}

#[test]
fn a_log_is_refused_whose_first_file_is_empty_or_gone() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("wal");
    let log = Wal::open_with(&dir, 5).unwrap();
    (0..12).for_each(|index| append(&log, vec![record(1, index)]));
    drop(log);
    let first = files(&dir).unwrap().remove(0);
    fs::write(&first, "").unwrap();
    assert!(Wal::open(&dir).err().is_some_and(|error| error.to_string().contains("is empty")));
    fs::remove_file(first).unwrap();
    assert!(Wal::open(&dir).err().is_some_and(|error| error.to_string().contains("lost its beginning")));
}

#[test]
fn a_flipped_bit_in_an_entry_is_refused_and_never_shortens_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("wal");
    let log = reopen(&dir);
    append(&log, (0..2).map(|index| record(1, index)).collect());
    drop(log);
    let file = last_file(&dir);
    let bytes = fs::read(&file).unwrap();
    let mut shortened = 0;
    for bit in 0..bytes.len() * 8 {
        let mut bad = bytes.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        fs::write(&file, &bad).unwrap();
        if let Ok(log) = Wal::open(&dir) {
            shortened += usize::from(log.read(0, 9, usize::MAX).unwrap().len() < 2);
        }
        for entry in fs::read_dir(&dir).unwrap() {
            fs::remove_file(entry.unwrap().path()).unwrap();
        }
    }
    assert_eq!(shortened, 0, "of {} bits", bytes.len() * 8);
}

#[test]
fn a_log_whose_folder_was_deleted_calls_nothing_durable() {
    let dir = tempfile::tempdir().unwrap();
    let log = reopen(&dir.path().join("wal"));
    append(&log, vec![record(1, 0)]);
    fs::remove_dir_all(dir.path()).unwrap();

    let (tell, told) = mpsc::channel();
    log.append(vec![record(1, 1)], Done::new(move |result| tell.send(result).unwrap())).unwrap();
    assert!(told.recv().unwrap().unwrap_err().to_string().ends_with("wal was deleted while the node ran"));
}

#[test]
fn whoever_waits_when_the_log_stops_gets_an_error() {
    let (tell, told) = mpsc::channel();
    drop(Done::new(move |result| tell.send(result.is_err()).unwrap()));
    assert_eq!(told.recv(), Ok(true));
}

/// Of the log in this folder and of its older files.
fn open_files(dir: &Path) -> usize {
    let files = fs::read_dir("/proc/self/fd").unwrap().filter_map(|file| fs::read_link(file.ok()?.path()).ok());
    files.filter(|path| path.starts_with(dir) || path.starts_with(dir.with_extension(OLDER))).count()
}

#[test]
fn a_log_that_is_never_purged_has_few_files_open_and_keeps_every_entry() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("wal");
    let records: Vec<Record> = (0..300).map(|index| record(1 + index / 40, index)).collect();
    let mut log = Wal::open_few(&dir, 5, 2).unwrap();
    for run in records.chunks(7) {
        append(&log, run.to_vec());
        log.save_committed(run[0].0).unwrap();
        log.close_older().unwrap();
        assert!(open_files(&dir) < 12, "{} are open", open_files(&dir));
    }
    for _ in 0..2 {
        assert_eq!((log.state().purged, log.state().last), (None, Some(position(8, 299))));
        assert_eq!(log.read(0, u64::MAX, usize::MAX).unwrap(), records);
        for from in 0..298 {
            assert_eq!(
                log.read(from, from + 3, usize::MAX).unwrap(),
                records[from as usize..(from + 3).min(300) as usize]
            );
            assert_eq!(log.read(from, 300, 50).unwrap().len(), 2);
        }
        drop(log);
        log = Wal::open(&dir).unwrap();
    }
    // A group that grew to several nodes may purge.
    log.purge(position(1, 9)).unwrap();
    assert_eq!(log.read(0, 1, usize::MAX).unwrap(), records[..1]);
    log.purge(position(8, 298)).unwrap();
    assert!(!dir.with_extension(OLDER).exists());
    drop(log);
    let log = Wal::open(&dir).unwrap();
    assert_eq!(log.state().purged, Some(position(8, 298)));
    assert_eq!(log.read(0, 300, usize::MAX).unwrap(), records[299..]);
}

#[test]
fn a_rotated_file_is_removed_by_the_next_purge() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("wal");
    let log = Wal::open(&dir).unwrap();
    append(&log, (0..4).map(|index| (position(1, index), Bytes::from(vec![7; 1 << 20]))).collect());
    vote(&log, 3);
    assert!(log.is_longer_than(4 << 20) && !log.is_longer_than(5 << 20));
    log.rotate().unwrap();
    append(&log, vec![record(1, 4)]);
    assert_eq!(log.read(0, 5, usize::MAX).unwrap().len(), 5);
    log.purge(position(1, 3)).unwrap();
    drop(log);
    let log = reopen(&dir);
    assert!(!log.is_longer_than(64 << 10));
    assert_eq!(files(&dir).unwrap().len(), 1);
    assert_eq!(log.read(4, 5, usize::MAX).unwrap(), [record(1, 4)]);
    assert_eq!(log.state().vote.map(|vote| vote.term), Some(3));
}
