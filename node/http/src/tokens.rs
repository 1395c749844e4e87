//! Authenticates a request's bearer value: a value bound to this cloud, a root pass, or an unbound token.
//!
//! A cloud that receives a token itself can use it at the other clouds. So this node raises an alert when it receives one that could have
//! been bound, and refuses all of them if the `authentication` object says so.
//!
//! Bound values and passes also name how often the cloud has been replaced, so a successor refuses those that its predecessor received.

use super::Context;
use super::error::Problem;
use super::rights::Caller;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_core::accounts::{self, Account, AccountId};
use tercet_core::alerts::Severity;
use tercet_core::ids::Hash;
use tercet_core::mutant;
use tercet_core::quote::{Command, shown};
use tercet_core::records::{Fatal, Records};
use tercet_core::register::roots::Pass;
use tercet_core::register::tokens::{AuthenticationSpec, BoundValue, PREFIX};
use tercet_core::time::WallMillis;
use tercet_core::wire::sha256;
use tercetd_host::mutex::lock;
use tercetd_raft::{Agreed, Replica};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// The most bound values whose verification is remembered.
const MAX_VERIFIED: usize = 16_384;
/// The most alerts about exposed tokens, in all and for one account. They leave room for the node's other alerts.
const MAX_EXPOSED: usize = 64;
const MAX_EXPOSED_OF_ACCOUNT: usize = 4;
/// How often an exposed token is checked for its revocation.
const RECHECK: Duration = Duration::from_secs(1);
const EXPOSED: &str = "exposed";

const UNKNOWN: &str = "the token is unknown, revoked or expired; use the token from the context's token_file, or get a new one with \
                       `tercet token create`";
const UNBOUND: &str = "this cluster refuses unbound tokens; send the value that `tercet token show --cloud CLOUD` prints, or use a current \
                       client. Replace an old token with `tercet token create`, or get one with `tercet account recover`";

/// The caller, or why the request is unauthenticated.
pub type Authenticated = Result<Caller, String>;

pub struct Tokens {
    /// The hashes of bound values with a valid signature, each with its number of replacements. Whether their tokens are
    /// still valid is checked for each request.
    verified: Mutex<BTreeSet<(Hash, u32)>>,
    /// `refuse_unbound_tokens`, if it is declared. It is read again when the register has changed.
    refuses_unbound: Mutex<(watch::Receiver<Agreed>, Option<bool>)>,
    exposed: Mutex<BTreeMap<Hash, Exposed>>,
}

/// A token that this node has received unbound.
struct Exposed {
    /// `None` for the cluster token.
    account: Option<AccountId>,
    /// Resolves the alert once the token no longer works.
    watching: AbortOnDropHandle<()>,
}

/// A valid token of an account.
struct Held {
    hash: Hash,
    name: String,
    id: AccountId,
    account: Account,
    administrates: bool,
}

pub fn authenticate(context: &Context, bearer: &str) -> Result<Authenticated, Problem> {
    authenticate_for(context, bearer, context.api.federation.members().replacements())
}

/// The caller, if the bearer value was made for a predecessor of this cloud. That predecessor may be the sender.
pub fn authenticate_for_predecessor(context: &Context, bearer: &str) -> Result<Option<Caller>, Problem> {
    for replacements in 0..context.api.federation.members().replacements() {
        if let Ok(caller) = authenticate_for(context, bearer, replacements)? {
            return Ok(Some(caller));
        }
    }
    Ok(None)
}

fn authenticate_for(context: &Context, bearer: &str, replacements: u32) -> Result<Authenticated, Problem> {
    if let Some(value) = BoundValue::read(bearer) {
        return of_bound(context, &value, bearer, replacements);
    }
    let (hash, now) = (sha256(bearer.as_bytes()), context.api.env.wall.now());
    let caller = if context.admin_tokens.accepts(&hash) {
        raise_alert(context, bearer, hash, None);
        Caller::Administrator(hash)
    } else if let Some(pass) = Pass::read(bearer) {
        let roots = context.api.federation.members().roots();
        let opens = pass.opens_at(&context.cloud, replacements, &roots, now);
        return Ok(if opens { Ok(Caller::Administrator(hash)) } else { Err(UNKNOWN.into()) });
    } else if let Some(held) = Held::by_hash(&context.api.replica, &hash, now)? {
        raise_alert(context, bearer, hash, Some(&held));
        held.caller()
    } else {
        return Ok(Err(UNKNOWN.into()));
    };

    // An old token has no bound values, so only the setting refuses it.
    let is_refused = context.tokens.refuses_unbound(&context.api.replica)?.unwrap_or(bearer.starts_with(PREFIX));
    Ok(if is_refused { Err(UNBOUND.into()) } else { Ok(caller) })
}

/// Returns the hash of the cluster token, if an authenticated bearer value belongs to that token. An account may list
/// the same hash, so the hash in a [`Caller`] is not enough to decide this.
pub fn cluster_token(context: &Context, bearer: &str) -> Option<Hash> {
    match BoundValue::read(bearer) {
        Some(value) => context.admin_tokens.with_key(value.key()),
        None => Some(sha256(bearer.as_bytes())).filter(|hash| context.admin_tokens.accepts(hash)),
    }
}

fn of_bound(context: &Context, value: &BoundValue, bearer: &str, replacements: u32) -> Result<Authenticated, Problem> {
    let own = &context.cloud;
    if value.cloud() != own {
        return Ok(Err(format!(
            "this value is bound to cloud {}, and this node belongs to {own}; `{}` prints the right one",
            value.cloud(),
            Command::new("tercet token show").option("--cloud", own)
        )));
    }
    let caller = match context.admin_tokens.with_key(value.key()) {
        Some(hash) => Some(Caller::Administrator(hash)),
        None => Held::by_key(&context.api.replica, value.key(), context.api.env.wall.now())?.map(Held::caller),
    };
    Ok(caller.filter(|_| is_signed(context, value, bearer, replacements)).ok_or_else(|| UNKNOWN.into()))
}

fn is_signed(context: &Context, value: &BoundValue, bearer: &str, replacements: u32) -> bool {
    let entry = (sha256(bearer.as_bytes()), replacements);
    if lock(&context.tokens.verified).contains(&entry) {
        return true;
    }
    if !value.is_valid_at(&context.fed, &context.cloud, replacements) && !mutant!(BoundValueNotVerified) {
        return false;
    }
    let mut verified = lock(&context.tokens.verified);
    if verified.len() >= MAX_VERIFIED {
        verified.clear();
    }
    verified.insert(entry);
    true
}

/// Raises an alert that lasts until the token no longer works. An old token has no bound values to send instead; `tercet doctor` lists those.
fn raise_alert(context: &Context, bearer: &str, hash: Hash, held: Option<&Held>) {
    if !bearer.starts_with(PREFIX) {
        return;
    }
    let account = held.map(|held| held.id.clone());
    let mut exposed = lock(&context.tokens.exposed);
    exposed.retain(|_, it| !it.watching.is_finished());
    let is_full = exposed.len() >= MAX_EXPOSED
        || exposed.values().filter(|it| it.account == account).count() >= MAX_EXPOSED_OF_ACCOUNT;
    if is_full || exposed.contains_key(&hash) {
        return;
    }
    let (subject, token, replace) = match held {
        // A slash would make it a tenant's alert.
        Some(Held { id, name, .. }) => (
            format!("token.{id}.{}", name.replace('/', "-")),
            format!("token {} of account {id}", shown(name)),
            "`tercet token create` and `tercet token revoke`",
        ),
        None => ("token.cluster".to_owned(), "the cluster token".to_owned(), "`tercetd rotate token`"),
    };
    let message = format!(
        "a client sent {token} itself, so any cloud that received it can use it at the others. Upgrade that client, or give it the \
         value of `tercet token show --cloud CLOUD`; then replace the token with {replace}"
    );
    let (replica, wall, admin_tokens) =
        (context.api.replica.clone(), context.api.env.wall.clone(), context.admin_tokens.clone());
    replica.local_alerts().raise(&subject, EXPOSED, Severity::Medium, message);
    let watching = tokio::spawn(async move {
        while admin_tokens.accepts(&hash) || !matches!(Held::by_hash(&replica, &hash, wall.now()), Ok(None)) {
            tokio::time::sleep(RECHECK).await;
        }
        replica.local_alerts().clear(&subject, EXPOSED);
    });
    exposed.insert(hash, Exposed { account, watching: AbortOnDropHandle::new(watching) });
}

impl Tokens {
    pub fn new(replica: &Replica) -> Self {
        let mut agreed = replica.agreed();
        agreed.mark_changed();
        Self { verified: Mutex::default(), refuses_unbound: Mutex::new((agreed, None)), exposed: Mutex::default() }
    }

    pub fn refuses_unbound(&self, replica: &Replica) -> Result<Option<bool>, Problem> {
        let (agreed, refuses) = &mut *lock(&self.refuses_unbound);
        if agreed.has_changed().unwrap_or(true) {
            agreed.mark_unchanged();
            let read = replica.read(|view| AuthenticationSpec::current(view.records));
            *refuses = read.inspect_err(|_| agreed.mark_changed())?.map(|spec| spec.refuse_unbound_tokens);
        }
        Ok(*refuses)
    }
}

impl Held {
    fn by_hash(replica: &Replica, hash: &Hash, now: WallMillis) -> Result<Option<Self>, Problem> {
        Self::find(replica, now, |records| {
            Ok(accounts::by_token(records, hash)?.map(|(id, account)| (*hash, id, account)))
        })
    }

    fn by_key(replica: &Replica, key: &[u8; 32], now: WallMillis) -> Result<Option<Self>, Problem> {
        Self::find(replica, now, |records| accounts::by_token_key(records, key))
    }

    fn find(
        replica: &Replica,
        now: WallMillis,
        look_up: impl Fn(&dyn Records) -> Result<Option<(Hash, AccountId, Account)>, Fatal>,
    ) -> Result<Option<Self>, Problem> {
        Ok(replica.read(|view| {
            let Some((hash, id, account)) = look_up(view.records)? else { return Ok(None) };
            let administrates =
                accounts::administrators(view.records)?.at(view.state.register().sealed()).contains(&id);
            // The entry of a token's public key never expires, so it must not count as a token.
            let token = account.named_tokens().find(|(_, token)| token.hash == hash);
            let name =
                token.filter(|(_, token)| token.expires.0 == 0 || now < token.expires).map(|(name, _)| name.clone());
            Ok(name.map(|name| Self { hash, name, id, account, administrates }))
        })?)
    }

    fn caller(self) -> Caller {
        match self.administrates {
            true => Caller::Administrator(self.hash),
            false => Caller::Account(Arc::new((self.id, self.account))),
        }
    }
}
