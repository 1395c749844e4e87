//! `tercet event import`.

use clap::Args;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tercet::client::{Patience, Route};
use tercet::import::{DEFAULT_BATCH, Ended, Options, Progress, Summary, import_naming_clouds};
use tercet::terminal::grouped;
use tercet_api::unverified::ANSWERED_BY;
use tercet_cli_kit::exit::{Failure, REFUSED, TIMED_OUT};
use tercet_cli_kit::meters::warn_at_submission;
use tercet_cli_kit::output;
use tercet_cli_kit::progress::{bar, draw, open, reporter, with_resume_advice};
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, SignArgs};
use tercet_cli_kit::wait::SubmitWait;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event import events.ndjson
  tercet event import events.ndjson --wait sealed
  tercet event import events.ndjson --timeout 10m -o json
  zcat events.ndjson.gz | tercet event import - --batch 500

After an interruption, run the same command again: existing events are counted, not duplicated. Erased ones are rejected.
A node must answer at the start. Without --timeout, the import then keeps retrying through outages.
Rejected lines are reported and counted as failed.
Numbers are doubles (RFC 8785). A number that a double cannot represent, such as 99999999999999.9999, is rejected; write it as a string.")]
pub struct Import {
    /// CloudEvents in JSON: one per line, pretty-printed, or in an array; - means stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    wait: SubmitWait,
    /// Number of events per signed batch, 1 to 1024
    #[arg(long, value_name = "N", default_value_t = DEFAULT_BATCH as u32, value_parser = clap::value_parser!(u32).range(1..=1024))]
    batch: u32,
    #[command(flatten)]
    sign: SignArgs,
}

pub async fn run(globals: &Globals, command: Import) -> Result<(), Failure> {
    let context = globals.context()?;
    let signer = command.sign.signer(&context)?;
    let (input, length) = open(&command.file)?;
    let client = globals.client(&context, Patience::interactive(DEFAULT_TIMEOUT))?;
    // Fail at once if the cluster is not running at all. That is likely a mistake, not an outage to wait out.
    let _ = client.one_cloud(&Route::Any).send(&tercet::http::Call::get(&["v1", "status"])).await?;
    let options = Options {
        batch: command.batch as usize,
        until: command.wait.until(&client, signer.tenant()).await,
        timeout: globals.timeout,
        prefer: globals.cloud.clone(),
    };
    let (progress, begun) = (Arc::new(Progress::default()), Instant::now());
    let bar = bar(length);
    let report = reporter(&bar);
    let drawing = tokio::spawn(draw(progress.clone(), bar.clone(), begun));
    let supersedes = Arc::new(AtomicBool::new(false));
    let input = Box::new(Watched { input, tail: Vec::new(), supersedes: supersedes.clone() });
    let (ended, clouds) =
        import_naming_clouds(client.clone(), signer, input, options, progress, Box::new(report)).await;
    drawing.abort();
    bar.finish_and_clear();
    if supersedes.load(Relaxed) {
        warn_at_submission(globals, &client, &command.sign.tenant.tenant(&context)?).await;
    }
    if ended.timed_out && client.is_manual(&command.sign.tenant.tenant(&context)?).await {
        globals.tell("note: this tenant's events become FINAL only when two clouds confirm them; see `tercet event review --help`");
    }
    finish(globals, &command, ended, &output::listed(clouds, ", "), begun.elapsed())
}

/// Notices whether the input names a superseded event, without parsing it a second time.
struct Watched {
    input: Box<dyn Read + Send>,
    /// The end of the previous read, where the name may begin.
    tail: Vec<u8>,
    supersedes: Arc<AtomicBool>,
}

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        const NAME: &[u8] = b"\"supersedes";
        let count = self.input.read(buffer)?;
        self.tail.extend_from_slice(&buffer[..count]);
        self.supersedes.fetch_or(memchr::memmem::find(&self.tail, NAME).is_some(), Relaxed);
        self.tail.drain(..self.tail.len().saturating_sub(NAME.len()));
        Ok(count)
    }
}

/// Prints the summary. Whether an event was new is the word of the cloud that accepted it, which is one of `clouds`.
fn finish(globals: &Globals, command: &Import, ended: Ended, clouds: &str, took: Duration) -> Result<(), Failure> {
    let Ended { summary, quarantined, timed_out, refusal, stopped } = ended;
    if globals.is_json() {
        let mut document = serde_json::json!(summary);
        document[ANSWERED_BY] = Some(clouds).filter(|clouds| !clouds.is_empty()).into();
        output::json(&document)?;
    } else {
        show(&summary)?;
        if !clouds.is_empty() {
            tercet::tell!("new and existing as answered by {clouds}");
        }
    }
    let rate = (summary.new + summary.existing) as f64 / took.as_secs_f64().max(0.001);
    tercet::tell!("{:.1} s, {} events/s", took.as_secs_f64(), grouped(rate as u64));
    if let Some(error) = stopped {
        return Err(with_resume_advice(error.into()));
    }
    if timed_out {
        let why = "the timeout expired before every event was done; run the same command again to resume";
        let last = refusal.map_or_else(String::new, |refusal| format!(". The last error: {refusal}"));
        return Err(Failure::new(TIMED_OUT, format!("{why} (file {}){last}", command.file.display())));
    }
    if summary.total == 0 {
        tercet::tell!("note: {} contains no events", command.file.display());
    }
    rejections(&summary, quarantined).map_or(Ok(()), |why| Err(Failure::new(REFUSED, why)))
}

/// Says how many events were not imported, if any.
fn rejections(summary: &Summary, quarantined: u64) -> Option<String> {
    let mut parts = Vec::new();
    if summary.failed > 0 {
        let lines = if summary.failed == 1 { "line" } else { "lines" };
        parts.push(format!("{} {lines} failed", summary.failed));
    }
    if quarantined > 0 {
        let why = "see the lines reported above; `tercet event get ID` shows what each cloud voted for";
        parts.push(format!("{quarantined} events are QUARANTINED: {why}"));
    }
    let others = if summary.failed + quarantined < summary.total { "; the others were imported" } else { "" };
    (!parts.is_empty()).then(|| parts.join(", and ") + others)
}

fn show(summary: &Summary) -> Result<(), Failure> {
    let rows = [
        ("total", summary.total),
        ("new", summary.new),
        ("existing", summary.existing),
        ("final", summary.finals),
        ("sealed", summary.sealed),
        ("failed", summary.failed),
    ];
    output::print(&output::fields(&rows.map(|(name, count)| (name, grouped(count)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantined_events_are_not_called_imported_when_lines_failed_too() {
        let summary = Summary { total: 3, new: 2, failed: 1, ..Summary::default() };
        assert_eq!(rejections(&summary, 0).unwrap(), "1 line failed; the others were imported");
        let both = rejections(&summary, 2).unwrap();
        assert!(both.starts_with("1 line failed, and 2 events are QUARANTINED") && !both.contains("imported"));
    }
}
