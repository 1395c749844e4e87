//! docs/shop.md as typed: PostgreSQL on a volume, a migration, a certificate from Pebble, and Chromium behind unbound.

use super::{LIMIT, Lab, MACHINES, REGISTRY, RESOLVER, Shop};
use std::path::{Path, PathBuf};

const PROGRAMS: [&str; 7] = ["caddy", "chromedriver", "lego", "openssl", "pebble", "pg_ctlcluster", "python3"];
const PEBBLE: &str = r#"{ "pebble": { "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
    "certificate": "pebble.pem", "privateKey": "pebble.key" } }"#;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// The code blocks of a page that are in this language.
fn blocks<const N: usize>(page: &str, language: &str) -> [String; N] {
    let text = std::fs::read_to_string(root().join(page)).unwrap();
    let fence = format!("```{language}\n");
    let blocks = text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned());
    blocks.collect::<Vec<_>>().try_into().unwrap_or_else(|_| panic!("{page} should have {N} blocks of {language}"))
}

impl Shop<'_> {
    /// What the guide presupposes, and local stand-ins for the registry, the stock images and the certificate authority.
    fn prepare_guide(&mut self) {
        let (lab, root) = (self.lab, root().display().to_string());
        self.write("registry.yml", &format!("version: 0.1\nstorage: {{ filesystem: {{ rootdirectory: /run/registry }} }}\nhttp: {{ addr: '{REGISTRY}' }}\n"));
        self.write("pebble.json", PEBBLE);
        lab.sh(&format!(
            "echo 'nameserver {RESOLVER}' > resolv.conf; mount --bind resolv.conf /etc/resolv.conf
             echo \"zone = [{{ name = 'shop.example', tenants = ['shop'], records = [{{ name = 'ns', type = 'A', value = '10.9.0.1' }}] }}]\" | tercet apply -f -
             cp -r {root}/docs/examples/database-https guide; mkdir guide/acme; echo acme > guide/.dockerignore
             openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 \
             -keyout pebble.key -out pebble.pem
             DOCKER_HOST=unix:///run/albany.sock {root}/tests/tests/shop/images
             docker -H unix:///run/albany.sock save postgres:15 > /run/postgres.tar
             for it in duluth tacoma austin; do docker -H unix:///run/$it.sock load -i /run/postgres.tar; done"
        ));
        self.others.push(lab.start("exec docker-registry serve registry.yml &> /dev/null"));
        self.others.push(lab.start(&format!(
            "PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 exec pebble -config pebble.json -dnsserver {RESOLVER}:53 &> pebble.log"
        )));
        lab.until("curl -fsS --cacert pebble.pem https://127.0.0.1:15000/roots/0 > authority.pem");
        let [hook, renew] = blocks("docs/https.md", "bash");
        self.write("guide/acme/hook", &hook);
        // A renewal is always due, and does not sleep first.
        let renew = renew.replace("verb=renew", "verb='renew --days 9999 --no-random-sleep'");
        self.write("guide/acme/renew", &renew.replace("\nlego ", "\nlego --server https://127.0.0.1:14000/dir "));
        lab.sh("chmod +x guide/acme/*");
    }

    fn type_in(&self, script: &str) -> String {
        let folder = self.lab.folder().display();
        let mut shell = self.lab.start(&format!(
            "export REGISTRY={REGISTRY} DOCKER_HOST=unix:///run/albany.sock TERCET_CONTEXT={folder}/.tercet/context.toml
             export LEGO_CA_CERTIFICATES={folder}/pebble.pem CURL_CA_BUNDLE={folder}/authority.pem EXEC_POLLING_INTERVAL=1
             cd guide\n{script}"
        ));
        assert!(shell.wait(2 * LIMIT).success(), "{script}\nfailed:\n{}", shell.output());
        println!("{}", shell.output());
        shell.output()
    }

    fn placed(&self, service: &str) -> Vec<&'static str> {
        let placement = self.lab.sh(&format!("tercet get placement {service} | grep devices"));
        MACHINES.into_iter().map(|[name, ..]| name).filter(|name| placement.contains(name)).collect()
    }
}

#[test]
fn a_browser_loses_no_page_and_the_database_no_order_in_the_guides_shop() {
    let Some(lab) = Lab::enter_with(&PROGRAMS) else { return };
    let mut shop = Shop::open(&lab);
    shop.prepare_guide();
    let [database, certificate, deploy, first, update] = blocks("docs/shop.md", "sh");
    shop.type_in(&[database, certificate].concat());
    assert!(shop.type_in(&format!("{deploy}{first}")).contains("shop v1, 1 orders"));

    let _driver = lab.start("exec chromedriver --port=9515");
    lab.until("curl -fsS http://127.0.0.1:9515/status");
    let browser = root().join("tests/tests/shop/browser.py");
    let browser = lab
        .start(&format!("exec python3 {} http://127.0.0.1:9515 https://www.shop.example/ &> pages", browser.display()));
    lab.until("grep -q 'shop v1' pages");
    for update in [&update, "deploy 3", "deploy 4"] {
        shop.type_in(&format!("{deploy}{update}"));
    }
    let serial =
        "openssl s_client -connect www.shop.example:443 < /dev/null 2> /dev/null | openssl x509 -noout -serial";
    let before = lab.sh(serial);
    shop.type_in("acme/renew; tercet service rollout shop/web");
    assert_ne!(lab.sh(serial), before);
    // The drain is last. For a minute after it, the browser may hold an answer with this device and only one other.
    let holder = shop.placed("shop/db")[0];
    let drained = shop.placed("shop/web").into_iter().find(|device| *device != holder).unwrap();
    shop.type_in(&format!(
        "tercet device drain {drained} --wait; test -z \"$(docker -H unix:///run/{drained}.sock ps -q)\""
    ));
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

    lab.sh(&format!("tercet device drain {drained} --undo"));
    assert!(lab.try_sh(&format!("tercet device drain {holder}")).unwrap_err().contains("holds the volumes of shop/db"));
    shop.agents.remove(holder).unwrap().stop();
    lab.until("tercet alert list | grep shop/db.volume");
    lab.until(&format!("! tercet get placement shop/web | grep 'devices.*{holder}'"));
    shop.start_agent(holder);
    assert!(
        shop.type_in("tercet service rollout shop/db; curl -fsS --retry 9 'https://www.shop.example/?order'")
            .contains("shop v4, 2 orders")
    );
    assert_eq!(shop.placed("shop/db"), [holder]);
}
