//! DNS failover as a stock resolver and BIND see it.

mod challenges;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};
use tercet_tests::process::Process;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);
/// Where `tercetd up` puts aws, azure and gcp.
const CLOUDS: [(&str, &str); 3] = [("aws", "127.0.1.1"), ("azure", "127.0.2.1"), ("gcp", "127.0.3.1")];

fn free_port() -> u16 {
    let ports = std::iter::repeat_with(tercet_tests::slots::port);
    ports.take(100).find(|port| UdpSocket::bind(("0.0.0.0", *port)).is_ok()).unwrap()
}

fn apply(cluster: &Cluster, text: &str) {
    let file = cluster.scratch().join("zone.toml");
    std::fs::write(&file, text).unwrap();
    cluster.cli().run(&["apply", "-f", file.to_str().unwrap()]).ok();
}

/// A host with an endpoint in each cloud, and the port on which nodes answer for it.
fn serve(cluster: &Cluster) -> u16 {
    let port = free_port();
    let endpoint = |(cloud, at)| {
        format!("[[endpoint]]\nname = '{cloud}'\nhost = 'www.shop.example'\ncloud = '{cloud}'\naddress = '{at}'\n")
    };
    apply(
        cluster,
        &format!("[[zone]]\nname = 'shop.example'\nport = {port}\nttl = '1s'\n{}", CLOUDS.map(endpoint).concat()),
    );
    port
}

fn dig(port: u16) -> String {
    let mut dig = Command::new("dig");
    dig.args(["@127.0.0.1", "-p", &port.to_string(), "+short", "+tries=1", "+time=2", "www.shop.example"]);
    String::from_utf8_lossy(&dig.output().unwrap().stdout).trim().to_owned()
}

/// BIND, with these options and zones, which asks nobody but the nodes.
fn named(cluster: &Cluster, nodes: u16, zones: &str) -> (Process, u16) {
    let (port, folder) = (free_port(), cluster.scratch());
    let forwarders = CLOUDS.map(|(_, at)| format!("{at} port {nodes};")).concat();
    let settings = format!(
        "options {{ listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; pid-file none; session-keyfile none; notify no;
           dnssec-validation no; forward only; forwarders {{ {forwarders} }}; query-source address 127.0.0.1; }};
         controls {{ }}; zone \".\" {{ type hint; file \"hints\"; }}; {zones}"
    );
    std::fs::write(folder.join("hints"), ". 3600 NS root.\nroot. 3600 A 127.0.0.1\n").unwrap();
    let file = folder.join(format!("named-{port}.conf"));
    std::fs::write(&file, settings).unwrap();
    let mut named = Command::new("named");
    named.current_dir(&folder).args(["-4", "-g", "-n", "1", "-c"]).arg(file);
    (Process::start(named), port)
}

fn has_bind() -> bool {
    !(tercet_needs::Need::Bind.lacks("dig") || tercet_needs::Need::Bind.lacks("named"))
}

/// BIND as the primary server of the zone. Its policy refuses updates of `denied.shop.example`.
fn primary(cluster: &Cluster, nodes: u16) -> (Process, u16) {
    let key = Command::new("tsig-keygen").arg("tercet").output().unwrap().stdout;
    std::fs::write(cluster.scratch().join("key"), key).unwrap();
    std::fs::write(cluster.scratch().join("zone"), "$TTL 1\n@ SOA ns me 1 60 60 600 1\n@ NS ns\nns A 127.0.0.1\n")
        .unwrap();
    let zone = r#"include "key"; zone "shop.example" { type primary; file "zone";
        update-policy { deny tercet name denied.shop.example ANY; grant tercet zonesub ANY; }; };"#;
    named(cluster, nodes, zone)
}

/// An entry of dns.toml.
fn rfc2136(cluster: &Cluster, zone: &str, port: u16) -> String {
    format!(
        "[[rfc2136]]\nzone = '{zone}'\nserver = '127.0.0.1:{port}'\nkey_file = {:?}\n",
        cluster.scratch().join("key")
    )
}

/// Waits until exactly these alerts of the DNS are active, each with a part of its message.
fn await_alerts(cluster: &Cluster, wanted: &[(&str, &str)]) {
    eventually("the alerts name each problem", LIMIT, || {
        let listed = cluster.cli().json(&["alert", "list"]);
        let alerts = listed["alerts"].as_array().unwrap().iter();
        let alerts = alerts.map(|alert| ["name", "says"].map(|field| alert[field].as_str().unwrap()));
        let alerts: Vec<_> = alerts.filter(|[name, _]| name.starts_with("dns.")).collect();
        let is = |[name, says]: &[&str; 2], (wanted, part): &(&str, &str)| name == wanted && says.contains(part);
        let all_raised = wanted.iter().all(|wanted| alerts.iter().any(|alert| is(alert, wanted)));
        let no_other = alerts.iter().all(|alert| wanted.iter().any(|wanted| is(alert, wanted)));
        check(all_raised && no_other, || format!("{alerts:?}"))
    });
}

#[test]
fn a_refused_record_and_a_silent_server_delay_no_failover_and_alerts_name_each_problem() {
    if !has_bind() {
        return;
    }
    let mut cluster = Cluster::small();
    let nodes = serve(&cluster);
    let (_primary, primary) = primary(&cluster, nodes);
    let (silent, taken) = (TcpListener::bind("127.0.0.1:0").unwrap(), TcpListener::bind("0.0.0.0:0").unwrap());
    let [silent_port, taken_port] = [&silent, &taken].map(|listener| listener.local_addr().unwrap().port());
    let records = "records = [{ name = 'denied', type = 'TXT', value = 'x' }]";
    apply(
        &cluster,
        &format!("zone = [{{ name = 'shop.example', {records} }}, {{ name = 'b.example', port = {taken_port} }}]"),
    );
    let entries = [("shop.example", silent_port), ("shop.exmaple", primary), ("shop.example", primary)];
    let entries = entries.map(|(zone, port)| rfc2136(&cluster, zone, port));
    let file = cluster.data_dir().join("dns.toml");
    std::fs::write(&file, entries.concat() + "[[rfc2136]]\nzoen = 'a'\n").unwrap();
    let unpublished = |zone: &str, port: u16| format!("dns.{zone}-at-127.0.0.1-{port}.unpublished");
    let refused = (&*unpublished("shop.example", primary), "all but denied.shop.example TXT");
    await_alerts(
        &cluster,
        &[
            refused,
            (&unpublished("shop.example", silent_port), "no answer in 10s"),
            (&unpublished("shop.exmaple", primary), "zone shop.exmaple is not declared"),
            ("dns.toml.invalid", "line 14: unknown field `zoen`"),
            (&format!("dns.port-{taken_port}.unbound"), "cannot serve DNS for b.example"),
        ],
    );
    assert_eq!(dig(primary).lines().count(), 3);

    let killed = Instant::now();
    cluster.kill_cloud("azure");
    eventually("BIND leaves the killed cloud", Duration::from_secs(10), || {
        let told = dig(primary);
        check(told.lines().count() == 2 && !told.contains(CLOUDS[1].1), || told.clone())
    });
    eprintln!("BIND moved {:?} after the kill", killed.elapsed());

    drop(taken);
    std::fs::write(&file, &entries[2]).unwrap();
    await_alerts(&cluster, &[refused]);
    for (port, status) in [(nodes, "NOERROR"), (taken_port, "REFUSED")] {
        let mut dig = Command::new("dig");
        let reply = dig.args([&format!("@{}", CLOUDS[0].1), "-p", &port.to_string(), "www.shop.example"]).output();
        let reply = String::from_utf8(reply.unwrap().stdout).unwrap();
        assert!(reply.contains(status), "a zone is answered on its own port only: {reply}");
    }
}

#[test]
fn a_resolver_and_a_name_server_leave_a_cloud_that_was_killed() {
    if !has_bind() {
        return;
    }
    let mut cluster = Cluster::small();
    let (cli, nodes) = (cluster.cli(), serve(&cluster));
    let ((_resolver, resolver), (_primary, primary)) = (named(&cluster, nodes, ""), primary(&cluster, nodes));
    std::fs::write(cluster.data_dir().join("dns.toml"), rfc2136(&cluster, "shop.example", primary)).unwrap();
    let answers = |port, wanted: &[&str]| {
        eventually("the answer moves", LIMIT, || {
            let told = dig(port);
            check(!told.is_empty() && told.lines().all(|line| wanted.contains(&line)), || told.clone())
        });
    };
    cli.run(&["route", "shift", "100%", "--to", "azure"]).ok();
    [resolver, primary].into_iter().for_each(|port| answers(port, &[CLOUDS[1].1]));

    let killed = Instant::now();
    cluster.kill_cloud("azure");
    answers(resolver, &[CLOUDS[0].1, CLOUDS[2].1]);
    eprintln!("the resolver moved {:?} after the kill, with a ttl of 1 s and down_after 3 s", killed.elapsed());
    answers(primary, &[CLOUDS[0].1, CLOUDS[2].1]);

    assert!(cli.run(&["status"]).text().contains("two clouds see azure as down"));
    let missed =
        cli.run(&["event", "submit", "--id", "a", "--payload", "1", "--wait", "sealed", "--timeout", "1h"]).expect(6);
    assert!(missed.stderr.contains("needs all three clouds"), "{}", missed.stderr);
    let (certificate, trust) = (cluster.scratch().join("down.cert"), cluster.data_dir().join("trust.json"));
    cli.run(&["history", "outage", "azure", "--certificate", certificate.to_str().unwrap()]).ok();
    cli.run(&["verify", certificate.to_str().unwrap(), "--trust", trust.to_str().unwrap()]).ok();
}

#[test]
fn a_publisher_outside_follows_two_clouds_and_only_nodes_overwrite_a_higher_serial() {
    if !has_bind() {
        return;
    }
    let mut cluster = Cluster::small();
    let (cli, nodes) = (cluster.cli(), serve(&cluster));
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    liar.replace(r"127\.0\.2\.1", "192.0.2.66");
    let ((_primary, primary), file) = (primary(&cluster, nodes), cluster.scratch().join("outside.toml"));
    std::fs::write(&file, rfc2136(&cluster, "shop.example", primary)).unwrap();
    let publish = ["route", "publish", "-f", file.to_str().unwrap()];
    let once = || liar.cli.run(&[&publish[..], &["--once"]].concat());
    let answers = |wanted: &[&str]| {
        eventually("the answer moves", LIMIT, || {
            let told = dig(primary);
            assert!(!told.contains("192.0.2.66"), "{told}");
            check(told.lines().count() == wanted.len() && wanted.iter().all(|it| told.contains(it)), || told.clone())
        });
    };
    eventually("BIND takes the zone", LIMIT, || {
        let run = once();
        check(run.code == 0, || run.text() + &run.stderr)
    });
    answers(&CLOUDS.map(|(_, at)| at));
    let mut running = liar.cli.start(&publish);
    cli.run(&["route", "pin", "www.shop.example", "--to", "azure"]).ok();
    answers(&[CLOUDS[1].1]);
    assert!(running.stop().success() && running.output().contains("published shop.example"), "{}", running.output());

    let (script, marker) = (cluster.scratch().join("update"), "_tercet.shop.example");
    let update = format!("update delete {marker} TXT\nupdate add {marker} 1 TXT \"serial=999999 A:www\"");
    std::fs::write(&script, format!("server 127.0.0.1 {primary}\nzone shop.example\n{update}\nsend\n")).unwrap();
    assert!(
        Command::new("nsupdate").arg("-k").arg(cluster.scratch().join("key")).arg(script).status().unwrap().success()
    );
    cli.run(&["route", "pin", "www.shop.example", "--to", "gcp"]).ok();
    assert!(once().expect(3).text().contains("serial 999999"));
    answers(&[CLOUDS[1].1]);

    cluster.kill_cloud("azure");
    let undecided = liar.cli.run(&[&publish[..], &["--once", "--timeout", "6s"]].concat()).expect(4);
    assert!(undecided.stderr.contains("the clouds disagree"), "{}", undecided.stderr);
    std::fs::copy(&file, cluster.data_dir().join("dns.toml")).unwrap();
    answers(&[CLOUDS[2].1]);
}

#[test]
fn a_dead_endpoint_leaves_the_answers_and_the_drill_measures_the_loss_of_a_cloud() {
    let cluster = Cluster::small();
    let (cli, history) = (cluster.cli(), cluster.scratch());
    serve(&cluster);
    let mut idle = Vec::new();
    for ((cloud, at), status) in [(CLOUDS[0], "200 OK"), (CLOUDS[2], "503 Unavailable")] {
        let port = http_server(at, status, 0, "plain text");
        // The drill can pause a node between its connection and its request, which must not block the other clouds' probes.
        idle.push(TcpStream::connect((at, port)).unwrap());
        apply(&cluster, &format!("[[endpoint]]\nname = '{cloud}'\nprobe = 'http://:{port}/'"));
    }
    eventually("gcp's endpoint leaves", LIMIT, || {
        let shares = cli.json(&["route", "show"])["hosts"][0]["shares"].clone();
        check(shares[0]["permille"] == 500 && shares[2]["health"] == "down", || shares.to_string())
    });

    let drill = ["drill", "cloud-loss", "azure", "--history", history.to_str().unwrap()];
    assert!(cli.run(&drill).expect(2).stderr.contains("say --yes"));
    let report = cli.json(&[&drill[..], &["--yes"]].concat());
    eprintln!("{report}");
    cli.run(&["event", "submit", "--id", "back", "--payload", "1", "--wait", "sealed"]).ok();
    assert!(
        report["gaps"]["dns"]["ms"].as_u64() > Some(2_000) && report["gaps"]["events"]["ended"] == true,
        "{report}"
    );
    assert_eq!(cli.json(&["drill", "list", "--history", history.to_str().unwrap()])["cloudLosses"][0], report);
}

/// An HTTP server on a loopback address that answers after a delay, and sends its body in two parts. Returns its port.
fn http_server(address: &str, status: &'static str, delay_ms: u64, body: &'static str) -> u16 {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let _ = stream.read(&mut [0; 1024]);
                std::thread::sleep(Duration::from_millis(delay_ms));
                let (first, rest) = body.split_at(3);
                let chunks = format!("3\r\n{first}\r\n{:x}\r\n{rest}\r\n0\r\n\r\n", rest.len());
                let _ = stream
                    .write_all(format!("HTTP/1.1 {status}\r\ntransfer-encoding: chunked\r\n\r\n{chunks}").as_bytes());
            });
        }
    });
    port
}

#[test]
fn a_degraded_status_halves_an_endpoints_share_and_an_unhealthy_one_ends_it() {
    let cluster = Cluster::small();
    serve(&cluster);
    let bodies = [r#"{"status":"healthy"}"#, r#"{"status":"degraded"}"#, r#"{"status":"unhealthy"}"#];
    let endpoints = CLOUDS.into_iter().zip(bodies).map(|((cloud, at), body)| {
        format!("[[endpoint]]\nname = '{cloud}'\nprobe = 'http://:{}/'\n", http_server(at, "200 OK", 0, body))
    });
    apply(&cluster, &String::from_iter(endpoints));
    eventually("the shares follow the statuses", LIMIT / 2, || {
        let shares = cluster.cli().json(&["route", "show"])["hosts"][0]["shares"].clone();
        check([0, 1, 2].map(|at| shares[at]["permille"].as_u64().unwrap()) == [666, 333, 0], || shares.to_string())
    });
}

#[test]
fn the_adaptive_policy_moves_answers_from_slow_endpoints_to_the_fast_one() {
    let cluster = Cluster::small();
    let (cli, port) = (cluster.cli(), serve(&cluster));
    let mut file = "[[zone]]\nname = 'shop.example'\ndown_after = '1s'\n".to_owned();
    for ((cloud, at), delay_ms) in CLOUDS.into_iter().zip([5, 210, 600]) {
        let port = http_server(at, "200 OK", delay_ms, r#"{"load":0.1}"#);
        file += &format!("[[endpoint]]\nname = '{cloud}'\nprobe = 'http://:{port}/'\n");
    }
    apply(&cluster, &format!("{file}[[route]]\nname = 'www.shop.example'\npolicy = 'adaptive'\n"));
    let shares = || {
        let shares = cli.json(&["route", "show"])["hosts"][0]["shares"].clone();
        [0, 1, 2].map(|at| shares[at]["permille"].as_u64().unwrap())
    };
    eventually("both slow weights are halved twice", 2 * LIMIT, || {
        let shares = shares();
        check(shares[0] >= 666, || format!("{shares:?}"))
    });
    let shown = cli.run(&["route", "show"]).text();
    assert!(shown.contains("adaptive weights") && shown.contains("of its weight (slow: "), "{shown}");
    if has_bind() {
        let mut dig = Command::new("dig");
        dig.args([&format!("@{}", CLOUDS[0].1), "-p", &port.to_string(), "+short"]).args(["www.shop.example"; 30]);
        let answers = String::from_utf8(dig.output().unwrap().stdout).unwrap();
        assert!(answers.lines().filter(|line| *line == CLOUDS[0].1).count() > 15, "{answers}");
    }

    apply(&cluster, "[[route]]\nname = 'www.shop.example'\npolicy = 'static'\n");
    eventually("the weights are deleted", LIMIT, || {
        let weights = cli.run(&["get", "weight", "gcp", "-o", "json"]).json();
        check(shares() == [333; 3] && weights["spec"].is_null(), || weights.to_string())
    });
}

#[test]
fn a_tenant_administrator_routes_a_service_and_reports_its_requests() {
    let cluster = Cluster::small();
    let (cli, folder) = (cluster.cli(), cluster.data_dir());
    apply(&cluster, "tenant = [{ name = 'shop' }]\nzone = [{ name = 'shop.example', port = 0, tenants = ['shop'] }]");
    cli.run(&["account", "create", "ann", "--right", "shop=tenant-admin"]).ok();
    let token = cli.json(&["token", "create", "laptop", "--account", "ann"])["token"].clone();
    tercet::tenants::write_secret(&folder.join("ann.token"), token.as_str().unwrap().as_bytes()).unwrap();
    let context = std::fs::read_to_string(folder.join("context.toml")).unwrap();
    std::fs::write(folder.join("ann.toml"), context.replace("admin.token", "ann.token")).unwrap();
    let (ann, key) = (Cli::with_context(folder.join("ann.toml")), folder.join("accounts/ann.key"));
    let signed = |words: &[&str]| ann.run(&[words, &["--account-key", key.to_str().unwrap()]].concat());

    let file = cluster.scratch().join("shop.toml");
    let route = "route = [{ name = 'www.shop.example', service = 'shop/web' }]";
    std::fs::write(&file, format!("service = [{{ name = 'shop/web', tier = 'bronze' }}]\n{route}")).unwrap();
    for _ in 0..2 {
        signed(&["apply", "-f", file.to_str().unwrap()]).ok();
    }
    eventually("ann sees her route", LIMIT, || {
        let shown = ann.run(&["route", "explain"]);
        check(shown.code == 0 && shown.text().contains("no replica of shop/web"), || shown.stderr.clone())
    });
    signed(&["delete", "route", "www.shop.example"]).ok();
    signed(&["apply", "-f", file.to_str().unwrap()]).ok();

    let report = ["service", "report", "shop/web", "--requests", "1200", "--errors", "3", "--latency"];
    assert!(ann.run(&[&report[..], &["50ms=1100,1s=1197"]].concat()).expect(2).stderr.contains("not cumulatively"));
    let sent = ann.json(&[&report[..], &["50ms=1100,0.25s=97"]].concat());
    assert_eq!(sent["clouds"].as_array().unwrap().len(), 3, "{sent}");
    let hour = &ann.json(&["service", "compliance", "shop/web"])["reported"][1];
    assert_eq!([&hour["requests"], &hour["p95Ms"], &hour["errorsPpm"]], [1_200, 250, 2_500]);
    assert!(ann.run(&["service", "compliance", "shop/web"]).text().contains("250 ms"));
}
