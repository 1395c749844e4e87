//! Scenarios applied to small books whose results can be worked out by hand.

use tercet_core::billing::economics::{Change, Item, MARGIN_FLOOR_PPM, Outcome, ScenarioSpec, Source, Totals};
use tercet_core::billing::{Money, PriceSpec};
use tercet_economics::{Analysis, Assumptions, Books, Endpoint, analyse, html};

fn money(text: &str) -> Money {
    text.parse().unwrap()
}

/// One item, which the price of the provider's name rated.
fn customer(name: &str, provider: &str, cost: &str, revenue: &str) -> Totals {
    let (mut totals, mut item) = (Totals::new(name), Item::new(money(cost), money(revenue)));
    (item.price, item.provider) = (provider.into(), Some(provider.into()));
    totals.items.push(item);
    totals
}

fn in_region(region: &str, p95_ms: Option<u32>) -> Totals {
    let mut totals = customer("acme", "openai", "50", "100");
    (totals.region, totals.target_ms, totals.p95_ms) = (Some(region.into()), Some(400), p95_ms);
    totals
}

fn books(totals: &[Totals]) -> Books {
    let mut books = Books::default();
    (books.totals, books.currency) = (totals.to_vec(), "USD".into());
    books
}

fn price(provider: &str, cost: &str, price: Option<&str>) -> (String, PriceSpec) {
    let mut spec = PriceSpec::new("tokens", "2023-11-01".parse().unwrap());
    spec.matches.insert("model".into(), format!("{provider}/gpt"));
    (spec.provider, spec.cost, spec.price) = (Some(provider.into()), Some(money(cost)), price.map(money));
    (provider.into(), spec)
}

fn scenario(toml: &str) -> ScenarioSpec {
    toml::from_str(toml).unwrap()
}

fn assumptions() -> Assumptions {
    Assumptions::new("2024-01-01".parse().unwrap())
}

fn run(books: &Books, toml: &str) -> Result<Analysis, String> {
    analyse(books, &scenario(toml), &assumptions(), &mut |_| {})
}

#[test]
fn a_change_is_read_as_people_write_it_and_never_guessed() {
    for (text, shown) in [
        ("+30%", "+30%"),
        (" 30 % ", "+30%"),
        ("−2,5%", "-2.5%"),
        (".0001%", "+0.0001%"),
        ("-100%", "-100%"),
        ("0%", "+0%"),
    ] {
        assert_eq!(text.parse::<Change>().unwrap().to_string(), shown);
    }
    for text in ["0.3", "%", "+-3%", "1,000%", "1e2%", "-101%", "0.00001%", "99999999999999999999%"] {
        assert!(text.parse::<Change>().is_err(), "{text}");
    }
}

#[test]
fn a_cost_change_touches_only_its_provider_and_is_not_rounded() {
    let mut totals = customer("acme", "openai", "0.000001", "1");
    totals.items.extend(customer("", "azure", "2", "1").items);
    let cost = |toml| totals.under(&scenario(toml)).unwrap().cost;
    assert_eq!(cost("providerCost.OpenAI = '+30%'"), money("2.0000013"));
    assert_eq!(cost("providerCost = { all = '-50%', openai = '+30%' }"), money("1.0000013"));
}

#[test]
fn a_penalty_is_rounded_once_half_to_even_and_the_worst_one_counts() {
    let tenth = scenario("penaltyPpm = 100_000");
    let penalty = |totals: &Totals, scenario: &ScenarioSpec| totals.under(scenario).unwrap().penalty.to_string();
    assert_eq!(["0.25", "0.35"].map(|revenue| penalty(&customer("a", "p", "0", revenue), &tenth)), ["0.02", "0.04"]);
    let mut twice = customer("a", "p", "0", "0.04");
    twice.items.extend(twice.items.clone());
    assert_eq!(penalty(&twice, &tenth), "0.01");

    let mut slow = in_region("eu", Some(399));
    assert_eq!(penalty(&slow, &scenario("latency.eu = '+20%'\npenaltyPpm = 50_000")), "10");
    slow.credit = money("12");
    assert_eq!([penalty(&slow, &tenth), penalty(&slow, &scenario(""))], ["12", "12"]);
}

#[test]
fn latency_costs_a_credit_only_beyond_the_target_and_in_its_region() {
    let penalty = |totals: Totals, toml| totals.under(&scenario(toml)).unwrap().penalty.to_string();
    let by_p95 = [320, 321, 640, 641].map(|ms| penalty(in_region("eu-west-1", Some(ms)), "latency.EU = '+25%'"));
    assert_eq!(by_p95, ["0", "10", "10", "25"]);
    assert_eq!(penalty(in_region("europa", Some(399)), "latency.eu = '+25%'"), "0");
    assert_eq!(penalty(in_region("eu", Some(399)), "latency.eu = '+25%'\np95.eu = 100"), "0");
    assert_eq!(penalty(in_region("eu", None), "latency.eu = '+25%'\np95 = { eu = 100, acme = 399 }"), "10");

    let mut served_from_eu = in_region("us", Some(399));
    served_from_eu.items.extend(customer("", "azure", "1", "30").items);
    served_from_eu.items[1].region = Some("eu".into());
    assert_eq!(penalty(served_from_eu, "latency.eu = '+25%'"), "3");
}

#[test]
fn an_unknown_latency_is_assumed_at_the_target_and_said_so() {
    let analysis = run(&books(&[in_region("eu", None)]), "latency.eu = '+1%'").unwrap();
    assert_eq!((analysis.latency[0].source, analysis.total.scenario.penalty), (Source::Assumed, money("10")));
    assert!(analysis.assumptions.iter().any(|it| it.contains("No latency is measured or stated for acme")));
}

#[test]
fn zero_revenue_has_a_loss_but_no_margin_and_no_range() {
    let free = customer("free", "openai", "5", "0");
    let analysis = run(&books(std::slice::from_ref(&free)), "providerCost.openai = '+30%'").unwrap();
    assert_eq!(analysis.answer, "There is no revenue, so there is no margin. The profit goes from -5.00 to -6.50 USD.");
    assert!(analysis.range.is_none() && analysis.drivers.is_empty() && !html(&analysis).contains("NaN"));

    let mixed = run(&books(&[customer("paying", "openai", "5", "100"), Totals::new("idle"), free]), "").unwrap();
    assert_eq!(mixed.total.scenario.margin_ppm(), Some(900_000));
    assert_eq!(Vec::from_iter(mixed.customers.iter().map(|it| it.customer.as_str())), ["free", "paying", "idle"]);
}

#[test]
fn a_name_that_selects_nothing_is_refused_with_a_suggestion() {
    let books = books(&[in_region("eu", None)]);
    for (toml, advice) in [
        ("providerCost.opnai = '+30%'", "did you mean `openai`?"),
        ("providerCost.mistral = '+30%'", "use `all` or one of openai"),
        ("latency.europe = '+20%'", "did you mean `eu`?"),
        ("latency.eu = '+20%'\np95.acne = 300", "did you mean `acme`?"),
        ("p95.eu = 300", "needs a change in latency"),
    ] {
        let error = run(&books, toml).unwrap_err();
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn a_customer_whose_amounts_overflow_is_named_and_blocks_nobody() {
    let analysis = run(&books(&[customer("huge", "p", "1e25", "1"), customer("small", "p", "1", "2")]), "").unwrap();
    assert_eq!(analysis.total.scenario.margin_ppm(), Some(500_000));
    assert!(analysis.not_included[0].starts_with("huge: ") && html(&analysis).contains("huge: "));
}

#[test]
fn a_suggested_price_covers_only_the_cost_that_the_fee_does_not() {
    let mut books = books(&[customer("acme", "openai", "130", "100")]);
    books.totals[0].items.push(Item::new(Money::ZERO, money("80")));
    books.prices.extend([price("openai", "1.3", Some("1"))]);
    // A margin of 35 % takes a revenue of 200, so 120 from usage.
    assert_eq!(run(&books, "").unwrap().changes.prices[0].after, money("1.21"));
}

#[test]
fn the_inputs_are_ranked_by_their_effect() {
    let mut totals = customer("acme", "openai", "60", "100");
    totals.items.extend(customer("", "azure", "10", "0").items);
    let analysis = run(&books(&[totals]), "penaltyPpm = 50_000").unwrap();
    let effects = Vec::from_iter(analysis.drivers.iter().map(|it| (it.input.as_str(), it.lower_ppm, it.higher_ppm)));
    let expected = [
        ("selling prices", -77_778, 63_636),
        ("openai cost", 60_000, -60_000),
        ("azure cost", 10_000, -10_000),
        ("penalty rate", 5_000, -5_000),
    ];
    assert_eq!(effects, expected);
}

#[test]
fn the_range_agrees_with_the_log_normal_distribution_and_follows_the_seed() {
    let (books, mut assumptions) = (books(&[customer("acme", "openai", "60", "100")]), assumptions());
    assumptions.sampling.draws = 100_000;
    let mut done = 0;
    let mut range =
        |it: &Assumptions| analyse(&books, &scenario(""), it, &mut |draws| done = draws).unwrap().range.unwrap();
    let first = range(&assumptions);
    // The margin is 1 - 0.6 exp(0.1 z), and it is below 0.35 if z > 0.8004.
    let found = [first.p5_ppm, first.p50_ppm, first.p95_ppm, first.below_floor_ppm];
    for (found, exact) in found.into_iter().zip([292_728, 400_000, 491_002, 211_731]) {
        assert!((found - exact).abs() < 4_000, "{found} is not near {exact}");
    }
    assert!((99_700..=100_000).contains(&first.histogram.iter().map(|bin| bin.draws).sum::<u64>()));
    assert_eq!(range(&assumptions), first);
    assumptions.sampling.seed += 1;
    assert_ne!(range(&assumptions).histogram, first.histogram);
    assert_eq!(done, 100_000);
}

#[test]
fn without_spread_every_draw_is_the_exact_result() {
    let (books, mut assumptions) =
        (books(&[in_region("eu", Some(390)), customer("b", "azure", "7", "20")]), assumptions());
    let sampling = &mut assumptions.sampling;
    (sampling.cost_spread_ppm, sampling.volume_spread_ppm, sampling.latency_spread_ppm) = (0, 0, 0);
    let scenario = scenario("providerCost.openai = '+30%'\nlatency.eu = '+20%'\npenaltyPpm = 50_000");
    let analysis = analyse(&books, &scenario, &assumptions, &mut |_| {}).unwrap();
    let (exact, range) = (analysis.total.scenario.margin_ppm().unwrap(), analysis.range.unwrap());
    assert_eq!((exact, range.below_floor_ppm), (308_333, 1_000_000));
    assert!((range.p5_ppm - exact).abs() < 100 && range.p5_ppm == range.p95_ppm, "{range:?}");
}

#[test]
fn the_factor_for_a_margin_is_the_least_that_reaches_it() {
    let factor = |penalty| Outcome::new(money("70"), money("100"), money(penalty)).factor_for(MARGIN_FLOOR_PPM);
    assert_eq!(["0", "15", "65"].map(factor), [Some(1_076_924), Some(1_400_000), None]);
}

#[test]
fn suggested_prices_restore_the_floor_and_are_not_suggested_twice() {
    let mut books = books(&[customer("thin", "openai", "60", "100"), customer("fine", "azure", "10", "100")]);
    books.prices.extend([price("openai", "0.6", Some("1")), price("azure", "9", Some("90"))]);
    let changes = run(&books, "providerCost.openai = '+30%'").unwrap().changes;
    let file: toml::Table = changes.file.unwrap().parse().unwrap();
    let expected = "[[price]]\nname = 'openai-2024-01'\nmeter = 'tokens'\nmatch = { model = 'openai/gpt' }\nprovider = 'openai'\n\
                    per = '1'\nprice = '1.21'\nfrom = '2024-01-01'";
    assert_eq!(file, expected.parse().unwrap());
    assert_eq!(changes.after.revenue, money("221"));

    let mut applied = file["price"][0].as_table().unwrap().clone();
    let name = applied.remove("name").unwrap();
    books.prices.insert(name.as_str().unwrap().into(), applied.try_into().unwrap());
    assert_eq!(run(&books, "providerCost.openai = '+30%'").unwrap().changes.file, None);
    let corrected = run(&books, "providerCost.openai = '+60%'").unwrap().changes.file.unwrap();
    assert!(corrected.contains("\"openai-2024-01\"") && corrected.contains("\"1.48\""), "{corrected}");
}

#[test]
fn weight_moves_only_to_a_provider_that_is_cheaper_under_the_scenario() {
    let mut books = books(&[customer("acme", "openai", "10", "100")]);
    books.prices.extend([price("openai", "1", Some("10")), price("azure", "1.2", None)]);
    for (name, cloud) in [("to-openai", "aws"), ("second", "azure")] {
        let mut endpoint = Endpoint::default();
        (endpoint.cloud, endpoint.weight) = (cloud.into(), 100);
        books.hosts.entry("llm.example".into()).or_default().endpoints.insert(name.into(), endpoint);
    }
    assert_eq!(run(&books, "providerCost.openai = '+10%'").unwrap().changes.file, None);
    let changes = run(&books, "providerCost.openai = '+30%'").unwrap().changes;
    let expected = "endpoint = [{ name = 'second', weight = 150 }, { name = 'to-openai', weight = 50 }]";
    assert_eq!(changes.file.unwrap().parse::<toml::Table>().unwrap(), expected.parse().unwrap());
    assert!(changes.routing[0].ends_with("saves 0.50 USD."), "{:?}", changes.routing);
}

#[test]
fn names_stay_text_in_the_report_and_in_the_file() {
    let hostile = "\"><script>alert(1)</script>\n[[tenant]]";
    let mut books = books(&[customer(hostile, hostile, "90", "100"), customer("other", "azure", "1", "2")]);
    books.prices.extend([price(hostile, "1", Some("1"))]);
    books.gaps.push(hostile.into());
    let mut scenario = ScenarioSpec::default();
    scenario.provider_cost.insert(hostile.into(), "+1%".parse().unwrap());
    let analysis = analyse(&books, &scenario, &assumptions(), &mut |_| {}).unwrap();
    let page = html(&analysis);
    assert!(page.contains("&lt;script&gt;") && !page.contains("<script") && !page.contains("http:"), "{page}");
    assert_eq!(page.matches("<svg").count(), 4);
    let file: toml::Table = analysis.changes.file.unwrap().parse().unwrap();
    assert_eq!((file.len(), file["price"][0]["provider"].as_str()), (1, Some(hostile)));
}
