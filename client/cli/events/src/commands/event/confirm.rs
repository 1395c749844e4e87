//! `tercet event confirm`, and what it shares with `tercet event reject`.

use super::{KeyArgs, get};
use clap::Args;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tercet::confirmers::{Confirmation, Reviewer, Verdict, describe};
use tercet::events::Wait;
use tercet::objects::Author;
use tercet::standing::{AUDITED, Standing, outvoted};
use tercet::{Client, Context};
use tercet_cli_apply::declared::AccountArgs;
use tercet_cli_kit::exit::Failure;
use tercet_cli_kit::session::Globals;
use tercet_core::events::Level;
use tercet_core::ids::{CloudId, Hash, TenantId};

/// How long to wait for an unknown event, which another cloud may have just accepted.
const ON_ITS_WAY: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet event confirm order-17 --cloud aws
  tercet event confirm order-17 --cloud aws --source /shop --tenant shop
  tercet --context olga.toml event confirm pay-1 --reason 'matches the invoice'

A cloud votes on an event only once, and the vote cannot be withdrawn. The command prints the level that results, and whose confirmation is \
missing. `tercet event review` shows each waiting event before it asks.")]
pub struct Confirm {
    #[command(flatten)]
    pub answer: AnswerArgs,
}

/// What an operator or a confirmer answers.
#[derive(Debug, Args)]
pub struct AnswerArgs {
    #[command(flatten)]
    key: KeyArgs,
    /// The hash of the content to vote on, if the cloud holds several
    #[arg(long, value_name = "HASH")]
    content_hash: Option<Hash>,
    /// Why. It is signed and stored with the decision, so the tenant must have confirmers
    #[arg(long, alias = "why", value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    account: AccountArgs,
}

pub fn reviewer(
    (context, client): (&Context, &Client),
    tenant: TenantId,
    cloud: &CloudId,
    account: &AccountArgs,
) -> Result<Reviewer, Failure> {
    let author = Author::of(context, account.account_key.as_deref()).map(Arc::new);
    Ok(Reviewer::new(client, context.trust_bundle()?.genesis.fed_id(), tenant, cloud, author))
}

/// The cloud that `--cloud` names, or else the one at which this account is a confirmer.
pub async fn deciding_cloud(
    globals: &Globals,
    (context, client): (&Context, &Client),
    tenant: &TenantId,
    account: &AccountArgs,
) -> Result<CloudId, Failure> {
    if let Some(cloud) = &globals.cloud {
        return Ok(cloud.clone());
    }

    // An operator needs no key, so a key's error matters only if the user has named that key.
    let find = async { client.confirming_cloud(tenant, &Author::of(context, account.account_key.as_deref())?).await };
    match find.await {
        Ok(Some(cloud)) => return Ok(cloud),
        Err(error) if error.is_retryable() || account.account_key.is_some() => return Err(error.into()),
        _ => {}
    }
    globals.required_cloud("each cloud decides an event separately").cloned()
}

pub async fn run(globals: &Globals, answer: &AnswerArgs, verdict: Verdict) -> Result<(), Failure> {
    let (args, word) = (&answer.key, if verdict == Verdict::Confirm { "confirms" } else { "rejects" });
    let (context, client) = globals.asking()?;
    let (tenant, key) = (args.tenant.tenant(&context)?, args.key()?);
    let cloud = &deciding_cloud(globals, (&context, &client), &tenant, &answer.account).await?;
    let (begun, asked) = (Instant::now(), client.only(cloud));
    let event = loop {
        match asked.event_with_confirmation(&tenant, &key).await {
            Ok(event) => break event.believe("it only says whether this cloud wants a signed decision"),
            Err(error) => {
                let refusal = error.clone().believe("the command is about this cloud's own vote");
                if refusal.code() != Some("unknown_event") || begun.elapsed() > ON_ITS_WAY {
                    return Err(error.into());
                }
            }
        }
        tokio::time::sleep(ON_ITS_WAY / 40).await;
    };
    if let Some(Confirmation { confirmers: Some(_), decisions, .. }) = event.confirmation {
        let reviewer = reviewer((&context, &client), tenant.clone(), cloud, &answer.account)?;
        let event = reviewer.event(&key, answer.content_hash).await?;
        let choice = event.choice(verdict, answer.reason.clone().unwrap_or_default());
        reviewer.decide(&[choice]).await?.into_iter().collect::<Result<(), _>>()?;

        // Repeating a verdict succeeds, but stores nothing.
        if let Some(first) = decisions.iter().find(|it| it.decision.cloud == *cloud) {
            tercet::tell!("note: {key} was decided before, and that decision stands: {}", describe(&first.decision));
        }
    } else if answer.reason.is_some() {
        return Err(Failure::usage(format!(
            "tenant {tenant} has no confirmers, so it stores no reason; leave out --reason"
        )));
    } else {
        asked.decide(&tenant, &key, verdict == Verdict::Confirm, answer.content_hash).await.map(drop)?;
    }
    tercet::tell!("cloud {cloud} {word} {key}");
    let standing = Standing::read(&client, &tenant, &key).await;
    let is_decided = standing.is_decided();
    let view = match is_decided {
        true => asked.wait_for(&tenant, &key, Wait::Final, Some(AUDITED)).await?,
        false => asked.event(&tenant, &key).await?,
    };
    let level = view.as_ref().believe("it only chooses a hint about the level that is printed").level;
    let is_pending = level == Level::Pending;
    get::show(globals, args, view)?;
    outvoted(verdict, level).into_iter().for_each(|what| globals.warn(format!("{key}: {what}")));
    match super::awaited(&standing, &tenant, &key) {
        Some(awaited) if is_pending => globals.tell(&format!("{key} is PENDING; {awaited}")),
        None if is_pending && is_decided => {
            globals.tell("enough clouds have voted, but they have not audited each other yet; see `tercet status`");
        }
        _ => {}
    }
    Ok(())
}
