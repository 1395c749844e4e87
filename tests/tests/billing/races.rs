//! Imports that run at the same time report their overlap until a flag decides.

use super::restated::{advised, import, refusal, start, used};
use super::write;
use serde_json::json;
use std::fs::File;
use std::io::Write;
use std::process::Command;
use std::time::Duration;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, Output, eventually, programs};

fn import_during(cluster: &Cluster, lines: &str, other: &str) -> Output {
    let (cli, file) = (cluster.cli(), write(cluster, "waiting.csv", lines.replace(' ', "\n")));
    during(cluster, other, move |key| cli.run(&["usage", "import", "--yes", &file, "--type", "u", "--tenant-key", key]))
}

/// Imports `other` after the import that `run` starts has compared its rows. That import waits for its key, which comes through a pipe.
fn during<T: Send + 'static>(cluster: &Cluster, other: &str, run: impl FnOnce(&str) -> T + Send + 'static) -> T {
    let pipe = cluster.scratch().join("key");
    assert!(Command::new("mkfifo").arg("-m600").arg(&pipe).status().unwrap().success());
    let (path, opened) = (pipe.clone(), pipe.clone());
    let waiting = std::thread::spawn(move || run(path.to_str().unwrap()));
    let opening = std::thread::spawn(move || File::create(opened).unwrap());
    eventually("the import reads its key", Duration::from_secs(120), || check(opening.is_finished(), String::new));
    std::fs::remove_file(&pipe).unwrap();
    import(cluster, other, "").ok();
    opening.join().unwrap().write_all(&std::fs::read(cluster.data_dir().join("tenants/default.key")).unwrap()).unwrap();
    waiting.join().unwrap()
}

#[test]
fn of_two_versions_that_are_imported_at_once_the_later_fails_and_its_advice_corrects_the_amount() {
    let cluster = start();
    // One row has grown, one has only another status, and one has grown and moved.
    let noon = "customer,time,n,status a,2024-03-09,80,final a,2024-03-10,40,partial b,2024-03-10,7,partial \
                c,2024-03-10T10:00,3,final c,2024-03-10T12:00,4,final";
    let later = noon.replace("partial", "final").replace(",40", ",100").replace("12:00,4", "23:00,9");
    let said = import_during(&cluster, &later, noon).expect(3).stderr;
    assert!(said.contains("at the same time") && said.contains("imported before: n=40"), "{said}");
    for (file, flags) in [(&*later, ""), (&later, "--skip-counted")] {
        assert!(refusal(&cluster, file, flags).contains("--replace"));
    }
    let flags = advised(&said);
    for replaced in [3, 0] {
        assert_eq!(import(&cluster, &later, &flags).ok().json()["replaced"], replaced);
    }
    assert_eq!(["a", "b", "c"].map(|customer| used(&cluster, customer, "2024-03")), [180, 7, 12]);
    import(&cluster, &later, "").ok();

    let file = "customer,date,n a,2024-03-11,1";
    import_during(&cluster, file, &format!("{file} a,2024-03-12,1")).ok();
    assert_eq!(used(&cluster, "a", "2024-03"), 182);
}

#[test]
fn a_race_is_reported_until_a_flag_decides_also_if_rows_moved_or_have_ids() {
    let cluster = start();
    let noon = "customer,time,n a,2024-03-10T10:00,3 a,2024-03-10T12:00,4";
    let said = import_during(&cluster, noon, &noon.replace("12:00,4", "23:00,9")).expect(3).stderr;
    assert!(said.contains("n=9 at 2024-03-10T23:00"), "{said}");
    import(&cluster, &format!("{noon} a,2024-03-10T23:00,0"), "--replace").ok();

    let with_ids = "customer,id,time,n b,p,2024-03-10T10:00,7";
    let said = import_during(&cluster, with_ids, "customer,time,n b,2024-03-10T10:00,7").expect(3).stderr;
    assert_eq!(advised(&refusal(&cluster, with_ids, "")), advised(&said));
    import(&cluster, with_ids, &advised(&said)).ok();
    assert_eq!(["a", "b"].map(|customer| used(&cluster, customer, "2024-03")), [7, 7]);

    let (one, other) = ("customer,date,n c,2024-03-10,1", "customer,date,n c,2024-03-10,2");
    import_during(&cluster, one, other).expect(3);
    for (file, flags, code) in [(one, "", 3), (one, "--count-again", 0), (one, "", 0), (other, "", 0)] {
        import(&cluster, file, flags).expect(code);
    }
    assert_eq!(used(&cluster, "c", "2024-03"), 3);
}

#[test]
fn the_repeat_of_an_interrupted_import_finds_its_race() {
    let cluster = start();
    let event = json!({ "specversion": "1.0", "id": "p", "source": "/app", "type": "u", "subject": "b",
                        "time": "2024-03-10T10:00:00Z", "data": { "n": 7 } });
    for (text, flags, other, code) in [
        ("customer,date,n\na,2024-03-10,100", &["--type", "u"][..], "a,2024-03-10,40", 3),
        (&event.to_string(), &[], "b,2024-03-10T10:00,7", 3),
        ("customer,time,n\nc,2024-03-10T10:00,1", &["--type", "u"], "c,2024-03-10T11:00,2", 0),
    ] {
        let file = write(&cluster, "interrupted", text);
        let arguments = [&["usage", "import", "--yes", &file], flags].concat();
        let mut command = Command::new(programs::tercet());
        // The report comes before the second comparison, and cannot be written.
        command.arg("--context").arg(cluster.data_dir().join("context.toml")).args(&arguments);
        command.stdout(File::create("/dev/full").unwrap());
        let other = format!("customer,time,n {other}");
        let ended = during(&cluster, &other, move |key| command.args(["--tenant-key", key]).output().unwrap());
        assert!(!ended.status.success() && !String::from_utf8_lossy(&ended.stderr).contains("overlap"), "{ended:?}");
        for _ in 0..2 {
            cluster.cli().run(&arguments).expect(code);
        }
    }
    import(&cluster, "customer,date,n a,2024-03-10,100", "--replace").ok();
    assert_eq!(["a", "c"].map(|customer| used(&cluster, customer, "2024-03")), [100, 3]);
}
