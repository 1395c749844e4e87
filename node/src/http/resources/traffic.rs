//! Traffic routes, and degraded mode, in which two clouds see the third as down.

use super::metrics::{CloudLabels, Measure, Number};
use crate::http::Context;
use crate::http::error::Problem;
use crate::http::request::Search;
use crate::http::rights::Caller;
use crate::http::routes::{Routes, routes};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::response::Response;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::sync::Arc;
use tercet_api::traffic::{DEGRADED_HEADER, HostRoutes};
use tercet_core::ids::CloudId;
use tercet_core::mutant;
use tercet_core::rejection::Code;
use tercet_core::services::Range;
use tercet_core::traffic::Health;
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

/// Lists each host's endpoints with their share of the DNS answers.
#[utoipa::path(get, path = "/v1/routes", tag = "traffic", params(RouteSearch), responses((status = 200, body = HostRoutes)))]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(RouteSearch { host, from }): Search<RouteSearch>,
) -> Result<Json<HostRoutes>, Problem> {
    // Whoever knows a host's name can ask the DNS as well.
    let administrates = matches!(caller, Caller::Administrator(_));
    if host.is_none() && !administrates {
        return Err(Problem::new(Code::Forbidden, "only administrators may list all hosts; name one host"));
    }
    let committed = context.committed.borrow().clone();
    let mut traffic = std::borrow::Cow::Borrowed(&committed.traffic);
    if mutant!(MinorityAnswersForItself) {
        let unheard = context.api.federation.peers().into_iter().filter(|peer| !peer.connected);
        traffic.to_mut().outages.extend(unheard.map(|peer| (peer.cloud.to_string(), Health::Down)));
    }
    let mut routes = HostRoutes::of(&traffic, committed.height, host.as_deref(), from);
    if let Some(host) = host.filter(|_| routes.hosts.is_empty()) {
        return Err(Problem::new(
            Code::NotFound,
            format!("host {host:?} has no endpoint or route in any zone; check the name, or declare an endpoint"),
        ));
    }
    routes.hosts.iter_mut().filter(|_| !administrates).for_each(|host| host.route.service = None);
    Ok(Json(routes))
}

/// Every answer says which cloud is down.
pub async fn tell_degraded(State(context): State<Arc<Context>>, mut response: Response) -> Response {
    for cloud in context.down() {
        response.headers_mut().append(DEGRADED_HEADER, HeaderValue::from_str(cloud.as_str()).expect("a plain name"));
    }
    response
}

impl Context {
    pub(in crate::http) fn down(&self) -> Vec<CloudId> {
        self.committed.borrow().down.clone()
    }
}
