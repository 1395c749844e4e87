//! CLI tests that need no cluster: usage errors, help, and verification of the published vectors.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

const OK: i32 = 0;
const USAGE: i32 = 2;
const REFUSED: i32 = 3;

fn tercet(folder: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tercet"));
    command.args(args).current_dir(folder).env_remove("TERCET_CONTEXT").output().expect("the program starts")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs and expects an exit code; returns stdout and stderr.
fn run(folder: &Path, args: &[&str], code: i32) -> (String, String) {
    let output = tercet(folder, args);
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{args:?}\nstdout: {out}\nstderr: {err}");
    (out, err)
}

fn vectors(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/vectors").join(name)
}

fn vector_list(name: &str, list: &str) -> Vec<serde_json::Value> {
    let bytes = std::fs::read(vectors(name)).expect("the vectors are part of the repository");
    let json: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    json[list].as_array().unwrap().clone()
}

/// The bytes of a vector as a file, and the folder that holds it.
fn write(folder: &Path, name: &str, bytes: &[u8]) -> String {
    let path = folder.join(name);
    std::fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

fn trust() -> String {
    vectors("trust.json").to_str().unwrap().to_owned()
}

#[test]
fn without_a_context_the_error_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    for args in [
        &["status"][..],
        &["event", "get", "x"],
        &["event", "import", "nothing.ndjson"],
        &["tenant", "list"],
        &["watch"],
        &["bench", "events"],
    ] {
        let (out, err) = run(folder.path(), args, USAGE);
        assert!(out.is_empty(), "{out}");
        assert!(err.contains("tercetd up") && err.contains("--context"), "{err}");
    }
}

#[test]
fn usage_errors_exit_with_2_and_name_the_argument() {
    let folder = tempfile::tempdir().unwrap();
    for (args, named) in [
        (&["event", "submit"][..], "--id"),
        (&["event", "list", "--limit", "5000"], "5000"),
        (&["event", "list", "--level", "finale"], "finale"),
        (&["status", "--timeout", "soon"], "500ms"),
        (&["status", "--timeout", "99ms"], "at least 100ms"),
        (&["event", "list", "--after", "5"], "--cloud"),
        (&["--cloud", "gcp", "event", "list", "--after", "5"], "--context"),
        (&["watch", "--from", "5"], "--cloud"),
        (&["bench", "events", "--batch", "1024", "--payload-bytes", "65536"], "--batch 127"),
        (&["status", "--cloud", "GCP!"], "a-z"),
        (&["event", "import"], "FILE"),
        (&["event", "submit", "--id", "", "--payload", "1"], "event id"),
        (&["event", "submit", "--id", "a", "--payload", "{not json"], "not JSON"),
        (&["event", "submit", "--id", "a", "--file", "/does/not/exist"], "/does/not/exist"),
        (&["event", "confirm", "a"], "--context"),
        (&["tenant", "create", "Bad_Name"], "a-z"),
        (&["frobnicate"], "frobnicate"),
        (&["submit", "--id", "a"], "`tercet event submit`"),
        (&["--cloud", "aws", "confirm", "a"], "`tercet event confirm`"),
        (&["queue", "create", "shop/jobs"], "`tercet apply -f FILE`"),
        (&["role", "show", "bank/it", "--tenant", "shop"], "bank/it names another tenant"),
        (&["verify", "a", "--expect", "bundle"], "omission"),
    ] {
        let (_, err) = run(folder.path(), args, USAGE);
        assert!(err.contains(named), "{args:?}: {err}");
        let (_, err) = run(folder.path(), &[args, &["-o", "json"]].concat(), USAGE);
        let told: serde_json::Value = serde_json::from_str(&err).unwrap();
        assert_eq!(told["error"]["exitCode"], USAGE, "{args:?}: {err}");
    }
}

#[test]
fn a_broken_context_is_named_with_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = write(folder.path(), "context.toml", b"ca = 5\n");
    let (_, err) = run(folder.path(), &["status", "--context", &path], USAGE);
    assert!(err.contains(&path), "{err}");
}

#[test]
fn every_verb_has_help_with_examples() {
    let folder = tempfile::tempdir().unwrap();
    for verb in [
        "event submit",
        "event get",
        "event list",
        "event import",
        "event confirm",
        "event reject",
        "event certificate",
        "verify",
        "status",
        "watch",
        "evidence list",
        "evidence get",
        "tenant create",
        "tenant list",
        "bench events",
        "bench peers",
        "completions",
        "man",
    ] {
        let mut args: Vec<&str> = verb.split(' ').collect();
        args.push("--help");
        let (out, _) = run(folder.path(), &args, OK);
        assert!(out.contains("Examples:") && out.contains(&format!("tercet {verb}")), "{verb}: {out}");
    }
}

#[test]
fn a_watchdog_whose_agent_is_gone_ends_all_that_followed_the_role() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("engine.sock");
    let engine = UnixListener::bind(&socket).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_tercet"));
    command.arg("agent-watchdog").stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut watchdog = command.spawn().unwrap();
    // Who read its messages is gone as well.
    drop(watchdog.stderr.take());
    for (file, text) in [("token", "7"), ("promoted", "7")] {
        std::fs::write(folder.path().join(file), text).unwrap();
    }
    let tenure = serde_json::json!({
        "of": { "tenant": "shop", "role": "primary", "agent": "web-1" }, "folder": folder.path(), "engine": socket,
        "on_demote": ["sh", "-c", "echo $TERCET_ROLE > $TERCET_STATE/demoted"],
    });
    let orders = format!("{}\n2\n", serde_json::json!([1, 7, tenure]));
    watchdog.stdin.take().unwrap().write_all(orders.as_bytes()).unwrap();
    let asked = std::thread::spawn(move || {
        // An engine that fails first.
        for _ in 0..2 {
            drop(engine.accept().unwrap());
        }
        loop {
            let (mut stream, _) = engine.accept().unwrap();
            let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let asked = lines.next().unwrap();
            let _rest = lines.find(String::is_empty);
            let body =
                if asked.contains("/containers/json") { r#"[{"Id":"web"}]"# } else { r#"{"ApiVersion":"1.45"}"# };
            let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", body.len());
            // At once: who has all that it waits for may hang up before a second piece.
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
            if asked.starts_with("POST") {
                return asked;
            }
        }
    });
    assert!(watchdog.wait().unwrap().success());
    let asked = asked.join().unwrap();
    assert!(asked.contains("/containers/web/stop"), "{asked}");
    assert!(!folder.path().join("token").exists(), "the container still sees the role");
    assert_eq!(std::fs::read_to_string(folder.path().join("demoted")).unwrap(), "primary\n");
    assert_eq!(std::fs::read_to_string(folder.path().join("promoted")).unwrap(), "");
}

#[test]
fn completions_and_manual_pages_are_written() {
    let folder = tempfile::tempdir().unwrap();
    let (out, _) = run(folder.path(), &["completions", "bash"], OK);
    assert!(out.contains("tercet,role)") && out.contains("--context"));
    assert!(!out.contains("tercet,lease)") && !out.contains("exec-child"), "hidden commands are offered");
    run(folder.path(), &["man", "pages"], OK);
    assert!(folder.path().join("pages/tercet-event-import.1").exists());
}

#[test]
fn a_failed_write_leaves_the_file_that_was_there() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("tercet-status.1");
    std::fs::write(&page, "from before").unwrap();
    // No file may grow, as on a full disk.
    let script = format!("trap '' XFSZ; ulimit -f 0; {} man .", env!("CARGO_BIN_EXE_tercet"));
    let output = Command::new("bash").args(["-c", &script]).current_dir(folder.path()).output().unwrap();
    let err = text(&output.stderr);
    assert!(output.status.code() == Some(1) && err.contains("cannot write"), "{:?} {err}", output.status);
    assert_eq!(std::fs::read_to_string(&page).unwrap(), "from before");
    let left: Vec<_> = std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["tercet-status.1"]);
    run(folder.path(), &["man", "."], OK);
    assert!(std::fs::read_to_string(&page).unwrap().contains("tercet status"));
}

/// Runs a script in which `submit` has neither payload nor file, and nothing to send it to.
fn submit_in(script: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let script = script.replace("submit", &format!("{} event submit --id x", env!("CARGO_BIN_EXE_tercet")));
    let mut command = Command::new("bash");
    command.args(["-c", &script]).current_dir(folder.path()).env_remove("TERCET_CONTEXT").stdin(Stdio::null());
    text(&command.output().unwrap().stderr)
}

#[test]
fn what_is_piped_in_is_never_dropped() {
    for script in [
        "echo '{\"amount\":5}' | submit",
        "echo '{\"amount\":5}' > order.json; submit < order.json",
        "submit <<< '{\"amount\":5}'",
        // Slower than any pause to wait for it.
        "(sleep 1; echo '{}') | submit",
        "printf 'a\\nb\\n' | while read line; do submit; done",
    ] {
        let err = submit_in(script);
        assert!(err.contains("--file -") && err.contains("< /dev/null"), "{script}: {err}");
    }
}

#[test]
fn an_empty_or_silent_stdin_is_no_payload() {
    for script in ["submit < /dev/null", "true | submit", "submit <&-", "touch none; submit < none"] {
        let err = submit_in(script);
        assert!(err.contains("no cluster context"), "{script}: {err}");
    }
    // As CI, ssh and other programs leave it: open, and nobody writes.
    let folder = tempfile::tempdir().unwrap();
    let (ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
    for stdin in [Stdio::piped(), std::os::fd::OwnedFd::from(theirs).into()] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tercet"));
        command.args(["event", "submit", "--id", "x"]).current_dir(folder.path()).env_remove("TERCET_CONTEXT");
        let mut child = command.stdin(stdin).stderr(Stdio::piped()).spawn().unwrap();
        let held = child.stdin.take();
        let err = text(&child.wait_with_output().unwrap().stderr);
        assert!(err.contains("no cluster context"), "{err}");
        drop(held);
    }
    drop(ours);
}

#[test]
fn help_flows_to_the_width_of_the_screen() {
    let folder = tempfile::tempdir().unwrap();
    let (out, _) = run(folder.path(), &["event", "import", "--help"], OK);
    assert!(out.contains("a bare number is seconds"), "{out}");
    let paragraphs = &out[out.find("After an interruption").expect("the notes")..];
    let longest = paragraphs.lines().map(|line| line.chars().count()).max().unwrap();
    // Each line but the last of a paragraph is as full as it can be.
    let short = paragraphs.lines().rev().skip(1).filter(|line| line.chars().count() + 20 < longest);
    assert_eq!(short.collect::<Vec<_>>(), Vec::<&str>::new(), "{out}");
}

#[test]
fn a_bare_number_is_seconds_and_that_is_said() {
    let folder = tempfile::tempdir().unwrap();
    let (_, err) = run(folder.path(), &["status", "--timeout", "500"], USAGE);
    assert!(err.starts_with("note: \"500\" has no unit and was read as seconds; write 500s, or 500ms"), "{err}");
    assert_eq!(err.matches("note:").count(), 1, "{err}");
    let (_, err) = run(folder.path(), &["status", "--timeout", "1m30s"], USAGE);
    assert!(!err.contains("note:"), "{err}");
}

#[test]
fn levels_and_formats_are_taken_as_they_are_printed() {
    let folder = tempfile::tempdir().unwrap();
    for args in [&["event", "get", "x", "--wait", "FINAL"][..], &["event", "list", "--level", "SEALED", "-o", "JSON"]] {
        let (_, err) = run(folder.path(), args, USAGE);
        assert!(err.contains("no cluster context"), "{args:?}: {err}");
    }
}

#[test]
fn a_trust_bundle_is_read_as_editors_save_it() {
    let folder = tempfile::tempdir().unwrap();
    let vector = &vector_list("certificates.json", "certificates")[0];
    let file = write(folder.path(), "event.cert", &hex::decode(vector["bytes"].as_str().unwrap()).unwrap());
    let json = format!("\u{feff}{}", std::fs::read_to_string(vectors("trust.json")).unwrap());
    let utf16: Vec<u8> = json.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [json.as_bytes(), &utf16] {
        let trust = write(folder.path(), "trust.json", bytes);
        run(folder.path(), &["verify", &file, "--trust", &trust], OK);
    }
    let trust = write(folder.path(), "trust.json", b"{\n\"name\": \"\xfc\"}");
    let (_, err) = run(folder.path(), &["verify", &file, "--trust", &trust], USAGE);
    assert!(err.contains("line 2 is not UTF-8 (it looks like Windows-1252"), "{err}");
}

#[test]
fn certificates_verify_offline_and_say_their_level() {
    let folder = tempfile::tempdir().unwrap();
    for vector in vector_list("certificates.json", "certificates") {
        let bytes = hex::decode(vector["bytes"].as_str().unwrap()).unwrap();
        let file = write(folder.path(), "event.cert", &bytes);
        let (out, _) = run(folder.path(), &["verify", &file, "--trust", &trust()], OK);
        let level = vector["level"].as_str().unwrap();
        assert!(out.contains("VERIFIED") && out.contains(level), "{out}");
        assert!(out.contains("REVIEW cannot be seen offline") && out.contains("version 1"), "{out}");
        let (out, _) = run(folder.path(), &["verify", &file, "--trust", &trust(), "-o", "json"], OK);
        let json: serde_json::Value = serde_json::from_str(&out).unwrap();
        for field in ["level", "voters", "auditors", "contentHash", "hash"] {
            assert_eq!(json[field], vector[field], "{field}");
        }
    }
}

#[test]
fn a_changed_or_cut_certificate_is_refused_with_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let vector = &vector_list("certificates.json", "certificates")[0];
    let bytes = hex::decode(vector["bytes"].as_str().unwrap()).unwrap();
    // One byte of each region; that every single byte counts is tested where it is verified.
    for at in (25..bytes.len()).step_by(bytes.len() / 12) {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        let file = write(folder.path(), "changed.cert", &changed);
        let (out, err) = run(folder.path(), &["verify", &file, "--trust", &trust()], REFUSED);
        assert!(out.is_empty() && err.contains("REFUSED certificate: "), "byte {at}: {out}{err}");
    }
    let file = write(folder.path(), "cut.cert", &bytes[..bytes.len() - 1]);
    run(folder.path(), &["verify", &file, "--trust", &trust()], REFUSED);
    let file = write(folder.path(), "hello.txt", b"hello");
    let (_, err) = run(folder.path(), &["verify", &file, "--trust", &trust()], REFUSED);
    assert!(err.contains("neither a certificate nor evidence"), "{err}");
}

#[test]
fn evidence_verifies_offline_and_names_the_cloud() {
    let folder = tempfile::tempdir().unwrap();
    for vector in vector_list("evidence.json", "evidence") {
        let bytes = hex::decode(vector["bytes"].as_str().unwrap()).unwrap();
        let file = write(folder.path(), "lie.evidence", &bytes);
        let (out, _) =
            run(folder.path(), &["verify", &file, "--trust", &trust(), "--expect", "evidence", "-o", "json"], OK);
        let json: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!(json["cloud"], vector["cloud"]);
        assert_eq!(json["lie"], vector["kind"]);
        assert_eq!(json["id"], vector["id"]);
        let (out, _) = run(folder.path(), &["verify", &file, "--trust", &trust()], REFUSED);
        let first = out.lines().next().unwrap();
        assert!(
            first.starts_with("BYZANTINE") && first.contains("evidence of a LIE") && first.contains("lied"),
            "{out}"
        );
    }
}

#[test]
fn trust_can_be_pinned_to_a_federation() {
    let folder = tempfile::tempdir().unwrap();
    let vector = &vector_list("certificates.json", "certificates")[0];
    let file = write(folder.path(), "event.cert", &hex::decode(vector["bytes"].as_str().unwrap()).unwrap());
    let other = "00".repeat(32);
    let (_, err) = run(folder.path(), &["verify", &file, "--trust", &trust(), "--fed-id", &other], REFUSED);
    assert!(err.contains("the trust bundle is of federation"), "{err}");
    let (out, _) = run(folder.path(), &["verify", &file, "--trust", &trust(), "-o", "json"], OK);
    let fed = serde_json::from_str::<serde_json::Value>(&out).unwrap()["fedId"].as_str().unwrap().to_owned();
    run(folder.path(), &["verify", &file, "--trust", &trust(), "--fed-id", &fed], OK);
    let bad = write(folder.path(), "trust.json", b"{}");
    run(folder.path(), &["verify", &file, "--trust", &bad], USAGE);
}

#[test]
fn the_help_fits_on_one_screen() {
    let folder = tempfile::tempdir().unwrap();
    for flag in ["--help", "-h"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tercet"));
        let out = text(&command.arg(flag).current_dir(folder.path()).env("COLUMNS", "100").output().unwrap().stdout);
        assert!(out.lines().count() <= 40 && out.lines().all(|line| line.chars().count() <= 100), "{out}");
        for part in ["Leader election:    role, agent, guard", "--context", "Examples:", "Exit codes:"] {
            assert!(out.contains(part), "{part}: {out}");
        }
        assert!(!out.contains("lease"), "{out}");
    }
}

#[test]
fn a_grant_verifies_as_a_file_and_as_a_text() {
    let (folder, trust) = (tempfile::tempdir().unwrap(), trust());
    let vector = &vector_list("leases.json", "grants")[0];
    let grant = vector["text"].as_str().unwrap();
    let file = write(folder.path(), "grant", format!("> {}\n> {}\n", &grant[..20], &grant[20..]).as_bytes());
    let json = |args: &[&str]| -> serde_json::Value {
        serde_json::from_str(&run(folder.path(), &[args, &["--trust", &trust, "-o", "json"]].concat(), OK).0).unwrap()
    };
    let shown = json(&["role", "verify", grant]);
    assert_eq!(json(&["verify", &file]), shown);
    assert_eq!(json(&["verify", grant]), shown);
    assert_eq!(shown["kind"], "grant");
    assert!(run(folder.path(), &["verify", &file], USAGE).1.contains("--trust"));
    let (_, err) = run(folder.path(), &["role", "verify", &file, "--trust", &trust], REFUSED);
    assert!(err.contains("a file's name"), "{err}");
    assert_eq!(shown["role"], vector["lease"]);
    let cut = write(folder.path(), "cut", &grant.as_bytes()[..100]);
    let (_, err) = run(folder.path(), &["verify", &cut, "--trust", &trust], REFUSED);
    assert!(err.contains("REFUSED grant"), "{err}");
}

#[test]
fn verify_takes_an_audit_bundle() {
    let (folder, trust) = (tempfile::tempdir().unwrap(), trust());
    let vector = &vector_list("bundles.json", "bundles")[0];
    let file = write(folder.path(), "proof", &hex::decode(vector["bytes"].as_str().unwrap()).unwrap());
    let shown = run(folder.path(), &["verify", &file, "--trust", &trust], OK);
    assert_eq!(shown, run(folder.path(), &["audit", "verify", &file, "--trust", &trust], OK));
}

#[test]
fn verify_refuses_every_kind_but_the_expected_one() {
    let (folder, trust) = (tempfile::tempdir().unwrap(), trust());
    let mut files = vec![(vector_list("leases.json", "grants")[0]["text"].as_str().unwrap().as_bytes().to_vec(), OK)];
    for list in ["certificates", "evidence", "bundles"] {
        let vectors = vector_list(&format!("{list}.json"), list);
        // One bundle has a receipt of an invented method, which the CLI refuses.
        let vectors = vectors.iter().filter(|vector| vector["uncheckedReceipts"][0].is_null());
        for vector in vectors {
            let is_bad_news = list == "evidence" || vector["kind"] == "omission";
            files.push((
                hex::decode(vector["bytes"].as_str().unwrap()).unwrap(),
                if is_bad_news { REFUSED } else { OK },
            ));
        }
    }
    let mut kinds = std::collections::BTreeSet::new();
    for (bytes, code) in files {
        let file = write(folder.path(), "proof", &bytes);
        let verify =
            |more: &[&str], code| run(folder.path(), &[&["verify", &file, "--trust", &trust], more].concat(), code);
        let json: serde_json::Value = serde_json::from_str(&verify(&["-o", "json"], code).0).unwrap();
        let kind = json["kind"].as_str().unwrap();
        if !kinds.insert(kind.to_owned()) {
            continue;
        }
        let (out, _) = verify(&["--expect", kind], OK);
        assert_eq!(out.lines().next().unwrap().contains("proof of OMISSION"), kind == "omission", "{out}");
        let other = if kind == "event" { "certificate" } else { "event" };
        let (out, err) = verify(&["--expect", other], REFUSED);
        assert!(out.is_empty() && err.contains(&format!("not {other}, but {kind}")), "{out}{err}");
    }
    assert_eq!(Vec::from_iter(kinds), ["certificate", "event", "evidence", "grant", "omission"]);
    let backup = write(folder.path(), "copy", b"tercet backup 1\n\0");
    let (_, err) = run(folder.path(), &["verify", &backup, "--expect", "certificate"], REFUSED);
    assert!(err.contains("but backup"), "{err}");
}

#[test]
fn verify_takes_an_attestation_but_not_with_a_trust_bundle() {
    use tercet_survey::hardware::{Vendor, test_evidence, test_root};
    let folder = tempfile::tempdir().unwrap();
    let root = write(folder.path(), "root", &test_root(&[1; 32]));
    let file = write(folder.path(), "report", &test_evidence(&[1; 32], Vendor::Amd, "nyc-1", &[0; 32]));
    let shown = run(folder.path(), &["verify", &file, "--root", &root], OK);
    assert_eq!(shown, run(folder.path(), &["device", "verify", &file, "--root", &root], OK));
    run(folder.path(), &["verify", &file, "--root", &root, "--expect", "attestation"], OK);
    run(folder.path(), &["verify", &file, "--root", &root, "--expect", "certificate"], REFUSED);
    let (_, err) = run(folder.path(), &["verify", &file], REFUSED);
    assert!(err.contains("the attestation is refused"), "{err}");
    let (_, err) = run(folder.path(), &["verify", &file, "--root", &root, "--trust", &trust()], REFUSED);
    assert!(err.contains("no cluster signs"), "{err}");
}

#[test]
fn verify_judges_a_backup_as_backup_verify_does() {
    let folder = tempfile::tempdir().unwrap();
    let header = tercet_backup::Header::new("aws".parse().unwrap(), tercet_core::time::WallMillis(0));
    let mut cut = Vec::new();
    tercet_backup::Writer::new(&mut cut, &header, None).unwrap();
    for (bytes, code, cause) in [(&cut[..], REFUSED, "truncated"), (b"age-encryption.org/v1\n", USAGE, "age -d")] {
        let file = write(folder.path(), "copy", bytes);
        let shown = run(folder.path(), &["verify", &file], code);
        assert!(shown.1.contains(cause), "{shown:?}");
        assert!(shown.1.contains("any cluster's backup"), "{shown:?}");
        assert!(shown.1.ends_with(&run(folder.path(), &["backup", "verify", &file], code).1), "{shown:?}");
    }
}

#[test]
fn an_unusable_context_does_not_switch_off_the_check_of_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    let file = write(folder.path(), "copy", b"tercet backup 1\n\0");
    run(folder.path(), &["verify", &file], REFUSED);
    std::fs::create_dir(folder.path().join(".tercet")).unwrap();
    let context = "ca = 'ca'\ntoken_file = 'token'\ntrust = 'trust.json'\n[[clouds]]\nname = 'aws'\nnodes = [{ id = 'aws-1', url = 'https://127.0.0.1:1' }]";
    for (name, text, cause) in [
        ("context.toml", "[", "context.toml"),
        ("context.toml", context, "trust.json"),
        ("trust.json", "{", "trust bundle"),
    ] {
        write(&folder.path().join(".tercet"), name, text.as_bytes());
        let (_, err) = run(folder.path(), &["verify", &file], USAGE);
        assert!(err.contains(cause), "{err}");
    }
}

#[test]
fn verify_says_why_it_does_not_recognise_a_file() {
    let (folder, trust) = (tempfile::tempdir().unwrap(), trust());
    let empty = write(folder.path(), "empty", b"");
    let hello = write(folder.path(), "hello", b"hello");
    for (file, cause) in
        [(&empty, "is empty"), (&trust, "this is a trust bundle"), (&hello, "a role's grant, a backup")]
    {
        let (out, err) = run(folder.path(), &["verify", file, "--trust", &trust], REFUSED);
        assert!(out.is_empty() && err.contains(cause), "{err}");
        assert!(run(folder.path(), &["verify", file], USAGE).1.contains(cause), "{file}");
    }
    let (_, err) = run(folder.path(), &["verify", &hello, &empty, "--trust", &trust], USAGE);
    assert!(err.contains("pass one file"), "{err}");
}

#[test]
fn published_decisions_get_the_verdicts_of_the_independent_verifier() {
    let (folder, trust) = (tempfile::tempdir().unwrap(), trust());
    let keys = vector_list("decisions.json", "confirmers");
    for (list, code) in [("valid", OK), ("invalid", REFUSED)] {
        for vector in vector_list("decisions.json", list) {
            let name = vector["why"].as_str().unwrap();
            let file = write(folder.path(), name, &hex::decode(vector["bytes"].as_str().unwrap()).unwrap());
            let mut args = vec!["verify", &file, "--trust", &trust, "-o", "json"];
            args.extend(keys.iter().flat_map(|key| ["--confirmer", key.as_str().unwrap()]));
            args.extend(vector["kind"].as_str().into_iter().flat_map(|kind| ["--expect", kind]));
            let (out, _) = run(folder.path(), &args, code);
            if code == OK {
                let shown: serde_json::Value = serde_json::from_str(&out).unwrap();
                assert!(["kind", "level", "ignored"].iter().all(|it| shown[it] == vector[it]), "{name}: {out}");
            }
        }
    }
}
