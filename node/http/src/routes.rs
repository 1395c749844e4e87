//! Collects each domain's routes, OpenAPI descriptions and metrics. A handler is mounted at the path in its description, so the two
//! cannot differ.

use super::resources::metrics::{self, Measure};
use super::rights::{Access, Policy, Rule};
use super::{Context, auth, error, freshness};
use crate::error::Problem;
use crate::resources::cluster::members;
use crate::resources::domains::traffic;
use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tercet_core::rejection::Code;
use tokio::time::timeout;
use utoipa::openapi::path::{Operation, PathItem};
use utoipa::openapi::{ContentBuilder, OpenApi, Ref, RefOr, Required, ResponseBuilder};

/// How long a request may take until its answer begins: longer than the longest wait.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// The routes of one file. Each handler names the [`Access`] that it requires, and optionally its own error codes:
/// `routes![put(TenantAdmin): [TenantFixed], get(Viewer)]`. A second word says what it [`Shows`](super::rights::Shows), unless that is shared state:
/// `routes![get(Account, LocalState)]`.
macro_rules! routes {
    ($($handler:ident($access:ident $(, $shows:ident)?) $(: [$($code:ident),+ $(,)?])?),+ $(,)?) => {{
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($handler),+))]
        struct Described;
        $crate::routes::Routes::described(<Described as utoipa::OpenApi>::openapi())
            $(.serve(
                stringify!($handler),
                $handler,
                $crate::rights::Rule {
                    access: $crate::rights::Access::$access,
                    shows: $crate::routes::shows!($($shows)?),
                },
                &[$($(tercet_core::rejection::Code::$code),+)?],
            ))+
    }};
}
pub(super) use routes;

macro_rules! shows {
    () => {
        $crate::rights::Shows::SharedState
    };
    ($shows:ident) => {
        $crate::rights::Shows::$shows
    };
}
pub(super) use shows;

/// A handler without its type, so that the code that mounts it is compiled once.
type Endpoint<'a> = &'a dyn Fn(MethodFilter) -> MethodRouter<Arc<Context>>;

#[derive(Default)]
pub struct Routes {
    router: Router<Arc<Context>>,
    pub policy: Policy,
    pub document: OpenApi,
    pub measures: Vec<fn(&mut Registry) -> Measure>,
}

impl Routes {
    pub fn described(document: OpenApi) -> Self {
        Self { document, ..Self::default() }
    }

    /// Mounts a handler at the path in its OpenAPI description, and adds a unique operation id and the error responses
    /// to that description.
    pub fn serve<H, T>(self, name: &str, handler: H, rule: Rule, errors: &[Code]) -> Self
    where
        H: Handler<T, Arc<Context>>,
        T: 'static,
    {
        self.describe_and_mount(name, &|filter| on(filter, handler.clone()), rule, errors)
    }

    fn describe_and_mount(mut self, name: &str, handler: Endpoint<'_>, rule: Rule, errors: &[Code]) -> Self {
        let found = self.document.paths.paths.iter_mut().find_map(|(path, item)| {
            let (method, operation) =
                operations(item).find(|(_, operation)| operation.operation_id.as_deref() == Some(name))?;
            Some((path.clone(), method, operation))
        });
        let (path, method, operation) = found.expect("the macro describes each handler that it serves");
        let tag = operation.tags.iter().flatten().next().map_or("", String::as_str);
        operation.operation_id = Some(format!("{tag}_{name}"));
        assert_eq!(
            operation.security.is_some(),
            rule.access == Access::Public,
            "{path}: `security(())` marks public routes"
        );
        describe_answers(operation);
        describe_errors(&path, operation, rule.access, errors);
        self.mount(&path, method, handler, rule)
    }

    /// Also serves the single operation of the path `of` at `path`. The last segment of `path` becomes its operation
    /// id.
    pub fn alias<H, T>(mut self, of: &str, path: &str, handler: H) -> Self
    where
        H: Handler<T, Arc<Context>>,
        T: 'static,
    {
        let mut item = self.document.paths.paths[of].clone();
        let (method, operation) = operations(&mut item).next().expect("a path has an operation");
        operation.operation_id = path.rsplit('/').next().map(str::to_owned);
        let rule = self.policy.rule(&method, of).expect("the operation is served");
        self.document.paths.paths.insert(path.to_owned(), item);
        self.mount(path, method, &|filter| on(filter, handler.clone()), rule)
    }

    /// The only place that adds a handler to the router, so no route exists without a rule in the policy.
    fn mount(mut self, path: &str, method: Method, handler: Endpoint<'_>, rule: Rule) -> Self {
        let filter = method.clone().try_into().expect("a standard method");
        self.router = self.router.route(path, handler(filter));
        self.policy.add(method, path, rule);
        self
    }

    /// Registers a metrics collector, which is called on each scrape.
    pub fn measure(mut self, measure: fn(&mut Registry) -> Measure) -> Self {
        self.measures.push(measure);
        self
    }

    pub fn and(mut self, other: Self) -> Self {
        // Merging treats schemas with the same name as identical, so check that they are.
        #[cfg(test)]
        for (name, schema) in other.document.components.iter().flat_map(|components| &components.schemas) {
            let known = self.document.components.as_ref().and_then(|components| components.schemas.get(name));
            assert!(known.is_none_or(|known| known == schema), "two schemas are called {name}");
        }
        self.router = self.router.merge(other.router);
        self.policy.merge(other.policy);
        self.document.merge(other.document);
        self.measures.extend(other.measures);
        self
    }

    pub fn into_router(self, context: Arc<Context>) -> Router {
        self.router
            .fallback(error::no_route)
            .method_not_allowed_fallback(error::wrong_method)
            .layer(from_fn(limit_time))
            .layer(from_fn_with_state(context.clone(), freshness::mark_stale))
            .layer(from_fn_with_state(context.clone(), auth::require_token))
            .layer(from_fn_with_state(context.clone(), crate::upgrading::refuse_clients))
            .layer(from_fn_with_state(context.clone(), members::announce))
            .layer(from_fn_with_state(context.clone(), metrics::count))
            .layer(map_response_with_state(context.clone(), traffic::tell_degraded))
            .with_state(context)
    }
}

/// The operations of a path, by method.
pub fn operations(item: &mut PathItem) -> impl Iterator<Item = (Method, &mut Operation)> {
    let all = [
        (Method::GET, &mut item.get),
        (Method::PUT, &mut item.put),
        (Method::POST, &mut item.post),
        (Method::DELETE, &mut item.delete),
    ];
    all.into_iter().filter_map(|(method, operation)| Some((method, operation.as_mut()?)))
}

/// OpenAPI 3.1 requires a description of each response, and utoipa leaves out an empty one.
fn describe_answers(operation: &mut Operation) {
    for (status, response) in &mut operation.responses.responses {
        if let RefOr::T(response) = response
            && response.description.is_empty()
        {
            response.description = status.parse::<StatusCode>().expect("a response has one status").to_string();
        }
    }
}

/// Adds an operation's error responses, grouped by status: its own codes, and those that any similar request can get.
fn describe_errors(path: &str, operation: &mut Operation, access: Access, own: &[Code]) {
    let mut codes = vec![Code::Internal, Code::NoLeader, Code::OutcomeUnknown, Code::Overloaded];
    codes.extend(own);
    match access {
        Access::Public => {}
        Access::Account => codes.push(Code::Unauthenticated),
        _ => codes.extend([Code::Unauthenticated, Code::Forbidden]),
    }
    if operation.parameters.is_some() || operation.request_body.is_some() {
        codes.push(Code::InvalidRequest);
    }
    if let Some(RefOr::T(body)) = &mut operation.request_body {
        body.required = Some(Required::True);
        codes.extend([Code::BodyTooLarge, Code::UnsupportedMediaType, Code::EpochNotOpen]);
    }
    if path.contains("{tenant}") {
        codes.extend([Code::UnknownTenant, Code::EpochNotOpen]);
    }
    let mut by_status = BTreeMap::<u16, Vec<String>>::new();
    codes.sort_unstable();
    codes.dedup();
    for code in codes {
        let line = format!("`{}`: {}", code.as_str(), code.title());
        by_status.entry(code.status()).or_default().push(line);
    }
    let problem = || ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    for (status, lines) in by_status {
        let response = ResponseBuilder::new().description(lines.join("; ")).content(error::PROBLEM_TYPE, problem());
        operation.responses.responses.entry(status.to_string()).or_insert_with(|| response.build().into());
    }
}

async fn limit_time(request: Request, next: Next) -> Response {
    let answer = timeout(REQUEST_TIMEOUT, next.run(request)).await;
    answer.unwrap_or_else(|_| Problem::timed_out(REQUEST_TIMEOUT).into_response())
}
