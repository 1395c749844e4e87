//! Finds the rows of a file that are counted already, whichever way they came in and whatever other columns they had. A row is compared
//! with the counted events by its customer, type and time, and by what the meters read from it.

use super::erased::Erased;
use super::events::Source;
use super::rows::is_derived;
use crate::declared::Cluster;
use crate::exit::Failure;
use futures::stream::{StreamExt, TryStreamExt, iter};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use tercet::{Error, OneCloud};
use tercet_api::metering::{UsageEvent, UsageEvents};
use tercet_core::billing::{Day, MeterSpec, customer_name};
use tercet_core::canonical::{self, Json};
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::{EventKey, TenantId};
use tercet_core::quote::shown;
use tercet_core::time::WallMillis;

const MILLISECOND: u128 = 1_000_000;
const MINUTE: u128 = 60_000 * MILLISECOND;
const DAY: u128 = 1_440 * MINUTE;
/// The precisions in which exports write times, in nanoseconds.
const PRECISIONS: [u128; 5] = [1, MILLISECOND, 1_000 * MILLISECOND, MINUTE, DAY];
/// How many customers' usage is requested concurrently.
const AT_ONCE: usize = 16;
/// This many consecutive matching rows are not a coincidence. Exports overlap at their ends, so fewer suffice there.
const RUN: usize = 10;
const END_RUN: usize = 3;
pub(super) const MAX_EXAMPLES: usize = 5;

/// The rows of a file that are counted already. Rows are numbered from 0 in file order, including bad ones.
#[derive(Debug, Default)]
pub struct Overlap {
    /// The rows that are counted under the same ID, with the same values.
    pub certain: HashSet<u64>,
    /// The rows that match a counted event with a different ID.
    pub likely: HashSet<u64>,
    /// Descriptions of some of the `likely` rows, for the user.
    pub examples: Vec<String>,
    /// Some counted events could not be compared in full, because they are erased or the nodes are too old.
    pub is_incomplete: bool,
}

/// The values by which a row and a counted event are compared.
struct Usage {
    key: EventKey,
    customer: String,
    /// The hash of the usage's customer and event type.
    kind: u64,
    /// The usage's time, in nanoseconds since 1970.
    time: u128,
    /// For each meter, the hash of the values that it reads from the event.
    readings: Vec<Option<u64>>,
    /// The hashes of the name and value of each field in the event's data.
    fields: Vec<(u64, u64)>,
}

/// How a row matches a counted event: by key, by values, or not at all.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Match {
    Key,
    Values,
    None,
}

/// The summary that a first pass over the file collects.
#[derive(Default)]
pub(super) struct Survey {
    days: BTreeMap<String, (Day, Day)>,
    /// Hashes that select the counted events worth comparing: each row's customer and type with its minute or day, the
    /// same with its ID, and its key.
    marks: HashSet<u64>,
    /// The finest precision of the file's times, as an index of [`PRECISIONS`].
    precision: Option<usize>,
}

/// The counted events that a row of the file could repeat.
#[derive(Default)]
pub(super) struct Counted {
    pub meters: Vec<MeterSpec>,
    /// The hash of the time and the readings of the events whose key is in the file, by the key's hash.
    same_key: HashMap<u64, u64>,
    /// The counted events whose key is not in the file. Each is removed when a row matches it, so that it matches only
    /// one row.
    events: Vec<Option<Usage>>,
    by_id: HashMap<u64, usize>,
    by_values: HashMap<u64, Vec<usize>>,
    /// The sets of meters by which the events are compared.
    compared: BTreeSet<Vec<usize>>,
}

pub async fn find(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    open: impl Fn() -> Result<Source, Failure>,
) -> Result<Overlap, Failure> {
    let (client, survey) = (&cluster.client, Survey::of(open()?, tenant)?);
    let asked = iter(&survey.days).map(|(customer, days)| {
        let read = move |cloud: OneCloud| async move { cloud.usage_positions(tenant, customer, *days).await };
        client.quorum("the usage that is counted", read)
    });
    let mut parts: Vec<_> = match asked.buffered(AT_ONCE).try_collect().await {
        Err(Error::Refused(problem)) if problem.code == "not_found" => {
            return Ok(Overlap { is_incomplete: true, ..Overlap::default() });
        }
        parts => parts?,
    };
    parts.sort_by_key(|part| **part);
    let (mut counted, mut erased_usage, mut from, mut erased) = (Counted::default(), Erased::default(), 0, 0);
    for part in parts {
        let to = part.to;
        from = part.from.max(from);
        if from >= to {
            continue;
        }
        let fetch =
            |cloud: OneCloud, from: Option<u64>| async move { cloud.usage_events(tenant, from.unwrap_or(0), to).await };
        let next = |page: &UsageEvents| (page.next < to).then_some(page.next);
        let mut pages = client.agreed_pages("the usage that is counted", Some(from), fetch, next);
        while let Some(page) = pages.try_next().await? {
            let page = page.into_inner();
            erased_usage.add(&survey.days, &page);
            if counted.meters.is_empty() {
                counted.meters = page.meters;
            }
            page.events.into_iter().filter_map(|it| content(tenant, it)).for_each(|it| counted.add(&survey, &it));
            (from, erased) = (page.next, erased + page.erased);
        }
    }
    let is_empty = counted.same_key.is_empty() && counted.events.is_empty();
    let mut overlap = if is_empty { Overlap::default() } else { counted.compare(open()?, tenant)? };
    erased_usage.compare(cluster, tenant, open, &mut overlap).await?;
    Ok(Overlap { is_incomplete: erased > 0, ..overlap })
}

fn content(tenant: &TenantId, event: UsageEvent) -> Option<Content> {
    Some(Content {
        tenant: tenant.clone(),
        key: EventKey::new(event.source, event.id).ok()?,
        attributes: event.attributes.into_iter().collect(),
        content_type: String::new(),
        payload: event.data.into_bytes(),
        supersedes: None,
    })
}

/// Calls `visit` with the number, the line and the event of each good row.
pub(super) fn each_row(
    mut source: Source,
    tenant: &TenantId,
    mut visit: impl FnMut(u64, u64, &Content),
) -> Result<(), Failure> {
    for number in 0.. {
        let next = source.next().map_err(|error| Failure::usage(format!("cannot read the file: {error}")))?;
        let Some(next) = next else { break };
        if let Ok((line, text)) = next
            && let Ok(content) = cloudevents::from_structured(tenant, text.as_bytes())
        {
            visit(number, line, &content);
        }
    }
    Ok(())
}

impl Survey {
    pub(super) fn of(source: Source, tenant: &TenantId) -> Result<Self, Failure> {
        let mut survey = Self::default();
        each_row(source, tenant, |_, _, content| {
            let Some(row) = Usage::of(content, &[]) else { return };
            survey.marks.extend(row.coarsened(MINUTE).map(|time| row.minute(time)));
            survey.marks.extend([row.minute(row.time / DAY * DAY), row.id(), hash(&row.key)]);
            let precision = PRECISIONS.iter().rposition(|step| row.time.is_multiple_of(*step));
            survey.precision = survey.precision.into_iter().chain(precision).min();
            let day = Day::of(row.millis());
            let days = survey.days.entry(row.customer).or_insert((day, day));
            *days = (days.0.min(day), days.1.max(day));
        })?;
        Ok(survey)
    }
}

impl Counted {
    pub(super) fn add(&mut self, survey: &Survey, content: &Content) {
        let Some(event) = Usage::of(content, &self.meters) else { return };
        if survey.marks.contains(&hash(&event.key)) {
            self.same_key.insert(hash(&event.key), hash(&(event.kind, event.time, &event.readings)));
            return;
        }
        let times = BTreeSet::from(event.coarsened(PRECISIONS[survey.precision.unwrap_or(0)]));
        let has_id = !is_derived(event.key.id()) && survey.marks.contains(&event.id());
        let read = (0..self.meters.len()).filter(|at| event.readings[*at].is_some());
        let meters = compared_meters(&self.meters, read);
        if meters.is_empty() || !(has_id || times.iter().any(|time| survey.marks.contains(&event.minute(*time)))) {
            return;
        }
        let at = self.events.len();
        self.by_id.extend(has_id.then(|| (event.id(), at)));
        times.into_iter().for_each(|time| self.by_values.entry(event.values(time, &meters)).or_default().push(at));
        self.compared.insert(meters);
        self.events.push(Some(event));
    }

    /// Matches the file's rows against the counted events. Two busy servers produce some equal rows by chance, so a
    /// doubtful match counts only if half of the rows match, or a consecutive run does, as when two exports overlap.
    pub(super) fn compare(mut self, source: Source, tenant: &TenantId) -> Result<Overlap, Failure> {
        let (mut overlap, mut doubtful, mut matches) = (Overlap::default(), Overlap::default(), Vec::new());
        let mut first_rows = HashMap::new();
        each_row(source, tenant, |number, line, content| {
            let Some(row) = Usage::of(content, &self.meters) else { return };
            let values = hash(&(row.kind, row.time, &row.readings));
            if let Some(counted) = self.same_key.get(&hash(&row.key)) {
                matches.push(Match::Key);
                return overlap.certain.extend((*counted == values).then_some(number));
            }
            // A second row with the same key is the same event, so it is classified like the first.
            if let Some(first) = first_rows.get(&hash(&row.key)) {
                for rows in [&mut overlap.certain, &mut overlap.likely, &mut doubtful.likely] {
                    if rows.contains(first) {
                        rows.insert(number);
                    }
                }
                return;
            }
            let event = self.take_match(&row);
            matches.push(if event.is_some() { Match::Values } else { Match::None });
            let Some(event) = event else { return };
            first_rows.insert(hash(&row.key), number);
            let has_ids = !is_derived(row.key.id()) && !is_derived(event.key.id());
            let has_same_id = has_ids && row.key.id() == event.key.id();
            let is_other = |(name, value): &(u64, u64)| event.fields.iter().any(|it| it.0 == *name && it.1 != *value);
            let differs = row.time != event.time || row.fields.iter().any(is_other);
            if has_same_id && !differs && row.readings == event.readings {
                return overlap.certain.extend([number]);
            }
            let is_doubtful = !has_same_id && (differs || has_ids);
            let found = if is_doubtful { &mut doubtful } else { &mut overlap };
            found.likely.insert(number);
            if found.examples.len() < MAX_EXAMPLES {
                let (time, id, source) =
                    (event.millis().to_rfc3339(), shown(event.key.id()), shown(event.key.source()));
                found.examples.push(format!("line {line}: {} at {time}, counted as {id} from {source}", row.customer));
            }
        })?;
        if is_beyond_chance(&matches) {
            overlap.likely.extend(doubtful.likely);
            overlap.examples.extend(doubtful.examples);
            overlap.examples.truncate(MAX_EXAMPLES);
        }
        Ok(overlap)
    }

    fn take_match(&mut self, row: &Usage) -> Option<Usage> {
        let shares_values = |event: &mut Usage| {
            let mut both = row.readings.iter().zip(&event.readings).filter(|(one, other)| one.and(**other).is_some());
            both.all(|(one, other)| one == other)
        };
        if let Some(event) = self.by_id.get(&row.id()).and_then(|at| self.events[*at].take_if(shares_values)) {
            return Some(event);
        }
        for time in PRECISIONS.into_iter().flat_map(|step| row.coarsened(step)) {
            for meters in &self.compared {
                let Some(candidates) = self.by_values.get_mut(&row.values(time, meters)) else { continue };
                while let Some(at) = candidates.pop() {
                    if let Some(event) = self.events[at].take() {
                        return Some(event);
                    }
                }
            }
        }
        None
    }
}

/// Chooses among the meters that `read` an event: the required ones if there are any, because every valid row has their quantities.
pub(super) fn compared_meters(meters: &[MeterSpec], read: impl Iterator<Item = usize>) -> Vec<usize> {
    let (optional, required): (Vec<_>, Vec<_>) = read.partition(|at| meters[*at].optional);
    if required.is_empty() { optional } else { required }
}

/// Whether the rows that match counted events are too many, or too close together, to be a coincidence.
pub(super) fn is_beyond_chance(rows: &[Match]) -> bool {
    let runs = Vec::from_iter(rows.split(|row| *row == Match::None));
    let is_long = |(at, run): (usize, &&[Match])| {
        run.contains(&Match::Values) && run.len() >= if at == 0 || at + 1 == runs.len() { END_RUN } else { RUN }
    };
    let count = |kind| rows.iter().filter(|row| **row == kind).count();
    runs.iter().enumerate().any(is_long) || count(Match::Values) >= count(Match::None)
}

impl Usage {
    /// Extracts the values to compare. Returns `None` for an event without a customer or a time, which no meter counts.
    fn of(content: &Content, meters: &[MeterSpec]) -> Option<Self> {
        let attribute = |name: &str| content.attributes.iter().find(|it| it.0 == name).map(|it| it.1.as_str());
        let (customer, written) = (customer_name(attribute("subject")?).ok()?, attribute("time")?);
        let fraction = written.split_once('.').map_or("", |it| it.1).chars().take_while(char::is_ascii_digit);
        let nanos: u128 = format!("{:0<6}", String::from_iter(fraction.skip(3).take(6))).parse().ok()?;
        let reading = |meter: &MeterSpec| meter.read(content).ok()?.map(|it| hash(&(it.quantity.0, it.dimensions)));
        let mut fields = Vec::new();
        if !meters.is_empty()
            && let Ok(Json::Object(members)) = canonical::parse(&content.payload)
        {
            for (name, value) in &members {
                if let Json::Number(text) | Json::String(text) = value {
                    fields.push((hash(&name.to_lowercase()), hash(&text.to_lowercase())));
                }
            }
        }
        Some(Self {
            key: content.key.clone(),
            kind: hash(&(&customer, attribute("type"))),
            customer,
            time: u128::from(WallMillis::from_rfc3339(written)?.0) * MILLISECOND + nanos,
            readings: meters.iter().map(reading).collect(),
            fields,
        })
    }

    /// Returns this time truncated and rounded to `step`, since a spreadsheet may do either. A date is only ever
    /// truncated.
    fn coarsened(&self, step: u128) -> [u128; 2] {
        [self.time, self.time + step % DAY / 2].map(|time| time / step * step)
    }

    fn millis(&self) -> WallMillis {
        WallMillis((self.time / MILLISECOND) as u64)
    }

    fn minute(&self, time: u128) -> u64 {
        hash(&(self.kind, time / MINUTE))
    }

    fn id(&self) -> u64 {
        hash(&(self.kind, self.key.id()))
    }

    fn values(&self, time: u128, meters: &[usize]) -> u64 {
        hash(&(self.kind, time, Vec::from_iter(meters.iter().map(|at| (at, self.readings[*at])))))
    }
}

pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
