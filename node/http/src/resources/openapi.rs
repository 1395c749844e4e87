//! The OpenAPI 3.1 document, made from the descriptions beside the handlers.

use super::routes as all_routes;
use crate::routes::{Routes, routes};
use axum::http::header;
use axum::response::IntoResponse;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use tercet_api::Problem;
use tercet_api::confirmers::Confirmation;
use tercet_api::schemas::texts;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{Ref, RefOr, Schema};
use utoipa::{Modify, OpenApi, PartialSchema};

/// The serialized OpenAPI document. It is built once, since it never changes while a node runs.
static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    // The paths stay text. A `Value` would sort each response's media types, and generated clients expect the first one.
    let text = document().to_json().expect("it has string keys");
    let mut parts: BTreeMap<String, Box<RawValue>> = serde_json::from_str(&text).expect("it is an object");
    let mut components: Value = serde_json::from_str(parts["components"].get()).expect("it is JSON");
    // The descriptors give plain JSON Schema, which OpenAPI 3.1 takes as it is.
    for kind in tercet_api::kinds::all() {
        components["schemas"][format!("spec.{}", kind.name)] = kind.wire_schema();
    }
    parts.insert("components".into(), to_raw_value(&components).expect("it is JSON"));
    serde_json::to_string(&parts).expect("it has string keys")
});

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Tercet",
        description = "A control plane that spans three clouds: events, leader election, configuration, services, DNS and queues. \
                       Errors are application/problem+json with a stable `code`.",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    components(schemas(Problem, Confirmation)),
    modifiers(&Common),
)]
struct Frame;

/// Adds the document's shared parts: the bearer token, which every route needs by default, and the texts that
/// parameters refer to.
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
    let mut document = Frame::openapi().merge_from(all_routes().document);
    // A released Rust type cannot gain a field, and its schema cannot be renamed, because generated clients name a class after it.
    let added = [
        ("Event", "confirmation", Ref::from_schema_name("Confirmation").into()),
        ("Event", "rejected", bool::schema()),
        ("Event", "hasErasedCorrection", bool::schema()),
        ("Event", "withdrawn", bool::schema()),
        ("Event", "correctedBy", Ref::from_schema_name("Key").to_array_builder().into()),
        ("Messages", "alone", bool::schema()),
        ("Settled", "alone", bool::schema()),
        ("Moved", "alone", bool::schema()),
        ("Moved", "upto", String::schema()),
        ("Moved", "missing", Vec::<String>::schema()),
    ];
    for (name, field, schema) in added {
        match document.components.as_mut().and_then(|components| components.schemas.get_mut(name)) {
            Some(RefOr::T(Schema::Object(object))) => object.properties.insert(field.into(), schema),
            _ => unreachable!("a route answers with the object {name}"),
        };
    }
    document
}

pub fn routes() -> Routes {
    routes![get(Public, LocalState)]
}

/// Returns this OpenAPI document.
#[utoipa::path(get, path = "/openapi.json", tag = "api", security(()), responses((status = 200, body = Object)))]
pub async fn get() -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "application/json")], DOCUMENT.as_str())
}

/// `Routes::and` compares the schemas only in this crate's tests.
#[cfg(test)]
#[test]
fn no_two_different_schemas_have_one_name() {
    assert!(document().components.is_some_and(|components| components.schemas.len() > 100));
}
