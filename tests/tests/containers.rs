//! A device's agent beside a real engine: ports, limits, volumes, probes, restarts, updates and image archives.

use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, Engine, eventually};

const LIMIT: Duration = Duration::from_secs(120);
const BUSYBOX: &str = "/usr/bin/busybox";
const ADDRESS: &str = "127.0.0.7";
const CONTAINER: &str = "shop.web";
/// Serves `$VERSION`, and notes in its volume when it starts and when it is asked to stop.
const SERVE: &str = "trap 'echo stopped $VERSION >> /data/log; exit 0' TERM; echo started $VERSION >> /data/log; \
                     echo $VERSION > /www/index.html; httpd -f -p 8080 -h /www & wait";

/// One device with one loopback address. It loads missing images from archives, so it never asks a registry.
struct Device {
    agent: Option<Process>,
    cluster: Cluster,
    engine: Engine,
}

impl Device {
    fn start() -> Option<Self> {
        Self::on(Engine::some::<1>().map(|[engine]| engine))
    }

    fn on(engine: Option<Engine>) -> Option<Self> {
        if !Path::new(BUSYBOX).exists() {
            tercet_needs::Need::Busybox.skip("busybox is not installed");
            return None;
        }
        let mut device = Self { engine: engine?, agent: None, cluster: Cluster::small() };
        for folder in ["images", "root/bin", "root/www"] {
            std::fs::create_dir_all(device.path(folder)).unwrap();
        }
        std::fs::copy(BUSYBOX, device.path("root/bin/busybox")).unwrap();
        for program in ["sh", "httpd", "cat", "rm", "sleep"] {
            std::os::unix::fs::symlink("busybox", device.path(&format!("root/bin/{program}"))).unwrap();
        }
        let mut tar = Command::new("tar");
        assert!(
            tar.args(["-C", &device.path("root"), "-cf", &device.path("root.tar"), "."]).status().unwrap().success()
        );
        device.import("web:1", "ENV V=1");
        device.import("db:1", "VOLUME /anonymous");
        device.apply(&format!(
            "tenant = [{{ name = 'shop' }}]\nagent = [{{ name = 'shop/one', witness = true }}]\n\
             device = [{{ name = 'one', cloud = 'aws', agent = 'shop/one', address = '{ADDRESS}' }}]"
        ));
        device.run_agent("60s");
        Some(device)
    }

    fn run_agent(&mut self, timeout: &str) {
        if let Some(mut agent) = self.agent.take() {
            assert!(agent.stop().success(), "{}", agent.output());
        }
        let (socket, images) = (self.engine.socket(), self.path("images"));
        let arguments =
            ["--timeout", timeout, "device", "run", "one", "--engine", socket.to_str().unwrap(), "--images", &images];
        self.agent = Some(self.cluster.cli().start(&arguments));
    }

    fn path(&self, name: &str) -> String {
        self.cluster.scratch().join(name).to_str().unwrap().to_owned()
    }

    fn docker(&self, arguments: &[&str]) -> String {
        self.engine.docker(arguments).unwrap().trim().to_owned()
    }

    /// Returns the image's id.
    fn import(&self, image: &str, instruction: &str) -> String {
        self.docker(&["import", "-c", instruction, &self.path("root.tar"), image]);
        self.docker(&["inspect", "--format", "{{.Id}}", image])
    }

    fn inspect(&self, name: &str) -> Value {
        serde_json::from_str::<Value>(&self.docker(&["inspect", name])).unwrap()[0].take()
    }

    fn apply(&self, text: &str) {
        std::fs::write(self.path("file.toml"), text).unwrap();
        self.cluster.cli().run(&["apply", "-f", &self.path("file.toml")]).ok();
    }

    fn declare(&self, name: &str, image: &str, script: &str, fields: &str) {
        self.apply(&format!(
            "[[service]]\nname = 'shop/{name}'\ntier = 'bronze'\nimage = '{image}'\nmin_healthy = '1s'\n\
             command = ['/bin/sh', '-c', {script:?}]\n{fields}"
        ));
    }

    /// Waits until the clouds show such a status of the replica.
    fn until(&self, service: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(what, LIMIT, || {
            let mut shown = self.cluster.cli().json(&["service", "show", &format!("shop/{service}")]);
            let status = shown["services"][0]["replicas"]["one"].take();
            check(holds(&status), || format!("{status}\n{}", self.output())).map(|()| status)
        })
    }

    fn until_served(&self, port: u16, version: &str) {
        eventually("the service answers on the device's address", LIMIT, || {
            let answer = get(ADDRESS, port).unwrap_or_else(|error| error.to_string());
            check(answer.trim_end().ends_with(version), || format!("{answer}\n{}", self.output()))
        });
    }

    fn output(&self) -> String {
        self.agent.as_ref().map(Process::output).unwrap_or_default()
    }
}

/// Runs each of these functions as two tests, on Docker and on Podman.
macro_rules! on_both_engines {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[test]
            fn docker() {
                super::Device::start().into_iter().for_each(super::$test);
            }

            #[test]
            fn podman() {
                super::Device::on(super::Engine::podman()).into_iter().for_each(super::$test);
            }
        }
    )*};
}

on_both_engines!(
    a_web_service_is_published_restarted_updated_and_kept_running_without_the_clouds,
    a_release_command_runs_once_although_the_agent_restarts_and_a_failed_one_shows_its_output,
    a_followed_log_loses_no_line_and_hides_a_secret_that_is_written_in_pieces,
    an_ordinary_image_gets_its_user_files_and_identity_and_a_command_probes_it,
    data_survives_an_update_wherever_the_image_keeps_it_and_a_vanished_volume_holds_the_replica_back,
    a_version_whose_volume_would_be_deleted_fails_until_the_path_is_declared,
);

fn get(address: &str, port: u16) -> std::io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect((address, port))?, String::new());
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut answer).map(|_| answer)
}

fn has_error(status: &Value, text: &str) -> bool {
    status["error"].as_str().is_some_and(|error| error.contains(text))
}

fn a_web_service_is_published_restarted_updated_and_kept_running_without_the_clouds(mut device: Device) {
    device.docker(&["network", "create", "shop"]);
    let occupant = TcpListener::bind((ADDRESS, 0)).unwrap();
    let port = occupant.local_addr().unwrap().port();
    let fields = |version: &str| {
        format!(
            "network = 'shop'\nports = ['{port}:8080']\nprobe = 'http://:8080/'\nliveness = 'http://:8080/'\nmemory = '64MiB'\ncpu = 0.5\n\
             volumes = ['data:/data']\nenv = ['VERSION={version}']"
        )
    };
    device.declare("web", "db:1", SERVE, &fields("v1"));
    let unused = TcpListener::bind((ADDRESS, 0)).unwrap().local_addr().unwrap().port();
    let mute = format!("network = 'shop'\nports = ['{unused}:8080']\nstart_grace = '1s'\nstop_grace = '1s'");
    device.declare("mute", "web:1", "sleep 999", &mute);
    device.declare("hungry", "web:1", "x=a; while :; do x=$x$x; done", "network = 'none'\nmemory = '16MiB'");

    let blocked = device.until("web", "a port that another process has is reported", |it| it["phase"] == "failed");
    assert!(has_error(&blocked, "address already in use"), "{blocked}");
    drop(occupant);
    device.until("web", "it starts once the port is free", |it| it["phase"] == "healthy" && it["version"] == 1);
    device.until_served(port, "v1");
    assert!(get("127.0.0.8", port).is_err(), "it is published on the device's address only");
    let limits = device.inspect(CONTAINER)["HostConfig"].take();
    assert_eq!(json!([limits["Memory"], limits["CpuQuota"]]), json!([64 << 20, 50_000]));
    // Podman shows the log's limit only in its own API.
    assert!(device.engine.is_podman() || limits["LogConfig"]["Config"]["max-size"] == "10m", "{limits}");

    // Podman has no proxy.
    let error = if device.engine.is_podman() { "Connection refused" } else { "nothing listens" };
    device.until("mute", "the engine's proxy does not answer for it", |it| {
        it["phase"] == "unhealthy" && has_error(it, error)
    });
    device.until("hungry", "the kill is reported", |it| it["exitCode"] == 137 && it["restarts"].as_u64() > Some(0));
    // Podman 4.3 does not tell an OOM kill from another.
    if !device.engine.is_podman() {
        device.until("hungry", "the OOM kill is reported", |it| it["oomKilled"] == true);
        assert!(device.cluster.cli().run(&["service", "show", "shop/hungry"]).text().contains("137 (out of memory)"));
    }
    for service in ["shop/mute", "shop/hungry"] {
        device.cluster.cli().run(&["delete", "service", service]).ok();
    }

    device.docker(&["exec", CONTAINER, "rm", "/www/index.html"]);
    let restarted = device.until("web", "it is restarted", |it| it["restarts"] == 1 && it["phase"] == "healthy");
    assert!(has_error(&restarted, &format!("http://{ADDRESS}:{port}/ answers 404")), "{restarted}");

    let started = device.inspect(CONTAINER)["State"]["StartedAt"].take();
    device.run_agent("60s");
    device.until("web", "the new agent adopts it", |it| it["restarts"] == 0 && it["phase"] == "healthy");
    device.declare("web", "web:typo", SERVE, &fields("v3"));
    eventually("the image is missed", LIMIT, || check(device.output().contains("no archive"), || device.output()));
    device.until("web", "the old container counts as what it is", |it| it["phase"] == "healthy");
    assert_eq!(device.inspect(CONTAINER)["State"]["StartedAt"], started);

    device.declare("web", "db:1", SERVE, &fields("v2"));
    device.until_served(port, "v2");
    assert_eq!(
        device.docker(&["exec", CONTAINER, "cat", "/data/log"]),
        "started v1\nstopped v1\n".repeat(2) + "started v2"
    );
    eventually("only the declared volume and that of the image remain", LIMIT, || {
        let volumes = device.docker(&["volume", "ls", "-q"]);
        check(volumes.lines().count() == 2 && volumes.contains("tercet.shop.web.data"), || volumes)
    });

    for cloud in CLOUDS {
        device.cluster.kill_cloud(cloud);
    }
    device.run_agent("1s");
    device.docker(&["kill", CONTAINER]);
    device.until_served(port, "v2");
}

#[test]
fn an_image_from_an_archive_moves_no_other_tag_and_its_unprivileged_user_reads_a_secret_file() {
    let Some(device) = Device::start() else { return };
    device.import("app:latest", "ENV V=1");
    device.import("wanted:1", "USER 1000");
    device.docker(&["save", "-o", &device.path("images/both.tar"), "app:latest", "wanted:1"]);
    device.docker(&["rmi", "wanted:1"]);
    let newer = device.import("app:latest", "ENV V=2");
    std::fs::write(device.path("key"), "hunter2").unwrap();
    device.cluster.cli().run(&["secret", "set", "shop/key", "--file", &device.path("key")]).ok();
    device.declare(
        "wanted",
        "wanted:1",
        "sleep 999",
        "network = 'none'\nsecret_files = { '/run/secrets/key' = 'key' }",
    );
    device.declare("pinned", &format!("wanted@sha256:{}", "ab".repeat(32)), "sleep 999", "network = 'none'");
    device.until("wanted", "it is loaded", |it| it["phase"] == "healthy");
    device
        .until("pinned", "the digest is explained", |it| it["phase"] == "failed" && has_error(it, "its tag or its id"));
    assert_eq!(device.inspect("app:latest")["Id"], newer);
    assert_eq!(device.docker(&["exec", "shop.wanted", "cat", "/run/secrets/key"]), "hunter2");
    assert!(!device.inspect("shop.wanted").to_string().contains("hunter2"));
}

#[test]
fn a_revert_returns_to_the_image_that_worked_and_a_paused_container_is_not_healthy() {
    let Some(device) = Device::start() else { return };
    let fields = "network = 'none'\nstop_grace = '1s'";
    let rollout = || device.cluster.cli().run(&["--timeout", "120s", "service", "rollout", "shop/web"]);
    let good = device.import("app:1", "ENV NAP=999");
    device.declare("web", "app:1", "sleep $NAP", fields);
    rollout().ok();

    device.import("app:1", "ENV NAP=0");
    device.cluster.cli().run(&["service", "restart", "shop/web"]);
    rollout().expect(3);
    device.until("web", "it is reverted", |it| it["phase"] == "healthy" && it["version"] == 1);
    assert_eq!(device.inspect(CONTAINER)["Image"], good);

    device.docker(&["pause", CONTAINER]);
    device.until("web", "it is restarted", |it| it["restarts"] == 1 && has_error(it, "paused"));
}

fn a_release_command_runs_once_although_the_agent_restarts_and_a_failed_one_shows_its_output(mut device: Device) {
    let cli = device.cluster.cli();
    std::fs::write(device.path("key"), "hunter2").unwrap();
    cli.run(&["secret", "set", "shop/key", "--file", &device.path("key")]).ok();
    let declare = |device: &Device, release: &str| {
        let files = "secret_files = { '/key' = 'key' }\nsecret_file_mode = '0400'\nsecret_file_owner = '999:998'";
        let fields = format!("network = 'none'\nstop_grace = '1s'\n{files}\nrelease = ['/bin/sh', '-c', {release:?}]");
        device.declare("web", "web:1", "echo serving; sleep 999", &fields);
    };
    let rollout = || cli.run(&["--timeout", "120s", "service", "rollout", "shop/web"]);
    declare(&device, "echo migrating; until cat /www/go; do sleep .2; done 2>&-");
    eventually("the command runs alone", LIMIT, || {
        check(device.engine.running() == ["shop.web_release"], || device.output())
    });
    device.run_agent("60s");
    device.docker(&["exec", "shop.web_release", "sh", "-c", ": > /www/go"]);
    rollout().ok();
    assert_eq!(device.docker(&["exec", CONTAINER, "busybox", "stat", "-c", "%a %u:%g", "/key"]), "400 999:998");

    let started = device.inspect(CONTAINER)["State"]["StartedAt"].take();
    for (version, script) in
        [(2, "echo no such column, password $(cat /key); exit 4"), (3, "echo no such table; exit 4")]
    {
        declare(&device, script);
        let failed = rollout().expect(3);
        let output = if version == 2 { "one: no such column, password [redacted]" } else { "one: no such table" };
        assert!(failed.stderr.contains(output) && failed.stderr.contains("exited with code 4"), "{}", failed.stderr);
    }
    cli.run(&["rollback", "service", "shop/web"]).ok();
    rollout().ok();
    assert_eq!(device.inspect(CONTAINER)["State"]["StartedAt"], started, "the rollback skips the other failed version");
    cli.run(&["service", "rollout", "shop/web", "--version", "3"]).expect(3);

    device.run_agent("60s");
    let logs = |filter: &[&str]| {
        let shown = cli.run(&[&["service", "logs", "shop/web"], filter].concat()).ok().text();
        shown.lines().map(|line| line.splitn(4, ' ').last().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(logs(&["--version", "3", "--since", "1h"]), ["no such table"]);
    assert!(
        cli.run(&["service", "logs", "shop/web", "--version", "99"]).expect(3).stderr.contains("has no version 99")
    );
    assert_eq!(logs(&[]).iter().filter(|line| *line == "migrating").count(), 1);
    assert_eq!(logs(&["--until", "1h"]), [""; 0]);
}

#[test]
fn an_images_healthcheck_counts_without_a_probe_and_restarts_nothing_and_a_drain_keeps_volumes() {
    let Some(device) = Device::start() else { return };
    let check = "HEALTHCHECK --interval=1s --retries=1 CMD [\"/bin/cat\", \"/data/ready\"]";
    device.import("checked:1", check);
    device.declare("web", "checked:1", "sleep 999", "network = 'none'\nstop_grace = '1s'\nvolumes = ['data:/data']");
    device.until("web", "it waits for the check", |it| has_error(it, "HEALTHCHECK fails"));
    for (script, phase) in
        [(": > /data/ready", "healthy"), ("rm /data/ready", "unhealthy"), (": > /data/ready", "healthy")]
    {
        device.docker(&["exec", CONTAINER, "sh", "-c", script]);
        device.until("web", script, |it| it["phase"] == phase && it["restarts"] == 0);
    }

    let cli = device.cluster.cli();
    assert!(cli.run(&["device", "drain", "one"]).expect(3).stderr.contains("holds the volumes of shop/web"));
    assert!(
        cli.run(&["device", "drain", "one", "--keep-volumes", "--wait"]).ok().stderr.contains("only shop/web remains")
    );
    let other = cli.run(&["device", "drain", "one", "--abandon-volumes=shop/cache"]).expect(3);
    assert!(other.stderr.contains("holds no volumes of shop/cache, but those of shop/web"), "{}", other.stderr);
    let stuck = cli.run(&["--timeout", "3s", "device", "drain", "one", "--abandon-volumes", "--wait"]).expect(7);
    assert!(
        stuck.stderr.contains("do not switch it off") && device.engine.running() == [CONTAINER],
        "{}",
        stuck.stderr
    );
    cli.run(&["delete", "service", "shop/web"]).ok();
    cli.run(&["device", "drain", "one", "--wait"]).ok();
    assert_eq!(device.engine.running(), [""; 0]);
    cli.run(&["device", "drain", "one", "--undo"]).ok();
}

fn a_followed_log_loses_no_line_and_hides_a_secret_that_is_written_in_pieces(device: Device) {
    let cli = device.cluster.cli();
    std::fs::write(device.path("key"), "hunter2-and-more").unwrap();
    cli.run(&["secret", "set", "shop/key", "--file", &device.path("key")]).ok();
    let script =
        "echo -n pw=hun; sleep .3; echo ter2-and-more; i=0; while :; do i=$((i+1)); echo line $i; sleep .2; done";
    device.declare("web", "web:1", script, "network = 'none'\nstop_grace = '1s'\nsecrets = { KEY = 'key' }");
    device.until("web", "it runs", |it| it["phase"] == "healthy");
    let follow = cli.start(&["service", "logs", "shop/web", "--follow", "--tail", "1000"]);
    let shown = eventually("the lines arrive", LIMIT, || {
        Some(follow.output()).filter(|it| it.contains("line 40\n")).ok_or_else(|| follow.output())
    });
    let lines: Vec<_> =
        shown.lines().filter_map(|line| Some(line.split_once(" one v1 ")?.1.to_owned())).take(41).collect();
    assert_eq!(
        lines,
        Vec::from_iter(["pw=[redacted]".to_owned()].into_iter().chain((1..=40).map(|n| format!("line {n}"))))
    );
}

fn an_ordinary_image_gets_its_user_files_and_identity_and_a_command_probes_it(device: Device) {
    device.apply(
        r#"
        role = [{ name = "shop/primary", lease = "4s" }]
        [[service]]
        name = "shop/web"
        tier = "bronze"
        image = "web:1"
        network = "none"
        stop_grace = "1s"
        user = "1000:1000"
        entrypoint = ["/bin/sleep"]
        command = ["999"]
        shm_size = "128MiB"
        env = { LINES = "one\n$TWO" }
        files = { "/etc/web.conf" = "a = 1\nb = 2\n" }
        probe_command = ["/bin/cat", "/dev/shm/ready"]
        role = "primary"
        position_command = ["/bin/cat", "/dev/shm/ready"]
        "#,
    );
    let run = |script: &str| device.docker(&["exec", CONTAINER, "/bin/sh", "-c", script]);
    device.until("web", "the probe fails", |it| has_error(it, "probe_command exits with code 1"));
    assert_eq!(run("busybox id -u; cat /etc/web.conf; echo \"$LINES\""), "1000\na = 1\nb = 2\none\n$TWO");
    assert_eq!(run("echo $TERCET_REPLICA $TERCET_CLOUD $TERCET_REPLICAS"), format!("one aws one={ADDRESS}"));
    let replicas: Value = serde_json::from_str(&run("cat /run/tercet/replicas.json")).unwrap();
    assert_eq!(
        replicas,
        json!({ "replica": "one", "replicas": [{ "name": "one", "cloud": "aws", "address": ADDRESS }] })
    );
    assert_eq!(device.inspect(CONTAINER)["HostConfig"]["ShmSize"], 128 << 20);

    run("echo 0/3000900 > /dev/shm/ready");
    eventually("it leads, and its position is known", LIMIT, || {
        let url = format!("{}/federation/leader?tenant=shop&lease=primary", device.cluster.url("aws-1"));
        let election = device.cluster.api().get(&url).send().ok();
        let is_known = election["candidates"][0]["epoch"] == 0x300_0900;
        check(is_known && !run("cat /run/tercet/token || :").is_empty(), || election.to_string())
    });
}

#[test]
fn a_services_role_is_handed_from_replica_to_replica() {
    let Some([first, second]) = Engine::some() else { return };
    let Some(device) = Device::on(Some(first)) else { return };
    second.docker(&["import", &device.path("root.tar"), "web:1"]).unwrap();
    device.apply(
        r#"
        agent = [{ name = "shop/two", witness = true }]
        device = [{ name = "two", cloud = "azure", agent = "shop/two", address = "127.0.0.8" }]
        tier = [{ name = "pair", like = "bronze", replicas = 2 }]
        role = [{ name = "shop/primary", lease = "6s" }]
        [[service]]
        name = "shop/web"
        tier = "pair"
        image = "web:1"
        network = "none"
        command = ["/bin/sleep", "999"]
        role = "primary"
        "#,
    );
    let (cli, socket, images) = (device.cluster.cli(), second.socket(), device.path("images"));
    let _agent = cli.start(&["device", "run", "two", "--engine", socket.to_str().unwrap(), "--images", &images]);
    cli.run(&["--timeout", "120s", "service", "rollout", "shop/web"]).ok();
    let has_token = |engine: &Engine| engine.docker(&["exec", CONTAINER, "cat", "/run/tercet/token"]).is_ok();
    let holders = || [&device.engine, &second].map(has_token);
    let holder = eventually("a replica leads", LIMIT, || holders().iter().position(|it| *it).ok_or(device.output()));
    for to in [1 - holder, holder] {
        cli.run(&["role", "handover", "primary", "--tenant", "shop", "--to", ["on-one", "on-two"][to]]).ok();
        eventually("only the new holder has a token", LIMIT, || check(holders() == [to == 0, to == 1], String::new));
    }
}

fn data_survives_an_update_wherever_the_image_keeps_it_and_a_vanished_volume_holds_the_replica_back(
    mut device: Device,
) {
    let script =
        "echo $VERSION >> /data/log; echo $VERSION >> /anonymous/log; cat /run/tercet/token >> /data/log; sleep 999";
    let declare = |device: &Device, version: &str| {
        let fields =
            "network = 'none'\nstop_grace = '1s'\nvolumes = ['data:/data']\nrole = 'primary'\nrelease_volumes = true";
        let release = "release = ['/bin/sh', '-c', 'echo migrated >> /data/log']";
        device.declare("web", "db:1", script, &format!("{fields}\n{release}\nenv = ['VERSION={version}']"));
        device.cluster.cli().run(&["--timeout", "120s", "service", "rollout", "shop/web"]).ok();
    };
    let logs =
        |device: &Device| device.docker(&["exec", CONTAINER, "cat", "/data/log", "/anonymous/log"]).replace('\n', " ");
    device.apply("role = [{ name = 'shop/primary', lease = '4s' }]");
    declare(&device, "v1");
    declare(&device, "v2");
    assert_eq!(logs(&device), "migrated v1 migrated v2 v1 v2");

    // A power cut leaves the token of a tenure behind.
    let mounts = device.inspect(CONTAINER)["Mounts"].take();
    let folder =
        mounts.as_array().unwrap().iter().find(|it| it["Destination"] == "/run/tercet").unwrap()["Source"].clone();
    let stop_agent = |device: &mut Device| assert!(device.agent.take().unwrap().stop().success());
    stop_agent(&mut device);
    device.docker(&["kill", CONTAINER]);
    std::fs::write(Path::new(folder.as_str().unwrap()).join("token"), "stale").unwrap();
    device.run_agent("60s");
    device.until("web", "it is restarted", |it| it["phase"] == "healthy" && it["restarts"] == 1);
    assert_eq!(logs(&device), "migrated v1 migrated v2 v2 v1 v2 v2");

    let cli = device.cluster.cli();
    let reset = ["service", "reset-volumes", "shop/web", "--device", "one"];
    let refused = cli.run(&reset).expect(3).stderr;
    assert!(refused.contains("no volume of shop/web is missing") && refused.contains("has lasted 30 s"), "{refused}");
    stop_agent(&mut device);
    device.docker(&["rm", "-f", CONTAINER]);
    device.docker(&["volume", "rm", "tercet.shop.web.data"]);
    device.run_agent("60s");
    device.until("web", "it is held back", |it| {
        it["phase"] == "failed" && has_error(it, "tercet.shop.web.data is missing")
    });
    let cli = device.cluster.cli();
    eventually("an alert says so", LIMIT, || {
        let alerts = cli.run(&["alert", "list"]).text();
        check(alerts.contains("shop/web.volume-lost") && device.engine.running().is_empty(), || alerts)
    });
    cli.run(&reset).ok();
    device.until("web", "it starts", |it| it["phase"] == "healthy");
    assert_eq!(logs(&device), "v2 v1 v2 v2 v2", "the image's volume was not lost, so it stays");
    assert!(cli.run(&["delete", "volume", "shop/web"]).expect(3).stderr.contains("is in use"));

    device.apply("service = [{ name = 'shop/web', volumes = ['data:/data', 'more:/anonymous'] }]");
    cli.run(&["--timeout", "120s", "service", "rollout", "shop/web"]).ok();
    assert_eq!(logs(&device), "v2 migrated v2 v1 v2 v2 v2 v2", "a volume declared later has the data");
}

fn a_version_whose_volume_would_be_deleted_fails_until_the_path_is_declared(device: Device) {
    let cli = device.cluster.cli();
    let rollout = || cli.run(&["--timeout", "120s", "service", "rollout", "shop/web"]);
    device.declare("web", "web:1", "sleep 999", "stop_grace = '1s'");
    rollout().ok();
    let first = device.inspect(CONTAINER);
    let networks = Vec::from_iter(first["NetworkSettings"]["Networks"].as_object().unwrap().keys());
    assert_eq!(networks, ["tercet.shop"], "other tenants' containers cannot reach it");

    device.apply("service = [{ name = 'shop/web', image = 'db:1' }]");
    let failed = rollout().expect(3);
    assert!((failed.text() + &failed.stderr).contains("data:/anonymous"), "{failed:?}");
    assert_eq!(device.inspect(CONTAINER)["Id"], first["Id"], "nothing was replaced");

    device.apply("service = [{ name = 'shop/web', image = 'db:1', volumes = ['data:/anonymous'] }]");
    rollout().ok();
    std::fs::write(device.path("more.toml"), "service = [{ name = 'shop/web', replicas = 2 }]").unwrap();
    assert!(cli.run(&["apply", "-f", &device.path("more.toml")]).expect(3).stderr.contains("empty volumes"));
}

#[test]
fn a_volume_that_fills_up_raises_an_alert_until_it_has_room_again() {
    let Some(device) = Device::start() else { return };
    device.docker(&["volume", "create", "-o=type=tmpfs", "-o=device=tmpfs", "-o=o=size=8m", "tercet.shop.web.data"]);
    device.declare("web", "web:1", "sleep 999", "network = 'none'\nstop_grace = '1s'\nvolumes = ['data:/data']");
    device.until("web", "it runs", |it| it["phase"] == "healthy");
    for (script, is_full) in [("cat /dev/zero > /data/wal || :", true), ("rm /data/wal", false)] {
        device.docker(&["exec", CONTAINER, "sh", "-c", script]);
        eventually(script, LIMIT, || {
            let alerts = device.cluster.cli().run(&["alert", "list"]).text();
            let is_raised = alerts.contains("one.disk-low") && alerts.contains("holds the volumes of shop/web");
            check(is_raised == is_full, || alerts)
        });
    }
}
