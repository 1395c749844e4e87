use crate::{flipped, refused, replaced};
use serde_json::{Value, json};
use tercet_survey::addresses::{Databases, Finding, Found};

const ENTERPRISE: &str = "geo/GeoIP2-Enterprise-Test.mmdb";
const CITY: &str = "geo/GeoIP2-City-Test.mmdb";
const ASN: &str = "geo/GeoLite2-ASN-Test.mmdb";
const WASHINGTON: &str = "216.160.83.57";

#[test]
fn new_york_minnesota_and_washington_are_three_networks() {
    let all: [&[u8]; 3] = [&shared!(ENTERPRISE), &shared!(CITY), &shared!(ASN)];
    for (address, asn, country, state, kind) in [
        ("74.209.16.10", 14671, 990, ("NY", 930), "home"),
        ("128.101.101.101", 2313, 950, ("MN", 700), "home"),
        (WASHINGTON, 209, 990, ("WA", 990), "edge"),
    ] {
        let found = look_up(&all, address);
        assert_eq!(found.asn.map(|asn| (asn.value, asn.confidence)), Some((asn, 950)));
        assert_eq!((told(&found.country), told(&found.state), told(&found.kind).0), (("US", country), state, kind));
        assert_eq!(found.state.unwrap().source, "GeoIP2-Enterprise");
    }
}

#[test]
fn the_two_usual_databases_complete_each_other() {
    let found = look_up(&[&shared!(CITY), &shared!(ASN)], "::ffff:89.160.20.113");
    assert_eq!(found.asn, Some(Finding { value: 29518, confidence: 950, source: "GeoLite2-ASN".into() }));
    assert_eq!(
        [&found.country, &found.state, &found.site, &found.provider].map(told),
        [("SE", 950), ("E", 900), ("Linköping", 500), ("Bredband2 AB", 950)]
    );
}

#[test]
fn an_assumed_confidence_does_not_hide_a_stated_doubt() {
    assert_eq!(told(&look_up(&[&shared!(CITY), &shared!(ENTERPRISE)], "89.160.20.113").state), ("E", 510));
}

#[test]
fn databases_that_disagree_leave_a_doubt() {
    let city = shared!(CITY);
    let found = look_up(&[&city, &replaced(&city, b"\x42WA", b"\x42OR")], WASHINGTON);
    assert_eq!((told(&found.country).1, told(&found.state).1), (950, 500));
    let found = look_up(&[&city, &replaced(&city, b"\x42US", b"\x42CA")], WASHINGTON);
    assert_eq!((told(&found.country).1, told(&found.state).1), (500, 500));
}

#[test]
fn the_place_of_an_anycast_address_is_doubtful() {
    // One node whose two halves lead to one record: the US, with a confidence of 90 in 32 bits.
    let everywhere = b"\0\0\x11\0\0\x11\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \xe1\x47country\xe2\x48iso_code\x42US\x4aconfidence\xc1\x5a\
        \xab\xcd\xefMaxMind.com\xe9\x5bbinary_format_major_version\xa1\x02\x5bbinary_format_minor_version\xa0\
        \x4bbuild_epoch\x01\x02\x01\x4ddatabase_type\x43Own\x4bdescription\xe0\x4aip_version\xa1\x04\
        \x49languages\0\x04\x4anode_count\xc1\x01\x4brecord_size\xa1\x18";
    assert_eq!(told(&look_up(&[everywhere], "214.1.1.1").country), ("US", 900));
    assert_eq!(told(&look_up(&[everywhere, &shared!(CITY)], "214.1.1.1").country), ("US", 300));
}

#[test]
fn the_order_of_databases_decides_nothing() {
    let all = [shared!(ENTERPRISE), shared!(ASN), shared!(CITY), replaced(&shared!(CITY), b"\x42WA", b"\x42OR")];
    for address in [WASHINGTON, "89.160.20.113", "65.116.3.81", "81.2.69.160", "2001:480::1"] {
        for (one, other) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other))) {
            assert_eq!(look_up(&[one, other], address), look_up(&[other, one], address));
        }
    }
}

#[test]
fn nothing_is_known_without_a_database_or_of_a_private_address() {
    fn shareable(_: &(impl Send + Sync)) {}
    shareable(&Databases::default());
    assert_eq!(look_up(&[], WASHINGTON), Found::default());
    assert_eq!(look_up(&[&shared!(ENTERPRISE)], "10.0.0.1"), Found::default());
}

#[test]
fn a_damaged_database_is_refused_or_read_without_a_panic() {
    refused(Databases::default().add(b"\x1f\x8b\x08\0".to_vec()), "unpack");
    let whole = shared!(ENTERPRISE);
    for at in 0..whole.len() {
        let mut databases = Databases::default();
        refused(databases.add(whole[..at].to_vec()), "cut short");
        if databases.add(flipped(&whole, at)).is_ok() {
            let found = databases.look_up(WASHINGTON.parse().unwrap());
            assert!(found.country.is_none_or(|country| country.confidence <= 1000));
        }
    }
}

#[test]
fn ipinfos_databases_are_read() {
    let (lite, core) = (shared!("geo/ipinfo_lite_sample.mmdb"), shared!("geo/ipinfo_core_sample.mmdb"));
    let found = look_up(&[&lite], "1.0.0.1");
    assert_eq!(found.asn.map(|asn| asn.value), Some(13335));
    assert_eq!([&found.country, &found.provider].map(told), [("AU", 950), ("Cloudflare, Inc.", 950)]);
    let anycast = look_up(&[&core], "1.0.0.1");
    assert_eq!(
        [&anycast.state, &anycast.site, &anycast.kind].map(told),
        [("NSW", 300), ("Sydney", 300), ("data-centre", 800)]
    );
    assert_eq!(told(&look_up(&[&core, &lite], "1.0.1.1").state), ("FJ", 800));
}

#[test]
fn a_state_without_a_code_is_found_by_name_and_compared_by_name() {
    let db_ip =
        |state| database(&json!({ "country": { "iso_code": "US" }, "subdivisions": [{ "names": { "en": state } }] }));
    let ipinfo = database(&json!({ "country_code": "US", "region": "Virginia", "region_code": "VA" }));
    assert_eq!(told(&look_up(&[&db_ip("Virginia")], WASHINGTON).state), ("Virginia", 800));
    assert_eq!(told(&look_up(&[&db_ip("Virginia"), &ipinfo], WASHINGTON).state).1, 800);
    assert_eq!(told(&look_up(&[&db_ip("Ohio"), &ipinfo], WASHINGTON).state).1, 500);
    assert_eq!(told(&look_up(&[&db_ip("Ohio"), &db_ip("Iowa")], WASHINGTON).state).1, 500);
}

#[test]
fn uk_and_gb_are_one_country() {
    let [uk, gb] = [json!({ "country": "uk" }), json!({ "country_code": "GB" })].map(|record| database(&record));
    assert_eq!(told(&look_up(&[&uk, &gb], WASHINGTON).country), ("GB", 950));
}

#[test]
fn a_database_without_a_known_field_is_refused() {
    refused(Databases::default().add(database(&json!({ "land": "US" }))), "known network or location field");
}

/// A database with one record for all addresses. Its values are short strings, lists and maps.
fn database(record: &Value) -> Vec<u8> {
    fn encode(value: &Value) -> Vec<u8> {
        let (head, parts): (_, Vec<Vec<u8>>) = match value {
            Value::String(text) => (vec![0x40 | text.len() as u8], vec![text.clone().into_bytes()]),
            Value::Array(list) => (vec![list.len() as u8, 4], list.iter().map(encode).collect()),
            Value::Object(map) => (
                vec![0xe0 | map.len() as u8],
                map.iter().flat_map(|(key, it)| [encode(&json!(key)), encode(it)]).collect(),
            ),
            other => panic!("{other} cannot be encoded"),
        };
        [head, parts.concat()].concat()
    }
    let metadata =
        b"\xab\xcd\xefMaxMind.com\xe9\x5bbinary_format_major_version\xa1\x02\x5bbinary_format_minor_version\xa0\
        \x4bbuild_epoch\x01\x02\x01\x4ddatabase_type\x43Own\x4bdescription\xe0\x4aip_version\xa1\x04\
        \x49languages\0\x04\x4anode_count\xc1\x01\x4brecord_size\xa1\x18";
    [b"\0\0\x11\0\0\x11".as_slice(), &[0; 16], &encode(record), metadata].concat()
}

fn look_up(files: &[&[u8]], address: &str) -> Found {
    let mut databases = Databases::default();
    files.iter().for_each(|file| databases.add(file.to_vec()).unwrap());
    databases.look_up(address.parse().unwrap())
}

fn told(finding: &Option<Finding<String>>) -> (&str, u16) {
    finding.as_ref().map(|finding| (finding.value.as_str(), finding.confidence)).unwrap()
}
