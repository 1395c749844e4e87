//! Three clouds of three nodes: idle, a leader that is killed, a member that lost its disk.

use crate::report::Report;
use crate::table::Row;
use crate::tercet::{self, Events};
use crate::{BATCHES, Cli, progress, rejoin, started};
use anyhow::Result;
use std::time::Duration;
use tercet_tests::{Cluster, eventually};

/// How often a leader is killed with each timers.
const LEADER_KILLS: usize = 20;
/// The fast timers that `cluster.toml` names: heartbeat, and the range in which a node stands for election, ms.
const FAST: [(&str, i64); 3] = [("heartbeat_ms", 100), ("election_min_ms", 400), ("election_max_ms", 700)];
/// How long a killed leader may take to be a follower that has applied everything.
const BACK: Duration = Duration::from_secs(60);
/// Before idle nodes are measured.
const SETTLE: Duration = Duration::from_secs(3);

pub fn measure(cli: &Cli, report: &mut Report) -> Result<()> {
    let mut cluster = started("Tercet", Cluster::large)?;
    progress("Tercet, nine idle nodes");
    std::thread::sleep(SETTLE);
    let idle = tercet::cores_used(&cluster, cli.duration.min(Duration::from_secs(20)));
    let events = Events::full(cli, BATCHES);
    report.add(Row::plain("nine idle nodes", format!("{:.1} % of one core", idle * 100.0), "3 %").judged(idle <= 0.03));
    report.add(rejoin::measure(&mut cluster, events)?);
    let what = format!("leader killed: the longest of {LEADER_KILLS} times without FINAL at that cloud");
    report.add(without_final(&mut cluster, events, "default timers", 3.0)?.named(&what));
    cluster.stop();
    let file = cluster.data_dir().join("cluster.toml");
    let mut table: toml::Table = std::fs::read_to_string(&file)?.parse()?;
    table.insert(
        "raft".into(),
        FAST.map(|(key, ms)| (key.to_owned(), toml::Value::from(ms))).into_iter().collect::<toml::Table>().into(),
    );
    std::fs::write(&file, table.to_string())?;
    cluster.start_until("Ready after");
    let fast = without_final(&mut cluster, events, "fast timers", 1.0)?;
    report.add(fast.named("the same with the fast timers of cluster.toml"));
    Ok(())
}

/// Times without FINAL at a cloud whose leader is killed. One fault at a time: the next one is killed when every member is
/// back and has caught up.
fn without_final(cluster: &mut Cluster, events: Events, timers: &str, goal_s: f64) -> Result<Row> {
    let mut times = Vec::new();
    for number in 1..=LEADER_KILLS {
        progress(&format!("Tercet, leader killed, {timers} ({number} of {LEADER_KILLS})"));
        // Fifty a second, asked of that cloud alone: the longest latency is how long there was no FINAL.
        let steady = Events { clients: 16, batch: 1, rate: Some(50), seconds: 6, ..events };
        let leader = cluster.leader("gcp");
        let killed = tercet::bench_while(cluster, steady, Some("gcp"), Duration::from_secs(2), |cluster| {
            cluster.kill(&leader);
        })?;
        times.push(killed.latency("max") / 1000.0);
        cluster.run_cloud("gcp");
        let leader = cluster.leader("gcp");
        for node in cluster.nodes("gcp") {
            eventually(&format!("{node} has caught up"), BACK, || match cluster.has_caught_up(&node, &leader) {
                true => Ok(()),
                false => Err("it has not".to_owned()),
            });
        }
    }
    times.sort_by(f64::total_cmp);
    let (longest, median) = (times[LEADER_KILLS - 1], times[LEADER_KILLS / 2]);
    let measured = format!("{longest:.2} s (half of them: at most {median:.2} s)");
    Ok(Row::plain("", measured, &format!("{goal_s} s")).judged(longest <= goal_s))
}
