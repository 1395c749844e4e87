//! `--set` and `--prune`. A `set` object lists what was applied under its name. Pruning deletes, with the user's own rights, the
//! members that the files no longer have, and unsets the fields that they no longer state.

use super::file::{Entry, Field, Wrong};
use super::kinds::TENANT;
use super::plan::Step;
use super::sources::place;
use super::{AccountArgs, Cluster, Plan, accounts, adopt::Left};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tercet::Agreed;
use tercet::objects::key_path;
use tercet::plan::{Action, Edit};
use tercet::terminal::grouped;
use tercet_api::kinds::{Spec, Type, find};
use tercet_api::objects::{MAX_OBJECTS, Object};
use tercet_cli_kit::exit::Failure;
use tercet_core::accounts::{ACCOUNT, ADMINISTRATORS};
use tercet_core::billing::CUSTOMER;
use tercet_core::declared::{Needs, ObjectId, Writers};
use tercet_core::ids::TenantId;
use tercet_core::register::motion;
use tercet_core::secrets::SECRET;
use tercet_core::services::kind::{MOVE, PLACEMENT, ROLLOUT, SERVICE};
use tercet_core::sets::{Fields, SET, SetSpec};
use tercet_core::tenants::SEED;
use tercet_core::wire::sha256;

/// Kinds that are never members of a set.
const NEVER_PRUNED: [&str; 5] = [SEED, TENANT, ADMINISTRATORS, SECRET, SET];

/// The facts that decide whether a former member of a set may be deleted.
struct Guards {
    set: ObjectId,
    is_administrator: bool,
    administrators: Vec<String>,
    other_sets: Vec<(String, SetSpec)>,
}

impl Cluster<'_> {
    /// Adds the steps that record the entries as members of a set, and with `prune` those that delete its former members.
    pub(super) async fn add_set(
        &self,
        plan: &mut Plan,
        entries: &[Entry],
        name: &str,
        prune: bool,
        account: &AccountArgs,
    ) -> Result<(), Failure> {
        let administrators = self.administrators().await?.iter().map(ToString::to_string).collect::<Vec<_>>();
        let is_administrator = self.is_administrator(account, &administrators).await?;
        let id = set_id(name, entries, is_administrator)?;
        let sets = self.client.agreed_objects(SET, true).await?;
        let (own, others): (Vec<_>, Vec<_>) = sets.into_iter().partition(|set| set.name == id.name);
        let (before, other_sets) =
            (own.into_iter().next(), others.iter().map(|set| Ok((set.name.clone(), members(set)?))));
        let other_sets = other_sets.collect::<Result<_, Failure>>()?;
        let guards = Guards { set: id.clone(), is_administrator, administrators, other_sets };

        let is_member = |id: &ObjectId| !NEVER_PRUNED.contains(&id.kind.as_str());
        let mut wanted: BTreeSet<ObjectId> = entries.iter().map(|entry| entry.id.clone()).filter(is_member).collect();
        let listed = before.as_deref().map(members).transpose()?.unwrap_or_default();
        let in_files = BTreeMap::from_iter(entries.iter().map(|entry| (&entry.id, stated(entry))));
        if prune {
            let shortened = Vec::from_iter(entries.iter().filter_map(|entry| with_unset_fields(entry, &listed)));
            self.unset_fields(plan, shortened, before.as_ref().map_or(0, |set| set.height)).await?;
        }

        let former: Vec<ObjectId> = listed.ids().filter(|id| is_member(id) && !wanted.contains(id)).collect();
        // The set is written whenever a member is created, so that `is_another` can compare heights.
        let creates = plan.steps.iter().any(|step| wanted.contains(&step.id) && step.action() == Action::Create);
        let (mut kept, mut pruned) = (0, Vec::new());
        for (id, object) in former.iter().zip(self.objects_of(&former.iter().collect::<Vec<_>>()).await?) {
            let Some(object) = object.filter(|object| object.spec.is_some()) else { continue };
            if self.is_another(id, &object, before.as_ref().map_or(0, |set| set.height)).await? {
                continue;
            }
            if !prune {
                kept += u64::from(wanted.insert(id.clone()));
            } else if let Some(why) = guards.reason_to_keep(id, &object) {
                plan.left.get_or_insert_default().push(Left { id: id.clone(), why });
            } else {
                pruned.push((id, object));
            }
        }
        let occupied = self.occupied(&pruned).await?;
        for (id, object) in pruned {
            if occupied.contains(id) {
                wanted.insert(id.clone());
                let why = "a pruned service still uses it; prune again once that service has stopped".into();
                plan.left.get_or_insert_default().push(Left { id: id.clone(), why });
            } else {
                plan.steps.extend(Step::to(object, None));
            }
        }
        if kept > 0 {
            tercet::tell!("note: {id} has {} more than these files; --prune deletes them", grouped(kept));
        }

        // Without pruning, a field stays listed, so that a later run still unsets it.
        let fields = |id: &ObjectId| {
            let earlier = listed.stated(id).filter(|_| !prune || !in_files.contains_key(id));
            Fields::from_iter(in_files.get(id).into_iter().chain(earlier).flatten().cloned())
        };
        let after: SetSpec = wanted.iter().map(|id| (id.clone(), fields(id))).collect();
        if creates || after != listed {
            plan.steps.push(Edit::new(id, before, json!(after).as_object().cloned()).into());
        }
        Ok(())
    }

    /// Plans these entries again, each of which unsets the fields that come with it.
    async fn unset_fields(
        &self,
        plan: &mut Plan,
        entries: Vec<(Entry, Fields)>,
        set_height: u64,
    ) -> Result<(), Failure> {
        let objects = self.objects_of(&Vec::from_iter(entries.iter().map(|(entry, _)| &entry.id))).await?;
        let mut steps = BTreeMap::new();
        for ((entry, unset), object) in entries.into_iter().zip(objects) {
            let Some(object) = object.filter(|object| object.spec.is_some()) else { continue };
            if self.is_another(&entry.id, &object, set_height).await? {
                continue;
            }

            let refuse = |wrong: Wrong| Failure::new(wrong.code, place(plan.file.as_ref(), wrong.line, &wrong.why));
            let Some(mut step) = Step::put(&entry, Some(object)).map_err(refuse)? else { continue };
            let is_loss = |field: &&String| entry.id.kind == CUSTOMER || ["keys", "tokens"].contains(&field.as_str());
            step.unset = unset.iter().filter(is_loss).cloned().collect();
            steps.insert(entry.id, step);
        }

        for step in &mut plan.steps {
            if let Some(again) = steps.remove(&step.id) {
                *step = again;
            }
        }
        plan.unchanged -= steps.len();
        plan.steps.extend(steps.into_values());
        Ok(())
    }

    /// The devices of the pruned services, and what the pruned ones among them refer to. The clouds release a device only after its
    /// service is deleted, so one change cannot delete both.
    async fn occupied(&self, pruned: &[(&ObjectId, Agreed<Object>)]) -> Result<BTreeSet<ObjectId>, Failure> {
        let needed = |id: &ObjectId, object: &Object| object.spec.as_ref().map(|spec| needs(id, spec).objects);
        let services = pruned.iter().filter(|(id, _)| id.kind == SERVICE);
        let mut holders: BTreeSet<ObjectId> =
            services.flat_map(|(id, _)| [PLACEMENT, MOVE, ROLLOUT].map(|kind| ObjectId::new(kind, &id.name))).collect();
        holders.retain(|holder| pruned.iter().all(|(id, _)| *id != holder));
        let objects = self.objects_of(&holders.iter().collect::<Vec<_>>()).await?;
        let devices: BTreeSet<ObjectId> =
            holders.iter().zip(objects).filter_map(|(id, object)| needed(id, object.as_deref()?)).flatten().collect();
        let staying = pruned.iter().filter(|(id, _)| devices.contains(*id));
        let agents: BTreeSet<ObjectId> = staying.filter_map(|(id, object)| needed(id, object)).flatten().collect();
        Ok(&devices | &agents)
    }

    /// Whether the caller is a cluster administrator, judged by the key, or by the token if there is no key. The
    /// cluster's token belongs to no account.
    async fn is_administrator(&self, args: &AccountArgs, administrators: &[String]) -> Result<bool, Failure> {
        let is_listed = |known: accounts::Known| administrators.contains(&known.id.to_string());
        if key_path(&self.context, args.account_key.as_deref()).exists() {
            return Ok(self.owner(&args.author(&self.context)?.public()).await?.is_none_or(is_listed));
        }
        let hash = sha256(self.context.token()?.as_bytes());
        let has_token = |known: &accounts::Known| known.account.tokens.values().any(|token| token.hash == hash);
        Ok(self.accounts().await?.into_iter().find(has_token).is_none_or(is_listed))
    }

    /// Whether the member was deleted after the set was written, so that this is a different object with the same name.
    async fn is_another(&self, id: &ObjectId, object: &Object, set_height: u64) -> Result<bool, Failure> {
        if object.height <= set_height {
            return Ok(false);
        }
        let versions = self.client.agreed_history(id, MAX_OBJECTS).await?;
        Ok(versions.iter().any(|version| version.height > set_height && version.spec.is_none()))
    }
}

impl Guards {
    fn reason_to_keep(&self, id: &ObjectId, object: &Object) -> Option<String> {
        let needs = needs(id, object.spec.as_ref()?);
        let is_member = |set: &SetSpec| set.members.get(&id.kind).is_some_and(|names| names.contains(&id.name));
        let set_tenant = self.set.in_tenant().ok().map(|(tenant, _)| tenant);
        // A tenant's administrator can edit the tenant's sets, and must not be able to trick a more privileged user
        // into pruning other objects.
        let is_foreign = match (&set_tenant, &needs.tenant) {
            (Some(own), Some(tenant)) => own != tenant,
            (Some(_), None) => self.is_administrator,
            (None, _) => false,
        };
        if needs.writers == Writers::Clouds || object.by.as_ref().is_some_and(|by| by.as_str() == motion::BY) {
            Some("the clouds wrote it".into())
        } else if id.kind == ACCOUNT && self.administrators.contains(&id.name) {
            Some("it is an administrator".into())
        } else if let Some((other, _)) = self.other_sets.iter().find(|(_, set)| is_member(set)) {
            Some(format!("it is also in set {other}"))
        } else {
            is_foreign.then(|| format!("it does not belong to the tenant of {}; use `tercet delete`", self.set))
        }
    }
}

/// Returns a set's id. Unless the caller is a cluster administrator, the set belongs to a tenant: the one in its name,
/// or else that of the files.
fn set_id(name: &str, entries: &[Entry], is_administrator: bool) -> Result<ObjectId, Failure> {
    let name = name.trim().to_lowercase();
    if is_administrator || name.contains('/') {
        return Ok(ObjectId::new(SET, name));
    }
    let tenant_of = |id: &ObjectId| match id.kind == TENANT {
        true => TenantId::new(&id.name).ok(),
        false => id.in_tenant().ok().map(|(tenant, _)| tenant),
    };
    let tenants: BTreeSet<TenantId> = entries.iter().filter_map(|entry| tenant_of(&entry.id)).collect();
    match tenants.first().filter(|_| tenants.len() == 1) {
        Some(tenant) => Ok(ObjectId::new(SET, format!("{tenant}/{name}"))),
        None => Err(Failure::usage(format!("the files do not belong to one tenant; write --set TENANT/{name}"))),
    }
}

/// The fields that an entry names, in the descriptor's spelling.
fn stated(entry: &Entry) -> Fields {
    let field = |name: &String| find(&entry.id.kind)?.field(name).ok();
    entry.fields.keys().filter_map(field).map(|field| field.name.to_owned()).collect()
}

/// If the set's files no longer state some fields of an entry: an entry that unsets them, and their names.
fn with_unset_fields(entry: &Entry, listed: &SetSpec) -> Option<(Entry, Fields)> {
    let (kind, mut entry, mut unset) = (find(&entry.id.kind)?, entry.clone(), Fields::new());
    for name in listed.stated(&entry.id)? - &stated(&entry) {
        let value = match kind.field(&name) {
            Ok(field) if field.is_generated && matches!(field.ty, Type::List(_)) => json!([]),
            Ok(field) if !field.is_generated && !field.is_required => Value::Null,
            // An object cannot be without the others.
            _ => continue,
        };
        entry.fields.insert(name.clone(), Field { line: entry.line, value });
        unset.insert(name);
    }
    (!unset.is_empty()).then_some((entry, unset))
}

fn members(set: &Object) -> Result<SetSpec, Failure> {
    if set.spec.is_some() { accounts::read(set) } else { Ok(SetSpec::default()) }
}

fn needs(id: &ObjectId, spec: &Value) -> Needs {
    tercet_core::needs_of(id, spec.to_string().as_bytes()).and_then(Result::ok).unwrap_or_default()
}

/// Whether a saved object is of a kind that the clouds' controllers write, or may write.
pub(super) fn is_by_clouds(entry: &Entry) -> bool {
    let given = entry.fields.iter().filter(|(_, field)| !field.value.is_null());
    let spec: Spec = given.map(|(name, field)| (name.clone(), field.value.clone())).collect();
    match tercet_core::needs_of(&entry.id, Value::from(spec).to_string().as_bytes()) {
        Some(Ok(needs)) => matches!(needs.writers, Writers::Clouds | Writers::AdministratorsOrClouds),
        // The kind or a field is newer than this program, so only the version's author tells.
        _ => entry.saved.as_ref().is_some_and(|saved| saved.is_by_clouds),
    }
}
