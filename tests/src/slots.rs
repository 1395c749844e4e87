//! Limits the clusters that run at once on this machine, across threads and processes, to two small ones or one large
//! one. More would starve each other of CPU, and elections with real timers would fail spuriously.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::time::Duration;

const SLOTS: usize = 2;
const POLL: Duration = Duration::from_millis(50);
/// These lie below the ephemeral ports, so the kernel gives none of them to another socket by itself.
const PORTS: Range<u16> = 21_000..23_000;

/// What a cluster holds while it runs.
#[derive(Debug)]
pub struct Slot {
    _held: Vec<File>,
}

/// A cluster of one node a cloud. A test that .config/nextest.toml puts into the group `lab` prefers the slot of [`lab`].
pub fn small() -> Slot {
    let mut files: Vec<File> = (0..SLOTS).map(open).collect();
    if std::env::var("NEXTEST_TEST_GROUP").is_ok_and(|group| group == "lab") {
        files.push(file("lab"));
    }
    loop {
        // From the last one: large clusters queue at the first.
        for file in files.iter().rev() {
            if file.try_lock().is_ok() {
                let held = file.try_clone().expect("a handle of an open file");
                return Slot { _held: vec![held] };
            }
        }
        std::thread::sleep(POLL);
    }
}

/// A cluster of nine nodes takes the whole machine.
pub fn large() -> Slot {
    lock_all((0..SLOTS).map(open).collect())
}

/// Tests in network namespaces mostly wait for minutes, so one of them at a time runs beside the other clusters.
pub fn lab() -> Slot {
    lock_all(vec![file("lab")])
}

/// Whoever measures does so alone; `None` while another one does.
pub fn measuring() -> Option<Slot> {
    let file = file("measuring");
    file.try_lock().is_ok().then(|| Slot { _held: vec![file] })
}

/// Reserves a port on every address until this process ends. A file lock keeps other tests from drawing it.
pub fn port() -> u16 {
    for _ in PORTS {
        let port = fastrand::u16(PORTS);
        let lock = file(&format!("port-{port}"));
        if lock.try_lock().is_ok() && TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok() {
            std::mem::forget(lock);
            return port;
        }
    }
    panic!("no port in {PORTS:?} is free");
}

/// Waits for each lock in turn.
fn lock_all(files: Vec<File>) -> Slot {
    for file in &files {
        file.lock().expect("a lock on a file of our own");
    }
    Slot { _held: files }
}

fn open(slot: usize) -> File {
    file(&format!("slot-{slot}"))
}

fn file(name: &str) -> File {
    let folder = std::env::temp_dir().join(format!("tercet-tests-{}", nix::unistd::getuid()));
    std::fs::create_dir_all(&folder).expect("the temporary folder is writable");
    File::create(folder.join(name)).expect("the temporary folder is writable")
}
