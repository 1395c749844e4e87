//! The services that anchors go to: `openssl ts`, bcoin, a mock calendar and anvil, behind tests/stock/anchors/services.js.

use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tercet_tests::eventually;
use tercet_tests::process::Process;

/// The first of anvil's accounts, whose keys are public.
pub const ACCOUNT: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
pub const PASSWORD: &str = "password-of-the-wallet";
pub const API_KEY: &str = "key-of-the-provider";

pub struct Outside {
    address: String,
    folder: tempfile::TempDir,
    _process: Process,
}

/// A path in the folder that tests/stock/anchors/setup installs into.
fn installed(path: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(path)
}

impl Outside {
    pub fn start() -> Option<Self> {
        if tercet_needs::Need::Openssl.lacks("openssl") {
            return None;
        }
        if !(installed("chains/installed.json").exists() && installed("python/bin/ots").exists()) {
            tercet_needs::Need::Chains.skip("ots, bcoin or anvil is not installed");
            return None;
        }
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("cookie"), format!("__cookie__:{PASSWORD}")).unwrap();
        let mut node = Command::new("node");
        node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("stock/anchors/services.js")).arg(folder.path());
        node.env("NODE_PATH", installed("chains/node_modules"));
        let process = Process::start(node);
        let address = eventually("the outside services listen", Duration::from_secs(60), || {
            let output = process.output();
            output
                .lines()
                .find_map(|line| line.strip_prefix("listening at http://"))
                .map(Into::into)
                .ok_or(output.clone())
        });
        Some(Self { address, folder, _process: process })
    }

    pub fn root_certificate(&self) -> String {
        self.folder.path().join("tsa-root.pem").display().to_string()
    }

    /// The table of anchors.toml that sends to a method.
    pub fn table(&self, method: &str, every: &str) -> String {
        let (url, cookie) = (format!("http://{}", self.address), self.folder.path().join("cookie"));
        let node = format!("node = '{url}/bitcoin'\ncredentials_file = '{}'", cookie.display());
        let keys = match method {
            "rfc3161" => format!("url = '{url}/tsa/{API_KEY}'\nca_file = '{}'", self.root_certificate()),
            "opentimestamps" => format!("calendars = ['{url}/calendar']\n{node}"),
            "bitcoin" => format!("{node}\nmax_fee_sat = 20_000"),
            _ => format!(
                "node = '{url}/ethereum/{API_KEY}'\nchain_id = 31337\nsigner = '{url}/ethereum'\nfrom = '{ACCOUNT}'\n\
                 max_fee_gwei = 1_000_000"
            ),
        };
        format!("[{method}]\nevery = '{every}'\n{keys}\n")
    }

    /// Sets faults, and returns what was signed and broadcast so far.
    pub fn control(&self, faults: Value) -> Value {
        self.post("control", &faults)
    }

    pub fn publish_calendar(&self) {
        self.post("calendar/publish", &json!({}));
    }

    #[track_caller]
    pub fn rpc(&self, chain: &str, method: &str, params: Value) -> Value {
        let reply = self.post(chain, &json!({ "id": 1, "method": method, "params": params }));
        assert!(reply["error"].is_null(), "{method}: {reply}");
        reply["result"].clone()
    }

    /// Mines on both chains.
    pub fn mine(&self, blocks: u64) {
        self.rpc("bitcoin", "generate", json!([blocks]));
        self.rpc("ethereum", "anvil_mine", json!([blocks]));
    }

    /// Whether the stock client accepts a proof of a file, and what it says.
    pub fn ots_verify(&self, proof: &str, file: &str) -> (bool, String) {
        let node = format!("http://user:password@{}/bitcoin", self.address);
        let mut ots = Command::new(installed("python/bin/ots"));
        ots.args([
            "--no-cache",
            "--no-default-whitelist",
            "--btc-regtest",
            "--bitcoin-node",
            &node,
            "verify",
            "-f",
            file,
            proof,
        ]);
        let output = ots.output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        let (mut stream, body, mut reply) =
            (TcpStream::connect(&self.address).unwrap(), body.to_string(), String::new());
        write!(stream, "POST /{path} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        stream.read_to_string(&mut reply).unwrap();
        serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap()
    }
}
