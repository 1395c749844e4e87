//! Runs `tests/patroni`, which takes three members of Patroni through faults in a private network.

use std::path::Path;
use std::process::Command;
use tercet_needs::Need;
use tercet_tests::{programs, slots};

#[test]
fn no_fault_loses_a_commit_or_makes_two_primaries() {
    let tools = programs::folder().with_file_name("python").join("bin");
    if Need::PythonTools.lacks(tools.join("patroni").to_str().unwrap())
        || ["ip", "pg_ctlcluster"].iter().any(|program| Need::LabPrograms.lacks(program))
        || lacks_namespaces()
    {
        return;
    }
    let _slot = slots::lab();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/patroni/run.py");
    let status = Command::new(tools.join("python3")).args([script, "--programs"]).arg(programs::folder()).status();
    assert!(status.unwrap().success(), "{script} failed; its output is above");
}

/// Returns true, and records a skip, if `tests/patroni/network.py` cannot run here.
pub fn lacks_namespaces() -> bool {
    let unshared = Command::new("unshare").args(["--net", "--mount", "unshare", "--map-user=nobody", "true"]).output();
    let lacks = !unshared.is_ok_and(|output| output.status.success()) || !Path::new("/dev/net/tun").exists();
    if lacks {
        Need::Namespaces.skip("this process cannot create namespaces with TUN devices");
    }
    lacks
}
