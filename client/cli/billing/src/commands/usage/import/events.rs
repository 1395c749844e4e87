//! The events of a usage file, whatever its format. Each is read as the meters will read it, so that malformed usage is rejected while
//! it can still be corrected.

use super::ids::hash;
use super::reversal::Reversed;
use super::rows::Rows;
use crate::commands::usage::counted::attribute;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io::{self, BufRead};
use std::sync::{Arc, Mutex};
use tercet::import::{BadLine, Lines, Prepared, Reuse, SeenIds};
use tercet_core::billing::{Day, Dimensions, MeterSpec, Quantity};
use tercet_core::cloudevents;
use tercet_core::ids::TenantId;

/// The most customers of one file that are remembered.
const MAX_CUSTOMERS: usize = 100_000;
/// The most combinations of a meter and its dimensions whose price is looked up.
const MAX_ITEMS: usize = 10_000;

pub enum Source {
    Csv(Box<Rows>),
    Json(Lines<Box<dyn BufRead + Send>>),
}

impl Source {
    /// Gives new IDs to the rows that were taken back, so that they can count again.
    pub fn after(mut self, reversed: &Reversed) -> Self {
        if let Self::Csv(rows) = &mut self {
            rows.reversed = reversed.clone();
        }
        self
    }

    /// The line and the JSON of the next event.
    pub fn next(&mut self) -> io::Result<Option<Result<(u64, String), BadLine>>> {
        match self {
            Self::Csv(rows) => rows.next(),
            Self::Json(lines) => lines.text().map(|it| it.map(|it| it.map(|(line, text)| (line, text.to_owned())))),
        }
    }
}

pub struct Events {
    pub source: Source,
    /// The hashes of the keys of the rows that are counted already. They are left out.
    pub counted: HashSet<u64>,
    /// The IDs of JSON. [`Rows`] checks those of CSV.
    pub seen: SeenIds,
    pub tenant: TenantId,
    pub meters: Vec<(String, MeterSpec)>,
    pub totals: Arc<Mutex<Totals>>,
}

/// Control totals of the file's valid rows, new or not.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Totals {
    pub first_day: Option<Day>,
    pub last_day: Option<Day>,
    /// The total quantity of each meter.
    pub quantities: BTreeMap<String, Quantity>,
    /// Events that no meter reads.
    pub unmetered: u64,
    /// The rows that were left out because they are counted already.
    #[serde(skip)]
    pub left_out: u64,
    #[serde(skip)]
    pub customers: BTreeSet<String>,
    /// The first day with a positive quantity, by meter and dimensions. Prices never end, so later days have one if this day does.
    #[serde(skip)]
    pub items: BTreeMap<(String, Dimensions), Day>,
}

impl Iterator for Events {
    type Item = io::Result<Result<Prepared, BadLine>>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let next = self.source.next().transpose()?.map(|it| it.and_then(|(line, text)| self.prepare(line, &text)));
            if !matches!(&next, Ok(Ok(row)) if self.counted.contains(&hash(&row.key))) {
                return Some(next);
            }
            tercet::lock(&self.totals).left_out += 1;
        }
    }
}

impl Events {
    /// A row without an ID is identified by its values, so an event with its ID is that row.
    pub fn reuse(&self) -> Reuse {
        if matches!(&self.source, Source::Csv(rows) if rows.columns.id.is_none()) {
            Reuse::Exists
        } else {
            Reuse::Fails
        }
    }

    fn prepare(&mut self, line: u64, text: &str) -> Result<Prepared, BadLine> {
        let prepared = Prepared::new(&self.tenant, line, text)?;
        let bad = |why| BadLine { line, why };
        let content = cloudevents::from_structured(&self.tenant, text.as_bytes()).map_err(|it| bad(it.to_string()))?;
        let usages = tercet::read_usage(&self.meters, &content).map_err(bad)?;

        // The clouds take this for an extension attribute, and would count both events.
        if attribute(&content, "supersedes").is_some() && usages.iter().any(|(_, it)| it.quantity > Quantity::ZERO) {
            return Err(bad("`supersedes` takes nothing back; send the difference, or a negative quantity".into()));
        }

        // The importer's own check misses a first event that is left out as counted, and a dry run does not reach it.
        if matches!(self.source, Source::Json(_)) && self.seen.conflict(&prepared).is_some() {
            return Err(bad("its ID is in an earlier event of the file with other values".into()));
        }
        let mut totals = tercet::lock(&self.totals);
        totals.unmetered += u64::from(usages.is_empty());
        for (name, usage) in usages {
            let sum = totals.quantities.entry(name.clone()).or_default();
            *sum = Quantity(sum.0.saturating_add(usage.quantity.0));
            totals.first_day = Some(totals.first_day.map_or(usage.day, |first| first.min(usage.day)));
            totals.last_day = totals.last_day.max(Some(usage.day));
            if usage.quantity > Quantity::ZERO && totals.items.len() < MAX_ITEMS {
                let first = totals.items.entry((name.clone(), usage.dimensions)).or_insert(usage.day);
                *first = usage.day.min(*first);
            }
            if totals.customers.len() < MAX_CUSTOMERS {
                totals.customers.insert(usage.customer);
            }
        }
        Ok(prepared)
    }
}
