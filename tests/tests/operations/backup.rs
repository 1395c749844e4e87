//! A backup under load, the loss of all three clouds, and the restore. CI runs the short test. In the long one, one cluster serves all
//! checks, because each takes its time.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tercet_core::billing::Month;
use tercet_core::time::WallMillis;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(120);
const DAMAGED_BACKUPS: usize = 1_000;
const OBJECTS: &str = r#"
meter = [{ name = "tokens", tenant = "default", type = "llm.request", quantity = "Tokens" }]
price = [{ name = "tokens", meter = "tokens", per = 1000, price = "0.5", from = "2023-11-01" }]
customer = [{ name = "acme", tier = "silver" }]
queue = [{ name = "default/jobs", home = "gcp", guarantee = "at-least-once" }]
role = [{ name = "default/primary", scope = "global", lease = "1s" }]
"#;

fn write(cluster: &Cluster, name: &str, contents: impl AsRef<[u8]>) -> String {
    let path = cluster.scratch().join(name);
    std::fs::write(&path, contents).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    path.display().to_string()
}

/// Runs `tercetd renew`, and returns its output or its error.
fn renew(cluster: &Cluster, cloud: &str, options: &[&str]) -> Result<String, String> {
    let mut command = Command::new(programs::tercetd());
    command.args(["renew", "--cloud", cloud, "--config"]).arg(cluster.data_dir().join("cluster.toml")).args(options);
    let done = command.output().unwrap();
    let [out, error] = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(matches!(done.status.code(), Some(0 | 1)), "{}: {error}", done.status);
    if done.status.success() { Ok(out) } else { Err(error) }
}

/// Every file and folder below `dir`, with its length and the time of its last change.
fn listing(dir: &Path) -> BTreeSet<(PathBuf, u64, SystemTime)> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        found.extend(metadata.is_dir().then(|| listing(&entry.path())).into_iter().flatten());
        found.insert((entry.path(), metadata.len(), metadata.modified().unwrap()));
    }
    found
}

fn fencing_token(cli: &Cli) -> u64 {
    let said = cli.run(&["role", "run", "primary", "--", "sh", "-c", "echo $TERCET_FENCING_TOKEN"]).ok();
    said.text().trim().parse().unwrap()
}

fn invoice(cli: &Cli, cloud: &str, month: &str, status: &str) -> Value {
    eventually(&format!("{cloud} has a {status} invoice"), LIMIT, || {
        let shown = cli.run(&["--cloud", cloud, "invoice", "show", "acme", "--month", month, "-o", "json"]);
        let is_there = shown.code == 0 && shown.json()["status"] == status && shown.json()["total"] == "5";
        check(is_there, || shown.text() + &shown.stderr).map(|()| shown.json())
    })
}

/// Meters some usage. With libfaketime, the nodes' clocks then move past the month's end, which closes its invoice. Returns the month
/// and the invoice's status.
fn bill(cluster: &mut Cluster) -> (String, &'static str) {
    let (cli, usage) = (cluster.cli(), write(cluster, "usage.csv", "TIMESTAMP,Tokens\n2023-11-16 18:00:00,4000\n"));
    cli.run(&[
        "usage",
        "import",
        "--yes",
        &usage,
        "--customer",
        "acme",
        "--type",
        "llm.request",
        "--time",
        "TIMESTAMP",
    ])
    .ok();
    let now = WallMillis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64);
    // Late usage goes to the oldest open month, which is the previous one during the first days of a month.
    let month = Month::open_at(now);
    invoice(&cli, "aws", &month.to_string(), "draft");
    let Some(library) = tercet_tests::process::faketime() else {
        tercet_needs::Need::Faketime.skip("the invoice stays a draft");
        return (month.to_string(), "draft");
    };
    cluster.stop();
    let ahead = format!("+{}", (month.closes_at().0 - now.0) / 1000 + 3600);
    let env = [("LD_PRELOAD", library.display().to_string()), ("FAKETIME", ahead), ("DONT_FAKE_MONOTONIC", "1".into())];
    cluster.env = env.into();
    cluster.start();
    (month.to_string(), "final")
}

/// Runs `tercet backup create` by the nodes' clock, because the request is signed with its time.
fn create(cluster: &Cluster, options: &[&str]) -> Value {
    let mut command = Command::new(programs::tercet());
    command.arg("--context").arg(cluster.data_dir().join("context.toml")).envs(cluster.env.iter().cloned());
    let done = command.args(["backup", "create", "--cloud", "aws", "-o", "json"]).args(options).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    serde_json::from_slice(&done.stdout).unwrap()
}

/// Takes a backup while events arrive at every cloud. Returns the ids that aws had acknowledged before it began.
fn back_up_under_load(cluster: &Cluster, options: &[&str]) -> Vec<String> {
    let (is_over, at_aws) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for cloud in CLOUDS {
            let (is_over, at_aws) = (&is_over, &at_aws);
            scope.spawn(move || {
                for id in (0..2_000).map(|n| format!("{cloud}-{n}")).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                    if cluster.submit(cloud, &id, &json!({ "id": id })).status == 201 && cloud == "aws" {
                        at_aws.lock().unwrap().push(id);
                    }
                }
            });
        }
        let covered = eventually("there is load", LIMIT, || {
            let ids = at_aws.lock().unwrap().clone();
            check(ids.len() >= 20, || format!("{ids:?}")).map(|()| ids)
        });
        assert_eq!(create(cluster, options)["encrypted"], true);
        is_over.store(true, Ordering::SeqCst);
        covered
    })
}

/// Cuts, flips, zeroes, removes, repeats and appends bytes, more often near both ends.
fn damage(intact: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
    let (mut bytes, near) = (intact.to_vec(), random.usize(..200));
    let at = [random.usize(..bytes.len()), near, bytes.len() - 1 - near][random.usize(..3)];
    let run = at..bytes.len().min(at + random.usize(1..5_000));
    match random.u8(..6) {
        0 => bytes.truncate(at),
        1 => bytes[at] ^= 1 << random.u8(..8),
        2 => bytes[run].fill(0),
        3 => drop(bytes.drain(run)),
        4 => drop(bytes.splice(at..at, intact[run].to_vec())),
        _ => bytes.extend_from_slice(&intact[run]),
    }
    if bytes == intact { damage(intact, random) } else { bytes }
}

fn damaged_backups_are_refused(cluster: &Cluster, backups: [&str; 2], passphrase: &str) {
    let (before, mut random) = (listing(&cluster.data_dir()), fastrand::Rng::with_seed(1));
    let [plain, encrypted] = backups.map(|file| std::fs::read(file).unwrap());
    for number in 0..DAMAGED_BACKUPS {
        // Deriving the key is slow on purpose.
        let (intact, options) =
            if number % 200 == 0 { (&encrypted, &["--passphrase-file", passphrase][..]) } else { (&plain, &[][..]) };
        let file = write(cluster, "damaged.backup", damage(intact, &mut random));
        let refusal = renew(cluster, "aws", &[&["--from-backup", &file], options].concat()).unwrap_err();
        let names_cause =
            ["damaged", "truncated", "not a Tercet backup", "newer version"].map(|it| refusal.contains(it));
        assert!(refusal.contains("nothing was changed") && names_cause.contains(&true), "{number}: {refusal}");
        if number % 50 == 1 {
            Cli::offline().run(&["backup", "verify", &file]).expect(3);
        }
    }
    let wrong = write(cluster, "wrong.passphrase", "another passphrase");
    for (cloud, options, why) in [
        ("aws", &["--from-backup", backups[1]][..], "it is encrypted"),
        ("aws", &["--from-backup", backups[1], "--passphrase-file", &wrong], "the passphrase is wrong"),
        ("gcp", &["--from-backup", backups[0]], "restore it with --cloud aws"),
    ] {
        let refusal = renew(cluster, cloud, options).unwrap_err();
        assert!(refusal.contains(why), "{refusal}");
    }
    assert_eq!(listing(&cluster.data_dir()), before, "a refused restore changed files");
}

/// `read` and `told` are the output of a reader that had reached the end of the log before the loss.
fn a_reader_is_told_where_to_resume(cli: &Cli, read: &str, told: &str) {
    let last_word = |text: &str| text.split_whitespace().last().unwrap().to_owned();
    let refused = cli.run(&["audit", "log", "--cut", "--from", &last_word(told)]).expect(3);
    assert!(refused.stdout.is_empty() && refused.stderr.contains("has gone back"), "{refused:?}");
    let resume = last_word(&refused.stderr);
    let again = cli.run(&["audit", "log", "--from", &resume]).ok().text();
    assert!(again.contains("lost") && !again.contains("first"), "{again}");
    let ids = |text: &str| {
        BTreeSet::from_iter(text.lines().filter_map(|row| Some(row.split_whitespace().nth(1)?.to_owned())))
    };
    assert!(ids(&cli.run(&["audit", "log"]).ok().text()).is_subset(&(&ids(read) | &ids(&again))));
    let beyond = cli.run(&["audit", "log", "--from", "1000000"]).expect(3);
    assert_eq!(last_word(&beyond.stderr), resume);
}

fn objects(cli: &Cli, cloud: &str) -> [Value; 5] {
    ["meter", "price", "customer", "queue", "role"]
        .map(|kind| cli.json(&["--cloud", cloud, "get", kind])["objects"].clone())
}

/// What a restore must bring back: objects, an event that a certificate proves, an invoice and a message.
struct Contents {
    declared: [Value; 5],
    certificate: String,
    month: String,
    status: &'static str,
    billed: Value,
}

impl Contents {
    fn create(cluster: &mut Cluster) -> Self {
        let cli = cluster.cli();
        cli.run(&["apply", "-f", &write(cluster, "objects.toml", OBJECTS)]).ok();
        cli.run(&["event", "submit", "--id", "first", "--payload", "{}", "--wait", "sealed"]).ok();
        let certificate = write(cluster, "first.cert", "");
        cli.run(&["event", "certificate", "first", "--out", &certificate]).ok();
        let (month, status) = bill(cluster);
        let billed = invoice(&cli, "aws", &month, status);
        cli.run(&["queue", "publish", "default/jobs", "{}", "--id", "job-1"]).ok();
        eventually("aws has a copy of the message", LIMIT, || {
            let shown = cli.run(&["queue", "publish", "default/jobs", "{}", "--id", "job-1", "--copied"]).text();
            check(shown.contains("aws"), || shown)
        });
        let declared = objects(&cli, "aws");
        cluster.pack();
        assert!(declared.iter().all(|objects| objects.as_array().is_some_and(|it| it.len() == 1)), "{declared:?}");
        Self { declared, certificate, month, status, billed }
    }

    /// `covered` are the ids of further events that the backup holds.
    fn assert_restored(&self, cluster: &Cluster, covered: &[String]) {
        let cli = cluster.cli();
        for cloud in CLOUDS {
            for id in covered.iter().map(String::as_str).chain(["first"]) {
                cluster.wait_level(cloud, id, "SEALED", LIMIT);
            }
            assert_eq!(invoice(&cli, cloud, &self.month, self.status)["lines"], self.billed["lines"]);
            assert_eq!(objects(&cli, cloud), self.declared);
        }
        let consumed =
            cli.run(&["queue", "consume", "default/jobs", "--count", "1", "--", "sh", "-c", "echo $TERCET_MESSAGE_ID"]);
        assert!(consumed.ok().text().contains("job-1"));
        let trust = cluster.data_dir().join("trust.json").display().to_string();
        Cli::offline().run(&["verify", &self.certificate, "--trust", &trust]).ok();
    }
}

#[test]
fn a_restore_brings_back_the_data_of_three_lost_clouds() {
    let mut cluster = Cluster::small();
    let contents = Contents::create(&mut cluster);
    let (backup, passphrase) =
        (write(&cluster, "backup", ""), write(&cluster, "passphrase", "correct horse battery\n"));
    let covered = back_up_under_load(&cluster, &[&backup, "--passphrase-file", &passphrase]);

    cluster.stop();
    std::fs::remove_dir_all(cluster.data_dir().join("nodes")).unwrap();
    renew(&cluster, "aws", &["--from-backup", &backup, "--passphrase-file", &passphrase]).unwrap();
    for cloud in ["azure", "gcp"] {
        renew(&cluster, cloud, &[]).unwrap();
    }
    cluster.start();
    contents.assert_restored(&cluster, &covered);
}

#[test]
fn one_backup_taken_under_load_brings_back_three_lost_clouds_and_damaged_ones_change_nothing() {
    let mut cluster = Cluster::with_nodes([3, 1, 1]);
    let (cli, contents) = (cluster.cli(), Contents::create(&mut cluster));

    let [plain, encrypted] = ["plain", "encrypted"].map(|name| write(&cluster, name, ""));
    let passphrase = write(&cluster, "passphrase", "correct horse b\u{e4}ttery staple\n");
    assert!(cli.run(&["status"]).text().contains("last backup  none"));
    assert!(cli.run(&["backup", "create", &passphrase]).expect(2).stderr.contains("is not a backup"));
    create(&cluster, &[&plain, "--plain"]);
    let covered = back_up_under_load(&cluster, &[&encrypted, "--passphrase-file", &passphrase]);
    assert!(cli.run(&["status"]).text().contains("ago, of aws"));
    assert_eq!(std::fs::metadata(&encrypted).unwrap().permissions().mode() & 0o777, 0o600);
    let has_tenant = |file: &str| std::fs::read(file).unwrap().windows(7).any(|bytes| bytes == b"default");
    assert!(has_tenant(&plain) && !has_tenant(&encrypted));
    let retyped = write(&cluster, "retyped", "\u{feff}correct horse ba\u{308}ttery staple\r\n");
    let verified = Cli::offline().json(&["backup", "verify", &encrypted, "--passphrase-file", &retyped]);
    assert_eq!(verified["kind"], "backup");
    let replaced = cli.run(&["verify", &plain, "--passphrase-file", &passphrase]).expect(3);
    assert!(replaced.stderr.contains("not encrypted"), "{}", replaced.stderr);
    assert!(verified["events"].as_u64() > Some(covered.len() as u64), "{verified}");
    std::fs::set_permissions(&retyped, Permissions::from_mode(0o644)).unwrap();
    let loose = cli.run(&["backup", "verify", &encrypted, "--passphrase-file", &retyped]).expect(2);
    assert!(loose.stderr.contains("chmod"), "{}", loose.stderr);
    let loose = renew(&cluster, "aws", &["--from-backup", &encrypted, "--passphrase-file", &retyped]).unwrap_err();
    assert!(loose.contains("chmod"), "{loose}");

    let lost_token = fencing_token(&cli);
    cli.run(&["event", "submit", "--id", "lost", "--payload", "1", "--wait", "sealed"]).ok();
    let read = cli.run(&["audit", "log", "--cut"]).ok();
    assert!(renew(&cluster, "aws", &["--from-backup", &plain]).unwrap_err().contains("still exists"));
    cluster.stop();
    std::fs::remove_dir_all(cluster.data_dir().join("nodes")).unwrap();
    damaged_backups_are_refused(&cluster, [&plain, &encrypted], &passphrase);
    let replaced = renew(&cluster, "aws", &["--from-backup", &plain, "--passphrase-file", &passphrase]).unwrap_err();
    assert!(replaced.contains("not encrypted"), "{replaced}");
    renew(&cluster, "aws", &["--from-backup", &encrypted, "--passphrase-file", &passphrase]).unwrap();
    let interrupted = cluster.data_dir().join("nodes/gcp-1/restoring");
    renew(&cluster, "gcp", &[]).unwrap();
    std::fs::create_dir_all(interrupted.join("state")).unwrap();
    let mut run = Command::new(programs::tercetd());
    let refused =
        run.args(["run", "--node", "gcp-1", "--config"]).arg(cluster.data_dir().join("cluster.toml")).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("was interrupted"), "{refused:?}");
    for cloud in ["azure", "gcp"] {
        renew(&cluster, cloud, &[]).unwrap();
    }
    assert!(!interrupted.exists(), "a renewal left the files of an interrupted restore");
    cluster.start();

    contents.assert_restored(&cluster, &covered);
    for cloud in CLOUDS {
        assert!(cluster.event(cloud, "lost").is_err());
    }
    assert!(fencing_token(&cli) > lost_token);
    // An id that was used after the backup is free again, and deciding it anew convicts nobody.
    cli.run(&["event", "submit", "--id", "lost", "--payload", "2", "--wait", "sealed"]).ok();
    a_reader_is_told_where_to_resume(&cli, &read.text(), &read.stderr);
    cli.run(&["tenant", "create", "later"]).ok();
    for cloud in CLOUDS {
        assert_eq!(cli.json(&["--cloud", cloud, "evidence", "list"])["evidence"], json!([]), "{cloud}");
    }
}
