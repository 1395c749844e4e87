//! Clients that follow root updates, against mock nodes with TLS certificates.

use super::tests::{cloud, context, genesis, root};
use super::*;
use crate::connection::client::Patience;
use crate::connection::client::tests::believed;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use serde_json::json;
use std::sync::Arc;
use tercet_core::roots::RootUpdate;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn token() -> SecretToken {
    SecretToken::new(genesis().fed_id(), &[1; 32])
}

fn value(replacements: u32) -> String {
    token().bind(&cloud("gcp"), replacements).to_text()
}

/// The next update of gcp's root key, which aws and azure sign.
fn update(roots: &Roots, key: &str, kept: &[MemberList], successor: Option<u32>) -> RootUpdate {
    let kept = kept.iter().map(|list| list.bytes(roots.fed_id()));
    let mut update = roots.draft(&cloud("gcp"), root(key).public(), kept, successor);
    ["aws", "azure"].into_iter().for_each(|by| update.sign(roots.fed_id(), &cloud(by), &root(by)));
    update
}

fn list(epoch: u32, name: &str, address: &str, key: &str) -> MemberList {
    let nodes = vec![ListedNode::new(node(name), "peer:1", address)];
    MemberList::unsigned(cloud("gcp"), epoch, 0, nodes).signed_by(&genesis().fed_id(), &root(key))
}

fn offer(updates: &[RootUpdate], lists: &[MemberList]) -> MemberLists {
    let mut offered = MemberLists::new(lists.to_vec());
    offered.root_updates = updates.to_vec();
    offered
}

/// The chain after gcp was replaced so many times.
fn replaced(times: u32) -> Roots {
    let mut roots = Roots::new(&genesis());
    (1..=times).for_each(|epoch| roots.push(update(&roots, &format!("gcp {epoch}"), &[], Some(epoch))).unwrap());
    roots
}

#[test]
fn a_root_update_is_stored_and_no_rival_or_shorter_chain_replaces_it() {
    let folder = tempfile::tempdir().unwrap();
    let (context, mut roots) = (context(folder.path(), true), Roots::new(&genesis()));
    let addresses = Addresses::new(&context).unwrap();
    assert!(addresses.lacks("root-updates:1"));
    let mut rival = roots.clone();
    ["rival 1", "rival 2"].into_iter().for_each(|key| rival.push(update(&rival, key, &[], None)).unwrap());
    roots.push(update(&roots, "new", &[], None)).unwrap();
    addresses.take(offer(&[], &[list(9, "gcp-9", "thief:1", "gcp")]), &cloud("gcp"));
    addresses.take(offer(roots.updates(), &[]), &cloud("aws"));
    addresses.take(offer(rival.updates(), &[list(9, "gcp-9", "thief:1", "rival 2")]), &cloud("gcp"));
    addresses.take(offer(&[], &[list(9, "gcp-9", "thief:1", "gcp")]), &cloud("gcp"));
    for addresses in [addresses, Addresses::new(&context).unwrap()] {
        assert_eq!(addresses.roots().as_ref(), Some(&roots));
        assert_eq!(Vec::from_iter(addresses.clouds()[2].nodes.iter().map(|it| it.id.as_str())), ["gcp-1"]);
        assert!(!addresses.lacks("root-updates:1"));
    }
    let trust = context.trust_bundle().unwrap();
    assert_eq!((trust.roots(), context.trust_file().unwrap().version), (roots, 1));
    assert_eq!(crate::finality::verify::read_trust(json!(trust).to_string().as_bytes(), None), Ok(trust));
}

#[test]
fn only_a_list_by_the_successors_root_key_names_its_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = Addresses::new(&context(folder.path(), true)).unwrap();
    let (gcp, url) = (cloud("gcp"), "https://gcp.example:1".parse().unwrap());
    // The predecessor has claimed its successor's epoch, and the update keeps that list.
    let forged = [list(1, "gcp-1", "gcp.example:1", "gcp")];
    addresses.take(offer(&[update(&replaced(0), "new", &forged, Some(1))], &forged), &gcp);
    for name in ["gcp-1", "gcp-2", ""] {
        assert_eq!(addresses.recipient(&gcp, name, &url), Recipient::Replaced, "{name}");
    }
    addresses.take(offer(&[], &[list(2, "gcp-2", "gcp.example:1", "new")]), &gcp);
    let successor = |name| Recipient::Successor { node: node(name), replacements: 1 };
    let expected = [Recipient::Replaced, successor("gcp-2"), successor("gcp-2"), successor("gcp-3")];
    assert_eq!(["gcp-1", "gcp-2", "", "gcp-3"].map(|name| addresses.recipient(&gcp, name, &url)), expected);
    assert_eq!(addresses.recipient(&cloud("aws"), "aws-1", &url), Recipient::First);
}

#[test]
fn a_fencing_guard_does_not_go_back_to_a_bundle_without_a_root_update() {
    use crate::domains::leases::FencedResource;
    let bundle = |times| TrustBundle::new(genesis(), replaced(times).openings().collect());
    let (tenant, lease) = ("shop".parse().unwrap(), "primary".parse().unwrap());
    let mut guard = FencedResource::new(bundle(0), tenant, lease, tercet_core::leases::Scope::Global);
    for (offered, held) in [(1, 1), (0, 1), (2, 2)] {
        guard.learn(bundle(offered));
        assert_eq!(guard.trust, bundle(held));
    }
}

/// One address, at which gcp and its successors answer in turn. Successor `n` has the node `gcp-{n + 1}`.
struct Mock {
    address: String,
    authority: CertifiedIssuer<'static, KeyPair>,
    /// How often gcp had been replaced when the running node began.
    running: Mutex<u32>,
    /// The bearer values that have arrived.
    received: Mutex<Vec<String>>,
}

impl Mock {
    async fn start() -> Arc<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mock = Arc::new(Self { address, authority, running: Mutex::new(0), received: Mutex::default() });
        let serving = mock.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        mock
    }

    fn context(&self, folder: &std::path::Path, has_trust: bool) -> Context {
        let mut context = Context { ca: folder.join("ca.pem"), ..context(folder, has_trust) };
        std::fs::write(&context.ca, self.authority.pem()).unwrap();
        context.clouds[2].nodes[0].url = format!("https://{}", self.address);
        context
    }

    async fn serve(self: Arc<Self>, stream: tokio::net::TcpStream) -> std::io::Result<()> {
        let (running, key) = (*lock(&self.running), KeyPair::generate().unwrap());
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("gcp-{}", running + 1));
        let chain = vec![params.signed_by(&key, &self.authority).unwrap().der().clone()];
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let config = rustls::ServerConfig::builder_with_provider(tercet_api::tls::provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let mut stream = BufReader::new(tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(stream).await?);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > "\r\n".len() {}
        stream.write_all(self.answer(running, &head).as_bytes()).await?;
        stream.shutdown().await
    }

    fn answer(&self, running: u32, head: &str) -> String {
        let bearer = head.lines().find_map(|line| line.strip_prefix("authorization: Bearer ")).unwrap_or_default();
        lock(&self.received).push(bearer.into());
        let own = list(running, &format!("gcp-{}", running + 1), &self.address, &format!("gcp {running}"));
        let lists = offer(replaced(running).updates(), &Vec::from_iter((running > 0).then_some(own)));
        let (status, body) = match head.split(' ').nth(1) {
            Some("/v1/members/lists") => (200, json!(lists)),
            Some("/v1/trust") => (200, json!(TrustBundle::new(genesis(), replaced(running).openings().collect()))),
            _ if bearer == value(running) => (200, json!(running)),
            _ => (401, json!({ "code": "unauthenticated", "outcome": "none", "replaced": "gcp" })),
        };
        let versions = lists.header().map(|it| format!("tercet-members: {it}\r\n")).unwrap_or_default();
        format!(
            "HTTP/1.1 {status} x\r\n{versions}content-type: application/problem+json\r\nconnection: close\r\n\r\n{body}"
        )
    }
}

async fn ask(context: &Context, token: &str) -> Result<u32, Error> {
    let client = Client::with_token(context, token, None, Patience::once(Duration::from_secs(60)))?;
    believed(client.only(&cloud("gcp")).json(&Call::get(&["v1", "status"])).await)
}

#[tokio::test]
async fn a_client_that_was_away_finds_each_successor_at_the_old_address() {
    for has_trust in [true, false] {
        let (mock, folder) = (Mock::start().await, tempfile::tempdir().unwrap());
        let context = mock.context(folder.path(), has_trust);
        for running in [0, 1, 3] {
            *lock(&mock.running) = running;
            assert_eq!(ask(&context, &token().to_text()).await.unwrap(), running);
        }
    }
}

#[tokio::test]
async fn a_predecessor_at_its_successors_address_gets_no_request_and_no_new_value() {
    let (mock, folder) = (Mock::start().await, tempfile::tempdir().unwrap());
    let context = mock.context(folder.path(), true);
    // A value for the successor stays here even before the client has heard of the replacement.
    assert_eq!(ask(&context, &value(1)).await.unwrap_err().code(), Some("unauthenticated"));
    let successors = [list(1, "gcp-2", &mock.address, "gcp 1")];
    for (lists, why) in
        [(&[][..], crate::connection::node_name::REPLACED), (&successors[..], crate::connection::node_name::OTHER_NODE)]
    {
        std::fs::write(folder.path().join(LISTS_FILE), offer(replaced(1).updates(), lists).to_file()).unwrap();
        for token in [token().to_text(), value(1)] {
            let error = ask(&context, &token).await.unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
    assert!(!lock(&mock.received).contains(&value(1)));
    *lock(&mock.running) = 1;
    assert_eq!(ask(&context, &value(1)).await.unwrap(), 1);
}
