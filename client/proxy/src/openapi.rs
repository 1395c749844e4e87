//! The proxy's OpenAPI document, at `/openapi.json`. Each file of routes describes its own, from the types that it reads and writes.

use crate::error::Failure;
use crate::{
    confirmers, events, feed, lookup, monitoring, objects, provision, queues, reads, roles, sessions, statuses, usage,
    values,
};
use serde_json::{Value, json};
use utoipa::OpenApi;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Tercet proxy",
        description = "docs/use/proxy.md is its manual.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    components(schemas(Failure))
)]
struct Frame;

fn parts() -> impl Iterator<Item = utoipa::openapi::OpenApi> {
    let own = [
        confirmers::Described::openapi(),
        events::Described::openapi(),
        feed::Described::openapi(),
        lookup::Described::openapi(),
        monitoring::Described::openapi(),
        objects::Described::openapi(),
        provision::Described::openapi(),
        queues::Described::openapi(),
        roles::Described::openapi(),
        sessions::Described::openapi(),
        statuses::Described::openapi(),
        usage::Described::openapi(),
        values::Described::openapi(),
    ];
    own.into_iter().chain(reads::described())
}

pub fn document() -> Value {
    let mut document = json!(parts().fold(Frame::openapi(), utoipa::openapi::OpenApi::merge_from));
    document["components"]["securitySchemes"] = json!({ "token": { "type": "http", "scheme": "bearer" } });
    document["security"] = json!([{}, { "token": [] }]);

    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            add_what_all_share(method, path, operation);
        }
    }
    document
}

fn add_what_all_share(method: &str, path: &str, operation: &mut Value) {
    // Generated clients name their functions by this.
    let words = path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !["", "v1"].contains(word));
    operation["operationId"] = json!(Vec::from_iter([method].into_iter().chain(words)).join("_"));
    operation["tags"] = json!([]);

    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path =
        names.map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }));
    let in_query = operation["parameters"].as_array().cloned().unwrap_or_default();
    operation["parameters"] = in_path.chain(in_query).collect();

    let responses = &mut operation["responses"];
    responses["200"]["description"] = json!("The header Tercet-Verified says how it was verified");
    responses["200"]["headers"] = json!({
        "Tercet-Answered-By": { "description": "The cloud that gave what is not verified", "schema": { "type": "string" } },
    });
    let error = json!({ "schema": { "$ref": "#/components/schemas/Error" } });
    responses["default"] = json!({ "description": "An error", "content": { "application/problem+json": error } });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn no_two_types_share_a_name() {
        let mut known = BTreeMap::new();
        for (name, schema) in parts().filter_map(|part| part.components).flat_map(|it| it.schemas) {
            assert_eq!(*known.entry(name.clone()).or_insert_with(|| json!(schema)), json!(schema), "{name}");
        }
    }

    #[test]
    fn every_reference_has_its_schema() {
        let document = document();
        let text = document.to_string();
        for rest in text.split("#/components/schemas/").skip(1) {
            let name = rest.split('"').next().unwrap();
            assert!(document["components"]["schemas"][name].is_object(), "{name}");
        }
    }
}
