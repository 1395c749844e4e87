//! A request that took effect only in part is no success, because many clients look only at the status. Its error has the members of
//! the usual answer.

use crate::error::Problem;
use crate::waits::WaitFor;
use axum::http::{HeaderMap, HeaderValue};
use serde::Serialize;
use serde_json::{Value, json};
use tercet_api::events::{is_final, level_name};
use tercet_api::lenient;
use tercet_core::events::Level;
use tercet_core::rejection::Code;

/// Fails if an item of a batch has failed.
pub fn expect_all_taken(
    headers: &HeaderMap,
    failed: impl ExactSizeIterator<Item = bool>,
    answer: &impl Serialize,
) -> Result<(), Problem> {
    let (all, refused) = (failed.len(), failed.filter(|has_failed| *has_failed).count());
    if refused == 0 || is_lenient(headers) {
        return Ok(());
    }
    Err(with_answer(Problem::new(Code::PartlyRefused, lenient::partly_refused(refused, all)), answer))
}

/// Fails if an event lacks the level that the request waited for.
pub fn expect_level(
    headers: &HeaderMap,
    (wait, levels): (Option<WaitFor>, impl IntoIterator<Item = Level>),
    answer: &impl Serialize,
) -> Result<(), Problem> {
    let Some(wait) = wait.filter(|_| !is_lenient(headers)) else { return Ok(()) };
    let is_missed = |level: &Level| match wait {
        WaitFor::Final => !is_final(*level),
        WaitFor::Sealed => *level != Level::Sealed,
    };

    let problem = match levels.into_iter().find(is_missed) {
        None => return Ok(()),
        Some(Level::Quarantined) => {
            Problem::new(Code::Rejected, "an event is QUARANTINED: the clouds rejected it, or chose another content")
        }
        Some(level) => {
            let detail = format!("an event is still {}; repeat the request to wait longer", level_name(level));
            Problem::new(Code::OutcomeUnknown, detail)
        }
    };
    Err(with_answer(problem, answer))
}

fn is_lenient(headers: &HeaderMap) -> bool {
    lenient::is_asked(headers.get_all(lenient::HEADER).iter().map(HeaderValue::as_bytes))
}

fn with_answer(problem: Problem, answer: &impl Serialize) -> Problem {
    let Value::Object(members) = json!(answer) else { return problem.after_start() };
    members.into_iter().fold(problem.after_start(), |problem, (name, value)| problem.with(&name, value))
}
