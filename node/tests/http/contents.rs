//! Listing the competing contents of an event, and an operator's decision between them.

use super::fixture::{Answer, CLOUDS, Clouds, open_tenant, tenant_id};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tercet_core::cloudevents;
use tercet_core::decision::Decision;
use tercet_core::ids::EventKey;

const EVENT: &str = "/v1/tenants/default/events/order-1/contents";

#[tokio::test(start_paused = true)]
async fn each_content_is_shown_with_its_votes_and_with_the_decision_on_it() {
    let clouds = Clouds::three(1).await;
    let submit = async |node: &'static str, amount: u64| {
        let event = clouds.signed(json!({"id": "order-1", "payload": {"amount": amount}}));
        clouds.post(node, "/v1/tenants/default/events", &event).await.expect(201)
    };
    // Neither cloud has heard of the other content when it answers.
    tokio::join!(submit("aws-1", 5), submit("gcp-1", 7));
    let three_votes = |answer: &Answer| {
        let shown = answer.json();
        // It is unknown at first.
        let Some(contents) = shown["contents"].as_array() else { return false };
        let votes = contents.iter().flat_map(|of| of["votes"].as_array().unwrap());
        let audited = |vote: &&Value| vote["auditedBy"].as_array().unwrap().len() >= 2;
        contents.len() == 2 && votes.filter(audited).count() == 3
    };
    let shown = clouds.until("azure-1", "GET", EVENT, three_votes).await.json();
    assert_eq!((&shown["marks"]["dissent"], &shown["decision"]), (&json!(true), &Value::Null), "{shown}");
    let of = |amount: u64| {
        let contents = shown["contents"].as_array().unwrap();
        contents.iter().find(|of| of["envelope"]["payload"]["amount"] == amount).unwrap_or_else(|| panic!("{shown}"))
    };
    let by = |content: &Value| -> BTreeSet<String> {
        let votes = content["votes"].as_array().unwrap().iter();
        votes.map(|vote| vote["cloud"].as_str().unwrap().to_owned()).collect()
    };
    assert!(by(of(5)).contains("aws") && by(of(7)).contains("gcp"), "{shown}");
    let lost = if of(5)["settled"] == true { of(7) } else { of(5) };
    assert_eq!((&lost["settled"], &lost["level"], by(lost).len()), (&json!(false), &json!("QUARANTINED"), 1));
    assert_eq!((&lost["votes"][0]["epochNumber"], &lost["votes"][0]["convicted"]), (&json!(0), &json!(false)));

    let content = lost["contentHash"].as_str().unwrap().parse().unwrap();
    let decision = Decision { of: EventKey::new("", "order-1").unwrap(), content, why: "it was paid".into() };
    let plain = cloudevents::to_plain(&decision.content(&tenant_id()), None).unwrap();
    let event = clouds.signed(serde_json::from_slice(&plain).unwrap());
    clouds.post("gcp-1", "/v1/tenants/default/events?wait=sealed", &event).await.expect(201);
    let decided = |answer: &Answer| answer.json()["decision"]["level"] == "SEALED";
    let after = clouds.until("aws-1", "GET", EVENT, decided).await.json();
    assert_eq!(after["decision"]["contentHash"], lost["contentHash"]);
    assert_eq!(after["decision"]["why"], "it was paid");
    assert_eq!(after["level"], shown["level"], "a decision changes no level");
}

#[tokio::test(start_paused = true)]
async fn a_cloud_certifies_an_event_whose_envelope_here_is_none_that_a_vote_names() {
    let clouds = Clouds::three(1).await;
    for name in CLOUDS {
        clouds.put_tenant(&format!("{name}-1"), &open_tenant("bank", "manual")).await;
    }
    let event = json!({"id": "pay-1"});
    let submit = async |node: &'static str| clouds.post(node, "/v1/tenants/bank/events", &event).await.expect(201);
    tokio::join!(submit("azure-1"), submit("gcp-1"));
    let path = "/v1/tenants/bank/events/pay-1";
    let shown = clouds.until("aws-1", "GET", path, |answer| answer.status.is_success()).await.json();
    // aws and whoever it heard of the event from confirm that one's envelope; the other submission's is in no vote.
    let (heard, other) =
        if shown["envelope"]["originCloud"] == "azure" { ("azure-1", "gcp-1") } else { ("gcp-1", "azure-1") };
    for node in ["aws-1", heard] {
        clouds.post(node, &format!("{path}/decision"), &json!({"verdict": "confirm"})).await.expect(200);
    }
    clouds.until(other, "GET", path, |answer| answer.json()["level"] == "SEALED").await;
    clouds.get(other, &format!("{path}/certificate")).await.expect(200);
}

#[tokio::test(start_paused = true)]
async fn a_cloud_that_hangs_delays_no_certificate() {
    let clouds = Clouds::three(1).await;
    for name in CLOUDS {
        clouds.put_tenant(&format!("{name}-1"), &open_tenant("open", "auto")).await;
    }
    clouds.isolate("azure");
    for id in 0..5 {
        let path = "/v1/tenants/open/events";
        clouds.post("aws-1", &format!("{path}?wait=final"), &json!({ "id": id.to_string() })).await.expect(201);
        let asked = tokio::time::Instant::now();
        clouds.get("aws-1", &format!("{path}/{id}/certificate")).await.expect(200);
        assert!(asked.elapsed().as_millis() < 500, "{:?}", asked.elapsed());
    }
}
