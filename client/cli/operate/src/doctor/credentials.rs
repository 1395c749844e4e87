//! The check for old credentials: those that let one cloud act at the others. Each comes with the next command that replaces it, and no
//! command revokes a credential before its successor exists.

use super::nodes::{answered, is_local};
use super::{Check, Finding, Fix, Observed, Status, count, named};
use std::collections::BTreeMap;
use tercet::Client;
use tercet_core::accounts::{ACCOUNT, Account, Token};
use tercet_core::agents::{AGENT, AgentDefinition};
use tercet_core::ids::NodeId;
use tercet_core::quote::{Command, shown};
use tercet_core::register::accounts::ACCESS_FILE_TOKEN;
use tercet_core::secrets::{SECRET, SecretSpec};
use tercet_core::time::WallMillis;

/// The most credentials that are listed at once.
const MAX_LISTED: usize = 100;
/// The name suffix of a token that replaces an old one.
const SUCCESSOR: &str = "-bound";
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// How long before its expiry an access file is reported.
const WARN_BEFORE_MS: u64 = 14 * DAY_MS;

/// The credentials in the register, as two clouds report them.
#[derive(Debug, Default)]
pub struct Declared {
    pub accounts: BTreeMap<String, Account>,
    /// The agents without a signing key, named `TENANT/NAME` like the secrets below.
    pub keyless_agents: Vec<String>,
    pub whole_secrets: Vec<String>,
    pub lacks_sealing_keys: bool,
    pub now: WallMillis,
}

impl Declared {
    pub async fn read(client: &Client) -> Result<Self, tercet::Error> {
        let (accounts, agents, secrets, sealing) = tokio::try_join!(
            client.agreed_specs(ACCOUNT),
            client.agreed_specs::<AgentDefinition>(AGENT),
            client.agreed_specs::<SecretSpec>(SECRET),
            client.agreed_sealing()
        )?;
        Ok(Self {
            accounts,
            keyless_agents: agents.into_iter().filter(|(_, it)| it.key.is_none()).map(|(name, _)| name).collect(),
            whole_secrets: secrets.into_iter().filter(|(_, it)| it.shares.is_empty()).map(|(name, _)| name).collect(),
            lacks_sealing_keys: sealing.keys.is_empty(),
            now: tercet::clock::now(),
        })
    }

    pub fn expiring_files(&self) -> Vec<ExpiringFile> {
        let expiring = self.accounts.iter().filter_map(|(name, account)| {
            let expires = account.tokens.get(ACCESS_FILE_TOKEN)?.expires;
            let is_soon = (1..self.now.0 + WARN_BEFORE_MS).contains(&expires.0);
            is_soon.then(|| ExpiringFile { account: name.clone(), expires, has_expired: expires <= self.now })
        });
        expiring.take(MAX_LISTED).collect()
    }
}

/// An access file that expires soon, or has.
#[derive(Debug)]
pub struct ExpiringFile {
    account: String,
    expires: WallMillis,
    has_expired: bool,
}

/// A credential to replace.
pub(super) struct Old {
    pub status: Status,
    pub summary: String,
    pub fix: Fix,
}

/// After a cloud was replaced, the `replacement` check lists these instead.
pub(super) fn credentials(seen: &Observed) -> Vec<Finding> {
    if matches!(&seen.replacements, Some(Ok(known)) if !known.heights.is_empty()) {
        return Vec::new();
    }
    let mut check = Check::new("credentials");
    let old = old(&mut check, seen);
    list(&mut check, seen, old);
    check.or_passed("no old token, agent without a signing key or whole secret is declared")
}

/// Warns of access files that expire soon, or have. A cluster without such a file has no finding.
pub(super) fn access_files(seen: &Observed) -> Vec<Finding> {
    let mut check = Check::new("access-files");
    for ExpiringFile { account: id, expires, has_expired } in &seen.expiring_files {
        let verb = if *has_expired { "expired" } else { "expires" };
        let extend = Command::new("tercet account create").arg(id).words("--context-out FILE --expires 90d");
        check.add(
            Status::Warning,
            format!("the access file of account {id} {verb} at {}", expires.to_rfc3339()),
            Fix::new("delete the account, or extend its file as an administrator", seen.with_context(extend)),
        );
    }
    check.findings
}

pub(super) fn old(check: &mut Check, seen: &Observed) -> Vec<Old> {
    let mut old = Vec::from_iter(cluster_token(check, seen));
    match &seen.credentials {
        Ok(declared) => old.extend(tokens(seen, declared).into_iter().chain(keys_and_secrets(seen, declared))),
        Err(why) => check.unknown(seen, [("the accounts".to_owned(), why.clone())]),
    }
    old.into_iter().map(|(summary, fix)| Old { status: Status::Warning, summary, fix }).collect()
}

pub(super) fn list(check: &mut Check, seen: &Observed, old: Vec<Old>) {
    let more = old.len().saturating_sub(MAX_LISTED);
    for Old { status, summary, fix } in old.into_iter().take(MAX_LISTED) {
        check.add(status, summary, fix);
    }
    if more > 0 {
        let fix = Fix::new("replace those above, then", seen.tercet("doctor"));
        check.add(Status::Warning, count(more as u64, "more old credential"), fix);
    }
}

fn cluster_token(check: &mut Check, seen: &Observed) -> Option<(String, Fix)> {
    let answers = answered(check, seen, &seen.tokens);
    let tokens = || answers.iter().filter_map(|(node, status)| Some((*node, status.cluster_token?)));
    // Only remote nodes count, because the nodes of `tercetd up` share the administrator's folder.
    let is_remote = |node: &NodeId| seen.nodes().any(|line| line.id == *node && !is_local(seen, line));
    let holders: Vec<_> =
        tokens().filter(|(node, token)| token.on_disk && is_remote(node)).map(|(node, _)| node).collect();
    let unbound: Vec<_> = tokens().filter(|(_, token)| token.unbound).map(|(node, _)| node).collect();
    let summary = if !unbound.is_empty() {
        format!(
            "according to {}, the cluster token is an old one, which any cloud can use at the others",
            named(&unbound)
        )
    } else if !holders.is_empty() {
        format!("admin.token, which opens every cloud, is on the machine of {}", named(&holders))
    } else {
        return None;
    };
    Some((summary, rotate_cluster_token(seen)))
}

/// The next step of replacing the cluster token.
pub(super) fn rotate_cluster_token(seen: &Observed) -> Fix {
    let has = |file: &str| seen.config.as_ref().is_some_and(|config| config.with_file_name(file).exists());
    let step = match (has("admin.token.next"), has("admin.token.previous")) {
        (true, _) => "switch",
        (false, true) => "finish",
        (false, false) => "begin",
    };
    let how = "where the cluster was created, run this and do what it prints";
    Fix::new(how, seen.with_config(Command::new("tercetd rotate token").words(step)))
}

fn tokens(seen: &Observed, declared: &Declared) -> Vec<(String, Fix)> {
    let mut old = Vec::new();
    for (id, account) in &declared.accounts {
        let is_valid = |token: &Token| token.expires.0 == 0 || declared.now < token.expires;
        for (name, token) in account.named_tokens().filter(|(_, token)| is_valid(token) && !account.has_key_of(token)) {
            let summary =
                format!("token {} of account {id} is an old one, which any cloud can use at the others", shown(name));
            // An account chooses its tokens' names, so they must not become options or paths.
            let plain: String =
                name.chars().map(|char| if char.is_ascii_alphanumeric() { char } else { '-' }).collect();
            let successor =
                format!("{}{SUCCESSOR}", if plain.starts_with('-') { format!("token{plain}") } else { plain });
            let of_account = |words, token: &str| Command::new(words).arg(token).option("--account", id);
            let fix = if account.tokens.contains_key(&successor) {
                let revoke = seen.with_context(of_account("tercet token revoke", name));
                Fix::new(format!("once its users have the token {successor}"), revoke)
            } else {
                let days = token.expires.0.saturating_sub(declared.now.0).div_ceil(DAY_MS);
                let expires = (days > 0).then(|| format!("{days}d"));
                let create =
                    seen.with_context(of_account("tercet token create", &successor).options("--expires", expires));
                let to_file = Command::new(">").arg(format_args!("{id}-{successor}.token"));
                Fix::new(
                    "create its successor, and give that file to its users",
                    format!("(umask 077; {create} {to_file})"),
                )
            };
            old.push((summary, fix));
        }
    }
    old
}

/// Returns the findings on keys and secrets, in the order in which to fix them: a value is split into shares only once
/// every device has a key, and the clouds have theirs.
fn keys_and_secrets(seen: &Observed, declared: &Declared) -> Vec<(String, Fix)> {
    let agents = declared.keyless_agents.iter().filter_map(|agent| {
        let (tenant, name) = agent.split_once('/')?;
        let add = seen
            .with_context(Command::new("tercet agent create").arg(name).option("--tenant", tenant).words("--add-key"));
        let fix = Fix::new("upgrade its machine, run this, and copy the new key file there at once", add);
        Some((format!("agent {agent} has no signing key, so any cloud can speak for it"), fix))
    });
    let sealing = declared.lacks_sealing_keys.then(|| {
        let fix = Fix::new("with all three root keys", seen.tercet("secret reshare"));
        ("the clouds have no sealing keys, so no secret can be encrypted".to_owned(), fix)
    });
    let secrets = declared
        .whole_secrets
        .iter()
        .map(|secret| (format!("secret {secret} is stored whole, so every cloud knows it"), new_value(seen, secret)));
    agents.chain(sealing).chain(secrets).collect()
}

pub(super) fn new_value(seen: &Observed, secret: &str) -> Fix {
    let set = seen.with_context(Command::new("tercet secret set").arg(secret).words("--file FILE"));
    Fix::new("after the steps above, give it a new value", set)
}
