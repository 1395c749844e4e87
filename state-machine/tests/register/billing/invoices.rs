//! Rating and the closing of months. The clouds' clocks start on 1970-01-01.

use crate::clouds::NAMES;
use crate::register::audit::{at, cut, cut_by, list};
use crate::register::cluster::{Cluster, Value};
use serde_json::json;
use tercet_core::audit::MAX_ADVANCE;
use tercet_core::billing::invoices::{self, Invoice};
use tercet_core::billing::pricing::Factors;
use tercet_core::billing::rating::{self, Line, PriceBook, Reason, Used};
use tercet_core::billing::{self, BillingSpec, Day, MAX_PAGE, Money, Month, NOW, Quantity, Work, ledger};
use tercet_core::cloudevents::from_structured;
use tercet_core::command::{Command, Reply};
use tercet_core::declared::ObjectId;
use tercet_core::events::{self, Submission};
use tercet_core::ids::TenantId;
use tercet_core::register::{self, motion::DesiredState};
use tercet_core::tenants::TenantSignature;
use tercet_core::time::WallMillis;

pub const JANUARY: Month = Month(0);
pub const FEBRUARY: Month = Month(1);
pub const MARCH: Month = Month(2);

pub fn price(model: &str, price: &str, from: &str) -> Value {
    json!({ "meter": "tokens", "match": { "model": model }, "price": price, "cost": "0.37", "provider": "openai", "from": from })
}

/// Model `a` costs 1 per token, and `acme` is a bronze customer.
pub struct Shop {
    pub cluster: Cluster,
    events: u32,
}

impl Shop {
    pub fn new() -> Self {
        Self::with_rules(register::RULES)
    }

    pub fn with_rules(rules: u32) -> Self {
        let mut shop = Self { cluster: Cluster::under_rules(rules), events: 0 };
        let meter = json!({ "tenant": "shop", "type": "llm", "quantity": "n", "by": ["model"] });
        let puts = [
            ("customer", "acme", json!({})),
            ("meter", "tokens", meter),
            ("price", "a", price("a", "1", "1970-01-01")),
        ];
        shop.cluster.must("ann", &puts);
        shop.count();
        shop
    }

    pub fn put(&mut self, kind: &str, name: &str, spec: Value) {
        self.cluster.must("ann", &[(kind, name, spec)]);
    }

    fn now(&self) -> WallMillis {
        WallMillis(1_000_000 + self.cluster.0.clouds.passed)
    }

    /// `time` is a day of 1970 and a time of day, such as `02-05T00:00`.
    pub fn go_to(&mut self, time: &str) {
        let ahead = WallMillis::from_rfc3339(&format!("1970-{time}:00Z")).unwrap().0 - self.now().0;
        self.cluster.0.clouds.passed += ahead;
    }

    pub fn uses(&mut self, customer: &str, day: &str, model: &str, tokens: i64) {
        self.reports("aws", customer, day, model, tokens);
    }

    fn reports(&mut self, label: &str, customer: &str, day: &str, model: &str, tokens: i64) {
        self.reports_as(&(self.events + 1).to_string(), label, customer, day, model, tokens);
    }

    pub fn reports_as(&mut self, id: &str, label: &str, customer: &str, day: &str, model: &str, tokens: i64) {
        self.events += 1;
        let event = json!({ "specversion": "1.0", "source": "/gateway", "id": id, "type": "llm",
            "subject": customer, "time": format!("1970-{day}T10:00:00Z"), "data": { "n": tokens, "model": model } });
        let content = from_structured(&TenantId::new("shop").unwrap(), event.to_string().as_bytes()).unwrap();
        let (created_at, clouds) = (self.now(), &mut self.cluster.0.clouds);
        let signature = Some(TenantSignature::sign(&clouds.fed, &content.hash(), &clouds.tenant_key));
        let items = vec![Submission { content, signature }];
        let reply = clouds.must(label, Command::Events(events::Command::Submit { created_at, items }));
        assert!(matches!(&reply, Reply::Submitted(receipts) if receipts[0].is_ok()), "{reply:?}");
        if self.events.is_multiple_of(32) {
            clouds.exchange(&NAMES);
        }
    }

    /// Returns how many commands it took.
    pub fn count_at(&mut self, label: &str) -> usize {
        for commands in 0..1_000 {
            let (state, records) = at(&self.cluster.0, label);
            if billing::work(state, records).unwrap() == Work::Idle {
                return commands;
            }
            self.cluster.0.clouds.must(label, Command::Billing(billing::Command::Count { limit: MAX_PAGE }));
        }
        panic!("{label} never finishes counting");
    }

    /// Makes a cut and counts it at all clouds.
    pub fn count(&mut self) -> u64 {
        let number = cut(&mut self.cluster.0);
        for label in NAMES {
            self.count_at(label);
        }
        number
    }

    /// All clouds must have the same.
    pub fn closed(&self, customer: &str, month: Month) -> Option<Invoice> {
        let [first, others @ ..] =
            NAMES.map(|label| invoices::closed(at(&self.cluster.0, label).1, customer, month).unwrap());
        assert_eq!(others, [first.clone(), first.clone()]);
        first
    }

    pub fn report(&self, customer: &str, month: Month) -> rating::Rated {
        let records = at(&self.cluster.0, "azure").1;
        invoices::usage(records, &PriceBook::read(records, NOW).unwrap(), customer, month).unwrap()
    }

    /// Lets `gcp` lose everything, and count the whole log again.
    pub fn renew_gcp(&mut self) {
        let clouds = &mut self.cluster.0.clouds;
        clouds.lose("gcp");
        clouds.reopen("gcp");
        ["aws", "azure"].iter().for_each(|label| clouds.introduce_all(label));
        self.cluster.0.settle(&NAMES);
        list(&mut self.cluster.0, "gcp", &["aws", "azure"]);
        self.count_at("gcp");
    }

    pub fn draft(&self, customer: &str, month: Month) -> Invoice {
        let records = at(&self.cluster.0, "gcp").1;
        invoices::draft(records, &PriceBook::read(records, NOW).unwrap(), customer, month).unwrap()
    }
}

/// Each line as `first day, quantity, events, amount`.
pub fn shown(invoice: &Invoice) -> Vec<String> {
    let show = |it: &Line| format!("{} {} {} {}", &it.from.to_string()[5..], it.quantity, it.events, it.amount);
    invoice.lines.iter().map(show).collect()
}

fn used(model: &str, day: u32, quantity: &str) -> Used {
    Used::new("tokens", [("model".into(), model.into())].into(), Day(day), quantity.parse().unwrap(), 1)
}

fn rate(prices: &[Value], customer: Value, factor_ppm: u32, usage: &[Used]) -> rating::Rated {
    let prices =
        prices.iter().enumerate().map(|(at, it)| (format!("p{at}"), serde_json::from_value(it.clone()).unwrap()));
    let book = PriceBook::new(prices, BillingSpec::default());
    rating::rate(&book, &serde_json::from_value(customer).unwrap(), &Factors::flat(factor_ppm), usage)
}

fn amounts(rated: &rating::Rated) -> Vec<String> {
    rated.lines.iter().map(|line| line.amount.to_string()).collect()
}

#[test]
fn a_proposal_gives_the_included_quantity_to_the_same_lines_as_an_invoice() {
    let prices = [("big", "2"), ("small", "0.6")]
        .map(|(model, each)| (model.to_owned(), serde_json::from_value(price(model, each, "1970-01-01")).unwrap()));
    let book = PriceBook::new(prices, BillingSpec::default());
    let customer = serde_json::from_value(json!({ "included": { "tokens": 10 } })).unwrap();
    let usage = [used("small", 0, "5"), used("big", 2, "7")];
    let figures = billing::pricing::Figures::new(&book, "acme", customer, 1_000_000, &usage, Day(40));
    assert_eq!(figures.outcome().unwrap().revenue, Money::whole(4));
}

#[test]
fn a_line_is_rounded_once_and_half_to_even() {
    let prices = [json!({ "meter": "tokens", "price": "0.001", "from": "1970-01-01" })];
    let cases = [("125", "0.12"), ("135", "0.14"), ("-125", "-0.12"), ("-135", "-0.14"), ("125.000000001", "0.13")];
    for (quantity, amount) in cases {
        assert_eq!(amounts(&rate(&prices, json!({}), 1_000_000, &[used("a", 0, quantity)])), [amount]);
    }
    let days = Vec::from_iter((0..31).map(|day| used("a", day, "4")));
    assert_eq!(amounts(&rate(&prices, json!({}), 1_000_000, &days)), ["0.12"], "each day alone would round to 0");
    // 0.1250000000001 is a tie only once it has been cut to twelve decimals.
    let finer = [json!({ "meter": "tokens", "price": "0.0001", "from": "1970-01-01" })];
    assert_eq!(amounts(&rate(&finer, json!({}), 1_000_000, &[used("a", 0, "1250.000000001")])), ["0.13"]);
}

#[test]
fn the_tier_and_the_adjustment_multiply_the_price_and_not_the_cost() {
    let prices = [json!({ "meter": "tokens", "per": 1000, "price": "0.0013", "cost": "0.0025", "from": "1970-01-01" })];
    let usage = [used("a", 0, "10466496")];
    for (tier, factor, exact) in
        [("bronze", 1_000_000, "13.6064448"), ("silver", 1_000_000, "34.016112"), ("gold", 950_000, "64.6306128")]
    {
        let rated = rate(&prices, json!({ "tier": tier }), factor, &usage);
        assert_eq!([rated.lines[0].exact, rated.cost].map(|it| it.to_string()), [exact, "26.16624"]);
    }
    assert_eq!(rate(&prices, json!({ "tier": "silver" }), 1_000_000, &usage).margin_ppm(), Some(230_857));
    assert_eq!(rate(&prices, json!({}), 1_000_000, &[]).margin_ppm(), None);
}

#[test]
fn the_closest_match_wins_and_a_change_of_cost_does_not_split_a_line() {
    let prices = [
        json!({ "meter": "tokens", "price": "5", "from": "1970-01-02" }),
        json!({ "meter": "tokens", "match": { "model": "a" }, "price": "1", "from": "1970-01-01" }),
        json!({ "meter": "tokens", "match": { "model": "a" }, "cost": "0.5", "from": "1970-01-02" }),
        json!({ "meter": "tokens", "match": { "model": "a" }, "cost": "0.25", "from": "1970-01-03" }),
    ];
    let usage = [used("a", 0, "1"), used("a", 1, "1"), used("a", 2, "1"), used("b", 0, "7"), used("b", 1, "2")];
    let rated = rate(&prices, json!({}), 1_000_000, &usage);
    assert_eq!(amounts(&rated), ["3", "10"]);
    let costs = Vec::from_iter(rated.lines.iter().map(|line| (line.cost, line.is_cost_missing)));
    assert_eq!(costs, [("0.75".parse().ok(), true), (None, true)]);
    assert_eq!(
        Vec::from_iter(rated.unpriced.iter().map(|it| (it.quantity, it.reason))),
        [(Quantity::whole(7), Reason::NoPrice)]
    );
}

#[test]
fn an_overflow_leaves_only_its_own_line_unpriced() {
    let prices = [price("a", "1000000", "1970-01-01"), price("b", "1", "1970-01-01")];
    for huge in [&["1e20"][..], &["1e29"], &["1e29", "1e29"]] {
        let mut usage = Vec::from_iter(huge.iter().map(|quantity| used("a", 0, quantity)));
        usage.push(used("b", 0, "3"));
        let rated = rate(&prices, json!({ "included": { "tokens": 1 } }), 1_000_000, &usage);
        assert_eq!((amounts(&rated), rated.unpriced[0].reason), (vec!["2".into()], Reason::Overflow));
    }
}

#[test]
fn a_month_closes_four_days_after_its_end_and_later_usage_keeps_its_own_days_price() {
    let mut shop = Shop::new();
    shop.put("price", "a-2", price("a", "2", "1970-02-01"));
    shop.uses("acme", "01-01", "a", 10);
    shop.count();
    shop.go_to("02-04T23:58");
    shop.uses("acme", "01-31", "a", 5);
    shop.uses("acme", "02-02", "a", 100);
    shop.count();
    assert_eq!(shop.closed("acme", JANUARY), None);
    let draft = shop.draft("acme", JANUARY);
    shop.go_to("02-05T00:00");
    let closing = shop.count();
    let january = shop.closed("acme", JANUARY).unwrap();
    assert_eq!((shown(&january), january.cut), (vec!["01-01 15 2 15".into()], Some(closing)));
    assert_eq!(january.lines, draft.lines);

    shop.uses("acme", "01-20", "a", 7);
    shop.uses("acme", "01-21", "a", -10);
    shop.count();
    // Nothing is cut for two months, so the next cut closes both.
    shop.go_to("04-09T00:00");
    shop.count();
    assert_eq!(shop.closed("acme", JANUARY), Some(january));
    let february = shop.closed("acme", FEBRUARY).unwrap();
    assert_eq!(shown(&february), ["01-20 -3 2 -3", "02-02 100 1 200"]);
    assert_eq!((february.total, shop.closed("acme", MARCH)), (Money::whole(197), None));
    let records = at(&shop.cluster.0, "aws").1;
    let report = invoices::usage(records, &PriceBook::read(records, NOW).unwrap(), "acme", JANUARY).unwrap();
    assert_eq!((report.revenue, report.events), (Money::whole(12), 4));
    assert_eq!(billing::progress(records).unwrap().open, Some(Month(3)));
}

#[test]
fn unpriced_usage_waits_for_its_price_and_a_cloud_that_closes_late_writes_the_same_invoice() {
    let mut shop = Shop::new();
    shop.uses("acme", "01-01", "a", 1);
    shop.uses("acme", "01-01", "new", 20);
    shop.uses("later", "01-01", "a", 300);
    shop.count();
    shop.go_to("02-05T00:00");
    cut(&mut shop.cluster.0);
    shop.count_at("aws");
    shop.put("price", "new", price("new", "3", "1970-01-01"));
    shop.count();
    let january = shop.closed("acme", JANUARY).unwrap();
    assert_eq!((shown(&january), january.unpriced[0].reason), (vec!["01-01 1 1 1".into()], Reason::NoPrice));
    assert_eq!(shop.closed("later", JANUARY), None);
    assert_eq!(shop.draft("later", FEBRUARY).unpriced[0].reason, Reason::NoCustomer);
    assert!(shop.draft("later", MARCH).unpriced.is_empty(), "it is on one draft only");

    shop.go_to("03-05T00:00");
    shop.count();
    assert_eq!(shown(&shop.closed("acme", FEBRUARY).unwrap()), ["01-01 20 1 60"]);
    shop.put("customer", "later", json!({ "tier": "gold" }));
    shop.go_to("05-05T00:00");
    shop.count();
    assert_eq!(shown(&shop.closed("later", MARCH).unwrap()), ["01-01 300 1 1500"]);
    let months = ["acme", "later"].map(|name| invoices::invoiced_months(at(&shop.cluster.0, "gcp").1, name).unwrap());
    assert_eq!(months, [vec![JANUARY, FEBRUARY], vec![MARCH]]);
}

#[test]
fn before_rules_9_each_day_has_the_terms_that_it_ended_with_and_a_deleted_customer_pays_for_its_days() {
    let mut shop = Shop::with_rules(8);
    shop.go_to("01-10T08:00");
    shop.put("customer", "acme", json!({ "tier": "gold" }));
    shop.put("customer", "acme", json!({ "tier": "silver" }));
    shop.go_to("01-15T08:00");
    shop.put("billing", "cluster", json!({ "tiers": { "silver": 2000 } }));
    shop.go_to("01-20T08:00");
    shop.put("customer", "acme", Value::Null);
    ["01-09", "01-10", "01-15", "01-20", "01-21"].iter().for_each(|day| shop.uses("acme", day, "a", 10));
    shop.go_to("02-05T00:00");
    shop.count();
    let january = shop.closed("acme", JANUARY).unwrap();
    assert_eq!(shown(&january), ["01-09 10 1 10", "01-10 10 1 25", "01-15 20 2 40"]);
    assert_eq!((january.unpriced[0].from, january.unpriced[0].reason), (Day(20), Reason::NoCustomer));
}

#[test]
fn an_adjustment_applies_from_its_day_also_to_late_usage() {
    let mut shop = Shop::new();
    shop.go_to("01-19T08:00");
    let steps = json!([{ "from": "1970-01-20", "factorPpm": 1_050_000 }]);
    shop.put("adjustment", "acme", json!({ "basePpm": 1_000_000, "steps": steps }));
    shop.go_to("02-05T00:00");
    shop.count();
    ["01-19", "01-20"].iter().for_each(|day| shop.uses("acme", day, "a", 100));
    shop.count();
    assert_eq!(shown(&shop.draft("acme", FEBRUARY)), ["01-19 100 1 100", "01-20 100 1 105"]);
}

#[test]
fn a_month_that_a_rolled_back_cut_closed_is_closed_again() {
    const HONEST: [&str; 2] = ["aws", "azure"];
    let mut shop = Shop::new();
    shop.cluster.0.clouds.twin("gcp");
    shop.go_to("02-05T00:00");
    let closed = |shop: &Shop, label| invoices::closed(at(&shop.cluster.0, label).1, "acme", JANUARY).unwrap().unwrap();
    for (honest, liar, tokens) in [("aws", "gcp", 10), ("azure", "gcp-twin", 100)] {
        shop.reports(liar, "acme", "01-02", "a", tokens);
        shop.cluster.0.settle(&[honest, liar]);
        cut_by(&mut shop.cluster.0, &[honest, liar], MAX_ADVANCE);
        shop.count_at(honest);
        assert_eq!(closed(&shop, honest).total, Money::whole(tokens));
    }
    shop.cluster.0.settle(&HONEST);
    for label in HONEST {
        list(&mut shop.cluster.0, label, &HONEST);
    }
    let last = cut_by(&mut shop.cluster.0, &HONEST, MAX_ADVANCE).number;
    let [first, second] = HONEST.map(|label| {
        shop.count_at(label);
        let records = at(&shop.cluster.0, label).1;
        let draft = invoices::draft(records, &PriceBook::read(records, NOW).unwrap(), "acme", FEBRUARY).unwrap();
        assert_eq!(closed(&shop, label).total.checked_add(draft.total), Some(Money::whole(110)), "{label}");
        assert_eq!(invoices::invoiced_months(records, "acme"), Ok(vec![JANUARY]));
        (closed(&shop, label), billing::roots(records, last).unwrap().unwrap())
    });
    assert_eq!(first, second);
}

#[test]
fn a_months_included_quantity_is_given_once_whichever_invoice_its_usage_is_on() {
    let mut shop = Shop::new();
    let overage = json!({ "tokens": { "price": "1", "per": 2 } });
    shop.put("customer", "acme", json!({ "tier": "gold", "included": { "tokens": 100 }, "overage": overage }));
    let mut close = |usage: &[(&str, i64)], time: &str, month| {
        usage.iter().for_each(|(day, tokens)| shop.uses("acme", day, "a", *tokens));
        shop.go_to(time);
        shop.count();
        shown(&shop.closed("acme", month).unwrap())
    };
    assert_eq!(close(&[("01-02", 70)], "02-05T00:00", JANUARY), ["01-02 70 1 0"]);
    assert_eq!(close(&[("01-03", 50), ("02-03", 110)], "03-05T00:00", FEBRUARY), ["01-03 50 1 10", "02-03 110 1 5"]);
    // Only 20 of January's tokens were charged, so only 20 are refunded.
    assert_eq!(close(&[("01-04", -60)], "04-05T00:00", MARCH), ["01-04 -60 1 -10"]);
}

/// The service of acme has had 50 hours in January, for 15.
fn hosting() -> Shop {
    let mut shop = Shop::new();
    let device = json!({ "cloud": "aws", "declared": { "asn": 73, "tee": "amd", "country": "US", "state": "WA" } });
    let tier = json!({ "like": "bronze", "evidence": "declared", "priceMilli": 3000 });
    let hours = json!({ "meter": "service-hours", "price": "0.1", "from": "1970-01-01" });
    shop.cluster.must("ann", &[("device", "sea-1", device), ("price", "hours", hours), ("tier", "triple", tier)]);
    for service in ["shop/web", "bank/web"] {
        shop.put("service", service, json!({ "tier": "triple" }));
        shop.put("placement", service, json!({ "devices": ["sea-1"] }));
    }
    shop.go_to("01-10T12:00");
    shop.put("customer", "acme", json!({ "tenant": "shop" }));
    shop.go_to("01-12T12:00");
    shop.put("placement", "shop/web", Value::Null);
    shop.go_to("01-31T22:00");
    shop.put("placement", "shop/web", json!({ "devices": ["sea-1"] }));
    shop
}

fn credit_january(shop: &mut Shop) {
    let (id, spec) = (ObjectId::new("credit", "shop/1970-01"), Some(br#"{"percent":{"web":25}}"#.to_vec()));
    let wish = DesiredState { id, replaces: None, spec, why: String::new(), fresh_ms: 5_000 };
    for label in ["aws", "azure"] {
        let (at, wishes) = (shop.now(), vec![wish.clone()]);
        shop.cluster.0.clouds.must(label, Command::Register(register::Command::Move { at, wishes }));
        shop.cluster.0.settle(&NAMES);
    }
}

#[test]
fn a_credit_that_is_decided_after_its_month_has_closed_is_on_the_next_invoice_only() {
    let mut shop = hosting();
    shop.go_to("02-05T00:00");
    shop.count();
    credit_january(&mut shop);

    let credits = |invoice: Invoice| {
        let lines = invoice.lines.into_iter().filter(|it| it.meter == "sla-credit");
        Vec::from_iter(lines.map(|it| format!("{} {}", it.from.month(), it.amount)))
    };
    assert_eq!(credits(shop.draft("acme", FEBRUARY)), ["1970-01 -3.75"]);
    shop.go_to("04-05T00:00");
    shop.count();
    let closed = [JANUARY, FEBRUARY, MARCH].map(|month| credits(shop.closed("acme", month).unwrap()).concat());
    assert_eq!(closed, ["", "1970-01 -3.75", ""]);
}

#[test]
fn a_deleted_service_is_judged_by_the_time_in_which_it_ran() {
    use tercet_core::services::measured::{Command::Count, Course, Minute};

    let mut shop = Shop::new();
    let service = json!({ "tier": "bronze", "image": "web:1" });
    for (time, spec) in [
        ("01-02T00:00", &service),
        ("01-03T00:00", &Value::Null),
        ("01-09T00:00", &service),
        ("01-10T00:00", &Value::Null),
    ] {
        shop.go_to(time);
        shop.put("service", "shop/web", spec.clone());
    }
    let minutes = vec![Minute { service: "shop/web".into(), minute: 1_441, up: 1, ..Minute::default() }];
    shop.cluster.0.clouds.must("aws", Command::Services(Count { device: "a".parse().unwrap(), boot: 1, minutes }));

    let records = at(&shop.cluster.0, "aws").1;
    let course = Course::of(records, "shop/web").unwrap();
    let promised =
        |month: Month| invoices::promised(records, &course, month.start()..month.end()).unwrap().map(|it| it.1);
    let january = promised(JANUARY).unwrap();
    assert_eq!((january.up, january.slots.div_ceil(720)), (1, 48), "two days, in hours");
    assert_eq!(promised(FEBRUARY), None);
}

#[test]
fn a_tenants_service_hours_and_sla_credits_are_on_its_customers_invoice() {
    let mut shop = hosting();
    shop.go_to("02-01T03:00");
    credit_january(&mut shop);
    shop.go_to("02-05T00:00");
    shop.count();
    let january = shop.closed("acme", JANUARY).unwrap();
    let lines = january.lines.iter().map(|it| format!("{} {} {}", it.meter, it.quantity.round(2).unwrap(), it.amount));
    assert_eq!(Vec::from_iter(lines), ["service-hours 50 15", "sla-credit 25 -3.75"]);
    assert_eq!(january.total.to_string(), "11.25");
    assert_eq!(shop.draft("acme", FEBRUARY).total.to_string(), "28.8", "four days, and no credit");
}

#[test]
fn many_customers_close_in_pages_and_each_invoice_has_a_proof_without_costs() {
    let mut shop = Shop::new();
    let names = Vec::from_iter((0..150).map(|number| format!("c{number}")));
    for some in names.chunks(50) {
        shop.cluster.must("ann", &Vec::from_iter(some.iter().map(|name| ("customer", name.as_str(), json!({})))));
    }
    names.iter().for_each(|name| shop.uses(name, "01-02", "a", 3));
    let before = shop.count();
    shop.go_to("02-05T00:00");
    let closing = cut(&mut shop.cluster.0);
    assert!(shop.count_at("aws") > 3, "two pages, the end of the month, and the end of the cut");
    shop.uses("c7", "02-02", "a", 1);
    shop.go_to("03-05T00:00");
    let later = shop.count();
    let mut salts = std::collections::BTreeSet::new();
    for (name, label) in names.iter().zip(NAMES.iter().cycle()) {
        let records = at(&shop.cluster.0, label).1;
        assert_eq!(ledger::proof(records, JANUARY, name, before), Ok(None));
        for cut in [closing, later] {
            let proof = ledger::proof(records, JANUARY, name, cut).unwrap().unwrap();
            assert_eq!(proof.root(), billing::roots(at(&shop.cluster.0, "aws").1, cut).unwrap().unwrap().ledger);
            salts.insert(proof.salt);
        }
    }
    assert_eq!(salts.len(), names.len());

    let mut invoice = shop.closed("c7", JANUARY).unwrap();
    assert_eq!(invoice.lines[0].cost, "1.11".parse().ok());
    invoice.lines.iter_mut().for_each(Line::hide_cost);
    let row = ledger::proof(at(&shop.cluster.0, "aws").1, JANUARY, "c7", closing).unwrap().unwrap().row;
    assert_eq!(Invoice::from_row(&row).as_ref(), Ok(&invoice));
    // Clouds of different versions must write these same bytes, in canonical order. tests/stored/invoices has those of rules 8.
    let expected = format!(
        r#"{{"customer":"c7","month":"1970-01","currency":"USD","lines":[{{"kind":"usage","meter":"tokens","dimensions":{{"model":"a"}},"from":"1970-01-02","to":"1970-01-02","quantity":"3","events":1,"included":"0","priceName":"a","unitPrice":"1","per":"1","tier":"bronze","multiplierPpm":1000000,"factorPpm":1000000,"exact":"3","amount":"3"}}],"unpriced":[],"total":"3","cut":{closing},"closedAt":{}}}"#,
        invoice.closed_at.unwrap().0
    );
    assert_eq!(row, tercet_core::canonical::canonicalise(expected.as_bytes()).unwrap());
}
