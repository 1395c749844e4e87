//! A web shop on real container engines, behind a stock resolver and a registry with a password.

mod guide;
mod visitor;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};
use tercet_tests::lab::{LIMIT, Lab};
use tercet_tests::markdown;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{CLOUDS, eventually};
use visitor::{get, loses_nothing, resolve, visit};

/// Name, cloud, state and hardware. Their addresses are 10.9.0.11 to 10.9.0.14.
const MACHINES: [[&str; 4]; 4] = [
    ["albany", "aws", "NY", "amd-sev-snp"],
    ["duluth", "azure", "MN", "intel-tdx"],
    ["tacoma", "gcp", "WA", "arm-cca"],
    ["austin", "gcp", "TX", "intel-tdx"],
];
/// The nodes, in the order of `CLOUDS`.
const NAME_SERVERS: [&str; 3] = ["10.9.0.1", "10.9.0.2", "10.9.0.3"];
const RESOLVER: &str = "10.9.0.4";
const REGISTRY: &str = "10.9.0.5:5000";
const REGISTRY_PASSWORD: &str = "registry-password";
/// Its bcrypt hash.
const HTPASSWD: &str = "shop:$2b$04$KDNqhBjwrwEMoBqXw9AY1OVLTFgW3RwuTQEfbaVnsxPlEH0I00nwe";
const PASSWORDS: [&str; 2] = ["first-password", "the-second-password"];
const DOWN_AFTER: Duration = Duration::from_secs(3);

/// Every process, so that it lives as long as the test.
struct Shop<'a> {
    lab: &'a Lab,
    nodes: Vec<Process>,
    agents: BTreeMap<&'static str, Process>,
    others: Vec<Process>,
}

impl<'a> Shop<'a> {
    fn open(lab: &'a Lab) -> Self {
        // Without an address of its own, a bridge takes that of its newest port, which cuts off the machines before it.
        lab.sh("ip link add wan address 02:00:00:00:00:01 type bridge; ip link set wan up");
        lab.sh("for it in 1 2 3 4 5; do ip addr add 10.9.0.$it/24 dev wan; done");
        let mut shop = Self { lab, nodes: Vec::new(), agents: BTreeMap::new(), others: Vec::new() };
        shop.start_cluster();
        shop.start_machines();
        shop.start_resolver();
        shop
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.lab.folder().join(name), text).unwrap();
    }

    fn start_cluster(&mut self) {
        let clouds = CLOUDS.iter().zip(NAME_SERVERS).map(|(cloud, address)| {
            format!(
                "[[clouds]]\nname = '{cloud}'\nweight = 1\nregion = 'r'\n\
                 nodes = [{{ id = '{cloud}-1', peer_addr = '{address}:7600', client_addr = '{address}:7601' }}]\n"
            )
        });
        self.write("plan.toml", &format!("[federation]\nquorum = 2\n{}", clouds.collect::<String>()));
        self.lab.sh("tercetd create --config plan.toml --data-dir .tercet");
        let run = |cloud| format!("exec tercetd run --config .tercet/cluster.toml --node {cloud}-1 &> {cloud}.log");
        self.nodes = CLOUDS.map(|cloud| self.lab.start(&run(cloud))).into();
        self.lab
            .until("tercet account recover admin --root-key .tercet/roots/aws.key --root-key .tercet/roots/gcp.key");
        self.write(
            "fleet.toml",
            &format!(
                "tenant = [{{ name = 'default' }}, {{ name = 'shop' }}]\n\
                 tier = [{{ name = 'trusting', like = 'gold', evidence = 'declared' }}]\n\
                 zone = [{{ name = 'shop.example', port = 53, ttl = '2s', down_after = '{DOWN_AFTER:?}' }}]\n"
            ),
        );
        self.lab.until("tercet apply -f fleet.toml");
    }

    /// Each machine knows only its own enrolment.
    fn start_machines(&mut self) {
        for ([name, cloud, state, tee], host) in MACHINES.into_iter().zip(11..) {
            self.lab.sh(&format!(
                "ip netns add {name}; ip link add {name} type veth peer name eth0 netns {name}; ip link set {name} master wan up
                 ip -n {name} link set lo up; ip -n {name} addr add 10.9.0.{host}/24 dev eth0; ip -n {name} link set eth0 up
                 tercet device enrol {name} --in {cloud} --out {name}
                 echo \"device = [{{ name = '{name}', address = '10.9.0.{host}', \
                 declared = {{ asn = 645{host}, tee = '{tee}', country = 'US', state = '{state}' }} }}]\" | tercet apply -f -"
            ));
            let there = format!("nsenter --net=/run/netns/{name}");
            self.others.push(self.lab.engine(
                name,
                &there,
                &format!("--insecure-registry {REGISTRY} --dns {RESOLVER}"),
            ));
            self.start_agent(name);
        }
    }

    fn start_agent(&mut self, name: &'static str) {
        let run = format!("tercet --context {name}/context.toml device run {name} --engine /run/{name}.sock");
        self.agents.insert(name, self.lab.start(&format!("exec nsenter --net=/run/netns/{name} {run} &>> {name}.log")));
    }

    /// Version 2 takes 5 s to warm up, and version 3 crashes. No machine keeps a copy of the images.
    fn start_registry(&mut self) {
        self.write("htpasswd", HTPASSWD);
        let auth = "auth: { htpasswd: { realm: shop, path: htpasswd } }";
        let storage = "storage: { filesystem: { rootdirectory: /run/registry } }";
        self.write("registry.yml", &format!("version: 0.1\n{storage}\nhttp: {{ addr: '{REGISTRY}' }}\n{auth}\n"));
        self.others.push(self.lab.start("exec docker-registry serve registry.yml"));
        let docker = "docker -H unix:///run/albany.sock --config login";
        self.lab.until(&format!("{docker} login -u shop -p {REGISTRY_PASSWORD} {REGISTRY}"));
        for (version, first) in [(1, "true"), (2, "sleep 5"), (3, "echo 'FATAL: DB_URL is not set' >&2; exit 7")] {
            let page = format!("v{version} ${{#DB_PASSWORD}}");
            let serve = "trap exit TERM; httpd -f -p 8080 -h /www & wait";
            self.write("root/start", &format!("{first}; mkdir -p /www; echo {page} > /www/index.html; {serve}"));
            let image = format!("{REGISTRY}/shop:{version}");
            self.lab.sh(&format!(
                "tar -C root -c . | {docker} import -c 'CMD [\"sh\", \"/start\"]' - {image}; {docker} push {image}; {docker} rmi {image}"
            ));
        }
    }

    fn start_resolver(&mut self) {
        let servers = NAME_SERVERS.map(|server| format!(" stub-addr: {server}\n")).concat();
        let config = format!(
            "server:\n interface: {RESOLVER}\n access-control: 10.9.0.0/24 allow\n username: ''\n chroot: ''\n pidfile: ''\n \
             directory: ''\n \
             use-syslog: no\n module-config: iterator\n do-ip6: no\n local-zone: . refuse\n local-zone: shop.example transparent\n\
             stub-zone:\n name: shop.example\n{servers}"
        );
        self.write("unbound.conf", &config);
        self.others.push(self.lab.start("exec unbound -d -c unbound.conf &> resolver.log"));
    }

    fn apply(&self, image: &str) {
        let service = format!(
            r#"
            [[service]]
            name = "shop/web"
            tier = "trusting"
            image = "{REGISTRY}/{image}"
            ports = ["80:8080"]
            probe = "http://:8080/"
            memory = "64MiB"
            cpu = 0.5
            secrets = {{ DB_PASSWORD = "db" }}
            registry_secret = "registry"
            volumes = ["cache:/var/cache/shop"]
            disposable_volumes = ["cache"]
            min_healthy = "2s"

            [[route]]
            name = "www.shop.example"
            service = "shop/web"
            "#
        );
        self.write("shop.toml", &service);
        self.lab.sh("tercet apply -f shop.toml");
    }

    fn set_secret(&self, name: &str, value: &str) {
        self.lab.sh(&format!("echo {value} | tercet secret set shop/{name} --file -"));
    }

    fn follow_rollout(&self) -> Result<String, String> {
        self.lab.try_sh(&format!("timeout {} tercet service rollout shop/web", LIMIT.as_secs()))
    }

    /// Waits until the name server of azure hands out three addresses that all serve this page, and returns them.
    fn until_all_serve(&self, page: &str) -> BTreeSet<Ipv4Addr> {
        eventually(&format!("three replicas serve {page:?}"), LIMIT, || {
            let addresses = handed_out(NAME_SERVERS[1]);
            let pages: Vec<_> = addresses.iter().map(|address| get(*address).unwrap_or_default()).collect();
            check(pages == [page; 3], || format!("{addresses:?} serve {pages:?}")).map(|()| addresses)
        })
    }
}

impl Drop for Shop<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.lab.describe());
        }
    }
}

/// One answer need not list every address.
fn handed_out(server: &str) -> BTreeSet<Ipv4Addr> {
    (0..40).flat_map(|_| resolve(server).unwrap_or_default()).collect()
}

fn machine(address: &Ipv4Addr) -> &'static str {
    MACHINES[usize::from(address.octets()[3]) - 11][0]
}

#[test]
fn a_visitor_loses_no_request_in_updates_and_the_shop_survives_a_machine_and_a_cloud() {
    let Some(lab) = Lab::enter() else { return };
    let mut shop = Shop::open(&lab);
    shop.start_registry();
    shop.set_secret("registry", &format!("shop:{REGISTRY_PASSWORD}"));
    shop.set_secret("db", PASSWORDS[0]);
    shop.apply("shop:1");
    shop.follow_rollout().unwrap();
    shop.until_all_serve("v1 14");
    eventually("the resolver knows the shop", LIMIT, || visit(RESOLVER).map_err(|error| error.to_string()));

    loses_nothing(RESOLVER, "a new secret", || {
        shop.set_secret("db", PASSWORDS[1]);
        shop.follow_rollout().unwrap();
        shop.until_all_serve("v1 19");
    });
    let pages = loses_nothing(RESOLVER, "an update with a warm-up", || {
        shop.apply("shop:2");
        shop.follow_rollout().unwrap();
        shop.until_all_serve("v2 19");
    });
    assert!(pages.keys().eq(["v1 19", "v2 19"]), "{pages:?}");

    for (image, reason) in [("shop:3", "code 7"), ("shpo:2", "manifest unknown")] {
        loses_nothing(RESOLVER, image, || {
            shop.apply(image);
            let reverted = shop.follow_rollout().unwrap_err();
            assert!(reverted.contains(reason), "{reverted}");
            shop.until_all_serve("v2 19");
        });
    }
    let logs = lab.sh("tercet service logs shop/web");
    assert!(logs.contains("FATAL: DB_URL is not set"), "{logs}");

    let drained = machine(shop.until_all_serve("v2 19").first().unwrap());
    loses_nothing(RESOLVER, "a drain", || {
        lab.sh(&format!("timeout {} tercet device drain {drained} --wait", LIMIT.as_secs()));
        lab.sh(&format!("test -z \"$(docker -H unix:///run/{drained}.sock ps -q)\""));
        assert!(shop.until_all_serve("v2 19").iter().all(|address| machine(address) != drained));
    });
    let alerts = lab.sh("tercet alert list");
    let outages = [format!("{drained}.silent"), ".fails".into(), ".replicas".into()];
    assert!(!outages.iter().any(|name| alerts.contains(name)), "a planned absence is no outage: {alerts}");
    lab.sh(&format!("echo \"device = [{{ name = '{drained}', drained = false }}]\" | tercet apply -f -"));

    let killed = *shop.until_all_serve("v2 19").last().unwrap();
    lab.sh(&format!("ip link set {} down", machine(&killed)));
    let begun = Instant::now();
    for server in NAME_SERVERS {
        eventually("the dead machine leaves DNS", LIMIT, || check(!handed_out(server).contains(&killed), String::new));
    }
    println!("a dead machine left DNS after {:.1?}", begun.elapsed());
    assert!(begun.elapsed() < DOWN_AFTER + Duration::from_secs(2), "{:?}", begun.elapsed());

    let replicas = shop.until_all_serve("v2 19");
    shop.apply("shop:1");
    let has_begun = || replicas.iter().any(|address| get(*address).is_ok_and(|page| page == "v1 19"));
    eventually("the rollout is under way", LIMIT, || check(has_begun(), String::new));
    drop(shop.nodes.remove(0));
    shop.follow_rollout().unwrap();
    let pages: Vec<_> = replicas.iter().map(|address| get(*address).unwrap()).collect();
    assert_eq!(pages, ["v1 19"; 3]);

    let shown = lab.sh(
        "cat *.log; tercet get -o json; tercet history service shop/web -o json; tercet history secret shop/db -o json
         tercet service show -o json; tercet service logs shop/web; tercet event list --tenant system --all -o json",
    );
    for value in PASSWORDS.into_iter().chain([REGISTRY_PASSWORD]) {
        assert!(!shown.contains(value), "{value} is visible");
    }
}

#[test]
fn the_shop_of_the_guide_to_rollouts_works_as_typed() {
    let Some(lab) = Lab::enter() else { return };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let page = std::fs::read_to_string(root.join("docs/services/rollouts.md")).unwrap();
    let blocks = markdown::blocks(&page, "sh");
    assert_eq!(blocks.len(), 2, "one block starts the shop, and one updates it");
    let script = blocks.concat();
    std::os::unix::fs::symlink(root.join("docs"), lab.folder().join("docs")).unwrap();
    let _engine = lab.engine("docker", "", "");
    let _cluster = lab.start("exec tercetd up --nodes-per-cloud 1 &> up.log");
    lab.until("grep -q 'SEALED in' up.log");
    let mut shell = lab.start(&script);
    let (status, output) = (shell.wait(2 * LIMIT), shell.output());
    println!("{output}");
    assert!(status.success(), "{}", lab.describe());
    let after_the_first = output.split_once("shop v1, password of 7 characters").unwrap().1;
    assert!(after_the_first.contains("shop v2, password of 7 characters"));
}
