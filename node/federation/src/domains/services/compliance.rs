//! Compares measurements with each service's tier (its SLA): raises burn-rate alerts, issues credits after each month, and records the
//! diversity score over time. Probes and reported requests both raise alerts; only probes decide credits.

use crate::controllers::{Controller, Desired, Raised, Reconciling, Round};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;
use tercet_core::billing;
use tercet_core::command::Command;
use tercet_core::records::{Fatal, Records};
use tercet_core::services::kind::{CREDIT, PLACEMENT, SERVICE};
use tercet_core::services::measured::reported::Requests;
use tercet_core::services::measured::{self, Course, MAX_LATE_MINUTES, MINUTE_MS};
use tercet_core::services::{Burn, CreditSpec, LAG_MS, Month, ServiceSpec};
use tercet_core::time::DAY_MS;
use tercet_core::time::WallMillis;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(10);
/// The delay of a burn-rate alert. It exceeds the evaluation interval, so that a cloud that was unreachable receives
/// the counts that it missed before it takes the gap for downtime.
const GRACE: Duration = Duration::from_secs(12);
/// How long after its last counts a month is evaluated for credits. A later change of a tier does not affect that
/// month.
const CREDIT_WINDOW_MS: u64 = 3 * DAY_MS;
const PAGE: usize = 256;

/// The compliance controller, with the results of its latest evaluation.
#[derive(Default)]
pub struct Compliance {
    at: Option<Instant>,
    /// The register's height at which all diversity scores were found recorded.
    scored: Option<u64>,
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
    async fn judge_all(&mut self, round: &mut Round<'_>) -> Result<(), Fatal> {
        let mut commands = Vec::new();
        let has_news = round.changed.iter().any(|id| id.kind == SERVICE || id.kind == PLACEMENT);
        if has_news || self.at.is_none_or(|at| at.elapsed() >= EVERY) {
            // After an outage, the month closes at once. What was found before that is still proposed.
            let month = round.replica.read(|view| month_to_credit(view.records, round.now))?;
            let credits = if month.is_some() { BTreeMap::new() } else { std::mem::take(&mut self.credits) };
            *self = Self {
                at: Some(Instant::now()),
                scored: self.scored.filter(|_| !has_news),
                credits,
                ..Self::default()
            };

            let (objects, courses, reporting) = (round.objects, courses(round)?, reporting(round)?);
            for (name, course) in &courses {
                match objects.fleet.services.get(name).filter(|spec| spec.image.is_some() || course.since.is_none()) {
                    // The service was deleted or lost its image, so no device will report counts for it.
                    None if may_be_owed(round, course, month.as_ref())? => {}
                    None => commands.push(measured::Command::Forget { service: name.clone() }),
                    Some(service) if course.since.is_some() || reporting.contains(name) => {
                        self.judge(round, service, course)?;
                        tokio::task::yield_now().await;
                    }
                    Some(_) => {}
                }

                if let Some((month, (tenant, short))) = month.as_ref().zip(name.split_once('/'))
                    && let Some(percent) = credit(round, course, month.begin..month.end)?
                {
                    self.credits.entry(format!("{tenant}/{}", month.name)).or_default().insert(short.into(), percent);
                }
            }
            if self.scored != Some(objects.height) || !commands.is_empty() {
                commands.extend(new_scores(round, &courses).await);
                self.scored = commands.is_empty().then_some(objects.height);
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

    fn judge(&mut self, round: &Round<'_>, service: &ServiceSpec, course: &Course) -> Result<(), Fatal> {
        let (name, before) = (&course.service, |ms| WallMillis(round.now.0.saturating_sub(ms)));
        let Ok(tier) = round.objects.fleet.tier(service) else { return Ok(()) };
        for (promise, burn) in round.replica.read(|view| course.burning(view.records, &tier, before(LAG_MS)))? {
            let what = promise.as_str();
            self.alerts.push(burn_alert(name, what, &format!("the {what} budget"), burn));
        }
        for (promise, burn) in round.replica.read(|view| Requests::burning(view.records, name, &tier, round.now))? {
            let what = promise.as_str();
            let budget = format!("the {what} budget of reported requests");
            self.alerts.push(burn_alert(name, &format!("request-{what}"), &budget, burn));
        }
        Ok(())
    }
}

/// The month whose credits are decided now. That lasts for three days, or until an outage of two clouds has ended and the month closes.
/// A month that is held after a restore lacks its counts.
fn month_to_credit(records: &dyn Records, now: WallMillis) -> Result<Option<Month>, Fatal> {
    let counted = last_counted(now);
    let Some(month) = Month::before(counted) else { return Ok(None) };

    let is_open = billing::progress(records)?.open.is_some_and(|open| open.start() < month.end);
    let is_late = is_open && billing::hold::at(records, billing::NOW)?.is_none();
    Ok((counted.0 < month.end.0 + CREDIT_WINDOW_MS || is_late).then_some(month))
}

/// The time up to which all counts have arrived.
fn last_counted(now: WallMillis) -> WallMillis {
    WallMillis(now.0.saturating_sub(MAX_LATE_MINUTES * MINUTE_MS))
}

fn credit(round: &Round<'_>, course: &Course, within: Range<WallMillis>) -> Result<Option<u8>, Fatal> {
    if course.since.is_none() {
        return Ok(None);
    }
    let promised = round.replica.read(|view| billing::invoices::promised(view.records, course, within.clone()))?;
    Ok(promised.and_then(|(service, sum)| sum.credit_percent(&round.objects.fleet.tier(&service).ok()?)))
}

/// Whether a service that has ended earns a credit in a month that is not decided yet. Its figures are kept until then.
fn may_be_owed(round: &Round<'_>, course: &Course, deciding: Option<&Month>) -> Result<bool, Fatal> {
    let [counted, current] = [last_counted(round.now), round.now].map(billing::Month::of);
    let months = [counted, current].map(|it| it.start()..it.end().min(round.now));

    for month in months.into_iter().chain(deciding.map(|it| it.begin..it.end)) {
        if credit(round, course, month)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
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

fn courses(round: &Round<'_>) -> Result<BTreeMap<String, Course>, Fatal> {
    let mut all = BTreeMap::<String, Course>::new();
    loop {
        let after = all.keys().next_back().map(String::as_str);
        let page = round.replica.read(|view| Course::page(view.records, after, PAGE))?;
        if page.is_empty() {
            return Ok(all);
        }
        all.extend(page.into_iter().map(|course| (course.service.clone(), course)));
    }
}

/// The services that have reported requests.
fn reporting(round: &Round<'_>) -> Result<BTreeSet<String>, Fatal> {
    let mut all = BTreeSet::<String>::new();
    while let Some(name) =
        round.replica.read(|view| Requests::next_service(view.records, all.last().map(String::as_str)))?
    {
        all.insert(name);
    }
    Ok(all)
}

/// The diversity scores that differ from the latest recorded ones.
async fn new_scores(round: &Round<'_>, courses: &BTreeMap<String, Course>) -> Vec<measured::Command> {
    let (fleet, mut news) = (&round.objects.fleet, Vec::new());
    for (at, (name, placed)) in fleet.placements.iter().enumerate() {
        let Some(Ok(requirements)) = fleet.services.get(name).map(|it| fleet.requirements(it)) else { continue };
        let score = requirements.judge(&fleet.named(placed)).score.total;
        if courses.get(name).and_then(|course| course.scores.last()).is_none_or(|(_, last)| *last != score) {
            news.push(measured::Command::Score { service: name.clone(), at: round.now, score });
        }
        if at % PAGE == PAGE - 1 {
            tokio::task::yield_now().await;
        }
    }
    news
}
