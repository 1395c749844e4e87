//! Adding, removing and replacing nodes with the real commands.

use serde_json::Value;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tercet::client::{Client, Patience};
use tercet::context::Context;
use tercet::events::{Draft, Payload, Wait};
use tercet::sign::Signer;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, TenantId};
use tercet_tests::process::{self, Process};
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(60);
/// Concurrent callers of the load, and the pause of each between its events.
const CALLERS: usize = 4;
const PAUSE: Duration = Duration::from_millis(100);

/// Returns the output of a command that succeeds, or else its error.
fn tercetd(arguments: &[&str]) -> Result<String, String> {
    let done = Command::new(programs::tercetd()).args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if done.status.success() { Ok(text(done.stdout)) } else { Err(text(done.stderr)) }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// The nodes that a test has prepared and started itself.
struct Joined {
    root: PathBuf,
    running: BTreeMap<String, Process>,
    /// The arguments of `tercet member add`, as `tercetd join` printed them.
    addresses: BTreeMap<String, Vec<String>>,
}

impl Joined {
    fn new(cluster: &Cluster) -> Self {
        Self { root: cluster.data_dir(), running: BTreeMap::new(), addresses: BTreeMap::new() }
    }

    fn config(&self) -> PathBuf {
        self.root.join("cluster.toml")
    }

    fn join_locally(&mut self, node: &str) {
        let printed = tercetd(&["join", "local", "--node", node, "--config", text(&self.config())]).unwrap();
        self.start(node, &self.config(), &printed);
    }

    /// The node's directory stands for another machine.
    fn join_from(&mut self, node: &str, machine: &Path) {
        let free = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [peer, client] = free.each_ref().map(|it| it.local_addr().unwrap().to_string());
        let (dir, file) = (text(machine), machine.with_extension("json"));
        let request =
            ["join", "request", "--node", node, "--peer-addr", &peer, "--client-addr", &client, "--data-dir", dir];
        let request = tercetd(&request).unwrap();
        std::fs::write(&file, &request).unwrap();
        let approval = tercetd(&["join", "approve", text(&file), "--config", text(&self.config())]).unwrap();
        assert!(![&request, &approval].iter().any(|sent| sent.contains("PRIVATE KEY")));
        std::fs::write(&file, approval).unwrap();
        let elsewhere = tercetd(&["join", "accept", text(&file), "--data-dir", text(&self.root)]).unwrap_err();
        assert!(elsewhere.contains("does not hold the keys"), "{elsewhere}");
        let printed = tercetd(&["join", "accept", text(&file), "--data-dir", dir]).unwrap();
        drop(free);
        self.start(node, &machine.join("cluster.toml"), &printed);
    }

    fn start(&mut self, node: &str, config: &Path, printed: &str) {
        let add = printed.lines().find_map(|line| line.trim().strip_prefix("tercet member add ")).unwrap();
        let add: Vec<String> = add.split(' ').map(str::to_owned).collect();
        let client = add.last().unwrap().clone();
        self.addresses.insert(node.into(), add);
        self.run(node, config);
        eventually(&format!("{node} listens"), LIMIT, || {
            std::net::TcpStream::connect(&client).map_err(|it| it.to_string())
        });
    }

    fn run(&mut self, node: &str, config: &Path) {
        let (mut command, log) =
            (Command::new(programs::tercetd()), self.root.join("nodes").join(node).join("log.txt"));
        command.args(["run", "--node", node, "--config", text(config), "--log-file", text(&log)]);
        self.running.insert(node.into(), Process::start(command));
    }

    /// `tercet member VERB... NODE --peer-addr ...`
    fn command<'a>(&'a self, words: &[&'a str], node: &str) -> Vec<&'a str> {
        ["member"]
            .into_iter()
            .chain(words.iter().copied())
            .chain(self.addresses[node].iter().map(String::as_str))
            .collect()
    }
}

/// A user's own copy of the cluster's first context. Nobody else writes to its directory.
fn copy_context(cluster: &Cluster, name: &str) -> PathBuf {
    let dir = cluster.scratch().join(name);
    for file in ["context.toml", "admin.token", "trust.json", "ca/client.pem", "tenants/default.key"] {
        std::fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
        std::fs::copy(cluster.data_dir().join(file), dir.join(file)).unwrap();
    }
    dir.join("context.toml")
}

/// Each node of a cloud with its role, once all are healthy.
fn members(cli: &Cli, cloud: &str) -> BTreeMap<String, String> {
    eventually(&format!("the nodes of {cloud} are healthy"), LIMIT, || {
        let listed = cli.run(&["member", "list", "--cloud", cloud, "-o", "json"]);
        check(listed.code == 0, || listed.stderr.clone())?;
        let (listed, word) = (listed.json(), |value: &Value| value.as_str().unwrap().to_owned());
        let nodes = listed["clouds"][0]["nodes"].as_array().unwrap();
        check(nodes.iter().all(|it| it["health"] == "healthy"), || listed.to_string())?;
        Ok(nodes.iter().map(|it| (word(&it["node"]), word(&it["role"]))).collect())
    })
}

fn seal(cli: &Cli, cloud: &str, id: &str) {
    cli.json(&["event", "submit", "--id", id, "--payload", "{}", "--wait", "sealed", "--cloud", cloud]);
}

/// Submits events through the library until it is stopped. Each must become FINAL.
struct Load {
    is_over: Arc<AtomicBool>,
    confirmed: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Load {
    fn start(context: &Path) -> Self {
        let (context, tenant) = (Context::read(context).unwrap(), TenantId::new("default").unwrap());
        let fed = context.trust_bundle().unwrap().genesis.fed_id();
        let signer = Signer::new(fed, tenant.clone(), context.signing_key(&tenant).unwrap());
        let signer = signer.with_key_file(context.tenant_files(&tenant).0);
        let (is_over, confirmed) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let shared = (is_over.clone(), confirmed.clone());
        let run = async move {
            let client = Client::new(&context, None, Patience::interactive(LIMIT)).unwrap();
            let mut callers = tokio::task::JoinSet::new();
            for caller in 0..CALLERS {
                callers.spawn(Self::call(client.clone(), signer.clone(), caller, shared.clone()));
            }
            callers.join_all().await;
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { is_over, confirmed, thread: std::thread::spawn(move || runtime.block_on(run)) }
    }

    async fn call(
        client: Client,
        signer: Signer,
        caller: usize,
        (is_over, confirmed): (Arc<AtomicBool>, Arc<AtomicU64>),
    ) {
        // Bound to one cloud, so that no other cloud hides a failure.
        let cloud = client.only(&client.clouds()[caller % CLOUDS.len()].name);
        for number in (0..).take_while(|_| !is_over.load(Ordering::SeqCst)) {
            let key = EventKey::new("", format!("load-{caller}-{number}")).unwrap();
            let draft = Draft { key, content_type: "text/plain".into(), payload: Payload::None, supersedes: None };
            drop(cloud.submit(&signer, &draft).await.unwrap());
            let seen = cloud.wait_for(signer.tenant(), &draft.key, Wait::Final, Some(LIMIT)).await.unwrap();
            let seen = seen.believe("no cloud lies in this test");
            assert!(matches!(seen.level, Level::Final | Level::Sealed), "{seen:?}");
            confirmed.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn expect_progress(&self) {
        let before = self.confirmed.load(Ordering::SeqCst);
        eventually("the load goes on", LIMIT, || check(self.confirmed.load(Ordering::SeqCst) > before, String::new));
    }

    fn stop(self) -> u64 {
        self.is_over.store(true, Ordering::SeqCst);
        self.thread.join().expect("no request fails");
        self.confirmed.load(Ordering::SeqCst)
    }
}

#[test]
fn all_nine_nodes_are_replaced_and_every_key_is_rotated_under_load_while_a_role_is_held() {
    let mut cluster = Cluster::large();
    let (cli, mut joined) = (cluster.cli(), Joined::new(&cluster));
    let certificate = cluster.scratch().join("before.cert");
    seal(&cli, "aws", "before");
    cli.run(&["event", "certificate", "before", "--out", text(&certificate)]).ok();

    cli.json(&["role", "create", "primary", "--lease", "15s"]);
    let holders = cluster.scratch().join("holders");
    let script = format!("echo $TERCET_HOLDER >> {}; exec sleep 3600", holders.display());
    let run = |who: &str| {
        Cli::with_context(copy_context(&cluster, who)).start(&[
            "role",
            "run",
            "primary",
            "--candidate",
            who,
            "--",
            "sh",
            "-c",
            &script,
        ])
    };
    let mut holder = run("ada");
    eventually("ada holds the role", LIMIT, || std::fs::read_to_string(&holders).map_err(|it| it.to_string()));
    let (_standby, user) = (run("bob"), copy_context(&cluster, "user"));
    let load = Load::start(&user);

    for (number, cloud) in (1..=3).flat_map(|number| CLOUDS.map(|cloud| (number, cloud))) {
        let (old, new) = (format!("{cloud}-{number}"), format!("{cloud}-{}", number + 3));
        let pid = cluster.pid(&old);
        if old == "azure-2" {
            // This machine dies, with its keys.
            cluster.kill(&old);
            std::fs::remove_dir_all(cluster.data_dir().join("nodes").join(&old)).unwrap();
            let refused = cli.run(&["member", "remove", "azure-3"]).expect(3);
            assert!(refused.stderr.contains("azure would lose its quorum"), "{}", refused.stderr);
        }
        match cloud {
            "gcp" => joined.join_from(&new, &cluster.scratch().join(&new)),
            _ => joined.join_locally(&new),
        }
        cli.run(&joined.command(&["replace", &old], &new)).ok();
        eventually(&format!("{old} stops"), LIMIT, || check(!process::is_alive(pid), String::new));
        load.expect_progress();
    }
    let elsewhere = ["ada", "bob", "user", "gcp-4", "gcp-5", "gcp-6"].map(|name| cluster.scratch().join(name));
    super::rotation::rotate_every_key(&cluster, &elsewhere);
    load.expect_progress();
    eprintln!("{} events became FINAL meanwhile", load.stop());

    // This context still names only the first nine nodes.
    let user = Cli::with_context(user);
    for cloud in CLOUDS {
        assert_eq!(members(&user, cloud).into_keys().collect::<Vec<_>>(), [4, 5, 6].map(|n| format!("{cloud}-{n}")));
        seal(&user, cloud, &format!("after-{cloud}"));
        assert_eq!(user.json(&["evidence", "list", "--cloud", cloud])["evidence"], Value::Array(Vec::new()));
    }
    assert_eq!(std::fs::read_to_string(&holders).unwrap(), "ada\n", "{}", holder.output());
    assert!(holder.has_ended().is_none(), "{}", holder.output());
    let trust = cluster.data_dir().join("trust.json");
    let after = cluster.scratch().join("after.cert");
    cli.run(&["event", "certificate", "after-gcp", "--out", text(&after)]).ok();
    for file in [certificate, after] {
        Cli::offline().run(&["verify", text(&file), "--trust", text(&trust)]).ok();
    }
}

#[test]
fn a_cloud_grows_and_shrinks_while_another_is_away_and_then_restarts_and_is_renewed() {
    let mut cluster = Cluster::small();
    let (cli, mut joined) = (cluster.cli(), Joined::new(&cluster));
    let (config, nodes) = (joined.config(), cluster.data_dir().join("nodes"));
    // An erasure purges the Raft log, so new nodes need a snapshot, and a node that is alone needs a checkpoint.
    seal(&cli, "aws", "erased");
    cli.run(&["event", "erase", "erased"]).ok();
    let expect_checkpoint = |node: &str, exists: bool| {
        let file = nodes.join(node).join("raft/checkpoint");
        eventually("only a cloud of one node has a checkpoint", LIMIT, || {
            check(file.exists() == exists, || node.into())
        });
    };
    expect_checkpoint("aws-1", true);
    cluster.kill("gcp-1");
    for node in ["aws-2", "aws-3"] {
        joined.join_locally(node);
    }
    let planned = cli.run(&joined.command(&["add", "--plan"], "aws-2")).ok().text();
    assert!(planned.contains("voters after: aws-1, aws-2 (quorum 2)"), "{planned}");
    assert_eq!(members(&cli, "aws").len(), 1, "a plan changes nothing");

    // Another node's client address answers too, and could not be corrected later.
    let mut mixed = joined.command(&["add", "--plan"], "aws-2");
    mixed[7] = joined.addresses["aws-3"].last().unwrap().as_str();
    eventually("the other node names itself", LIMIT, || {
        let refused = cli.run(&mixed);
        check(refused.code == 2 && refused.stderr.contains("of aws-3, not of aws-2"), || refused.stderr.clone())
    });

    // A mistyped peer address leaves a learner, which the corrected command promotes.
    let (closed, mut mistyped) = (TcpListener::bind("127.0.0.1:0").unwrap(), joined.command(&["add"], "aws-2"));
    let wrong = closed.local_addr().unwrap().to_string();
    mistyped[4] = &wrong;
    let waiting = cli.start(&mistyped);
    eventually("the command waits", LIMIT, || {
        check(waiting.output().contains("waiting for aws-2 to answer"), || waiting.output())
    });
    let read = cli.run(&["event", "list", "--cloud", "aws"]).ok();
    assert!(!read.stderr.contains("has no leader"), "a silent learner costs no quorum: {}", read.stderr);
    drop((waiting, closed));
    for node in ["aws-2", "aws-3"] {
        cli.run(&joined.command(&["add"], node)).ok();
    }
    let repeated = cli.run(&joined.command(&["add"], "aws-3")).ok().text();
    assert!(
        !repeated.contains("adding") && repeated.contains("The voters of aws are aws-1, aws-2, aws-3"),
        "{repeated}"
    );
    assert_eq!(cli.json(&["member", "transfer-leader", "aws-3"])["leader"], "aws-3");
    assert_eq!(members(&cli, "aws").into_values().collect::<Vec<_>>(), ["follower", "follower", "leader"]);

    expect_checkpoint("aws-1", false);

    // One of the two is down, and learns of its removal when it returns.
    cluster.kill("aws-1");
    cli.run(&["member", "remove", "aws-1", "aws-3"]).ok();
    assert!(joined.running.get_mut("aws-3").unwrap().wait(LIMIT).success());
    let has_data = |node: &str| ["raft", "state"].map(|folder| nodes.join(node).join(folder).exists());
    assert_eq!(
        [has_data("aws-3"), has_data("aws-2")],
        [[false; 2], [true; 2]],
        "no erasure would reach a removed node"
    );
    joined.run("aws-1", &config);
    assert!(joined.running.get_mut("aws-1").unwrap().wait(LIMIT).success());
    assert!(!nodes.join("aws-1/signing.key").exists());
    for command in [&["run"][..], &["join", "local"]] {
        let why = tercetd(&[command, &["--node", "aws-3", "--config", text(&config)]].concat()).unwrap_err();
        assert!(why.contains("new name"), "{why}");
    }

    // gcp knows only aws-1, and azure cannot tell it more.
    cluster.kill("azure-1");
    cluster.run("gcp-1");
    cli.json(&["event", "submit", "--id", "away", "--payload", "{}", "--wait", "final", "--cloud", "gcp"]);

    // The last node of aws rebuilds its state alone, and `up` starts the current members.
    expect_checkpoint("aws-2", true);
    joined.running.get_mut("aws-2").unwrap().stop();
    cluster.stop();
    std::fs::remove_dir_all(nodes.join("aws-2/state")).unwrap();
    cluster.start();
    assert!(cluster.output().contains("aws-2") && !cluster.output().contains("aws-1"), "{}", cluster.output());

    cluster.stop();
    for part in ["raft", "state"] {
        std::fs::remove_dir_all(nodes.join("aws-2").join(part)).unwrap();
    }
    tercetd(&["renew", "--cloud", "aws", "--config", text(&config)]).unwrap();
    cluster.start();
    joined.join_locally("aws-4");
    cli.run(&joined.command(&["replace", "aws-2"], "aws-4")).ok();
    seal(&cli, "aws", "renewed");
    // Bodies that arrive before their tenant's declaration are fetched again afterwards.
    eventually("the renewed cloud has the old event", LIMIT, || {
        let got = cli.run(&["event", "get", "away", "--cloud", "aws", "-o", "json"]);
        check(got.code == 0 && got.json()["level"] == "SEALED", || got.text() + &got.stderr)
    });
}
