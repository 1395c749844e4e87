//! Flipped bits, truncated files and I/O errors in a one-node cloud, whose log has no other copy. The node either
//! starts with all its data, or refuses to start and says what to do.

use super::Group;
use super::files::{cases, copy, damage, files};
use super::group::{disk, until};
use crate::flush::blocking;
use crate::open_log;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tercet_core::records::Prefix;
use tercetd_host::config::EngineKind;

const TENANTS: usize = 60;

fn tenant(number: usize) -> String {
    format!("tenant-{number}")
}

/// A cloud of one node that was stopped and started a few times.
async fn stored(kind: EngineKind) -> Group {
    let mut group = Group::started(1, disk(kind)).await;
    for number in 0..TENANTS {
        group.put(0, &tenant(number)).await;
        if number % 20 == 19 {
            group.stop(0).await;
            group.start(0).await;
            group.leader().await;
        }
    }
    group.stop(0).await;
    group
}

fn knows_all(group: &Group) -> bool {
    (0..TENANTS).all(|number| group.knows(0, &tenant(number)))
}

/// Starts it as a service manager does, which starts again what has ended.
async fn outcome(group: &mut Group) -> Result<&'static str, String> {
    for outcome in ["whole at once", "whole after it was started again", "whole at the third start"] {
        if let Err(error) = group.try_start(0).await {
            let text = format!("{error:#}");
            if text.contains("start this node again") {
                continue;
            }
            let helps = ["backup", "remove ", "restore"].iter().any(|word| text.contains(word));
            return if helps { Ok("refused") } else { Err(format!("refused without advice: {text}")) };
        }
        let replica = group.replica(0).clone();
        let waited = tokio::select! {
            why = replica.failed() => Err(why),
            found = tokio::time::timeout(Duration::from_secs(20), until("it knows all", || knows_all(group))) => Ok(found.is_ok()),
        };
        drop(replica);
        group.stop(0).await;
        match waited {
            Ok(true) => return Ok(outcome),
            Ok(false) => return Err("entries are missing in silence".into()),
            Err(_) => {}
        }
    }
    Err("it does not come back".into())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_is_damaged_a_node_has_everything_or_says_what_to_do() {
    let stores = [stored(EngineKind::Fjall).await, stored(EngineKind::Sled).await];
    let (mut failures, mut outcomes) = (Vec::new(), BTreeMap::new());
    for seed in cases() {
        let stored = &stores[seed as usize % stores.len()];
        let super::Place::Disk(kind, _) = stored.place else { unreachable!() };
        let mut group = Group::new(1, disk(kind));
        let folder = group.folder(0).unwrap();
        copy(&stored.folder(0).unwrap(), &folder);
        let how = damage(&files(&folder), &mut fastrand::Rng::with_seed(seed));
        match outcome(&mut group).await {
            Ok(outcome) => *outcomes.entry((kind.as_str(), outcome)).or_insert(0) += 1,
            Err(why) => failures.push(format!("seed {seed}, {}: {how}: {why}", kind.as_str())),
        }
    }
    eprintln!("{outcomes:#?}");
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
}

async fn refusal(raft: &Path) -> String {
    format!("{:#}", open_log(Some(raft.into())).await.err().expect("the log must not open"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_damaged_log_is_to_be_moved_away() {
    let mut group = stored(EngineKind::Fjall).await;
    let raft = group.folder(0).unwrap().join("raft");
    let discards = |text: &str| ["away", "backup", "renew", "damaged"].iter().any(|word| text.contains(word));

    // Root ignores permissions, so the I/O error comes from a directory in the place of a file.
    let (end, aside) = (raft.join("wal.end"), raft.join("aside"));
    fs::rename(&end, &aside).unwrap();
    fs::create_dir(&end).unwrap();
    let text = refusal(&raft).await;
    assert!(text.contains(raft.to_str().unwrap()) && text.contains("Is a directory"), "{text}");
    assert!(text.contains("fix the disk or the permissions, and start the node again") && !discards(&text), "{text}");

    // Following the advice loses nothing.
    fs::remove_dir(&end).unwrap();
    fs::rename(&aside, &end).unwrap();
    assert_eq!(outcome(&mut group).await, Ok("whole at once"));

    let held = open_log(Some(raft.clone())).await.unwrap();
    let text = refusal(&raft).await;
    assert!(text.contains("in use by another process") && !discards(&text), "{text}");
    drop(held);

    let file = files(&raft).into_iter().find(|file| file.extension().is_some_and(|end| end == "wal")).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).unwrap();
    let text = refusal(&raft).await;
    assert!(text.contains("is damaged") && text.contains("move this node's raft and state directories away"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_a_scrub_finds_stops_the_node() {
    let group = Group::started(1, disk(EngineKind::Fjall)).await;
    let store = group.replica(0).inner.shared.store.clone();
    let [kept, erased] = [1, 2].map(|number| [Prefix::PayloadPages as u8, number]);
    store.commit(&[(&kept, b"kept"), (&erased, b"erased")]).unwrap();
    store.commit(&[(&erased, b"")]).unwrap();
    let file = group.folder(0).unwrap().join("state/payloads/0");
    let mut bytes = fs::read(&file).unwrap();
    // The second byte of the first key, which only a scrub reads.
    bytes[9] ^= 4;
    fs::write(&file, bytes).unwrap();
    assert!(blocking(&store, |store| store.engine.scrub(&|| false)).await.is_err());
    assert!(store.failed.borrow().as_ref().is_some_and(|why| why.contains("lost records")));
}
