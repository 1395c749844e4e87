//! Reads the counted usage around a file's rows from the audit log, and runs each comparison on it.

use super::erased::Erased;
use super::events::Source;
use super::marks::{Mark, marked};
use super::missing::SOURCE;
use super::overlap::{Compared, Comparison, Counted, Overlap, Survey, Usage, each_row, hash, source};
use super::restated::{Earlier, Place};
use super::reversal::Reversed;
use super::rezoned::{self, Collisions, TimedRow};
use super::rows::is_derived;
use super::{Import, concurrent};
use crate::declared::Cluster;
use crate::exit::Failure;
use futures::stream::{StreamExt, TryStreamExt, iter};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet::{Error, OneCloud};
use tercet_api::metering::{UsageEvent, UsageEvents, UsagePositions};
use tercet_core::billing::Day;
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};

/// How many customers' usage is requested concurrently.
const AT_ONCE: usize = 16;
/// The most customers and audit log entries that are searched for a warning about customers that a file lacks.
const MAX_ABSENT_CUSTOMERS: usize = 1_000;
const MAX_ABSENT_ENTRIES: u64 = 100_000;

/// The counted usage around a file's rows.
struct History<'a> {
    compared: HashMap<u64, Compared>,
    /// The hashes of the keys that an earlier race has marked.
    raced: HashSet<u64>,
    counted: Counted,
    earlier: Earlier<'a>,
    erased: Erased,
    has_erased: bool,
    reversed: Reversed,
    /// The earlier rows of the file's source.
    timed: Vec<TimedRow>,
}

pub(super) async fn compare(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    how: Comparison<'_>,
    open: impl Fn() -> Result<Source, Failure>,
) -> Result<Overlap, Failure> {
    let survey = Survey::of(open()?, tenant)?;
    let parts = match positions(cluster, tenant, &survey).await {
        Err(Error::Refused(problem)) if problem.code == "not_found" && !how.replaces => {
            return Ok(Overlap { is_incomplete: true, ..Overlap::default() });
        }
        parts => parts?,
    };
    let mut history = History::new(how, Reversed::default(), HashSet::new());
    history.read(cluster, tenant, &survey, &parts).await?;
    let mut reversed = history.reversed.clone();
    let Collisions { others, undecided: colliding } =
        rezoned::collisions(how.command, &history.timed, &reversed, &open, tenant, &history.counted.meters)?;
    let is_reread = !others.is_empty();
    others.into_iter().for_each(|key| reversed.reserve(key));
    let open = || open().map(|source| source.after(&reversed));
    let raced = match how.before {
        Some(_) => HashSet::new(),
        None => concurrent::unsettled(cluster, tenant, &history.compared).await?,
    };
    // A reversal comes after its row in the log and changes the file's IDs, so both are read again. So are the rows of a race.
    if !reversed.is_empty() || !raced.is_empty() {
        history = History::new(how, reversed.clone(), raced);
        history.read(cluster, tenant, &Survey::of(open()?, tenant)?, &parts).await?;
    }
    let History { counted, mut earlier, erased, has_erased, compared, .. } = history;
    if how.before.is_some() && compared.iter().all(|(key, it)| !it.is_raced || earlier.sent.contains(key)) {
        return Ok(Overlap::default());
    }
    earlier.how.is_reread |= is_reread;
    let own = how.command.source();
    let sources = Vec::from_iter(earlier.sources().into_iter().filter(|source| *source != own));
    let sources = marked(cluster, tenant, sources, |other| Mark::SeparateSources(own, other)).await?;
    earlier.separate_sources = sources.into_iter().map(str::to_owned).collect();
    let (meters, is_empty) = (counted.meters.clone(), counted.is_empty());
    let mut overlap = if is_empty { Overlap::default() } else { counted.compare(open()?, tenant)? };
    erased.compare(cluster, tenant, open, how.replaces, &mut overlap).await?;
    earlier.compare(open, tenant, &meters, &mut overlap)?;
    let sent = earlier.sent;
    if !sent.is_empty() {
        let moved = overlap.moved.iter().filter(|_| !how.replaces);
        let repeating: HashSet<_> = overlap
            .certain
            .iter()
            .chain(&overlap.likely)
            .chain(moved)
            .filter(|row| !overlap.zeros.contains(row))
            .copied()
            .collect();
        each_row(open()?, tenant, |number, _, row| {
            overlap.doubled.extend((repeating.contains(&number) && sent.contains(&hash(&row.key))).then_some(number));
        })?;
    }
    Ok(Overlap {
        is_incomplete: has_erased,
        is_compared: true,
        reversed,
        compared,
        sent,
        colliding,
        file: survey.file,
        ..overlap
    })
}

/// Returns the customers that have imported usage of the command's source on their `days`. `None` if that cannot be read quickly.
pub(super) async fn customers_with_rows(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    command: &Import,
    event_type: &str,
    days: BTreeMap<String, (Day, Day)>,
) -> Option<BTreeSet<String>> {
    let mut survey = Survey::default();
    survey.near_days = Some(days).filter(|days| days.len() <= MAX_ABSENT_CUSTOMERS)?;
    let parts = positions(cluster, tenant, &survey).await.ok()?;
    if parts.iter().any(|part| part.to.saturating_sub(parts[0].from) > MAX_ABSENT_ENTRIES) {
        return None;
    }
    let mut history =
        History::new(Comparison { replaces: false, ..Comparison::of(command) }, Reversed::default(), HashSet::new());
    history.read(cluster, tenant, &survey, &parts).await.ok()?;
    let History { earlier, compared, reversed, .. } = history;
    let own =
        earlier.events.iter().filter(|it| !it.point.is_zero && earlier.names[&it.dimensions[0]].1 == command.source());
    let customers = own.filter_map(|event| {
        let Compared { key, customer, .. } = &compared[&event.key];
        let has_type = event.origin == hash(&(customer, Some(event_type)));
        (has_type && !reversed.contains(key.source(), key.id())).then(|| customer.clone())
    });
    Some(customers.collect())
}

/// The parts of the audit log that hold usage of the survey's days, sorted.
async fn positions(cluster: &Cluster<'_>, tenant: &TenantId, survey: &Survey) -> Result<Vec<UsagePositions>, Error> {
    let asked = iter(&survey.near_days).map(|(customer, days)| {
        let read = move |cloud: OneCloud| async move { cloud.usage_positions(tenant, customer, *days).await };
        cluster.client.quorum("the usage that is counted", read)
    });
    let mut parts: Vec<_> = asked.buffered(AT_ONCE).map_ok(|part| *part).try_collect().await?;
    parts.retain(|part| part.from < part.to);
    parts.sort_unstable();
    Ok(parts)
}

impl<'a> History<'a> {
    fn new(how: Comparison<'a>, reversed: Reversed, raced: HashSet<u64>) -> Self {
        Self {
            raced,
            earlier: Earlier::new(how),
            reversed,
            compared: HashMap::new(),
            counted: Counted::default(),
            erased: Erased::default(),
            has_erased: false,
            timed: Vec::new(),
        }
    }

    /// Reads the sorted `parts` of the audit log, without the reversals and the rows that are known to be reversed.
    async fn read(
        &mut self,
        cluster: &Cluster<'_>,
        tenant: &TenantId,
        survey: &Survey,
        parts: &[UsagePositions],
    ) -> Result<(), Failure> {
        let mut from = 0;
        for &UsagePositions { from: start, to, .. } in parts {
            from = start.max(from);
            if from >= to {
                continue;
            }
            let fetch = |cloud: OneCloud, from: Option<u64>| async move {
                cloud.usage_events(tenant, from.unwrap_or(0), to).await
            };
            let next = |page: &UsageEvents| (page.next < to).then_some(page.next);
            let mut pages = cluster.client.agreed_pages("the usage that is counted", Some(from), fetch, next);
            while let Some(page) = pages.try_next().await? {
                let page = page.into_inner();
                self.erased.add(&survey.days, &page);
                if self.counted.meters.is_empty() {
                    self.counted.meters = page.meters;
                }
                for event in page.events.into_iter().filter_map(|it| content(tenant, it)) {
                    if !self.reversed.add(&event.key) && !self.reversed.contains(event.key.source(), event.key.id()) {
                        self.add(survey, event);
                    }
                }
                self.has_erased |= page.erased > 0;
                from = page.next;
            }
        }
        Ok(())
    }

    fn add(&mut self, survey: &Survey, event: Content) {
        let Some(usage) = Usage::of(&event, &[]).filter(|it| survey.is_near(&it.customer, it.time)) else {
            return self.counted.add(survey, &event);
        };
        let (key, has_key, has_id) = (hash(&event.key), survey.has_key(&event.key), survey.marks.contains(&usage.id()));
        let is_raced = self.earlier.how.before.map_or(self.raced.contains(&key), |it| !it.contains(&key));
        let is_in_file = has_key && (is_derived(event.key.id()) || survey.marks.contains(&usage.version(&event)));
        self.compared.insert(key, Compared { key: usage.key, customer: usage.customer, time: usage.time, is_raced });
        let command = self.earlier.how.command;
        if source(&event) == command.source()
            || event.key.source() == command.source()
            || command.was.names(SOURCE, source(&event))
        {
            self.timed.extend(TimedRow::of(&event, &self.counted.meters, command.was.zone));
        }
        if is_raced && is_in_file {
            self.earlier.sent.insert(key);
            return;
        }
        if !self.reversed.is_reserved(event.key.source(), event.key.id()) {
            self.counted.add(survey, &event);
        }
        self.earlier.add(Place { has_key, has_id, is_raced }, &self.counted.meters, event);
    }
}

fn content(tenant: &TenantId, event: UsageEvent) -> Option<Content> {
    Some(Content {
        tenant: tenant.clone(),
        key: EventKey::new(event.source, event.id).ok()?,
        attributes: event.attributes.into_iter().collect(),
        content_type: cloudevents::JSON_TYPE.into(),
        payload: event.data.into_bytes(),
        supersedes: None,
    })
}
