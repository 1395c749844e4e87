//! Every state has a way out. aws is intact, and azure and gcp are in each pair of states. The operator then does only what Tercet prints.

use super::{LIMIT, is_healthy, seals, shell};
use State::{Convicted, Down, Healthy, OldCopy, WithoutDisks};
use serde_json::{Value, json};
use std::process::Command;
use tercet_tests::wait::{check, try_eventually};
use tercet_tests::{CLOUDS, Cluster, eventually};

const OTHERS: [&str; 2] = ["azure", "gcp"];
const EVENTS: [&str; 3] = ["before-the-copies", "after-the-copies", "on-the-copies"];

#[derive(Clone, Copy, PartialEq)]
enum State {
    Healthy,
    Down,
    WithoutDisks,
    OldCopy,
    /// It is stopped too, as its alert says.
    Convicted,
}

macro_rules! combinations {
    ($($name:ident: $azure:ident, $gcp:ident;)*) => {$(
        #[test]
        fn $name() {
            recovers([$azure, $gcp]);
        }
    )*};
}

combinations! {
    both_healthy: Healthy, Healthy;
    one_down: Healthy, Down;
    one_without_disks: Healthy, WithoutDisks;
    one_old_copy: Healthy, OldCopy;
    one_convicted: Healthy, Convicted;
    both_down: Down, Down;
    down_and_without_disks: Down, WithoutDisks;
    down_and_old_copy: Down, OldCopy;
    down_and_convicted: Down, Convicted;
    both_without_disks: WithoutDisks, WithoutDisks;
    without_disks_and_old_copy: WithoutDisks, OldCopy;
    without_disks_and_convicted: WithoutDisks, Convicted;
    both_old_copies: OldCopy, OldCopy;
    old_copy_and_convicted: OldCopy, Convicted;
    both_convicted: Convicted, Convicted;
}

fn recovers(states: [State; 2]) {
    let mut cluster = Cluster::small();
    damage(&mut cluster, states);
    let is_sealed = |id: &&str| cluster.event("aws", id).is_ok_and(|event| event["level"] == "SEALED");
    let sealed = Vec::from_iter(EVENTS.into_iter().filter(is_sealed));
    assert!(sealed.contains(&EVENTS[0]));

    let mut operator = Operator { cluster: &mut cluster, transcript: String::new(), afterwards: None };
    if let Err(why) = try_eventually(LIMIT, &mut || operator.step()) {
        panic!("the advice does not lead out: {why}\n{}", operator.transcript);
    }
    seals(&cluster, "aws", "recovered");
    for cloud in CLOUDS {
        sealed.iter().for_each(|id| drop(cluster.wait_level(cloud, id, "SEALED", LIMIT)));
    }
    is_healthy(&cluster);
}

/// Puts azure and gcp into these states. azure is convicted only if gcp is.
fn damage(cluster: &mut Cluster, states: [State; 2]) {
    let [before, after, on_copies] = EVENTS;
    seals(cluster, "aws", before);
    for cloud in OTHERS {
        cluster.kill_cloud(cloud);
        copy_disks(cluster, cloud);
    }
    cluster.run_cloud("gcp");
    if states[0] != Convicted && states[1] == Convicted {
        // azure must not learn that the copy of gcp is old.
        becomes_final(cluster, after);
    } else {
        cluster.run_cloud("azure");
        seals(cluster, "aws", after);
    }
    // A copy that starts while aws is away signs a second history, if the operator takes it for the original.
    let forked = Vec::from_iter(OTHERS.into_iter().zip(states).filter(|it| it.1 == Convicted).map(|it| it.0));
    if !forked.is_empty() {
        cluster.kill_cloud("aws");
        forked.iter().for_each(|cloud| go_back_to_copy(cluster, cloud));
        for cloud in OTHERS {
            cluster.run_cloud(cloud);
            cluster.declare_not_a_copy(&cluster.leader_url(cloud));
        }
        becomes_final(cluster, on_copies);
        cluster.run_cloud("aws");
        eventually("aws convicts the copies, and holds the log of an honest azure", LIMIT, || {
            let clouds = cluster.view("aws-1")?.clouds;
            let convicted = Vec::from_iter(clouds.iter().filter(|it| it.convicted).map(|it| it.cloud.as_str()));
            let holds_log = || cluster.heads("aws")["azure"] == cluster.heads("azure")["azure"];
            check(convicted == forked && (states[0] == Convicted || holds_log()), || format!("{clouds:?}"))
        });
    }
    for (cloud, state) in OTHERS.into_iter().zip(states) {
        match state {
            Healthy => {}
            Down | Convicted => cluster.kill_cloud(cloud),
            WithoutDisks => remove_disks(cluster, cloud),
            OldCopy => go_back_to_copy(cluster, cloud),
        }
    }
}

fn becomes_final(cluster: &Cluster, id: &str) {
    eventually(&format!("gcp accepts {id}"), LIMIT, || {
        let reply = cluster.submit("gcp", id, &json!({}));
        check(matches!(reply.status, 200 | 201), || reply.text())
    });
    cluster.wait_level("gcp", id, "FINAL", LIMIT);
}

fn copy_disks(cluster: &Cluster, cloud: &str) {
    let node = cluster.data_dir().join(format!("nodes/{cloud}-1"));
    let copied = Command::new("cp").arg("-a").arg(node).arg(cluster.scratch().join(cloud)).status();
    assert!(copied.unwrap().success());
}

fn remove_disks(cluster: &mut Cluster, cloud: &str) {
    cluster.kill_cloud(cloud);
    for part in ["raft", "state"] {
        std::fs::remove_dir_all(cluster.data_dir().join(format!("nodes/{cloud}-1/{part}"))).unwrap();
    }
}

fn go_back_to_copy(cluster: &mut Cluster, cloud: &str) {
    cluster.kill_cloud(cloud);
    let node = cluster.data_dir().join(format!("nodes/{cloud}-1"));
    std::fs::remove_dir_all(&node).unwrap();
    std::fs::rename(cluster.scratch().join(cloud), node).unwrap();
}

/// Runs the commands of `tercet doctor`, and those that they print.
struct Operator<'a> {
    cluster: &'a mut Cluster,
    /// Every command, with its output.
    transcript: String,
    /// The command that a replacement names for the time when the successor runs.
    afterwards: Option<String>,
}

impl Operator<'_> {
    /// Follows the first advice about the nodes that can be followed. Succeeds once there is none.
    fn step(&mut self) -> Result<(), String> {
        let doctor = self.cluster.cli().run(&["doctor", "-o", "json"]);
        let report: Value = serde_json::from_slice(&doctor.stdout).map_err(|_| doctor.stderr.clone())?;
        let findings = report["findings"].as_array().into_iter().flatten();
        let faults = Vec::from_iter(findings.filter(|it| it["check"] == "nodes" && it["status"] != "ok"));
        self.transcript += &format!("$ tercet doctor\n{}\n", json!(faults));
        if faults.is_empty() {
            return self.afterwards.clone().map_or(Ok(()), |command| self.run(&command).map(drop));
        }
        let has_acted = faults.iter().filter_map(|it| it["fix"]["command"].as_str()).any(|it| self.follow(it));
        Err(if has_acted { "the last command has not helped yet" } else { "no advice can be followed" }.into())
    }

    /// Returns whether the command, or one that it prints, did something.
    fn follow(&mut self, command: &str) -> bool {
        let value_of = |option: &str| command.split(' ').skip_while(|word| *word != option).nth(1).unwrap();
        if command.starts_with("tercetd run") {
            let node = value_of("--node");
            let is_down = self.cluster.api().get(&format!("{}/livez", self.cluster.url(node))).try_send().is_err();
            if is_down {
                self.transcript += &format!("$ {command} &\n");
                self.cluster.run(node);
            }
            return is_down;
        }
        if !command.starts_with("tercetd renew") {
            return false;
        }
        // The advice says to stop the cloud. A replacement asks for confirmation, and a renewal for the old state to be moved away.
        self.cluster.kill_cloud(value_of("--cloud"));
        let mut ended = self.run(&format!("{command}{}", if command.contains("--replace") { " --yes" } else { "" }));
        if ended.as_ref().is_err_and(|output| output.contains("first move the `raft` and `state` directories")) {
            remove_disks(self.cluster, value_of("--cloud"));
            ended = self.run(command);
        }
        self.cluster.reconnect();
        let (Ok(output) | Err(output)) = &ended;
        let printed = Vec::from_iter(output.lines().filter_map(|line| line.strip_prefix("  ")));
        if let Some(reshare) = printed.iter().find(|it| it.ends_with("secret reshare")) {
            self.afterwards = Some((*reshare).to_owned());
        }
        let next = printed.into_iter().find(|it| it.starts_with("tercetd renew") && *it != command);
        next.is_some_and(|next| self.follow(next)) || ended.is_ok()
    }

    fn run(&mut self, command: &str) -> Result<String, String> {
        let ended = shell(self.cluster, command);
        let (Ok(output) | Err(output)) = &ended;
        self.transcript += &format!("$ {command}\n{output}\n");
        ended
    }
}
