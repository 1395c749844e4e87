//! An etcd cluster for comparison: three nodes on this machine, from Debian's package, with default durability.

use crate::process::{Process, Reaper};
use crate::proxy::Proxy;
use crate::wait::{check, eventually};
use serde_json::Value;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const START_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Etcd {
    pub nodes: Vec<Process>,
    /// Where clients reach each node.
    pub urls: Vec<String>,
    /// With delays: the link through which the others reach each node.
    pub links: Vec<Proxy>,
    _folder: TempDir,
    /// Ctrl-C ends whoever measures, and no destructor runs then.
    _reaper: Reaper,
}

/// What `etcd --version` says of itself; `None` if there is no etcd on the path.
pub fn version() -> Option<String> {
    let output = Command::new("etcd").arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Some(text.lines().next()?.strip_prefix("etcd Version: ")?.to_owned())
}

impl Etcd {
    /// Until it has a leader. With delays, what a node tells the others arrives so much later.
    pub fn start(delays: Option<[Duration; 3]>) -> Self {
        let folder = tempfile::Builder::new().prefix("tercet-etcd-").tempdir().expect("a writable folder");
        let reaper = Reaper::of(folder.path());
        // The ports stay bound until the links have theirs, so that none is given out twice.
        let bound = [(); 6].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let port = |at: usize| bound[at].local_addr().expect("a bound port").port();
        let ports: Vec<(u16, u16)> = (0..3).map(|at| (port(at), port(at + 3))).collect();
        let link = |(delay, (peer, _)): (Duration, &(u16, u16))| {
            Proxy::delayed(([127, 0, 0, 1], *peer).into(), Duration::ZERO, delay)
        };
        let links: Vec<Proxy> = delays.into_iter().flatten().zip(&ports).map(link).collect();
        drop(bound);
        let advertised = |n: usize| links.get(n).map_or(ports[n].0, |link| link.address.port());
        let peers: Vec<String> = (0..3).map(|n| format!("n{n}=http://127.0.0.1:{}", advertised(n))).collect();
        let nodes = ports.iter().enumerate().map(|(n, (peer, client))| {
            let mut command = Command::new("etcd");
            command.args(["--name", &format!("n{n}"), "--data-dir"]).arg(folder.path().join(n.to_string()));
            for (option, port) in [
                ("--listen-peer-urls", *peer),
                ("--initial-advertise-peer-urls", advertised(n)),
                ("--listen-client-urls", *client),
                ("--advertise-client-urls", *client),
            ] {
                command.args([option, &format!("http://127.0.0.1:{port}")]);
            }
            command.args(["--initial-cluster", &peers.join(","), "--logger", "zap", "--log-level", "error"]);
            command.args(["--max-txn-ops", "1024", "--max-request-bytes", "67108864"]);
            Process::start(command)
        });
        let mut nodes: Vec<Process> = nodes.collect();
        let urls: Vec<String> = ports.iter().map(|(_, client)| format!("http://127.0.0.1:{client}")).collect();
        eventually("etcd has a leader", START_LIMIT, || {
            for node in &mut nodes {
                assert!(node.has_ended().is_none(), "a member of etcd has ended:\n{}", node.output());
            }
            ctl(&urls, &["endpoint", "health"])
        });
        Self { nodes, urls, links, _folder: folder, _reaper: reaper }
    }

    /// Makes this node the leader.
    pub fn lead(&self, node: usize) {
        eventually("etcd has that leader", START_LIMIT, || {
            let status: Value =
                serde_json::from_str(&ctl(&self.urls[node..=node], &["endpoint", "status", "-w", "json"])?)
                    .map_err(|error| error.to_string())?;
            let status = &status[0]["Status"];
            let (Some(leader), Some(member)) = (status["leader"].as_u64(), status["header"]["member_id"].as_u64())
            else {
                return Err(format!("{status} names no leader"));
            };
            if leader != member {
                ctl(&self.urls, &["move-leader", &format!("{member:x}")])?;
                return Err(format!("{leader:x} leads, not {member:x}"));
            }
            Ok(())
        });
    }
}

/// What etcdctl prints, or why it failed.
fn ctl(urls: &[String], arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(["--endpoints", &urls.join(",")]).args(arguments);
    let done = command.output().map_err(|error| error.to_string())?;
    check(done.status.success(), || String::from_utf8_lossy(&done.stderr).into_owned())?;
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}
