//! Local alerts: failures of this node's background tasks. Unlike the alerts in the register they need no second cloud, live in memory
//! only, and decide nothing. The API shows them with the cloud and node that observed them.
//!
//! A task calls `raise` after every failed attempt and `clear` after a success; both are cheap, and log only when something changes.
//! A task that runs on the leader only uses `replica.local_alerts().while_leading()`, so that its alerts end with the leadership.

use crate::env::WallClock;
use crate::mutex::lock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tercet_core::alerts::{self, Severity};
use tercet_core::declared::ObjectId;
use tercet_core::ids::{NodeId, TenantId};
use tercet_core::time::WallMillis;
use tokio::sync::watch;
use tokio::time::Instant;

/// The most alerts that one node keeps about the cluster, and separately about all tenants, so that no tenant can displace the former.
/// At a limit, the alert `node.alert-limit` says that some are missing.
pub const MAX_ALERTS: usize = 256;
/// The most alerts about one tenant.
const MAX_OF_TENANT: usize = 16;
/// Longer messages are truncated.
const MAX_MESSAGE_CHARS: usize = 1024;
/// The subject of alerts about the node itself.
pub const NODE: &str = "node";

/// A failure that one node observes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAlert {
    /// `SUBJECT.WHAT`. A subject of the form `TENANT/NAME` is visible to that tenant, any other to administrators only.
    pub name: String,
    pub severity: Severity,
    pub message: String,
    /// When it was first raised with this cause.
    pub since: WallMillis,
}

/// Which node leads this cloud, as far as this one knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    pub term: u64,
    pub leader: Option<NodeId>,
    pub is_leader: bool,
}

/// A handle to the local alerts of one node. Clones share them.
#[derive(Clone)]
pub struct LocalAlerts {
    raised: Arc<Mutex<BTreeMap<String, Raised>>>,
    wall: Arc<dyn WallClock>,
    leadership: watch::Receiver<Leadership>,
    needs_leadership: bool,
    delay: Duration,
}

struct Raised {
    alert: LocalAlert,
    tenant: Option<TenantId>,
    /// The Raft term in which this node must lead for the alert to hold.
    term: Option<u64>,
    visible_from: Instant,
    is_logged: bool,
}

impl LocalAlerts {
    pub fn new(wall: Arc<dyn WallClock>, leadership: watch::Receiver<Leadership>) -> Self {
        Self { raised: Arc::default(), wall, leadership, needs_leadership: false, delay: Duration::ZERO }
    }

    /// A handle whose alerts end when this node stops leading its cloud.
    pub fn while_leading(&self) -> Self {
        Self { needs_leadership: true, ..self.clone() }
    }

    /// A handle whose alerts are shown only if they are not cleared within `delay`.
    pub fn after(&self, delay: Duration) -> Self {
        Self { delay, ..self.clone() }
    }

    /// Raises the alert `SUBJECT.WHAT`, or updates its severity and message. `what` is one lower-case word of at most 15 bytes.
    pub fn raise(&self, subject: &str, what: &str, severity: Severity, message: impl Display) {
        let (name, now) = (name(subject, what), Instant::now());
        let message: String = message.to_string().chars().take(MAX_MESSAGE_CHARS).collect();
        let term = self.needs_leadership.then(|| self.leadership.borrow().term);
        let tenant = ObjectId::new(alerts::ALERT, &name).in_tenant().ok().map(|(tenant, _)| tenant);
        let mut all = self.current();
        if !all.contains_key(&name) && is_full(&all, tenant.as_ref()) {
            return;
        }
        let raised = all.entry(name.clone()).or_insert_with(|| Raised {
            alert: LocalAlert { name, severity, message: message.clone(), since: self.wall.now() },
            tenant,
            term,
            visible_from: now + self.delay,
            is_logged: false,
        });
        // Another cause ends an acknowledgement. A count or a duration in the message may change without that.
        let words = |message: &str| message.replace(|c: char| c.is_ascii_digit(), "");
        if raised.alert.severity != severity || words(&raised.alert.message) != words(&message) {
            (raised.alert.since, raised.is_logged) = (self.wall.now(), false);
        }
        (raised.alert.severity, raised.alert.message) = (severity, message);
        if raised.visible_from <= now && !std::mem::replace(&mut raised.is_logged, true) {
            crate::warn!(alert = %raised.alert.name, "{}", raised.alert.message);
        }
    }

    /// Resolves the alert `SUBJECT.WHAT`, if it is raised.
    pub fn clear(&self, subject: &str, what: &str) {
        let mut all = self.current();
        if !all.is_empty()
            && let Some(raised) = all.remove(&name(subject, what)).filter(|raised| raised.is_logged)
        {
            crate::info!(alert = %raised.alert.name, "resolved");
        }
    }

    /// Raises the alert if there is a failure, and clears it otherwise.
    pub fn set(&self, subject: &str, what: &str, severity: Severity, failure: Option<impl Display>) {
        match failure {
            Some(message) => self.raise(subject, what, severity, message),
            None => self.clear(subject, what),
        }
    }

    /// The active alerts, ordered by name.
    pub fn list(&self) -> Vec<LocalAlert> {
        let (all, now) = (self.current(), Instant::now());
        let visible = all.values().filter(|raised| raised.visible_from <= now);
        let mut active: Vec<LocalAlert> = visible.map(|raised| raised.alert.clone()).collect();
        if all.values().any(|raised| is_full(&all, raised.tenant.as_ref())) {
            active.push(LocalAlert {
                name: name(NODE, "alert-limit"),
                severity: Severity::High,
                message: format!(
                    "this node keeps at most {MAX_ALERTS} local alerts about the cluster, {MAX_ALERTS} about tenants and \
                     {MAX_OF_TENANT} about one tenant; resolve some to see the others"
                ),
                since: all.values().map(|raised| raised.alert.since).max().unwrap_or_else(|| self.wall.now()),
            });
        }
        active
    }

    /// All alerts, after dropping those of a leadership that has ended.
    fn current(&self) -> MutexGuard<'_, BTreeMap<String, Raised>> {
        let Leadership { term, is_leader, .. } = *self.leadership.borrow();
        let mut all = lock(&self.raised);
        all.retain(|_, raised| raised.term.is_none_or(|led| is_leader && led == term));
        all
    }
}

/// Whether there is no room for another alert about this tenant, or about the cluster.
fn is_full(all: &BTreeMap<String, Raised>, tenant: Option<&TenantId>) -> bool {
    let peers = || all.values().filter(|raised| raised.tenant.is_some() == tenant.is_some());
    let own = peers().filter(|raised| tenant.is_some() && raised.tenant.as_ref() == tenant);
    peers().count() >= MAX_ALERTS || own.count() >= MAX_OF_TENANT
}

/// Acknowledgements and silences are objects named after their alert, so a name keeps to the characters that those allow.
fn name(subject: &str, what: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "./".contains(c) { c.to_ascii_lowercase() } else { '-' };
    let subject: String = subject.trim_matches(|c: char| !c.is_ascii_alphanumeric()).chars().map(plain).collect();
    alerts::name(&subject, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading() -> (watch::Sender<Leadership>, LocalAlerts) {
        let (leadership, watched) = watch::channel(Leadership { term: 1, leader: None, is_leader: true });
        (leadership, LocalAlerts::new(Arc::new(crate::env::Os), watched))
    }

    fn names(alerts: &LocalAlerts) -> Vec<String> {
        alerts.list().into_iter().map(|alert| alert.name).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_former_leaders_alerts_end_and_those_of_its_node_stay() {
        let (leadership, alerts) = leading();
        alerts.raise("dns.toml", "invalid", Severity::High, "of the node");
        alerts.while_leading().raise("Shop.example at [::1]:53", "unpublished", Severity::High, "of the leader");
        assert_eq!(names(&alerts), ["dns.toml.invalid", "shop.example-at----1--53.unpublished"]);
        leadership.send_modify(|now| now.is_leader = false);
        alerts.while_leading().raise("late", "unpublished", Severity::High, "an attempt that was still under way");
        assert_eq!(names(&alerts), ["dns.toml.invalid"]);
        alerts.clear("dns.toml", "invalid");
        assert!(names(&alerts).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_delayed_alert_shows_only_if_the_failure_lasts() {
        let (_leadership, alerts) = leading();
        let delayed = alerts.after(Duration::from_secs(10));
        delayed.raise(NODE, "slow", Severity::Low, "first");
        tokio::time::advance(Duration::from_secs(9)).await;
        delayed.raise(NODE, "slow", Severity::Low, "second");
        assert!(names(&alerts).is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(alerts.list()[0].message, "second");
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_displaces_no_alert_of_the_cluster_or_of_another_tenant() {
        let (_leadership, alerts) = leading();
        let flood = |tenant: &str| {
            (0..MAX_ALERTS).for_each(|n| alerts.raise(&format!("{tenant}/r{n}"), "not-in-force", Severity::High, "x"));
        };
        flood("shop");
        alerts.raise("bank/db", "not-in-force", Severity::High, "x");
        (0..MAX_ALERTS / MAX_OF_TENANT).for_each(|n| flood(&format!("t{n}")));
        alerts.raise("dns.toml", "invalid", Severity::High, "x");
        let names = names(&alerts);
        assert_eq!(names.iter().filter(|name| name.starts_with("shop/")).count(), MAX_OF_TENANT);
        assert_eq!(names[..2], ["bank/db.not-in-force", "dns.toml.invalid"]);
        assert_eq!((names.len(), names[MAX_ALERTS + 1].as_str()), (MAX_ALERTS + 2, "node.alert-limit"));
    }

    #[tokio::test(start_paused = true)]
    async fn another_cause_is_a_new_alert_and_another_figure_is_not() {
        struct Ticking(std::sync::atomic::AtomicU64);
        impl WallClock for Ticking {
            fn now(&self) -> WallMillis {
                WallMillis(self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed))
            }
        }
        let (leadership, _) = leading();
        let alerts = LocalAlerts::new(Arc::new(Ticking(0.into())), leadership.subscribe());
        let since = |message: &str| {
            alerts.raise("dns.shop", "unpublished", Severity::High, message);
            alerts.list()[0].since
        };
        let first = since("9 records are refused");
        assert_eq!(since("10 records are refused"), first);
        assert!(since("the key is refused") > first);
    }

    #[tokio::test(start_paused = true)]
    async fn alerts_are_bounded_and_say_so() {
        let (_leadership, alerts) = leading();
        for n in 0..2 * MAX_ALERTS {
            alerts.raise(&format!("zone-{n}"), "unpublished", Severity::High, "x".repeat(2 * MAX_MESSAGE_CHARS));
        }
        let listed = alerts.list();
        assert_eq!((listed.len(), listed[MAX_ALERTS].name.as_str()), (MAX_ALERTS + 1, "node.alert-limit"));
        assert_eq!(listed[0].message.len(), MAX_MESSAGE_CHARS);
    }
}
