//! `tercet event import`: a real file is SEALED on every cloud and survives a restart, and importing it again changes
//! nothing.

use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tercet_tests::events::lines;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(30);
/// How many lines of the shared file are imported, unless `TERCET_IMPORT_EVENTS` asks for fewer;
/// this is the whole file.
const DEFAULT_EVENTS: usize = 12_000;

#[test]
fn an_import_is_sealed_everywhere_survives_a_restart_and_repeats_nothing() {
    let wanted = std::env::var("TERCET_IMPORT_EVENTS").map_or(DEFAULT_EVENTS, |count| count.parse().unwrap());
    let events = lines(wanted);
    let count = events.len() as u64;
    let mut cluster = Cluster::small();
    let file = cluster.scratch().join("events.ndjson");
    std::fs::write(&file, events.join("\n")).unwrap();
    let import = ["event", "import", file.to_str().unwrap(), "--wait", "sealed", "--timeout", "4m"];

    let empty = cluster.equal_heads(LIMIT);
    let begun = Instant::now();
    let mut summary = cluster.cli().json(&import);
    assert!(summary.as_object_mut().unwrap().remove("answeredBy").unwrap().is_string());
    eprintln!("{count} events SEALED in {:.1} s", begun.elapsed().as_secs_f64());
    // A batch whose answer was late is sent again, and finds its events.
    let existing = summary["existing"].as_u64().unwrap();
    assert_eq!(
        summary,
        json!({ "total": count, "new": count - existing, "existing": existing, "final": count, "sealed": count, "failed": 0 })
    );
    let before = cluster.equal_heads(LIMIT);
    for cloud in CLOUDS {
        assert_eq!(before[cloud].0, empty[cloud].0 + count, "{cloud} voted once on each event");
    }
    all_sealed(&cluster, count);

    assert!(cluster.stop().success());
    cluster.start();
    let after = cluster.equal_heads(LIMIT);
    for cloud in CLOUDS {
        assert!(after[cloud].0 >= before[cloud].0, "{cloud}: {} then {}", before[cloud].0, after[cloud].0);
        assert!(after[cloud].0 >= count, "{cloud} voted on everything: {}", after[cloud].0);
    }
    all_sealed(&cluster, count);
    let mut summary = cluster.cli().json(&import);
    summary.as_object_mut().unwrap().remove("answeredBy");
    assert_eq!(
        summary,
        json!({ "total": count, "new": 0, "existing": count, "final": count, "sealed": count, "failed": 0 })
    );
    assert_eq!(cluster.equal_heads(LIMIT), after, "repeating adds no leaf anywhere");
    bad_lines_are_named_and_the_rest_is_imported(&cluster);
    files_are_taken_as_people_save_them(&cluster);
    an_instant_may_be_spelled_in_any_way(&cluster);
}

/// Every cloud counts every event as SEALED, beside the events of the starts.
fn all_sealed(cluster: &Cluster, count: u64) {
    for cloud in CLOUDS {
        eventually(&format!("all is SEALED at {cloud}"), LIMIT, || {
            let counts = cluster.status(&cluster.leader(cloud))?["counts"].clone();
            let number = |name: &str| counts[name].as_u64().unwrap_or_default();
            let sealed = number("sealed") >= count && number("pending") == 0 && number("quarantined") == 0;
            check(sealed, || counts.to_string())
        });
    }
}

fn bad_lines_are_named_and_the_rest_is_imported(cluster: &Cluster) {
    let good = |id: &str| {
        json!({ "specversion": "1.0", "id": id, "source": "/bad-lines", "type": "test", "data": { "id": id } })
            .to_string()
    };
    let file = cluster.scratch().join("bad.ndjson");
    let lines =
        [good("one"), "{ not json".into(), good("two"), good("one").replace("\"id\":\"one\"}", "\"id\":\"other\"}")];
    std::fs::write(&file, lines.join("\n")).unwrap();
    let done = cluster.cli().run(&["event", "import", file.to_str().unwrap(), "-o", "json", "--timeout", "30s"]);
    let done = done.expect(3);
    let summary: Value = done.json();
    assert_eq!(
        (&summary["total"], &summary["new"], &summary["failed"]),
        (&json!(4), &json!(2), &json!(2)),
        "{summary}"
    );
    assert!(done.stderr.contains("line 2") && done.stderr.contains("line 4"), "{}", done.stderr);
}

#[test]
fn the_first_content_of_a_repeated_id_is_imported_and_counts_as_new_once() {
    let cluster = Cluster::small();
    // Each value fills one batch, and consecutive batches go to different clouds.
    let batches = |source: &str, values: [u8; 3]| {
        let event = |id: usize, value: u8| json!({ "specversion": "1.0", "id": id.to_string(), "source": source, "type": "test", "data": value });
        Vec::from_iter(values.iter().flat_map(|value| (0..256).map(|id| event(id, *value).to_string()))).join("\n")
    };
    let file = cluster.scratch().join("versions.ndjson");
    std::fs::write(&file, batches("/versions", [1, 2, 3])).unwrap();
    let done = cluster.cli().run(&["event", "import", file.to_str().unwrap(), "--wait", "sealed", "-o", "json"]);
    let done = done.expect(3);
    assert_eq!(["new", "sealed", "failed"].map(|name| done.json()[name].clone()), [256, 256, 512]);
    assert!(done.stderr.contains("line 257: id_reuse: line 1 already uses"), "{}", done.stderr);
    assert_eq!(counts(&cluster, batches("/versions", [1, 1, 1]).as_bytes()), [768, 0, 768, 0]);

    let copies = batches("/first", [1, 1, 1]) + "\n" + &batches("/second", [2, 2, 2]);
    assert_eq!(counts(&cluster, copies.as_bytes()), [1536, 512, 1024, 0]);
}

/// Imports a file with these bytes; total, new, existing and failed.
fn counts(cluster: &Cluster, bytes: &[u8]) -> [u64; 4] {
    let file = cluster.scratch().join("some.json");
    std::fs::write(&file, bytes).unwrap();
    let done = cluster.cli().run(&["event", "import", file.to_str().unwrap(), "-o", "json", "--timeout", "30s"]);
    let summary: Value = done.json();
    ["total", "new", "existing", "failed"].map(|name| summary[name].as_u64().unwrap())
}

fn files_are_taken_as_people_save_them(cluster: &Cluster) {
    let event = |id: &str| json!({ "specversion": "1.0", "id": id, "source": "/files", "type": "test", "data": "ü" });
    let (one, two) = (event("one"), event("two"));
    assert_eq!(counts(cluster, format!("\u{feff}{one}\r\n{two}").as_bytes()), [2, 2, 0, 0]);
    assert_eq!(counts(cluster, format!("{one:#}\n{two:#}\n").as_bytes()), [2, 0, 2, 0]);
    assert_eq!(counts(cluster, json!([one, two]).to_string().as_bytes()), [2, 0, 2, 0]);
    assert_eq!(counts(cluster, format!("[\n{one},\n{two}\n]\n").as_bytes()), [2, 0, 2, 0]);
    let utf16 = format!("\u{feff}{one}\n").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    assert_eq!(counts(cluster, &utf16), [1, 0, 1, 0]);
}

fn an_instant_may_be_spelled_in_any_way(cluster: &Cluster) {
    let event = |id: &str, time: &str| {
        json!({ "specversion": "1.0", "id": id, "source": "/times", "type": "test", "time": time }).to_string()
    };
    let spellings = ["2026-03-04T09:15:00Z", "2026-03-04T09:15:00.000Z", "2026-03-04T10:15:00+01:00"];
    for (at, spelling) in spellings.iter().enumerate() {
        let new = u64::from(at == 0);
        assert_eq!(counts(cluster, event("tool", spelling).as_bytes()), [1, new, 1 - new, 0], "{spelling}");
    }
    // Other programs sign what they typed, and all of them find the first one's event.
    let author = cluster.author();
    let url = format!("{}/v1/tenants/default/events", cluster.leader_url("gcp"));
    let send = |spelling: &str| {
        let typed = event("program", spelling);
        let content = tercet_core::cloudevents::from_structured(&author.tenant, typed.as_bytes()).unwrap();
        let sent = cluster.api().post(&url).body("application/cloudevents+json", typed);
        (content.hash().to_string(), sent.header("tercet-signature", &author.signature_header(&content)).send().ok())
    };
    let (first, sent) = send(spellings[1]);
    assert_eq!((&sent["contentHash"], &sent["new"]), (&json!(first), &json!(true)));
    let (other, sent) = send(spellings[2]);
    assert_eq!((&sent["contentHash"], &sent["new"]), (&json!(first), &json!(false)));
    assert_ne!(first, other);
    cluster.cli().run(&["event", "get", "program", "--source", "/times", "--wait", "sealed"]).ok();
    for spelling in spellings {
        assert_eq!(counts(cluster, event("program", spelling).as_bytes()), [1, 0, 1, 0], "{spelling}");
    }
    assert_eq!(counts(cluster, event("later", "yesterday").as_bytes()), [1, 0, 0, 1]);
}
