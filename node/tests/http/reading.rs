//! Listings, and bodies as they are read.

use super::fixture::{Clouds, open_tenant, request};
use super::listed;
use axum::body::Body;
use axum::http::Method;
use serde_json::{Value, json};

const EVENTS: &str = "/v1/tenants/open/events";
/// More than a state keeps in memory, and fewer than one request looks at.
const MANY: usize = 16_500;

async fn with_events(count: usize) -> Clouds {
    let clouds = Clouds::one().await;
    let mut tenant = open_tenant("open", "auto");
    tenant["max_pending"] = 100_000.into();
    clouds.put_tenant("gcp-1", &tenant).await;
    let ids: Vec<usize> = (0..count).collect();
    for batch in ids.chunks(1000) {
        let events: Vec<_> = batch.iter().map(|id| json!({ "id": id.to_string() })).collect();
        clouds.post("gcp-1", &format!("{EVENTS}/batch"), &json!({ "events": events })).await.expect(200);
    }
    clouds
}

/// How many events of a level there are, and in how many pages.
async fn count(clouds: &Clouds, level: &str) -> (usize, usize) {
    let (mut events, mut pages, mut after) = (0, 0, Some(0));
    while let Some(from) = after {
        let page =
            clouds.get("gcp-1", &format!("{EVENTS}?level={level}&limit=1000&after={from}")).await.expect(200).json();
        events += page["events"].as_array().unwrap().len();
        (pages, after) = (pages + 1, page["next"].as_u64());
    }
    (events, pages)
}

#[tokio::test(start_paused = true)]
async fn a_level_that_no_event_has_is_answered_at_once_and_one_that_many_have_is_complete() {
    let clouds = with_events(MANY).await;
    assert_eq!(count(&clouds, "PENDING").await, (MANY, MANY.div_ceil(1000)));
    for level in ["FINAL", "QUARANTINED", "SEALED"] {
        assert_eq!(count(&clouds, level).await, (0, 1), "{level}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_route_takes_a_compressed_body_for_text() {
    let clouds = Clouds::one().await;
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let compressed = |method: &Method, path: &str, coding: &str| {
        let kind = match path {
            "/v1/evidence" => "application/vnd.tercet.evidence",
            "/v1/tenants/{tenant}/audit/bundles" => "application/vnd.tercet.certificate",
            _ => "application/json",
        };
        let path = path.replace("{tenant}", "open").replace(['{', '}'], "");
        let request = request(method.as_str(), &path).header("content-type", kind).header("content-encoding", coding);
        request.body(Body::from(r#"{"id":"e"}"#)).unwrap()
    };
    for (method, path) in listed().into_iter().filter(|(method, _)| method != Method::GET) {
        let answer = clouds.call("gcp-1", compressed(&method, &path, "gzip")).await.expect(415);
        assert!(answer.json()["detail"].as_str().unwrap().contains("\"gzip\""), "{method} {path}: {answer:?}");
    }
    let stored = clouds.get("gcp-1", EVENTS).await.expect(200).json();
    assert_eq!(stored["events"], json!([]));
    clouds.call("gcp-1", compressed(&Method::POST, EVENTS, "Identity")).await.expect(201);
}

/// A CloudEvent at `gcp-1`, and the path where it is read.
async fn cloud_event(clouds: &Clouds, event: &Value) -> String {
    clouds.put_tenant("gcp-1", &open_tenant("open", "auto")).await;
    let submit = request("POST", EVENTS).header("content-type", "application/cloudevents+json");
    let taken = clouds.call("gcp-1", submit.body(Body::from(event.to_string())).unwrap()).await.expect(201);
    taken.header("location").to_owned()
}

#[tokio::test(start_paused = true)]
async fn a_new_event_is_read_where_its_submission_says_and_as_a_cloudevent_again() {
    let clouds = Clouds::one().await;
    let event = json!({
        "specversion": "1.0", "id": "A/1 ü", "source": "/repos/a b", "type": "commit", "datacontenttype": "application/json",
        "attempt": 3, "retried": false, "subject": "5", "data": null,
    });
    let event: Value = serde_json::from_str(&event.to_string().replace("/repos/a b", "/repos/a%20b")).unwrap();
    let path = cloud_event(&clouds, &event).await;
    assert_eq!(path, "/v1/tenants/open/events/A%2F1%20%C3%BC?source=%2Frepos%2Fa%2520b");
    assert_eq!(clouds.get("gcp-1", &path).await.expect(200).json()["envelope"]["eventId"], event["id"]);
    let accept = async |accept: &str| {
        clouds.call("gcp-1", request("GET", &path).header("accept", accept).body(Body::empty()).unwrap()).await
    };
    let structured = accept("application/cloudevents+json").await.expect(200);
    assert_eq!((structured.json(), structured.header("tercet-level")), (event.clone(), "PENDING"));
    assert_eq!(accept("application/cloudevents-batch+json").await.expect(200).json(), json!([&event]));
    let binary = accept("application/cloudevents;mode=binary").await.expect(200);
    assert_eq!((&binary.body[..], binary.header("content-type")), (&b"null"[..], "application/json"));
    assert_eq!((binary.header("ce-attempt"), binary.header("ce-id")), ("3", "A/1%20%C3%BC"));
    assert_eq!(accept("text/html").await.expect(406).json()["code"], "not_acceptable");
    clouds.post("gcp-1", EVENTS, &json!({ "id": "plain" })).await.expect(201);
    let page = request("GET", &format!("{EVENTS}?limit=1")).header("accept", "application/cloudevents-batch+json");
    let page = clouds.call("gcp-1", page.body(Body::empty()).unwrap()).await.expect(200);
    assert_eq!((page.json(), page.header("link")), (json!([event]), r#"<?after=1&limit=1>; rel="next""#));
    let plain = request("GET", &format!("{EVENTS}/plain")).header("accept", "application/cloudevents+json");
    let refused = clouds.call("gcp-1", plain.body(Body::empty()).unwrap()).await.expect(406);
    assert!(refused.json()["detail"].as_str().unwrap().contains("as a plain event"), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn an_event_that_is_read_without_its_source_is_said_to_have_one() {
    let clouds = Clouds::one().await;
    let event = json!({ "specversion": "1.0", "id": "e", "source": "/shop", "type": "order" });
    cloud_event(&clouds, &event).await;
    for rest in ["", "/contents", "/certificate"] {
        let unknown = clouds.get("gcp-1", &format!("{EVENTS}/e{rest}")).await.expect(404).json();
        assert!(unknown["detail"].as_str().unwrap().contains(r#"has the source "/shop""#), "{unknown}");
    }
    let other = clouds.get("gcp-1", &format!("{EVENTS}/other")).await.expect(404).json();
    assert!(other["detail"].as_str().unwrap().contains("submit it first"), "{other}");
}
