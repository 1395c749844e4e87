//! The bearer token and the certificate authority of a client. Both come from files that can be replaced while a program runs, so
//! they are read again after a node refuses the token or presents an untrusted certificate. A file that cannot be read changes nothing.
//! Authorities that a quorum of root keys has signed replace the older ones in the file.
//!
//! A token that can be bound never leaves this program: each cloud gets the value that is bound to it, whatever a node answers.

use crate::connection::context::Context;
use crate::connection::error::Error;
use reqwest::Certificate;
use reqwest::header::HeaderValue;
use std::collections::BTreeMap;
use std::path::PathBuf;
use tercet_api::authorities::ClientAuthorities;
use tercet_core::ids::{CloudId, FedId};
use tercet_core::register::tokens::{self, BoundValue, SecretToken};
use tercet_core::roots::MAX_ROOT_UPDATES;

/// Returns the bearer value for a cloud that has been replaced so many times, if there is one.
type Bind = dyn Fn(&CloudId, u32) -> Option<String> + Send;

/// The `Authorization` header for each cloud, and for each of its successors.
pub(crate) struct Bound {
    bind: Box<Bind>,
    made: BTreeMap<(CloudId, u32), Option<HeaderValue>>,
}

impl Bound {
    pub fn new(bind: impl Fn(&CloudId, u32) -> Option<String> + Send + 'static) -> Self {
        Self { bind: Box::new(bind), made: BTreeMap::new() }
    }
}

pub(crate) struct Credentials {
    pub ca_pem: Vec<u8>,
    pub authorities: Vec<Certificate>,
    /// The token as it was given.
    pub bearer: HeaderValue,
    /// The per-cloud values that are sent in place of the token; `None` for an unbound token.
    pub bound: Option<Bound>,
    /// Counts replacements, so that a request can tell whether it was sent with the current credentials.
    pub generation: u64,
    files: Option<Files>,
    /// The latest verified statement of the authorities. The context's folder may be unable to store it.
    followed: Option<ClientAuthorities>,
}

/// The context from which the token and the certificate authority are reloaded.
pub(crate) struct Files {
    pub context: Context,
    /// Whether the token is reloaded. False if the caller chose its own token, which the context's must never replace.
    pub token: bool,
}

impl Credentials {
    pub fn new(ca_pem: &[u8], token: &str, files: Option<Files>) -> Result<Self, Error> {
        Ok(Self {
            ca_pem: ca_pem.into(),
            authorities: authorities(ca_pem)?,
            bearer: bearer(token)?,
            bound: files.as_ref().map_or(Ok(None), |files| bound(token, &files.context))?,
            generation: 0,
            files,
            followed: None,
        })
    }

    /// The `Authorization` header for a node of a cloud that has been replaced so many times. A bound token has none for a
    /// node whose cloud is not known.
    pub fn bearer_for(&mut self, cloud: Option<&CloudId>, replacements: u32) -> Option<HeaderValue> {
        let Some(Bound { bind, made }) = &mut self.bound else { return Some(self.bearer.clone()) };
        let cloud = cloud?;
        made.entry((cloud.clone(), replacements)).or_insert_with(|| bearer(&bind(cloud, replacements)?).ok()).clone()
    }

    /// The federation that the token names, if it is one that can be bound.
    pub fn fed(&self) -> Option<FedId> {
        self.bearer.to_str().ok()?.split_once(tokens::PREFIX)?.1.split_once('.')?.0.parse().ok()
    }

    pub fn reload_token(&mut self) {
        let Some(Files { context, token: true }) = &self.files else { return };
        if let Ok(token) = context.token()
            && let Some(new) = bearer(&token).ok().filter(|new| *new != self.bearer)
            && let Ok(bound) = bound(&token, context)
        {
            (self.bearer, self.bound, self.generation) = (new, bound, self.generation + 1);
        }
    }

    /// The CA file, for a message.
    pub fn ca_path(&self) -> Option<PathBuf> {
        std::path::absolute(&self.files.as_ref()?.context.ca).ok()
    }

    /// Uses these authorities from now on, if they are newer. The caller has verified them.
    pub fn follow(&mut self, signed: &ClientAuthorities) {
        if self.followed.as_ref().is_none_or(|held| held.serial < signed.serial) {
            self.followed = Some(signed.clone());
            self.reload_authorities();
        }
    }

    /// Reloads the certificate authority, and returns whether it changed.
    pub fn reload_authorities(&mut self) -> bool {
        let read = self.files.as_ref().and_then(|files| files.context.ca_pem().ok());
        let pem = self.followed.iter().fold(read.unwrap_or_else(|| self.ca_pem.clone()), |pem, it| it.apply(pem));
        if pem == self.ca_pem {
            return false;
        }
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

fn bound(token: &str, context: &Context) -> Result<Option<Bound>, Error> {
    if let Some(value) = BoundValue::read(token) {
        let fed = context.trust_file().ok().map(|trust| trust.genesis.fed_id());
        return Ok(Some(Bound::new(move |cloud, replacements| {
            let is_for = |count| fed.is_some_and(|fed| value.is_valid_at(&fed, cloud, count));
            let is_successors = || !is_for(replacements) && (replacements..=MAX_ROOT_UPDATES).any(is_for);
            (value.cloud() == cloud && !is_successors()).then(|| value.to_text())
        })));
    }
    // A damaged token still holds most of its secret key, so any text with the prefix is bound or rejected, never sent
    // as it is (PROTOCOL.md, "Routes").
    if !token.contains(tokens::PREFIX) {
        return Ok(None);
    }
    let damaged = || Error::Invalid("the token is incomplete or damaged; copy it into the token file again".into());
    let token = SecretToken::read(token).ok_or_else(damaged)?;
    Ok(Some(Bound::new(move |cloud, replacements| Some(token.bind(cloud, replacements).to_text()))))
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
    use crate::base::files::{Readers, replace};
    use crate::connection::addresses::Addresses;
    use crate::connection::client::tests::believed;
    use crate::connection::client::tests::client_of_played;
    use crate::connection::client::{Patience, Route};
    use crate::connection::context::{CloudAddress, NodeAddress};
    use crate::connection::http::{Call, Failure, Transport};
    use crate::finality::events::{Draft, Payload};
    use crate::finality::sign::Signer;
    use axum::http::{HeaderMap, StatusCode, Uri};
    use serde_json::json;
    use std::path::Path;
    use std::sync::{Arc, Mutex};
    use std::time::Duration;
    use tercet_core::ids::{EventKey, NodeId, TenantId};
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
                true => transport.open_at("", &url, &call, PATIENCE).await.map(drop),
                false => {
                    transport.attempt_noting("node", &url, &call, PATIENCE).await.map(drop).map_err(|it| it.failure)
                }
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
        assert!(transport.attempt_noting("node", &url, &Call::get(&["v1"]), PATIENCE).await.is_err());
        assert_eq!(*seen.lock().unwrap(), ["old"]);
    }

    #[tokio::test]
    async fn each_cloud_gets_only_its_bound_value_whatever_it_answers() {
        let folder = tempfile::tempdir().unwrap();
        let (mut context, mut received) = (context(folder.path()), Vec::new());
        for name in ["aws", "gcp"] {
            let (url, seen) = node().await;
            let nodes = vec![NodeAddress { id: NodeId::new(format!("{name}-1")).unwrap(), url: url.to_string() }];
            context.clouds.push(CloudAddress { name: CloudId::new(name).unwrap(), nodes });
            received.push((url, seen));
        }
        let [first, second] = [1, 2].map(|seed| SecretToken::new(FedId([3; 32]), &[seed; 32]));
        let files = || Some(Files { context: context.clone(), token: true });
        for ((url, seen), cloud) in received.iter().zip(&context.clouds) {
            let transport =
                Transport::plain_with(&first.to_text(), files()).among(Arc::new(Addresses::new(&context).unwrap()));
            // Every node refuses every value, so the file is read again each time. A damaged token is not sent.
            for text in [&format!("\"{}\"", first.to_text())[..], &first.to_text()[..100], &second.to_text()] {
                write(&context.token_file, text);
                assert!(transport.open_at("", url, &Call::get(&["v1"]), PATIENCE).await.is_err());
            }
            let expected = [&first, &first, &first, &second].map(|token| token.bind(&cloud.name, 0).to_text());
            assert_eq!(*seen.lock().unwrap(), expected);
        }
        let (aws, gcp) = (&context.clouds[0].name, &context.clouds[1].name);
        let mut of_aws = Credentials::new(b"", &first.bind(aws, 0).to_text(), files()).unwrap();
        assert_eq!(
            [Some(aws), Some(gcp), None].map(|cloud| of_aws.bearer_for(cloud, 0).is_some()),
            [true, false, false]
        );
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
        let cloud = client_of_played([&[port]; 3]).one_cloud(&Route::Any);
        let (tenant, key) = (TenantId::new("t").unwrap(), EventKey::new("", "e").unwrap());
        let draft = Draft { key, content_type: "application/json".into(), payload: Payload::None, supersedes: None };
        let items = [draft.item(&tenant).unwrap()];
        for is_batch in [false, true] {
            let signer = Signer::new(FedId([3; 32]), tenant.clone(), Some(SigningKey::from_seed(&[1; 32])));
            let signer = signer.with_key_file(path.clone());
            for (seed, expected) in [("01", "bad_signature"), ("02", "id_reuse")] {
                write(&path, &seed.repeat(32));
                let code = if is_batch {
                    let sent = cloud.submit_batch(&signer, &items, None, Patience::once(PATIENCE)).await;
                    believed(sent).unwrap().remove(0).unwrap_err().code
                } else {
                    believed(cloud.submit(&signer, &draft).await).unwrap_err().code().unwrap().to_owned()
                };
                assert_eq!(code, expected);
            }
        }
    }
}
