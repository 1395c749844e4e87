//! `tercet event erase`.

use super::KeyArgs;
use super::erasure::{self, Subject};
use super::feed::CUT_TIMEOUT;
use clap::Args;
use serde_json::json;
use tercet::OneCloud;
use tercet::terminal::grouped;
use tercet_api::erasure::EventErasure;
use tercet_cli_apply::declared::plan::Step;
use tercet_cli_apply::declared::{ChangeArgs, Cluster, Plan, carry_out, send_one};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::erasure::erasure_id;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, TenantId};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event erase order-17 --plan
  tercet event erase order-17 --why 'request 2041'
  tercet event erase order-17 --source /shop --timeout 5m

An erasure cannot be undone. It needs the admin right in the tenant and all three clouds. Clouds that still wait for a manual \
decision reject the event. The command waits until the payload is gone from every node's files. If the timeout comes first, it exits with 7 and the clouds go \
on. The text of --why is kept forever, so put no personal data in it. Backups made earlier still hold the payload.")]
pub struct Erase {
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn run(globals: &Globals, command: &Erase) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let (tenant, key) = (command.key.tenant.tenant(&cluster.context)?, command.key.key()?);
    let why = command.change.why()?;
    // The tag is read from a quorum, because one lying cloud could return another event's tag and get that event
    // erased.
    let (client, of) = (&cluster.client, (&tenant, &key));
    let read = |cloud: OneCloud| async move { cloud.event_erasure(of.0, of.1).await };
    let part = |it: &EventErasure| Some((it.tag, it.order.is_some(), it.obstacle.is_some()));
    let (agreed, event) = client.quorum_by(&format!("event {key}"), read, part).await?;
    let (tag, is_ordered, has_obstacle) = *agreed;
    if has_obstacle && !is_ordered {
        let obstacle = event.map(|event| event.obstacle.unwrap_or_default());
        return Err(Failure::new(REFUSED, format!("cannot erase {key} yet: {obstacle}")));
    }
    if !is_ordered && !globals.is_json() {
        output::part(&format!("{}\n\n", globals.showing(event.map(|event| effects(&tenant, &key, &event)))))?;
    }
    // The signature is erased with the event, so this must be read first.
    let exposed = erasure::warn_if_exposed(&cluster, &tenant, &key).await;
    let id = erasure_id(&tenant, &tag);
    let plan = if is_ordered { Plan::default() } else { cluster.plan([(id.clone(), json!({}))]).await? };
    if command.change.plan {
        let plan = Plan { unchanged: usize::from(plan.steps.is_empty()), exposed_at: Some(exposed), ..plan };
        return carry_out(&cluster, &command.change, plan).await;
    }
    if !plan.steps.is_empty() {
        if !globals.is_json() {
            output::part(&format!("{}\n\n", plan.steps.iter().map(Step::text).collect::<String>()))?;
        }
        let author = command.change.account.author(&cluster.context)?;

        // A consumer that follows the feed would otherwise never see an event that has just become FINAL.
        globals.interactive(&cluster.context, CUT_TIMEOUT)?.list_confirmed_events(&tenant).await?;

        match send_one(&cluster, &author, &why, plan.after, plan.steps).await {
            // A concurrent request has ordered the same erasure, which counts as success.
            Err(failure) if failure.is("change_conflict") && cluster.object(&id).await?.is_some() => {}
            sent => _ = sent?,
        }
    }
    erasure::report(&cluster, &Subject { tenant, key: Some(key), args: &command.key.tenant }, &exposed, true).await
}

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
