//! `tercet alert acknowledge` and `silence`.

use crate::declared::{ChangeArgs, Cluster};
use crate::exit::{Failure, REFUSED};
use crate::session::{Globals, parse_duration};
use clap::Args;
use serde_json::json;
use std::time::Duration;
use tercet_core::alerts::{ACKNOWLEDGEMENT, ALERT, SILENCE, subject};
use tercet_core::declared::ObjectId;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet alert acknowledge nyc-1.silent --why 'on my way'

It holds until the alert changes or comes again.")]
pub struct Acknowledge {
    /// As `tercet alert list` names it
    #[arg(value_name = "ALERT")]
    alert: String,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  tercet alert silence shop/checkout.latency --for 30m
  tercet alert silence nyc-1 --for 2h --why 'its disk is replaced'

Alerts are still raised and listed, and services still move. `tercet delete silence NAME` ends it early.")]
pub struct Silence {
    /// An alert; or a service, a device, an endpoint or a cloud, for all of its alerts
    #[arg(value_name = "NAME")]
    name: String,
    /// For how long
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    duration: Duration,
    #[command(flatten)]
    change: ChangeArgs,
}

pub async fn acknowledge(globals: &Globals, Acknowledge { alert, change }: &Acknowledge) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let standing = cluster.object(&ObjectId::new(ALERT, alert)).await?.filter(|object| object.spec.is_some());
    let standing =
        standing.ok_or_else(|| Failure::new(REFUSED, format!("no alert {alert} stands; see `tercet alert list`")))?;
    cluster.put(change, [(ObjectId::new(ACKNOWLEDGEMENT, alert), json!({ "alertVersion": standing.version }))]).await
}

pub async fn silence(globals: &Globals, Silence { name, duration, change }: &Silence) -> Result<(), Failure> {
    let cluster = Cluster::of(globals)?;
    let mut is_known = cluster.client.clouds().iter().any(|cloud| cloud.name.as_str() == subject(name));
    for id in ["service", "device", "endpoint", "role"]
        .map(|kind| ObjectId::new(kind, subject(name)))
        .into_iter()
        .chain([ObjectId::new(ALERT, name)])
    {
        is_known = is_known || cluster.object(&id).await?.is_some();
    }
    if !is_known {
        return Err(Failure::new(
            REFUSED,
            format!("nothing that has alerts is called {name}; see `tercet alert list`"),
        ));
    }
    let until = tercet::clock::now().0.saturating_add(duration.as_millis() as u64);
    cluster.put(change, [(ObjectId::new(SILENCE, name), json!({ "until": until }))]).await
}
