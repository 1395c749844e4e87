//! Tells two exports apart by a text column. Two values of `server` are counted side by side, at one time of one series. Those of
//! `status` follow each other, as versions of one row.

use super::entry::{Entry, Field, fields};
use crate::sheet::{numbers, times};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet_core::content::Content;

#[derive(Clone, Default)]
pub struct SideBySide {
    pub labels: HashSet<Field>,
    /// Each set of columns in which the rows of one time differ.
    columns: HashSet<Vec<u64>>,
}

/// The fields that are neither numbers nor times.
pub(super) fn labels(content: &Content) -> Vec<Field> {
    fields(content, |text| numbers::read(text).is_none() && times::read(text).is_err())
}

impl SideBySide {
    pub fn of<'a>(events: impl Iterator<Item = (Entry, &'a Content)>) -> Self {
        let mut times = HashMap::<_, BTreeMap<u64, BTreeSet<Field>>>::new();
        for (event, content) in events.filter(|(event, _)| !event.is_negative() && !event.is_zero()) {
            let columns = times.entry((event.series(), event.time)).or_default();
            labels(content).into_iter().for_each(|label| _ = columns.entry(label.0).or_default().insert(label));
        }

        let mut found = Self::default();
        for mut columns in times.into_values() {
            columns.retain(|_, labels| labels.len() > 1);
            found.labels.extend(columns.values().flatten());
            found.columns.extend((!columns.is_empty()).then(|| columns.into_keys().collect()));
        }
        found
    }

    pub fn separates(&self, one: &Entry, other: &Entry) -> bool {
        let label = |of: &Entry, name| of.fields.iter().copied().find(|it| it.0 == name && self.labels.contains(it));
        let differs = |name: &u64| label(one, *name).zip(label(other, *name)).is_some_and(|both| both.0 != both.1);
        self.columns.iter().any(|columns| columns.iter().all(differs))
    }
}
