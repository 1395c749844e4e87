//! Keeps a restore from bringing back what was revoked or erased after its backup. It compares the cluster folder's log with the
//! restored state, and signs the changes that are missing. Each node gets them as a file, and refuses clients until they are in force
//! (`http/src/restoring.rs`).

use super::create::write_json;
use super::{administrator, root_keys};
use anyhow::{Result, anyhow};
use serde_json::value::to_raw_value;
use serde_json::{Value, from_value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tercet_backup::revocations::{self, KINDS, Version};
use tercet_core::accounts::Account;
use tercet_core::declared::ObjectId;
use tercet_core::erasure::ERASURE;
use tercet_core::ids::{CloudId, RequestId};
use tercet_core::records::Records;
use tercet_core::register::change::{Change, Operation};
use tercet_core::register::{self, MAX_OPERATIONS, RULES};
use tercet_core::roots::{RootSignature, Roots};
use tercet_core::signature::SigningKey;
use tercet_core::state::State;
use tercet_core::tenants::TenantSpec;
use tercetd_host::config::{CloudSection, ClusterFile, REPEAT_FILE};
use tercetd_host::env::{Entropy, Os, WallClock};
use tercetd_host::keys::{self, files, make_signing_key};

/// What a restore does about the folder's log.
#[derive(Default)]
pub(super) struct Repetition {
    /// The signed changes, in order.
    requests: Vec<Value>,
    pub repeated: BTreeSet<ObjectId>,
    /// What the restored register would refuse, each with the reason.
    pub refused: Vec<String>,
}

/// The folder's account key, and the root keys at hand. Either an administrator's key or a quorum of root keys suffices.
pub(super) struct Signers {
    account: SigningKey,
    roots: Vec<(CloudId, SigningKey)>,
}

impl Signers {
    pub fn find(root: &Path, roots: &Roots, given: &[PathBuf]) -> Self {
        let find = |cloud: &CloudId| Some((cloud.clone(), root_keys::find(root, roots, cloud, given).ok()?));
        let account = root_keys::read(&root.join(administrator::KEY)).unwrap_or_else(|_| make_signing_key(&Os));
        Self { account, roots: roots.genesis().clouds().filter_map(find).collect() }
    }

    fn sign(&self, state: &State, operations: Vec<Operation>) -> Result<Change> {
        let mut nonce = RequestId([0; 16]);
        Os.fill(&mut nonce.0);
        let mut change = Change {
            after: state.register().head().results.height,
            key: self.account.public(),
            nonce,
            operations,
            roots: Vec::new(),
            why: "repeated after a restore".into(),
        };

        let message = change.root_message(&state.genesis().fed_id());
        for (cloud, key) in &self.roots {
            change.roots.push(RootSignature { cloud: cloud.clone(), signature: key.try_sign(&message)? });
        }

        // A dry run needs the canonical form.
        Change::read(&change.content()).map_err(|why| anyhow!(why))
    }
}

impl Repetition {
    pub fn plan(root: &Path, signers: &Signers, state: &State, records: &dyn Records) -> Result<Self> {
        let mut logged = Vec::from_iter(revocations::latest(root)?.into_values());
        logged.sort_by_key(|version| KINDS.iter().position(|kind| *kind == version.kind));

        let mut operations = Vec::new();
        for version in &logged {
            operations.extend(operations_for(version, state, records)?);
        }

        // Erasures may be many. Every other operation is a change of its own, so that its refusal holds up no other.
        let (erasures, others): (Vec<_>, Vec<_>) = operations.into_iter().partition(|it| it.kind == ERASURE);
        let batches = erasures.chunks(MAX_OPERATIONS / 2).chain(others.chunks(1));
        let changes = batches.map(|batch| signers.sign(state, batch.to_vec())).collect::<Result<Vec<_>>>()?;

        // Alternatives replace the same version, so the register accepts only the first that is possible.
        let refusals = state.dry_run(RULES, Os.now()).refusals(records, &changes)?;
        let mut plan = Self::default();
        for (change, _) in changes.iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none()) {
            plan.requests.push(administrator::request(state.genesis(), &signers.account, change, &[])?);
            plan.repeated.extend(change.operations.iter().map(Operation::id));
        }

        let mut handled = plan.repeated.clone();
        for (change, refusal) in changes.iter().zip(refusals) {
            let id = change.operations[0].id();
            plan.refused.extend(refusal.filter(|_| handled.insert(id.clone())).map(|why| format!("{id}: {why}")));
        }
        Ok(plan)
    }

    /// Keeps the changes for the renewal of each cloud.
    pub fn store(&self, file: &ClusterFile) -> Result<()> {
        for path in file.clouds.iter().map(|section| waiting_path(file, section)) {
            if self.requests.is_empty() { files::remove(&path)? } else { write_json(&path, &self.requests)? }
        }
        Ok(())
    }
}

fn waiting_path(file: &ClusterFile, section: &CloudSection) -> PathBuf {
    file.root().join(format!("{}.{REPEAT_FILE}", section.name))
}

/// Gives the nodes of a renewed cloud the changes of the restore that preceded the renewal, if there was one.
pub(super) fn hand_to_nodes(file: &ClusterFile, section: &CloudSection) -> Result<()> {
    let path = waiting_path(file, section);
    if !path.exists() {
        return Ok(());
    }

    let requests = std::fs::read(&path)?;
    for node in &section.nodes {
        keys::write_private(&file.data_dir(node).join(REPEAT_FILE), &requests)?;
    }
    Ok(files::remove(&path)?)
}

/// The alternative operations that repeat a logged version, best first. There are none if it takes nothing away from the backup.
fn operations_for(logged: &Version, state: &State, records: &dyn Records) -> Result<Vec<Operation>> {
    let id = logged.id();
    let stored = register::object(records, &id)?;
    if stored.as_ref().is_some_and(|stored| stored.time >= logged.time) {
        return Ok(Vec::new());
    }

    let specs = match stored.as_ref().and_then(|stored| stored.spec.as_deref()) {
        Some(held) => revoking(&id.kind, serde_json::from_slice(held)?, logged.spec.clone())?,
        None if erases_something(&id, state, records)? => Vec::from_iter(logged.spec.clone().map(Some)),
        None => Vec::new(),
    };

    let replaces = stored.map(|stored| stored.hash(&id));
    let operation = |spec: Option<Value>| {
        let spec = spec.as_ref().map(to_raw_value).transpose()?;
        Ok(Operation { kind: id.kind.clone(), name: id.name.clone(), replaces, spec })
    };
    specs.into_iter().map(operation).collect()
}

/// Whether an object that the backup lacks is an order to erase something that the backup has.
fn erases_something(id: &ObjectId, state: &State, records: &dyn Records) -> Result<bool> {
    let Ok((tenant, name)) = id.in_tenant() else { return Ok(false) };
    Ok(match id.kind.as_str() {
        ERASURE => state.record_of(records, &name.parse()?)?.is_some_and(|record| record.key.is_some()),
        "retention" => state.tenant(&tenant).is_some(),
        _ => false,
    })
}

/// The specs that revoke what `later` no longer gives, best first. `None` is a deletion. `later` may name objects that the backup
/// lacks, so where possible, the last alternative only takes away.
fn revoking(kind: &str, held: Value, later: Option<Value>) -> Result<Vec<Option<Value>>> {
    let or_narrowed = |narrowed: Value, is_less: bool| match is_less {
        true => vec![later.clone(), Some(narrowed)],
        false => Vec::new(),
    };

    Ok(match kind {
        "account" => {
            let held: Account = from_value(held)?;
            let narrowed = intersection(&held, &later.clone().map(from_value).transpose()?.unwrap_or_default());
            or_narrowed(json!(narrowed), narrowed != held || later.is_none())
        }
        "administrators" | "confirmers" => {
            let names = |spec: &Value| from_value::<BTreeSet<String>>(spec["accounts"].clone()).unwrap_or_default();
            let (held, kept) = (names(&held), later.as_ref().map(names).unwrap_or_default());
            or_narrowed(json!({ "accounts": &held & &kept }), !held.is_subset(&kept))
        }
        "tenant" => {
            let (held, later): (TenantSpec, TenantSpec) = (from_value(held)?, from_value(later.unwrap_or_default())?);
            let has_lost_key = held.keys.iter().any(|key| !later.keys.contains(key));
            Vec::from_iter(has_lost_key.then(|| Some(json!(TenantSpec { keys: later.keys, ..held }))))
        }
        // The backup lacks a new secret, so an agent whose credentials were replaced is deleted.
        "agent" => {
            let is_revoked =
                |field: &str| held.get(field).is_some_and(|it| later.as_ref().is_none_or(|l| l[field] != *it));
            Vec::from_iter((is_revoked("secret") || is_revoked("key")).then_some(None))
        }
        "secret" => Vec::from_iter(later.is_none().then_some(None)),
        // A retention that was lengthened since must not erase by its earlier period either.
        "retention" => Vec::from_iter((later.as_ref() != Some(&held)).then_some(later)),
        _ => Vec::new(),
    })
}

/// The keys, tokens and rights that both accounts have.
fn intersection(held: &Account, later: &Account) -> Account {
    let mut both = Account { keys: &held.keys & &later.keys, tokens: later.tokens.clone(), ..Account::default() };
    both.tokens.retain(|name, token| held.tokens.get(name).is_some_and(|held| held.hash == token.hash));

    for (target, right) in &held.rights {
        both.rights.extend(later.rights.get(target).map(|later| (target.clone(), *right.min(later))));
    }
    both
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_takes_something_away_is_repeated() {
        let account = |rights: Value| json!({ "keys": [], "rights": rights, "tokens": {} });
        let held = account(json!({ "shop": "operator", "bank": "viewer" }));
        let repeat = |later| revoking("account", held.clone(), later).unwrap();

        assert_eq!(repeat(Some(account(json!({ "shop": "tenant-admin", "bank": "viewer" })))), []);
        assert_eq!(repeat(None), [None, Some(account(json!({})))]);

        let moved = account(json!({ "shop": "viewer", "new": "viewer" }));
        assert_eq!(repeat(Some(moved.clone())), [Some(moved), Some(account(json!({ "shop": "viewer" })))]);

        let list = |names: &[&str]| json!({ "accounts": names });
        let repeat = |later| revoking("administrators", list(&["ann", "bob"]), Some(list(later))).unwrap();
        assert_eq!(repeat(&["ann", "bob", "cy"]), []);
        assert_eq!(repeat(&["ann", "cy"]), [Some(list(&["ann", "cy"])), Some(list(&["ann"]))]);
    }
}
