//! Executes one change, as a pure function of the changes before it. Every check runs before the first write, so a
//! change is atomic.
//!
//! The order of the checks decides the error code, and the code is hashed into later blocks. A new check, or another
//! order, therefore needs a new rules version: without one, a cloud that replays its log would fork.

use super::accounts::{self, ACCOUNT, ADMINISTRATORS, Account, AccountId, CLUSTER, Named};
use super::change::{Change, Operation};
use super::link::Block;
use super::motion::{self, Motion};
use super::objects::{NEEDED, OBJECTS, Object, VERSIONS, key, key_of_need};
use super::rights::Author;
use super::{Kinds, MAX_AGE, VALIDATED_SINCE, change_age, credentials, limits, proposal_age};
use crate::base::declared::{Edit, MAX_NAME_BYTES, Needs, ObjectId, Objects, parse_spec, singleton};
use crate::base::genesis::Genesis;
use crate::base::ids::{CloudId, Hash};
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::rejection::{Answer, Code, Rejection, refuse};
use crate::base::time::WallMillis;
use std::collections::BTreeMap;

/// The inputs for executing one change, apart from the key-value store.
pub(super) struct Context<'a> {
    pub kinds: &'a dyn Kinds,
    pub genesis: &'a Genesis,
    pub link: &'a Block,
    /// The version of the register rules to execute the change under: its block's, unless an earlier block had a higher
    /// one.
    pub rules: u32,
    /// The hash of the change.
    pub change: Hash,
}

/// An entry of a block: a change signed by an account, or a proposal on which a quorum of clouds agreed.
pub(super) enum Listed {
    Change(Box<Change>),
    Motion(Motion),
}

impl Listed {
    pub fn why(&self) -> &str {
        match self {
            Self::Change(change) => &change.why,
            Self::Motion(motion) => &motion.why,
        }
    }
}

/// An object's new version, with its previous one. The new version is written only after all checks of the change have
/// passed.
struct Staged {
    object: Object,
    before: Option<Object>,
    needs: Needs,
    needed_before: Needs,
}

impl Staged {
    fn edit<'a>(&'a self, id: &'a ObjectId) -> Edit<'a, &'a [u8]> {
        let before = self.before.as_ref().and_then(|before| before.spec.as_deref());
        Edit { id, before, after: self.object.spec.as_deref() }
    }
}

/// A view of the objects as they would be after a change: the stored objects, overlaid with the change's new versions.
struct After<'a> {
    records: &'a dyn Records,
    staged: &'a BTreeMap<ObjectId, Staged>,
    rules: u32,
    block: &'a Block,
    is_motion: bool,
}

impl Objects for After<'_> {
    fn get(&self, id: &ObjectId) -> Result<Option<Vec<u8>>, Fatal> {
        match self.staged.get(id) {
            Some(staged) => Ok(staged.object.spec.clone()),
            None => Ok(OBJECTS.get(self.records, &key(id))?.and_then(|object| object.spec)),
        }
    }

    fn existed(&self, id: &ObjectId) -> Result<bool, Fatal> {
        Ok(OBJECTS.get(self.records, &key(id))?.is_some_and(|object| object.spec.is_some()))
    }

    fn is_sealed(&self, id: &ObjectId) -> Result<bool, Fatal> {
        let stored = OBJECTS.get(self.records, &key(id))?.filter(|_| !self.staged.contains_key(id));
        Ok(stored.is_some_and(|object| object.height <= self.block.sealed))
    }

    fn all(&self, kind: &str) -> Result<BTreeMap<String, Vec<u8>>, Fatal> {
        let stored = super::objects(self.records, Some(kind), None, usize::MAX)?;
        let mut all: BTreeMap<_, _> =
            stored.into_iter().filter_map(|(id, object)| Some((id.name, object.spec?))).collect();
        for (id, staged) in self.staged.iter().filter(|(id, _)| id.kind == kind) {
            crate::base::declared::set(&mut all, id.name.clone(), staged.object.spec.clone());
        }
        Ok(all)
    }

    fn needing(&self, id: &ObjectId) -> Result<Vec<ObjectId>, Fatal> {
        let stored = super::needing(self.records, id, usize::MAX)?;
        let staged = self.staged.iter().filter(|(_, staged)| staged.needs.objects.contains(id));
        let unchanged = stored.into_iter().filter(|needer| !self.staged.contains_key(needer));
        Ok(unchanged.chain(staged.map(|(needer, _)| needer.clone())).collect())
    }

    fn version(&self, id: &ObjectId, number: u64) -> Result<Option<Vec<u8>>, Fatal> {
        Ok(super::version(self.records, id, number)?.and_then(|object| object.spec))
    }

    fn latest_version(&self, id: &ObjectId) -> Result<u64, Fatal> {
        Ok(super::object(self.records, id)?.map_or(0, |object| object.version))
    }

    fn written_at(&self, id: &ObjectId, number: u64) -> Result<Option<WallMillis>, Fatal> {
        Ok(super::version(self.records, id, number)?.map(|object| object.time))
    }

    fn stored(&self) -> &dyn Records {
        self.records
    }

    fn rules(&self) -> u32 {
        self.rules
    }

    fn time(&self) -> WallMillis {
        self.block.time
    }

    fn is_motion(&self) -> bool {
        self.is_motion
    }
}

/// Executes or refuses an entry of a block. Returns the objects that it changed.
pub(super) fn execute(records: &mut dyn RecordsMut, listed: &Listed, at: &Context<'_>) -> Answer<Vec<ObjectId>> {
    let (author, operations) = author_and_operations(records, listed, at)?;

    // Each operation is checked on its own first.
    let mut staged: BTreeMap<ObjectId, Staged> = BTreeMap::new();
    for operation in operations {
        let id = operation.id();
        let new = stage(records, operation, &author, at)?;
        if staged.insert(id.clone(), new).is_some() {
            return refuse(Code::InvalidRequest, format!("{id} is named twice in one change; remove one of the two"));
        }
    }

    // References are checked against the whole change, so the order of its operations does not matter.
    for (id, new) in &staged {
        check_references(records, id, new, &staged, &author, at)?;
        check_unused_if_deleted(records, id, new, &staged, &author, at)?;
    }

    // Each domain checks its objects against the state that the change would produce.
    let is_motion = matches!(listed, Listed::Motion(_));
    let after = After { records: &*records, staged: &staged, rules: at.rules, block: at.link, is_motion };
    for (id, new) in &staged {
        if let Some(spec) = &new.object.spec {
            at.kinds.follows(id, spec, &after)?;
            at.kinds.hooks().check_history(&*records, id, spec, at.rules)?;
        }
    }

    // Blocks of rules before 5 were executed without these checks, and must replay as they were.
    if at.rules >= VALIDATED_SINCE {
        let edits: Vec<_> = staged.iter().map(|(id, staged)| staged.edit(id)).collect();
        validate(&edits, &after, &author, at)?;
        let claims = credentials::check(records, &edits, &author)?;
        let counts = limits::check(records, &edits, at.kinds)?;

        // Nothing can refuse the change from here on.
        claims.write(records);
        counts.write(records);
    }

    for (id, new) in &staged {
        write(records, id, new, at)?;
    }
    Ok(staged.into_keys().collect())
}

/// Refuses an entry that has expired, so that nobody can hold back an old one and execute it later.
fn author_and_operations<'a>(
    records: &dyn Records,
    listed: &'a Listed,
    at: &Context<'_>,
) -> Answer<(Author, &'a [Operation])> {
    match listed {
        Listed::Change(change) if change_age::has_expired(records, change.after, at.link)? => {
            refuse(Code::ChangeVoid, format!("the change is more than {MAX_AGE} links old; submit it again"))
        }
        Listed::Change(change) => Ok((Author::of(records, change, at)?, &change.operations[..])),
        Listed::Motion(_) if at.rules < motion::SINCE => {
            refuse(Code::ChangeVoid, "the rules of its link do not support motions".into())
        }
        Listed::Motion(motion) if proposal_age::is_refused(motion, at.link.time, at.rules) => {
            refuse(Code::ChangeVoid, "the proposal is more than ten minutes older than its block".into())
        }
        Listed::Motion(motion) => Ok((Author::clouds(), std::slice::from_ref(&motion.operation))),
    }
}

/// Checks one operation without regard to the others, and returns the object's new version.
fn stage(records: &dyn Records, operation: &Operation, author: &Author, at: &Context<'_>) -> Answer<Staged> {
    let id = operation.id();
    if id.name.len() > MAX_NAME_BYTES {
        return refuse(Code::InvalidRequest, format!("an object name has at most {MAX_NAME_BYTES} bytes; shorten it"));
    }

    // Authorization comes first, because the later refusals reveal whether the object exists.
    let before = OBJECTS.get(records, &key(&id))?;
    let spec = operation.spec.as_ref().map(|spec| spec.get().as_bytes().to_vec());
    let earlier = last_spec(records, &id, before.as_ref())?;
    if at.rules >= VALIDATED_SINCE {
        author.authorize(records, &Edit { id: &id, before: earlier.as_deref(), after: spec.as_deref() }, at)?;
    }

    // An operation must name the version that it replaces (PROTOCOL.md section 18, "A change"). Otherwise the later of
    // two concurrent changes would silently overwrite the earlier one.
    if before.as_ref().map(|before| before.hash(&id)) != operation.replaces && !mutant!(LastWriterWins) {
        return refuse(Code::ChangeConflict, conflict(&id, before.as_ref()));
    }
    let held = before.as_ref().and_then(|before| before.spec.as_deref());
    if spec.is_none() && held.is_none() {
        return refuse(Code::NotFound, format!("{id} does not exist, so it cannot be deleted"));
    }

    // Both specs must be valid under the block's rules, and name only clouds of the genesis.
    let invalid = |why| Rejection::Refused { code: Code::InvalidRequest, detail: format!("{id}: {why}") };
    let needs = supported_needs(&id, spec.as_deref(), at).map_err(invalid)?;
    let needed_before = supported_needs(&id, held, at).map_err(invalid)?;
    if let Some(cloud) = needs.cloud.iter().chain(&needs.other_clouds).find(|cloud| at.genesis.voter(cloud).is_none()) {
        let clouds: Vec<&str> = at.genesis.clouds().map(CloudId::as_str).collect();
        return Err(invalid(format!("there is no cloud {cloud}; use one of {}", clouds.join(", "))).into());
    }

    // The last spec counts even if the object is deleted. Otherwise deleting and recreating it would change an
    // immutable field.
    if let Some(earlier) = earlier {
        at.kinds.may_become(&id, &earlier, spec.as_deref()).map_err(invalid)?;
    }

    author.check_rights(records, &id, spec.as_deref(), if spec.is_some() { &needs } else { &needed_before }, at)?;

    let object = Object {
        version: before.as_ref().map_or(0, |before| before.version) + 1,
        spec,
        change: at.change,
        height: at.link.height,
        time: at.link.time,
        by: author.name(),
    };
    Ok(Staged { object, before, needs, needed_before })
}

/// The dependencies of a spec, if there is one. A kind or field of later rules is refused, as an older program refuses
/// it. Otherwise the clouds would execute the same block differently.
fn supported_needs(id: &ObjectId, spec: Option<&[u8]>, at: &Context<'_>) -> Result<Needs, String> {
    let Some(spec) = spec else { return Ok(Needs::default()) };
    if at.kinds.since(&id.kind) > Some(at.rules) {
        return Err(format!("{:?} is no kind of objects that all clouds support; upgrade them", id.kind));
    }

    let needs = needs(at.kinds, id, spec, at.rules)?;
    if needs.since > at.rules {
        return Err("it uses a field that not all clouds support; upgrade them".into());
    }
    Ok(needs)
}

/// The object's current spec, or its last spec if it is deleted.
fn last_spec(records: &dyn Records, id: &ObjectId, known: Option<&Object>) -> Result<Option<Vec<u8>>, Fatal> {
    let Some(known) = known.filter(|known| known.spec.is_none()) else {
        return Ok(known.and_then(|known| known.spec.clone()));
    };
    let before = VERSIONS.get(records, &[key(id), (known.version - 1).to_be_bytes().to_vec()].concat())?;
    Ok(before.and_then(|before| before.spec))
}

fn conflict(id: &ObjectId, there: Option<&Object>) -> String {
    let Some(there) = there else { return format!("{id} has never existed; leave out the version that it replaces") };
    let who = there.by.as_ref().map_or("root keys", AccountId::as_str);
    let what = if there.spec.is_some() { "changed" } else { "deleted" };
    format!("{id} was {what} by {who} in the meantime and is now at version {}; review it and try again", there.version)
}

/// The dependencies of an object, or the reason why its spec is invalid.
pub(super) fn needs(kinds: &dyn Kinds, id: &ObjectId, spec: &[u8], rules: u32) -> Result<Needs, String> {
    match id.kind.as_str() {
        ACCOUNT => {
            AccountId::new(&id.name).map_err(|error| error.to_string())?;
            parse_spec::<Account>(spec)?.needs(rules)
        }
        ADMINISTRATORS => singleton(id, CLUSTER).and_then(|_| parse_spec::<Named>(spec)?.needs()),
        _ => kinds.needs(id, spec),
    }
}

/// Refuses an object that refers to one which would not exist after the change.
fn check_references(
    records: &dyn Records,
    id: &ObjectId,
    new: &Staged,
    staged: &BTreeMap<ObjectId, Staged>,
    author: &Author,
    at: &Context<'_>,
) -> Answer {
    for needed in &new.needs.objects {
        let there = match staged.get(needed) {
            Some(staged) => staged.object.spec.clone(),
            None => OBJECTS.get(records, &key(needed))?.and_then(|object| object.spec),
        };

        // A hidden object gets the same refusal as a missing one, so that the author cannot tell them apart.
        let is_new = !author.sees(needed) && !new.needed_before.objects.contains(needed);
        let is_hidden = is_new && at.kinds.hooks().is_hidden(records, needed, new.needs.tenant.as_ref(), at.rules)?;
        let Some(spec) = there.filter(|_| !is_hidden) else {
            let advice = match at.kinds.hooks().advice_for_missing(needed) {
                Some(advice) => advice,
                None if id.kind == ACCOUNT && needed.name.contains(':') => {
                    "for rights on a role or on values, upgrade every node first".into()
                }
                None => "declare it first or in the same file".into(),
            };
            return refuse(Code::MissingReference, format!("{id} names {needed}, which does not exist; {advice}"));
        };

        let is_ledger = new.needs.ledgers.iter().any(|ledger| ledger.as_str() == needed.name);
        if is_ledger && !at.kinds.is_unsigned(needed, &spec) {
            let why = format!("{id} names {needed} as its ledger, which must be declared with `unsigned = true`");
            return refuse(
                Code::InvalidRequest,
                format!("{why}, because the clouds write these events without a tenant key"),
            );
        }
    }
    Ok(())
}

/// Refuses the deletion of an object in use, unless the same change also updates or deletes all its dependents.
fn check_unused_if_deleted(
    records: &dyn Records,
    id: &ObjectId,
    new: &Staged,
    staged: &BTreeMap<ObjectId, Staged>,
    author: &Author,
    at: &Context<'_>,
) -> Answer {
    if new.object.spec.is_some() {
        return Ok(());
    }

    // Of more dependents than the change has operations, at least one remains.
    let limit = staged.len() + 1;
    for (_, needer) in NEEDED.starting(records, &key_of_need(id, None), None, limit)? {
        let remains = staged.get(&needer).is_none_or(|staged| staged.needs.objects.contains(id));
        if remains {
            let detail = match author.sees(&needer) || !author.granted(records, &needer, at)?.is_empty() {
                true => format!("{needer} needs {id}; change or delete that first, or in the same file"),
                false => format!("{id} is in use by an object outside your tenants; ask a cluster administrator"),
            };
            return refuse(Code::InUse, detail);
        }
    }
    Ok(())
}

/// Runs the domains' checks of several objects together, from rules 5 on. `edits` is sorted by kind.
fn validate(edits: &[Edit<'_, &[u8]>], after: &After<'_>, author: &Author, at: &Context<'_>) -> Answer {
    let hooks = at.kinds.hooks();
    if !author.administrates {
        hooks.validate_delegated(edits, after)?;
    }

    for edits in edits.chunk_by(|a, b| a.id.kind == b.id.kind) {
        let kind = &edits[0].id.kind;
        hooks.validate_related(kind, edits, after)?;
        at.kinds.validate(kind, edits, after)?;
    }
    Ok(())
}

/// Stores an object's new version, and updates the tables that derive from it.
fn write(records: &mut dyn RecordsMut, id: &ObjectId, new: &Staged, at: &Context<'_>) -> Result<(), Fatal> {
    if let Some(before) = &new.before {
        VERSIONS.put(records, &[key(id), before.version.to_be_bytes().to_vec()].concat(), before);
    }
    OBJECTS.put(records, &key(id), &new.object);
    at.kinds.hooks().object_written(records, id, &new.object, at.rules)?;

    // The index of dependents lets a deletion find out whether the object is in use.
    for needed in new.needed_before.objects.iter().filter(|needed| !new.needs.objects.contains(needed)) {
        NEEDED.remove(records, &key_of_need(needed, Some(id)));
    }
    for needed in &new.needs.objects {
        NEEDED.put(records, &key_of_need(needed, Some(id)), id);
    }

    // The tables of accounts and administrators are written at once, because the block's next change reads them.
    let broken = |why: String| Fatal(format!("{id} was checked and cannot be read: {why}"));
    match (id.kind.as_str(), &new.object.spec) {
        (ACCOUNT, spec) => {
            let account = AccountId::new(&id.name).map_err(|error| broken(error.to_string()))?;
            match spec {
                Some(spec) => {
                    let spec = parse_spec(spec).map_err(broken)?;
                    if at.rules < VALIDATED_SINCE {
                        credentials::claim_all(records, &account, &spec);
                    }
                    accounts::put(records, &account, &spec);
                }
                None => accounts::remove(records, &account),
            }
        }
        (ADMINISTRATORS, Some(spec)) => {
            accounts::name(records, parse_spec(spec).map_err(broken)?, at.link.height, at.link.sealed)?;
        }
        _ => {}
    }
    Ok(())
}
