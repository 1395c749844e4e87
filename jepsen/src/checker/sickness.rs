//! The two invariants of a sick cloud. Both read what `sim/sickness.rs` notes while that is the only fault.

use crate::history::run::Run;
use crate::verdict::Verdict;
use serde::{Deserialize, Serialize};

pub const NAME: &str = "sickness";

/// How long after the last progress a verdict may still be healthy. A node takes 8 s to see a stall (`STALLED_AFTER`), and 10 s to
/// call a cloud unreachable (`UNREACHABLE_AFTER`). An election of up to 6 s may come first, a dashboard may be 5 s old, and 4 s are spare.
pub const VERDICT_LIMIT_MS: u64 = 25_000;
/// The longest pause of the service: `STALLED_AFTER`, a proposal that is repeated after 10 s (`FIRST_PAUSE`), and 7 s for a client's round.
pub const PAUSE_LIMIT_MS: u64 = 25_000;

/// What clients of the other two clouds have completed. They began it after the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    Final,
    Sealed,
    /// A message of a queue whose home was the sick cloud.
    Delivered,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Note {
    /// All clouds were healthy until now. `owed` must go on.
    Began {
        fault: String,
        owed: Vec<Work>,
    },
    Done(Work),
    Verdict {
        at: String,
        is_healthy: bool,
    },
    Ended,
}

/// Passes the notes and their times to `check`, which returns whether it was exercised.
fn judge(run: &Run<'_>, unexercised: &str, check: impl Fn(&[Work], &[(u64, Note)]) -> Result<bool, String>) -> Verdict {
    let notes = match run.notes::<Note>(NAME) {
        Ok(notes) => Vec::from_iter(notes.into_iter().map(|(record, note)| (record.time_ms(), note))),
        Err(why) => return Verdict::Unknown(why),
    };
    match notes.as_slice() {
        [] => Verdict::NotExercised("no cloud was sick while the others were well".into()),
        [(_, Note::Began { fault, owed }), .., (_, Note::Ended)] => match check(owed, &notes) {
            Ok(is_exercised) => Verdict::Holds.if_exercised(is_exercised, unexercised),
            Err(why) => Verdict::Broken(format!("under {fault}, {why}")),
        },
        _ => Verdict::Unknown("the notes of a sick cloud lack their beginning or their end".into()),
    }
}

/// Progress means that events become SEALED, which takes all three clouds.
pub fn is_noticed(run: &Run<'_>) -> Verdict {
    judge(run, "no verdict was given long after progress had stopped", |_, notes| {
        let (mut last, mut is_exercised) = (0, false);
        for (time, note) in notes {
            match note {
                Note::Began { .. } | Note::Done(Work::Sealed) => last = *time,
                Note::Verdict { at, is_healthy } if time - last > VERDICT_LIMIT_MS => {
                    if *is_healthy {
                        return Err(format!("{at} says healthy after nothing was SEALED for {} ms", time - last));
                    }
                    is_exercised = true;
                }
                _ => {}
            }
        }
        Ok(is_exercised)
    })
}

pub fn service_goes_on(run: &Run<'_>) -> Verdict {
    judge(run, "the fault ended too soon", |owed, notes| {
        let began = notes[0].0;
        for work in owed {
            let mut last = began;
            for (time, note) in notes {
                if time - last > PAUSE_LIMIT_MS {
                    return Err(format!("nothing was {work:?} for {PAUSE_LIMIT_MS} ms, from {} ms on", last - began));
                }
                if matches!(note, Note::Done(done) if done == work) {
                    last = *time;
                }
            }
        }
        Ok(notes.iter().any(|(time, _)| time - began > PAUSE_LIMIT_MS))
    })
}
