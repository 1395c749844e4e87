//! Rotation of every kind of key, while programs that started before it keep running.

use serde_json::json;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tercet::client::{Client, Patience, Route};
use tercet::context::Context;
use tercet::events::{Draft, Payload, Wait};
use tercet::files::{self, Readers};
use tercet::leases::Candidate;
use tercet::sign::Signer;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, HolderId, LeaseId, TenantId};
use tercet_tests::wait::check;
use tercet_tests::{Api, CLOUDS, Cli, Cluster, eventually, programs};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn every_key_is_rotated_under_load_without_a_failed_request() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["role", "create", "primary", "--lease", "6s"]).ok();
    // The programs keep the trust bundle from before the rotation.
    let context = Context::read(&cluster.data_dir().join("context.toml")).unwrap();
    let (trust, tenant) = (context.trust_bundle().unwrap(), TenantId::new("default").unwrap());
    let signer = Signer::new(trust.genesis.fed_id(), tenant.clone(), context.signing_key(&tenant).unwrap());
    let signer = signer.with_key_file(context.tenant_files(&tenant).0);
    let client = Arc::new(Client::new(&context, None, Patience::interactive(LIMIT)).unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (role, holder) = (LeaseId::new("primary").unwrap(), HolderId::new("holder").unwrap());
    let candidate = runtime.block_on(Candidate::new(client.clone(), trust, tenant, role, holder)).unwrap();
    let held = runtime.block_on(candidate.acquire(Some(LIMIT))).unwrap();
    let (token, sealed) = (held.check().unwrap().claim.token, Arc::new(AtomicU64::new(0)));
    let load = runtime.spawn(submit_until_failure(client, signer, sealed.clone()));

    let description = cluster.data_dir().join("tenants/default.json");
    let outdated = std::fs::read(&description).unwrap();
    rotate_every_key(&cluster, &[]);

    let (count, renewal) = (sealed.load(SeqCst), held.check().expect("the role is still held").claim.renewal);
    eventually("events and renewals go on", LIMIT, || {
        let grant = held.check().expect("the role is still held");
        check(load.is_finished() || (sealed.load(SeqCst) > count + 3 && grant.claim.renewal > renewal), || {
            "not yet".into()
        })
    });
    assert!(!load.is_finished(), "a request failed: {:?}", runtime.block_on(load));
    load.abort();
    let grant = held.check().unwrap();
    assert_eq!(grant.claim.token, token);
    cli.run(&["role", "verify", &grant.to_text()]).ok();
    drop(held);

    // All nodes start from the new files, and connect with the new certificates.
    cluster.stop();
    files::replace(&description, &outdated, Readers::Owner).unwrap();
    cluster.start();
    cli.run(&["event", "submit", "--id", "restarted", "--payload", "{}", "--wait", "sealed"]).ok();

    // The outdated description still lists the removed key, and `tercetd up` has not brought it back.
    let old_key = cluster.scratch().join("old-tenant.key");
    for cloud in CLOUDS {
        let submit = ["event", "submit", "--id", "revived", "--payload", "{}", "--cloud", cloud, "--tenant-key"];
        let refused = cli.run(&[&submit[..], &[old_key.to_str().unwrap()]].concat()).expect(3);
        assert!(refused.stderr.contains("bad_signature"), "{cloud}: {}", refused.stderr);
    }

    // As after a restore, the key file is not the tenant's key. Rotating it retires nothing, and the command says so.
    let key_file = cluster.data_dir().join("tenants/default.key");
    let accepted = tercet::context::read_signing_key(&key_file).unwrap().public().to_string();
    std::fs::copy(&old_key, &key_file).unwrap();
    let begun = cli.run(&["rotate", "tenant-key"]).ok().text();
    assert!(begun.contains("the old one was not among its keys"), "{begun}");
    let finished = cli.run(&["rotate", "tenant-key", "--finish", "--force"]).ok().text();
    assert!(finished.contains("still accepts") && finished.contains(&accepted), "{finished}");
}

#[test]
fn of_several_rotations_of_a_tenant_key_at_once_one_succeeds_and_can_be_finished() {
    let cluster = Cluster::small();
    let mut codes = std::thread::scope(|scope| {
        let clis = [(); 3].map(|()| cluster.cli());
        let runs = clis.map(|cli| scope.spawn(move || cli.run(&["rotate", "tenant-key"]).code));
        runs.map(|run| run.join().unwrap())
    });
    codes.sort_unstable();
    assert_eq!(codes, [0, 3, 3]);
    let finished = cluster.cli().run(&["rotate", "tenant-key", "--finish", "--force"]).ok().text();
    assert!(!finished.contains("still accepts"), "{finished}");
}

async fn submit_until_failure(client: Arc<Client>, signer: Signer, sealed: Arc<AtomicU64>) -> String {
    loop {
        let number = sealed.load(SeqCst);
        let key = EventKey::new("", format!("load-{number}")).unwrap();
        let draft =
            Draft { key, content_type: "text/plain".into(), payload: Payload::Bytes(vec![b'x']), supersedes: None };
        let route = Route::Only(CLOUDS[number as usize % CLOUDS.len()].parse().unwrap());
        let reply = client.one_cloud(&route).submit_and_wait(&signer, &draft, (Wait::Sealed, LIMIT / 2)).await;
        match reply.map(|receipt| receipt.believe("no cloud lies in this test")) {
            Ok(receipt) if receipt.level == Level::Sealed => sealed.fetch_add(1, SeqCst),
            other => return format!("load-{number}: {other:?}"),
        };
    }
}

/// Replaces the node keys, the TLS authorities, the cluster token and the default tenant's key, and checks that the old ones are gone.
/// `elsewhere` are directories that stand for the machines of nodes and clients.
pub fn rotate_every_key(cluster: &Cluster, elsewhere: &[PathBuf]) {
    rotate_node_keys(cluster, elsewhere);
    rotate_tls(cluster, elsewhere);
    rotate_token(cluster, elsewhere);
    rotate_tenant_key(cluster, elsewhere);
    for cloud in CLOUDS {
        let listed = cluster.cli().json(&["evidence", "list", "--cloud", cloud]);
        assert_eq!(listed["evidence"], json!([]), "{cloud} has convicted a cloud");
    }
}

fn rotate_node_keys(cluster: &Cluster, elsewhere: &[PathBuf]) {
    let (cli, data) = (cluster.cli(), cluster.data_dir());
    let file = |name: &str| cluster.scratch().join(name).to_string_lossy().into_owned();
    let certify = |id: &str| {
        cli.run(&["event", "submit", "--id", id, "--payload", "{}", "--wait", "sealed"]).ok();
        cli.run(&["event", "certificate", id, "--out", &file(id)]).ok();
    };
    certify("before-rotation");
    std::fs::copy(data.join("trust.json"), file("old-trust.json")).unwrap();
    let plan = cli.json(&["rotate", "node-keys", "--plan"]);
    let nodes = plan["clouds"].as_array().unwrap().iter().flat_map(|cloud| cloud["nodes"].as_array().unwrap());
    let folder = |node: &str| {
        let mut candidates = elsewhere.iter().chain([&data]).map(|root| root.join("nodes").join(node));
        candidates.find(|folder| folder.exists()).unwrap()
    };
    let folders: Vec<_> = nodes.map(|node| folder(node.as_str().unwrap())).collect();
    let keys = || folders.iter().map(|folder| std::fs::read(folder.join("signing.key")).unwrap()).collect::<Vec<_>>();
    let (old_keys, other_root) = (keys(), data.join("roots/gcp.key").to_string_lossy().into_owned());
    cli.run(&["rotate", "node-keys", "--cloud", "aws", "--root-key", &other_root]).expect(2);
    cli.run(&["rotate", "node-keys", "--prepare"]).ok();
    std::fs::copy(data.join("trust.json"), file("prepared-trust.json")).unwrap();
    assert_eq!(keys(), old_keys);

    let rotated = cli.json(&["rotate", "node-keys"]);
    assert!(rotated["clouds"].as_array().unwrap().iter().all(|cloud| cloud["state"] == "in use"), "{rotated}");
    eventually("every node has destroyed its old key", LIMIT, || {
        let has_seed = folders.iter().any(|folder| folder.join("signing.next").exists());
        check(!has_seed && keys().iter().all(|key| !old_keys.contains(key)), || "one has not".into())
    });
    certify("after-rotation");
    let verify = |id: &str, trust: &str| Cli::offline().run(&["verify", &file(id), "--trust", &file(trust)]);
    verify("before-rotation", "prepared-trust.json").ok();
    verify("after-rotation", "prepared-trust.json").ok();
    assert!(verify("after-rotation", "old-trust.json").expect(3).stderr.contains("get a newer trust bundle"));
    std::fs::copy(file("old-trust.json"), data.join("trust.json")).unwrap();
    assert_eq!(cli.json(&["rotate", "trust"])["changed"], true);
    for id in ["before-rotation", "after-rotation"] {
        cli.run(&["verify", &file(id)]).ok();
    }
}

fn rotate_tls(cluster: &Cluster, elsewhere: &[PathBuf]) {
    let (data, url) = (cluster.data_dir(), format!("{}/livez", any_url(cluster)));
    // It has no connection yet.
    let old_client = Api::new(&data);
    assert!(step(cluster, "tls", "switch").unwrap_err().contains("is not the next step"));
    for (name, next) in [("begin", Some("switch")), ("switch", Some("finish")), ("finish", None)] {
        step(cluster, "tls", name).unwrap();
        if let Some(next) = next.filter(|_| !elsewhere.is_empty()) {
            assert!(step(cluster, "tls", next).unwrap_err().contains("not every node is ready"));
        }
        distribute(cluster, elsewhere);
        if name != "switch" {
            let told = step(cluster, "tls", name).unwrap();
            assert!(
                told.lines().filter(|line| line.starts_with("  gcp")).all(|line| line.ends_with("up to date")),
                "{told}"
            );
        }
    }
    assert_eq!(std::fs::read_to_string(data.join("ca/peer.pem")).unwrap().matches("BEGIN").count(), 1);
    assert!(old_client.get(&url).try_send().unwrap_err().contains("Certificate"));
    Api::new(&data).get(&url).send();
}

fn rotate_token(cluster: &Cluster, elsewhere: &[PathBuf]) {
    let (old_client, url) = (Api::new(&cluster.data_dir()), format!("{}/v1/status", any_url(cluster)));
    for name in ["begin", "switch"] {
        step(cluster, "token", name).unwrap();
        distribute(cluster, elsewhere);
    }
    let refusal = step(cluster, "token", "finish").unwrap_err();
    assert!(refusal.contains("account admin has the old token too"), "{refusal}");
    assert!(!refusal.contains("--skip"), "{refusal}");
    assert_eq!(refusal.matches("tercet token list").count(), 1, "{refusal}");
    cluster.cli().run(&["token", "revoke", "first", "--account", "admin"]).ok();
    old_client.get(&url).send().ok();
    eventually("every node has seen the revocation", LIMIT, || step(cluster, "token", "finish"));
    distribute(cluster, elsewhere);
    assert!(!step(cluster, "token", "finish").unwrap().contains("still accepts"));
    old_client.get(&url).send().problem(401, "unauthenticated");
}

fn rotate_tenant_key(cluster: &Cluster, elsewhere: &[PathBuf]) {
    let (cli, old_key) = (cluster.cli(), cluster.scratch().join("old-tenant.key"));
    std::fs::copy(cluster.data_dir().join("tenants/default.key"), &old_key).unwrap();
    let old_key = old_key.to_string_lossy();
    let submit_with_old = |id| cli.run(&["event", "submit", "--id", id, "--payload", "{}", "--tenant-key", &old_key]);
    cli.run(&["rotate", "tenant-key", "--finish"]).expect(3);
    cli.run(&["rotate", "tenant-key"]).ok();
    distribute(cluster, elsewhere);
    cli.run(&["rotate", "tenant-key"]).expect(3);
    submit_with_old("during-overlap").ok();
    assert!(!cli.run(&["rotate", "tenant-key", "--finish"]).ok().text().contains("still accepts"));
    assert!(submit_with_old("after-overlap").expect(3).stderr.contains("bad_signature"));

    // As after a restore, this tenant has a key that is not in its key file.
    cli.run(&["tenant", "create", "spare"]).ok();
    std::fs::remove_file(cluster.data_dir().join("tenants/spare.key")).unwrap();
    cli.run(&["tenant", "create", "spare"]).ok();
    cli.run(&["rotate", "tenant-key", "--tenant", "spare"]).ok();
    let finished = cli.run(&["rotate", "tenant-key", "--tenant", "spare", "--finish"]).ok().text();
    assert!(finished.contains("still accepts"), "{finished}");
}

/// Gives each machine the files that it needs, as an operator does after a step. Nobody gets a new trust bundle.
fn distribute(cluster: &Cluster, machines: &[PathBuf]) {
    for machine in machines {
        let node = PathBuf::from("nodes").join(machine.file_name().unwrap());
        let shared = [
            "ca/peer.pem",
            "ca/client.pem",
            "tenants/default.key",
            "admin.token.previous",
            "admin.token",
            "admin.token.next",
        ];
        let own = ["peer.pem", "peer.key", "client.pem", "client.key"].map(|file| node.join(file));
        for file in shared.map(PathBuf::from).into_iter().chain(own) {
            let (from, to) = (cluster.data_dir().join(&file), machine.join(&file));
            match std::fs::read(from) {
                Ok(bytes) if to.parent().unwrap().exists() => files::replace(&to, &bytes, Readers::Owner).unwrap(),
                Err(_) if file.to_string_lossy().starts_with("admin.token") => drop(std::fs::remove_file(to)),
                _ => {}
            }
        }
    }
}

/// The address of a node that is a member now.
fn any_url(cluster: &Cluster) -> String {
    let context = Context::read(&cluster.data_dir().join("context.toml")).unwrap();
    let client = Client::new(&context, None, Patience::interactive(LIMIT)).unwrap();
    client.clouds()[0].nodes[0].url.as_str().trim_end_matches('/').to_owned()
}

/// The output of `tercetd rotate`, or its error.
fn step(cluster: &Cluster, subject: &str, step: &str) -> Result<String, String> {
    let mut command = Command::new(programs::tercetd());
    let done = command
        .args(["rotate", subject, step, "--config"])
        .arg(cluster.data_dir().join("cluster.toml"))
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if done.status.success() { Ok(text(&done.stdout)) } else { Err(text(&done.stderr)) }
}
