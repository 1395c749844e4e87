//! Turns a secret with an image registry's credentials into the container engine's `X-Registry-Auth` header. No error
//! quotes the secret.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::{Value, json};

const DOCKER_HUB: &str = "docker.io";
const FORMATS: &str = "it is neither USER:PASSWORD nor a Docker config.json";

/// Builds the `X-Registry-Auth` header from a secret that holds `USER:PASSWORD` or Docker's config.json. The header
/// holds only the credentials for this image's registry.
pub fn header(secret: &[u8], image: &str) -> Result<String, String> {
    let text = tercet_core::text::decode(secret).map_err(|_| FORMATS)?;
    let registry = registry_of(image);
    let mut credentials = match text.trim_start().starts_with('{') {
        true => from_config(&serde_json::from_str::<Value>(&text).map_err(|_| FORMATS)?, &registry)?,
        false => login(text.trim_end_matches(['\r', '\n'])).ok_or(FORMATS)?,
    };
    let address = if registry == DOCKER_HUB { "https://index.docker.io/v1/" } else { &registry };
    credentials["serveraddress"] = address.into();
    Ok(URL_SAFE.encode(credentials.to_string()))
}

fn from_config(config: &Value, registry: &str) -> Result<Value, String> {
    let read = |entry: &Value| {
        let text = |field: &str| entry[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let token = text("identitytoken").map(|token| json!({ "identitytoken": token }));
        let encoded = || login(&String::from_utf8(STANDARD.decode(text("auth")?).ok()?).ok()?);
        let plain = || Some(json!({ "username": text("username")?, "password": text("password")? }));
        token.or_else(encoded).or_else(plain)
    };
    let entries = config["auths"].as_object().into_iter().flatten();
    entries.filter(|(address, _)| host_of(address) == registry).find_map(|(_, entry)| read(entry)).ok_or_else(|| {
        format!("its `auths` has no credentials for {registry}; if Docker uses a credential store, set USER:PASSWORD instead")
    })
}

fn login(text: &str) -> Option<Value> {
    let (user, password) = text.split_once(':').filter(|(user, password)| !user.is_empty() && !password.is_empty())?;
    Some(json!({ "username": user, "password": password }))
}

/// Returns the host of an image's registry. As in Docker, the first part of an image's name is a registry only if it
/// looks like a host.
fn registry_of(image: &str) -> String {
    let is_host =
        |first: &str| first == "localhost" || first.contains(|it: char| ".:".contains(it) || it.is_uppercase());
    image.split_once('/').filter(|(first, _)| is_host(first)).map_or(DOCKER_HUB.into(), |(first, _)| host_of(first))
}

fn host_of(address: &str) -> String {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    match address.split('/').next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB.into(),
        host => host.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(secret: &str, image: &str) -> Result<Value, String> {
        header(secret.as_bytes(), image)
            .map(|header| serde_json::from_slice(&URL_SAFE.decode(header).unwrap()).unwrap())
    }

    #[test]
    fn a_user_and_password_go_to_the_registry_of_the_image() {
        let expected = json!({ "username": "shop", "password": "p:w", "serveraddress": "127.0.0.1:5000" });
        assert_eq!(sent("shop:p:w\r\n", "127.0.0.1:5000/shop:v1"), Ok(expected));
        for image in ["redis:7", "shop/web:1.4", "docker.io/shop/web"] {
            assert_eq!(sent("a:b", image).unwrap()["serveraddress"], "https://index.docker.io/v1/", "{image}");
        }
    }

    #[test]
    fn a_config_gives_only_the_entry_of_the_registry_of_the_image() {
        let config = json!({ "auths": {
            "https://index.docker.io/v1/": { "auth": STANDARD.encode("hub:one") },
            "https://Registry.example/v2/": { "username": "shop", "password": "two" },
            "cloud.example": { "auth": STANDARD.encode("0:"), "identitytoken": "three" },
            "stored.example": {},
        } });
        let config = config.to_string();
        assert_eq!(sent(&config, "shop/web").unwrap()["password"], "one");
        assert_eq!(sent(&config, "registry.example/web").unwrap()["password"], "two");
        let expected = json!({ "identitytoken": "three", "serveraddress": "cloud.example" });
        assert_eq!(sent(&config, "cloud.example/web"), Ok(expected));
        for image in ["registry.example:5000/web", "registry.example.org/web", "stored.example/web"] {
            assert!(sent(&config, image).unwrap_err().contains("no credentials for"), "{image}");
        }
    }

    #[test]
    fn other_text_is_refused_without_being_quoted() {
        for secret in ["hunter2", "hunter2:", "{\"hunter2\""] {
            assert_eq!(sent(secret, "web"), Err(FORMATS.into()));
        }
    }
}
