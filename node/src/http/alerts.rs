//! Alerts that stand, with what people answered.

use super::Context;
use super::error::Problem;
use super::metrics::{Measure, Number};
use super::objects::AfterSearch;
use super::request::Search;
use super::rights::Caller;
use super::routes::{Routes, routes};
use crate::fleet::spec;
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

pub fn routes() -> Routes {
    routes![list].measure(measure)
}

fn measure(registry: &mut Registry) -> Measure {
    let standing = Family::<[(&str, &str); 1], Number>::default();
    registry.register("alerts", "Alerts that stand, and are neither acknowledged nor silenced", standing.clone());
    Box::new(move |context| {
        let (mut counts, mut search) = ([0; Severity::ALL.len()], Some(AfterSearch { after: None }));
        while let Some(from) = search {
            let (names, next) = from.page(context, ALERT, |_| true)?;
            for alert in named(context, names)? {
                counts[alert.severity as usize] +=
                    u64::from(alert.acknowledged_by.is_none() && alert.silenced_until.is_none());
            }
            search = next.is_some().then_some(AfterSearch { after: next });
        }
        for severity in Severity::ALL {
            standing.get_or_create(&[("severity", severity.as_str())]).set(counts[severity as usize]);
        }
        Ok(())
    })
}

/// What two clouds find wrong, as far as the caller may see it.
#[utoipa::path(get, path = "/v1/alerts", tag = "alerts", params(AfterSearch), responses((status = 200, body = Alerts)))]
pub async fn list(
    State(context): State<Arc<Context>>,
    caller: Caller,
    Search(search): Search<AfterSearch>,
) -> Result<Json<Alerts>, Problem> {
    let (names, next) = search.page(&context, ALERT, |id| caller.sees(id))?;
    Ok(Json(Alerts { alerts: named(&context, names)?, next }))
}

pub fn about(context: &Context, subject: &str) -> Result<Vec<Alert>, Broken> {
    let first = ObjectId::new(ALERT, alerts::name(subject, ""));
    let next =
        context.api.replica.read(|view| register::objects(view.records, Some(ALERT), Some(&first), MAX_OF_SUBJECT))?;
    named(context, next.into_iter().map(|(id, _)| id.name).filter(|name| name.starts_with(&first.name)).collect())
}

fn named(context: &Context, names: Vec<String>) -> Result<Vec<Alert>, Broken> {
    let now = context.api.env.wall.now();
    names
        .into_iter()
        .filter_map(|name| context.api.replica.read(|view| one(view.records, name, now)).transpose())
        .collect()
}

fn one(records: &dyn Records, name: String, now: WallMillis) -> Result<Option<Alert>, Broken> {
    let (id, answer) = (ObjectId::new(ALERT, &name), ObjectId::new(ACKNOWLEDGEMENT, &name));
    let (Some(object), Some(AlertSpec { says, severity })) = (register::object(records, &id)?, spec(records, &id)?)
    else {
        return Ok(None);
    };
    let is_acknowledged = spec(records, &answer)? == Some(AcknowledgementSpec { alert_version: object.version });
    let acknowledged = register::object(records, &answer)?.filter(|_| is_acknowledged);
    let acknowledged_by = acknowledged.map(|answer| answer.by.map_or("root keys".into(), |by| by.to_string()));
    let silence = |name| spec::<SilenceSpec>(records, &ObjectId::new(SILENCE, name)).map(|it| it.map(|it| it.until));
    let silenced_until = silence(name.as_str())?.max(silence(alerts::subject(&name))?).filter(|until| *until > now);
    Ok(Some(Alert {
        name,
        severity,
        says,
        version: object.version,
        since: object.time,
        acknowledged_by,
        silenced_until,
    }))
}
