//! Sample orders. Each is an event, and a message in the queue of confirmation emails, which a worker consumes.
//!
//! Failures are ignored, because the visitor causes them on purpose, and the dashboard shows them.

use crate::layout::CUSTOMERS;
use crate::{STEP_TIMEOUT, Shop, text};
use serde_json::json;
use serde_json::value::to_raw_value;
use std::time::Duration;
use tercet::client::Route;
use tercet::events::{Draft, Payload};
use tercet::queues::Queue;
use tercet_core::ids::EventKey;
use tokio::time::{MissedTickBehavior, interval, sleep};

const ORDER_EVERY: Duration = Duration::from_secs(1);
/// The worker pauses between batches, so that the queue has a depth to look at.
const EMAILS_EVERY: Duration = Duration::from_secs(5);
const MAX_EMAILS_AT_ONCE: usize = 100;
/// The queue's `max_deliveries` in shop.toml.
const MAX_DELIVERIES: usize = 3;
const PRODUCTS: [(&str, &str); 5] =
    [("backpack", "89.00"), ("novel", "14.50"), ("brake pads", "42.90"), ("sourdough", "6.20"), ("tent", "249.00")];

pub async fn place(shop: Shop, emails: Queue) {
    let (mut ticks, clouds) = (interval(ORDER_EVERY), shop.client.clouds());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 1..=usize::MAX {
        ticks.tick().await;
        let (id, (product, amount)) = (format!("order-{number}"), PRODUCTS[number % PRODUCTS.len()]);
        let (merchant, ..) = CUSTOMERS[number % CUSTOMERS.len()];
        let order = json!({ "merchant": merchant, "product": product, "amount": amount, "sample": true });
        let draft = Draft {
            key: EventKey::new("", &id).expect("the id is printable"),
            content_type: "application/json".into(),
            payload: Payload::Json(to_raw_value(&order).expect("an order is plain JSON")),
            supersedes: None,
        };
        let route = Route::Prefer(clouds[number % clouds.len()].name.clone());
        if shop.client.one_cloud(&route).submit(&shop.signer, &draft).await.is_ok() {
            let _ = emails.send(&json!({ "order": id, "to": format!("buyer-{number}@example.com") })).await;
        }
    }
}

pub async fn send_emails(emails: Queue) {
    loop {
        sleep(EMAILS_EVERY).await;
        let messages = emails.receive(MAX_EMAILS_AT_ONCE, Duration::ZERO).await.unwrap_or_default();
        if !messages.is_empty() {
            let _ = emails.acknowledge_all(&messages).await;
        }
    }
}

/// Fails one email until it is a dead letter. The worker accepts it once it is redriven.
pub async fn make_dead_letter(emails: &Queue) -> Result<(), String> {
    emails.send(&json!({ "order": "order-0", "to": "mailbox-full@example.com" })).await.map_err(text)?;
    for _ in 0..MAX_DELIVERIES {
        let message = emails.receive(1, STEP_TIMEOUT).await.map_err(text)?.pop();
        emails.give_back(&message.ok_or("the sample email was not delivered")?, Duration::ZERO).await.map_err(text)?;
    }
    Ok(())
}
