//! Authorization (RBAC). The cluster's token may do anything, and so may a pass signed by root keys. An account's token has the rights
//! that the register gives the account. Each route declares its [`Access`] beside its handler, in `routes!`.
//!
//! Rights are checked before a handler runs, so a refusal does not reveal whether a tenant or an object exists.

use super::Context;
use super::error::Problem;
use axum::extract::{FromRequestParts, MatchedPath, Query, RawPathParams, Request};
use axum::http::Method;
use axum::http::request::Parts;
use std::collections::BTreeMap;
use std::sync::Arc;
use tercet_api::values::{SQS_ATTRIBUTES, SQS_TAGS};
use tercet_core::accounts::{self, ACCOUNT, ADMINISTRATORS, Account, AccountId, Right};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{EventKey, Hash, TenantId};
use tercet_core::queues::{HOME, QUEUE, QUEUE_POLICY, QueueName};
use tercet_core::register;
use tercet_core::rejection::Code;
use tercet_core::services::{Device, kind};
use tercet_core::tenants::SEED;
use tercet_core::values::VALUE;

/// The authenticated sender of a request.
#[derive(Debug, Clone)]
pub enum Caller {
    /// A holder of the cluster token, or an administrator. The hash identifies the token that was used.
    Administrator(Hash),
    Account(Arc<(AccountId, Account)>),
}

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Anyone, without a token.
    Public,
    /// Any account. The handler shows and changes only what the [`Caller`]'s rights allow.
    Account,
    /// Accounts with at least this right in the `{tenant}` of the path, or on the queue, the role or the values that the request names.
    Viewer,
    Operator,
    TenantAdmin,
    /// Viewers of the tenant in `?tenant=`; without that parameter, administrators.
    QueryViewer,
    /// Like `QueryViewer`. Without `?tenant=` and `?lease=`, any account: the handler then lists only what the [`Caller`] may see.
    LeaderViewer,
}

/// The query parameters that authorization reads. The handler checks the others.
#[derive(serde::Deserialize)]
struct TenantSearch {
    tenant: Option<TenantId>,
    lease: Option<String>,
}

#[derive(serde::Deserialize)]
struct PartSearch {
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    source: String,
}

/// The kind of state that a route's answer contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shows {
    /// State that the clouds share. A read is marked as stale while this node may be behind.
    SharedState,
    /// Only what this node or cloud knows by itself, which is never stale.
    LocalState,
    /// The outcome of a change. It is shared state, and the request briefly outlives its token, which that change may have revoked.
    ChangeOutcome,
}

/// The properties that a route declares in `routes!`.
#[derive(Debug, Clone, Copy)]
pub struct Rule {
    pub access: Access,
    pub shows: Shows,
}

/// The rule of each route, by path pattern and method.
#[derive(Clone, Default)]
pub struct Policy(BTreeMap<String, Vec<(Method, Rule)>>);

impl Policy {
    pub fn add(&mut self, method: Method, route: &str, rule: Rule) {
        let is_for_tenant = matches!(rule.access, Access::Viewer | Access::Operator | Access::TenantAdmin);
        assert_eq!(is_for_tenant, route.contains("{tenant}"), "{route}: a right in a tenant goes with `{{tenant}}`");
        self.0.entry(route.to_owned()).or_default().push((method, rule));
    }

    pub fn merge(&mut self, other: Self) {
        for (route, methods) in other.0 {
            self.0.entry(route).or_default().extend(methods);
        }
    }

    pub fn rule(&self, method: &Method, route: &str) -> Option<Rule> {
        // The router answers HEAD with the handler of GET.
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.0.get(route)?.iter().find(|(served, _)| served == method).map(|(_, rule)| *rule)
    }

    /// What the answer to this request shows; `None` if no handler serves it.
    pub fn shows(&self, request: &Request) -> Option<Shows> {
        Some(self.rule(request.method(), request.extensions().get::<MatchedPath>()?.as_str())?.shows)
    }

    /// The rights that this request needs; `None` if it needs no token.
    pub async fn demand(&self, parts: &mut Parts) -> Option<Demand> {
        let declared = parts.extensions.get::<MatchedPath>().and_then(|route| self.rule(&parts.method, route.as_str()));
        let right = match declared.map(|rule| rule.access) {
            // No handler runs for an unknown route or method. Under `/v1` even that error needs a token.
            None => return (parts.uri.path().split('/').nth(1) == Some("v1")).then_some(Demand::Account),
            Some(Access::Public) => return None,
            Some(Access::Account) => return Some(Demand::Account),
            Some(access @ (Access::QueryViewer | Access::LeaderViewer)) => {
                let search = Query::<TenantSearch>::try_from_uri(&parts.uri).ok().map(|search| search.0);
                if access == Access::LeaderViewer && matches!(search, Some(TenantSearch { tenant: None, lease: None }))
                {
                    return Some(Demand::Account);
                }
                if access == Access::LeaderViewer
                    && let Some(TenantSearch { tenant: Some(tenant), lease: Some(role) }) = &search
                {
                    return Some(Demand::Object(ObjectId::new("role", format!("{tenant}/{role}")), Right::Viewer));
                }
                let tenant = search.and_then(|search| search.tenant);
                return Some(tenant.map_or(Demand::AllTenants, |tenant| Demand::Tenant(tenant, Right::Viewer)));
            }
            Some(Access::Viewer) => Right::Viewer,
            Some(Access::Operator) => Right::Operator,
            Some(Access::TenantAdmin) => Right::TenantAdmin,
        };
        let params = RawPathParams::from_request_parts(parts, &()).await;
        let param = |wanted: &str| params.iter().flatten().find(|(name, _)| *name == wanted).map(|(_, value)| value);
        // The handler refuses an invalid tenant name.
        let Some(tenant) = param("tenant").and_then(|name| TenantId::new(name).ok()) else {
            return Some(Demand::Account);
        };
        let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
        let below = Vec::from_iter(route.strip_prefix("/v1/tenants/{tenant}/").unwrap_or_default().split('/'));
        let object = |kind: &str, name: &str| Demand::Object(ObjectId::new(kind, format!("{tenant}/{name}")), right);
        let search = || Query::<PartSearch>::try_from_uri(&parts.uri).ok();
        let narrow = match below[..] {
            _ if right > Right::Operator => None,
            ["roles" | "leases", "{name}", ..] => param("name").map(|name| object("role", name)),
            // A right that covers the prefix covers every name that begins with it.
            ["values"] => search().map(|it| object(VALUE, &it.prefix)),
            // A client verifies the messages of a global-quorum queue by their certificates.
            ["events", "{id}", "certificate"] => search()
                .and_then(|it| QueueName::of_event(&tenant, &EventKey::new(it.0.source, param("id")?).ok()?))
                .map(|name| object(QUEUE, name.queue.as_str())),
            _ if route.starts_with("/v1/queues/") => param("queue").map(|name| object(QUEUE, name)),
            _ => None,
        };
        Some(narrow.unwrap_or(Demand::Tenant(tenant, right)))
    }
}

/// The rights that one request needs for as long as it is open.
#[derive(Debug)]
pub enum Demand {
    Account,
    Tenant(TenantId, Right),
    /// The viewer or operator right on an object, or in its tenant.
    Object(ObjectId, Right),
    AllTenants,
}

impl Caller {
    /// Refuses every account but an administrator. `what` completes "only a cluster administrator may".
    pub fn expect_administrator(&self, what: &str) -> Result<(), Problem> {
        match self {
            Self::Administrator(_) => Ok(()),
            Self::Account(_) => Err(Problem::new(Code::Forbidden, format!("only a cluster administrator may {what}"))),
        }
    }

    /// Authenticates a token. Returns `None` if it is unknown or has expired.
    pub fn of(context: &Context, token: &str) -> Result<Option<Self>, Problem> {
        Ok(super::tokens::authenticate(context, token)?.ok())
    }

    /// Refuses a request that needs more than this caller's rights.
    pub fn check(&self, demand: &Demand) -> Result<(), Problem> {
        let Self::Account(known) = self else { return Ok(()) };
        let lacking = match demand {
            Demand::Account => return Ok(()),
            Demand::Tenant(tenant, right) if self.may(tenant, *right) => return Ok(()),
            Demand::Object(id, right) if self.may_on(id, *right) => return Ok(()),
            Demand::Tenant(tenant, _) if tenant.is_reserved() => {
                return self.expect_administrator(&format!("use the tenant {tenant}, which holds Tercet's own events"));
            }
            Demand::Object(_, Right::Viewer) => "the viewer right on that tenant, or on that part of it",
            Demand::Object(..) => "the operator right on that tenant, or on that part of it",
            Demand::Tenant(_, Right::Viewer) => "the viewer right on that tenant",
            Demand::Tenant(_, Right::Operator) => "the operator right on that tenant",
            Demand::Tenant(_, Right::TenantAdmin) => "the tenant-admin right on that tenant",
            Demand::AllTenants => "the right to read all tenants (name one, as in ?tenant=shop)",
        };
        let detail = format!("account {} lacks {lacking}; `tercet whoami` lists its rights", known.0);
        Err(Problem::new(Code::Forbidden, detail))
    }

    /// Whether the caller has this right in a tenant. Only administrators have rights in Tercet's reserved tenants.
    pub fn may(&self, tenant: &TenantId, right: Right) -> bool {
        match self {
            Self::Administrator(_) => true,
            Self::Account(known) => !tenant.is_reserved() && known.1.right(tenant) >= Some(right),
        }
    }

    /// Whether the caller has this right on an object of a tenant, or in that whole tenant.
    pub fn may_on(&self, id: &ObjectId, right: Right) -> bool {
        let Self::Account(known) = self else { return true };
        id.in_tenant().is_ok_and(|(tenant, _)| !tenant.is_reserved()) && known.1.right_on(id) >= Some(right)
    }

    /// The account whose token the caller used, for recording in histories; `None` if the token belongs to no account.
    pub fn account(&self, context: &Context) -> Result<Option<AccountId>, Problem> {
        match self {
            Self::Account(known) => Ok(Some(known.0.clone())),
            Self::Administrator(hash) => {
                let known = context.api.replica.read(|view| accounts::by_token(view.records, hash))?;
                Ok(known.map(|(id, _)| id))
            }
        }
    }

    /// Whether the caller may read an object. An account may read its tenants' objects, itself, the list of
    /// administrators, the seed's hash, and the hardware roots.
    pub fn sees(&self, id: &ObjectId) -> bool {
        let Self::Account(known) = self else { return true };
        match id.kind.as_str() {
            ADMINISTRATORS | SEED | kind::HARDWARE_ROOT => true,
            ACCOUNT => id.name == known.0.as_str(),
            "tenant" => TenantId::new(&id.name).is_ok_and(|tenant| self.may(&tenant, Right::Viewer)),
            _ => self.may_on(id, Right::Viewer) || queue_of(id).is_some_and(|it| self.may_on(&it, Right::Viewer)),
        }
    }

    /// A device's facts as this caller may read them. Its cost is for administrators, and others get 0.
    pub fn device_facts(&self, device: &Device) -> Device {
        let cost_milli = if matches!(self, Self::Administrator(_)) { device.cost_milli } else { 0 };
        Device { cost_milli, ..device.clone() }
    }

    /// Whether this is the device that its account is enrolled for, or that device's attestation.
    pub fn is_enrolled(&self, context: &Context, id: &ObjectId) -> Result<bool, Problem> {
        let (Self::Account(known), kind::DEVICE | kind::ATTESTATION) = (self, id.kind.as_str()) else {
            return Ok(false);
        };
        let enrolment = ObjectId::new(kind::ENROLMENT, &id.name);
        Ok(context.api.replica.read(|view| register::delegates(view.records, &enrolment, &known.0))?)
    }
}

/// The queue that an object describes.
fn queue_of(id: &ObjectId) -> Option<ObjectId> {
    let (tenant, name) = id.in_tenant().ok()?;
    let queue = match id.kind.as_str() {
        HOME | QUEUE_POLICY => name,
        VALUE => name.strip_prefix(SQS_ATTRIBUTES).or(name.strip_prefix(SQS_TAGS))?,
        _ => return None,
    };
    Some(ObjectId::new(QUEUE, format!("{tenant}/{queue}")))
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let known = parts.extensions.get::<Self>().cloned();
        known.ok_or_else(|| Problem::new(Code::Unauthenticated, "this route needs a token"))
    }
}
