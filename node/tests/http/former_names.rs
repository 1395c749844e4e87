//! The routes, JSON fields and metrics of earlier releases, beside their current names.

use super::fixture::{Clouds, json_request};
use super::listed;
use super::rights::declare;
use serde_json::json;
use tercet_core::signature::SigningKey;

async fn with_role() -> Clouds {
    let clouds = Clouds::three(1).await;
    declare(&clouds).await;
    clouds.declare("role", "left/db", json!({ "scope": "global", "leaseMs": 3_000 })).await;
    clouds.until("gcp-1", "GET", "/v1/tenants/left/roles/db", |answer| answer.status == 200).await;
    clouds
}

#[tokio::test(start_paused = true)]
async fn the_routes_of_roles_have_the_same_rights_under_both_names() {
    let (clouds, mut routes) = (with_role().await, listed());
    assert!(routes.iter().all(|(_, path)| !path.contains("/leases")), "only the current names are described");
    routes.retain(|(_, path)| path.contains("/roles"));
    assert_eq!(routes.len(), 12, "{routes:?}");
    let key = SigningKey::from_seed(&[1; 32]).public().to_string();
    for (method, pattern) in routes {
        let path = pattern.replace("{tenant}", "left").replace("{name}", "db").replace("{key}", &key);
        let status = async |token: &str, path: &str| {
            let mut call = json_request(method.as_str(), path, &json!({ "unknown": true }));
            call.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
            clouds.call("gcp-1", call).await.status.as_u16()
        };
        let (viewer, admitted) = if method == "GET" { (200, 200) } else { (403, 400) };
        // No account, another tenant's administrator, a viewer, and this tenant's administrator.
        for (token, expected) in [("wrong", 401), ("a-0-3", 403), ("a-1-0", viewer), ("a-3-0", admitted)] {
            for path in [path.clone(), path.replace("/roles", "/leases")] {
                assert_eq!(status(token, &path).await, expected, "{token}: {method} {path}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn metrics_and_the_status_have_both_names() {
    let clouds = with_role().await;
    let metrics = clouds.get("gcp-1", "/metrics").await.text();
    for series in [
        r#"tercet_role_held{tenant="left",role="db"} 0"#,
        r#"tercet_lease_held{tenant="left",lease="db"} 0"#,
        r#"tercet_cloud_convicted{cloud="aws"} 0"#,
        r#"tercet_cloud_flagged{cloud="aws"} 0"#,
    ] {
        assert!(metrics.contains(series), "{series} is not in\n{metrics}");
    }
    let status = clouds.get("gcp-1", "/v1/status").await.json();
    assert_eq!([&status["clouds"][0]["convicted"], &status["clouds"][0]["flagged"]], [false, false]);
}
