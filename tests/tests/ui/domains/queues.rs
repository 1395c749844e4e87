use super::{HOSTILE, Shop, assert_escaped, assert_in_order};
use serde_json::json;
use std::time::Duration;
use tercet_tests::eventually;
use tercet_tests::wait::check;

pub fn dead_letters_come_first_and_can_be_redriven(shop: &Shop) {
    let url = shop.cluster.leader_url("gcp");
    let post = |end: &str, body| {
        shop.cluster.api().post(&format!("{url}/v1/queues/shop/mail/messages{end}")).json(&body).send().ok()
    };
    shop.cli.run(&["queue", "publish", "shop/mail", &json!(HOSTILE.repeat(9)).to_string(), "--id", "<b>\"1"]).ok();
    let receipt = post(":receive", json!({}))["messages"][0]["receipt"].take();
    post(":give-back", json!({ "receipts": [receipt] }));

    assert_in_order(&shop.viewer.shows("queues", ">dead letters<"), &["shop/mail", "dead letters", "shop/archive"]);
    let queue = shop.viewer.shows("queues?name=shop/mail", "&lt;b&gt;&quot;1");
    assert_escaped(&queue);
    shop.hides("queues", "shop/mail");

    let plan = "plan?action=redrive&name=shop/mail&cloud=gcp";
    shop.only_the_administrator_may(plan);
    assert!(shop.admin.confirm(plan, "").contains("Redrove 1 message."));
    assert_eq!(shop.admin.get(plan).status, 400, "no dead letter is left");
    assert_eq!(post(":receive", json!({}))["messages"][0]["id"], "<b>\"1");

    // With this many queues in one home, the CLI reads that home's list. Only the home knows of the message in flight.
    let many: String = (0..40).map(|at| format!("[[queue]]\nname = \"shop/z-{at}\"\nhome = \"gcp\"\n")).collect();
    shop.cli.run(&["apply", "-f", &super::write(&shop.cluster, "queues.toml", &many)]).ok();
    eventually("each queue is counted at its home", Duration::from_secs(30), || {
        let listed = shop.cli.json(&["queue", "stats", "--cloud", "azure"]);
        let queues = listed["queues"].as_array().unwrap();
        check(queues.len() == 42 && queues.iter().all(|queue| queue["countedAt"] == queue["home"]), || {
            listed.to_string()
        })
    });
}
