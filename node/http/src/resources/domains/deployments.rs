//! The routes through which a role's agents share the image that its leader deployed.

use super::agents::MAX_AGENT_BODY_BYTES;
use crate::Context;
use crate::error::Problem;
use crate::request::{Params, read_json};
use crate::routes::{Routes, routes};
use crate::signed;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use std::sync::Arc;
use tercet_api::deployments::{DeploymentAnswer, DeploymentRequest};
use tercet_api::schemas::Name;
use tercet_core::agents::{self, Deployment, DeploymentSignature};
use tercet_core::command::Command;
use tercet_core::ids::{LeaseId, TenantId};
use tercet_core::rejection::{Code, Rejection};
use tercet_core::signature::Signature;

pub fn routes() -> Routes {
    routes![deployment(Viewer): [UnknownLease], deploy(Operator): [BadSignature, UnknownLease]]
}

/// Returns the image that the role's leader last deployed, as this cloud knows it.
#[utoipa::path(
    get, path = "/v1/tenants/{tenant}/roles/{name}/deployment", tag = "agents",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    responses((status = 200, body = DeploymentAnswer)),
)]
pub async fn deployment(
    State(context): State<Arc<Context>>,
    Params((tenant, lease)): Params<(TenantId, LeaseId)>,
) -> Result<Json<DeploymentAnswer>, Problem> {
    stored(&context, &tenant, &lease).map(Json)
}

/// Records a deployment on this cloud. It makes agents run an image, so an agent that may lead must sign it, in
/// `Tercet-Deployment-Signature`, or else give its MAC.
#[utoipa::path(
    post, path = "/v1/tenants/{tenant}/roles/{name}/deployment", tag = "agents",
    params(("tenant" = Name, Path), ("name" = Name, Path)),
    request_body = DeploymentRequest,
    responses((status = 200, body = DeploymentAnswer)),
)]
pub async fn deploy(
    State(context): State<Arc<Context>>,
    Params((tenant, lease)): Params<(TenantId, LeaseId)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<DeploymentAnswer>, Problem> {
    let DeploymentRequest { deployment, agent, mac, .. } = read_json(&headers, body, MAX_AGENT_BODY_BYTES).await?;
    if deployment.image.len().max(deployment.replaces.len()) > Deployment::MAX_IMAGE_BYTES {
        return Err(Problem::invalid(format!("an image name may have at most {} bytes", Deployment::MAX_IMAGE_BYTES)));
    }
    let sender = context.api.replica.read(|view| view.state.agent(view.records, &tenant, &agent))?;
    let candidate = sender.map(|sender| sender.agent).filter(|sender| !sender.witness);
    let name = format!("{tenant}/{agent}");
    let signed = context.api.replica.read(|view| signed::agent_key(view.records, &name))?.zip(signature(&headers)?);
    let is_authentic = |sender: agents::Agent| match &signed {
        Some((key, signature)) => deployment.is_signed_by(&context.fed, &tenant, &lease, key, signature),
        None => deployment.verifies(&context.fed, &tenant, &lease, &sender.secret, &mac),
    };
    if !candidate.is_some_and(is_authentic) {
        let detail =
            format!("tenant {tenant} has no agent {agent} that may lead and has this secret; check its key file");
        return Err(Problem::new(Code::BadSignature, detail));
    }
    if signed.is_none() {
        signed::expect_hmac_allowed(&context, &name)?;
    }
    if deployment.is_later_than(stored(&context, &tenant, &lease)?.deployment.as_ref()) {
        let (tenant, lease) = (tenant.clone(), lease.clone());
        let deploy = match signed.map(|(_, signature)| DeploymentSignature::new(agent, signature)) {
            Some(signed) => agents::Command::SignedDeploy { tenant, lease, deployment, signed },
            None => agents::Command::Deploy { tenant, lease, deployment },
        };
        context.commit(None, Command::Agents(Box::new(deploy))).await?;
    }
    stored(&context, &tenant, &lease).map(Json)
}

fn signature(headers: &HeaderMap) -> Result<Option<Signature>, Problem> {
    let Some(digits) = headers.get(DeploymentSignature::HEADER) else { return Ok(None) };
    let mut signature = Signature([0; 64]);
    hex::decode_to_slice(digits.as_bytes(), &mut signature.0)
        .map_err(|_| Problem::invalid("a deployment's signature has 128 hexadecimal digits"))?;
    Ok(Some(signature))
}

fn stored(context: &Context, tenant: &TenantId, lease: &LeaseId) -> Result<DeploymentAnswer, Problem> {
    let replica = &context.api.replica;
    if replica.read(|view| view.state.lease(view.records, tenant, lease))?.is_none() {
        return Err(Rejection::UnknownLease { tenant: tenant.clone(), lease: lease.clone() }.into());
    }
    Ok(replica.read(|view| {
        let mut answer = DeploymentAnswer::new(Deployment::of(view.records, tenant, lease)?);
        answer.signed = DeploymentSignature::of(view.records, tenant, lease)?;
        Ok(answer)
    })?)
}
