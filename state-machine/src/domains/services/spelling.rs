//! Rewrites the spellings of places and power regions that users and address databases write into the ones that the register
//! accepts. It runs in the CLI and in the survey controller, never in `apply`, so it can grow without a new rules version.

use super::atlas::{LATER_STATES, STATES};
use super::countries::{Country, fold};
use super::kind::{DEVICE, GRID, NETWORK};
use super::region::{RegionTable, code_in, spellings};
use serde_json::{Map, Value};

/// Words that may precede or follow the name of a state or province, in normalized form. Examples of such names:
/// `Anhui Sheng`, `Region Zealand`, `Osaka-fu`.
const PREFIXES: [&str; 7] =
    ["wilayahpersekutuan", "federalterritoryof", "stateof", "provinceof", "region", "cityof", "uk"];
const SUFFIXES: [&str; 15] = [
    "sheng",
    "shi",
    "zizhiqu",
    "zhuangzuzizhiqu",
    "huizizizhiqu",
    "huizuzizhiqu",
    "uygurzizhiqu",
    "autonomousregion",
    "ken",
    "fu",
    "to",
    "region",
    "denmark",
    "ofdenmark",
    "territory",
];

/// Subdivisions of a country that also have a country code of their own, such as Guam. They are rewritten to that code.
const TERRITORIES: [(&str, &str); 2] = [
    (
        "US",
        "AS American Samoa, GU Guam, MP Northern Mariana Islands, UM United States Minor Outlying Islands, \
         VI Virgin Islands/Virgin Islands U.S./US Virgin Islands",
    ),
    ("CN", "HK Hong Kong/Hong Kong SAR, MO Macao/Macau/Macao SAR, TW Taiwan"),
];

/// Rewrites the places and power regions in the spec of a device, network or grid. A value that is not understood is left for the
/// register to refuse.
pub fn normalize_places(kind: &str, spec: &mut Map<String, Value>) {
    match kind {
        DEVICE => {
            if let Some(Value::Object(declared)) = spec.get_mut("declared") {
                normalize_place(declared);
                declared.retain(|_, value| !value.is_null() && !is_unknown(value));
            }
        }
        NETWORK => {
            normalize_place(spec);
            if let Some(regions) = spec.get_mut("powerRegion") {
                *regions = normal_regions(regions);
            }
        }
        GRID => {
            if let Some(Value::Object(rows)) = spec.get_mut("regions") {
                let normal = rows.iter().map(|(place, regions)| (normal_row(place), normal_regions(regions)));
                *rows = normal.filter(|(_, regions)| !regions.is_null()).collect();
            }
        }
        _ => {}
    }
}

/// The code of a state, or of the state that contains a smaller subdivision. `None` if it is unknown, as in every country that has
/// only one power region.
pub fn state_code(country: &str, state: &str) -> Option<&'static str> {
    let country = Country::new(country).ok()?;
    let lists = STATES.iter().map(|(of, .., states)| (*of, *states)).chain(LATER_STATES.iter().copied());
    let lists = lists.filter(|(of, _)| *of == country.as_str());
    let (folded, is_british) = (fold(state), country.as_str() == "GB");
    bare_names(country, &folded).find_map(|name| {
        let parent = || PARTS_OF_GB.iter().find(|(_, parts)| is_british && code_in(parts, name).is_some());
        lists.clone().find_map(|(_, states)| code_in(states, name)).or_else(|| parent().map(|(code, _)| *code))
    })
}

/// Rewrites `country` and `state` to the spellings that the register accepts. The value `unknown` becomes null, which
/// clears the field; omitting the field would keep the stored value.
fn normalize_place(fields: &mut Map<String, Value>) {
    for (_, value) in fields.iter_mut().filter(|(name, _)| ["country", "state"].contains(&name.as_str())) {
        if is_unknown(value) {
            *value = Value::Null;
        }
    }
    let text = |name: &str| fields.get(name).and_then(Value::as_str);
    if let Some((country, state)) = text("country").zip(text("state")).and_then(|(of, state)| respelled(of, state)) {
        fields.extend([("country".into(), country.to_string().into()), ("state".into(), state.into())]);
    }
}

/// Rewrites a key of a custom table of power regions, a country or `COUNTRY-STATE`, to the spelling that the register
/// accepts.
fn normal_row(place: &str) -> String {
    let parts = place.split_once('-').filter(|_| Country::new(place).is_err());
    // Leave a British district as written: its power region must not silently apply to all of England, for example.
    let is_district = |state: &str| PARTS_OF_GB.iter().any(|(_, parts)| code_in(parts, &fold(state)).is_some());
    match parts.and_then(|(country, state)| Some((respelled(country, state)?, state))) {
        Some(((country, _), written)) if country.as_str() == "GB" && is_district(written) => place.to_owned(),
        Some(((country, Some(state)), _)) => format!("{country}-{state}"),
        Some(((country, None), _)) => country.to_string(),
        None => place.to_owned(),
    }
}

/// Returns the spelling of a place that the register accepts. Returns `None` if it accepts the place as written, or if
/// no other spelling is known.
fn respelled(country: &str, state: &str) -> Option<(Country, Option<&'static str>)> {
    RegionTable::default().locate(country, Some(state)).err()?;
    let (written, country, folded) = (country, Country::new(country).ok()?, fold(state));
    if let Some(code) = state_code(written, state) {
        return Some((country, Some(code)));
    }
    let (_, territories) = TERRITORIES.iter().find(|(of, _)| *of == country.as_str())?;
    let code = bare_names(country, &folded).find_map(|name| code_in(territories, name))?;
    Some((Country::new(code).ok()?, None))
}

fn bare_names(country: Country, folded: &str) -> impl Iterator<Item = &str> {
    let without_prefix = PREFIXES.iter().filter_map(move |prefix| folded.strip_prefix(prefix));
    let without_suffix = SUFFIXES.iter().filter_map(move |suffix| folded.strip_suffix(suffix));
    spellings(country, folded).chain(without_prefix).chain(without_suffix).filter(|name| !name.is_empty())
}

/// Rewrites the name of a power region, such as `NERC_RFC` to `RFC`. `INTERNATIONAL` and `UNKNOWN` become null: as
/// names they would merge unrelated grids into one region, and make that region distinct from all real ones.
fn normal_regions(written: &Value) -> Value {
    let Some(text) = written.as_str() else { return written.clone() };
    if ["international", "unknown"].contains(&fold(text).as_str()) {
        return Value::Null;
    }
    let bare = |region: &str| match region.trim().split_once(['_', '-', ' ']) {
        Some((nerc, name)) if nerc.eq_ignore_ascii_case("nerc") => name.replace(['_', ' '], "-"),
        _ => region.trim().replace('_', "-"),
    };
    text.split('/').map(bare).collect::<Vec<_>>().join("/").into()
}

fn is_unknown(value: &Value) -> bool {
    value.as_str().is_some_and(|text| text.trim().eq_ignore_ascii_case("unknown"))
}

/// The second-level subdivisions of ISO 3166-2:GB, grouped by their first-level subdivision.
const PARTS_OF_GB: [(&str, &str); 4] = [
    (
        "ENG",
        "BAS Bath and North East Somerset, BBD Blackburn with Darwen, BCP Bournemouth Christchurch and Poole, BDF \
         Bedford, BDG Barking and Dagenham, BEN Brent, BEX Bexley, BIR Birmingham, BKM Buckinghamshire, BNE Barnet, \
         BNH Brighton and Hove, BNS Barnsley, BOL Bolton, BPL Blackpool, BRC Bracknell Forest, BRD Bradford, BRY \
         Bromley, BST Bristol City of/Bristol, BUR Bury, CAM Cambridgeshire, CBF Central Bedfordshire, CHE Cheshire \
         East, CHW Cheshire West and Chester, CLD Calderdale, CMA Cumbria, CMD Camden, CON Cornwall, COV Coventry, \
         CRY Croydon, DAL Darlington, DBY Derbyshire, DER Derby, DEV Devon, DNC Doncaster, DOR Dorset, DUD Dudley, \
         DUR Durham County/Durham, EAL Ealing, ENF Enfield, ERY East Riding of Yorkshire, ESS Essex, ESX East Sussex, \
         GAT Gateshead, GLS Gloucestershire, GRE Greenwich, HAL Halton, HAM Hampshire, HAV Havering, HCK Hackney, HEF \
         Herefordshire, HIL Hillingdon, HMF Hammersmith and Fulham, HNS Hounslow, HPL Hartlepool, HRT Hertfordshire, \
         HRW Harrow, HRY Haringey, IOS Isles of Scilly, IOW Isle of Wight, ISL Islington, KEC Kensington and Chelsea, \
         KEN Kent, KHL Kingston upon Hull, KIR Kirklees, KTT Kingston upon Thames, KWL Knowsley, LAN Lancashire, LBH \
         Lambeth, LCE Leicester, LDS Leeds, LEC Leicestershire, LEW Lewisham, LIN Lincolnshire, LIV Liverpool, LND \
         London City of/London/Greater London, LUT Luton, MAN Manchester, MDB Middlesbrough, MDW Medway, MIK Milton Keynes, MRT \
         Merton, NBL Northumberland, NEL North East Lincolnshire, NET Newcastle upon Tyne, NFK Norfolk, NGM \
         Nottingham, NLN North Lincolnshire, NSM North Somerset, NTH Northamptonshire, NTT Nottinghamshire, NTY North \
         Tyneside, NWM Newham, NYK North Yorkshire, OLD Oldham, OXF Oxfordshire, PLY Plymouth, POR Portsmouth, PTE \
         Peterborough, RCC Redcar and Cleveland, RCH Rochdale, RDB Redbridge, RDG Reading, RIC Richmond upon Thames, \
         ROT Rotherham, RUT Rutland, SAW Sandwell, SFK Suffolk, SFT Sefton, SGC South Gloucestershire, SHF Sheffield, \
         SHN St. Helens, SHR Shropshire, SKP Stockport, SLF Salford, SLG Slough, SND Sunderland, SOL Solihull, SOM \
         Somerset, SOS Southend-on-Sea, SRY Surrey, STE Stoke-on-Trent, STH Southampton, STN Sutton, STS \
         Staffordshire, STT Stockton-on-Tees, STY South Tyneside, SWD Swindon, SWK Southwark, TAM Tameside, TFW \
         Telford and Wrekin, THR Thurrock, TOB Torbay, TRF Trafford, TWH Tower Hamlets, WAR Warwickshire, WBK West \
         Berkshire, WFT Waltham Forest, WGN Wigan, WIL Wiltshire, WKF Wakefield, WLL Walsall, WLV Wolverhampton, WND \
         Wandsworth, WNM Windsor and Maidenhead, WOK Wokingham, WOR Worcestershire, WRL Wirral, WRT Warrington, WSM \
         Westminster, WSX West Sussex, YOR York",
    ),
    (
        "NIR",
        "ABC Armagh City Banbridge and Craigavon, AND Ards and North Down, ANN Antrim and Newtownabbey, BFS Belfast/Belfast \
         City, CCG Causeway Coast and Glens, DRS Derry and Strabane, FMO Fermanagh and Omagh, LBC Lisburn and \
         Castlereagh, MEA Mid and East Antrim, MUL Mid-Ulster, NMD Newry Mourne and Down",
    ),
    (
        "SCT",
        "ABD Aberdeenshire, ABE Aberdeen/Aberdeen City, AGB Argyll and Bute, ANS Angus, CLK Clackmannanshire, DGY Dumfries and \
         Galloway, DND Dundee/Dundee City, EAY East Ayrshire, EDH Edinburgh City of/Edinburgh, EDU East Dunbartonshire, ELN \
         East Lothian, ELS Eilean Siar, ERW East Renfrewshire, FAL Falkirk, FIF Fife, GLG Glasgow City/Glasgow, HLD Highland, \
         IVC Inverclyde, MLN Midlothian, MRY Moray, NAY North Ayrshire, NLK North Lanarkshire, ORK Orkney Islands, \
         PKN Perth and Kinross, RFW Renfrewshire, SAY South Ayrshire, SCB Scottish Borders, SLK South Lanarkshire, \
         STG Stirling, WDU West Dunbartonshire, WLN West Lothian, ZET Shetland Islands",
    ),
    (
        "WLS",
        "AGY Isle of Anglesey/Sir Ynys Môn, BGE Bridgend/Pen-y-bont ar Ogwr, BGW Blaenau Gwent, CAY \
         Caerphilly/Caerffili, CGN Ceredigion/Sir Ceredigion, CMN Carmarthenshire/Sir Gaerfyrddin, CRF \
         Cardiff/Caerdydd, CWY Conwy, DEN Denbighshire/Sir Ddinbych, FLN Flintshire/Sir y Fflint, GWN Gwynedd, MON \
         Monmouthshire/Sir Fynwy, MTY Merthyr Tydfil/Merthyr Tudful, NTL Neath Port Talbot/Castell-nedd Port Talbot, \
         NWP Newport/Casnewydd, PEM Pembrokeshire/Sir Benfro, POW Powys, RCT Rhondda Cynon Taff/Rhondda CynonTaf, SWA \
         Swansea/Abertawe, TOF Torfaen/Tor-faen, VGL Vale of Glamorgan The/Bro Morgannwg/Vale of Glamorgan, WRX \
         Wrexham/Wrecsam, CYM Cymru",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::declared::{Declared, ObjectId};
    use crate::domains::services::{DeviceDefinition, DeviceId, GridSpec, NetworkSpec};
    use serde::Deserialize;
    use serde_json::json;

    fn normal(kind: &str, mut spec: Value) -> Value {
        normalize_places(kind, spec.as_object_mut().expect("an object"));
        spec
    }

    fn region(country: &str, state: &str) -> Result<String, String> {
        let spec = normal(DEVICE, json!({ "cloud": "aws", "declared": { "country": country, "state": state } }));
        let spec: DeviceDefinition = serde_json::from_value(spec).expect("a device");
        let device = spec.device(DeviceId::new("one").expect("a name"))?;
        Ok(device.power_region.map_or("none".into(), |region| region.value.to_string()))
    }

    #[test]
    fn subdivisions_are_understood_as_iso_and_databases_write_them() {
        for (expected, country, states) in [
            ("BRITAIN", "UK", "London; Kent; GB-LND; UK-ENG; City of Edinburgh; Cardiff; Cymru"),
            ("IRELAND", "GB", "BFS; Belfast; Newry, Mourne and Down"),
            ("GU", "US", "GU; Guam; US-GU"),
            ("VI", "US", "Virgin Islands, U.S."),
            ("CN-SOUTH", "CN", "HK; Macao SAR; Guangdong Sheng; Guangxi Zhuangzu Zizhiqu"),
            ("JP-WEST", "JP", "Osaka-fu; Aichi-ken"),
            ("BORNEO", "MY", "Wilayah Persekutuan Labuan"),
            ("NORDIC", "DK", "Region Zealand; Capital Region of Denmark"),
            ("SIEPAC", "MX", "Querétaro; UNKNOWN"),
        ] {
            for state in states.split("; ") {
                assert_eq!(region(country, state).as_deref(), Ok(expected), "{country} {state}");
            }
        }
        for (country, state) in [("US", "Nev York"), ("US", "Kent"), ("MX", "Guam"), ("GB", "Region")] {
            assert!(region(country, state).is_err_and(|why| why.contains(state)), "{country} {state}");
        }
        assert_eq!(["Virginia", "VA", "Bayern"].map(|name| state_code("US", name)), [Some("VA"), Some("VA"), None]);
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test reads a reference file")]
    fn every_subdivision_of_iso_3166_2_is_accepted_by_code_and_by_name() {
        let Ok(file) = std::fs::read("/usr/share/iso-codes/json/iso_3166-2.json") else {
            return tercet_needs::Need::IsoCodes.skip("iso_3166-2.json is absent");
        };
        let all: Value = serde_json::from_slice(&file).expect("JSON");
        let all = all["3166-2"].as_array().expect("a list");
        assert!(all.len() > 4000);
        for row in all {
            let (code, name) = (row["code"].as_str().expect("a code"), row["name"].as_str().expect("a name"));
            let (country, name) = (&code[..2], name.split(" [").next().unwrap_or(name));
            let by_code = region(country, &code[3..]);
            assert!(by_code.as_ref().is_ok_and(|region| region != "none"), "{code}: {by_code:?}");
            assert_eq!(region(country, name), by_code, "{code} {name}");
        }
    }

    #[test]
    fn links_of_earlier_rules_still_refuse_the_states_that_came_later() {
        let since = |kind: &str, spec: Value| {
            let id = ObjectId::new(kind, "own");
            let needs = match kind {
                DEVICE => DeviceDefinition::deserialize(&spec).expect("a device").needs(&id),
                NETWORK => NetworkSpec::deserialize(&spec).expect("a network").needs(&id),
                _ => GridSpec::deserialize(&spec).expect("a grid").needs(&id),
            };
            needs.expect("it is valid").since
        };
        for (state, rules) in [("Jalisco", 5), ("BCS", 0)] {
            assert_eq!(
                since(DEVICE, json!({ "cloud": "aws", "declared": { "country": "MX", "state": state } })),
                rules
            );
            assert_eq!(since(NETWORK, json!({ "range": "10.0.0.0/8", "country": "MX", "state": state })), rules);
            assert_eq!(since(GRID, json!({ "regions": { format!("MX-{state}"): "X" } })), rules);
        }
    }

    #[test]
    fn a_spelling_that_the_register_accepts_is_kept() {
        let spec = json!({ "declared": { "country": "uk", "state": "Wales", "tee": "amd" } });
        assert_eq!(normal(DEVICE, spec.clone()), spec);
    }

    #[test]
    fn nerc_names_lose_their_prefix_and_placeholders_name_nothing() {
        for (written, stored) in [
            ("NERC_RFC", json!("RFC")),
            ("nerc-wecc", json!("wecc")),
            ("NERC RFC / NERC_SERC", json!("RFC/SERC")),
            ("JP_EAST", json!("JP-EAST")),
            ("INTERNATIONAL", Value::Null),
            ("unknown", Value::Null),
        ] {
            assert_eq!(normal(NETWORK, json!({ "powerRegion": written })), json!({ "powerRegion": stored }));
        }
        let rows = json!({ "US-IL": "NERC_SERC", "US-Guam": "X", "DE": "INTERNATIONAL", "US-TX": "UNKNOWN" });
        assert_eq!(normal(GRID, json!({ "regions": rows })), json!({ "regions": { "US-IL": "SERC", "GU": "X" } }));
        let unknown = json!({ "declared": { "asn": "UNKNOWN", "tee": "UNKNOWN", "country": "Unknown" } });
        assert_eq!(normal(DEVICE, unknown), json!({ "declared": {} }));
    }

    #[test]
    fn a_grid_row_for_a_district_is_refused_rather_than_widened() {
        let spec = normal(GRID, json!({ "regions": { "GB-Kent": "X" } }));
        assert!(serde_json::from_value::<GridSpec>(spec).is_err());
    }
}
