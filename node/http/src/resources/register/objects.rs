//! The routes of the register: objects, their history, and changes. A node reads from its own cloud's copy, which may be stale. A caller
//! gets the same answer for an object or change that it may not see as for one that does not exist. Values differ in both (`values.rs`).

pub mod admit;

use crate::error::Problem;
use crate::request::{Params, Search, read_json};
use crate::resources::domains::traffic::own_route_versions;
use crate::resources::domains::values;
use crate::resources::finality::events::MAX_SUBMIT_BODY_BYTES;
use crate::resources::metrics::{Measure, Number};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use crate::waits::MAX_WAIT;
use crate::{Context, Stopping};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;
use tercet_api::objects::{
    ChangeAnswer, ChangeRequest, DEFAULT_OBJECTS, MAX_OBJECTS, Object as Shown, Objects, Standing,
};
use tercet_api::schemas::HashHex;
use tercet_core::content::Content;
use tercet_core::declared::ObjectId;
use tercet_core::events::Submission;
use tercet_core::ids::Hash;
use tercet_core::records::Fatal;
use tercet_core::register::change::{Change, secret_content};
use tercet_core::register::objects::Object;
use tercet_core::register::{self, Progress};
use tercet_core::rejection::Code;
use tercet_core::tenants::TenantSignature;
use tercet_core::traffic::ROUTE;
use tercet_core::values::VALUE;
use tercetd_raft::View;
use tokio::time::{Instant, timeout_at};
use utoipa::IntoParams;

/// The most secrets that come with one change.
const MAX_SECRETS: usize = 1_024;
/// How far back a tenant can read a route. All later versions must be read too, because the host may have had another owner.
const MAX_ROUTE_VERSIONS: usize = 16_384;
const DEFAULT_WAIT: Duration = Duration::from_secs(10);

pub fn routes() -> Routes {
    routes![
        put(Account, ChangeOutcome): [BadSignature, ChangeConflict, ChangeVoid, Forbidden, InUse, MissingReference, NotFound, QuotaExceeded, TooLarge],
        list(Account): [NoLeader],
        get(Account): [Forbidden, NoLeader, NotFound],
        history(Account): [Forbidden, NoLeader, NotFound],
        change(Account, ChangeOutcome): [ChangeConflict, ChangeVoid, Forbidden, InUse, MissingReference, NotFound, TooLarge],
    ]
    .measure(measure)
}

fn measure(registry: &mut Registry) -> Measure {
    let [height, rules, sealed, waiting, stopped] = [(); 5].map(|()| Number::default());
    registry.register("register_height", "Number of blocks of the register that are in force", height.clone());
    registry.register("register_rules", "Rules version of the latest block in force", rules.clone());
    registry.register("register_sealed", "Height up to which every cloud has seen the register", sealed.clone());
    registry.register("register_waiting", "Changes that are not yet in force", waiting.clone());
    registry.register(
        "register_stopped",
        "1 if this node has stopped executing changes and must be upgraded",
        stopped.clone(),
    );
    Box::new(move |context| {
        context.api.replica.read(|view| {
            let register = view.state.register();
            height.set(register.head().results.height);
            rules.set(register.last_link(view.records)?.map_or(0, |link| u64::from(link.rules)));
            sealed.set(register.sealed());
            waiting.set(register.waiting() as u64);
            stopped.set(u64::from(register.stopped().is_some()));
            Ok(())
        })?;
        Ok(())
    })
}

/// `?timeoutMs=`
#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct TimeSearch {
    /// How long to wait for the change to take effect, in milliseconds. Default 10000, maximum 60000.
    timeout_ms: Option<u64>,
}

impl TimeSearch {
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.timeout_ms.map_or(DEFAULT_WAIT, Duration::from_millis).min(MAX_WAIT)
    }
}

/// `?after=`, of lists of one kind.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct AfterSearch {
    /// The `next` value of the previous page.
    pub after: Option<String>,
}

impl AfterSearch {
    /// Returns the names of the next existing objects that `shows` accepts, and the last name if more may follow.
    pub fn page(
        self,
        context: &Context,
        kind: &str,
        shows: impl Fn(&ObjectId) -> bool,
    ) -> Result<(Vec<String>, Option<String>), Fatal> {
        self.page_of(DEFAULT_OBJECTS, context, kind, shows)
    }

    /// Like [`AfterSearch::page`], with at least `size` names unless they are the last.
    pub fn page_of(
        self,
        size: usize,
        context: &Context,
        kind: &str,
        shows: impl Fn(&ObjectId) -> bool,
    ) -> Result<(Vec<String>, Option<String>), Fatal> {
        let (mut names, mut after) = (Vec::new(), self.after.map(|name| ObjectId::new(kind, name)));
        while names.len() < size {
            let read = |view: View<'_>| register::objects(view.records, Some(kind), after.as_ref(), DEFAULT_OBJECTS);
            let page = context.api.replica.read(read)?;
            let Some((last, _)) = page.last() else { return Ok((names, None)) };
            after = Some(last.clone());
            names.extend(page.into_iter().filter(|(id, it)| it.spec.is_some() && shows(id)).map(|(id, _)| id.name));
        }
        let next = names.last().cloned();
        Ok((names, next))
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ListSearch {
    /// List only objects of this kind.
    kind: Option<String>,
    /// The `next` value of the previous page.
    after: Option<String>,
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Include deleted objects.
    #[serde(default)]
    deleted: bool,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct HistorySearch {
    /// List only the versions below this one.
    before: Option<u64>,
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// Submits a signed change to all clouds. Returns when it is in force, or with 202 after the timeout.
#[utoipa::path(
    post, path = "/v1/objects", tag = "objects",
    params(TimeSearch),
    request_body = ChangeRequest,
    responses(
        (status = 200, description = "in force on two clouds; the third applies it when it is reachable", body = ChangeAnswer),
        (status = 202, description = "accepted, and waiting for another cloud", body = ChangeAnswer),
    ),
)]
pub async fn put(
    State(context): State<Arc<Context>>,
    stopping: Stopping,
    Search(search): Search<TimeSearch>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<ChangeAnswer>), Problem> {
    let request: ChangeRequest = read_json(&headers, body, MAX_SUBMIT_BODY_BYTES).await?;
    let id = submit(&context, request).await?;
    wait(&context, &stopping, id, search.deadline()).await
}

pub async fn submit(context: &Context, request: ChangeRequest) -> Result<Hash, Problem> {
    submit_with(context, request, None).await
}

pub fn read_change(change: serde_json::Value) -> Result<Change, Problem> {
    serde_json::from_value(change)
        .map_err(|error| Problem::invalid(format!("the change is malformed: {error}; see PROTOCOL.md, section 18")))
}

/// Submits a change together with the event that carries a secret's value.
pub async fn submit_with(
    context: &Context,
    request: ChangeRequest,
    value: Option<(Content, TenantSignature)>,
) -> Result<Hash, Problem> {
    if request.secrets.len() > MAX_SECRETS {
        return Err(Problem::invalid(format!("a change may carry at most {MAX_SECRETS} secrets; split it")));
    }
    let change = read_change(request.change)?;
    let content = change.content();
    // Parsing the encoded change makes each spec canonical, as the register sees it.
    let change = Change::read(&content).map_err(Problem::invalid)?;
    let id: Hash = content.key.id().parse().map_err(Problem::from)?;
    let secrets = request.secrets.iter().map(|it| (secret_content(&it.secret.0), it.signature.clone()));
    let all = secrets.chain(value).chain([(content, request.signature)]);
    let mut items = Vec::new();
    for (content, signature) in all {
        content.check().map_err(|error| Problem::invalid(error.to_string()))?;
        let admitted = context
            .api
            .replica
            .read(|view| register::admits(view.records, view.state.genesis(), &content, signature.key()))?;
        // A key that is unknown here may be new. Admission decides that.
        admitted.or_else(|refusal| if refusal.code() == Code::Forbidden { Ok(()) } else { Err(refusal) })?;
        signature.verify(&context.fed, &content.hash()).map_err(|_| {
            Problem::new(
                Code::BadSignature,
                "the signature does not match the change; check how the client computes it",
            )
        })?;
        items.push(Submission { content, signature: Some(signature) });
    }

    let mut submitted = admit::Submitted { id, change, items };
    let _slot = submitted.admit(context).await?;

    let receipts = context.submits.submit_alone(None, submitted.items).await.map_err(|error| context.refused(error))?;
    receipts.into_iter().collect::<Result<Vec<_>, _>>().map_err(Problem::of_submission)?;
    Ok(id)
}

/// Returns the outcome of a change.
#[utoipa::path(
    get, path = "/v1/changes/{id}", tag = "objects",
    params(("id" = HashHex, Path), TimeSearch),
    responses(
        (status = 200, description = "in force", body = ChangeAnswer),
        (status = 202, description = "still waiting for another cloud", body = ChangeAnswer),
    ),
)]
pub async fn change(
    State(context): State<Arc<Context>>,
    caller: Caller,
    stopping: Stopping,
    Params(id): Params<Hash>,
    Search(search): Search<TimeSearch>,
) -> Result<(StatusCode, Json<ChangeAnswer>), Problem> {
    wait_as(&context, Some(&caller), &stopping, id, search.deadline()).await
}

/// An account sees its own changes, and those that changed or are about to change an object that it sees. A refusal may name
/// whatever its author sees, so only the author gets it.
fn sees_change(view: &View<'_>, caller: &Caller, id: &Hash, progress: &Progress) -> Result<bool, Fatal> {
    let Caller::Account(known) = caller else { return Ok(true) };
    let change = register::written(view.state, view.records, id)?;
    if change.as_ref().is_some_and(|change| known.1.keys.contains(&change.key)) {
        return Ok(true);
    }
    Ok(match progress {
        Progress::Done(outcome) => outcome.result.iter().flatten().any(|id| caller.sees(id)),
        Progress::Waiting => change.iter().flat_map(|change| &change.operations).any(|it| caller.sees(&it.id())),
    })
}

/// Lists the objects that the caller may see, ordered by kind and name.
#[utoipa::path(
    get, path = "/v1/objects", tag = "objects",
    params(ListSearch),
    responses(
        (status = 200, body = Objects),
    ),
)]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<ListSearch>,
) -> Result<Json<Objects>, Problem> {
    let limit = page_size(search.limit)?;
    let mut after = search.after.as_deref().map(read_name).transpose()?;
    if search.kind.as_deref() == Some(VALUE) {
        values::expect_current(&context).await?;
    }
    let (mut found, mut whys) = (Vec::new(), Whys::new());
    // Reading one object beyond the limit shows whether there is a next page. Hidden and deleted objects do not count.
    loop {
        let (is_last, height) = context.api.replica.read(|view| {
            let page = register::objects(view.records, search.kind.as_deref(), after.as_ref(), limit + 1)?;
            let is_last = page.len() <= limit;
            for (id, object) in page {
                if found.len() <= limit && (search.deleted || object.spec.is_some()) && sees(&view, &caller, &id)? {
                    found.push(shown(&view, &mut whys, &id, object)?);
                }
                after = Some(id);
            }
            Ok((is_last, height(&view)))
        })?;
        let has_more = found.len() > limit;
        if is_last || has_more {
            found.truncate(limit);
            let next = found.last().filter(|_| has_more).map(|last| format!("{}/{}", last.kind, last.name));
            return Ok(Json(Objects { objects: found, height, next }));
        }
    }
}

/// Returns one object. A deleted object has no `spec`.
#[utoipa::path(
    get, path = "/v1/objects/{kind}/{name}", tag = "objects",
    params(("kind" = String, Path), ("name" = String, Path, description = "with `%2F` for the slash in `shop/primary`")),
    responses(
        (status = 200, body = Shown),
    ),
)]
pub async fn get(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params((kind, name)): Params<(String, String)>,
) -> Result<Json<Shown>, Problem> {
    let id = ObjectId::new(kind, name);
    values::prepare_read(&context, &caller, &id).await?;
    let id = expect_seen(&context, &caller, id)?;
    let found = context.api.replica.read(|view| {
        let object = register::object(view.records, &id)?;
        object.map(|object| shown(&view, &mut Whys::new(), &id, object)).transpose()
    })?;
    found.map(Json).ok_or_else(|| unknown(&id))
}

/// Lists the versions of an object, newest first.
#[utoipa::path(
    get, path = "/v1/objects/{kind}/{name}/history", tag = "objects",
    params(("kind" = String, Path), ("name" = String, Path), HistorySearch),
    responses(
        (status = 200, body = Objects),
    ),
)]
pub async fn history(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Params((kind, name)): Params<(String, String)>,
    Search(search): Search<HistorySearch>,
) -> Result<Json<Objects>, Problem> {
    let id = ObjectId::new(kind, name);
    values::prepare_read(&context, &caller, &id).await?;
    let (id, limit) = (expect_seen(&context, &caller, id)?, page_size(search.limit)?);
    let before = search.before.unwrap_or(u64::MAX);
    let found = context.api.replica.read(|view| {
        let versions = match id.kind == ROUTE && !caller.sees(&id) {
            true => {
                let own = own_route_versions(&view, &caller, &id, search.before.map_or(limit, |_| MAX_ROUTE_VERSIONS))?;
                own.into_iter().filter(|it| it.version < before).take(limit).collect()
            }
            false => register::history_before(view.records, &id, before, limit)?,
        };
        let mut whys = Whys::new();
        let objects =
            versions.into_iter().map(|object| shown(&view, &mut whys, &id, object)).collect::<Result<Vec<_>, _>>()?;
        Ok(register::object(view.records, &id)?.map(|_| Objects { objects, height: height(&view), next: None }))
    })?;
    found.map(Json).ok_or_else(|| unknown(&id))
}

/// Refuses an object that the caller may not see, with the same error as for one that does not exist.
pub fn expect_seen(context: &Context, caller: &Caller, id: ObjectId) -> Result<ObjectId, Problem> {
    let is_seen = context.api.replica.read(|view| sees(&view, caller, &id))?;
    if is_seen || caller.is_enrolled(context, &id)? { Ok(id) } else { Err(unknown(&id)) }
}

fn sees(view: &View<'_>, caller: &Caller, id: &ObjectId) -> Result<bool, Fatal> {
    Ok(caller.sees(id) || !own_route_versions(view, caller, id, 1)?.is_empty())
}

pub fn page_size(limit: Option<usize>) -> Result<usize, Problem> {
    let limit = limit.unwrap_or(DEFAULT_OBJECTS);
    if (1..=MAX_OBJECTS).contains(&limit) {
        return Ok(limit);
    }
    Err(Problem::invalid(format!("limit must be 1 to {MAX_OBJECTS}")))
}

fn read_name(text: &str) -> Result<ObjectId, Problem> {
    let parts =
        text.split_once('/').ok_or_else(|| Problem::invalid("after must be KIND/NAME; pass the `next` value"))?;
    Ok(ObjectId::new(parts.0, parts.1))
}

pub fn unknown(id: &ObjectId) -> Problem {
    Problem::new(
        Code::NotFound,
        format!("{id} was never declared, or you may not see it; GET /v1/objects lists objects"),
    )
}

pub fn height(view: &View<'_>) -> u64 {
    view.state.register().head().results.height
}

/// Caches the reason (`why`) of each change. One large change may have written a whole page of objects, and is read
/// only once.
pub type Whys = BTreeMap<Hash, Option<String>>;

pub fn shown(view: &View<'_>, whys: &mut Whys, id: &ObjectId, object: Object) -> Result<Shown, Fatal> {
    let unreadable = |error: serde_json::Error| Fatal(format!("{id} is not valid JSON: {error}"));
    let why = match whys.entry(object.change) {
        Entry::Occupied(known) => known.get().clone(),
        Entry::Vacant(new) => new.insert(register::why(view.state, view.records, &object.change)?).clone(),
    };
    Ok(Shown {
        kind: id.kind.clone(),
        name: id.name.clone(),
        version: object.version,
        hash: object.hash(id),
        spec: object.spec.map(|spec| serde_json::from_slice(&spec)).transpose().map_err(unreadable)?,
        change: object.change,
        height: object.height,
        time: object.time,
        by: object.by,
        why: why.filter(|why| !why.is_empty()),
    })
}

/// Waits until a change has been executed or the deadline passes, and returns its status.
pub async fn wait(
    context: &Context,
    stopping: &Stopping,
    id: Hash,
    deadline: Instant,
) -> Result<(StatusCode, Json<ChangeAnswer>), Problem> {
    wait_as(context, None, stopping, id, deadline).await
}

/// Waits for a change on behalf of `caller`, which is `None` for the request that submitted the change.
async fn wait_as(
    context: &Context,
    caller: Option<&Caller>,
    stopping: &Stopping,
    id: Hash,
    deadline: Instant,
) -> Result<(StatusCode, Json<ChangeAnswer>), Problem> {
    let mut applied = context.api.replica.applied();
    loop {
        applied.mark_unchanged();
        let (progress, sealed) = context.api.replica.read(|view| {
            let register = view.state.register();
            let progress = match (register.progress(view.records, &id)?, caller) {
                (Some(progress), Some(caller)) if !sees_change(&view, caller, &id, &progress)? => None,
                (progress, _) => progress,
            };
            Ok((progress, register.sealed()))
        })?;
        let is_known = progress.is_some();
        if let Some(Progress::Done(outcome)) = progress {
            outcome.result?;
            let (standing, height) = (Standing::InForce, Some(outcome.height));
            let answer = ChangeAnswer { id, standing, height, sealed: outcome.height <= sealed };
            return Ok((StatusCode::OK, Json(answer)));
        }
        let has_news = tokio::select! {
            changed = timeout_at(deadline, applied.changed()) => matches!(changed, Ok(Ok(()))),
            () = stopping.wait() => false,
        };
        if has_news {
            continue;
        }
        if is_known {
            let answer = ChangeAnswer { id, standing: Standing::Waiting, height: None, sealed: false };
            return Ok((StatusCode::ACCEPTED, Json(answer)));
        }
        let detail = format!("change {id} is unknown here; ask the cloud that accepted it, or send it again");
        return Err(Problem::new(Code::NotFound, detail));
    }
}
