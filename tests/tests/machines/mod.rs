//! `tercetd create`: a cluster whose nodes share nothing except the files copied to their machines.

mod authorities;
mod careless;
mod helm;
mod install;
mod renewals;
mod repairs;
mod restores;
mod tokens;

use std::net::{IpAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tercet_tests::config::{address, free_addresses, set};
use tercet_tests::process::{Process, Reaper};
use tercet_tests::{CLOUDS, Cli, eventually, programs, slots};

const LIMIT: Duration = Duration::from_secs(30);

fn create(config: &Path, dir: &Path) -> (bool, String) {
    let mut command = Command::new(programs::tercetd());
    let done = command.arg("create").arg("--config").arg(config).arg("--data-dir").arg(dir).output().unwrap();
    let text = [done.stdout, done.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
    (done.status.success(), text)
}

fn bash(folder: &Path, script: &str) -> Command {
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("exec 2>&1\nset -euo pipefail\n{script}")]).current_dir(folder).stdin(Stdio::null());
    bash.env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()));
    bash
}

/// The output of a script, as an error if it failed.
fn shell(folder: &Path, script: &str) -> Result<String, String> {
    let done = bash(folder, script).output().unwrap();
    let text = format!("$ {script}\n{}", String::from_utf8_lossy(&done.stdout));
    if done.status.success() { Ok(text) } else { Err(text) }
}

fn run(machine: &Path, node: &str) -> Process {
    let mut command = Command::new(programs::tercetd());
    command.arg("run").arg("--config").arg(machine.join("cluster.toml")).args(["--node", node]);
    Process::start(command)
}

/// Three nodes that run from the files which `tercetd create` says to copy.
struct Machines {
    nodes: [Process; 3],
    _reaper: Reaper,
    root: tempfile::TempDir,
    /// The cluster folder.
    dir: PathBuf,
    config: toml::Table,
    /// What `tercetd create` printed.
    text: String,
    _slot: slots::Slot,
}

impl Machines {
    /// `prepare` gets the cluster folder, and each machine's before its node starts.
    fn start(prepare: impl Fn(&Path)) -> Self {
        Self::with_aws_of(1, prepare)
    }

    /// The caller installs and starts the nodes after `aws-1`.
    fn with_aws_of(size: usize, prepare: impl Fn(&Path)) -> Self {
        let _slot = slots::small();
        let root = tercet_tests::folder::for_nodes();
        let _reaper = Reaper::of(root.path());
        let (file, dir) = (root.path().join("wanted.toml"), root.path().join("made"));
        let mut config: toml::Table = include_str!("../../../cluster.toml").parse().unwrap();
        for (at, cloud) in CLOUDS.iter().enumerate() {
            let size = if at == 0 { size } else { 1 };
            config["clouds"][at]["nodes"].as_array_mut().unwrap().truncate(size);
            for number in 1..=size {
                let [peer, client] = free_addresses(IpAddr::from([127, 0, at as u8 + 1, number as u8]));
                set(&mut config, &format!("{cloud}-{number}"), "peer_addr", &peer.to_string());
                set(&mut config, &format!("{cloud}-{number}"), "client_addr", &client.to_string());
            }
        }
        set(&mut config, "gcp-1", "listen", "0.0.0.0");
        std::fs::write(&file, config.to_string()).unwrap();
        let (made, text) = create(&file, &dir);
        assert!(made, "{text}");
        let pack = text
            .lines()
            .find(|line| line.trim().starts_with("tercetd join export"))
            .and_then(|line| line.split(" |").next());
        let pack = pack.unwrap_or_else(|| panic!("it does not say what a machine needs: {text}"));
        // All exports come first. `prepare` may change a node's token, and an export fails if running nodes refuse the folder's.
        for cloud in CLOUDS {
            let export = pack.replace("aws-1", &format!("{cloud}-1"));
            shell(root.path(), &format!("{export} | tercetd join accept --data-dir {cloud}")).unwrap();
        }
        let nodes = CLOUDS.map(|cloud| {
            let machine = root.path().join(cloud);
            prepare(&machine);
            run(&machine, &format!("{cloud}-1"))
        });
        prepare(&dir);
        Self { nodes, _reaper, root, dir, config, text, _slot }
    }

    fn folder(&self, cloud: &str) -> PathBuf {
        self.root.path().join(cloud)
    }

    /// Creates the administrator and the tenant `default`.
    fn administer(&self) -> Cli {
        let cli = Cli::new(&self.dir);
        eventually("the clouds have met", LIMIT, || {
            let status = cli.run(&["status"]);
            let has_met = status.text().matches("READY").count() == CLOUDS.len() && status.code == 0;
            if has_met { Ok(()) } else { Err(status.text() + &status.stderr) }
        });
        self.recover(&cli);
        cli.run(&["tenant", "create", "default"]).ok();
        cli
    }

    fn recover(&self, cli: &Cli) {
        let first = self.text.lines().find_map(|line| line.trim().strip_prefix("tercet account"));
        let words = first.expect("it says how to begin").split_whitespace();
        cli.run(&["account"].into_iter().chain(words).collect::<Vec<_>>()).ok();
    }
}

#[test]
fn nodes_that_got_the_files_they_are_said_to_need_seal_an_event() {
    let machines = Machines::start(|_| {});
    let (cli, file, Machines { dir, config, .. }) =
        (machines.administer(), machines.root.path().join("wanted.toml"), &machines);
    cli.run(&["get", "tenant", "default"]).ok();
    cli.run(&["event", "submit", "--id", "hello", "--payload", "{}", "--wait", "sealed"]).ok();
    // An address that only a node has which listens on all.
    let port = address(config, "gcp-1", "client_addr").port();
    assert!(TcpStream::connect((IpAddr::from([127, 0, 9, 9]), port)).is_ok());

    let root = || std::fs::read(dir.join("roots/aws.key")).unwrap();
    let key = root();
    let (made_again, text) = create(&file, dir);
    assert!(!made_again && text.contains("a cluster already exists here"), "{text}");
    std::fs::remove_file(dir.join("cluster.toml")).unwrap();
    let (made_again, text) = create(&file, dir);
    assert!(!made_again && text.contains("no cluster.toml"), "{text}");
    assert_eq!(root(), key, "nothing can replace it");
}
