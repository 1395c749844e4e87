//! docs/services/shop.md as typed: PostgreSQL under Patroni, a migration, a certificate from Pebble, and Chromium behind unbound.
//! The script `clouds` provides the machines and the network.

mod credentials;
mod outages;
mod replication;

use super::{LIMIT, Lab, MACHINES};
use std::path::{Path, PathBuf};
use tercet_needs::Need;
use tercet_tests::markdown;

const PROGRAMS: [&str; 8] = ["caddy", "lego", "openssl", "pebble", "pg_ctlcluster", "psql", "python3", "strip"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// The virtual environment that `.ci/setup` creates.
fn python() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    root().join(target).join("python")
}

/// The code blocks of a page that are in this language.
fn blocks<const N: usize>(page: &str, language: &str) -> [String; N] {
    let text = std::fs::read_to_string(root().join(page)).unwrap();
    let blocks = markdown::blocks(&text, language).into_iter().map(str::to_owned);
    blocks.collect::<Vec<_>>().try_into().unwrap_or_else(|_| panic!("{page} should have {N} blocks of {language}"))
}

/// The commands of a `console` block, without their output.
fn prompts<const N: usize>(block: &str) -> [String; N] {
    let commands: Vec<_> = block.lines().filter_map(|line| line.strip_prefix("$ ")).map(str::to_owned).collect();
    commands.try_into().unwrap_or_else(|_| panic!("there should be {N} commands in:\n{block}"))
}

/// The guide's commands.
struct Commands {
    /// The shell functions and variables, which every shell gets.
    definitions: String,
    secrets: String,
    first_database: String,
    list_members: String,
    /// This one has the addresses of albany, duluth and tacoma.
    first_login: String,
    certificate: String,
    first_shop: String,
    update_shop: String,
    update_database: String,
    /// This one names austin, and the other drains name albany.
    drain: String,
    refused_drain: String,
    drain_keeping_volumes: String,
    undo_drain: String,
    connect: String,
    backup: String,
    restore: String,
    change_passwords: String,
    change_access_file: String,
    change_certificate: String,
}

impl Commands {
    fn read() -> Self {
        let [
            secrets,
            deploy_db,
            first_database,
            connect,
            new_login,
            first_login,
            certificate,
            deploy,
            first_shop,
            update_shop,
            update_database,
            backup,
            restore,
            roll_out,
            change_passwords,
            change_access_file,
            change_certificate,
        ] = blocks("docs/services/shop.md", "sh");
        let [members, drains] = blocks("docs/services/shop.md", "console");
        let [list_members] = prompts(&members);
        let [drain, refused_drain, drain_keeping_volumes, undo_drain] = prompts(&drains);
        Self {
            definitions: [deploy_db, new_login, deploy, roll_out].concat(),
            secrets,
            first_database,
            list_members,
            first_login,
            certificate,
            first_shop,
            update_shop,
            update_database,
            drain,
            refused_drain,
            drain_keeping_volumes,
            undo_drain,
            connect,
            backup,
            restore,
            change_passwords,
            change_access_file,
            change_certificate,
        }
    }
}

struct Guide {
    lab: Lab,
    commands: Commands,
}

impl Guide {
    /// Follows the guide up to the first order. Returns `None` outside the lab, as [`Lab::enter`] does.
    fn follow(programs: &[&str]) -> Option<Self> {
        let guide = Self::prepare(programs)?;
        assert!(guide.type_in(&guide.commands.first_shop).contains("order 1: tea\nshop v1, 1 orders"));
        Some(guide)
    }

    /// Like [`Self::follow`], but stops before the application is deployed.
    fn prepare(programs: &[&str]) -> Option<Self> {
        if Need::PythonTools.lacks(python().join("bin/patroni").to_str().unwrap()) {
            return None;
        }
        if !Path::new("/dev/net/tun").exists() {
            Need::Namespaces.skip("this machine has no TUN devices");
            return None;
        }
        let guide = Self { lab: Lab::enter_with(&[&PROGRAMS[..], programs].concat())?, commands: Commands::read() };
        guide.clouds(&format!("create {}", python().display()));
        let [hook, renew] = blocks("docs/services/https.md", "bash");
        std::fs::write(guide.lab.folder().join("guide/acme/hook"), hook).unwrap();
        std::fs::write(guide.lab.folder().join("guide/acme/renew"), renew).unwrap();
        guide.clouds("use-pebble");
        for commands in [&guide.commands.secrets, &guide.commands.first_database, &guide.commands.certificate] {
            guide.type_in(commands);
        }
        let addresses = guide.addresses("shop/db").join(",");
        let Commands { connect, first_login, .. } = &guide.commands;
        guide.lab.until(&format!(". ./profile\n{connect}PGCONNECT_TIMEOUT=5 psql -Xc 'SELECT 1'"));
        guide.type_in(&format!("{connect}{}", first_login.replace("10.1.0.11,10.2.0.11,10.3.0.11", &addresses)));
        Some(guide)
    }

    fn try_clouds(&self, arguments: &str) -> Result<String, String> {
        self.lab.try_sh(&format!("{}/tests/tests/shop/clouds {arguments}", root().display()))
    }

    fn clouds(&self, arguments: &str) -> String {
        self.try_clouds(arguments).unwrap_or_else(|output| panic!("clouds {arguments} failed:\n{output}"))
    }

    fn type_in(&self, script: &str) -> String {
        let mut shell = self.lab.start(&format!(". ./profile\n{}{script}", self.commands.definitions));
        assert!(shell.wait(5 * LIMIT).success(), "{script}\nfailed:\n{}", shell.output());
        println!("$ {}\n{}", script.trim(), shell.output());
        shell.output()
    }

    /// Runs a script with the container engine of this machine.
    fn on(&self, machine: &str, script: &str) -> String {
        self.lab.sh(&format!("export DOCKER_HOST=unix://$PWD/disks/{machine}/docker.sock\n{script}"))
    }

    fn placed(&self, service: &str) -> Vec<&'static str> {
        let placement = self.lab.sh(&format!("tercet get placement {service} | grep devices"));
        MACHINES.into_iter().map(|[name, ..]| name).filter(|name| placement.contains(name)).collect()
    }

    fn addresses(&self, service: &str) -> Vec<String> {
        self.placed(service).iter().map(|device| self.clouds(&format!("address-of {device}")).trim().into()).collect()
    }
}

impl Drop for Guide {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}{}", self.lab.describe(), self.try_clouds("describe").unwrap_or_else(|output| output));
        }
    }
}

#[test]
fn a_browser_loses_no_page_and_the_database_no_order_in_the_guides_shop() {
    let Some(guide) = Guide::follow(&["chromedriver"]) else { return };
    let Guide { lab, commands } = &guide;

    let _driver = lab.start("exec chromedriver --port=9515");
    lab.until("curl -fsS http://127.0.0.1:9515/status");
    let browser = root().join("tests/tests/shop/browser.py");
    let browser = lab
        .start(&format!("exec python3 {} http://127.0.0.1:9515 https://www.shop.example/ &> pages", browser.display()));
    lab.until("grep -q 'shop v1' pages");
    for update in [commands.update_shop.as_str(), "deploy 3", "deploy 4"] {
        guide.type_in(update);
    }
    let serial =
        "openssl s_client -connect www.shop.example:443 < /dev/null 2> /dev/null | openssl x509 -noout -serial";
    let before = lab.sh(serial);
    guide.type_in("acme/renew; tercet service rollout shop/web");
    assert_ne!(lab.sh(serial), before);
    // The drain is last. For a minute after it, the browser may hold an answer with this device and only one other.
    let holders = guide.placed("shop/db");
    let drained = guide.placed("shop/web").into_iter().find(|device| !holders.contains(device)).unwrap();
    guide.type_in(&commands.drain.replace("austin", drained));
    assert_eq!(guide.on(drained, "docker ps -q"), "");
    drop(browser);
    let pages = lab.sh("uniq -c pages");
    println!("{pages}");
    assert!(
        !pages.contains("LOST") && (1..=4).all(|version| pages.contains(&format!("shop v{version}, 1 orders"))),
        "{pages}"
    );
    let logs = lab.sh("tercet service logs shop/web --tail 1000");
    assert_eq!(
        logs.matches("ALTER TABLE").count(),
        4,
        "each version has migrated once, and the renewal has not: {logs}"
    );

    guide.type_in(&commands.undo_drain.replace("albany", drained));
    let holder = holders[0];
    let refusal = lab.try_sh(&commands.refused_drain.replace("albany", holder)).unwrap_err();
    println!("{refusal}");
    assert!(refusal.contains("holds the volumes of shop/db"));
    guide.clouds(&format!("stop-agent {holder}"));
    lab.until("tercet alert list | grep shop/db.volume");
    lab.until(&format!("! tercet get placement shop/web | grep 'devices.*{holder}'"));
    guide.clouds(&format!("agent {holder}"));
    assert!(
        guide
            .type_in("tercet service rollout shop/db; curl -fsS --retry 9 'https://www.shop.example/?order=milk'")
            .contains("shop v4, 2 orders")
    );
    assert_eq!(guide.placed("shop/db"), holders);
}
