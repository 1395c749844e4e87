//! A flipped bit in one of a node's small startup files is either rejected or has no effect.

use std::fs;
use std::path::Path;
use tercet_core::ids::NodeId;
use tercetd::admin::create::{Template, create};
use tercetd::config::Config;
use tercetd::env::Os;

/// What a node takes from its files.
fn loaded(dir: &Path) -> Option<String> {
    let (config, keys) = Config::load(&dir.join("cluster.toml"), &NodeId::new("aws-1").unwrap()).ok()?;
    let directory = &config.directory;
    Some(format!("{:?} {:?} {} {:?}", directory.genesis, directory.openings, config.node, keys.signing.public()))
}

#[test]
fn a_flipped_bit_in_identity_genesis_epochs_or_key_is_refused_or_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    create(folder.path(), &Template::standard(1).unwrap(), &Os).unwrap();
    let whole = loaded(folder.path()).expect("it is whole");
    for name in ["nodes/aws-1/node.json", "nodes/aws-1/signing.key", "genesis.json", "openings.json"] {
        let path = folder.path().join(name);
        let bytes = fs::read(&path).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &bad).unwrap();
            assert!(loaded(folder.path()).is_none_or(|found| found == whole), "bit {bit} of {name}");
        }
        for length in 0..bytes.len() {
            fs::write(&path, &bytes[..length]).unwrap();
            assert!(loaded(folder.path()).is_none_or(|found| found == whole), "{name} cut to {length} bytes");
        }
        fs::write(&path, &bytes).unwrap();
    }
}
