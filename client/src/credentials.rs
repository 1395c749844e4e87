//! The bearer token and the certificate authority of a client. Both come from files that can be replaced while a program runs, so
//! they are read again after a node refuses the token or presents an untrusted certificate. A file that cannot be read changes nothing.

use crate::context::Context;
use crate::error::Error;
use reqwest::Certificate;
use reqwest::header::HeaderValue;

pub(crate) struct Credentials {
    ca_pem: Vec<u8>,
    pub authorities: Vec<Certificate>,
    pub bearer: HeaderValue,
    /// Counts replacements, so that a request can tell whether it was sent with the current credentials.
    pub generation: u64,
    files: Option<Files>,
}

/// The files that are read again.
pub(crate) struct Files {
    pub context: Context,
    /// False if the caller chose a token other than the context's, which must then never be sent in its place.
    pub token: bool,
}

impl Credentials {
    pub fn new(ca_pem: &[u8], token: &str, files: Option<Files>) -> Result<Self, Error> {
        Ok(Self {
            ca_pem: ca_pem.into(),
            authorities: authorities(ca_pem)?,
            bearer: bearer(token)?,
            generation: 0,
            files,
        })
    }

    pub fn reload_token(&mut self) {
        let token = self.files.as_ref().filter(|files| files.token).and_then(|files| files.context.token().ok());
        if let Some(new) = token.and_then(|token| bearer(&token).ok()).filter(|new| *new != self.bearer) {
            (self.bearer, self.generation) = (new, self.generation + 1);
        }
    }

    /// Returns whether the certificate authority changed.
    pub fn reload_authorities(&mut self) -> bool {
        let read = self.files.as_ref().and_then(|files| files.context.ca_pem().ok());
        let Some(pem) = read.filter(|pem| *pem != self.ca_pem) else { return false };
        let Ok(authorities) = authorities(&pem) else { return false };
        (self.ca_pem, self.authorities, self.generation) = (pem, authorities, self.generation + 1);
        true
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("generation", &self.generation).finish_non_exhaustive()
    }
}

fn authorities(pem: &[u8]) -> Result<Vec<Certificate>, Error> {
    Certificate::from_pem_bundle(pem).map_err(|error| {
        Error::Invalid(format!("the context's certificate authority is not PEM: {error}; check the file named by `ca`"))
    })
}

fn bearer(token: &str) -> Result<HeaderValue, Error> {
    let mut bearer = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| {
        Error::Invalid("the token contains characters that an HTTP header cannot carry; check the token file".into())
    })?;
    bearer.set_sensitive(true);
    Ok(bearer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::tests::client_of_played;
    use crate::client::{Patience, Route};
    use crate::events::{Draft, Payload};
    use crate::files::{Readers, replace};
    use crate::http::{Call, Failure, Transport};
    use crate::sign::Signer;
    use axum::http::{HeaderMap, StatusCode, Uri};
    use serde_json::json;
    use std::path::Path;
    use std::sync::{Arc, Mutex};
    use std::time::Duration;
    use tercet_core::ids::{EventKey, FedId, TenantId};
    use tercet_core::signature::SigningKey;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn write(path: &Path, text: &str) {
        replace(path, text.as_bytes(), Readers::Owner).unwrap();
    }

    fn context(folder: &Path) -> Context {
        let (ca, token_file) = (folder.join("ca.pem"), folder.join("token"));
        let (trust, tenant, tenant_key, clouds) = Default::default();
        Context { path: folder.join("context.toml"), ca, token_file, trust, tenant, tenant_key, clouds }
    }

    async fn serve(node: axum::Router) -> u16 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(axum::serve(listener, node).into_future());
        port
    }

    /// A node that accepts only the token `new`, and the tokens that it was sent.
    async fn node() -> (reqwest::Url, Arc<Mutex<Vec<String>>>) {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let noted = seen.clone();
        let port = serve(axum::Router::new().fallback(async move |headers: HeaderMap| {
            let token = headers["authorization"].to_str().unwrap().replace("Bearer ", "");
            noted.lock().unwrap().push(token.clone());
            if token == "new" { StatusCode::OK } else { StatusCode::UNAUTHORIZED }
        }));
        (format!("http://127.0.0.1:{}", port.await).parse().unwrap(), seen)
    }

    #[tokio::test]
    async fn a_replaced_token_file_is_read_after_a_401_for_requests_and_streams() {
        let folder = tempfile::tempdir().unwrap();
        let (context, call) = (context(folder.path()), Call::get(&["v1"]));
        for is_stream in [false, true] {
            let (url, seen) = node().await;
            let transport = Transport::plain_with("old", Some(Files { context: context.clone(), token: true }));
            let send = async || match is_stream {
                true => transport.open(&url, &call, PATIENCE).await.map(drop),
                false => transport.attempt("node", &url, &call, PATIENCE).await.map(drop),
            };
            // Unchanged, then truncated by a shell that is about to write it.
            for text in ["old", ""] {
                write(&context.token_file, text);
                assert!(matches!(send().await, Err(Failure::Refused { problem, .. }) if problem.status == 401));
            }
            write(&context.token_file, "new\n");
            let (first, second) = tokio::join!(send(), send());
            assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");
            assert_eq!(seen.lock().unwrap()[..3], ["old"; 3]);
            seen.lock().unwrap().clear();
            send().await.unwrap();
            assert_eq!(*seen.lock().unwrap(), ["new"]);
        }
    }

    #[tokio::test]
    async fn an_explicit_token_is_never_replaced_by_the_contexts() {
        let folder = tempfile::tempdir().unwrap();
        let ((url, seen), context) = (node().await, context(folder.path()));
        write(&context.token_file, "new");
        let transport = Transport::plain_with("old", Some(Files { context, token: false }));
        assert!(transport.attempt("node", &url, &Call::get(&["v1"]), PATIENCE).await.is_err());
        assert_eq!(*seen.lock().unwrap(), ["old"]);
    }

    #[test]
    fn only_a_different_and_readable_authority_replaces_the_current_one() {
        let folder = tempfile::tempdir().unwrap();
        let context = context(folder.path());
        let pem = |body: &str| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        let files = Files { context: context.clone(), token: true };
        let mut credentials = Credentials::new(pem("MAA=").as_bytes(), "token", Some(files)).unwrap();
        let half = "-----BEGIN CERTIFICATE-----\nMA".to_owned();
        for (text, changes) in [(pem("MAA="), false), (String::new(), false), (half, false), (pem("MAE="), true)] {
            write(&context.ca, &text);
            assert_eq!(credentials.reload_authorities(), changes, "{text}");
        }
        assert_eq!((credentials.generation, credentials.authorities.len()), (1, 1));
    }

    #[tokio::test]
    async fn a_replaced_tenant_key_is_read_after_a_refused_signature() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("t.key");
        let new = json!(SigningKey::from_seed(&[2; 32]).public()).to_string();
        // The new key gets another refusal, which shows that its signature arrived.
        let port = serve(axum::Router::new().fallback(async move |uri: Uri, body: String| {
            let problem = json!({ "code": if body.contains(&new) { "id_reuse" } else { "bad_signature" } });
            let (status, body) = match uri.path().ends_with("batch") {
                true => (StatusCode::OK, json!({ "results": [{ "error": problem }] })),
                false => (StatusCode::FORBIDDEN, problem),
            };
            (status, [("content-type", "application/problem+json")], body.to_string())
        }))
        .await;
        let client = client_of_played([&[port]; 3]);
        let (tenant, key) = (TenantId::new("t").unwrap(), EventKey::new("", "e").unwrap());
        let draft = Draft { key, content_type: "application/json".into(), payload: Payload::None, supersedes: None };
        let items = [draft.item(&tenant).unwrap()];
        for is_batch in [false, true] {
            let signer = Signer::new(FedId([3; 32]), tenant.clone(), Some(SigningKey::from_seed(&[1; 32])));
            let signer = signer.with_key_file(path.clone());
            for (seed, expected) in [("01", "bad_signature"), ("02", "id_reuse")] {
                write(&path, &seed.repeat(32));
                let code = if is_batch {
                    let sent = client.submit_batch(&Route::Any, &signer, &items, None, Patience::once(PATIENCE)).await;
                    sent.unwrap().remove(0).unwrap_err().code
                } else {
                    client.submit(&Route::Any, &signer, &draft).await.unwrap_err().code().unwrap().to_owned()
                };
                assert_eq!(code, expected);
            }
        }
    }
}
