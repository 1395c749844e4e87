//! `tercet route challenge`, as certbot's variables and the real lego drive it, with the rights of the route's tenant alone.

use super::{CLOUDS, LIMIT, apply, free_port, has_bind, primary, rfc2136};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use tercet_tests::markdown;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Cluster, eventually, programs};

const NAME: &str = "_acme-challenge.www.shop.example.";
/// The first one looks like an option.
const VALUES: [&str; 3] = [
    "-oqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0",
    "BoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0",
    "CoqXcYV8q5ONbJQxbmR7SCTNo3tiAXDfowyjxAjEuX0",
];

/// A cluster in which `www.shop.example` is routed to a service of the tenant that ann administers.
struct Shop {
    cluster: Cluster,
    port: u16,
}

impl Shop {
    fn start() -> Self {
        let (cluster, port) = (Cluster::small(), free_port());
        let records =
            "[{ name = '*', type = 'CNAME', value = 'www' }, { name = '@', type = 'CAA', value = '0 issue ca.test' }]";
        let objects = format!(
            "tenant = [{{ name = 'shop' }}]
            service = [{{ name = 'shop/web', tier = 'bronze' }}]
            zone = [{{ name = 'shop.example', port = {port}, tenants = ['shop'], records = {records} }}]
            route = [{{ name = 'www.shop.example', service = 'shop/web' }}, {{ name = 'other.shop.example' }}]"
        );
        apply(&cluster, &objects);
        let (cli, folder) = (cluster.cli(), cluster.data_dir());
        cli.run(&["account", "create", "ann", "--right", "shop=tenant-admin"]).ok();
        let token = cli.json(&["token", "create", "acme", "--account", "ann"])["token"].clone();
        tercet::tenants::write_secret(&folder.join("ann.token"), token.as_str().unwrap().as_bytes()).unwrap();
        let context = std::fs::read_to_string(folder.join("context.toml")).unwrap();
        std::fs::write(folder.join("ann.toml"), context.replace("admin.token", "ann.token")).unwrap();
        Self { cluster, port }
    }

    /// Runs a shell command as ann, and returns its output.
    #[track_caller]
    fn run(&self, code: i32, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).current_dir(self.cluster.scratch());
        shell.env("PATH", format!("{}:{}", programs::folder().display(), std::env::var("PATH").unwrap()));
        shell.env("TERCET_CONTEXT", self.cluster.data_dir().join("ann.toml"));
        shell.env("TERCET_ACCOUNT_KEY", self.cluster.data_dir().join("accounts/ann.key"));
        let mut shell = Process::start(shell);
        assert_eq!(shell.wait(2 * LIMIT).code(), Some(code), "{script}: {}", shell.output());
        shell.output()
    }

    /// The values that a name server has, in the order of `VALUES`.
    fn texts(&self, address: &str, port: u16) -> Vec<&'static str> {
        let answer = self.run(0, &format!("dig -r @{address} -p {port} +short {NAME} TXT"));
        VALUES.into_iter().filter(|value| answer.contains(value)).collect()
    }

    fn await_texts(&self, wanted: &[&str]) {
        eventually("the challenges are served", LIMIT, || {
            let texts = self.texts(CLOUDS[0].1, self.port);
            check(texts == wanted, || format!("{texts:?}"))
        });
    }
}

#[test]
fn two_challenges_for_one_name_are_served_together_and_an_abandoned_one_expires() {
    if !has_bind() {
        return;
    }
    let mut shop = Shop::start();
    let lego = |action: &str, value: &str| format!("tercet route challenge {action} {NAME} {value}");
    let certbot = |action: &str| {
        format!("CERTBOT_DOMAIN=www.shop.example CERTBOT_VALIDATION={} tercet route challenge {action}", VALUES[1])
    };
    shop.run(0, &format!("{} & {} && wait $!", lego("present", VALUES[0]), certbot("present")));
    assert_eq!(CLOUDS.map(|(_, address)| shop.texts(address, shop.port)), [&VALUES[..2]; 3]);
    for _ in 0..2 {
        shop.run(0, &certbot("cleanup"));
    }
    shop.await_texts(&VALUES[..1]);

    let foreign = lego("present", VALUES[1]).replace("www", "other") + " --tenant shop";
    assert!(shop.run(3, &foreign).contains("no route sends other.shop.example"));
    assert!(shop.run(2, &lego("present", VALUES[1]).replace("_acme-challenge.", "")).contains("LEGO_DISABLE_CNAME"));

    // Two clouds suffice. This run finds the value of an abandoned one, and is abandoned too.
    shop.cluster.kill_cloud("azure");
    shop.run(0, &lego("present", VALUES[2]));
    shop.run(0, &(lego("present", VALUES[2]) + " --lifetime 8s"));
    shop.await_texts(&VALUES[..1]);
    shop.run(0, &lego("cleanup", VALUES[0]));
    shop.await_texts(&[]);
    assert!(shop.run(3, "tercet history challenge shop/acme-3").contains("never declared"), "free numbers are reused");
}

#[test]
fn a_challenge_counts_as_served_only_once_the_external_name_server_has_it() {
    if !has_bind() {
        return;
    }
    let shop = Shop::start();
    apply(&shop.cluster, "zone = [{ name = 'shop.example', port = 0 }]");
    let (_primary, port) = primary(&shop.cluster, shop.port);
    let present = format!("tercet route challenge present {NAME} {}", VALUES[0]);
    assert!(shop.run(2, &present).contains("pass each with --name-server"));
    let present = format!("{present} --name-server 127.0.0.1:{port}");
    assert!(shop.run(6, &format!("{present} --timeout 3s")).contains("not served yet"));
    std::fs::write(shop.cluster.data_dir().join("dns.toml"), rfc2136(&shop.cluster, "shop.example", port)).unwrap();
    shop.run(0, &present);
    assert_eq!(shop.texts("127.0.0.1", port), VALUES[..1]);
}

#[test]
fn the_manuals_scripts_get_a_certificate_from_pebble_and_renew_its_secret_even_while_a_cloud_is_down() {
    if tercet_needs::Need::Acme.lacks("pebble") || tercet_needs::Need::Acme.lacks("lego") {
        return;
    }
    let mut shop = Shop::start();
    let (data, folder) = (shop.cluster.data_dir(), shop.cluster.scratch());
    // Pebble borrows a node's TLS certificate, so it listens on that node's address.
    let (node, listen) = (data.join("nodes/aws-1"), format!("{}:{}", CLOUDS[0].1, free_port()));
    let (certificate, key, dns) =
        (node.join("client.pem"), node.join("client.key"), format!("{}:{}", CLOUDS[0].1, shop.port));
    let settings = json!({ "pebble": { "listenAddress": listen, "certificate": certificate, "privateKey": key } });
    std::fs::write(folder.join("pebble.json"), settings.to_string()).unwrap();
    let mut pebble = Command::new("pebble");
    pebble.arg("-config").arg(folder.join("pebble.json")).args(["-dnsserver", &dns]);
    pebble.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
    let _pebble = Process::start(pebble);
    eventually("pebble listens", LIMIT, || std::net::TcpStream::connect(&listen).map_err(|error| error.to_string()));

    let blocks = markdown::blocks(include_str!("../../../docs/services/https.md"), "bash");
    for (name, block) in ["hook", "renew"].into_iter().zip(blocks) {
        std::fs::write(folder.join(name), block).unwrap();
        std::fs::set_permissions(folder.join(name), std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    // A name and its wildcard are two challenges for one record name.
    let renew = format!(
        "LEGO_CA_CERTIFICATES={} EXEC_POLLING_INTERVAL=1 ./renew --server https://{listen}/dir --dns.resolvers {dns} \
         --domains '*.www.shop.example'",
        data.join("ca/client.pem").display()
    );
    assert!(shop.run(0, &renew).contains("secret shop/tls is at version 1"));
    assert!(!shop.run(0, &renew).contains("secret shop/tls"), "a certificate that is not due starts no rollout");
    let due = "sed -i 's/verb=renew/verb=\"renew --days 9999 --no-random-sleep\"/' renew";
    assert!(shop.run(0, &format!("{due} && {renew}")).contains("secret shop/tls is at version 2"));
    shop.cluster.kill_cloud("azure");
    let renewed = shop.run(0, &renew);
    assert!(renewed.contains("secret shop/tls is at version 3") && !renewed.contains("stored whole"), "{renewed}");
    let stored = std::fs::read_to_string(folder.join("stored.pem")).unwrap();
    assert!(stored.contains("BEGIN CERTIFICATE") && stored.contains("PRIVATE KEY"));
    assert_eq!(shop.cluster.cli().json(&["get", "challenge"])["objects"], json!([]));
}
