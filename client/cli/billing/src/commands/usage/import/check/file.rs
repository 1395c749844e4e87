//! The file that is imported, as the check reads it: row by row, and as a summary.

use super::super::events::Source;
use super::super::ids::{fingerprint, hash};
use super::super::reversal::Reversed;
use super::entry::{DAY, Entry, MINUTE, millis};
use crate::commands::usage::counted::Days;
use serde_json::json;
use std::collections::{BTreeSet, HashSet};
use tercet_cli_kit::exit::Failure;
use tercet_core::billing::Day;
use tercet_core::cloudevents;
use tercet_core::content::Content;
use tercet_core::ids::TenantId;

#[derive(Clone, Copy)]
pub struct File<'a> {
    pub tenant: &'a TenantId,
    pub open: &'a dyn Fn() -> Result<Source, Failure>,
}

impl File<'_> {
    /// Calls `visit` with the number, the line, the event and the entry of each good row. Rows are numbered from 0, including bad
    /// ones. A row that was taken back has the ID under which it would count again.
    pub fn each_row(
        self,
        reversed: &Reversed,
        mut visit: impl FnMut(u64, u64, &Content, Entry),
    ) -> Result<(), Failure> {
        let mut source = (self.open)()?.after(reversed);
        for number in 0.. {
            let next = source.next().map_err(|error| Failure::usage(format!("cannot read the file: {error}")))?;
            let Some(next) = next else { break };
            if let Ok((line, text)) = next
                && let Ok(content) = cloudevents::from_structured(self.tenant, text.as_bytes())
                && let Some(mut row) = Entry::of(&content)
            {
                // The event of a row with an ID does not record that it had only a date.
                row.is_date |= matches!(&source, Source::Csv(rows) if rows.is_date);
                visit(number, line, &content, row);
            }
        }
        Ok(())
    }
}

/// What a first pass learns about the file, without reading any row's data.
#[derive(Default)]
pub struct Survey {
    customers: BTreeSet<String>,
    /// The first and the last time, in UTC or as written.
    period: Option<(u128, u128)>,
    pub has_dates: bool,
    pub has_ids: bool,
    /// The hashes of the rows' keys.
    pub keys: HashSet<u64>,
    /// The rows' [`Entry::slots`], and for rows with IDs their [`Entry::id`] and the hash of their key and time.
    pub places: HashSet<u64>,
    /// Identifies the file by its keys, in any order.
    pub fingerprint: u128,
    /// The finest precision of its times.
    pub precision: u128,
}

impl Survey {
    pub fn of(file: File<'_>, reversed: &Reversed) -> Result<Self, Failure> {
        let mut it = Self { precision: DAY, ..Self::default() };
        file.each_row(reversed, |_, _, _, row| {
            let (key, lasting) = (hash(&row.key), fingerprint(&json!([row.key.source(), row.key.id()])));
            it.fingerprint = it.fingerprint.wrapping_add(u128::from_be_bytes(lasting));
            it.keys.insert(key);
            it.places.extend(row.slots(true));
            it.places.extend(row.has_id.then(|| [row.id(), hash(&(key, row.time))]).into_iter().flatten());

            it.has_dates |= row.is_date;
            it.has_ids |= row.has_id;
            it.precision = it.precision.min(row.precision());

            let (first, last) = it.period.get_or_insert((row.time, row.time));
            *first = row.time.min(row.local()).min(*first);
            *last = (row.time.max(row.local()) + row.length() - 1).max(*last);
            it.customers.insert(row.customer);
        })?;
        Ok(it)
    }

    /// The days of the file's period and `margin` around it, for each of its customers.
    pub fn days(&self, margin: u128) -> Days {
        let Some((first, last)) = self.period else { return Days::new() };
        let days = [first.saturating_sub(margin), last + margin].map(|it| Day::of(millis(it)));
        self.customers.iter().map(|customer| (customer.clone(), days.into())).collect()
    }

    /// Whether an event has one of the file's customers, and lies within `margin` of its period. A spreadsheet may have rounded a time.
    pub fn is_near(&self, event: &Entry, margin: u128) -> bool {
        let Some((first, last)) = self.period else { return false };
        let length = if event.may_be_date() { DAY } else { event.length() };
        let is_within = |time: u128| time <= last + margin + MINUTE && time + length + margin + MINUTE > first;
        self.customers.contains(&event.customer) && (is_within(event.time) || is_within(event.local()))
    }

    pub fn has_id(&self, event: &Entry) -> bool {
        event.has_id && (self.places.contains(&event.id()) || self.keys.contains(&hash(&event.key)))
    }

    pub fn has_slot(&self, event: &Entry) -> bool {
        event.slots(false).any(|slot| self.places.contains(&slot))
    }
}
