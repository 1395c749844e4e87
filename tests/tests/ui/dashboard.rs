//! A running `tercet ui`, and a client for it that has no JavaScript.

use crate::ui::LIMIT;
use reqwest::header::HeaderMap;
use serde_json::Value;
use std::sync::LazyLock;
use tercet_tests::process::Process;
use tercet_tests::wait::check;
use tercet_tests::{Cli, eventually};
use tokio::runtime::Runtime;

pub struct Dashboard {
    /// The page that signing in leads to.
    pub landing: String,
    pub process: Process,
    /// `http://127.0.0.1:PORT`.
    pub origin: String,
    /// The URL of the Overview.
    pub home: String,
    pub cookie: String,
}

pub struct Reply {
    pub status: u16,
    pub text: String,
    pub bytes: Vec<u8>,
    pub headers: HeaderMap,
}

impl Reply {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The token in the form of a plan.
    pub fn plan(&self) -> &str {
        let rest =
            self.text.split_once("name=\"plan\" value=\"").unwrap_or_else(|| panic!("no plan in {}", self.text)).1;
        &rest[..rest.find('"').unwrap()]
    }
}

/// One request. It follows no redirect.
pub fn request(method: &str, url: &str, headers: &[(&str, &str)], body: String) -> Reply {
    static HTTP: LazyLock<(Runtime, reqwest::Client)> = LazyLock::new(|| {
        tercet_api::tls::install_provider();
        let client =
            reqwest::Client::builder().tls_certs_only([]).no_proxy().redirect(reqwest::redirect::Policy::none());
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        (runtime.unwrap(), client.timeout(LIMIT * 3).build().unwrap())
    });
    let (runtime, client) = &*HTTP;
    let request = client.request(method.parse().unwrap(), url).body(body);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
    runtime.block_on(async {
        let response = request.send().await.unwrap_or_else(|error| panic!("{method} {url}: {error:?}"));
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let bytes = response.bytes().await.unwrap().to_vec();
        Reply { status, text: String::from_utf8_lossy(&bytes).into_owned(), bytes, headers }
    })
}

/// `name=value&...`
pub fn query(pairs: &[(&str, &str)]) -> String {
    reqwest::Url::parse_with_params("http://localhost", pairs).unwrap().query().unwrap().to_owned()
}

/// Whether each part follows the one before it.
pub fn in_order(page: &str, parts: &[&str]) -> Result<(), String> {
    let mut rest = page;
    for part in parts {
        rest = rest.split_once(part).ok_or_else(|| format!("no {part:?} here: {rest}"))?.1;
    }
    Ok(())
}

/// The lines that a process printed with `-o json` and that have this field, once there are `count` of them.
pub fn printed(process: &Process, field: &str, count: usize) -> Vec<String> {
    eventually(&format!("the program prints its {field}"), LIMIT * 3, || {
        let output = process.output();
        let values = output
            .lines()
            .filter_map(|line| Some(serde_json::from_str::<Value>(line).ok()?[field].as_str()?.to_owned()));
        let values: Vec<_> = values.collect();
        check(values.len() >= count, || output.clone()).map(|()| values)
    })
}

impl Dashboard {
    /// Starts `tercet ui` with these further arguments, and signs in.
    pub fn start(cli: &Cli, arguments: &[&str]) -> Self {
        Self::of(cli.start(&[&["ui", "--no-open", "-o", "json"], arguments].concat()))
    }

    /// Signs in with the first link that the process prints.
    pub fn of(process: Process) -> Self {
        let link = printed(&process, "url", 1).remove(0);
        let origin = link[..link.find("/sign-in").unwrap()].to_owned();
        let reply = request("GET", &link, &[], String::new());
        assert_eq!(reply.status, 303, "{}", reply.text);
        let cookie = reply.header("set-cookie").split(';').next().unwrap().to_owned();
        let (home, landing) = reply.header("location").rsplit_once('/').unwrap();
        Self { process, home: format!("{origin}{home}/"), landing: landing.to_owned(), origin, cookie }
    }

    /// The link that the program prints when a second browser asks for a page.
    pub fn second_link(&self) -> String {
        assert_eq!(request("GET", &self.origin, &[], String::new()).status, 403);
        printed(&self.process, "url", 2).pop().unwrap()
    }

    pub fn get(&self, page: &str) -> Reply {
        request("GET", &format!("{}{page}", self.home), &[("cookie", &self.cookie)], String::new())
    }

    /// Waits until the page contains this HTML, and returns the page.
    pub fn shows(&self, page: &str, wanted: &str) -> String {
        self.shows_in_order(page, &[wanted])
    }

    /// The same for several parts. The sections of a page are polled separately, so one can be newer than another.
    pub fn shows_in_order(&self, page: &str, parts: &[&str]) -> String {
        eventually(&format!("{page:?} shows {parts:?}"), LIMIT, || {
            let text = self.get(page).text;
            in_order(&text, parts).map(|()| text)
        })
    }

    /// Sends the form of a plan as a page of this origin would.
    pub fn post(&self, origin: &str, plan: &str, why: &str) -> Reply {
        let headers = [("cookie", self.cookie.as_str()), ("origin", origin)];
        request("POST", &format!("{}confirm", self.home), &headers, query(&[("plan", plan), ("why", why)]))
    }

    /// Opens a plan and confirms it. Returns the page that the user comes back to.
    pub fn confirm(&self, plan: &str, why: &str) -> String {
        let reply = self.post(&self.origin, self.get(plan).plan(), why);
        assert_eq!(reply.status, 303, "{}", reply.text);
        self.get(reply.header("location")).text
    }
}
