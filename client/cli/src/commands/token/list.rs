//! `tercet token list`.

use super::OfAccount;
use crate::declared::Cluster;
use crate::declared::accounts::Known;
use crate::exit::Failure;
use crate::output;
use crate::session::Globals;
use clap::Args;
use serde_json::json;
use tercet_core::time::WallMillis;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet token list
  tercet token list --account ann -o json

Without --account it lists the tokens of all accounts.")]
pub struct List {
    #[command(flatten)]
    of: OfAccount,
}

pub async fn run(globals: &Globals, command: &List) -> Result<(), Failure> {
    let (accounts, _) = Cluster::of(globals)?.shown_accounts().await?;
    let wanted = |known: &&Known| command.of.account.as_ref().is_none_or(|account| known.id == *account);
    let tokens: Vec<_> = accounts
        .iter()
        .filter(wanted)
        .flat_map(|known| known.account.named_tokens().map(|it| (&known.id, it, known.account.has_key_of(it.1))))
        .collect();
    if globals.is_json() {
        let shown = tokens.iter().map(|(account, (name, token), is_bound)| {
            let expires = Some(token.expires).filter(|expires| *expires != WallMillis(0));
            json!({ "name": name, "account": account, "expires": expires, "bound": is_bound })
        });
        return output::json(&json!({ "tokens": shown.collect::<Vec<_>>() }));
    }
    let rows = tokens.iter().map(|(account, (name, token), is_bound)| {
        let expires = if token.expires == WallMillis(0) { "never".into() } else { token.expires.to_rfc3339() };
        vec![(*name).clone(), account.to_string(), expires, if *is_bound { "yes" } else { "no" }.into()]
    });
    output::print(&output::table(&["token", "account", "expires", "bound"], rows))
}
