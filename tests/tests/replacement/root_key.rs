//! A root key is replaced alone. The cloud keeps running, and the new key then does the old one's work.

use crate::replacement::{LIMIT, changes_nothing, fails, is_healthy, nobody_is_convicted, old_keys, root_key};
use crate::replacement::{seals, shell, succeeds, trust};
use serde_json::json;
use tercet_core::register::tokens::SecretToken;
use tercet_core::signature::SigningKey;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually};

#[test]
fn a_new_root_key_rotates_node_keys_and_renews_its_cloud_and_the_old_one_is_refused() {
    let mut cluster = Cluster::small();
    succeeds(
        &cluster,
        "echo hunter2 | tercet secret set default/db --file -
         tercet rotate node-keys --cloud gcp
         tercet event submit --id before --payload '{}' --wait sealed
         tercet event certificate before --out before.cert",
    );
    only_administrators_use_the_routes(&cluster);
    let (old_key, pid) = (root_key(&cluster, "gcp"), cluster.pid("gcp-1"));
    changes_nothing(&cluster, "tercetd rotate root --cloud gpc --yes", "no cloud named gpc");
    changes_nothing(&cluster, "tercetd rotate root --cloud gcp", "--yes");

    succeeds(&cluster, "tercetd rotate root --cloud gcp --yes");
    seals(&cluster, "gcp", "new-root-key");
    old_keys::root_key_is_refused(&cluster, "gcp", &old_key);
    succeeds(&cluster, "tercet secret reshare; tercet rotate node-keys");
    seals(&cluster, "gcp", "new-node-keys");
    assert_eq!(cluster.pid("gcp-1"), pid, "the node was restarted");

    cluster.kill("gcp-1");
    succeeds(&cluster, "rm -r .tercet/nodes/gcp-1/{raft,state}; tercetd renew --cloud gcp");
    cluster.run("gcp-1");
    seals(&cluster, "gcp", "renewed");
    succeeds(&cluster, "tercet verify before.cert");
    for id in ["before", "new-root-key", "new-node-keys", "renewed"] {
        succeeds(&cluster, &format!("tercet event certificate {id} --out e.cert; tercet verify e.cert"));
    }
    nobody_is_convicted(&cluster);
    is_healthy(&cluster);

    // The key of one cloud replaces nothing, not even itself.
    succeeds(&cluster, "mv .tercet/roots/{aws,azure}.key .");
    let key = root_key(&cluster, "gcp").public();
    fails(&cluster, "tercetd rotate root --cloud gcp --yes", "root-update.json");
    changes_nothing(&cluster, "tercetd rotate root --cloud gcp --signed root-update.json --yes", "no quorum");
    assert_eq!(root_key(&cluster, "gcp").public(), key);
    a_signed_draft_that_is_out_of_date_is_begun_again(&cluster);
}

fn a_signed_draft_that_is_out_of_date_is_begun_again(cluster: &Cluster) {
    let rotate = "tercetd rotate root --cloud gcp";
    succeeds(
        cluster,
        "tercet rotate node-keys --cloud gcp; tercetd rotate root --sign root-update.json --root-key aws.key",
    );
    changes_nothing(cluster, &format!("{rotate} --signed root-update.json --yes"), "Delete every copy");
    changes_nothing(cluster, &format!("{rotate} --cancel"), "delete it and all of its copies");
    succeeds(cluster, &format!("rm root-update.json; {rotate} --cancel; {rotate} --root-key aws.key --yes"));
    seals(cluster, "gcp", "begun-again");
}

#[test]
fn a_cloud_that_accepted_a_rival_root_update_is_reported_and_a_renewal_repairs_it() {
    let mut cluster = Cluster::small();
    seals(&cluster, "gcp", "before");
    let (bundle, azure) = (trust(&cluster.data_dir()), "azure".parse().unwrap());
    let (roots, fed) = (bundle.roots(), bundle.genesis.fed_id());
    let kept = bundle.openings.iter().filter(|it| it.cloud == azure).map(|it| it.bytes(&fed));
    let mut rival = roots.draft(&azure, SigningKey::from_seed(&[8; 32]).public(), kept, None);
    for cloud in ["aws", "gcp"] {
        rival.sign(&fed, &cloud.parse().unwrap(), &root_key(&cluster, cloud));
    }
    let url = format!("{}/v1/trust/roots", cluster.leader_url("gcp"));
    for node in ["aws-1", "azure-1"] {
        cluster.kill(node);
    }
    eventually("gcp commits the rival", LIMIT, || {
        let sent = cluster.api().request("PUT", &url).json(&json!({ "rootUpdates": [rival], "lists": [] })).send();
        check(cluster.api().get(&url).send().json()["updates"] == json!([rival]), || sent.text())
    });
    cluster.kill("gcp-1");
    succeeds(&cluster, "mv .tercet/nodes/gcp-1 .");
    for node in ["aws-1", "azure-1"] {
        cluster.run(node);
    }
    eventually("two clouds commit another", LIMIT, || {
        shell(&cluster, "tercetd rotate root --cloud azure --yes --force")
    });
    succeeds(&cluster, "mv gcp-1 .tercet/nodes");
    cluster.run("gcp-1");
    eventually("gcp raises the alert", LIMIT, || {
        let alerts = cluster.cli().run(&["alert", "list"]).text();
        check(alerts.contains("roots.split"), || alerts)
    });
    changes_nothing(&cluster, "tercetd rotate root --cloud azure --yes --force", "gcp accepted another root update 1");

    cluster.kill("gcp-1");
    succeeds(&cluster, "rm -r .tercet/nodes/gcp-1/{raft,state,members.json}; tercetd renew --cloud gcp");
    cluster.run("gcp-1");
    seals(&cluster, "gcp", "repaired");
    succeeds(&cluster, "tercet secret reshare; tercetd rotate root --cloud aws --yes");
}

fn only_administrators_use_the_routes(cluster: &Cluster) {
    succeeds(cluster, "tercet tenant create shop");
    let url = format!("{}/v1/trust/roots", cluster.leader_url("aws"));
    let (get, put) = (|| cluster.api().get(&url), || cluster.api().request("PUT", &url).json(&json!({ "lists": [] })));
    get().send().ok();
    for request in [get(), put()] {
        request.without_token().send().problem(401, "unauthenticated");
    }
    for (account, right) in [("viewer", "*=viewer"), ("shopkeeper", "shop=tenant-admin")] {
        cluster.cli().run(&["account", "create", account, "--right", right]).ok();
        let token = cluster.cli().run(&["token", "create", "laptop", "--account", account]).ok().text();
        let token = SecretToken::read(token.trim()).unwrap().bind(&"aws".parse().unwrap(), 0).to_text();
        eventually("aws knows the token", LIMIT, || check(get().token(&token).send().status != 401, String::new));
        for request in [get(), put()] {
            request.token(&token).send().problem(403, "forbidden");
        }
    }
}
