//! `tercet usage import`. `columns.rs` and `rows.rs` turn CSV into CloudEvents, and `events.rs` checks events against the meters.
//! `check/` compares them with the counted usage, and `send.rs` sends them. This file runs those steps in order.

pub mod check;
mod columns;
mod events;
pub mod ids;
mod marks;
mod options;
mod report;
mod reversal;
mod rows;
mod send;
#[cfg(test)]
mod tests;
mod warnings;

pub use columns::parse_pair;
pub use options::Import;
pub use rows::WRITTEN_TIME;

use crate::commands::invoice::open::{self, Late};
use crate::sheet::Input;
use check::decision;
use check::file::File;
use check::findings::Findings;
use check::history::History;
use columns::Mapping;
use events::{Events, Source, Totals};
use ids::hash;
use indicatif::ProgressBar;
use marks::Mark;
use report::Report;
use rows::Rows;
use send::{Sender, rehearse, send};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tercet::OneCloud;
use tercet::import::{Lines, Progress, Reuse, SeenIds};
use tercet::terminal::grouped;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, REFUSED, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::progress::{bar, draw, reporter};
use tercet_cli_kit::session::Globals;
use tercet_core::billing::{METER, MeterSpec};
use tercet_core::content::Content;
use tercet_core::ids::TenantId;

const REDRAW: Duration = Duration::from_millis(200);

pub async fn run(globals: &Globals, command: Import) -> Result<(), Failure> {
    let input = Input::open(&command.file)?;
    let cluster = Cluster::of(globals)?;
    let tenant = command.sign.tenant.tenant(&cluster.context)?;
    let meters = meters(&cluster, &tenant).await?;
    if meters.is_empty() && command.replace {
        let why = "--replace needs a meter in this tenant, and the operator right on the tenant";
        return Err(Failure::new(REFUSED, why));
    }

    let (progress, totals) = (Arc::new(Progress::default()), Arc::new(Mutex::default()));
    let open = |progress: &Arc<Progress>| open(&command, &input, &tenant, &meters, progress);
    let source = open(&progress)?;
    let (csv, event_type) = match &source {
        Source::Csv(rows) => {
            command.was.check(&rows.columns)?;
            (Some(rows.layout.clone()), rows.columns.event_type.clone())
        }
        Source::Json(_) => (None, String::new()),
    };

    let reopen = || open(&Arc::default());
    let mut history = History::new(&command, File { tenant: &tenant, open: &reopen })?;
    let mut found = Findings::default();
    if !meters.is_empty() {
        let comparison = check::before(&cluster, &mut history, &source);
        let compared = with_spinner("comparing the rows with the usage that is counted", comparison).await;
        found = compared.map_err(|mut failure| {
            failure.message += "\nnothing was imported, because the rows could not be compared with the counted usage";
            failure
        })?;
        check::erased_forms(&cluster, &history, &source, &found).await?;
    }
    let counted = decision::left_out(&command, &found, csv.is_some())?;

    let events = |source: Source, totals| {
        let (tenant, meters) = (tenant.clone(), meters.clone());
        Events { source, counted: counted.clone(), seen: SeenIds::default(), tenant, meters, totals }
    };
    let signer = (!command.dry_run).then(|| command.sign.signer(&cluster.context)).transpose()?;
    let sender = Sender { cluster: &cluster, tenant: &tenant, signer };
    found.reversals.iter().for_each(|(reversal, _)| _ = found.reversed.add(&reversal.key));
    let rows = || Ok(events(reopen()?.after(&found.reversed), Arc::default()));
    let late = prepare(&sender, &history, &found, &meters, rows).await?;

    let events = events(source.after(&found.reversed), totals.clone());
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
    let total = summary.total + totals.left_out;
    let cut = match sent {
        Ok(()) if !command.dry_run && !totals.quantities.is_empty() && total > summary.failed => {
            count(&cluster).await.map(Some)
        }
        other => other.map(|()| None),
    };

    let mut warnings = warnings::about(&cluster, &totals, total).await;
    if command.was.drop_missing && command.mapping.customer.is_none() {
        warnings.extend(warnings::absent_customers(&cluster, &tenant, &command, &event_type, &totals).await);
    }
    warnings.extend(decision::warning(&command, &found));
    let report = Report {
        total,
        new: summary.new,
        existing: summary.existing + totals.left_out,
        failed: summary.failed + quarantined,
        dry_run: command.dry_run,
        cut: cut.as_ref().ok().copied().flatten(),
        replaced: found.reversals.len() as u64,
        warnings,
        totals,
        csv,
        late,
    };
    if globals.is_json() { output::json(&report) } else { report::show(&report) }?;

    if cut?.is_some() && !found.is_repeat {
        finish(&sender, &mut history, &report).await?;
    }
    report::verdict(&report)
}

/// Fails if another import has overlapped this one meanwhile. Otherwise it records that the file's rows need no further decision.
async fn finish(sender: &Sender<'_>, history: &mut History<'_>, report: &Report) -> Result<(), Failure> {
    if report.new > 0 && !history.command.count_again {
        let found = check::after(sender.cluster, history, report.existing > 0).await.map_err(|mut failure| {
            failure.message += "\nthe rows are counted, but were not compared with imports that ran at the same time; \
                                run the command again";
            failure
        })?;
        decision::after_race(history.command, &found, report.csv.is_some())?;
    }
    marks::write(sender, [Mark::File(history.survey.fingerprint)]).await
}

/// The tenant's meters. An account that is no administrator knows them by their quantities.
async fn meters(cluster: &Cluster<'_>, tenant: &TenantId) -> Result<Vec<(String, MeterSpec)>, Failure> {
    let meters = cluster.specs::<MeterSpec>(METER).await?;
    let meters: Vec<_> = meters.into_iter().filter(|(_, meter)| meter.tenant == *tenant).collect();
    if !meters.is_empty() {
        return Ok(meters);
    }

    let read = |cloud: OneCloud| async move {
        Ok(cloud.metering().await?.map(|it| it.meters.iter().any(|meter| meter.tenant == tenant.as_str())))
    };
    let has_any = *cluster.client.quorum("the meters", read).await?;
    Ok(if has_any { cluster.client.unnamed_meters(tenant).await? } else { meters })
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
    found: &Findings,
    meters: &[(String, MeterSpec)],
    rows: impl FnOnce() -> Result<Events, Failure>,
) -> Result<Option<Late>, Failure> {
    let (cluster, survey) = (sender.cluster, &history.survey);
    let months = if meters.is_empty() { None } else { open::months(cluster).await? };
    let has_closed_day = |it: &open::Months| survey.days(0).values().any(|(first, _)| first.month() < it.open);
    let mut late = months.filter(has_closed_day).map(Late::new);

    let (replaces, mut dates, progress) = (!found.reversals.is_empty(), Vec::new(), Progress::default());
    if replaces || late.is_some() || sender.signer.is_some() && survey.has_dates && survey.has_ids {
        let report = reporter(&ProgressBar::hidden());
        let mut new = rehearse(cluster, rows()?, &progress, |bad| _ = replaces.then(|| report(bad))).await?;
        let mut add = |event: &Content| late.iter_mut().for_each(|late| late.add(event, meters));
        found.reversals.iter().for_each(|(_, reversal)| add(reversal));
        history.file.each_row(&found.reversed, |_, line, content, row| {
            if new.remove(&hash(&(line, &row.key))) {
                add(content);
                dates.extend((row.is_date && !row.is_recorded).then(|| (row.day(), row.key)));
            }
        })?;
    }

    late = late.filter(|late| !late.quantities.is_empty());
    if let Some(late) = &mut late {
        let is_refused = !history.command.yes && !history.command.dry_run && late.charges_history(cluster).await;
        late.estimate(cluster).await;
        if is_refused {
            let what = "the file has usage from before the first invoiced month, so nothing was imported";
            let advice = "leave those rows out, or pass --yes to charge them";
            return Err(Failure::new(REFUSED, format!("{what}\n{}\n{advice}", late.text())));
        }
    }

    if replaces {
        take_back(sender, found, progress.failed.load(Relaxed)).await?;
    }
    marks::write(sender, dates.iter().map(|(day, row)| Mark::Date(row, *day))).await?;
    Ok(late)
}

async fn take_back(sender: &Sender<'_>, found: &Findings, rejected: u64) -> Result<(), Failure> {
    if rejected > 0 {
        let why = format!("nothing was replaced or imported; correct the rejected rows ({rejected}) first");
        return Err(Failure::new(REFUSED, why));
    }

    let (globals, count, total) = (sender.cluster.globals, grouped(found.replaced.count as u64), &found.replaced.total);
    globals.tell(&format!("--replace takes back {count} of the earlier rows ({total})"));
    found.replaced.examples.iter().for_each(|example| globals.tell(&format!("  {example}")));

    let why = "not every earlier row was taken back, so the file was not imported";
    sender.send_all(found.reversals.iter().map(|it| it.0.clone()).collect(), Reuse::Fails, why).await
}

/// Waits until the imported events are counted, and returns the cut that holds them.
async fn count(cluster: &Cluster<'_>) -> Result<u64, Failure> {
    let cut = with_spinner("waiting until the rows are counted", cluster.client.count_usage()).await.map(|cut| *cut);
    let stored = "the rows are stored, and will be counted without another import";
    cut.map_err(|error| Failure::new(WAITING, format!("{error}\n{stored}")))
}
