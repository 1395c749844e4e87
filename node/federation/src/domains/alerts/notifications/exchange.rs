//! The leaders' exchange about webhooks: what each has delivered, and which of them can deliver now. A convicted cloud is ignored.

use super::config::{MAX_NAME_BYTES, MAX_RECEIVERS};
use super::ledger::Entries;
use super::{Contact, TICK};
use crate::peers::Shared;
use crate::peers::replication::admission::{Refused, require};
use crate::peers::requests::CloudRequest;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tercet_core::ids::{CloudId, Hash};
use tercetd_host::mutex::lock;
use tokio::time::{Instant, sleep};

const TIMEOUT: Duration = Duration::from_secs(2);
/// How long an answer, or a current view, counts.
const FRESH: Duration = Duration::from_secs(3);
/// The most senders in a report: every webhook of every cloud.
const MAX_SENDERS: usize = 3 * MAX_RECEIVERS;

/// Both lists are by webhook.
#[derive(Serialize, Deserialize)]
pub struct Exchange {
    /// What the sender has just delivered. No entries mean that its post is still open.
    delivered: Vec<(String, Entries)>,
    digests: Vec<(String, Hash)>,
}

#[derive(Serialize, Deserialize)]
pub struct Report {
    /// The height of its register.
    height: u64,
    /// The webhooks that it can deliver agreed alerts to, and those that it hears the third cloud can. So two clouds take turns even if
    /// the link between them is broken.
    senders: Vec<(CloudId, String)>,
    /// The ledgers whose digest differs.
    ledgers: Vec<(String, Entries)>,
}

/// What this leader has learned.
#[derive(Default)]
pub struct Peers {
    /// The latest report of each cloud, without its ledgers.
    reports: BTreeMap<CloudId, (Instant, Report)>,
    /// When this cloud's view of the agreed alerts was last known to be current.
    current_at: Option<Instant>,
}

impl CloudRequest for Exchange {
    const TOPIC: &'static str = "notifications";
    type Answer = Report;

    /// `Ledger::merge` checks the entries, because that needs the time.
    fn admit(&mut self) -> Result<(), Refused> {
        admit_webhooks(&self.delivered).and(admit_webhooks(&self.digests))
    }

    /// Bad senders are only removed, because a correct cloud may relay them.
    fn admit_answer(answer: &mut Self::Answer) -> Result<(), Refused> {
        answer.senders.retain(|(_, webhook)| webhook.len() <= MAX_NAME_BYTES);
        answer.senders.truncate(MAX_SENDERS);
        admit_webhooks(&answer.ledgers)
    }

    async fn answer(self, shared: &Shared, from: &CloudId) -> Report {
        let state = &shared.domains().notifications;
        for (webhook, _) in
            self.delivered.iter().filter(|(_, entries)| entries.is_empty() && !is_convicted(shared, from))
        {
            lock(&state.ledgers).entry(webhook.clone()).and_modify(|ledger| ledger.progressed = Some(Instant::now()));
        }
        merge(shared, from, self.delivered);
        let (mut senders, is_current) = {
            let peers = lock(&state.peers);
            let own = peers
                .fresh()
                .flat_map(|(cloud, report)| report.senders.iter().filter(move |it| it.0 == *cloud).take(MAX_RECEIVERS));
            (own.cloned().collect::<Vec<_>>(), peers.is_current())
        };
        let mut known = lock(&state.ledgers);
        senders.extend(known.keys().filter(|_| is_current).map(|webhook| (shared.me.clone(), webhook.clone())));
        let digests: BTreeMap<String, Hash> = self.digests.into_iter().collect();
        let ledgers = digests.into_iter().filter_map(|(webhook, digest)| {
            let ledger = known.get_mut(&webhook)?;
            (ledger.digest() != digest).then(|| (webhook, ledger.entries()))
        });
        Report { height: height(shared), senders, ledgers: ledgers.collect() }
    }
}

fn admit_webhooks<T>(list: &[(String, T)]) -> Result<(), Refused> {
    let fits = list.len() <= MAX_RECEIVERS && list.iter().all(|(webhook, _)| webhook.len() <= MAX_NAME_BYTES);
    require(fits, "a list of webhooks is too long")
}

/// Asks one cloud for as long as it is polled.
pub async fn run(shared: &Shared, cloud: CloudId) {
    let state = &shared.domains().notifications;
    loop {
        let digests = lock(&state.ledgers).iter_mut().map(|(name, ledger)| (name.clone(), ledger.digest())).collect();
        let report = shared.request(&cloud, Exchange { delivered: Vec::new(), digests }, TIMEOUT).await;
        if let Some(mut report) = report.filter(|_| !is_convicted(shared, &cloud)) {
            merge(shared, &cloud, std::mem::take(&mut report.ledgers));
            lock(&state.peers).reports.insert(cloud.clone(), (Instant::now(), report));
        }
        sleep(TICK).await;
    }
}

/// Tells the other clouds of a delivery at once, so that they know of it even if this cloud dies before they ask.
pub(super) async fn announce(shared: &Shared, webhook: &str, entries: Entries) {
    let exchange = || Exchange { delivered: vec![(webhook.to_owned(), entries.clone())], digests: Vec::new() };
    let clouds = shared.other_clouds();
    join_all(clouds.iter().map(|cloud| shared.request(cloud, exchange(), TIMEOUT))).await;
}

/// Whether this cloud's register is as far as another cloud's. A cloud that catches up passes through alerts that are long over.
pub fn is_caught_up(shared: &Shared) -> bool {
    let state = &shared.domains().notifications;
    let least = lock(&state.peers).fresh().map(|(_, report)| report.height).min();
    match least {
        Some(least) => height(shared) >= least,
        // A cloud of an earlier version is heard, but sends no report.
        None => {
            lock(&state.peers).reports.is_empty() && state.contacts.borrow().values().any(|it| *it == Contact::Steady)
        }
    }
}

impl Peers {
    pub fn note_current(&mut self) {
        self.current_at = Some(Instant::now());
    }

    pub fn is_current(&self) -> bool {
        self.current_at.is_some_and(|at| at.elapsed() < FRESH)
    }

    /// How many clouds deliver to this webhook before this one does. They go in the order of their names.
    pub fn rank(&self, me: &CloudId, webhook: &str) -> u32 {
        let senders = self.fresh().flat_map(|(_, report)| &report.senders);
        let before = senders.filter(|(cloud, name)| cloud < me && name == webhook).map(|(cloud, _)| cloud);
        before.collect::<BTreeSet<_>>().len().min(2) as u32
    }

    fn fresh(&self) -> impl Iterator<Item = (&CloudId, &Report)> {
        self.reports.iter().filter(|(_, (at, _))| at.elapsed() < FRESH).map(|(cloud, (_, report))| (cloud, report))
    }
}

fn merge(shared: &Shared, from: &CloudId, ledgers: Vec<(String, Entries)>) {
    if ledgers.is_empty() || is_convicted(shared, from) {
        return;
    }
    let mut known = lock(&shared.domains().notifications.ledgers);
    for (webhook, entries) in ledgers {
        if let Some(ledger) = known.get_mut(&webhook) {
            ledger.merge(entries, shared.env.wall.now());
        }
    }
}

pub fn height(shared: &Shared) -> u64 {
    shared.replica.agreed().borrow().head.number
}

fn is_convicted(shared: &Shared, cloud: &CloudId) -> bool {
    shared.replica.read(|view| Ok(view.state.is_flagged(cloud))).unwrap_or(true)
}
