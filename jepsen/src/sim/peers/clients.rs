//! The clients of the run: a light load at every cloud, and the four kinds of progress. The caller limits their time.

use super::{NAME, Run};
use crate::history::Seen;
use crate::port::AUTO_TENANT;
use crate::sim::cluster::CLOUDS;
use crate::sim::sickness::reach;
use crate::workload::objects::{Listed, key};
use crate::workload::queues::{ACKNOWLEDGE, ask, home, post};
use crate::workload::{audit, traffic};
use crate::world::{POLL, pause};
use axum::http::Method;
use serde_json::{Value, json};
use std::time::Duration;
use tercet::http::Call;
use tercet_api::queues::Messages;
use tercet_core::audit::snapshot::{SINGLETON, SNAPSHOT_REQUEST};
use tercet_core::register::change::secret_content;
use tercet_core::register::{RULES, learnt_rules};
use tokio::time::sleep;

/// A broadcast whose home is the third cloud.
const QUEUE: &str = "post/news";
const SECRET: [u8; 32] = [9; 32];
/// Between two operations at one cloud.
const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn until(holds: impl AsyncFn() -> bool) {
    while !holds().await {
        sleep(POLL).await;
    }
}

impl Run {
    /// Declares an administrator, a queue, the audit log, and a host with an endpoint in each cloud.
    pub(super) async fn declare(&self) {
        let (at, secret) = (self.healthy[0], secret_content(&SECRET).key.id().to_owned());
        self.put(at, "account", "admin", json!({ "keys": [key().public()] })).await;
        let tenant = json!({ "confirm": "auto", "keys": [], "maxPending": 1_000, "unsigned": true, "secret": secret });
        self.put(at, "tenant", "post", tenant).await;
        self.put(at, "queue", QUEUE, json!({ "home": self.third, "guarantee": "broadcast", "leaseMs": 2_000 })).await;
        self.put(at, SNAPSHOT_REQUEST, SINGLETON, json!({ "serial": 1 })).await;
        until(async || traffic::ask(&self.world, at).await.is_some_and(|(_, to)| to.len() == CLOUDS.len())).await;
        until(async || CLOUDS.iter().all(|at| self.read(at, |view| learnt_rules(view.records)) == Some(RULES))).await;
    }

    /// Makes a new object at one cloud, and waits until both healthy clouds have it.
    async fn put(&self, at: &str, kind: &str, name: &str, spec: Value) {
        let has = async |at| Listed::at(&self.world, at).await.is_some_and(|it| it.spec(kind, name).is_some());
        until(async || {
            self.try_put(at, kind, name, &spec).await;
            has(self.healthy[0]).await && has(self.healthy[1]).await
        })
        .await;
    }

    pub(super) async fn try_put(&self, at: &str, kind: &str, name: &str, spec: &Value) {
        if let Some(listed) = Listed::at(&self.world, at).await.filter(|it| it.spec(kind, name).is_none()) {
            listed.make(vec![listed.put(kind, name, spec)], (kind == "tenant").then_some(SECRET).as_slice()).await;
        }
    }

    /// Uses events, changes, cuts and the queue, so that each kind of message travels. No outcome is checked.
    pub(super) async fn keep_working(&self, at: &str) {
        let place = CLOUDS.iter().position(|cloud| *cloud == at).unwrap_or(0);
        let (world, mut random, mut last) = (&self.world, self.world.random(NAME, place as u64), place * 1_000_000);
        for round in 0..=u64::MAX {
            pause(&mut random, PAUSE).await;
            let name = format!("{at}-{round}");
            match random.below(if at == self.third { 8 } else { 16 }) {
                0 | 1 => self.submit(at, &name, 1 + random.below(4)).await,
                2 => self.try_put(at, "account", &name, &json!({})).await,
                3 => self.request_cut(at).await,
                4 | 5 => {
                    let after = |id: usize| Vec::from_iter((id % 1_000_000 > 1).then(|| (id - 1).to_string()));
                    // The liar counts up every text that ends in a digit, which would break a payload in hexadecimal form.
                    let message = |id: usize| json!({ "id": id.to_string(), "payload": [], "after": after(id) });
                    let publish = post(QUEUE, "messages", &[last + 1, last + 2].map(message));
                    last += 2 * usize::from(ask::<Value>(world, at, publish).await.is_some());
                }
                _ => self.consume(at).await,
            }
        }
    }

    async fn consume(&self, at: &str) {
        let received = ask(&self.world, at, post(QUEUE, "messages:receive", &json!({ "max": 8, "waitMs": 0 }))).await;
        if let Some(Messages { messages }) = received.filter(|it: &Messages| !it.messages.is_empty()) {
            let receipts = Vec::from_iter(messages.iter().map(|it| &it.receipt));
            ask::<Value>(&self.world, at, post(QUEUE, ACKNOWLEDGE, &json!({ "receipts": receipts }))).await;
        }
    }

    async fn request_cut(&self, at: &str) {
        ask::<Value>(&self.world, at, Call::new(Method::POST, &["v1", "audit", "cuts"])).await;
    }

    /// An event of each healthy cloud becomes FINAL at the other.
    pub(super) async fn confirm(&self, round: usize) {
        for [from, to] in [self.healthy, [self.healthy[1], self.healthy[0]]] {
            reach(&self.world, [from, to], &format!("{from}-round-{round}"), "small".into(), Seen::is_final).await;
            self.consume(from).await;
        }
    }

    /// Declares a queue at the third cloud, so that each round has something to fail over.
    pub(super) async fn change(&self, round: usize) {
        let spec = json!({ "home": self.third, "guarantee": "at-least-once" });
        self.put(self.healthy[round % 2], "queue", &format!("post/round-{round}"), spec).await;
    }

    /// The audit logs of both healthy clouds list an event of this round.
    pub(super) async fn cut(&self, round: usize) {
        for at in self.healthy {
            let (id, mut from) = (format!("c-{at}-round-{round}"), 0);
            loop {
                match audit::page(&self.world, at, AUTO_TENANT, from).await {
                    Some(page) if page.entries.iter().any(|entry| entry.id == id) => break,
                    Some(page) if !page.entries.is_empty() && page.next > from => from = page.next,
                    _ => {
                        // A rollback may move provisional entries.
                        from = 0;
                        self.request_cut(at).await;
                        sleep(POLL).await;
                    }
                }
            }
        }
    }

    /// DNS and this round's queue leave the third cloud.
    pub(super) async fn fail_over(&self, round: usize) {
        let (world, queue) = (&self.world, format!("post/round-{round}"));
        for at in self.healthy {
            until(async || traffic::ask(world, at).await.is_some_and(|(_, to)| !to.contains(self.third))).await;
            until(async || home(world, at, &queue).await.is_some_and(|home| home != self.third)).await;
        }
    }
}
