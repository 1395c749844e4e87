//! HTTP and JSON-RPC requests to one configured service. Replies are bounded in size and time, and redirects are not followed. Errors
//! call the service by its role, because a URL may hold an API key.

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use reqwest::{Certificate, Client, Response, StatusCode, Url, redirect::Policy};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tercet_core::quote::escape;

/// The list of transactions in a full Bitcoin block takes about 1 MiB.
const MAX_RPC_BYTES: usize = 4 << 20;
/// The most characters of a service's own message that an error quotes.
const MAX_QUOTED_CHARS: usize = 200;
/// Shorter parts of a URL, such as `v3`, are no secrets.
const MIN_SECRET_BYTES: usize = 8;
/// The longest reply that is taken for an error code.
const MAX_CODE_BYTES: usize = 64;

/// One configured service. The node also sends its notifications through it.
pub struct Endpoint {
    pub name: String,
    url: Url,
    /// Holds `USER:PASSWORD`. It is read for each request, because Bitcoin Core writes a new cookie at each start.
    credentials_file: Option<PathBuf>,
    /// Holds a bearer token. It is read for each request too, and so is the next one.
    token_file: Option<PathBuf>,
    /// The only authorities to trust, instead of the system's.
    ca_file: Option<PathBuf>,
    timeout: Duration,
}

/// The error that a JSON-RPC service replied with.
pub struct Refusal {
    pub code: i64,
    pub message: String,
}

/// Why a post failed.
#[derive(Debug)]
#[non_exhaustive]
pub struct PostError {
    pub message: String,
    /// The reply's `Retry-After`, if it is a number of seconds.
    pub retry_after: Option<Duration>,
    /// The status was 410: the service wants no further posts.
    pub is_gone: bool,
}

impl PostError {
    pub fn new(message: String, retry_after: Option<Duration>) -> Self {
        Self { message, retry_after, is_gone: false }
    }
}

impl Endpoint {
    /// Errors call it `name`. The file holds `USER:PASSWORD`.
    pub fn new(name: &str, url: &str, credentials_file: Option<PathBuf>, timeout: Duration) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let url = url.ok_or("write a URL that starts with https:// or http://")?;
        Ok(Self { name: name.into(), url, credentials_file, token_file: None, ca_file: None, timeout })
    }

    /// Sends the bearer token in one file, and trusts only the authorities in the other. Both are checked now.
    pub fn with_files(self, token_file: Option<PathBuf>, ca_file: Option<PathBuf>) -> Result<Self, String> {
        let this = Self { token_file, ca_file, ..self };
        this.token().and(this.authorities()).map(|_| this)
    }

    /// Posts JSON. An error does not even contain the host, which can be a webhook's secret.
    pub async fn post_json(&self, body: &Value) -> Result<(), PostError> {
        self.post_json_text(body.to_string(), &[]).await
    }

    /// The same for JSON whose exact bytes these headers sign.
    pub async fn post_json_text(&self, body: String, headers: &[(&str, String)]) -> Result<(), PostError> {
        let opened = self.open(&[], Some(("application/json", body.into())), headers).await;
        let host = self.url.host_str().filter(|host| host.len() >= MIN_SECRET_BYTES).unwrap_or("[hidden]");
        let response = opened.map_err(|why| PostError::new(why.replace(host, "[hidden]"), None))?;
        if response.status().is_success() {
            return Ok(());
        }
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        let (mut message, is_gone) = (self.bad_status(response.status()), response.status() == StatusCode::GONE);
        if let Some(code) = self.error_code(response).await {
            message = format!("{message} (it says {code})");
        }
        Err(PostError { is_gone, ..PostError::new(message, seconds.map(Duration::from_secs)) })
    }

    /// Gets the JSON at the URL; `None` after any failure, or if it has more than `limit` bytes.
    pub async fn get_json(&self, limit: usize) -> Option<Value> {
        serde_json::from_slice(&self.fetch(&[], None, limit).await.ok()??).ok()
    }

    /// The body, if it is only a code such as Slack's `channel_is_archived`. Other text may repeat the URL in any spelling.
    async fn error_code(&self, response: Response) -> Option<String> {
        let body = String::from_utf8(self.read(response, MAX_CODE_BYTES).await.ok()?).ok()?;
        let code = body.trim();
        let is_code = code.contains('_') && code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        (is_code && !self.url.as_str().contains(code)).then(|| self.quoted(code))
    }

    /// Whether `url` names this endpoint.
    pub fn is_at(&self, url: &str) -> bool {
        let place = |url: &Url| (url.origin(), url.path().trim_end_matches('/').to_owned());
        Url::parse(url).is_ok_and(|url| place(&url) == place(&self.url))
    }

    /// Requests `path` below the URL: a POST if there is a body, with its media type. Returns `None` for the status 404.
    pub async fn fetch(
        &self,
        path: &[&str],
        body: Option<(&str, Vec<u8>)>,
        limit: usize,
    ) -> Result<Option<Vec<u8>>, String> {
        match self.send(path, body, limit).await? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, reply) if status.is_success() => Ok(Some(reply)),
            (status, _) => Err(self.bad_status(status)),
        }
    }

    pub async fn call<T: DeserializeOwned>(&self, method: &str, params: Value) -> Result<T, String> {
        self.try_call(method, params).await?.map_err(|refusal| refusal.message)
    }

    /// Like `call`, for a caller that expects some refusals.
    pub async fn try_call<T: DeserializeOwned>(
        &self,
        method: &str,
        params: Value,
    ) -> Result<Result<T, Refusal>, String> {
        #[derive(Deserialize)]
        struct Reply {
            #[allow(dead_code, reason = "a reply without it is not JSON-RPC")]
            id: IgnoredAny,
            #[serde(default)]
            result: Value,
            #[serde(default)]
            error: Value,
        }
        let request = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).to_string();
        let (status, reply) = self.send(&[], Some(("application/json", request.into())), MAX_RPC_BYTES).await?;
        match serde_json::from_slice::<Reply>(&reply) {
            // Older versions of Bitcoin Core send their errors with the status 500.
            Ok(Reply { error, .. }) if !error.is_null() => {
                let says = self.quoted(error["message"].as_str().unwrap_or("no reason given"));
                let message = format!("{} refused {method}: {says}", self.name);
                Ok(Err(Refusal { code: error["code"].as_i64().unwrap_or(0), message }))
            }
            _ if !status.is_success() => Err(self.bad_status(status)),
            Ok(Reply { result, .. }) => serde_json::from_value(result).map(Ok).map_err(|_| self.nonsense(method)),
            Err(_) => Err(format!("the reply of {} is not JSON-RPC; check its URL", self.name)),
        }
    }

    pub fn nonsense(&self, method: &str) -> String {
        format!("{} answered {method} with something that is not a valid result", self.name)
    }

    /// A service's own words, shortened, escaped, and without the credentials that it may repeat.
    pub fn quoted(&self, text: &str) -> String {
        let (url, stored) = (&self.url, self.credentials().ok().flatten());
        let parts = url.path().split('/').chain(url.query().into_iter().flat_map(|query| query.split(['&', '='])));
        let passwords = url.password().into_iter().chain(stored.as_ref().map(|(_, password)| password.as_str()));
        let secrets = parts.chain([url.username()]).filter(|part| part.len() >= MIN_SECRET_BYTES).chain(passwords);
        let text = secrets.filter(|it| !it.is_empty()).fold(text.to_owned(), |text, it| text.replace(it, "[hidden]"));
        escape(&text.chars().take(MAX_QUOTED_CHARS).collect::<String>()).into_owned()
    }

    async fn send(
        &self,
        path: &[&str],
        body: Option<(&str, Vec<u8>)>,
        limit: usize,
    ) -> Result<(StatusCode, Vec<u8>), String> {
        let response = self.open(path, body, &[]).await?;
        Ok((response.status(), self.read(response, limit).await?))
    }

    async fn read(&self, mut response: Response, limit: usize) -> Result<Vec<u8>, String> {
        let mut reply = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failure(error))? {
            if reply.len() + chunk.len() > limit {
                return Err(format!("the reply of {} exceeds the limit of {limit} bytes; check its URL", self.name));
            }
            reply.extend_from_slice(&chunk);
        }
        Ok(reply)
    }

    #[allow(clippy::disallowed_methods, reason = "the service is no cloud")]
    async fn open(
        &self,
        path: &[&str],
        body: Option<(&str, Vec<u8>)>,
        headers: &[(&str, String)],
    ) -> Result<Response, String> {
        let mut url = self.url.clone();
        if !path.is_empty() {
            url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(path);
        }
        tercet_api::tls::install_provider();
        let client = Client::builder().redirect(Policy::none()).timeout(self.timeout).user_agent("tercet");
        let client = if bypasses_proxy(&url) { client.no_proxy() } else { client };
        let client = match self.authorities()? {
            Some(authorities) => client.tls_certs_only(authorities),
            None if url.scheme() == "http" => client.tls_certs_only([]),
            None => client,
        };
        let client = client.build().map_err(|error| self.failure(error))?;
        let mut request = match body {
            Some((media_type, body)) => client.post(url).header(CONTENT_TYPE, media_type).body(body),
            None => client.get(url),
        };
        if let Some((user, password)) = self.credentials()? {
            request = request.basic_auth(user, Some(password));
        }
        if let Some(bearer) = self.bearer()? {
            request = request.header(AUTHORIZATION, bearer);
        }
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        request.send().await.map_err(|error| self.failure(error))
    }

    fn token(&self) -> Result<Option<String>, String> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = read_line(file).map_err(|why| format!("cannot read the token file of {}: {why}", self.name))?;
        Ok(Some(token))
    }

    /// reqwest's `bearer_auth` takes only ASCII, but the service decides what its tokens hold.
    fn bearer(&self) -> Result<Option<HeaderValue>, String> {
        let Some(token) = self.token()? else { return Ok(None) };
        let mut bearer = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())
            .map_err(|_| format!("the token file of {} holds a control character", self.name))?;
        bearer.set_sensitive(true);
        Ok(Some(bearer))
    }

    fn authorities(&self) -> Result<Option<Vec<Certificate>>, String> {
        let Some(file) = &self.ca_file else { return Ok(None) };
        let failed = |why: &dyn std::fmt::Display| format!("cannot read the CA file of {}: {why}", self.name);
        let bytes = crate::read_file(file).map_err(|error| failed(&error))?;
        let text = tercet_core::text::decode(&bytes).unwrap_or_default();
        // Files that were concatenated keep their byte order marks.
        let text = text.replace('\u{feff}', "");
        let found = Certificate::from_pem_bundle(text.as_bytes()).ok().filter(|found| !found.is_empty());
        found.map(Some).ok_or_else(|| failed(&"it must hold certificates in PEM form"))
    }

    fn credentials(&self) -> Result<Option<(String, String)>, String> {
        let Some(file) = &self.credentials_file else { return Ok(None) };
        // The path is not shown, because people write the password in its place.
        let failed = |why: String| format!("cannot read the credentials file of {}: {why}", self.name);
        let advice = "give the path of a file that holds USER:PASSWORD, absolute or relative to the file that names it";
        let bytes = crate::read_file(file).map_err(|error| failed(format!("{error}; {advice}")))?;
        let text = tercet_core::text::decode(&bytes).map_err(|_| failed("it is not text".into()))?;
        let (user, password) =
            text.trim().split_once(':').ok_or_else(|| failed("it must hold USER:PASSWORD".into()))?;
        Ok(Some((user.into(), password.into())))
    }

    fn bad_status(&self, status: StatusCode) -> String {
        let advice = match status.as_u16() {
            401 | 403 => "; check its credentials",
            300..=399 => "; redirects are not followed, so configure the final URL",
            _ => "",
        };
        format!("{} answered with the HTTP status {status}{advice}", self.name)
    }

    fn failure(&self, error: reqwest::Error) -> String {
        if error.is_timeout() {
            return format!("{} did not answer within {:?}", self.name, self.timeout);
        }
        let error = error.without_url();
        let cause = std::iter::successors(Some(&error as &dyn Error), |&error| error.source()).last();
        let cause = cause.unwrap_or(&error).to_string();
        if cause.contains(&rustls::Error::from(rustls::InvalidMessage::InvalidContentType).to_string()) {
            return format!("cannot reach {}: it does not answer with TLS; check its URL's scheme and port", self.name);
        }
        if cause.contains("CaUsedAsEndEntity") {
            return format!(
                "cannot reach {}: its own certificate is that of an authority; give it one with basicConstraints=CA:FALSE",
                self.name
            );
        }
        format!("cannot reach {}: {}", self.name, self.quoted(&cause))
    }
}

/// The one line of a file that holds a secret. An error shows neither the path, which people confuse with the secret, nor the text.
pub fn read_line(file: &Path) -> Result<String, String> {
    let bytes = crate::read_file(file).map_err(|error| format!("{error}; give the path of a file that holds it"))?;
    let text = tercet_core::text::decode(&bytes).unwrap_or_default();
    if bytes.trim_ascii().is_empty() {
        return Err("it is empty".into());
    }
    let line = Some(text.trim()).filter(|line| !line.is_empty() && line.bytes().all(|byte| byte.is_ascii_graphic()));
    line.map(str::to_owned).ok_or_else(|| "it must hold one line without spaces".into())
}

/// Whether a client for `url` must turn off the environment's proxy: the host is loopback, or `NO_PROXY` lists `*`. reqwest applies `*`
/// only to host names, and would still use the proxy for an address.
pub fn bypasses_proxy(url: &Url) -> bool {
    let hosts = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy"));
    is_loopback(url) || hosts.is_ok_and(|hosts| hosts.split(',').any(|host| host.trim() == "*"))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
