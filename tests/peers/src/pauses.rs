//! The longest pause that a client sees when one of three servers is killed, hangs, is cut off from the other two, or has a hung disk.
//! The fault hits the server that matters most: the cloud that clients ask first and that is the queue's home, etcd's leader, and the
//! leader of JetStream's stream.

use crate::etcd::Etcd;
use crate::nats::Nats;
use crate::queues::Broker;
use crate::report::Report;
use crate::table::Row;
use crate::{Cli, progress, started};
use anyhow::{Context as _, Result, anyhow, ensure};
use std::process::Command;
use std::time::{Duration, Instant};
use tercet::client::{Patience, Route};
use tercet::events::{Draft, Payload, Wait};
use tercet::sign::Signer;
use tercet::{Client, Context};
use tercet_core::ids::EventKey;
use tercet_tests::process::Process;
use tercet_tests::proxy::Proxy;
use tercet_tests::{CLOUDS, Cluster, config, eventually};
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// How long the clients run before the fault.
const WARM_UP: Duration = Duration::from_secs(2);
/// How long they run after it at least, which covers every system's detection of a fault, and at most.
const LEAST: Duration = Duration::from_secs(7);
const MOST: Duration = Duration::from_secs(20);
/// The time between two requests of a client.
const PACE: Duration = Duration::from_millis(20);
/// The clients of etcd and NATS send no second request, so they get this timeout, and then turn to the next server.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);
const GOAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Killed,
    Hangs,
    CutOff,
    HungDisk,
}

/// Sends the request with this number, and says whether it succeeded.
type Load<'a> = &'a mut (dyn FnMut(usize) -> bool + Send);

/// The server that gets the fault.
struct Victim<'a> {
    pid: i32,
    /// The links through which each server is reached by the other two, and the position of this server's.
    links: &'a [Proxy],
    at: usize,
}

/// The longest time between two successes; `None` if the client did not recover.
type Pause = Option<Duration>;

pub fn check_tools() -> Result<()> {
    let has_strace = Command::new("strace").arg("-V").output().is_ok();
    ensure!(has_strace, "strace, which makes a disk hang, is not on the PATH; install Debian's `strace`");
    Ok(())
}

pub fn measure(cli: &Cli, runtime: &Runtime, report: &mut Report) -> Result<()> {
    let payload = "x".repeat(cli.payload_bytes);
    for (fault, name) in [
        (Fault::Killed, "is killed"),
        (Fault::Hangs, "hangs"),
        (Fault::CutOff, "is cut off"),
        (Fault::HungDisk, "has a hung disk"),
    ] {
        progress(&format!("etcd, whose leader {name}"));
        let etcd = of_etcd(runtime, fault, &payload)?;
        progress(&format!("JetStream, whose leader {name}"));
        let nats = of_nats(runtime, fault, &payload)?;
        progress(&format!("Tercet, a cloud {name}"));
        let [events, apply, publish, receive] = of_tercet(runtime, fault, &payload)?;
        let queue_goal = Duration::from_secs(match fault {
            Fault::Killed => 1,
            Fault::Hangs | Fault::CutOff => 2,
            // That cloud answers pings, so its queues wait for the default `down_after` of 3 s.
            Fault::HungDisk => 5,
        });
        for (what, ours, theirs, goal) in [
            ("FINAL events, against etcd's puts", events, Some(etcd), GOAL),
            ("`apply`, against etcd's puts", apply, Some(etcd), GOAL),
            ("publishing, against JetStream", publish, Some(nats), queue_goal),
            ("receiving", receive, None, queue_goal),
        ] {
            let measured = shown(ours) + &theirs.map_or_else(String::new, |it| format!(" against {}", shown(it)));
            let what = format!("Longest pause when a cloud {name}: {what}");
            let row = Row::plain(&what, measured, &format!("at most {} s", goal.as_secs()));
            report.add(row.judged(ours.is_some_and(|ours| ours <= goal)));
        }
    }
    Ok(())
}

fn shown(pause: Pause) -> String {
    pause.map_or_else(|| format!("no recovery in {} s", MOST.as_secs()), |it| format!("{:.2} s", it.as_secs_f64()))
}

fn of_etcd(runtime: &Runtime, fault: Fault, payload: &str) -> Result<Pause> {
    // With links, the first member leads.
    let etcd = runtime.block_on(Etcd::start(Some([Duration::ZERO; 3])))?;
    let (mut members, mut at) = (runtime.block_on(etcd.clients())?, 0_usize);
    let mut put = |number: usize| {
        let put = members[at].put(format!("pause-{number}"), payload, None);
        let is_done = matches!(runtime.block_on(async { timeout(PEER_TIMEOUT, put).await }), Ok(Ok(_)));
        at = (at + usize::from(!is_done)) % 3;
        is_done
    };
    let victim = Victim { pid: etcd.0.nodes[0].pid(), links: &etcd.0.links, at: 0 };
    Ok(pauses(&victim, fault, vec![&mut put as Load<'_>])?[0])
}

fn of_nats(runtime: &Runtime, fault: Fault, payload: &str) -> Result<Pause> {
    let nats = started("NATS", || runtime.block_on(Nats::start(true)).expect("NATS starts"))?;
    let (servers, leader) = (runtime.block_on(nats.at_each_server())?, runtime.block_on(nats.leader())?);
    let mut at = leader;
    let mut publish = |number: usize| {
        let publish = servers[at].publish(vec![format!("pause-{number}")], payload);
        let is_done = matches!(runtime.block_on(async { timeout(PEER_TIMEOUT, publish).await }), Ok(Ok(())));
        at = (at + usize::from(!is_done)) % 3;
        is_done
    };
    let victim = Victim { pid: nats.pid(leader), links: nats.links(), at: leader };
    Ok(pauses(&victim, fault, vec![&mut publish as Load<'_>])?[0])
}

/// The pauses of events, `apply`, a publisher and a consumer. They run at the same time, and share no client.
fn of_tercet(runtime: &Runtime, fault: Fault, payload: &str) -> Result<[Pause; 4]> {
    let (cluster, links) = linked_cluster()?;
    let (cli, file) = (cluster.cli(), cluster.scratch().join("pauses.toml"));
    let apply = |text: &str| {
        std::fs::write(&file, text).expect("the temporary folder is writable");
        cli.run(&["apply", "-f", &file.to_string_lossy()])
    };
    apply(&format!("[[tenant]]\nname = 'bench'\n[[queue]]\nname = 'bench/jobs'\nhome = '{}'\n", CLOUDS[0])).ok();
    let context = Context::read(&cluster.data_dir().join("context.toml"))?;
    let connect = || Client::new(&context, None, Patience::interactive(MOST));
    let (client, author) = (connect()?, cluster.author());
    let signer = Signer::new(author.fed, author.tenant, Some(author.key));
    let publisher = runtime.block_on(connect()?.queue(&context, "bench/jobs"))?;
    let consumer = runtime.block_on(connect()?.queue(&context, "bench/jobs"))?;

    let mut submit = |number: usize| {
        let key = EventKey::new("", format!("pause-{number}")).expect("it is a valid id");
        let payload = Payload::Bytes(payload.as_bytes().to_vec());
        let draft = Draft { key, content_type: "text/plain".into(), payload, supersedes: None };
        let receipt =
            runtime.block_on(client.one_cloud(&Route::Any).submit_and_wait(&signer, &draft, (Wait::Final, MOST)));
        receipt.is_ok_and(|receipt| Wait::Final.is_met_by(receipt.believe("no cloud lies in a benchmark").level))
    };
    let mut change =
        |number: usize| apply(&format!("[[role]]\nname = 'bench/role-{number}'\nlease = '3s'\n")).code == 0;
    let mut publish =
        |number: usize| runtime.block_on(Broker::publish(&publisher, vec![format!("pause-{number}")], payload)).is_ok();
    // The publisher may end first, so the consumer publishes a message itself when it finds none.
    let mut receive = |number: usize| {
        let count = runtime.block_on(Broker::consume(&consumer, 16)).ok();
        if count == Some(0) {
            let _ = runtime.block_on(Broker::publish(&consumer, vec![format!("own-{number}")], payload));
        }
        count.is_some_and(|count| count > 0)
    };
    let victim = Victim { pid: cluster.pid(&format!("{}-1", CLOUDS[0])), links: &links, at: 0 };
    let loads: Vec<Load<'_>> = vec![&mut submit, &mut change, &mut publish, &mut receive];
    let all = pauses(&victim, fault, loads)?;
    Ok([all[0], all[1], all[2], all[3]])
}

/// Three clouds of one node, which reach each other through links.
fn linked_cluster() -> Result<(Cluster, Vec<Proxy>)> {
    let mut cluster = started("Tercet", Cluster::small)?;
    cluster.stop();
    let (data, nodes) = (cluster.data_dir(), CLOUDS.map(|cloud| format!("{cloud}-1")));
    let table: toml::Table = std::fs::read_to_string(data.join("cluster.toml"))?.parse()?;
    let links =
        Vec::from_iter(nodes.iter().map(|node| Proxy::start(config::address(&table, node, "peer_addr"), false)));
    for node in &nodes {
        let (mut own, file) = (table.clone(), data.join(format!("{node}-linked.toml")));
        for (peer, link) in nodes.iter().zip(&links).filter(|(peer, _)| *peer != node) {
            config::set(&mut own, peer, "peer_addr", &link.address.to_string());
        }
        std::fs::write(&file, own.to_string())?;
        cluster.run_with(node, &file);
    }
    cluster.cli().run(&["event", "submit", "--id", "linked", "--payload", "{}", "--wait", "sealed"]).ok();
    Ok((cluster, links))
}

/// Runs each load in a thread of its own, and causes the fault meanwhile.
fn pauses(victim: &Victim<'_>, fault: Fault, loads: Vec<Load<'_>>) -> Result<Vec<Pause>> {
    let harmed = Instant::now() + WARM_UP;
    std::thread::scope(|scope| -> Result<Vec<Pause>> {
        let clients = Vec::from_iter(loads.into_iter().map(|load| scope.spawn(move || longest_pause(load, harmed))));
        std::thread::sleep(WARM_UP);
        let _tracer = victim.harm(fault)?;
        clients.into_iter().map(|client| client.join().unwrap_or_else(|_| Err(anyhow!("a client panicked")))).collect()
    })
}

fn longest_pause(load: Load<'_>, harmed: Instant) -> Result<Pause> {
    let (mut latest, mut longest, mut number) = (None::<Instant>, Duration::ZERO, 0);
    while Instant::now() < harmed + MOST {
        number += 1;
        if load(number) {
            let now = Instant::now();
            if now > harmed {
                longest = longest.max(now - latest.context("a client had no success before the fault")?);
            }
            latest = Some(now);
            if now > harmed + LEAST {
                return Ok(Some(longest));
            }
        }
        std::thread::sleep(PACE);
    }
    Ok(None)
}

impl Victim<'_> {
    /// A disk hangs until the returned process is dropped.
    fn harm(&self, fault: Fault) -> Result<Option<Process>> {
        let pid = self.pid;
        let signal = |name: &str| -> Result<()> {
            let status = Command::new("sh").arg("-c").arg(format!("kill -{name} {pid}")).status()?;
            ensure!(status.success(), "process {pid} cannot be signalled");
            Ok(())
        };
        match fault {
            Fault::Killed => signal("KILL")?,
            Fault::Hangs => signal("STOP")?,
            Fault::CutOff => {
                self.links[self.at].silence();
                self.links.iter().for_each(|link| link.silence_from(pid));
            }
            // etcd and NATS make system calls without the C library, so a preloaded library could not delay them.
            Fault::HungDisk => {
                let mut command = Command::new("strace");
                command.args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]);
                command.args(["-e", "inject=fsync,fdatasync:delay_enter=60000000", "-p", &pid.to_string()]);
                let tracer = Process::start(command);
                eventually("strace has attached itself, which needs the right to trace processes", WARM_UP, || {
                    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
                    if status.contains("TracerPid:\t0\n") { Err(tracer.output()) } else { Ok(()) }
                });
                return Ok(Some(tracer));
            }
        }
        Ok(None)
    }
}
