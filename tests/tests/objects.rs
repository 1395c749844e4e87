//! Declared objects reach all clouds, tested with the real command line.

use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tercet::agent::AgentKey;
use tercet::client::{Patience, Route};
use tercet::context::Context;
use tercet::objects::{Author, Draft};
use tercet::plan::Edit;
use tercet::tenants::write_secret;
use tercet::tenants::{NewTenant, prepare};
use tercet_api::objects::Standing;
use tercet_api::tenants::TenantRequest;
use tercet_core::declared::ObjectId;
use tercet_core::signature::SigningKey;
use tercet_core::tenants::Confirm;
use tercet_tests::stand_in::StandIn;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);

const SHOP: &str = r#"
[[tenant]]
name = "shop"

[[account]]
name = "ann"
rights = { shop = "tenant-admin" }

[[role]]
name = "shop/primary"
lease = "3s"

[[agent]]
name = "shop/db-1"
"#;

fn write(cluster: &Cluster, name: &str, text: &[u8]) -> String {
    let path = cluster.scratch().join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn key(cluster: &Cluster, account: &str) -> String {
    cluster.data_dir().join("accounts").join(account).with_extension("key").display().to_string()
}

#[test]
fn two_clouds_create_a_tenant_whose_secret_is_in_no_file() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    cluster.kill_cloud("gcp");
    cli.run(&["tenant", "create", "shop"]).ok();
    assert_eq!(cli.json(&["get", "tenant", "shop"])["spec"].get("secret"), None);
    cli.run(&["event", "submit", "--tenant", "shop", "--id", "pay-1", "--payload", "100"]).ok();

    // Without an account key, nothing is written to any cloud.
    cluster.run_cloud("gcp");
    let dir = cluster.data_dir();
    std::fs::rename(dir.join("account.key"), dir.join("mine.key")).unwrap();
    eventually("gcp has the tenant", LIMIT, || {
        let shown = cli.run(&["get", "tenant", "shop", "--cloud", "gcp"]);
        check(shown.code == 0, || shown.stderr.clone())
    });
    cli.run(&["tenant", "create", "shop", "--max-pending", "9"]).expect(2);
    cli.run(&["event", "submit", "--tenant", "shop", "--id", "pay-2", "--payload", "5", "--wait", "sealed"]).ok();

    // Without the file, no second secret is made, which a cloud that lags would take.
    std::fs::remove_file(dir.join("tenants/shop.json")).unwrap();
    cli.run(&["tenant", "create", "shop"]).expect(2);
    assert!(!dir.join("tenants/shop.json").exists());
}

#[test]
fn a_file_is_in_force_on_all_clouds_and_the_same_again_changes_nothing() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let file = write(&cluster, "shop.toml", SHOP.as_bytes());
    let planned = cli.json(&["apply", "-f", &file, "--plan"]);
    assert_eq!(planned["objects"].as_array().map(Vec::len), Some(4), "{planned}");
    assert!(!Path::new(&key(&cluster, "ann")).exists(), "a plan makes nothing");
    cli.run(&["diff", "-f", &file]).expect(1);

    let applied = cli.json(&["apply", "-f", &file, "--why", "the shop opens"]);
    assert_eq!(applied["changes"][0]["standing"], "in-force", "{applied}");
    for cloud in CLOUDS {
        eventually(&format!("{cloud} has the role"), LIMIT, || {
            let shown = cli.run(&["get", "role", "shop/primary", "--cloud", cloud, "-o", "json"]);
            check(shown.code == 0 && shown.json()["spec"] == json!({"leaseMs": 3000, "scope": "global"}), || {
                shown.stderr
            })
        });
    }
    // The keys that were made are those of the tenant, the agent and the account.
    cli.run(&["event", "submit", "--tenant", "shop", "--id", "order-1", "--payload", "{}", "--wait", "final"]).ok();
    assert!(cluster.data_dir().join("agents/db-1.json").exists());
    assert_eq!(
        cli.json(&["whoami", "--account-key", &key(&cluster, "ann")])["rights"],
        json!({"shop": "tenant-admin"})
    );

    // As an editor on Windows saves it.
    let utf16: Vec<u8> =
        format!("\u{feff}{}", SHOP.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let again = cli.run(&["apply", "-f", &write(&cluster, "again.txt", &utf16)]).ok();
    assert!(again.text().contains("nothing to change: all 4 objects"), "{}", again.text());
    cli.run(&["diff", "-f", &file]).ok();
    let history = cli.json(&["history", "tenant", "shop"]);
    let versions = history["objects"].as_array().unwrap();
    assert_eq!(
        (versions.len(), &versions[0]["by"], &versions[0]["why"]),
        (1, &json!("admin"), &json!("the shop opens"))
    );
}

#[test]
fn a_refusal_names_the_line_and_leaves_nothing() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let text = "[[tenant]]\nname = \"shop\"\n\n[[account]]\nname = \"ann\"\nrights = { shpo = \"viewer\" }\n";
    let file = write(&cluster, "shop.toml", text.as_bytes());
    let refused = cli.run(&["apply", "-f", &file]).expect(3);
    assert!(refused.stderr.contains("shop.toml:4: missing_reference: account ann"), "{}", refused.stderr);
    assert!(!cluster.data_dir().join("tenants/shop.key").exists(), "a key is left of a tenant that is not there");
    cli.run(&["get", "tenant", "shop"]).expect(3);

    let fixed = write(&cluster, "shop.toml", text.replace("shpo", "shop").as_bytes());
    cli.run(&["apply", "-f", &fixed]).ok();
    // Ann may read the tenant, and not change it.
    let more = write(&cluster, "more.toml", b"[[tenant]]\nname = \"shop\"\nmax_pending = 5\n");
    let refused = cli.run(&["apply", "-f", &more, "--account-key", &key(&cluster, "ann")]).expect(3);
    assert!(refused.stderr.contains("more.toml:1: forbidden: ann may not change tenant shop"), "{}", refused.stderr);
}

#[test]
fn what_was_changed_or_deleted_comes_back() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["account", "create", "ann", "--right", "default=operator"]).ok();
    let more = write(&cluster, "ann.json", br#"{"account": {"name": "ann", "rights": {"*": "viewer"}}}"#);
    cli.run(&["apply", "-f", &more]).ok();
    cli.run(&["rollback", "account", "ann"]).ok();
    assert_eq!(cli.json(&["get", "account", "ann"])["spec"]["rights"], json!({"default": "operator"}));
    cli.run(&["delete", "account", "ann", "--why", "she left"]).ok();
    assert_eq!(cli.json(&["get", "account", "ann"])["spec"], Value::Null);
    let refused = cli.run(&["delete", "account", "ann"]).expect(3);
    assert!(refused.stderr.contains("is already deleted"), "{}", refused.stderr);
    cli.run(&["rollback", "account", "ann"]).ok();
    cli.run(&["whoami", "--account-key", &key(&cluster, "ann")]).ok();
    let text = cli.run(&["history", "account", "ann"]).text();
    assert!(text.contains("she left") && text.contains("created"), "{text}");
}

#[test]
fn neither_a_rollback_nor_a_saved_account_restores_a_credential() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let spec = || cli.json(&["get", "account", "ci"])["spec"].clone();
    let file = |spec: &Value| {
        write(&cluster, "ci.json", json!({"kind": "account", "name": "ci", "spec": spec}).to_string().as_bytes())
    };
    cli.run(&["account", "create", "ci", "--right", "default=viewer"]).ok();
    cli.run(&["token", "create", "leaked", "--account", "ci"]).ok();
    let (saved, new_keys) = (spec(), json!([SigningKey::from_seed(&[7; 32]).public()]));
    cli.run(&["token", "revoke", "leaked", "--account", "ci"]).ok();
    cli.run(&["apply", "-f", &file(&json!({"keys": new_keys, "rights": {"default": "operator"}}))]).ok();

    let told = cli.run(&["rollback", "account", "ci", "--to", "2"]).ok().stderr;
    assert!(told.contains("\"leaked\" was revoked") && told.contains("the current keys stay"), "{told}");
    assert_eq!(spec(), json!({"keys": new_keys, "rights": {"default": "viewer"}, "tokens": {}}));
    let refused = cli.run(&["apply", "-f", &file(&saved), "--restore-keys", "--plan"]).expect(3);
    assert!(refused.stderr.contains("token \"leaked\" was revoked"), "{}", refused.stderr);
    let old_keys = file(&json!({"keys": saved["keys"]}));
    let refused = cli.run(&["apply", "-f", &old_keys]).expect(3);
    assert!(refused.stderr.contains("was removed"), "{}", refused.stderr);
    cli.run(&["apply", "-f", &old_keys, "--restore-keys"]).ok();
    assert_eq!(spec()["keys"], saved["keys"]);
}

#[test]
fn a_rotation_keeps_an_agents_options_and_neither_a_rollback_nor_a_saved_file_undoes_it() {
    let cluster = Cluster::small();
    let (cli, agents) = (cluster.cli(), cluster.data_dir().join("agents"));
    let spec = |kind: &str, name: &str| cli.json(&["get", kind, name])["spec"].clone();
    let file = |kind: &str, name: &str, spec: &Value| {
        write(&cluster, "saved.json", json!({"kind": kind, "name": name, "spec": spec}).to_string().as_bytes())
    };
    assert!(!cli.run(&["agent", "create", "ada", "--witness", "--weight", "3"]).ok().stderr.contains("warning"));
    cli.run(&["tenant", "create", "shop"]).ok();
    let saved = [("agent", "default/ada"), ("tenant", "shop")].map(|(kind, name)| (kind, name, spec(kind, name)));

    std::fs::remove_file(agents.join("ada.key")).unwrap();
    for options in [&["--witness", "--weight", "3"][..], &["--add-key"]] {
        let told = cli.run(&[&["agent", "create", "ada"], options].concat()).ok().stderr;
        assert!(told.contains("if it is lost, delete") && told.contains("ada.json"), "{told}");
    }
    std::fs::remove_file(agents.join("ada.json")).unwrap();
    cli.run(&["agent", "create", "ada"]).ok();
    let rotated = spec("agent", "default/ada");
    assert_eq!((&rotated["witness"], &rotated["weight"]), (&json!(true), &json!(3)));
    let new_keys = json!({"keys": [SigningKey::from_seed(&[7; 32]).public()]});
    cli.run(&["apply", "-f", &file("tenant", "shop", &new_keys)]).ok();

    for (kind, name, saved) in saved {
        let (rotated, file) = (spec(kind, name), file(kind, name, &saved));
        assert_ne!(rotated, saved);
        assert!(cli.run(&["rollback", kind, name]).ok().stderr.contains("the current keys stay"), "{kind}");
        assert!(cli.run(&["apply", "-f", &file, "--restore"]).expect(3).stderr.contains("was removed"), "{kind}");
        assert_eq!(spec(kind, name), rotated);
        cli.run(&["apply", "-f", &file, "--restore-keys"]).ok();
        assert_eq!(spec(kind, name), saved);
    }
}

#[test]
fn a_cloud_that_was_down_follows_and_without_two_of_them_nothing_is_planned_and_a_change_waits() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    cluster.kill("gcp-1");
    let file = write(&cluster, "shop.toml", SHOP.as_bytes());
    cli.run(&["apply", "-f", &file]).ok();
    let waits = cli.run(&["account", "create", "bob", "--administrator", "--timeout", "5s"]).expect(7);
    assert!(waits.stderr.contains("it waits for gcp"), "{}", waits.stderr);
    cluster.run("gcp-1");
    eventually("gcp has what was declared meanwhile", LIMIT, || {
        let shown = cli.run(&["get", "agent", "shop/db-1", "--cloud", "gcp", "-o", "json"]);
        check(shown.code == 0, || shown.stderr)
    });

    cluster.kill("gcp-1");
    cluster.kill("azure-1");
    let eve = write(&cluster, "eve.toml", b"[[account]]\nname = \"eve\"\n");
    let refused = cli.run(&["apply", "-f", &eve, "--timeout", "2s"]).expect(4).stderr;
    assert!(["only aws answers", "azure: ", "gcp: "].iter().all(|part| refused.contains(part)), "{refused}");
    // A change that was planned before the clouds were lost.
    let context = tercet::Context::read(&cluster.data_dir().join("context.toml")).unwrap();
    let edit = Edit::new(ObjectId::new("account", "eve"), None, Some(Default::default()));
    let draft = Draft { operations: vec![edit.operation().unwrap()], ..Draft::default() };
    let sent = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = tercet::Client::new(&context, None, Patience::interactive(Duration::from_secs(3))).unwrap();
        client.change(&Route::Any, &Author::of(&context, None).unwrap(), draft).await
    });
    assert_eq!(sent.unwrap().standing, Standing::Waiting);
    cluster.run("azure-1");
    // Whoever was alone wrote what nobody answered, and waits longer each time.
    eventually("the change goes on by itself", 3 * LIMIT, || {
        let shown = cli.run(&["get", "account", "eve"]);
        check(shown.code == 0, || shown.stderr)
    });
}

#[test]
fn a_token_belongs_to_an_account_until_it_is_revoked() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let made = cli.json(&["token", "create", "laptop", "--expires", "30d"]);
    assert_eq!((made["account"].as_str(), made["token"].as_str().map(str::len)), (Some("admin"), Some(142)));
    let names = || -> Vec<Value> {
        cli.json(&["token", "list"])["tokens"].as_array().unwrap().iter().map(|token| token["name"].clone()).collect()
    };
    assert_eq!(names(), ["first", "laptop"]);
    cli.run(&["token", "create", "laptop"]).expect(3);
    let context = cluster.data_dir().join("laptop.toml");
    let text = std::fs::read_to_string(cluster.data_dir().join("context.toml")).unwrap();
    std::fs::write(&context, text.replace("admin.token", "laptop.token")).unwrap();
    write_secret(&cluster.data_dir().join("laptop.token"), made["token"].as_str().unwrap().as_bytes()).unwrap();
    let laptop = Cli::with_context(context);
    assert_eq!(laptop.json(&["whoami"])["token"]["name"], "laptop");
    cli.run(&["token", "revoke", "laptop"]).ok();
    let refused = laptop.run(&["get"]).expect(3);
    assert!(refused.stderr.contains("refuses the token"), "{}", refused.stderr);
    assert_eq!(names(), ["first"]);
    let me = cli.json(&["whoami"]);
    assert_eq!((&me["account"], &me["administrator"]), (&json!("admin"), &json!(true)));
    assert_eq!(me["token"], json!({"account": "admin", "name": "first"}));
}

fn context(cluster: &Cluster) -> Context {
    Context::find(Some(&cluster.data_dir().join("context.toml")), &cluster.scratch()).unwrap()
}

fn put_on(cluster: &Cluster, clouds: &[&str], path: &str, body: &Value) {
    for cloud in clouds {
        cluster
            .api()
            .request("PUT", &format!("{}/v1/tenants/{path}", cluster.leader_url(cloud)))
            .json(body)
            .send()
            .ok();
    }
}

/// Leaves a tenant that is not declared, and its files, as earlier releases did without an account key.
fn put_tenant_on(cluster: &Cluster, clouds: &[&str], name: &str) {
    let new = NewTenant { id: name.parse().unwrap(), confirm: Confirm::Auto, unsigned: false, max_pending: 9 };
    let (tenant, _) = prepare(&context(cluster), &new).unwrap();
    put_on(cluster, clouds, name, &json!(TenantRequest::from(&tenant)));
}

#[test]
fn what_was_put_on_each_cloud_alone_is_taken_over_as_it_is() {
    let cluster = Cluster::small();
    let (cli, dir) = (cluster.cli(), cluster.data_dir());
    for tenant in ["shop", "books", "bank"] {
        put_tenant_on(&cluster, &CLOUDS, tenant);
    }
    let (agent, _) = AgentKey::for_new(&context(&cluster), &"shop".parse().unwrap(), &"db-1".parse().unwrap()).unwrap();
    put_on(&cluster, &CLOUDS, "shop/agents/db-1", &json!({"secret": agent.secret, "weight": 3, "staleMs": 20_000}));
    put_on(&cluster, &CLOUDS, "shop/roles/primary", &json!({"scope": "global", "durationMs": 4_000}));
    for (cloud, lasts) in [("aws", 3_000), ("gcp", 5_000)] {
        put_on(&cluster, &[cloud], "shop/roles/odd", &json!({"scope": "global", "durationMs": lasts}));
    }
    cli.run(&["get", "tenant", "shop"]).expect(3);
    std::fs::remove_file(dir.join("tenants/bank.json")).unwrap();
    assert!(cli.run(&["role", "create", "till", "--tenant", "bank"]).expect(3).stderr.contains("is not declared"));

    cli.run(&["role", "create", "primary", "--tenant", "shop"]).ok();
    let spec = |kind: &str, name: &str| cli.json(&["get", kind, name])["spec"].clone();
    assert_eq!(spec("role", "shop/primary"), json!({"leaseMs": 4_000, "scope": "global"}));
    assert_eq!(cli.json(&["get", "role", "primary", "--tenant", "shop"])["name"], "shop/primary");
    assert_eq!(cli.json(&["get", "roles", "--tenant", "shop"])["objects"][0]["name"], "shop/primary");
    assert_eq!(cli.json(&["get", "roles", "--tenant", "bank"])["objects"], json!([]));
    for format in ["table", "json"] {
        let refused = cli.run(&["get", "qeueu", "-o", format]).expect(3);
        assert!(refused.stderr.contains("did you mean `queue`?"), "{}", refused.stderr);
    }
    assert_eq!(spec("tenant", "shop")["maxPending"], 9);
    let names = |answer: &Value, of: &str| -> Vec<String> {
        answer[of].as_array().unwrap().iter().map(|it| format!("{} {}", it["kind"], it["name"])).collect()
    };
    let planned = cli.json(&["adopt", "--plan"]);
    assert_eq!(names(&planned, "objects"), [r#""tenant" "books""#, r#""agent" "shop/db-1""#]);
    let left = [r#""tenant" "bank""#, r#""role" "shop/odd""#];
    assert_eq!(names(&planned, "left"), left);
    let text = cli.run(&["adopt"]).ok().text();
    assert!(text.contains("its secret is not in") && text.contains("lease (aws: 3s; gcp: 5s)"), "{text}");
    let again = cli.json(&["adopt"]);
    assert_eq!((names(&again, "objects"), names(&again, "left")), (Vec::new(), left.map(str::to_owned).to_vec()));
    // With their own secrets: what was signed and sent before goes on.
    assert_eq!(spec("agent", "shop/db-1")["weight"], 3);
    cli.run(&["event", "submit", "--tenant", "books", "--id", "b-1", "--payload", "{}", "--wait", "sealed"]).ok();
}

#[test]
fn a_tenants_key_is_rotated_while_a_cloud_is_down() {
    let mut cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["tenant", "create", "declared"]).ok();
    cluster.kill_cloud("aws");
    put_tenant_on(&cluster, &["azure", "gcp"], "separate");
    for tenant in ["declared", "separate"] {
        let begun = cli.json(&["rotate", "tenant-key", "--tenant", tenant]);
        let finished = cli.json(&["rotate", "tenant-key", "--tenant", tenant, "--finish"]);
        assert_eq!(finished["behind"], json!(["aws"]));
        let url = format!("{}/v1/tenants/{tenant}", cluster.leader_url("gcp"));
        assert_eq!(cluster.api().get(&url).send().ok()["tenant"]["keys"], json!([begun["newKey"]]));
    }
    cluster.kill_cloud("azure");
    assert_eq!(cli.json(&["get", "tenant", "declared"])["answeredBy"], "gcp");
}

#[test]
fn one_cloud_forges_no_object_that_is_exported_or_adopted() {
    let cluster = Cluster::small();
    put_tenant_on(&cluster, &CLOUDS, "shop");
    let Some(liar) = StandIn::start(&cluster, "aws-1") else { return };
    liar.replace(r#""maxPending":9\b"#, r#""maxPending":666"#);
    let listed = liar.cli.json(&["tenant", "list"]);
    let forged = listed["tenants"].as_array().unwrap().iter().find(|it| it["maxPending"] == 666).unwrap();
    assert_eq!((&forged["clouds"], &forged["answeredBy"]), (&json!(["aws"]), &json!("aws")));
    liar.cli.run(&["adopt"]).ok();
    assert_eq!(liar.cli.json(&["get", "tenant", "shop"])["spec"]["maxPending"], 9);
    assert_eq!(liar.cli.json(&["history", "tenant", "shop"])["objects"][0]["spec"]["maxPending"], 9);
}

#[test]
fn root_keys_of_two_clouds_make_an_administrator_where_nothing_else_is_left() {
    let cluster = Cluster::small();
    let (dir, elsewhere) = (cluster.data_dir(), cluster.scratch().join("elsewhere"));
    std::fs::create_dir_all(elsewhere.join("ca")).unwrap();
    for file in ["context.toml", "ca/client.pem", "trust.json"] {
        std::fs::copy(dir.join(file), elsewhere.join(file)).unwrap();
    }
    let cli = Cli::with_context(elsewhere.join("context.toml"));
    let [aws, gcp] =
        ["aws", "gcp"].map(|cloud| dir.join("roots").join(cloud).with_extension("key").display().to_string());
    let refused = cli.run(&["account", "recover", "eve", "--root-key", &aws]).expect(2);
    assert!(refused.stderr.contains("of aws alone is not enough"), "{}", refused.stderr);
    cli.run(&["account", "list"]).expect(2);
    let recover = ["account", "recover", "eve", "--root-key", &aws, "--root-key", &gcp];
    cli.run(&recover).ok();
    let me = cli.json(&["whoami"]);
    assert_eq!(
        (&me["account"], &me["administrator"], &me["token"]["account"]),
        (&json!("eve"), &json!(true), &json!("eve"))
    );
    cli.run(&recover).ok();
    assert_eq!(
        cli.json(&["history", "account", "eve"])["objects"].as_array().map(Vec::len),
        Some(1),
        "again is nothing new"
    );
    cli.run(&["tenant", "create", "late"]).ok();
    // An account that is there, whose key is lost, gets another one.
    std::fs::remove_file(elsewhere.join("account.key")).unwrap();
    cli.run(&["account", "recover", "admin", "--root-key", &aws, "--root-key", &gcp]).ok();
    assert_eq!(cli.json(&["whoami"])["account"], "admin");
    cluster.cli().run(&["whoami"]).ok();
}

#[test]
fn changes_of_holder_are_events_of_the_ledger_that_a_role_names() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    let text =
        "[[tenant]]\nname = \"audit\"\nunsigned = false\n\n[[role]]\nname = \"default/primary\"\nledger = \"audit\"\n";
    let refused = cli.run(&["apply", "-f", &write(&cluster, "signed.toml", text.as_bytes())]).expect(3);
    assert!(refused.stderr.contains("`unsigned = true`"), "{}", refused.stderr);
    cli.run(&["apply", "-f", &write(&cluster, "audit.toml", text.replace("false", "true").as_bytes())]).ok();
    for who in ["ada", "bob"] {
        cli.run(&["role", "run", "primary", "--candidate", who, "--", "true"]).ok();
    }
    let history = cli.json(&["role", "history", "primary"]);
    let changes = history["changes"].as_array().unwrap().iter().map(|change| &change["what"]["acquired"]);
    let held: Vec<&Value> = changes.filter(|held| !held.is_null()).collect();
    assert_eq!(held.len(), 2, "{history}");
    for held in held {
        let token = held["token"].to_string();
        let event =
            ["event", "get", &token, "--source", "/roles/default/primary", "--tenant", "audit", "--wait", "final"];
        let event = cli.json(&event);
        assert_eq!(
            event["envelope"]["payload"],
            json!({"holder": held["holder"], "role": "default/primary", "token": held["token"]})
        );
    }
}

#[test]
fn a_new_token_removes_only_the_expired_ones_and_any_version_can_be_read() {
    let cluster = Cluster::small();
    let cli = cluster.cli();
    cli.run(&["account", "create", "ci"]).ok();
    cli.run(&["token", "create", "always", "--account", "ci"]).ok();
    for (name, valid) in [("month", "30d"), ("brief", "1ms"), ("brief", "1ms"), ("new", "1d")] {
        cli.run(&["token", "create", name, "--account", "ci", "--expires", valid]).ok();
    }
    let column =
        |list: &Value, field: &str| Value::from_iter(list.as_array().unwrap().iter().map(|it| it[field].clone()));
    let tokens = cli.json(&["history", "account", "ci"])["objects"][0]["spec"].take();
    let account: tercet_core::accounts::Account = serde_json::from_value(tokens).unwrap();
    assert_eq!(Vec::from_iter(account.named_tokens().map(|(name, _)| name)), ["always", "month", "new"]);
    let page = cli.json(&["history", "account", "ci", "--before", "5", "--limit", "2"]);
    assert_eq!(column(&page["objects"], "version"), json!([4, 3]));
    let out = write(&cluster, "first.cert", b"");
    cli.run(&["history", "account", "ci", "--limit", "1", "--of-version", "1", "--certificate", &out]).ok();
    let plan = cli.run(&["rollback", "account", "ci", "--to", "4", "--plan"]).ok();
    assert!(plan.stderr.contains("\"brief\" was revoked and stays revoked"), "{plan:?}");
}
