//! One request as a page sees it: its parameters, its reads of the clouds, and the parts of a page that depend on either.

use crate::health::{State, Trust};
use crate::lock;
use crate::monitor::Observed;
use crate::prelude::*;
use crate::server::App;
use crate::sources::{Fetch, Value};
use futures::FutureExt;
use serde::de::DeserializeOwned;
use std::any::TypeId;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::objects::Author;
use tercet::status::{ClusterAlerts, ClusterStatus};
use tercet::{Context, Error};
use tercet_api::tenants::Tenants;
use tercet_core::ids::TenantId;
use tercet_core::time::WallMillis;
use tokio::time::Instant;

/// The rows of a list on one page.
pub const ROWS: usize = 50;
/// How often a source is polled, unless its page says otherwise.
pub const EVERY: Duration = Duration::from_secs(1);
/// The longest that a page waits for sources that no cloud has answered yet.
const PAGE_WAIT: Duration = Duration::from_secs(5);
/// Clouds differ briefly after every change. A difference is shown once answers that are this much newer still have it.
const DISAGREEMENT: Duration = Duration::from_secs(2);
/// A difference that no page has seen for this long is forgotten.
const DIFFERENCE_KEPT: Duration = Duration::from_secs(60);
const MAX_DIFFERENCES: usize = 1_024;

/// When each difference between the clouds was first and last seen.
pub type Differences = Mutex<BTreeMap<String, (Instant, Instant)>>;

pub struct View {
    pub app: Arc<App>,
    pub observed: Observed,
    here: Href,
    deadline: Instant,
    /// For each cloud, the state of the oldest data that this page read.
    freshness: Mutex<Vec<Option<Freshness>>>,
    disagreements: Mutex<Vec<Disagreement>>,
    bypassed_cache: AtomicBool,
}

#[derive(Debug, Clone, Copy)]
pub struct Freshness {
    /// `None` if the cloud never answered.
    pub answered: Option<Instant>,
    pub is_current: bool,
}

#[derive(Clone)]
pub struct Disagreement {
    pub about: String,
    pub answers: Vec<(CloudId, String)>,
}

impl View {
    pub fn new(app: Arc<App>, here: Href) -> Self {
        let observed = app.observed.borrow().clone();
        let freshness = Mutex::new(vec![None; app.clouds.len()]);
        let (deadline, (disagreements, bypassed_cache)) = (Instant::now() + PAGE_WAIT, Default::default());
        Self { app, observed, here, deadline, freshness, disagreements, bypassed_cache }
    }

    /// This page with its parameters, without the result of the last action.
    pub fn here(&self) -> Href {
        self.here.clone().without("done")
    }

    pub fn path(&self) -> &str {
        self.here.path()
    }

    /// A parameter without the spaces around it.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.exact(name).map(str::trim).filter(|value| !value.is_empty())
    }

    /// A parameter in which spaces count.
    pub fn exact(&self, name: &str) -> Option<&str> {
        self.here.get(name).filter(|value| !value.is_empty())
    }

    pub fn required(&self, name: &str) -> Result<&str, Failure> {
        self.param(name).ok_or_else(|| Failure::invalid(format!("`{name}` is missing.")))
    }

    pub fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Failure> {
        let parsed = self.param(name).map(str::parse).transpose();
        parsed.map_err(|error| Failure::invalid(format!("`{name}` is not valid: {error}")))
    }

    pub fn clouds(&self) -> Vec<CloudId> {
        self.app.clouds.clone()
    }

    pub fn context(&self) -> &Context {
        &self.app.context
    }

    pub fn now(&self) -> WallMillis {
        tercet::clock::now()
    }

    pub fn status(&self) -> Option<Arc<ClusterStatus>> {
        self.observed.status.clone()
    }

    /// `None` until the nodes have been asked once.
    pub fn state_of(&self, cloud: &CloudId) -> Option<State> {
        let status = self.observed.status.as_ref()?;
        status.clouds.iter().find(|it| it.cloud == *cloud).map(|cloud| State::of(cloud, status))
    }

    /// Whether none of the cloud's nodes answers.
    pub fn is_lost(&self, cloud: &CloudId) -> bool {
        matches!(self.state_of(cloud), Some(State::Down | State::Silent))
    }

    /// When one of the cloud's nodes last told its status.
    pub fn last_seen(&self, cloud: &CloudId) -> Option<Instant> {
        *self.observed.heard.get(self.app.clouds.iter().position(|it| it == cloud)?)?
    }

    pub fn may_act(&self) -> bool {
        !self.app.options.read_only
    }

    /// The client for actions and downloads. It retries, and nothing that it reads is cached.
    pub fn client(&self) -> &Client {
        self.bypassed_cache.store(true, Ordering::Relaxed);
        &self.app.actor
    }

    /// Whether this request used [`client`](Self::client). Such a page must not update itself, or every tab would add load.
    pub fn has_bypassed_cache(&self) -> bool {
        self.bypassed_cache.load(Ordering::Relaxed)
    }

    /// Where an action or a download starts: at a healthy cloud, so that one that hangs does not delay it.
    pub fn route(&self) -> Route {
        let is_healthy = |cloud: &&CloudId| self.state_of(cloud).is_some_and(|state| state.trust() == Trust::Healthy);
        self.app.clouds.iter().find(is_healthy).cloned().map_or(Route::Any, Route::Prefer)
    }

    /// The user's key.
    pub fn author(&self) -> Result<Author, Failure> {
        Ok(Author::of(&self.app.context, self.app.options.account_key.as_deref())?)
    }

    /// Each cloud's answer from the shared cache. `key` must name everything that `fetch` depends on.
    pub async fn read<T, F, Fut>(&self, key: impl Into<String>, every: Duration, fetch: F) -> Reads<T>
    where
        T: Send + Sync + 'static,
        F: Fn(Client, CloudId) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (client, clouds) = (self.app.reader.clone(), self.clouds());
        let fetch: Fetch = Arc::new(move |cloud| {
            let read = fetch(client.clone(), clouds[cloud].clone());
            read.map(|result| result.map(|value| Arc::new(value) as Value)).boxed()
        });
        let states: Vec<_> = self.app.clouds.iter().map(|cloud| self.state_of(cloud)).collect();
        let expected: Vec<bool> = self.app.clouds.iter().map(|cloud| !self.is_lost(cloud)).collect();
        let key = (key.into(), TypeId::of::<T>());
        let slots = self.app.sources.read(key, every, fetch, &expected, self.deadline).await;
        for (known, slot) in lock(&self.freshness).iter_mut().zip(&slots) {
            // A cloud that is only slower than the first one is not counted as silent.
            if slot.answered.is_none() && slot.error.is_none() {
                continue;
            }
            let own = Freshness { answered: slot.answered, is_current: slot.is_current() };
            *known = Some(known.map_or(own, |known| Freshness {
                answered: known.answered.min(own.answered),
                is_current: known.is_current && own.is_current,
            }));
        }
        let trust = states.into_iter().map(|state| state.map_or(Trust::Healthy, State::trust));
        Reads::new(self.clouds().into_iter().zip(trust).zip(slots).map(|((cloud, trust), slot)| (cloud, trust, slot)))
    }

    /// Reads one route.
    pub async fn get<T: DeserializeOwned + Send + Sync + 'static>(&self, call: Call) -> Reads<T> {
        let key = format!("{:?} {:?}", call.path, call.query);
        self.read(key, EVERY, move |client, cloud| {
            let call = call.clone();
            async move { client.send(&Route::Only(cloud), &call).await?.json() }
        })
        .await
    }

    /// The tenants that the token may read, without those of the cluster itself.
    pub async fn tenants(&self) -> Vec<TenantId> {
        let known = self.get::<Tenants>(Call::get(&["v1", "tenants"])).await.best_by(|known| known.tenants.len());
        let ids = known.iter().flat_map(|known| &known.tenants).map(|tenant| tenant.id.clone());
        ids.filter(|id| !id.is_reserved()).collect()
    }

    /// The active alerts of all clouds, the most severe first.
    pub async fn alerts(&self) -> Result<ClusterAlerts, Failure> {
        let fetch = |client: Client, cloud| async move { client.alerts(&Route::Only(cloud)).await };
        let reads = self.read("alerts", EVERY, fetch).await;
        // Agreed alerts come from one cloud, because one that is cut off still lists those that were resolved.
        let best = reads.best()?;
        let local = reads.credible().flatten().filter(|alert| alert.cloud.is_some());
        let unanswered = reads.each().filter(|(_, alerts)| alerts.is_none()).map(|(cloud, _)| cloud.clone());
        Ok(ClusterAlerts::new(best.iter().chain(local).cloned().collect(), unanswered.collect()))
    }

    /// Tells the user above the page if the clouds have given different answers for a while.
    pub fn compare<T>(&self, about: &str, reads: &Reads<T>, summary: impl Fn(&T) -> String) {
        let answers: Vec<_> =
            reads.each().filter_map(|(cloud, value)| Some((cloud.clone(), summary(value?)))).collect();
        let (mut differences, now) = (lock(&self.app.differences), Instant::now());
        if answers.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            differences.remove(about);
            return;
        }
        differences.retain(|_, (_, last)| now - *last < DIFFERENCE_KEPT);
        if differences.len() >= MAX_DIFFERENCES {
            differences.pop_first();
        }
        let (first, last) = differences.entry(about.to_owned()).or_insert((now, now));
        *last = now;
        if reads.are_newer_than(*first + DISAGREEMENT) {
            lock(&self.disagreements).push(Disagreement { about: about.to_owned(), answers });
        }
    }

    pub fn disagreements(&self) -> Vec<Disagreement> {
        lock(&self.disagreements).clone()
    }

    /// The age of each cloud's data on this page.
    pub fn freshness(&self) -> Vec<(CloudId, Freshness)> {
        let of_status = |index: usize| {
            let answered = self.observed.heard.get(index).copied().flatten();
            let is_silent = self.is_lost(&self.app.clouds[index]);
            Freshness { answered, is_current: answered.is_some() && !is_silent }
        };
        let read = lock(&self.freshness);
        let all = read.iter().enumerate().map(|(index, read)| match read {
            Some(read) if read.answered.is_some() => *read,
            Some(_) => Freshness { is_current: false, ..of_status(index) },
            None => of_status(index),
        });
        self.clouds().into_iter().zip(all).collect()
    }

    /// A button that leads to the plan of an action.
    pub fn action(&self, action: &str, params: &[(&str, &str)], label: &str) -> Markup {
        html! { @if self.may_act() { a.button.small href=(plan_href(action, params)) { (label) } } }
    }

    /// The same for an action with inputs.
    pub fn action_form(&self, action: &str, params: &[(&str, &str)], inputs: Markup, label: &str) -> Markup {
        html! {
            @if self.may_act() {
                form.form action="plan" {
                    (plan_href(action, params).hidden_fields()) (inputs) button.button { (label) }
                }
            }
        }
    }

    /// The rows that `?page=` selects, and the links to the other pages.
    pub fn paged<'a, T>(&self, rows: &'a [T]) -> (&'a [T], Markup) {
        let pages = rows.len().div_ceil(ROWS).max(1);
        let page = self.parsed::<usize>("page").ok().flatten().unwrap_or(1).clamp(1, pages);
        let (from, to) = ((page - 1) * ROWS, rows.len().min(page * ROWS));
        let place = format!("{} to {} of {}", number(from as u64 + 1), number(to as u64), number(rows.len() as u64));
        let previous = (page > 1).then(|| ("Previous", self.here().with("page", page - 1)));
        let next = (page < pages).then(|| ("Next", self.here().with("page", page + 1)));
        (&rows[from..to], page_links(&place, previous, next))
    }

    /// The links of a list that continues at `?after=`.
    pub fn pager(&self, next: Option<&str>) -> Markup {
        let first = self.param("after").map(|_| ("First page", self.here().without("after")));
        page_links("", first, next.map(|next| ("Next", self.here().with("after", next))))
    }

    /// A search field for `?q=`.
    pub fn filter(&self, label: &str) -> Markup {
        html! {
            form.search role="search" aria-label=(label) {
                (self.here().without("q").without("page").without("after").hidden_fields())
                input type="search" name="q" value=[self.param("q")] placeholder=(label) aria-label=(label);
                button.button { "Filter" }
            }
        }
    }

    /// Whether a name contains `?q=`, in any letter case.
    pub fn matches(&self, name: &str) -> bool {
        self.param("q").is_none_or(|wanted| name.to_lowercase().contains(&wanted.to_lowercase()))
    }

    /// "3 min ago", with the exact time as its tooltip.
    pub fn ago(&self, time: WallMillis) -> Markup {
        let exact = time.to_rfc3339();
        html! { time datetime=(exact) title=(exact) { (relative(time.0, self.now().0)) } }
    }
}

fn plan_href(action: &str, params: &[(&str, &str)]) -> Href {
    params.iter().fold(Href::to("plan").with("action", action), |href, (name, value)| href.with(name, value))
}
