//! Sample visitors. Each resolves a host at the cluster's name servers and requests a page from a replica. The measured latencies and
//! errors are reported as the service's requests, and the successful requests as usage.

use crate::layout::{CUSTOMERS, Host, Layout, SEARCH, TENANT, WEB};
use crate::usage::{self, Usage};
use crate::{Shop, lock, text};
use futures::future::{join_all, select_ok};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet_api::compliance::RequestReport;
use tercet_core::services::measured::MINUTE_MS;
use tercet_core::time::WallMillis;
use tokio::time::{Instant, sleep};

const VISIT_EVERY: Duration = Duration::from_millis(250);
const REPORT_EVERY: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Upper bounds of the latency buckets. They include the p95 targets of Gold and Silver.
const BUCKETS_MS: [u32; 11] = [1, 2, 5, 10, 25, 50, 100, 200, 400, 1_200, 10_000];
/// One visit in this many is a search.
const SEARCH_EVERY: usize = 5;

/// What was measured since the last report.
#[derive(Default)]
struct Counts {
    /// The running total of each host and minute.
    requests: BTreeMap<(Host, u64), RequestReport>,
    /// Requests and bytes, by customer and host.
    usage: BTreeMap<(&'static str, Host), (u64, u64)>,
}

/// The outcomes of all visits. The visitors count them themselves, so no cloud has to answer for them.
#[derive(Clone, Default)]
pub struct Visits {
    pub served: u64,
    pub failed: u64,
    /// When each recent visit ended, and whether it was served. `VISIT_EVERY` bounds their number.
    recent: VecDeque<(Instant, bool)>,
}

impl Visits {
    /// How long a visit counts as recent.
    pub const WINDOW: Duration = Duration::from_secs(10);

    /// How many recent visits were served, and how many failed.
    pub fn recent(&self) -> (u64, u64) {
        let recent = self.recent.iter().filter(|(at, _)| at.elapsed() < Self::WINDOW);
        recent.fold((0, 0), |(served, failed), (_, is_served)| {
            (served + u64::from(*is_served), failed + u64::from(!*is_served))
        })
    }

    fn add(&mut self, at: Instant, is_served: bool) {
        self.served += u64::from(is_served);
        self.failed += u64::from(!is_served);
        self.recent.retain(|(earlier, _)| at.duration_since(*earlier) < Self::WINDOW);
        self.recent.push_back((at, is_served));
    }
}

/// The returned future never ends.
pub fn run(shop: Shop, visits: Arc<Mutex<Visits>>) -> Result<impl Future<Output = ()>, String> {
    // Each visitor opens a new connection, as each is another person.
    let browser = reqwest::Client::builder().tls_certs_only([]).no_proxy().pool_max_idle_per_host(0);
    let browser = browser.timeout(REQUEST_TIMEOUT).build().map_err(text)?;
    Ok(async move {
        let counts = Mutex::default();
        tokio::join!(visit(&shop.layout, &browser, &counts, &visits), report(&shop, &counts));
    })
}

/// The first answer of any name server.
pub async fn resolve(layout: &Layout, host: &str) -> Vec<String> {
    let asked = layout.name_servers().map(|server| Box::pin(tercet_dns::ask(server, host, REQUEST_TIMEOUT)));
    select_ok(asked.collect::<Vec<_>>()).await.map(|(addresses, _)| addresses).unwrap_or_default()
}

async fn visit(layout: &Layout, browser: &reqwest::Client, counts: &Mutex<Counts>, visits: &Mutex<Visits>) {
    for number in 0..=usize::MAX {
        let host = if number % SEARCH_EVERY == 0 { SEARCH } else { WEB };
        let (customer, ..) = CUSTOMERS[number % CUSTOMERS.len()];
        let addresses = resolve(layout, host.name).await;
        let (begun, mut bytes) = (Instant::now(), None);
        // Like a browser, it tries the next address if one fails.
        for address in addresses {
            let url = format!("http://{address}:{}{}?merchant={customer}", layout.port(host), host.path);
            let page = async { browser.get(url).send().await?.error_for_status()?.bytes().await };
            bytes = page.await.ok().map(|page| page.len() as u64);
            if bytes.is_some() {
                break;
            }
        }
        lock(visits).add(Instant::now(), bytes.is_some());
        lock(counts).add(customer, host, bytes.map(|bytes| (bytes, begun.elapsed())));
        sleep(VISIT_EVERY).await;
    }
}

async fn report(shop: &Shop, counts: &Mutex<Counts>) {
    loop {
        sleep(REPORT_EVERY).await;
        let now = tercet::clock::now();
        let Counts { requests, usage } = lock(counts).take(now);
        let mut sent = Vec::new();
        for ((host, _), report) in &requests {
            sent.extend(shop.client.clouds().iter().map(move |cloud| async move {
                shop.client.only(&cloud.name).report_requests(&format!("{TENANT}/{}", host.service), report).await
            }));
        }
        // A cloud that is down misses them, as it would a real service's.
        join_all(sent).await;
        let event = |((customer, host), (requests, bytes))| {
            Usage { customer, host, requests, bytes }.event(shop, "/demo/visitors", now).ok()
        };
        let events: Vec<_> = usage.into_iter().filter_map(event).collect();
        if !events.is_empty() {
            let _ = usage::submit(shop, &events, None).await;
        }
    }
}

impl Counts {
    /// `answer` has the size and the latency of a successful request.
    fn add(&mut self, customer: &'static str, host: Host, answer: Option<(u64, Duration)>) {
        let now = tercet::clock::now();
        let new = || RequestReport::new("visitors".parse().expect("it is a name"), now, 0);
        let report = self.requests.entry((host, now.0 / MINUTE_MS)).or_insert_with(new);
        report.requests += 1;
        let Some((bytes, latency)) = answer else {
            report.errors += 1;
            return;
        };
        let bound = BUCKETS_MS.into_iter().find(|bound| latency <= Duration::from_millis((*bound).into()));
        *report.latency_ms.entry(bound.unwrap_or(u32::MAX)).or_default() += 1;
        let usage = self.usage.entry((customer, host)).or_default();
        *usage = (usage.0 + 1, usage.1 + bytes);
    }

    /// The current minute's totals stay, because a report replaces the earlier one of its minute.
    fn take(&mut self, now: WallMillis) -> Self {
        let taken = Self { requests: self.requests.clone(), usage: std::mem::take(&mut self.usage) };
        self.requests.retain(|(_, minute), _| *minute >= now.0 / MINUTE_MS);
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_visit_counts_in_the_totals_and_not_as_recent() {
        let (mut visits, now) = (Visits::default(), Instant::now());
        visits.add(now - Visits::WINDOW, true);
        assert_eq!(visits.recent(), (0, 0));
        for is_served in [true, false, true] {
            visits.add(now, is_served);
        }
        assert_eq!((visits.recent(), visits.served, visits.failed), ((2, 1), 3, 1));
    }
}
