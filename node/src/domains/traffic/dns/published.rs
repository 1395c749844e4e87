//! What this node has published to external name servers. A rollout stops a replica only after they have dropped its address.

use crate::mutex::lock;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tercet_dns::{Host, Publisher, Zone};
use tokio::time::Instant;

/// A server that has accepted no update for this long counts as unreachable, and delays no rollout.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// Clones share the servers.
#[derive(Clone, Default)]
pub struct Published(Arc<Mutex<Vec<Weak<Tracked>>>>);

/// A publisher that remembers its results.
pub struct Tracked {
    publisher: Box<dyn Publisher>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Of the latest zone that the server accepted.
    hosts: Option<Vec<Host>>,
    /// The start of the first attempt since then.
    trying_since: Option<Instant>,
}

impl Published {
    /// The server counts for as long as the result is kept.
    pub fn track(&self, publisher: Box<dyn Publisher>) -> Arc<Tracked> {
        let tracked = Arc::new(Tracked { publisher, state: Mutex::default() });
        let mut all = lock(&self.0);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&tracked));
        tracked
    }

    /// Whether a reachable server may still answer a host with one of these endpoints.
    pub fn may_answer(&self, zone: &str, host: &str, endpoints: &[String]) -> bool {
        let has_endpoint = |it: &Host| {
            let mut answers = it.answers.iter().chain(it.near.iter().flat_map(|near| &near.answers));
            it.name == host && answers.any(|answer| endpoints.contains(&answer.endpoint))
        };
        lock(&self.0).iter().filter_map(Weak::upgrade).filter(|server| server.zone() == zone).any(|server| {
            let state = lock(&server.state);
            let is_reachable = state.trying_since.is_none_or(|since| since.elapsed() < UNREACHABLE_AFTER);
            is_reachable && state.hosts.as_ref().is_none_or(|hosts| hosts.iter().any(has_endpoint))
        })
    }
}

impl Publisher for Tracked {
    fn zone(&self) -> &str {
        self.publisher.zone()
    }

    fn publish<'a>(&'a self, zone: &'a Zone) -> BoxFuture<'a, Result<(), String>> {
        self.publish_over(zone, zone.serial)
    }

    fn publish_over<'a>(&'a self, zone: &'a Zone, serial: u64) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            lock(&self.state).trying_since.get_or_insert_with(Instant::now);
            self.publisher.publish_over(zone, serial).await?;
            *lock(&self.state) = State { hosts: Some(zone.hosts.clone()), trying_since: None };
            Ok(())
        })
    }

    fn reconcile_interval(&self) -> Duration {
        self.publisher.reconcile_interval()
    }

    fn serial_found(&self) -> Option<u64> {
        self.publisher.serial_found()
    }
}

impl fmt::Display for Tracked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.publisher.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_dns::Answer;

    /// Accepts only zones with an even serial.
    struct Server;

    impl Publisher for Server {
        fn zone(&self) -> &str {
            "shop.example"
        }

        fn publish<'a>(&'a self, zone: &'a Zone) -> BoxFuture<'a, Result<(), String>> {
            Box::pin(async { if zone.serial.is_multiple_of(2) { Ok(()) } else { Err("no answer".into()) } })
        }
    }

    impl fmt::Display for Server {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("server")
        }
    }

    fn zone(serial: u64, endpoint: &str) -> Zone {
        let answers = vec![Answer { endpoint: endpoint.into(), target: "192.0.2.1".into(), weight: 1 }];
        let hosts = vec![Host { name: "shop.example".into(), answers, near: Vec::new() }];
        Zone { name: "shop.example".into(), serial, ttl: 5, name_servers: Vec::new(), records: Vec::new(), hosts }
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_counts_as_answered_until_the_server_has_dropped_it_or_is_unreachable() {
        let published = Published::default();
        let answers = |endpoint: &str| published.may_answer("shop.example", "shop.example", &[endpoint.to_owned()]);
        assert!(!answers("a"));
        let server = published.track(Box::new(Server));
        assert!(answers("a"), "nothing is known of the server yet");
        server.publish(&zone(2, "a")).await.unwrap();
        server.publish(&zone(3, "b")).await.unwrap_err();
        assert_eq!([answers("a"), answers("b")], [true, false]);
        server.publish(&zone(4, "b")).await.unwrap();
        assert_eq!([answers("a"), answers("b")], [false, true]);

        server.publish(&zone(5, "c")).await.unwrap_err();
        tokio::time::sleep(UNREACHABLE_AFTER).await;
        assert!(!answers("b"));
        server.publish(&zone(6, "c")).await.unwrap();
        drop(server);
        assert!(!answers("c"), "it was removed from dns.toml");
    }
}
