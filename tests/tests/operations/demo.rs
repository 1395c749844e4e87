//! `tercet demo`, as a visitor uses it.

use nix::sys::signal::Signal;
use reqwest::header::{COOKIE, LOCATION, ORIGIN, SET_COOKIE};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_tests::process::{Process, is_alive, signal};
use tercet_tests::wait::check;
use tercet_tests::{Cli, eventually, programs, slots};

const LIMIT: Duration = Duration::from_secs(120);

/// It runs in `home`, which is also its temporary folder, and its environment names a cluster there.
fn start(home: &Path) -> Process {
    let mut command = Command::new(programs::tercet());
    command.args(["demo", "--no-open", "-o", "json"]).current_dir(home).env("TMPDIR", home).env("HOME", home);
    command.env("TERCET_CONTEXT", home.join("real.toml")).env("TERCET_ACCOUNT_KEY", home.join("real.toml"));
    Process::start(command)
}

/// A field of its JSON lines.
fn printed(demo: &Process, field: &str) -> String {
    eventually(&format!("the demo prints its {field}"), LIMIT, || {
        let output = demo.output();
        let mut lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find_map(|line| line[field].as_str().map(str::to_owned)).ok_or_else(|| output.clone())
    })
}

/// The processes that work in a demo's folder below `home`.
fn processes(home: &Path) -> Vec<i32> {
    let pids = std::fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let is_below = |cwd: PathBuf| cwd.parent() == Some(home);
    pids.filter(|pid| std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(is_below) && is_alive(*pid)).collect()
}

fn until_shown(cli: &Cli, command: &str, holds: impl Fn(&str) -> bool) {
    eventually(command, LIMIT, || {
        let text = cli.run(&command.split(' ').collect::<Vec<_>>()).text();
        check(holds(&text), || text.clone())
    });
}

/// A signed-in browser.
struct Dashboard {
    runtime: tokio::runtime::Runtime,
    http: reqwest::Client,
    home: reqwest::Url,
    cookie: String,
}

impl Dashboard {
    fn open(link: &str) -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = reqwest::Client::builder().tls_certs_only([]).no_proxy().redirect(reqwest::redirect::Policy::none());
        let (runtime, http) = (tokio::runtime::Runtime::new().unwrap(), http.build().unwrap());
        let answer = runtime.block_on(async { http.get(link).send().await }).unwrap();
        let [home, cookie] = [LOCATION, SET_COOKIE].map(|name| answer.headers()[name].to_str().unwrap().to_owned());
        let (home, cookie) = (answer.url().join(&home).unwrap(), cookie.split(';').next().unwrap().to_owned());
        Self { runtime, http, home, cookie }
    }

    fn page(&self, path: &str) -> String {
        let request = self.http.get(self.home.join(path).unwrap()).header(COOKIE, &self.cookie);
        self.runtime.block_on(async { request.send().await?.text().await }).unwrap()
    }

    fn press(&self, button: &str, cloud: &str) {
        let plan = self.page(&format!("plan?action=control&cloud={cloud}&id={button}"));
        let token = plan.split("name=\"plan\" value=\"").nth(1).unwrap_or_else(|| panic!("{plan}")).split('"').next();
        let request = self.http.post(self.home.join("confirm").unwrap()).body(format!("plan={}", token.unwrap()));
        let request = request.header(COOKIE, &self.cookie).header(ORIGIN, self.home.origin().ascii_serialization());
        assert!(self.runtime.block_on(async { request.send().await }).unwrap().status().is_redirection());
    }
}

#[test]
fn the_demo_fills_its_own_cluster_survives_the_loss_of_a_cloud_and_leaves_nothing_behind() {
    let (_slot, folder) = (slots::small(), tempfile::tempdir().unwrap());
    let home = folder.path().canonicalize().unwrap();
    std::fs::write(home.join("real.toml"), "the user's own").unwrap();

    // One that is killed while it starts leaves its folder, but no process.
    let killed = start(&home);
    eventually("the first demo runs its nodes", LIMIT, || check(processes(&home).len() >= 3, || killed.output()));
    signal(killed.pid(), Signal::SIGKILL);
    eventually("its processes end", LIMIT, || check(processes(&home).is_empty(), || format!("{:?}", processes(&home))));

    let mut demo = start(&home);
    let cli = Cli::with_context(printed(&demo, "context").into());
    let dashboard = Dashboard::open(&printed(&demo, "url"));
    assert!(dashboard.page("").contains("Sample data"));
    let dead = cli.json(&["queue", "stats", "shop/emails"]).to_string();
    assert!(dead.contains("\"dead\":1"), "{dead}");
    until_shown(&cli, "service rollout shop/web --no-wait", |text| text.contains("3 of 3 replicas"));
    until_shown(&cli, "pricing proposals corner-bakery", |text| text.contains("tier bronze -> silver"));
    until_shown(&cli, "event get order-2", |text| text.contains("SEALED"));
    until_shown(&cli, "service logs shop/web", |text| text.contains("GET /products"));
    until_shown(&cli, "role list", |text| text.contains("scheduler-aws"));

    let before = processes(&home).len();
    dashboard.press("kill", "aws");
    // The node, two devices, the role's agent and at least one replica. The agent's watchdog ends by itself.
    assert!(processes(&home).len() <= before - 5, "{before} before");
    until_shown(&cli, "alert list", |text| text.contains("aws.down"));
    until_shown(&cli, "role list", |text| text.contains("scheduler-gcp"));
    until_shown(&cli, "service compliance shop/web", |text| text.contains("REPORTED"));
    dashboard.press("start", "aws");
    until_shown(&cli, "event get order-3 --cloud aws", |text| text.contains("SEALED"));

    signal(demo.pid(), Signal::SIGINT);
    assert!(demo.wait(LIMIT).success(), "{}", demo.output());
    eventually("its processes end", LIMIT, || check(processes(&home).is_empty(), || format!("{:?}", processes(&home))));
    let left: Vec<_> = std::fs::read_dir(&home).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["real.toml"]);
    assert_eq!(std::fs::read_to_string(home.join("real.toml")).unwrap(), "the user's own");
}
