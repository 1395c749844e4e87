//! Finds tenants, roles and agents that were created on each cloud separately and are not in the register. One can be declared unchanged
//! if all clouds agree on it and its secret is in a local file.

use super::existing::{agreed, tenant_spec};
use super::kinds::{AGENT, ROLE, Spec, TENANT};
use super::one::put;
use super::{Cluster, Plan};
use crate::exit::Failure;
use futures::future::{join_all, try_join};
use futures::stream::{StreamExt, TryStreamExt, iter};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use tercet::Agreed;
use tercet::agent::AgentKey;
use tercet::client::Route;
use tercet::tenants::described;
use tercet_api::objects::Object;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, HolderId, TenantId};

/// How many tenants are queried concurrently in each cloud.
const AT_ONCE: usize = 16;

/// An object that cannot be adopted, and the reason.
#[derive(Debug, Clone, Serialize)]
pub struct Left {
    #[serde(flatten)]
    pub id: ObjectId,
    pub why: String,
}

type Found = Vec<(ObjectId, Spec)>;

impl Cluster<'_> {
    /// Plans the adoption, and lists the objects that cannot be adopted. A secret can be verified only by writing it to
    /// a cloud again, which `is_plan` skips.
    pub async fn adoptable(&self, is_plan: bool) -> Result<Plan, Failure> {
        let after = self.height().await?;
        let mut declared: BTreeMap<ObjectId, Agreed<Object>> = BTreeMap::new();
        for kind in [TENANT, ROLE, AGENT] {
            let known = self.client.agreed_objects(kind, true).await?;
            declared.extend(known.into_iter().map(|object| (ObjectId::new(&object.kind, &object.name), object)));
        }
        let mut plan = Plan { after, ..Plan::default() };
        let (mut left, mut later) = (Vec::new(), Vec::new());
        for (id, said) in self.said().await? {
            if declared.get(&id).is_some_and(|object| object.spec.is_some()) {
                plan.unchanged += 1;
            } else {
                later.push((id, said));
            }
        }
        // Tenants come first, because their roles and agents depend on them.
        later.sort_by_key(|(id, _)| id.kind != TENANT);
        for (id, said) in later {
            let tenant = ObjectId::new(TENANT, id.name.split('/').next().unwrap_or_default());
            let has_tenant = id == tenant
                || plan.steps.iter().any(|step| step.id == tenant)
                || declared.get(&tenant).is_some_and(|object| object.spec.is_some());
            let why = match agreed(&id.kind, &said) {
                Err(why) => Some(why),
                Ok(_) if !has_tenant => Some(format!("{tenant} is not declared")),
                Ok(spec) => match self.lacks(&id, &said, is_plan).await? {
                    Some(why) => Some(why),
                    None => {
                        plan.steps.extend(put(id.clone(), spec, declared.get(&id).cloned(), &[])?);
                        None
                    }
                },
            };
            left.extend(why.map(|why| Left { id, why }));
        }
        plan.left = Some(left);
        Ok(plan)
    }

    /// Returns each object that could be declared, with the spec that each cloud reports for it.
    async fn said(&self) -> Result<BTreeMap<ObjectId, Vec<(CloudId, Spec)>>, Failure> {
        let clouds = self.client.clouds();
        let mut said: BTreeMap<ObjectId, Vec<_>> = BTreeMap::new();
        for (cloud, found) in clouds.iter().zip(join_all(clouds.iter().map(|cloud| self.in_cloud(&cloud.name))).await) {
            let found = found.map_err(|mut failure| {
                let why = "adopt compares all clouds, so run it again when this one is reachable";
                failure.message = format!("cloud {}: {}; {why}", cloud.name, failure.message);
                failure
            })?;
            found.into_iter().for_each(|(id, spec)| said.entry(id).or_default().push((cloud.name.clone(), spec)));
        }
        Ok(said)
    }

    async fn in_cloud(&self, cloud: &CloudId) -> Result<Found, Failure> {
        let tenants = self.client.tenants(cloud).await?;
        let names = tenants.iter().map(|tenant| TenantId::new(tenant["id"].as_str().unwrap_or_default()));
        let names: Vec<TenantId> = names.collect::<Result<_, _>>()?;
        let within = iter(&names).map(|tenant| self.in_tenant(cloud, tenant)).buffered(AT_ONCE);
        let within: Vec<Found> = within.try_collect().await?;
        let tenants = names.iter().zip(&tenants);
        let tenants = tenants.map(|(name, shown)| (ObjectId::new(TENANT, name.as_str()), tenant_spec(shown)));
        Ok(tenants.chain(within.into_iter().flatten()).collect())
    }

    async fn in_tenant(&self, cloud: &CloudId, tenant: &TenantId) -> Result<Found, Failure> {
        let route = Route::Only(cloud.clone());
        let (roles, agents) = try_join(self.client.leases(cloud, tenant), self.client.agents(&route, tenant)).await?;
        let spec = |value: serde_json::Value| value.as_object().cloned().unwrap_or_default();
        let roles = roles.iter().map(|role| {
            let is = json!({ "scope": role.scope, "leaseMs": role.lease_duration_ms });
            (ObjectId::new(ROLE, format!("{tenant}/{}", role.name)), spec(is))
        });
        let agents = agents.iter().map(|agent| {
            let is = json!({ "weight": agent.weight, "witness": agent.witness, "staleMs": agent.stale_ms });
            (ObjectId::new(AGENT, format!("{tenant}/{}", agent.agent)), spec(is))
        });
        Ok(roles.chain(agents).collect())
    }

    /// Returns the reason why an object cannot be declared, if any. No cloud reveals its secret, so that must be in a
    /// local file.
    async fn lacks(&self, id: &ObjectId, said: &[(CloudId, Spec)], is_plan: bool) -> Result<Option<String>, Failure> {
        let (context, client, cloud) = (&self.context, &self.client, &said[0].0);
        let missing = |what: &str, path: &std::path::Path| {
            Some(format!("{what} is not in {}; copy that file from where it was created", path.display()))
        };
        let (path, is_its) = match id.kind.as_str() {
            TENANT => {
                let tenant = TenantId::new(&id.name)?;
                let (_, path) = context.tenant_files(&tenant);
                let Some(known) = described(context, &tenant)? else { return Ok(missing("its secret", &path)) };
                (path, is_plan || client.is_secret_of(cloud, &tenant, &known.secret).await?)
            }
            AGENT => {
                let (tenant, name) = id.in_tenant().map_err(Failure::usage)?;
                let agent = HolderId::new(name)?;
                let path = AgentKey::find(context, &tenant, &agent);
                if !path.exists() {
                    return Ok(missing("its key", &path));
                }
                let (key, fed) = (AgentKey::read(&path)?, context.trust_bundle()?.genesis.fed_id());
                (path, client.is_key_of(cloud, &tenant, &agent, &fed, &key.secret).await?)
            }
            _ => return Ok(None),
        };
        Ok((!is_its).then(|| format!("{} belongs to a different {}", path.display(), id.kind)))
    }
}
