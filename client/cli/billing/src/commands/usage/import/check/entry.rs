//! The values by which a row of the file and a counted event are compared.

use super::super::ids::{hash, is_derived};
use super::super::options::{Import, SOURCE};
use super::super::rows::WRITTEN_TIME;
use crate::commands::usage::counted::attribute;
use std::collections::{BTreeSet, HashMap};
use tercet_core::billing::{Day, MeterSpec, Quantity, customer_name};
use tercet_core::canonical::{self, Json};
use tercet_core::content::Content;
use tercet_core::ids::EventKey;
use tercet_core::quote::escape;
use tercet_core::time::WallMillis;

const MILLISECOND: u128 = 1_000_000;
pub const SECOND: u128 = 1_000 * MILLISECOND;
pub const MINUTE: u128 = 60 * SECOND;
pub const DAY: u128 = 1_440 * MINUTE;
/// Time zones differ by a multiple of `ZONE_STEP`, and by at most `MAX_ZONE_SHIFT`.
const ZONE_STEP: u128 = 15 * MINUTE;
pub const MAX_ZONE_SHIFT: u128 = 26 * 60 * MINUTE;
/// The precisions in which exports write times, in nanoseconds.
pub const PRECISIONS: [u128; 5] = [1, MILLISECOND, SECOND, MINUTE, DAY];

/// The hashes of a field's name and value.
pub(super) type Field = (u64, u64);

#[derive(Clone)]
pub struct Entry {
    pub key: EventKey,
    pub has_id: bool,
    pub customer: String,
    /// The hash of its customer and type.
    pub kind: u64,
    /// In nanoseconds since 1970.
    pub time: u128,
    /// The time of day as its file had it, if that named no zone.
    pub written: Option<u128>,
    pub is_date: bool,
    /// Its import recorded how the time was written. Rows with IDs, and those from before 0.3.0, lack that.
    pub is_recorded: bool,
    /// Its source, and then its dimensions. This and the following are empty until [`Entry::read`].
    pub dimensions: Vec<(String, String)>,
    pub quantities: Vec<Option<i128>>,
    /// For each meter, the hash of its quantity and dimensions.
    pub readings: Vec<Option<u64>>,
    pub fields: Vec<Field>,
}

impl Entry {
    /// `None` for an event without a customer or a time, which no meter counts.
    pub fn of(content: &Content) -> Option<Self> {
        let (customer, written) =
            (customer_name(attribute(content, "subject")?).ok()?, attribute(content, WRITTEN_TIME));
        Some(Self {
            key: content.key.clone(),
            has_id: !is_derived(content.key.id()),
            kind: hash(&(&customer, attribute(content, "type"))),
            customer,
            time: nanos(attribute(content, "time")?)?,
            written: written
                .filter(|it| it.contains(':') && !it.ends_with('Z'))
                .and_then(|it| nanos(&format!("{it}Z"))),
            is_date: written.is_some_and(|it| !it.contains(':')),
            is_recorded: written.is_some(),
            dimensions: Vec::new(),
            quantities: Vec::new(),
            readings: Vec::new(),
            fields: Vec::new(),
        })
    }

    /// Adds the event's data. This is the costly part, which most counted events never need.
    pub fn read(&self, content: &Content, meters: &[MeterSpec]) -> Self {
        let (mut entry, mut dimensions) = (Self { fields: fields(content, |_| true), ..self.clone() }, BTreeSet::new());
        for meter in meters {
            let usage = meter.read(content).ok().flatten();
            entry.quantities.push(usage.as_ref().map(|it| it.quantity.0));
            entry.readings.push(usage.as_ref().map(|it| hash(&(it.quantity.0, &it.dimensions))));
            let Some(mut usage) = usage else { continue };
            let names = meter.by.iter().map(|name| name.to_ascii_lowercase());
            dimensions.extend(names.map(|name| usage.dimensions.remove_entry(&name).unwrap_or((name, String::new()))));
        }
        entry.dimensions = [(SOURCE.into(), source(content).into())].into_iter().chain(dimensions).collect();
        entry
    }

    pub fn source(&self) -> &str {
        &self.dimensions[0].1
    }

    /// The hash of its source, customer, type and dimensions.
    pub fn series(&self) -> u64 {
        hash(&(self.kind, &self.dimensions))
    }

    pub fn id(&self) -> u64 {
        hash(&(self.kind, self.key.id()))
    }

    /// Whether its midnight may stand for a date. Only a mark records that of a row with an ID, and releases before 0.4.0 wrote none.
    pub fn may_be_date(&self) -> bool {
        self.has_id && !self.is_date && self.time.is_multiple_of(DAY)
    }

    /// The coarsest of the [`PRECISIONS`] that its time has.
    pub fn precision(&self) -> u128 {
        let fits = |step: &u128| self.time.is_multiple_of(*step) && (*step < DAY || self.is_date);
        PRECISIONS.into_iter().rfind(fits).unwrap_or(1)
    }

    /// How long its usage lasts: a date spans its day, and a whole minute its minute.
    pub fn length(&self) -> u128 {
        Some(self.precision()).filter(|step| *step >= MINUTE).unwrap_or(1)
    }

    pub fn day(&self) -> Day {
        Day::of(millis(self.time))
    }

    pub fn local(&self) -> u128 {
        self.written.unwrap_or(self.time)
    }

    /// A row and an event share a slot if they have the same time, in UTC or as written, or if one is the other's date.
    pub fn slots(&self, is_row: bool) -> impl Iterator<Item = u64> + use<> {
        let (kind, day) = (self.kind, self.local() / DAY);
        let days = [Some((u8::from(is_row), day)), self.is_date.then_some((u8::from(!is_row), day))];
        let times = [Some((2, self.time)), self.written.map(|written| (3, written))];
        times.into_iter().chain(days).flatten().map(move |slot| hash(&(kind, slot)))
    }

    /// The meters to which it adds something.
    pub fn meters(&self) -> impl Iterator<Item = usize> {
        (0..self.quantities.len()).filter(|at| self.quantities[*at].is_some_and(|it| it != 0))
    }

    pub fn is_zero(&self) -> bool {
        self.meters().next().is_none()
    }

    pub fn is_negative(&self) -> bool {
        self.quantities.iter().flatten().any(|quantity| *quantity < 0)
    }

    pub fn has_other_fields(&self, other: &Self) -> bool {
        let fields: HashMap<_, _> = other.fields.iter().copied().collect();
        self.fields.iter().any(|(name, value)| fields.get(name).is_some_and(|other| other != value))
    }

    /// Whether `--replace` may take this row for the earlier row that it was matched with. Equal quantities are no evidence
    /// against different IDs, or against two different corrections.
    pub fn is_version_of(&self, earlier: &Self) -> bool {
        let is_other = match self.has_id && earlier.has_id {
            true => self.id() != earlier.id(),
            false => self.is_negative() && self.has_other_fields(earlier),
        };
        let has_time = self.time.abs_diff(earlier.time) < MINUTE || self.local() == earlier.local();
        !is_other
            && self.kind == earlier.kind
            && (self.key == earlier.key || has_time || self.is_date || earlier.is_date)
    }

    /// Whether this row is a changed version of the earlier row that it was matched with. IDs may only number a file's rows, so an ID
    /// moves only with its values, and as far as a zone could move it. A time that was only cut short is no change.
    pub fn revises(&self, earlier: &Self) -> bool {
        let is_changed = self.dimensions != earlier.dimensions
            || self.meters().chain(earlier.meters()).any(|at| self.quantities[at] != earlier.quantities[at]);
        match self.time.abs_diff(earlier.time) {
            shift @ 1.. if self.key == earlier.key => {
                !is_changed && shift <= MAX_ZONE_SHIFT && shift.is_multiple_of(ZONE_STEP) && shift != DAY
            }
            shift => is_changed || shift >= MINUTE && !self.is_date && !earlier.is_date,
        }
    }

    pub fn text(&self, meters: &[MeterSpec]) -> String {
        let time = millis(self.time).to_rfc3339();
        let time = if self.is_date { format!("on {}", &time[..10]) } else { format!("at {time}") };
        format!("{} {time}", if self.is_zero() { "0".into() } else { total(&[self], meters) })
    }
}

/// The fields of an event's data whose value is wanted.
pub(super) fn fields(content: &Content, is_wanted: fn(&str) -> bool) -> Vec<Field> {
    let Ok(Json::Object(members)) = canonical::parse(&content.payload) else { return Vec::new() };
    let wanted = members.iter().filter_map(|(name, value)| match value {
        Json::Number(text) | Json::String(text) if is_wanted(text) => Some((name.to_lowercase(), text.to_lowercase())),
        _ => None,
    });
    wanted.map(|(name, text)| (hash(&name), hash(&text))).collect()
}

/// The sum of the entries' quantities, in words.
pub(super) fn total(entries: &[&Entry], meters: &[MeterSpec]) -> String {
    let sum = |at: usize| entries.iter().filter_map(|it| it.quantities[at]).fold(0, i128::saturating_add);
    let used = meters.iter().enumerate().filter(|(at, _)| sum(*at) != 0);
    let named = used.filter_map(|(at, it)| Some(format!("{}={}", escape(it.quantity.as_ref()?), Quantity(sum(at)))));
    let named = Vec::from_iter(BTreeSet::from_iter(named));
    if named.is_empty() { "no quantity".into() } else { named.join(" ") }
}

/// The event's source, or nothing if that is the importer's default, which differs by customer.
pub(super) fn source(event: &Content) -> &str {
    let [event_type, customer] = ["type", "subject"].map(|name| attribute(event, name).unwrap_or_default());
    Some(event.key.source()).filter(|it| *it != tercet::import_source(event_type, customer)).unwrap_or_default()
}

/// Reads an RFC 3339 time as nanoseconds since 1970.
fn nanos(time: &str) -> Option<u128> {
    let fraction = time.split_once('.').map_or("", |it| it.1).chars().take_while(char::is_ascii_digit);
    let nanos: u128 = format!("{:0<6}", String::from_iter(fraction.skip(3).take(6))).parse().ok()?;
    Some(u128::from(WallMillis::from_rfc3339(time)?.0) * MILLISECOND + nanos)
}

pub(super) fn millis(nanos: u128) -> WallMillis {
    WallMillis((nanos / MILLISECOND) as u64)
}

/// Whether an event has the source of the command's rows, or one that `--was` names.
pub fn has_source(command: &Import, event: &Content) -> bool {
    let (own, source) = (command.mapping.source.as_deref().unwrap_or_default(), source(event));
    own == source || own == event.key.source() || command.was.names(SOURCE, source)
}

/// Chooses among the meters that `read` an event: the required ones if there are any, because every valid row has their quantities.
pub(super) fn compared_meters(meters: &[MeterSpec], read: impl Iterator<Item = usize>) -> Vec<usize> {
    let (optional, required): (Vec<_>, Vec<_>) = read.partition(|at| meters[*at].optional);
    if required.is_empty() { optional } else { required }
}
