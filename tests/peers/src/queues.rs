//! Compares queues with NATS JetStream: clients publish for a while, then consume everything. Every message has a
//! deduplication ID, and clients wait for the confirmation of every publish and acknowledgement.

use crate::nats::Nats;
use crate::report::Report;
use crate::table::Row;
use crate::{BATCHES, CLIENTS, Cli, progress, started};
use anyhow::{Result, ensure};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tercet::client::Patience;
use tercet::queues::{NewMessage, Publishing, Queue};
use tercet::{Client, Context};
use tercet_tests::Cluster;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// By then all that was published has to be consumed.
const LIMIT: Duration = Duration::from_secs(300);

pub trait Broker: Clone + Send + Sync + 'static {
    fn publish(&self, ids: Vec<String>, payload: &str) -> impl Future<Output = Result<()>> + Send;

    /// Takes and acknowledges up to so many, and says how many.
    fn consume(&self, max: usize) -> impl Future<Output = Result<usize>> + Send;
}

/// Messages a second.
struct Rates {
    published: f64,
    consumed: f64,
}

pub fn measure(cli: &Cli, runtime: &Runtime, report: &mut Report) -> Result<()> {
    let loads =
        [(format!("in batches of {}", BATCHES.1), BATCHES), (format!("one by one, {CLIENTS} clients"), (CLIENTS, 1))];
    // JetStream answers when two of three disks have a message. So do three clouds of one node.
    let ours = [
        ("at-least-once", [1.0, 1.0], ["at_least_once_batched", "at_least_once_single"]),
        ("global-quorum", [0.8, 0.5], ["global_quorum_batched", "global_quorum_single"]),
    ];
    for (at, (how, load)) in loads.into_iter().enumerate() {
        progress(&format!("JetStream, {how}"));
        let theirs = {
            let nats = started("NATS", || runtime.block_on(Nats::start(false)).expect("NATS starts"))?;
            runtime.block_on(rates(cli, nats, load))?
        };
        for (guarantee, goals, keys) in ours {
            progress(&format!("Tercet, {guarantee}, {how}"));
            let cluster = started("Tercet", || Cluster::with_nodes([1, 1, 1]))?;
            let ours = runtime.block_on(rates(cli, declare(&cluster, guarantee, runtime)?, load))?;
            let both = |it: &Rates| 1.0 / (1.0 / it.published + 1.0 / it.consumed);
            let what = format!("Queue, {guarantee}, {how}, against JetStream");
            let mut row = Row::ratio(keys[at], what, (both(&ours), both(&theirs), "/s"), goals[at]);
            row.measured += &format!(
                " (published {:.0} against {:.0}, consumed {:.0} against {:.0})",
                ours.published, theirs.published, ours.consumed, theirs.consumed
            );
            report.add(row);
        }
    }
    Ok(())
}

async fn rates(cli: &Cli, broker: impl Broker, (clients, batch): (u32, u32)) -> Result<Rates> {
    let (begun, duration, count) = (Instant::now(), cli.duration / 2, Arc::new(AtomicUsize::new(0)));
    let (batch, bytes) = (batch as usize, cli.payload_bytes);
    all(clients, (broker.clone(), count.clone()), |(broker, count)| async move {
        let payload = "x".repeat(bytes);
        while begun.elapsed() < duration {
            let first = count.fetch_add(batch, Relaxed);
            broker.publish((first..first + batch).map(|id| format!("bench-{id}")).collect(), &payload).await?;
        }
        Ok(())
    })
    .await?;
    let messages = count.swap(0, Relaxed);
    let (published, begun) = (messages as f64 / begun.elapsed().as_secs_f64(), Instant::now());
    all(clients, (broker.clone(), count), |(broker, count)| async move {
        // Each asks for its share alone, so that nobody waits at an empty queue.
        while count.fetch_add(batch, Relaxed) < messages {
            let mut left = batch;
            while left > 0 {
                ensure!(begun.elapsed() < LIMIT, "messages that were published do not come");
                left -= broker.consume(left).await?;
            }
        }
        Ok(())
    })
    .await?;
    Ok(Rates { published, consumed: messages as f64 / begun.elapsed().as_secs_f64() })
}

async fn all<T: Clone, F: Future<Output = Result<()>> + Send + 'static>(
    clients: u32,
    shared: T,
    client: impl Fn(T) -> F,
) -> Result<()> {
    JoinSet::from_iter((0..clients).map(|_| client(shared.clone()))).join_all().await.into_iter().collect()
}

fn declare(cluster: &Cluster, guarantee: &str, runtime: &Runtime) -> Result<Queue> {
    let home = "aws";
    let file = cluster.scratch().join("bench.toml");
    let queue = format!(
        "name = 'bench/jobs'\nhome = '{home}'\nguarantee = '{guarantee}'\nmax_messages = 4000000\nmax_bytes = 68719476736"
    );
    let policy = "[[queue-policy]]\nname = 'bench/jobs'\nserve_alone = false";
    std::fs::write(&file, format!("[[tenant]]\nname = 'bench'\n[[queue]]\n{queue}\n{policy}\n"))?;
    cluster.cli().run(&["apply", "-f", &file.to_string_lossy()]).ok();
    // As JetStream's clients are at the leader of their stream.
    let (mut context, leader) = (Context::read(&cluster.data_dir().join("context.toml"))?, cluster.leader(home));
    context.clouds.iter_mut().for_each(|cloud| cloud.nodes.sort_by_key(|node| node.id.as_str() != leader));
    let client = Client::new(&context, Some(&home.parse()?), Patience::interactive(LIMIT))?;
    Ok(runtime.block_on(client.queue(&context, "bench/jobs"))?)
}

impl Broker for Queue {
    async fn publish(&self, ids: Vec<String>, payload: &str) -> Result<()> {
        let payload = Some(serde_json::value::to_raw_value(payload)?);
        let message = |id| NewMessage { id: Some(id), payload: payload.clone(), ..NewMessage::default() };
        match &ids.into_iter().map(message).collect::<Vec<_>>()[..] {
            [one] => Ok(self.publish(one).await.map(drop)?),
            many => {
                let batch = many.iter().map(|message| self.prepare(message)).collect::<Result<Vec<_>, _>>()?;
                Ok(self
                    .publish_all(&batch, Publishing::default())
                    .await?
                    .into_iter()
                    .try_for_each(|told| told.map(drop))?)
            }
        }
    }

    async fn consume(&self, max: usize) -> Result<usize> {
        let messages = self.receive(max, Duration::from_secs(1)).await?;
        match &messages[..] {
            [one] => self.acknowledge(one).await?,
            many => ensure!(self.acknowledge_all(many).await?.is_empty(), "acknowledgements came too late"),
        }
        Ok(messages.len())
    }
}
