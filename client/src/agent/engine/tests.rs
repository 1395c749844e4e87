//! The containers of roles, against a mock engine.

use super::*;
use axum::http::{Method, StatusCode, Uri};
use axum::response::IntoResponse;
use axum::{Json, Router};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tercet_core::ids::{HolderId, LeaseId, TenantId};

/// As much of an engine as one warm container needs.
#[derive(Default)]
struct Played {
    /// The minor number of the only version that it speaks.
    speaks: u32,
    container: Option<Value>,
    made: u32,
    pulled: Vec<String>,
}

impl Played {
    fn answer(&mut self, method: &Method, uri: &Uri, body: &[u8]) -> (StatusCode, Json<Value>) {
        let path = uri.path();
        let (asked, path) = match path.strip_prefix("/v1.").and_then(|rest| rest.split_once('/')) {
            Some((minor, rest)) => (minor.parse().unwrap(), format!("/{rest}")),
            None => (self.speaks, path.to_owned()),
        };
        if path == "/version" {
            return (StatusCode::OK, Json(json!({ "ApiVersion": format!("1.{}", self.speaks) })));
        }
        if asked != self.speaks {
            let why = format!("client version 1.{asked} is not supported");
            return (StatusCode::BAD_REQUEST, Json(json!({ "message": why })));
        }
        match (method.as_str(), path.as_str()) {
            ("GET", "/containers/web/json") => match &self.container {
                Some(container) => (StatusCode::OK, Json(container.clone())),
                None => (StatusCode::NOT_FOUND, Json(json!({ "message": "no such container" }))),
            },
            ("POST", "/containers/create") => {
                let asked: Value = serde_json::from_slice(body).unwrap();
                // As Podman does.
                let image = format!("docker.io/library/{}", asked["Image"].as_str().unwrap());
                self.made += 1;
                self.container = Some(json!({
                    "Id": format!("c{}", self.made), "State": { "Running": true },
                    "Config": { "Image": image, "Labels": asked["Labels"] },
                }));
                (StatusCode::CREATED, Json(json!({ "Id": format!("c{}", self.made), "Warnings": [] })))
            }
            ("POST", "/images/create") => {
                self.pulled.extend(uri.query().map(str::to_owned));
                (StatusCode::OK, Json(Value::Null))
            }
            ("GET", path) if path.starts_with("/images/") => (StatusCode::OK, Json(json!({ "Id": "i" }))),
            _ => (StatusCode::NO_CONTENT, Json(Value::Null)),
        }
    }
}

async fn play(folder: &Path, speaks: u32) -> (Arc<Mutex<Played>>, Engine) {
    let played = Arc::new(Mutex::new(Played { speaks, ..Played::default() }));
    let socket = folder.join("engine.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    let answering = played.clone();
    let answer = async move |method: Method, uri: Uri, body: axum::body::Bytes| {
        answering.lock().unwrap().answer(&method, &uri, &body).into_response()
    };
    tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
    (played, Engine::connect(&socket).await.unwrap())
}

fn web() -> (Belongs, ContainerConfig) {
    let belongs = Belongs {
        tenant: TenantId::new("shop").unwrap(),
        role: LeaseId::new("primary").unwrap(),
        is_service: false,
        agent: HolderId::new("web-1").unwrap(),
    };
    (belongs, toml::from_str("name = \"web\"\nimage = \"nginx:1\"").unwrap())
}

#[tokio::test]
async fn one_tag_is_pulled_and_nothing_where_a_folder_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let (played, engine) = play(folder.path(), 41).await;
    for image in ["web:1", "host:5000/web"] {
        engine.pull(image, None).await.unwrap();
    }
    assert!(engine.load("web:2", folder.path()).await.unwrap_err().contains("no archive"));
    assert_eq!(played.lock().unwrap().pulled, ["fromImage=web%3A1", "fromImage=host%3A5000%2Fweb%3Alatest"]);
}

#[tokio::test]
async fn a_container_is_made_once_where_the_engine_names_its_image_in_full() {
    let folder = tempfile::tempdir().unwrap();
    let (played, engine) = play(folder.path(), 41).await;
    let (belongs, mut web) = web();
    for _ in 0..3 {
        assert_eq!(engine.ensure(&belongs, &web, folder.path()).await.unwrap(), "c1");
    }
    web.image = "nginx:2".into();
    assert_eq!(engine.ensure(&belongs, &web, folder.path()).await.unwrap(), "c2");
    assert_eq!(played.lock().unwrap().made, 2);
}

#[tokio::test]
async fn an_engine_is_understood_after_it_was_upgraded() {
    let folder = tempfile::tempdir().unwrap();
    let (played, engine) = play(folder.path(), 41).await;
    let (belongs, web) = web();
    assert_eq!(engine.could_run(&belongs, &web).await, Ok(()));
    played.lock().unwrap().speaks = 44;
    assert_eq!(engine.could_run(&belongs, &web).await, Ok(()));
}

#[tokio::test]
async fn a_redirect_of_the_engine_is_not_followed() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("engine.sock");
    let router = Router::new()
        .route("/version", axum::routing::get(async || axum::response::Redirect::temporary("/elsewhere")))
        .fallback(async || r#"{"ApiVersion": "1.41"}"#);
    tokio::spawn(axum::serve(tokio::net::UnixListener::bind(&socket).unwrap(), router).into_future());
    assert!(Engine::connect(&socket).await.is_err());
}
