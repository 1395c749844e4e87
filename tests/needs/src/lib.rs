//! The one way for a test to skip, wholly or in part, when a prerequisite is missing. Rust's test harness reports such a
//! test as passed, so each skip is also appended to the file that `TERCET_SKIPS` names, and `tests/run` counts the lines.
//! This crate has no dependencies, so that the tests of every other crate can use it.

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The variable with the absolute path of the record. Each line holds a need, a test and the advice, separated by tabs.
pub const RECORD: &str = "TERCET_SKIPS";

macro_rules! needs {
    ($($need:ident: $advice:literal,)*) => {
        /// A prerequisite of a test. `tests/needs/allowed.txt` lists those that CI may lack.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Need {
            $(#[doc = $advice] $need,)*
        }

        impl Need {
            pub const ALL: &'static [Self] = &[$(Self::$need),*];

            /// One sentence on how to meet the need.
            pub fn advice(self) -> &'static str {
                match self {
                    $(Self::$need => $advice,)*
                }
            }
        }
    };
}

needs! {
    Acme: "Install pebble and lego (.ci/setup).",
    Age: "Install age (.ci/setup).",
    Alertmanager: "Install prometheus-alertmanager (.ci/setup).",
    Bind: "Install dig and BIND (.ci/setup).",
    Browser: "Install Node.js 26, then Chromium, chromedriver and axe-core (tests/browser/setup).",
    Busybox: "Install busybox-static (.ci/setup).",
    Cgroup: "Run on Linux 5.14 or newer, as a user who may create a version 2 control group.",
    Chains: "Install Node.js 26, then ots, bcoin and anvil (tests/stock/anchors/setup).",
    Containers: "Run as root on a kernel that lets Docker and Podman start containers.",
    Curl: "Install curl.",
    Docker: "Install Docker with its daemon (.ci/setup).",
    Dpkg: "Install dpkg.",
    Faketime: "Install libfaketime (jepsen/setup).",
    Focus: "Install Python 3.12 or micromamba, then the FOCUS validator (tests/focus/setup).",
    Go: "Install Go and golang.org/x/mod (tests/stock/setup-go).",
    Helm: "Install helm, or micromamba and then run .ci/setup.",
    IsoCodes: "Install the package iso-codes.",
    Kubernetes: "Install micromamba, then Kubernetes and its Python client (tests/kubernetes/setup).",
    KubernetesSchemas: "Install the Python packages of tests/stock/requirements.txt (.ci/setup).",
    LabPrograms: "Install the servers and network tools that run in a private network (.ci/setup).",
    LoopDevices: "Run as root on Linux 4.20 or newer with loop devices, and install e2fsprogs (jepsen/setup).",
    Moto: "Install moto, which stands in for Route 53 (.ci/setup).",
    Namespaces: "Run as root on Linux with network namespaces, /dev/net/tun and iproute2.",
    Node: "Install Node.js 26 with npm.",
    OpenApi: "Install the Python packages of tests/stock/requirements.txt (.ci/setup).",
    Openssl: "Install openssl.",
    Podman: "Install Podman (.ci/setup).",
    Promtool: "Install promtool (.ci/setup).",
    Python: "Install python3.",
    PythonTools: "Install client/python and its requirements-dev.txt (.ci/setup).",
    Registry: "Install docker-registry (.ci/setup).",
    Root: "Run as root.",
    SharedData: "Set TERCET_TEST_DATA to the absolute path of the third-party data files.",
    Signers: "Install softhsm2, opensc, python3-pykcs11 and openssh-client (.ci/setup).",
    SqsClients: "Install Node.js 26 and micromamba, then the workers and OpenTofu (tests/sqs/setup).",
    Strace: "Install strace (jepsen/setup).",
}

impl Need {
    /// Prints and records a skip. Call it on the test's own thread, because the harness names that thread after the test.
    pub fn skip(self, reason: impl Display) {
        let (test, advice) = (test_name(), self.advice());
        // This bypasses the harness, which hides the output of a passing test.
        let _ = writeln!(std::io::stderr(), "skipped {test}: {reason}. {advice}");
        let Some(path) = std::env::var_os(RECORD) else { return };
        // A single write in append mode keeps the lines of concurrent processes apart.
        let line = format!("{self:?}\t{test}\t{advice}\n");
        let file = OpenOptions::new().create(true).append(true).open(&path);
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            panic!("cannot record the skip in {}: {error}", Path::new(&path).display());
        }
    }

    /// Returns true, and records a skip, if `program` is not an executable on the `PATH` or an existing absolute path.
    #[must_use]
    pub fn lacks(self, program: &str) -> bool {
        let mut lookup = Command::new("sh");
        lookup.args(["-c", "command -v \"$0\"", program]);
        let is_missing = !lookup.output().is_ok_and(|output| output.status.success());
        if is_missing {
            self.skip(format!("{program} is not installed"));
        }
        is_missing
    }
}

/// Like [`data`], and records a skip if the data is absent.
pub fn shared(name: &str) -> Option<PathBuf> {
    let found = data(name);
    if found.is_none() {
        Need::SharedData.skip(format!("$TERCET_TEST_DATA/{name} is absent"));
    }
    found
}

/// Returns the path of `name` in the folder of third-party data, which `TERCET_TEST_DATA` names. Only the first folder of `name` must
/// exist, so that a misspelled name fails its test.
pub fn data(name: &str) -> Option<PathBuf> {
    let data = PathBuf::from(std::env::var_os("TERCET_TEST_DATA")?);
    data.join(name.split('/').next().unwrap_or(name)).is_dir().then(|| data.join(name))
}

/// The name of the test program without cargo's hash, and the name of the test in it.
fn test_name() -> String {
    let path = std::env::current_exe().unwrap_or_default();
    let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let program = file.rsplit_once('-').map_or(file, |(program, _)| program);
    let thread = std::thread::current();
    format!("{program}::{}", thread.name().unwrap_or("unnamed"))
}
