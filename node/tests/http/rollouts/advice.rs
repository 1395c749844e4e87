//! What the alerts and the summary say about full disks, lost replicas and a service's primary.

use super::placement::with_volume;
use super::stateful::replicated;
use super::*;

impl Shop {
    /// The text of the first alert whose name ends like this, or an empty one.
    async fn says(&self, end: &str) -> String {
        let listed = self.get("/v1/alerts").await;
        let found = listed["alerts"].as_array().unwrap().iter().find(|it| it["name"].as_str().unwrap().ends_with(end));
        found.map(|alert| alert["says"].as_str().unwrap().to_owned()).unwrap_or_default()
    }

    /// How many services the summary counts as serving, degraded and down.
    async fn counted(&self) -> [u64; 3] {
        let summary = self.get("/v1/dashboard").await;
        ["serving", "degraded", "down"].map(|count| summary["services"][count].as_u64().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_raises_an_alert_that_names_its_volumes_and_moves_nothing() {
    let mut shop = with_volume(1).await;
    for (note, says) in [(DeviceNote::DiskLow, "engine"), (DeviceNote::VolumeLow("shop/web"), "volumes of shop/web")] {
        shop.notes.push((note, ""));
        shop.play(5).await;
        assert!(shop.says("a.disk-low").await.contains(says), "{}", shop.get("/v1/alerts").await);
    }
    assert_eq!(shop.get("/v1/devices/a").await["containers"], json!(["shop/web"]));
    let recorded = shop.get("/v1/objects/volume/shop%2Fweb").await["spec"]["devices"]["a"].take();
    assert_eq!((recorded.as_object().unwrap().len(), shop.running().as_str()), (1, "a=v1"));
    shop.notes.clear();
    shop.play(10).await;
    assert_eq!(shop.clouds.alerts("aws-1").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_service_lists_only_its_own_anonymous_volumes() {
    let mut shop = Shop::open(1).await;
    shop.notes =
        vec![(DeviceNote::AnonymousVolumes("shop/web"), "/data"), (DeviceNote::AnonymousVolumes("bank/db"), "/vault")];
    shop.play(2).await;
    assert_eq!(shop.get("/v1/tenants/shop/services/web").await["anonymousVolumes"], json!(["/data"]));
}

#[tokio::test(start_paused = true)]
async fn no_alert_offers_to_give_up_the_data_of_the_primary() {
    let mut shop = replicated("program").await;
    let mut holder = shop.elect("a", 1).await;
    shop.silent = "a";
    shop.hold(&mut holder, 30).await;
    let says = shop.says("shop/web.volume").await;
    assert!(says.starts_with("a is away") && says.contains("is the primary") && !says.contains("abandon"), "{says}");
    shop.silent = "ac";
    shop.hold(&mut holder, 30).await;
    let says = shop.says("shop/web.volume").await;
    assert!(says.ends_with("give up that data with `tercet device drain c --abandon-volumes=shop/web`"), "{says}");
    shop.play(15).await;
    let says = shop.says("shop/web.volume").await;
    assert!(says.contains("No replica is the primary") && says.contains("only if its machine is lost"), "{says}");
}

#[tokio::test(start_paused = true)]
async fn a_service_with_too_many_replicas_keeps_its_primary() {
    let mut shop = replicated("program").await;
    let mut holder = shop.elect("b", 1).await;
    shop.clouds.declare("tier", "own", json!({ "like": "bronze", "replicas": 2 })).await;
    shop.hold(&mut holder, 5).await;
    let says = shop.says("shop/web.volume").await;
    assert!(says.contains("b is the primary, so choose another device"), "{says}");
}

#[tokio::test(start_paused = true)]
async fn a_service_that_has_lost_a_standby_serves_and_one_without_a_primary_is_down() {
    let mut shop = replicated("program").await;
    let mut holder = shop.elect("a", 1).await;
    assert_eq!(shop.counted().await, [1, 0, 0]);
    shop.silent = "c";
    shop.hold(&mut holder, 30).await;
    assert_eq!(shop.counted().await, [1, 1, 0]);
    shop.play(12).await;
    assert_eq!(shop.counted().await, [0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn the_alert_of_a_replicas_endpoint_keeps_its_name_and_names_the_service() {
    let mut shop = Shop::open(3).await;
    shop.hanging = "b";
    shop.play(10).await;
    let says = shop.says(&format!("b-{:.8}.fails", sha256(b"shop.example").to_string())).await;
    assert!(says.starts_with("the replica of shop/web on b does not answer for shop.example"), "{says}");
}
