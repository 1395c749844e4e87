//! What each device should run, as a function of the register alone. A service's rollout decides that. Without one, as for a service
//! that has just been created, every placed device runs the current revision.

use crate::fleet::spec;
use std::collections::BTreeMap;
use tercet_core::declared::ObjectId;
use tercet_core::records::{Broken, Records};
use tercet_core::secrets::SECRET;
use tercet_core::services::kind::{DEVICE, MOVE, PLACEMENT, ROLLOUT, SERVICE};
use tercet_core::services::rollout::{RevisionRef, RolloutSpec};
use tercet_core::services::{Assignment, DeviceId, Revision, ServiceDefinition};
use tercet_core::{mutant, register};

/// The most versions of a service that are searched for a deletion that its rollout has missed.
const MAX_UNSEEN_VERSIONS: usize = 64;

/// By service. The device stops every service that is not among these.
pub fn assignments(records: &dyn Records, device: &DeviceId) -> Result<BTreeMap<String, Assignment>, Broken> {
    let mut is_placed = BTreeMap::<String, bool>::new();
    for id in register::needing(records, &ObjectId::new(DEVICE, device.as_str()), usize::MAX)? {
        if [PLACEMENT, MOVE, ROLLOUT].contains(&id.kind.as_str()) {
            *is_placed.entry(id.name).or_default() |= id.kind != ROLLOUT;
        }
    }
    let mut all = BTreeMap::new();
    for (service, is_placed) in is_placed {
        let Some(wanted) = wanted(records, &service)? else { continue };
        let assignment = match rollout(records, &service, &wanted)?.filter(|_| !mutant!(RolloutIsIgnored)) {
            None => is_placed.then(|| Assignment::new(wanted, None)),
            Some(rollout) => {
                let Some((run, prepare)) = rollout.assignment(device, is_placed) else { continue };
                let prepare = prepare.map(|it| revision(records, &service, it)).transpose()?.flatten();
                revision(records, &service, run)?.map(|run| Assignment::new(run, prepare))
            }
        };
        all.extend(assignment.map(|assignment| (service, assignment)));
    }
    Ok(all)
}

/// A service and its secrets as they are declared now.
pub fn wanted(records: &dyn Records, service: &str) -> Result<Option<Revision>, Broken> {
    let id = ObjectId::new(SERVICE, service);
    let Some(object) = register::object(records, &id)? else { return Ok(None) };
    let Some(definition) = definition(&id, object.spec)? else { return Ok(None) };
    let (tenant, _) = id.in_tenant().map_err(Broken)?;
    let mut secrets = BTreeMap::new();
    for name in definition.secret_names() {
        let secret = register::object(records, &ObjectId::new(SECRET, format!("{tenant}/{name}")))?;
        secrets.extend(secret.map(|secret| (name.to_owned(), secret.version)));
    }
    Ok(Some(Revision::new(object.version, definition, secrets)))
}

/// A service's rollout. One that is left over from a deleted service of the same name, or from when it had an image, does not count.
pub fn rollout(records: &dyn Records, service: &str, wanted: &Revision) -> Result<Option<RolloutSpec>, Broken> {
    let rollout = spec::<RolloutSpec>(records, &ObjectId::new(ROLLOUT, service))?;
    let Some(rollout) = rollout.filter(|_| wanted.definition.image.is_some()) else { return Ok(None) };
    let id = ObjectId::new(SERVICE, service);
    for unseen in (rollout.latest().version.saturating_add(1)..wanted.version).take(MAX_UNSEEN_VERSIONS) {
        if register::version(records, &id, unseen)?.is_some_and(|object| object.spec.is_none()) {
            return Ok(None);
        }
    }
    Ok(Some(rollout))
}

/// `None` if the service has no such version, which is possible only after a Byzantine cloud made the register roll back.
pub fn revision(records: &dyn Records, service: &str, named: &RevisionRef) -> Result<Option<Revision>, Broken> {
    let id = ObjectId::new(SERVICE, service);
    let definition = definition(&id, register::version(records, &id, named.version)?.and_then(|object| object.spec))?;
    Ok(definition.map(|definition| Revision::new(named.version, definition, named.secrets.clone())))
}

fn definition(id: &ObjectId, spec: Option<Vec<u8>>) -> Result<Option<ServiceDefinition>, Broken> {
    let read = spec.map(|spec| serde_json::from_slice(&spec)).transpose();
    read.map_err(|why| Broken(format!("{id} was checked and cannot be read: {why}")))
}
