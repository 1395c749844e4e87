//! `tercet event review`: decides the events that wait at one cloud. The cloud's list is the only state, so a restart misses no event.

mod checker;
mod terminal;

use super::confirm::{deciding_cloud, reviewer};
use checker::{Checker, NoVerdict};
use clap::Args;
use futures::channel::mpsc;
use futures::future::try_join;
use futures::{SinkExt, Stream, StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::io::IsTerminal;
use std::time::Duration;
use tercet::client::Patience;
use tercet::confirmers::{Choice, MAX_REASON_BYTES, MAX_WAITING_PAGE, Reviewer, Verdict, WaitingEvent};
use tercet::terminal::plural;
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::{Failure, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, TenantArgs, parse_duration};
use tercet_cli_kit::signals::stop_signal;
use tercet_core::ids::{EventKey, Tag};
use tercet_core::quote::escape;
use tercet_core::rejection::Code;
use tokio::time::{Instant, sleep};

/// The pause between two questions to a cloud that has no new event.
const POLL: Duration = Duration::from_millis(100);
/// The pause after a request that may succeed later.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// An undecided event is tried again after this long, and then after twice as long each time.
const FIRST_RETRY: Duration = Duration::from_secs(2);
const LAST_RETRY: Duration = Duration::from_secs(300);
/// The list is read from its start at least this often, because a renewed cloud numbers its events again.
const START_OVER: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event review --tenant pay --cloud aws                  (asks you)
  tercet event review --tenant pay --cloud aws -- ./check       (runs until it is stopped)
  tercet --context olga.toml event review --once -- ./check --limit 1000

The program gets each waiting event as JSON on stdin. Exit code 0 confirms it, and 113 rejects it; the first line on stdout is the reason. Any \
other end decides nothing, and the event is tried again later. The program may see an event more than once. `decisions` has the other confirmers' \
decisions, and `supersededBy` the event's corrections. `lacksCertificate` marks a FINAL event that needs this confirmation for its proof. A confirmer needs no --cloud.")]
pub struct Review {
    /// Give each waiting event to the program once, and exit with 7 if one stays undecided
    #[arg(long, requires = "program")]
    once: bool,
    /// How many events the program checks at a time
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: u16,
    /// Kill the program if it takes longer than this for an event
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    time_limit: Duration,
    /// Reject an event that a correction supersedes, without asking the program
    #[arg(long, requires = "program")]
    reject_superseded: bool,
    #[command(flatten)]
    tenant: TenantArgs,
    #[command(flatten)]
    account: AccountArgs,
    /// The program that decides, and its arguments [default: ask at the terminal]
    #[arg(last = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

pub async fn run(globals: &Globals, command: &Review) -> Result<(), Failure> {
    match command.program.first() {
        Some(program) => tercet::program::check(program).map_err(Failure::usage)?,
        None if std::io::stdin().is_terminal() && !globals.is_json() => {}
        None => return Err(Failure::usage("there is no terminal to ask at; name a program, as in `-- ./check`")),
    }
    let context = globals.context()?;
    let client = globals.client(&context, Patience::interactive(globals.timeout.unwrap_or(DEFAULT_TIMEOUT)))?;
    let tenant = command.tenant.tenant(&context)?;
    let cloud = &deciding_cloud(globals, (&context, &client), &tenant, &command.account).await?;
    let reviewer = reviewer((&context, &client), tenant, cloud, &command.account)?;
    let (is_once, undecided) = (command.once || command.program.is_empty(), RefCell::default());
    let most_slow = usize::from(command.jobs).div_ceil(4);
    let session = Session { globals, reviewer, is_once, most_slow, undecided, refused: Cell::new(0) };
    session.persist(async || session.reviewer.expect_confirmer().await).await?;
    if command.program.is_empty() {
        return terminal::ask(&session).await;
    }
    let stopped = stop_signal();
    let checker = Checker { program: &command.program, limit: command.time_limit };
    let (sender, choices) = mpsc::channel(MAX_WAITING_PAGE);
    let check = async {
        let sender = sender;
        let check = async |event: WaitingEvent| {
            let superseded = event.superseded();
            let checked = match &superseded {
                Some(by) if command.reject_superseded => {
                    Ok(event.choice(Verdict::Reject, &by[..by.floor_char_boundary(MAX_REASON_BYTES)]))
                }
                _ => checker.check(&event).await,
            };
            match checked {
                Ok(choice) => {
                    if let Some(by) = superseded.filter(|_| choice.verdict == Verdict::Confirm) {
                        let advice = "have it read `supersededBy`, or pass --reject-superseded";
                        tercet::tell!("warning: the program confirms {}, which is {by}; {advice}", event.key);
                    }
                    drop(sender.clone().send(choice).await);
                }
                Err(why) => session.put_off((event.tag, &event.key), &why, matches!(why, NoVerdict::TimedOut)),
            }
            Ok(())
        };
        session.events().try_for_each_concurrent(usize::from(command.jobs), check).await
    };
    let batches = choices.ready_chunks(MAX_WAITING_PAGE).map(Ok);
    let decide = batches.try_for_each(async |choices| session.decide(&choices).await);
    tokio::select! {
        ended = try_join(check, decide) => drop(ended?),
        // The programs have their own process groups, which only an orderly end kills.
        _ = stopped => {
            return if is_once { Err(Failure::new(WAITING, "stopped before all events were tried")) } else { Ok(()) };
        }
    }
    match session.left() {
        0 => Ok(()),
        count => Err(Failure::new(WAITING, format!("{} stayed undecided", plural(count, "event")))),
    }
}

/// An event that this command has taken up, and not decided.
struct Undecided {
    /// When to try it again. It is `None` while it is being checked.
    due: Option<Instant>,
    pause: Duration,
    /// Whether the list has had it since it was last read from its start.
    is_listed: bool,
    /// Whether its last check ran into the time limit.
    is_slow: bool,
}

struct Session<'a> {
    globals: &'a Globals,
    reviewer: Reviewer,
    is_once: bool,
    /// How many slow events are tried again at a time, so that they leave most jobs to the others.
    most_slow: usize,
    undecided: RefCell<BTreeMap<Tag, Undecided>>,
    /// How often the cloud has shown an event that its tenant did not sign.
    refused: Cell<usize>,
}

impl Session<'_> {
    /// The events that still wait after one pass.
    fn left(&self) -> u64 {
        (self.undecided.borrow().len() + self.refused.get()) as u64
    }

    /// Repeats a request through an outage, unless the command is to end.
    async fn persist<T>(&self, request: impl AsyncFn() -> Result<T, tercet::Error>) -> Result<T, Failure> {
        loop {
            match request().await {
                Err(error) if error.is_retryable() && !self.is_once => tercet::tell!("warning: {error}; trying again"),
                result => return Ok(result?),
            }
            sleep(AFTER_FAILURE).await;
        }
    }

    /// The waiting events that are not being checked or put off.
    fn events(&self) -> impl Stream<Item = Result<WaitingEvent, Failure>> {
        let pages = stream::unfold((0, true, Instant::now()), move |(mut after, has_more, mut begun)| async move {
            if !has_more {
                if self.is_once {
                    return None;
                }
                sleep(POLL).await;
                let is_due = self.undecided.borrow().values().any(|it| it.due.is_some_and(|due| due <= Instant::now()));
                if (is_due && begun.elapsed() >= FIRST_RETRY) || begun.elapsed() >= START_OVER {
                    self.undecided.borrow_mut().retain(|_, it| std::mem::take(&mut it.is_listed) || it.due.is_none());
                    (after, begun) = (0, Instant::now());
                }
            }
            Some(match self.persist(async || self.reviewer.waiting(after, MAX_WAITING_PAGE).await).await {
                Ok(page) => {
                    page.refused.iter().for_each(|refusal| tercet::tell!("warning: {refusal}"));
                    self.refused.set(self.refused.get() + page.refused.len());
                    let events = self.take_up(page.events).into_iter().map(Ok);
                    (Vec::from_iter(events), (page.next, page.has_more, begun))
                }
                Err(failure) => (vec![Err(failure)], (after, false, begun)),
            })
        });
        pages.flat_map(stream::iter)
    }

    /// The events of a page that are to be checked now.
    fn take_up(&self, mut events: Vec<WaitingEvent>) -> Vec<WaitingEvent> {
        let (mut undecided, now) = (self.undecided.borrow_mut(), Instant::now());
        let mut slow = undecided.values().filter(|it| it.is_slow && it.due.is_none()).count();
        events.retain(|event| {
            let new = Undecided { due: Some(now), pause: FIRST_RETRY, is_listed: true, is_slow: false };
            let event = undecided.entry(event.tag).or_insert(new);
            event.is_listed = true;
            let has_room = !event.is_slow || slow < self.most_slow;
            let is_taken = event.due.take_if(|due| *due <= now && has_room).is_some();
            slow += usize::from(is_taken && event.is_slow);
            is_taken
        });
        events
    }

    fn put_off(&self, (tag, key): (Tag, &EventKey), why: &dyn Display, is_slow: bool) {
        if let Some(event) = self.undecided.borrow_mut().get_mut(&tag) {
            (event.due, event.pause) = (Some(Instant::now() + event.pause), LAST_RETRY.min(2 * event.pause));
            event.is_slow = is_slow;
        }
        tercet::tell!("warning: {key} is not decided: {why}");
    }

    /// Sends the choices, and prints those that are now this cloud's votes.
    async fn decide(&self, choices: &[Choice]) -> Result<(), Failure> {
        if choices.is_empty() {
            return Ok(());
        }
        let results = self.persist(async || self.reviewer.decide(choices).await).await?;
        let has_confirmers = self.reviewer.has_confirmers().await?;
        for (choice, result) in choices.iter().zip(results) {
            let code = result.as_ref().err().and_then(|error| error.code()?.parse::<Code>().ok());
            match (result, code) {
                (Ok(()), _) => self.print(choice, has_confirmers)?,
                (Err(error), Some(Code::AlreadyVoted)) => tercet::tell!("{error}"),
                (Err(error), _) => {
                    // One event can be forbidden too, if this confirmer has decided it for another cloud.
                    if code == Some(Code::Forbidden) {
                        self.persist(async || self.reviewer.expect_confirmer().await).await?;
                        if !has_confirmers {
                            return Err(error.into());
                        }
                    }
                    self.put_off((choice.tag, &choice.event), &error, false);
                    continue;
                }
            }
            self.undecided.borrow_mut().remove(&choice.tag);
        }
        Ok(())
    }

    fn print(&self, choice: &Choice, is_reason_stored: bool) -> Result<(), Failure> {
        let Choice { event, verdict, content_hash, .. } = choice;
        let reason = if is_reason_stored { choice.reason.as_str() } else { "" };
        if self.globals.is_json() {
            let (id, source) = (event.id(), event.source());
            let line = json!({ "id": id, "source": source, "contentHash": content_hash, "verdict": verdict, "reason": reason });
            return output::print(&line.to_string());
        }
        let word = if *verdict == Verdict::Confirm { "confirmed" } else { "rejected " };
        output::print(format!("{word}  {event}  {}", escape(reason)).trim_end())
    }
}
