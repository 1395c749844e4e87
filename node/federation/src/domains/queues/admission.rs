//! The stateless checks of forwarded requests and of their answers. An admitted value fits into the messages that pass it on.

use super::{Failed, ForwardedRequest, Found, Served, Task, refusal};
use crate::peers::replication::admission::{Refused, require};
use tercet_core::content::MAX_ATTRIBUTE_BYTES;
use tercet_core::genesis::CLOUDS;
use tercet_core::queues::message::{MAX_AFTER, size};
use tercet_core::queues::{Done, MAX_BATCH, MAX_BATCH_BYTES, MAX_HELD, Request, Shown};
use tercet_core::quote::{abridge, escape, inert};
use tercet_core::rejection::{Code, Rejection};
use tercetd_raft::ProposeError;

/// The most bytes of messages in one request or answer between clouds. A batch can grow when its JSON is made canonical.
const MAX_FORWARDED_BYTES: usize = 2 * MAX_BATCH_BYTES;
/// No cloud holds more messages than this, copies included.
const MAX_COUNT: u64 = 2 * CLOUDS as u64 * MAX_HELD;

/// Refuses a task that is too large for another cloud. The sender checks this too, so that its client learns the reason.
pub(super) fn expect_forwardable(task: &Task) -> Result<(), Failed> {
    task.request().map_or(Ok(()), Request::expect_one_batch)?;
    let bytes: usize = task.request().and_then(Request::messages).into_iter().flatten().map(size).sum();
    if bytes > MAX_FORWARDED_BYTES {
        let detail =
            format!("the batch has {bytes} bytes in canonical form, and the limit is {MAX_FORWARDED_BYTES}; split it");
        return Err(refusal(Code::TooLarge, detail));
    }
    Ok(())
}

pub(super) fn request(request: &ForwardedRequest) -> Result<(), Refused> {
    require(request.route.path.len() <= CLOUDS, "a route visits a cloud twice")?;
    require(expect_forwardable(&request.task).is_ok(), "a queue request exceeds a batch")?;
    let Task::Change(asked, waiting, _) = &request.task else { return Ok(()) };
    require(waiting.holding.len() <= MAX_BATCH, "a consumer holds more than a batch")?;
    require(asked.messages().into_iter().flatten().all(|it| it.check().is_ok()), "a message is malformed")
}

pub(super) fn served(served: &mut Served) -> Result<(), Refused> {
    require(served.path.len() <= CLOUDS, "a route visits a cloud twice")?;
    match &mut served.found {
        Found::Published { results: each, .. } => results(each),
        Found::Changed { done, .. } => match done {
            Done::Settled(each) => results(each),
            Done::Moved { count: moved, left } => count(moved).and(count(left)),
            Done::Published(_) | Done::Received(_) => require(false, "no queue request has this answer"),
        },
        Found::Received { messages: delivered, holding } | Found::ReceivedAlone { messages: delivered, holding } => {
            require(delivered.len() + holding.len() <= MAX_BATCH, "a consumer holds more than a batch")?;
            messages(delivered.iter().map(|(_, shown)| shown))
        }
        Found::Messages(found) => messages(found.iter()),
        Found::Stats(stats) => stats.held.iter_mut().chain(&mut stats.behind).try_for_each(count),
    }
}

/// Checks a successful answer with `check`, and makes a failure safe to show to a client.
pub(super) fn answer<T>(
    answer: &mut Result<T, Failed>,
    check: impl FnOnce(&mut T) -> Result<(), Refused>,
) -> Result<(), Refused> {
    match answer {
        Ok(value) => return check(value),
        Err(Failed::Refused(rejection)) => make_inert(rejection),
        // A client would take these for the state of this cloud, and follow the hint to a leader.
        Err(Failed::Raft(
            ProposeError::NotLeader { .. } | ProposeError::NoLeader | ProposeError::NotStarted | ProposeError::Stopped,
        )) => {
            *answer = Err(refusal(Code::HomeUnreachable, "the other cloud has no leader at the moment; try again"));
        }
        Err(Failed::Raft(ProposeError::Overloaded | ProposeError::OutcomeUnknown)) => {}
    }
    Ok(())
}

pub(super) fn count(count: &mut u64) -> Result<(), Refused> {
    require(*count <= MAX_COUNT, "a count exceeds the limit of messages")
}

fn results<T>(results: &mut [Result<T, Rejection>]) -> Result<(), Refused> {
    require(results.len() <= MAX_BATCH, "an answer has more results than a batch")?;
    results.iter_mut().filter_map(|result| result.as_mut().err()).for_each(make_inert);
    Ok(())
}

fn messages<'a>(all: impl ExactSizeIterator<Item = &'a Shown>) -> Result<(), Refused> {
    require(all.len() <= MAX_BATCH, "an answer has more messages than a batch")?;
    let mut bytes = 0;
    for Shown { message, waits_for, .. } in all {
        let named: usize = waits_for.iter().map(String::len).sum();
        require(waits_for.len() <= MAX_AFTER && named <= MAX_ATTRIBUTE_BYTES, "a message waits for too many others")?;
        if let Some((_, content)) = message {
            require(content.check().is_ok(), "a message is malformed")?;
            bytes += size(content);
        }
    }
    require(bytes <= MAX_FORWARDED_BYTES, "an answer has more bytes than a batch")
}

/// This cloud shows the text as its own, so it must be short and must not offer a command that a shell would expand.
fn make_inert(rejection: &mut Rejection) {
    let text = rejection.to_string();
    let detail = inert(&abridge(escape(&abridge(text.clone())).into_owned()));
    if detail != text {
        *rejection = Rejection::Refused { code: rejection.code(), detail };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::queues::Waiting;
    use crate::peers::requests::CloudRequest;
    use tercet_core::queues::message::Key;
    use tercet_core::queues::route::Route;
    use tercet_core::quote::MAX_REFUSAL_BYTES;

    #[test]
    fn a_forwarded_request_and_its_answer_hold_at_most_one_batch() {
        for (items, fits) in [(MAX_BATCH, true), (MAX_BATCH + 1, false)] {
            let task = Task::Change(
                Request::Redrive { keys: Some(vec![Key::of("a"); items]) },
                Waiting::default(),
                Default::default(),
            );
            let mut request = ForwardedRequest { queue: "post/jobs".parse().unwrap(), route: Route::new(1), task };
            assert_eq!(request.admit().is_ok(), fits);
            let done = Done::Settled(vec![Ok(()); items]);
            let found = Found::Changed { done, is_alone: false, upto: None, missing: Default::default() };
            assert_eq!(ForwardedRequest::admit_answer(&mut Ok(Served { path: Vec::new(), found })).is_ok(), fits);
        }
    }

    #[test]
    fn another_clouds_refusal_keeps_its_code_but_no_escape_or_command() {
        let mut answer = Err(refusal(Code::QueueFull, "\x1b[2J run `a; b`".repeat(10_000)));
        ForwardedRequest::admit_answer(&mut answer).unwrap();
        let Err(Failed::Refused(Rejection::Refused { code: Code::QueueFull, detail })) = answer else {
            panic!("{answer:?}")
        };
        assert!(
            detail.len() <= MAX_REFUSAL_BYTES && !detail.contains('\x1b') && !detail.contains("`a; b`"),
            "{detail}"
        );
    }
}
