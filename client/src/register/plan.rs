//! The planner of the command line, the proxy and the dashboard. An [`Edit`] starts from an object that a quorum of
//! clouds returned. Both the plan that the user sees and the change that is signed are computed from it.
//!
//! Before it shows a plan, each of them passes every edit through [`Client::guard_edit`] and [`Client::edit_losses`].

mod env;
mod guards;
mod losses;

pub use guards::{Guarded, PRICING_STOPPED, PRICING_SWITCH, rolled_back};
pub use losses::{LOSES, Losses};

use crate::connection::agreed::Agreed;
use crate::connection::client::{Client, Route};
use crate::connection::error::{Error, Problem};
use crate::register::objects::{Author, Draft};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::to_raw_value;
use std::collections::BTreeMap;
use tercet_api::dry_runs::DryRunRequest;
use tercet_api::kinds::{self, Spec};
use tercet_api::objects::{ChangeAnswer, Object};
use tercet_core::agents::AGENT;
use tercet_core::canonical::canonicalise;
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::register::change::Operation;
use tercet_core::register::objects::version_hash;

/// The change of one object.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Edit {
    /// The object's kind and name.
    pub id: ObjectId,
    /// The latest version, also if it is a deletion; `None` if the object never existed.
    pub before: Option<Agreed<Object>>,
    /// The new spec; `None` deletes the object.
    pub after: Option<Spec>,
}

/// What an [`Edit`] does to its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// The object has no spec now, because it never existed or was deleted.
    Create,
    /// The object exists, and gets the new spec.
    Change,
    /// The object is deleted. Its history stays.
    Delete,
}

/// A field that changes. A member of a map is a field of its own, such as `rights.shop`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Difference {
    /// The field's name in the spec, with a dot before the member of a map.
    pub field: String,
    /// The stored value; `None` if the edit adds the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The new value; `None` if the edit removes the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

impl Edit {
    /// An edit from the agreed object to a new spec. An `after` of `None` deletes the object.
    pub fn new(id: ObjectId, before: Option<Agreed<Object>>, after: Option<Spec>) -> Self {
        Self { id, before, after }
    }

    /// The spec that the object has now.
    pub fn held(&self) -> Option<Spec> {
        spec_of(self.before.as_deref())
    }

    /// Whether the new spec differs from the stored one.
    pub fn changes(&self) -> bool {
        self.held() != self.after
    }

    /// Classifies the edit, for a plan that a user reads.
    pub fn action(&self) -> Action {
        match (self.held(), &self.after) {
            (None, _) => Action::Create,
            (_, None) => Action::Delete,
            _ => Action::Change,
        }
    }

    /// The fields that the edit changes.
    pub fn differences(&self) -> Vec<Difference> {
        differences(self.held().as_ref(), self.after.as_ref())
    }

    /// Describes the consequences of this edit, for the reader of a plan.
    pub fn effects(&self) -> Vec<String> {
        let effects = |kind: &kinds::Kind| kind.effects(&self.id, self.held().as_ref(), self.after.as_ref());
        kinds::find(&self.id.kind).map(effects).unwrap_or_default()
    }

    /// Builds the operation to sign. Fails if a number is too large for other JSON readers, as in
    /// `memory = "16384TiB"`.
    pub fn operation(&self) -> Result<Operation, Error> {
        let invalid = |why: String| Error::Invalid(format!("{}: {why}", self.id));
        let spec = self.after.as_ref().map(to_raw_value).transpose().map_err(|error| invalid(error.to_string()))?;
        if let Some(spec) = &spec {
            canonicalise(spec.get().as_bytes()).map_err(|error| invalid(error.problem.to_string()))?;
        }
        let replaces = self.before.as_ref().map(|before| replaces(&self.id, before)).transpose()?;
        Ok(Operation { kind: self.id.kind.clone(), name: self.id.name.clone(), replaces, spec })
    }
}

/// The hash by which a change names the version that it replaces (PROTOCOL.md, section 18). It is computed from the spec that was read,
/// and not copied from the node, so the register refuses a change that was planned on any other spec.
pub fn replaces(id: &ObjectId, before: &Agreed<Object>) -> Result<Hash, Error> {
    let spec = before.spec.as_ref().map(|spec| canonicalise(spec.to_string().as_bytes())).transpose();
    let spec = spec.map_err(|error| Error::Invalid(format!("cannot read the stored {id}: {error}")))?;
    Ok(version_hash(id, before.version, spec.as_deref()))
}

/// An object's spec in the form in which two specs of the same meaning are equal; `None` if it is deleted.
pub fn spec_of(object: Option<&Object>) -> Option<Spec> {
    let object = object?;
    let Some(Value::Object(spec)) = &object.spec else { return None };
    // Fall back to the raw spec: newer clouds may have fields that this program does not know.
    Some(kinds::find(&object.kind).and_then(|kind| kind.canonical(spec.clone()).ok()).unwrap_or_else(|| spec.clone()))
}

/// The fields that hold the credentials of an agent or a tenant. A rotation replaces them, perhaps because they have leaked.
pub fn credential_fields(kind: &str) -> &'static [&'static str] {
    match kind {
        AGENT => &["secret", "key"],
        "tenant" => &["keys"],
        _ => &[],
    }
}

/// The credentials in the spec of an agent or a tenant. Other kinds give none.
pub fn credentials(kind: &str, spec: &Spec) -> Vec<String> {
    let fields = credential_fields(kind).iter().filter_map(|field| spec.get(*field));
    let values = fields.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    values.filter_map(Value::as_str).map(str::to_ascii_lowercase).collect()
}

/// A credential in `after` that an earlier version of this agent or tenant had, and that was removed since. `versions` begins with the
/// latest one. A deleted object may return with its last credentials.
pub fn removed_credential(after: &Spec, versions: &[Object]) -> Option<String> {
    let kind = &versions.first()?.kind;
    let mut held = versions.iter().filter_map(|version| Some(credentials(kind, version.spec.as_ref()?.as_object()?)));
    let (current, former) = (held.next()?, Vec::from_iter(held.flatten()));
    credentials(kind, after).into_iter().find(|it| former.contains(it) && !current.contains(it))
}

/// If `after` would restore a [`removed_credential`], replaces its credentials with the current ones. Returns whether
/// it did.
pub fn keep_credentials(after: &mut Spec, versions: &[Object]) -> bool {
    let latest = versions.iter().find(|version| version.spec.is_some());
    let Some(latest) = latest.filter(|_| removed_credential(after, versions).is_some()) else { return false };
    for field in credential_fields(&latest.kind) {
        match latest.spec.as_ref().and_then(|spec| spec.get(*field)) {
            Some(value) => after.insert((*field).to_owned(), value.clone()),
            None => after.remove(*field),
        };
    }
    true
}

/// Lists the fields that differ between two specs.
pub fn differences(before: Option<&Spec>, after: Option<&Spec>) -> Vec<Difference> {
    let (before, mut after) = (before.map(flat).unwrap_or_default(), after.map(flat).unwrap_or_default());
    let mut out: Vec<Difference> = before
        .into_iter()
        .map(|(field, before)| Difference { after: after.remove(&field), before: Some(before), field })
        .filter(|difference| difference.before != difference.after)
        .collect();
    out.extend(after.into_iter().map(|(field, after)| Difference { field, before: None, after: Some(after) }));
    out.sort_by(|a, b| a.field.cmp(&b.field));
    out
}

/// Flattens a spec by one level: each member of a map becomes a field of its own, such as `rights.shop`.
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

#[doc(hidden)]
impl Client {
    /// Dry-runs the edits, and returns the reason if a quorum of clouds would refuse them. Nothing is signed. Nodes too
    /// old for a dry run refuse nothing.
    pub async fn check_edits(&self, author: &Author, edits: &[Edit]) -> Result<Option<Problem>, Error> {
        let request = DryRunRequest::new(Some(author.public()), vec![operations(edits)?]);
        Ok(self.dry_run_refusals(&request).await?.pop().map(|it| it.problem))
    }

    /// Signs the edits as one change, and waits as [`Client::change`] does.
    pub async fn apply_edits(&self, author: &Author, edits: &[Edit], why: &str) -> Result<ChangeAnswer, Error> {
        let (operations, after) = (operations(edits)?, *self.agreed_height().await?);
        self.change(&Route::Any, author, Draft { after, operations, why: why.to_owned(), ..Draft::default() }).await
    }
}

fn operations(edits: &[Edit]) -> Result<Vec<Operation>, Error> {
    edits.iter().map(Edit::operation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::agreed::tests::genesis;
    use serde_json::json;
    use tercet_core::register::objects::Object as Stored;
    use tercet_core::time::WallMillis;

    #[test]
    fn a_change_names_the_spec_that_was_read_and_not_the_hash_that_came_with_it() {
        let (id, spec) = (ObjectId::new("service", "shop/web"), br#"{"image":"web:1","tier":"gold"}"#.to_vec());
        let stored =
            Stored { version: 3, spec: Some(spec), change: Hash([0; 32]), height: 1, time: WallMillis(0), by: None };
        let (hash, genesis) = (stored.hash(&id), genesis());
        let replaced = |image: &str| {
            let read = json!({ "kind": id.kind, "name": id.name, "version": 3, "hash": hash, "change": hash, "height": 1,
                "time": 0, "spec": { "tier": "gold", "image": image } });
            let read: Object = serde_json::from_value(read).unwrap();
            let before = Agreed::among(&genesis, genesis.clouds().map(|cloud| (cloud, read.clone())));
            Edit::new(id.clone(), before, None).operation().unwrap().replaces.unwrap()
        };
        assert_eq!(replaced("web:1"), hash);
        assert_ne!(replaced("chosen:1"), hash);
    }
}
