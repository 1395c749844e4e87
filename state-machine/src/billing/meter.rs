//! The `meter` kind, and the rule by which a meter reads usage from an event.

use super::calendar::Day;
use super::money::Quantity;
use super::{CORRECTIONS_SINCE, succession};
use crate::base::canonical::{self, Json};
use crate::base::content::{Content, MAX_ATTRIBUTE_BYTES};
use crate::base::declared::{Declared, Edit, Needs, ObjectId, Objects, has_any_field};
use crate::base::ids::{HolderId, TenantId};
use crate::base::quote::shown;
use crate::base::rejection::Answer;
use crate::base::time::WallMillis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The kind of the objects whose spec is a `MeterSpec`.
pub const METER: &str = "meter";
/// The built-in meter of the hours that a customer's services were placed. Prices may name it.
pub const SERVICE_HOURS: &str = "service-hours";
/// The maximum number of meters in a cluster.
pub const MAX_METERS: usize = 256;
/// The maximum number of dimensions by which a meter groups usage.
pub const MAX_DIMENSIONS: usize = 8;
/// The maximum length in bytes of a field's name, and of a dimension's value.
pub const MAX_FIELD_BYTES: usize = 128;
const MAX_CUSTOMER_BYTES: usize = 64;
/// The largest quantity of one event. A sum of 10^11 such events still fits in an `i128`.
const MAX_QUANTITY: Quantity = Quantity::whole(10_i64.pow(18));

/// The values by which usage is grouped and priced, keyed by the dimension's name in lower case.
pub type Dimensions = BTreeMap<String, String>;

/// A rule that reads usage from one type of event. It never changes, but another meter can replace it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct MeterSpec {
    /// The tenant whose events this meter reads.
    #[serde(default = "default_tenant")]
    pub tenant: TenantId,
    /// The CloudEvents `type` of the events that this meter counts.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The field of an event's data that this meter sums. Without one, each event counts as 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    /// The data fields or attributes by whose values usage is counted separately, at most `MAX_DIMENSIONS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by: Vec<String>,
    /// If true, an event that lacks the quantity field is skipped. If false, such an event is malformed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// An earlier meter that this one continues. This meter starts where that one stops, so that no event counts twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// Allows this meter to count events that another meter has already counted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recount: bool,
}

fn default_tenant() -> TenantId {
    TenantId::new("default").expect("a valid name")
}

/// The usage that one meter reads from one event.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The customer's name: the event's `subject` in lower case.
    pub customer: String,
    /// The UTC day on which the usage happened.
    pub day: Day,
    /// The values of the meter's `by` fields, by lower-case name.
    pub dimensions: Dimensions,
    /// The value of the meter's quantity field, or 1 if it has none. A negative value corrects earlier usage.
    pub quantity: Quantity,
}

/// Normalises an event's `subject` to a customer name, or explains why it is not a valid one.
pub fn customer_name(subject: &str) -> Result<String, String> {
    let name = subject.trim().to_ascii_lowercase();
    let is_valid = name.len() <= MAX_CUSTOMER_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let rule = "letters, digits, '-', '_' and '.', starting with a letter or digit";
    is_valid
        .then_some(name)
        .ok_or_else(|| format!("{} is not a customer's name; use 1 to {MAX_CUSTOMER_BYTES} {rule}", shown(subject)))
}

impl MeterSpec {
    /// Reads this meter's usage from an event. Returns `None` if the meter does not apply to the event, and an error
    /// with the reason if the event is malformed.
    pub fn read(&self, event: &Content) -> Result<Option<Usage>, String> {
        if event.tenant != self.tenant || attribute(event, "type") != Some(&self.event_type) {
            return Ok(None);
        }
        let data = match canonical::parse(&event.payload) {
            Ok(data @ Json::Object(_)) => data,
            _ if event.payload.is_empty() || self.quantity.is_none() && self.by.is_empty() => Json::Null,
            _ => return Err("its data is not a JSON object".into()),
        };
        let quantity = match &self.quantity {
            None => Quantity::ONE,
            Some(name) => match field(&data, name)? {
                Some(value) => quantity(value).map_err(|why| format!("field {}: {why}", shown(name)))?,
                None if self.optional => return Ok(None),
                None => return Err(format!("its data has no field {}", shown(name))),
            },
        };
        let customer = customer_name(attribute(event, "subject").ok_or("it has no subject to name the customer")?)?;
        let time = attribute(event, "time").ok_or("it has no time")?;
        let day = Day::of(WallMillis::from_rfc3339(time).ok_or("its time is before 1970")?);
        let mut dimensions = Dimensions::new();
        for name in &self.by {
            let key = name.to_ascii_lowercase();
            let value = match field(&data, name)? {
                Some(value) => Some(scalar(value).map_err(|why| format!("field {}: {why}", shown(name)))?),
                None => attribute(event, &key),
            };
            let Some(value) = value.map(str::trim).filter(|value| !value.is_empty()) else { continue };
            if value.len() > MAX_FIELD_BYTES {
                return Err(format!("field {} is longer than {MAX_FIELD_BYTES} bytes", shown(name)));
            }
            dimensions.insert(key, value.into());
        }
        Ok(Some(Usage { customer, day, dimensions, quantity }))
    }
}

pub(super) fn attribute<'a>(event: &'a Content, name: &str) -> Option<&'a str> {
    event.attributes.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// Finds a field of a JSON object by its exact name, then ignoring case, then as a dotted path. A null counts as
/// absent.
fn field<'a>(data: &'a Json<'a>, name: &str) -> Result<Option<&'a Json<'a>>, String> {
    let Json::Object(members) = data else { return Ok(None) };
    let mut alike = members.iter().filter(|(known, _)| known.eq_ignore_ascii_case(name));
    let found = match (members.iter().find(|(known, _)| known == name), alike.next(), alike.next()) {
        (Some((_, value)), ..) | (_, Some((_, value)), None) => Some(value),
        (_, Some((one, _)), Some((other, _))) => {
            return Err(format!("its data has both {} and {}", shown(one), shown(other)));
        }
        (_, None, _) => match name.split_once('.') {
            Some((outer, inner)) => field(data, outer)?.map_or(Ok(None), |outer| field(outer, inner))?,
            None => None,
        },
    };
    Ok(found.filter(|value| **value != Json::Null))
}

fn scalar<'a>(value: &'a Json<'a>) -> Result<&'a str, String> {
    match value {
        Json::Number(text) | Json::String(text) => Ok(text),
        Json::Bool(value) => Ok(if *value { "true" } else { "false" }),
        _ => Err("expected a single value, not a list or an object".into()),
    }
}

fn quantity(value: &Json<'_>) -> Result<Quantity, String> {
    let quantity = Quantity::parse_rounded(scalar(value)?)?;
    match quantity.0.abs() <= MAX_QUANTITY.0 {
        true => Ok(quantity),
        false => Err(format!("the quantity of one event is at most {MAX_QUANTITY}")),
    }
}

impl Declared for MeterSpec {
    const KIND: &'static str = METER;
    const SINCE: u32 = crate::audit::SINCE;

    fn since(spec: &[u8]) -> u32 {
        if has_any_field(spec, &["replaces", "recount"]) { CORRECTIONS_SINCE } else { 0 }
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        HolderId::new(&id.name).map_err(|_| "use 1 to 64 lowercase letters, digits and '-' in its name")?;
        if id.name == SERVICE_HOURS {
            return Err(format!("{SERVICE_HOURS} is a built-in meter; choose another name"));
        }
        if !(1..=MAX_ATTRIBUTE_BYTES).contains(&self.event_type.len()) {
            return Err(format!("type must have 1 to {MAX_ATTRIBUTE_BYTES} bytes"));
        }
        if self.quantity.iter().chain(&self.by).any(|name| !(1..=MAX_FIELD_BYTES).contains(&name.len())) {
            return Err(format!("the names in quantity and by must have 1 to {MAX_FIELD_BYTES} bytes"));
        }
        let distinct: BTreeSet<_> = self.by.iter().map(|name| name.to_ascii_lowercase()).collect();
        if self.by.len() > distinct.len().min(MAX_DIMENSIONS) {
            return Err(format!("by may name at most {MAX_DIMENSIONS} dimensions, each once"));
        }
        if self.replaces.as_ref().is_some_and(|old| self.recount || *old == id.name || HolderId::new(old).is_err()) {
            return Err("replaces must name another meter, and does not go with recount".into());
        }
        let since = if self.replaces.is_some() || self.recount { CORRECTIONS_SINCE } else { 0 };
        // A meter's tenant must be declared in the register, because only then does every cloud, even a renewed one,
        // get that tenant's events.
        Ok(Needs { objects: vec![ObjectId::new("tenant", self.tenant.as_str())], since, ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        succession::validate(edits, objects)
    }

    fn may_become(&self, new: Option<&Self>) -> Result<(), String> {
        match new.is_none_or(|new| new == self) {
            true => Ok(()),
            false => {
                Err("a meter never changes, because its counters would mix; declare another that `replaces` it".into())
            }
        }
    }
}
