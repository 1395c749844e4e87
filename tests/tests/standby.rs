//! Agents and standbys: their reports are accurate, their credentials are their own, and mistakes show before a failover.

use serde_json::Value;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tercet::agent::AgentKey;
use tercet::files::{Readers, replace};
use tercet_core::agents::{Report, Standing};
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::{Hash, HolderId, LeaseId, TenantId};
use tercet_core::time::WallMillis;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);

/// Starts an agent that stands for the role `primary` and says in a file how far it is.
fn start(cluster: &Cluster, id: &str, weight: &str, progress: &str) -> Process {
    cluster.cli().json(&["agent", "create", id, "--weight", weight]);
    std::fs::write(progress_of(cluster, id), progress).unwrap();
    let config = cluster.scratch().join(format!("{id}.toml"));
    let role = format!("[[role]]\nname = \"primary\"\nepoch_file = \"{id}.progress\"\n");
    std::fs::write(&config, format!("id = {id:?}\nstate_dir = {id:?}\nreport_every = \"500ms\"\n{role}")).unwrap();
    cluster.cli().start(&["agent", "run", config.to_str().unwrap()])
}

fn progress_of(cluster: &Cluster, id: &str) -> PathBuf {
    cluster.scratch().join(format!("{id}.progress"))
}

/// Who would lead if the role were free now.
fn elected(cluster: &Cluster) -> Value {
    let url = cluster.leader_url("aws");
    cluster.api().get(&format!("{url}/federation/leader?tenant=default&lease=primary")).send().ok()["elected"].clone()
}

#[test]
fn who_is_behind_or_does_not_say_how_far_it_is_does_not_lead() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    // Somebody who is no agent holds it meanwhile.
    let _holder = cli.start(&["role", "run", "primary", "--candidate", "ada", "--", "sleep", "600"]);
    eventually("somebody holds the role", LIMIT, || {
        let shown = cli.json(&["role", "show", "primary"]);
        check(shown["holderIdentity"] == "ada", || shown.to_string())
    });
    let _lagging = start(&cluster, "lagging", "5", "0/3000100\n");
    let _ahead = start(&cluster, "ahead", "1", "0/3000900\n");
    let unsure = start(&cluster, "unsure", "9", "3E11FA47-71CA-11E1-9E33-C80AA9429562:1-77\n");
    let listed = eventually("all have reported", LIMIT, || {
        let listed = cli.json(&["agent", "list", "--cloud", "aws"]);
        let agents = listed["agents"].as_array().expect("a list");
        let ready = agents.iter().filter(|agent| agent["standing"][0]["ready"] == true).count();
        let said = agents.iter().filter(|agent| agent["unready"]["primary"].is_string()).count();
        check((ready, said) == (2, 1), || listed.to_string()).map(|()| agents.clone())
    });
    let epochs: Vec<_> = listed.iter().map(|agent| agent["standing"][0]["epoch"].as_u64()).collect();
    assert_eq!(epochs, [Some(0x300_0900), Some(0x300_0100), Some(0)]);
    assert_eq!(elected(&cluster), "ahead");
    let unready = &listed[2];
    assert_eq!((&unready["agent"], &unready["standing"][0]["ready"]), (&"unsure".into(), &false.into()));
    assert_eq!(unready["standing"][0]["owns"], Value::Null, "{unready}");
    let text = cli.run(&["agent", "list", "--cloud", "aws"]).text();
    assert!(text.contains("not ready: epoch_file holds a MySQL GTID set"), "{text}");
    assert!(unsure.output().contains("write how many transactions it has"), "{}", unsure.output());

    std::fs::write(progress_of(&cluster, "unsure"), "0/3000A00").unwrap();
    eventually("it leads once it says how far it is", LIMIT, || {
        let elected = elected(&cluster);
        check(elected == "unsure", || elected.to_string())
    });

    // Who is no agent hands over to nobody, and that is said at once.
    for (to, why) in
        [("ahead", "ada holds primary but is not an agent"), ("bob", "bob is not a live agent of role primary")]
    {
        let refused = cli.run(&["role", "handover", "primary", "--to", to]).expect(3);
        assert!(refused.stderr.contains(why) && refused.stderr.contains("tercet role run"), "{}", refused.stderr);
    }
}

#[test]
fn a_role_is_handed_to_an_agent_that_is_far_behind_only_by_force() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    let reports = |epochs: [u64; 2], leader: usize| {
        eventually("both epochs are reported", LIMIT, || {
            let listed = cli.json(&["agent", "list"]);
            let of = |at: usize| listed["agents"][at]["standing"][0].clone();
            let is_so = (0..2).all(|at| of(at)["epoch"] == epochs[at] && of(at)["ready"] == true);
            check(is_so && of(leader)["owns"].is_object(), || listed.to_string())
        });
    };
    let first = start(&cluster, "a", "1", "10");
    eventually("the first one leads", LIMIT, || check(first.output().contains("fencing token"), || first.output()));
    let _second = start(&cluster, "b", "1", "10");
    // The leader goes on writing, and its standby does not follow.
    std::fs::write(progress_of(&cluster, "a"), "5000").unwrap();
    reports([5000, 10], 0);
    let (handover, prefer) = (["role", "handover", "primary", "--to", "b"], ["role", "prefer", "primary", "b"]);
    let refused = std::thread::scope(|scope| {
        [&handover[..], &prefer].map(|command| scope.spawn(|| cli.run(command))).map(|it| it.join().unwrap())
    });
    for refused in refused {
        let said = refused.expect(3).stderr;
        assert!(said.contains("its epoch is 10, and it did not reach the epoch of a (5000)"), "{said}");
    }
    assert_eq!(cli.json(&["role", "show", "primary"])["preferredHolder"], Value::Null);
    assert_eq!(cli.json(&[&handover[..], &["--force"]].concat())["to"], "b");
    reports([5000, 10], 1);
    assert_eq!(cli.json(&["role", "handover", "primary", "--to", "a"])["to"], "a", "one that is ahead needs no force");
}

#[test]
fn agents_keep_their_own_secrets_and_follow_replaced_credentials() {
    let cluster = Cluster::small();
    let (cli, agents) = (cluster.cli(), cluster.data_dir().join("agents"));
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    let agent = start(&cluster, "ada", "1", "1");
    let secret = |name: &str| cli.json(&["get", "agent", name])["spec"]["secret"].as_str().unwrap().to_owned();
    let before = secret("default/ada");
    // An earlier version did not record whose key it is.
    std::fs::remove_file(agents.join("ada.tenant")).unwrap();
    cli.json(&["tenant", "create", "bank"]);
    cli.json(&["agent", "create", "ada", "--tenant", "bank"]);
    cli.json(&["agent", "create", "ada", "--weight", "2"]);
    assert_eq!(secret("default/ada"), before);
    assert_ne!(secret("bank/ada"), before);

    eventually("it runs", LIMIT, || check(agent.output().contains("fencing token"), || agent.output()));
    std::fs::remove_file(agents.join("ada.json")).unwrap();
    cli.json(&["agent", "create", "ada"]);
    assert_ne!(secret("default/ada"), before);
    std::fs::write(progress_of(&cluster, "ada"), "2").unwrap();
    eventually("it reports with the new secret", LIMIT, || {
        let listed = cli.json(&["agent", "list"]);
        check(listed["agents"][0]["standing"][0]["epoch"] == 2, || format!("{listed}\n{}", agent.output()))
    });
}

#[test]
fn a_device_is_not_enrolled_under_the_name_of_an_existing_account_or_agent() {
    let cluster = Cluster::small();
    let (cli, out) = (cluster.cli(), cluster.scratch().join("out"));
    cli.json(&["account", "create", "device-team"]);
    cli.json(&["agent", "create", "db-1"]);
    for (device, taken) in [("team", "account device-team"), ("db-1", "agent default/db-1")] {
        let said =
            cli.run(&["device", "enrol", device, "--in", "aws", "--out", out.to_str().unwrap()]).expect(3).stderr;
        assert!(said.contains(&format!("{taken} already exists")) && !out.exists(), "{said}");
    }
}

#[test]
fn a_running_agent_follows_a_replaced_ca_file_and_token_file() {
    let cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), |name: &str| cluster.data_dir().join(name));
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    cli.json(&["agent", "create", "ada"]);
    let context = std::fs::read_to_string(file("context.toml")).unwrap();
    let context = context.replace("ca/client.pem", "own.pem").replace("admin.token", "own.token");
    std::fs::write(file("own.toml"), context).unwrap();
    let put = |name: &str, bytes: &[u8]| replace(&file(name), bytes, Readers::Owner).unwrap();
    put("own.pem", &std::fs::read(file("ca/peer.pem")).unwrap());
    put("own.token", b"expired");
    let config = cluster.scratch().join("ada.toml");
    std::fs::write(&config, "id = 'ada'\nreport_every = '500ms'\nlisten = '127.0.0.1:0'\n[[role]]\nname = 'primary'\n")
        .unwrap();
    let agent = Cli::with_context(file("own.toml")).start(&["agent", "run", config.to_str().unwrap()]);
    let says = |text: &str| eventually(text, LIMIT, || check(agent.output().contains(text), || agent.output()));
    says("its certificate");
    let output = agent.output();
    let address = output.split_once("http://").and_then(|(_, rest)| rest.lines().next()).unwrap();
    let accepts = |token: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET /roles HTTP/1.0\r\nauthorization: Bearer {token}\r\n\r\n").unwrap();
        std::io::read_to_string(stream).unwrap().split(' ').nth(1) == Some("200")
    };
    let token = std::fs::read_to_string(file("admin.token")).unwrap();
    assert_eq!(["expired", token.trim()].map(accepts), [true, false]);

    put("own.pem", &std::fs::read(file("ca/client.pem")).unwrap());
    says("accepts reports again");
    put("own.token", token.as_bytes());
    says("leads with fencing token");
    assert_eq!(["expired", token.trim()].map(accepts), [false, true]);
}

#[test]
fn an_agent_closes_connections_without_the_token_to_make_room() {
    let cluster = Cluster::small();
    let (cli, config) = (cluster.cli(), cluster.scratch().join("ada.toml"));
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    cli.json(&["agent", "create", "ada"]);
    std::fs::write(&config, "id = 'ada'\nlisten = '127.0.0.1:0'\n[[role]]\nname = 'primary'\n").unwrap();
    let agent = cli.start(&["agent", "run", config.to_str().unwrap()]);
    let address = eventually("the agent listens", LIMIT, || {
        let output = agent.output();
        output
            .split_once("http://")
            .and_then(|(_, rest)| Some(rest.split_once('\n')?.0.to_owned()))
            .ok_or(output.clone())
    });
    let connect = || TcpStream::connect(&address).unwrap();
    let status = |mut stream: &TcpStream, token: &str| {
        let (request, mut answer) =
            (format!("GET /roles HTTP/1.1\r\nauthorization: Bearer {token}\r\n\r\n"), [0; 4096]);
        let size = stream.write_all(request.as_bytes()).and_then(|()| stream.read(&mut answer)).ok()?;
        String::from_utf8_lossy(&answer[..size]).split(' ').nth(1)?.parse::<u16>().ok()
    };
    let token = std::fs::read_to_string(cluster.data_dir().join("admin.token")).unwrap();
    let (token, known, refused) = (token.trim(), connect(), connect());
    assert_eq!([status(&known, token), status(&refused, "guess")], [Some(200), Some(401)]);

    let _idle = Vec::from_iter((0..256).map(|_| connect()));
    assert_eq!(status(&connect(), token), Some(200));
    assert_eq!([status(&known, token), status(&refused, "guess")], [Some(200), None]);
}

#[test]
fn an_agent_is_heard_though_its_clock_was_put_back_since_its_last_start() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    cli.json(&["agent", "create", "ada"]);
    // Signed reports have counters of their own, which the report below would not raise.
    std::fs::remove_file(cluster.data_dir().join("agents/ada.key")).unwrap();
    // What an earlier start said whose clock was four minutes ahead.
    let key = AgentKey::read(&cluster.data_dir().join("agents/ada.json")).unwrap();
    let trust = std::fs::read(cluster.data_dir().join("trust.json")).unwrap();
    let trust: TrustBundle = serde_json::from_slice(&trust).unwrap();
    let ahead = (SystemTime::now() + Duration::from_secs(240)).duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let report = Report {
        tenant: TenantId::new("default").unwrap(),
        agent: HolderId::new("ada").unwrap(),
        boot: ahead,
        sequence: 7,
        sent_at: WallMillis(ahead),
        standing: vec![Standing { lease: LeaseId::new("primary").unwrap(), epoch: 0, ready: false, owns: None }],
        mac: Hash([0; 32]),
    };
    let report = serde_json::to_value(report.sign(&trust.genesis.fed_id(), &key.secret)).unwrap();
    for cloud in CLOUDS {
        let url = format!("{}/federation/consensus", cluster.leader_url(cloud));
        cluster.api().post(&url).json(&report).send().ok();
    }
    let agent = start(&cluster, "ada", "1", "1");
    for cloud in CLOUDS {
        eventually(&format!("{cloud} hears it"), LIMIT, || {
            let listed = cli.json(&["agent", "list", "--cloud", cloud]);
            check(listed["agents"][0]["standing"][0]["epoch"] == 1, || format!("{listed}\n{}", agent.output()))
        });
    }
    assert!(!agent.output().contains("another process"), "{}", agent.output());
}

#[test]
fn control_characters_in_arguments_are_escaped_in_errors() {
    let hostile = "a\u{1b}[2J\u{202e}\nerror: forged";
    // Refused by the argument parser, and by the command.
    for command in [&["role", "show", hostile][..], &["role", "list", "--context", hostile]] {
        for format in ["table", "json"] {
            let said = Cli::offline().run(&[command, &["-o", format]].concat()).expect(2).stderr;
            assert!(said.contains(r"\u202e") && !said.contains(['\u{1b}', '\u{202e}']), "{said:?}");
            assert!(!said.contains("\nerror: forged"), "{said:?}");
        }
    }
}

#[test]
fn a_typo_in_the_command_of_a_standby_shows_at_once() {
    let refused = Cli::offline().run(&["role", "run", "primary", "--", "./srve", "--port", "8080"]).expect(2);
    assert!(refused.stderr.contains("cannot run") && refused.stderr.contains("./srve"), "{}", refused.stderr);
}

#[test]
fn a_ready_check_and_a_guarded_command_end_with_the_process_that_started_them() {
    use tercet_tests::process::{is_alive, signal};
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.json(&["role", "create", "primary", "--lease", "10s"]);
    let _holder = cli.start(&["role", "run", "primary", "--candidate", "ada", "--", "sleep", "600"]);
    eventually("ada holds the role", LIMIT, || {
        let shown = cli.json(&["role", "show", "primary"]);
        check(shown["holderIdentity"] == "ada", || shown.to_string())
    });
    let [checking, guarded, config] = ["checking", "guarded", "web.toml"].map(|name| cluster.scratch().join(name));
    let hook = format!("sleep 600 & echo $! > {}; wait", checking.display());
    let role = format!("[[role]]\nname = \"primary\"\nready = [\"sh\", \"-c\", {hook:?}]\n");
    std::fs::write(&config, format!("id = \"web\"\nstate_dir = \"web\"\n{role}")).unwrap();
    cli.json(&["agent", "create", "web"]);
    let agent = cli.start(&["agent", "run", config.to_str().unwrap()]);
    let command = format!("echo $$ > {}; exec sleep 600", guarded.display());
    let guard = cli.start(&["guard", "primary", "--candidate", "ada", "--", "sh", "-c", &command]);
    for (parent, file) in [(agent, checking), (guard, guarded)] {
        let pid: i32 = eventually("the command runs", LIMIT, || {
            std::fs::read_to_string(&file).unwrap_or_default().trim().parse().map_err(|_| parent.output())
        });
        signal(parent.pid(), nix::sys::signal::Signal::SIGKILL);
        eventually("the command has ended", LIMIT, || check(!is_alive(pid), || format!("process {pid} still runs")));
    }
}

#[test]
fn an_agent_without_a_key_gets_one_and_keeps_its_settings() {
    let cluster = Cluster::small();
    let (cli, file) = (cluster.cli(), cluster.scratch().join("old.toml"));
    cli.json(&["agent", "create", "new"]);
    let spec = |name: &str| cli.json(&["get", "agent", name])["spec"].take();
    assert!(spec("default/new")["key"].is_string());
    // An agent as an earlier version declared it: with a secret, and without a key.
    let old = format!("agent = [{{ name = \"default/old\", weight = 7, secret = {} }}]", spec("default/new")["secret"]);
    std::fs::write(&file, old).unwrap();
    cli.json(&["apply", "-f", file.to_str().unwrap()]);
    let mut expected = spec("default/old");
    for is_added in [true, false] {
        assert_eq!(cli.json(&["agent", "create", "old", "--add-key"])["added"], is_added);
    }
    let key = tercet::context::read_signing_key(&cluster.data_dir().join("agents/old.key")).unwrap();
    expected["key"] = key.public().to_string().into();
    assert_eq!(spec("default/old"), expected);
}
