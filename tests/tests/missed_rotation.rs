//! A program with an old access file, against mock clouds after a TLS rotation. Some of them lie or hang.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::context::AccessFile;
use tercet::lock;
use tercet_api::authorities::ClientAuthorities;
use tercet_api::members::{LISTS_FILE, MemberLists};
use tercet_core::certificate::TrustBundle;
use tercet_core::genesis::{Genesis, Voter};
use tercet_core::ids::CloudId;
use tercet_core::register::tokens::SecretToken;
use tercet_core::roots::Roots;
use tercet_core::signature::SigningKey;
use tercet_tests::programs;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];
const FETCH: &str = "GET /trust/authorities HTTP/1.1\r\n";
/// Honest clouds answer this late, so that a liar is first.
const HONEST_DELAY: Duration = Duration::from_millis(500);

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn cloud(name: &str) -> CloudId {
    CloudId::new(name).unwrap()
}

fn root(name: &str) -> SigningKey {
    SigningKey::from_seed(&tercet_core::wire::sha256(name.as_bytes()).0)
}

fn genesis() -> Genesis {
    let voter = |name| Voter { cloud: cloud(name), weight: 1, root_key: root(name).public() };
    Genesis { voters: CLOUDS.map(voter).into(), quorum: 2, nonce: [0; 32] }
}

/// A statement that replaces `old` with `new`, signed by these clouds' first root keys.
fn offer(serial: u32, old: &Authority, new: &Authority, signers: &[&str]) -> MemberLists {
    let mut statement = ClientAuthorities::after(Some(&ClientAuthorities::after(None, old.pem())), new.pem());
    statement.serial = serial;
    signers.iter().for_each(|name| statement.sign(&genesis().fed_id(), &cloud(name), &root(name)));
    let mut offered = MemberLists::default();
    offered.client_authorities = Some(statement);
    offered
}

/// Adds a root update that gives gcp this key.
fn with_root_update(mut offered: MemberLists, key: &str) -> MemberLists {
    let mut update = Roots::new(&genesis()).draft(&cloud("gcp"), root(key).public(), [], None);
    ["aws", "azure"].into_iter().for_each(|by| update.sign(&genesis().fed_id(), &cloud(by), &root(by)));
    offered.root_updates.push(update);
    offered
}

/// A cloud of one node.
struct Mock {
    tls: TlsAcceptor,
    /// Its answer to the request for the authorities; `None` if it hangs.
    answer: Option<String>,
    delay: Duration,
    /// The heads of the requests that arrived.
    received: Mutex<Vec<String>>,
}

impl Mock {
    fn new(authority: &Authority, answer: Option<String>, delay: Duration) -> Arc<Self> {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, authority).unwrap();
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = rustls::ServerConfig::builder_with_provider(tercet_api::tls::provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let tls = Arc::new(config.with_single_cert(vec![certificate.der().clone()], key).unwrap()).into();
        Arc::new(Self { tls, answer, delay, received: Mutex::default() })
    }

    fn honest(authority: &Authority, offered: &MemberLists) -> Arc<Self> {
        Self::new(authority, Some(format!("200 OK\r\n\r\n{}", json!(offered))), HONEST_DELAY)
    }

    fn liar(authority: &Authority, offered: &MemberLists) -> Arc<Self> {
        Self::new(authority, Some(format!("200 OK\r\n\r\n{}", json!(offered))), Duration::ZERO)
    }

    async fn listen(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(self.clone().serve(stream));
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let (mut stream, mut head) = (BufReader::new(self.tls.accept(stream).await?), String::new());
        while stream.read_line(&mut head).await? > "\r\n".len() {}
        lock(&self.received).push(head.clone());
        let answer = match &self.answer {
            _ if !head.starts_with(FETCH) => "403 Forbidden\r\n\r\n",
            Some(answer) => answer,
            None => return std::future::pending().await,
        };
        tokio::time::sleep(self.delay).await;
        stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await?;
        stream.shutdown().await
    }

    /// Whether the program trusted this node. Until then, it may send only the fixed request.
    fn was_trusted(&self) -> bool {
        let received = lock(&self.received);
        for head in received.iter().filter(|head| head.starts_with(FETCH)) {
            let mut names = head.lines().filter_map(|line| Some(line.split_once(": ")?.0));
            assert!(names.all(|name| ["host", "accept"].contains(&name)), "{head}");
        }
        received.iter().any(|head| !head.starts_with(FETCH))
    }
}

/// Runs a command that asks all clouds. Returns which of them it trusted, and the serial in its state folder.
fn run(ca: &Authority, in_file: &MemberLists, stored: &MemberLists, mocks: [Arc<Mock>; 3]) -> ([bool; 3], u32) {
    let (folder, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let clouds = Vec::from_iter(CLOUDS.iter().zip(&mocks).map(|(name, mock)| {
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        runtime.spawn(mock.clone().listen(listener));
        json!({ "name": name, "nodes": [{ "id": format!("{name}-1"), "url": url }] })
    }));
    let file: AccessFile = serde_json::from_value(json!({
        "account": "job", "token": SecretToken::new(genesis().fed_id(), &[1; 32]).to_text(), "account_key": "01".repeat(32),
        "ca": ca.pem(), "trust": json!(TrustBundle::new(genesis(), Vec::new())).to_string(),
        "members": json!(in_file).to_string(), "clouds": clouds,
    }))
    .unwrap();
    let (path, state) = (folder.path().join("access.toml"), folder.path().join(LISTS_FILE));
    tercet::files::create(&path, toml::to_string(&file).unwrap().as_bytes(), tercet::files::Readers::Owner).unwrap();
    std::fs::write(&state, stored.to_file()).unwrap();
    let mut command = Command::new(programs::tercet());
    command.env("TERCET_CONTEXT", path).env("TERCET_STATE_DIR", folder.path());
    eprintln!("{:?}", command.args(["role", "show", "default/job", "--timeout", "8s"]).output().unwrap());
    let stored: MemberLists = serde_json::from_slice(&std::fs::read(state).unwrap()).unwrap();
    (mocks.map(|mock| mock.was_trusted()), stored.authorities_serial())
}

fn without_state(ca: &Authority, mocks: [Arc<Mock>; 3]) -> ([bool; 3], u32) {
    run(ca, &MemberLists::default(), &MemberLists::default(), mocks)
}

#[test]
fn one_cloud_cannot_bring_its_own_authority_into_force() {
    let (old, new, own) = (authority(), authority(), authority());
    let current = with_root_update(offer(4, &old, &new, &CLOUDS), "new");
    // A replay, a statement that it signed alone, and one that needs the key that the hidden root update retired.
    for (serial, signers) in [(2, &CLOUDS[..]), (9, &["gcp", "gcp"]), (9, &["aws", "gcp"])] {
        let liar = Mock::liar(&own, &offer(serial, &old, &own, signers));
        let mocks = [Mock::honest(&new, &current), Mock::honest(&new, &current), liar];
        assert_eq!(without_state(&old, mocks), ([true, true, false], 4), "{serial} by {signers:?}");
    }
}

#[test]
fn one_cloud_that_hangs_redirects_or_floods_does_not_block_the_recovery() {
    let (old, new, own) = (authority(), authority(), authority());
    let current = offer(2, &old, &new, &CLOUDS);
    // It would win if it were read.
    let too_long = format!("200 OK\r\n\r\n{}{}", " ".repeat(3 << 20), json!(offer(9, &old, &own, &CLOUDS)));
    for answer in [None, Some("307 Moved\r\nlocation: /elsewhere\r\n\r\n".to_owned()), Some(too_long)] {
        let mocks =
            [Mock::new(&own, answer, Duration::ZERO), Mock::honest(&new, &current), Mock::honest(&new, &current)];
        assert_eq!(without_state(&old, mocks), ([false, true, true], 2));
    }
}

#[test]
fn the_answer_of_one_cloud_alone_is_not_used() {
    let (old, leaked, new) = (authority(), authority(), authority());
    let silent = || Mock::new(&new, None, Duration::ZERO);
    let liar = Mock::liar(&leaked, &offer(2, &old, &leaked, &CLOUDS));
    assert_eq!(without_state(&old, [liar.clone(), silent(), silent()]), ([false; 3], 0));
    assert!(matches!(lock(&liar.received).len(), 1..=3), "it is asked at most once in 5 s");
}

#[test]
fn rival_root_updates_bring_no_authority_into_force() {
    let (old, new, own) = (authority(), authority(), authority());
    let current = with_root_update(offer(2, &old, &new, &CLOUDS), "new");
    let liar = Mock::liar(&own, &with_root_update(offer(9, &old, &own, &CLOUDS), "rival"));
    let mocks = [liar, Mock::honest(&new, &current), Mock::honest(&new, &current)];
    assert_eq!(without_state(&old, mocks), ([false; 3], 0));
}

#[test]
fn a_replay_by_all_nodes_never_lowers_the_serial_of_the_file_or_the_state() {
    let (old, leaked, new) = (authority(), authority(), authority());
    let (current, none) = (offer(4, &old, &new, &CLOUDS), MemberLists::default());
    // It names the file's authority as a former one, so only its serial keeps it out.
    let earlier = offer(3, &new, &leaked, &CLOUDS);
    let replaying = || CLOUDS.map(|_| Mock::liar(&leaked, &earlier));
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(run(&old, &none, &current, replaying()), ([false; 3], 4)));
        scope.spawn(|| assert_eq!(run(&new, &current, &none, replaying()), ([false; 3], 0)));
        scope.spawn(|| assert_eq!(run(&new, &current, &earlier, replaying()), ([false; 3], 3)));
    });
}
