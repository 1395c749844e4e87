//! One descriptor for each kind of declared object: its fields as files write them and as they are stored, its defaults, and the
//! effects that a plan describes. `tercet apply`, `explain`, `schema` and the OpenAPI document all read these descriptors.
//!
//! Each domain has one file here. `tests.rs` fails if a descriptor disagrees with the kind's Rust type.

mod alerts;
mod anchors;
mod backups;
mod billing;
mod bills;
mod cuts;
mod devices;
mod economics;
mod effects;
mod erasure;
mod field;
mod index;
mod invoices;
mod pricing;
mod queues;
mod roots;
mod schema;
mod sealing;
mod services;
mod sets;
mod snapshots;
mod tenants;
#[cfg(test)]
mod tests;
mod traffic;
pub mod units;
mod value;
mod values;

pub use billing::lowers_included;
pub use effects::Transition;
pub use field::{Field, Type};
pub use schema::file_schema;
pub use value::text;

use field::fold;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tercet_core::billing::Day;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::quote::{Command, escape};
use tercet_core::time::WallMillis;

/// The fields of an object, by their wire names.
pub type Spec = Map<String, Value>;

/// Every kind. A kind comes after those that it refers to, because a file that needs several changes is applied in this order.
pub fn all() -> impl Iterator<Item = &'static Kind> {
    let domains: &[&[Kind]] = &[
        tenants::KINDS,
        roots::KINDS,
        sealing::KINDS,
        devices::KINDS,
        services::KINDS,
        traffic::KINDS,
        queues::KINDS,
        values::KINDS,
        billing::KINDS,
        invoices::KINDS,
        erasure::KINDS,
        index::KINDS,
        bills::KINDS,
        economics::KINDS,
        cuts::KINDS,
        pricing::KINDS,
        alerts::KINDS,
        snapshots::KINDS,
        sets::KINDS,
        anchors::KINDS,
        backups::KINDS,
        // Last, because the author of a file may lose their rights by it.
        tenants::ADMINISTRATION,
    ];
    domains.iter().copied().flatten()
}

/// The kind of this name, in any letter case, singular or plural.
pub fn find(name: &str) -> Option<&'static Kind> {
    all().find(|kind| kind.name == name).or_else(|| {
        let singular = |name: &str| fold(name).trim_end_matches('s').to_owned();
        all().find(|kind| singular(kind.name) == singular(name))
    })
}

/// Like [`find`], with an error that suggests a spelling.
pub fn known(name: &str) -> Result<&'static Kind, String> {
    find(name).ok_or_else(|| {
        let advice = suggestion(name).unwrap_or_else(|| "`tercet explain` lists the kinds".into());
        format!("`{}` is not a kind of object; {advice}", escape(name))
    })
}

/// "did you mean ...?" for a mistyped kind.
pub fn suggestion(name: &str) -> Option<String> {
    field::did_you_mean(name, all().map(|kind| kind.name))
}

/// How the objects of a kind are named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// `NAME`.
    Cluster,
    /// `TENANT/NAME`.
    Tenant,
    /// `NAME` or `TENANT/NAME`.
    Either,
    /// There is one such object, and files may omit its name.
    Single(&'static str),
}

/// The descriptor of a kind.
#[derive(Debug)]
#[non_exhaustive]
pub struct Kind {
    pub name: &'static str,
    pub scope: Scope,
    pub help: &'static str,
    pub fields: &'static [Field],
    /// Only the clouds write such objects.
    pub is_by_clouds: bool,
    round_trip: fn(Spec) -> Result<Spec, String>,
    normalize: fn(&mut Spec),
    on_create: Option<&'static str>,
    on_delete: Option<&'static str>,
    on_change: fn(&Transition<'_>) -> Vec<String>,
    loses: fn(&Transition<'_>) -> Vec<String>,
}

/// The spec that a file asks for.
#[derive(Debug)]
#[non_exhaustive]
pub struct Merged {
    pub spec: Spec,
    /// The keys and secrets that `spec` lacks. They are generated when it is applied.
    pub to_generate: Vec<&'static str>,
}

impl Kind {
    /// `T` is the type that the register parses the spec into.
    const fn of<T: Serialize + DeserializeOwned>(name: &'static str, scope: Scope, help: &'static str) -> Self {
        Self {
            name,
            scope,
            help,
            fields: &[],
            is_by_clouds: false,
            round_trip: round_trip::<T>,
            normalize: |_| {},
            on_create: None,
            on_delete: None,
            on_change: |_| Vec::new(),
            loses: |_| Vec::new(),
        }
    }

    const fn fields(self, fields: &'static [Field]) -> Self {
        Self { fields, ..self }
    }

    const fn by_clouds(self) -> Self {
        Self { is_by_clouds: true, ..self }
    }

    /// Rewrites the fields that a file gives, after each has been read. A null unsets a field.
    const fn normalize(self, normalize: fn(&mut Spec)) -> Self {
        Self { normalize, ..self }
    }

    /// The effect of creating an object. `{name}` stands for its name without the tenant.
    const fn on_create(self, effect: &'static str) -> Self {
        Self { on_create: Some(effect), ..self }
    }

    const fn on_delete(self, effect: &'static str) -> Self {
        Self { on_delete: Some(effect), ..self }
    }

    /// Effects that depend on the fields. It is also called for a creation and a deletion.
    const fn on_change(self, on_change: fn(&Transition<'_>) -> Vec<String>) -> Self {
        Self { on_change, ..self }
    }

    /// The effects that lose data, whatever the cluster's state. It is also called for a creation and a deletion.
    const fn loses(self, loses: fn(&Transition<'_>) -> Vec<String>) -> Self {
        Self { loses, ..self }
    }

    /// The field at a path such as `declared.country`.
    pub fn field(&self, path: &str) -> Result<&'static Field, String> {
        let (first, rest) = path.split_once('.').map_or((path, None), |(first, rest)| (first, Some(rest)));
        let first = field::find(self.fields, first)?;
        rest.into_iter().flat_map(|rest| rest.split('.')).try_fold(first, |of, name| field::find(of.ty.fields(), name))
    }

    /// Converts one field of a file to its wire name and value. An empty string or a null unsets the field, and gives null. Remarks
    /// for the user are added to `notes`.
    pub fn read(&self, name: &str, value: &Value, notes: &mut Vec<String>) -> Result<(String, Value), String> {
        let field = field::find(self.fields, name)?;
        if !value::is_unset(value) {
            return Ok((field.wire(), value::read_field(field, name, value, "", notes)?));
        }
        match field.is_required || field.is_generated {
            true => Err(format!("{}: this field cannot be unset; give it a value, or leave it out", field.name)),
            false => Ok((field.wire(), Value::Null)),
        }
    }

    /// Like [`Kind::merge`], and also drops a stored `terms_from`, if the file changes terms without naming a day.
    pub fn merge_at(&self, now: WallMillis, mut stored: Option<Spec>, given: Spec) -> Result<Merged, String> {
        stored.iter_mut().for_each(|stored| billing::drop_leftover_day(stored, &given, Day::of(now)));
        self.merge(stored, given)
    }

    /// Lays the fields of a file over the stored spec, if there is one, and fills in defaults.
    pub fn merge(&self, stored: Option<Spec>, mut given: Spec) -> Result<Merged, String> {
        (self.normalize)(&mut given);
        let is_new = stored.is_none();
        let mut spec = stored.unwrap_or_default();
        spec.extend(given);
        spec.retain(|_, value| !value.is_null());
        let mut to_generate = Vec::new();
        for field in self.fields {
            let serde_json::map::Entry::Vacant(missing) = spec.entry(field.wire()) else { continue };
            if let Some(default) = field.default_value() {
                missing.insert(default);
            } else if field.is_generated && is_new {
                let stand_in = field.example.map_or_else(|| json!(Hash([0; 32])), Value::from);
                missing.insert(if matches!(field.ty, Type::List(_)) { json!([]) } else { stand_in });
                to_generate.push(field.name);
            } else if field.is_required {
                let explain = Command::new("tercet explain").arg(format!("{}.{}", self.name, field.name));
                return Err(format!("missing field `{}`; see `{explain}`", field.name));
            }
        }
        let mut spec = self.canonical(spec)?;
        spec.retain(|name, _| !to_generate.contains(&name.as_str()));
        Ok(Merged { spec, to_generate })
    }

    /// The form in which two specs of the same meaning are equal. It refuses a spec that the register could not parse.
    pub fn canonical(&self, spec: Spec) -> Result<Spec, String> {
        (self.round_trip)(spec).map_err(|why| match why.split_once(": ") {
            Some((path, why)) => format!("{}: {why}", self.show(path, &Value::Null).0),
            None => why,
        })
    }

    /// A stored field as a file would write it: its name, and its value as text. `path` may name a member, as in `rights.shop`.
    pub fn show(&self, path: &str, value: &Value) -> (String, String) {
        value::show(self.fields, path, value)
    }

    /// Replaces the wire names in a message from the register with the names that files use.
    pub fn in_file_terms(&self, message: &str) -> String {
        let name = |word: &str| self.fields.iter().find(|field| field.wire() == word).map(|field| field.name);
        let words = message.split_inclusive(|char: char| !char.is_ascii_alphanumeric());
        let renamed = words.map(|piece| {
            let (word, rest) = piece.split_at(piece.trim_end_matches(|char: char| !char.is_ascii_alphanumeric()).len());
            format!("{}{rest}", name(word).unwrap_or(word))
        });
        renamed.collect()
    }

    /// The consequences of a change, for the reader of a plan. `None` stands for an object that does not exist.
    pub fn effects(&self, id: &ObjectId, before: Option<&Spec>, after: Option<&Spec>) -> Vec<String> {
        let name = id.name.rsplit('/').next().unwrap_or_default();
        let fixed = match (before, after) {
            (None, Some(_)) => self.on_create,
            (Some(_), None) => self.on_delete,
            _ => None,
        };
        let fixed = fixed.map(|effect| effect.replace("{name}", name));
        let changed = (self.on_change)(&Transition { name, before, after });
        fixed.into_iter().chain(changed).chain(self.losses(id, before, after)).collect()
    }

    /// Those of the [`Kind::effects`] that lose data.
    pub fn losses(&self, id: &ObjectId, before: Option<&Spec>, after: Option<&Spec>) -> Vec<String> {
        let name = id.name.rsplit('/').next().unwrap_or_default();
        (self.loses)(&Transition { name, before, after })
    }
}

fn round_trip<T: Serialize + DeserializeOwned>(spec: Spec) -> Result<Spec, String> {
    let typed: T = serde_path_to_error::deserialize(Value::Object(spec)).map_err(|error| error.to_string())?;
    match serde_json::to_value(&typed) {
        Ok(Value::Object(spec)) => Ok(spec),
        _ => Err("it is not an object".into()),
    }
}
