//! Usage events: an invented history with the source `/demo/history`, and the visitors' measured requests with `/demo/visitors`.

use crate::cluster::own;
use crate::layout::{CUSTOMERS, Host, SEARCH, WEB};
use crate::{STEP_TIMEOUT, Shop};
use serde_json::json;
use tercet::client::Route;
use tercet::events::{BatchItem, Wait};
use tercet::import::Prepared;
use tercet_core::time::{DAY_MS, WallMillis};

const HISTORY_DAYS: u64 = 28;
/// The traffic of each day of a week, in percent of an ordinary day.
const WEEK: [u64; 7] = [96, 100, 104, 101, 112, 135, 122];
const BYTES_PER_REQUEST: u64 = 180_000;

/// One customer's use of one service.
pub struct Usage {
    pub customer: &'static str,
    pub host: Host,
    pub requests: u64,
    pub bytes: u64,
}

pub async fn import_history(shop: &Shop) -> Result<(), String> {
    let (now, mut items) = (tercet::clock::now().0, Vec::new());
    for day in (1..=HISTORY_DAYS).rev().map(|ago| now - ago * DAY_MS) {
        for (customer, pages, searches) in CUSTOMERS {
            for (host, ordinary) in [(WEB, pages), (SEARCH, searches)] {
                let requests = ordinary * WEEK[(day / DAY_MS % 7) as usize] / 100;
                let usage = Usage { customer, host, requests, bytes: requests * BYTES_PER_REQUEST };
                items.push(usage.event(shop, "/demo/history", WallMillis(day))?);
            }
        }
    }
    submit(shop, &items, Some(Wait::Sealed)).await
}

pub async fn submit(shop: &Shop, items: &[BatchItem], wait: Option<Wait>) -> Result<(), String> {
    let (client, wait) = (&shop.client, wait.map(|level| (level, STEP_TIMEOUT / 4)));
    let results = own(client.one_cloud(&Route::Any).submit_batch(&shop.signer, items, wait, client.patience()).await)?;
    let refusal = results.into_iter().find_map(Result::err);
    refusal.map_or(Ok(()), |problem| Err(tercet::Error::Refused(problem).to_string()))
}

impl Usage {
    pub fn event(&self, shop: &Shop, source: &str, at: WallMillis) -> Result<BatchItem, String> {
        let Self { customer, host, requests, bytes } = self;
        let event = json!({
            "specversion": "1.0", "source": source, "id": format!("usage-{customer}-{}-{}", host.service, at.0),
            "type": "shop.usage", "subject": customer, "time": at.to_rfc3339(),
            "data": { "service": host.service, "requests": requests, "bytes": bytes },
        });
        Prepared::new(shop.signer.tenant(), 0, &event.to_string()).map(|event| event.item).map_err(|bad| bad.why)
    }
}
