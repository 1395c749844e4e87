//! Finds tenants, roles and agents that were created on each cloud separately and are not in the register. One can be declared unchanged
//! if two clouds agree on it and its secret is in a local file.

use super::existing::{Said, agreed, hear, tenant_spec};
use super::kinds::{AGENT, ROLE, TENANT};
use super::one::put;
use super::{Cluster, Plan};
use futures::future::try_join;
use futures::stream::{StreamExt, TryStreamExt, iter};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tercet::agent::AgentKey;
use tercet::tenants::described;
use tercet::{Agreed, Error, OneCloud, Reply, Unverified};
use tercet_api::kinds::Spec;
use tercet_api::objects::Object;
use tercet_cli_kit::exit::Failure;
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

type Found = BTreeMap<ObjectId, Spec>;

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
            let why = match agreed(&id.kind, &said, |clouds| self.client.is_quorum(clouds)) {
                Err(why) => Some(why),
                Ok(_) if !has_tenant => Some(format!("{tenant} is not declared")),
                Ok(spec) => match self.lacks(&id, is_plan).await? {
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

    /// Returns each object that could be declared, with the spec that each cloud reports for it. It reads the roles and agents only of
    /// tenants that a quorum has, so that one cloud cannot prolong it with tenants of its own.
    async fn said(&self) -> Result<BTreeMap<ObjectId, Said>, Failure> {
        let mut said = BTreeMap::new();
        let asked = Vec::from_iter(self.client.clouds().iter().map(|cloud| cloud.name.clone()));
        let up = self.hear_all(&mut said, &asked, self.each_cloud(tenants).await)?;
        let is_shared = |said: &Said| self.client.is_quorum(said.iter().map(|(cloud, _)| cloud));
        let shared = said.iter().filter(|(_, said)| is_shared(said));
        let shared = shared.map(|(id, said)| Ok((TenantId::new(&id.name)?, said.clone())));
        let shared: Vec<(TenantId, Said)> = shared.collect::<Result<_, Failure>>()?;
        let shared = &shared;
        let within = |cloud: OneCloud| async move {
            let own = shared.iter().filter(|(_, said)| said.iter().any(|(of, _)| of == cloud.first()));
            let mut all = Unverified::new(cloud.first(), Found::new());
            let mut reads = iter(own).map(|(tenant, _)| in_tenant(&cloud, tenant)).buffered(AT_ONCE);
            while let Some(found) = reads.try_next().await? {
                all = all.zip(found).map(|(mut all, found)| {
                    all.extend(found);
                    all
                });
            }
            Ok(all)
        };
        self.hear_all(&mut said, &up, self.each_cloud(within).await)?;
        Ok(said)
    }

    /// Adds the answers of the clouds in `asked`, and returns those that answered. They must be a quorum.
    fn hear_all(
        &self,
        said: &mut BTreeMap<ObjectId, Said>,
        asked: &[CloudId],
        replies: Vec<(CloudId, Reply<Found>)>,
    ) -> Result<Vec<CloudId>, Failure> {
        let (mut up, mut errors) = (Vec::new(), Vec::new());
        for (cloud, reply) in replies.into_iter().filter(|(cloud, _)| asked.contains(cloud)) {
            match reply {
                Ok(found) => {
                    let ids = found.as_ref().believe("an object that only this cloud names is skipped, under its name");
                    for id in ids.keys() {
                        hear(said.entry(id.clone()).or_default(), found.as_ref().map(|found| found[id].clone()));
                    }
                    up.push(cloud);
                }
                Err(error) => errors.push((cloud, Failure::from(error))),
            }
        }
        let is_quorum = self.client.is_quorum(&up);
        for (cloud, mut failure) in errors {
            failure.message = format!("cloud {cloud}: {}", failure.message);
            if !is_quorum {
                return Err(failure);
            }
            self.globals.warn(format!("{}; only the other clouds are compared", failure.message));
        }
        Ok(up)
    }

    /// Returns the reason why an object cannot be declared, if any. No cloud reveals its secret, so that must be in a
    /// local file.
    async fn lacks(&self, id: &ObjectId, is_plan: bool) -> Result<Option<String>, Failure> {
        let context = &self.context;
        let missing = |what: &str, path: &std::path::Path| {
            Some(format!("{what} is not in {}; copy that file from where it was created", path.display()))
        };
        let (path, is_its) = match id.kind.as_str() {
            TENANT => {
                let tenant = TenantId::new(&id.name)?;
                let (_, path) = context.tenant_files(&tenant);
                let Some(known) = described(context, &tenant)? else { return Ok(missing("its secret", &path)) };
                (path, if is_plan { Ok(true) } else { self.is_secret_of(&known).await })
            }
            AGENT => {
                let (tenant, name) = id.in_tenant().map_err(Failure::usage)?;
                let agent = HolderId::new(name)?;
                let path = AgentKey::find(context, &tenant, &agent);
                if !path.exists() {
                    return Ok(missing("its key", &path));
                }
                let (key, fed) = (AgentKey::read(&path)?, context.trust_bundle()?.genesis.fed_id());
                let (tenant, agent, fed, secret) = (&tenant, &agent, &fed, &key.secret);
                let read = |cloud: OneCloud| async move { cloud.is_key_of(tenant, agent, fed, secret).await };
                (path, self.client.quorum(&format!("the key of {id}"), read).await.map(Agreed::into_inner))
            }
            _ => return Ok(None),
        };
        match is_its {
            Err(Error::NoQuorum(why)) => Ok(Some(why)),
            is_its => Ok((!is_its?).then(|| format!("{} belongs to a different {}", path.display(), id.kind))),
        }
    }
}

async fn tenants(cloud: OneCloud) -> Reply<Found> {
    let found = |shown: &Value| {
        Some((ObjectId::new(TENANT, TenantId::new(shown["id"].as_str()?).ok()?.as_str()), tenant_spec(shown)))
    };
    Ok(cloud.tenants().await?.map(|tenants| tenants.iter().filter_map(found).collect()))
}

async fn in_tenant(cloud: &OneCloud, tenant: &TenantId) -> Reply<Found> {
    let (roles, agents) = try_join(cloud.leases(tenant), cloud.agents(tenant)).await?;
    let spec = |value: Value| value.as_object().cloned().unwrap_or_default();
    Ok(roles.zip(agents).map(|(roles, agents)| {
        let roles = roles.iter().map(|role| {
            let is = json!({ "scope": role.scope, "leaseMs": role.lease_duration_ms });
            (ObjectId::new(ROLE, format!("{tenant}/{}", role.name)), spec(is))
        });
        let agents = agents.iter().map(|agent| {
            let is = json!({ "weight": agent.weight, "witness": agent.witness, "staleMs": agent.stale_ms });
            (ObjectId::new(AGENT, format!("{tenant}/{}", agent.agent)), spec(is))
        });
        roles.chain(agents).collect()
    }))
}
