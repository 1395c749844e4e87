//! The advice in error messages works: each command in backticks is run exactly as printed.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(30);

/// The commands in backticks.
fn commands_in(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2);
    let commands = quoted.filter(|quoted| matches!(quoted.split(' ').next(), Some("tercet" | "tercetd" | "chmod")));
    // A text in the source may go on in the next line.
    commands.map(|command| command.replace('\\', " ").split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// A shell where the cluster was made, in which our programs are found by their names.
fn shell(cluster: &Cluster, command: &str) -> Command {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).env("PATH", format!("{}:{path}", programs::folder().display()));
    shell.current_dir(cluster.data_dir().parent().unwrap()).env_remove("TERCET_CONTEXT").stdin(Stdio::null());
    shell
}

/// Whether it succeeds, and what it says.
fn run(cluster: &Cluster, command: &str) -> (bool, String) {
    let done = shell(cluster, command).output().expect("there is a shell");
    let text = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    (done.status.success(), text)
}

#[track_caller]
fn succeeds(cluster: &Cluster, command: &str) -> String {
    let (done, text) = run(cluster, command);
    assert!(done, "{command}: {text}");
    text
}

/// Runs a command, and what it advises if it fails.
fn follow(cluster: &Cluster, command: &str) {
    // Where the reader has to choose.
    let command = &command.replace(" ID", " web-1");
    let (done, text) = run(cluster, command);
    let advised = if done { Vec::new() } else { commands_in(&text) };
    assert!(done || !advised.is_empty(), "{command}: it advises nothing: {text}");
    advised.iter().for_each(|advice| follow(cluster, advice));
}

/// Runs a command that fails, and then what its error advises.
#[track_caller]
fn take_advice(cluster: &Cluster, command: &str, says: &str) {
    let (done, text) = run(cluster, command);
    assert!(!done && text.contains(says), "{command}: {text}");
    let advised = commands_in(&text);
    assert!(!advised.is_empty(), "{command}: it advises nothing: {text}");
    advised.iter().for_each(|advice| follow(cluster, advice));
}

/// The same, and the command again, which then succeeds.
#[track_caller]
fn advice_helps(cluster: &Cluster, command: &str, says: &str) {
    take_advice(cluster, command, says);
    succeeds(cluster, command);
}

#[test]
fn who_follows_the_advice_of_an_error_goes_on() {
    let mut cluster = Cluster::small();
    what_up_prints_can_be_pasted(&cluster);
    a_mistyped_tenant(&cluster);
    a_corrected_event(&cluster);
    a_tenants_lost_files(&cluster);
    a_secret_that_others_can_read(&cluster);
    roles_that_the_clouds_know_differently(&cluster);
    an_agent_without_a_key(&cluster);
    a_context_that_leads_elsewhere(&cluster);
    a_lost_context(&cluster);
    a_node_that_was_killed(&mut cluster);
}

fn what_up_prints_can_be_pasted(cluster: &Cluster) {
    let output = eventually("all that `up` says", LIMIT, || {
        let output = cluster.output();
        check(output.contains("Node logs"), || output.clone()).map(|()| output)
    });
    let (_, next) = output.split_once("in another terminal:\n").expect("it says what to do next");
    let commands: Vec<&str> = next.lines().take_while(|line| line.starts_with("  ")).collect();
    assert_eq!(commands.len(), 4, "{next}");
    let said: String = commands.iter().map(|command| succeeds(cluster, command)).collect();
    assert!(said.contains("All clouds are up") && said.contains("VERIFIED"), "{said}");
}

fn a_mistyped_tenant(cluster: &Cluster) {
    for command in ["submit --id 1 --payload 1", "list", "feed", "certificate 1"] {
        let (done, text) = run(cluster, &format!("tercet event {command} --tenant defualt"));
        assert!(!done && text.contains("check the name with `tercet tenant list`"), "{command}: {text}");
    }
    assert!(succeeds(cluster, "tercet tenant list").contains("default"));
}

fn a_corrected_event(cluster: &Cluster) {
    succeeds(cluster, "tercet event submit --id pay-1 --payload 900 --wait sealed");
    let (done, text) = run(cluster, "tercet event submit --id pay-1 --payload 90");
    assert!(!done && text.contains("also pass --supersedes pay-1"), "{text}");

    let corrected = succeeds(cluster, "tercet event submit --id pay-2 --payload 90 --supersedes pay-1");
    assert!(!corrected.contains("warning"), "{corrected}");
    let (done, text) = run(cluster, "tercet event submit --id pay-3 --payload 90 --supersedes pay1");
    assert!(!done && text.contains("no event pay1 to correct; check its id"), "{text}");
}

fn a_tenants_lost_files(cluster: &Cluster) {
    let tenants = cluster.data_dir().join("tenants");
    let submit = |id: &str| format!("tercet event submit --id {id} --payload '{{}}' --wait sealed");
    std::fs::remove_file(tenants.join("default.key")).unwrap();
    advice_helps(cluster, &submit("after-a-lost-key"), "no key for tenant default");
    // What the former key signed stays what it was, and so does the secret: the clouds agree on all of it.
    cluster.wait_level("aws", "after-a-lost-key", "SEALED", LIMIT);
    take_advice(cluster, "tercet tenant create default --new-key", "makes a lost key again");

    for file in ["default.key", "default.json"] {
        std::fs::remove_file(tenants.join(file)).unwrap();
    }
    // Named from elsewhere, the cluster is named in the advice too.
    let elsewhere = format!("{} --context .tercet/context.toml", submit("after-both-were-lost"));
    advice_helps(cluster, &elsewhere, "`tercet --context .tercet/context.toml tenant create default`");
    succeeds(cluster, "tercet tenant create default");
    assert!(!tenants.join("default.json").exists(), "a wrong secret would be taken for the right one");
    std::fs::rename(tenants.join("default.key"), tenants.join("mine.key")).unwrap();
    let (done, text) = run(cluster, "tercet tenant create default");
    assert!(
        !done && text.contains("tenant default exists, but its secret is not in"),
        "nothing here shows that it is ours: {text}"
    );
    std::fs::rename(tenants.join("mine.key"), tenants.join("default.key")).unwrap();
    advice_helps(cluster, "tercet event list --tenant shop", "tenant shop is unknown");
}

fn a_secret_that_others_can_read(cluster: &Cluster) {
    succeeds(cluster, "chmod 644 .tercet/admin.token");
    advice_helps(cluster, "tercet tenant list", "others may read or replace it");
}

fn roles_that_the_clouds_know_differently(cluster: &Cluster) {
    advice_helps(cluster, "tercet role show primary", "has no role primary");
    let put = |cloud: &str, frozen: bool, preferred: Value| {
        let url = format!("{}/v1/tenants/default/roles/primary", cluster.leader_url(cloud));
        let lease = json!({ "scope": "global", "durationMs": 3000, "preferred": preferred, "frozen": frozen });
        cluster.api().request("PUT", &url).json(&lease).send().ok();
    };
    put("aws", true, Value::Null);
    succeeds(cluster, "tercet role prefer primary web-1");
    let shown: Value =
        serde_json::from_str(&succeeds(cluster, "tercet role show primary -o json 2>/dev/null")).unwrap();
    assert_eq!(shown["clouds"][0]["frozen"], false, "two clouds overrule the third: {shown}");
    put("aws", true, json!("web-1"));
    assert!(succeeds(cluster, "tercet role show primary").contains("frozen only at aws"));
    put("aws", false, Value::Null);
    put("azure", false, json!("web-2"));
    advice_helps(cluster, "tercet role freeze primary", "disagree who is preferred");
    let handover = "tercet role handover primary --to web-1";
    take_advice(cluster, handover, "primary is frozen");
    let (_, text) = run(cluster, handover);
    assert!(text.contains("web-1 is not a live agent of role primary"), "{text}");
}

fn an_agent_without_a_key(cluster: &Cluster) {
    let config = cluster.data_dir().parent().unwrap().join("agent.toml");
    std::fs::write(config, "id = \"web-1\"\n[[role]]\nname = \"primary\"\n").unwrap();
    let command = "exec tercet agent run agent.toml";
    take_advice(cluster, command, "no key at");
    let mut agent = Process::start(shell(cluster, command));
    eventually("the agent runs", LIMIT, || {
        check(agent.output().contains("agent web-1 is a candidate for primary"), || agent.output())
    });
    assert!(agent.stop().success(), "{}", agent.output());
}

/// Another way to a node, which its certificate does not name.
fn detour(node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let far = TcpStream::connect(node).unwrap();
            let pass = |mut from: TcpStream, mut to: TcpStream| {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            };
            pass(near.try_clone().unwrap(), far.try_clone().unwrap());
            pass(far, near);
        }
    });
    address
}

fn a_context_that_leads_elsewhere(cluster: &Cluster) {
    let context = cluster.data_dir().join("context.toml");
    let before = std::fs::read_to_string(&context).unwrap();
    let node = cluster.url("aws-1");
    let detour = detour(node.strip_prefix("https://").unwrap().parse().unwrap());
    let (settings, _) = before.split_once("\n[[clouds]]").unwrap();
    let one_cloud = format!(
        "{settings}\n[[clouds]]\nname = \"aws\"\n[[clouds.nodes]]\nid = \"aws-1\"\nurl = \"https://{detour}\"\n"
    );
    std::fs::write(&context, one_cloud).unwrap();
    advice_helps(cluster, "tercet tenant list", "its certificate does not name 127.0.0.1");
    assert_eq!(std::fs::read_to_string(&context).unwrap(), before);

    // That of a cluster which was here before, at the same addresses.
    let old = cluster.scratch().join("old.toml");
    let data = cluster.data_dir().display().to_string();
    let text = before.replace("\"ca/client.pem", &format!("\"{data}/ca/peer.pem"));
    std::fs::write(&old, text.replace("\"admin.token", &format!("\"{data}/admin.token"))).unwrap();
    let list = "tercet tenant list";
    let (done, text) = run(cluster, &format!("export TERCET_CONTEXT=scratch/old.toml; {list}"));
    assert!(!done && text.contains("another cluster's authority"), "{text}");
    let context = commands_in(&text).into_iter().find(|advice| advice.starts_with("tercetd")).expect("advice");
    succeeds(cluster, &format!("eval \"$({context} | grep export)\" && cd / && {list}"));
}

fn a_lost_context(cluster: &Cluster) {
    let context = cluster.data_dir().join("context.toml");
    let before = std::fs::read_to_string(&context).unwrap();
    std::fs::remove_file(&context).unwrap();
    std::fs::remove_file(cluster.data_dir().join("trust.json")).unwrap();
    let again = "tercetd context";
    succeeds(cluster, again);
    assert_eq!(std::fs::read_to_string(&context).unwrap(), before);
    succeeds(cluster, "tercet event get after-a-lost-key --wait sealed");
    // What somebody changed in it stays.
    std::fs::write(&context, before.replace("tenant = \"default\"", "# mine\ntenant = \"shop\"")).unwrap();
    succeeds(cluster, again);
    assert!(std::fs::read_to_string(&context).unwrap().contains("# mine\ntenant = \"shop\""));
    // What cannot be read is kept beside it.
    std::fs::write(&context, "half a fi").unwrap();
    succeeds(cluster, again);
    assert_eq!(std::fs::read_to_string(&context).unwrap(), before);
    assert_eq!(std::fs::read_to_string(context.with_extension("toml.before")).unwrap(), "half a fi");
}

fn a_node_that_was_killed(cluster: &mut Cluster) {
    cluster.kill("azure-1");
    let advised = eventually("up says how to bring it back", LIMIT, || {
        let output = cluster.output();
        let line = output.lines().find_map(|line| line.split_once("restart it with: "));
        line.map(|(_, command)| command.to_owned()).ok_or(output.clone())
    });
    let _node = Process::start(shell(cluster, &format!("exec {advised}")));
    eventually("it is back", LIMIT, || cluster.status("azure-1"));
}

/// First while `tercetd up` runs the other clouds, then with nothing running.
#[test]
fn who_renews_a_cloud_on_this_machine_starts_it_as_it_says() {
    let mut cluster = Cluster::small();
    cluster.submit("azure", "before", &json!({})).ok();
    cluster.wait_level("aws", "before", "SEALED", LIMIT);
    cluster.kill("azure-1");
    let renew = |cluster: &Cluster| {
        for lost in ["raft", "state"] {
            std::fs::remove_dir_all(cluster.data_dir().join("nodes/azure-1").join(lost)).unwrap();
        }
        let said = succeeds(cluster, "tercetd renew --cloud azure");
        let commands: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        assert_eq!(commands.len(), 1, "{said}");
        Process::start(shell(cluster, &format!("exec {}", commands[0])))
    };
    let node = renew(&cluster);
    eventually("it knows its tenant again", LIMIT, || {
        let (done, text) = run(&cluster, "tercet tenant create default");
        check(done, || text)
    });
    cluster.wait_level("azure", "before", "SEALED", LIMIT);
    drop(node);
    assert!(cluster.stop().success());
    let mut up = renew(&cluster);
    eventually("its next event is SEALED", LIMIT, || check(up.output().contains("SEALED in"), || up.output()));
    assert!(up.stop().success(), "{}", up.output());
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn every_command_that_a_message_names_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Vec::new();
    for part in crate::SERVER_SOURCES.into_iter().chain([
        "client/src",
        "client/cli/src",
        "client/ui/src",
        "state-machine/src",
        "state-machine/kernel/src",
    ]) {
        sources(&root.join(part), &mut files);
    }
    for package in std::fs::read_dir(root.join("client/cli")).unwrap().flatten().map(|entry| entry.path()) {
        if package.join("Cargo.toml").exists() {
            sources(&package.join("src"), &mut files);
        }
    }
    let mut commands = BTreeSet::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let built = text.split("Command::new(\"").skip(1).map(|rest| rest.split('"').next().unwrap().to_owned());
        // Backticks come in pairs within a line of comment or a literal; an odd one elsewhere must not shift the rest.
        let named = text.split("\n\n").flat_map(commands_in);
        commands.extend(named.chain(built).filter(|command| command.starts_with("tercet")));
    }
    assert!(commands.len() > 30, "{commands:?}");
    let wrong: Vec<String> = commands.iter().filter_map(|command| complaint(command)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Why a command line is refused before its values matter.
fn complaint(command: &str) -> Option<String> {
    let mut words = command.split(' ');
    let program = words.next()?;
    // Whatever stands for a value becomes one that its flag takes.
    let is_value =
        |word: &str| word.contains(['{', '<', '.', '…']) || word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let value = |flag| match flag {
        "--month" => "2026-11",
        "cloud-fork" => "gcp",
        _ => "x1",
    };
    let words = command.split(' ').zip(words).map(|(before, word)| if is_value(word) { value(before) } else { word });
    let done = Command::new(programs::folder().join(program)).args(words).arg("--help").output().unwrap();
    (!done.status.success()).then(|| format!("{command}: {}", String::from_utf8_lossy(&done.stderr)))
}
