//! The record of a periodic job: a value that `tercet role run --once-per` writes, and that nodes and the dashboard read.
//!
//! The runs that earlier releases stored have only the first four fields, so the others are all optional.

use serde::{Deserialize, Serialize};
use tercet_core::ids::HolderId;
use tercet_core::time::WallMillis;

/// The start of the value's name. The role's name follows.
pub const PERIODS: &str = "periods/";

/// The latest attempt at one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// The period's start, in RFC 3339.
    pub from: String,
    /// Its end.
    pub to: String,
    pub holder: HolderId,
    /// The start of the hash of the command and its arguments. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether the command has succeeded.
    pub done: bool,
    /// When the command ended, or else when it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<WallMillis>,
    /// The exit code of a command that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The job's last success, which may have left the list. Only the first run has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success: Option<WallMillis>,
    /// When the job has missed a period, unless it succeeds before. Only the first run has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert_at: Option<WallMillis>,
}

/// The runs of a job, with the one that was written last in front. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job(Vec<Run>);

/// The result of a job's last run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Succeeded,
    Running,
    Failed,
    /// It recorded no result, and its holder no longer has the role.
    Interrupted,
    /// It recorded no result, and the role's holder is not known.
    Unknown,
}

impl Outcome {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Running => "running",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
            Self::Unknown => "unknown",
        }
    }

    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Interrupted)
    }
}

impl Run {
    /// The time of the run. For a run of an earlier release, it is the start of the period.
    pub fn time(&self) -> Option<WallMillis> {
        self.at.or_else(|| WallMillis::from_rfc3339(&self.from))
    }
}

/// The time of the last success that these runs know of.
pub fn last_success(runs: &[Run]) -> Option<WallMillis> {
    runs.iter().find_map(|run| if run.done { run.time() } else { run.last_success })
}

impl Job {
    /// Returns `None` for a text that is no record of runs.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str::<Vec<Run>>(text).ok().filter(|runs| !runs.is_empty()).map(Self)
    }

    pub fn last_run(&self) -> &Run {
        &self.0[0]
    }

    pub fn last_success(&self) -> Option<WallMillis> {
        last_success(&self.0)
    }

    /// `holder` is `None` if the role's holder is unknown, and `Some(None)` if it has none.
    pub fn outcome(&self, holder: Option<Option<&HolderId>>) -> Outcome {
        let run = self.last_run();
        match holder {
            _ if run.done => Outcome::Succeeded,
            _ if run.exit_code.is_some() => Outcome::Failed,
            Some(holder) if holder == Some(&run.holder) => Outcome::Running,
            Some(_) => Outcome::Interrupted,
            None => Outcome::Unknown,
        }
    }

    /// Whether neither the last run nor the period before it has succeeded.
    pub fn follows_a_failure(&self) -> bool {
        matches!(&self.0[..], [last, before, ..] if !last.done && !before.done)
    }

    /// Whether the job asked for an alert at a time that has passed.
    pub fn is_missed(&self, now: WallMillis) -> bool {
        self.last_run().alert_at.is_some_and(|at| at <= now)
    }
}
