//! A client of ipinfo.io with a cache, a rate limit and a circuit breaker. The cache and the breaker are kept in one file, so they also
//! hold for a script that runs the command in a loop.

use reqwest::header::RETRY_AFTER;
use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::error::Error;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;
use tercet::files::{self, Readers};
use tercet_core::time::{DAY_MS, WallMillis};
use tokio::time::Instant;

const CACHE_LIFE_MS: u64 = 7 * DAY_MS;
const MAX_CACHED: usize = 100_000;
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The breaker opens after this many consecutive failures. After its pause, one more failure opens it again.
const MAX_FAILURES: u32 = 3;
const PAUSE_MS: u64 = 60_000;

/// The fields of a response that describe a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub country: Option<String>,
    pub region: Option<String>,
    pub city: Option<String>,
    /// The network as the free plan reports it, such as `AS15169 Google LLC`.
    pub org: Option<String>,
    /// The network as paid plans report it, in place of `org`.
    pub asn: Option<Asn>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Asn {
    pub asn: Option<String>,
    pub name: Option<String>,
    pub r#type: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cache {
    /// The URL of the server that the cached records came from.
    url: String,
    failures: u32,
    /// No request is sent before this time.
    paused_until: WallMillis,
    records: BTreeMap<IpAddr, (WallMillis, Record)>,
}

pub struct Ipinfo {
    http: Client,
    url: Url,
    token: Option<String>,
    interval: Duration,
    next_request: Instant,
    cache: Cache,
    /// Set when the token is refused. It is not stored, so that a corrected token works at once.
    refusal: Option<String>,
}

enum Fault {
    Token(String),
    /// The quota is exhausted. The value is the pause that the server asks for, in milliseconds.
    Quota(u64),
    /// The lookup failed for this address only.
    Address(String),
    Server(String),
}

impl Ipinfo {
    /// A cache that is missing, damaged or from another server counts as empty.
    pub fn new(url: &str, token: Option<String>, interval: Duration, cache: &Path) -> Result<Self, String> {
        let is_loopback = |url: &Url| {
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
            host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
        };
        let url =
            Url::parse(url).ok().filter(|url| url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url)));
        let url = url.ok_or("write --url as https://HOST, or as http://127.0.0.1:PORT")?;
        tercet_api::tls::install_provider();
        let http = Client::builder().redirect(Policy::none()).timeout(TIMEOUT);
        let http = if url.scheme() == "http" { http.tls_certs_only([]) } else { http };
        let http = if tercet_outbound::bypasses_proxy(&url) { http.no_proxy() } else { http };
        let stored = std::fs::read(cache).ok().and_then(|bytes| serde_json::from_slice::<Cache>(&bytes).ok());
        let cache = stored.filter(|stored| stored.url == url.as_str());
        let cache = cache.unwrap_or_else(|| Cache { url: url.to_string(), ..Cache::default() });
        let http = http.build().map_err(|error| causes(&error))?;
        Ok(Self { http, url, token, interval, next_request: Instant::now(), cache, refusal: None })
    }

    /// The record of an address, if it was fetched within a week.
    pub fn cached(&self, address: IpAddr, now: WallMillis) -> Option<Record> {
        let (at, record) = self.cache.records.get(&address)?;
        (at.0.abs_diff(now.0) < CACHE_LIFE_MS).then(|| record.clone())
    }

    pub async fn fetch(&mut self, address: IpAddr, now: WallMillis) -> Result<Record, String> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        // A stored pause of more than a day is ignored, since it can only come from a wrong clock.
        if (1..=DAY_MS).contains(&self.cache.paused_until.0.saturating_sub(now.0)) {
            return Err(format!(
                "requests are paused after failures; try again after {}",
                self.cache.paused_until.to_rfc3339()
            ));
        }
        tokio::time::sleep_until(self.next_request).await;
        self.next_request = Instant::now() + self.interval;
        let (why, pause_ms) = match self.request(address).await {
            Ok(record) => {
                self.cache.failures = 0;
                self.cache.records.insert(address, (now, record.clone()));
                return Ok(record);
            }
            Err(Fault::Address(why)) => return Err(why),
            Err(Fault::Token(why)) => return Err(self.refusal.insert(why).clone()),
            Err(Fault::Quota(pause_ms)) => ("the quota is used up; wait, or set IPINFO_TOKEN".to_owned(), pause_ms),
            Err(Fault::Server(why)) => {
                self.cache.failures = self.cache.failures.saturating_add(1);
                (why, if self.cache.failures >= MAX_FAILURES { PAUSE_MS } else { 0 })
            }
        };
        if pause_ms > 0 {
            self.cache.paused_until = WallMillis(now.0 + pause_ms);
        }
        Err(why)
    }

    pub fn save(mut self, path: &Path, now: WallMillis) -> std::io::Result<()> {
        self.cache.records.retain(|_, (at, _)| at.0.abs_diff(now.0) < CACHE_LIFE_MS);
        while self.cache.records.len() > MAX_CACHED {
            self.cache.records.pop_last();
        }
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        files::replace(path, &serde_json::to_vec(&self.cache)?, Readers::Owner)
    }

    async fn request(&self, address: IpAddr) -> Result<Record, Fault> {
        let request = self.http.get(format!("{}/{address}/json", self.url.as_str().trim_end_matches('/')));
        let request = match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        };
        let failed = |error: reqwest::Error| Fault::Server(causes(&error.without_url()));
        let mut response = request.send().await.map_err(failed)?;
        let answered = format!("the server answered {}", response.status());
        match response.status().as_u16() {
            200 => {}
            400 | 404 => return Err(Fault::Address(answered)),
            401 | 403 => return Err(Fault::Token(format!("{answered}; check IPINFO_TOKEN"))),
            429 => {
                let seconds = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
                return Err(Fault::Quota(seconds.map_or(PAUSE_MS, |it| it.saturating_mul(1000).clamp(1000, DAY_MS))));
            }
            _ => return Err(Fault::Server(answered)),
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(Fault::Server(format!("the response is longer than {MAX_RESPONSE_BYTES} bytes")));
            }
        }
        serde_json::from_slice(&body)
            .map_err(|error| Fault::Server(format!("the response is not ipinfo's JSON: {error}")))
    }
}

fn causes(error: &reqwest::Error) -> String {
    let chain = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const NOW: WallMillis = WallMillis(1_800_000_000_000);
    const FOUND: (&str, &str) = ("200 OK", r#"{"ip": "192.0.2.1", "country": "US", "org": "AS64500 Example"}"#);
    const DOWN: (&str, &str) = ("503 Service Unavailable", "");

    /// A server on loopback that gives these responses in turn, and a cache file.
    struct Mock {
        url: String,
        requests: Arc<Mutex<Vec<String>>>,
        folder: tempfile::TempDir,
    }

    impl Mock {
        async fn start(responses: &[(&str, &str)]) -> Self {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let (url, requests) =
                (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(Vec::new())));
            let response = |(status, body): &(&str, &str)| {
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
            };
            let (responses, seen) = (responses.iter().map(response).collect::<Vec<_>>(), requests.clone());
            tokio::spawn(async move {
                for response in responses {
                    let (mut stream, mut request) = (listener.accept().await.unwrap().0, String::new());
                    while !request.ends_with("\r\n\r\n") {
                        request.push(char::from(stream.read_u8().await.unwrap()));
                    }
                    seen.lock().unwrap().push(request);
                    stream.write_all(response.as_bytes()).await.ok();
                }
            });
            Self { url, requests, folder: tempfile::tempdir().unwrap() }
        }

        fn client(&self, interval_ms: u64) -> Ipinfo {
            let cache = self.folder.path().join("new/cache.json");
            Ipinfo::new(&self.url, Some("t0ken".into()), Duration::from_millis(interval_ms), &cache).unwrap()
        }

        /// Ends one run of the command, and starts the next.
        fn again(&self, client: Ipinfo) -> Ipinfo {
            client.save(&self.folder.path().join("new/cache.json"), NOW).unwrap();
            self.client(0)
        }

        fn count(&self) -> usize {
            self.requests.lock().unwrap().len()
        }
    }

    fn address(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    fn later(millis: u64) -> WallMillis {
        WallMillis(NOW.0 + millis)
    }

    #[tokio::test]
    async fn records_are_cached_for_a_week_and_requests_are_spaced() {
        let mock = Mock::start(&[FOUND; 3]).await;
        let (mut client, start) = (mock.client(100), Instant::now());
        for last in 1..=3 {
            assert_eq!(client.fetch(address(last), NOW).await.unwrap().country.as_deref(), Some("US"));
        }
        assert!(start.elapsed() >= Duration::from_millis(200));
        let first = mock.requests.lock().unwrap()[0].clone();
        assert!(first.starts_with("GET /192.0.2.1/json ") && first.contains("Bearer t0ken"), "{first}");
        let client = mock.again(client);
        let is_cached = |last, millis| client.cached(address(last), later(millis)).is_some();
        assert_eq!(
            [is_cached(1, CACHE_LIFE_MS - 1), is_cached(1, CACHE_LIFE_MS), is_cached(4, 0)],
            [true, false, false]
        );
    }

    #[tokio::test]
    async fn the_breaker_opens_after_three_failures_and_stays_open_in_the_next_run() {
        let long = " ".repeat(MAX_RESPONSE_BYTES) + "{}";
        let mock =
            Mock::start(&[DOWN, ("200 OK", "<html>"), ("200 OK", long.as_str()), DOWN, FOUND, DOWN, FOUND]).await;
        let mut client = mock.client(0);
        for why in ["503", "not ipinfo's JSON", "longer than", "paused"] {
            assert!(client.fetch(address(1), NOW).await.unwrap_err().contains(why), "{why}");
        }
        let mut client = mock.again(client);
        for (millis, why) in [(PAUSE_MS - 1, "paused"), (PAUSE_MS, "503"), (PAUSE_MS, "paused")] {
            assert!(client.fetch(address(1), later(millis)).await.unwrap_err().contains(why), "{millis}");
        }
        assert_eq!(mock.count(), 4);
        for is_found in [true, false, true] {
            assert_eq!(client.fetch(address(1), later(2 * PAUSE_MS)).await.is_ok(), is_found);
        }
    }

    #[tokio::test]
    async fn a_refused_token_ends_the_run_and_a_used_up_quota_pauses_as_asked() {
        let quota = ("429 Too Many Requests\r\nretry-after: 5", "");
        let mock = Mock::start(&[("404 Not Found", ""), ("403 Forbidden", ""), quota, FOUND]).await;
        let mut client = mock.client(0);
        for why in ["404", "check IPINFO_TOKEN", "check IPINFO_TOKEN"] {
            assert!(client.fetch(address(1), NOW).await.unwrap_err().contains(why), "{why}");
        }
        let mut client = mock.again(client);
        assert!(client.fetch(address(1), NOW).await.unwrap_err().contains("quota"));
        assert!(client.fetch(address(1), later(4_999)).await.unwrap_err().contains("paused"));
        assert!(client.fetch(address(1), later(5_000)).await.is_ok());
    }

    #[test]
    fn a_token_is_never_sent_in_plain_text_to_another_machine() {
        let made = Ipinfo::new("http://ipinfo.invalid", None, Duration::ZERO, Path::new(""));
        assert!(made.is_err_and(|why| why.contains("https://HOST")));
    }
}
