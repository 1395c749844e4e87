//! Reconciles the alert objects in the register with the problems found in this round. Alerts are raised quickly and resolved slowly,
//! and the delay grows with each recurrence to damp flapping.

use crate::controllers::{Controller, Desired, Raised, Reconciling, Round};
use std::collections::BTreeSet;
use std::time::Duration;
use tercet_api::health::lost_advice;
use tercet_core::agents::Status;
use tercet_core::alerts::{ALERT, AlertSpec, SILENT, Severity};
use tercet_core::declared::ObjectId;
use tercet_core::records::Fatal;
use tercet_core::register;

/// How many seconds a problem must be absent before its alert is resolved: the first time within an hour, the second
/// time, and so on.
const CALM_S: [u64; 4] = [5, 60, 300, 900];
/// The alert suffixes for an outage of a cloud (`DOWN`), of an endpoint (`FAILS`) and of a queue's home (`AWAY`). These
/// alerts resolve without a delay, because failback already has one.
pub const DOWN: &str = "down";
pub const FAILS: &str = "fails";
pub const AWAY: &str = "away";
/// The severity of a silent device's alert once the device is back.
pub const RETURNED: Severity = Severity::Low;
const HOUR_MS: u64 = 3_600_000;
/// How many versions of an object are searched for recent deletions.
const VERSIONS: usize = 32;

impl Raised {
    pub fn cloud_down(cloud: &str) -> Self {
        let says = format!("two clouds see {cloud} as down; bring it back, or {}", lost_advice(cloud));
        Self::new(cloud, DOWN, Severity::Critical, says)
    }
}

pub struct Alerts;

impl Controller for Alerts {
    fn kinds(&self) -> Vec<&'static str> {
        vec![ALERT]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async { raise_and_resolve(round) })
    }
}

fn raise_and_resolve(round: &mut Round<'_>) -> Result<(), Fatal> {
    let mut raised = BTreeSet::new();
    for Raised { name, spec, after } in std::mem::take(&mut round.alerts) {
        round.desired.push(Desired::put(ALERT, &name, &spec, &spec.says).after(after));
        raised.insert(name);
    }
    for id in round.objects.of(ALERT).filter(|id| !raised.contains(&id.name)) {
        let follows_outage = id.name.rsplit_once('.').is_some_and(|(_, what)| [DOWN, FAILS, AWAY].contains(&what));
        let calm = if follows_outage { 0 } else { CALM_S[deletions(round, id, HOUR_MS)?.min(CALM_S.len() - 1)] };
        round.desired.push(match held_back(round, id, calm)? {
            Some(spec) => Desired::put(ALERT, &id.name, &spec, &spec.says).after(Duration::from_secs(CALM_S[0])),
            None => Desired::delete(ALERT, &id.name, "resolved").after(Duration::from_secs(calm)),
        });
    }
    Ok(())
}

/// The new text for the alert of a device that is back after flapping, unless the alert has it already.
fn held_back(round: &Round<'_>, id: &ObjectId, calm_s: u64) -> Result<Option<AlertSpec>, Fatal> {
    let Some((device, SILENT)) = id.name.rsplit_once('.').filter(|_| calm_s > CALM_S[0]) else { return Ok(None) };
    let is_alive = device.parse().is_ok_and(|device| round.reports.status(&device) == Some(Status::Alive));
    if !is_alive {
        return Ok(None);
    }

    let stored = round.replica.read(|view| register::spec::<AlertSpec>(view.records, id))?;
    let says = format!(
        "device {device} is back, but has fallen silent repeatedly; it gets replicas again once it has been steady for up to {} \
         minutes",
        CALM_S[CALM_S.len() - 1] / 60
    );
    Ok(stored.filter(|it| it.severity != RETURNED).map(|_| AlertSpec { says, severity: RETURNED }))
}

/// Counts how often an object was deleted within the last `within_ms`.
pub fn deletions(round: &Round<'_>, id: &ObjectId, within_ms: u64) -> Result<usize, Fatal> {
    let versions = round.replica.read(|view| register::history(view.records, id, VERSIONS))?;
    Ok(versions.iter().filter(|version| version.spec.is_none() && version.time.0 + within_ms > round.now.0).count())
}
