//! Names the token of a request, also if it is revoked or has expired. It grants nothing: `tokens.rs` authenticates.

use crate::Context;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Mutex;
use tercet_core::accounts::{self, ACCOUNT, Account, AccountId};
use tercet_core::declared::ObjectId;
use tercet_core::ids::Hash;
use tercet_core::records::{Fatal, Records};
use tercet_core::register;
use tercet_core::register::roots::Pass;
use tercet_core::register::tokens::BoundValue;
use tercet_core::wire::sha256;
use tercetd_host::mutex::lock;

/// The most bearer values whose identity is remembered.
const MAX_KNOWN: usize = 16_384;
/// How many versions of an account are searched for the name of a revoked token.
const MAX_VERSIONS: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Identity {
    account: Option<AccountId>,
    /// The token's name in its account. Without an account, it is `cluster` or `root-keys`.
    token: Option<String>,
}

/// Identities by the hash of a bearer value, so that a busy client costs no further read of the state.
#[derive(Default)]
pub struct Identities(Mutex<BTreeMap<Hash, Identity>>);

pub fn of(context: &Context, bearer: &str) -> Option<Identity> {
    let hash = sha256(bearer.as_bytes());
    if let Some(known) = lock(&context.identities.0).get(&hash) {
        return Some(known.clone());
    }

    let identity = find(context, bearer, hash)?;
    let mut known = lock(&context.identities.0);
    if known.len() >= MAX_KNOWN {
        known.clear();
    }
    known.insert(hash, identity.clone());
    Some(identity)
}

fn find(context: &Context, bearer: &str, hash: Hash) -> Option<Identity> {
    let without_account = |name: &str| Identity { account: None, token: Some(name.into()) };
    let members = context.api.federation.members();
    if let Some(pass) = Pass::read(bearer) {
        let (roots, now) = (members.roots(), context.api.env.wall.now());
        let opens = pass.opens_at(&context.cloud, members.replacements(), &roots, now);
        return opens.then(|| without_account("root-keys"));
    }

    let value = BoundValue::read(bearer);
    let identity = match crate::tokens::cluster_token(context, bearer) {
        Some(_) => without_account("cluster"),
        None => {
            let shown = value.as_ref().map_or(hash.0, |value| *value.key());
            context.api.replica.read(|view| holder(view.records, &shown)).ok()??
        }
    };

    // A token's public key is no secret, so without its signature anybody could put that account into the log.
    let is_signed = |value: BoundValue| {
        (0..=members.replacements()).any(|replacements| value.is_valid_at(&context.fed, &context.cloud, replacements))
    };
    value.is_none_or(is_signed).then_some(identity)
}

/// The account that has or had the token with this hash or public key.
fn holder(records: &dyn Records, shown: &[u8; 32]) -> Result<Option<Identity>, Fatal> {
    let Some(id) = accounts::last_owner_of_token(records, shown)? else { return Ok(None) };

    let name_in = |spec: Vec<u8>| {
        let account: Account = serde_json::from_slice(&spec).ok()?;
        let hash = account.token_with_key(shown).unwrap_or(Hash(*shown));
        account.named_tokens().find(|(_, token)| token.hash == hash).map(|(name, _)| name.clone())
    };
    let versions = register::history(records, &ObjectId::new(ACCOUNT, id.as_str()), MAX_VERSIONS)?;
    let token = versions.into_iter().filter_map(|version| version.spec).find_map(name_in);
    Ok(Some(Identity { account: Some(id), token }))
}
