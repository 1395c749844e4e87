//! Headless Chromium, driven by chromedriver over the WebDriver protocol.

use crate::ui::LIMIT;
use crate::ui::dashboard::request;
use base64::Engine;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tercet_tests::eventually;
use tercet_tests::process::{Process, Reaper};
use tercet_tests::wait::check;

pub const TAB: char = '\u{e004}';
pub const ENTER: char = '\u{e007}';
/// More than any page has links.
const MAX_TABS: usize = 200;

const FLAGS: &[&str] = &[
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

pub struct Browser {
    session: String,
    axe: String,
    /// The window's width.
    width: std::cell::Cell<u32>,
    _driver: Process,
    _reaper: Reaper,
    _profile: TempDir,
}

impl Browser {
    /// `None`, with a message, if chromedriver or axe-core is not installed.
    pub fn start() -> Option<Self> {
        let axe = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("browser/node_modules/axe-core/axe.min.js");
        let (Ok(axe), Ok(_)) = (std::fs::read_to_string(axe), Command::new("chromedriver").arg("--version").output())
        else {
            tercet_needs::Need::Browser.skip("chromedriver or axe-core is not installed");
            return None;
        };
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").arg(format!("--log-path={}/driver.log", profile.path().display()));
        let (reaper, driver) = (Reaper::of(profile.path()), Process::start(command));
        let port: u16 = eventually("chromedriver listens", LIMIT, || {
            let output = driver.output();
            let port = output
                .split_once("started successfully on port ")
                .and_then(|(_, rest)| rest.split('.').next()?.parse().ok());
            port.ok_or(output)
        });
        let mut flags: Vec<String> = FLAGS.iter().map(ToString::to_string).collect();
        flags.push(format!("--user-data-dir={}/profile", profile.path().display()));
        // Chromium does not start its sandbox as root.
        flags.extend(nix::unistd::geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let wanted = json!({
            "goog:chromeOptions": { "args": flags },
            "goog:loggingPrefs": { "browser": "ALL" },
            "timeouts": { "script": LIMIT.as_millis() as u64 * 2 },
        });
        let sessions = format!("http://127.0.0.1:{port}/session");
        let opened = send(&sessions, &json!({ "capabilities": { "alwaysMatch": wanted } })).unwrap();
        let session = format!("{sessions}/{}", opened["sessionId"].as_str().unwrap());
        let browser = Self { session, axe, width: 0.into(), _driver: driver, _reaper: reaper, _profile: profile };
        browser.emulate(1600, "light");
        Some(browser)
    }

    fn call(&self, command: &str, body: &Value) -> Value {
        send(&format!("{}/{command}", self.session), body).unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    fn devtools(&self, command: &str, params: &Value) -> Value {
        self.call("goog/cdp/execute", &json!({ "cmd": command, "params": params }))
    }

    fn resize(&self, width: u32, height: u64) {
        let metrics = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.devtools("Emulation.setDeviceMetricsOverride", &metrics);
        self.width.set(width);
    }

    /// Sets the window's width and the colour scheme.
    pub fn emulate(&self, width: u32, scheme: &str) {
        self.resize(width, 800);
        self.devtools(
            "Emulation.setEmulatedMedia",
            &json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }),
        );
    }

    pub fn open(&self, url: &str) {
        self.call("url", &json!({ "url": url }));
    }

    /// Runs the body of a function in the page, and awaits its result.
    pub fn run(&self, script: &str, arguments: &[&str]) -> Value {
        self.call("execute/sync", &json!({ "script": script, "args": arguments }))
    }

    /// Waits, without loading the page again, until the first element that matches shows this text.
    pub fn sees(&self, selector: &str, wanted: &str, limit: Duration) {
        let script = json!({ "script": "return document.querySelector(arguments[0])?.innerText", "args": [selector] });
        eventually(&format!("{selector} shows {wanted:?}"), limit, || {
            // A script fails while the page navigates.
            let text = send(&format!("{}/execute/sync", self.session), &script)?;
            check(text.as_str().is_some_and(|text| text.contains(wanted)), || text.to_string())
        });
    }

    /// Presses and releases these keys.
    pub fn press(&self, keys: impl ToString) {
        let press = |key: char| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let actions: Vec<_> = keys.to_string().chars().flat_map(press).collect();
        self.call("actions", &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] }));
    }

    /// Presses Tab until the focus is visibly on the link or button whose text starts like this, or on the field of this name.
    pub fn tab_to(&self, wanted: &str) {
        let is_there = "const it = document.activeElement;
            return it.matches('a, button, input') && getComputedStyle(it).outlineStyle !== 'none'
                && (it.name === arguments[0] || it.textContent.trim().startsWith(arguments[0]))";
        for _ in 0..MAX_TABS {
            self.press(TAB);
            if self.run(is_there, &[wanted]) == true {
                return;
            }
        }
        panic!("the keyboard does not reach {wanted:?} in {}", self.run("return document.body.innerText", &[]));
    }

    /// Follows a link or presses a button by keyboard alone.
    pub fn activate(&self, wanted: &str) {
        self.tab_to(wanted);
        self.press(ENTER);
    }

    /// What is wrong with the open page, wide and light as well as narrow and dark: violations of axe-core's rules or of the content
    /// policy, and anything that sticks out of the window or its card.
    pub fn faults(&self) -> Vec<String> {
        // The page must hold still while it is examined.
        self.run(&format!("window.fetch = () => new Promise(() => null); {}", self.axe), &[]);
        let mut faults = Vec::new();
        for (width, scheme) in [(360, "dark"), (1600, "light")] {
            self.emulate(width, scheme);
            let found: Vec<String> = serde_json::from_value(self.run(include_str!("faults.js"), &[])).unwrap();
            faults.extend(found.into_iter().map(|fault| format!("{width} px, {scheme}: {fault}")));
        }
        faults.extend(self.take_errors());
        let url = self.run("return location.pathname.split('/').pop() + location.search", &[]);
        faults.into_iter().map(|fault| format!("{url}: {fault}")).collect()
    }

    /// The errors on the console since the last call, apart from failed requests.
    pub fn take_errors(&self) -> Vec<String> {
        let log = self.call("se/log", &json!({ "type": "browser" }));
        let errors =
            log.as_array().unwrap().iter().filter(|entry| entry["level"] == "SEVERE" && entry["source"] != "network");
        errors.map(|entry| entry["message"].to_string()).collect()
    }

    pub fn expect_no_faults(&self) {
        let faults = self.faults();
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }

    /// Saves the page as a PNG, up to this height.
    pub fn screenshot(&self, file: &Path, max_height: u64) {
        let height = self.run("return document.documentElement.scrollHeight", &[]).as_u64().unwrap();
        self.resize(self.width.get(), height.min(max_height));
        let image = self.devtools("Page.captureScreenshot", &json!({}));
        std::fs::write(
            file,
            base64::engine::general_purpose::STANDARD.decode(image["data"].as_str().unwrap()).unwrap(),
        )
        .unwrap();
        self.resize(self.width.get(), 800);
    }
}

fn send(url: &str, body: &Value) -> Result<Value, String> {
    let reply = request("POST", url, &[("content-type", "application/json")], body.to_string());
    check(reply.status == 200, || reply.text.clone())?;
    Ok(serde_json::from_str::<Value>(&reply.text).unwrap()["value"].take())
}
