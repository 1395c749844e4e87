//! Finds credentials in a service's `env`, which is public and permanent.

use super::Edit;
use crate::connection::client::Client;
use serde_json::Value;
use tercet_api::kinds::Spec;
use tercet_api::objects::MAX_OBJECTS;

/// A variable whose name ends in one of these usually holds a credential. `PASSWORD_FILE` and `TOKEN_TTL` do not.
const ENDINGS: [&str; 13] = [
    "PASSWORD",
    "PASSWD",
    "PASSPHRASE",
    "_PASS",
    "_PWD",
    "SECRET",
    "TOKEN",
    "CREDENTIALS",
    "APIKEY",
    "API_KEY",
    "ACCESS_KEY",
    "SECRET_KEY",
    "PRIVATE_KEY",
];

impl Client {
    /// One clause for each credential that this edit would publish. None quotes a value.
    pub(super) async fn exposed_credentials(&self, edit: &Edit) -> Vec<String> {
        let looks_secret = |entry: &&str| entry.split_once('=').is_some_and(|(name, value)| is_credential(name, value));
        let mut added = Vec::from_iter(edit.after.iter().flat_map(env).filter(looks_secret));

        // What an earlier version had is public already, so a rollback passes.
        if !added.is_empty() && edit.before.is_some() {
            let versions = self.agreed_history(&edit.id, MAX_OBJECTS).await;
            let earlier = versions.iter().flat_map(|all| all.iter()).filter_map(|it| it.spec.as_ref()?.as_object());
            let public = Vec::from_iter(earlier.flat_map(env));
            added.retain(|entry| !public.contains(entry));
        }

        let clause = |(name, _)| {
            format!(
                "{name} in env looks like a credential, and every viewer of the tenant can read env for ever; store it with \
                 `tercet secret set` and name it in `secrets`"
            )
        };
        added.into_iter().filter_map(|entry| entry.split_once('=')).map(clause).collect()
    }
}

fn env(spec: &Spec) -> impl Iterator<Item = &str> {
    spec.get("env").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn is_credential(name: &str, value: &str) -> bool {
    let name = format!("_{}", name.to_ascii_uppercase());
    let is_setting = ["", "true", "false", "yes", "no", "0", "1"].iter().any(|it| value.eq_ignore_ascii_case(it));
    let authority = value.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let password = authority.and_then(|it| it.rsplit_once('@')?.0.split_once(':')).map(|(_, password)| password);
    let is_named = ENDINGS.iter().any(|ending| name.ends_with(ending)) && !is_setting && !value.starts_with('/');
    is_named || password.is_some_and(|password| !password.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_noticed_and_settings_about_them_are_not() {
        let judge = |entry: &str| entry.split_once('=').is_some_and(|(name, value)| is_credential(name, value));
        for entry in ["DB_PASSWORD=hunter2", "pass=x", "AWS_SECRET_ACCESS_KEY=abc", "DB_URL=postgres://u:p@db/shop"] {
            assert!(judge(entry), "{entry}");
        }
        for entry in [
            "DB_PASSWORD_FILE=/run/secrets/db",
            "GOOGLE_APPLICATION_CREDENTIALS=/run/key.json",
            "ALLOW_EMPTY_PASSWORD=yes",
            "TOKEN_TTL=60",
            "BYPASS=cache",
            "DB_URL=postgres://u@db:5432/a:b@c",
        ] {
            assert!(!judge(entry), "{entry}");
        }
    }
}
