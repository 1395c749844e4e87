//! People reach a cloud that works, by a stock resolver.

use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);
/// Where `tercetd up` puts aws, azure and gcp.
const CLOUDS: [(&str, &str); 3] = [("aws", "127.0.1.1"), ("azure", "127.0.2.1"), ("gcp", "127.0.3.1")];

fn free_port() -> u16 {
    let ports = std::iter::repeat_with(|| TcpListener::bind("0.0.0.0:0").unwrap().local_addr().unwrap().port());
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

#[test]
fn a_resolver_and_a_name_server_leave_a_cloud_that_was_killed() {
    if ["dig", "named"].iter().any(|program| Command::new(program).arg("-v").output().is_err()) {
        return eprintln!("skipped: no dig or no BIND here; .ci/setup installs them");
    }
    let mut cluster = Cluster::small();
    let (cli, nodes, key) = (cluster.cli(), serve(&cluster), cluster.scratch().join("key"));
    std::fs::write(&key, Command::new("tsig-keygen").arg("tercet").output().unwrap().stdout).unwrap();
    std::fs::write(cluster.scratch().join("zone"), "$TTL 1\n@ SOA ns me 1 60 60 600 1\n@ NS ns\nns A 127.0.0.1\n")
        .unwrap();
    let zone = r#"include "key"; zone "shop.example" { type primary; file "zone"; allow-update { key tercet; }; };"#;
    let ((_resolver, resolver), (_primary, primary)) = (named(&cluster, nodes, ""), named(&cluster, nodes, zone));
    let publish = format!("[[rfc2136]]\nzone = 'shop.example'\nserver = '127.0.0.1:{primary}'\nkey_file = {key:?}\n");
    std::fs::write(cluster.data_dir().join("dns.toml"), publish).unwrap();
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
fn a_dead_endpoint_leaves_the_answers_and_the_drill_measures_the_loss_of_a_cloud() {
    let cluster = Cluster::small();
    let (cli, history) = (cluster.cli(), cluster.scratch());
    serve(&cluster);
    for ((cloud, at), status) in [(CLOUDS[0], "200 OK"), (CLOUDS[2], "503 Unavailable")] {
        let listener = TcpListener::bind((at, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let _ =
                    stream.read(&mut [0; 1024]).and(write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n"));
            }
        });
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
