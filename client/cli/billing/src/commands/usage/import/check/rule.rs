//! The importer's rule. A file overlaps counted usage if it lacks an event of its own source, customers and types between its first and
//! last time, or if one of its new rows equals an event of any source. This file finds those events, and which of them `--replace` takes back.

use super::super::ids::hash;
use super::super::options::{MAX_NAMED, SOURCE};
use super::super::reversal::reversal;
use super::collisions::{self, Row};
use super::entry::{DAY, Entry, total};
use super::equal::Unmatched;
use super::file::Survey;
use super::findings::{Findings, Listed};
use super::history::{Event, History};
use super::labels::labels;
use super::rezoned;
use super::scope::Scope;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use tercet_cli_kit::exit::Failure;
use tercet_core::content::Content;
use tercet_core::quote::{escape, shown, word};

/// When the file is compared.
#[derive(Clone, Copy)]
pub enum Moment<'a> {
    /// Before its rows are sent. `is_known` if an import of the same rows has finished.
    Before { is_known: bool },
    /// After they are counted, with the events that were counted meanwhile. `earlier` has the hashes of the others' keys.
    /// If the other import may be a version of this file, its rows may lie anywhere in the file's days.
    After { earlier: &'a HashSet<u64>, may_be_version: bool },
}

/// One comparison of the file with the events whose keys it lacks.
struct Comparison<'a> {
    history: &'a History<'a>,
    survey: &'a Survey,
    replaces: bool,
    is_reread: bool,
    events: Vec<Entry>,
    contents: Vec<&'a Content>,
    scope: Scope,
    /// The row that equals an event, by the event's index.
    equal: BTreeMap<usize, Row>,
    /// The rows that have the key or the values of an event.
    matched: HashSet<u64>,
    /// The series and times of the file's new corrections.
    corrections: HashSet<(u64, u128)>,
    /// The events that are taken back, each with the row that replaces it.
    replaced: Vec<(Entry, &'a Content, Option<Row>)>,
    found: Findings,
}

pub fn compare(history: &History<'_>, moment: Moment<'_>) -> Result<Findings, Failure> {
    let mut reversed = history.reversed.clone();
    let rezoned = rezoned::compare(history, &mut reversed)?;
    let resurveyed = (!reversed.is_empty()).then(|| Survey::of(history.file, &reversed)).transpose()?;
    let survey = resurveyed.as_ref().unwrap_or(&history.survey);

    let (own, mut others): (Vec<_>, Vec<_>) = history.counted().partition(|it| survey.keys.contains(&it.key));
    let adds = own.len() < survey.keys.len();
    let (is_repeat, may_be_doubled, margin) = match moment {
        // An import that was interrupted may not have seen another that ran beside it.
        Moment::Before { is_known } => (is_known && !adds, !is_known && !adds, 0),
        Moment::After { earlier, may_be_version } => {
            others.retain(|it| !earlier.contains(&it.key));
            (false, true, if may_be_version { DAY } else { 0 })
        }
    };
    others.retain(|it| survey.is_near(&it.entry, margin) || survey.has_id(&it.entry));

    let found = Findings { reversed, is_repeat, undecided: rezoned.undecided, ..Findings::default() };
    let is_before = matches!(moment, Moment::Before { .. });
    if others.is_empty() && (own.is_empty() || !is_before) {
        return Ok(found);
    }

    let (scope, equal, matched, corrections, replaced) = Default::default();
    let mut it = Comparison {
        history,
        survey,
        replaces: history.command.replace && is_before,
        is_reread: rezoned.is_reread,
        events: others.iter().map(|it| it.read(&history.meters)).collect(),
        contents: others.iter().map(|it| &it.content).collect(),
        scope,
        equal,
        matched,
        corrections,
        replaced,
        found,
    };
    it.read_rows(&own, may_be_doubled)?;
    if margin > 0 {
        it.scope.extend_to_whole_days();
    }

    let lacked = it.lacked();
    it.judge_equal();
    it.judge_lacked(&lacked)?;
    Ok(it.finish())
}

impl<'a> Comparison<'a> {
    /// Learns the file's scope, and matches each row with the event of its key or of its values.
    fn read_rows(&mut self, own: &[&'a Event], may_be_doubled: bool) -> Result<(), Failure> {
        let History { file, meters, .. } = self.history;
        let own: HashMap<_, _> = own.iter().map(|event| (event.key, *event)).collect();
        let mut unmatched = Unmatched::new(&self.events, meters, self.survey.precision, self.is_reread);
        let mut met = HashSet::new();

        file.each_row(&self.found.reversed.clone(), |number, line, content, entry| {
            let key = hash(&entry.key);
            let row = Row { line, entry: entry.read(content, meters), is_new: !own.contains_key(&key) };
            self.scope.add(&row.entry, labels(content));
            // A second row with the same ID is the same event.
            if row.entry.has_id && !met.insert(key) {
                return;
            }

            if let Some(event) = own.get(&key) {
                let counted = event.read(meters);
                if self.replaces && row.entry.is_version_of(&counted) && row.entry.revises(&counted) {
                    return self.replaced.push((counted, &event.content, Some(row)));
                }
                let [one, other] = [&row.entry, &counted].map(|it| (it.kind, it.time, &it.readings));
                self.found.counted.extend((one == other).then_some(key));
                self.matched.insert(number);
            }

            if (row.is_new || may_be_doubled)
                && let Some(at) = unmatched.take(&row.entry)
            {
                self.matched.insert(number);
                self.equal.insert(at, row);
            } else if row.is_new && row.entry.is_negative() {
                self.corrections.insert((row.entry.series(), row.entry.time));
                // With `--replace`, it is a row of the new version, and corrects no earlier one.
                if !self.replaces {
                    self.scope.add_to_balances(&row.entry);
                }
            }
        })?;
        self.scope.finish();
        Ok(())
    }

    /// The events of the file's export that it does not repeat, net of corrections.
    fn lacked(&mut self) -> Vec<usize> {
        let Self { history: History { command, meters, .. }, survey, events, scope, equal, .. } = self;
        // A file that repeats the events of another source may have been given the wrong one.
        let repeated: HashSet<_> =
            equal.keys().map(|at| &events[*at]).filter(|it| !it.is_zero()).map(Entry::source).collect();
        let is_own = |event: &Entry| {
            scope.values.get(SOURCE).is_some_and(|own| own.contains(event.source()))
                || command.was.names(SOURCE, event.source())
                || repeated.contains(event.source()) && (!event.has_id || survey.has_id(event))
        };

        let mut lacked = Vec::from_iter((0..events.len()).filter(|at| !equal.contains_key(at)));
        lacked.retain(|at| scope.has_meter_of(&events[*at]) && is_own(&events[*at]));
        lacked.iter().for_each(|at| scope.add_to_balances(&events[*at]));
        lacked.retain(|at| !scope.is_cancelled(&events[*at], |meter| meters[meter].quantity.is_some()));
        lacked
    }

    fn judge_equal(&mut self) {
        let History { command, side_by_side, .. } = self.history;
        let (mut repeats, mut doubled) = (Vec::new(), Vec::new());

        for (at, row) in std::mem::take(&mut self.equal) {
            let (event, new) = (&self.events[at], &row.entry);
            let is_version = collisions::fits(&command.was, event, &new.dimensions)
                && new.is_version_of(event)
                && !side_by_side.separates(new, event);
            let flags = if is_version { BTreeSet::new() } else { self.flags_for(event) };
            let is_replaced = self.replaces && flags.is_empty();
            self.found.has_other_labels |= is_replaced && self.differs_in_label(event, new);

            let is_same = match is_replaced {
                true => is_version && !new.revises(event),
                false => {
                    new.has_id
                        && (new.id(), new.time, &new.readings) == (event.id(), event.time, &event.readings)
                        && !new.has_other_fields(event)
                }
            };
            if is_same && row.is_new {
                self.found.counted.insert(hash(&new.key));
            } else if is_replaced {
                self.replaced.push((event.clone(), self.contents[at], Some(row)));
            } else {
                self.found.equal.extend(row.is_new.then(|| hash(&new.key)));
                let list = if row.is_new { &mut repeats } else { &mut doubled };
                list.extend((!new.is_zero()).then_some((at, row, flags)));
            }
        }

        [self.found.repeats, self.found.doubled] = [repeats, doubled].map(|mut rows| {
            rows.sort_unstable_by_key(|(_, row, _)| row.line);
            let examples = rows.iter().take(MAX_NAMED).map(|(at, Row { line, entry, .. }, _)| {
                let (event, row) = (&self.events[*at], entry.text(&self.history.meters));
                let (id, source) = (shown(event.key.id()), shown(event.key.source()));
                format!("line {line}: {} has {row}, counted as {id} from {source}", entry.customer)
            });
            let total = total(&Vec::from_iter(rows.iter().map(|it| &it.1.entry)), &self.history.meters);
            let flags = rows.iter().flat_map(|it| it.2.clone()).collect();
            Listed { count: rows.len(), total, examples: examples.collect(), flags }
        });
    }

    fn judge_lacked(&mut self, lacked: &[usize]) -> Result<(), Failure> {
        let view = (&self.scope, self.is_reread, &self.found.reversed);
        let candidates = Vec::from_iter(lacked.iter().copied().filter(|at| !self.has_other_id(&self.events[*at])));
        let mut collided = collisions::find(self.history, view, (&self.events, &candidates), &self.matched)?;
        let place = |event: &Entry| (event.series(), event.time);
        let places: HashSet<_> = collided.keys().map(|at| place(&self.events[*at])).collect();

        let (mut kept, mut all_flags) = (Vec::new(), BTreeSet::new());
        for (at, event) in lacked.iter().map(|at| (*at, &self.events[*at])) {
            let row = collided.remove(&at);
            // A correction is part of the row that it corrects.
            let is_part = event.is_negative() && places.contains(&place(event)) && !self.is_other_export(event);
            if row.is_none() && !is_part && !self.is_in_period(event) {
                continue;
            }

            let flags = if row.is_some() || is_part { BTreeSet::new() } else { self.flags_for(event) };
            if self.replaces && flags.is_empty() {
                self.found.has_other_labels |= match &row {
                    Some(row) => self.differs_in_label(event, &row.entry),
                    None => self.scope.lacked_labels(event).next().is_some(),
                };
                self.replaced.push((event.clone(), self.contents[at], row));
                continue;
            }

            // Corrections add up, so they stop nothing. But `--replace` may be meant to change one.
            let stops = match event.is_negative() {
                true => self.replaces && self.corrections.contains(&place(event)),
                false => self.scope.has_usage,
            };
            if stops {
                all_flags.extend(flags);
                kept.push((event, row));
            }
        }

        self.found.lacked =
            Listed { flags: all_flags, ..self.list(kept.iter().map(|(event, row)| (*event, row.as_ref()))) };
        Ok(())
    }

    fn is_in_period(&self, event: &Entry) -> bool {
        // Beside rows with IDs, midnight is more likely an hour than a date.
        let is_date = event.is_date || event.may_be_date() && !self.survey.has_ids;
        let as_written = self.is_reread && event.written.is_some() || event.is_date || self.survey.has_dates;
        self.scope.overlaps(event, if is_date { DAY } else { event.length() }, as_written)
    }

    /// The flags that `--replace` still needs to take back an event that no row collides with.
    fn flags_for(&self, event: &Entry) -> BTreeSet<String> {
        let was = &self.history.command.was;
        let unnamed = self.scope.lacked_values(event).filter(|(name, value)| !was.names(name, value));
        let mut flags =
            BTreeSet::from_iter(unnamed.map(|(name, value)| format!("--was {}", word(format!("{name}={value}")))));

        let is_named = !flags.is_empty() || event.dimensions.iter().any(|(name, value)| was.names(name, value));
        if !was.drop_missing && (!is_named || self.is_other_export(event)) {
            flags.insert("--drop-missing".into());
        }
        flags
    }

    fn has_other_id(&self, event: &Entry) -> bool {
        event.has_id && self.survey.has_ids && !self.survey.has_id(event)
    }

    /// Whether an ID or a text column tells the event apart from all rows.
    fn is_other_export(&self, event: &Entry) -> bool {
        self.has_other_id(event)
            || self.scope.lacked_labels(event).any(|it| self.history.side_by_side.labels.contains(it))
    }

    fn differs_in_label(&self, event: &Entry, row: &Entry) -> bool {
        event.fields.iter().any(|it| self.scope.labels.contains_key(&it.0) && !row.fields.contains(it))
    }

    fn finish(mut self) -> Findings {
        let reversals = self.replaced.iter().filter_map(|(_, content, row)| {
            reversal(content, row.as_ref().map_or(0, |it| it.line), &self.history.meters)
        });
        self.found.reversals = reversals.collect();
        self.found.replaced = self.list(self.replaced.iter().map(|(event, _, row)| (event, row.as_ref())));
        self.found
    }

    /// Describes events, each with the row that collides with it.
    fn list<'e>(&self, events: impl Iterator<Item = (&'e Entry, Option<&'e Row>)>) -> Listed {
        let (mut events, meters) = (Vec::from_iter(events), &self.history.meters);
        events.sort_by_key(|(event, row)| (row.map_or(u64::MAX, |it| it.line), event.time));

        let examples = events.iter().take(MAX_NAMED).map(|(event, row)| {
            let others = self.scope.lacked_values(event).map(|(name, value)| format!(", with {name}={value}"));
            let earlier = event.text(meters) + &escape(&String::from_iter(others));
            let customer = &event.customer;
            match row {
                Some(Row { line, entry, .. }) => {
                    format!("line {line}: {customer} has {}; imported before: {earlier}", entry.text(meters))
                }
                None => format!("{customer} lacks a row; imported before: {earlier}"),
            }
        });
        let total = total(&Vec::from_iter(events.iter().map(|it| it.0)), meters);
        Listed { count: events.len(), total, examples: examples.collect(), flags: BTreeSet::new() }
    }
}
