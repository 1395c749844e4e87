//! Release commands, first versions, secrets after a failed version, and the right to deploy.

use super::super::secrets::set;
use super::*;
use tercet_api::dry_runs::DryRunRequest;
use tercet_core::signature::SigningKey;

fn released(image: &str, command: &str) -> Value {
    with(image, json!({ "release": [command], "secrets": { "PW": "db" }, "deadlineMs": 100_000 }))
}

impl Shop {
    async fn with_secret(replicas: usize) -> Self {
        let shop = Self::open(replicas).await;
        set(&shop.clouds, TOKEN, "shop/db", "first").await.expect(200);
        shop
    }

    fn released(&self) -> Vec<(&str, u64)> {
        self.releases.iter().map(|(device, version, _)| (*device, *version)).collect()
    }

    fn secret_versions(&self) -> Vec<u64> {
        self.containers.values().map(|(revision, _)| revision.secrets["db"]).collect()
    }

    /// Deletes the service, and declares it anew as its version 3.
    async fn recreate(&mut self, spec: Value) {
        self.clouds.declare("route", "shop.example", Value::Null).await;
        self.apply(Value::Null).await;
        self.apply(spec).await;
        self.clouds.declare("route", "shop.example", json!({ "service": "shop/web" })).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_command_runs_once_before_any_replica_changes_and_not_for_a_new_secret() {
    let mut shop = Shop::with_secret(2).await;
    shop.apply(released("v2", "migrate")).await;
    shop.play(RELEASE_S).await;
    assert_eq!((shop.running().as_str(), &shop.get(ROLLOUT).await["releasingOn"]), ("a=v1 b=v1", &json!("a")));
    shop.until("complete").await;
    set(&shop.clouds, TOKEN, "shop/db", "second").await.expect(200);
    shop.until("complete").await;
    let mut scaled = released("v2", "migrate");
    scaled["replicas"] = json!(3);
    shop.apply(scaled).await;
    shop.until("complete").await;
    assert_eq!((shop.released(), shop.secret_versions(), shop.lost), (vec![("a", 2)], vec![2; 3], 0));
}

#[tokio::test(start_paused = true)]
async fn a_release_command_that_fails_hangs_or_loses_its_device_stops_the_rollout_and_is_not_repeated() {
    let mut shop = Shop::with_secret(2).await;
    for (command, silent, reason) in [
        ("fail", "", "failed on a: it exited with code 3"),
        ("hang", "", "did not end on a within the deadline of 100 s, and is stopped"),
        ("migrate", "a", "has an unknown outcome, because a is silent"),
    ] {
        shop.apply(released("v2", command)).await;
        shop.play(4).await;
        shop.silent = silent;
        let rollout = shop.until("reverted").await;
        assert_eq!(
            (&rollout["reason"], &rollout["releaseFailedOn"]),
            (&json!(format!("the release command {reason}")), &json!("a"))
        );
        set(&shop.clouds, TOKEN, "shop/db", command).await.expect(200);
        shop.until("reverted").await;
        assert!(!shop.running().contains("v2"));
    }
    let mut same_container = released("v2", "fail");
    shop.silent = "";
    for deployer in ["ci", "ann"] {
        same_container["deployers"] = json!([deployer]);
        shop.apply(same_container.clone()).await;
        shop.until("reverted").await;
    }
    assert_eq!(Vec::from_iter(shop.released().iter().map(|it| it.1)), [2, 3, 4, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_first_version_starts_only_after_its_release_command_and_a_later_one_waits_for_a_command_that_runs() {
    let mut shop = Shop::with_secret(2).await;
    shop.recreate(released("v2", "fail")).await;
    shop.until("failed").await;
    shop.apply(released("v3", "migrate")).await;
    shop.play(4).await;
    shop.apply(released("v4", "migrate")).await;
    shop.play(RELEASE_S).await;
    assert_eq!(shop.running(), "");
    shop.until("complete").await;
    assert_eq!((shop.running().as_str(), shop.released()), ("a=v4 b=v4", vec![("a", 3), ("a", 4), ("a", 5)]));
    assert!(shop.releases[2].2 >= shop.releases[1].2 + RELEASE_S);
}

#[tokio::test(start_paused = true)]
async fn a_first_version_that_crashes_within_min_healthy_has_failed() {
    let mut shop = Shop::open(2).await;
    shop.recreate(with("v2", json!({ "minHealthyMs": 20_000 }))).await;
    shop.play(12).await;
    assert_eq!((shop.phase("a"), &shop.get(ROLLOUT).await["state"]), (Some("healthy"), &json!("rolling")));
    shop.hanging = "ab";
    shop.until("failed").await;
}

#[tokio::test(start_paused = true)]
async fn after_a_failed_version_a_changed_secret_reaches_the_version_that_runs() {
    let mut shop = Shop::with_secret(2).await;
    let with_secret = |image| with(image, json!({ "secrets": { "PW": "db" } }));
    shop.apply(with_secret("v1")).await;
    shop.until("complete").await;
    shop.apply(with_secret("crash")).await;
    let reason = shop.until("reverted").await["reason"].take();
    set(&shop.clouds, TOKEN, "shop/db", "second").await.expect(200);
    for _ in 0..40 {
        shop.play(1).await;
        assert_eq!(shop.running(), "a=v1 b=v1", "the failed version is not tried again");
    }
    assert_eq!((shop.secret_versions(), shop.lost), (vec![2, 2], 0));
    assert_eq!(shop.until("reverted").await["reason"], reason);

    set(&shop.clouds, TOKEN, "shop/db", "wrong").await.expect(200);
    while !shop.secret_versions().contains(&3) {
        shop.play(1).await;
    }
    shop.hanging = "a";
    // A fault counts after 8 s, in which the old version could fail too.
    shop.play(8 + 5).await;
    shop.hanging = "";
    for _ in 0..30 {
        shop.play(1).await;
        assert_eq!(shop.secret_versions(), [2, 2], "a value that fails is not tried again either");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deployer_changes_the_image_of_its_own_service_and_nothing_else() {
    let shop = Shop::with_secret(1).await;
    let deployed = |image, mut fields: Value| {
        fields["deployers"] = fields.get("deployers").cloned().unwrap_or(json!(["ci", "stranger"]));
        with(image, fields)
    };
    shop.apply(deployed("v1", json!({}))).await;
    shop.clouds.declare("service", "shop/api", json!({ "tier": "bronze", "image": "v1" })).await;
    let private = |image| json!({ "tier": "bronze", "image": image, "registrySecret": "db", "deployers": ["ci"] });
    shop.clouds.declare("service", "shop/private", private("own.example/app:1")).await;
    let key = |name: &str| SigningKey::from_seed(&sha256(name.as_bytes()).0).public();
    for (name, rights) in
        [("ci", json!({ "shop": "viewer" })), ("ann", json!({ "shop": "viewer" })), ("stranger", json!({}))]
    {
        shop.clouds.declare("account", name, json!({ "keys": [key(name)], "rights": rights })).await;
    }
    for (account, name, spec, is_allowed) in [
        ("ci", "web", deployed("v2", json!({ "release": ["migrate"], "env": ["A=1"] })), true),
        ("ci", "web", deployed("v2", json!({ "secrets": { "PW": "db" } })), false),
        ("ci", "web", deployed("v2", json!({ "deployers": ["ci", "ann"] })), false),
        ("ci", "web", deployed("v2", json!({ "volumes": ["data:/data"] })), false),
        ("ci", "web", Value::Null, false),
        ("ci", "private", private("own.example/app:2"), true),
        ("ci", "private", private("other.example/app:2"), false),
        ("ci", "api", json!({ "tier": "bronze", "image": "v2", "deployers": ["ci"] }), false),
        ("ann", "web", deployed("v2", json!({})), false),
        ("stranger", "web", deployed("v2", json!({})), false),
    ] {
        let mut operation = put("service", &format!("shop/{name}"), &spec);
        operation.spec.take_if(|_| spec.is_null());
        operation.replaces =
            shop.get(&format!("/v1/objects/service/shop%2F{name}")).await["hash"].as_str().unwrap().parse().ok();
        let request = DryRunRequest::new(Some(key(account)), vec![vec![operation]]);
        let judged = shop.clouds.post("aws-1", "/v1/dry-runs", &json!(request)).await.expect(200).json();
        let code = &judged["refusals"][0]["problem"]["code"];
        assert_eq!(code.as_str(), (!is_allowed).then_some("forbidden"), "{account} {spec}: {judged}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_and_a_restart_after_it_do_not_run_an_old_release_command_again() {
    let mut shop = Shop::with_secret(1).await;
    let restarted = |image, restart: u64| {
        let mut spec = released(image, "migrate");
        spec["restart"] = json!(restart);
        spec
    };
    for (image, restart) in [("v2", 1), ("v3", 1), ("v3", 2), ("v2", 1), ("v2", 2), ("v4", 2)] {
        set(&shop.clouds, TOKEN, "shop/db", &format!("{image}-{restart}")).await.expect(200);
        shop.apply(restarted(image, restart)).await;
        shop.until("complete").await;
    }
    assert_eq!(Vec::from_iter(shop.released().iter().map(|it| it.1)), [2, 3, 4, 7]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_starts_no_release_command_beside_one_on_a_silent_device_until_that_is_drained() {
    let mut shop = Shop::with_secret(2).await;
    shop.apply(released("v2", "hang")).await;
    shop.play(4).await;
    shop.silent = "a";
    shop.until("reverted").await;
    // A rollback in between must not make the clouds forget it.
    shop.apply(service("v1")).await;
    shop.until("complete").await;
    shop.apply(released("v3", "migrate")).await;
    let reason = shop.until("reverted").await["reason"].to_string();
    assert!(reason.contains("an earlier one may still run on a"), "{reason}");
    assert_eq!(shop.released(), [("a", 2)]);

    shop.change_device(0, json!({ "drained": true })).await;
    shop.apply(released("v4", "migrate")).await;
    shop.until("complete").await;
    assert_eq!(shop.released(), [("a", 2), ("b", 5)]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_gets_a_version_only_after_the_release_command_of_the_service_that_it_waits_for() {
    let mut shop = Shop::with_secret(1).await;
    let worker = |image| json!({ "tier": "own", "image": image, "after": ["web"] });
    let target = async |shop: &Shop| shop.get("/v1/objects/rollout/shop%2Fworker").await["spec"].take();
    shop.apply(released("v2", "fail")).await;
    shop.clouds.declare("service", "shop/worker", worker("v2")).await;
    shop.until("reverted").await;
    shop.play(3).await;
    let failed = target(&shop).await;
    assert_eq!(failed["failure"]["reason"], "the release command of shop/web has failed, and must come first");
    assert_eq!(failed["replicas"], json!({}));

    shop.apply(released("v3", "migrate")).await;
    shop.clouds.declare("service", "shop/worker", worker("v3")).await;
    shop.play(RELEASE_S).await;
    assert_eq!(target(&shop).await["replicas"], json!({}));
    shop.play(8).await;
    let started = target(&shop).await;
    assert_eq!(
        Vec::from_iter(started["replicas"].as_object().unwrap().values().map(|it| &it["revision"]["version"])),
        [2]
    );
    let cycle = with("v3", json!({ "after": ["shop/worker"] }));
    assert!(shop.refusal("service", cycle).await.contains("would wait for itself"));
}
