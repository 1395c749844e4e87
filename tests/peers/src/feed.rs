//! The time from a decision to its consumer: from the second confirmation to the feed, against a put to an etcd watch.
//! Each time begins before the request is sent. Three clouds of one node, with default settings.

use crate::etcd::Etcd;
use crate::report::Report;
use crate::table::Row;
use crate::{Cli, progress, started};
use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tercet::client::Patience;
use tercet::confirmers::{Choice, MAX_WAITING_PAGE, Reviewer, Verdict};
use tercet::feed::{Filter, Start};
use tercet::objects::Author;
use tercet::{Client, Context};
use tercet_core::ids::TenantId;
use tercet_tests::{CLOUDS, Cluster};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until, timeout};

/// Decisions per second.
const RATES: [u32; 2] = [1, 100];
const TENANT: &str = "pay";
const PATIENCE: Duration = Duration::from_secs(30);
const GOAL_P50_MS: f64 = 500.0;
const GOAL_P99_MS: f64 = 1500.0;

/// When each event or key was sent, or arrived.
type Times = HashMap<String, Instant>;

pub fn measure(cli: &Cli, runtime: &Runtime, report: &mut Report) -> Result<()> {
    let seconds = 2 * u32::try_from(cli.duration.as_secs())?;
    let mut watches = Vec::new();
    for rate in RATES {
        progress(&format!("etcd, a watch at {rate} puts a second"));
        watches.push(runtime.block_on(of_etcd(rate, rate * seconds))?);
    }

    let mut cluster = started("Tercet", Cluster::small)?;
    let context = Context::read(&cluster.data_dir().join("context.toml"))?;
    cluster.cli().run(&["tenant", "create", TENANT, "--confirmers"]).ok();
    let confirmers = [confirmer(&cluster, CLOUDS[1])?, confirmer(&cluster, CLOUDS[2])?];

    for (state, is_killed) in [("", false), (", with one cloud dead", true)] {
        // Readers ask this cloud first.
        if is_killed {
            cluster.kill_cloud(CLOUDS[0]);
        }

        for (rate, (etcd_p50, etcd_p99)) in RATES.into_iter().zip(watches.iter().copied()) {
            progress(&format!("Tercet, a consumer at {rate} decisions a second{state}"));
            submit(&cluster, &format!("{rate}-{is_killed}"), rate * seconds)?;
            let (p50, p99) = runtime.block_on(of_tercet(&context, &confirmers, rate, rate * seconds))?;

            let what = format!("Second confirmation to consumer at {rate} /s{state}, p50 and p99, against a watch");
            let measured = format!("{p50:.0} and {p99:.0} ms against {etcd_p50:.1} and {etcd_p99:.1} ms");
            let row = Row::plain(&what, measured, &format!("{GOAL_P50_MS} and {GOAL_P99_MS} ms"));
            report.add(Row { ratio: Some(p50 / etcd_p50), ..row }.judged(p50 < GOAL_P50_MS && p99 < GOAL_P99_MS));
        }
    }
    Ok(())
}

fn confirmer(cluster: &Cluster, cloud: &str) -> Result<Reviewer> {
    let (file, confirms) = (cluster.scratch().join(format!("{cloud}.toml")), format!("{TENANT}/{cloud}"));
    let create = ["account", "create", cloud, "--confirms", &confirms, "--context-out", &file.to_string_lossy()];
    cluster.cli().run(&create).ok();

    let context = Context::read(&file)?;
    let client = Client::new(&context, None, Patience::interactive(PATIENCE))?;
    let (fed, author) = (context.trust_bundle()?.genesis.fed_id(), Author::of(&context, None).map(Arc::new));
    Ok(Reviewer::new(&client, fed, TENANT.parse()?, &cloud.parse()?, author))
}

fn submit(cluster: &Cluster, run: &str, count: u32) -> Result<()> {
    let file = cluster.scratch().join("events.jsonl");
    let event = |id: String| json!({ "specversion": "1.0", "source": "/shop", "type": "payment", "id": id, "data": 1 });
    let lines = (0..count).map(|number| format!("{}\n", event(format!("{run}-{number}"))));
    std::fs::write(&file, String::from_iter(lines))?;
    cluster.cli().run(&["event", "import", &file.to_string_lossy(), "--tenant", TENANT]).ok();
    Ok(())
}

async fn of_tercet(context: &Context, [first, second]: &[Reviewer; 2], rate: u32, count: u32) -> Result<(f64, f64)> {
    let choices = timeout(PATIENCE, waiting(second, count)).await??;
    timeout(PATIENCE, waiting(first, count)).await??;
    confirm(first, &choices).await?;

    let (client, tenant): (_, TenantId) =
        (Client::new(context, None, Patience::interactive(PATIENCE))?, TENANT.parse()?);
    let cursor = client.feed_cursor(&tenant, &Filter::default(), Start::Now).await?;
    let mut feed = client.feed(&tenant, Filter::default(), cursor);
    let consume = async {
        let mut arrived = Times::new();
        while arrived.len() < choices.len() {
            let page = timeout(PATIENCE, feed.next(1000, 2 * PATIENCE)).await.context("an event is missing")??;
            let contents = page.events.into_iter().filter_map(|event| event.content);
            arrived.extend(contents.map(|content| (content.id, Instant::now())));
        }
        Ok(arrived)
    };

    let decide = async |number: usize| {
        confirm(second, &choices[number..=number]).await?;
        Ok(choices[number].event.id().to_owned())
    };
    let (sent, arrived) = tokio::try_join!(paced(rate, count, decide), consume)?;
    percentiles(&sent, &arrived)
}

/// A confirmation of each waiting event, once this cloud has so many.
async fn waiting(reviewer: &Reviewer, count: u32) -> Result<Vec<Choice>> {
    let (mut choices, mut after) = (Vec::new(), 0);
    while choices.len() < count as usize {
        let page = reviewer.waiting_within(after, MAX_WAITING_PAGE, Duration::from_secs(1)).await?;
        choices.extend(page.events.iter().map(|event| event.choice(Verdict::Confirm, "")));
        after = page.next;
    }
    Ok(choices)
}

async fn confirm(reviewer: &Reviewer, choices: &[Choice]) -> Result<()> {
    Ok(reviewer.decide(choices).await?.into_iter().collect::<Result<(), _>>()?)
}

async fn of_etcd(rate: u32, count: u32) -> Result<(f64, f64)> {
    let etcd = Etcd::start(None).await?;
    let writer = etcd.clients().await?.remove(0);
    let mut watcher = etcd_client::Client::connect([&etcd.0.urls[1]], None).await?;
    let mut stream = watcher.watch("put-", Some(etcd_client::WatchOptions::new().with_prefix())).await?;
    let watch = async {
        let mut arrived = Times::new();
        while arrived.len() < count as usize {
            let answer = timeout(PATIENCE, stream.message()).await??.context("etcd has ended the watch")?;
            for put in answer.events().iter().filter_map(etcd_client::Event::kv) {
                arrived.insert(put.key_str()?.to_owned(), Instant::now());
            }
        }
        Ok(arrived)
    };

    let put = async |number: usize| {
        let key = format!("put-{number}");
        writer.clone().put(key.as_str(), number.to_string(), None).await?;
        Ok(key)
    };
    let (sent, arrived) = tokio::try_join!(paced(rate, count, put), watch)?;
    percentiles(&sent, &arrived)
}

/// Sends requests at a steady rate, whether or not earlier ones are answered. Each returns the name of what it has sent.
async fn paced(rate: u32, count: u32, send: impl AsyncFn(usize) -> Result<String>) -> Result<Times> {
    let (begun, send) = (Instant::now() + Duration::from_secs(1), &send);
    let request = |number: u32| async move {
        let due = begun + Duration::from_secs(1) * number / rate;
        sleep_until(due).await;
        anyhow::Ok((send(number as usize).await?, due))
    };
    Ok(Times::from_iter(try_join_all((0..count).map(request)).await?))
}

/// The median and the p99 of the delays, in milliseconds.
fn percentiles(sent: &Times, arrived: &Times) -> Result<(f64, f64)> {
    let delay = |(name, sent): (&String, &Instant)| {
        arrived.get(name).map(|arrived| *arrived - *sent).with_context(|| format!("{name} has not arrived"))
    };
    let mut delays = sent.iter().map(delay).collect::<Result<Vec<_>>>()?;
    delays.sort();

    let at = |percent: usize| delays[delays.len() * percent / 100].as_secs_f64() * 1000.0;
    Ok((at(50), at(99)))
}
