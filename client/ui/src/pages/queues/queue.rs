//! One queue with its dead letters, and the redrive.

use super::{State, count, delivers, most_dead, redrive_button, state, state_badge, telling};
use crate::pages::rights::expect_right;
use crate::prelude::*;
use std::time::Duration;
use tercet::queues::{QueueName, QueueStats, Stage};
use tercet_api::queues::Messages;
use tercet_core::accounts::Right;

const PEEK_EVERY: Duration = Duration::from_secs(2);
const MAX_LETTERS: usize = 20;

struct DeadLetter {
    id: String,
    deliveries: u64,
    preview: String,
}

fn parse(id: &str) -> Result<QueueName, Failure> {
    id.parse().map_err(Failure::invalid)
}

fn call(queue: &QueueName, end: &[&str]) -> Call {
    Call::get(&[&["v1", "queues", queue.tenant.as_str(), queue.queue.as_str()], end].concat())
}

pub async fn page(view: &View, id: &str) -> Result<Page, Failure> {
    let named = parse(id)?;
    let reads = view.get::<QueueStats>(call(&named, &[])).await;
    view.compare(&format!("the home of {id}"), &reads, |queue| queue.home.to_string());
    let (best, answers) = (reads.best()?, Vec::from_iter(reads.credible()));
    let queue = telling(&best, answers.iter().copied());
    let failed = most_dead(queue, &answers);
    reads.name_sources(|it| std::ptr::eq(it, queue) || std::ptr::eq(it, failed));
    let letters = if count(failed, Stage::Dead) > 0 {
        dead_letters(view, &named, failed).await
    } else {
        none("No dead letters.")
    };
    let stages = Stage::HELD
        .into_iter()
        .filter(|stage| count(queue, *stage) > 0 || matches!(stage, Stage::Ready | Stage::InFlight | Stage::Dead));
    let depth = bars(stages.map(|stage| {
        let tone = if stage == Stage::Dead { Tone::Warn } else { Tone::Info };
        (stage.as_str().to_owned(), count(queue, stage) as f64, number(count(queue, stage)), tone)
    }));
    let body = html! {
        @if state(queue) == State::Stuck {
            (notice(Tone::Bad, html! { "No consumer holds a message, and the oldest one has waited for " (span(queue.oldest_ms.unwrap_or(0))) ". Check that a consumer runs." }))
        }
        @if !queue.behind.is_empty() && delivers(queue) {
            p.muted { "Each target cloud delivers its own copies. These figures are from " (text(&queue.counted_at)) "." }
        }
        @if !delivers(queue) {
            (notice(Tone::Warn, text(format!("The home {} does not answer. These counts are from the copies at {}.", queue.home, queue.counted_at))))
        }
        @for cloud in &queue.waits_for {
            (notice(Tone::Warn, text(format!("{cloud} is down. Messages that no other cloud holds wait until it is back."))))
        }
        (stats([
            stat("Ready", number(count(queue, Stage::Ready)), "waiting for a consumer"),
            stat("Oldest ready", queue.oldest_ms.map_or("–".into(), span), "age of the next message"),
            stat("Dead letters", number(count(failed, Stage::Dead)), "failed too often"),
            stat("Acknowledged", number(count(queue, Stage::Acknowledged)), format!("{} expired", number(count(queue, Stage::Expired)))),
        ]))
        .grid {
            (card("Messages held", depth))
            (card("Delivery", facts([
                ("Guarantee", text(queue.guarantee.as_str())),
                ("Home", html! { (text(queue.home.as_str())) @if queue.home != queue.declared_home { " for " (text(queue.declared_home.as_str())) } }),
                ("Visibility timeout", text(span(queue.lease_ms))),
                ("Fencing token", text(number(queue.fencing))),
                ("Payload bytes", text(number(queue.bytes))),
            ])))
        }
        @if !queue.behind.is_empty() { (card("Target clouds", targets(view, queue, &answers))) }
        (card_with("Dead letters", redrive_button(view, failed), letters))
    };
    Ok(Page::new(id, body).parent("Queues", "queues").actions(state_badge(queue)))
}

/// Each target of a broadcast delivers its own copies, and has its own dead letters.
fn targets(view: &View, queue: &QueueStats, answers: &[&QueueStats]) -> Html {
    table(
        "Target clouds",
        &["Cloud", "State", ">Yet to deliver", ">Dead letters", ""],
        html! {
            @for (cloud, behind) in &queue.behind {
                @let own = answers.iter().find(|answer| answer.counted_at == *cloud);
                tr {
                    td { (text(cloud.as_str())) }
                    td { (own.map_or_else(|| badge(Tone::Bad, "no answer"), |own| state_badge(own))) }
                    td.num { (number(*behind)) }
                    td.num { (own.map_or("–".into(), |own| number(count(own, Stage::Dead)))) }
                    td { @if let Some(own) = own { (redrive_button(view, own)) } }
                }
            }
        },
    )
}

async fn dead_letters(view: &View, named: &QueueName, queue: &QueueStats) -> Html {
    let (call, at) =
        (call(named, &["messages"]).query("stage", "dead").query("limit", MAX_LETTERS), queue.counted_at.clone());
    let key = format!("dead letters {named} {at}");
    // Any cloud forwards to the home, but the targets of a broadcast answer for themselves.
    let only = (!queue.behind.is_empty()).then_some(at);
    let peek = move |cloud: OneCloud| {
        let (call, cloud) = (call.clone(), cloud.only(only.as_ref().unwrap_or(cloud.first())));
        async move { Ok(cloud.json(&call).await?.map(previews)) }
    };
    let Ok(letters) = view.read(key, PEEK_EVERY, peek).await.best() else {
        return none("The dead letters cannot be listed while the queue's home does not answer.");
    };
    let more = count(queue, Stage::Dead).saturating_sub(letters.len() as u64);
    html! {
        (table("Dead letters", &["Id", ">Deliveries", "Payload"], html! {
            @for letter in letters.iter() {
                tr { td { (name(&letter.id)) } td.num { (number(letter.deliveries)) } td.mono.small.prose { (text(&letter.preview)) } }
            }
        }))
        @if more > 0 && letters.len() == MAX_LETTERS { (none(prose(&format!("{} more are listed by `tercet queue peek`.", number(more))))) }
    }
}

fn previews(Messages { messages }: Messages) -> Vec<DeadLetter> {
    let letters = messages.into_iter().map(|message| {
        let payload = message.payload.as_ref().map_or("(binary or empty)", |json| json.get());
        DeadLetter { id: message.id, deliveries: message.deliveries, preview: preview(payload) }
    });
    letters.collect()
}

pub async fn plan_redrive(view: &View) -> Result<Plan, Failure> {
    let named = parse(view.required("name")?)?;
    expect_right(view, &named.tenant, Right::Operator).await?;
    // A client redrives a broadcast at its preferred cloud.
    let client = Client::new(view.context(), view.parsed::<CloudId>("cloud")?.as_ref(), view.client().patience())?;
    let (name_of_queue, figures) = (&named, |it: &QueueStats| (it.counted_at.clone(), count(it, Stage::Dead)));
    let read = |cloud: OneCloud| async move { cloud.queue_stats(name_of_queue).await };
    // Every cloud forwards to the home, but each target of a broadcast has its own dead letters.
    let of_home = |it: &QueueStats| Some(it.behind.is_empty().then(|| figures(it)));
    let (at, dead) = match client.quorum_by(&format!("queue {named}"), read, of_home).await?.0.into_inner() {
        Some(figures) => figures,
        None => {
            let own = view.observe(read(client.only(client.preferred())).await?);
            (client.preferred().clone(), count(&own, Stage::Dead))
        }
    };
    if dead == 0 {
        return Err(Failure::invalid(format!("queue {named} has no dead letters")));
    }
    let body = html! {
        (facts([("Queue", name(&named)), ("Dead letters", text(number(dead))), ("At cloud", text(&at))]))
        p {
            "All dead letters go to the end of the queue and are delivered again. They no longer wait for the messages that they depend on. "
            "Repair the consumer first, or they will fail again."
        }
    };
    let back = Href::to("queues").with("name", &named);
    let run = move |_why: String| async move {
        let unsigned = Err(tercet::Error::Invalid("a redrive publishes nothing".into()));
        let moved = client.queue_with(named, unsigned).await?.requeue(None).await?;
        let done = |moved| format!("Redrove {}. Only {at} delivers them.", plural(moved, "message"));
        Ok(moved.map(done).to_string())
    };
    Ok(Plan::new("Redrive dead letters", body, "Redrive", run).without_reason().back(back))
}
