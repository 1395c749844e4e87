//! The rules that a cloud starts by itself, and a register whose changes wait.

use super::fixture::Clouds;
use super::rights::{name_administrator, put, signed};
use serde_json::json;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::events::{self, Submission};
use tercet_core::register::{self, change::secret_content};
use tercet_core::rules::RULES;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

impl Clouds {
    /// Submits a change, and does not wait for its outcome.
    async fn begin_account(&self, name: &str) {
        let change = signed(self, 0, vec![put("account", name, &json!({}))], false, &[]);
        let _ = timeout(5 * SECOND, self.post("aws-1", "/v1/objects", &change)).await;
    }

    async fn is_stuck(&self, node: &str) -> bool {
        self.alerts(node).await.contains(&"register.stuck".into())
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_genesis_names_no_rules_starts_the_newest_by_itself() {
    let clouds = Clouds::of_genesis_without_rules(3).await;
    for node in clouds.nodes.keys() {
        assert_eq!(clouds.get(node, "/v1/status").await.json()["adoptedRules"], RULES, "{node}");
    }

    // Rights on one queue came with rules that no earlier release started by itself.
    name_administrator(&clouds).await;
    let worker = put("account", "worker", &json!({ "rights": { "queue:pay/jobs": "operator" } }));
    clouds.post("aws-1", "/v1/dry-runs", &json!({ "changes": [[worker]] })).await.expect(200);

    clouds.until("gcp-1", "GET", "/metrics", |it| it.text().contains(&format!("tercet_register_rules {RULES}"))).await;
}

#[tokio::test(start_paused = true)]
async fn a_change_that_lacks_its_secret_or_a_second_cloud_is_not_called_stuck() {
    let clouds = Clouds::administered().await;
    let secret = secret_content(&[7; 32]).key.id().to_owned();
    let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 100, "unsigned": true, "secret": secret });
    let body = signed(&clouds, 0, vec![put("tenant", "post", &tenant)], false, &[]);
    let change: register::change::Change = serde_json::from_str(&body["change"].to_string()).unwrap();
    let signature = Some(serde_json::from_str(&body["signature"].to_string()).unwrap());
    let (items, replica) =
        (vec![Submission { content: change.content(), signature }], &clouds.nodes["aws-1"].api.replica);
    let submit = Command::Events(events::Command::Submit { created_at: clouds.now(), items });
    replica.propose(None, submit).await.unwrap().reply.unwrap();
    sleep(60 * SECOND).await;
    assert_eq!(replica.read(|view| Ok(view.state.register().waiting())).unwrap(), 1);
    assert!(!clouds.is_stuck("aws-1").await);
    clouds.isolate("aws");
    clouds.begin_account("ann").await;
    sleep(60 * SECOND).await;
    assert!(!clouds.is_stuck("aws-1").await);
}
