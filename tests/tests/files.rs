//! Configuration files with the real command line: plans, sets, unsetting and restoring.

use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tercet::tenants::write_secret;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually};

const ACCOUNTS: &str = "tenant = [{ name = 'shop' }, { name = 'bank' }]\ntier = [{ name = 'cheap', like = 'bronze' }]\n\
    account = [{ name = 'ann', rights.shop = 'tenant-admin' }, { name = 'vic', rights.'*' = 'viewer' }]";

fn write(cluster: &Cluster, text: &str) -> String {
    static FILES: AtomicUsize = AtomicUsize::new(0);
    let path = cluster.scratch().join(format!("file-{}", FILES.fetch_add(1, Ordering::Relaxed)));
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn started() -> Cluster {
    let cluster = Cluster::small();
    cluster.cli().run(&["apply", "-f", &write(&cluster, ACCOUNTS)]).ok();
    cluster
}

/// A machine that has only this account's key and token.
fn machine(cluster: &Cluster, account: &str, name: &str) -> Cli {
    let (from, folder) = (cluster.data_dir(), cluster.scratch().join(name));
    std::fs::create_dir_all(folder.join("ca")).unwrap();
    for file in ["context.toml", "ca/client.pem", "trust.json"] {
        std::fs::copy(from.join(file), folder.join(file)).unwrap();
    }
    std::fs::copy(from.join(format!("accounts/{account}.key")), folder.join("account.key")).unwrap();
    let token = cluster.cli().run(&["token", "create", name, "--account", account]).ok().stdout;
    write_secret(&folder.join("admin.token"), &token).unwrap();
    Cli::with_context(folder.join("context.toml"))
}

fn names(cli: &Cli, kind: &str) -> Vec<String> {
    let objects = cli.json(&["get", kind])["objects"].as_array().unwrap().clone();
    objects.iter().map(|object| object["name"].as_str().unwrap().to_owned()).collect()
}

/// One object, which is valid, wrong by itself, or wrong for the state or the author.
fn generated(random: &mut fastrand::Rng) -> (&'static str, Value) {
    let shape = random.usize(0..12);
    let mut pick = |words: &[&'static str]| words[random.usize(0..words.len())];
    let name = format!("{}/{}", pick(&["shop", "shop", "shop", "shop", "bank", "new"]), pick(&["a", "b", "c"]));
    match shape {
        0..=2 => (
            "queue",
            json!({ "name": name, "home": pick(&["aws", "GCP", "azure", "oracle"]), "ttl": pick(&["", "1h", "2h"]),
                "guarantee": pick(&["at-least-once", "at-least-once", "broadcast"]) }),
        ),
        3 | 4 => (
            "role",
            json!({ "name": name, "lease": pick(&["3s", "3s", "4s", "1ms"]), "ledger": pick(&["", "", "", "bank"]) }),
        ),
        5 | 6 => (
            "service",
            json!({ "name": name, "tier": pick(&["bronze", "cheap", "cheap", "glod"]), "role": pick(&["", "", "a"]),
                "network": pick(&["", "bridge", "host"]) }),
        ),
        7 => ("agent", json!({ "name": name, "stale": pick(&["9s", "0s"]) })),
        8 => (pick(&["tenant", "tenant", "tennant"]), json!({ "name": pick(&["new", "shop", "My Shop", "system"]) })),
        9 => {
            ("account", json!({ "name": pick(&["bob", "eve", "Eve"]), "rights": { pick(&["shop", "new"]): "viewer" } }))
        }
        10 => ("zone", json!({ "name": "shop.test", "port": 0 })),
        _ => (
            "endpoint",
            json!({ "name": "e", "cloud": "aws", "host": pick(&["www.shop.test", "shop.test"]), "address": pick(&["192.0.2.1", "lb.test"]) }),
        ),
    }
}

#[test]
fn a_plan_and_apply_give_the_same_verdict_for_generated_files_and_accounts() {
    const FILES: usize = 80;
    let cluster = started();
    let authors = [cluster.cli(), machine(&cluster, "ann", "ann"), machine(&cluster, "vic", "vic")];
    let (mut random, mut verdicts) = (fastrand::Rng::with_seed(37), std::collections::BTreeMap::<String, usize>::new());
    for _ in 0..FILES {
        let mut file = json!({});
        for _ in 0..random.usize(1..=2) {
            let (kind, object) = generated(&mut random);
            file[kind] = object;
        }
        let (author, path) = ([0, 0, 0, 1, 1, 1, 2][random.usize(0..7)], write(&cluster, &file.to_string()));
        let mut arguments = vec!["apply", "-f", &path, "-o", "json"];
        arguments.extend(["--set", "shop/all", "--prune"].into_iter().filter(|_| author == 1));
        let verdict = |more: &[&str]| {
            let output = authors[author].run(&[&arguments[..], more].concat());
            let said = output.text() + &output.stderr;
            let codes = ["forbidden", "missing_reference", "invalid_request", "in_use", "change_conflict"];
            format!("{} {}", output.code, codes.into_iter().find(|code| said.contains(code)).unwrap_or_default())
        };
        let (planned, applied) = (verdict(&["--plan"]), verdict(&[]));
        assert_eq!(planned, applied, "author {author}: {file}");
        *verdicts.entry(applied).or_default() += 1;
    }
    eprintln!("{verdicts:?}");
    for verdict in ["0 ", "3 forbidden", "3 missing_reference", "3 invalid_request"] {
        assert!(verdicts.get(verdict) >= Some(&3), "{verdict:?} is hardly exercised: {verdicts:?}");
    }
}

#[test]
fn a_tenant_administrator_prunes_only_their_set_from_another_machine() {
    let cluster = started();
    let (admin, laptop, ci) = (cluster.cli(), machine(&cluster, "ann", "laptop"), machine(&cluster, "ann", "ci"));
    let queues = |names: &[&str]| {
        let items: String = names.iter().map(|name| format!("- {{ name: shop/{name}, home: aws }}\n")).collect();
        write(&cluster, &format!("queue:\n{items}"))
    };
    laptop.run(&["apply", "-f", &queues(&["kept", "old", "moved", "again"]), "--set", "prod"]).ok();
    laptop.run(&["apply", "-f", &queues(&["moved"]), "--set", "other"]).ok();
    laptop.run(&["delete", "queue", "shop/again"]).ok();
    laptop.run(&["apply", "-f", &queues(&["again", "by-hand"])]).ok();

    let prune = ["apply", "-f", &queues(&["kept"]), "--set", "prod", "--prune"];
    let plan = ci.run(&[&prune[..], &["--plan"]].concat()).ok().text();
    assert!(plan.contains("- queue shop/old") && plan.contains("also in set shop/other"), "{plan}");
    assert_eq!(names(&admin, "queue").len(), 5);
    ci.run(&prune).ok();
    assert_eq!(names(&admin, "queue"), ["shop/again", "shop/by-hand", "shop/kept", "shop/moved"]);
    assert!(ci.run(&prune).ok().text().contains("nothing to change"));

    // Listing other objects in her set does not make an administrator delete them.
    admin.run(&["apply", "-f", &write(&cluster, "role = [{ name = 'bank/main' }]")]).ok();
    let members =
        "set = [{ name = 'shop/prod', members = { role = ['bank/main'], tier = ['cheap'], tenant = ['shop'] } }]";
    laptop.run(&["apply", "-f", &write(&cluster, members)]).ok();
    admin.run(&["apply", "-f", prune[2], "--set", "shop/prod", "--prune"]).ok();
    assert_eq!([names(&admin, "role"), names(&admin, "tier")], [["bank/main"], ["cheap"]]);
}

#[test]
fn pruning_spares_tenants_and_administrators_and_a_saved_state_is_restored() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let kept = write(&cluster, "device = [{ name = 'd', cloud = 'aws', address = '192.0.2.1' }]");
    let (accounts, named) = (write(&cluster, ACCOUNTS), write(&cluster, "administrators.accounts = ['admin', 'ann']"));
    cli.run(&["apply", "-f", &kept, "-f", &accounts, "-f", &named, "--set", "all"]).ok();
    cli.run(&["apply", "-f", &kept, "--set", "all", "--prune"]).ok();
    assert_eq!((names(&cli, "account"), names(&cli, "tier").len()), (vec!["admin".to_owned(), "ann".to_owned()], 0));
    assert!(names(&cli, "tenant").contains(&"shop".to_owned()));

    let spec = || cli.json(&["get", "device", "d"])["spec"].clone();
    let (before, saved) = (spec(), write(&cluster, &cli.json(&["get"]).to_string()));
    cli.run(&["apply", "-f", &write(&cluster, "device = [{ name = 'd', address = '', drained = true }]")]).ok();
    assert_eq!((&spec()["address"], &spec()["drained"]), (&Value::Null, &json!(true)));
    let refused = cli.run(&["apply", "-f", &saved]).expect(3);
    assert!(refused.stderr.contains("--restore"), "{}", refused.stderr);
    cli.run(&["apply", "-f", &saved, "--restore"]).ok();
    assert_eq!(spec(), before);
}

#[test]
fn pruning_deletes_a_service_and_then_its_device() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let kept = write(&cluster, "x-queue: &common { home: aws }\nqueue: [{ <<: *common, name: default/jobs }]");
    let fleet = "device = [{ name = 'd', cloud = 'aws' }]\nservice = [{ name = 'default/web', tier = 'bronze' }]";
    cli.run(&["apply", "-f", &kept, &write(&cluster, fleet), "--set", "all"]).ok();
    cli.run(&["service", "provision", "default/web"]).ok();

    let prune = ["apply", "-f", &kept, "--set", "all", "--prune"];
    let first = cli.run(&prune).ok().text();
    assert!(first.contains("- service default/web") && first.contains("device d is skipped"), "{first}");
    eventually("the clouds release the device", Duration::from_secs(60), || {
        check(names(&cli, "placement").is_empty(), || "it is still placed".to_owned())
    });
    cli.run(&prune).ok();
    assert_eq!((names(&cli, "device").len(), names(&cli, "queue")), (0, vec!["default/jobs".to_owned()]));
}

#[test]
fn a_file_of_several_changes_is_planned_and_applied_in_the_order_of_its_dependencies() {
    let cluster = Cluster::small();
    let queue = |at| format!("[[queue]]\nname = 'shop/q{at}'\nhome = 'aws'\n");
    let file = write(&cluster, &((0..1_500).map(queue).collect::<String>() + "[[tenant]]\nname = 'shop'"));
    cluster.cli().run(&["apply", "-f", &file, "--plan"]).ok();
    let applied = cluster.cli().json(&["apply", "-f", &file]);
    assert_eq!([&applied["objects"], &applied["changes"]].map(|list| list.as_array().unwrap().len()), [1_501, 2]);
}

#[test]
fn a_tenant_administrator_is_told_the_cause_of_each_mistake() {
    let cluster = started();
    let ann = machine(&cluster, "ann", "laptop");
    let apply = |text: &str| ann.run(&["apply", "-f", &write(&cluster, text)]);
    let unnamed = apply("service = [{ name = 'web', tier = 'cheap' }]").expect(3).stderr;
    assert!(unnamed.contains("name it `TENANT/web`"), "{unnamed}");
    let unnamed = ann.run(&["secret", "set", "db", "--file", &write(&cluster, "hunter2")]).expect(3).stderr;
    assert!(unnamed.contains("name the secret TENANT/NAME"), "{unnamed}");

    apply("service = [{ name = 'shop/web', tier = 'cheap', image = 'web:1' }]").ok();
    let placed = ann.run(&["service", "place", "shop/web"]).expect(3).stderr;
    assert!(placed.contains("only a cluster administrator places services"), "{placed}");
    cluster
        .cli()
        .run(&["apply", "-f", &write(&cluster, "device = [{ name = 'a', cloud = 'aws', drained = true }]")])
        .ok();
    eventually("the rollout says why it waits", Duration::from_secs(60), || {
        let said = ann.run(&["service", "rollout", "shop/web", "--no-wait"]).expect(7).text();
        check(said.contains("no placement meets the requirements"), || said)
    });
}

#[test]
fn explain_and_schema_need_no_cluster() {
    let cli = Cli::offline();
    assert!(cli.run(&["explain", "Services"]).ok().text().contains("stop_grace"));
    assert_eq!(cli.json(&["explain", "service.min_healthy"])["default"], "10s");
    assert_eq!(cli.json(&["explain", "device.cost"])["wireName"], "costMilli");
    assert!(cli.run(&["explain", "device.declared.contry"]).expect(2).stderr.contains("did you mean `country`?"));
    assert!(cli.run(&["schema"]).ok().json()["$defs"]["service"]["properties"]["memory"].is_object());
}
