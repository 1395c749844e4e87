//! Tenants, accounts, roles, agents and secrets.

use super::Type::{Bool, Choice, Duration, Integer, List, Map, Name, Table, Text, Time};
use super::{Field, Kind, Scope, Spec, Transition};
use serde_json::{Value, json};
use tercet_core::accounts::{self, Account, Named};
use tercet_core::agents::{self, AgentDefinition, SigningSpec};
use tercet_core::confirmers::{self, ConfirmersSpec};
use tercet_core::leases::{ControlSpec, RoleSpec};
use tercet_core::register::tokens::{self, AuthenticationSpec};
use tercet_core::secrets::SecretSpec;
use tercet_core::tenants::{self, SeedSpec, TenantSpec};

pub const KINDS: &[Kind] = &[SEED, TENANT, ACCOUNT, CONFIRMERS, ROLE, ROLE_CONTROL, AGENT, SIGNING, SECRET];
pub const ADMINISTRATION: &[Kind] = &[AUTHENTICATION, ADMINISTRATORS];

const KEY: &str = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
const HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

const SEED: Kind = Kind::of::<SeedSpec>(
    tenants::SEED,
    Scope::Single(accounts::CLUSTER),
    "The secret from which the secrets of tenants derive. `tercet` creates it when it is needed.",
)
.fields(&[Field::new("secret", Text, "Its hash. Immutable.").generated().example(HASH)]);

const TENANT: Kind =
    Kind::of::<TenantSpec>("tenant", Scope::Cluster, "A namespace with its own events, keys and rights.")
        .fields(&[
            Field::new(
                "confirm",
                Choice(&["auto", "manual"]),
                "Whether a cloud votes by itself, or when its operator confirms.",
            )
            .default("auto"),
            Field::new("max_pending", Integer, "The most events that may wait for finality. 0 stops new events.")
                .default("100000"),
            Field::new("unsigned", Bool, "Accept events without a signature. Immutable.").default("false"),
            Field::new("keys", List(&Text), "The public keys that may sign its events.").generated().example(KEY),
            Field::new(
                "secret",
                Text,
                "The hash of the secret that salts its log entries, unless that derives from the seed. Immutable.",
            )
            .generated()
            .example(HASH),
        ])
        .normalize(unsigned_has_no_keys)
        .on_create("clouds begin to accept events of tenant {name}")
        .on_change(tenant_effects);

const ACCOUNT: Kind =
    Kind::of::<Account>(accounts::ACCOUNT, Scope::Cluster, "A person or program, with credentials and rights.")
        .fields(&[
            Field::new(
                "rights",
                Map(&Choice(&["viewer", "operator", "tenant-admin"])),
                "Its right in each tenant, in `*` for all, or on `queue:TENANT/NAME`, `role:TENANT/NAME` or `value:TENANT/PREFIX*`.",
            ),
            Field::new("keys", List(&Text), "The public keys that sign its changes.").generated().example(KEY),
            Field::new("tokens", Map(&Table(TOKEN)), "Its bearer tokens, by name. `tercet token create` adds one."),
        ])
        .normalize(lower_case_tenants)
        .on_delete("its keys and tokens stop working")
        .on_change(account_effects);

const TOKEN: &[Field] = &[
    Field::new("hash", Text, "The SHA-256 of the token. In an entry named key-of-HASH, the public key of that token.")
        .required()
        .example(HASH),
    Field::new("expires", Time, "When it stops working. Without it, the token works until it is revoked."),
];

const CONFIRMERS: Kind = Kind::of::<ConfirmersSpec>(
    confirmers::CONFIRMERS,
    Scope::Tenant,
    "The accounts that alone decide a manual tenant's events at one cloud. Name it TENANT/CLOUD, and declare the first with its tenant.",
)
.fields(&[Field::new("accounts", List(&Name), "Any one of them decides. Each needs the viewer right in the tenant, and no more.")])
.on_delete("nobody decides the tenant's events at that cloud")
.on_change(confirmers_effects);

const ROLE: Kind = Kind::of::<RoleSpec>("role", Scope::Tenant, "A leader election with fencing tokens.")
    .fields(&[
        Field::new("scope", Name, "The clouds that grant it: global, strict or cloud:NAME. Immutable.")
            .default("global"),
        Field::new("lease", Duration, "How long a holder may act without renewing. Immutable.").default("3s"),
        Field::new("ledger", Name, "An unsigned tenant in which each change of holder becomes an event."),
    ])
    .on_create("candidates can ask for it")
    .on_delete("it is no longer granted; the current holder keeps it until the lease expires");

const ROLE_CONTROL: Kind = Kind::of::<ControlSpec>(
    "role-control",
    Scope::Tenant,
    "The freeze and the preferred holder of the role of the same name. `tercet role` writes it.",
)
.fields(&[
    Field::new("frozen", Bool, "Only the last holder may have the role.").default("false"),
    Field::new("preferred", Text, "The candidate that gets the first chance at a free role.").example("web-1"),
])
.on_delete("the role is thawed, and prefers nobody");

const AGENT: Kind =
    Kind::of::<AgentDefinition>("agent", Scope::Tenant, "A process that reports its health, and may hold roles.")
        .fields(&[
            Field::new("weight", Integer, "Among equal candidates, the one with the higher weight leads.").default("1"),
            Field::new("witness", Bool, "It reports, but never leads.").default("false"),
            Field::new("stale", Duration, "After this time without a report it is no candidate.").default("20s"),
            Field::new("secret", Text, "The hash of its HMAC secret, which every cloud knows.")
                .generated()
                .example(HASH),
            Field::new("key", Text, "The public key that verifies its signatures.").generated().example(KEY),
        ])
        .on_create("agent {name} may report, and lead roles")
        .on_delete("agent {name} can no longer report or lead roles");

const SIGNING: Kind = Kind::of::<SigningSpec>(
    agents::SIGNING,
    Scope::Tenant,
    "An agent that signs its reports, so that its HMAC is refused.",
)
.fields(&[Field::new("key", Text, "The key that two clouds saw it use.").required().example(KEY)])
.by_clouds();

const SECRET: Kind = Kind::of::<SecretSpec>(
    "secret",
    Scope::Tenant,
    "A credential of services. No file holds one: use `tercet secret set NAME --file -`.",
)
.fields(super::sealing::VALUE)
.loses(secret_losses);

const AUTHENTICATION: Kind = Kind::of::<AuthenticationSpec>(
    tokens::AUTHENTICATION,
    Scope::Single(accounts::CLUSTER),
    "Which tokens the clouds accept.",
)
.fields(&[Field::new(
    "refuse_unbound_tokens",
    Bool,
    "Whether old tokens are refused too. With false, even a token that is sent itself is accepted.",
)
.default("false")])
.on_delete("the clouds accept old tokens, but no other token that is sent itself")
.on_change(authentication_effects);

const ADMINISTRATORS: Kind =
    Kind::of::<Named>(accounts::ADMINISTRATORS, Scope::Single(accounts::CLUSTER), "The cluster administrators.")
        .fields(&[Field::new("accounts", List(&Name), "The accounts that may change everything.").required()])
        .on_change(administrators_effects);

fn unsigned_has_no_keys(spec: &mut Spec) {
    if spec.get("unsigned") == Some(&Value::Bool(true)) {
        spec.entry("keys").or_insert_with(|| json!([]));
    }
}

/// Two spellings of one tenant are left for the register to refuse.
fn lower_case_tenants(spec: &mut Spec) {
    let Some(Value::Object(rights)) = spec.get_mut("rights") else { return };
    // The names of values are case-sensitive.
    let lower = |target: &str| {
        let (tenant, name) = target.split_at(target.find('/').unwrap_or(target.len()));
        tenant.to_lowercase() + name
    };
    let lower: Spec = rights.iter().map(|(target, right)| (lower(target), right.clone())).collect();
    if lower.len() == rights.len() {
        *rights = lower;
    }
}

fn secret_losses(change: &Transition<'_>) -> Vec<String> {
    let loss = "every cloud erases all of its values; this cannot be undone";
    Vec::from_iter(change.before.filter(|_| change.after.is_none()).map(|_| loss.into()))
}

fn tenant_effects(change: &Transition<'_>) -> Vec<String> {
    let closed = change.updated("maxPending").filter(|most| most.as_u64() == Some(0));
    let votes = change.updated("confirm").map(|confirm| match confirm.as_str() {
        Some("manual") => "each cloud votes on its events only when its operator confirms them",
        _ => "each cloud votes on its events on its own",
    });
    closed.map(|_| "clouds accept no more of its events").into_iter().chain(votes).map(String::from).collect()
}

fn account_effects(change: &Transition<'_>) -> Vec<String> {
    if change.after.is_none() {
        return Vec::new();
    }
    let keys = change.removed("keys").into_iter().map(|key| format!("key {key} stops working"));
    let tokens = change.removed("tokens").into_iter().filter_map(|name| {
        let Some(hash) = accounts::token_of_key_entry(&name) else {
            return Some(format!("token {name} stops working"));
        };
        let (kept, _) = change.after?.get("tokens")?.as_object()?.iter().find(|(_, it)| it["hash"] == json!(hash))?;
        Some(format!("token {kept} loses its public key, and stops working with current clients"))
    });
    keys.chain(tokens).collect()
}

fn confirmers_effects(change: &Transition<'_>) -> Vec<String> {
    let added = change.added("accounts").into_iter().map(|name| format!("{name} confirms and rejects events there"));
    let removed = change.removed("accounts").into_iter();
    added.chain(removed.map(|name| format!("{name} no longer decides, once that cloud has the change"))).collect()
}

fn authentication_effects(change: &Transition<'_>) -> Vec<String> {
    let refuses = change.after.is_some_and(|spec| spec.get("refuseUnboundTokens") == Some(&Value::Bool(true)));
    let effect = "the old tokens that `tercet doctor` lists stop working, and so do programs that send a token itself";
    let effect = if refuses { effect } else { "the clouds accept unbound tokens again" };
    change.after.map(|_| effect.to_owned()).into_iter().collect()
}

fn administrators_effects(change: &Transition<'_>) -> Vec<String> {
    let added = change.added("accounts").into_iter();
    let added = added.map(|name| format!("{name} becomes an administrator, once every cloud has seen the change"));
    let removed = change.removed("accounts").into_iter().map(|name| format!("{name} is no longer an administrator"));
    added.chain(removed).collect()
}
