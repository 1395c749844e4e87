//! `tercet usage import`. `columns.rs` and `rows.rs` turn CSV into CloudEvents, and `events.rs` checks events against the meters.
//! `history.rs` reads the counted usage. `overlap.rs` and `erased.rs` find the rows that repeat it, `restated.rs` those that collide with it, and
//! `missing.rs` the counted rows that the file lacks. `decision.rs` applies the flags. This file sends the events, waits until they are counted, has
//! `concurrent.rs` check them, and reports.

mod baseline;
mod columns;
mod concurrent;
pub mod decision;
mod entry;
mod erased;
mod events;
pub mod history;
mod labels;
mod marks;
mod missing;
pub mod overlap;
mod restated;
mod reversal;
mod rezoned;
mod rows;
#[cfg(test)]
mod tests;
mod warnings;

pub use columns::parse_pair;
pub use rows::WRITTEN_TIME;

use crate::commands::invoice::open::{self, Late};
use crate::commands::usage::counted::unnamed_meters;
use crate::sheet::{Input, Spelling};
use baseline::Baseline;
use clap::Args;
use columns::Mapping;
use events::{Events, Source, Totals};
use history::History;
use indicatif::ProgressBar;
use marks::Mark;
use overlap::{Overlap, each_row, hash};
use restated::Restated;
use rows::{Layout, Rows};
use serde::Serialize;
use std::collections::{BTreeSet, HashSet};
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tercet::OneCloud;
use tercet::client::Patience;
use tercet::events::{MAX_LEVELS, Until, Wait};
use tercet::import::{
    BadLine, DEFAULT_BATCH, IdConflict, Lines, Options, Prepared, Progress, Reuse, SeenIds,
    import_events_with_conflicts,
};
use tercet::sign::Signer;
use tercet::terminal::grouped;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::progress::{bar, draw, reporter, with_resume_advice};
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, SignArgs};
use tercet_core::billing::{METER, MeterSpec};
use tercet_core::content::Content;
use tercet_core::events::Level;
use tercet_core::ids::TenantId;

const REDRAW: Duration = Duration::from_millis(200);
/// The most undeclared customers, unpriced items or flags that a message names.
const MAX_NAMED: usize = 5;
const ID_REUSED: &str = "its ID was imported before with other values, which this import does not change. \
                         --replace replaces a CSV row of the same customer and time. If the IDs only number the rows, \
                         or went to the wrong customer, leave out their column with --ignore";
const ID_ERASED: &str = "its ID was imported before with other values, and those stay counted. \
                         If instead a retention erased the row during this import, --dry-run now reports it as existing";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet usage import usage-code.csv --customer code --type llm.request --time TIMESTAMP --set model=gpt-4o
  tercet usage import export.csv --customer-column Account --rename 'Prompt tokens=ContextTokens' --dry-run
  tercet usage import november.csv --decimal comma --date-order dmy --zone Europe/Berlin
  tercet usage import month-to-date.csv --replace
  tercet usage import march.csv --set model=gpt-4o --replace --was model=gpt4o
  tercet usage import events.ndjson

The command returns once the rows are counted. Running it again is safe: rows that were imported before count once, also if the file
was sorted, extended or saved in another spelling. If rows only look like counted usage, or have the source, customer, dimensions and time of
an earlier row, nothing is imported until a flag decides. Two identical rows in one file count twice, unless they have the same ID.
Rejected rows are reported with their line, the others are imported, and the exit code is 3.")]
pub struct Import {
    /// CSV with a header, or CloudEvents in JSON (one per line, or an array); - means stdin
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Show how the file is read and which rows are new, and import nothing
    #[arg(long)]
    dry_run: bool,
    /// Rows that look like counted usage, or overlap an earlier import, are other usage: add them
    #[arg(long)]
    count_again: bool,
    /// Rows with the quantities of counted usage are that usage: import only the others, even with --count-again
    #[arg(long)]
    skip_counted: bool,
    /// The CSV file is a later version of an earlier import: take back the earlier rows that it collides with, and count its own.
    /// --count-again and --skip-counted then apply to the remaining rows
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    was: missing::Was,
    #[command(flatten)]
    sign: SignArgs,
    #[command(flatten)]
    mapping: Mapping,
    #[command(flatten)]
    spelling: Spelling,
}

impl Import {
    /// Whether an event has the rows' source, or one that `--was` names.
    fn has_source(&self, event: &Content) -> bool {
        let (own, source) = (self.mapping.source.as_deref().unwrap_or_default(), overlap::source(event));
        own == source || own == event.key.source() || self.was.names(missing::SOURCE, source)
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    total: u64,
    new: u64,
    existing: u64,
    failed: u64,
    /// The rows of earlier imports that were taken back.
    replaced: u64,
    dry_run: bool,
    /// The cut up to which usage is counted.
    cut: Option<u64>,
    #[serde(flatten)]
    totals: Totals,
    csv: Option<Layout>,
    /// What the import changes in closed months.
    late: Option<Late>,
    warnings: Vec<String>,
}

pub async fn run(globals: &Globals, command: Import) -> Result<(), Failure> {
    let input = Input::open(&command.file)?;
    let cluster = Cluster::of(globals)?;
    let tenant = command.sign.tenant.tenant(&cluster.context)?;
    let meters = meters(&cluster, &tenant).await?;
    let (progress, totals) = (Arc::new(Progress::default()), Arc::new(Mutex::default()));
    let open =
        |progress: &Arc<Progress>| open(&command, &input, &tenant, meters.as_deref().unwrap_or_default(), progress);
    let source = open(&progress)?;
    if let Source::Csv(rows) = &source {
        command.was.check(&rows.columns)?;
    }
    let reopen = || open(&Arc::default());
    let mut history = History::new(&command, &tenant, &reopen)?;
    let mut overlap = Overlap { is_incomplete: true, ..Overlap::default() };
    if !meters.as_ref().is_some_and(Vec::is_empty) {
        let comparison = history.first_comparison(&cluster, &source);
        let found = with_spinner("comparing the rows with the usage that is counted", comparison).await;
        overlap = found.map_err(|mut failure| {
            failure.message += "\nnothing was imported, because the rows could not be compared with the counted usage";
            failure
        })?;
    } else if command.replace {
        let why = "--replace needs a meter in this tenant, and the operator right on the tenant";
        return Err(Failure::new(REFUSED, why));
    }
    if let (Source::Csv(rows), true) = (&source, overlap.is_incomplete && !command.count_again) {
        erased::check_added_fields(&cluster, &tenant, rows).await?;
        if overlap.certain.is_empty() && overlap.likely.is_empty() {
            erased::check_other_zones(&cluster, &tenant, rows).await?;
        }
    }
    let counted = decision::left_out(&command, &overlap)?;
    let (csv, event_type) = match &source {
        Source::Csv(rows) => (Some(rows.layout.clone()), rows.columns.event_type.clone()),
        Source::Json(_) => (None, String::new()),
    };
    let events = |source: Source, totals| {
        let (tenant, meters) = (tenant.clone(), meters.clone().unwrap_or_default());
        Events { source, counted: counted.clone(), seen: SeenIds::default(), read: 0, tenant, meters, totals }
    };
    let signer = (!command.dry_run).then(|| command.sign.signer(&cluster.context)).transpose()?;
    let sender = Sender { cluster: &cluster, tenant: &tenant, signer };
    overlap.restated.reversals.iter().for_each(|(reversal, _)| _ = overlap.reversed.add(&reversal.key));
    let rows = || Ok(events(reopen()?.after(&overlap.reversed), Arc::default()));
    let late = prepare(&sender, &history, &overlap, rows).await?;
    let baseline = (overlap.is_compared && !command.dry_run).then(|| Baseline::begin(&cluster.context, &history));
    let events = events(source.after(&overlap.reversed), totals.clone());
    let bar = bar(Some(input.length));
    let (report, drawing) = (reporter(&bar), tokio::spawn(draw(progress.clone(), bar.clone(), Instant::now())));
    let sent = match &sender.signer {
        None => rehearse(&cluster, events, &progress, report).await.map(drop),
        Some(signer) => send(&cluster, signer, events.reuse(), events, progress.clone(), report).await,
    };
    drawing.abort();
    bar.finish_and_clear();
    let (summary, quarantined) = (progress.summary(), progress.quarantined.load(Relaxed));
    let totals: Totals = tercet::lock(&totals).clone();
    let is_metered = meters.is_none() || !totals.quantities.is_empty();
    let cut = match sent {
        Ok(()) if !command.dry_run && is_metered && summary.total + totals.left_out > summary.failed => {
            count(&cluster).await.map(Some)
        }
        other => other.map(|()| None),
    };
    let mut warnings = warnings::about(&cluster, meters.is_some(), &totals, summary.total + totals.left_out).await;
    if command.was.drop_missing && command.mapping.customer.is_none() {
        warnings.extend(warnings::absent_customers(&cluster, &tenant, &command, &event_type, &totals).await);
    }
    warnings.extend(decision::warnings(&command, &overlap));
    let report = Report {
        total: summary.total + totals.left_out,
        new: summary.new,
        existing: summary.existing + totals.left_out,
        failed: summary.failed + quarantined,
        dry_run: command.dry_run,
        cut: cut.as_ref().ok().copied().flatten(),
        replaced: overlap.restated.reversals.len() as u64,
        warnings,
        totals,
        csv,
        late,
    };
    if globals.is_json() { output::json(&report) } else { show(&report) }?;
    if let (cut, Some(baseline)) = (cut?, &baseline) {
        if cut.is_some() && (summary.total > summary.failed || baseline.is_resumed) {
            concurrent::check(&sender, &mut history, baseline, &report).await?;
        }
        baseline.finish();
    }
    verdict(&report)
}

fn verdict(report: &Report) -> Result<(), Failure> {
    let verb = if report.dry_run { "would be" } else { "were" };
    let (Report { failed, total, .. }, advice) = (report, "correct them and import the file again");
    let why = match failed {
        0 => return Ok(()),
        _ if failed == total => "no row could be imported; see the lines above".into(),
        _ => format!("{failed} of {total} rows {verb} rejected and the others imported; {advice}"),
    };
    Err(Failure::new(REFUSED, why))
}

/// The tenant's meters. `None` if this account may not read them.
async fn meters(cluster: &Cluster<'_>, tenant: &TenantId) -> Result<Option<Vec<(String, MeterSpec)>>, Failure> {
    let meters = cluster.specs::<MeterSpec>(METER).await?;
    let meters: Vec<_> = meters.into_iter().filter(|(_, meter)| meter.tenant == *tenant).collect();
    if meters.is_empty() {
        let read = |cloud: OneCloud| async move {
            Ok(cloud.metering().await?.map(|it| it.meters.iter().all(|meter| meter.tenant != tenant.as_str())))
        };
        return Ok(cluster.client.quorum("the meters", read).await?.then_some(meters));
    }
    Ok(Some(meters))
}

pub fn open(
    command: &Import,
    input: &Input,
    tenant: &TenantId,
    meters: &[(String, MeterSpec)],
    progress: &Arc<Progress>,
) -> Result<Source, Failure> {
    let progress = progress.clone();
    let position = Arc::new(move |bytes| progress.bytes.store(bytes, Relaxed));
    if input.is_json()? {
        if command.mapping != Mapping::default() {
            return Err(input
                .wrong("CloudEvents name their own customer, type and time; leave out the options for CSV columns"));
        }
        if command.replace {
            return Err(input.wrong("--replace is for CSV; correct a CloudEvent by another with a negative quantity"));
        }
        return Ok(Source::Json(Lines::new(input.text(command.spelling.encoding, Some(position))?, tenant.clone())));
    }
    let bar = bar(Some(input.length)).with_message("checking how numbers and dates are written");
    let shown = bar.clone();
    let surveyed = Arc::new(move |bytes| shown.set_position(bytes));
    let rows = Rows::open(input, &command.mapping, &command.spelling, meters, [Some(surveyed), Some(position)]);
    bar.finish_and_clear();
    Ok(Source::Csv(Box::new(rows?)))
}

async fn with_spinner<T>(message: &'static str, work: impl Future<Output = T>) -> T {
    let bar = bar(None).with_message(message);
    bar.enable_steady_tick(REDRAW);
    let done = work.await;
    bar.finish_and_clear();
    done
}

/// Sends the reversals and the marks, and returns what the import changes in closed months. They go before the file's `rows`, so that an
/// interrupted import counts nothing twice. Nothing is taken back if a row would be rejected.
async fn prepare(
    sender: &Sender<'_>,
    history: &History<'_>,
    overlap: &Overlap,
    rows: impl FnOnce() -> Result<Events, Failure>,
) -> Result<Option<Late>, Failure> {
    let (Sender { cluster, tenant, .. }, Overlap { restated, .. }, survey) = (sender, overlap, &history.survey);
    let open = if overlap.is_compared { open::earliest(cluster).await? } else { None };
    let mut late = open.filter(|open| survey.days(0).values().any(|(first, _)| first.month() < *open)).map(Late::new);
    let (replaces, mut dates, progress) = (!restated.reversals.is_empty(), Vec::new(), Progress::default());
    if replaces || late.is_some() || sender.signer.is_some() && survey.has_dates && survey.has_ids {
        let (rows, report) = (rows()?, reporter(&ProgressBar::hidden()));
        // An account that may not read the meters knows them by their quantities.
        let is_unnamed = rows.meters.is_empty() && late.is_some();
        let meters = if is_unnamed { unnamed_meters(&cluster.client, tenant).await? } else { rows.meters.clone() };
        let mut new = rehearse(cluster, rows, &progress, |bad| _ = replaces.then(|| report(bad))).await?;
        let mut add = |event: &Content| late.iter_mut().for_each(|late| late.add(event, &meters));
        restated.reversals.iter().for_each(|(_, reversal)| add(reversal));
        each_row((history.open)()?.after(&overlap.reversed), tenant, |_, line, content, row| {
            if new.remove(&hash(&(line, &row.key))) {
                add(content);
                dates.extend((row.is_date && !row.is_recorded).then(|| (row.day(), row.key)));
            }
        })?;
    }
    late = late.filter(|late| !late.quantities.is_empty());
    if let Some(late) = &mut late {
        late.estimate(cluster).await;
    }
    if replaces {
        take_back(sender, restated, progress.failed.load(Relaxed)).await?;
    }
    let dates = dates.iter().map(|(day, row)| Mark::Date(row, *day));
    marks::write(sender, decision::marks(history, overlap).into_iter().chain(dates)).await?;
    Ok(late)
}

async fn take_back(sender: &Sender<'_>, restated: &Restated, rejected: u64) -> Result<(), Failure> {
    if rejected > 0 {
        let why = format!("nothing was replaced or imported; correct the rejected rows ({rejected}) first");
        return Err(Failure::new(REFUSED, why));
    }
    let (globals, count, total) = (sender.cluster.globals, grouped(restated.count), &restated.total);
    globals.tell(&format!("--replace takes back {count} of the earlier rows ({total})"));
    restated.examples.iter().for_each(|example| globals.tell(&format!("  {example}")));
    let why = "not every earlier row was taken back, so the file was not imported";
    sender.send_all(restated.reversals.iter().map(|it| it.0.clone()).collect(), Reuse::Fails, why).await
}

struct Sender<'a> {
    cluster: &'a Cluster<'a>,
    tenant: &'a TenantId,
    /// A dry run has none, and sends nothing.
    signer: Option<Signer>,
}

impl Sender<'_> {
    /// Sends events that are not rows of the file, and fails with `why` unless all are accepted.
    async fn send_all(&self, events: Vec<Prepared>, reuse: Reuse, why: &str) -> Result<(), Failure> {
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

async fn send(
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
async fn rehearse(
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

/// Waits until the imported events are counted, and returns the cut that holds them.
async fn count(cluster: &Cluster<'_>) -> Result<u64, Failure> {
    let cut = with_spinner("waiting until the rows are counted", cluster.client.count_usage()).await.map(|cut| *cut);
    let stored = "the rows are stored, and will be counted without another import";
    cut.map_err(|error| Failure::new(WAITING, format!("{error}\n{stored}")))
}

fn show(report: &Report) -> Result<(), Failure> {
    let Report { totals, .. } = report;
    let mut rows = Vec::new();
    if let Some(csv) = &report.csv {
        csv.skipped.notes().iter().for_each(|note| tercet::tell!("note: {note}"));
        csv.unnamed_columns.iter().for_each(|at| tercet::tell!("note: column {at} has no name and is left out"));
        let zone = if csv.assumes_utc { ", read as UTC" } else { "" };
        let column = |name: &Option<String>| name.as_ref().map(|name| format!("column {name}")).unwrap_or_default();
        rows.push(("time", format!("column {}{zone}", csv.time_columns.join(" and "))));
        rows.extend([("customer", column(&csv.customer_column)), ("id", column(&csv.id_column))]);
    }
    let days = totals.first_day.zip(totals.last_day).map(|(first, last)| format!("{first} to {last}"));
    rows.push(("days", days.unwrap_or_default()));
    rows.extend(totals.quantities.iter().map(|(meter, sum)| (meter.as_str(), output::decimal(&sum.to_string()))));
    let counts =
        [("rows", report.total), ("new", report.new), ("existing", report.existing), ("failed", report.failed)];
    rows.extend(counts.map(|(name, count)| (name, grouped(count))));
    rows.extend((report.replaced > 0).then(|| ("replaced", grouped(report.replaced))));
    rows.push(("counted", report.cut.map(|cut| format!("up to cut {cut}")).unwrap_or_default()));
    output::print(&output::fields(&rows))?;
    report.late.iter().for_each(|late| tercet::tell!("warning: {}", late.text()));
    report.warnings.iter().for_each(|warning| tercet::tell!("warning: {warning}"));
    if report.dry_run {
        tercet::tell!("This was a dry run; nothing was imported.");
    }
    Ok(())
}
