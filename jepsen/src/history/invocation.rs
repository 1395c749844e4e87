//! What the user asked of a run. A saved history ends with it, so that a later check or report says what the command said.

use super::{Record, What};
use serde::{Deserialize, Serialize};

const NAME: &str = "invocation";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Invocation {
    /// The command that repeats the run, word for word.
    pub command: Vec<String>,
    /// Why the run does not show what was asked for, if it does not.
    pub unmet: Option<String>,
}

impl Invocation {
    pub fn of(history: &[Record]) -> Option<Self> {
        match &history.last()?.what {
            What::Noted { workload, note } if workload == NAME => Self::deserialize(note).ok(),
            _ => None,
        }
    }

    /// A copy of the history that ends with this.
    pub fn after(&self, history: &[Record]) -> Vec<Record> {
        let time_ns = history.last().map_or(0, |last| last.time_ns);
        let what = What::Noted { workload: NAME.into(), note: serde_json::json!(self) };
        [history, &[Record { time_ns, what }]].concat()
    }
}
