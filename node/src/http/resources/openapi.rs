//! The OpenAPI 3.1 document, made from the descriptions beside the handlers.

use super::routes as all_routes;
use crate::http::routes::{Routes, routes};
use axum::http::header;
use axum::response::IntoResponse;
use std::sync::LazyLock;
use tercet_api::Problem;
use tercet_api::schemas::texts;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::{Modify, OpenApi};

/// It never changes while a node runs.
static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let mut document = serde_json::to_value(document()).expect("it has string keys");
    // The descriptors give plain JSON Schema, which OpenAPI 3.1 takes as it is.
    for kind in tercet_api::kinds::all() {
        document["components"]["schemas"][format!("spec.{}", kind.name)] = kind.wire_schema();
    }
    document.to_string()
});

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Tercet",
        description = "A control plane that spans three clouds: events, leader election, configuration, services, DNS and queues. \
                       Errors are application/problem+json with a stable `code`.",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    components(schemas(Problem)),
    modifiers(&Common),
)]
struct Frame;

/// The bearer token, needed wherever a route does not say otherwise, and the texts that parameters refer to.
struct Common;

impl Modify for Common {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
        let components = document.components.get_or_insert_with(Default::default);
        components.add_security_scheme("token", SecurityScheme::Http(scheme));
        components.schemas.extend(texts());
        document.security = Some(vec![SecurityRequirement::new("token", Vec::<String>::new())]);
    }
}

pub fn document() -> utoipa::openapi::OpenApi {
    Frame::openapi().merge_from(all_routes().document)
}

pub fn routes() -> Routes {
    routes![get(Public, LocalState)]
}

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/openapi.json", tag = "api", security(()), responses((status = 200, body = Object)))]
pub async fn get() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}
