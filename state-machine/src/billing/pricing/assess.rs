//! Assesses customers: reads their usage as of the latest snapshot and tomorrow's terms, and runs the optimizer.

use super::adjustment::{AdjustmentSpec, Factors, WINDOW_DAYS, days};
use super::automatic;
use super::bounds::Bounds;
use super::decision::{DECISION, DecisionSpec, Verdict, topic};
use super::figures::Figures;
use super::floor::Floor;
use super::optimizer::propose;
use super::policy::PolicySpec;
use super::proposal::{Action, Proposal, decimal};
use crate::audit::snapshot::{self, Snapshot};
use crate::base::declared::ObjectId;
use crate::base::records::{Fatal, Records};
use crate::billing::economics::{MAX_SCENARIOS, SCENARIO, ScenarioSpec};
use crate::billing::rating::{History, LineKind, PriceBook, Used, periods};
use crate::billing::{CUSTOMER, CustomerSpec, Day, Month, NOW, PRICE, PriceSpec};
use crate::billing::{counters_at, invoices, months_with_usage, progress, spec_at, specs_at};
use crate::domains::services::{Standard, TierDefinition, kind::TIER};
use crate::register;
use std::collections::BTreeMap;

/// The days of usage that an automatic price change needs if the customer has a free monthly quantity or a fee. With
/// fewer days, the free usage would make the margin look too low, and the fee too high.
const MIN_DAYS_OF_MONTH: i64 = 28;

/// The inputs that all customers' assessments share: the latest snapshot, the pricing policy, the scenarios and the
/// prices.
pub struct Basis {
    snapshot: Snapshot,
    policy: PolicySpec,
    scenarios: Vec<(String, ScenarioSpec)>,
    book: PriceBook,
    floor: Floor,
    /// The last day after tomorrow on which a meter's list price changes.
    scheduled: BTreeMap<String, Day>,
    months: Vec<Month>,
}

/// The reason why prices cannot be assessed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unavailable {
    /// The audit log has no snapshot.
    #[error("there is no snapshot yet; take one with `tercet audit snapshot`")]
    NoSnapshot,
    /// This cloud has not counted the usage up to the latest snapshot.
    #[error("this cloud has not yet counted the usage of the latest snapshot; see `tercet usage status`")]
    NotCounted,
}

/// One customer's usage, cost and revenue, and the changes of its terms that the price optimizer proposes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Assessment {
    /// The customer's recent usage, priced under the terms of the day after the latest snapshot.
    pub figures: Figures,
    /// The first and the last day of the assessed usage, or `None` if the customer has no usage.
    pub days: Option<(Day, Day)>,
    /// The proposed changes of the customer's terms, which an administrator may approve or reject.
    pub proposals: Vec<Proposal>,
    /// The next version of the customer's `adjustment` object, if this cloud would propose an automatic change of the
    /// price factor.
    pub automatic: Option<AdjustmentSpec>,
    /// Explanations for the administrator, such as why there is no proposal or no automatic step.
    pub notes: Vec<String>,
}

impl Basis {
    pub fn read(records: &dyn Records) -> Result<Result<Self, Unavailable>, Fatal> {
        let Some(snapshot) = snapshot::latest(records)? else { return Ok(Err(Unavailable::NoSnapshot)) };
        if crate::billing::roots(records, snapshot.cut)?.is_none() || progress(records)?.is_clearing {
            return Ok(Err(Unavailable::NotCounted));
        }
        let prices = specs_at::<PriceSpec>(records, PRICE, None, usize::MAX, NOW)?.into_iter().map(|(_, spec)| spec);
        let mut later =
            Vec::from_iter(prices.clone().filter(|it| it.price.is_some() && it.from > Day::of(snapshot.time).next()));
        later.sort_by_key(|it| it.from);

        let last = Month::of(snapshot.time);
        Ok(Ok(Self {
            policy: PolicySpec::read(records)?,
            scenarios: specs_at(records, SCENARIO, None, MAX_SCENARIOS, NOW)?,
            book: PriceBook::read(records, NOW)?,
            floor: Floor::new(prices.collect(), Day::of(snapshot.time).next()),
            scheduled: later.into_iter().map(|it| (it.meter, it.from)).collect(),
            months: months_with_usage(records)?.into_iter().filter(|month| *month <= last).collect(),
            snapshot,
        }))
    }

    /// The number of the audit snapshot whose usage is assessed.
    pub fn snapshot(&self) -> u64 {
        self.snapshot.number
    }

    /// Assesses one customer's prices, or returns `None` if the customer does not exist. `today` can only suppress an
    /// automatic price change and never alters its content, so clouds with different clocks still propose the same one.
    pub fn assess(&self, records: &dyn Records, name: &str, today: Day) -> Result<Option<Assessment>, Fatal> {
        let Some(declared) = spec_at::<CustomerSpec>(records, CUSTOMER, name, NOW)? else { return Ok(None) };
        let (factors, usage) = (Factors::read(records, name, NOW)?, self.usage(records, name)?);
        let days = usage.iter().map(|used| used.day).min().zip(usage.iter().map(|used| used.day).max());
        let periods = periods(records, &self.book, name)?;
        let customer = self.with_terms(declared.clone(), &periods, self.day().max(today.next()), &usage);
        let rate_on = |day| self.figures(records, name, customer.clone(), factors.on(Day(u32::MAX)), &usage, day);
        let (mut figures, mut notes) = (rate_on(self.day())?, Vec::new());

        // A proposal comes on top of the scheduled prices. So they count as far as they bring the margin towards its bounds.
        let mut is_settled = false;
        if let Some(day) = usage.iter().filter_map(|used| self.scheduled.get(&used.meter).copied()).max() {
            let later = rate_on(day)?;
            if let Some((now, then)) = self.beyond_bounds(&figures).zip(self.beyond_bounds(&later))
                && (now.signum() * then.signum() < 0 || then.abs() < now.abs())
            {
                notes.push(format!("the usage is rated at the prices that are scheduled for {day}"));
                (figures, is_settled) = (later, now.signum() != then.signum());
            }
        }

        figures.floor_ppm = self.floor.factor_in(&self.book, &periods);
        let mut it = Assessment { figures, days, proposals: Vec::new(), automatic: None, notes };
        if days.is_none() {
            let number = self.snapshot.number;
            it.notes
                .push(format!("snapshot {number} has no usage of it; after an import, run `tercet audit snapshot`"));
            return Ok(Some(it));
        }
        if !it.figures.is_complete() {
            it.notes.push(format!("some usage has no price or no cost on {}, so the margin is unreliable", self.day()));
        }
        match propose(&it.figures, &self.policy, &self.scenarios) {
            _ if is_settled => it.notes.push("no proposal: the scheduled prices correct the margin".into()),
            Some(proposals) if !proposals.is_empty() => self.keep_open(records, name, proposals, &mut it)?,
            _ => it.notes.push(format!("no proposal: {}", self.why_none(&it.figures))),
        }
        // An approval edits the spec's own field, and a rollback restores it. That is right only if the field applies.
        let terms = &it.figures.customer;
        let is_set_by_period = |proposal: &mut Proposal| match &proposal.action {
            Action::Tier { .. } => declared.tier != terms.tier,
            Action::Overage { meter, .. } => {
                self.book.term(&declared.overage, meter) != self.book.term(&terms.overage, meter)
            }
            _ => false,
        };
        for Proposal { topic, action, .. } in it.proposals.extract_if(.., is_set_by_period) {
            it.notes.push(format!("{topic}: dated periods set it; consider adding one to `terms`, with {action}"));
        }
        let price = it.proposals.iter().find(|proposal| [topic::PRICE, topic::CONTRACT].contains(&proposal.topic));
        if let Some(&Proposal { action: Action::Factor { factor_ppm, .. }, .. }) = price
            && self.policy.auto_pricing
        {
            match self.step(&it, &factors, factor_ppm, today) {
                Ok(adjustment) => it.automatic = Some(adjustment),
                Err(why) => it.notes.push(format!("no automatic step: {why}")),
            }
        }
        Ok(Some(it))
    }

    /// The day after the latest snapshot. Usage is assessed under that day's terms, and an automatic price change
    /// starts on that day.
    fn day(&self) -> Day {
        Day::of(self.snapshot.time).next()
    }

    /// Gives a customer the terms under which an invoice would rate the usage of `day`.
    fn with_terms(
        &self,
        mut customer: CustomerSpec,
        periods: &History<CustomerSpec>,
        day: Day,
        usage: &[Used],
    ) -> CustomerSpec {
        if let Some((daily, monthly)) = periods.on(day).zip(periods.in_month(day.month())) {
            (customer.tier, customer.overage) = (daily.tier.clone(), daily.overage.clone());
            (customer.monthly_fee, customer.included) = (monthly.monthly_fee, monthly.included.clone());
            // A period may name a meter that was replaced since, and the optimizer looks up the names in the usage.
            let included = |used: &Used| Some((used.meter.clone(), *self.book.term(&monthly.included, &used.meter)?));
            customer.included.extend(usage.iter().filter_map(included));
        }
        customer
    }

    /// The customer's usage in the 30 days that end with its last day of usage, however long ago that was.
    fn usage(&self, records: &dyn Records, name: &str) -> Result<Vec<Used>, Fatal> {
        let (mut usage, mut last) = (Vec::<Used>::new(), None);
        for month in self.months.iter().rev() {
            if last.is_some_and(|last| days(month.next().first_day(), last) >= WINDOW_DAYS - 1) {
                break;
            }
            let counters = counters_at(records, *month, name, self.snapshot.cut)?;
            usage.extend(counters.into_iter().filter(|counter| counter.day < self.day()).map(Used::from));
            last = usage.iter().map(|used| used.day).max();
        }
        usage.retain(|used| last.is_some_and(|last| days(used.day, last) < WINDOW_DAYS));
        Ok(usage)
    }

    fn figures(
        &self,
        records: &dyn Records,
        name: &str,
        customer: CustomerSpec,
        factor_ppm: u32,
        usage: &[Used],
        day: Day,
    ) -> Result<Figures, Fatal> {
        let custom = spec_at::<TierDefinition>(records, TIER, &customer.tier, NOW)?;
        let custom = custom.map(|tier| tier.p95_ms.unwrap_or(tier.like.tier().p95_ms));
        let mut figures = Figures::new(&self.book, name, customer, factor_ppm, usage, day);
        figures.target_ms = Standard::named(&figures.customer.tier).map(|tier| tier.tier().p95_ms).or(custom);
        // SLA credits are decided only after a month ends, so take service hours and credits from the last complete
        // month.
        let month = Month::of(self.snapshot.time).previous();
        if figures.customer.tenant.is_some() && usage.iter().any(|used| used.day.month() >= month) {
            let lines = invoices::usage(records, &self.book, name, month)?.lines;
            figures.lines.extend(
                lines.into_iter().filter(|line| matches!(line.kind, LineKind::ServiceHours | LineKind::Credit)),
            );
        }
        Ok(figures)
    }

    /// Adds the proposals to the assessment, except on topics that an administrator rejected or rolled back within the
    /// last 30 days.
    fn keep_open(
        &self,
        records: &dyn Records,
        name: &str,
        all: Vec<Proposal>,
        it: &mut Assessment,
    ) -> Result<(), Fatal> {
        for proposal in all {
            let id = ObjectId::new(DECISION, format!("{name}.{}", proposal.topic));
            let decided = register::object(records, &id)?.and_then(|object| {
                Some((serde_json::from_slice::<DecisionSpec>(&object.spec?).ok()?.verdict, Day::of(object.time)))
            });
            match decided
                .filter(|(verdict, day)| *verdict != Verdict::Approved && days(*day, self.day()) <= WINDOW_DAYS)
            {
                Some((verdict, day)) => {
                    let (topic, verdict) = (proposal.topic, verdict.as_str());
                    it.notes
                        .push(format!("{topic}: {verdict} on {day}, and not proposed again for {WINDOW_DAYS} days"));
                }
                None => it.proposals.push(proposal),
            }
        }
        Ok(())
    }

    /// How far the margin is above its upper bound, or if negative below its lower one.
    fn beyond_bounds(&self, figures: &Figures) -> Option<i64> {
        let [low, high] = [self.policy.low_margin_ppm, self.policy.high_margin_ppm].map(i64::from);
        figures.outcome()?.margin_ppm().map(|margin| margin.saturating_sub(margin.max(low).min(high)))
    }

    fn why_none(&self, figures: &Figures) -> String {
        let [low, high] = [self.policy.low_margin_ppm, self.policy.high_margin_ppm].map(i64::from);
        let Some(outcome) = figures.outcome() else { return "the amounts are too large".into() };
        match outcome.margin_ppm() {
            None => "there is no revenue that a price or a tier could raise".into(),
            Some(margin) if margin < low => "no price up to 100 times the list price restores the margin".into(),
            Some(margin) if margin <= high => {
                format!("the margin is between {} and {}", decimal(low, 6), decimal(high, 6))
            }
            _ if !figures.is_complete() => "a price is lowered only if all prices and costs are known".into(),
            _ if figures.is_negotiated() => "negotiated prices are not lowered".into(),
            _ if figures.floor_ppm >= figures.factor_ppm => "a lower price would be below a unit cost".into(),
            _ => "the margin may not stay high, or does not depend on the price of usage".into(),
        }
    }

    fn step(&self, it: &Assessment, factors: &Factors, target_ppm: u32, today: Day) -> Result<AdjustmentSpec, String> {
        let (figures, (first, last)) = (&it.figures, it.days.unwrap_or((Day(0), Day(0))));
        let why = if figures.is_negotiated() {
            "its prices are negotiated"
        } else if !figures.is_complete() {
            "the margin is unreliable"
        } else if days(last, self.day()) > WINDOW_DAYS {
            "its usage is more than 30 days old"
        } else if !figures.customer.included.is_empty() && days(first, last) + 1 < MIN_DAYS_OF_MONTH {
            "it has included quantities, and less than 28 days of usage"
        } else if figures.lines.iter().any(|it| it.kind == LineKind::Fee) && days(first, last) + 1 < MIN_DAYS_OF_MONTH {
            "it has a monthly fee, and less than 28 days of usage"
        } else if today >= self.day() {
            "there is no snapshot of today yet"
        } else {
            let bounds = Bounds::new(self.policy, figures.customer.contract, figures.floor_ppm);
            return Ok(factors.adjustment().with(automatic::step(&bounds, factors, target_ppm, self.day())?));
        };
        Err(why.into())
    }
}
