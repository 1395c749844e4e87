//! The watch stream.

use super::fixture::{Clouds, open_tenant, request};
use axum::body::Body;
use axum::response::Response;
use futures::StreamExt;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tercetd_http::MAX_WATCHERS;
use tower::ServiceExt;

#[derive(Debug, Clone, PartialEq)]
struct Sent {
    id: Option<String>,
    name: String,
    data: Value,
}

struct Stream {
    body: axum::body::BodyDataStream,
    text: String,
    /// From where to resume.
    place: Option<String>,
}

impl Stream {
    async fn open(clouds: &Clouds, path: &str, last: Option<&str>) -> Self {
        let mut request = request("GET", path);
        if let Some(last) = last {
            request = request.header("last-event-id", last);
        }
        let router = clouds.nodes["gcp-1"].router.clone();
        let response = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        Self::of(response)
    }

    fn of(response: Response) -> Self {
        assert_eq!(response.status().as_u16(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self { body: response.into_body().into_data_stream(), text: String::new(), place: None }
    }

    async fn next(&mut self) -> Sent {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let (event, rest) = (event.to_owned(), rest.to_owned());
                self.text = rest;
                let field = |name: &str| {
                    let prefix = format!("{name}: ");
                    event.lines().find_map(|line| line.strip_prefix(&prefix).map(str::to_owned))
                };
                self.place = field("id").or(self.place.take());
                let Some(name) = field("event") else { continue };
                let data = serde_json::from_str(&field("data").unwrap()).unwrap();
                return Sent { id: field("id"), name, data };
            }
            let chunk = tokio::time::timeout(Duration::from_secs(60), self.body.next()).await;
            let chunk = chunk.expect("something happens").expect("the stream goes on").unwrap();
            self.text.push_str(std::str::from_utf8(&chunk).unwrap());
        }
    }
}

async fn submit(clouds: &Clouds, tenant: &str, id: &str) {
    clouds.post("gcp-1", &format!("/v1/tenants/{tenant}/events"), &json!({"id": id})).await.expect(201);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_resumes_where_it_broke_off() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let mut watch = Stream::open(&clouds, "/v1/watch", None).await;
    submit(&clouds, "open", "a").await;
    submit(&clouds, "open", "b").await;
    let mut seen = Vec::new();
    while seen.iter().filter(|sent: &&Sent| sent.name == "event-accepted").count() < 2 {
        seen.push(watch.next().await);
    }
    assert_eq!(seen[0].data["key"]["id"], "a");
    assert!(seen[0].data["contentHash"].is_string(), "{seen:?}");
    let first_id = seen.iter().find_map(|sent| sent.id.clone()).unwrap();
    let (epoch, first) = first_id.rsplit_once('-').unwrap();
    assert!(epoch.starts_with("gcp-"), "{first_id}");
    let first = first.split('.').next().unwrap().parse().unwrap();
    drop(watch);
    submit(&clouds, "open", "c").await;
    let mut resumed = Stream::open(&clouds, "/v1/watch", Some(&first_id)).await;
    let mut accepted = Vec::new();
    while accepted.len() < 2 {
        let sent = resumed.next().await;
        assert!(sent.data["index"].as_u64().unwrap() >= first);
        if sent.name == "event-accepted" {
            accepted.push(sent.data["key"]["id"].as_str().unwrap().to_owned());
        }
    }
    assert_eq!(accepted, ["b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_whose_stream_broke_before_the_first_fact_misses_none() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let mut watch = Stream::open(&clouds, "/v1/watch", None).await;
    let nothing = tokio::time::timeout(Duration::from_secs(1), watch.next()).await;
    assert!(nothing.is_err(), "{nothing:?}");
    submit(&clouds, "open", "a").await;
    let mut resumed = Stream::open(&clouds, "/v1/watch", watch.place.as_deref()).await;
    assert_eq!(resumed.next().await.data["key"]["id"], "a");
}

#[tokio::test(start_paused = true)]
async fn a_watcher_of_one_tenant_sees_nothing_of_others() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    clouds.put_tenant("gcp-1", &open_tenant("other", "auto")).await;
    let mut watch = Stream::open(&clouds, "/v1/watch?tenant=other", None).await;
    submit(&clouds, "open", "a").await;
    submit(&clouds, "other", "b").await;
    let sent = watch.next().await;
    assert_eq!((sent.name.as_str(), &sent.data["tenant"]), ("event-accepted", &"other".into()));
}

#[tokio::test(start_paused = true)]
async fn the_number_of_watchers_is_bounded() {
    let clouds = Clouds::one().await;
    let mut streams = Vec::new();
    for _ in 0..MAX_WATCHERS {
        streams.push(Stream::open(&clouds, "/v1/watch", None).await);
    }
    let answer = clouds.get("gcp-1", "/v1/watch").await.expect(429);
    assert_eq!(answer.json()["code"], "overloaded");
    streams.pop();
    Stream::open(&clouds, "/v1/watch", None).await;
}

#[tokio::test(start_paused = true)]
async fn whoever_resumes_in_an_epoch_that_is_over_begins_anew() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let mut watch = Stream::open(&clouds, "/v1/watch", Some("1-7734")).await;
    submit(&clouds, "open", "a").await;
    assert_eq!(watch.next().await.name, "reset");
    assert_eq!(watch.next().await.data["key"]["id"], "a");
}

#[tokio::test(start_paused = true)]
async fn a_watcher_that_is_cut_off_inside_an_entry_goes_on_there() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let mut watch = Stream::open(&clouds, "/v1/watch", None).await;
    let events: Vec<Value> = (0..200).map(|n| json!({ "id": format!("e{n}") })).collect();
    clouds.post("gcp-1", "/v1/tenants/open/events/batch", &json!({ "events": events })).await.expect(200);
    let (mut told, mut entries) = (Vec::new(), BTreeSet::new());
    while told.len() < 200 {
        // Each connection lives for seven messages.
        for _ in 0..7 {
            let sent = watch.next().await;
            if sent.name == "event-accepted" {
                told.push(sent.data["key"]["id"].as_str().unwrap().to_owned());
                entries.insert(sent.data["index"].as_u64());
            }
        }
        watch = Stream::open(&clouds, "/v1/watch", watch.place.as_deref()).await;
    }
    assert_eq!(told, (0..200).map(|n| format!("e{n}")).collect::<Vec<_>>());
    assert_eq!(entries.len(), 1, "they are one entry");
}

#[tokio::test(start_paused = true)]
async fn an_event_source_is_told_to_come_back_where_others_are_refused() {
    let ask = |accept: &str| request("GET", "/v1/watch").header("accept", accept).body(Body::empty()).unwrap();
    let clouds = Clouds::one().await;
    let mut streams = Vec::new();
    for _ in 0..MAX_WATCHERS {
        streams.push(Stream::open(&clouds, "/v1/watch", None).await);
    }
    for (router, status) in [(tercetd_http::starting(), 503), (clouds.nodes["gcp-1"].router.clone(), 429)] {
        let refused = router.clone().oneshot(ask("*/*")).await.unwrap();
        assert_eq!(refused.status().as_u16(), status);
        // The HTML standard lets it reconnect after a stream that ends, and after no other status than 200.
        let Stream { mut body, .. } = Stream::of(router.oneshot(ask("text/event-stream")).await.unwrap());
        let mut text = String::new();
        while let Some(chunk) = body.next().await {
            text.push_str(std::str::from_utf8(&chunk.unwrap()).unwrap());
        }
        assert!(text.ends_with("\nretry: 1000\n\n") && text.starts_with(": "), "{text}");
    }
}
