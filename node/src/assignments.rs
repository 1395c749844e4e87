//! What each device should run, as a function of the register alone.

use crate::fleet::around_device;
use std::collections::BTreeMap;
use tercet_core::declared::ObjectId;
use tercet_core::records::{Broken, Records};
use tercet_core::register;
use tercet_core::services::kind::SERVICE;
use tercet_core::services::{Assignment, DeviceId, Revision};

/// By service. The device stops every service that is not among these.
pub fn assignments(records: &dyn Records, device: &DeviceId) -> Result<BTreeMap<String, Assignment>, Broken> {
    let mut all = BTreeMap::new();
    for (service, definition) in around_device(records, device)?.definitions {
        let version = register::object(records, &ObjectId::new(SERVICE, &service))?.map_or(0, |object| object.version);
        let tenant = service.split_once('/').map_or("", |(tenant, _)| tenant);
        let mut secrets = BTreeMap::new();
        for name in
            definition.secrets.values().chain(definition.secret_files.values()).chain(&definition.registry_secret)
        {
            let secret = register::object(records, &ObjectId::new("secret", format!("{tenant}/{name}")))?;
            secrets.extend(secret.map(|secret| (name.clone(), secret.version)));
        }
        all.insert(service, Assignment::new(Revision::new(version, definition, secrets), None));
    }
    Ok(all)
}
