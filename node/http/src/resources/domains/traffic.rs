//! Traffic routes, and degraded mode, in which two clouds see the third as down.

use crate::Context;
use crate::error::Problem;
use crate::request::Search;
use crate::resources::metrics::{CloudLabels, Measure, Number};
use crate::rights::Caller;
use crate::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::response::Response;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::traffic::{DEGRADED_HEADER, HostRoutes, WeightedRoutes};
use tercet_core::accounts::Right;
use tercet_core::declared::ObjectId;
use tercet_core::ids::CloudId;
use tercet_core::mutant;
use tercet_core::records::Fatal;
use tercet_core::register::{self, objects::Object};
use tercet_core::rejection::Code;
use tercet_core::services::Range;
use tercet_core::traffic::{Health, ROUTE, WEIGHT, grantees, routed_tenant};
use tercetd_raft::View;
use utoipa::IntoParams;

pub fn routes() -> Routes {
    routes![list(Account): [NotFound]].measure(measure)
}

fn measure(registry: &mut Registry) -> Measure {
    let down = Family::<CloudLabels, Number>::default();
    registry.register("cloud_down", "1 while the other two clouds see this one as down", down.clone());
    Box::new(move |context| {
        for cloud in context.api.directory.genesis.clouds() {
            down.get_or_create(&CloudLabels { cloud: cloud.to_string() }).set(context.down().contains(cloud).into());
        }
        Ok(())
    })
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RouteSearch {
    /// Only this host.
    host: Option<String>,
    /// For clients at this address, or in this range.
    #[param(value_type = Option<String>)]
    from: Option<Range>,
}

/// Lists each host's endpoints with their share of the DNS answers. Without `host`, an account gets the routes of its own tenants.
#[utoipa::path(get, path = "/v1/routes", tag = "traffic", params(RouteSearch), responses((status = 200, body = WeightedRoutes)))]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(RouteSearch { host, from }): Search<RouteSearch>,
) -> Result<Json<WeightedRoutes>, Problem> {
    let administrates = matches!(caller, Caller::Administrator(_));
    let committed = context.committed.borrow().clone();
    let is_own =
        |host: &str| administrates || committed.traffic.owner(host).is_some_and(|it| caller.may(it, Right::Viewer));
    let mut traffic = std::borrow::Cow::Borrowed(&committed.traffic);
    if mutant!(MinorityAnswersForItself) {
        let unheard = context.api.federation.peers().into_iter().filter(|peer| !peer.connected);
        traffic.to_mut().outages.extend(unheard.map(|peer| (peer.cloud.to_string(), Health::Down)));
    }
    let mut routes = HostRoutes::of(&traffic, committed.height, host.as_deref(), from);
    // Anyone who knows a host's name can query DNS for it, so every account may ask for a host by name.
    if host.is_none() && !administrates {
        routes.hosts.retain(|host| is_own(&host.host));
        if routes.hosts.is_empty() {
            let detail = "your tenants have no routes, and only administrators may list all hosts; name one host";
            return Err(Problem::new(Code::Forbidden, detail));
        }
    }
    if let Some(host) = host.filter(|_| routes.hosts.is_empty()) {
        return Err(Problem::new(
            Code::NotFound,
            format!("host {host:?} has no endpoint or route in any zone; check the name, or declare an endpoint"),
        ));
    }

    for host in routes.hosts.iter_mut().filter(|host| !is_own(&host.host)) {
        host.route.service = None;
        host.route.primary = false;
    }

    let mut routes = WeightedRoutes::of(&traffic, routes);
    for weight in routes.adaptive.iter_mut().filter(|(host, _)| is_own(host)).flat_map(|(_, weights)| weights) {
        weight.why = context.api.replica.read(|view| {
            let object = register::object(view.records, &ObjectId::new(WEIGHT, &weight.endpoint))?;
            object.map_or(Ok(None), |object| register::why(view.state, view.records, &object.change))
        })?;
    }
    Ok(Json(routes))
}

/// The versions of a route since it last came to one of the caller's tenants, newest first. It is empty for any other object, and
/// while the zone is not granted to that tenant. A route's name has no tenant, so [`Caller::sees`] cannot decide this.
pub fn own_route_versions(view: &View<'_>, caller: &Caller, id: &ObjectId, limit: usize) -> Result<Vec<Object>, Fatal> {
    if id.kind != ROUTE {
        return Ok(Vec::new());
    }
    let granted = grantees(&id.name, |zone| Ok(register::object(view.records, zone)?.and_then(|zone| zone.spec)))?;
    let is_own =
        |spec: &[u8]| routed_tenant(spec).is_some_and(|it| granted.contains(&it) && caller.may(&it, Right::Viewer));
    let mut versions = register::history(view.records, id, limit + 1)?;
    // A deletion belongs to the owner of the version before it.
    let specs = (0..versions.len()).map(|at| versions[at..].iter().find_map(|version| version.spec.as_deref()));
    let own = specs.take_while(|spec| spec.is_some_and(is_own)).count();
    versions.truncate(own.min(limit));
    Ok(versions)
}

/// Adds a header to every response that names each cloud that is down.
pub async fn tell_degraded(State(context): State<Arc<Context>>, mut response: Response) -> Response {
    for cloud in context.down() {
        response.headers_mut().append(DEGRADED_HEADER, HeaderValue::from_str(cloud.as_str()).expect("a plain name"));
    }
    response
}

impl Context {
    pub(crate) fn down(&self) -> Vec<CloudId> {
        self.committed.borrow().down.clone()
    }
}
