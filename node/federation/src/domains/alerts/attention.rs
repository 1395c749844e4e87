//! Alerts for states that last until a person acts, and that no object records: a role without a holder, a failed job, QUARANTINED
//! events, undecided events that fill a quota, dead letters, and messages that expired before a target delivered them.

use super::jobs;
use crate::controllers::{Controller, Raised, Reconciling, Round};
use crate::peers::candidates::{Ranking, services};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_core::alerts::Severity;
use tercet_core::ids::TenantId;
use tercet_core::index::{self, MAX_CONTESTED};
use tercet_core::leases::{ABANDONED, Change, Lease, Scope, What};
use tercet_core::queues::{QueueName, Stage};
use tercet_core::records::Fatal;
use tercet_core::tenants::{Confirm, Tenant};
use tercet_core::time::WallMillis;
use tercetd_raft::{Replica, View};
use tokio::time::{Instant, sleep};

/// All roles and queues are read this often.
const SCAN_EVERY: Duration = Duration::from_secs(5);
/// A failover takes much less.
pub const VACANT_AFTER_MS: u64 = 30_000;
/// Whoever caused a quarantine or a dead letter may deal with it at once.
const LASTING: Duration = Duration::from_secs(120);
/// An expired message leaves nothing that a person could clear, so its alert ends after this time.
const EXPIRED_FOR: Duration = Duration::from_secs(3600);
/// A target without a consumer fills its queue, although the others keep up.
const BACKLOG: &str = "the queue is over half full, and refuses messages once it is full; `tercet queue stats` shows each target's \
                       backlog. Start that target's consumer, remove the target, or give the queue a ttl";
/// How far back a role's history is searched for the latest release.
const RECENT_CHANGES: u64 = 16;
pub const VACANT: &str = "vacant";

#[derive(Default)]
pub struct Attention {
    scanned: Option<Instant>,
    found: Vec<Raised>,
    /// Vacant roles of this cloud's own scope. No second cloud sees their renewals, so their alerts are local.
    local: BTreeSet<String>,
    /// Whether there is a role, a queue or a full quota.
    has_subjects: bool,
    /// The number of events that are QUARANTINED without being rejected, and when it was read.
    contested: Option<(usize, Instant)>,
    /// For each queue with targets, its number of expired messages, and when this leader last saw it rise.
    expired: BTreeMap<QueueName, (u64, Option<Instant>)>,
}

impl Controller for Attention {
    fn reconcile<'a>(&'a mut self, round: &'a mut Round<'_>) -> Reconciling<'a> {
        Box::pin(async move {
            // An idle cloud sleeps after this round, so it must not miss a new role.
            if !self.has_subjects || self.scanned.is_none_or(|at| at.elapsed() >= SCAN_EVERY) {
                self.scan(round.replica, round.now)?;
            }
            round.alerts.extend(self.found.iter().cloned());

            // While there is none, looking costs one read, and a new one must be seen before the cloud sleeps.
            let count = match self.contested.filter(|(count, at)| *count > 0 && at.elapsed() < SCAN_EVERY) {
                Some((count, _)) => count,
                None => {
                    let count = round.replica.read(|view| index::contested(view.state, view.records))?;
                    self.contested.insert((count, Instant::now())).0
                }
            };
            round.alerts.extend(quarantined(count));
            let is_counting = round.replica.read(|view| Ok(view.state.index().has_unread()))?;
            round.is_active |= self.has_subjects || is_counting || count > 0;
            Ok(())
        })
    }
}

/// Resolves soon after the numbers of QUARANTINED events and of full quotas differ from `known`, and updates it. Neither changes an
/// object, so neither wakes a controller.
pub async fn changed_counts(replica: &Replica, known: &mut (u64, usize)) {
    let mut applied = replica.applied();
    while let Ok(counts) = replica.read(|view| Ok((view.state.counts().quarantined, full_tenants(&view).len()))) {
        if std::mem::replace(known, counts) != counts || applied.changed().await.is_err() {
            return;
        }
        sleep(SCAN_EVERY).await;
    }
}

impl Attention {
    /// A message with targets ends once all have acknowledged it, so one that expires has missed a target. Other queues lose only
    /// what their publishers gave a `ttl`.
    fn find_lagging_targets(&mut self, view: &View<'_>) {
        let says = "messages have expired before every target had delivered them; `tercet queue stats` shows each target's \
                    backlog. Start that target's consumer, or raise the queue's ttl";
        let queues = view.state.queues();
        let before = std::mem::take(&mut self.expired);

        for (name, queue) in queues.declared().iter().filter(|(_, queue)| queue.spec.fans_out()) {
            let stats = queues.stats(name, view.now);
            if stats.held.iter().sum::<u64>() > queue.spec.max_messages / 2 || stats.bytes > queue.spec.max_bytes / 2 {
                self.found.push(Raised::new(&name.to_string(), "backlog", Severity::Medium, BACKLOG));
            }

            let count = stats.totals.expired;
            let rose =
                before.get(name).and_then(|(known, rose)| if count > *known { Some(Instant::now()) } else { *rose });
            self.expired.insert(name.clone(), (count, rose));

            if rose.is_some_and(|at| at.elapsed() < EXPIRED_FOR) {
                self.found.push(Raised::new(&name.to_string(), "expired", Severity::Medium, says));
            }
        }
    }

    fn scan(&mut self, replica: &Replica, now: WallMillis) -> Result<(), Fatal> {
        let tenants: Vec<TenantId> = replica.read(|view| {
            self.has_subjects = !view.state.queues().declared().is_empty();
            self.found = dead_letters(&view);
            self.find_lagging_targets(&view);
            for tenant in full_tenants(&view) {
                self.has_subjects = true;
                self.found.push(quota_full(tenant));
            }
            Ok(view.state.tenants().into_iter().map(|tenant| tenant.id.clone()).collect())
        })?;
        let (alerts, before) = (replica.local_alerts().while_leading(), std::mem::take(&mut self.local));
        for tenant in tenants {
            replica.read(|view| {
                for lease in view.state.leases(view.records, &tenant)? {
                    self.has_subjects = true;
                    self.found.extend(jobs::alert(&view, &lease, now)?);
                    let Some(says) = vacancy(&view, &lease)? else { continue };
                    let role = format!("{tenant}/{}", lease.spec.lease);
                    match &lease.spec.scope {
                        Scope::Cloud(cloud) if cloud == view.state.me() => {
                            alerts.raise(&role, VACANT, Severity::High, says);
                            self.local.insert(role);
                        }
                        Scope::Cloud(_) => {}
                        _ => self.found.push(Raised::new(&role, VACANT, Severity::High, says)),
                    }
                }
                Ok(())
            })?;
        }
        before.difference(&self.local).for_each(|role| alerts.clear(role, VACANT));
        self.scanned = Some(Instant::now());
        Ok(())
    }
}

/// Why a role that had a holder has none. A program that has finished and released its role needs no successor, but an agent
/// or a replicated service does.
fn vacancy(view: &View<'_>, lease: &Lease) -> Result<Option<String>, Fatal> {
    let Some(tenure) = lease.tenure.as_ref().filter(|it| view.now.0 >= it.ends.0 + VACANT_AFTER_MS) else {
        return Ok(None);
    };
    let is_wanted = lease.vote.as_ref().is_some_and(|vote| vote.claim.session != tenure.session);
    let is_abandoned = || -> Result<bool, Fatal> {
        let is_release = |it: &Change| matches!(it.what, What::Released { token, .. } if token == tenure.token);
        let release = view.state.lease_history(view.records, lease, RECENT_CHANGES)?.into_iter().find(is_release);
        Ok(release.is_some_and(|it| it.why.as_deref() == Some(ABANDONED)))
    };
    let is_needed = || -> Result<bool, Fatal> {
        Ok(services(view, lease)?.iter().any(|(_, service)| service.needs_primary() && service.may_replicate())
            || !Ranking::of(view, lease)?.election.candidates.is_empty())
    };
    if tenure.released && !is_wanted && !is_abandoned()? && !is_needed()? {
        return Ok(None);
    }
    let why = if lease.spec.frozen {
        "it is frozen; run `tercet role thaw`"
    } else if is_wanted {
        "a candidate got this cloud's vote, but did not take the role. Check that it reaches enough clouds. A program from before \
         0.2.3 cannot verify the votes once nodes or node keys have changed; `tercet doctor` names those to upgrade"
    } else {
        "no candidate asks for it; start one, or delete the role. `tercet role show` lists its agents"
    };
    Ok(Some(format!("nobody has held the role since {}: {why}", tenure.holder)))
}

/// The count is part of the text, so that a further event ends an acknowledgement.
fn quarantined(count: usize) -> Option<Raised> {
    let says = format!(
        "{count}{} event{} QUARANTINED, and will never become FINAL; see `tercet event list --level quarantined` for each tenant, \
         submit again under a new id what is still wanted, and then erase them or acknowledge this alert",
        if count == MAX_CONTESTED { " or more" } else { "" },
        if count == 1 { " is" } else { "s are" }
    );
    (count > 0).then(|| Raised::new("events", "quarantined", Severity::Low, says).after(LASTING))
}

/// The manual tenants that refuse new events, because too many wait for a decision.
fn full_tenants<'a>(view: &View<'a>) -> Vec<&'a Tenant> {
    let is_full = |it: &&Tenant| it.confirm == Confirm::Manual && view.state.pending(&it.id) >= it.max_pending;
    view.state.tenants().into_iter().filter(is_full).collect()
}

fn quota_full(Tenant { id, max_pending, .. }: &Tenant) -> Raised {
    let says = format!(
        "{max_pending} undecided events fill the quota of tenant {id}, so it refuses new ones; decide them with `tercet event review`, \
         or raise the tenant's max_pending"
    );
    Raised::new(&format!("{id}/events"), "quota-full", Severity::High, says)
}

fn dead_letters(view: &View<'_>) -> Vec<Raised> {
    let queues = view.state.queues();
    let has_dead = |name: &&_| {
        Stage::HELD
            .into_iter()
            .zip(queues.stats(name, view.now).held)
            .any(|(stage, count)| stage == Stage::Dead && count > 0)
    };
    let says =
        "the queue holds dead letters; read them with `tercet queue peek`, fix the consumer, and redrive or purge them";
    let raised = |name: &QueueName| Raised::new(&name.to_string(), "dead-letters", Severity::Low, says).after(LASTING);
    queues.declared().keys().filter(has_dead).map(raised).collect()
}
