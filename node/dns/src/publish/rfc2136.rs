//! Dynamic updates (RFC 2136) over TCP. Every message is signed with TSIG, and no reply is believed that is not.

use super::plan::{Key, Marker, Plan};
use super::{Failure, Publisher, persist, read};
use crate::content::{name, plain};
use crate::{Zone, wire};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::BoxFuture;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigner};
use serde::Deserialize;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use tokio::net::TcpStream;

/// So far the clocks may be apart.
const FUDGE_S: u16 = 300;
/// Leaves room for the signature in the 65,535 of a message.
const MAX_UPDATE_BYTES: usize = 65_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rfc2136 {
    zone: String,
    server: String,
    key_name: Option<String>,
    key_file: PathBuf,
}

impl Publisher for Rfc2136 {
    fn zone(&self) -> &str {
        &self.zone
    }

    fn publish<'a>(&'a self, zone: &'a Zone) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(persist(&self.zone, zone, |plan| self.attempt(plan)))
    }
}

impl fmt::Display for Rfc2136 {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} at {}", self.zone, self.server)
    }
}

impl Rfc2136 {
    pub fn checked(mut self, folder: &Path) -> Result<Self, String> {
        self.zone = plain(&name(&self.zone)?);
        self.key_file = folder.join(&self.key_file);
        if let Ok(address) = self.server.parse::<IpAddr>() {
            self.server = SocketAddr::new(address, 53).to_string();
        } else if self.server.parse::<SocketAddr>().is_err() {
            let (host, port) = self.server.split_once(':').unwrap_or((&self.server, "53"));
            if name(host).is_err() || port.parse::<u16>().is_err() {
                return Err(format!("{:?} is no server; write HOST or HOST:PORT", self.server));
            }
            self.server = format!("{host}:{port}");
        }
        self.signer()?;
        Ok(self)
    }

    async fn attempt(&self, mut plan: Plan) -> Result<(), Failure> {
        let signer = self.signer()?;
        let stream = TcpStream::connect(&self.server).await.map_err(|error| format!("cannot connect: {error}"))?;
        let mut session = Session { stream, signer, apex: plan.apex.clone() };
        let (old, mut conditions) = session.marker(&plan.marker_name).await?;
        if !plan.is_news_to(&old) {
            return Ok(());
        }
        // An update of nothing tells whether a place is free. A query would be answered by wildcards too.
        let all_free = plan.sets.keys().flat_map(|key| free(key, &old)).collect();
        if !session.holds(all_free).await? {
            for key in plan.marker().owned {
                if !session.holds(free(&key, &old)).await? {
                    plan.leave_out(&key);
                }
            }
        }
        conditions.extend(plan.sets.keys().flat_map(|key| free(key, &old)));
        // Without changes the marker is still compared: what is in the way may be from a publisher that came first.
        let changes = if plan.marker() == old { Vec::new() } else { changes(&plan, &old) };
        if !session.update(conditions, changes).await? {
            let marker = plain(&plan.marker_name);
            return Err(Failure::Overtaken(format!("{marker} keeps changing, or has a record that is not Tercet's")));
        }
        Ok(plan.was_whole()?)
    }

    /// Reads `key "NAME" { algorithm A; secret "BASE64"; };`, each time, so that a key can be changed without a restart.
    fn signer(&self) -> Result<TSigner, String> {
        let (text, file) = (read(&self.key_file)?, self.key_file.display());
        let bare = text.lines().flat_map(|line| {
            line.split_whitespace().take_while(|word| !word.starts_with('#') && !word.starts_with("//"))
        });
        let words =
            Vec::from_iter(bare.flat_map(|word| word.split(['"', '{', '}', ';'])).filter(|word| !word.is_empty()));
        let wanted = self.key_name.as_deref().map(name).transpose()?;
        let found = words.windows(6).find_map(|words| match *words {
            ["key", key, "algorithm", algorithm, "secret", secret]
            | ["key", key, "secret", secret, "algorithm", algorithm] => {
                let key = name(key).ok().filter(|key| wanted.as_ref().is_none_or(|wanted| wanted == key))?;
                Some((key, algorithm, BASE64_STANDARD.decode(secret).ok()?))
            }
            _ => None,
        });
        let Some((key, algorithm, secret)) = found else {
            let key = self.key_name.as_deref().unwrap_or("NAME");
            return Err(format!("{file} has no key as `tsig-keygen {key}` writes it"));
        };
        let algorithm = match algorithm.to_ascii_lowercase().as_str() {
            "hmac-sha256" => TsigAlgorithm::HmacSha256,
            "hmac-sha384" => TsigAlgorithm::HmacSha384,
            "hmac-sha512" => TsigAlgorithm::HmacSha512,
            _ => return Err(format!("{file}: make a key with hmac-sha256, hmac-sha384 or hmac-sha512")),
        };
        TSigner::new(secret, algorithm, key, FUDGE_S).map_err(|error| format!("{file}: {error}"))
    }
}

struct Session {
    stream: TcpStream,
    signer: TSigner,
    apex: Name,
}

impl Session {
    /// With the conditions that hold while it is the same.
    async fn marker(&mut self, at: &Name) -> Result<(Marker, Vec<Record>), String> {
        let mut query = Message::query();
        query.add_query(Query::query(at.clone(), RecordType::TXT));
        let reply = self.exchange(query).await?;
        if !reply.authoritative || !matches!(reply.response_code, ResponseCode::NoError | ResponseCode::NXDomain) {
            return Err(format!("it does not answer for the zone ({}); name the primary server", reply.response_code));
        }
        let (mut texts, mut same) = (Vec::new(), Vec::new());
        for record in reply.answers.into_iter().filter(|record| record.name == *at) {
            if let RData::TXT(txt) = &record.data {
                texts.push(txt.to_string());
                same.push(Record::from_rdata(at.clone(), 0, record.data));
            }
        }
        let marker = Marker::parse(&texts, &self.apex);
        let conditions = if marker.serial.is_some() { same } else { free(&(at.clone(), RecordType::TXT), &marker) };
        Ok((marker, conditions))
    }

    async fn holds(&mut self, conditions: Vec<Record>) -> Result<bool, String> {
        Ok(conditions.is_empty() || self.update(conditions, Vec::new()).await?)
    }

    /// Whether the conditions held.
    async fn update(&mut self, conditions: Vec<Record>, changes: Vec<Record>) -> Result<bool, String> {
        let mut update = Message::query();
        update.metadata.op_code = OpCode::Update;
        update.add_query(Query::query(self.apex.clone(), RecordType::SOA));
        update.add_answers(conditions).add_authorities(changes);
        // The encoder drops the records that do not fit, and half an update must never be sent.
        let bytes = update.to_vec().map_err(|error| error.to_string())?;
        if bytes.len() > MAX_UPDATE_BYTES || !Message::from_vec(&bytes).is_ok_and(|sent| !sent.truncation) {
            return Err(format!("the zone does not fit into one update of {MAX_UPDATE_BYTES} bytes; split it"));
        }
        match self.exchange(update).await?.response_code {
            ResponseCode::NoError => Ok(true),
            ResponseCode::NXRRSet | ResponseCode::YXRRSet | ResponseCode::YXDomain => Ok(false),
            code => Err(format!("it did not take the update ({code}); see its log, and what it lets the key change")),
        }
    }

    async fn exchange(&mut self, mut message: Message) -> Result<Message, String> {
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let verifier = message.finalize(&self.signer, now_s).map_err(|error| error.to_string())?;
        let bytes = message.to_vec().map_err(|error| error.to_string())?;
        wire::send(&mut self.stream, &bytes).await.map_err(|error| format!("cannot send: {error}"))?;
        let bytes = wire::receive(&mut self.stream).await.map_err(|error| format!("no reply: {error}"))?;
        let reply = Message::from_vec(&bytes).map_err(|error| format!("cannot read the reply: {error}"))?;
        if let Some(error) = reply.signature().and_then(|signature| signature.data.error) {
            return Err(format!("it does not accept the key ({error:?}); compare name, secret and clocks"));
        }
        if reply.signature().is_none() || verifier.is_none_or(|mut verifier| verifier.verify(&bytes).is_err()) {
            return Err(format!("the reply ({}) is not signed with the key", reply.response_code));
        }
        Ok(reply)
    }
}

/// The conditions under which nobody else's records are in the way of a set. A server drops what clashes with a CNAME without a word.
fn free((owner, kind): &Key, old: &Marker) -> Vec<Record> {
    use RecordType::{A, AAAA, ANY, CAA, CNAME, HTTPS, MX, NAPTR, NS, PTR, SRV, SSHFP, SVCB, TLSA, TXT};
    let owned = |kind| old.owned.contains(&(owner.clone(), kind));
    let kinds = match *kind {
        kind if owned(kind) => vec![],
        // No condition says "nothing but these", so the usual kinds are named.
        CNAME if old.owned.iter().any(|(other, _)| other == owner) => {
            vec![A, AAAA, CAA, CNAME, HTTPS, MX, NAPTR, NS, PTR, SRV, SSHFP, SVCB, TLSA, TXT]
        }
        CNAME => vec![ANY],
        kind => vec![kind, CNAME],
    };
    kinds.into_iter().filter(|&kind| !owned(kind)).map(|kind| whole_set(owner, kind, DNSClass::NONE)).collect()
}

fn changes(plan: &Plan, old: &Marker) -> Vec<Record> {
    let (marker, words) = ((plan.marker_name.clone(), RecordType::TXT), plan.marker_values());
    let gone = old.owned.iter().chain([&marker]);
    let mut changes = Vec::from_iter(gone.map(|(owner, kind)| whole_set(owner, *kind, DNSClass::ANY)));
    for ((owner, kind), values) in plan.sets.iter().chain([(&marker, &words)]) {
        let values = match kind {
            RecordType::CNAME => Vec::from_iter(values.iter().rev().max_by_key(|value| value.weight)),
            _ => values.iter().collect(),
        };
        changes.extend(values.iter().map(|value| Record::from_rdata(owner.clone(), plan.ttl, value.data.clone())));
    }
    changes
}

/// As a condition of class NONE: there is no such set. As a change of class ANY: delete it.
fn whole_set(owner: &Name, kind: RecordType, class: DNSClass) -> Record {
    let mut record = Record::update0(owner.clone(), 0, kind);
    record.dns_class = class;
    record
}
