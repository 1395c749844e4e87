//! What `restated.rs` and `missing.rs` compare of a row.

use super::missing::SOURCE;
use super::overlap::{MINUTE, attribute, hash, millis, nanos, source};
use super::rows::{WRITTEN_TIME, has_only_date, is_derived};
use super::series::{Point, differ_by_zone};
use crate::sheet::{numbers, times};
use std::collections::BTreeSet;
use tercet_core::billing::{MeterSpec, Quantity};
use tercet_core::canonical::{self, Json};
use tercet_core::content::Content;
use tercet_core::quote::escape;

/// The hashes of a field's name and value.
pub(super) type Field = (u64, u64);

/// A row of the file or of an earlier import.
#[derive(Clone)]
pub(super) struct Entry {
    pub key: u64,
    pub has_id: bool,
    /// It is an earlier row whose ID is not in the file.
    pub has_other_id: bool,
    /// It is an earlier row whose ID is in the file, and does not just number the rows.
    pub shares_unique_id: bool,
    pub is_raced: bool,
    /// An earlier release imported it, and may have applied a `--zone`.
    pub lacks_zone: bool,
    /// The hash of its customer and type.
    pub origin: u64,
    /// Its source, and then its dimensions.
    pub dimensions: Vec<Field>,
    /// The `dimensions` that `--was` names. They do not tell it apart from the file.
    pub former: Vec<Field>,
    /// Its fields that are neither numbers nor times.
    pub labels: Vec<Field>,
    /// The quantity for each meter. It is 0 for a meter that counts events.
    pub quantities: Vec<i128>,
    /// A meter counts it as one event.
    is_counted: bool,
    pub point: Point,
}

impl Entry {
    /// `None` if no meter reads the event.
    pub fn of(content: &Content, meters: &[MeterSpec]) -> Option<Self> {
        Self::with_names(content, meters).map(|(entry, _)| entry)
    }

    /// Also returns the text of its `dimensions`.
    pub fn with_names(content: &Content, meters: &[MeterSpec]) -> Option<(Self, Vec<(String, String)>)> {
        let read = Vec::from_iter(meters.iter().map(|meter| meter.read(content).ok().flatten()));
        let customer = &read.iter().flatten().next()?.customer;
        let dimensions = BTreeSet::from_iter(read.iter().flatten().flat_map(|it| it.dimensions.clone()));
        let names = Vec::from_iter([(SOURCE.to_owned(), source(content).to_owned())].into_iter().chain(dimensions));
        // A dimension may be called like the source.
        let field = |(at, (name, value)): (usize, &(String, String))| (hash(&(at == 0, name)), hash(value));
        let summed = read.iter().zip(meters).map(|(usage, meter)| meter.quantity.as_ref().and(usage.as_ref()));
        let quantities = Vec::from_iter(summed.map(|usage| usage.map_or(0, |it| it.quantity.0)));
        let mut labels = Vec::new();
        if let Ok(Json::Object(members)) = canonical::parse(&content.payload) {
            for (name, value) in &members {
                if let Json::String(text) = value
                    && numbers::read(text).is_none()
                    && times::read(text).is_err()
                {
                    labels.push((hash(name), hash(&text.to_lowercase())));
                }
            }
        }
        let time = nanos(attribute(content, "time")?)?;
        let has_id = !is_derived(content.key.id());
        let entry = Self {
            key: hash(&content.key),
            has_id,
            has_other_id: false,
            shares_unique_id: false,
            is_raced: false,
            lacks_zone: !has_id && attribute(content, WRITTEN_TIME).is_none(),
            origin: hash(&(customer, attribute(content, "type"))),
            dimensions: names.iter().enumerate().map(field).collect(),
            former: Vec::new(),
            is_counted: read.iter().zip(meters).any(|(usage, meter)| usage.is_some() && meter.quantity.is_none()),
            labels,
            point: Point {
                time,
                written: attribute(content, WRITTEN_TIME).and_then(|it| nanos(&format!("{it}Z"))).unwrap_or(time),
                is_date: has_only_date(content),
                is_negative: quantities.iter().any(|quantity| *quantity < 0),
                is_zero: read.iter().flatten().all(|usage| usage.quantity.0 == 0),
                values: hash(&quantities),
            },
            quantities,
        };
        Some((entry, names))
    }

    /// The dimensions that tell this earlier row apart from a row of the file. One that only one of the two has does not.
    pub fn differences(&self, row: &[Field]) -> impl Iterator<Item = Field> {
        let differs = |own: &Field| row.iter().any(|other| other.0 == own.0 && other.1 != own.1);
        self.dimensions.iter().copied().filter(differs).filter(|own| !self.former.contains(own))
    }

    pub fn has_source_of(&self, row: &Self) -> bool {
        self.differences(&row.dimensions[..1]).next().is_none()
    }

    pub fn text(&self, meters: &[MeterSpec]) -> String {
        let time = millis(self.point.time).to_rfc3339();
        let time = if self.point.is_date { format!("on {}", &time[..10]) } else { format!("at {time}") };
        let quantities = if self.point.is_zero { "0".into() } else { describe(&self.quantities, meters) };
        format!("{quantities} {time}")
    }

    /// Whether `--replace` may take this row for the earlier row that it was matched with. A row at midnight also matches equal rows at
    /// any time of its day, and the user decides about those.
    pub fn is_version_of(&self, earlier: &Self) -> bool {
        let (own, other) = (self.point, earlier.point);
        let has_time = own.time.abs_diff(other.time) < MINUTE || own.written == other.written;
        self.origin == earlier.origin
            && earlier.has_source_of(self)
            && (self.key == earlier.key || has_time || own.is_date || other.is_date)
    }

    /// Whether this row is a changed version of the earlier row that it was matched with. IDs may only number a file's rows, so the
    /// same ID is not enough.
    pub fn revises(&self, earlier: &Self) -> bool {
        let is_changed = (&self.quantities, &self.dimensions) != (&earlier.quantities, &earlier.dimensions);
        match self.key == earlier.key && self.point.time != earlier.point.time {
            true => !is_changed && differ_by_zone(self.point.time, earlier.point.time),
            false => is_changed,
        }
    }

    /// The meters that get a quantity from it. `None` stands for those that count events.
    pub fn readers(&self) -> impl Iterator<Item = Option<usize>> {
        self.meters().map(Some).chain(self.is_counted.then_some(None))
    }

    pub fn meters(&self) -> impl Iterator<Item = usize> {
        (0..self.quantities.len()).filter(|at| self.quantities[*at] != 0)
    }
}

pub(super) fn sum<'a>(entries: impl Iterator<Item = &'a Entry>, meters: &[MeterSpec]) -> Vec<i128> {
    let mut sums = vec![0_i128; meters.len()];
    for entry in entries {
        sums.iter_mut().zip(&entry.quantities).for_each(|(sum, quantity)| *sum = sum.saturating_add(*quantity));
    }
    sums
}

pub(super) fn describe(quantities: &[i128], meters: &[MeterSpec]) -> String {
    let used = meters.iter().zip(quantities).filter(|(_, quantity)| **quantity != 0);
    let named = used.filter_map(|(meter, it)| Some(format!("{}={}", escape(meter.quantity.as_ref()?), Quantity(*it))));
    let named = Vec::from_iter(BTreeSet::from_iter(named));
    if named.is_empty() { "no quantity".into() } else { named.join(" ") }
}
