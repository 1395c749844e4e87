//! Active alerts, both agreed and local, with their acknowledgements and silences.

use super::metrics::Number;
use super::objects::AfterSearch;
use crate::federation::{LOG_REJECTED, UNREACHABLE};
use crate::fleet::spec;
use crate::http::Context;
use crate::http::error::Problem;
use crate::http::request::Search;
use crate::http::rights::Caller;
use crate::http::routes::{Routes, routes};
use crate::local_alerts::LocalAlert;
use axum::Json;
use axum::extract::State;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use tercet_api::alerts::{Alert, Alerts};
use tercet_core::alerts::{
    self, ACKNOWLEDGEMENT, ALERT, AcknowledgementSpec, AlertSpec, SILENCE, Severity, SilenceSpec,
};
use tercet_core::declared::ObjectId;
use tercet_core::records::{Broken, Records};
use tercet_core::register;
use tercet_core::time::WallMillis;

/// More than can be wrong with one subject.
const MAX_OF_SUBJECT: usize = 16;

/// A local alert about another cloud is hidden while the register has the alert that two clouds agreed on.
const SUPERSEDED: [(&str, &str); 2] = [(UNREACHABLE, "down"), (LOG_REJECTED, "convicted")];

pub fn routes() -> Routes {
    routes![list(Account)]
}

/// The series about alerts, built for one scrape.
pub fn metrics(context: &Context, local: &[Alert]) -> Result<Registry, Broken> {
    let (mut agreed, mut search) = (Vec::new(), Some(AfterSearch { after: None }));
    while let Some(from) = search {
        let (names, next) = from.page(context, ALERT, |_| true)?;
        agreed.extend(named(context, names)?);
        search = next.is_some().then_some(AfterSearch { after: next });
    }
    let [all, own, each] = [(); 3].map(|()| Family::<Vec<(&'static str, String)>, Number>::default());
    for severity in Severity::ALL {
        let count = |alerts: &[Alert]| {
            let unanswered = alerts.iter().filter(|it| it.acknowledged_by.is_none() && it.silenced_until.is_none());
            unanswered.filter(|alert| alert.severity == severity).count() as u64
        };
        let label = ("severity", severity.as_str().to_owned());
        all.get_or_create(&vec![label.clone()]).set(count(&agreed) + count(local));
        own.get_or_create(&vec![("cloud", context.cloud.to_string()), label]).set(count(local));
    }
    for alert in local {
        let id = ObjectId::new(ALERT, &alert.name);
        let labels = vec![
            ("tenant", id.in_tenant().map_or_else(|_| register::SYSTEM.to_owned(), |(tenant, _)| tenant.to_string())),
            ("alert", alert.name.clone()),
            ("cloud", context.cloud.to_string()),
            ("node", alert.node.as_ref().map(ToString::to_string).unwrap_or_default()),
            ("severity", alert.severity.as_str().to_owned()),
        ];
        each.get_or_create(&labels).set(1);
    }
    let mut registry = Registry::with_prefix("tercet");
    registry.register("alerts", "Active alerts that are neither acknowledged nor silenced, local ones included", all);
    registry.register("local_alerts", "Those of them that only this cloud observes", own);
    registry.register("local_alert_active", "1 for each active local alert", each);
    Ok(registry)
}

/// Lists the active alerts that the caller may see.
///
/// Alerts that two clouds agree on are the same on every cloud. The first page also has the local alerts of the cloud that answers.
#[utoipa::path(get, path = "/v1/alerts", tag = "alerts", params(AfterSearch), responses((status = 200, body = Alerts)))]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<AfterSearch>,
) -> Result<Json<Alerts>, Problem> {
    let local = if search.after.is_none() { local(&context).await? } else { Vec::new() };
    let (names, next) = search.page(&context, ALERT, |id| caller.sees(id))?;
    let mut alerts = named(&context, names)?;
    alerts.extend(local.into_iter().filter(|alert| caller.sees(&ObjectId::new(ALERT, &alert.name))));
    Ok(Json(Alerts { alerts, next }))
}

/// The local alerts of all nodes of this cloud.
pub async fn local(context: &Context) -> Result<Vec<Alert>, Broken> {
    let (mut shown, now) = (Vec::new(), context.api.env.wall.now());
    for (node, LocalAlert { name, severity, message, since }) in context.api.federation.local_alerts().await {
        let alert = context.api.replica.read(|view| {
            let (subject, what) = name.rsplit_once('.').unwrap_or_default();
            for (_, agreed) in SUPERSEDED.iter().filter(|(local, _)| *local == what) {
                if spec::<AlertSpec>(view.records, &ObjectId::new(ALERT, alerts::name(subject, agreed)))?.is_some() {
                    return Ok(None);
                }
            }
            let silences = [name.as_str(), subject, alerts::subject(&name), context.cloud.as_str()];
            Ok(Some(Alert {
                // Several nodes may raise one name at different times, and one acknowledgement covers all of those so far.
                acknowledged_by: acknowledged_by(view.records, &name, |version| version >= since.0)?,
                silenced_until: silenced_until(view.records, &silences, now)?,
                name: name.clone(),
                severity,
                says: message,
                version: since.0,
                since,
                cloud: Some(context.cloud.clone()),
                node: Some(node),
            }))
        })?;
        shown.extend(alert);
    }
    Ok(shown)
}

pub fn about(context: &Context, subject: &str) -> Result<Vec<Alert>, Broken> {
    let first = ObjectId::new(ALERT, alerts::name(subject, ""));
    let next =
        context.api.replica.read(|view| register::objects(view.records, Some(ALERT), Some(&first), MAX_OF_SUBJECT))?;
    named(context, next.into_iter().map(|(id, _)| id.name).filter(|name| name.starts_with(&first.name)).collect())
}

pub fn named(context: &Context, names: Vec<String>) -> Result<Vec<Alert>, Broken> {
    let now = context.api.env.wall.now();
    names
        .into_iter()
        .filter_map(|name| context.api.replica.read(|view| one(view.records, name, now)).transpose())
        .collect()
}

fn one(records: &dyn Records, name: String, now: WallMillis) -> Result<Option<Alert>, Broken> {
    let id = ObjectId::new(ALERT, &name);
    let (Some(object), Some(AlertSpec { says, severity })) = (register::object(records, &id)?, spec(records, &id)?)
    else {
        return Ok(None);
    };
    Ok(Some(Alert {
        acknowledged_by: acknowledged_by(records, &name, |version| version == object.version)?,
        silenced_until: silenced_until(records, &[name.as_str(), alerts::subject(&name)], now)?,
        name,
        severity,
        says,
        version: object.version,
        since: object.time,
        cloud: None,
        node: None,
    }))
}

fn acknowledged_by(records: &dyn Records, name: &str, covers: impl Fn(u64) -> bool) -> Result<Option<String>, Broken> {
    let id = ObjectId::new(ACKNOWLEDGEMENT, name);
    let is_acknowledged = spec::<AcknowledgementSpec>(records, &id)?.is_some_and(|it| covers(it.alert_version));
    let acknowledged = register::object(records, &id)?.filter(|_| is_acknowledged);
    Ok(acknowledged.map(|answer| answer.by.map_or("root keys".into(), |by| by.to_string())))
}

/// The latest end among the silences with these names.
fn silenced_until(records: &dyn Records, names: &[&str], now: WallMillis) -> Result<Option<WallMillis>, Broken> {
    let mut until = None;
    for name in names {
        until = until.max(spec::<SilenceSpec>(records, &ObjectId::new(SILENCE, *name))?.map(|it| it.until));
    }
    Ok(until.filter(|until| *until > now))
}
