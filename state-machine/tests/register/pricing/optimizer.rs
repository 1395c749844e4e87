//! The optimizer's proposals, and the loop of price and demand.

use super::*;
use pricing::{Action, Bounds, Figures, Proposal, automatic_step, check, propose};
use tercet_core::billing::rating::{Line, LineKind, PriceBook, Used};
use tercet_core::billing::{BillingSpec, Money, Quantity};

const DAY: Day = Day(1_000);

/// 1,000 jobs of 100 tokens. The list price of a token is 1. `costs` are by their age in days.
fn figures(customer: Value, costs: &[(u32, &str)], factor_ppm: u32) -> Figures {
    let entry = |(at, (age, cost)): (usize, &(u32, &str))| {
        let from = Day(DAY.0 - age);
        let spec = json!({ "meter": "tokens", "provider": "openai", "price": "1", "cost": cost, "from": from });
        (format!("p{at}"), serde_json::from_value(spec).unwrap())
    };
    let book = PriceBook::new(costs.iter().enumerate().map(entry), BillingSpec::default());
    let usage = [Used::new("tokens", BTreeMap::new(), Day(3), Quantity::whole(100_000), 1_000)];
    let mut figures = Figures::new(&book, "code", serde_json::from_value(customer).unwrap(), factor_ppm, &usage, DAY);
    figures.target_ms = Some(2_500);
    figures
}

fn credit(amount: Money) -> Line {
    let mut line = Line::default();
    (line.kind, line.amount) = (LineKind::Credit, Money(-amount.0));
    line
}

fn proposals(figures: &Figures) -> Vec<Proposal> {
    propose(figures, &PolicySpec::default(), &[]).unwrap()
}

/// Each proposal with the margin that it leads to.
fn summary(proposals: &[Proposal]) -> Vec<String> {
    let margin = |it: &Proposal| pricing::decimal(it.after.margin_ppm().unwrap(), 2);
    proposals.iter().map(|it| format!("{}: {} => {}", it.topic, it.action, margin(it))).collect()
}

fn proposed(customer: Value, cost: &str) -> Vec<String> {
    summary(&proposals(&figures(customer, &[(500, cost)], ONE)))
}

#[test]
fn unpriced_usage_that_was_cancelled_does_not_make_the_figures_incomplete() {
    let book = PriceBook::new([], BillingSpec::default());
    let usage =
        [(3, 7), (4, -7)].map(|(day, it)| Used::new("tokens", BTreeMap::new(), Day(day), Quantity::whole(it), 1));
    let has_unpriced =
        |usage: &[Used]| Figures::new(&book, "code", Default::default(), ONE, usage, DAY).has_unpriced_usage;
    assert!(has_unpriced(&usage[..1]));
    assert!(!has_unpriced(&usage));
}

#[test]
fn a_thin_margin_gets_the_lowest_tier_that_restores_it_or_a_price() {
    let all = proposals(&figures(json!({}), &[(500, "0.9")], ONE));
    assert_eq!(summary(&all), ["tier: tier bronze -> silver => 0.64", "price: price +50% (factor 1 -> 1.5) => 0.4"]);
    assert_eq!(all[0].reason, "margin 0.1 is below 0.35: a job costs 90 and earns 100");
    assert_eq!(proposed(json!({}), "2")[0], "tier: tier bronze -> gold => 0.6");
    assert_eq!(proposed(json!({ "tier": "gold" }), "4.5"), ["price: price +50% (factor 1 -> 1.5) => 0.4"]);
}

#[test]
fn margins_from_the_low_to_the_high_threshold_are_left_alone() {
    assert_eq!(["0.650001", "0.65", "0.25", "0.249999"].map(|cost| proposed(json!({}), cost).len()), [2, 0, 0, 1]);
}

#[test]
fn a_high_margin_gets_a_small_cut_unless_costs_are_volatile_unknown_or_too_near() {
    let mut rich = figures(json!({}), &[(500, "0.2")], ONE);
    assert_eq!(summary(&proposals(&rich)), ["price: price -10% (factor 1 -> 0.9) => 0.78"]);
    rich.floor_ppm = 970_000;
    assert_eq!(summary(&proposals(&rich)), ["price: price -3% (factor 1 -> 0.97) => 0.79"]);
    rich.lines[0].is_cost_missing = true;
    assert_eq!(proposals(&rich), []);
    assert_eq!(proposals(&figures(json!({}), &[(500, "0.28"), (20, "0.2")], ONE)), []);
}

#[test]
fn volatile_provider_prices_widen_a_rise() {
    let volatile = figures(json!({ "tier": "gold" }), &[(500, "3.6"), (20, "4.5")], ONE);
    assert_eq!((volatile.volatility_ppm, volatile.cost_per_job()), (200_000, Some(Money::whole(450))));
    assert_eq!(summary(&proposals(&volatile)), ["price: price +80% (factor 1 -> 1.8) => 0.5"]);
}

#[test]
fn enterprises_and_contracts_are_renegotiated_and_never_cut() {
    let renegotiate = "contract: price +50% (factor 1 -> 1.5) => 0.4";
    assert_eq!(proposed(json!({ "contract": true }), "0.9"), [renegotiate]);
    assert_eq!(proposed(json!({ "market": "Enterprise" }), "0.9")[1..], [renegotiate]);
    assert_eq!(proposed(json!({ "market": "enterprise" }), "0.1"), [""; 0]);
}

#[test]
fn included_usage_gets_an_overage_price_with_the_effect_that_rating_gives() {
    let before = figures(json!({ "included": { "tokens": "40000" } }), &[(500, "0.54")], 1_200_000);
    let proposal = proposals(&before).into_iter().find(|it| it.topic == "overage");
    assert_eq!(proposal, None, "the list price already earns as much");
    let before = figures(json!({ "included": { "tokens": "20000" } }), &[(500, "0.9")], ONE);
    let all = proposals(&before);
    assert!(summary(&all).contains(&"overage: overage price of 2000 per 1000 tokens => 0.44".into()), "{all:?}");
    for proposal in all {
        let (mut customer, mut factor) = (before.customer.clone(), ONE);
        proposal.action.apply(&mut customer);
        if let Action::Factor { factor_ppm, .. } = proposal.action {
            factor = factor_ppm;
        }
        assert_eq!(figures(json!(customer), &[(500, "0.9")], factor).outcome(), Some(proposal.after), "{proposal:?}");
    }
}

#[test]
fn a_meter_that_loses_money_gets_a_cap_and_sla_credits_get_a_concurrency_limit() {
    let cap = proposals(&figures(json!({}), &[(500, "1.5")], ONE)).pop().unwrap();
    assert_eq!(cap.action.to_string(), "cap of 100000 tokens a month");
    assert_eq!([cap.before, cap.after].map(|it| it.profit().unwrap()), [-100_000, -50_000].map(Money::whole));
    let mut late = figures(json!({}), &[(500, "0.5")], ONE);
    late.lines.push(credit(Money::whole(25_000)));
    late.jobs_of_busiest_day = 864_000;
    assert_eq!(summary(&proposals(&late)).pop().unwrap(), "concurrency: concurrency limit of 100 => 0.5");
}

#[test]
fn the_worst_declared_scenario_gets_a_price_that_withstands_it() {
    let scenario = |name: &str, provider: &str, change: &str| {
        (name.to_owned(), serde_json::from_value(json!({ "providerCost": { provider: change } })).unwrap())
    };
    let all = [scenario("dear", "openai", "+50%"), scenario("mild", "openai", "+40%"), scenario("other", "x", "+99%")];
    let healthy = figures(json!({}), &[(500, "0.5")], ONE);
    let found = propose(&healthy, &PolicySpec::default(), &all).unwrap();
    assert_eq!(summary(&found), ["scenario: price +25% (factor 1 -> 1.25) => 0.4"]);
    assert_eq!(found[0].reason, "scenario dear takes the margin from 0.5 to 0.25; this price also covers mild");
    assert_eq!(propose(&healthy, &PolicySpec::default(), &all[2..]), Some(Vec::new()));
}

#[test]
fn elasticity_changes_the_effect_and_not_the_price() {
    let policy = serde_json::from_value(json!({ "elasticityMilli": 400 })).unwrap();
    let price = propose(&figures(json!({ "tier": "gold" }), &[(500, "4.5")], ONE), &policy, &[]).unwrap().remove(0);
    assert_eq!(price.action, Action::Factor { previous_ppm: ONE, factor_ppm: 1_500_000 });
    assert_eq!((price.after.cost, price.after.revenue), (Money::whole(360_000), Money::whole(600_000)));
}

/// Three years in which a price below 0.93 attracts more demand than the service can carry, so that SLA credits take half of the
/// revenue. The margin is then too low, and at any higher price too high. Returns the steps that the register accepts.
fn price_and_demand(is_damped: bool) -> Vec<Step> {
    let (bounds, mut steps) = (Bounds::new(automatic_policy(), false, 0), Vec::new());
    for today in (0..3 * 365).map(Day) {
        let factors = Factors::from_iter(steps.clone());
        let (now, stored) = (factors.on(today.next()), factors.adjustment());
        let mut figures = figures(json!({}), &[(500, "0.2")], now);
        if now < 930_000 {
            figures.lines.push(credit(Money(figures.lines[0].amount.0 / 2)));
        }
        let price = proposals(&figures).into_iter().find(|proposal| proposal.topic == "price");
        let Some(Action::Factor { factor_ppm: target, .. }) = price.map(|it| it.action) else { panic!("in the band") };
        let step = match is_damped {
            true => automatic_step(&bounds, &factors, target, today.next()).ok(),
            false => Some(Step::new(today.next(), target.clamp(now - now / 20, now + now / 20), true)),
        };
        steps.extend(step.filter(|step| check(&stored, &stored.with(*step), today, Some(bounds)).is_ok()));
    }
    steps
}

#[test]
fn a_loop_of_price_and_demand_that_oscillates_within_the_bounds_comes_to_rest() {
    let reversals = |steps: &[Step]| {
        steps
            .windows(3)
            .filter(|it| (it[0].factor_ppm < it[1].factor_ppm) != (it[1].factor_ppm < it[2].factor_ppm))
            .count()
    };
    let (undamped, damped) = (price_and_demand(false), price_and_demand(true));
    assert!(reversals(&undamped) > 100 && undamped.last().unwrap().from > Day(1_050), "{undamped:?}");
    assert!((1..=2).contains(&reversals(&damped)) && damped.last().unwrap().from < Day(90), "{damped:?}");
}
