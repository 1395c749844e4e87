use crate::{LATER_RECORDS, PATIENCE, Process, host, says, zone};
use reqwest::{Client, Method};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;
use tercet_dns::{Publisher, Zone, publishers};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const POLICY: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Resource":"*",
    "Action":["route53:ListResourceRecordSets","route53:ChangeResourceRecordSets"]}]}"#;
const ZONES: &str = "2013-04-01/hostedzone";
const XMLNS: &str = r#"xmlns="https://route53.amazonaws.com/doc/2013-04-01/""#;

struct Moto {
    _process: Process,
    folder: TempDir,
    url: String,
    zone_id: String,
}

impl Moto {
    async fn start() -> Option<Self> {
        let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../python/bin/moto_server");
        if !program.exists() {
            tercet_needs::Need::Moto.skip("moto is not installed");
            return None;
        }
        let (folder, mut command) = (tempfile::tempdir().unwrap(), Command::new(program));
        command
            .args(["-H", "127.0.0.1", "-p", "0"])
            .env("HOME", folder.path())
            .env("AWS_EC2_METADATA_DISABLED", "true");
        let (_process, line) = Process::start(&mut command, |line| line.contains("Running on http"));
        let mut moto = Self { _process, folder, url: line.rsplit(' ').next().unwrap().into(), zone_id: String::new() };
        let mut key = String::new();
        for action in ["CreateUser", &format!("PutUserPolicy&PolicyName=p&PolicyDocument={POLICY}"), "CreateAccessKey"]
        {
            key = moto.call("iam", "", &format!("Action={action}&UserName=tercet&Version=2010-05-08")).await;
        }
        let (id, secret) = (field(&key, "AccessKeyId"), field(&key, "SecretAccessKey"));
        let profile = |name, secret| format!("[{name}]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n");
        std::fs::write(moto.folder.path().join("aws"), profile("wrong", "x") + &profile("default", secret)).unwrap();
        let new = "<Name>shop.test</Name><CallerReference>1</CallerReference>";
        let new = format!("<CreateHostedZoneRequest {XMLNS}>{new}</CreateHostedZoneRequest>");
        moto.zone_id = field(&moto.call("route53", ZONES, &new).await, "Id").replace("/hostedzone/", "");
        Some(moto)
    }

    /// Signatures and rights are checked for as long as this takes.
    async fn publish(&self, profile: &str, zone: &Zone) -> Result<(), String> {
        self.call("", "moto-api/reset-auth", "0").await;
        let result = self.publisher(profile, &self.url).publish(zone).await;
        self.call("", "moto-api/reset-auth", "inf").await;
        result
    }

    /// A publisher behind a proxy that records the method of each request.
    async fn counted(&self) -> (Box<dyn Publisher>, Arc<Mutex<Vec<&'static str>>>) {
        let (proxy, requests) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(Vec::new())));
        let publisher = self.publisher("default", &format!("http://{}", proxy.local_addr().unwrap()));
        let (moto, recorded) = (self.url.replace("http://", ""), Arc::clone(&requests));
        tokio::spawn(async move {
            while let Ok((client, _)) = proxy.accept().await {
                let (mut replies, mut to_moto) = TcpStream::connect(&moto).await.unwrap().into_split();
                let ((mut from_client, mut to_client), recorded) = (client.into_split(), Arc::clone(&recorded));
                tokio::spawn(async move { tokio::io::copy(&mut replies, &mut to_client).await });
                tokio::spawn(async move {
                    let mut buffer = vec![0; 1 << 16];
                    while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
                        let starts = |method: &&str| buffer.starts_with(format!("{method} /2013").as_bytes());
                        recorded.lock().unwrap().extend(["GET", "POST"].into_iter().find(starts));
                        to_moto.write_all(&buffer[..length]).await.unwrap();
                    }
                });
            }
        });
        (publisher, requests)
    }

    fn publisher(&self, profile: &str, url: &str) -> Box<dyn Publisher> {
        let zone_id = &self.zone_id;
        let text = format!(
            "[[route53]]\nzone = 'shop.test'\nhosted_zone_id = '{zone_id}'\n\
             credentials_file = 'aws'\nprofile = '{profile}'\nendpoint = '{url}'"
        );
        publishers(&text, self.folder.path()).unwrap().remove(0)
    }

    async fn all(&self) -> String {
        let xml = self.call("route53", &format!("{ZONES}/{}/rrset?maxitems=1000", self.zone_id), "").await;
        field(&xml, "ResourceRecordSets").replace("&quot;", "\"")
    }

    async fn by_hand(&self, action: &str) {
        self.change(action, &["taken".into()]).await;
    }

    async fn change(&self, action: &str, labels: &[String]) {
        let change = |label| {
            format!(
                "<Change><Action>{action}</Action><ResourceRecordSet><Name>{label}.shop.test.</Name><Type>A</Type>\
                 <TTL>60</TTL><ResourceRecords><ResourceRecord><Value>192.0.2.99</Value></ResourceRecord>\
                 </ResourceRecords></ResourceRecordSet></Change>"
            )
        };
        let changes = Vec::from_iter(labels.iter().map(change)).concat();
        let batch = format!(
            "<ChangeResourceRecordSetsRequest {XMLNS}><ChangeBatch><Changes>{changes}</Changes></ChangeBatch>\
             </ChangeResourceRecordSetsRequest>"
        );
        self.call("route53", &format!("{ZONES}/{}/rrset", self.zone_id), &batch).await;
    }

    #[allow(clippy::disallowed_methods, reason = "the server is no cloud")]
    async fn call(&self, service: &str, path: &str, body: &str) -> String {
        tercet_api::tls::install_provider();
        let client = Client::builder().tls_certs_only([]).no_proxy().timeout(PATIENCE).build().unwrap();
        let method = if body.is_empty() { Method::GET } else { Method::POST };
        let kind = if service == "iam" { "application/x-www-form-urlencoded" } else { "application/xml" };
        // By this moto knows which service is meant.
        let scope = format!("AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/{service}/aws4_request, Signature=0");
        let request = client.request(method, format!("{}/{path}", self.url)).body(body.to_owned());
        let reply = request.header("content-type", kind).header("authorization", scope).send().await.unwrap();
        reply.error_for_status().unwrap().text().await.unwrap()
    }
}

fn field<'a>(xml: &'a str, tag: &str) -> &'a str {
    xml.split_once(&format!("<{tag}>")).and_then(|(_, rest)| rest.split_once(&format!("</{tag}>"))).expect(xml).0
}

#[tokio::test]
async fn route_53_follows_with_weights_and_a_stale_or_wrongly_signed_zone_changes_nothing() {
    let Some(moto) = Moto::start().await else { return };
    let first = zone(1, &["old TXT <é> \"&"], &[host("www", &[("192.0.2.1", 900), ("192.0.2.2", 300)])]);
    moto.publish("default", &first).await.unwrap();
    says(&moto.all().await, &["<Weight>255<", "<Weight>85<", r#""&lt;\303\251&gt; \"&amp;""#]);

    moto.publish("default", &zone(2, &[], &[host("www", &[("a.test", 7), ("b.test", 3)])])).await.unwrap();
    let second = moto.all().await;
    says(&second, &["<Weight>7<", ">b.test<", "\"serial=2 CNAME:www\"", "SOA"]);
    assert_eq!(second.matches("<TTL>5<").count(), 3, "only the marker and the host: {second}");

    moto.publish("default", &first).await.unwrap();
    moto.publish("default", &zone(2, &[], &[])).await.unwrap();
    says(&moto.publish("wrong", &zone(3, &[], &[])).await.unwrap_err(), &["SignatureDoesNotMatch"]);
    assert_eq!(moto.all().await, second);
}

#[tokio::test]
async fn addresses_are_one_set_while_their_weights_are_equal_and_weighted_sets_otherwise() {
    let Some(moto) = Moto::start().await else { return };
    for (serial, weight, weighted_sets) in [(1, 5, 0), (2, 1, 2), (3, 5, 0)] {
        let www = host("www", &[("192.0.2.1", 5), ("192.0.2.2", weight)]);
        moto.publish("default", &zone(serial, &[], &[www])).await.unwrap();
        let all = moto.all().await;
        let counts = ["<Weight>", "<Type>A<", "192.0.2."].map(|part| all.matches(part).count());
        assert_eq!(counts, [weighted_sets, weighted_sets.max(1), 2], "{all}");
    }
}

#[tokio::test]
async fn route_53_takes_keeps_and_drops_mx_caa_ns_and_wildcard_records() {
    let Some(moto) = Moto::start().await else { return };
    let (before, wanted) = (moto.all().await, zone(1, &LATER_RECORDS, &[]));
    // Signatures are not checked here, because moto decodes the `%2A` of a query before it computes its own.
    moto.publisher("default", &moto.url).publish(&wanted).await.unwrap();
    let values =
        [">10 mail.shop.test<", ">0 issue \"ca.test\"<", ">ns.eu.shop.test<", ">*.shop.test.<", ">*.a.shop.test.<"];
    says(&moto.all().await, &values);
    let (publisher, requests) = moto.counted().await;
    publisher.publish(&wanted).await.unwrap();
    assert!(!requests.lock().unwrap().contains(&"POST"), "an intact zone is not rewritten");
    publisher.publish(&zone(2, &[], &[])).await.unwrap();
    let sets = |all: &str| all.matches("<Type>").count();
    assert_eq!(sets(&moto.all().await), sets(&before) + 1, "only the marker is left");

    // Route 53 lists every wildcard in this spelling, and moto only one that was created so.
    moto.change("CREATE", &["\\052.b".into()]).await;
    says(&publisher.publish(&zone(3, &["*.b A 192.0.2.1"], &[])).await.unwrap_err(), &["all but *.b.shop.test A"]);
}

#[tokio::test]
async fn a_name_that_is_taken_on_a_later_page_is_published_once_it_is_free() {
    let Some(moto) = Moto::start().await else { return };
    moto.by_hand("CREATE").await;
    let hosts = Vec::from_iter((0..300).map(|n| host(&format!("a-rather-long-name-{n}"), &[("192.0.2.1", 1)])));
    moto.publish("default", &zone(1, &[], &hosts)).await.unwrap();
    let second = zone(2, &["taken A 192.0.2.2"], &[]);
    says(&moto.publish("default", &second).await.unwrap_err(), &["all but taken.shop.test A"]);
    let all = moto.all().await;
    assert!(all.contains("192.0.2.99") && all.matches("192.0.2.").count() == 1, "{all}");
    moto.by_hand("DELETE").await;
    moto.publish("default", &second).await.unwrap();
    says(&moto.all().await, &["192.0.2.2"]);
}

#[tokio::test]
async fn a_zone_beyond_one_batch_is_published_and_a_lost_record_is_restored() {
    let Some(moto) = Moto::start().await else { return };
    let targets = [("192.0.2.1", 1), ("192.0.2.2", 1), ("192.0.2.3", 1)];
    // Route 53 and moto sort these two differently.
    let labels = (0..170).map(|n| format!("h{n}")).chain(["h1-a".into()]);
    let wanted = zone(1, &["taken A 192.0.2.99"], &Vec::from_iter(labels.map(|label| host(&label, &targets))));
    let wanted = Zone { ttl: 60, ..wanted };
    let (publisher, requests) = moto.counted().await;
    publisher.publish(&wanted).await.unwrap();
    let whole = moto.all().await;
    assert_eq!(whole.matches("192.0.2.").count(), 171 * 3 + 1);
    requests.lock().unwrap().clear();
    publisher.publish(&wanted).await.unwrap();
    assert!(!requests.lock().unwrap().contains(&"POST"), "an intact zone is not rewritten");
    moto.by_hand("DELETE").await;
    publisher.publish(&wanted).await.unwrap();
    assert_eq!(moto.all().await.matches("192.0.2.").count(), 171 * 3 + 1);
}

#[tokio::test]
async fn a_failover_lists_only_the_names_that_change() {
    let Some(moto) = Moto::start().await else { return };
    moto.change("CREATE", &Vec::from_iter((0..950).map(|n| format!("m{n}")))).await;
    let (publisher, requests) = moto.counted().await;
    let version = |serial, address| zone(serial, &["a TXT x"], &[host("www", &[(address, 1)])]);
    publisher.publish(&version(1, "192.0.2.1")).await.unwrap();
    assert_eq!(std::mem::take(&mut *requests.lock().unwrap()), ["GET", "GET", "GET", "POST"], "marker, a, www");
    publisher.publish(&version(2, "192.0.2.2")).await.unwrap();
    assert_eq!(*requests.lock().unwrap(), ["GET", "GET", "POST"], "marker, www");
    let all = moto.all().await;
    assert!(all.contains(">192.0.2.2<") && !all.contains(">192.0.2.1<"), "{all}");
}

#[tokio::test]
async fn a_publisher_follows_its_own_change_and_one_that_lost_the_race_makes_a_later_one() {
    let Some(moto) = Moto::start().await else { return };
    let wanted = zone(1, &[], &[host("www", &[("192.0.2.1", 1)])]);
    for expected in [&["GET"][..], &["POST", "GET"][..]] {
        let (publisher, requests) = moto.counted().await;
        publisher.publish(&wanted).await.unwrap();
        requests.lock().unwrap().clear();
        publisher.wait_until_in_sync(1).await.unwrap();
        assert_eq!(*requests.lock().unwrap(), expected);
    }
    says(&moto.all().await, &["_sync._tercet.shop.test", "\"serial=1 A:www\""]);
}

/// moto reports every change as INSYNC at once, so this has a server of its own.
#[tokio::test]
async fn a_change_is_waited_for_while_it_is_pending() {
    let (server, folder) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(folder.path().join("aws"), "[default]\naws_access_key_id = a\naws_secret_access_key = b\n").unwrap();
    let text = format!(
        "[[route53]]\nzone = 'shop.test'\nhosted_zone_id = 'Z1'\ncredentials_file = 'aws'\nendpoint = 'http://{}'",
        server.local_addr().unwrap()
    );
    let (publisher, is_in_sync) =
        (publishers(&text, folder.path()).unwrap().remove(0), Arc::new(AtomicBool::new(false)));
    let told = Arc::clone(&is_in_sync);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = server.accept().await {
            let mut start = [0; 26];
            client.read_exact(&mut start).await.unwrap();
            let is_done = start == *b"GET /2013-04-01/change/C1 " && told.load(Ordering::SeqCst);
            let status = if is_done { "INSYNC" } else { "PENDING" };
            let body = format!("<ChangeInfo><Id>/change/C1</Id><Status>{status}</Status></ChangeInfo>");
            let reply = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            client.write_all(reply.as_bytes()).await.unwrap();
            let _ = client.read_to_end(&mut Vec::new()).await;
        }
    });
    let mut waiting = publisher.wait_until_in_sync(1);
    assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    is_in_sync.store(true, Ordering::SeqCst);
    timeout(PATIENCE, waiting).await.unwrap().unwrap();
}

#[tokio::test]
async fn with_a_route_to_a_primary_the_soa_of_route_53_gets_the_zones_ttl() {
    let Some(moto) = Moto::start().await else { return };
    for (serial, has_primary_route, ttl) in [(1, false, "900"), (2, true, "5")] {
        moto.publish("default", &Zone { has_primary_route, ..zone(serial, &[], &[host("db", &[])]) }).await.unwrap();
        let all = moto.all().await;
        let soa = all.split("<ResourceRecordSet>").find(|set| set.contains("<Type>SOA<")).unwrap();
        assert_eq!(field(soa, "TTL"), ttl);
        says(soa, &["1 7200 900 1209600 86400"]);
    }
}
