//! A renewal whose root keys are held by different people.

use super::*;

#[test]
fn the_other_clouds_follow_a_renewal_once_a_second_root_key_has_signed_it() {
    let mut cluster = Cluster::small();
    changes_nothing(&cluster, "tercetd renew --cloud gcp --approve", "has no renewal of gcp");
    cluster.kill("gcp-1");
    succeeds(&cluster, "mv .tercet/roots/{aws,azure}.key .; rm -r .tercet/nodes/gcp-1/{raft,state}");

    // The nodes start too early, and the alert leads to the same file.
    let said = succeeds(&cluster, "tercetd renew --cloud gcp --force");
    assert!(said.contains("is not approved yet") && said.contains("--sign"), "{said}");
    cluster.run("gcp-1");
    eventually("the status names the command", LIMIT, || {
        let status = cluster.cli().run(&["status"]).text();
        check(status.contains("tercetd renew --cloud gcp --approve"), || status)
    });
    changes_nothing(&cluster, "tercetd renew --cloud gcp --approve", "renewal-gcp.json");
    changes_nothing(&cluster, "tercetd renew --cloud gcp --signed .tercet/renewal-gcp.json", "no quorum");

    let file = std::fs::read(cluster.data_dir().join("renewal-gcp.json")).unwrap();
    let unsigned = serde_json::from_slice::<serde_json::Value>(&file).unwrap()["renewal"].take();
    let put = cluster.api().request("PUT", &format!("{}/v1/trust/roots", cluster.url("aws-1")));
    assert_eq!(put.json(&json!({ "lists": [], "renewals": [unsigned] })).send().json()["code"], "bad_signature");

    // The signature of gcp does not count again under another name.
    succeeds(&cluster, r#"sed '/"signatures"/,$ s/"gcp"/"aws"/' .tercet/renewal-gcp.json > relabelled.json"#);
    changes_nothing(&cluster, "tercetd renew --cloud gcp --signed relabelled.json", "the signature of aws");

    // The key holder has no cluster folder.
    succeeds(&cluster, "mkdir holder; cp .tercet/renewal-gcp.json holder");
    let sign =
        |cloud| format!("cd holder; tercetd renew --cloud {cloud} --sign renewal-gcp.json --root-key ../aws.key");
    fails(&cluster, &sign("azure"), "renews gcp, not azure");
    assert!(succeeds(&cluster, &sign("gcp")).contains("It has enough signatures"));
    let said = succeeds(&cluster, "tercetd renew --cloud gcp --signed holder/renewal-gcp.json");
    assert!(said.contains("nodes of aws and azure have stored the approval"), "{said}");
    seals(&cluster, "gcp", "approved");
    is_healthy(&cluster);

    // The file approves only that renewal. With a second key at hand, the next takes one step.
    cluster.kill("gcp-1");
    succeeds(
        &cluster,
        "rm -r .tercet/nodes/gcp-1/{raft,state}; tercetd renew --cloud gcp --force --root-key azure.key",
    );
    changes_nothing(&cluster, "tercetd renew --cloud gcp --signed holder/renewal-gcp.json", "latest renewal");
    cluster.run("gcp-1");
    seals(&cluster, "gcp", "again");
    assert!(!std::fs::read_to_string(cluster.data_dir().join("trust.json")).unwrap().contains("signatures"));
}
