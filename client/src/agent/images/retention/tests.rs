//! The removal of old images, against a mock engine.

use super::MAX_FETCHED;
use crate::agent::engine::Engine;
use crate::agent::images::Images;
use crate::lock;
use axum::http::{Method, StatusCode, Uri};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;
use tercet_core::ids::TenantId;

/// An engine whose registry has the image `sha256:N` under every name with the tag N.
#[derive(Default)]
struct Mock {
    /// The id of each name.
    tags: BTreeMap<String, String>,
    in_use: Option<&'static str>,
    calls: usize,
}

impl Mock {
    fn add(&mut self, name: &str) {
        self.tags.insert(name.to_owned(), format!("sha256:{}", name.rsplit(':').next().unwrap()));
    }

    fn answer(&mut self, method: &Method, uri: &Uri) -> (StatusCode, Value) {
        self.calls += 1;
        let answer = match uri.path().trim_start_matches("/v1.41/images/") {
            "/version" => json!({ "ApiVersion": "1.41" }),
            "json" => self.tags.iter().map(|(name, id)| json!({ "Id": id, "RepoTags": [name] })).collect(),
            "create" => {
                self.add(&uri.query().unwrap().trim_start_matches("fromImage=").replace("%3A", ":"));
                json!({})
            }
            name if *method == Method::DELETE => {
                assert!(uri.query().is_none_or(str::is_empty), "nothing is forced");
                if self.in_use == Some(name) {
                    return (StatusCode::CONFLICT, json!({ "message": "a container uses it" }));
                }
                self.tags.retain(|tag, id| tag.as_str() != name && id.as_str() != name);
                json!([])
            }
            path => {
                let name = path.trim_end_matches("/json");
                match self.tags.iter().find(|(tag, id)| tag.as_str() == name || id.as_str() == name) {
                    Some((_, id)) => json!({ "Id": id }),
                    None => return (StatusCode::NOT_FOUND, Value::Null),
                }
            }
        };
        (StatusCode::OK, answer)
    }
}

struct Device {
    folder: TempDir,
    mock: Arc<Mutex<Mock>>,
    engine: Engine,
    images: Images,
}

impl Device {
    async fn start() -> Self {
        let (folder, mock) = (tempfile::tempdir().unwrap(), Arc::new(Mutex::new(Mock::default())));
        let (socket, served) = (folder.path().join("engine.sock"), mock.clone());
        let answer = move |method: Method, uri: Uri| {
            let (status, body) = lock(&served).answer(&method, &uri);
            std::future::ready((status, body.to_string()))
        };
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        let (engine, images) = (Engine::connect(&socket).await.unwrap(), Images::new(None, folder.path()));
        Self { folder, mock, engine, images }
    }

    async fn fetch(&self, service: &str, image: &str) {
        let tenant: TenantId = "shop".parse().unwrap();
        let fetch =
            async { self.images.fetch(&self.engine, &tenant, image, None).await.map(|()| Some(image.to_owned())) };
        self.images.keep_fetched(&self.engine, service, fetch).await.unwrap();
    }

    async fn deploy(&self, service: &str, image: &str) {
        self.fetch(service, image).await;
        self.images.keep_stable(&self.engine, service, image).await;
    }

    async fn forget(&self, service: &str) {
        self.images.forget(&self.engine, service).await;
    }

    fn tags(&self) -> String {
        Vec::from_iter(lock(&self.mock).tags.keys().cloned()).join(" ")
    }
}

#[tokio::test]
async fn the_stable_image_the_previous_one_and_the_next_one_stay_across_a_restart_of_the_agent() {
    let mut device = Device::start().await;
    device.deploy("web", "web:1").await;
    device.deploy("web", "web:2").await;
    for image in ["web:broken", "web:3", "web:4"] {
        device.fetch("web", image).await;
    }
    device.images = Images::new(None, device.folder.path());
    device.images.keep_stable(&device.engine, "web", "web:2").await;
    assert_eq!(device.tags(), "web:1 web:2 web:3 web:4 web:broken");
    device.images.keep_stable(&device.engine, "web", "web:3").await;
    assert_eq!(device.tags(), "web:2 web:3 web:4");
}

#[tokio::test]
async fn an_unchanged_stable_image_costs_no_call() {
    let device = Device::start().await;
    device.deploy("web", "web:1").await;
    lock(&device.mock).calls = 0;
    device.images.keep_stable(&device.engine, "web", "web:1").await;
    assert_eq!(lock(&device.mock).calls, 0);
}

#[tokio::test]
async fn an_image_stays_if_the_engine_had_it_somebody_tagged_it_or_another_service_needs_it() {
    let device = Device::start().await;
    lock(&device.mock).add("web:1");
    lock(&device.mock).add("theirs:2");
    for image in ["web:1", "web:2", "web:3", "web:4", "web:5", "alias:5"] {
        device.fetch("web", image).await;
    }
    lock(&device.mock).add("theirs:3");
    device.fetch("worker", "web:4").await;
    device.forget("web").await;
    assert_eq!(device.tags(), "theirs:2 theirs:3 web:1 web:2 web:4");
}

#[tokio::test]
async fn an_image_in_use_is_removed_by_a_later_sweep() {
    let device = Device::start().await;
    device.deploy("web", "web:1").await;
    lock(&device.mock).in_use = Some("web:1");
    device.forget("web").await;
    assert_eq!(device.tags(), "web:1");
    lock(&device.mock).in_use = None;
    device.deploy("db", "db:2").await;
    assert_eq!(device.tags(), "db:2");
}

#[tokio::test]
async fn no_image_is_removed_during_a_fetch() {
    let device = Device::start().await;
    device.deploy("web", "web:1").await;
    let fetch = async {
        device.forget("web").await;
        Ok(Some("web:1".to_owned()))
    };
    device.images.keep_fetched(&device.engine, "worker", fetch).await.unwrap();
    device.deploy("db", "db:2").await;
    assert_eq!(device.tags(), "db:2 web:1");
}

#[tokio::test]
async fn failed_versions_do_not_pile_up_or_displace_the_stable_image() {
    let device = Device::start().await;
    device.deploy("web", "web:0").await;
    for version in 1..=2 * MAX_FETCHED {
        device.fetch("web", &format!("web:{version}")).await;
    }
    device.images.keep_stable(&device.engine, "web", "web:0").await;
    assert!(device.tags().starts_with("web:0 "));
    assert_eq!(lock(&device.mock).tags.len(), 1 + MAX_FETCHED);
}

#[tokio::test]
async fn nothing_is_removed_from_a_shared_engine() {
    let mut device = Device::start().await;
    device.deploy("web", "web:1").await;
    device.images = Images::new(None, device.folder.path()).sharing_engine(true);
    device.forget("web").await;
    assert_eq!(device.tags(), "web:1");
}
