//! Per-kind rules for configuration files: accepted spellings, defaults, and the effects that a plan describes. A kind that this
//! program does not know is passed on unchanged, and the clouds validate it.

use super::file::{Entry, Wrong};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet::duration;
use tercet::tenants::DEFAULT_MAX_PENDING;
use tercet_core::accounts::{Account, Named};
use tercet_core::agents::AgentSpec;
use tercet_core::alerts::SILENCE;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::leases::RoleSpec;
use tercet_core::queues::{HOME, QUEUE, QueueSpec};
use tercet_core::quote::escape;
use tercet_core::services::kind::{ATTESTATION, CREDIT, GRID, HARDWARE_ROOT, MOVE, NETWORK};
use tercet_core::services::{DeviceSpec, GridSpec, NetworkSpec, PlacementSpec, ServiceDefinition, TierSpec};
use tercet_core::tenants::TenantSpec;
use tercet_core::time::WallMillis;
use tercet_core::traffic::{ENDPOINT, EndpointSpec, ROUTE, RecordSpec, RouteSpec, ZONE, ZoneSpec};
use tercet_core::wire::sha256;
use tercet_dns::{Record, Zone};

pub use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS, CLUSTER};
pub use tercet_core::services::kind::{DEVICE, PLACEMENT, SERVICE, TIER};
pub const TENANT: &str = "tenant";
pub const ROLE: &str = "role";
pub const AGENT: &str = "agent";

pub type Spec = Map<String, Value>;

/// Times that files write with a unit, and under which name they are stored in milliseconds.
const TIMES: [(&str, &str, &str); 10] = [
    (QUEUE, "lease", "leaseMs"),
    (QUEUE, "max_wait", "maxWaitMs"),
    (QUEUE, "timeout", "timeoutMs"),
    (QUEUE, "ttl", "ttlMs"),
    (ROLE, "lease", "leaseMs"),
    (AGENT, "stale", "staleMs"),
    (TIER, "p95", "p95Ms"),
    (ZONE, "ttl", "ttlMs"),
    (ZONE, "down_after", "downAfterMs"),
    (ZONE, "return_after", "returnAfterMs"),
];
/// Numbers that are written as people count, and stored as whole ones: so many times as large, without their unit.
const SCALED: [(&str, &str, &str, f64, &str); 4] = [
    (DEVICE, "cost", "costMilli", 1e3, ""),
    (TIER, "price", "priceMilli", 1e3, "x"),
    (TIER, "uptime", "uptimePpm", 1e4, "%"),
    (TIER, "errors", "errorsPpm", 1e4, "%"),
];
/// Of a new role and a new agent, as `tercet role create` and `tercet agent create` make them.
const LEASE_MS: u64 = 3_000;
const STALE_MS: u64 = 20_000;

/// `tenants`, `Tenant` and `tenant` are one kind.
pub fn kind_of(text: &str) -> String {
    let text = text.to_lowercase().replace('_', "-");
    match text.as_str() {
        "administrator" => ADMINISTRATORS.to_owned(),
        ADMINISTRATORS => text,
        _ => text.strip_suffix('s').unwrap_or(&text).to_owned(),
    }
}

/// Whether objects of this kind are named with their tenant.
pub fn is_in_tenant(kind: &str) -> bool {
    [ROLE, AGENT, SERVICE, PLACEMENT, MOVE, CREDIT, QUEUE, HOME].contains(&kind)
}

/// `max_pending` and `max-pending` as `maxPending`.
pub fn camel(name: &str) -> String {
    let mut words = name.split(['_', '-']);
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (head, rest) = word.split_at(word.chars().next().map_or(0, char::len_utf8));
        name + &head.to_uppercase() + rest
    })
}

/// The fields of an entry as they are stored.
pub fn stored(entry: &Entry) -> Result<Spec, Wrong> {
    let mut spec = Spec::new();
    for (name, field) in &entry.fields {
        let wrong = |why: String| Wrong::new(field.line, format!("{name} of {}: {why}", entry.id));
        let time = TIMES.iter().find(|(kind, written, _)| *kind == entry.id.kind && camel(written) == camel(name));
        let scale = SCALED.iter().find(|(kind, written, ..)| *kind == entry.id.kind && written == name);
        let (stored, value) = match (time, scale) {
            (_, Some((_, _, stored, times, unit))) => {
                ((*stored).to_owned(), scaled(&field.value, *times, unit).map_err(wrong)?)
            }
            (Some((_, _, stored)), _) => ((*stored).to_owned(), json!(millis(&field.value).map_err(wrong)?)),
            _ if entry.id.kind == ZONE && name == "records" => {
                (name.clone(), check_records(&entry.id.name, &field.value).map_err(wrong)?)
            }
            _ if entry.id.kind == ACCOUNT && name == "tokens" => (name.clone(), tokens(&field.value).map_err(wrong)?),
            _ if name == "cloud" && field.value.is_string() => (name.clone(), json!(text(&field.value).to_lowercase())),
            _ if camel(name) == "maxBytes" && field.value.is_string() => {
                return Err(wrong("write a number of bytes, without a unit: 1 GiB is 1073741824".into()));
            }
            _ if entry.id.kind == QUEUE => (camel(name), plain_words(&field.value)),
            _ => (camel(name), field.value.clone()),
        };
        if spec.insert(stored, value).is_some() {
            return Err(wrong("the field is written twice, in two spellings; remove one".into()));
        }
    }
    tercet_core::services::normalize_places(&entry.id.kind, &mut spec);
    Ok(spec)
}

/// `GCP` as `gcp`, and `Global_Quorum` as `global-quorum`, also in a list.
fn plain_words(value: &Value) -> Value {
    match value {
        Value::String(text) => json!(text.trim().to_lowercase().replace(['_', ' '], "-")),
        Value::Array(list) => list.iter().map(plain_words).collect(),
        other => other.clone(),
    }
}

fn millis(value: &Value) -> Result<u64, String> {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(duration::parse_at_least(&text, Duration::from_millis(1))?.as_millis() as u64)
}

/// `12.5` as 12,500 thousandths, `"99.9 %"` as 999,000 millionths.
fn scaled(value: &Value, times: f64, unit: &str) -> Result<Value, String> {
    // 0.01 may mean one percent, or a hundredth of one.
    let bare = value.as_f64().filter(|_| unit != "%");
    let number = bare.or_else(|| value.as_str()?.trim().strip_suffix(unit)?.trim().parse().ok());
    let wrong = || if unit == "%" { "write it in percent, as \"99.9%\"" } else { "it must be a non-negative number" };
    Ok(json!((number.filter(|number| (0.0..=1e12).contains(number)).ok_or_else(wrong)? * times).round() as u64))
}

/// Nodes leave out a record that they cannot read, so it is refused here.
fn check_records(zone: &str, records: &Value) -> Result<Value, String> {
    let read: Vec<RecordSpec> = serde_json::from_value(records.clone()).map_err(|error| error.to_string())?;
    let record = |it: RecordSpec| Record { name: it.name_in(zone), kind: it.r#type.to_uppercase(), value: it.value };
    let (serial, ttl, name_servers, hosts) = Default::default();
    Zone { name: zone.into(), records: read.into_iter().map(record).collect(), serial, ttl, name_servers, hosts }
        .check()?;
    Ok(records.clone())
}

/// Tokens with their ends as dates.
fn tokens(value: &Value) -> Result<Value, String> {
    let mut value = value.clone();
    for (name, token) in value.as_object_mut().into_iter().flatten() {
        let Some(Value::String(text)) = token.get("expires") else { continue };
        let date = WallMillis::from_rfc3339(text);
        token["expires"] =
            json!(date.ok_or_else(|| format!("{name} expires at {text:?}; write 2026-12-31T00:00:00Z"))?);
    }
    Ok(value)
}

/// A new object as it is where its file says nothing.
pub fn defaults(kind: &str) -> Spec {
    let value = match kind {
        TENANT => json!({"confirm": "auto", "maxPending": DEFAULT_MAX_PENDING, "unsigned": false}),
        ROLE => json!({"scope": "global", "leaseMs": LEASE_MS}),
        AGENT => json!({"staleMs": STALE_MS, "weight": 1, "witness": false}),
        _ => json!({}),
    };
    match value {
        Value::Object(spec) => spec,
        _ => Spec::new(),
    }
}

/// Adds what follows from the other fields.
pub fn complete(kind: &str, spec: &mut Spec) {
    if kind == TENANT && spec.get("unsigned") == Some(&Value::Bool(true)) {
        spec.entry("keys").or_insert_with(|| json!([]));
    }
}

/// The fields of a new object that nobody writes by hand: keys and secrets, made when it is applied.
pub fn to_be_made(kind: &str, spec: &Spec) -> Vec<&'static str> {
    let needed: &[&str] = match kind {
        TENANT => &["keys", "secret"],
        AGENT => &["secret"],
        ACCOUNT => &["keys"],
        _ => &[],
    };
    needed.iter().copied().filter(|name| !spec.contains_key(*name)).collect()
}

/// The one form of a spec: two that mean the same are equal in it. It refuses what the clouds could not read.
pub fn settled(kind: &str, spec: Spec) -> Result<Spec, String> {
    match kind {
        TENANT => through::<TenantSpec>(spec),
        ROLE => through::<RoleSpec>(spec),
        AGENT => through::<AgentSpec>(spec),
        DEVICE => through::<DeviceSpec>(spec),
        TIER => through::<TierSpec>(spec),
        SERVICE => through::<ServiceDefinition>(spec),
        PLACEMENT => through::<PlacementSpec>(spec),
        NETWORK => through::<NetworkSpec>(spec),
        GRID => through::<GridSpec>(spec),
        QUEUE => through::<QueueSpec>(spec),
        ZONE => through::<ZoneSpec>(spec),
        ENDPOINT => through::<EndpointSpec>(spec),
        ROUTE => through::<RouteSpec>(spec),
        ACCOUNT => through::<Account>(spec),
        ADMINISTRATORS => through::<Named>(spec),
        _ => Ok(spec),
    }
}

fn through<T: Serialize + DeserializeOwned>(spec: Spec) -> Result<Spec, String> {
    let read = |spec: &Spec| T::deserialize(spec).map_err(|error| error.to_string());
    // A reader does not say in which field it is: it is the one that fails alone in the same way.
    let typed = read(&spec).map_err(|why| {
        let fails = |(name, value): &(&String, &Value)| {
            read(&Spec::from_iter([((*name).clone(), (*value).clone())])).err().as_ref() == Some(&why)
        };
        match spec.iter().find(fails).filter(|_| why.starts_with("invalid")) {
            Some((name, value)) => {
                format!("{}: {}", written("", name, value).0, why.replace("a sequence", "a list, as [\"a\", \"b\"]"))
            }
            None => why,
        }
    })?;
    match serde_json::to_value(&typed) {
        Ok(Value::Object(spec)) => Ok(spec),
        _ => Err("it is not an object".into()),
    }
}

/// The same for a spec without the fields that are made later.
pub fn settled_without(kind: &str, mut spec: Spec, missing: &[&str]) -> Result<Spec, String> {
    for name in missing {
        spec.insert((*name).to_owned(), if *name == "secret" { json!(Hash([0; 32])) } else { json!([]) });
    }
    let mut spec = settled(kind, spec)?;
    spec.retain(|name, _| !missing.contains(&name.as_str()));
    Ok(spec)
}

/// A field as a file would have it: its name, and its value as text.
pub fn written(kind: &str, name: &str, value: &Value) -> (String, String) {
    if let Some((_, written, _)) = TIMES.iter().find(|(of, _, stored)| *of == kind && *stored == name) {
        let text = value.as_u64().map(|millis| format!("{:?}", Duration::from_millis(millis)));
        return ((*written).to_owned(), text.unwrap_or_else(|| value.to_string()));
    }
    if let Some((_, written, _, times, unit)) = SCALED.iter().find(|(of, _, stored, ..)| *of == kind && *stored == name)
    {
        return (
            (*written).to_owned(),
            value.as_f64().map_or_else(|| text(value), |it| format!("{}{unit}", it / times)),
        );
    }
    match (kind, name, value) {
        (ATTESTATION | HARDWARE_ROOT, "files", Value::Array(files)) => {
            return (name.into(), format!("{} ({:.8})", files.len(), sha256(value.to_string().as_bytes()).to_string()));
        }
        (SILENCE, "until", _) => return (name.into(), crate::output::moment(value)),
        _ => {}
    }
    // What stands behind a dot is a name that people gave.
    let (head, rest) = name.split_at(name.find('.').unwrap_or(name.len()));
    let mut snake = String::with_capacity(name.len());
    for char in head.chars() {
        if char.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(char.to_ascii_lowercase());
    }
    (escape(&(snake + rest)).into_owned(), text(value))
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => escape(text).into_owned(),
        Value::Array(list) if list.is_empty() => "none".into(),
        Value::Array(list) => list.iter().map(text).collect::<Vec<_>>().join(", "),
        Value::Object(members) if members.is_empty() => "none".into(),
        other => other.to_string(),
    }
}

/// What follows from a change, for whoever reads a plan. `None` stands for what is not there.
pub fn causes(id: &ObjectId, before: Option<&Spec>, after: Option<&Spec>) -> Vec<String> {
    let changes = |name: &str| before.and_then(|spec| spec.get(name)) != after.and_then(|spec| spec.get(name));
    let short = id.name.rsplit('/').next().unwrap_or_default();
    let mut out = Vec::new();
    match (id.kind.as_str(), before, after) {
        (TENANT, None, Some(_)) => out.push(format!("clouds begin to accept events of tenant {}", id.name)),
        (TENANT, Some(_), Some(after)) => {
            if changes("maxPending") && after.get("maxPending") == Some(&json!(0)) {
                out.push("clouds accept no more of its events".into());
            }
            if changes("confirm") {
                let manual = after.get("confirm") == Some(&json!("manual"));
                let how = if manual { "only when its operator confirms them" } else { "on its own" };
                out.push(format!("each cloud votes on its events {how}"));
            }
        }
        (ROLE, None, Some(_)) => out.push("candidates can ask for it".into()),
        (ROLE, Some(_), None) => {
            out.push("it is no longer granted; the current holder keeps it until the lease expires".into())
        }
        (AGENT, None, Some(_)) => out.push(format!("agent {short} may report, and lead roles")),
        (AGENT, Some(_), None) => out.push(format!("agent {short} can no longer report or lead roles")),
        (SERVICE, None, Some(_)) => out.push("the clouds place it, and move it when a device dies".into()),
        (SERVICE, Some(_), None) => out.push("its containers stop, and its measurements are deleted".into()),
        (DEVICE, Some(_), Some(after)) if changes("drained") && after.contains_key("drained") => {
            out.push("its services move away, if other devices meet their tiers".into())
        }
        (ATTESTATION, _, Some(_)) => out.push(format!("each cloud verifies it; see `tercet device explain {short}`")),
        (HARDWARE_ROOT, Some(_), None) => out.push("attestations under this root are no longer accepted".into()),
        (QUEUE, None, Some(_)) => {
            out.push("every cloud accepts its messages, and the clouds monitor each other".into())
        }
        (QUEUE, Some(_), Some(_)) if changes("home") => {
            out.push("messages in flight are delivered again at the new home".into())
        }
        (QUEUE, Some(_), None) => {
            out.push("messages that were not purged stay stored, and return if it is declared again".into())
        }
        (ZONE, None, Some(_)) => out.push("nodes answer DNS queries for it, and the clouds monitor each other".into()),
        (ZONE, Some(_), None) => out.push("nodes stop answering DNS queries for it".into()),
        (PLACEMENT, _, after) => {
            let devices = |spec: Option<&Spec>| spec.cloned().unwrap_or_default();
            let (before, after) = (devices(before), devices(after));
            out.extend(
                lost(&after, &before, "devices").into_iter().map(|device| format!("{short} starts on {device}")),
            );
            out.extend(lost(&before, &after, "devices").into_iter().map(|device| format!("{short} stops on {device}")));
        }
        (ACCOUNT, Some(_), None) => out.push("its keys and tokens stop working".into()),
        (ACCOUNT, Some(before), Some(after)) => {
            for (what, gone) in [("key", lost(before, after, "keys")), ("token", lost(before, after, "tokens"))] {
                out.extend(gone.into_iter().map(|name| format!("{what} {name} stops working")));
            }
        }
        (ADMINISTRATORS, _, Some(after)) => {
            let empty = Spec::new();
            let before = before.unwrap_or(&empty);
            let new = lost(after, before, "accounts").into_iter();
            out.extend(
                new.map(|name| format!("{name} becomes an administrator, once every cloud has seen the change")),
            );
            let gone = lost(before, after, "accounts").into_iter();
            out.extend(gone.map(|name| format!("{name} is no longer an administrator")));
        }
        _ => {}
    }
    out
}

/// Members of a list, or names of a map, that are in one and not in the other.
fn lost(one: &Spec, other: &Spec, field: &str) -> Vec<String> {
    let names = |spec: &Spec| match spec.get(field) {
        Some(Value::Array(list)) => list.iter().map(text).collect(),
        Some(Value::Object(members)) => members.keys().cloned().collect(),
        _ => Vec::new(),
    };
    let kept = names(other);
    names(one).into_iter().filter(|name| !kept.contains(name)).collect()
}

/// Fields and the members of maps in them (`rights.shop`), by name.
pub fn flat(spec: &Spec) -> BTreeMap<String, Value> {
    let mut out = BTreeMap::new();
    for (name, value) in spec {
        match value {
            Value::Object(members) if !members.is_empty() => {
                out.extend(members.iter().map(|(inner, value)| (format!("{name}.{inner}"), value.clone())));
            }
            _ => drop(out.insert(name.clone(), value.clone())),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declared::file::parse;

    fn stored_in(text: &str) -> Result<Spec, Wrong> {
        stored(&parse(text).unwrap()[0])
    }

    #[test]
    fn friendly_spellings_become_the_stored_ones() {
        let role = stored_in("[[roles]]\nname = \"a/b\"\nlease = \"1m30s\"\n").unwrap();
        assert_eq!(Value::Object(role), json!({"leaseMs": 90_000}));
        for name in ["max_pending", "max-pending", "maxPending"] {
            let tenant = stored_in(&format!("[[tenant]]\nname = \"a\"\n{name} = 5\n")).unwrap();
            assert_eq!(Value::Object(tenant), json!({"maxPending": 5}));
        }
        let account = "[[account]]\nname = \"a\"\ntokens.ci = { hash = \"00\", expires = 1970-01-01T00:00:01Z }\n";
        assert_eq!(stored_in(account).unwrap()["tokens"]["ci"]["expires"], json!(1_000));
        let twice = stored_in("[[role]]\nname = \"a/b\"\nlease = \"1s\"\nleaseMs = 5\n").unwrap_err();
        assert!(twice.why.contains("two spellings"), "{twice:?}");
        let wrong = stored_in("[[role]]\nname = \"a/b\"\nlease = \"soon\"\n").unwrap_err();
        assert_eq!(wrong.line, 3);
    }

    #[test]
    fn fields_are_shown_as_files_write_them() {
        let shown = |name, value| written(ROLE, name, &value);
        assert_eq!(shown("leaseMs", json!(1_500)), ("lease".into(), "1.5s".into()));
        assert_eq!(shown("maxPending", json!(5)), ("max_pending".into(), "5".into()));
        assert_eq!(shown("rights.Shop", json!(["a", "b"])), ("rights.Shop".into(), "a, b".into()));
    }

    #[test]
    fn defaults_and_what_is_made_are_whole_specs() {
        for kind in [TENANT, ROLE, AGENT, ACCOUNT] {
            let spec = defaults(kind);
            let missing = to_be_made(kind, &spec);
            let settled = settled_without(kind, spec.clone(), &missing).expect(kind);
            assert!(spec.iter().all(|(name, value)| settled.get(name) == Some(value)), "{kind}: {settled:?}");
            assert!(missing.iter().all(|name| !settled.contains_key(*name)));
        }
    }
}
