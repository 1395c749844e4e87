//! `tercet token create`.

use super::OfAccount;
use clap::Args;
use serde_json::{Value, json};
use std::time::Duration;
use tercet::http::Call;
use tercet::{OneCloud, clock};
use tercet_cli_apply::declared::{AccountArgs, Cluster, in_force};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::{Globals, parse_duration};
use tercet_core::accounts::{Account, KEY_OF};
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet token create laptop
  tercet token create ci --expires 30d > ci.token
  tercet token create report --account auditor

The token is printed once; the clouds store only its hash and its public key. It authenticates API requests with the rights of its account. Put it in the \
file that `token_file` in context.toml names. For curl or Prometheus, `tercet token show --cloud CLOUD` prints the value to send. The same change removes the account's expired tokens.")]
pub struct Create {
    /// The token's name, for `token list` and `token revoke`
    #[arg(value_name = "NAME")]
    name: String,
    /// How long it is valid [default: until it is revoked]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    expires: Option<Duration>,
    #[command(flatten)]
    of: OfAccount,
    #[command(flatten)]
    key: AccountArgs,
}

pub async fn run(globals: &Globals, command: &Create) -> Result<(), Failure> {
    if command.name.starts_with(KEY_OF) {
        return Err(Failure::usage(format!("names that begin with {KEY_OF} are reserved; choose another name")));
    }
    let cluster = Cluster::of(globals)?;
    let author = command.key.author(&cluster.context)?;
    let known = cluster.account(command.of.account.as_ref(), &author).await?;
    let (passed, account) = (passed(&cluster, &known.account).await?, known.id);
    let (text, token) = cluster.new_token()?;
    let until = |valid: Duration| clock::now().0.saturating_add(u64::try_from(valid.as_millis()).unwrap_or(u64::MAX));
    let expires = WallMillis(command.expires.map_or(0, until));
    let add = |account: &mut Account| {
        account.remove_expired_tokens(passed);
        if account.tokens.contains_key(&command.name) {
            let why = format!("token {:?} already exists; revoke it first, or choose another name", command.name);
            return Err(Failure::new(REFUSED, why));
        }
        account.add_token(&command.name, &token, expires);
        Ok(())
    };
    let answer = cluster.change_account(&account, &author, &format!("token {}", command.name), add).await?;
    if globals.is_json() {
        let expires = command.expires.map(|_| expires);
        output::json(&json!({ "token": text, "name": command.name, "account": account, "expires": expires }))?;
    } else {
        output::print(&text)?;
        tercet::tell!("this token is shown only once; it authenticates as account {account}");
    }
    in_force(&answer)
}

/// The time just after the account's latest expiry, if a quorum's clocks have passed it too. Otherwise a wrong clock on this machine
/// would remove valid tokens.
async fn passed(cluster: &Cluster<'_>, account: &Account) -> Result<WallMillis, Failure> {
    let expiries = account.tokens.values().map(|token| token.expires.0);
    let Some(latest) = expiries.filter(|at| (1..clock::now().0).contains(at)).max() else { return Ok(WallMillis(0)) };
    let has_passed = move |status: Value| {
        status["now"].as_str().and_then(WallMillis::from_rfc3339).is_some_and(|now| now.0 > latest)
    };
    let read = |cloud: OneCloud| async move { Ok(cloud.json(&Call::get(&["v1", "status"])).await?.map(has_passed)) };
    Ok(WallMillis(if *cluster.client.quorum("the time", read).await? { latest + 1 } else { 0 }))
}
