//! Looks up the network and location of an IP address in MMDB files that the user supplies. It reads the field names of MaxMind,
//! DB-IP and IPinfo.
//!
//! A confidence that a database states is used unchanged, and outranks the confidences that this module assumes. The country in
//! which a network is registered is never used as the location of a machine.

use crate::{require, short_name};
use maxminddb::PathElement::{Index, Key};
use maxminddb::{LookupResult, Reader, WithinOptions};
use serde::Deserialize;
use serde_json::Number;
use std::net::IpAddr;

/// Every look-up asks each of them.
pub const MAX_DATABASES: usize = 16;
/// The most address ranges, with or without data, that are searched for a known field when a database is added.
const MAX_SAMPLED_RANGES: usize = 4096;

const NETWORK_PERMILLE: u16 = 950;
const COUNTRY_PERMILLE: u16 = 950;
const SITE_PERMILLE: u16 = 500;
const USER_TYPE_PERMILLE: u16 = 800;
const CONNECTION_TYPE_PERMILLE: u16 = 600;
/// The most for a fact that another database contradicts: too little for any level that asks for confidence.
const DISPUTED_PERMILLE: u16 = 500;
/// The most for the place of an address that says little about where its machine stands.
const PLACELESS_PERMILLE: u16 = 300;
const PLACELESS_FLAGS: [&str; 8] = [
    "is_anycast",
    "is_anonymous",
    "is_anonymous_proxy",
    "is_anonymous_vpn",
    "is_public_proxy",
    "is_satellite",
    "is_satellite_provider",
    "is_tor_exit_node",
];

#[derive(Default)]
pub struct Databases {
    readers: Vec<Reader<Vec<u8>>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding<T> {
    pub value: T,
    /// In permille.
    pub confidence: u16,
    /// The type of the database. Its date and the name of its file differ from cloud to cloud, and are left out.
    pub source: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Found {
    pub asn: Option<Finding<u32>>,
    /// ISO 3166-1: `US`.
    pub country: Option<Finding<String>>,
    /// The ISO 3166-2 code without the country (`NY`), or the English name if the database has no code. It comes from the same
    /// database as the country, and its confidence is never higher.
    pub state: Option<Finding<String>>,
    pub provider: Option<Finding<String>>,
    /// The city, from the same database as the country.
    pub site: Option<Finding<String>>,
    /// `data-centre`, `edge` or `home`.
    pub kind: Option<Finding<String>>,
}

impl Databases {
    /// Takes the content of an `.mmdb` file.
    pub fn add(&mut self, bytes: Vec<u8>) -> Result<(), String> {
        if self.readers.len() >= MAX_DATABASES {
            return Err(format!(
                "there are more than {MAX_DATABASES} databases: keep one for networks and one for locations"
            ));
        }
        let packed = bytes.starts_with(b"\x1f\x8b\x08") || bytes.starts_with(b"PK\x03\x04");
        require(!packed, "this is an archive: unpack it and use the .mmdb file inside")?;
        let reader = Reader::from_source(bytes)
            .map_err(|_| "this is not an MMDB database, or it is cut short: download the .mmdb file again")?;
        require(
            !has_only_unknown_fields(&reader),
            "no record has a known network or location field: use a database of MaxMind, DB-IP or IPinfo",
        )?;
        self.readers.push(reader);
        Ok(())
    }

    /// What cannot be read is not known.
    pub fn look_up(&self, address: IpAddr) -> Found {
        let records: Vec<Record<'_>> = self.readers.iter().filter_map(|reader| Record::of(reader, address)).collect();
        let asns: Vec<Claim<u32>> = records.iter().filter_map(Record::asn).collect();
        let asn = asns.iter().max().map(|best| best.among(&asns));
        let of_that_network =
            |record: &&Record<'_>| record.asn().zip(asn.as_ref()).is_none_or(|(its, best)| its.value == best.value);
        let provider = records.iter().filter(of_that_network).filter_map(Record::provider).max();
        let kinds: Vec<Claim<String>> = records.iter().filter_map(Record::kind).collect();
        Found {
            asn,
            // Names are spelled in many ways, so a different one is no dispute.
            provider: provider.map(|best| best.among([])),
            kind: kinds.iter().max().map(|best| best.among(&kinds)),
            ..place(&records).unwrap_or_default()
        }
    }
}

/// Judged by the first records, and false if there are none.
fn has_only_unknown_fields(reader: &Reader<Vec<u8>>) -> bool {
    let ranges = reader.networks(WithinOptions::default().include_networks_without_data()).into_iter().flatten();
    let records = ranges.take(MAX_SAMPLED_RANGES).flatten().filter(LookupResult::has_data);
    let mut records = records.map(|fields| Record { fields, source: String::new() }).peekable();
    records.peek().is_some() && !records.any(|record| record.has_known_field())
}

/// The surest country, as told by the database that knows most about the place in it.
fn place(records: &[Record<'_>]) -> Option<Found> {
    let places: Vec<Place> = records.iter().filter_map(Record::place).collect();
    let countries = || places.iter().map(|place| &place.country);
    let surest = countries().max()?;
    let there = || places.iter().filter(|place| place.country.value == surest.value);
    let best = there().max()?;

    let mut country = best.country.among(countries());
    if records.iter().any(|record| PLACELESS_FLAGS.iter().any(|flag| record.about(flag) == Some(true))) {
        country.confidence = country.confidence.min(PLACELESS_PERMILLE);
    }
    let within = |part: Finding<String>| Finding { confidence: part.confidence.min(country.confidence), ..part };
    // Codes are compared with codes. A database that has only names is compared by name.
    let contradicts = |other: &Place| match (best.state_code.as_ref().zip(other.state_code.as_ref()), &best.state_name)
    {
        (Some((one, other)), _) => one != other,
        (None, name) => name.as_ref().zip(other.state_name.as_ref()).is_some_and(|(one, other)| one != other),
    };
    let rivals = there().filter(|other| contradicts(other)).filter_map(|other| other.state.as_ref());
    let state = best.state.as_ref().map(|state| within(state.among(rivals)));
    let site = best.site.as_ref().map(|site| within(site.among([])));
    Some(Found { country: Some(country), state, site, ..Found::default() })
}

/// What one database says. The greatest wins, and every field takes part so that the order of the databases decides nothing.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim<T> {
    stated: bool,
    confidence: u16,
    source: String,
    value: T,
}

impl<T: Clone + Eq> Claim<T> {
    fn among<'a>(&'a self, others: impl IntoIterator<Item = &'a Self>) -> Finding<T> {
        let disputed = others.into_iter().any(|other| other.value != self.value);
        let confidence = if disputed { self.confidence.min(DISPUTED_PERMILLE) } else { self.confidence };
        Finding { value: self.value.clone(), confidence, source: self.source.clone() }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    state: Option<Claim<String>>,
    country: Claim<String>,
    site: Option<Claim<String>>,
    state_code: Option<String>,
    state_name: Option<String>,
}

/// Read field by field, so that one of an unexpected type does not hide the others.
struct Record<'a> {
    fields: LookupResult<'a, Vec<u8>>,
    source: String,
}

impl<'a> Record<'a> {
    fn of(reader: &'a Reader<Vec<u8>>, address: IpAddr) -> Option<Self> {
        let fields = reader.lookup(address.to_canonical()).ok().filter(LookupResult::has_data)?;
        Some(Self { fields, source: short_name(&reader.metadata().database_type) })
    }

    fn has_known_field(&self) -> bool {
        let flags = PLACELESS_FLAGS.iter().any(|flag| self.about::<bool>(flag).is_some());
        flags || self.asn().is_some() || self.provider().is_some() || self.kind().is_some() || self.place().is_some()
    }

    fn asn(&self) -> Option<Claim<u32>> {
        let written = || self.about::<&str>("asn")?.trim_start_matches("AS").parse().ok();
        let asn = self.about("autonomous_system_number").and_then(whole).or_else(written).filter(|asn| *asn != 0)?;
        Some(self.claim(asn, None, NETWORK_PERMILLE))
    }

    fn provider(&self) -> Option<Claim<String>> {
        let name =
            ["autonomous_system_organization", "isp", "as_name"].iter().find_map(|field| name(self.about(field)?))?;
        Some(self.claim(name, None, NETWORK_PERMILLE))
    }

    fn kind(&self) -> Option<Claim<String>> {
        let is = |flag: &str| self.about(flag) == Some(true);
        let user_type = self.about("user_type").or_else(|| self.about("as_type"));
        let (kind, confidence) = match (user_type, self.about("connection_type")) {
            (Some("content_delivery_network" | "cellular"), _) => ("edge", USER_TYPE_PERMILLE),
            _ if is("is_mobile") => ("edge", USER_TYPE_PERMILLE),
            _ if is("is_hosting_provider") || is("is_hosting") => ("data-centre", USER_TYPE_PERMILLE),
            (Some("hosting"), _) => ("data-centre", USER_TYPE_PERMILLE),
            (Some("residential"), _) => ("home", USER_TYPE_PERMILLE),
            (Some("business" | "cafe" | "college" | "education" | "government" | "library" | "school"), _)
            | (None, Some("Cellular" | "Satellite")) => ("edge", CONNECTION_TYPE_PERMILLE),
            (None, Some("Cable/DSL" | "Dialup")) => ("home", CONNECTION_TYPE_PERMILLE),
            _ => return None,
        };
        Some(self.claim(kind.to_owned(), None, confidence))
    }

    fn place(&self) -> Option<Place> {
        // MaxMind and DB-IP nest their fields. IPinfo's are flat.
        let country = self.text(&[Key("country"), Key("iso_code")], "country_code").or_else(|| self.about("country"));
        let country = iso_code(country?).filter(|code| code.len() == 2)?;
        let country = if country == "UK" { "GB".to_owned() } else { country };
        let state_code = self.text(&[Key("subdivisions"), Index(0), Key("iso_code")], "region_code").and_then(iso_code);
        let state_name = self.text(&[Key("subdivisions"), Index(0), Key("names"), Key("en")], "region").and_then(name);
        let state = state_code.clone().or_else(|| state_name.clone());
        let state_percent = self.at(&[Key("subdivisions"), Index(0), Key("confidence")]);
        // The wider the circle around the address, in kilometres, the likelier it reaches into the next state.
        let state_permille = match self.at(&[Key("location"), Key("accuracy_radius")]).and_then(whole::<u32>) {
            Some(0..=100) => 900,
            Some(101..=250) | None => 800,
            Some(_) => 600,
        };
        let site = self.text(&[Key("city"), Key("names"), Key("en")], "city").and_then(name);
        Some(Place {
            country: self.claim(country, self.at(&[Key("country"), Key("confidence")]), COUNTRY_PERMILLE),
            state: state.map(|state| self.claim(state, state_percent, state_permille)),
            site: site.map(|site| self.claim(site, self.at(&[Key("city"), Key("confidence")]), SITE_PERMILLE)),
            state_code,
            state_name,
        })
    }

    fn text(&self, nested: &[maxminddb::PathElement<'_>], flat: &str) -> Option<&'a str> {
        self.at(nested).or_else(|| self.at(&[Key(flat)]))
    }

    fn claim<T>(&self, value: T, stated_percent: Option<Number>, assumed_permille: u16) -> Claim<T> {
        let stated_percent = stated_percent.and_then(whole::<u16>);
        let confidence = stated_percent.map_or(assumed_permille, |percent| percent.min(100) * 10);
        Claim { stated: stated_percent.is_some(), confidence, source: self.source.clone(), value }
    }

    /// A fact about the network: databases of places keep these under `traits`, the others at the top.
    fn about<T: Deserialize<'a>>(&self, field: &str) -> Option<T> {
        self.at(&[Key("traits"), Key(field)]).or_else(|| self.at(&[Key(field)]))
    }

    fn at<T: Deserialize<'a>>(&self, path: &[maxminddb::PathElement<'_>]) -> Option<T> {
        self.fields.decode_path(path).ok().flatten()
    }
}

/// Writers choose the width of an integer as they like, and the reader converts none into another.
fn whole<T: TryFrom<u64>>(number: Number) -> Option<T> {
    number.as_u64()?.try_into().ok()
}

fn name(text: &str) -> Option<String> {
    Some(short_name(text)).filter(|name| !name.is_empty())
}

fn iso_code(text: &str) -> Option<String> {
    let fits = (1..=3).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    fits.then(|| text.to_ascii_uppercase())
}
