//! The routes of the clouds' sealing keys, and the opening of this cloud's share of a secret.

use crate::Context;
use crate::error::Problem;
use crate::request::{Search, read_json};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tercet_api::secrets::{InstallSealingKeys, Sealing};
use tercet_core::agents::{AGENT, AgentDefinition};
use tercet_core::alerts::Severity;
use tercet_core::declared::ObjectId;
use tercet_core::ids::{CloudId, TenantId};
use tercet_core::records::{Fatal, Records};
use tercet_core::register;
use tercet_core::rejection::Code;
use tercet_core::secrets::{RESHARE, ReshareSpec, SEALING_KEY, SECRET, SealingKey, SecretSpec, Share};
use tercet_core::services::kind::{DEVICE, PLACEMENT, SERVICE};
use tercet_core::services::{DeviceDefinition, PlacementSpec, ServiceDefinition};
use tercet_sealing::{PrivateKey, Subject};
use tercetd_federation::domains::services::fleet::spec;

const MAX_INSTALL_BYTES: usize = 4 << 10;
/// How many services are read under one lock of the applied state.
const SERVICES_AT_ONCE: usize = 256;
/// How often a node checks that it has its cloud's current key.
const CHECK_EVERY: Duration = Duration::from_secs(5);

pub fn routes() -> Routes {
    routes![get(Account), install(Account): [BadSignature, Forbidden]]
}

#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SealingSearch {
    /// A secret, as `TENANT/NAME`.
    secret: Option<String>,
}

/// Returns the clouds' public keys for secrets, and a device that could not fetch the shares of a secret.
#[utoipa::path(
    get, path = "/v1/sealing", tag = "secrets", params(SealingSearch), responses((status = 200, body = Sealing)),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<SealingSearch>,
) -> Result<Json<Sealing>, Problem> {
    let (mut sealing, certificates) = (Sealing::default(), certificates(&context)?);
    check_own_key(&context, &certificates);
    let roots = context.api.federation.members().roots();
    (sealing.keys, sealing.retired) = certificates.into_iter().partition(|key| key.verifies(&roots));

    if let Some(secret) = search.secret.map(|name| ObjectId::new(SECRET, name)).filter(|id| caller.sees(id)) {
        let (tenant, name) = secret.in_tenant().map_err(Problem::invalid)?;
        sealing.keyless_device = keyless_device(&context, &tenant, name)?.map(|device| device.name);
        sealing.has_keyless_device = sealing.keyless_device.is_some();
    }
    Ok(Json(sealing))
}

/// Gives this node the private keys of its cloud. For administrators, with a certificate that the cloud's root key signed.
#[utoipa::path(
    put, path = "/v1/sealing", tag = "secrets", request_body = InstallSealingKeys,
    responses((status = 204, description = "the keys are on this node's disk")),
)]
pub async fn install(
    State(context): State<Arc<Context>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    caller.expect_administrator("install sealing keys")?;
    let InstallSealingKeys { certificate, private_keys, .. } = read_json(&headers, body, MAX_INSTALL_BYTES).await?;
    let keys: Vec<_> = private_keys.into_iter().map(|key| PrivateKey(key.0)).collect();
    if !is_own(&context, &certificate) || !keys.iter().map(PrivateKey::public).eq(certificate.keys) {
        let detail =
            format!("the root key of {} did not certify these keys; use `tercet secret reshare`", context.cloud);
        return Err(Problem::new(Code::BadSignature, detail));
    }
    let held = context.sealing.clone();
    let stored = tokio::task::spawn_blocking(move || held.install(certificate.first, keys)).await;
    stored.expect("writing a file does not panic").map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    check_own_key(&context, &certificates(&context)?);
    Ok(StatusCode::NO_CONTENT)
}

/// Opens this cloud's share of one version of a secret. The caller has verified a device's signature for this cloud.
pub fn open_share(context: &Context, secret: &str, version: u64) -> Result<Share, Problem> {
    let (value, reshare) = context.api.replica.read(|view| {
        let object = register::version(view.records, &ObjectId::new(SECRET, secret), version)?;
        let value = object.and_then(|object| serde_json::from_slice::<SecretSpec>(&object.spec?).ok());
        Ok((value, spec::<ReshareSpec>(view.records, &ObjectId::new(RESHARE, secret))?))
    })?;
    let opened = value.and_then(|value| {
        let sealed = value.shares_in_use(reshare.as_ref()).get(&context.cloud)?;
        let subject = Subject { fed: &context.fed, secret, value_id: &value.value_id };
        context.sealing.private_key(sealed.serial)?.open(&context.cloud, subject, sealed)
    });
    let Some(share) = opened else {
        check_own_key(context, &certificates(context)?);
        let node = &context.api.node;
        // Clients retry on another node after `NoLeader`, and that node may have the key.
        let detail = format!("{node} cannot open its share of secret {secret}; run `tercet secret reshare`");
        return Err(Problem::new(Code::NoLeader, detail));
    };
    Ok(share)
}

/// The newest certificate of each cloud, from the register or from this node's file. It is one by a replaced root key
/// only if the root key in force has certified none.
fn certificates(context: &Context) -> Result<Vec<SealingKey>, Problem> {
    let (genesis, mut known) = (&context.api.directory.genesis, context.sealing.certificates());
    for cloud in genesis.clouds() {
        let id = ObjectId::new(SEALING_KEY, cloud.as_str());
        known.extend(context.api.replica.read(|view| spec::<SealingKey>(view.records, &id))?);
    }
    let roots = context.api.federation.members().roots();
    known.retain(|key| key.was_signed(&roots));
    let rank = |key: &&SealingKey| (key.verifies(&roots), key.order());
    let newest = |cloud: &CloudId| known.iter().filter(|key| key.cloud == *cloud).max_by_key(rank).cloned();
    Ok(genesis.clouds().filter_map(newest).collect())
}

/// Periodically compares this node's sealing keys with the register, until the API stops. A node that was down during a
/// key rotation, or was renewed since, has no other way to learn of the rotation.
pub async fn watch_own_key(context: Weak<Context>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let Some(context) = context.upgrade() else { return };
        if let Ok(certificates) = certificates(&context) {
            check_own_key(&context, &certificates);
        }
        if let Some(declared) = declared_key(&context) {
            let held = context.sealing.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || held.retire(declared.first)).await {
                tercetd_host::warn!("cannot destroy the retired sealing keys: {error}");
            }
        }
    }
}

fn declared_key(context: &Context) -> Option<SealingKey> {
    let id = ObjectId::new(SEALING_KEY, context.cloud.as_str());
    let declared = context.api.replica.read(|view| spec::<SealingKey>(view.records, &id)).ok()?;
    declared.filter(|key| is_own(context, key))
}

/// Whether this cloud's root key in force has certified the key.
fn is_own(context: &Context, key: &SealingKey) -> bool {
    key.cloud == context.cloud && key.verifies(&context.api.federation.members().roots())
}

/// Raises an alert if this node lacks its cloud's sealing key. Secrets keep working while one cloud lacks its key, so
/// nothing else shows that they would not survive the loss of a second cloud.
fn check_own_key(context: &Context, certificates: &[SealingKey]) {
    let own = certificates.iter().find(|key| key.cloud == context.cloud);
    // After a root update, a node may hold another key under the same serial.
    let held = |key: &SealingKey| context.sealing.private_key(key.serial()).as_ref().map(PrivateKey::public);
    let lacks = own.is_some_and(|key| held(key).as_ref() != key.keys.last());
    let message = "this node lacks its cloud's key for the shares of secrets; run `tercet secret reshare`";
    context.api.replica.local_alerts().set("node.sealing-key", "missing", Severity::High, lacks.then_some(message));
}

/// A device without a key on which a service with this secret is placed.
fn keyless_device(context: &Context, tenant: &TenantId, secret: &str) -> Result<Option<ObjectId>, Fatal> {
    let (prefix, mut after) = (ObjectId::new(SERVICE, format!("{tenant}/")), None);
    loop {
        let (found, last) = context.api.replica.read(|view| {
            let mut page = register::objects_under(view.records, &prefix, after.as_ref(), SERVICES_AT_ONCE)?;
            for (id, _) in &page {
                if let Some(device) = keyless_device_of(view.records, id, secret)? {
                    return Ok((Some(device), None));
                }
            }
            Ok((None, page.pop().map(|(id, _)| id)))
        })?;
        if last.is_none() {
            return Ok(found);
        }
        after = last;
    }
}

fn keyless_device_of(records: &dyn Records, service: &ObjectId, secret: &str) -> Result<Option<ObjectId>, Fatal> {
    if !spec::<ServiceDefinition>(records, service)?.is_some_and(|it| it.secret_names().contains(secret)) {
        return Ok(None);
    }

    let placement = spec::<PlacementSpec>(records, &ObjectId::new(PLACEMENT, &service.name))?;
    for device in placement.into_iter().flat_map(|it| it.devices).map(|it| ObjectId::new(DEVICE, it.as_str())) {
        if is_keyless(records, &device)? {
            return Ok(Some(device));
        }
    }
    Ok(None)
}

/// Whether a device's agent has no signing key. A device without an agent fetches no secrets, so it does not count.
fn is_keyless(records: &dyn Records, device: &ObjectId) -> Result<bool, Fatal> {
    let Some(agent) = spec::<DeviceDefinition>(records, device)?.and_then(|device| device.agent) else {
        return Ok(false);
    };
    Ok(spec::<AgentDefinition>(records, &ObjectId::new(AGENT, agent))?.is_some_and(|agent| agent.key.is_none()))
}
