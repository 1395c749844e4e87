//! Seeded scenarios around the failover of a queue. Random faults rarely line up like this.
//!
//! The queues never serve alone, and their home is gcp.

use super::cluster::{CLOUDS, Cluster};
use super::disk::Trouble;
use super::entropy;
use super::lane::Seat;
use super::network::{Condition, Network};
use super::port::SimPort;
use super::run::form;
use super::stale_reads::links;
use super::swarm::Swarm;
use super::trace::Trace;
use crate::history::Recorder;
use crate::workload::objects::Listed;
use crate::workload::placements::SECRET;
use crate::workload::queues::{ACKNOWLEDGE, declare, home, post};
use crate::world::{POLL, World};
use anyhow::{Result, anyhow, ensure};
use futures::future::{join_all, try_join_all};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_core::mirrors::PeerLimits;
use tokio::time::{Instant, sleep, timeout};

const QUEUE: &str = "post/q0";
const QUEUES_PER_CHANGE: usize = 100;
/// It outlasts a failover, and the exchange of copies after a cloud's return.
const SETTLE: Duration = Duration::from_secs(10);
const LIMIT: Duration = Duration::from_secs(3_600);
/// Round trips of 60 ms, with 1 % of the frames lost in each direction.
const LOSSY: Condition =
    Condition { delay: Duration::from_millis(30), jitter: Duration::from_millis(3), lost: 10, max_bytes: None };

/// What happens to the queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Case {
    /// Every disk is nearly full, and a consumer must still make room.
    NearlyFullDisks,
    /// A send fails at a home that is cut off, and is repeated under another id at its successor.
    FailedSend,
    /// A receive is repeated after the consumer has extended its lease.
    LateRepeat,
    /// A cloud misses the extension of a lease beyond the message's TTL, and later becomes its home.
    MissedExtension,
    /// A cloud returns after a minute, copies a message that is in flight, and becomes its home.
    ReturningCloud,
    /// The home of 1,000 busy queues dies.
    ManyQueues,
    /// A queue is busy for so many minutes, over slow links that lose packets.
    LossyLinks(u64),
}

/// Runs a seed on a thread of its own. The error says what went wrong.
pub fn run(seed: u64, case: Case) -> Result<()> {
    entropy::simulated(seed, move || async move {
        let swarm = Swarm::draw(seed, None);
        let cluster = Cluster::sized(seed, swarm.timers, Trace::new(None, false), 1, PeerLimits::default());
        let port = SimPort::new(cluster.clone());
        form(&cluster, &port).await.expect("nothing keeps the cluster from forming");

        let clouds = CLOUDS.map(ToOwned::to_owned).to_vec();
        let world = World::new(port, Arc::new(Recorder::default()), swarm.mix, seed, clouds);
        let ended = timeout(LIMIT, Scenario { cluster: &cluster, world: &world }.play(case)).await;

        cluster.seats().iter().for_each(|seat| cluster.kill(seat));
        ended.map_err(|_| anyhow!("the scenario did not end"))?
    })
}

struct Scenario<'a> {
    cluster: &'a Cluster,
    world: &'a World,
}

impl Scenario<'_> {
    async fn play(&self, case: Case) -> Result<()> {
        while !declare(self.world, "aws", 0).await {
            sleep(POLL).await;
        }
        let queues =
            Vec::from_iter((0..if case == Case::ManyQueues { 1_000 } else { 1 }).map(|n| format!("post/q{n}")));
        for queues in queues.chunks(QUEUES_PER_CHANGE) {
            self.declare(queues, "gcp").await;
        }
        sleep(SETTLE).await;

        match case {
            Case::NearlyFullDisks => self.nearly_full_disks().await,
            Case::FailedSend => self.failed_send().await,
            Case::LateRepeat => self.late_repeat().await,
            Case::MissedExtension => self.missed_extension().await,
            Case::ReturningCloud => self.returning_cloud().await,
            Case::ManyQueues => self.many_queues(&queues).await,
            Case::LossyLinks(minutes) => self.lossy_links(minutes).await,
        }
    }

    async fn nearly_full_disks(&self) -> Result<()> {
        self.ask("gcp", "messages", json!([{ "id": "a" }, { "id": "b" }])).await?;
        sleep(SETTLE).await;

        for seat in self.cluster.seats() {
            let trouble = Trouble { nearly_full: true, ..Trouble::default() };
            self.cluster.with(&seat, |place| place.disk.add_trouble(0, trouble));
        }
        sleep(SETTLE).await;

        let got = self.ask("aws", "messages:receive", json!({ "max": 1 })).await?;
        self.ask("aws", ACKNOWLEDGE, json!({ "receipts": [got["messages"][0]["receipt"]] })).await?;
        let purged = self.ask("aws", "messages:purge", json!({})).await?;
        ensure!(purged["count"] == 1, "the purge answered {purged}");
        Ok(())
    }

    async fn failed_send(&self) -> Result<()> {
        links(self.cluster, &[self.seat("gcp")], Network::cut);
        let first = self.ask("gcp", "messages", json!({ "id": "first try", "group": "g" })).await;
        ensure!(first.is_err(), "a home that was alone accepted a message");

        sleep(SETTLE).await;
        self.ask("aws", "messages", json!({ "id": "retry", "group": "g" })).await?;
        let got = self.ask("aws", "messages:receive", json!({})).await?;
        self.ask("aws", ACKNOWLEDGE, json!({ "receipts": [got["messages"][0]["receipt"]] })).await?;

        links(self.cluster, &[self.seat("gcp")], Network::heal);
        sleep(3 * SETTLE).await;
        self.expect_ready(&[]).await
    }

    async fn late_repeat(&self) -> Result<()> {
        self.ask("gcp", "messages", json!({ "id": "job" })).await?;
        let mut receive = post(QUEUE, "messages:receive", &json!({ "leaseMs": 5_000 }));
        receive.headers.push(("idempotency-key", "first".into()));
        let got = self.call("aws", receive.clone()).await?;
        self.extend(&got).await?;

        links(self.cluster, &[self.seat("gcp")], Network::cut);
        sleep(SETTLE).await;
        let again = self.call("azure", receive).await?;
        ensure!(ids(&again) == ["job"], "the repeat got {again}");

        sleep(SETTLE).await;
        self.expect_ready(&[]).await
    }

    async fn missed_extension(&self) -> Result<()> {
        self.ask("gcp", "messages", json!({ "id": "job", "ttlMs": 10_000 })).await?;
        let got = self.ask("gcp", "messages:receive", json!({ "leaseMs": 5_000 })).await?;
        sleep(POLL).await;

        links(self.cluster, &[self.seat("azure")], Network::cut);
        self.extend(&got).await?;
        sleep(2 * SETTLE).await;

        links(self.cluster, &[self.seat("azure")], Network::heal);
        sleep(2 * SETTLE).await;
        self.declare(&[QUEUE.into()], "azure").await;
        sleep(SETTLE).await;
        self.extend(&got).await
    }

    async fn returning_cloud(&self) -> Result<()> {
        let azure = self.seat("azure");
        self.cluster.kill(&azure);
        sleep(Duration::from_secs(60)).await;

        self.ask("gcp", "messages", json!({ "id": "job", "ttlMs": 70_000 })).await?;
        self.ask("gcp", "messages:receive", json!({ "leaseMs": 25_000 })).await?;
        sleep(Duration::from_secs(4)).await;

        // It gets its copies before it can ask the others how long it was down.
        let ways = ["aws", "gcp"].map(|cloud| (azure.clone(), self.seat(cloud)));
        ways.iter().for_each(|way| self.cluster.network.close(way));
        self.cluster.start(&azure).await.expect("its disk is sound");
        sleep(Duration::from_secs(8)).await;
        ways.iter().for_each(|way| self.cluster.network.reopen(way));

        self.declare(&[QUEUE.into()], "azure").await;
        sleep(2 * SETTLE).await;
        self.expect_ready(&["job"]).await
    }

    async fn many_queues(&self, queues: &[String]) -> Result<()> {
        let publish = |queue, id: &str| self.call("aws", post(queue, "messages", &json!({ "id": id })));
        try_join_all(queues.iter().map(|queue| publish(queue, "before"))).await?;

        self.cluster.kill(&self.seat("gcp"));
        let begun = Instant::now();
        join_all(queues.iter().map(async |queue| {
            while publish(queue, "after").await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        }))
        .await;

        let pause = begun.elapsed();
        ensure!(pause < Duration::from_secs(3), "the last queue was served after {pause:?}");
        Ok(())
    }

    async fn lossy_links(&self, minutes: u64) -> Result<()> {
        let seats = self.cluster.seats();
        let ways = seats.iter().flat_map(|from| seats.iter().map(|to| (from.clone(), to.clone())));
        let ways = Vec::from_iter(ways.filter(|(from, to)| from != to));
        ways.iter().for_each(|way| self.cluster.network.slow(0, way, LOSSY));

        let end = Instant::now() + Duration::from_secs(60 * minutes);
        let work = async |at| {
            while Instant::now() < end {
                self.ask(at, "messages", json!({})).await?;
                let got = self.ask(at, "messages:receive", json!({})).await?;
                self.ask(at, ACKNOWLEDGE, json!({ "receipts": [got["messages"][0]["receipt"]] })).await?;

                let now = home(self.world, at, QUEUE).await;
                ensure!(now.as_deref() == Some("gcp"), "the queue's home is {now:?} at {at}");
            }
            Ok(())
        };
        try_join_all(["aws", "azure"].map(work)).await?;

        ensure!(self.cluster.network.count(&ways).lost > 0, "no frame was lost");
        Ok(())
    }

    fn seat(&self, cloud: &str) -> Seat {
        self.cluster.seats_of(cloud).remove(0)
    }

    async fn declare(&self, queues: &[String], home: &str) {
        loop {
            if let Some(listed) = Listed::at(self.world, "aws").await {
                let objects = [("queue", json!({ "home": home })), ("queue-policy", json!({ "serveAlone": false }))];
                let puts =
                    queues.iter().flat_map(|name| objects.iter().map(|(kind, spec)| listed.put(kind, name, spec)));
                if listed.make(puts.collect(), &[SECRET]).await {
                    return;
                }
            }
            sleep(POLL).await;
        }
    }

    async fn call(&self, at: &str, call: Call) -> Result<Value> {
        let path = call.path.join("/");
        self.world.port.call(at, call).await.map_err(|code| anyhow!("{at} answered {path} with {code}"))
    }

    async fn ask(&self, at: &str, end: &str, body: Value) -> Result<Value> {
        self.call(at, post(QUEUE, end, &body)).await
    }

    /// Extends the lease of a received message to an hour.
    async fn extend(&self, got: &Value) -> Result<()> {
        let body = json!({ "receipts": [got["messages"][0]["receipt"]], "leaseMs": 3_600_000 });
        self.ask("aws", "messages:extend", body).await.map(drop)
    }

    async fn expect_ready(&self, expected: &[&str]) -> Result<()> {
        let got = self.ask("aws", "messages:receive", json!({ "max": 10 })).await?;
        ensure!(ids(&got) == expected, "the queue delivered {:?}, and not {expected:?}", ids(&got));
        Ok(())
    }
}

fn ids(got: &Value) -> Vec<&str> {
    got["messages"].as_array().into_iter().flatten().filter_map(|message| message["id"].as_str()).collect()
}
