//! Runs the tests of the Python package in `client/python` on a real cluster.

use std::process::Command;
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::{Cluster, programs};

#[test]
fn the_python_package_passes_its_tests() {
    let program = programs::folder().with_file_name("python").join("bin/pytest");
    if tercet_needs::Need::PythonTools.lacks(program.to_str().unwrap()) {
        return;
    }
    let cluster = Cluster::small();
    let mut pytest = Command::new(program);
    pytest
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../client/python"))
        .env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()))
        .env("TERCET_CONTEXT", cluster.data_dir().join("context.toml"))
        .env_remove("TERCET_ACCOUNT_KEY");
    let mut pytest = Process::start(pytest);
    let status = pytest.wait(Duration::from_secs(300));
    assert!(status.success(), "{}", pytest.output());
}
