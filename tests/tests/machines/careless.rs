//! An operator who runs the operating commands with the wrong cloud, twice, interrupted, abandoned, and in an old copy of the cluster
//! folder. The seed decides their order and their targets; `TERCET_SEED` chooses another.

use crate::machines::{Machines, bash, run, shell};
use serde_json::json;
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, eventually};

const LIMIT: Duration = Duration::from_secs(90);
/// A line that only the machines' copies of cluster.toml have.
const OWN_SETTING: &str = "# this machine's own";

struct Operator {
    machines: Machines,
    cli: Cli,
    random: fastrand::Rng,
    events: usize,
    /// Whether the old folder is from before a rotation.
    is_old_refused: bool,
    /// The cloud that was last renewed in the old folder, so that the current one lacks its node's key.
    renewed_in_old: Option<usize>,
}

#[test]
fn no_sequence_of_careless_commands_stops_finality_loses_an_event_or_convicts_a_cloud() {
    let seed = std::env::var("TERCET_SEED").map_or(1, |seed| seed.parse().unwrap());
    let machines = Machines::start(|_| {});
    let (cli, random) = (machines.administer(), fastrand::Rng::with_seed(seed));
    let mut operator = Operator { machines, cli, random, events: 0, is_old_refused: false, renewed_in_old: None };
    operator
        .sh(&format!("cp -a made old; for it in aws azure gcp; do echo \"{OWN_SETTING}\" >> $it/cluster.toml; done"))
        .unwrap();
    operator.seal_an_event();
    let mut actions: [fn(&mut Operator, usize); 8] = [
        Operator::renew_a_running_cloud,
        |it, cloud| it.renew_a_stopped_cloud(cloud, true),
        |it, cloud| it.renew_a_stopped_cloud(cloud, false),
        |it, cloud| it.renew_a_lost_cloud(cloud, "made"),
        |it, cloud| it.renew_a_lost_cloud(cloud, "old"),
        |it, _| it.rotate("tls"),
        |it, _| it.rotate("token"),
        Operator::send_files_to_a_running_node,
    ];
    operator.random.shuffle(&mut actions);
    for action in actions {
        let cloud = operator.random.usize(..CLOUDS.len());
        action(&mut operator, cloud);
        operator.seal_an_event();
    }
    for cloud in CLOUDS {
        for id in 0..operator.events {
            operator.cli.run(&["event", "get", &format!("e-{id}"), "--cloud", cloud, "--wait", "sealed"]).ok();
        }
        assert_eq!(operator.cli.json(&["evidence", "list", "--cloud", cloud])["evidence"], json!([]), "{cloud}");
        operator.sh(&format!("grep -q \"{OWN_SETTING}\" {cloud}/cluster.toml")).unwrap();
    }
}

impl Operator {
    fn sh(&self, script: &str) -> Result<String, String> {
        let outcome = shell(self.machines.root.path(), script);
        println!("{}", outcome.as_ref().unwrap_or_else(|text| text));
        outcome
    }

    fn tercetd(&self, folder: &str, words: &str) -> Result<String, String> {
        self.sh(&format!("tercetd {words} --config {folder}/cluster.toml"))
    }

    /// Kills the command at a seeded moment, if it runs that long.
    fn interrupt(&mut self, folder: &str, words: &str) {
        let script = format!("exec tercetd {words} --config {folder}/cluster.toml");
        let command = Process::start(bash(self.machines.root.path(), &script));
        std::thread::sleep(Duration::from_millis(self.random.u64(..300)));
        println!("$ {script} (interrupted)\n{}", command.output());
    }

    fn send(&self, folder: &str, cloud: &str) -> Result<String, String> {
        self.sh(&format!("tercetd join export --config {folder}/cluster.toml --node {cloud}-1 | tercetd join accept --data-dir {cloud}"))
    }

    fn start(&mut self, at: usize) {
        self.machines.nodes[at] = run(&self.machines.folder(CLOUDS[at]), &format!("{}-1", CLOUDS[at]));
    }

    /// SEALED takes all three clouds.
    fn seal_an_event(&mut self) {
        let id = format!("e-{}", self.events);
        eventually(&format!("{id} is SEALED"), LIMIT, || {
            let done = self.cli.run(&[
                "event",
                "submit",
                "--id",
                &id,
                "--payload",
                "1",
                "--wait",
                "sealed",
                "--timeout",
                "4s",
            ]);
            check(done.code == 0, || done.stderr + &self.machines.nodes.each_ref().map(Process::output).join("\n\n"))
        });
        self.events += 1;
    }

    fn renew_a_running_cloud(&mut self, at: usize) {
        for folder in ["made", "old"] {
            let refusal = self.tercetd(folder, &format!("renew --cloud {}", CLOUDS[at])).unwrap_err();
            assert!(refusal.contains("running"), "{refusal}");
        }
    }

    /// The cloud is only stopped for maintenance. The renewal is cancelled, or abandoned.
    fn renew_a_stopped_cloud(&mut self, at: usize, cancels: bool) {
        let (cloud, renew) = (CLOUDS[at], format!("renew --cloud {}", CLOUDS[at]));
        self.machines.nodes[at].stop();
        self.interrupt("made", &renew);
        self.tercetd("made", &renew).unwrap();
        assert!(self.send("made", cloud).unwrap_err().contains("--replace-state"));
        if cancels {
            self.tercetd("made", &format!("{renew} --cancel")).unwrap();
            self.tercetd("made", &renew).unwrap();
        }
        self.start(at);
        if cancels {
            self.tercetd("made", &format!("{renew} --cancel")).unwrap();
            assert!(self.tercetd("made", &format!("{renew} --cancel")).unwrap_err().contains("no renewal to cancel"));
            let told = self.send("made", cloud).unwrap_or_else(|refusal| refusal);
            let lacks_key = self.renewed_in_old == Some(at);
            assert_eq!(told.contains("cannot start the node"), lacks_key, "{told}");
        }
    }

    fn renew_a_lost_cloud(&mut self, at: usize, mut folder: &str) {
        let (cloud, renew) = (CLOUDS[at], format!("renew --cloud {}", CLOUDS[at]));
        self.machines.nodes[at].stop();
        self.sh(&format!("rm -r {cloud}/nodes")).unwrap();
        if folder == "old" && self.is_old_refused {
            assert!(self.tercetd(folder, &renew).unwrap_err().contains("old copy"));
            assert!(self.send(folder, cloud).unwrap_err().contains("old copy"));
            folder = "made";
        }
        self.renewed_in_old = if folder == "old" { Some(at) } else { self.renewed_in_old.filter(|it| *it != at) };
        self.interrupt(folder, &renew);
        for _ in 0..2 {
            self.tercetd(folder, &renew).unwrap();
            self.send(folder, cloud).unwrap();
        }
        self.start(at);
        self.seal_an_event();
        assert!(self.tercetd(folder, &format!("{renew} --cancel")).unwrap_err().contains("cannot be undone"));
    }

    fn rotate(&mut self, subject: &str) {
        let rotate = format!("rotate {subject} --all");
        // A cloud that was just renewed answers 503 until it has fetched the accounts, and the command then asks to be repeated.
        eventually("the rotation pauses", LIMIT, || {
            let told = self.tercetd("made", &rotate).unwrap_err();
            assert!(told.contains("paused") || told.contains("may still be starting"), "{told}");
            check(told.contains("paused"), || told)
        });
        self.seal_an_event();
        self.interrupt("made", &format!("{rotate} --yes"));
        self.seal_an_event();
        self.tercetd("made", &format!("{rotate} --yes")).unwrap();
        self.is_old_refused = true;
        self.tercetd("old", &format!("{rotate} --yes")).unwrap_err();
        if subject == "tls" {
            assert!(self.tercetd("old", "certificates renew").unwrap_err().contains("old copy"));
        }
        // It must also start from what the rotation has written.
        let at = self.random.usize(..CLOUDS.len());
        self.machines.nodes[at].stop();
        self.start(at);
    }

    /// Whether the command refuses or finds nothing to do, the node must keep its keys and its state.
    fn send_files_to_a_running_node(&mut self, at: usize) {
        let [cloud, other] = [at, at + 1].map(|at| CLOUDS[at % CLOUDS.len()]);
        let misdirected = format!(
            "tar -C made -c genesis.json cluster.toml openings.json admin.pub ca/{{peer,client}}.pem nodes/{cloud}-1"
        );
        let refusal = self.sh(&format!("{misdirected} | tercetd join accept --data-dir {other}")).unwrap_err();
        let lacks_key = self.renewed_in_old == Some(at) && refusal.contains("cannot start the node");
        assert!(lacks_key || refusal.contains("nothing was changed"), "{refusal}");
        for folder in ["made", "old"] {
            let told = self.send(folder, CLOUDS[at]).unwrap_or_else(|refusal| refusal);
            assert!(!told.contains("Installed"), "{told}");
        }
        self.machines.nodes[at].stop();
        self.start(at);
    }
}
