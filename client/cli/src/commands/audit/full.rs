//! `tercet audit verify --full`: rehashes one cloud's stored bodies against the snapshots. Everything that the cloud says is checked
//! against the latest snapshot's certificate.

use super::consistency::Kept;
use super::verify::{Shown, refuse};
use crate::commands::event::import::bar;
use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED};
use crate::output::grouped;
use futures::future::join_all;
use indicatif::ProgressBar;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tercet::client::{Patience, Route};
use tercet_api::erasure::ErasedEntry;
use tercet_api::snapshots::{MAX_ROWS, MAX_SNAPSHOTS};
use tercet_core::audit::bundle::certified_snapshot;
use tercet_core::audit::rehash::{Fault, Page, Replay, Row};
use tercet_core::audit::snapshot::Snapshot;
use tercet_core::certificate::TrustBundle;
use tercet_core::ids::CloudId;

/// How long the other clouds get to name their latest snapshot.
const ASK_OTHERS: Duration = Duration::from_secs(3);
/// The interval between progress lines when there is no terminal.
const TELL: Duration = Duration::from_secs(10);

pub async fn run(cluster: &Cluster<'_>, trust: &TrustBundle, kept: &[Kept]) -> Result<Shown, Failure> {
    let mut walk = Walk::start(cluster, trust, None).await?;
    let (fed, cloud) = (trust.genesis.fed_id(), walk.cloud.clone());
    if let Some(Kept { snapshot, .. }) = kept.iter().find(|it| !walk.chain.contains(&it.snapshot)) {
        return Err(refuse(format!("the snapshots on {cloud} lack the snapshot {} that you kept", snapshot.number)));
    }
    let (mut secrets, mut erased, mut faults, mut first) = (0, 0, 0, None::<(Fault, String)>);
    while let Some((from, rows)) = walk.next(true).await? {
        let claims = walk.erasures(from).await;
        for (position, row) in (from..).zip(&rows) {
            secrets += u64::from(row.is_secret());
            let Err(fault) = row.check(&fed) else { continue };
            let what = match claims.get(&position).filter(|_| fault == Fault::Missing) {
                Some(true) => {
                    erased += 1;
                    continue;
                }
                Some(false) => "the cloud says that it is erased, but no other cloud confirms that".to_owned(),
                None => fault.to_string(),
            };
            faults += 1;
            // Report a wrong body in preference to a missing one, which the cloud may simply not have received yet.
            if first.as_ref().is_none_or(|(known, _)| *known == Fault::Missing && fault != Fault::Missing) {
                first = Some((fault, format!("{}: {what}", name(position, row))));
            }
        }
    }
    let snapshot = walk.finish();
    let size = grouped(snapshot.log_size);
    if let Some((_, first)) = first {
        let count = format!("{} of {size} rows are wrong or missing", grouped(faults));
        return Err(refuse(format!("on {cloud}, {first}. {count}; check the others with --cloud")));
    }
    let value = json!({
        "kind": "full", "cloud": cloud, "snapshot": snapshot.number, "digest": snapshot.digest(),
        "events": snapshot.log_size, "secrets": secrets, "erased": erased, "fedId": fed,
    });
    let erased = (erased > 0).then(|| format!("{} of them, as a second cloud confirms", grouped(erased)));
    let fields = vec![
        ("VERIFIED", format!("the events stored on {cloud} match every snapshot up to {}", snapshot.number)),
        ("events", size),
        ("secrets", format!("{} of them, which {cloud} rehashed itself because they never leave it", grouped(secrets))),
        ("erased", erased.unwrap_or_default()),
        ("digest", snapshot.digest().to_string()),
        ("federation", fed.to_string()),
    ];
    Ok((fields, value))
}

fn name(position: u64, row: &Row) -> String {
    match &row.event {
        Some(event) => format!("row {position} (event {} of tenant {})", event.key, event.tenant),
        None => format!("row {position} (tag {})", row.tag),
    }
}

/// Adds the epochs and signer sets that are new since a trust bundle was written. The same root keys must have signed them.
pub async fn current_trust(cluster: &Cluster<'_>, mut trust: TrustBundle) -> TrustBundle {
    // A failed refresh is ignored, because the existing trust bundle may be enough.
    let _ = cluster.client.refresh_trust(&cluster.globals.reading(), &mut trust).await;
    trust
}

/// Reads one cloud's audit log, and hands out only rows whose entries belong to the snapshots.
pub struct Walk<'a> {
    cluster: &'a Cluster<'a>,
    cloud: CloudId,
    snapshot: Snapshot,
    /// The chain of snapshots that leads up to `snapshot`.
    chain: Vec<Snapshot>,
    replay: Replay,
    /// The rows of the last page that the cloud says are erased.
    erased: Vec<ErasedEntry>,
    bar: ProgressBar,
    told: Instant,
}

impl<'a> Walk<'a> {
    /// Starts reading the log up to snapshot `number`, or else up to the latest snapshot that any cloud can prove.
    pub async fn start(cluster: &'a Cluster<'a>, trust: &TrustBundle, number: Option<u64>) -> Result<Self, Failure> {
        let cloud = chosen(cluster).await?;
        let snapshot = match number {
            Some(number) => certified(cluster, trust, &cloud, number).await?,
            None => latest(cluster, trust, &cloud).await?,
        };
        let mut chain = Vec::new();
        while (chain.len() as u64) < snapshot.number {
            let (route, after) = (Route::Only(cloud.clone()), Some(chain.len() as u64));
            let page = cluster.client.snapshots(&route, after, MAX_SNAPSHOTS).await?.snapshots;
            if page.is_empty() {
                let why = format!("{cloud} lacks snapshot {}, which the clouds agreed on", chain.len() + 1);
                return Err(Failure::new(REFUSED, format!("{why}; if it is catching up, try again later")));
            }
            chain.extend(page.into_iter().map(|view| view.snapshot));
        }
        chain.truncate(snapshot.number as usize);
        let replay = Replay::new(&snapshot, &chain).map_err(|number| {
            refuse(format!("snapshot {number} on {cloud} is not the one that the clouds agreed on"))
        })?;
        let bar = bar(Some(snapshot.log_size));
        Ok(Self { cluster, cloud, bar, snapshot, chain, replay, erased: Vec::new(), told: Instant::now() })
    }

    /// The next rows, and the position of the first.
    pub async fn next(&mut self, bodies: bool) -> Result<Option<(u64, Vec<Row>)>, Failure> {
        if self.replay.is_done() {
            return Ok(None);
        }
        let from = self.replay.position();
        let (page, erased) = self.page(&self.cloud, from, bodies).await?;
        self.erased = erased;
        if !self.replay.advance(&page) {
            return Err(self.blame(&page).await);
        }
        let progress = format!("{} of {} events", grouped(self.replay.position()), grouped(self.snapshot.log_size));
        if self.bar.is_hidden() && !self.cluster.globals.is_json() && self.told.elapsed() >= TELL {
            self.told = Instant::now();
            tercet::tell!("{progress}");
        }
        self.bar.set_position(self.replay.position());
        self.bar.set_message(progress);
        Ok(Some((from, page.rows)))
    }

    /// The positions that the cloud calls erased on the last page, which began at `from`, and whether another cloud agrees. Without
    /// that, a cloud could pass off a lost body as an erased one.
    async fn erasures(&self, from: u64) -> BTreeMap<u64, bool> {
        let mut claims: BTreeMap<u64, bool> = self.erased.iter().map(|entry| (entry.position, false)).collect();
        for other in self.cluster.client.clouds().iter().filter(|other| other.name != self.cloud) {
            if claims.values().all(|is_confirmed| *is_confirmed) {
                break;
            }
            for entry in self.page(&other.name, from, false).await.into_iter().flat_map(|(_, erased)| erased) {
                claims.entry(entry.position).and_modify(|is_confirmed| *is_confirmed = true);
            }
        }
        claims
    }

    pub fn finish(self) -> Snapshot {
        self.bar.finish_and_clear();
        self.snapshot
    }

    async fn page(&self, cloud: &CloudId, from: u64, bodies: bool) -> Result<(Page, Vec<ErasedEntry>), Failure> {
        let route = Route::Only(cloud.clone());
        Ok(self.cluster.client.audit_rows_with_erased(&route, self.snapshot.number, from, MAX_ROWS, bodies).await?)
    }

    /// Builds the error for a page that does not match the Merkle root. It compares the page with another cloud's, to
    /// name the first wrong position.
    async fn blame(&self, wrong: &Page) -> Failure {
        let (cloud, from) = (&self.cloud, self.replay.position());
        for other in self.cluster.client.clouds().iter().filter(|other| other.name != *cloud) {
            let right = self.page(&other.name, from, false).await.map(|(page, _)| page);
            if let Some(position) = right.ok().and_then(|right| self.replay.first_difference(wrong, &right)) {
                let row = name(position, &wrong.rows[(position - from) as usize]);
                return refuse(format!("on {cloud}, {row} is not the entry that the snapshots list"));
            }
        }
        let rows = format!("the {} rows from {from}", wrong.rows.len());
        refuse(format!("on {cloud}, {rows} do not lead to the roots of the snapshots"))
    }
}

/// The cloud in `--cloud`, or else the first that answers.
async fn chosen(cluster: &Cluster<'_>) -> Result<CloudId, Failure> {
    let preferred = cluster.client.preferred();
    if cluster.globals.cloud.is_none() {
        let quick = cluster.globals.client(&cluster.context, Patience::once(ASK_OTHERS))?;
        let others = quick.clouds().iter().map(|other| &other.name).filter(|other| *other != preferred);
        for cloud in std::iter::once(preferred).chain(others) {
            if quick.snapshots(&Route::Only(cloud.clone()), None, 1).await.is_ok() {
                return Ok(cloud.clone());
            }
        }
    }
    Ok(preferred.clone())
}

/// Returns the latest certified snapshot. The other clouds are asked too, so that the audited cloud cannot hide recent
/// snapshots.
async fn latest(cluster: &Cluster<'_>, trust: &TrustBundle, cloud: &CloudId) -> Result<Snapshot, Failure> {
    let quick = cluster.globals.client(&cluster.context, Patience::once(ASK_OTHERS))?;
    let others = quick.clouds().iter().map(|other| &other.name).filter(|other| *other != cloud);
    let ask =
        async |other| Some((quick.snapshots(&Route::Only(CloudId::clone(other)), None, 1).await.ok()?.latest, other));
    let mut claims: Vec<(u64, &CloudId)> = join_all(others.map(ask)).await.into_iter().flatten().collect();
    claims.sort_unstable();
    let own = cluster.client.snapshots(&Route::Only(cloud.clone()), None, 1).await?.latest;
    for (number, other) in claims.into_iter().rev().filter(|(number, _)| *number > own) {
        if let Ok(snapshot) = certified(cluster, trust, other, number).await {
            return Ok(snapshot);
        }
    }
    if own == 0 {
        return Err(Failure::new(REFUSED, "there is no snapshot yet; make one with `tercet audit snapshot`"));
    }
    certified(cluster, trust, cloud, own).await
}

async fn certified(
    cluster: &Cluster<'_>,
    trust: &TrustBundle,
    cloud: &CloudId,
    number: u64,
) -> Result<Snapshot, Failure> {
    let certificate = cluster.client.snapshot_certificate(&Route::Prefer(cloud.clone()), number).await?;
    let refuse = |why: String| Failure::new(REFUSED, format!("REFUSED snapshot {number} of {cloud}: {why}"));
    match certified_snapshot(&certificate, trust).map_err(|why| refuse(why.to_string()))? {
        (snapshot, _) if snapshot.number == number => Ok(snapshot),
        (other, _) => Err(refuse(format!("its certificate is that of snapshot {}", other.number))),
    }
}
