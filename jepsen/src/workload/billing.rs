//! The billing workload. A client at each cloud submits usage for November and December 2023, and sends some of it again at other
//! clouds. In the simulation November closes in mid-run, and automatic pricing is on. One model gets its price only after healing.

mod check;

use super::audit::{entries, take_snapshot};
use super::objects::{Listed, key, retry, until};
use super::placements::{ACCOUNT, SECRET};
use super::queues::ask;
use crate::history::run::Invariant;
use crate::world::{Actor, End, Workload, World, pause};
use axum::http::Method;
use check::{Charged, Note};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tercet::http::Call;
use tercet_api::billing::{InvoiceStatus, InvoiceView, Invoices};
use tercet_api::metering::Metering;
use tercet_core::register::change::secret_content;

const NAME: &str = "billing";
const TENANT: &str = "usage";
/// Name, tier, the tier's multiplier in tenths, and whether it has a contract. Bronze has a low margin, so its price rises.
const CUSTOMERS: [(&str, &str, u64, bool); 3] =
    [("ant", "bronze", 10, false), ("bee", "silver", 25, false), ("cat", "bronze", 10, true)];
/// Half a cent, so that many lines end on a tie.
const PRICE: &str = "0.005";
const PAUSE: Duration = Duration::from_millis(700);
const LOOK_PAUSE: Duration = Duration::from_secs(4);

pub fn workload() -> Arc<dyn Workload> {
    Arc::new(Billing)
}

struct Billing;

impl Workload for Billing {
    fn prepare(&self) -> Vec<Call> {
        Vec::new()
    }

    fn act(self: Arc<Self>, world: &Arc<World>) -> Vec<Actor> {
        let clients = (1..).zip(&world.clouds).map(|(number, at)| submit(world.clone(), at.clone(), number).boxed());
        clients.chain([operate(world.clone()).boxed()]).filter(|_| has_billing(world.seed)).collect()
    }

    /// Prices all usage, and records the usage in the audit log and each cloud's invoices.
    fn settle<'a>(&'a self, world: &'a Arc<World>, end: &'a End<'a>) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let Some(first) = world.clouds.first().filter(|_| has_billing(world.seed)) else { return Ok(()) };
            until(end, "no price comes into force", || declare(world, first)).await?;
            take_snapshot(world, end, first).await?;
            for at in &world.clouds {
                let ended = retry(end, &format!("{at} does not count its usage"), || ended(world, at)).await?;
                world.note(NAME, &ended);
            }
            let listed = retry(end, "no objects are listed", || Listed::at(world, first)).await?;
            for (customer, ..) in CUSTOMERS {
                let steps = listed.spec("adjustment", customer).and_then(|spec| spec["steps"].as_array());
                for step in steps.into_iter().flatten() {
                    let (from, factor_ppm) = (step["from"].as_str().unwrap_or_default(), step["factorPpm"].as_u64());
                    let (customer, from) = (customer.to_owned(), from.parse()?);
                    world.note(NAME, &Note::Adjusted { customer, from, factor_ppm: factor_ppm.unwrap_or(0) });
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn check(&self) -> &'static [(&'static str, Invariant)] {
        &[
            ("each usage event is on exactly one invoice, at its price", check::each_once),
            ("a closed invoice is the same at every honest cloud, and never changes", check::closed_stay),
            ("prices change by themselves only within their bounds", check::bounds),
        ]
    }
}

/// In one run of three, and in half of these beside all other workloads.
pub(crate) fn has_billing(seed: u64) -> bool {
    matches!(seed % 6, 3 | 5)
}

/// Declares the next missing part. Returns whether all is in force; the last price waits until the run is over.
async fn declare(world: &World, at: &str) -> bool {
    let Some(listed) = Listed::at(world, at).await else { return false };
    let price = |model: &str| {
        let spec = json!({ "meter": "tokens", "match": { "model": model }, "cost": "0.004", "price": PRICE, "from": "2023-11-01" });
        listed.put("price", model, &spec)
    };
    if listed.spec("account", ACCOUNT).is_none() {
        listed.make(vec![listed.put("account", ACCOUNT, &json!({ "keys": [key().public()] }))], &[]).await;
    } else if listed.spec("tenant", TENANT).is_none() {
        let secret = secret_content(&SECRET).key.id().to_owned();
        let tenant =
            json!({ "confirm": "auto", "keys": [], "maxPending": 100_000, "unsigned": true, "secret": secret });
        listed.make(vec![listed.put("tenant", TENANT, &tenant)], &[SECRET]).await;
    } else if listed.spec("meter", "tokens").is_none() {
        let meter = json!({ "tenant": TENANT, "type": "request", "quantity": "tokens", "by": ["model"] });
        let policy = listed.put("pricing", "cluster", &json!({ "autoPricing": true }));
        let customers = CUSTOMERS.map(|(name, tier, _, contract)| {
            listed.put("customer", name, &json!({ "tier": tier, "contract": contract }))
        });
        let operations = [listed.put("meter", "tokens", &meter), price("known"), policy];
        listed.make(operations.into_iter().chain(customers).collect(), &[]).await;
    } else if world.is_over() && listed.spec("price", "new").is_none() {
        listed.make(vec![price("new")], &[]).await;
    } else {
        return true;
    }
    false
}

/// Declares the objects, and then reads invoices as they close.
async fn operate(world: Arc<World>) {
    let (mut random, mut is_declared) = (world.random(NAME, 0), false);
    while !world.is_over() {
        pause(&mut random, if is_declared { LOOK_PAUSE } else { PAUSE }).await;
        let at = random.choose::<String>(&world.clouds);
        if !is_declared {
            is_declared = declare(&world, at).await;
            continue;
        }
        let closed = invoices(&world, at).await.into_iter().flatten().filter(|it| it.status == InvoiceStatus::Final);
        closed.for_each(|view| world.note(NAME, &Note::Closed { at: at.clone(), invoice: Charged::from(&view) }));
    }
}

async fn submit(world: Arc<World>, at: String, client: u64) {
    let mut random = world.random(NAME, client);
    for number in 0.. {
        pause(&mut random, PAUSE).await;
        if world.is_over() {
            return;
        }
        let (customer, ..) = *random.choose(&CUSTOMERS);
        let model = if customer == "bee" && random.below(3) == 0 { "new" } else { "known" };
        let (tokens, day) = (1 + random.below(1_000_000), random.choose(&["2023-11-29", "2023-11-30", "2023-12-01"]));
        // The id tells the checker what the event holds.
        let event = json!({
            "specversion": "1.0", "id": format!("{customer}.{tokens}.{client}.{number}"), "source": "/gateway",
            "type": "request", "subject": customer, "time": format!("{day}T12:00:00Z"),
            "data": { "tokens": tokens, "model": model },
        });
        let mut call = Call::new(Method::POST, &["v1", "tenants", TENANT, "events"]);
        call.body = Some(("application/cloudevents+json", event.to_string().into()));
        ask::<Value>(&world, &at, call.clone()).await;
        if random.below(5) == 0 {
            ask::<Value>(&world, random.choose::<String>(&world.clouds), call).await;
        }
    }
}

/// All invoices of all customers, drafts included.
async fn invoices(world: &World, at: &str) -> Option<Vec<InvoiceView>> {
    let list: Invoices = ask(world, at, Call::get(&["v1", "invoices"])).await?;
    let mut views = Vec::new();
    for it in list.invoices {
        let call = Call::get(&["v1", "customers", &it.customer, "invoices", &it.month.to_string()]);
        views.push(ask(world, at, call).await?);
    }
    Some(views)
}

/// `None` unless the cloud had counted all that it has listed, before and after it was read.
async fn ended(world: &World, at: &str) -> Option<Note> {
    let counted = || async {
        let progress: Metering = ask(world, at, Call::get(&["v1", "metering"])).await?;
        (progress.cut > 0 && progress.cut == progress.listed_cut).then_some(progress.cut)
    };
    let cut = counted().await?;
    let size =
        ask::<Value>(world, at, Call::get(&["v1", "tenants", TENANT, "audit", "log"])).await?["size"].as_u64()?;
    let usage = entries(world, at, TENANT, size).await?.into_iter().map(|entry| entry.id).collect();
    let invoices = invoices(world, at).await?;
    let is_priced = invoices.iter().all(|it| it.status != InvoiceStatus::Draft || it.invoice.unpriced.is_empty());
    let invoices = invoices.iter().map(Charged::from).collect();
    (is_priced && counted().await? == cut).then(|| Note::Ended { at: at.to_owned(), usage, invoices })
}
