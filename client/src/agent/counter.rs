//! Counts the probe results of a device's services and sends them to each cloud separately. A cloud that was unreachable receives the
//! counts later.

use super::{Shared, try_once};
use crate::connection::http::Call;
use crate::{base::clock, lock};
use futures::future::join_all;
use reqwest::Method;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::devices::CountsRequest;
use tercet_core::ids::CloudId;
use tercet_core::services::DeviceId;
use tercet_core::services::measured::{MAX_LATE_MINUTES, MAX_MINUTES, MINUTE_MS, Minute, SLOT_MS};
use tercet_core::time::WallMillis;

/// The counts of health probe results, by minute and service. Each entry carries the sequence number of its latest
/// change.
#[derive(Default)]
pub struct Counter {
    minutes: BTreeMap<(u64, String), (u64, Minute)>,
    changes: u64,
}

impl Counter {
    /// Returns the service's probe counts for the minute that contains `time`, and marks them as changed.
    pub fn at(&mut self, time: WallMillis, service: &str) -> &mut Minute {
        let minute = time.0 / MINUTE_MS;
        self.minutes = self.minutes.split_off(&(minute.saturating_sub(MAX_LATE_MINUTES), String::new()));
        // Drop the probe counts of future minutes, which are left over when the clock is set back. The clouds would
        // keep rejecting them, and with them the rest of each request.
        self.minutes.split_off(&(minute + 2, String::new()));
        let new = || (0, Minute { service: service.into(), minute, ..Minute::default() });
        let (changed, counted) = self.minutes.entry((minute, service.into())).or_insert_with(new);
        self.changes += 1;
        *changed = self.changes;
        counted
    }

    /// Returns the next batch of per-minute probe counts that changed after sequence number `sent`, and the last
    /// sequence number in that batch.
    fn after(&self, sent: u64) -> (Vec<Minute>, u64) {
        let mut unsent: Vec<_> = self.minutes.values().filter(|(changed, _)| *changed > sent).collect();
        unsent.sort_unstable_by_key(|(changed, _)| *changed);
        unsent.truncate(MAX_MINUTES);
        (unsent.iter().map(|(_, minute)| minute.clone()).collect(), unsent.last().map_or(sent, |(changed, _)| *changed))
    }
}

pub async fn run(shared: Arc<Shared>, device: DeviceId, counter: Arc<Mutex<Counter>>) {
    join_all(shared.client.clouds().iter().map(|cloud| send_counts(&shared, &cloud.name, &device, &counter))).await;
}

async fn send_counts(shared: &Shared, cloud: &CloudId, device: &DeviceId, counter: &Mutex<Counter>) {
    let (boot, mut sent, mut complained) = (clock::now().0, 0, false);
    loop {
        let (minutes, upto) = lock(counter).after(sent);
        let is_full = minutes.len() == MAX_MINUTES;
        if !minutes.is_empty() {
            let call = Call::new(Method::POST, &["v1", "devices", device.as_str(), "counts"])
                .json(&CountsRequest { boot, minutes });
            match shared.client.only(cloud).with_patience(try_once()).send(&call).await {
                Ok(_) => (sent, complained) = (upto, false),
                Err(_) if std::mem::replace(&mut complained, true) => {}
                Err(error) => crate::tell!("cannot send probe counts to cloud {cloud}: {error}; retrying"),
            }
        }
        if complained || !is_full {
            tokio::time::sleep(Duration::from_millis(SLOT_MS)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cloud_that_was_away_is_told_each_minute_that_it_would_still_take() {
        let mut counter = Counter::default();
        (0..2_000).for_each(|half| counter.at(WallMillis(half * MINUTE_MS / 2), "a/b").counts.probed(Some(3)));
        let (mut all, mut sent) = (Vec::new(), 0);
        while sent < counter.changes {
            let (minutes, upto) = counter.after(sent);
            all.extend(minutes.into_iter().map(|minute| (minute.minute, minute.counts.good)));
            sent = upto;
        }
        assert_eq!(all, (999 - MAX_LATE_MINUTES..1_000).map(|minute| (minute, 2)).collect::<Vec<_>>());
    }
}
