//! The manual holds what it says: its examples run as typed, in their order, in the folder of one cluster; and the pages, headings
//! and source files that it names exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tercet_tests::{Cluster, programs};

/// Pages whose examples are for a cluster that runs.
const PAGES: [&str; 10] = [
    "README.md",
    "docs/events.md",
    "docs/roles.md",
    "docs/tenants.md",
    "docs/objects.md",
    "docs/services.md",
    "docs/devices.md",
    "docs/alerts.md",
    "docs/traffic.md",
    "docs/queues.md",
];
/// Building, testing and installing is what the test itself is part of; the cluster is there already.
const NOT_HERE: [&str; 4] = ["cargo ", "packaging/", "sudo ", "tercetd "];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

#[test]
fn the_examples_of_the_manual_run_as_typed() {
    let pages = PAGES.map(|page| std::fs::read_to_string(root().join(page)).unwrap());
    let blocks =
        pages.iter().flat_map(|page| page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap()));
    // That one needs a container engine and an image from outside; services.rs runs its file.
    let blocks = blocks.filter(|block| !block.contains("docs/shop.toml"));
    let commands = blocks.flat_map(str::lines).filter(|line| !NOT_HERE.iter().any(|start| line.starts_with(start)));
    // Each command has to succeed.
    let script = format!("set -euo pipefail\n{}\n", commands.collect::<Vec<_>>().join("\n"));

    let cluster = Cluster::small();
    let folder = cluster.data_dir().parent().unwrap().to_owned();
    let said = folder.join("said");
    let path = format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap());
    let status = Command::new("bash")
        .args(["-c", &script])
        .current_dir(&folder)
        .env("PATH", path)
        .env_remove("TERCET_CONTEXT")
        .env_remove("TERCET_ACCOUNT_KEY")
        .stdin(Stdio::null())
        .stdout(std::fs::File::create(&said).unwrap())
        .stderr(std::fs::File::options().append(true).open(&said).unwrap())
        .status()
        .unwrap();
    let said = std::fs::read_to_string(said).unwrap();
    assert!(status.success(), "{script}\nended with {status}:\n{said}");
    for expected in [
        "All clouds are up",
        "VERIFIED",
        "web-1 serves",
        "exit code 5",
        "web-2 cleans with token 1",
        "refused: Bob was first",
        "shop/checkout (trusting)",
        "pay-17: {\"pay\":17}\nship-17: {\"ship\":17}",
    ] {
        assert!(said.contains(expected), "{expected:?} is missing:\n{said}");
    }
}

/// All files of the project, by their path in it.
fn files() -> Vec<String> {
    let listed = Command::new("git").args(["ls-files"]).current_dir(root()).output().unwrap();
    String::from_utf8(listed.stdout).unwrap().lines().map(str::to_owned).collect()
}

/// The text between its code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// A heading as a link names it.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn what_the_manual_links_to_exists() {
    let read = |page: &Path| prose(&std::fs::read_to_string(root().join(page)).unwrap_or_default());
    let mut wrong = Vec::new();
    for page in files().into_iter().filter(|file| file.ends_with(".md")) {
        for link in read(Path::new(&page)).split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            if file.contains("://") {
                continue;
            }
            let named = match file {
                "" => PathBuf::from(&page),
                file => Path::new(&page).parent().unwrap().join(file),
            };
            let has_heading = || read(&named).lines().any(|line| line.starts_with('#') && anchor(line) == heading);
            if !root().join(&named).exists() || !(heading.is_empty() || has_heading()) {
                wrong.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_source_files_that_the_manual_names_exist() {
    let files = files();
    let mut missing = BTreeSet::new();
    for page in ["ARCHITECTURE.md", "jepsen/README.md"] {
        let page = prose(&std::fs::read_to_string(root().join(page)).unwrap());
        let quoted = page.split('`').skip(1).step_by(2).map(|name| name.trim_start_matches(['·', ' ']));
        let sources = quoted.filter(|name| name.ends_with(".rs") && !name.contains("WORD"));
        missing.extend(
            sources
                .filter(|name| !files.iter().any(|file| format!("/{file}").ends_with(&format!("/{name}"))))
                .map(str::to_owned),
        );
    }
    assert!(missing.is_empty(), "renamed or moved? {missing:?}");
}
