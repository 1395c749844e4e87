//! The change log.

use super::fixture::{Clouds, request};
use super::rights::{declare, make, put};
use axum::body::Body;
use serde_json::{Value, json};
use tercet_core::register::change::Operation;

fn names(log: &Value) -> Vec<String> {
    let name =
        |change: &Value| format!("{}@{}", change["object"]["name"].as_str().unwrap(), change["object"]["version"]);
    log["changes"].as_array().unwrap().iter().map(name).collect()
}

/// Declares a silence in each tenant, and then changes the left one.
async fn clouds_with_changes() -> Clouds {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    let silence = |name: &str, until: u64| put("silence", name, &json!({ "until": until }));
    make(&clouds, 3, vec![silence("left/web", 1)], false, &[]).await;
    make(&clouds, 4, vec![silence("right/web", 1)], false, &[]).await;
    let first = clouds.get("aws-1", "/v1/objects/silence/left%2Fweb").await.expect(200).json();
    let replaces = serde_json::from_value(first["hash"].clone()).unwrap();
    make(&clouds, 5, vec![Operation { replaces, ..silence("left/web", 2) }], false, &[]).await;
    clouds
}

#[tokio::test(start_paused = true)]
async fn the_change_log_lists_every_version_once_with_the_spec_that_it_replaced() {
    let clouds = clouds_with_changes().await;
    let get = async |query: &str| clouds.get("gcp-1", &format!("/v1/changes?{query}")).await.expect(200).json();
    let silences = get("kind=silence").await;
    assert_eq!(names(&silences), ["left/web@2", "right/web@1", "left/web@1"]);
    assert_eq!(silences["changes"][0]["previous"], json!({ "until": 1 }));
    assert_eq!(silences["changes"][2]["previous"], Value::Null);
    assert!(names(&get("kind=silence&byClouds=true").await).is_empty());

    let (whole, mut page, mut paged) =
        (names(&get("byClouds=false").await), get("byClouds=false&limit=3").await, Vec::new());
    while let Some(next) = page["next"].as_str().map(str::to_owned) {
        paged.extend(names(&page));
        page = get(&format!("byClouds=false&limit=3&after={next}")).await;
    }
    paged.extend(names(&page));
    assert_eq!((whole.len(), &paged), (23, &whole));
    clouds.get("gcp-1", "/v1/changes?after=7").await.expect(400);
}

#[tokio::test(start_paused = true)]
async fn the_change_log_shows_an_account_only_its_own_tenants() {
    let clouds = clouds_with_changes().await;
    let mut call = request("GET", "/v1/changes").body(Body::empty()).unwrap();
    call.headers_mut().insert("authorization", "Bearer a-0-1".parse().unwrap());
    let mut seen = names(&clouds.call("gcp-1", call).await.expect(200).json());
    seen.sort();
    assert_eq!(seen, ["a-0-1@1", "cluster@1", "right/web@1", "right@1"]);
}
