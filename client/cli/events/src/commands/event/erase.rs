//! `tercet event erase`.

use super::erasure::{self, Subject};
use super::feed::CUT_TIMEOUT;
use super::lookup::{self, SubjectArgs};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::collections::BTreeSet;
use tercet::client::Route;
use tercet::lookup::Outcome;
use tercet::terminal::grouped;
use tercet::terminal::plural;
use tercet::{OneCloud, Unverified};
use tercet_api::erasure::EventErasure;
use tercet_cli_apply::declared::plan::Step;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, Plan, carry_out, send_one};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, TenantArgs};
use tercet_core::erasure::erasure_id;
use tercet_core::events::Level;
use tercet_core::ids::Tag;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::register::MAX_OPERATIONS;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event erase order-17 --plan
  tercet event erase order-17 --why 'request 2041'
  tercet event erase --subject customer-7 --plan
  tercet event erase order-17 --source /shop --timeout 5m

An erasure cannot be undone. It needs the admin right in the tenant and all three clouds. Clouds that still wait for a manual \
decision reject the event. The command waits until the payload is gone from every node's files. If the timeout comes first, it exits with 7 and the clouds go \
on. The text of --why is kept forever, so put no personal data in it. Backups made earlier still hold the payload.")]
pub struct Erase {
    /// The event ID
    #[arg(value_name = "ID", required_unless_present = "subject", conflicts_with = "subject")]
    id: Option<String>,
    /// The event's CloudEvents source
    #[arg(long, value_name = "SOURCE", default_value = "", hide_default_value = true, requires = "id")]
    source: String,
    #[command(flatten)]
    of: SubjectArgs,
    /// Erase it although a correction stays, which goes on naming its ID
    #[arg(long)]
    keep_corrections: bool,
    #[command(flatten)]
    tenant: TenantArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// How many of a subject's events are asked about at a time.
const AT_ONCE: usize = 16;

pub async fn run(globals: &Globals, command: &Erase) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let tenant = command.tenant.tenant(&cluster.context)?;
    let key = command.id.as_ref().map(|id| EventKey::new(&command.source, id)).transpose()?;
    let why = command.change.why()?;

    let (tags, exposed) = match &key {
        Some(key) => {
            let (tag, event) = unordered(&cluster, &tenant, key).await?;
            if tag.is_some() && !command.keep_corrections {
                expect_no_corrections(corrections(&cluster, &tenant, key).await?.iter())?;
            }
            if tag.is_some() && !globals.is_json() {
                output::part(&format!("{}\n\n", globals.showing(event.map(|event| effects(&tenant, key, &event)))))?;
            }
            // The signature is erased with the event, so this must be read first.
            (Vec::from_iter(tag), erasure::warn_if_exposed(&cluster, &tenant, key).await)
        }
        None => (of_subject(&cluster, &tenant, command).await?, Vec::new()),
    };

    let plan = async |tags: &[Tag]| cluster.plan(tags.iter().map(|tag| (erasure_id(&tenant, tag), json!({})))).await;
    if command.change.plan {
        let plan = plan(&tags).await?;
        let plan = Plan { unchanged: usize::from(plan.steps.is_empty()), exposed_at: Some(exposed), ..plan };
        return carry_out(&cluster, &command.change, plan).await;
    }

    for tags in tags.chunks(MAX_OPERATIONS / 2) {
        let Plan { steps, after, .. } = plan(tags).await?;
        if steps.is_empty() {
            continue;
        }
        if !globals.is_json() && key.is_some() {
            output::part(&format!("{}\n\n", steps.iter().map(Step::text).collect::<String>()))?;
        }
        let author = command.change.account.author(&cluster.context)?;

        // A consumer that follows the feed would otherwise never see an event that has just become FINAL.
        globals.interactive(&cluster.context, CUT_TIMEOUT)?.list_confirmed_events(&tenant).await?;

        match send_one(&cluster, &author, &why, after, steps).await {
            // A concurrent request has ordered the same erasure, which counts as success.
            Err(failure) if failure.is("change_conflict") && plan(tags).await?.steps.is_empty() => {}
            sent => _ = sent?,
        }
    }
    erasure::report(&cluster, &Subject { tenant, key, args: &command.tenant }, &exposed, true).await
}

/// An event's tag, unless its erasure is ordered already. It fails if the event cannot be erased yet.
async fn unordered(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    key: &EventKey,
) -> Result<(Option<Tag>, Unverified<EventErasure>), Failure> {
    // The tag is read from a quorum, because one lying cloud could return another event's tag and get that event
    // erased.
    let read = |cloud: OneCloud| async move { cloud.event_erasure(tenant, key).await };
    let part = |it: &EventErasure| Some((it.tag, it.order.is_some(), it.obstacle.is_some()));
    let (agreed, event) = cluster.client.quorum_by(&format!("event {key}"), read, part).await?;

    let (tag, is_ordered, has_obstacle) = *agreed;
    if has_obstacle && !is_ordered {
        let obstacle = event.map(|event| event.obstacle.unwrap_or_default());
        return Err(Failure::new(REFUSED, format!("cannot erase {key} yet: {obstacle}")));
    }
    Ok(((!is_ordered).then_some(tag), event))
}

async fn corrections(cluster: &Cluster<'_>, tenant: &TenantId, key: &EventKey) -> Result<Vec<EventKey>, Failure> {
    let read = |cloud: OneCloud| async move {
        Ok(cloud.event_with_confirmation(tenant, key).await?.map(|event| event.sequel.corrected_by))
    };
    Ok(cluster.client.quorum(&format!("the corrections of {key}"), read).await?.into_inner())
}

/// A correction names its original's ID, which may be personal data too. Once the original is gone, nothing leads to it.
fn expect_no_corrections<'a>(staying: impl Iterator<Item = &'a EventKey>) -> Result<(), Failure> {
    let staying = output::listed(staying, ", ");
    if staying.is_empty() {
        return Ok(());
    }
    let why = format!("nothing was erased, because these corrections would go on naming the ID: {staying}");
    Err(Failure::new(REFUSED, format!("{why}. Erase them first, or pass --keep-corrections")))
}

/// Shows a subject's events, and returns the tags of those whose erasure is not ordered yet.
async fn of_subject(cluster: &Cluster<'_>, tenant: &TenantId, command: &Erase) -> Result<Vec<Tag>, Failure> {
    let (events, _) = command.of.find((&cluster.client, &Route::Any), tenant, usize::MAX).await?;
    if events.is_empty() {
        let why = "no event has this subject, so nothing was erased; a subject must match exactly, and an erased event has none";
        return Err(Failure::new(REFUSED, why));
    }

    if !command.keep_corrections {
        let erased = BTreeSet::from_iter(events.iter().map(|it| (it.content.source.as_str(), it.content.id.as_str())));
        let corrections = events.iter().flat_map(|event| &event.state.corrected_by);
        expect_no_corrections(corrections.filter(|key| !erased.contains(&(key.source(), key.id()))))?;
    }

    let check = events.iter().map(async |event| {
        let key = EventKey::new(&event.content.source, &event.content.id)?;
        Ok::<_, Failure>(unordered(cluster, tenant, &key).await?.0)
    });
    let tags: Vec<Option<Tag>> = stream::iter(check).buffered(AT_ONCE).try_collect().await?;

    if !cluster.globals.is_json() {
        let has = |outcome| events.iter().any(|event| event.state.outcome == outcome);
        let effects = output::fields(&[
            (
                "erases",
                format!("the payloads, ids, attributes and signatures of {}", plural(events.len() as u64, "event")),
            ),
            (
                "rejects",
                if has(Outcome::Waiting) { "those that wait for an operator's decision".into() } else { String::new() },
            ),
            ("feed", if has(Outcome::Confirmed) { UNREAD_ALL.into() } else { String::new() }),
            ("keeps", "their tags, salted hashes and votes, and the usage that a meter has read from them".into()),
        ]);
        output::part(&format!("{}\n\n{effects}\n\n", lookup::table(&events)))?;
    }
    Ok(tags.into_iter().flatten().collect())
}

const UNREAD_ALL: &str = "a consumer that has not read them yet gets only `erased`";
const REJECTS: &str = "it at every cloud that waits for a manual decision, so it may never become FINAL";
const UNREAD: &str = "a consumer that has not read it yet gets only `erased`";

fn effects(tenant: &TenantId, key: &EventKey, event: &EventErasure) -> String {
    let size = event.payload_bytes.map_or_else(String::new, |bytes| format!(" ({} bytes)", grouped(bytes)));
    let entry = event.position.map_or_else(String::new, |at| format!(", and entry {at} of the audit log"));
    let usage = if event.usage { "its customer, day, dimensions and quantity, because a meter reads it" } else { "" };
    output::fields(&[
        ("event", format!("{key} of tenant {tenant}, {}", tercet::events::level_name(event.level))),
        ("rejects", if event.level == Level::Pending { REJECTS.into() } else { String::new() }),
        ("erases", format!("its payload{size}, id, attributes, signature and content hash")),
        ("feed", if event.level >= Level::Final { UNREAD.into() } else { String::new() }),
        ("keeps", format!("its tag, its salted hash, {} votes{entry}", event.votes.len())),
        ("keeps for billing", usage.to_owned()),
    ])
}
