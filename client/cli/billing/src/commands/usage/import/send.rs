//! Sends an import's events, or asks which of them the cluster has.

use super::events::Events;
use super::ids::hash;
use indicatif::ProgressBar;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tercet::OneCloud;
use tercet::client::Patience;
use tercet::events::{MAX_LEVELS, Until, Wait};
use tercet::import::{
    BadLine, DEFAULT_BATCH, IdConflict, Options, Prepared, Progress, Reuse, import_events_with_conflicts,
};
use tercet::sign::Signer;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT};
use tercet_cli_kit::progress::{reporter, with_resume_advice};
use tercet_cli_kit::session::DEFAULT_TIMEOUT;
use tercet_core::events::Level;
use tercet_core::ids::TenantId;

const ID_REUSED: &str = "its ID was imported before with other values, which this import does not change. \
                         --replace replaces a CSV row of the same customer and time. If the IDs only number the rows, \
                         or went to the wrong customer, leave out their column with --ignore";
const ID_ERASED: &str = "its ID was imported before with other values, and those stay counted. \
                         If instead a retention erased the row during this import, --dry-run now reports it as existing";

pub struct Sender<'a> {
    pub cluster: &'a Cluster<'a>,
    pub tenant: &'a TenantId,
    /// A dry run has none, and sends nothing.
    pub signer: Option<Signer>,
}

impl Sender<'_> {
    /// Sends events that are not rows of the file, and fails with `why` unless all are accepted.
    pub async fn send_all(&self, events: Vec<Prepared>, reuse: Reuse, why: &str) -> Result<(), Failure> {
        let Some(signer) = self.signer.as_ref().filter(|_| !events.is_empty()) else { return Ok(()) };
        let (sent, bar) = (Arc::new(Progress::default()), ProgressBar::hidden());
        send(self.cluster, signer, reuse, events.into_iter().map(|it| Ok(Ok(it))), sent.clone(), reporter(&bar))
            .await?;
        match sent.failed.load(Relaxed) + sent.quarantined.load(Relaxed) {
            0 => Ok(()),
            _ => Err(Failure::new(REFUSED, format!("{why}; see the lines above"))),
        }
    }
}

pub async fn send(
    cluster: &Cluster<'_>,
    signer: &Signer,
    reuse: Reuse,
    events: impl Iterator<Item = std::io::Result<Result<Prepared, BadLine>>> + Send + 'static,
    progress: Arc<Progress>,
    report: impl Fn(&BadLine) + Send + Sync + 'static,
) -> Result<(), Failure> {
    let (globals, signer) = (cluster.globals, signer.clone());
    let options = Options {
        batch: DEFAULT_BATCH,
        until: Until::Level(Wait::Final),
        timeout: globals.timeout,
        prefer: globals.cloud.clone(),
    };
    // Replace the server's advice to use a new ID, which would count the row twice.
    let report = move |bad: &BadLine, conflict: Option<IdConflict>| match conflict {
        Some(IdConflict::Erased) => report(&BadLine { line: bad.line, why: ID_ERASED.into() }),
        Some(_) => report(&BadLine { line: bad.line, why: ID_REUSED.into() }),
        None => report(bad),
    };
    let client = cluster.client.clone();
    let ended = import_events_with_conflicts(client, signer, events, reuse, options, progress, Box::new(report)).await;
    let failure = match ended.stopped {
        Some(error) => Failure::from(error),
        None if ended.timed_out => Failure::new(TIMED_OUT, "the timeout expired before every row was FINAL"),
        None => return Ok(()),
    };
    Err(with_resume_advice(failure))
}

/// Counts what [`send`] would count, by asking which events the cluster has. Returns the hashes of the new rows' lines and keys.
pub async fn rehearse(
    cluster: &Cluster<'_>,
    mut events: Events,
    progress: &Progress,
    report: impl Fn(&BadLine),
) -> Result<HashSet<u64>, Failure> {
    let (tenant, reuse, mut met, mut new) = (&events.tenant.clone(), events.reuse(), BTreeSet::new(), HashSet::new());
    let fail = |bad: &BadLine| {
        progress.failed.fetch_add(1, Relaxed);
        report(bad);
    };
    loop {
        let read = events.by_ref().take(MAX_LEVELS).collect::<Result<Vec<_>, _>>();
        let read = read.map_err(|error| Failure::usage(format!("cannot read the file: {error}")))?;
        if read.is_empty() {
            return Ok(new);
        }
        progress.total.fetch_add(read.len() as u64, Relaxed);
        let good: Vec<_> = read.iter().filter_map(|event| event.as_ref().inspect_err(|bad| fail(bad)).ok()).collect();
        let asked = &Vec::from_iter(good.iter().map(|event| (&event.key, &event.item.content)));
        let patience = Patience::interactive(cluster.globals.timeout.unwrap_or(DEFAULT_TIMEOUT));
        let read = |cloud: OneCloud| async move {
            Ok(cloud.levels_with_erased(tenant, asked, patience).await?.map(|levels| {
                let differs = levels.known.levels.iter().map(|level| matches!(level, None | Some(Level::Quarantined)));
                Vec::from_iter(levels.taken().zip(differs))
            }))
        };
        let known = cluster.client.quorum("the ids that are in use", read).await?.into_inner();
        for (event, (is_taken, differs)) in good.into_iter().zip(known) {
            if is_taken && differs && reuse == Reuse::Fails {
                fail(&BadLine { line: event.line, why: ID_REUSED.into() });
                continue;
            }
            // Derived IDs never repeat in a file.
            let is_new = !is_taken && (reuse == Reuse::Exists || met.insert(event.item.content));
            (if is_new { &progress.new } else { &progress.existing }).fetch_add(1, Relaxed);
            new.extend(is_new.then(|| hash(&(event.line, &event.key))));
        }
    }
}
