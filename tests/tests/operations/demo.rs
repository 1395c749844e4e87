//! `tercet demo`, as a visitor uses it, and `tercet drill cloud-fork`, which runs the same cluster without the shop.

use nix::sys::signal::Signal;
use reqwest::header::{COOKIE, LOCATION, ORIGIN, SET_COOKIE};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_tests::process::{Process, is_alive, signal};
use tercet_tests::wait::check;
use tercet_tests::{Cli, eventually, programs, slots};

const LIMIT: Duration = Duration::from_secs(120);
const DEMO: [&str; 2] = ["demo", "--no-open"];

/// It runs in `home`, which is also its temporary folder, and its environment names a cluster there.
fn start(home: &Path, arguments: &[&str]) -> Process {
    let mut command = Command::new(programs::tercet());
    command.args(arguments).args(["-o", "json"]).current_dir(home).env("TMPDIR", home).env("HOME", home);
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
        tercet_api::tls::install_provider();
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

    /// Returns the page that shows the result.
    fn press(&self, button: &str, cloud: &str) -> String {
        let plan = self.page(&format!("plan?action=control&cloud={cloud}&id={button}"));
        let token = plan.split("name=\"plan\" value=\"").nth(1).unwrap_or_else(|| panic!("{plan}")).split('"').next();
        let request = self.http.post(self.home.join("confirm").unwrap()).body(format!("plan={}", token.unwrap()));
        let request = request.header(COOKIE, &self.cookie).header(ORIGIN, self.home.origin().ascii_serialization());
        let answer = self.runtime.block_on(async { request.send().await }).unwrap();
        self.page(answer.headers()[LOCATION].to_str().unwrap())
    }

    fn expect(&self, button: &str, cloud: &str, result: &str) {
        let page = self.press(button, cloud);
        assert!(page.contains(result), "{button} {cloud}: {page}");
    }

    fn until_shown(&self, path: &str, words: &str) {
        eventually(words, LIMIT, || {
            let page = self.page(path);
            check(page.contains(words), || page.clone())
        });
    }
}

#[test]
fn the_demo_fills_its_own_cluster_survives_the_loss_and_the_fork_of_a_cloud_and_leaves_nothing_behind() {
    let (_slot, folder) = (slots::small(), tercet_tests::folder::for_nodes());
    let home = folder.path().canonicalize().unwrap();
    std::fs::write(home.join("real.toml"), "the user's own").unwrap();

    // One that is killed while it starts leaves its folder, but no process.
    let killed = start(&home, &DEMO);
    eventually("the first demo runs its nodes", LIMIT, || check(processes(&home).len() >= 3, || killed.output()));
    signal(killed.pid(), Signal::SIGKILL);
    eventually("its processes end", LIMIT, || check(processes(&home).is_empty(), || format!("{:?}", processes(&home))));

    let mut demo = start(&home, &DEMO);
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
    dashboard.expect("fork", "azure", "aws is down; start it first");
    until_shown(&cli, "alert list", |text| text.contains("aws.down"));
    until_shown(&cli, "role list", |text| text.contains("scheduler-gcp"));
    until_shown(&cli, "service compliance shop/web", |text| text.contains("REPORTED"));
    dashboard.until_shown("", "Visitors served now</dt><dd class=\"value\">100%<");
    dashboard.press("start", "aws");
    until_shown(&cli, "event get order-3 --cloud aws", |text| text.contains("SEALED"));
    a_cloud_is_forked_and_replaced(&dashboard, &cli);

    signal(demo.pid(), Signal::SIGINT);
    assert!(demo.wait(LIMIT).success(), "{}", demo.output());
    eventually("its processes end", LIMIT, || check(processes(&home).is_empty(), || format!("{:?}", processes(&home))));
    let left: Vec<_> = std::fs::read_dir(&home).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["real.toml"]);
    assert_eq!(std::fs::read_to_string(home.join("real.toml")).unwrap(), "the user's own");
}

fn a_cloud_is_forked_and_replaced(dashboard: &Dashboard, cli: &Cli) {
    dashboard.expect("fork", "azure", "aws and gcp convicted azure");
    dashboard.until_shown("", "azure is convicted of lying");
    dashboard.until_shown("events?tab=evidence", "Download");
    dashboard.expect("fork", "gcp", "azure is forked already; replace it first");
    dashboard.expect("replace", "azure", "a new event is SEALED");
    dashboard.until_shown("", "azure-2");
    dashboard.until_shown("", "Events become FINAL and SEALED.");

    dashboard.press("kill", "azure");
    dashboard.until_shown("", "azure is down");
    dashboard.press("start", "azure");
    dashboard.until_shown("", "Events become FINAL and SEALED.");
    // The devices have run since before the fork. They find this request only by polling the successor.
    until_shown(cli, "service logs shop/web --cloud azure", |text| text.contains("GET /products"));
}

#[test]
fn the_drill_convicts_and_replaces_a_cloud_of_its_own_cluster_and_cleans_up_when_interrupted() {
    let (_slot, folder) = (slots::small(), tercet_tests::folder::for_nodes());
    let (home, cli) = (folder.path().canonicalize().unwrap(), Cli::offline());
    let path = |name: &str| home.join(name).to_str().unwrap().to_owned();
    let history = path("reports");
    cli.run(&["drill", "cloud-fork", "ibm"]).expect(2);
    cli.run(&["drill", "cloud-fork", "--cloud", "aws"]).expect(2);

    let mut interrupted = start(&home, &["drill", "cloud-fork", "--history", &history]);
    eventually("the copy runs", LIMIT, || {
        check(interrupted.output().contains("running a copy"), || interrupted.output())
    });
    signal(interrupted.pid(), Signal::SIGINT);
    assert_eq!(interrupted.wait(LIMIT).code(), Some(1), "{}", interrupted.output());
    assert_eq!((processes(&home), std::fs::read_dir(&home).unwrap().count()), (vec![], 0));

    let report = cli.json(&["drill", "cloud-fork", "aws", "--history", &history, "--data-dir", &path("kept")]);
    let steps = Vec::from_iter(report["steps"].as_array().unwrap().iter().map(|step| step["name"].as_str().unwrap()));
    assert_eq!(steps, ["seal", "fork", "convict", "replace", "reshare", "seal again"]);
    assert_eq!((&report["verdict"]["passed"], processes(&home)), (&json!(true), vec![]));
    assert_eq!(cli.json(&["drill", "list", "--history", &history])["cloudForks"], json!([report]));
    let verify = |name: &str, kind: &str| {
        cli.json(&["verify", &path(&format!("kept/{name}")), "--trust", &path("kept/trust.json"), "--expect", kind])
    };
    assert_eq!(verify("fork.evidence", "evidence")["cloud"], "aws");
    for certificate in ["before.cert", "after.cert"] {
        assert_eq!(verify(certificate, "certificate")["level"], "SEALED");
    }
}
