//! Amazon's Route 53, by its API. A batch of changes is applied whole or not at all, a DELETE must match what is there, and a CREATE
//! must find nothing: deleting the marker that was read and creating the next one is the compare-and-swap.

use super::plan::{Key, Marker, Plan};
use super::sigv4::{self, Credentials};
use super::{Failure, Publisher, persist};
use crate::Zone;
use crate::content::{Value, name, plain};
use futures::future::BoxFuture;
use hickory_proto::rr::{RData, RecordType};
use reqwest::{Client, Method, Url, redirect::Policy};
use roxmltree::{Document, Node};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const MAX_WEIGHT: u64 = 255;
/// Of an endpoint's name in the identifier of its set, which may have 128.
const MAX_ENDPOINT_CHARS: usize = 100;
const MAX_REPLY_BYTES: usize = 16 << 20;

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
}

impl Publisher for Route53 {
    fn zone(&self) -> &str {
        &self.entry.zone
    }

    fn publish<'a>(&'a self, zone: &'a Zone) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(persist(self.zone(), zone, |plan| self.attempt(plan)))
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
            return Err(format!("{id:?} is no hosted_zone_id; write it like Z0123456789ABC"));
        }
        let url = Url::parse(entry.endpoint.as_deref().unwrap_or("https://route53.amazonaws.com"));
        let mut url =
            url.ok().filter(is_private).ok_or("write the endpoint as https://HOST or http://127.0.0.1:PORT")?;
        url.set_path(&format!("/2013-04-01/hostedzone/{id}/rrset"));
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder().no_proxy().redirect(Policy::none()).http1_only();
        let client = if url.scheme() == "http" { client.tls_certs_only([]) } else { client };
        let route53 = Self { entry, url, client: client.build().map_err(causes)? };
        route53.credentials()?;
        Ok(route53)
    }

    async fn attempt(&self, mut plan: Plan) -> Result<(), Failure> {
        // The marker is read first, so that the swap also fails if the zone changes between two pages.
        let (at, marker_name) = ((plan.marker_name.clone(), RecordType::TXT), plain(&plan.marker_name));
        let (first, _) =
            self.page(&sigv4::query(&[("name", &marker_name), ("type", "TXT"), ("maxitems", "1")])).await?;
        let marker = first.into_iter().find(|listed| listed.set.place == place(&at));
        let texts = marker.iter().flat_map(|listed| &listed.set.values);
        let old = Marker::parse(&Vec::from_iter(texts.map(|text| unquoted(text))), &plan.apex);
        if marker.is_some() && old.serial.is_none() {
            return Err(format!("{marker_name} has a record that is not Tercet's; remove it there").into());
        }
        if !plan.is_news_to(&old) {
            return Ok(());
        }
        let owned = BTreeSet::from_iter(old.owned.iter().map(place));
        let (ours, others): (Vec<_>, Vec<_>) =
            self.list().await?.into_iter().partition(|listed| owned.contains(&listed.set.place));
        for key in plan.marker().owned {
            let (owner, kind) = place(&key);
            let mut beside = others.iter().map(|listed| &listed.set.place).filter(|other| other.0 == owner);
            if beside.any(|(_, other)| *other == kind || other == "CNAME" || kind == "CNAME") {
                plan.leave_out(&key);
            }
        }
        if plan.marker() != old {
            let wanted = Vec::from_iter(plan.sets.iter().flat_map(|(key, values)| Set::all(key, values, plan.ttl)));
            let stays = |set: &Set| wanted.iter().any(|new| new.place == set.place && new.id == set.id);
            let gone = marker.iter().chain(ours.iter().filter(|listed| !stays(&listed.set)));
            let mut changes = String::from_iter(gone.map(|listed| change("DELETE", &listed.xml)));
            changes += &change("CREATE", &Set::new(&at, &plan.marker_values(), plan.ttl).xml());
            for new in wanted.iter().filter(|new| !ours.iter().any(|listed| listed.set == **new)) {
                changes += &change("UPSERT", &new.xml());
            }
            let batch = format!(
                "<ChangeResourceRecordSetsRequest xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\">\
                 <ChangeBatch><Changes>{changes}</Changes></ChangeBatch></ChangeResourceRecordSetsRequest>"
            );
            self.call(Method::POST, "", batch).await?;
        }
        Ok(plan.was_whole()?)
    }

    async fn list(&self) -> Result<Vec<Listed>, Failure> {
        let (mut all, mut next) = self.page("").await?;
        while let Some(query) = next {
            let page = self.page(&query).await?;
            all.extend(page.0);
            next = page.1;
        }
        Ok(all)
    }

    /// With the query for the next one.
    async fn page(&self, query: &str) -> Result<(Vec<Listed>, Option<String>), Failure> {
        let xml = self.call(Method::GET, query, String::new()).await?;
        let document = Document::parse(&xml).map_err(|error| format!("cannot read the reply: {error}"))?;
        let root = document.root();
        let more = text(root, "IsTruncated").ok_or("the reply is no list of records".to_owned())? == "true";
        let next = [("name", "NextRecordName"), ("type", "NextRecordType"), ("identifier", "NextRecordIdentifier")];
        let next = Vec::from_iter(next.into_iter().filter_map(|(key, tag)| Some((key, text(root, tag)?))));
        let sets = root.descendants().filter(|node| node.has_tag_name("ResourceRecordSet"));
        let sets = sets.map(|node| Listed { set: Set::parse(node), xml: xml[node.range()].into() });
        Ok((sets.collect(), more.then(|| sigv4::query(&next))))
    }

    async fn call(&self, method: Method, query: &str, body: String) -> Result<String, Failure> {
        let mut url = self.url.clone();
        url.set_query(Some(query).filter(|query| !query.is_empty()));
        let region = self.entry.region.as_deref().unwrap_or("us-east-1");
        let headers = self.credentials()?.sign(region, &method, &url, &body);
        let request = self.client.request(method, url).header("content-type", "application/xml").body(body);
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let (mut reply, mut bytes) = (request.send().await.map_err(causes)?, Vec::new());
        while let Some(chunk) = reply.chunk().await.map_err(causes)? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > MAX_REPLY_BYTES {
                return Err(format!("the reply is longer than {MAX_REPLY_BYTES} bytes").into());
            }
        }
        let xml = String::from_utf8_lossy(&bytes).into_owned();
        if reply.status().is_success() {
            return Ok(xml);
        }
        let document = Document::parse(&xml).ok();
        // After its first line, a message about a signature repeats the request, with the session's token.
        let said =
            ["Code", "Message"].into_iter().filter_map(|tag| text(document.as_ref()?.root(), tag)?.lines().next());
        let why = said.fold(reply.status().to_string(), |why, said| format!("{why}: {said}"));
        let raced = xml.contains("InvalidChangeBatch") || xml.contains("PriorRequestNotComplete");
        Err(if raced { Failure::Overtaken(why) } else { Failure::Other(why) })
    }

    /// Read each time, since those of a session are renewed.
    fn credentials(&self) -> Result<Credentials, String> {
        Credentials::read(&self.entry.credentials_file, self.entry.profile.as_deref().unwrap_or("default"))
    }
}

struct Listed {
    set: Set,
    /// To delete it with, whatever was added to it by hand.
    xml: String,
}

#[derive(PartialEq)]
struct Set {
    /// Name and kind.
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

    /// One set for plain records, and a weighted one for each answer of a host.
    fn all(key: &Key, values: &[Value], ttl: u32) -> Vec<Self> {
        let heaviest = values.iter().map(|value| value.weight).max().unwrap_or(0);
        if heaviest == 0 {
            return vec![Self::new(key, values, ttl)];
        }
        let weighted = values.iter().map(|value| {
            let endpoint = value.endpoint.chars().filter(char::is_ascii_graphic).take(MAX_ENDPOINT_CHARS);
            // An endpoint may have several targets.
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
            place: (field("Name").trim_end_matches('.').to_ascii_lowercase(), field("Type").into()),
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

fn place((owner, kind): &Key) -> (String, String) {
    (plain(owner), kind.to_string())
}

fn change(action: &str, set: &str) -> String {
    format!("<Change><Action>{action}</Action>{set}</Change>")
}

fn spelled(value: &Value) -> String {
    let RData::TXT(txt) = &value.data else { return value.text.clone() };
    // Escapes are octal here, where those of a zone file are decimal.
    let escape = |&byte: &u8| match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    let strings = txt.txt_data.iter().map(|string| format!("\"{}\"", String::from_iter(string.iter().map(escape))));
    Vec::from_iter(strings).join(" ")
}

/// Enough for a marker, which has no escapes.
fn unquoted(text: &str) -> String {
    text.split('"').skip(1).step_by(2).collect()
}

fn text<'a>(within: Node<'a, '_>, tag: &str) -> Option<&'a str> {
    within.descendants().find(|node| node.has_tag_name(tag))?.text()
}

/// Whether nobody on the way can read what is sent there.
fn is_private(url: &Url) -> bool {
    let address = url.host_str().unwrap_or("").trim_matches(['[', ']']).parse::<IpAddr>();
    url.scheme() == "https" || (url.scheme() == "http" && address.is_ok_and(|address| address.is_loopback()))
}

fn causes(error: reqwest::Error) -> String {
    let chain = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}
