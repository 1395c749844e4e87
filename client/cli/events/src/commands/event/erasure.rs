//! `tercet event erasure`: on which nodes erased payloads are gone. Every cloud is asked about its own nodes.

use clap::Args;
use futures::future::join_all;
use serde::Serialize;
use serde_json::json;
use std::time::Duration;
use tercet::client::{Cloud, Patience};
use tercet::error::{Outcome, Problem};
use tercet::terminal::grouped;
use tercet::{Client, Error, OneCloud, ReplyError, Unverified};
use tercet_api::erasure::{EventErasure, NodeErasure, Stage, TenantErasure, period_text};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::{Failure, WAITING};
use tercet_cli_kit::output::{self, Colour, paint};
use tercet_cli_kit::session::{DEFAULT_WAIT, Globals, TenantArgs};
use tercet_core::ids::{CloudId, EventKey, TenantId};
use tercet_core::quote::{Command, inert};
use tokio::time::{Instant, sleep};

/// How long a cloud may take to answer. It waits two seconds for its own nodes.
const ASK: Duration = Duration::from_secs(6);
/// How long a cloud may take to send an event's signatures.
const ASK_SIGNATURES: Duration = Duration::from_secs(2);
/// The pause between two rounds of questions.
const POLL: Duration = Duration::from_millis(300);
/// The interval between progress lines while waiting.
const TELL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event erasure order-17
  tercet event erasure order-17 --wait --timeout 10m
  tercet event erasure --tenant shop      (all requests, retention and deleted secrets)

A node is `gone` once the payload is in none of its files, `scrubbing` while it may still be in some, `waiting` while \
the node's state has it, and `unknown` if the node does not answer.")]
pub struct Erasure {
    /// The event ID [default: everything that is ordered to be erased in the tenant]
    #[arg(value_name = "ID")]
    id: Option<String>,
    /// The event's CloudEvents source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true, requires = "id")]
    source: String,
    /// Wait until it is gone from every node; exit with 7 if the timeout comes first
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    tenant: TenantArgs,
}

/// One event, or without a key a whole tenant.
pub struct Subject<'a> {
    pub tenant: TenantId,
    pub key: Option<EventKey>,
    pub args: &'a TenantArgs,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Answer {
    Event(EventErasure),
    Tenant(TenantErasure),
    Missing {
        cloud: CloudId,
        nodes: Vec<NodeErasure>,
        #[serde(skip)]
        error: Box<ReplyError>,
    },
}

impl Answer {
    async fn of(client: &Client, cloud: &Cloud, Subject { tenant, key, .. }: &Subject<'_>) -> Self {
        let (asked, name) = (client.only(&cloud.name), &cloud.name);
        let answer = match key {
            Some(key) => asked.event_erasure(tenant, key).await.map(|it| it.map(Self::Event)),
            None => asked.tenant_erasure(tenant).await.map(|it| it.map(Self::Tenant)),
        };
        let labelled = |answer: Unverified<Self>| {
            let mut answer = answer.believe("only a cloud can tell what its nodes hold, and its rows carry its name");
            if let Self::Event(EventErasure { cloud, .. }) | Self::Tenant(TenantErasure { cloud, .. }) = &mut answer {
                cloud.clone_from(name);
            }
            answer
        };
        answer.map(labelled).unwrap_or_else(|error| {
            let why = match error.cloud() {
                Some(_) => error.unnamed(),
                None => "its cloud does not answer, or is not ready".into(),
            };
            let nodes = cloud.nodes.iter().map(|it| NodeErasure::new(it.id.clone(), Stage::Unknown, Some(why.clone())));
            Self::Missing { cloud: cloud.name.clone(), nodes: nodes.collect(), error: error.into() }
        })
    }

    fn nodes(&self) -> (&CloudId, &[NodeErasure]) {
        match self {
            Self::Event(EventErasure { cloud, nodes, .. })
            | Self::Tenant(TenantErasure { cloud, nodes, .. })
            | Self::Missing { cloud, nodes, .. } => (cloud, nodes),
        }
    }

    fn is_gone(&self) -> bool {
        let (_, nodes) = self.nodes();
        !nodes.is_empty() && nodes.iter().all(|node| node.stage == Stage::Gone)
    }
}

pub async fn run(globals: &Globals, command: &Erasure) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let key = command.id.as_ref().map(|id| EventKey::new(&command.source, id)).transpose()?;
    let subject = Subject { tenant: command.tenant.tenant(&cluster.context)?, key, args: &command.tenant };
    let exposed = match &subject.key {
        Some(key) => warn_if_exposed(&cluster, &subject.tenant, key).await,
        None => Vec::new(),
    };
    report(&cluster, &subject, &exposed, command.wait).await
}

/// Warns if other events keep a hash of this one, and returns the clouds that say so. Each cloud may hold it under another signature.
pub async fn warn_if_exposed(cluster: &Cluster<'_>, tenant: &TenantId, key: &EventKey) -> Vec<CloudId> {
    let read = |cloud: OneCloud| async move { Ok(cloud.contents(tenant, key).await?.map(|view| view.is_exposed())) };
    let replies = cluster.client.with_patience(Patience::once(ASK_SIGNATURES)).each_cloud(read).await;
    let says_so = |said: Unverified<bool>| said.believe("it only adds the cloud's name to a warning");
    let clouds =
        Vec::from_iter(replies.into_iter().filter_map(|(cloud, said)| said.is_ok_and(says_so).then_some(cloud)));
    if !clouds.is_empty() {
        let named = output::listed(clouds.iter().map(|cloud| format!("answered by {cloud}")), ", ");
        cluster.globals.warn(format!(
            "event {key} stays exposed after an erasure: the other events of its batch keep its unsalted hash in their signatures, \
             so a viewer can test a guess of its content until they are erased too ({named})"
        ));
    }
    clouds
}

/// Prints the stage of every node; with `wait`, once all are clean or the time is up.
pub async fn report(
    cluster: &Cluster<'_>,
    subject: &Subject<'_>,
    exposed: &[CloudId],
    wait: bool,
) -> Result<(), Failure> {
    let globals = cluster.globals;
    let client = globals.client(&cluster.context, Patience::once(ASK))?;
    let (deadline, mut told) = (Instant::now() + globals.timeout.unwrap_or(DEFAULT_WAIT), Instant::now());
    let answers = loop {
        let answers = join_all(client.clouds().iter().map(|cloud| Answer::of(&client, cloud, subject))).await;
        let is_waiting = wait && Instant::now() < deadline;
        if let Some(error) = failure(&client, &answers).filter(|error| !(is_waiting && error.is_retryable())) {
            return Err(error.into());
        }
        if !is_waiting || answers.iter().all(Answer::is_gone) {
            break answers;
        }
        if told.elapsed() >= TELL && !globals.is_json() {
            told = Instant::now();
            tercet::tell!("{}", progress(&answers));
        }
        sleep(POLL).await;
    };
    let is_gone = answers.iter().all(Answer::is_gone);
    if globals.is_json() {
        let mut document = json!({ "tenant": subject.tenant, "gone": is_gone, "clouds": answers });
        if subject.key.is_some() {
            document["exposedAt"] = json!(exposed);
        }
        output::json(&document)?;
    } else {
        output::print(&format!("{}\n\n{}", summary(subject, &answers), table(&answers)))?;
    }
    if is_gone || !wait {
        return Ok(());
    }
    let again = match &subject.key {
        Some(key) => super::command(globals, subject.args, "tercet event erasure", key),
        None => globals.suggest(subject.args, Command::new("tercet event erasure")),
    };
    let next = match answers.iter().all(|answer| !matches!(answer, Answer::Event(event) if event.order.is_some())) {
        true if subject.key.is_some() => "no cloud that answers has an order to erase it",
        _ => "the clouds continue automatically",
    };
    Err(Failure::new(WAITING, format!("{}; {next}; see `{again}`", progress(&answers))))
}

/// The refusal that a quorum of clouds gave, or else an error if no cloud has answered.
fn failure(client: &Client, answers: &[Answer]) -> Option<Error> {
    let errors =
        || answers.iter().filter_map(|it| if let Answer::Missing { error, .. } = it { Some(&**error) } else { None });
    let is_final = |problem: &Problem| !problem.retryable && problem.outcome == Outcome::None;
    let code = |error: &ReplyError| error.clone().recover(|it| is_final(it).then(|| it.code.clone())).ok();
    let mut shown = errors().cloned().map(Error::from);
    if let Some(code) = client.agreed_among(errors().filter_map(code)) {
        return shown.find(|error| matches!(error, Error::Refused(it) if is_final(it) && it.code == *code));
    }
    // A refusal is more informative than a cloud that is down.
    shown.max_by_key(|error| error.code().is_some()).filter(|_| errors().count() == answers.len())
}

fn progress(answers: &[Answer]) -> String {
    let nodes = || answers.iter().flat_map(|answer| answer.nodes().1);
    format!("gone from {} of {} nodes", nodes().filter(|node| node.stage == Stage::Gone).count(), nodes().count())
}

/// Summarizes the erasure according to the cloud that is furthest along.
fn summary(subject: &Subject<'_>, answers: &[Answer]) -> String {
    let rank = |answer: &&Answer| match answer {
        Answer::Event(event) => Some(u64::from(event.order.is_some()) + u64::from(event.erased)),
        Answer::Tenant(tenant) => Some(tenant.erased),
        Answer::Missing { .. } => None,
    };
    let mut rows = vec![("tenant", subject.tenant.to_string())];
    let furthest = answers.iter().max_by_key(rank);
    let answered_by = furthest.map(|answer| answer.nodes().0);
    match furthest {
        Some(Answer::Event(event)) => {
            let votes: Vec<String> = event.votes.iter().map(|it| format!("{} leaf {}", it.cloud, it.index)).collect();
            let order = event.order.map(|order| format!("{}, {}", order.time.to_rfc3339(), order.reason()));
            rows.extend([
                ("event", subject.key.as_ref().map(ToString::to_string).unwrap_or_default()),
                ("tag", event.tag.to_string()),
                ("votes", votes.join(", ")),
                ("audit log", event.position.map(|at| format!("entry {at}")).unwrap_or_default()),
                ("ordered", order.unwrap_or_else(|| "no".into())),
            ]);
        }
        Some(Answer::Tenant(tenant)) => {
            let keep = tenant.keep_ms.map(period_text);
            let all = || answers.iter().filter_map(|it| if let Answer::Tenant(it) = it { Some(it) } else { None });
            let waiting = match all().filter(|it| it.waiting > tenant.waiting).max_by_key(|it| it.waiting) {
                Some(behind) => Unverified::new(&behind.cloud, grouped(behind.waiting)).to_string(),
                None => grouped(tenant.waiting),
            };
            rows.extend([
                ("retention", keep.unwrap_or_else(|| "none".into())),
                ("erased", grouped(tenant.erased)),
                ("waiting", waiting),
            ]);
            let unknown = |tag| ("unknown", format!("no event has the tag {tag}, so its request erased nothing"));
            // One cloud may be behind, or lie.
            let tags = || all().filter_map(|it| it.unknown_tag);
            rows.extend(tags().find(|tag| tags().filter(|other| other == tag).count() >= 2).map(unknown));
        }
        _ => {}
    }
    rows.push(("payload", progress(answers)));
    output::fields(&rows) + &answered_by.map_or_else(String::new, |cloud| format!("\n(answered by {cloud})"))
}

fn table(answers: &[Answer]) -> String {
    let rows = answers.iter().map(Answer::nodes).flat_map(|(cloud, nodes)| {
        nodes.iter().map(move |node| {
            let colour = if node.stage == Stage::Gone { Colour::Green } else { Colour::Yellow };
            let stage = paint(colour, node.stage.as_str());
            vec![cloud.to_string(), node.node.to_string(), stage, inert(node.detail.as_deref().unwrap_or_default())]
        })
    });
    output::table(&["cloud", "node", "payload", "detail"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_called_unknown_only_if_two_clouds_say_so() {
        let answer = |(cloud, erased, tag): (&str, u64, Option<&str>)| {
            let unknown = tag.map(|digit| digit.repeat(64));
            let fields = json!({ "cloud": cloud, "expiredBelow": 0, "erased": erased, "waiting": 0, "unknownTag": unknown, "nodes": [] });
            Answer::Tenant(serde_json::from_value(fields).unwrap())
        };
        let subject = Subject { tenant: TenantId::new("shop").unwrap(), key: None, args: &TenantArgs { tenant: None } };
        let shown =
            |honest| summary(&subject, &[("aws", 9, Some("a")), ("azure", 1, honest), ("gcp", 1, honest)].map(answer));
        assert!(!shown(None).contains("no event has"), "{}", shown(None));
        assert!(shown(Some("b")).contains("no event has the tag bbbb"), "{}", shown(Some("b")));
    }
}
