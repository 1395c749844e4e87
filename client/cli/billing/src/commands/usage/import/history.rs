//! Reads the counted usage around a file's rows from the audit log, each event once, and runs the comparisons on it.

use super::entry::Entry;
use super::erased::Erased;
use super::events::Source;
use super::labels::SideBySide;
use super::marks::{Mark, marked};
use super::missing::SOURCE;
use super::overlap::{Comparison, Counted, DAY, MAX_ZONE_SHIFT, Overlap, SECOND, Survey, each_row, hash, source};
use super::restated::Earlier;
use super::reversal::Reversed;
use super::{Import, concurrent, rezoned};
use crate::commands::usage::counted::{self, Parts};
use std::collections::HashSet;
use tercet::Error;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_core::billing::MeterSpec;
use tercet_core::content::Content;
use tercet_core::ids::TenantId;

/// How far from a file's rows two values of a text column are looked for side by side.
const MAX_LABEL_DISTANCE: u128 = 32 * DAY;
/// Adjacent days with more entries of the audit log than this are read only for a reason.
const FEW_ENTRIES: u64 = 4_096;
/// How many of a file's sample rows are looked up in other zones.
const PROBED_ROWS: usize = 4;

pub struct History<'a> {
    pub command: &'a Import,
    pub tenant: &'a TenantId,
    pub open: &'a dyn Fn() -> Result<Source, Failure>,
    pub survey: Survey,
    pub meters: Vec<MeterSpec>,
    /// The events, without reversals.
    pub events: Vec<Event>,
    pub reversed: Reversed,
    pub side_by_side: SideBySide,
    /// How far around the file's rows the usage is read, and the parts of the audit log that held it.
    pub margin: u128,
    parts: Parts,
    erased: Erased,
}

pub struct Event {
    /// The hash of its key.
    pub key: u64,
    pub entry: Entry,
    pub content: Content,
    /// It was counted while two imports ran, and no flag has decided about it.
    pub is_raced: bool,
}

impl Event {
    pub fn read(&self, meters: &[MeterSpec]) -> Entry {
        self.entry.read(&self.content, meters)
    }
}

impl<'a> History<'a> {
    pub fn new(
        command: &'a Import,
        tenant: &'a TenantId,
        open: &'a dyn Fn() -> Result<Source, Failure>,
    ) -> Result<Self, Failure> {
        let (meters, events, reversed, side_by_side, margin, parts, erased) = Default::default();
        let survey = Survey::of(open()?, tenant)?;
        Ok(Self { command, tenant, open, survey, meters, events, reversed, side_by_side, margin, parts, erased })
    }

    /// Compares the file before it is sent. Recently submitted usage is counted first, so that it is found too.
    pub async fn first_comparison(&mut self, cluster: &Cluster<'_>, file: &Source) -> Result<Overlap, Failure> {
        cluster.client.count_usage().await?;
        self.read(cluster, 0).await?;
        if self.needs_adjacent_days(cluster, file).await? {
            self.read(cluster, MAX_ZONE_SHIFT).await?;
        }
        self.compare(cluster, Comparison { replaces: self.command.replace, before: None, has_other_version: true })
            .await
    }

    /// Another `--zone` may have put rows on an adjacent day. Those on the file's own days suffice to stop an import, so a large
    /// adjacent day is read only if a flag needs every row, or if the IDs of the file's first rows exist in another zone.
    async fn needs_adjacent_days(&self, cluster: &Cluster<'_>, file: &Source) -> Result<bool, Failure> {
        let (Source::Csv(rows), Import { replace, skip_counted, .. }) = (file, self.command) else { return Ok(false) };
        let may_have_moved = rows.has_local_times || rows.layout.id_column.is_some();
        if !may_have_moved || *replace || *skip_counted {
            return Ok(may_have_moved);
        }
        let near = Parts::of(&cluster.client, self.tenant, &self.survey.days(MAX_ZONE_SHIFT)).await?;
        if near.without(&self.parts).entries() <= FEW_ENTRIES {
            return Ok(true);
        }
        let zones = rows.keys_in_other_zones();
        let keys = Vec::from_iter(zones.iter().flat_map(|(_, keys)| keys.iter().take(PROBED_ROWS)));
        let taken = cluster.client.taken_keys(self.tenant, &keys).await?;
        Ok(!keys.is_empty() && taken.chunks(keys.len().div_ceil(zones.len())).any(|zone| !zone.contains(&false)))
    }

    /// Reads the usage up to `margin` from the file's rows, as far as it has not been read.
    pub async fn read(&mut self, cluster: &Cluster<'_>, margin: u128) -> Result<(), Error> {
        let (tenant, days, known) = (self.tenant, self.survey.days(0), self.events.len());
        let parts = Parts::of(&cluster.client, tenant, &self.survey.days(margin)).await?.without(&self.parts);
        let read = parts.read(&cluster.client, tenant, false, |page| {
            self.erased.add(&days, &page);
            self.meters = page.meters;
            counted::contents(tenant, page.events).for_each(|event| self.add(event));
        });
        read.await?;
        self.parts.add(parts);
        self.margin = self.margin.max(margin);
        // Rows with different IDs never collide, so a file with IDs needs the dates only to take rows back.
        let needs_dates = self.command.replace || !self.survey.has_ids;
        let entry = |at: usize| &self.events[at].entry;
        let unknown = Vec::from_iter((known..self.events.len()).filter(|at| needs_dates && entry(*at).may_be_date()));
        for at in marked(cluster, tenant, unknown, |at| Mark::Date(&entry(at).key, entry(at).day())).await? {
            self.events[at].entry.is_date = true;
        }
        Ok(())
    }

    pub fn add(&mut self, content: Content) {
        let Some(mut entry) = Entry::of(&content).filter(|_| !self.reversed.add(&content.key)) else { return };
        let (key, Self { survey, command, .. }) = (hash(&content.key), &*self);
        let (time, seconds) = (entry.time, (entry.time / SECOND) as i64);
        let shifted = |east: i32| time.saturating_add_signed(i128::from(east) * SECOND as i128);
        if let Some(zone) = command.was.zone.filter(|_| !entry.is_recorded && !entry.has_id) {
            entry.written = Some(shifted(zone.frozen().east_at(seconds)));
        }
        // A row that was read under the outdated rules of the file's zone is compared at its true time.
        if let Some((zone, east)) = command.spelling.zone.map(|zone| (zone, zone.frozen().east_at(seconds)))
            && let Some(now) =
                zone.offsets_of_local(seconds + i64::from(east)).into_iter().min_by_key(|it| (it - east).abs())
            && (entry.written == Some(shifted(east)) || survey.marks.contains(&hash(&(key, shifted(east - now)))))
        {
            entry.time = shifted(east - now);
        }
        if survey.is_near(&entry, MAX_LABEL_DISTANCE) || survey.has_id(&entry) {
            self.events.push(Event { key, entry, content, is_raced: false });
        }
    }

    pub fn counted(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| !self.reversed.has(&event.entry.key))
    }

    pub async fn compare(&mut self, cluster: &Cluster<'_>, how: Comparison<'_>) -> Result<Overlap, Failure> {
        let mut margins = [MAX_ZONE_SHIFT, MAX_LABEL_DISTANCE].into_iter();
        let raced = match how.before {
            Some(before) => self.counted().map(|event| event.key).filter(|key| !before.contains(key)).collect(),
            None => concurrent::unsettled(cluster, self).await?,
        };
        self.events.iter_mut().for_each(|event| event.is_raced = raced.contains(&event.key));
        if how.before.is_some() && self.counted().all(|it| !it.is_raced || self.survey.has_row(it)) {
            return Ok(Overlap::default());
        }
        loop {
            let mut overlap = self.repeated_rows()?;
            self.erased.clone().compare(cluster, self, how.replaces, &mut overlap).await?;
            self.find_collisions(how, &mut overlap)?;
            let Some(margin) = margins.next().filter(|_| overlap.has_other_labels) else { return Ok(overlap) };
            self.read(cluster, margin).await?;
            self.find_side_by_side();
        }
    }

    pub fn find_side_by_side(&mut self) {
        let settled = self.counted().filter(|it| !it.is_raced);
        self.side_by_side = SideBySide::of(settled.map(|it| (it.read(&self.meters), &it.content)));

        let Import { skip_counted, was, .. } = self.command;
        self.side_by_side.forget_sources(|source| *skip_counted || was.names(SOURCE, source));
    }

    pub fn repeated_rows(&mut self) -> Result<Overlap, Failure> {
        let (open, mut overlap) = (self.open, Overlap { reversed: self.reversed.clone(), ..Overlap::default() });
        (overlap.is_compared, overlap.is_incomplete) = (true, self.erased.exists);
        rezoned::compare(self, &mut overlap)?;
        if !overlap.reversed.is_empty() {
            let survey = Survey::of(open()?.after(&overlap.reversed), self.tenant)?;
            self.survey = Survey { file: self.survey.file, ..survey };
        }
        let mut counted = Counted::default();
        (counted.meters, counted.side_by_side) = (self.meters.clone(), self.side_by_side.clone());
        for event in self.counted().filter(|it| self.survey.may_repeat(it)) {
            if event.is_raced && self.survey.has_row(event) {
                overlap.sent.insert(event.key);
            } else if !overlap.reversed.is_reserved(event.entry.key.source(), event.entry.key.id()) {
                counted.add(&self.survey, event.read(&self.meters));
            }
        }
        if !counted.is_empty() {
            counted.compare(open()?.after(&overlap.reversed), self.tenant, &mut overlap)?;
        }
        Ok(overlap)
    }

    pub fn find_collisions(&self, how: Comparison<'_>, overlap: &mut Overlap) -> Result<(), Failure> {
        let Self { survey, command, .. } = self;
        // Only a later version of an export is compared with the rows between its own.
        let is_version =
            how.replaces || overlap.is_reread || overlap.certain.len() + overlap.pairs.len() + overlap.sent.len() > 0;
        let is_compared = |Event { key, entry, content, .. }: &&Event| {
            let is_own = |source: &str| {
                source.is_empty()
                    || command.was.names(SOURCE, source)
                    || (command.was.drop_missing || entry.is_date) && command.has_source(content)
            };
            (is_version || survey.has_slot(entry) || entry.may_be_date())
                && (!entry.has_id || survey.has_id(entry) || is_own(source(content)))
                && (!survey.marks.contains(key) || entry.has_id && how.replaces && !overlap.sent.contains(key))
                && survey.is_near(entry, MAX_ZONE_SHIFT)
        };
        let events = Vec::from_iter(self.counted().filter(is_compared).map(|it| (it.read(&self.meters), it)));
        if !events.is_empty() {
            Earlier { history: self, how, is_reread: overlap.is_reread, events }.compare(overlap)?;
        }
        if overlap.sent.is_empty() {
            return Ok(());
        }
        let Overlap { certain, likely, moved, zeros, sent, doubled, reversed, .. } = overlap;
        let repeating: HashSet<_> =
            certain.iter().chain(&*likely).chain(moved.iter().filter(|_| !how.replaces)).collect();
        each_row((self.open)()?.after(reversed), self.tenant, |number, _, row, _| {
            let is_doubled = repeating.contains(&number) && !zeros.contains(&number) && sent.contains(&hash(&row.key));
            doubled.extend(is_doubled.then_some(number));
        })
    }
}
