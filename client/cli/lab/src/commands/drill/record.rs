//! `--record`: imports the findings into the cluster as events, and waits until they are FINAL.

use clap::Args;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tercet::client::Route;
use tercet::events::{Until, Wait};
use tercet::import::{BadLine, Ended, Options, import};
use tercet_cli_kit::exit::{Failure, OTHER, REFUSED, TIMED_OUT};
use tercet_cli_kit::session::{DEFAULT_WAIT, Globals, SignArgs};
use tercet_drill::auditor::Finding;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::task::JoinHandle;
use tokio::time::timeout;

#[derive(Debug, Args)]
pub struct RecordArgs {
    /// Submit each finding to the cluster as an event, and wait until all are FINAL
    #[arg(long)]
    record: bool,
    #[command(flatten)]
    sign: SignArgs,
}

pub struct Recorder {
    source: String,
    count: u64,
    /// The pipe to the import. Its small buffer gives backpressure, so a slow federation slows the findings down.
    lines: Option<pipe::Sender>,
    import: JoinHandle<Ended>,
    /// The timeout for writing to the pipe, and for the final wait for FINAL.
    patience: Duration,
}

impl RecordArgs {
    pub async fn start(&self, globals: &Globals, run: &str, batch: usize) -> Result<Option<Recorder>, Failure> {
        if !self.record {
            if self.sign.tenant.tenant.is_some() || self.sign.tenant_key.is_some() {
                return Err(Failure::usage("a drill needs a tenant only to record its findings; add --record"));
            }
            return Ok(None);
        }
        let (context, client) = globals.asking()?;
        let signer = self.sign.signer(&context)?;
        // Fail at once if the cluster is not running at all. That is likely a mistake, not an outage to wait out.
        drop(client.one_cloud(&Route::Any).send(&tercet::http::Call::get(&["v1", "status"])).await?);
        let why = |error| Failure::new(OTHER, format!("cannot open a pipe: {error}"));
        let (input, lines) = std::io::pipe().map_err(why)?;
        let lines = pipe::Sender::from_owned_fd(OwnedFd::from(lines)).map_err(why)?;
        let options = Options { batch, until: Until::Level(Wait::Final), timeout: None, prefer: globals.cloud.clone() };
        let first = std::sync::Once::new();
        let tell = move |bad: &BadLine| first.call_once(|| tercet::tell!("a finding was refused: {}", bad.why));
        Ok(Some(Recorder {
            source: format!("/drill/{run}"),
            count: 0,
            lines: Some(lines),
            import: tokio::spawn(import(client, signer, Box::new(input), options, Arc::default(), Box::new(tell))),
            patience: globals.timeout.unwrap_or(DEFAULT_WAIT),
        }))
    }
}

impl Recorder {
    pub async fn add(&mut self, finding: &Finding) -> Result<(), Failure> {
        let event = serde_json::json!({
            "specversion": "1.0",
            "type": "tercet.drill.finding",
            "source": self.source,
            "id": self.count.to_string(),
            "datacontenttype": "application/json",
            "data": finding,
        });
        self.count += 1;
        let lines = self.lines.as_mut().expect("nothing is added after a failure");
        match timeout(self.patience, lines.write_all(format!("{event}\n").as_bytes())).await {
            Ok(Ok(())) => Ok(()),
            // The pipe is closed, so the import has stopped. `settle` returns its error.
            Ok(Err(_)) => self.settle().await,
            Err(_) => Err(self.late()),
        }
    }

    /// Waits until all findings are FINAL, and returns the `source` of their events.
    pub async fn finish(mut self) -> Result<String, Failure> {
        self.settle().await?;
        Ok(self.source)
    }

    async fn settle(&mut self) -> Result<(), Failure> {
        self.lines = None;
        let ended = timeout(self.patience, &mut self.import).await.map_err(|_| self.late())?;
        match ended.map_err(|error| Failure::new(OTHER, error.to_string()))? {
            Ended { stopped: Some(error), .. } => Err(error.into()),
            Ended { summary, .. } if summary.finals < self.count => {
                Err(Failure::new(REFUSED, format!("only {} of {} findings were recorded", summary.finals, self.count)))
            }
            _ => Ok(()),
        }
    }

    fn late(&self) -> Failure {
        let what = format!("not every finding was FINAL in time (their source is {})", self.source);
        Failure::new(TIMED_OUT, format!("{what}; `tercet status` shows the clouds, and --timeout gives them longer"))
    }
}
