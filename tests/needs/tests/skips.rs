//! The record of skips, the list of allowed needs, and `tests/run`.

use std::path::Path;
use std::process::Command;
use tercet_needs::{Need, RECORD};

const IS_CHILD: &str = "TERCET_SKIPPING_CHILD";

#[test]
fn each_process_appends_its_skips() {
    let name = "each_process_appends_its_skips";
    if std::env::var_os(IS_CHILD).is_some() {
        assert!(!Need::Python.lacks("sh"));
        assert!(Need::Age.lacks("tercet-no-such-program"));
        return;
    }
    let record = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("skips-{}", std::process::id()));
    std::fs::write(&record, "").unwrap();
    for _ in 0..2 {
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", name]).env(IS_CHILD, "1").env(RECORD, &record).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("is not installed"), "{output:?}");
    }
    let lines = std::fs::read_to_string(&record).unwrap();
    std::fs::remove_file(&record).unwrap();
    assert_eq!(lines, format!("Age\tskips::{name}\t{}\n", Need::Age.advice()).repeat(2));
}

#[test]
fn each_allowed_need_exists_and_has_a_reason() {
    for line in include_str!("../allowed.txt").lines().filter(|line| !line.starts_with('#')) {
        let (name, reason) = line.split_once(' ').unwrap_or((line, ""));
        assert!(Need::ALL.iter().any(|need| format!("{need:?}") == name), "no such need: {line}");
        assert!(!reason.trim().is_empty(), "no reason: {line}");
    }
}

#[test]
fn the_script_reports_skips_and_keeps_the_exit_status() {
    let output = Command::new("bash").arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/run.sh")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
