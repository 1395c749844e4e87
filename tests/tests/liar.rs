//! A cloud lies. [`Deceived`] sets the cluster up.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_core::evidence::{Evidence, Statement};
use tercet_core::signature::SigningKey;
use tercet_core::transparency::{Leaf, SignedNote};
use tercet_tests::events::Author;
use tercet_tests::liar::Deceived;
use tercet_tests::wait::check;
use tercet_tests::{Cli, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(40);
const HONEST: [&str; 2] = ["aws", "azure"];

/// gcp's vote on an event and the proof that it stands in gcp's log, as an honest cloud holds it.
fn statement(lie: &Deceived, cloud: &str, event: &Value) -> Statement {
    let base = format!("{}/v1/clouds/gcp", lie.cluster.leader_url(cloud));
    let get = |path: String| lie.cluster.api().get(&format!("{base}/{path}")).send();
    let note = SignedNote::parse(&get("checkpoint".into()).text()).expect("a signed note");
    let vote = event["votes"].as_array().unwrap().iter().find(|vote| vote["cloud"] == "gcp").expect("gcp voted");
    let index = vote["index"].as_u64().unwrap();
    let leaf = get(format!("leaves?from={index}&limit=1")).ok()["leaves"][0].as_str().unwrap().to_owned();
    let proof = get(format!("proof?index={index}&size={}", note.body.size)).ok();
    Statement {
        leaf: Leaf::decode(&hex::decode(leaf).unwrap()).unwrap(),
        proof: serde_json::from_value(proof["path"].clone()).unwrap(),
        note,
        index,
    }
}

/// Hands evidence to a cloud, as any stranger can.
fn tell(lie: &Deceived, cloud: &str, evidence: &Evidence) {
    let url = format!("{}/v1/evidence", lie.cluster.leader_url(cloud));
    let told = lie.cluster.api().post(&url).body("application/vnd.tercet.evidence", evidence.bytes()).send();
    assert!((200..300).contains(&told.status), "{}: {}", told.status, told.text());
}

/// Waits until an honest cloud flags gcp, and checks its evidence as an outsider would.
fn convicted_at(lie: &Deceived, cloud: &str) -> BTreeSet<String> {
    let base = lie.cluster.leader_url(cloud);
    let evidence = eventually(&format!("{cloud} holds evidence"), LIMIT, || {
        let list = lie.cluster.api().get(&format!("{base}/v1/evidence")).try_send()?.json()["evidence"].clone();
        check(list.as_array().is_some_and(|list| !list.is_empty()), || list.to_string())?;
        Ok(list)
    });
    eventually(&format!("{cloud} flags gcp"), LIMIT, || {
        let status = lie.cluster.status(&format!("{cloud}-1"))?;
        let convicted = |name: &str| seen(&status, name)["convicted"].clone();
        check(convicted("gcp") == true, || status.to_string())?;
        for honest in HONEST {
            assert_eq!(convicted(honest), false, "nobody else is accused: {status}");
        }
        Ok(())
    });
    let elsewhere = tempfile::tempdir().unwrap();
    let trust = elsewhere.path().join("trust.json");
    std::fs::copy(lie.cluster.data_dir().join("trust.json"), &trust).unwrap();
    let check_one = |item: &Value| {
        assert_eq!(item["cloud"], "gcp", "{item}");
        let id = item["id"].as_str().unwrap();
        let file = elsewhere.path().join("lie.evidence");
        let bytes = lie.cluster.api().get(&format!("{base}/v1/evidence/{id}")).send();
        assert_eq!(bytes.status, 200, "{}", bytes.text());
        std::fs::write(&file, &bytes.body).unwrap();
        let arguments = ["verify", file.to_str().unwrap(), "--trust", trust.to_str().unwrap(), "--expect", "evidence"];
        let verified = Cli::offline().json(&arguments);
        assert_eq!((&verified["kind"], &verified["cloud"]), (&json!("evidence"), &json!("gcp")), "{verified}");
        let mut changed = bytes.body.clone();
        let middle = changed.len() / 2;
        changed[middle] ^= 1;
        std::fs::write(&file, changed).unwrap();
        Cli::offline().run(&arguments).expect(3);
        verified["lie"].as_str().unwrap().to_owned()
    };
    evidence.as_array().unwrap().iter().map(check_one).collect()
}

/// Waits until both honest clouds say the same about an event, and it is as wanted.
fn agreed(lie: &Deceived, id: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(&format!("aws and azure agree that {id} is {what}"), LIMIT, || {
        let [aws, azure] = HONEST.map(|cloud| lie.cluster.event(cloud, id).map(|event| essence(&event)));
        let (aws, azure) = (aws?, azure?);
        check(aws == azure && holds(&aws), || format!("\naws   {aws}\nazure {azure}"))?;
        Ok(aws)
    })
}

/// How far an honest cloud has audited gcp's log, and how much of it it holds.
fn audited(lie: &Deceived, cloud: &str) -> u64 {
    let status = lie.cluster.status(&format!("{cloud}-1")).unwrap();
    seen(&status, "gcp")["audited"][cloud].as_u64().unwrap_or_default()
}

/// What the honest clouds must agree on: level, marks, and who voted what.
fn essence(event: &Value) -> Value {
    let mut votes: Vec<String> = event["votes"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|vote| format!("{} {} {}", vote["cloud"], vote["verdict"], vote["contentHash"]))
        .collect();
    votes.sort();
    votes.dedup();
    json!({ "level": event["level"], "marks": event["marks"], "votes": votes })
}

fn seen(status: &Value, cloud: &str) -> Value {
    let clouds = status["clouds"].as_array().expect("a status lists clouds");
    clouds.iter().find(|seen| seen["cloud"] == cloud).expect("every cloud is listed").clone()
}

#[test]
fn a_cloud_that_votes_twice_is_convicted_and_the_honest_clouds_agree() {
    let lie = Deceived::start();
    lie.submit_to_twin("only-the-twin", &json!({}));
    lie.cluster.submit("gcp", "order-1", &json!("A")).ok();
    lie.submit_to_twin("order-1", &json!("B"));
    let at_aws = lie.cluster.wait_level("aws", "order-1", "FINAL", LIMIT);
    let at_azure = lie.cluster.wait_level("azure", "order-1", "FINAL", LIMIT);
    assert_ne!(at_aws["contentHash"], at_azure["contentHash"], "each side was told another content");

    // Two different votes for one event, at two places: whoever has seen both can prove it.
    let statements = [(&at_aws, "aws"), (&at_azure, "azure")].map(|(event, cloud)| statement(&lie, cloud, event));
    assert_ne!(statements[0].index, statements[1].index, "the twin had one event more");
    let [first, second] = statements;
    tell(&lie, "aws", &Evidence::double_vote(first, second));
    assert_eq!(convicted_at(&lie, "aws"), BTreeSet::from(["double-vote".to_owned()]));
    let event = lie.cluster.event("aws", "order-1").unwrap();
    assert_eq!((&event["level"], &event["marks"]["review"]), (&json!("FINAL"), &json!(true)), "{event}");

    lie.heal();
    let lies: Vec<BTreeSet<String>> = HONEST.iter().map(|cloud| convicted_at(&lie, cloud)).collect();
    eprintln!("proven at aws and azure: {lies:?}");
    let event = agreed(&lie, "order-1", "FINAL, in CONFLICT and in REVIEW", |event| {
        event["level"] == "FINAL" && event["marks"]["conflict"] == true && event["marks"]["review"] == true
    });
    assert_eq!(event["votes"].as_array().unwrap().len(), 4, "gcp's two votes and the honest ones: {event}");
    eventually("the lie is an alert", LIMIT, || {
        let listed = lie.cluster.cli().json(&["--cloud", "aws", "alert", "list"]);
        check(listed["alerts"][0]["name"] == "gcp.convicted", || listed.to_string())
    });
    let cli = lie.cluster.cli();
    let status = cli.run(&["status"]).ok().text();
    assert!(status.contains("`tercetd renew --cloud gcp --replace`"), "{status}");
    let listed = cli.run(&["event", "list", "--undecided", "--cloud", "aws"]).ok().text();
    assert!(listed.lines().any(|line| line.contains("order-1") && line.contains("FINAL CONFLICT REVIEW")), "{listed}");
    let findings = |name: &str| {
        let report = cli.run(&["doctor", "-o", "json"]).expect(3).json();
        Value::from_iter(report["findings"].as_array().unwrap().iter().filter(|it| it["check"] == name).cloned())
    };
    assert!(findings("nodes").to_string().contains("renew --cloud gcp --replace"), "{}", findings("nodes"));
    let conflict = &findings("events")[0];
    assert!(conflict["status"] == "problem" && conflict["summary"].to_string().contains("order-1"), "{conflict}");
    an_operator_decides(&lie.cluster, at_aws["contentHash"].as_str().unwrap());
    eventually("no event is left to decide", LIMIT, || {
        let events = findings("events");
        check(events[0]["status"] == "ok", || events.to_string())
    });

    let before = HONEST.map(|cloud| audited(&lie, cloud));
    lie.cluster.submit("aws", "order-2", &json!("C")).ok();
    lie.cluster.submit("gcp", "order-3", &json!("D")).ok();
    for cloud in HONEST {
        for id in ["order-2", "order-3"] {
            eventually(&format!("{id} is settled at {cloud}"), LIMIT, || {
                let event = lie.cluster.event(cloud, id)?;
                let level = event["level"].as_str().unwrap_or_default();
                check(level == "FINAL" || level == "SEALED", || event.to_string())?;
                check(event["marks"]["review"] == false, || event.to_string())
            });
        }
    }
    assert_eq!(HONEST.map(|cloud| audited(&lie, cloud)), before, "its epoch is never audited again");
}

/// Sees both contents with who votes for them, and records which one holds, as the command line advises.
fn an_operator_decides(cluster: &Cluster, holds: &str) {
    let cli = cluster.cli();
    let got = cli.run(&["event", "get", "order-1"]).ok();
    assert!(got.text().contains("CONFLICT") && got.stderr.contains("event contents order-1 "), "{}", got.stderr);
    let shown = cli.run(&["event", "contents", "order-1"]).ok();
    assert!(
        shown.text().contains("two contents are FINAL") && shown.text().contains("gcp (convicted)"),
        "{}",
        shown.text()
    );
    assert!(shown.stderr.contains("event decide order-1 "), "{}", shown.stderr);
    let contents = |cloud: &str| cli.json(&["event", "contents", "order-1", "--cloud", cloud]);
    for cloud in HONEST {
        let seen = contents(cloud);
        let contents = seen["contents"].as_array().unwrap();
        for honest in HONEST {
            let votes =
                |content: &&Value| content["votes"].as_array().unwrap().iter().any(|vote| vote["cloud"] == honest);
            let backed: Vec<&Value> = contents.iter().filter(votes).collect();
            assert!(backed.len() == 1 && backed[0]["level"] == "FINAL" && backed[0]["votes"][1].is_object(), "{seen}");
        }
    }
    cli.run(&["event", "decide", "order-1", "--content", holds, "--why", "this one was paid"]).ok();
    for cloud in HONEST {
        let seen = eventually(&format!("{cloud} shows the decision"), LIMIT, || {
            let seen = contents(cloud);
            check(seen["decision"]["contentHash"] == holds, || seen.to_string()).map(|()| seen)
        });
        assert_eq!(
            (&seen["level"], &seen["marks"]["conflict"]),
            (&json!("FINAL"), &json!(true)),
            "no vote is taken back"
        );
    }
}

fn a_renewal_is_refused_because_it_ends_no_conviction(cluster: &Cluster) {
    let refusal = |options: &[&str]| {
        let mut renew = std::process::Command::new(tercet_tests::programs::tercetd());
        renew.args(["renew", "--config"]).arg(cluster.data_dir().join("cluster.toml")).args(options);
        let done = renew.output().unwrap();
        assert!(!done.status.success(), "{options:?}");
        String::from_utf8(done.stderr).unwrap()
    };
    for options in [&["--cloud", "gcp"][..], &["--cloud", "gcp", "--plan"]] {
        let refusal = refusal(options);
        assert!(refusal.contains("gcp is convicted") && refusal.contains("--cloud gcp --replace"), "{refusal}");
    }
    for options in [&["--cloud", "gcp", "--force"][..], &["--cloud", "aws"]] {
        assert!(refusal(options).contains("still exists"), "{}", refusal(options));
    }
}

#[test]
fn a_forked_log_puts_finals_in_review_until_the_third_vote_stands() {
    let lie = Deceived::start();
    lie.cluster.submit("gcp", "order-1", &json!("A")).ok();
    lie.cluster.submit("gcp", "order-2", &json!("B")).ok();
    lie.submit_to_twin("order-2", &json!("B"));
    lie.submit_to_twin("order-1", &json!("A"));
    for cloud in HONEST {
        for id in ["order-1", "order-2"] {
            let event = lie.cluster.wait_level(cloud, id, "FINAL", LIMIT);
            assert_eq!(event["marks"]["review"], false, "{event}");
        }
    }
    let evidence = eventually("two notes of one size", LIMIT, || {
        let [a, b] = HONEST.map(|cloud| {
            let url = format!("{}/v1/clouds/gcp/checkpoint", lie.cluster.leader_url(cloud));
            let text = lie.cluster.api().get(&url).send().text();
            SignedNote::parse(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
        });
        check(a.body.size == b.body.size, || format!("{} and {}", a.body.size, b.body.size))?;
        assert_ne!(a.body.root, b.body.root, "one size, two histories");
        Ok(Evidence::fork_at_size(a, b))
    });
    // azure learns of the lie from a stranger, before it can talk to aws.
    tell(&lie, "azure", &evidence);
    assert_eq!(convicted_at(&lie, "azure"), BTreeSet::from(["fork-at-size".to_owned()]));
    let reviewed = eventually("order-1 is in REVIEW at azure", LIMIT, || {
        let event = lie.cluster.event("azure", "order-1")?;
        check(event["marks"]["review"] == true, || event.to_string())?;
        Ok(event)
    });
    assert_eq!(reviewed["level"], "FINAL", "{reviewed}");
    let undecided = || lie.cluster.cli().json(&["event", "list", "--undecided", "--limit", "1", "--cloud", "azure"]);
    let page = undecided();
    assert!(page["events"][0]["marks"]["review"] == true && page["next"] == page["events"][0]["seq"], "{page}");

    lie.heal();
    for cloud in HONEST {
        eprintln!("proven at {cloud}: {:?}", convicted_at(&lie, cloud));
    }
    a_renewal_is_refused_because_it_ends_no_conviction(&lie.cluster);
    for id in ["order-1", "order-2"] {
        agreed(&lie, id, "FINAL or SEALED, and no longer in REVIEW", |event| {
            let level = event["level"].as_str().unwrap_or_default();
            (level == "FINAL" || level == "SEALED")
                && event["marks"]["review"] == false
                && event["marks"]["conflict"] == false
        });
    }
    assert_eq!(undecided()["events"], json!([]));
}

#[test]
fn a_cloud_that_votes_without_the_tenants_signature_achieves_nothing() {
    let cluster = Cluster::small();
    let author = cluster.author();
    let tenant = tercet_core::ids::TenantId::new("raced").unwrap();
    let honest = Author { tenant: tenant.clone(), ..author.clone() };
    let thief = Author { key: SigningKey::from_seed(&[66; 32]), ..honest.clone() };
    // gcp pretends to know another key of the tenant, so it accepts and votes for what the tenant
    // never signed.
    let put = |cloud: &str, key: &SigningKey| {
        let tenant = json!({ "id": "raced", "secret": "07".repeat(32), "confirm": "auto", "keys": [key.public()],
            "unsigned": false, "max_pending": 1000 });
        let url = format!("{}/v1/tenants/raced", cluster.leader_url(cloud));
        cluster.api().request("PUT", &url).json(&tenant).send().ok();
    };
    put("aws", &honest.key);
    put("azure", &honest.key);
    put("gcp", &thief.key);
    let events = |cloud: &str| format!("{}/v1/tenants/raced/events", cluster.leader_url(cloud));
    let stolen = cluster.api().post(&events("gcp")).json(&thief.plain("raced-1", &json!("stolen"))).send().ok();
    assert_eq!(stolen["new"], true);
    let genuine = honest.plain("raced-1", &json!("genuine"));
    let receipt = cluster.api().post(&events("aws")).json(&genuine).send().ok();
    for cloud in HONEST {
        let event = eventually(&format!("the genuine content is FINAL at {cloud}"), LIMIT, || {
            let reply = cluster.api().get(&format!("{}/raced-1", events(cloud))).try_send()?;
            check(reply.status == 200, || reply.text())?;
            let event = reply.json();
            let level = event["level"].as_str().unwrap_or_default();
            check(level == "FINAL" || level == "SEALED", || event.to_string())?;
            Ok(event)
        });
        assert_eq!(event["contentHash"], receipt["contentHash"], "{event}");
        assert_eq!(event["marks"]["review"], false, "{event}");
    }
    let alone = cluster.api().post(&events("gcp")).json(&thief.plain("raced-2", &json!("stolen"))).send().ok();
    assert_eq!(alone["level"], "PENDING");
    let waited = cluster
        .api()
        .get(&format!("{}/raced-2?wait=final&timeoutMs=3000", events("gcp")))
        .send()
        .problem(504, "outcome_unknown");
    assert_eq!(waited["level"], "PENDING", "no other cloud follows: {waited}");
    // The id is still the tenant's own.
    let later = cluster.api().post(&format!("{}?wait=final&timeoutMs=10000", events("azure")));
    let later = later.json(&honest.plain("raced-2", &json!("genuine"))).send().ok();
    assert!(later["level"] == "FINAL" || later["level"] == "SEALED", "{later}");
}
