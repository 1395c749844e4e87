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
use tercet::confirmers::{Choice, MAX_WAITING_PAGE, Reviewer, Verdict, WaitingEvent};
use tercet::terminal::plural;
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::{Failure, WAITING};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{DEFAULT_TIMEOUT, Globals, TenantArgs, parse_duration};
use tercet_cli_kit::signals::stop_signal;
use tercet_core::ids::{EventKey, Tag};
use tercet_core::quote::escape;
use tercet_core::rejection::Code;
use tokio::time::{Instant, sleep, sleep_until};

/// The least time between two questions to a cloud that has no new event, in case it does not wait.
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
decisions. An event that is superseded, withdrawn or past its deadline is rejected without asking. `lacksCertificate` marks a FINAL event that needs this confirmation for its proof. A confirmer needs no --cloud.")]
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
            let checked = match event.forced_choice() {
                Some(rejection) => Ok(rejection),
                None => checker.check(&event).await,
            };
            match checked {
                Ok(choice) => drop(sender.clone().send(choice).await),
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

/// How far the list of waiting events has been read.
struct Reading {
    after: u64,
    has_more: bool,
    /// When it was last read from its start, and whether the tenant has got an event since.
    begun: Instant,
    has_news: bool,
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
        let start = Reading { after: 0, has_more: true, begun: Instant::now(), has_news: false };
        let pages = stream::unfold(start, move |mut at| async move {
            if !at.has_more && self.is_once {
                return None;
            }
            let wait = if at.has_more { Duration::ZERO } else { self.wait_or_start_over(&mut at) };

            let asked = Instant::now();
            let page =
                self.persist(async || self.reviewer.waiting_within(at.after, MAX_WAITING_PAGE, wait).await).await;
            let page = match page {
                Ok(page) => page,
                Err(failure) => return Some((vec![Err(failure)], Reading { has_more: false, ..at })),
            };
            if page.events.is_empty() && !wait.is_zero() {
                sleep_until(asked + POLL).await;
            }

            page.refused.iter().for_each(|refusal| tercet::tell!("warning: {refusal}"));
            self.refused.set(self.refused.get() + page.refused.len());
            let has_news = at.has_news || (!wait.is_zero() && page.next > at.after);
            let events = Vec::from_iter(self.take_up(page.events).into_iter().map(Ok));
            Some((events, Reading { after: page.next, has_more: page.has_more, has_news, ..at }))
        });
        pages.flat_map(stream::iter)
    }

    /// At the end of the list, returns how long to wait for news, or goes back to its start. An undecided event is read again when
    /// it is due, and after any news, which may be its withdrawal.
    fn wait_or_start_over(&self, at: &mut Reading) -> Duration {
        let (mut undecided, now) = (self.undecided.borrow_mut(), Instant::now());
        let is_due = |it: &Undecided| it.due.is_some_and(|due| due <= now || at.has_news);
        let since = now - at.begun;
        if since < START_OVER && (since < FIRST_RETRY || !undecided.values().any(is_due)) {
            // An event that is being checked may be put off at any moment.
            return if undecided.is_empty() { START_OVER - since } else { FIRST_RETRY };
        }

        undecided.retain(|_, it| std::mem::take(&mut it.is_listed) || it.due.is_none());
        *at = Reading { after: 0, has_more: true, begun: now, has_news: false };
        Duration::ZERO
    }

    /// The events of a page that are to be checked now.
    fn take_up(&self, mut events: Vec<WaitingEvent>) -> Vec<WaitingEvent> {
        let (mut undecided, now) = (self.undecided.borrow_mut(), Instant::now());
        let mut slow = undecided.values().filter(|it| it.is_slow && it.due.is_none()).count();
        events.retain(|event| {
            let new = Undecided { due: Some(now), pause: FIRST_RETRY, is_listed: true, is_slow: false };
            let is_forced = event.must_reject.is_some();
            let event = undecided.entry(event.tag).or_insert(new);
            event.is_listed = true;
            let has_room = !event.is_slow || slow < self.most_slow;
            let is_taken = event.due.take_if(|due| is_forced || (*due <= now && has_room)).is_some();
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
                (Err(_), Some(Code::NotConfirmable)) if let Some(rejection) = self.forced_choice(choice).await => {
                    Box::pin(self.decide(&[rejection])).await?;
                    continue;
                }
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

    /// The rejection of an event that was corrected, withdrawn or overdue while it was being checked.
    async fn forced_choice(&self, refused: &Choice) -> Option<Choice> {
        let event = self.reviewer.event(&refused.event, Some(refused.content_hash)).await.ok()?;
        event.forced_choice().filter(|_| refused.verdict == Verdict::Confirm)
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
