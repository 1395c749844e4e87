//! One request as a page sees it: its parameters, its reads of the clouds, and the parts of a page that depend on either.

use crate::health::{Presented, State, Trust};
use crate::lock;
use crate::monitor::Observed;
use crate::prelude::*;
use crate::reads::Observers;
use crate::server::App;
use crate::sources::{Fetch, Value, is_refusal};
use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use serde::de::DeserializeOwned;
use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tercet::agreed::Agreed;
use tercet::exports::Proof;
use tercet::objects::Author;
use tercet::status::{ClusterAlerts, ClusterStatus};
use tercet::{Context, Error};
use tercet_api::alerts::Alert;
use tercet_api::objects::Objects;
use tercet_api::tenants::{Tenant, Tenants};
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
    observers: Observers,
    /// The objects that no quorum confirms now, each with the time at which one last did.
    unconfirmed: Mutex<Vec<(String, Instant)>>,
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

/// One cloud's answer, and the part of it that a quorum gave.
struct Confirmed<T, K> {
    part: Agreed<K>,
    whole: Unverified<Arc<T>>,
}

impl<T: DeserializeOwned + Send + Sync + 'static, K: PartialEq + Send + Sync + 'static> Confirmed<T, K> {
    async fn fetch(client: Client, about: String, call: Call, part: fn(&T) -> K) -> Result<Value, Error> {
        let call = &call;
        let read = |cloud: OneCloud| async move { cloud.json::<T>(call).await };
        let (part, whole) = client.quorum_by(&about, read, |it| Some(part(it))).await?;
        Ok(Arc::new(Self { part, whole: whole.map(Arc::new) }))
    }
}

impl View {
    pub fn new(app: Arc<App>, here: Href) -> Self {
        let observed = app.observed.borrow().clone();
        let freshness = Mutex::new(vec![None; app.clouds.len()]);
        let (deadline, (disagreements, observers, unconfirmed, bypassed_cache)) =
            (Instant::now() + PAGE_WAIT, Default::default());
        Self { app, observed, here, deadline, freshness, disagreements, observers, unconfirmed, bypassed_cache }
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
        status.clouds.iter().find(|it| it.cloud == *cloud).map(|cloud| State::of(cloud, &status.clouds))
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
        F: Fn(OneCloud) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Reply<T>> + Send + 'static,
    {
        let (client, clouds) = (self.app.reader.clone(), self.clouds());
        let fetch: Fetch = Arc::new(move |cloud| {
            let read = fetch(client.only(&clouds[cloud]));
            read.map(|reply| Ok(Arc::new(reply?.map(Arc::new)) as Value)).boxed()
        });
        let trust: Vec<_> =
            self.app.clouds.iter().map(|it| self.state_of(it).map_or(Trust::Healthy, State::trust)).collect();
        let credible: Vec<bool> = trust.iter().map(|trust| *trust > Trust::Convicted).collect();
        let expected: Vec<bool> = self.app.clouds.iter().map(|cloud| !self.is_lost(cloud)).collect();
        let key = (key.into(), TypeId::of::<T>());
        let slots = self.app.sources.read(key, every, fetch, &expected, &credible, self.deadline).await;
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
        let slots = self.clouds().into_iter().zip(trust).zip(slots).map(|((cloud, trust), slot)| (cloud, trust, slot));
        Reads::new(slots, self.observers.clone())
    }

    /// What only this cloud can answer, from the shared cache, with its age if it is not current. The page names the cloud.
    pub async fn read_at<T, Fut>(
        &self,
        cloud: &CloudId,
        key: String,
        fetch: impl Fn() -> Fut + Send + Sync + 'static,
    ) -> Result<(Arc<T>, Option<Duration>), Failure>
    where
        T: Send + Sync + 'static,
        Fut: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let fetch: Fetch = Arc::new(move |_| fetch().map_ok(|value| Arc::new(value) as Value).boxed());
        let (key, expected) = ((format!("{key} at {cloud}"), TypeId::of::<T>()), [!self.is_lost(cloud)]);
        let slot = self.app.sources.read(key, EVERY, fetch, &expected, &[true], self.deadline).await.remove(0);
        let age = slot.answered.filter(|_| !slot.is_current()).map(|at| at.elapsed());
        lock(&self.observers).insert(cloud.clone());
        match (slot.value.and_then(|value| value.downcast().ok()), slot.error) {
            (Some(value), _) => Ok((value, age)),
            (None, Some(error)) if expected[0] => Err(error.into()),
            (None, _) => Err(Failure::unavailable(format!("Cloud {cloud} does not answer."))),
        }
    }

    /// Reads one route.
    pub async fn get<T: DeserializeOwned + Send + Sync + 'static>(&self, call: Call) -> Reads<T> {
        let key = format!("{:?} {:?}", call.path, call.query);
        self.read(key, EVERY, move |cloud| {
            let call = call.clone();
            async move { cloud.json(&call).await }
        })
        .await
    }

    /// The `part` of a route's answer that a quorum of clouds gives, from the shared cache. While none does, it is the last such part.
    pub async fn agreed<T, K>(&self, about: &str, call: Call, part: fn(&T) -> K) -> Result<K, Failure>
    where
        T: DeserializeOwned + Send + Sync + 'static,
        K: PartialEq + Clone + Send + Sync + 'static,
    {
        Ok(K::clone(&self.confirmed(about, call, part).await?.part))
    }

    /// An answer whose `part` a quorum gives. The rest is one cloud's observation, and the page names that cloud.
    pub async fn agreed_in_part<T, K>(&self, about: &str, call: Call, part: fn(&T) -> K) -> Result<Arc<T>, Failure>
    where
        T: DeserializeOwned + Send + Sync + 'static,
        K: PartialEq + Send + Sync + 'static,
    {
        Ok(self.observe(self.confirmed(about, call, part).await?.whole.clone()))
    }

    /// The latest versions of an object, the newest first.
    pub async fn history(&self, kind: &str, name: &str, limit: usize) -> Result<Vec<Object>, Failure> {
        let call = Call::get(&["v1", "objects", kind, name, "history"]).query("limit", limit);
        self.agreed(&format!("the history of {kind} {name}"), call, |it: &Objects| it.objects.clone()).await
    }

    async fn confirmed<T, K>(&self, about: &str, call: Call, part: fn(&T) -> K) -> Result<Arc<Confirmed<T, K>>, Failure>
    where
        T: DeserializeOwned + Send + Sync + 'static,
        K: PartialEq + Send + Sync + 'static,
    {
        let key = (format!("{:?} {:?}", call.path, call.query), TypeId::of::<Confirmed<T, K>>());
        let (client, what) = (self.app.actor.clone(), about.to_owned());
        let fetch: Fetch =
            Arc::new(move |_| Confirmed::fetch(client.clone(), what.clone(), call.clone(), part).boxed());
        let expected = [self.app.actor.is_quorum(self.app.clouds.iter().filter(|cloud| !self.is_lost(cloud)))];
        let slot = self.app.sources.read(key, EVERY, fetch, &expected, &[true], self.deadline).await.remove(0);
        let old = slot.answered.filter(|at| !slot.is_current() && at.elapsed() > DISAGREEMENT);
        match (slot.value.and_then(|value| value.downcast().ok()), slot.error) {
            (Some(confirmed), _) => {
                lock(&self.unconfirmed).extend(old.map(|at| (about.to_owned(), at)));
                Ok(confirmed)
            }
            (None, Some(error)) if is_refusal(&error) => Err(error.into()),
            (None, _) => Err(Failure::unavailable(format!(
                "No two clouds agree on {about} now. The Overview shows the state of each cloud."
            ))),
        }
    }

    /// Fetches a proof and verifies it.
    pub async fn proof(&self, route: &Route, proof: Proof<'_>) -> Result<Bytes, Failure> {
        let trust = self.context().trust_bundle().map_err(Error::from)?;
        Ok(self.client().proof(route, &trust, proof).await?.bytes)
    }

    /// Returns one cloud's answer for this page to show, and names that cloud on it.
    pub fn observe<T>(&self, answer: Unverified<T>) -> T {
        lock(&self.observers).insert(answer.cloud().clone());
        answer.believe("the page shows it, and names its cloud")
    }

    pub fn observers(&self) -> Vec<CloudId> {
        lock(&self.observers).iter().cloned().collect()
    }

    pub fn unconfirmed(&self) -> Vec<(String, Instant)> {
        lock(&self.unconfirmed).clone()
    }

    /// The tenants that the token may read, without those of the cluster itself.
    pub async fn tenants(&self) -> Vec<TenantId> {
        self.known_tenants().await.into_iter().map(|tenant| tenant.id).collect()
    }

    /// The same with their settings.
    pub async fn known_tenants(&self) -> Vec<Tenant> {
        let known = self.get::<Tenants>(Call::get(&["v1", "tenants"])).await;
        let known = known.best_by(|it| known.support(it, Tenants::clone));
        known.iter().flat_map(|known| &known.tenants).filter(|tenant| !tenant.id.is_reserved()).cloned().collect()
    }

    /// The active alerts of all clouds, the most severe first. One that no second cloud confirms names its cloud, and no node.
    pub async fn alerts(&self) -> Result<ClusterAlerts, Failure> {
        let fetch = |cloud: OneCloud| async move { cloud.alerts().await };
        let reads = self.read("alerts", EVERY, fetch).await;
        let (shown, best) = reads.of_or_best(None)?;
        let answers = Vec::from_iter(reads.credible_by_cloud());
        let mut by_name = BTreeMap::<&str, Vec<(&CloudId, &Alert)>>::new();
        for &(cloud, listed) in &answers {
            listed.iter().for_each(|alert| by_name.entry(&alert.name).or_default().push((cloud, alert)));
        }
        let is_agreed = |alert: &&Alert| {
            let listing = by_name[alert.name.as_str()].iter().filter(|(_, other)| other == alert);
            alert.cloud.is_none() && self.app.reader.is_quorum(listing.map(|(cloud, _)| *cloud))
        };
        let mut all = Vec::from_iter(reads.credible().flatten().filter(is_agreed).cloned());
        let agreed = BTreeSet::from_iter(all.iter().map(|alert| alert.name.clone()));
        // Alerts that no second cloud confirms come from one cloud, because one that is cut off still lists those that were resolved.
        let unconfirmed = best.iter().filter(|alert| alert.cloud.is_none() && !agreed.contains(&alert.name));
        all.extend(unconfirmed.map(|alert| Alert { cloud: Some(shown.clone()), node: None, ..alert.clone() }));
        for (cloud, listed) in answers.iter().copied().chain([(shown, &*best)]) {
            let is_own = |alert: &&Alert| alert.cloud.as_ref() == Some(cloud) && alert.node.is_some();
            all.extend(listed.iter().filter(is_own).cloned());
        }
        let unanswered = reads.each().filter(|(_, alerts)| alerts.is_none()).map(|(cloud, _)| cloud.clone());
        Ok(ClusterAlerts::new(all, unanswered.collect()))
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
    pub fn action(&self, action: &str, params: &[(&str, &str)], label: &str) -> Html {
        html! { @if self.may_act() { a.button.small href=(plan_href(action, params)) { (label) } } }
    }

    /// The same for an action with inputs.
    pub fn action_form(&self, action: &str, params: &[(&str, &str)], inputs: Html, label: &str) -> Html {
        html! {
            @if self.may_act() {
                form.form action="plan" {
                    (plan_href(action, params).hidden_fields()) (inputs) button.button { (label) }
                }
            }
        }
    }

    /// The rows that `?page=` selects, and the links to the other pages.
    pub fn paged<'a, T>(&self, rows: &'a [T]) -> (&'a [T], Html) {
        let pages = rows.len().div_ceil(ROWS).max(1);
        let page = self.parsed::<usize>("page").ok().flatten().unwrap_or(1).clamp(1, pages);
        let (from, to) = ((page - 1) * ROWS, rows.len().min(page * ROWS));
        let place = format!("{} to {} of {}", number(from as u64 + 1), number(to as u64), number(rows.len() as u64));
        let previous = (page > 1).then(|| ("Previous", self.here().with("page", page - 1)));
        let next = (page < pages).then(|| ("Next", self.here().with("page", page + 1)));
        (&rows[from..to], page_links(&place, previous, next))
    }

    /// The links of a list that continues at `?after=`.
    pub fn pager(&self, next: Option<&str>) -> Html {
        let first = self.param("after").map(|_| ("First page", self.here().without("after")));
        page_links("", first, next.map(|next| ("Next", self.here().with("after", next))))
    }

    /// A search field for `?q=`.
    pub fn filter(&self, label: &str) -> Html {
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
    pub fn ago(&self, time: WallMillis) -> Html {
        let exact = time.to_rfc3339();
        html! { time datetime=(exact) title=(exact) { (relative(time.0, self.now().0)) } }
    }
}

fn plan_href(action: &str, params: &[(&str, &str)]) -> Href {
    params.iter().fold(Href::to("plan").with("action", action), |href, (name, value)| href.with(name, value))
}
