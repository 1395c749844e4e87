//! A program whose access is one file: what it may do, and how it follows replaced roots, authorities and members.

use crate::replacement::{LIMIT, fails, shell, start, succeeds};
use tercet_needs::Need;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually};

const CREATE: &str = "tercet account create pg --role pg --values default/Pg/ --context-out pg.toml";
const PROGRAM: &str = "env TERCET_STATE_DIR=state tercet --context secret/pg.toml";

#[test]
fn a_limited_program_runs_from_one_file_through_rotations_and_restarts() {
    if Need::Curl.lacks("curl") {
        return;
    }
    let mut cluster = Cluster::small();
    the_command_can_be_corrected_and_repeated(&cluster);
    // The layout in which Kubernetes mounts a secret.
    succeeds(
        &cluster,
        "mkdir -p secret/..1; cp -p pg.toml secret/..1; cd secret; ln -s ..1 ..data; ln -s ..data/pg.toml",
    );
    it_reaches_only_its_role_and_its_values(&cluster);
    others_may_read_it_only_on_a_read_only_mount(&cluster);
    let _new_node = it_follows_the_cluster(&mut cluster);

    succeeds(&cluster, "tercet delete account pg");
    fails(&cluster, CREATE, "were revoked");
}

fn the_command_can_be_corrected_and_repeated(cluster: &Cluster) {
    fails(cluster, CREATE, "role default/pg, which does not exist");
    succeeds(cluster, "tercet role create pg --lease 3s; tercet role create pg2");
    succeeds(
        cluster,
        &format!("{CREATE} --plan; test ! -e pg.toml; {CREATE}; grep -E '^(token|account_key)' pg.toml > first"),
    );
    succeeds(cluster, &format!("{CREATE}; grep -E '^(token|account_key)' pg.toml | cmp - first"));
    fails(cluster, &format!("{CREATE} --role pg2"), "account pg exists");
    fails(cluster, "tercet account create web --context-out pg.toml", "not an access file of account web");
    succeeds(
        cluster,
        "test $(grep -cf .tercet/tenants/default.key pg.toml) = 0
         tercet account create web --right default=operator --context-out web.toml
         export TERCET_CONTEXT=web.toml TERCET_STATE_DIR=web
         tercet event submit --id e --payload 1 --wait sealed; tercet event certificate e --out e.cert; tercet verify e.cert",
    );
    succeeds(
        cluster,
        r#"echo 'account = [{ name = "web", rights.default = "viewer" }]' > viewer.toml; tercet apply -f viewer.toml
           tercet account create web --context-out web.toml; test $(grep -cf .tercet/tenants/default.key web.toml) = 0"#,
    );
}

fn it_reaches_only_its_role_and_its_values(cluster: &Cluster) {
    let proxy = start(cluster, &format!("exec {PROGRAM} proxy"));
    eventually("the proxy listens", LIMIT, || check(proxy.output().contains("listening"), || proxy.output()));
    let curl = "curl -sS --noproxy '*' --fail-with-body";
    for (own, other, request) in [
        ("roles/pg", "roles/pg2", r#"/statuses/a -X PUT -d '{"status": 1, "ttlMs": 9000}'"#),
        ("roles/pg", "roles/pg2", "/statuses"),
        ("roles/pg", "roles/pg2", r#"/acquire -d '{"candidate": "a", "waitMs": 20000}'"#),
        ("roles/pg", "roles/pg2", "/watch"),
        ("values/Pg", "values/Pg2", r#"/sync -X PUT -d '{"text": "a"}'"#),
        ("values?prefix=Pg/", "values?prefix=Pg", ""),
    ] {
        let call =
            |of| format!("{curl} --unix-socket state/proxy.sock 'http://proxy/v1/tenants/default/{of}'{request}");
        eventually(own, LIMIT, || shell(cluster, &call(own)));
        fails(cluster, &call(other), "forbidden");
    }
    let bearer = format!("Authorization: Bearer $({PROGRAM} token show --cloud aws)");
    let node = format!("{curl} --cacert .tercet/ca/client.pem -H \"{bearer}\" {}", cluster.url("aws-1"));
    eventually("aws knows the account", LIMIT, || {
        shell(cluster, &format!("{node}/v1/tenants/default/roles/pg/history"))
    });
    for request in [
        "/v1/tenants/default",
        "/v1/tenants/default/events",
        "/v1/tenants/default/values",
        "/v1/tenants/default/roles",
        "/v1/tenants/default/roles/pg -X PUT",
        "/v1/tenants/default/roles/pg2/votes -X POST",
        "/v1/tenants/other/roles/pg",
        "'/v1/watch?tenant=default&lease=pg'",
        "/v1/audit/cuts -X POST",
    ] {
        fails(cluster, &format!("{node}{request}"), "forbidden");
    }
}

fn others_may_read_it_only_on_a_read_only_mount(cluster: &Cluster) {
    fails(cluster, &format!("chmod 644 secret/pg.toml; {PROGRAM} whoami"), "chmod 600");
    if shell(cluster, "unshare --mount true").is_ok() {
        succeeds(cluster, &format!("unshare --mount sh -c 'mount -o bind,ro secret secret && {PROGRAM} whoami'"));
    } else {
        Need::Namespaces.skip("this process cannot create a mount namespace");
    }
    succeeds(cluster, "chmod 400 secret/pg.toml");
}

/// Each command is a restart of the program. Returns the node that replaced aws-1.
fn it_follows_the_cluster(cluster: &mut Cluster) -> Process {
    let learns = |text: &str| {
        eventually(text, LIMIT, || shell(cluster, &format!("{PROGRAM} whoami; grep -q {text} state/members.json")))
    };
    succeeds(cluster, "tercetd rotate tls begin");
    learns("clientAuthorities");
    succeeds(cluster, "tercetd rotate tls switch; tercetd rotate tls finish; tercetd rotate root --cloud aws --yes");
    learns("rootUpdates");
    succeeds(cluster, "TERCET_STATE_DIR=empty tercet --context pg.toml whoami; grep -q rootUpdates empty/members.json");
    // After a second root update, only one signer of the TLS authorities is in force.
    let said = succeeds(cluster, "tercetd rotate root --cloud azure --yes");
    succeeds(cluster, said.lines().find(|line| line.contains(" rotate tls finish")).expect("it prints that step"));
    succeeds(cluster, "TERCET_STATE_DIR=empty-again tercet --context pg.toml whoami");
    let joined = succeeds(cluster, "tercetd join local --node aws-2");
    let add = joined.lines().find_map(|line| line.split_once(" member add ")).expect("it prints the next step").1;
    let node = start(cluster, "exec tercetd run --node aws-2");
    eventually("aws-2 replaces aws-1", LIMIT, || shell(cluster, &format!("tercet member replace aws-1 {add}")));
    learns("aws-2");

    // A quorum now needs the new node, whose keys the new root key has signed.
    cluster.reconnect();
    cluster.kill("gcp-1");
    let run = format!("{PROGRAM} role run pg --candidate a -- true");
    eventually("it holds its role", LIMIT, || shell(cluster, &run));
    succeeds(cluster, "cmp pg.toml secret/pg.toml; test $(find secret -type f) = secret/..1/pg.toml");

    // An updated file needs no state.
    succeeds(
        cluster,
        "tercet account create pg --context-out pg.toml; mv secret/..1/pg.toml old; cp -p pg.toml secret/..1",
    );
    succeeds(cluster, &format!("rm -r state; {PROGRAM} whoami; grep -q clientAuthorities secret/pg.toml"));
    node
}
