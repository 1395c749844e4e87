//! Power regions: areas that can lose power together. A state that two regions share counts as equal to both, so placement never
//! relies on a guess. A user's table overrides the built-in data.

use super::atlas::{ALONE, GRIDS, LATER_STATES, STATES};
use super::countries::{Country, fold};
use crate::base::ids::InvalidId;
use crate::base::quote::shown;
use crate::base::rules::LATER_STATES_SINCE;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

string_conversions!(Region, Self::new, InvalidId);
string_conversions!(Regions, Self::new, InvalidId);

/// A power region by its short name: `NPCC`, `EUROPE`, or one of a user's own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Region(pub(super) [u8; 8]);

impl Region {
    /// The maximum length of a power region's name, in bytes.
    pub const MAX_BYTES: usize = 8;

    /// Parses a power region's name: 1 to 8 letters, digits and `-`. Converts it to upper case, and resolves aliases
    /// such as ERCOT.
    pub fn new(name: impl AsRef<str>) -> Result<Self, InvalidId> {
        let name = name.as_ref();
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if name.is_empty() || name.len() > Self::MAX_BYTES || !name.bytes().all(allowed) {
            return Err(InvalidId::new("power region", name, "use 1 to 8 of A-Z, 0-9 and '-'"));
        }
        let upper = name.to_ascii_uppercase();
        // Map a power region's aliases to one name, or placement would count that region as two.
        let name = match upper.as_str() {
            "RF" => "RFC",
            "ERCOT" | "TEXAS-RE" => "TRE",
            "FRCC" => "SERC",
            other => other,
        };
        let mut bytes = [0; 8];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Ok(Self(bytes))
    }

    /// The region's name in upper case, such as `NPCC`.
    pub fn as_str(&self) -> &str {
        let end = self.0.iter().position(|byte| *byte == 0).unwrap_or(self.0.len());
        std::str::from_utf8(&self.0[..end]).expect("only ASCII is let in")
    }

    /// Returns the synchronous grid that contains this power region. A North American (NERC) region is part of a larger
    /// grid; any other region is a grid by itself.
    fn interconnection(self, hangs_on_quebec: bool) -> Self {
        let area = match self.as_str() {
            "NPCC" if hangs_on_quebec => "QUEBEC",
            "MRO" | "NPCC" | "RFC" | "SERC" => "EASTERN",
            "WECC" => "WESTERN",
            "TRE" => "TEXAS",
            _ => return self,
        };
        Self::new(area).expect("a name of this file")
    }
}

format_as_str!(Display for Region, pad);
format_as_str!(Debug for Region, write_str);

/// The power region of a place, or both regions if the place spans two. As text: `NPCC`, `RFC/SERC`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Regions {
    one: Region,
    /// The place's second power region, or zeros if it has only one.
    other: [u8; 8],
}

impl Regions {
    /// Parses one power region, or two that a slash separates.
    pub fn new(text: impl AsRef<str>) -> Result<Self, InvalidId> {
        match text.as_ref().split_once('/') {
            Some((one, other)) => Ok(Self::either(Region::new(one)?, Region::new(other)?)),
            None => Region::new(text).map(Self::from),
        }
    }

    /// Describes a place that may be in either of two power regions.
    pub fn either(one: Region, other: Region) -> Self {
        if one == other { one.into() } else { Self { one: one.min(other), other: one.max(other).0 } }
    }

    /// The place's one or two power regions, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = Region> {
        std::iter::once(self.one).chain((self.other != [0; 8]).then_some(Region(self.other)))
    }

    /// The place's power regions as numbers, which placement compares. The second is 0 if there is only one region.
    pub(super) fn groups(self) -> [u64; 2] {
        [u64::from_be_bytes(self.one.0), u64::from_be_bytes(self.other)]
    }

    fn interconnection(self, hangs_on_quebec: bool) -> Self {
        let mut areas = self.iter().map(|region| region.interconnection(hangs_on_quebec));
        let one = areas.next().expect("there is always one");
        Self::either(one, areas.next().unwrap_or(one))
    }
}

impl From<Region> for Regions {
    fn from(one: Region) -> Self {
        Self { one, other: [0; 8] }
    }
}

impl fmt::Display for Regions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.iter().map(|region| region.to_string()).collect();
        f.pad(&names.join("/"))
    }
}

debug_as_display!(Regions);

/// The reason why the power region of a country and a state cannot be looked up.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnknownPlace {
    /// The country is not known.
    #[error(transparent)]
    Country(#[from] InvalidId),
    /// The country has no such state. `example` is the code of one that it has.
    #[error(
        "{} is not a known state of {country}; use its name or its ISO 3166-2 code, such as {example}",
        shown(state)
    )]
    State { country: Country, state: String, example: &'static str },
}

/// The power grid facts that are derived from a country and a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The country, resolved to its code.
    pub country: Country,
    /// The place's power region. Unknown if the country has more than two regions and no state was named.
    pub power: Option<Regions>,
    /// The synchronous grid that contains the power region.
    pub interconnection: Option<Regions>,
    /// The confidence in the power region, in permille.
    pub confidence: u16,
}

/// A user's power regions by place, which override the built-in ones. As JSON: `{"US-IL": "SERC", "DE": "DE-NORTH"}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, Regions>", into = "BTreeMap<String, Regions>")]
pub struct RegionTable(BTreeMap<(Country, String), Regions>);

impl RegionTable {
    /// Sets the power regions of a state. Without a state, sets the default for the whole country.
    pub fn set(&mut self, country: &str, state: Option<&str>, regions: Regions) -> Result<(), UnknownPlace> {
        let country = Country::new(country)?;
        self.0.insert((country, state_of(country, state)?.key), regions);
        Ok(())
    }

    /// Finds a place's power region. This table's entries override the built-in ones.
    pub fn locate(&self, country: &str, state: Option<&str>) -> Result<Place, UnknownPlace> {
        let country = Country::new(country)?;
        let State { key, known, .. } = state_of(country, state)?;
        let own = self.0.get(&(country, key.clone())).or_else(|| self.0.get(&(country, String::new())));
        let (power, confidence) = match own {
            Some(regions) => (Some(*regions), 1000),
            None => known.map_or((None, 0), |(regions, confidence)| (Some(regions), confidence)),
        };
        let hangs_on_quebec = country.as_str() == "CA" && ["qc", "nl"].contains(&key.as_str());
        let interconnection = power.map(|regions| regions.interconnection(hangs_on_quebec));
        Ok(Place { country, power, interconnection, confidence })
    }

    /// The lowest version of the register rules that accepts every state or province in this table of power regions.
    pub(super) fn since(&self) -> u32 {
        self.0.keys().map(|(country, state)| since(Some(country.as_str()), Some(state))).max().unwrap_or(0)
    }
}

/// The first version of the register rules that accepts this state or province, or 0 if every version does.
pub(super) fn since(country: Option<&str>, state: Option<&str>) -> u32 {
    let found = country.and_then(|country| state_of(Country::new(country).ok()?, state).ok());
    found.map_or(0, |state| state.since)
}

impl TryFrom<BTreeMap<String, Regions>> for RegionTable {
    type Error = UnknownPlace;
    fn try_from(rows: BTreeMap<String, Regions>) -> Result<Self, UnknownPlace> {
        let mut table = Self::default();
        for (place, regions) in rows {
            // Some countries have a hyphen in their names, so split `COUNTRY-STATE` only if the whole is no country.
            match place.split_once('-').filter(|_| Country::new(&place).is_err()) {
                Some((country, state)) => table.set(country, Some(state), regions)?,
                None => table.set(&place, None, regions)?,
            }
        }
        Ok(table)
    }
}

impl From<RegionTable> for BTreeMap<String, Regions> {
    fn from(table: RegionTable) -> Self {
        let name = |(country, state): (Country, String)| {
            if state.is_empty() { country.to_string() } else { format!("{country}-{}", state.to_uppercase()) }
        };
        table.0.into_iter().map(|(place, regions)| (name(place), regions)).collect()
    }
}

struct State {
    /// The normalized code of a known state or province, or else the normalized name as given. Empty if none was given.
    key: String,
    known: Option<(Regions, u16)>,
    since: u32,
}

fn state_of(country: Country, state: Option<&str>) -> Result<State, UnknownPlace> {
    let code = country.as_str();
    let found = |regions: &str, confidence| Some((Regions::new(regions).expect("a name of the atlas"), confidence));
    let rows = || STATES.iter().filter(|(of, ..)| *of == code);
    let wanted = state.map(fold).unwrap_or_default();
    if wanted.is_empty() || rows().next().is_none() {
        let whole = rows().find(|(.., states)| states.is_empty());
        let on_grid = GRIDS.iter().find(|(_, countries)| countries.split(' ').any(|of| of == code));
        let known = match (whole, on_grid) {
            (Some((_, regions, confidence, _)), _) => found(regions, *confidence),
            (None, Some((grid, _))) => found(grid, super::atlas::WHOLE),
            (None, None) if rows().next().is_none() => found(code, ALONE),
            (None, None) => None,
        };
        return Ok(State { key: wanted, known, since: 0 });
    }
    for wanted in spellings(country, &wanted) {
        for (_, regions, confidence, states) in rows() {
            if let Some(code) = code_in(states, wanted) {
                return Ok(State { key: fold(code), known: found(regions, *confidence), since: 0 });
            }
        }
    }
    if let Some((_, states)) = LATER_STATES.iter().find(|(of, _)| *of == code)
        && let Some(code) = spellings(country, &wanted).find_map(|wanted| code_in(states, wanted))
    {
        return Ok(State { key: fold(code), known: state_of(country, None)?.known, since: LATER_STATES_SINCE });
    }
    let example = rows().find_map(|(.., states)| states.split_once(' ')).map_or("", |(code, _)| code);
    Err(UnknownPlace::State { country, state: state.unwrap_or_default().chars().take(80).collect(), example })
}

/// Yields a normalized state name, and its variants without a common prefix or suffix, as in `US-NY` and `Washington
/// State`.
pub(super) fn spellings(country: Country, folded: &str) -> impl Iterator<Item = &str> {
    let spellings = [
        Some(folded),
        folded.strip_prefix(&country.as_str().to_lowercase()),
        folded.strip_suffix("state"),
        folded.strip_suffix("province"),
        folded.strip_suffix("prefecture"),
    ];
    spellings.into_iter().flatten()
}

/// Returns the code of the state with this normalized code or name, from a list of the form
/// `CODE Name/Other name, CODE Name`.
pub(super) fn code_in(states: &'static str, folded: &str) -> Option<&'static str> {
    let mut states = states.split(", ").filter_map(|state| state.split_once(' '));
    let found = states.find(|(code, names)| fold(code) == folded || names.split('/').any(|name| fold(name) == folded));
    found.map(|(code, _)| code)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(table: &RegionTable, country: &str, state: &str) -> String {
        let place = table.locate(country, Some(state)).unwrap_or_else(|error| panic!("{error}"));
        place.power.map_or_else(|| "unknown".to_owned(), |regions| regions.to_string())
    }

    #[test]
    fn a_state_is_found_however_it_is_written() {
        let table = RegionTable::default();
        for (expected, country, states) in [
            ("NPCC", "US", "NY, ny, US-NY, New York, NEW YORK, new-york, New York State"),
            ("WECC", "usa", "WA, Washington, Washington State"),
            ("RFC", "US", "DC, D.C., Washington DC, District of Columbia"),
            ("NPCC", "Canada", "QC, Québec, quebec, ca-qc"),
            ("MRO", "CA", "Manitoba, SK"),
            ("ASCC", "US", "Alaska"),
            ("HICC", "US", "hi"),
            ("RFC/SERC", "US", "Illinois"),
            ("WECC", "MX", "Baja California"),
            ("SIEPAC", "MX", ""),
            ("SIEPAC", "MX", "Querétaro, QUE, MX-QUE, Jalisco, CDMX, Mexico City, Nuevo Leon"),
            ("MX-BCS", "MX", "BCS"),
            ("IRELAND", "UK", "GB-NIR, NIR"),
            ("JP-EAST", "JP", "13, Tokyo, Tōkyō"),
            ("JP-WEST", "Japan", "Osaka, Hyōgo"),
            ("NORDIC", "DK", "84, Sjælland, Capital Region"),
            ("EUROPE/NORDIC", "DK", ""),
            ("IRELAND", "GB", "Northern Ireland"),
            ("IRELAND", "IE", "Leinster"),
            ("EUROPE", "DE", "Bayern, BY"),
            ("EUROPE", "Estonia", ""),
            ("unknown", "US", ""),
            ("VN", "VN", ""),
        ] {
            for state in states.split(", ") {
                assert_eq!(region(&table, country, state), expected, "{country} {state}");
            }
        }
        let refused = table.locate("US", Some("Nev York")).expect_err("there is none").to_string();
        assert!(refused.contains("\"Nev York\"") && refused.contains("DC"), "{refused}");
        assert!(table.locate("Atlantis", None).is_err());
    }

    #[test]
    fn later_states_need_rules_5_and_are_in_their_countrys_default_region() {
        let table = RegionTable::default();
        for (country, states) in LATER_STATES {
            for state in states.split(", ").flat_map(|state| state.splitn(2, ' ')).flat_map(|names| names.split('/')) {
                assert_eq!(table.locate(country, Some(state)), table.locate(country, None), "{state}");
                assert_eq!(since(Some(country), Some(state)), 5, "{state}");
            }
        }
        assert_eq!([Some("BCN"), None].map(|state| since(Some("MX"), state)), [0, 0]);
        let table = |text| serde_json::from_str::<RegionTable>(text).expect("a table");
        assert_eq!(table(r#"{"MX-BCN": "X", "MX": "Y", "DE-QUE": "Z"}"#).since(), 0);
        let own = table(r#"{"MX-Yucatán": "X"}"#);
        assert_eq!(
            (own.since(), region(&own, "MX", "YUC"), region(&own, "MX", "JAL")),
            (5, "X".into(), "SIEPAC".into())
        );
    }

    #[test]
    fn a_users_table_goes_first() {
        let table: RegionTable = serde_json::from_str(
            r#"{"us-illinois": "serc", "DE": "DE-NORTH", "DE-BY": "DE-SOUTH", "Guinea-Bissau": "X"}"#,
        )
        .expect("a table");
        assert_eq!(region(&table, "US", "IL"), "SERC");
        assert_eq!(region(&table, "US", "WI"), "MRO/RFC");
        assert_eq!(region(&table, "DE", "BY"), "DE-SOUTH");
        assert_eq!(region(&table, "DE", "HH"), "DE-NORTH");
        assert_eq!(region(&table, "GW", ""), "X");
        let written = serde_json::to_string(&table).expect("JSON");
        assert_eq!(serde_json::from_str::<RegionTable>(&written).expect("its own text"), table);
    }

    #[test]
    fn interconnections_are_wider_than_regions_of_nerc() {
        let table = RegionTable::default();
        for (country, state, expected) in [
            ("US", "NY", "EASTERN"),
            ("US", "IL", "EASTERN"),
            ("US", "TX", "TEXAS"),
            ("CA", "BC", "WESTERN"),
            ("CA", "QC", "QUEBEC"),
            ("FR", "", "EUROPE"),
        ] {
            let place = table.locate(country, Some(state)).expect("a place");
            assert_eq!(place.interconnection.map(|area| area.to_string()).as_deref(), Some(expected), "{state}");
        }
    }

    #[test]
    fn every_row_of_the_atlas_can_be_read_and_no_state_is_there_twice() {
        let mut seen = std::collections::BTreeSet::new();
        for (country, regions, _, states) in STATES {
            Regions::new(regions).expect("regions");
            for state in states.split(", ") {
                let code = state.split_once(' ').map_or("", |(code, _)| code);
                assert!(seen.insert((country, code)), "{country} {state}");
                assert_eq!(region(&RegionTable::default(), country, code), *regions, "{country} {state}");
            }
        }
        let countries: Vec<&str> = GRIDS.iter().flat_map(|(_, countries)| countries.split(' ')).collect();
        for country in &countries {
            Country::new(country).expect("a country");
            assert!(STATES.iter().all(|(of, ..)| of != country), "{country} has two rows");
        }
        assert_eq!(countries.len(), countries.iter().collect::<std::collections::BTreeSet<_>>().len());
    }
}
