//! Publishes to Amazon Route 53. A change batch is atomic, a DELETE must match the existing record set, and a CREATE fails if the set
//! exists, so deleting the marker that was read and creating the next one is a compare-and-swap.

use super::plan::{Key, Marker, Plan};
use super::reconcile::{Compared, Reconciler, Session};
use super::{Failure, Publisher, in_time};
use crate::Zone;
use crate::content::{MARKER, name, plain};
use crate::value::{Value, are_equal_addresses};
use futures::future::BoxFuture;
use hickory_proto::rr::{RData, RecordType};
use reqwest::{Client, Method, StatusCode, Url, redirect::Policy};
use roxmltree::{Document, Node};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tercet_outbound::sigv4::{self, Credentials};

const MAX_WEIGHT: u64 = 255;
/// How many characters of an endpoint's name go into a set identifier, which Route 53 limits to 128.
const MAX_ENDPOINT_CHARS: usize = 100;
const MAX_REPLY_BYTES: usize = 16 << 20;
/// The quotas of one change batch. An UPSERT counts twice against both.
const MAX_BATCH_VALUES: usize = 1_000;
const MAX_BATCH_CHARS: usize = 32_000;
/// The request quota is shared by the whole AWS account, so Route 53 is asked less often than other servers.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(60);
/// A throttled request is repeated after each of these pauses.
const THROTTLED_PAUSES_MS: [u64; 3] = [250, 1_000, 4_000];
/// How often the status of a pending change is read.
const SYNC_POLL: Duration = Duration::from_secs(3);
/// The label below the marker that a publisher writes to get a change of its own. Nobody reads the record.
const SYNC_LABEL: &str = "_sync";
const SYNC_TTL_S: u32 = 60;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    zone: String,
    hosted_zone_id: String,
    credentials_file: PathBuf,
    profile: Option<String>,
    endpoint: Option<String>,
    region: Option<String>,
}

pub struct Route53 {
    entry: Entry,
    url: Url,
    client: Client,
    reconciler: Reconciler,
    /// A serial, and the id of a change that completed it or came after it.
    change: Mutex<Option<(u64, String)>>,
}

impl Publisher for Route53 {
    fn zone(&self) -> &str {
        &self.entry.zone
    }

    fn publish<'a>(&'a self, zone: &'a Zone) -> BoxFuture<'a, Result<(), String>> {
        self.publish_over(zone, zone.serial)
    }

    fn publish_over<'a>(&'a self, zone: &'a Zone, serial: u64) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.reconciler.publish(HostedZone { api: self, marker: None, listed: BTreeMap::new() }, zone, serial))
    }

    fn reconcile_interval(&self) -> Duration {
        self.reconciler.interval
    }

    fn serial_found(&self) -> Option<u64> {
        self.reconciler.serial_found()
    }

    fn left_out(&self) -> Option<Vec<String>> {
        self.reconciler.left_out()
    }

    fn propagates(&self) -> bool {
        true
    }

    fn wait_until_in_sync(&self, serial: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.follow_change(serial).await.map_err(|failure| match failure {
                Failure::TooLarge(why) | Failure::Refused(why) | Failure::Other(why) => why,
                Failure::Overtaken | Failure::Conflict => "Route 53 refused the change".to_owned(),
            })
        })
    }
}

impl fmt::Display for Route53 {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} at Route 53 ({})", self.entry.zone, self.entry.hosted_zone_id)
    }
}

impl Route53 {
    pub fn new(mut entry: Entry, folder: &Path) -> Result<Self, String> {
        entry.zone = plain(&name(&entry.zone)?);
        entry.credentials_file = folder.join(&entry.credentials_file);
        let id = entry.hosted_zone_id.trim_start_matches("/hostedzone/");
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(format!("{id:?} is not a hosted_zone_id; write it like Z0123456789ABC"));
        }
        let url = Url::parse(entry.endpoint.as_deref().unwrap_or("https://route53.amazonaws.com"));
        let mut url =
            url.ok().filter(is_private).ok_or("write the endpoint as https://HOST or http://127.0.0.1:PORT")?;
        url.set_path(&format!("/2013-04-01/hostedzone/{id}/rrset"));
        tercet_api::tls::install_provider();
        let client = Client::builder().redirect(Policy::none()).http1_only();
        let client = if tercet_outbound::bypasses_proxy(&url) { client.no_proxy() } else { client };
        let client = if url.scheme() == "http" { client.tls_certs_only([]) } else { client };
        let reconciler = Reconciler::new(entry.zone.clone(), RECONCILE_INTERVAL);
        let route53 =
            Self { entry, url, reconciler, change: Mutex::default(), client: client.build().map_err(causes)? };
        route53.credentials()?;
        Ok(route53)
    }

    /// Lists one page of record sets. Returns them and the name with which the next page starts.
    async fn page(&self, query: &[(&str, &str)]) -> Result<(Vec<Listed>, Option<String>), Failure> {
        let xml = self.call(Method::GET, &sigv4::query(query), "").await?;
        let document = Document::parse(&xml).map_err(|error| format!("cannot parse the reply: {error}"))?;
        let root = document.root();
        let more = text(root, "IsTruncated").ok_or("the reply is not a list of records".to_owned())? == "true";
        let next = more.then(|| owner(text(root, "NextRecordName").unwrap_or_default()));
        let sets = root.descendants().filter(|node| node.has_tag_name("ResourceRecordSet"));
        let sets = sets.map(|node| Listed { set: Set::parse(node), xml: xml[node.range()].into() });
        Ok((sets.collect(), next))
    }

    /// All sets of these names. Each request starts at the next name that is missing, which skips the rest of the hosted zone.
    async fn list(&self, names: BTreeSet<String>) -> Result<BTreeMap<String, Vec<Listed>>, Failure> {
        let (mut missing, mut found) = (Vec::from_iter(names), BTreeMap::<String, Vec<Listed>>::new());
        missing.sort_by_cached_key(|name| sort_keys(name));
        while let Some(start) = missing.first().cloned() {
            let (sets, next) = self.page(&[("name", start.as_str())]).await?;
            if next.as_ref() == Some(&start) {
                return Err(format!("{start} has more record sets than one page lists; remove some").into());
            }
            // Where an escaped name, such as a wildcard, sorts is not documented. So each wildcard gets a request of its own.
            let is_escaped = |name: &str| name.contains(['\\', '*']);
            let end = next.map(|next| {
                let mut names = sets.iter().map(|listed| &listed.set.place.0).chain([&next]);
                sort_keys(names.rfind(|name| !is_escaped(name)).unwrap_or(&start))
            });
            let first = sort_keys(&start);
            let is_covered = |name: &String| {
                let at = sort_keys(name);
                let is_on_page = |by: usize| first[by] <= at[by] && end.as_ref().is_none_or(|end| at[by] < end[by]);
                *name == start || (!is_escaped(name) && !is_escaped(&start) && (0..2).all(is_on_page))
            };
            let covered = BTreeSet::from_iter(missing.extract_if(.., |name| is_covered(name)));
            for listed in sets.into_iter().filter(|listed| covered.contains(&listed.set.place.0)) {
                found.entry(listed.set.place.0.clone()).or_default().push(listed);
            }
        }
        Ok(found)
    }

    async fn follow_change(&self, serial: u64) -> Result<(), Failure> {
        let own = self.change().clone().filter(|(written, _)| *written >= serial);
        let id = match own {
            Some((_, id)) => id,
            None => self.write_sync_record(serial).await?,
        };
        let mut url = self.url.clone();
        url.set_path(&format!("/2013-04-01/change/{}", id.trim_start_matches("/change/")));
        loop {
            match field(&self.call_at(&url, Method::GET, "").await?, "Status").as_deref() {
                Some("INSYNC") => return Ok(()),
                Some("PENDING") => {}
                _ => return Err(format!("the reply has no status of the change {id}").into()),
            }
            tokio::time::sleep(SYNC_POLL).await;
        }
    }

    /// Only the publisher that won the race knows the id of its change. The others make a later change, and follow that. It leaves
    /// the marker alone, so that it cannot overtake a failover.
    async fn write_sync_record(&self, serial: u64) -> Result<String, Failure> {
        let key = (name(&format!("{SYNC_LABEL}.{MARKER}.{}", self.entry.zone))?, RecordType::TXT);
        let reply = self.upsert(&Set::new(&key, &[Value::txt(&serial.to_string())], SYNC_TTL_S)).await?;
        Ok(self.note_change(serial, &reply).ok_or_else(|| "the reply has no id of a change".to_owned())?)
    }

    /// Remembers the id in the reply to a change, and returns it.
    fn note_change(&self, serial: u64, reply: &str) -> Option<String> {
        let id = field(reply, "Id")?;
        *self.change() = Some((serial, id.clone()));
        Some(id)
    }

    fn change(&self) -> MutexGuard<'_, Option<(u64, String)>> {
        self.change.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn upsert(&self, set: &Set) -> Result<String, Failure> {
        let change = format!("<Change><Action>UPSERT</Action>{}</Change>", set.xml());
        self.call(Method::POST, "", &change_request(&change)).await
    }

    /// Calls the API for the hosted zone's record sets.
    async fn call(&self, method: Method, query: &str, body: &str) -> Result<String, Failure> {
        let mut url = self.url.clone();
        url.set_query(Some(query).filter(|query| !query.is_empty()));
        self.call_at(&url, method, body).await
    }

    async fn call_at(&self, url: &Url, method: Method, body: &str) -> Result<String, Failure> {
        let mut pauses = THROTTLED_PAUSES_MS.into_iter();
        loop {
            let (status, xml) = in_time(self.request(&method, url, body)).await?;
            if status.is_success() {
                return Ok(xml);
            }
            let why = error_text(status, &xml);
            if !["Throttling", "PriorRequestNotComplete"].iter().any(|code| why.contains(code)) {
                let is_refusal = method == Method::POST && status.is_client_error();
                return Err(if is_refusal { Failure::Refused(why) } else { Failure::Other(why) });
            }
            tokio::time::sleep(Duration::from_millis(pauses.next().ok_or(why)?)).await;
        }
    }

    #[allow(clippy::disallowed_methods, reason = "Route 53 is no cloud of the cluster")]
    async fn request(&self, method: &Method, url: &Url, body: &str) -> Result<(StatusCode, String), String> {
        let region = self.entry.region.as_deref().unwrap_or("us-east-1");
        let headers = self.credentials()?.sign(region, method, url, body);
        let request = self.client.request(method.clone(), url.clone()).header("content-type", "application/xml");
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let (mut reply, mut bytes) = (request.body(body.to_owned()).send().await.map_err(causes)?, Vec::new());
        while let Some(chunk) = reply.chunk().await.map_err(causes)? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > MAX_REPLY_BYTES {
                return Err(format!("the reply is longer than {MAX_REPLY_BYTES} bytes"));
            }
        }
        Ok((reply.status(), String::from_utf8_lossy(&bytes).into_owned()))
    }

    async fn marker(&self, plan: &Plan) -> Result<Option<Listed>, Failure> {
        let name = plain(&plan.marker_name);
        let (first, _) = self.page(&[("name", name.as_str()), ("type", "TXT"), ("maxitems", "1")]).await?;
        Ok(first.into_iter().find(|listed| listed.set.place.0 == name && listed.set.place.1 == "TXT"))
    }

    /// Reads the AWS credentials. The file is read on every use, because session credentials are renewed.
    fn credentials(&self) -> Result<Credentials, String> {
        Credentials::read(&self.entry.credentials_file, self.entry.profile.as_deref().unwrap_or("default"))
    }
}

/// The parts of the hosted zone that one attempt has read.
struct HostedZone<'a> {
    api: &'a Route53,
    marker: Option<Listed>,
    /// The record sets that were read, by name.
    listed: BTreeMap<String, Vec<Listed>>,
}

impl Session for HostedZone<'_> {
    const MAX_MARKER_BYTES: usize = 14_000;

    async fn read_marker(&mut self, plan: &Plan) -> Result<Marker, Failure> {
        self.marker = self.api.marker(plan).await?;
        let marker = Marker::parse(&self.marker_texts(), &plan.apex);
        if self.marker.is_some() && marker.serial.is_none() { Err(Failure::Conflict) } else { Ok(marker) }
    }

    async fn compare(&mut self, plan: &Plan, marker: &Marker, keys: Vec<Key>) -> Result<Compared, Failure> {
        let names = BTreeSet::from_iter(keys.iter().map(|(name, _)| plain(name)));
        self.listed = self.api.list(names).await?;
        let (owned, mut compared) = (BTreeSet::from_iter(marker.owned.iter().map(place)), Compared::default());
        for key in keys {
            let (at, wanted) = (place(&key), wanted(plan, &key));
            let beside = self.listed.get(&at.0).into_iter().flatten().map(|listed| &listed.set.place);
            let mut foreign = beside.filter(|other| !owned.contains(other));
            let there = self.sets(&key);
            if !wanted.is_empty() && foreign.any(|other| other.1 == at.1 || other.1 == "CNAME" || at.1 == "CNAME") {
                compared.conflicting.push(key);
            } else if wanted.is_empty()
                || there.len() != wanted.len()
                || there.iter().any(|it| !wanted.contains(&it.set))
            {
                compared.outdated.push(key);
            }
        }
        Ok(compared)
    }

    async fn update(&mut self, plan: &Plan, keys: &[Key], old: &Marker, new: &Marker) -> Result<(), Failure> {
        let mut values = plan.marker_values(new);
        // Every update must change the marker, or a refusal could not be told from a lost race.
        if old.serial == new.serial {
            let count = self.marker_texts().iter().find_map(|text| text.strip_prefix("update=")?.parse::<u32>().ok());
            values.push(Value::txt(&format!("update={}", count.unwrap_or(1).wrapping_add(1))));
        }
        let marker = Set::new(&(plan.marker_name.clone(), RecordType::TXT), &values, plan.ttl);
        match self.api.call(Method::POST, "", &self.batch(plan, keys, &marker)?).await {
            Ok(reply) => {
                if !new.partial {
                    self.api.note_change(plan.serial, &reply);
                }
                self.marker = Some(Listed { xml: marker.xml(), set: marker });
                Ok(())
            }
            Err(Failure::Refused(why)) => {
                let now = self.api.marker(plan).await?;
                let is_unchanged = now.as_ref().map(|it| &it.set) == self.marker.as_ref().map(|it| &it.set);
                Err(if is_unchanged { Failure::Refused(why) } else { Failure::Overtaken })
            }
            Err(failure) => Err(failure),
        }
    }

    async fn lower_negative_ttl(&mut self, plan: &Plan) -> Result<(), Failure> {
        let (at, ttl) = (place(&(plan.apex.clone(), RecordType::SOA)), u64::from(plan.ttl));
        let (first, _) = self.api.page(&[("name", at.0.as_str()), ("type", "SOA"), ("maxitems", "1")]).await?;
        let soa = first.into_iter().map(|listed| listed.set).find(|set| set.place == at);
        let soa = soa.ok_or_else(|| format!("the hosted zone has no SOA record at {}; check hosted_zone_id", at.0))?;
        let minimum = soa.values.first().and_then(|value| value.rsplit(' ').next()?.parse::<u64>().ok());
        if soa.ttl.min(minimum.unwrap_or(u64::MAX)) > ttl {
            self.api.upsert(&Set { ttl, ..soa }).await?;
        }
        Ok(())
    }
}

impl HostedZone<'_> {
    fn batch(&self, plan: &Plan, keys: &[Key], marker: &Set) -> Result<String, Failure> {
        let wanted = Vec::from_iter(keys.iter().flat_map(|key| wanted(plan, key)));
        let there = Vec::from_iter(keys.iter().flat_map(|key| self.sets(key)));
        let stays = |set: &Set| wanted.iter().any(|new| new.place == set.place && new.id == set.id);
        let gone = self.marker.iter().chain(there.iter().copied().filter(|listed| !stays(&listed.set)));
        let mut changes = Vec::from_iter(gone.map(|listed| ("DELETE", &listed.set, listed.xml.clone())));
        changes.push(("CREATE", marker, marker.xml()));
        let new = wanted.iter().filter(|new| !there.iter().any(|listed| listed.set == **new));
        changes.extend(new.map(|new| ("UPSERT", new, new.xml())));
        let (mut values, mut chars, mut xml) = (0, 0, String::new());
        for (action, set, set_xml) in changes {
            let times = if action == "UPSERT" { 2 } else { 1 };
            values += times * set.values.len();
            chars += times * set.values.iter().map(String::len).sum::<usize>();
            xml += &format!("<Change><Action>{action}</Action>{set_xml}</Change>");
        }
        if values > MAX_BATCH_VALUES || chars > MAX_BATCH_CHARS {
            return Err(Failure::TooLarge(format!(
                "it does not fit into one batch of {MAX_BATCH_VALUES} values and {MAX_BATCH_CHARS} characters beside the \
                 marker; shorten it, or split the zone"
            )));
        }
        Ok(change_request(&xml))
    }

    fn sets(&self, key: &Key) -> Vec<&Listed> {
        let at = place(key);
        self.listed.get(&at.0).into_iter().flatten().filter(|listed| listed.set.place == at).collect()
    }

    fn marker_texts(&self) -> Vec<String> {
        self.marker.iter().flat_map(|listed| &listed.set.values).map(|text| unquoted(text)).collect()
    }
}

struct Listed {
    set: Set,
    /// The record set's XML as Route 53 listed it. A DELETE must match it exactly, including any manual additions.
    xml: String,
}

#[derive(PartialEq)]
struct Set {
    /// The record set's name and type.
    place: (String, String),
    id: Option<String>,
    weight: u64,
    ttl: u64,
    values: BTreeSet<String>,
}

impl Set {
    fn new(key: &Key, values: &[Value], ttl: u32) -> Self {
        Self { place: place(key), id: None, weight: 0, ttl: ttl.into(), values: values.iter().map(spelled).collect() }
    }

    /// One set for plain records, and for addresses of equal weight, which Route 53 then answers together. Otherwise a weighted set
    /// for each answer of a host.
    fn all(key: &Key, values: &[Value], ttl: u32) -> Vec<Self> {
        let heaviest = values.iter().map(|value| value.weight).max().unwrap_or(0);
        if heaviest == 0 || are_equal_addresses(values) {
            return vec![Self::new(key, values, ttl)];
        }
        let weighted = values.iter().map(|value| {
            let endpoint = value.endpoint.chars().filter(char::is_ascii_graphic).take(MAX_ENDPOINT_CHARS);
            // The identifier includes a hash of the value, because an endpoint may have several targets.
            let unique = sigv4::digest(&format!("{} {}", plain(&key.0), spelled(value)));
            Self {
                id: Some(format!("{}-{}", String::from_iter(endpoint), &unique[..12])),
                weight: (value.weight * MAX_WEIGHT / heaviest.max(MAX_WEIGHT)).max(1),
                ..Self::new(key, std::slice::from_ref(value), ttl)
            }
        });
        weighted.collect()
    }

    fn parse(node: Node<'_, '_>) -> Self {
        let field = |tag| text(node, tag).unwrap_or("");
        let values = node.descendants().filter(|node| node.has_tag_name("Value")).filter_map(|node| node.text());
        Self {
            place: (owner(field("Name")), field("Type").into()),
            id: text(node, "SetIdentifier").map(Into::into),
            weight: field("Weight").parse().unwrap_or(0),
            ttl: field("TTL").parse().unwrap_or(0),
            values: values.map(Into::into).collect(),
        }
    }

    fn xml(&self) -> String {
        let Self { place: (owner, kind), id, weight, ttl, values } = self;
        let escaped = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let mut xml = format!("<ResourceRecordSet><Name>{owner}.</Name><Type>{kind}</Type>");
        if let Some(id) = id {
            xml += &format!("<SetIdentifier>{}</SetIdentifier><Weight>{weight}</Weight>", escaped(id));
        }
        xml += &format!("<TTL>{ttl}</TTL><ResourceRecords>");
        for value in values {
            xml += &format!("<ResourceRecord><Value>{}</Value></ResourceRecord>", escaped(value));
        }
        xml + "</ResourceRecords></ResourceRecordSet>"
    }
}

fn change_request(changes: &str) -> String {
    format!(
        "<ChangeResourceRecordSetsRequest xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\">\
         <ChangeBatch><Changes>{changes}</Changes></ChangeBatch></ChangeResourceRecordSetsRequest>"
    )
}

fn place((owner, kind): &Key) -> (String, String) {
    (plain(owner), kind.to_string())
}

fn wanted(plan: &Plan, key: &Key) -> Vec<Set> {
    plan.sets.get(key).map_or_else(Vec::new, |values| Set::all(key, values, plan.ttl))
}

/// Normalizes a name that Route 53 listed. Route 53 writes a wildcard's `*` as an octal escape.
fn owner(listed: &str) -> String {
    listed.trim_end_matches('.').replace("\\052", "*").to_ascii_lowercase()
}

/// Route 53 lists names with their labels reversed and a final dot. Emulators sort without that dot, so a page is taken to cover only
/// the names that it covers in both orders.
fn sort_keys(name: &str) -> [String; 2] {
    let reversed = Vec::from_iter(name.rsplit('.')).join(".");
    [format!("{reversed}."), reversed]
}

fn error_text(status: StatusCode, xml: &str) -> String {
    let document = Document::parse(xml).ok();
    // Only the first line is kept. The rest of a signature error repeats the request, including the session token.
    let said = ["Code", "Message"].into_iter().filter_map(|tag| text(document.as_ref()?.root(), tag)?.lines().next());
    said.fold(format!("Route 53 answered {status}"), |why, said| format!("{why}: {said}"))
}

fn spelled(value: &Value) -> String {
    let RData::TXT(txt) = &value.data else { return value.text.clone() };
    // Route 53 uses octal escapes, whereas a zone file uses decimal ones.
    let escape = |&byte: &u8| match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    let strings = txt.txt_data.iter().map(|string| format!("\"{}\"", String::from_iter(string.iter().map(escape))));
    Vec::from_iter(strings).join(" ")
}

/// Joins the quoted parts of a TXT value. It does not handle escapes, which a marker never has.
fn unquoted(text: &str) -> String {
    text.split('"').skip(1).step_by(2).collect()
}

/// The text of a reply's first element of this name.
fn field(xml: &str, tag: &str) -> Option<String> {
    let document = Document::parse(xml).ok()?;
    text(document.root(), tag).map(str::to_owned)
}

fn text<'a>(within: Node<'a, '_>, tag: &str) -> Option<&'a str> {
    within.descendants().find(|node| node.has_tag_name(tag))?.text()
}

/// Whether requests to this URL are safe from eavesdropping: it uses HTTPS, or HTTP on loopback.
fn is_private(url: &Url) -> bool {
    let address = url.host_str().unwrap_or("").trim_matches(['[', ']']).parse::<IpAddr>();
    url.scheme() == "https" || (url.scheme() == "http" && address.is_ok_and(|address| address.is_loopback()))
}

fn causes(error: reqwest::Error) -> String {
    let chain = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}
