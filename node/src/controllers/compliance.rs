//! Compares measurements with each service's tier (its SLA): raises burn-rate alerts, issues credits after each month, and records the
//! diversity score over time. Probes and reported requests both raise alerts; only probes decide credits.

use super::{Controller, Desired, Raised, Reconciling, Round};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_core::command::Command;
use tercet_core::records::Broken;
use tercet_core::services::kind::{CREDIT, PLACEMENT, SERVICE};
use tercet_core::services::measured::reported::Requests;
use tercet_core::services::measured::{self, Course, DAY_MS, MAX_LATE_MINUTES, MINUTE_MS};
use tercet_core::services::{Burn, CreditSpec, LAG_MS, Month};
use tercet_core::time::WallMillis;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(10);
/// Longer than that: a cloud that was away is told what it missed before it believes a gap.
const GRACE: Duration = Duration::from_secs(12);
/// For so long after its last counts a month is judged. A tier that is changed later says nothing of it.
const CREDIT_WINDOW_MS: u64 = 3 * DAY_MS;
const PAGE: usize = 256;

/// What was found last.
#[derive(Default)]
pub struct Compliance {
    at: Option<Instant>,
    alerts: Vec<Raised>,
    credits: BTreeMap<String, BTreeMap<String, u8>>,
}

impl Controller for Compliance {
    fn kinds(&self) -> Vec<&'static str> {
        vec![CREDIT]
    }

    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(self.judge_all(round))
    }
}

impl Compliance {
    async fn judge_all(&mut self, round: &mut Round<'_>) -> Result<(), Broken> {
        let mut commands = Vec::new();
        let has_news = round.changed.iter().any(|id| id.kind == SERVICE || id.kind == PLACEMENT);
        if has_news || self.at.is_none_or(|at| at.elapsed() >= EVERY) {
            *self = Self { at: Some(Instant::now()), ..Self::default() };
            commands = forgotten(round)?;
            for name in round.objects.fleet.services.keys() {
                commands.extend(self.judge(round, name)?);
                tokio::task::yield_now().await;
            }
        }
        round.alerts.extend(self.alerts.iter().cloned());
        for (name, percent) in self.credits.iter().filter(|(name, _)| !round.objects.has(CREDIT, name)) {
            let spec = CreditSpec { percent: percent.clone() };
            round.desired.push(Desired::put(CREDIT, name, &spec, "a tier was not kept in that month"));
        }
        round.commands.extend(commands.into_iter().map(Command::Services));
        Ok(())
    }

    fn judge(&mut self, round: &Round<'_>, name: &str) -> Result<Option<measured::Command>, Broken> {
        let (fleet, before) = (&round.objects.fleet, |ms| WallMillis(round.now.0.saturating_sub(ms)));
        let service = &fleet.services[name];
        let (Ok(tier), Ok(requirements)) = (fleet.tier(service), fleet.requirements(service)) else { return Ok(None) };
        let course = round.replica.read(|view| Course::of(view.records, name))?;
        for (promise, burn) in round.replica.read(|view| course.burning(view.records, &tier, before(LAG_MS)))? {
            let what = promise.as_str();
            self.alerts.push(burn_alert(name, what, &format!("the {what} budget"), burn));
        }
        for (promise, burn) in round.replica.read(|view| Requests::burning(view.records, name, &tier, round.now))? {
            let what = promise.as_str();
            let budget = format!("the {what} budget of reported requests");
            self.alerts.push(burn_alert(name, &format!("request-{what}"), &budget, burn));
        }
        let counted = before(MAX_LATE_MINUTES * MINUTE_MS);
        if let Some(month) = Month::before(counted).filter(|month| counted.0 < month.end.0 + CREDIT_WINDOW_MS)
            && let Some(percent) =
                round.replica.read(|view| course.days(view.records, month.begin, month.end))?.credit_percent(&tier)
            && let Some((tenant, short)) = name.split_once('/')
        {
            self.credits.entry(format!("{tenant}/{}", month.name)).or_default().insert(short.into(), percent);
        }
        let score = fleet.placements.get(name).map(|placed| requirements.judge(&fleet.named(placed)).score.total);
        let news = score.filter(|score| course.scores.last().is_none_or(|(_, last)| last != score));
        Ok(news.map(|score| measured::Command::Score { service: name.into(), at: round.now, score }))
    }
}

fn burn_alert(service: &str, what: &str, budget: &str, burn: Burn) -> Raised {
    let Burn { long_minutes, short_minutes, rate_tenths: rate, severity } = burn;
    let says = format!(
        "{budget} is burning more than {}.{} times too fast over both {long_minutes} and {short_minutes} minutes; see `tercet service compliance`",
        rate / 10,
        rate % 10
    );
    Raised::new(service, what, severity, says).after(GRACE)
}

/// What is kept of services that are gone, or of which nobody will count any more.
fn forgotten(round: &Round<'_>) -> Result<Vec<measured::Command>, Broken> {
    let (mut commands, mut after) = (Vec::new(), None::<String>);
    loop {
        let page = round.replica.read(|view| Course::page(view.records, after.as_deref(), PAGE))?;
        let Some(last) = page.last() else { return Ok(commands) };
        after = Some(last.service.clone());
        for Course { service, since, .. } in page {
            if round.objects.fleet.services.get(&service).is_none_or(|spec| spec.image.is_none() && since.is_some()) {
                commands.push(measured::Command::Forget { service });
            }
        }
    }
}
