//! Nothing that one cloud holds or receives opens the other two, and `tercet doctor` leads a cluster with old credentials there.

use crate::machines::{LIMIT, Machines, shell};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use tercet::files::{self, Readers};
use tercet_core::wire::sha256;
use tercet_tests::config::address;
use tercet_tests::wait::check;
use tercet_tests::{Api, CLOUDS, Cli, eventually, programs};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Stands in for the API of aws-1 with that node's certificate, and records every byte that clients send to it.
fn record(machine: &Path, node: SocketAddr, runtime: &tokio::runtime::Runtime) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let certificate = |file: &str| CertificateDer::from_pem_file(machine.join(file)).unwrap();
    let key = PrivateKeyDer::from_pem_file(machine.join("nodes/aws-1/client.key")).unwrap();
    let server = rustls::ServerConfig::builder_with_provider(tercet_api::tls::provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let server = Arc::new(server.with_single_cert(vec![certificate("nodes/aws-1/client.pem")], key).unwrap());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate("ca/client.pem")).unwrap();
    let client = Arc::new(
        rustls::ClientConfig::builder_with_provider(tercet_api::tls::provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth(),
    );
    let listener = runtime.block_on(TcpListener::bind((node.ip(), 0))).unwrap();
    let (address, received) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
    let noted = received.clone();
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (server, client, noted) = (server.clone(), client.clone(), noted.clone());
            tokio::spawn(async move {
                let (mut requests, mut answers) =
                    tokio::io::split(tokio_rustls::TlsAcceptor::from(server).accept(stream).await?);
                let connector = tokio_rustls::TlsConnector::from(client);
                let to_node = connector.connect(ServerName::from(node.ip()), TcpStream::connect(node).await?).await?;
                let (mut from_node, mut to_node) = tokio::io::split(to_node);
                tokio::spawn(async move { tokio::io::copy(&mut from_node, &mut answers).await });
                let mut buffer = vec![0; 1 << 16];
                while let read @ 1.. = requests.read(&mut buffer).await? {
                    noted.lock().unwrap().extend(&buffer[..read]);
                    to_node.write_all(&buffer[..read]).await?;
                    to_node.flush().await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    (address, received)
}

fn write(path: &Path, text: &str) {
    files::replace(path, text.as_bytes(), Readers::Owner).unwrap();
}

/// The administrator's context with another token file.
fn context_with(machines: &Machines, token_file: &str) -> Cli {
    let (text, path) = (read(&machines.dir.join("context.toml")), machines.dir.join(format!("{token_file}.toml")));
    write(&path, &text.replace("admin.token", token_file));
    Cli::with_context(path)
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap()).trim().to_owned()
}

/// The text of each file below a folder, with its name.
fn files_of(folder: &Path) -> Vec<(String, String)> {
    let of_entry = |entry: std::io::Result<std::fs::DirEntry>| match entry.unwrap().path() {
        path if path.is_dir() => files_of(&path),
        // A running node may have deleted it.
        path => Vec::from_iter(
            std::fs::read(&path).map(|it| (path.display().to_string(), String::from_utf8_lossy(&it).into())),
        ),
    };
    folder.read_dir().unwrap().flat_map(of_entry).collect()
}

#[test]
fn the_files_of_a_node_and_all_that_it_received_open_no_operation_at_the_other_clouds() {
    let machines = Machines::start(|_| {});
    let (dir, aws) = (&machines.dir, machines.folder("aws"));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let node = address(&machines.config, "aws-1", "client_addr");
    let (api, (relay, received)) = (Api::new(dir), record(&aws, node, &runtime));
    write(&dir.join("context.toml"), &read(&dir.join("context.toml")).replace(&node.to_string(), &relay.to_string()));

    // Every way to get a token, and a client with each.
    let cli = machines.administer();
    cli.run(&["account", "create", "ann", "--right", "*=tenant-admin"]).ok();
    write(&dir.join("ann.token"), &cli.run(&["token", "create", "laptop", "--account", "ann"]).ok().text());
    let (device, recovered) = (dir.join("rack"), context_with(&machines, "recovered.token"));
    cli.run(&["device", "enrol", "rack", "--in", "aws", "--out", device.to_str().unwrap()]).ok();
    machines.recover(&recovered);
    for cli in [&cli, &recovered, &context_with(&machines, "ann.token"), &Cli::new(&device)] {
        cli.run(&["status"]).ok();
    }
    cli.run(&["event", "submit", "--id", "order", "--payload", "{}", "--wait", "sealed"]).ok();
    cli.run(&["doctor"]);

    let received = String::from_utf8_lossy(&received.lock().unwrap()).into_owned();
    let mut loot: BTreeSet<String> =
        received.lines().filter_map(|line| Some(line.split_once("authorization: Bearer ")?.1.to_owned())).collect();
    assert!(loot.len() >= 6, "four tokens and two passes: {loot:?}");
    for value in &loot {
        api.get(&format!("https://{node}/v1/status")).token(value).send().ok();
    }
    let held = files_of(&aws);
    for file in [dir.join("admin.token"), dir.join("ann.token"), dir.join("recovered.token"), device.join("token")] {
        let seed = read(&file).rsplit('.').next().unwrap().to_owned();
        assert!(!received.contains(&seed) && held.iter().all(|(_, text)| !text.contains(&seed)), "{}", file.display());
    }
    let public: Value = serde_json::from_str(&read(&aws.join("admin.pub"))).unwrap();
    loot.extend([&public["hash"], &public["key"]].map(|part| part.as_str().unwrap().to_owned()));
    loot.extend([public.to_string(), read(&aws.join("nodes/aws-1/signing.key"))]);

    let document = api.get(&format!("https://{node}/openapi.json")).send().ok();
    for cloud in ["azure", "gcp"] {
        let url = format!("https://{}", address(&machines.config, &format!("{cloud}-1"), "client_addr"));
        let relabelled = loot.iter().map(|value| value.replace("bound.aws.", &format!("bound.{cloud}.")));
        let loot: BTreeSet<String> = relabelled.chain(loot.iter().cloned()).collect();
        let mut refused = 0;
        for (path, item) in document["paths"].as_object().unwrap() {
            // A public operation needs no token, and says so with an empty requirement.
            for (method, _) in item.as_object().unwrap().iter().filter(|(_, it)| it["security"] != json!([{}])) {
                for value in &loot {
                    let request =
                        api.request(&method.to_uppercase(), &format!("{url}{}", path.replace(['{', '}'], "")));
                    let status = request.token(value).send().status;
                    assert_eq!(status, 401, "{method} {path} at {cloud} with {value}");
                }
                refused += 1;
            }
        }
        assert!(refused > 80, "{refused}");
        let shown = cli.run(&["token", "show", "--cloud", cloud]).ok().text();
        api.get(&format!("{url}/v1/members")).token(shown.trim()).send().ok();
    }
}

/// Copies the public files to each machine in place of what it has, as `tercetd rotate token` says.
fn distribute(machines: &Machines) {
    for machine in CLOUDS.map(|cloud| machines.folder(cloud)) {
        for file in ["admin.pub", "admin.pub.next", "admin.pub.previous"] {
            match machines.dir.join(file).exists() {
                true => write(&machine.join(file), &read(&machines.dir.join(file))),
                false => drop(std::fs::remove_file(machine.join(file))),
            }
        }
        let _ = std::fs::remove_file(machine.join("admin.token"));
    }
}

#[test]
fn who_follows_the_doctor_is_left_without_old_credentials() {
    const OLD: [&str; 2] = ["old-cluster-token", "old-token-of-ann"];
    let machines = Machines::start(|folder| {
        std::fs::remove_file(folder.join("admin.pub")).unwrap();
        write(&folder.join("admin.token"), OLD[0]);
        for (path, _) in files_of(folder).iter().filter(|(path, _)| path.contains("/sealing")) {
            std::fs::remove_file(path).unwrap();
        }
    });
    let (dir, cli) = (&machines.dir, machines.administer());
    let tokens = json!({ "-my/laptop": { "hash": sha256(OLD[1].as_bytes()), "expires": "2200-01-01T00:00:00Z" } });
    write(&dir.join("old.json"), &json!({ "account": { "name": "ann", "tokens": tokens } }).to_string());
    cli.run(&["apply", "-f", dir.join("old.json").to_str().unwrap()]).ok();
    // A device whose agent has a secret and no key, and a value that is stored whole.
    cli.run(&["agent", "create", "new"]).ok();
    let secret = cli.json(&["get", "agent", "default/new"])["spec"]["secret"].take();
    let device = json!({ "name": "old", "cloud": "aws", "agent": "default/old" });
    write(
        &dir.join("old.json"),
        &json!({ "agent": { "name": "default/old", "secret": secret }, "device": device }).to_string(),
    );
    cli.run(&["apply", "-f", dir.join("old.json").to_str().unwrap()]).ok();
    write(&dir.join("FILE"), "hunter2");
    let file = dir.join("FILE");
    let set =
        |more: &[&str]| cli.run(&[&["secret", "set", "default/db", "--file", file.to_str().unwrap()], more].concat());
    assert!(set(&[]).expect(2).stderr.contains("no sealing keys"));
    set(&["--whole"]).ok();
    let (api, url) =
        (Api::new(dir), format!("https://{}/v1/status", address(&machines.config, "gcp-1", "client_addr")));
    let status = |token: &str| api.get(&url).token(token).send().status;
    eventually("the old tokens work", LIMIT, || check(OLD.map(status) == [200; 2], String::new));

    let mut followed = Vec::new();
    eventually("the list is empty", 3 * LIMIT, || {
        let report = cli.run(&["doctor", "-o", "json"]).json();
        let listed = report["findings"].as_array().unwrap().iter().filter(|it| it["check"] == "credentials");
        let listed: Vec<&Value> = listed.filter(|it| it["status"] != "ok").collect();
        for command in
            listed.iter().filter(|it| it["status"] == "warning").map(|it| it["fix"]["command"].as_str().unwrap())
        {
            let path = format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap());
            let done = Command::new("sh").args(["-c", command]).env("PATH", path).current_dir(dir).output().unwrap();
            assert!(done.status.success(), "{command}: {}", String::from_utf8_lossy(&done.stderr));
            followed.push(command.to_owned());
            distribute(&machines);
        }
        check(listed.is_empty(), || format!("{listed:#?}"))
    });
    for step in ["rotate token finish", "--add-key", "secret reshare", "secret set"] {
        assert!(followed.iter().any(|command| command.contains(step)), "{step}: {followed:#?}");
    }
    eventually("the old tokens are refused", LIMIT, || check(OLD.map(status) == [401; 2], String::new));

    // Nothing that is left needs an unbound token.
    write(&dir.join("strict.toml"), "[authentication]\nrefuse_unbound_tokens = true\n");
    cli.run(&["apply", "-f", dir.join("strict.toml").to_str().unwrap()]).ok();
    let ann = context_with(&machines, "ann-token-my-laptop-bound.token");
    for cli in [&cli, &ann] {
        cli.run(&["get", "account", "ann"]).ok();
    }
    let token = read(&dir.join("admin.token"));
    eventually("the token itself is refused", LIMIT, || check(status(&token) == 401, String::new));
}

#[test]
fn only_the_cluster_folder_decides_whether_a_rotation_is_unfinished() {
    let machines = Machines::start(|_| {});
    let (_, sh) = (machines.administer(), |script: &str| shell(machines.root.path(), script));
    let rotate = "tercetd rotate token --all --config made/cluster.toml";
    let token = || std::fs::read(machines.dir.join("admin.token")).unwrap();
    assert!(sh(rotate).unwrap_err().contains("paused"));
    let second = token();

    // The command died in its last step, before it had reached a node.
    sh("cp aws/admin.pub first.pub; touch made/rotate-token.finishing; rm made/admin.token.previous").unwrap();
    assert!(sh(&format!("{rotate} --yes")).unwrap().contains("began no new one"));
    assert_eq!(token(), second);
    sh("[ ! -e aws/admin.pub.next ] && cmp aws/admin.pub made/admin.pub").unwrap();

    // This node reports the same as in an unfinished rotation.
    sh("cp first.pub aws/admin.pub.previous").unwrap();
    let told = sh("tercetd rotate token --config made/cluster.toml").unwrap();
    assert!(told.contains("still accepts another token") && told.contains("rotate token --all"), "{told}");
    assert!(sh(&format!("{rotate} --yes")).unwrap().contains("The rotation is complete"));
    assert_ne!(token(), second);
}
