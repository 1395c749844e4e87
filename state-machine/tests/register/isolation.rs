//! A seeded property test of tenant isolation. A viewer, an operator and an administrator of tenant shop and an enrolled device make
//! random changes. None may take anything from another account or tenant. None may reveal anything either: the same changes run on a
//! second cluster that differs only in what these authors cannot see, and must get the same answers, word for word.

use super::cluster::{Cluster, Put, Value, account, agent, role, tenant};
use super::*;
use std::collections::BTreeSet;
use tercet_core::services::{DeviceSpec, ServiceSpec};

const SEEDS: u64 = 4;
const ROUNDS: usize = 10;
/// The changes of a round are submitted together, so they share a few links.
const CHANGES: usize = 16;
const AUTHORS: [(&str, &str); 4] =
    [("viewer", "viewer"), ("operator", "operator"), ("admin", "tenant-admin"), ("rack", "")];
const OWNERS: [&str; 6] = ["ann", "banker", "viewer", "operator", "admin", "rack"];
/// The only host of the shared zone that nobody else uses.
const FREE_HOST: &str = "www.apps.example";

struct Random(u64);

impl Random {
    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        from[(self.0 >> 33) as usize % from.len()].clone()
    }
}

fn rights(right: &str) -> Value {
    if right.is_empty() { json!({}) } else { json!({"shop": right}) }
}

fn cluster(has_hidden_objects: bool) -> Cluster {
    let mut cluster = Cluster::new();
    let mut all = vec![
        ("account", "ann", account(&["ann"], &["ann"], &json!({}))),
        ("account", "banker", account(&["banker"], &["banker"], &json!({"bank": "tenant-admin"}))),
        ("agent", "shop/rack-1", agent()),
        ("device", "rack-1", json!({"cloud": "aws", "agent": "shop/rack-1", "costMilli": 5})),
        ("enrolment", "rack-1", json!({"account": "rack"})),
        ("service", "shop/web", json!({"tier": "bronze"})),
        ("endpoint", "lb", json!({"host": "lb.apps.example", "cloud": "aws", "address": "10.0.0.9"})),
    ];
    // That a host of a shared zone is taken is public in the DNS. Whose it is differs between the clusters.
    let (neighbour, service) = if has_hidden_objects { ("bank", "bank/web") } else { ("other", "other/web") };
    let records = json!([{"name": "mail", "type": "TXT", "value": "x"}]);
    all.extend((!has_hidden_objects).then(|| ("tenant", neighbour, tenant())));
    all.extend([
        ("service", service, json!({"tier": "bronze"})),
        ("zone", "apps.example", json!({"tenants": ["shop", neighbour], "records": records})),
        ("route", "taken.apps.example", json!({"service": service})),
    ]);
    all.extend(AUTHORS.map(|(name, right)| ("account", name, account(&[name], &[name], &rights(right)))));
    cluster.must("ann", &all);
    if has_hidden_objects {
        let hidden = [
            ("tenant", "bank", tenant()),
            ("tenant", "spy", tenant()),
            ("account", "spy", json!({})),
            ("agent", "bank/x", agent()),
            ("role", "bank/x", role()),
            ("queue", "bank/x", json!({"home": "aws"})),
            ("service", "bank/x", json!({"tier": "bronze", "env": ["PASSWORD=secret"]})),
            ("silence", "bank/x", json!({"until": 1})),
            ("device", "vault", json!({"cloud": "aws", "agent": "bank/x"})),
            ("enrolment", "vault", json!({"account": "banker"})),
            ("placement", "bank/x", json!({"devices": ["vault"]})),
            ("zone", "a.example", json!({})),
            ("route", "x.a.example", json!({"service": "bank/x"})),
        ];
        cluster.must("ann", &hidden);
    }
    cluster
}

fn operation(random: &mut Random, (author, right): (&'static str, &str)) -> Put<'static> {
    let name = random.pick(&["shop/x", "shop/x", "shop/rack-1", "bank/x", "spy/x"]);
    let (device, other) = (random.pick(&["rack-1", "rack-1", "vault"]), random.pick(&OWNERS));
    let fresh = format!("{author}-{}", random.pick(&[1, 2, 3]));
    let (more_key, more_token) = (random.pick(&[other, author, &fresh]), random.pick(&[other, author, author, &fresh]));
    let keys = if more_key == author { vec![author] } else { vec![author, more_key] };
    let credentials = account(&keys, &[author, more_token], &rights(random.pick(&[right, right, "tenant-admin"])));
    let machine = json!({
        "cloud": "aws",
        "address": random.pick(&["10.0.0.1", "10.0.0.2"]),
        "agent": random.pick(&["shop/rack-1", "shop/rack-1", "shop/rack-1", "bank/x"]),
        "costMilli": random.pick(&[5, 5, 5, 0]),
        "drained": random.pick(&[false, false, false, true]),
        "declared": {"compliance": random.pick(&[&[][..], &[], &[], &["PCI-DSS"]])},
    });
    let network = random.pick(&["bridge", "bridge", "host", "container:bank.x"]);
    let host = random.pick(&[
        FREE_HOST,
        FREE_HOST,
        "taken.apps.example",
        "lb.apps.example",
        "mail.apps.example",
        "ns.apps.example",
    ]);
    let route = json!({"service": random.pick(&["shop/web", "shop/web", name]), "policy": "adaptive"});
    let all = [
        ("account", author, credentials.clone()),
        ("account", random.pick(&[author, other, "spy"]), credentials),
        ("administrators", "cluster", json!({"accounts": [author]})),
        ("tenant", random.pick(&["shop", "bank", "spy"]), tenant()),
        ("agent", name, agent()),
        ("role", name, json!({"scope": "global", "leaseMs": 3_000, "ledger": random.pick(&["shop", "bank", "spy"])})),
        ("queue", name, json!({"home": "aws"})),
        ("home", name, json!({"cloud": "gcp"})),
        ("silence", name, json!({"until": 2})),
        ("service", name, json!({"tier": "bronze", "network": network})),
        ("service", name, json!({"tier": "bronze", "role": random.pick(&["x", "bank/x"])})),
        (random.pick(&["placement", "move"]), name, json!({"devices": [device]})),
        ("device", device, machine.clone()),
        ("device", device, machine),
        ("attestation", device, json!({"files": []})),
        ("enrolment", device, json!({"account": author})),
        ("zone", "a.example", json!({})),
        ("route", "x.a.example", json!({"service": name})),
        ("zone", "apps.example", json!({"tenants": ["shop"]})),
        ("route", host, route.clone()),
        ("route", host, route),
        ("weight", "lb", json!({"halvings": 4})),
        ("endpoint", "x", json!({"host": "x.a.example", "cloud": "aws", "address": "10.0.0.1"})),
    ];
    // Half of the operations are of a kind that this author can write, so that the state moves on.
    let near: &[&str] = match author {
        "viewer" => &["account"],
        "operator" => &["account", "silence"],
        "rack" => &["account", "device", "attestation"],
        _ => &["account", "tenant", "agent", "role", "queue", "service", "placement", "route"],
    };
    let is_any = random.pick(&[true, false]);
    let all: Vec<_> = all.into_iter().filter(|(kind, ..)| is_any || near.contains(kind)).collect();
    let (kind, name, spec) = random.pick(&all);
    (kind, name, random.pick(&[spec.clone(), spec.clone(), spec, Value::Null]))
}

/// Whether the rights of this author cover the step from `before` to `after`.
fn is_allowed(author: &str, id: &ObjectId, before: Option<&[u8]>, after: Option<&[u8]>) -> bool {
    let in_shop = id.name.starts_with("shop/") && author == "admin";
    let parse = |spec: Option<&[u8]>| spec.map(|spec| serde_json::from_slice::<Value>(spec).unwrap());
    let settings = |spec: Option<&[u8]>| {
        let it: DeviceSpec = serde_json::from_slice(spec?).unwrap();
        Some((it.agent, it.cost_milli, it.declared.compliance, it.drained))
    };
    let network = || serde_json::from_slice::<ServiceSpec>(after?).unwrap().network;
    match id.kind.as_str() {
        "account" => {
            id.name == author && parse(before).zip(parse(after)).is_some_and(|(a, b)| a["rights"] == b["rights"])
        }
        "device" => (author, id.name.as_str()) == ("rack", "rack-1") && settings(before) == settings(after),
        "attestation" => (author, id.name.as_str()) == ("rack", "rack-1"),
        "tenant" => (author, id.name.as_str()) == ("admin", "shop"),
        "silence" => id.name.starts_with("shop/") && ["operator", "admin"].contains(&author),
        "agent" => in_shop && id.name != "shop/rack-1",
        "role" => in_shop && parse(after).is_none_or(|role| role["ledger"] == "shop"),
        "service" => in_shop && network().is_none_or(|network| network == "bridge"),
        "queue" => in_shop,
        "route" => {
            let is_own = |route: Value| route["service"].as_str().is_some_and(|service| service.starts_with("shop/"));
            (author, id.name.as_str()) == ("admin", FREE_HOST)
                && [before, after].into_iter().filter_map(parse).all(is_own)
        }
        _ => false,
    }
}

#[test]
fn delegated_rights_take_and_reveal_nothing_of_another_account_or_tenant() {
    let (mut writers, mut kinds) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..SEEDS {
        let (mut random, mut clusters) = (Random(seed), [cluster(true), cluster(false)]);
        let set_up = clusters[0].0.clouds.clouds["gcp"].1.register().head().results.height;
        for _ in 0..ROUNDS {
            play_round(seed, &mut random, &mut clusters);
        }
        for (id, _) in table(&clusters[0].0, "gcp") {
            let versions = register::history(&clusters[0].0.clouds.clouds["gcp"].0.records, &id, usize::MAX).unwrap();
            for (at, version) in versions.iter().enumerate().filter(|(_, version)| version.height > set_up) {
                let author = version.by.as_ref().unwrap().to_string();
                let before = versions.get(at + 1).and_then(|before| before.spec.as_deref());
                assert!(
                    is_allowed(&author, &id, before, version.spec.as_deref()),
                    "seed {seed}: {author} changed {id}"
                );
                writers.insert(author);
                kinds.insert(id.kind.clone());
            }
        }
    }
    assert_eq!(writers.len(), AUTHORS.len(), "some changes of every author are accepted: {writers:?}");
    assert!(kinds.contains("route"), "some routes are accepted: {kinds:?}");
}

/// Makes the same random changes on both clusters, and compares the answers.
fn play_round(seed: u64, random: &mut Random, clusters: &mut [Cluster; 2]) {
    let mut submitted = Vec::new();
    for _ in 0..CHANGES {
        let author = random.pick(&[AUTHORS[0], AUTHORS[1], AUTHORS[2], AUTHORS[2], AUTHORS[3]]);
        let puts: Vec<_> = (0..random.pick(&[1, 1, 1, 2])).map(|_| operation(random, author)).collect();
        let (author, names_versions) = (author.0, random.pick(&[true, true, true, false]));
        let hashes = clusters.each_mut().map(|Cluster(register)| {
            let mut change = register.change(author, "aws", &puts);
            change.operations.iter_mut().filter(|_| !names_versions).for_each(|it| it.replaces = None);
            register.submit("aws", author, &change)
        });
        submitted.push((hashes, format!("seed {seed}: {author} writes {puts:?}")));
    }
    clusters.iter_mut().for_each(|cluster| cluster.0.settle(&NAMES));
    for ([one, other], context) in submitted {
        assert_eq!(clusters[0].0.refusal("gcp", &one), clusters[1].0.refusal("gcp", &other), "{context}");
    }
    for owner in OWNERS {
        assert_eq!(clusters[0].owners(owner), [Some(owner.into()), Some(owner.into())], "seed {seed}");
    }
}
