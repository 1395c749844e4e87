//! The `tenant` kind: a tenant declared once for all clouds.

use super::{Command, Confirm, MAX_KEYS, SeedSpec, Tenant, seed};
use crate::base::content::TenantSecret;
use crate::base::declared::{Declared, Edit, Materialized, Needs, ObjectId, Objects, since_unless};
use crate::base::ids::{Hash, TenantId};
use crate::base::rejection::{Answer, Code, refuse};
use crate::base::rules::SEED_SINCE;
use crate::base::signature::PublicKey;
use serde::{Deserialize, Serialize};

/// A tenant in the register.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TenantSpec {
    /// Whether the clouds vote on an event at once, or wait for an operator.
    pub confirm: Confirm,
    /// The keys that may sign the tenant's events. The list is empty exactly if `unsigned` is set.
    pub keys: Vec<PublicKey>,
    /// The maximum number of the tenant's events that may wait for FINAL in one cloud.
    pub max_pending: u64,
    /// The id of the event that carries the tenant's secret, from which the salts of its tags and hashes are derived.
    /// Without one, the secret derives from the cluster's seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Hash>,
    /// Whether the tenant's events need no signature, so that any one cloud can take or block an event id. This setting
    /// never changes.
    pub unsigned: bool,
}

impl Declared for TenantSpec {
    const KIND: &'static str = "tenant";

    fn since(spec: &[u8]) -> u32 {
        #[derive(Deserialize)]
        struct WithSecret {
            #[serde(rename = "secret")]
            _secret: Hash,
        }
        since_unless::<WithSecret>(spec, SEED_SINCE)
    }

    fn needs(&self, id: &ObjectId) -> Result<Needs, String> {
        let tenant = TenantId::new(&id.name).map_err(|error| error.to_string())?;
        if tenant.is_reserved() {
            return Err(format!("the name {tenant} is reserved; choose another"));
        }
        if self.keys.len() > MAX_KEYS || self.keys.is_empty() != self.unsigned {
            return Err(format!("a tenant must have 1 to {MAX_KEYS} keys, or none if it is unsigned"));
        }

        let objects = Vec::from_iter(self.secret.is_none().then(SeedSpec::id));
        Ok(Needs { tenant: Some(tenant), objects, secrets: Vec::from_iter(self.secret), ..Needs::default() })
    }

    fn validate(edits: &[Edit<'_, Self>], objects: &dyn Objects) -> Answer {
        // Another branch could have another seed.
        let derived = edits.iter().find(|edit| edit.after.as_ref().is_some_and(|spec| spec.secret.is_none()));
        if let Some(edit) = derived
            && !objects.is_sealed(&SeedSpec::id())?
        {
            let why = "the cluster's seed, which counts once every cloud has seen it; try again when all are up";
            return refuse(Code::MissingReference, format!("{} needs {why}", edit.id));
        }
        Ok(())
    }

    fn is_unsigned(&self) -> bool {
        self.unsigned
    }

    fn may_become(&self, new: Option<&Self>) -> Result<(), String> {
        match new {
            None => Err(
                "a tenant cannot be deleted, because its events refer to it; set maxPending to 0 to stop new events"
                    .into(),
            ),
            Some(new) if new.secret != self.secret || new.unsigned != self.unsigned => {
                Err("a tenant's secret and unsigned flag never change; create another tenant".into())
            }
            Some(_) => Ok(()),
        }
    }
}

impl Materialized for TenantSpec {
    type Command = Command;

    fn put(self, id: &ObjectId, secrets: &[[u8; 32]]) -> Command {
        let Self { confirm, keys, max_pending, unsigned, .. } = self;
        let id = TenantId::new(&id.name).expect("it was checked");
        let secret = match self.secret {
            Some(_) => TenantSecret(secrets[0]),
            None => seed::derive(&secrets[0], &id),
        };
        Command::Put(Tenant { id, secret, confirm, keys, unsigned, max_pending })
    }

    fn remove(_: &ObjectId) -> Option<Command> {
        None
    }
}
