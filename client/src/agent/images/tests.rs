//! Pulls and private images, against a mock engine.

use super::*;
use axum::http::{HeaderMap, StatusCode, Uri};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const PRIVATE: &str = "registry.example/shop:1";
const ID: &str = "sha256:0123456789abcdef";

/// An engine whose registry gives its one image for the credentials `good`. Like Docker, it finds an image by the beginning of its id.
async fn engine(folder: &Path) -> Engine {
    let (socket, is_pulled) = (folder.join("engine.sock"), Arc::new(AtomicBool::new(false)));
    let answer = move |uri: Uri, headers: HeaderMap| {
        let image = uri.path().strip_prefix("/v1.41/images/").and_then(|path| path.strip_suffix("/json"));
        let is_it = |image: &str| image == PRIVATE || image == ID || ID["sha256:".len()..].starts_with(image);
        std::future::ready(match (uri.path(), image) {
            ("/version", _) => (StatusCode::OK, r#"{"ApiVersion": "1.41"}"#.to_owned()),
            (_, Some(image)) if is_it(image) && is_pulled.load(Ordering::SeqCst) => {
                (StatusCode::OK, format!(r#"{{"Id": "{ID}"}}"#))
            }
            (_, Some(_)) => (StatusCode::NOT_FOUND, String::new()),
            _ if headers.get("x-registry-auth").is_some_and(|auth| auth == "good") => {
                is_pulled.store(true, Ordering::SeqCst);
                (StatusCode::OK, "{\"status\": \"Downloaded\"}\r\n".into())
            }
            _ => (StatusCode::OK, "{\"status\": \"Pulling\"}\r\n{\"error\": \"access denied\"}\r\n".into()),
        })
    };
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
    Engine::connect(&socket).await.unwrap()
}

/// As an agent that has just started.
async fn fetch(engine: &Engine, folder: &Path, tenant: &str, image: &str, auth: Option<&str>) -> Result<(), String> {
    Images::new(None, folder).fetch(engine, &tenant.parse().unwrap(), image, auth).await
}

#[tokio::test]
async fn an_error_inside_a_successful_stream_is_the_reason_of_a_failed_pull() {
    let folder = tempfile::tempdir().unwrap();
    let engine = engine(folder.path()).await;
    assert_eq!(engine.pull(PRIVATE, None).await, Err(format!("cannot pull {PRIVATE}: access denied")));
}

#[tokio::test]
async fn another_tenant_runs_a_cached_private_image_only_with_credentials_of_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let (engine, state) = (engine(folder.path()).await, folder.path());
    fetch(&engine, state, "shop", PRIVATE, Some("good")).await.unwrap();
    for (image, auth) in [(PRIVATE, None), (PRIVATE, Some("wrong")), (ID, None), ("0123456789ab", None)] {
        let refusal = fetch(&engine, state, "rival", image, auth).await.unwrap_err();
        assert!(refusal.contains("another tenant's credentials"), "{image}: {refusal}");
    }
    fetch(&engine, state, "shop", PRIVATE, Some("expired")).await.unwrap();
    fetch(&engine, state, "partner", PRIVATE, Some("good")).await.unwrap();
    assert_eq!(files(&state.join(".pulls")), Ok(Vec::new()));
}

#[tokio::test]
async fn an_image_stays_private_if_the_agent_dies_before_it_records_the_pull() {
    let folder = tempfile::tempdir().unwrap();
    let (engine, state) = (engine(folder.path()).await, folder.path());
    write(&state.join(".pulls").join("interrupted"), PRIVATE).unwrap();
    engine.pull(PRIVATE, Some("good")).await.unwrap();
    fetch(&engine, state, "rival", PRIVATE, None).await.unwrap_err();
    fetch(&engine, state, "shop", PRIVATE, Some("good")).await.unwrap();
}

#[tokio::test]
async fn a_short_hexadecimal_name_is_not_the_beginning_of_an_id() {
    let folder = tempfile::tempdir().unwrap();
    let engine = engine(folder.path()).await;
    engine.pull(PRIVATE, Some("good")).await.unwrap();
    assert_eq!(engine.image_id("01").await, Ok(None));
    assert_eq!(engine.image_id("0123456789ab").await, Ok(Some(ID.into())));
}

#[tokio::test]
async fn only_a_tag_that_the_agent_has_pulled_is_pulled_again() {
    let folder = tempfile::tempdir().unwrap();
    let (engine, state) = (engine(folder.path()).await, folder.path());
    assert!(!Images::new(None, state).has_pulled(PRIVATE), "it may have been built here");

    fetch(&engine, state, "shop", PRIVATE, Some("good")).await.unwrap();
    assert!(Images::new(None, state).has_pulled(PRIVATE));
    assert!(!Images::new(Some(state.into()), state).has_pulled(PRIVATE), "archives replace the registry");
}
