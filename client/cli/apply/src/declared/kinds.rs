//! Reads and shows objects with the descriptors in [`tercet_api::kinds`]. A kind that this program does not know is passed on
//! unchanged, and the clouds validate it.

use super::file::{Entry, Wrong};
use serde_json::Value;
use tercet_api::kinds::{Scope, Spec, find, known, text};
use tercet_core::quote::Command;
use tercet_core::quote::escape;
use tercet_core::secrets::SECRET;
use tercet_core::traffic::{RecordSpec, ZONE};
use tercet_dns::Zone;

pub const TENANT: &str = "tenant";
pub const ROLE: &str = "role";
pub const AGENT: &str = "agent";

/// `tenants`, `Tenant` and `tenant` are one kind.
pub fn kind_of(text: &str) -> String {
    let unknown = || text.strip_suffix('s').unwrap_or(text).to_lowercase().replace('_', "-");
    find(text).map_or_else(unknown, |kind| kind.name.to_owned())
}

/// Whether objects of this kind are named with their tenant.
pub fn is_in_tenant(kind: &str) -> bool {
    find(kind).is_some_and(|kind| kind.scope == Scope::Tenant)
}

/// The name of the only object of a kind.
pub fn only_name(kind: &str) -> Option<&'static str> {
    if let Scope::Single(name) = find(kind)?.scope { Some(name) } else { None }
}

/// The spec of an entry that has no stored object, for commands that work offline. An unknown kind is refused.
pub fn stored(entry: &Entry) -> Result<Spec, Wrong> {
    known(&entry.id.kind).map_err(|why| Wrong::new(entry.line, why))?;
    Ok(merged(entry, None)?.0)
}

/// The spec that an entry asks for, and the fields that still have to be generated.
pub fn merged(entry: &Entry, held: Option<Spec>) -> Result<(Spec, Vec<&'static str>), Wrong> {
    // An exported secret has only its `value_id`.
    if entry.id.kind == SECRET && !entry.fields.keys().any(|name| ["value_id", "valueId"].contains(&name.as_str())) {
        let set = Command::new("tercet secret set").arg(&entry.id.name).words("--file -");
        let why = format!("a file cannot hold a secret; set it with `{set}`");
        return Err(Wrong::new(entry.line, why));
    }
    let given = given(entry)?;
    let Some(kind) = find(&entry.id.kind) else {
        return Ok((held.into_iter().flatten().chain(given).collect(), Vec::new()));
    };
    let merged = kind.merge_at(tercet::clock::now(), held, given).map_err(|why| {
        let name = why.split([':', '.', '[']).next().unwrap_or_default();
        Wrong::new(entry.fields.get(name).map_or(entry.line, |field| field.line), format!("{}: {why}", entry.id))
    })?;
    Ok((merged.spec, merged.to_generate))
}

/// The fields of an entry under their wire names.
fn given(entry: &Entry) -> Result<Spec, Wrong> {
    let (kind, mut spec, mut notes) = (find(&entry.id.kind), Spec::new(), Vec::new());
    for (name, field) in &entry.fields {
        let wrong = |why: String| Wrong::new(field.line, format!("{}: {why}", entry.id));
        let (wire, value) = match kind {
            Some(kind) => kind.read(name, &field.value, &mut notes).map_err(wrong)?,
            None => (name.clone(), field.value.clone()),
        };
        if entry.id.kind == ZONE && wire == "records" && !value.is_null() {
            check_records(&entry.id.name, &value).map_err(|why| wrong(format!("records: {why}")))?;
        }
        if spec.insert(wire, value).is_some() {
            return Err(wrong(format!("{name}: the field is written twice, in two spellings; remove one")));
        }
    }
    notes.iter().for_each(|note| tercet::tell!("{note}"));
    Ok(spec)
}

/// Nodes leave out a record that they cannot parse, so it is refused here. The descriptors do not depend on the DNS parser.
fn check_records(zone: &str, records: &Value) -> Result<(), String> {
    let read: Vec<RecordSpec> = serde_json::from_value(records.clone()).map_err(|error| error.to_string())?;
    Zone::check_records(zone, read.into_iter().map(|it| (it.name_in(zone), it.r#type, it.value)))
}

/// A field as a file would have it: its name, and its value as text.
pub fn written(kind: &str, name: &str, value: &Value) -> (String, String) {
    find(kind).map_or_else(|| (escape(name).into_owned(), text(value)), |kind| kind.show(name, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declared::file::parse;
    use serde_json::json;

    fn stored_in(text: &str) -> Result<Spec, Wrong> {
        given(&parse(text).unwrap()[0])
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
    fn a_new_tenant_has_the_limit_that_the_library_gives_it() {
        let spec = stored(&parse("tenant = [{ name = 'a' }]").unwrap()[0]).unwrap();
        assert_eq!(spec["maxPending"], tercet::tenants::DEFAULT_MAX_PENDING);
    }
}
