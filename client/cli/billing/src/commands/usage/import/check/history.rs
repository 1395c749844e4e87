//! Reads the counted usage around a file's rows from the audit log, each event once.

use super::super::events::Source;
use super::super::ids::hash;
use super::super::marks::{Mark, marked};
use super::super::options::Import;
use super::super::reversal::Reversed;
use super::entry::{DAY, Entry, MAX_ZONE_SHIFT, SECOND};
use super::erased::Erased;
use super::file::{File, Survey};
use super::labels::SideBySide;
use crate::commands::usage::counted::{self, Parts};
use tercet::Error;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;
use tercet_core::billing::MeterSpec;
use tercet_core::content::Content;

/// How far from a file's rows two values of a text column are looked for side by side.
pub const MAX_LABEL_DISTANCE: u128 = 32 * DAY;
/// Adjacent days with more entries of the audit log than this are read only for a reason.
const FEW_ENTRIES: u64 = 4_096;
/// How many of a file's sample rows are looked up in other zones.
const PROBED_ROWS: usize = 4;

pub struct History<'a> {
    pub command: &'a Import,
    pub file: File<'a>,
    pub survey: Survey,
    pub meters: Vec<MeterSpec>,
    /// The events, without reversals.
    pub events: Vec<Event>,
    pub reversed: Reversed,
    pub side_by_side: SideBySide,
    pub(super) erased: Erased,
    /// How far around the file's rows the usage is read, and the parts of the audit log that held it.
    pub(super) margin: u128,
    parts: Parts,
}

pub struct Event {
    /// The hash of its key.
    pub key: u64,
    pub entry: Entry,
    pub content: Content,
}

impl Event {
    pub fn read(&self, meters: &[MeterSpec]) -> Entry {
        self.entry.read(&self.content, meters)
    }
}

impl<'a> History<'a> {
    pub fn new(command: &'a Import, file: File<'a>) -> Result<Self, Failure> {
        let (meters, events, reversed, side_by_side, margin, parts, erased) = Default::default();
        let survey = Survey::of(file, &Reversed::default())?;
        Ok(Self { command, file, survey, meters, events, reversed, side_by_side, margin, parts, erased })
    }

    /// Another `--zone` may have put rows on an adjacent day. Those on the file's own days suffice to stop an import, so a large
    /// adjacent day is read only if a flag needs every row, or if the IDs of the file's first rows exist in another zone.
    pub(super) async fn needs_adjacent_days(&self, cluster: &Cluster<'_>, file: &Source) -> Result<bool, Failure> {
        let (Source::Csv(rows), Import { replace, skip_counted, .. }) = (file, self.command) else { return Ok(false) };
        let may_have_moved = rows.has_local_times || rows.layout.id_column.is_some();
        if !may_have_moved || *replace || *skip_counted {
            return Ok(may_have_moved);
        }
        let near = Parts::of(&cluster.client, self.file.tenant, &self.survey.days(MAX_ZONE_SHIFT)).await?;
        if near.without(&self.parts).entries() <= FEW_ENTRIES {
            return Ok(true);
        }
        let zones = rows.keys_in_other_zones();
        let keys = Vec::from_iter(zones.iter().flat_map(|(_, keys)| keys.iter().take(PROBED_ROWS)));
        let taken = cluster.client.taken_keys(self.file.tenant, &keys).await?;
        Ok(!keys.is_empty() && taken.chunks(keys.len().div_ceil(zones.len())).any(|zone| !zone.contains(&false)))
    }

    /// Reads the usage up to `margin` from the file's rows, as far as it has not been read.
    pub async fn read(&mut self, cluster: &Cluster<'_>, margin: u128) -> Result<(), Error> {
        let (tenant, days, known) = (self.file.tenant, self.survey.days(0), self.events.len());
        let parts = Parts::of(&cluster.client, tenant, &self.survey.days(margin)).await?.without(&self.parts);
        let read = parts.read(&cluster.client, tenant, false, |page| {
            self.erased.add(&days, &page);
            self.meters = page.meters;
            counted::contents(tenant, page.events).for_each(|event| self.add(event));
        });
        read.await?;
        self.parts.add(parts);
        self.margin = self.margin.max(margin);

        let entry = |at: usize| &self.events[at].entry;
        let unknown = Vec::from_iter((known..self.events.len()).filter(|at| entry(*at).may_be_date()));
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
            && (entry.written == Some(shifted(east)) || survey.places.contains(&hash(&(key, shifted(east - now)))))
        {
            entry.time = shifted(east - now);
        }
        if survey.is_near(&entry, MAX_LABEL_DISTANCE) || survey.has_id(&entry) {
            self.events.push(Event { key, entry, content });
        }
    }

    pub fn counted(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| !self.reversed.has(&event.entry.key))
    }

    /// Learns from the events that were read which values of a text column are counted side by side.
    pub fn find_side_by_side(&mut self) {
        self.side_by_side = SideBySide::of(self.counted().map(|it| (it.read(&self.meters), &it.content)));
    }
}
