//! The text and JSON formats of the log.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use tercet_api::log::{EscapedFields, JsonLines};
use tercetd::admin::create::{Template, create};

const HOSTILE: &str = "a\x1b[2J\r\u{202e}\nERROR forged";

#[test]
fn quoted_text_cannot_forge_a_log_entry_or_control_the_terminal() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = tracing_subscriber::fmt().fmt_fields(EscapedFields).with_ansi(false);
    let log = log.with_writer(Arc::new(file.reopen().unwrap())).finish();
    tracing::subscriber::with_default(log, || tracing::warn!(name = %HOSTILE, "refused {HOSTILE}"));
    let written = std::fs::read_to_string(file.path()).unwrap();
    assert_eq!(written.matches(r"[2J\r\u202e\nERROR forged").count(), 2, "{written}");
    assert!(!written.trim_end().contains(char::is_control), "{written:?}");
}

#[test]
fn a_json_entry_keeps_quoted_text_and_the_types_of_its_fields() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = tracing_subscriber::fmt().event_format(JsonLines).with_writer(Arc::new(file.reopen().unwrap())).finish();
    tracing::subscriber::with_default(log, || tracing::warn!(level = %HOSTILE, index = 7, "refused {HOSTILE}"));
    let written = std::fs::read_to_string(file.path()).unwrap();
    assert!(written.trim_end().chars().all(|it| it.is_ascii() && !it.is_control()), "{written:?}");
    let entry: Value = serde_json::from_str(&written).unwrap();
    assert_eq!([&entry["level"], &entry["message"]], ["WARN", &format!("refused {HOSTILE}")]);
    assert_eq!(entry["fields"], json!({ "level": HOSTILE, "index": 7 }));
}

#[test]
fn a_node_logs_its_start_and_its_fatal_error_as_json() {
    let folder = tempfile::tempdir().unwrap();
    create(folder.path(), &Template::standard(1).unwrap(), &tercetd::env::Os).unwrap();
    let run = |node: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tercetd"));
        command.args(["run", "--node", node, "--config"]).arg(folder.path().join("cluster.toml"));
        command.env_remove("RUST_LOG").stderr(Stdio::piped());
        command
    };
    let mut node = run("aws-1").env("TERCET_LOG_FORMAT", "json").spawn().unwrap();
    let first = BufReader::new(node.stderr.take().unwrap()).lines().next();
    node.kill().and_then(|()| node.wait()).unwrap();
    let entry: Value = serde_json::from_str(&first.unwrap().unwrap()).unwrap();
    assert!(entry["target"].as_str().unwrap().starts_with("tercetd::"), "{entry}");
    assert!(entry["time"].as_str().unwrap().ends_with('Z'), "{entry}");

    let failed = run("aws-9").args(["--log-format", "json"]).output().unwrap();
    let entry: Value = serde_json::from_slice(&failed.stderr).unwrap();
    assert!(entry["level"] == "ERROR" && entry["message"].as_str().unwrap().contains("aws-9"), "{entry}");
    assert_eq!(failed.status.code(), Some(1));
}
