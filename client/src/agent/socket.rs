//! A client for the Docker API on a Unix socket, which Podman also serves. It uses the API version that the engine reports; the calls
//! that agents make are the same in all versions.

use crate::{connection::http, lock};
use reqwest::redirect::Policy;
use reqwest::{Method, Response, Url};
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

/// The timeout of one call to the container engine, in addition to any time that the call allows for a stop, a pull or
/// a load.
const CALL: Duration = Duration::from_secs(60);
/// The base URL of all calls to the container engine. Its host name is a placeholder, because every request goes to the
/// Unix socket.
const ENGINE: &str = "http://engine";
/// The maximum length of one line of the container engine's progress output for an image pull or load.
const MAX_LINE_BYTES: usize = 64 << 10;

/// A failed call to the container engine.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Unreachable(String),
    #[error("the engine answered with status {status}: {message}")]
    Refused { status: u16, message: String },
}

impl Error {
    /// Whether the container engine answered with one of these HTTP statuses.
    pub fn is_status(&self, statuses: &[u16]) -> bool {
        matches!(self, Self::Refused { status, .. } if statuses.contains(status))
    }
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        Self::Unreachable(http::cause(&error))
    }
}

/// One request to the container engine, without the API version. The type has no `Debug`, because a request may hold
/// secrets.
#[derive(Clone)]
pub struct Call {
    method: Method,
    path: Vec<String>,
    query: Vec<(&'static str, String)>,
    body: Option<Value>,
    archive: Option<PathBuf>,
    registry_auth: Option<String>,
    timeout: Duration,
}

impl Call {
    pub fn new(method: Method, path: &[&str]) -> Self {
        let path = path.iter().map(|&part| part.to_owned()).collect();
        Self { method, path, query: Vec::new(), body: None, archive: None, registry_auth: None, timeout: CALL }
    }

    #[must_use]
    pub fn query(mut self, name: &'static str, value: impl ToString) -> Self {
        self.query.push((name, value.to_string()));
        self
    }

    #[must_use]
    pub fn json(mut self, body: Value) -> Self {
        self.body = Some(body);
        self
    }

    #[must_use]
    pub fn archive(mut self, file: PathBuf) -> Self {
        self.archive = Some(file);
        self
    }

    #[must_use]
    pub fn registry_auth(mut self, header: Option<&str>) -> Self {
        self.registry_auth = header.map(str::to_owned);
        self
    }

    /// Extends the timeout by `more`, for a call that waits for a container to stop or an image to arrive.
    #[must_use]
    pub fn within(mut self, more: Duration) -> Self {
        self.timeout = CALL + more;
        self
    }
}

#[derive(Debug)]
pub struct Socket {
    client: reqwest::Client,
    /// The folder that holds the socket.
    pub(super) folder: std::path::PathBuf,
    /// The container engine's API version, such as `1.47`.
    version: Mutex<String>,
}

impl Socket {
    pub async fn connect(socket: &Path) -> Result<Self, Error> {
        tercet_api::tls::install_provider();
        // The container engine's Unix socket needs no TLS. An empty list of TLS root certificates keeps reqwest from
        // loading the system's.
        let client = reqwest::Client::builder().unix_socket(socket).tls_certs_only([]).no_proxy();
        let folder = socket.with_file_name(".");
        let this = Self { client: client.redirect(Policy::none()).build()?, folder, version: Mutex::default() };
        this.learn_version().await?;
        Ok(this)
    }

    async fn learn_version(&self) -> Result<String, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Version {
            api_version: String,
        }
        let answer = self.ask(None, &Call::new(Method::GET, &["version"])).await?;
        let Version { api_version } = read(json(answer).await?)?;
        lock(&self.version).clone_from(&api_version);
        Ok(api_version)
    }

    /// Sends a call to the container engine, and returns the answer's JSON, or `null` if the body is not JSON.
    pub async fn call(&self, call: Call) -> Result<Value, Error> {
        json(self.open(call).await?).await
    }

    /// Waits for the end of an image pull or load. The container engine answers 200 at once, and reports a failure as a
    /// line of the response body.
    pub async fn progress(&self, call: Call) -> Result<(), String> {
        let mut response = self.open(call).await.map_err(|error| match error {
            Error::Refused { message, .. } | Error::Unreachable(message) => message,
        })?;
        let check = |line: &[u8]| {
            let line = serde_json::from_slice::<Value>(line).unwrap_or_default();
            let error = line["errorDetail"]["message"].as_str().or(line["error"].as_str());
            error.map_or(Ok(()), |error| Err(error.trim().to_owned()))
        };
        let mut line = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| http::cause(&error))? {
            for byte in chunk {
                if byte == b'\n' {
                    check(&std::mem::take(&mut line))?;
                } else if line.len() < MAX_LINE_BYTES {
                    line.push(byte);
                }
            }
        }
        check(&line)
    }

    /// Sends a call to the container engine, and returns the successful response, with its body unread.
    pub async fn open(&self, call: Call) -> Result<Response, Error> {
        let version = lock(&self.version).clone();
        match self.ask(Some(&version), &call).await {
            // The container engine may have been upgraded and dropped this API version, so ask for its version and
            // retry.
            Err(error) if error.is_status(&[400]) => {
                let latest = self.learn_version().await?;
                if latest == version { Err(error) } else { self.ask(Some(&latest), &call).await }
            }
            answer => answer,
        }
    }

    async fn ask(&self, version: Option<&str>, call: &Call) -> Result<Response, Error> {
        let mut url = Url::parse(ENGINE).expect("it is a URL");
        if let Ok(mut path) = url.path_segments_mut() {
            path.extend(version.map(|version| format!("v{version}"))).extend(&call.path);
        }
        if !call.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&call.query);
        }
        let mut request = self.client.request(call.method.clone(), url).timeout(call.timeout);
        if let Some(body) = &call.body {
            request = request.json(body);
        }
        if let Some(auth) = &call.registry_auth {
            request = request.header("x-registry-auth", auth);
        }
        if let Some(archive) = &call.archive {
            let file = tokio::fs::File::open(archive).await.map_err(|error| Error::Unreachable(error.to_string()))?;
            request = request.header("content-type", "application/x-tar").body(file);
        }
        let response = request.send().await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.bytes().await?;
        let answer = serde_json::from_slice::<Value>(&body).unwrap_or_default();
        let message = answer["message"].as_str().map_or_else(|| String::from_utf8_lossy(&body), Into::into);
        Err(Error::Refused { status: status.as_u16(), message: message.trim().to_owned() })
    }
}

async fn json(response: Response) -> Result<Value, Error> {
    Ok(serde_json::from_slice(&response.bytes().await?).unwrap_or_default())
}

/// Deserializes an answer of the container engine.
pub fn read<T: serde::de::DeserializeOwned>(answer: Value) -> Result<T, Error> {
    serde_json::from_value(answer).map_err(|error| Error::Unreachable(format!("its answer is not understood: {error}")))
}
