//! Replicated services: their peers, their primary, and the identities of their volumes.

use super::placement::{stateful, with_volume};
use super::*;
use tercet_api::leases::{ClaimRequest, GrantRequest, ReleaseRequest, VoteAnswer};
use tercet_core::leases::{Campaign, Scope, Spec};
use tercet_core::signature::SigningKey;

const ROLE: &str = "/v1/tenants/shop/roles/db";
const LEASE_MS: u32 = 6_000;
const VOLUME: &str = "/v1/objects/volume/shop%2Fweb";

/// Three replicas in three clouds, whose route leads to the primary.
pub(super) async fn replicated(campaign: &str) -> Shop {
    let mut shop = Shop::open(3).await;
    shop.change_device(0, json!({ "cloud": "aws" })).await;
    shop.change_device(1, json!({ "cloud": "azure" })).await;
    shop.clouds.declare("role", "shop/db", json!({ "leaseMs": LEASE_MS, "scope": "global" })).await;
    shop.apply(stateful(json!({ "role": "db", "campaign": campaign }))).await;
    shop.until("complete").await;
    shop.clouds.declare("route", "shop.example", json!({ "service": "shop/web", "primary": true })).await;
    shop
}

impl Shop {
    /// A program that wins the role under this name once it is free, and gets this fencing token.
    pub(super) async fn elect(&mut self, name: &str, token: u64) -> Campaign {
        let (tenant, lease) = ("shop".parse().unwrap(), "db".parse().unwrap());
        let spec = Spec { tenant, lease, scope: Scope::Global, duration_ms: LEASE_MS, preferred: None, frozen: false };
        let (directory, key) = (&self.clouds.directory, SigningKey::from_seed(&[token as u8; 32]));
        let mut campaign =
            Campaign::new(directory.genesis.clone(), directory.openings.clone(), spec, name.parse().unwrap(), key);
        campaign.at_least(token);
        for cloud in &self.reachable {
            self.clouds.get(&format!("{cloud}-1"), ROLE).await.expect(200);
        }
        self.play(u64::from(LEASE_MS) / 1_000 + 1).await;
        self.hold(&mut campaign, 3).await;
        campaign
    }

    pub(super) async fn hold(&mut self, campaign: &mut Campaign, seconds: u64) {
        for _ in 0..seconds {
            let (signed, nodes) =
                (campaign.ask(Duration::ZERO), Vec::from_iter(self.reachable.iter().map(|it| format!("{it}-1"))));
            for node in &nodes {
                let answer =
                    self.clouds.post(node, &format!("{ROLE}/votes"), &json!(ClaimRequest::from(&signed))).await;
                if let Ok(vote) = serde_json::from_value::<VoteAnswer>(answer.json()) {
                    campaign.hear(vote.vote(signed.claim.clone())).unwrap();
                }
            }
            let grant = json!(GrantRequest::from(campaign.holds(Duration::ZERO).expect("a quorum votes")));
            for node in &nodes {
                self.clouds.call(node, json_request("PUT", &format!("{ROLE}/grant"), &grant)).await;
            }
            self.play(1).await;
        }
    }

    async fn set_frozen(&self, frozen: bool) {
        let settings = json!({ "scope": "global", "durationMs": LEASE_MS, "frozen": frozen });
        for cloud in CLOUDS {
            self.clouds.call(&format!("{cloud}-1"), json_request("PUT", ROLE, &settings)).await.expect(200);
        }
    }

    async fn free_in_ms(&self, candidate: &str) -> Option<u64> {
        self.get(&format!("{ROLE}?candidate={candidate}")).await["lease"]["freeInMs"].as_u64()
    }

    async fn candidates(&self) -> String {
        let leader = self.get("/federation/leader?tenant=shop&lease=db").await;
        Vec::from_iter(leader["candidates"].as_array().unwrap().iter().filter_map(|it| it["agent"].as_str())).join(" ")
    }

    async fn addresses(&self) -> String {
        self.clouds.answered(&format!("{}-1", self.reachable[0]), "address").await
    }
}

#[tokio::test(start_paused = true)]
async fn a_route_to_the_primary_follows_the_role_at_once_and_never_falls_back_to_all_replicas() {
    let mut shop = replicated("program").await;
    assert_eq!(shop.addresses().await, "");
    shop.elect("b", 1).await;
    assert_eq!(shop.addresses().await, "192.0.2.1");
    shop.play(9).await;
    assert_eq!(shop.addresses().await, "");
    let mut holder = shop.elect("c", 2).await;
    assert_eq!((shop.addresses().await.as_str(), shop.clouds.alerts("aws-1").await), ("192.0.2.2", vec![]));
    assert_eq!(shop.get(ROLLOUT).await["state"], "complete");

    shop.clouds.isolate("gcp");
    shop.reachable.pop();
    for _ in 0..15 {
        shop.hold(&mut holder, 1).await;
        assert_eq!(shop.addresses().await, "192.0.2.2", "its cloud's nodes are down, but it keeps its role");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_no_replica_gets_no_traffic_and_raises_an_alert() {
    let mut shop = replicated("agent").await;
    let mut holder = shop.elect("b", 1).await;
    shop.hold(&mut holder, 20).await;
    assert!(shop.addresses().await.is_empty() && shop.has_alert("shop/web.no-primary").await);
    shop.elect("on-b", 2).await;
    assert_eq!(shop.addresses().await, "192.0.2.1");
}

#[tokio::test(start_paused = true)]
async fn replicas_are_candidates_in_the_order_of_their_positions() {
    let mut shop = replicated("agent").await;
    shop.positions = [("a", 100), ("b", 900), ("c", 500)].into();
    shop.play(4).await;
    assert_eq!(shop.candidates().await, "on-b on-c on-a");
}

#[tokio::test(start_paused = true)]
async fn among_equal_positions_the_replica_that_was_last_in_sync_goes_first() {
    let mut shop = replicated("agent").await;
    shop.apply(stateful(json!({ "role": "db", "syncProbe": "http://:8008/readiness" }))).await;
    shop.play(60).await;
    shop.until("complete").await;
    shop.positions = [("a", 5), ("b", 5), ("c", 5)].into();
    let mut holder = shop.elect("on-c", 1).await;
    shop.behind = "a";
    shop.hold(&mut holder, 36).await;
    assert_eq!(shop.candidates().await, "on-b on-c on-a");

    // Without a primary, the other standby loses sync too, and is recorded as such in the end.
    (shop.silent, shop.behind) = ("c", "ab");
    for _ in 0..3 {
        shop.play(25).await;
        assert_eq!(shop.candidates().await, "on-b on-a");
    }
    let alerts = shop.get("/v1/alerts").await.to_string();
    assert!(alerts.contains("keep their volumes") && !alerts.contains("reset-volumes"), "{alerts}");

    shop.positions.insert("a", 6);
    shop.play(4).await;
    assert_eq!(shop.candidates().await, "on-a on-b");
}

#[tokio::test(start_paused = true)]
async fn an_update_waits_for_a_frozen_primary_and_only_that_one_may_return() {
    let mut shop = replicated("program").await;
    let mut holder = shop.elect("b", 1).await;
    shop.set_frozen(true).await;
    shop.apply(with("v2", json!({ "role": "db", "campaign": "program", "volumes": ["data:/data"] }))).await;
    shop.hold(&mut holder, 60).await;
    assert_eq!((shop.running().as_str(), &shop.get(ROLLOUT).await["isPaused"]), ("a=v2 b=v1 c=v2", &json!(true)));
    assert!(shop.get("/v1/alerts").await.to_string().contains("tercet role thaw db --tenant shop"));
    assert_eq!(shop.get(SERVICE).await["primary"], "b");

    shop.play(8).await;
    assert_eq!((shop.free_in_ms("a").await, shop.free_in_ms("b").await), (None, Some(0)));
    assert_eq!(shop.get(SERVICE).await["primary"], Value::Null);
    let mut holder = shop.elect("b", 2).await;

    shop.set_frozen(false).await;
    shop.hold(&mut holder, 20).await;
    assert_eq!(shop.running(), "a=v2 b=v2 c=v2");
}

#[tokio::test(start_paused = true)]
async fn time_without_a_primary_is_no_uptime_with_or_without_a_route_to_it() {
    for has_route in [true, false] {
        let mut shop = replicated("program").await;
        if !has_route {
            shop.clouds.declare("route", "shop.example", json!({})).await;
        }
        let begun = shop.clouds.now();
        shop.elect("b", 1).await;
        shop.play(90).await;
        let mut holder = shop.elect("c", 2).await;
        shop.hold(&mut holder, 100).await;

        let uptime = shop.uptime_after_late_counts("aws-1", begun).await;
        assert!((400_000..650_000).contains(&uptime), "{uptime}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_role_waits_briefly_for_the_replica_with_the_highest_position() {
    let mut shop = replicated("agent").await;
    shop.positions = [("a", 100), ("b", 900), ("c", 500)].into();
    let release = shop.elect("on-b", 1).await.release(None).unwrap();
    let release = json!(ReleaseRequest::from(&release));
    shop.clouds.post("aws-1", &format!("{ROLE}/release"), &release).await;
    let wait_of = async |shop: &Shop, candidate: &str| {
        let look = shop.clouds.get("aws-1", &format!("{ROLE}?candidate={candidate}")).await;
        look.expect(200).json()["lease"]["freeInMs"].as_u64().unwrap()
    };
    assert!(wait_of(&shop, "on-a").await > 1_000);
    assert_eq!(wait_of(&shop, "on-c").await, 0);
    shop.play(3).await;
    assert_eq!(wait_of(&shop, "on-a").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_drain_stops_the_replica_of_a_replicated_service_until_it_is_undone_and_its_peers_still_list_it() {
    let mut shop = replicated("program").await;
    let mut holder = shop.elect("b", 1).await;
    for at in [1, 2] {
        shop.change_device(at, json!({ "cloud": CLOUDS[at], "drained": true })).await;
        shop.hold(&mut holder, 6).await;
    }
    shop.play(40).await;
    assert_eq!((shop.running().as_str(), shop.placed().await.as_str()), ("a=v1 c=v1", "abc"));
    let peers = shop.get("/v1/devices/a").await["assignments"]["shop/web"]["peers"].take();
    assert_eq!(peers[1], json!({ "name": "b", "cloud": "azure", "address": "192.0.2.1" }));
    shop.change_device(1, json!({ "cloud": "azure" })).await;
    shop.play(45).await;
    assert_eq!((shop.running().as_str(), shop.disks.len()), ("a=v1 b=v1", 3));
}

#[tokio::test(start_paused = true)]
async fn replicas_that_are_out_of_sync_are_named_by_an_alert_and_change_the_verdict() {
    let mut shop = replicated("program").await;
    shop.apply(stateful(json!({ "role": "db", "campaign": "program", "syncProbe": "http://:8008/readiness" }))).await;
    shop.play(60).await;
    shop.until("complete").await;
    let mut holder = shop.elect("a", 1).await;
    let none = "b, c are not in sync, so a failover would lose data";
    for (behind, says, verdict) in [("c", "c is not in sync;", "degraded"), ("bc", none, "critical")] {
        shop.behind = behind;
        shop.hold(&mut holder, 36).await;
        let alerts = shop.get("/v1/alerts").await["alerts"].take();
        let alert = alerts.as_array().unwrap().iter().find(|it| it["name"] == "shop/web.out-of-sync");
        assert!(alert.is_some_and(|it| it["says"].as_str().unwrap().starts_with(says)), "{alerts}");
        let dashboard = shop.get("/v1/dashboard").await;
        assert_eq!(
            (&dashboard["system_health"]["status"], &dashboard["services"]["degraded"]),
            (&json!(verdict), &json!(1))
        );
        assert_eq!(shop.get(ROLLOUT).await["replicas"][2]["isOutOfSync"], true);
        assert_eq!(shop.addresses().await, "192.0.2.0");
    }

    shop.behind = "";
    shop.hold(&mut holder, 10).await;
    assert!(!shop.has_alert("shop/web.out-of-sync").await);
}

#[tokio::test(start_paused = true)]
async fn a_replica_moves_to_its_new_address_even_if_no_majority_would_stay() {
    let mut shop = replicated("program").await;
    let mut holder = shop.elect("b", 1).await;
    shop.hanging = "c";
    shop.change_device(1, json!({ "cloud": "azure", "address": "198.51.100.1" })).await;
    shop.hold(&mut holder, 20).await;
    assert_eq!(shop.addresses().await, "192.0.2.1");
    shop.hold(&mut holder, 90).await;
    assert_eq!((shop.addresses().await.as_str(), &shop.addresses["b"]), ("198.51.100.1", &json!("198.51.100.1")));
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_volume_has_vanished_is_held_back_until_its_disk_returns_or_the_loss_is_accepted() {
    let mut shop = with_volume(1).await;
    for is_accepted in [false, true] {
        shop.play(3).await;
        shop.disks.clear();
        shop.play(5).await;
        assert!(shop.running().is_empty() && shop.has_alert("shop/web.volume-lost").await);
        assert!(!shop.has_alert("shop/web.failing").await);
        match is_accepted {
            true => {
                let accepted = json!({ "devices": { "a": { "data": { "generation": 1, "state": "new" } } } });
                shop.clouds.declare("volume", "shop/web", accepted).await;
            }
            false => drop(shop.disks.insert(("a", 0))),
        }
        shop.play(5).await;
        let recorded = shop.get(VOLUME).await["spec"]["devices"]["a"]["data"].take();
        assert_eq!(recorded, json!({ "generation": u8::from(is_accepted), "state": "present" }));
        assert_eq!(shop.running(), "a=v1");
    }
    let earlier = json!({ "a": { "data": { "generation": 0, "state": "present" } } });
    for devices in [earlier, json!({})] {
        let refusal = shop.refusal("volume", json!({ "devices": devices })).await;
        assert!(refusal.contains("must stay as recorded"), "{refusal}");
    }
    shop.disks = [("a", 0)].into();
    shop.play(3).await;
    assert_eq!(shop.running(), "", "the disk that was given up has returned in place of the new one");
}

#[tokio::test(start_paused = true)]
async fn a_drain_abandons_the_volumes_of_one_service_and_they_do_not_come_back() {
    let mut shop = with_volume(1).await;
    shop.clouds.declare("service", "shop/other", json!({ "tier": "bronze" })).await;
    shop.change_device(0, json!({ "drained": true, "abandonServices": ["shop/other"] })).await;
    shop.play(15).await;
    assert_eq!(shop.placed().await, "a");
    shop.change_device(0, json!({ "drained": true, "abandonServices": ["shop/web"] })).await;
    shop.play(25).await;
    assert!(["b=v1", "c=v1", "d=v1"].contains(&shop.running().as_str()), "{}", shop.running());
    shop.change_device(0, json!({})).await;
    // The device with the replica is drained last, so that the replica can only return.
    let mut others = [1, 2, 3];
    others.sort_by_key(|at| shop.running().starts_with(DEVICES[*at]));
    for at in others {
        shop.change_device(at, json!({ "drained": true, "abandonVolumes": true })).await;
    }
    shop.play(25).await;
    assert_eq!(shop.running(), "a=v1");
    assert_eq!(shop.get("/v1/devices/a").await["assignments"]["shop/web"]["volumes"]["data"]["generation"], 1);
}

#[tokio::test(start_paused = true)]
async fn long_variables_are_accepted_and_a_refusal_names_the_variable_or_the_field() {
    let shop = Shop::open(1).await;
    shop.apply(with("v1", json!({ "env": [format!("CERTIFICATE={}", "line\n".repeat(1_000))] }))).await;
    for (fields, why) in [
        (json!({ "env": ["A=1", format!("HUGE={}", "x".repeat(33 << 10))] }), "HUGE"),
        (json!({ "files": { "/run/tercet/token": "7" } }), "outside /run/tercet"),
        (json!({ "files": { "/data": "" }, "volumes": ["data:/data/db"] }), "conflicts with the mount at /data/db"),
        (json!({ "positionCommand": ["cat"] }), "position_command"),
        (json!({ "syncProbe": "tcp://:8080" }), "sync_probe needs a `role`"),
        (json!({ "campaign": "program" }), "campaign needs a `role`"),
    ] {
        let refusal = shop.refusal("service", with("v1", fields)).await;
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_keeps_its_role_while_a_route_leads_to_its_primary() {
    let refusal = replicated("agent").await.refusal("service", stateful(json!({}))).await;
    assert!(refusal.contains("needs its `role`"), "{refusal}");
}
