//! Turns the objects that a program wants into one signed change. Fields are read as `tercet apply` reads them, and laid over the stored
//! object as a quorum of clouds reports it: otherwise one cloud could slip its own fields under the user's signature.

use crate::cluster::{AT_ONCE, Cluster};
use crate::error::Failure;
use futures::stream::{StreamExt, TryStreamExt, iter};
use serde::Serialize;
use tercet::plan::{Action, Edit, Guarded, LOSES, spec_of};
use tercet::{Agreed, Error};
use tercet_api::kinds::{self, Kind, Scope, Spec};
use tercet_api::objects::{ChangeAnswer, Object, Standing};
use tercet_core::accounts::ADMINISTRATORS;
use tercet_core::declared::ObjectId;
use tercet_core::leases::Asked;
use tercet_core::register::MAX_OPERATIONS;
use tercet_core::rejection::Code;
use tercet_core::secrets::SECRET;
use tercet_core::traffic::{RecordSpec, ZONE};
use utoipa::ToSchema;

/// How often a change is planned again because somebody else changed one of its objects first.
pub const ATTEMPTS: usize = 5;

/// An object as the program wants it.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub id: ObjectId,
    /// The fields to set, as files write them. `None` deletes the object.
    pub fields: Option<Spec>,
    /// Change it only if it is at this version; 0 stands for an object that does not exist.
    pub version: Option<u64>,
}

/// One object that changes.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ObjectChange)]
pub struct Step {
    pub kind: String,
    pub name: String,
    action: &'static str,
    #[schema(value_type = Option<BTreeMap<String, serde_json::Value>>)]
    before: Option<Spec>,
    #[schema(value_type = Option<BTreeMap<String, serde_json::Value>>)]
    pub after: Option<Spec>,
    effects: Vec<String>,
    /// Those of the effects that lose data or money.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    losses: Vec<String>,
    #[serde(skip)]
    edit: Edit,
}

/// The answer to a change.
#[derive(Debug, Serialize, ToSchema)]
pub struct Applied {
    changes: Vec<Step>,
    /// True if nothing was sent, because only the plan was asked for.
    planned: bool,
    /// Absent if nothing was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<ChangeAnswer>,
    /// Says where a guard has kept a field as it was.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// How a change is made.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mode {
    /// The clouds only judge it.
    pub is_plan: bool,
    /// It goes on even if it loses data or money.
    pub accepts_loss: bool,
}

impl Step {
    /// `None` if the object is as wanted already. That is checked before the version, so that a retry succeeds.
    pub fn new(wanted: &Wanted, stored: Option<&Agreed<Object>>) -> Result<Option<Self>, Failure> {
        let Wanted { id, fields, version } = wanted;
        let kind = writable(&id.kind)?;
        let before = spec_of(stored.map(|it| &**it));
        let after = fields.as_ref().map(|fields| merge(kind, id, before.clone(), fields)).transpose();
        let after = after.map_err(|why| Failure::invalid(format!("{id}: {why}")))?;
        if before == after {
            return Ok(None);
        }
        let current = stored.filter(|_| before.is_some()).map_or(0, |it| it.version);
        if let Some(version) = version.filter(|version| *version != current) {
            let detail = format!("{id} is at version {current}, not {version}; read it again");
            return Err(Failure::new(Code::ChangeConflict, detail).with("version", current));
        }
        let edit = Edit::new(id.clone(), stored.cloned(), after.clone());
        let action = match edit.action() {
            Action::Create => "create",
            Action::Change => "update",
            Action::Delete => "delete",
        };
        Ok(Some(Self {
            kind: id.kind.clone(),
            name: id.name.clone(),
            action,
            before,
            after,
            effects: edit.effects(),
            losses: Vec::new(),
            edit,
        }))
    }
}

/// Kinds that hold credentials are left to the CLI, which writes key files. It also keeps a program from giving itself lasting access.
fn writable(kind: &str) -> Result<&'static Kind, Failure> {
    let kind = kinds::known(kind).map_err(Failure::invalid)?;
    if kind.fields.iter().any(|field| field.is_generated) || [SECRET, ADMINISTRATORS].contains(&kind.name) {
        let command = if kind.name == SECRET { "`tercet secret set`" } else { "`tercet apply`" };
        let detail =
            format!("objects of kind {} hold credentials, so the proxy does not change them; use {command}", kind.name);
        return Err(Failure::new(Code::Forbidden, detail));
    }
    Ok(kind)
}

fn merge(kind: &Kind, id: &ObjectId, stored: Option<Spec>, fields: &Spec) -> Result<Spec, String> {
    let mut given = Spec::new();
    for (name, value) in fields {
        let (wire, value) = kind.read(name, value, &mut Vec::new())?;
        if given.insert(wire, value).is_some() {
            return Err(format!("{name}: the field is written twice, in two spellings; remove one"));
        }
    }
    if let Some(records) = given.get("records").filter(|records| kind.name == ZONE && !records.is_null()) {
        let records: Vec<RecordSpec> = serde_json::from_value(records.clone()).map_err(|error| error.to_string())?;
        let records = records.into_iter().map(|it| (it.name_in(&id.name), it.r#type, it.value));
        tercet_dns::Zone::check_records(&id.name, records).map_err(|why| format!("records: {why}"))?;
    }
    Ok(kind.merge_at(tercet::clock::now(), stored, given)?.spec)
}

impl Cluster {
    /// An object as a program names it. A tenant's object without `TENANT/` belongs to the context's tenant.
    pub fn object_id(&self, kind: &str, name: &str) -> Result<ObjectId, Failure> {
        let kind = kinds::known(kind).map_err(Failure::invalid)?;
        match &self.context.tenant {
            _ if matches!(name, "" | "." | "..") => Err(Failure::invalid(format!("this {} needs a name", kind.name))),
            Some(tenant) if kind.scope == Scope::Tenant && !name.contains('/') => {
                Ok(ObjectId::new(kind.name, format!("{tenant}/{name}")))
            }
            _ => Ok(ObjectId::new(kind.name, name)),
        }
    }

    /// The latest version of an object that a quorum agrees on, also if it is a deletion.
    pub async fn object(&self, id: &ObjectId) -> Result<Option<Agreed<Object>>, Failure> {
        Ok(self.client.agreed_object(id).await?)
    }

    pub async fn objects(&self, ids: &[ObjectId]) -> Result<Vec<Option<Agreed<Object>>>, Failure> {
        if ids.len() > MAX_OPERATIONS {
            let detail =
                format!("a change has at most {MAX_OPERATIONS} objects, and this one has {}; split it", ids.len());
            return Err(Failure::new(Code::TooLarge, detail));
        }
        let mut reads = Vec::new();
        for (at, id) in ids.iter().enumerate() {
            if ids[..at].contains(id) {
                return Err(Failure::invalid(format!("{id} is named twice; remove one of them")));
            }
            reads.push(self.object(id));
        }
        iter(reads).buffered(AT_ONCE).try_collect().await
    }

    /// Fails if this account may not delete an object that it does not see. The object may exist, so success would be false.
    pub async fn expect_deletable(&self, id: &ObjectId) -> Result<(), Failure> {
        match self.client.check_edits(&self.author()?, &[Edit::new(id.clone(), None, None)]).await? {
            Some(problem) if problem.code == Code::Forbidden.as_str() => Err(Error::Refused(Box::new(problem)).into()),
            _ => Ok(()),
        }
    }

    /// Passes the steps through the planner's guards, and marks their losses.
    async fn review(&self, steps: Vec<Step>, mode: Mode) -> Result<Applied, Failure> {
        let mut applied = Applied { changes: Vec::new(), planned: mode.is_plan, change: None, warnings: Vec::new() };
        for mut step in steps {
            match self.client.guard_edit(&mut step.edit, false).await? {
                Guarded::Allowed(warning) => applied.warnings.extend(warning),
                Guarded::Refused(why) => return Err(Failure::invalid(why)),
            }
            if !step.edit.changes() {
                continue;
            }

            let losses = self.client.edit_losses(&step.edit).await;
            if !mode.accepts_loss && !losses.all.is_empty() {
                let (id, all) = (&step.edit.id, losses.all.join("; "));
                let advice = "if that is intended, change it at /v1/objects with ?acceptLoss=true";
                let detail = format!("{id} {LOSES}, so nothing was changed: {all}; {advice}");
                return Err(Failure::invalid(detail).with("losses", losses.all));
            }

            step.after.clone_from(&step.edit.after);
            step.effects = [step.edit.effects(), losses.observed].concat();
            step.losses = losses.all;
            applied.changes.push(step);
        }
        Ok(applied)
    }

    /// Signs the steps as one change, and returns once a quorum has it in force.
    pub async fn change(&self, steps: Vec<Step>, why: &str, mode: Mode) -> Result<Applied, Failure> {
        let why = why.to_owned();
        Asked { why: Some(why.clone()).filter(|it| !it.is_empty()), ..Asked::default() }
            .check()
            .map_err(Failure::invalid)?;

        let mut applied = self.review(steps, mode).await?;
        let edits: Vec<Edit> = applied.changes.iter().map(|step| step.edit.clone()).collect();
        if edits.is_empty() {
            return Ok(applied);
        }
        if mode.is_plan {
            let refusal = self.client.check_edits(&self.author()?, &edits).await?;
            return refusal.map_or(Ok(applied), |problem| Err(Error::Refused(Box::new(problem)).into()));
        }
        let sent = self.client.apply_edits(&self.author()?, &edits, &why).await?;
        if sent.standing == Standing::Waiting {
            let detail = "the change was accepted, but no quorum of clouds has it in force yet; send the request again";
            return Err(Failure::new(Code::OutcomeUnknown, detail).with("change", sent.id));
        }
        applied.change = Some(sent);
        Ok(applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use tercet_core::certificate::TrustBundle;

    fn step(kind: &str, fields: Value, version: Option<u64>, stored: Option<&Step>) -> Result<Option<Step>, Failure> {
        let hash = "0".repeat(64);
        let stored = stored.map(|step| {
            json!({ "kind": kind, "name": "t/x", "version": 3, "hash": hash, "spec": step.after, "change": hash, "height": 1, "time": 0 })
        });
        let TrustBundle { genesis, .. } =
            serde_json::from_str(include_str!("../../../docs/vectors/trust.json")).unwrap();
        let stored: Option<Object> = stored.map(|it| serde_json::from_value(it).unwrap());
        let stored = stored.and_then(|it| Agreed::among(&genesis, genesis.clouds().map(|cloud| (cloud, it.clone()))));
        Step::new(
            &Wanted { id: ObjectId::new(kind, "t/x"), fields: fields.as_object().cloned(), version },
            stored.as_ref(),
        )
    }

    #[test]
    fn fields_are_laid_over_the_stored_ones_and_a_repeated_request_changes_nothing() {
        let created = step("queue", json!({ "home": "aws", "lease": "1m" }), Some(0), None).unwrap().unwrap();
        assert_eq!((created.action, &created.after.as_ref().unwrap()["leaseMs"]), ("create", &json!(60_000)));
        assert!(step("queue", json!({ "lease": "60s" }), Some(0), Some(&created)).unwrap().is_none());
        assert!(step("queue", json!({ "lease": "2m" }), Some(2), Some(&created)).unwrap_err().is(Code::ChangeConflict));
        let updated = step("queue", json!({ "lease": "2m" }), Some(3), Some(&created)).unwrap().unwrap();
        assert_eq!((updated.action, &updated.after.unwrap()["home"]), ("update", &json!("aws")));
        assert!(step("queue", Value::Null, None, None).unwrap().is_none());
    }

    #[test]
    fn credentials_cannot_be_changed() {
        for kind in ["tenant", "account", "agent", "secret", "administrators"] {
            assert!(step(kind, json!({}), None, None).unwrap_err().is(Code::Forbidden), "{kind}");
        }
    }
}
