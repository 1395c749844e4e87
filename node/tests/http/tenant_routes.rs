//! What accounts can read of the routes in a zone that two tenants share.

use super::fixture::{Answer, Clouds, json_request};
use super::rights::{make, put};
use serde_json::{Value, json};
use tercet_core::register::change::secret_content;
use tercet_core::wire::sha256;

const WWW: &str = "www.apps.example";

/// The services shop/web and bank/web. The tokens `viewer` and `operator` have those rights in shop, and `banker` administers bank.
pub async fn two_tenants() -> Clouds {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&[9; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 9, "secret": secret, "unsigned": true });
    let mut all = Vec::new();
    for name in ["shop", "bank"] {
        all.extend([
            put("tenant", name, &tenant),
            put("service", &format!("{name}/web"), &json!({ "tier": "bronze" })),
        ]);
    }
    for (name, tenant, right) in
        [("viewer", "shop", "viewer"), ("operator", "shop", "operator"), ("banker", "bank", "tenant-admin")]
    {
        let tokens = json!({ "t": { "hash": sha256(name.as_bytes()) } });
        all.push(put("account", name, &json!({ "tokens": tokens, "rights": { tenant: right } })));
    }
    make(&clouds, 0, all, false, &[[9; 32]]).await;
    clouds
}

pub async fn call_as(clouds: &Clouds, token: &str, method: &str, path: &str, body: &Value) -> Answer {
    let mut request = json_request(method, path, body);
    request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    clouds.call("aws-1", request).await
}

/// Everything that a token can read of routes, and how many versions of `WWW` are among it.
async fn visible(clouds: &Clouds, token: &str) -> (String, usize) {
    let (object, mut text) = (format!("/v1/objects/route/{WWW}"), String::new());
    for path in ["/v1/objects?deleted=true", "/v1/routes", &format!("/v1/routes?host={WWW}"), &object] {
        text += &call_as(clouds, token, "GET", path, &Value::Null).await.text();
    }
    let history = call_as(clouds, token, "GET", &format!("{object}/history"), &Value::Null).await;
    (text + &history.text(), history.json()["objects"].as_array().map_or(0, Vec::len))
}

#[tokio::test(start_paused = true)]
async fn a_tenant_reads_its_own_routes_and_nothing_of_a_neighbour_or_an_earlier_owner() {
    let clouds = two_tenants().await;
    clouds.declare("zone", "apps.example", json!({ "tenants": ["shop", "bank"] })).await;
    clouds.declare("route", "pay.apps.example", json!({ "service": "bank/web" })).await;
    for (spec, versions) in [
        (json!({ "service": "bank/web" }), [0, 1]),
        (Value::Null, [0, 2]),
        (json!({ "service": "shop/web" }), [1, 0]),
        (json!({ "service": "shop/web", "policy": "adaptive" }), [2, 0]),
    ] {
        clouds.declare("route", WWW, spec).await;
        let (of_shop, of_bank) = (visible(&clouds, "viewer").await, visible(&clouds, "banker").await);
        assert_eq!([of_shop.1, of_bank.1], versions);
        assert!(!of_shop.0.contains("bank") && !of_shop.0.contains("pay."), "{}", of_shop.0);
        assert!(!of_bank.0.contains("shop"), "{}", of_bank.0);
    }
    let own = call_as(&clouds, "viewer", "GET", "/v1/routes", &Value::Null).await.expect(200).json();
    assert_eq!(own["hosts"][0]["route"], json!({ "service": "shop/web", "policy": "adaptive" }));
    assert_eq!(own["adaptive"], json!({ WWW: [] }));

    clouds.declare("zone", "apps.example", json!({ "tenants": ["bank"] })).await;
    assert_eq!(visible(&clouds, "viewer").await.1, 0, "the grant is revoked");
    call_as(&clouds, "viewer", "GET", "/v1/routes", &Value::Null).await.expect(403);
}
