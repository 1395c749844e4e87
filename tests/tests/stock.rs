//! The API with standard tools: its OpenAPI description is valid, and a client generated from it works.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use tercet_tests::Cluster;

/// For the generator, which knows no media types but its own.
const CONFIG: &str = "package_name_override: tercet_client
post_hooks: []
content_type_overrides:
  application/vnd.tercet.backup: application/octet-stream
  application/vnd.tercet.bundle: application/octet-stream
  application/vnd.tercet.certificate: application/octet-stream
  application/vnd.tercet.evidence: application/octet-stream
  application/vnd.tercet.position: application/octet-stream
";

/// A Python that has the packages of `stock/requirements.txt`: of the folder that `.ci/setup` makes, or the system's.
fn python() -> Option<PathBuf> {
    let beside = tercet_tests::programs::folder().parent().map(|target| target.join("python/bin/python3"));
    let found = beside.into_iter().chain([PathBuf::from("python3")]).find(|python| {
        let import = "import openapi_spec_validator, openapi_python_client";
        Command::new(python).args(["-c", import]).output().is_ok_and(|output| output.status.success())
    });
    if found.is_none() {
        tercet_needs::Need::OpenApi.skip("the client generator is not installed");
    }
    found
}

#[track_caller]
fn succeeds(command: &mut Command) -> Output {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{command:?}\n{}{}", text(&output.stdout), text(&output.stderr));
    output
}

#[test]
fn the_description_is_valid_and_a_generated_client_submits_waits_and_reads() {
    let Some(python) = python() else { return };
    let cluster = Cluster::small();
    let folder = cluster.scratch();
    let (url, data) = (cluster.url("gcp-1"), cluster.data_dir());
    let description = folder.join("openapi.json");
    std::fs::write(&description, cluster.api().get(&format!("{url}/openapi.json")).send().body).unwrap();
    succeeds(Command::new(&python).args(["-m", "openapi_spec_validator"]).arg(&description));

    let config = folder.join("config.yml");
    std::fs::write(&config, CONFIG).unwrap();
    let generate = ["-m", "openapi_python_client", "generate", "--meta", "none", "--fail-on-warning", "--path"];
    let mut generator = Command::new(&python);
    succeeds(generator.args(generate).arg(&description).arg("--config").arg(config).current_dir(&folder));

    cluster.cli().run(&["tenant", "create", "stock", "--unsigned"]).ok();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("stock/use_client.py");
    let context = tercet_tests::cluster::read_context(&data);
    let file = |key: &str| data.join(context[key].as_str().expect("a path"));
    let token = folder.join("token");
    std::fs::write(&token, cluster.cli().run(&["token", "show", "--cloud", "gcp"]).ok().stdout).unwrap();
    let mut used = Command::new(&python);
    used.arg(script).arg(&folder).arg(url).args([token, file("ca")]).arg("stock");
    let output = succeeds(&mut used);
    assert!(["FINAL\n", "SEALED\n"].map(str::as_bytes).contains(&output.stdout.as_slice()), "{output:?}");
}

#[test]
fn promtool_finds_no_fault_with_the_metrics() {
    if tercet_needs::Need::Promtool.lacks("promtool") {
        return;
    }
    let cluster = Cluster::small();
    let role = ["role", "create", "primary", "--scope", "global", "--lease", "3s"];
    cluster.cli().run(&role).ok();
    let metrics = cluster.scratch().join("metrics.txt");
    std::fs::write(&metrics, cluster.api().get(&format!("{}/metrics", cluster.url("gcp-1"))).send().body).unwrap();
    succeeds(Command::new("promtool").args(["check", "metrics"]).stdin(File::open(metrics).unwrap()));
}
