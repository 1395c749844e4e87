//! The deployed image of a role.

use super::fixture::{Clouds, json_request};
use serde_json::json;
use tercet_core::agents::{AgentSecret, Deployment};
use tercet_core::register::change::secret_content;
use tercet_core::wire::sha256;

const SECRET: [u8; 32] = [3; 32];
const PATH: &str = "/v1/tenants/shop/roles/db/deployment";

#[tokio::test(start_paused = true)]
async fn the_latest_deployment_of_an_agent_that_may_lead_is_kept() {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&SECRET).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    clouds.declare_with("tenant", "shop", tenant.clone(), &[SECRET]).await;
    clouds.declare("tenant", "rival", tenant).await;
    clouds.declare("agent", "shop/a", json!({ "secret": secret })).await;
    clouds.declare("agent", "shop/witness", json!({ "secret": secret, "witness": true })).await;
    clouds.get("aws-1", PATH).await.expect(404);
    clouds.declare("role", "shop/db", json!({ "scope": "global", "leaseMs": 3_000 })).await;
    let body = |agent: &str, secret: [u8; 32], token: u64, sequence: u64| {
        let deployment = Deployment::new(token, sequence, format!("db:{token}.{sequence}"), "db:0".into());
        let (fed, tenant, role) = (clouds.directory.genesis.fed_id(), "shop".parse().unwrap(), "db".parse().unwrap());
        json!({ "mac": deployment.mac(&fed, &tenant, &role, &AgentSecret(secret)), "agent": agent, "deployment": deployment })
    };
    for (token, sequence, kept) in [(1, 1, "db:1.1"), (1, 2, "db:1.2"), (2, 1, "db:2.1"), (1, 3, "db:2.1")] {
        let answer = clouds.post("aws-1", PATH, &body("a", SECRET, token, sequence)).await.expect(200).json();
        assert_eq!(answer["deployment"]["image"], kept);
    }
    for (agent, secret) in [("a", [4; 32]), ("witness", SECRET), ("unknown", SECRET)] {
        assert_eq!(clouds.post("aws-1", PATH, &body(agent, secret, 9, 1)).await.json()["code"], "bad_signature");
    }
    for (account, rights, read) in
        [("viewer", json!({ "shop": "viewer" }), 200), ("rival", json!({ "rival": "tenant-admin" }), 403)]
    {
        let tokens = json!({ "t": { "hash": sha256(account.as_bytes()) } });
        clouds.declare("account", account, json!({ "tokens": tokens, "rights": rights })).await;
        for (method, status) in [("GET", read), ("POST", 403)] {
            let mut request = json_request(method, PATH, &body("a", SECRET, 9, 1));
            request.headers_mut().insert("authorization", format!("Bearer {account}").parse().unwrap());
            clouds.call("aws-1", request).await.expect(status);
        }
    }
    assert_eq!(clouds.get("aws-1", PATH).await.expect(200).json()["deployment"]["image"], "db:2.1");
}
