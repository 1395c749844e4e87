//! Progress bars on stderr, and the input and messages that all imports share.

use crate::exit::{Failure, REFUSED, USAGE};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{IsTerminal, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tercet::import::{BadLine, Progress, Summary};
use tercet::terminal::grouped;
use tercet_core::billing::economics::ScenarioSpec;
use tercet_economics::{Analysis, Assumptions, Books};

/// How many bad lines are printed; all are counted.
const MAX_SHOWN: u64 = 20;

/// How often the progress bar is redrawn, and how often a progress line is printed without a terminal.
const REDRAW: Duration = Duration::from_millis(200);

const TELL: Duration = Duration::from_secs(10);

pub fn open(path: &Path) -> Result<(Box<dyn Read + Send>, Option<u64>), Failure> {
    if path == Path::new("-") {
        return Ok((Box::new(std::io::stdin()), None));
    }
    let why = |error: std::io::Error| Failure::usage(format!("cannot read {}: {error}", path.display()));
    let file = std::fs::File::open(path).map_err(why)?;
    let metadata = file.metadata().map_err(why)?;
    if metadata.is_dir() {
        return Err(Failure::usage(format!("{} is a directory; pass a file of CloudEvents", path.display())));
    }
    Ok((Box::new(file), Some(metadata.len())))
}

pub fn bar(length: Option<u64>) -> ProgressBar {
    let target =
        if std::io::stderr().is_terminal() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar = ProgressBar::with_draw_target(length, target);
    let template = if length.is_some() { "{wide_bar} {percent:>3}%\n{msg}" } else { "{spinner} {msg}" };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// Redraws the progress bar until the future is dropped. Without a terminal, it prints a line periodically.
pub async fn draw(progress: Arc<Progress>, bar: ProgressBar, begun: Instant) {
    let mut told = Instant::now();
    loop {
        tokio::time::sleep(REDRAW).await;
        let text = line(&progress, begun.elapsed());
        if bar.is_hidden() {
            if told.elapsed() >= TELL {
                told = Instant::now();
                tercet::tell!("{text}");
            }
            continue;
        }
        bar.set_position(progress.bytes.load(Relaxed));
        bar.set_message(text);
        bar.tick();
    }
}

fn line(progress: &Progress, elapsed: Duration) -> String {
    let Summary { new, existing, finals, sealed, failed, .. } = progress.summary();
    let rate = (new + existing) as f64 / elapsed.as_secs_f64().max(0.001);
    let again = progress.again.load(Relaxed);
    let mut text = format!(
        "accepted {} ({} new)  FINAL {}  SEALED {}  {}/s",
        grouped(new + existing),
        grouped(new),
        grouped(finals),
        grouped(sealed),
        grouped(rate as u64)
    );
    for (count, name) in [(failed, "failed"), (again, "retried")] {
        if count > 0 {
            text = format!("{text}  {name} {}", grouped(count));
        }
    }
    if let Some(refusal) = progress.refusal().filter(|_| again > 0) {
        text = format!("{text} ({})", refusal.split(':').next().unwrap_or_default());
    }
    text
}

/// Prints the first bad lines above the bar.
pub fn reporter(bar: &ProgressBar) -> impl Fn(&BadLine) + Send + Sync + use<> {
    let (shown, bar) = (AtomicU64::new(0), bar.clone());
    move |bad: &BadLine| {
        let count = shown.fetch_add(1, Relaxed) + 1;
        let more = if count == MAX_SHOWN { " (further bad lines are only counted)" } else { "" };
        if count <= MAX_SHOWN {
            bar.suspend(|| tercet::tell!("line {}: {}{more}", bad.line, bad.why));
        }
    }
}

/// Adds to the error that stopped an import how to continue it.
pub fn with_resume_advice(mut failure: Failure) -> Failure {
    failure.message += match failure.code {
        REFUSED | USAGE => "\nthe import stopped; once that is corrected, import the file again to resume it",
        _ => "\nthe import stopped; run the same command again to resume it",
    };
    failure
}

/// Runs the analysis, with a progress bar on a terminal.
pub fn analyse_with_progress(
    books: &Books,
    scenario: &ScenarioSpec,
    assumptions: &Assumptions,
) -> Result<Analysis, Failure> {
    let draws = assumptions.sampling.draws;
    let progress = bar(Some(draws));
    progress.set_message(format!("{} draws over {} customers", grouped(draws), grouped(books.totals.len() as u64)));
    let analysis = tercet_economics::analyse(books, scenario, assumptions, &mut |done| progress.set_position(done));
    progress.finish_and_clear();
    analysis.map_err(Failure::usage)
}
