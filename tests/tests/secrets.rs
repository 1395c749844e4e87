//! Secrets, registry credentials and logs, with a real engine and a registry that asks for a password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::Value;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_core::wire::sha256;
use tercet_tests::cli::Cli;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, Engine, eventually};

const LIMIT: Duration = Duration::from_secs(120);
const BUSYBOX: &str = "/usr/bin/busybox";
const REGISTRY_PASSWORD: &str = "registry-password-1";
/// The bcrypt hash of that password, for the user `shop`.
const HTPASSWD: &str = "shop:$2b$04$9IaxM3WCptm0lyhoGD2uaO3xLQOTdemhcZc1FM8E3nm6SwPKSSwom\n";
const PASSWORDS: [&str; 2] = ["first-hunter2", "the-second-hunter2"];
const KEY: &str = "first-line-of-the-key";
const SERVE: &str = "echo password $DB_PASSWORD of ${#DB_PASSWORD}; cat /run/secrets/key; printf '\\033[2Jready\\n'; \
                     trap 'exit 0' TERM; sleep 999 & wait";
const CRASH: &str = "echo FATAL: DB_URL is not set >&2; exit 3";

/// Starts a registry, and pushes an image that the engine then no longer has. Leaves Docker's config.json in `folder`.
fn private_image(engine: &Engine, folder: &Path) -> (Process, String) {
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let config = format!(
        "version: 0.1\nhttp: {{ addr: '{address}' }}\nstorage: {{ filesystem: {{ rootdirectory: '{}' }} }}\n\
         auth: {{ htpasswd: {{ realm: test, path: '{}' }} }}\n",
        path("registry"),
        path("htpasswd")
    );
    fs::write(path("htpasswd"), HTPASSWD).unwrap();
    fs::write(path("registry.yml"), config).unwrap();
    let mut command = Command::new("docker-registry");
    command.args(["serve", &path("registry.yml")]);
    let registry = Process::start(command);
    eventually("the registry listens", LIMIT, || TcpStream::connect(&address).map_err(|_| registry.output()));

    fs::create_dir_all(path("root/bin")).unwrap();
    fs::copy(BUSYBOX, path("root/bin/busybox")).unwrap();
    for program in ["sh", "cat", "sleep"] {
        std::os::unix::fs::symlink("busybox", path(&format!("root/bin/{program}"))).unwrap();
    }
    assert!(Command::new("tar").args(["-C", &path("root"), "-cf", &path("root.tar"), "."]).status().unwrap().success());
    let image = format!("{address}/web:1");
    let auth = base64::engine::general_purpose::STANDARD.encode(format!("shop:{REGISTRY_PASSWORD}"));
    fs::write(path("config.json"), serde_json::json!({ "auths": { &address: { "auth": auth } } }).to_string()).unwrap();
    engine.docker(&["import", &path("root.tar"), &image]).unwrap();
    engine.docker(&["--config", &path(""), "push", &image]).unwrap();
    engine.docker(&["rmi", &image]).unwrap();
    (registry, image)
}

/// Waits until the service's log holds this text, and returns the log.
fn until_logged(cli: &Cli, agent: &Process, text: &str) -> String {
    eventually(text, LIMIT, || {
        let logs = cli.run(&["service", "logs", "shop/web"]);
        check(logs.text().contains(text), || format!("{}{}\n{}", logs.text(), logs.stderr, agent.output()))?;
        Ok(logs.text())
    })
}

#[test]
fn a_container_gets_its_secrets_and_its_logs_show_none_of_them() {
    if tercet_needs::Need::Busybox.lacks(BUSYBOX) || tercet_needs::Need::Registry.lacks("docker-registry") {
        return;
    }
    let Some([engine]) = Engine::some::<1>() else { return };
    let mut cluster = Cluster::small();
    let (cli, folder) = (cluster.cli(), cluster.scratch());
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let (_registry, image) = private_image(&engine, &folder);
    let apply = |text: &str| {
        fs::write(path("file.toml"), text).unwrap();
        cli.run(&["apply", "-f", &path("file.toml")])
    };
    let declare = |script: &str| {
        apply(&format!(
            "[[service]]\nname = 'shop/web'\ntier = 'bronze'\nimage = '{image}'\nnetwork = 'none'\nmin_healthy = '1s'\n\
             command = ['/bin/sh', '-c', {script:?}]\nsecrets = {{ DB_PASSWORD = 'db' }}\n\
             secret_files = {{ '/run/secrets/key' = 'key' }}\nregistry_secret = 'pull'"
        ))
    };
    let set = |name: &str, value: &str| {
        fs::write(path("value"), value).unwrap();
        cli.run(&["secret", "set", name, "--file", &path("value")])
    };
    apply("tenant = [{ name = 'shop' }]").ok();
    cli.run(&["device", "enrol", "one", "--in", "aws", "--tenant", "shop", "--out", &path("one")]).ok();
    let (socket, state) = (engine.socket(), path("state"));
    let run = ["device", "run", "one", "--engine", socket.to_str().unwrap(), "--state", &state];
    let mut agent = Cli::with_context(folder.join("one/context.toml")).start(&run);

    let missing = declare(SERVE).expect(3);
    assert!(missing.stderr.contains(" secret set shop/db --file -"), "{}", missing.stderr);
    let in_file = apply("secret = [{ name = 'shop/db', value = 'hunter2' }]").stderr;
    assert!(in_file.contains("a file cannot hold a secret") && !in_file.contains("hunter2"), "{in_file}");
    let planned = cli.run(&["secret", "set", "shop/db", "--file", &path("config.json"), "--plan"]).ok();
    assert_eq!(planned.text(), "secret shop/db would be at version 1\n");
    assert!(set("shop/db", "\n").expect(2).stderr.contains("empty"));
    assert_eq!(set("shop/db", &format!("{}\n", PASSWORDS[0])).ok().text(), "secret shop/db is at version 1\n");
    set("shop/key", &format!("{KEY}\nend\n")).ok();
    cli.run(&["secret", "set", "shop/pull", "--file", &path("config.json")]).ok();
    declare(SERVE).ok();
    let mut seen = until_logged(&cli, &agent, "ready");
    assert!(seen.contains(" one v1 password [redacted] of 13\n") && seen.contains(" one v1 [redacted]\n"), "{seen}");
    assert!(!seen.contains('\x1b'), "{seen:?}");
    assert!(
        cli.run(&["secret", "delete", "shop/db"]).expect(3).stderr.contains("service shop/web needs secret shop/db")
    );
    assert_eq!(cli.json(&["secret", "list"])["secrets"][0]["usedBy"][0], "shop/web");

    // An agent with an administrator's token adopts the container, and gets the next value.
    assert!(agent.stop().success());
    seen += &agent.output();
    let agent = cli.start(&run);
    let following = cli.start(&["service", "logs", "shop/web", "--follow"]);
    set("shop/db", PASSWORDS[1]).ok();
    eventually("the follower sees the new container, and each line once", LIMIT, || {
        let counts = ["[redacted] of 13", "[redacted] of 18"].map(|line| following.output().matches(line).count());
        check(counts == [1, 1], || format!("{}\n{}", following.output(), agent.output()))
    });

    // The lines of a version that crashed outlive its container, and are read with one cloud down.
    declare(CRASH).ok();
    until_logged(&cli, &agent, "FATAL: DB_URL is not set");
    declare(&format!("echo repaired; {SERVE}")).ok();
    cluster.kill_cloud("aws");
    seen += &until_logged(&cli, &agent, "repaired");
    let lines = cli.run(&["service", "logs", "shop/web", "--device", "one", "-o", "json"]).ok().text();
    let mut lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert!(lines.any(|line| line["text"] == "FATAL: DB_URL is not set" && line["stream"] == "stderr"));

    fs::write(path("file.toml"), "service = [{ name = 'shop/api', tier = 'bronze', env = ['DB_PASSWORD=x'] }]")
        .unwrap();
    let refused = cli.run(&["apply", "-f", &path("file.toml")]).expect(3).stderr;
    assert!(refused.contains("DB_PASSWORD in env looks like a credential"), "{refused}");

    seen.extend([agent.output(), following.output()]);
    for command in ["get secret", "history secret shop/db", "history service shop/web", "service show", "alert list"] {
        seen += &cli.json(&command.split(' ').collect::<Vec<_>>()).to_string();
    }
    for node in fs::read_dir(cluster.data_dir().join("nodes")).unwrap() {
        seen += &fs::read_to_string(node.unwrap().path().join("log.txt")).unwrap();
    }
    for value in [PASSWORDS[0], PASSWORDS[1], KEY, REGISTRY_PASSWORD] {
        let hash = sha256(value.as_bytes()).to_string();
        for trace in [value.to_owned(), STANDARD_NO_PAD.encode(value), hex::encode(value), hash] {
            assert_eq!(seen.lines().find(|line| line.contains(&trace)), None, "{trace}");
        }
    }
}

#[test]
fn neither_the_files_of_a_node_nor_a_backup_hold_a_shared_value() {
    let cluster = Cluster::small();
    let (cli, folder) = (cluster.cli(), cluster.scratch());
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    let set = |name: &str, value: &str, options: &[&str]| {
        fs::write(path("value"), value).unwrap();
        cli.run(&[&["secret", "set", name, "--file", &path("value")], options].concat()).ok()
    };
    let [shared, whole] = ["Zq7Lw2xVb9Rk4TnYc8Hd3Mf", "Jp5Gs1uXe6Ao0WiBy2Nt7Ck"];
    assert!(!set("default/shared", shared, &[]).stderr.contains("whole"));
    assert!(set("default/whole", whole, &["--whole"]).stderr.contains("every cloud"));
    cluster.pack();
    cli.run(&["backup", "create", &path("aws.backup"), "--cloud", "aws", "--plain"]).ok();
    // A value follows 32 bytes of salt, so in base64 its second byte begins a group.
    let is_in = |place: &Path, value: &str| {
        let mut grep = Command::new("grep");
        grep.args(["-rqaF", "-e", value, "-e", &STANDARD_NO_PAD.encode(&value[1..19])]).arg(place);
        grep.status().unwrap().success()
    };
    for place in [cluster.data_dir().join("nodes/aws-1"), folder.join("aws.backup")] {
        assert_eq!([is_in(&place, whole), is_in(&place, shared)], [true, false], "{}", place.display());
    }

    // A rotation keeps every value, and then nothing is sealed to the former keys again.
    set("default/shared", "second", &[]);
    let rotated = cli.json(&["secret", "reshare", "--rotate"]);
    assert_eq!((&rotated["reshared"][0], &rotated["whole"][0]), (&"default/shared".into(), &"default/whole".into()));
    assert_eq!(cli.json(&["secret", "reshare"])["reshared"], serde_json::json!([]));
    cli.run(&["rollback", "secret", "default/shared"]).ok();
    cli.run(&["delete", "reshare", "default/shared"]).ok();
    assert!(cli.run(&["rollback", "secret", "default/shared"]).expect(3).stderr.contains("former key"));
}

#[test]
fn a_node_that_missed_a_rotation_of_sealing_keys_is_not_said_to_have_them_and_raises_an_alert() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    cluster.kill("gcp-1");
    let said = cli.run(&["secret", "reshare", "--rotate"]).expect(6).text();
    assert!(said.contains("aws has sealing key 1") && said.contains("gcp may lack sealing key 1"), "{said}");
    cluster.run("gcp-1");
    eventually("gcp raises the alert", LIMIT, || {
        let listed = cli.run(&["alert", "list", "--cloud", "gcp"]).text();
        check(listed.contains("node.sealing-key.missing"), || listed.clone())
    });
}

#[test]
fn renewed_clouds_can_open_a_backup_from_before_a_rotation_and_keep_retired_keys_only_while_they_need_them() {
    let mut cluster = Cluster::small();
    let (cli, data) = (cluster.cli(), cluster.data_dir());
    let backup = cluster.scratch().join("aws.backup");
    cluster.pack();
    cli.run(&["backup", "create", backup.to_str().unwrap(), "--cloud", "aws", "--plain"]).ok();
    cli.run(&["secret", "reshare", "--rotate"]).ok();
    let renew = |cluster: &mut Cluster, cloud: &str, options: &[&str]| {
        cluster.kill_cloud(cloud);
        ["raft", "state"]
            .into_iter()
            .for_each(|it| fs::remove_dir_all(data.join(format!("nodes/{cloud}-1/{it}"))).unwrap());
        let mut command = Command::new(tercet_tests::programs::tercetd());
        let done = command
            .args(["renew", "--cloud", cloud, "--config"])
            .arg(data.join("cluster.toml"))
            .args(options)
            .output()
            .unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    };
    let serials = |cloud: &str| {
        let file: serde_json::Value =
            serde_json::from_slice(&fs::read(data.join(format!("nodes/{cloud}-1/sealing.json"))).unwrap()).unwrap();
        file["privateKeys"].as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ")
    };
    renew(&mut cluster, "gcp", &[]);
    cluster.run_cloud("gcp");
    eventually("gcp destroys the retired key", LIMIT, || check(serials("gcp") == "1", || serials("gcp")));

    for (cloud, options) in [("azure", &[][..]), ("gcp", &[]), ("aws", &["--from-backup", backup.to_str().unwrap()])] {
        renew(&mut cluster, cloud, options);
    }
    tercet_tests::CLOUDS.into_iter().for_each(|cloud| cluster.run_cloud(cloud));
    eventually("the restored cluster takes a change", LIMIT, || {
        let created = cli.run(&["tenant", "create", "shop"]);
        check(created.code == 0, || created.stderr)
    });
    assert_eq!(tercet_tests::CLOUDS.map(serials), ["0 1"; 3]);
    cli.run(&["secret", "reshare"]).ok();
    assert_eq!(tercet_tests::CLOUDS.map(serials), ["1"; 3]);
}
