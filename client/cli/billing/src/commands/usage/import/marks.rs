//! Records what later imports must know, as events that no meter reads. A mark is only its key, so it outlasts a retention, and two
//! imports that write it do not conflict. The derivation of the keys must never change.

use super::ids::fingerprint;
use super::send::Sender;
use serde_json::json;
use tercet::Error;
use tercet::import::{Prepared, Reuse};
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_core::billing::Day;
use tercet_core::ids::{EventKey, TenantId};

const SOURCE: &str = "/usage-import";
const TYPE: &str = "usage-import.mark";

#[derive(Clone, Copy)]
pub(super) enum Mark<'a> {
    /// A file with these rows was imported, and all that it overlapped was decided. It holds the sum of the fingerprints of their keys.
    File(u128),
    /// This row had an ID, and this date without a time. Its event says midnight, and must not change.
    Date(&'a EventKey, Day),
}

impl Mark<'_> {
    pub fn key(self) -> EventKey {
        let (kind, about) = match self {
            Self::File(keys) => ("file", json!(keys.to_string())),
            Self::Date(row, day) => ("date", json!([row.source(), row.id(), day.to_string()])),
        };
        EventKey::new(SOURCE, format!("{kind}-{}", hex::encode(fingerprint(&about)))).expect("the key is short")
    }
}

/// Returns the `items` whose mark exists.
pub(super) async fn marked<'a, T: Copy>(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    items: Vec<T>,
    mark: impl Fn(T) -> Mark<'a>,
) -> Result<Vec<T>, Error> {
    let keys = Vec::from_iter(items.iter().map(|item| mark(*item).key()));
    let taken = cluster.client.taken_keys(tenant, &Vec::from_iter(&keys)).await?;
    Ok(items.into_iter().zip(taken).filter_map(|(item, is_taken)| is_taken.then_some(item)).collect())
}

pub(super) async fn write(sender: &Sender<'_>, marks: impl IntoIterator<Item = Mark<'_>>) -> Result<(), Failure> {
    let event = |mark: Mark<'_>| {
        let event = json!({ "specversion": "1.0", "source": SOURCE, "id": mark.key().id(), "type": TYPE });
        Prepared::new(sender.tenant, 0, &event.to_string()).expect("a mark is a valid event")
    };
    let why = "an event that records this import for later ones was rejected";
    sender.send_all(marks.into_iter().map(event).collect(), Reuse::Exists, why).await
}
