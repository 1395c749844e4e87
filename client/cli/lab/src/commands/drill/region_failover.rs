//! `tercet drill region-failover`: runs the drill, then stores and prints its report.

use super::record::{RecordArgs, Recorder};
use super::{DEFAULT_QUORUM, DEFAULT_SEED, HistoryArgs, Judged, new_run, up_to_providers};
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressFinish};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tercet::import::DEFAULT_BATCH;
use tercet::terminal::grouped;
use tercet_cli_kit::exit::{Failure, OTHER};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_drill::failover::{self, Drill};
use tercet_drill::plan::{MAX_REQUESTS, Plan};
use tercet_drill::report::Report;
use tercet_drill::{history, page};

/// The interval between progress lines when there is no terminal.
const TELL: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet drill region-failover
  tercet drill region-failover --report drill.html
  tercet drill region-failover --requests 100000 --seed 7 --ports free -o json
  tercet drill region-failover --record
  tercet drill region-failover --quorum 1

Starts two fronts, two hubs, three providers and an auditor on 127.0.0.1, and kills the front and the hub of region A partway through.
The same seed gives the same counts. Only --record needs a cluster; --timeout limits the wait for it.
The report ends with a verdict: PASS (exit code 0) or FAIL (exit code 1).")]
pub struct RegionFailover {
    /// How many requests to send
    #[arg(long, value_name = "N", default_value_t = 750, value_parser = clap::value_parser!(u64).range(1..=MAX_REQUESTS))]
    requests: u64,
    /// The first request that goes to region B, counted from 0 [default: half of the requests]
    #[arg(long, value_name = "N")]
    failover_at: Option<u64>,
    /// The seed for the keys, the requests and the lying provider
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SEED)]
    seed: u64,
    /// How many providers have to initiate, 1 to 3
    #[arg(long, value_name = "N", default_value_t = DEFAULT_QUORUM, value_parser = up_to_providers())]
    quorum: usize,
    /// The ports to listen on
    #[arg(long, value_enum, default_value = "usual")]
    ports: Ports,
    /// Write an HTML page with a chart of the run
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    #[command(flatten)]
    history: HistoryArgs,
    #[command(flatten)]
    record: RecordArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Ports {
    /// 8000, 8001, 8100, 8101, 8200 and 9001 to 9003; a free one for each that is taken
    Usual,
    /// Any that are free
    Free,
}

pub async fn run(globals: &Globals, command: &RegionFailover) -> Result<(), Failure> {
    let (plan, folder, (id, started_at)) = (command.plan()?, command.history.folder()?, new_run()?);
    let mut recorder = command.record.start(globals, &id, DEFAULT_BATCH).await?;
    let program =
        std::env::current_exe().map_err(|error| incomplete(failover::Error::Start("its parts".into(), error)))?;
    let mut drill = Drill::start(&program, Report::new(id, started_at, plan), command.ports == Ports::Free)
        .await
        .map_err(incomplete)?;
    for process in drill.processes() {
        tercet::tell!("{:10}  {}  process {}", process.name, process.address, process.pid);
    }
    let sent = send_all(&mut drill, plan, &mut recorder).await;
    let mut report = drill.stop().await;
    sent?;
    // The report is shown and stored even if recording the findings fails.
    let recorded = match recorder {
        Some(recorder) => {
            tercet::tell!("waiting until the findings are FINAL");
            recorder.finish().await.map(|source| report.recorded_as = Some(source))
        }
        None => Ok(()),
    };
    if let Err(error) = history::keep(&folder, history::REGION_FAILOVER, &report.id, &report) {
        tercet::tell!("note: cannot keep the report in {}: {error}; --history names another folder", folder.display());
    }
    let written = command.report.as_ref().map_or(Ok(()), |path| {
        output::file(path, page::html(&report).as_bytes()).inspect(|()| tercet::tell!("wrote {}", path.display()))
    });
    let shown = if globals.is_json() {
        output::json(&Judged { report: &report, verdict: report.verdict() })
    } else {
        output::print(&output::fields(&report.fields()))
    };
    recorded.and(written).and(shown)?;
    match report.verdict() {
        verdict if !verdict.passed => Err(Failure::new(OTHER, format!("the drill failed: {}", verdict.reason))),
        _ => Ok(()),
    }
}

async fn send_all(drill: &mut Drill, plan: Plan, recorder: &mut Option<Recorder>) -> Result<(), Failure> {
    let (bar, mut told) = (ProgressBar::new(plan.requests).with_finish(ProgressFinish::AndClear), Instant::now());
    while let Some(findings) = drill.round().await.map_err(incomplete)? {
        if bar.position() == plan.failover_at {
            bar.suspend(|| tercet::tell!("request {}: region A is killed, B takes over", grouped(plan.failover_at)));
        }
        if let Some(recorder) = recorder {
            for finding in &findings {
                recorder.add(finding).await?;
            }
        }
        bar.inc(findings.len() as u64);
        if bar.is_hidden() && told.elapsed() >= TELL {
            told = Instant::now();
            tercet::tell!("{} of {} requests", grouped(bar.position()), grouped(plan.requests));
        }
    }
    Ok(())
}

impl RegionFailover {
    fn plan(&self) -> Result<Plan, Failure> {
        let Self { requests, seed, quorum, .. } = *self;
        let failover_at = self.failover_at.unwrap_or(requests / 2);
        if failover_at > requests {
            let what = format!("--failover-at {failover_at} is after the last of {requests} requests");
            return Err(Failure::usage(format!("{what}; name an earlier one, or more --requests")));
        }
        Ok(Plan { requests, failover_at, seed, quorum })
    }
}

fn incomplete(error: failover::Error) -> Failure {
    Failure::new(OTHER, format!("the drill is INCOMPLETE: {error}"))
}
