//! The routes of declared objects. Changes are declarative, so repeating one changes nothing more.

use crate::cluster::{Cluster, Proof};
use crate::error::Failure;
use crate::plan::{ATTEMPTS, Applied, Mode, Step, Wanted};
use crate::reads::relay;
use crate::request::{Body, Params, Search};
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use std::sync::Arc;
use tercet::http::Call;
use tercet_api::kinds::Spec;
use tercet_api::objects::Object as StoredObject;
use tercet_core::declared::ObjectId;
use tercet_core::rejection::Code;
use utoipa::{IntoParams, OpenApi, ToSchema};

#[derive(OpenApi)]
#[openapi(paths(read, put, delete, apply))]
pub struct Described;

pub fn routes() -> Router<Arc<Cluster>> {
    Router::new()
        .route("/v1/objects", post(apply))
        .route("/v1/objects/{kind}/{*name}", get(read).put(put).delete(delete))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct ReadSearch {
    verify: Option<bool>,
}

/// Reads an object.
#[utoipa::path(get, path = "/v1/objects/{kind}/{name}", params(ReadSearch), responses((status = 200, body = StoredObject)))]
async fn read(
    State(cluster): State<Arc<Cluster>>,
    Params((kind, name)): Params<(String, String)>,
    Search(ReadSearch { verify }): Search<ReadSearch>,
) -> Result<Response, Failure> {
    let id = cluster.object_id(&kind, &name)?;
    if verify == Some(false) {
        return relay(&cluster, &Call::get(&["v1", "objects", &id.kind, &id.name])).await;
    }
    let object = cluster.object(&id).await?.filter(|object| object.spec.is_some());
    Ok(Proof::Quorum.json(
        object.ok_or_else(|| Failure::new(Code::NotFound, format!("{id} does not exist, or you may not see it")))?,
    ))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ChangeSearch {
    /// Go on even if the change loses or exposes data, or loses money.
    #[serde(default)]
    accept_loss: bool,
    /// Refuse such a change in a plan too.
    #[serde(default)]
    refuse_loss: bool,
    #[serde(default)]
    plan: bool,
    #[serde(default)]
    why: String,
    version: Option<u64>,
}

/// Creates or updates an object. The body has its fields.
#[utoipa::path(
    put, path = "/v1/objects/{kind}/{name}",
    params(ChangeSearch),
    request_body = BTreeMap<String, serde_json::Value>,
    responses((status = 200, body = Applied)),
)]
async fn put(
    State(cluster): State<Arc<Cluster>>,
    Params((kind, name)): Params<(String, String)>,
    Search(search): Search<ChangeSearch>,
    body: Body,
) -> Result<Response, Failure> {
    let wanted = Wanted { id: cluster.object_id(&kind, &name)?, fields: Some(body.parse()?), version: search.version };
    change(&cluster, &[wanted], &search).await
}

/// Deletes an object.
#[utoipa::path(
    delete, path = "/v1/objects/{kind}/{name}",
    params(ChangeSearch),
    responses((status = 200, body = Applied)),
)]
async fn delete(
    State(cluster): State<Arc<Cluster>>,
    Params((kind, name)): Params<(String, String)>,
    Search(search): Search<ChangeSearch>,
    body: Body,
) -> Result<Response, Failure> {
    // `{"plan": true}` in the body must not end in a real deletion.
    if !body.parse::<Spec>()?.is_empty() {
        return Err(Failure::invalid("a deletion takes no body; put plan, why and version into the query"));
    }
    let wanted = Wanted { id: cluster.object_id(&kind, &name)?, fields: None, version: search.version };
    change(&cluster, &[wanted], &search).await
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Apply {
    objects: Vec<Entry>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[schema(as = WantedObject)]
#[serde(deny_unknown_fields)]
struct Entry {
    kind: String,
    name: String,
    #[schema(value_type = Option<BTreeMap<String, serde_json::Value>>)]
    spec: Option<Spec>,
    #[serde(default)]
    delete: bool,
    version: Option<u64>,
}

/// Changes several objects atomically.
#[utoipa::path(
    post, path = "/v1/objects",
    params(ChangeSearch),
    request_body = Apply,
    responses((status = 200, body = Applied)),
)]
async fn apply(
    State(cluster): State<Arc<Cluster>>,
    Search(search): Search<ChangeSearch>,
    body: Body,
) -> Result<Response, Failure> {
    if search.version.is_some() {
        return Err(Failure::invalid("give each object its own \"version\""));
    }
    let mut wanted = Vec::new();
    for Entry { kind, name, spec, delete, version } in body.parse::<Apply>()?.objects {
        let id = cluster.object_id(&kind, &name)?;
        if spec.is_some() == delete {
            return Err(Failure::invalid(format!("{id} needs either a \"spec\" or \"delete\": true")));
        }
        wanted.push(Wanted { id, fields: spec, version });
    }
    change(&cluster, &wanted, &search).await
}

async fn change(cluster: &Cluster, wanted: &[Wanted], search: &ChangeSearch) -> Result<Response, Failure> {
    let ids: Vec<ObjectId> = wanted.iter().map(|it| it.id.clone()).collect();
    let mode = Mode { is_plan: search.plan, accepts_loss: (search.accept_loss || search.plan) && !search.refuse_loss };
    let mut attempt = 1;
    loop {
        let mut steps = Vec::new();
        for (wanted, stored) in wanted.iter().zip(cluster.objects(&ids).await?) {
            steps.extend(Step::new(wanted, stored.as_ref())?);
            if wanted.fields.is_none() && stored.is_none() {
                cluster.expect_deletable(&wanted.id).await?;
            }
        }
        match cluster.change(steps, &search.why, mode).await {
            Err(failure) if failure.is(Code::ChangeConflict) && attempt < ATTEMPTS => attempt += 1,
            applied => return Ok(if search.plan { Proof::No } else { Proof::Quorum }.json(applied?)),
        }
    }
}
