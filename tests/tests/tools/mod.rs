//! The programs that run beside a cluster on a user's machine.

mod doctor;
mod proxy;

use std::os::unix::fs::PermissionsExt;
use tercet_tests::{Cli, Cluster};

/// A context beside the cluster's, with one file replaced.
fn context_with(cluster: &Cluster, key: &str, contents: &str) -> Cli {
    let (file, path) =
        (cluster.data_dir().join(format!("other-{key}")), cluster.data_dir().join(format!("{key}.toml")));
    std::fs::write(&file, contents).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let mut context = tercet_tests::cluster::read_context(&cluster.data_dir());
    context.insert(key.into(), file.to_str().unwrap().into());
    std::fs::write(&path, context.to_string()).unwrap();
    Cli::with_context(path)
}
