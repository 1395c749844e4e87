//! `tercet audit verify --full`: rehashes each cloud's stored bodies against the snapshots. Everything that a cloud says is checked
//! against the latest snapshot's certificate.

use super::consistency::shared_code;
use super::verify::{Shown, refuse};
use futures::future::join_all;
use indicatif::ProgressBar;
use serde_json::json;
use std::time::{Duration, Instant};
use tercet::client::Patience;
use tercet::consistency::{Kept, highest_certified, latest_number};
use tercet::rehash::{LogReader, Tally};
use tercet::terminal::grouped;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::progress::bar;
use tercet_core::audit::rehash::Row;
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::CloudId;

/// How long each cloud gets to name its latest snapshot.
const ASK_OTHERS: Duration = Duration::from_secs(3);
/// The interval between progress lines when there is no terminal.
const TELL: Duration = Duration::from_secs(10);

pub async fn run(cluster: &Cluster<'_>, trust: &TrustBundle, kept: &[Kept]) -> Result<Shown, Failure> {
    let named = |cloud: &&CloudId| cluster.globals.cloud.as_ref().is_none_or(|only| only == *cloud);
    let clouds = Vec::from_iter(cluster.client.clouds().iter().map(|cloud| &cloud.name).filter(named));
    let (snapshot, _) = certified_snapshot(cluster, trust, None).await?;

    // Damage in one cloud's store is no reason to leave the others unchecked.
    let (mut tally, mut failures) = (Tally::default(), Vec::new());
    for cloud in &clouds {
        match async { rehash(Walk::start(cluster, cloud, &snapshot).await?, kept).await }.await {
            Ok(counted) => tally = counted,
            Err(failure) => failures.push((*cloud, failure)),
        }
    }
    if failures.is_empty() {
        return Ok(describe(&clouds, &snapshot, &tally));
    }

    let sound = clouds.iter().filter(|cloud| failures.iter().all(|(failed, _)| failed != *cloud));
    let lines = failures.iter().map(told).chain(sound.map(|cloud| format!("cloud {cloud}: verified")));
    let is_damaged = failures.iter().any(|(_, failure)| failure.code == REFUSED);
    let code = if is_damaged { REFUSED } else { shared_code(failures.iter().map(|(_, it)| it.code).collect()) };
    Err(Failure::new(code, Vec::from_iter(lines).join("\n  ")))
}

fn told((cloud, failure): &(&CloudId, Failure)) -> String {
    format!("cloud {cloud}: {}", failure.message)
}

async fn rehash(mut walk: Walk<'_>, kept: &[Kept]) -> Result<Tally, Failure> {
    let cloud = walk.log.cloud.clone();
    if let Some(Kept { snapshot, .. }) = kept.iter().find(|it| !walk.log.chain.contains(&it.snapshot)) {
        return Err(refuse(format!("the snapshots on {cloud} lack the snapshot {} that you kept", snapshot.number)));
    }
    let mut tally = Tally::default();
    while let Some((from, rows)) = walk.next(true).await? {
        walk.log.rehash(from, &rows, &mut tally).await;
    }

    let size = grouped(walk.finish().log_size);
    match &tally.first {
        Some((_, first)) => {
            Err(refuse(format!("on {cloud}, {first}. {} of {size} rows are wrong or missing", grouped(tally.faults))))
        }
        None => Ok(tally),
    }
}

fn describe(clouds: &[&CloudId], snapshot: &Snapshot, &Tally { secrets, erased, .. }: &Tally) -> Shown {
    let (fed, names) = (snapshot.federation, output::listed(clouds, ", "));
    let value = json!({
        "kind": "full", "clouds": clouds, "snapshot": snapshot.number, "digest": snapshot.digest(),
        "events": snapshot.log_size, "secrets": secrets, "erased": erased, "fedId": fed,
    });

    let erased = (erased > 0).then(|| format!("{} of them, as a second cloud confirms", grouped(erased)));
    let fields = vec![
        ("VERIFIED", format!("the events stored on {names} match every snapshot up to {}", snapshot.number)),
        ("events", grouped(snapshot.log_size)),
        (
            "secrets",
            format!("{} of them, which each cloud rehashed itself because they never leave it", grouped(secrets)),
        ),
        ("erased", erased.unwrap_or_default()),
        ("digest", snapshot.digest().to_string()),
        ("federation", fed.to_string()),
    ];
    (fields, value)
}

/// Snapshot `number`, or else the latest one that any cloud can prove, and the clouds that have answered.
async fn certified_snapshot(
    Cluster { globals, client, .. }: &Cluster<'_>,
    trust: &TrustBundle,
    number: Option<u64>,
) -> Result<(Snapshot, Vec<CloudId>), Failure> {
    let quick = client.with_patience(Patience::once(ASK_OTHERS));
    let ask = async |cloud: &CloudId| Some((latest_number(&quick.only(cloud)).await.ok()?, cloud.clone()));
    let claims = join_all(client.clouds().iter().map(|cloud| ask(&cloud.name))).await;
    let (claimed, answering): (Vec<_>, Vec<_>) = claims.into_iter().flatten().unzip();

    let numbers = match number {
        Some(number) => vec![number],
        None if claimed.is_empty() => vec![latest_number(&globals.one_cloud(client)).await?],
        None => claimed,
    };
    Ok((highest_certified(client, trust, numbers).await?, answering))
}

/// Has `read` walk the log of the cloud in `--cloud`, or else of one cloud after another until that succeeds. The walk ends at snapshot
/// `number`, or else at the latest one that any cloud can prove. Also returns why earlier clouds were left out, and warns of that.
pub async fn walk_a_cloud<T>(
    cluster: &Cluster<'_>,
    trust: &TrustBundle,
    number: Option<u64>,
    mut read: impl AsyncFnMut(Walk<'_>) -> Result<T, Failure>,
) -> Result<(T, Vec<String>), Failure> {
    let Cluster { globals, client, .. } = cluster;
    let (snapshot, answering) = certified_snapshot(cluster, trust, number).await?;
    let mut clouds = Vec::from_iter(client.clouds().iter().map(|cloud| &cloud.name));
    clouds.retain(|cloud| globals.cloud.as_ref().is_none_or(|only| only == *cloud));
    clouds.sort_by_key(|cloud| (!answering.contains(cloud), *cloud != client.preferred()));
    let mut failures = Vec::<(&CloudId, Failure)>::new();
    for cloud in clouds {
        match async { read(Walk::start(cluster, cloud, &snapshot).await?).await }.await {
            Ok(value) => {
                let left_out = Vec::from_iter(failures.iter().map(told));
                left_out.iter().for_each(|why| globals.warn(format!("left out {why}")));
                return Ok((value, left_out));
            }
            Err(failure) if globals.cloud.is_some() => return Err(failure),
            Err(failure) => failures.push((cloud, failure)),
        }
    }
    let code = shared_code(failures.iter().map(|(_, failure)| failure.code).collect());
    Err(Failure::new(code, Vec::from_iter(failures.iter().map(told)).join("\n  ")))
}

/// Reads one cloud's audit log, and shows the progress.
pub struct Walk<'a> {
    log: LogReader<'a>,
    is_json: bool,
    bar: ProgressBar,
    told: Instant,
}

impl<'a> Walk<'a> {
    async fn start(cluster: &'a Cluster<'a>, cloud: &CloudId, snapshot: &Snapshot) -> Result<Self, Failure> {
        let log = LogReader::start(&cluster.client, cloud, snapshot).await?;
        Ok(Self { log, is_json: cluster.globals.is_json(), bar: bar(Some(snapshot.log_size)), told: Instant::now() })
    }

    /// The next rows, and the position of the first.
    pub async fn next(&mut self, bodies: bool) -> Result<Option<(u64, Vec<Row>)>, Failure> {
        let Some(page) = self.log.next(bodies).await? else { return Ok(None) };

        let progress = format!("{} of {} events", grouped(self.log.position()), grouped(self.log.snapshot.log_size));
        if self.bar.is_hidden() && !self.is_json && self.told.elapsed() >= TELL {
            self.told = Instant::now();
            tercet::tell!("{progress}");
        }
        self.bar.set_position(self.log.position());
        self.bar.set_message(progress);
        Ok(Some(page))
    }

    pub fn finish(self) -> Snapshot {
        self.bar.finish_and_clear();
        self.log.snapshot
    }
}
