//! A cluster behind relays, and the steps of a script on it. A fault does not end the run, so that one run shows them all.

use super::LIMIT;
use super::fields::{SHELL, WORD, marks};
use super::liar::Liar;
use super::script::{Freedom, Step};
use super::server::{self, Shared, has_word};
use crate::ui::dashboard::Dashboard;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tercet::lock;
use tercet::tenants::write_secret;
use tercet_tests::cluster::read_context;
use tercet_tests::config::free_addresses;
use tercet_tests::process::Process;
use tercet_tests::wait::{check, try_eventually};
use tercet_tests::{CLOUDS, Cli, Cluster, eventually, programs};
use tokio::runtime::Runtime;

/// How often a command that can be repeated runs with random lies.
const RANDOM_ROUNDS: usize = 4;
/// The plans are given up after this many rounds without progress. A client does not wait for the liar if two others are faster.
const MAX_IDLE_ROUNDS: usize = 20;
/// So whether the last lies of a plan are told depends on timing, and a run may leave this many plans unfinished.
const MAX_UNFINISHED: usize = 3;
/// The dashboard asks the clouds no more often than this.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct Run {
    /// Ended before the cluster.
    background: Vec<Process>,
    dashboard: Dashboard,
    shared: Arc<Shared>,
    _relays: Runtime,
    liar: &'static str,
    honest: &'static str,
    follows_plans: bool,
    /// The context of the commands.
    context: PathBuf,
    faults: Vec<String>,
    cluster: Cluster,
}

/// How a command ended.
#[derive(PartialEq)]
struct Ended {
    code: i32,
    /// Its stdout, and the file `out` if it wrote that.
    data: Vec<u8>,
    stderr: String,
}

impl Run {
    pub fn start(liar: &'static str, follows_plans: bool) -> Self {
        let mut cluster = Cluster::small();
        let (data, node) = (cluster.data_dir(), format!("{liar}-1"));
        let address =
            |cloud: &str| cluster.url(&format!("{cloud}-1"))["https://".len()..].parse::<SocketAddr>().unwrap();
        let moves = CLOUDS.map(|cloud| (cloud, address(cloud), free_addresses(address(cloud).ip())[0]));
        let (_, listed, hidden) = *moves.iter().find(|it| it.0 == liar).unwrap();
        let document = cluster.api().get(&format!("{}/openapi.json", cluster.url(&node))).send().json();
        // The liar's relay takes the address that all files name, so its node listens at another one.
        let config = std::fs::read_to_string(data.join("cluster.toml")).unwrap();
        std::fs::write(data.join("liar.toml"), config.replace(&listed.to_string(), &hidden.to_string())).unwrap();
        cluster.kill(&node);
        cluster.run_as(&node, &node, &data.join("liar.toml"), &format!("https://{hidden}"));

        let seed = std::env::var("RELAY_SEED").map_or(liar.len() as u64, |seed| seed.parse().unwrap());
        let seed = seed + u64::from(liar.as_bytes()[0]) * 1000;
        let path = cluster.scratch().join(WORD).display().to_string();
        let liar_state = Liar::new(document, seed, listed.to_string(), path);
        let shared = Arc::new(Shared { liar: Mutex::new(liar_state), faults: Mutex::default() });
        let relays = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        // The liar comes first, so it is the cloud that a careless client asks.
        let mut context = read_context(&data);
        context["clouds"].as_array_mut().unwrap().sort_by_key(|cloud| cloud["name"].as_str() != Some(liar));
        let mut context = context.to_string();
        for (cloud, listed, other) in moves {
            let (own, node) = if cloud == liar { (listed, other) } else { (other, listed) };
            server::start(&relays, &shared, cloud == liar, data.join(format!("nodes/{cloud}-1")), own, node);
            context = context.replace(&listed.to_string(), &own.to_string());
        }
        let path = data.join("deceived.toml");
        std::fs::write(&path, context).unwrap();
        let dashboard = Dashboard::start(&Cli::with_context(path.clone()), &[]);
        let (honest, background, faults) = (CLOUDS.into_iter().find(|it| *it != liar).unwrap(), Vec::new(), Vec::new());
        Self {
            background,
            dashboard,
            shared,
            _relays: relays,
            liar,
            honest,
            follows_plans,
            context: path,
            faults,
            cluster,
        }
    }

    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let free = |cloud: &str| {
            let address: SocketAddr = self.cluster.url(&format!("{cloud}-1"))["https://".len()..].parse().unwrap();
            free_addresses(address.ip())
        };
        let options = |cloud| format!("--peer-addr {} --client-addr {}", free(cloud)[0], free(cloud)[1]);
        vec![
            ("$LIAR", self.liar.to_owned()),
            ("$HONEST", self.honest.to_owned()),
            ("$DATA", self.cluster.data_dir().display().to_string()),
            ("$DNS_PORT", free("aws")[0].port().to_string()),
            ("$CLOSED_PORT", free("aws")[0].port().to_string()),
            ("$SUCCESSOR", free(self.liar).map(|it| it.to_string()).join(",")),
            ("$SECOND_ADDRESSES", options(self.honest)),
            ("$THIRD_ADDRESSES", options(self.honest)),
            ("$OWN_ADDRESSES", options(self.liar)),
        ]
    }

    /// From now on, only the liar is behind a relay: a member list names the addresses that the nodes have.
    pub fn use_the_cluster_folder(&mut self) {
        self.context = self.cluster.data_dir().join("context.toml");
    }

    pub fn take(&mut self, step: &Step) {
        let (begun, mut round) = (Instant::now(), 0);
        if let Err(fault) = self.repeat(step, &mut round) {
            let liar = lock(&self.shared.liar);
            let lies = liar.told.iter().take(25).map(|lie| format!("\n    {lie}")).collect::<String>();
            self.faults.push(format!("{step:?}\n  {fault:.3000}\n  the lies:{lies}"));
            eprintln!("FAULT {}", self.faults.last().unwrap());
        }
        eprintln!("{:.1} s, {round} times: {:.200}", begun.elapsed().as_secs_f32(), format!("{step:?}"));
    }

    /// Takes a step until the plans of its operations are finished, and then with random lies.
    fn repeat(&mut self, step: &Step, round: &mut usize) -> Result<(), String> {
        let repeats = match step {
            Step::Command { repeats, .. } => *repeats,
            Step::Request { method, path, .. } => method == "GET" || path.contains("/statuses"),
            _ => matches!(step, Step::Pages(_)),
        };
        lock(&self.shared.liar).next_step();
        let (mut left, mut idle) = (usize::MAX, 0);
        while repeats && self.follows_plans && left > 0 && idle < MAX_IDLE_ROUNDS {
            self.round(step, round, true)?;
            let before = std::mem::replace(&mut left, lock(&self.shared.liar).left_for_this_command());
            idle = if left == before { idle + 1 } else { 0 };
        }
        let rounds = std::env::var("RELAY_ROUNDS").map_or(RANDOM_ROUNDS, |rounds| rounds.parse().unwrap());
        (0..if repeats { rounds } else { 1 }).try_for_each(|_| self.round(step, round, false))
    }

    fn round(&mut self, step: &Step, round: &mut usize, follows_plans: bool) -> Result<(), String> {
        lock(&self.shared.liar).begin(follows_plans);
        self.once(step, *round)?;
        *round += 1;
        std::mem::take(&mut *lock(&self.shared.faults)).into_iter().next().map_or(Ok(()), Err)
    }

    fn once(&mut self, step: &Step, round: usize) -> Result<(), String> {
        match step {
            Step::File(name, text) => write_secret(&self.cluster.scratch().join(name), text.as_bytes()).unwrap(),
            Step::Setup(line) => {
                let done = self.honestly(line);
                check(done.code == 0, || done.stderr)?;
            }
            Step::Background(line) => self.background.push(Process::start(self.shell(&format!("exec {}", full(line))))),
            Step::Stop => self.stop()?,
            Step::Command { line, freedom, code, repeats } => {
                // A read is tried in both formats.
                let is_json = round % 2 == 1 && *freedom != Freedom::Writes && !line.starts_with("tercetd");
                let line =
                    format!("{}{}", if is_json { "-o json " } else { "" }, line.replace("$ROUND", &round.to_string()));
                let outcome = self.command(&line, *freedom, *code);
                if outcome.is_err() && !repeats {
                    // Later steps build on it.
                    self.honestly(&line);
                }
                outcome?;
            }
            Step::Pages(paths) => {
                std::thread::sleep(POLL_INTERVAL);
                for path in paths.split(' ') {
                    let page = self.dashboard.get(path.trim_start_matches('/'));
                    check(page.status != 500 && !page.text.contains(SHELL), || {
                        format!("{}: {}", page.status, page.text)
                    })?;
                    check(!is_forged(&page.text) || page.text.contains(self.liar), || page.text.clone())?;
                }
            }
            Step::Action(query) => {
                let plan = try_eventually(LIMIT, &mut || {
                    let page = self.dashboard.get(&format!("plan?{query}"));
                    check(page.text.contains("name=\"plan\""), || page.text.clone()).map(|()| page)
                })?;
                check(!is_forged(&plan.text), || plan.text.clone())?;
                let done = self.dashboard.post(&self.dashboard.origin, plan.plan(), "");
                check(done.status == 303, || done.text)?;
            }
            Step::Request { method, path, body } if path.starts_with("apis/") => {
                let client = crate::kubernetes::Kubeconfig::read(&self.cluster.scratch().join("proxy.kubeconfig"));
                let reply = try_eventually(LIMIT, &mut || {
                    let reply = client.call(method, path, &serde_json::from_str(body).unwrap_or_default());
                    check(reply.status != 409, || reply.text()).map(|()| reply)
                })?;
                check(reply.status < 300 && !is_forged(&reply.text()), || reply.text())?;
            }
            Step::Request { path, body, .. } if path.starts_with("AmazonSQS.") => {
                let said = crate::sqs::call(&self.cluster.scratch(), path, body)?;
                check(!is_forged(&said), || said)?;
            }
            Step::Request { method, path, body } => {
                let (mut curl, socket) = (Command::new("curl"), self.cluster.scratch().join("proxy.sock"));
                eventually("the proxy listens", LIMIT, || UnixStream::connect(&socket).map_err(|it| it.to_string()));
                curl.args(["-si", "--fail-with-body", "--retry", "5", "--unix-socket"])
                    .arg(socket)
                    .args(["-X", method]);
                let done = curl.args(["-d", body]).arg(format!("http://proxy/v1/{path}")).output().unwrap();
                let said = String::from_utf8_lossy(&done.stdout);
                let is_named = said.to_lowercase().contains(&format!("answered-by: {}", self.liar));
                check(done.status.success() && (is_named || !is_forged(&said)), || said.to_string())?;
            }
            Step::Check { command, text, is_wanted } => try_eventually(LIMIT, &mut || {
                lock(&self.shared.liar).begin(false);
                let done = self.run(&format!("--cloud {} -o json {command}", self.honest));
                let said: String = done.said().split_whitespace().collect();
                let is_met = if *is_wanted { said.contains(text) } else { done.code == 0 && !said.contains(text) };
                let logs = || self.background.iter().map(Process::output).collect::<Vec<_>>().join("\n");
                check(is_met, || format!("{said}\n{}", logs()))
            })?,
            Step::Exempt(_) | Step::Unfinished(_) => {}
        }
        Ok(())
    }

    fn command(&self, line: &str, freedom: Freedom, code: i32) -> Result<(), String> {
        let before = (freedom == Freedom::Reads).then(|| self.honestly(line));
        if let Some(before) = before.as_ref().filter(|it| it.code != code) {
            return Err(format!("exit code {} with honest clouds: {line}\n{}", before.code, before.said()));
        }
        let done = self.run(line);
        let said = done.said();
        let fault = |what: &str| format!("{what}: {line}\n{said}");
        let names_liar = match freedom {
            Freedom::Writes | Freedom::Reads => names_its_cloud(&said),
            Freedom::Compares | Freedom::NeedsLiar => has_word(&said, self.liar),
        };
        // A benchmark measures all three clouds, and cannot tell which one spoiled a count.
        let may_fail =
            freedom == Freedom::NeedsLiar && (names_liar || line.starts_with("bench ")) && (1..=7).contains(&done.code);
        check(done.code == code || may_fail, || fault(&format!("exit code {}", done.code)))?;
        let labels = [format!("cloud {}", self.liar), format!("the answer of {}-", self.liar)];
        let is_labelled = |line: &str| !is_forged(line) || labels.iter().any(|label| line.contains(label));
        check(names_liar || said.lines().all(is_labelled), || fault("a lie is shown without its cloud"))?;
        check(!printed_commands(&said).any(is_forged), || fault("a lie is in a printed command"))?;
        // The truth may have changed meanwhile.
        let differs =
            before.is_some_and(|it| it.data != done.data && !names_liar && it.data == self.honestly(line).data);
        check(!differs, || fault("the output differs, and names no cloud"))
    }

    fn stop(&mut self) -> Result<(), String> {
        for mut process in std::mem::take(&mut self.background) {
            let (ended, output) = (process.has_ended(), process.output());
            check(ended.is_none() && !output.contains("panicked"), || format!("a program ended: {ended:?}\n{output}"))?;
            process.stop();
        }
        Ok(())
    }

    fn honestly(&self, line: &str) -> Ended {
        lock(&self.shared.liar).is_honest = true;
        let done = self.run(line);
        lock(&self.shared.liar).is_honest = false;
        done
    }

    fn run(&self, line: &str) -> Ended {
        let out = self.cluster.scratch().join("out");
        let _ = std::fs::remove_file(&out);
        let done = self.shell(&full(line)).stdin(Stdio::null()).output().unwrap();
        let data = [done.stdout, std::fs::read(out).unwrap_or_default()].concat();
        Ended { code: done.status.code().unwrap_or(-1), data, stderr: String::from_utf8_lossy(&done.stderr).into() }
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(self.cluster.scratch()).env("TERCET_CONTEXT", &self.context);
        let path = format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap());
        shell.env("PATH", path).env_remove("TERCET_ACCOUNT_KEY");
        shell
    }

    /// Every change is an event of the tenant `system`, also one that was refused.
    pub fn check_changes(&mut self) {
        let (cli, mut after) = (self.cluster.cli(), "0".to_owned());
        loop {
            let page = cli.json(&["event", "list", "--tenant", "system", "--cloud", self.honest, "--after", &after]);
            for event in page["events"].as_array().unwrap().iter().filter(|event| event["source"] == "/changes") {
                let id = event["id"].as_str().unwrap();
                let get = ["event", "get", id, "--source", "/changes", "--tenant", "system", "--cloud", self.honest];
                let change = cli.json(&get).to_string();
                assert!(change.contains("operations"), "the change is not shown: {change}");
                self.faults.extend(is_forged(&change).then(|| format!("this was signed: {change}")));
            }
            let Some(next) = page["next"].as_u64() else { break };
            after = next.to_string();
        }
    }

    /// No file has a name that the liar made up, and neither do the cluster folder's settings and the commands' files hold a lie.
    pub fn check_files(&mut self) {
        let mut folders = vec![self.cluster.data_dir(), self.cluster.scratch()];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                let is_text = |path: &Path| {
                    path.extension().is_some_and(|it| ["json", "toml", "csv", "html"].iter().any(|end| it == *end))
                };
                let text =
                    if is_text(&path) { std::fs::read_to_string(&path).unwrap_or_default() } else { String::new() };
                // A cloud makes its own nodes' keys, so a false key of the liar is no fault.
                let text = text.replace(&marks()[2], "");
                if is_forged(&path.display().to_string()) || is_forged(&text) {
                    self.faults.push(format!("a lie reached {}: {text:.2000}", path.display()));
                }
                folders.extend(path.is_dir().then_some(path));
            }
        }
    }

    /// Each operation was lied about and its plan is finished, unless a script says why not.
    pub fn check_plans(&mut self, excused: &[String]) {
        let liar = lock(&self.shared.liar);
        let unfinished = Vec::from_iter(liar.unfinished().into_iter().filter(|it| !excused.contains(it)));
        eprintln!("unfinished plans: {unfinished:?}");
        if unfinished.len() > MAX_UNFINISHED || unfinished.iter().any(|it| !liar.answered.contains(it)) {
            self.faults.push(format!("not every field was lied about; add or repeat a step that uses {unfinished:?}"));
        }
    }

    pub fn end(mut self) {
        let output = self.dashboard.process.output();
        self.faults.extend(output.contains("panicked").then_some(output));
        assert!(self.faults.is_empty(), "{} faults:\n\n{}", self.faults.len(), self.faults.join("\n\n"));
    }
}

impl Ended {
    fn said(&self) -> String {
        format!("{}{}", String::from_utf8_lossy(&self.data), self.stderr)
    }
}

/// A script's line as a shell command.
fn full(line: &str) -> String {
    if line.starts_with("tercetd ") { line.to_owned() } else { format!("tercet {line}") }
}

fn is_forged(text: &str) -> bool {
    marks().iter().any(|mark| has_word(text, mark)) || text.contains("7,777,777")
}

fn names_its_cloud(output: &str) -> bool {
    output.contains("answered by ") || output.contains("\"answeredBy\"")
}

/// The commands that an output offers for pasting: in backticks, on a line of their own, or as the value of a JSON member.
fn printed_commands(output: &str) -> impl Iterator<Item = &str> {
    let spans = output.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
    let lines = output.lines().map(|line| line.split_once("\"command\": \"").map_or(line, |it| it.1).trim_start());
    spans.chain(lines).filter(|it| ["tercet ", "tercetd ", "sudo "].iter().any(|program| it.starts_with(program)))
}
