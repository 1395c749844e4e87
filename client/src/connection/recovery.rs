//! Recovery from a TLS rotation that a client with an access file has missed (PROTOCOL.md, "Client authorities").
//!
//! Such a client can verify no node's certificate, but it has the public root keys. So it asks every node for the root updates and
//! the signed authorities over connections that it does not verify. Those exist only in this file, which has no access to credentials
//! or calls: they carry one fixed request, and only root signatures make an answer count.

use crate::connection::addresses::Addresses;
use crate::connection::http::{Call, whole_body};
use crate::lock;
use futures::future::{BoxFuture, FutureExt, Shared};
use futures::stream::{FuturesUnordered, StreamExt};
use reqwest::Url;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::authorities::ClientAuthorities;
use tercet_api::members::MemberLists;
use tercet_api::unverified::{self, Unverified};
use tercet_core::ids::CloudId;
use tercet_core::roots::{MAX_ROOT_UPDATES, Roots};
use tokio::time::{Instant, timeout_at};

/// How long a quorum of clouds may take to answer.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the other nodes get after that quorum.
const GRACE: Duration = Duration::from_millis(250);
/// The shortest time between the starts of two attempts, so that a node with a bad certificate causes little traffic.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The most nodes of one cloud that are asked. A cloud writes its own member list.
const MAX_NODES: usize = 16;
/// The largest answer that is read. A node accepts no larger chain of root updates.
const MAX_ANSWER_BYTES: usize = 2 << 20;

type Attempt = Shared<BoxFuture<'static, ()>>;

#[derive(Debug)]
pub(crate) struct Recovery {
    addresses: Arc<Addresses>,
    /// The latest attempt, and when it began.
    latest: Mutex<Option<(Instant, Attempt)>>,
}

impl Recovery {
    pub fn new(addresses: Arc<Addresses>) -> Self {
        Self { addresses, latest: Mutex::default() }
    }

    /// Starts or joins an attempt, and returns the newest verified authorities that the client has after it.
    pub async fn authorities(&self) -> Option<ClientAuthorities> {
        self.attempt().await;
        self.addresses.lists().client_authorities
    }

    fn attempt(&self) -> Attempt {
        let mut latest = lock(&self.latest);
        latest.take_if(|(begun, _)| begun.elapsed() >= RETRY_INTERVAL);
        // A task of its own, so that callers with short timeouts recover too.
        let start = || (Instant::now(), tokio::spawn(recover(self.addresses.clone())).map(drop).boxed().shared());
        latest.get_or_insert_with(start).1.clone()
    }
}

async fn recover(addresses: Arc<Addresses>) -> Option<()> {
    let answers = ask_all(&addresses).await?;
    let (sender, offered) = newest(addresses.roots()?, answers)?;
    // `take` never lowers the serial.
    if offered.authorities_serial() > addresses.lists().authorities_serial() {
        tracing::info!(serial = offered.authorities_serial(), "learned TLS authorities that the root keys signed");
        addresses.take(offered, &sender);
    }
    Some(())
}

/// Returns the nodes' answers if they are from a quorum of clouds. One cloud could replay an old statement, or hide a root update.
async fn ask_all(addresses: &Addresses) -> Option<Vec<Unverified<MemberLists>>> {
    let client = &reqwest::Client::builder()
        .tls_danger_accept_invalid_certs(true)
        .tls_version_min(reqwest::tls::Version::TLS_1_3)
        .https_only(true)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .ok()?;
    let mut asked = FuturesUnordered::new();
    for cloud in addresses.clouds() {
        for node in cloud.nodes.iter().take(MAX_NODES) {
            asked.push(ask(client, &cloud.name, &node.url));
        }
    }
    let (mut answers, mut has_quorum, mut deadline) = (Vec::new(), false, Instant::now() + FETCH_TIMEOUT);
    while let Ok(Some(answer)) = timeout_at(deadline, asked.next()).await {
        answers.extend(answer);
        has_quorum = unverified::is_quorum(addresses.genesis(), answers.iter().map(Unverified::cloud));
        if has_quorum {
            deadline = deadline.min(Instant::now() + GRACE);
        }
    }
    has_quorum.then_some(answers)
}

async fn ask(client: &reqwest::Client, cloud: &CloudId, node: &Url) -> Option<Unverified<MemberLists>> {
    let response = client.get(Call::get(&["trust", "authorities"]).url(node)).send().await.ok()?;
    let body = whole_body(response.error_for_status().ok()?, MAX_ANSWER_BYTES).await.ok()?;
    Some(Unverified::new(cloud, serde_json::from_slice(&body).ok()?))
}

/// The longest chain of root updates in any answer, with the highest statement that its keys in force have signed, and that one's sender.
fn newest(known: Roots, answers: Vec<Unverified<MemberLists>>) -> Option<(CloudId, MemberLists)> {
    let (mut roots, mut statements) = (known.clone(), Vec::new());
    for answer in answers {
        let cloud = answer.cloud().clone();
        let offered = answer.believe("only root updates and authorities with a quorum of root signatures are used");
        let mut chain = known.clone();
        chain.follow(offered.root_updates.into_iter().take(MAX_ROOT_UPDATES as usize));
        // Retired keys have signed one of two rival chains, and nothing here tells which.
        if chain.first_difference(&roots).is_some() {
            return None;
        }
        if chain.updates().len() > roots.updates().len() {
            roots = chain;
        }
        statements.extend(offered.client_authorities.map(|it| (cloud, it)));
    }
    let (sender, statement) =
        statements.into_iter().filter(|(_, it)| it.is_signed(&roots)).max_by_key(|(_, it)| it.serial)?;
    let mut offered = MemberLists::default();
    (offered.root_updates, offered.client_authorities) = (roots.updates().to_vec(), Some(statement));
    Some((sender, offered))
}
