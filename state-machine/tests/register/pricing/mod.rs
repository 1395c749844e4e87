//! Prices: the bounds that the register enforces, the optimizer's proposals, and its damping.

mod bounds;
mod optimizer;
mod sequences;

use super::cluster::{Cluster, Value, account};
use super::*;
use tercet_core::billing::pricing::{self, AdjustmentSpec, Factors, ONE, PolicySpec, Step};
use tercet_core::billing::{Day, NOW};
use tercet_core::register::motion::DesiredState;
use tercet_core::time::DAY_MS;

/// Three clouds, and the silver customer `code`, whose tokens sell for 2.5 and cost 1.
struct Shop(Cluster);

impl Shop {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let meter = json!({ "tenant": "shop", "type": "llm.request", "quantity": "tokens" });
        let customer = json!({ "tier": "silver", "tenant": "bank" });
        let policy = json!({ "autoPricing": true });
        let all = [
            ("meter", "tokens", meter),
            ("price", "list", price("1")),
            ("customer", "code", customer),
            ("pricing", "cluster", policy),
        ];
        cluster.must("ann", &all);
        Self(cluster)
    }

    fn now(&self) -> WallMillis {
        WallMillis(1_000_000 + self.0.0.clouds.passed)
    }

    fn today(&self) -> Day {
        Day::of(self.now())
    }

    fn wait(&mut self, days: u32) {
        self.0.0.clouds.passed += u64::from(days) * DAY_MS;
    }

    fn factors(&self, height: u64) -> Factors {
        let [first, rest @ ..] =
            NAMES.map(|at| Factors::read(&self.0.0.clouds.clouds[at].0.records, "code", height).unwrap());
        assert!(rest.iter().all(|other| *other == first), "the clouds differ");
        first
    }

    /// The adjustment with one more step, tomorrow.
    fn next(&self, factor_ppm: u32, automatic: bool) -> AdjustmentSpec {
        self.factors(NOW).adjustment().with(Step::new(self.today().next(), factor_ppm, automatic))
    }

    /// These clouds want an object. Returns whether it came into force.
    fn moved(&mut self, clouds: &[&str], kind: &str, name: &str, spec: &Value) -> bool {
        let (id, before) = (ObjectId::new(kind, name), self.0.0.object("aws", kind, name));
        let replaces = before.as_ref().map(|known| known.hash(&id));
        let spec = (!spec.is_null()).then(|| spec.to_string().into_bytes());
        let wish = DesiredState { id, replaces, spec, why: String::new(), fresh_ms: 5_000 };
        // Earlier motions for the same have lapsed.
        self.0.0.clouds.passed += 6_000;
        for cloud in clouds {
            let command = register::Command::Move { at: self.now(), wishes: vec![wish.clone()] };
            self.0.0.clouds.must(cloud, Command::Register(command));
            self.0.0.settle(&NAMES);
        }
        self.0.0.object("azure", kind, name) != before
    }

    fn by_clouds(&mut self, spec: &AdjustmentSpec) -> bool {
        self.moved(&["aws", "gcp"], "adjustment", "code", &json!(spec))
    }

    fn steps_to(&mut self, factor_ppm: u32) -> bool {
        self.by_clouds(&self.next(factor_ppm, true))
    }

    fn by_administrator(&mut self, spec: &AdjustmentSpec) -> bool {
        self.0.apply("ann", &[("adjustment", "code", json!(spec))]).is_ok()
    }
}

fn price(cost: &str) -> Value {
    json!({ "meter": "tokens", "price": "1", "cost": cost, "from": "1970-01-01" })
}

fn automatic_policy() -> PolicySpec {
    serde_json::from_value(json!({ "autoPricing": true })).unwrap()
}
