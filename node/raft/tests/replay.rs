//! Old Raft entries give the same votes as they gave their writer. Otherwise an upgraded node would fork its cloud's log.
//!
//! Each node of each example in `tests/stored` loses its state, and applies its Raft log again from the first entry that
//! it holds. `tests/stored/roots.txt` pins the result. `UPDATE_GOLDENFILES=1` adds the lines of a new example, and never
//! changes a line. The result must also equal the state that the writer left.

use futures::future::{join, join_all};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use tercet_core::ids::NodeId;
use tercetd_host::config::{Config, RAFT_DIR, STATE_DIR};
use tercetd_host::env::memory::MemoryNetwork;
use tercetd_host::peer::PeerClient;
use tercetd_raft::{Replica, ReplicaConfig, Retention};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/stored");
const NODES: [&str; 3] = ["aws-1", "azure-1", "gcp-1"];

/// These nodes wrote blocks under rules 1, which no release had. Their logs do not say so, and from rules 2 on a program
/// writes other blocks for them. Their stored states open, but a cloud that loses such a state must be renewed.
const WRITERS_UNDER_RULES_1: [&str; 2] = ["2-declared-fjall.tar.xz aws-1", "2-declared-sled.tar.xz aws-1"];

#[tokio::test(flavor = "multi_thread")]
async fn every_stored_example_replays_to_its_pinned_roots() {
    let mut replayed = BTreeSet::new();
    let mut unlike_their_writers = BTreeSet::new();
    for example in examples() {
        let [intact, damaged] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [intact, damaged] = [&intact, &damaged].map(|folder| unpack(&example, folder.path()));
        let results = join_all(NODES.map(|node| join(start(&intact, node, false), start(&damaged, node, true)))).await;

        for (node, (stored, result)) in NODES.iter().zip(results) {
            let name = format!("{} {node}", example.strip_prefix(STORED).unwrap().display());
            replayed.insert(format!("{name} {result}"));
            if result != stored {
                unlike_their_writers.insert(name);
            }
        }
    }
    assert_eq!(Vec::from_iter(unlike_their_writers), WRITERS_UNDER_RULES_1);

    let file = Path::new(STORED).join("roots.txt");
    let pinned = BTreeSet::from_iter(std::fs::read_to_string(&file).unwrap().lines().map(str::to_owned));
    let changed = Vec::from_iter(pinned.difference(&replayed));
    let new = Vec::from_iter(replayed.difference(&pinned));
    assert!(changed.is_empty(), "a replay must give {changed:#?}, but gave {new:#?}");

    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&file, String::from_iter(replayed.iter().map(|line| format!("{line}\n")))).unwrap();
    } else {
        assert!(new.is_empty(), "UPDATE_GOLDENFILES=1 pins {new:#?}");
    }
}

fn examples() -> Vec<PathBuf> {
    let folders = ["", "invoices", "killed"].map(|folder| Path::new(STORED).join(folder));
    let files = folders.iter().flat_map(|folder| std::fs::read_dir(folder).unwrap()).map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "xz")).collect()
}

/// Returns the path of the example's cluster.toml.
fn unpack(example: &Path, into: &Path) -> PathBuf {
    assert!(Command::new("tar").arg("-xJf").arg(example).arg("-C").arg(into).status().unwrap().success());
    let places = ["cluster.toml", ".tercet/cluster.toml"].map(|place| into.join(place));
    places.into_iter().find(|place| place.exists()).unwrap()
}

/// Returns the size and root of the cloud's own log, and the height and hash of the register's results.
async fn start(config: &Path, node: &str, loses_state: bool) -> String {
    let node = NodeId::new(node).unwrap();
    let (config, _) = Config::load(config, &node).unwrap();
    let state = config.data_dir.join(STATE_DIR);
    if loses_state {
        std::fs::remove_dir_all(&state).unwrap();
    }

    // A replica without the rest of a node proposes nothing, so it applies only the stored entries.
    let cloud = config.cloud();
    let replica = ReplicaConfig {
        genesis: config.directory.genesis.clone(),
        cloud: cloud.cloud.clone(),
        region: cloud.region.clone(),
        node: node.clone(),
        members: vec![node.clone()],
        log_dir: Some(config.data_dir.join(RAFT_DIR)),
        engine: tercetd_storage::open(config.engine, &state).unwrap(),
        heartbeat: config.heartbeat,
        election_min: config.election_min,
        election_max: config.election_max,
        retention: Retention::default(),
    };
    let env = MemoryNetwork::new().env(node, 1);
    let replica = Replica::start(replica, env.clone(), PeerClient::new(env)).await.unwrap();

    // A leader's first read waits until every earlier entry is applied.
    while replica.linearize().await.is_err() {
        tokio::select! {
            reason = replica.failed() => panic!("{reason}"),
            () = tokio::time::sleep(config.heartbeat / 10) => {}
        }
    }
    let read = replica.read(|view| Ok((view.state.head(&cloud.cloud), view.state.register().head().results)));
    let (log, results) = read.unwrap();
    let log = log.unwrap();
    replica.stop().await;
    format!("log {} {} register {} {}", log.size, log.root, results.height, results.hash)
}
