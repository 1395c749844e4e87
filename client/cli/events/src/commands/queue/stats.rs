//! `tercet queue stats`.

use clap::Args;
use serde::Serialize;
use std::time::Duration;
use tercet::queues::{QueueStats, Stage};
use tercet::terminal::grouped;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::output::{self, Colour, listed, paint};
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_core::quote::inert;

const COLUMNS: [Stage; 6] =
    [Stage::Ready, Stage::InFlight, Stage::Waiting, Stage::Delayed, Stage::Dead, Stage::Acknowledged];

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet queue stats
  tercet queue stats shop/jobs -o json")]
pub struct Stats {
    /// Show one queue in detail [default: all]
    #[arg(value_name = "QUEUE")]
    queue: Option<String>,
    #[command(flatten)]
    tenant: TenantArgs,
}

#[derive(Serialize)]
struct All {
    queues: Vec<QueueStats>,
}

pub async fn run(globals: &Globals, command: &Stats) -> Result<(), Failure> {
    let (context, client) = globals.asking()?;
    let cloud = globals.one_cloud(&client);
    if let Some(queue) = &command.queue {
        return globals.show(cloud.queue_stats(&super::name(queue, &command.tenant, &context)?).await?, one);
    }
    let prefix = command.tenant.tenant.as_ref().map(|tenant| format!("{tenant}/")).unwrap_or_default();
    let all = cloud.queues().await?.map(|all| all.into_iter().filter(|it| it.name.starts_with(&prefix)).collect());
    let all = cloud.only(all.cloud()).count_at_homes(all).await;
    globals.show(all.map(|queues| All { queues }), table)
}

fn table(All { queues: all }: &All) -> String {
    if all.is_empty() {
        return "no queues are declared that you may see; add a [[queue]] to a file and run `tercet apply`".into();
    }
    let row = |it: &QueueStats| {
        let counts = COLUMNS.map(|stage| grouped(it.messages.get(&stage).copied().unwrap_or(0)));
        [&[it.name.clone(), it.guarantee.as_str().into(), home(it)][..], &counts, &[behind(it)]].concat()
    };
    let table = output::table(
        &[&["queue", "guarantee", "home"][..], &COLUMNS.map(Stage::as_str), &["yet to deliver"]].concat(),
        all.iter().map(row),
    );
    let notes = all.iter().filter_map(|it| Some(format!("\n{}: {}", inert(&it.name), warning(it)?)));
    table.trim_end().to_owned() + &notes.collect::<String>()
}

fn home(QueueStats { home, declared_home, .. }: &QueueStats) -> String {
    if home == declared_home { home.to_string() } else { format!("{home}, for {declared_home}") }
}

fn behind(stats: &QueueStats) -> String {
    listed(stats.behind.iter().map(|(cloud, count)| format!("{cloud} {}", grouped(*count))), ", ")
}

fn warning(stats: &QueueStats) -> Option<String> {
    let text = match &stats.waits_for[..] {
        [] if stats.counted_at == stats.home || !stats.behind.is_empty() => return None,
        [] => {
            format!("the home {} does not answer; these counts are from the copies at {}", stats.home, stats.counted_at)
        }
        down => format!("{} is down; messages that no other cloud holds wait until it is back", listed(down, ", ")),
    };
    Some(paint(Colour::Yellow, &text))
}

fn one(stats: &QueueStats) -> String {
    let time = |ms: Option<u64>| ms.map(|ms| format!("{:?}", Duration::from_millis(ms))).unwrap_or_default();
    let mut fields = vec![
        ("queue", stats.name.clone()),
        ("guarantee", stats.guarantee.as_str().into()),
        ("home", home(stats)),
        ("fencing token", stats.fencing.to_string()),
        ("warning", warning(stats).unwrap_or_default()),
        ("quorum timeout", time(stats.timeout_ms)),
        ("yet to deliver", behind(stats)),
        ("counted at", stats.counted_at.to_string()),
    ];
    let counts = stats.messages.iter().filter(|(stage, count)| **count > 0 || COLUMNS.contains(stage));
    fields.extend(counts.map(|(stage, count)| (stage.as_str(), grouped(*count))));
    fields.extend([("bytes", grouped(stats.bytes)), ("age of next message", time(stats.oldest_ms))]);
    output::fields(&fields)
}
