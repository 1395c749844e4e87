//! A customer's terms as a list of dated periods (docs/records/usage.md, "Change a customer's terms").
//!
//! Periods come from the spec's `terms`, and from each version that edits a term outside that list. Every term has its
//! own dates, so one scheduled change never moves another. Closed invoices depend on this module, so any change of its
//! results needs new register rules.

use super::book::PriceBook;
use super::history::{History, Version, versions};
use crate::base::declared::ObjectId;
use crate::base::records::{Fatal, Records};
use crate::base::rules::{PERIODS_SINCE, SAFE_TERMS_SINCE};
use crate::billing::{CUSTOMER, CustomerSpec, Day, Quantity};
use std::collections::{BTreeMap, BTreeSet};

/// Reads a customer's periods at the price book's height. Only the terms of each spec are set.
pub(crate) fn periods(records: &dyn Records, book: &PriceBook, name: &str) -> Result<History<CustomerSpec>, Fatal> {
    Ok(periods_of(book, &read(records, book, name)?))
}

/// Reads a customer's spec on each day on which it existed, and its [`periods`].
pub(crate) fn existence_and_periods(
    records: &dyn Records,
    book: &PriceBook,
    name: &str,
) -> Result<[History<CustomerSpec>; 2], Fatal> {
    let all = read(records, book, name)?;
    Ok([existence(&all), periods_of(book, &all)])
}

fn read(records: &dyn Records, book: &PriceBook, name: &str) -> Result<Vec<Version<CustomerSpec>>, Fatal> {
    let id = ObjectId::new(CUSTOMER, name);
    versions(records, &id, book.height(), |spec: &CustomerSpec| spec.terms_from, |spec| spec.deleted_on)
}

fn existence(all: &[Version<CustomerSpec>]) -> History<CustomerSpec> {
    let (mut days, mut lives) = (BTreeMap::new(), all.chunk_by(|_, next| !next.is_creation).peekable());
    while let Some(life) = lives.next() {
        let (first, last) = (first_day(life), life[life.len() - 1].last_day);
        let is_replaced = lives.peek().is_some_and(|next| (next[0].day, next[0].from) == (life[0].day, life[0].from));
        if is_replaced || last.is_some_and(|last| last < first) {
            continue;
        }
        days.split_off(&first);
        for version in life {
            let day = if version.day == life[0].day { first } else { version.day };
            days.insert(last.map_or(day, |last| last.min(day)), Some(version.spec.clone()));
        }
        days.extend(last.map(|last| (last.next(), None)));
    }
    History(days)
}

/// The day on which a customer was created. A creation while months are held may repeat one that the restore has lost,
/// so `terms_from` dates it. That day can be corrected, but the days of later changes do not postpone it.
fn first_day(life: &[Version<CustomerSpec>]) -> Day {
    let creation = &life[0];
    let Some(held) = creation.held else { return creation.day };
    let life = Vec::from_iter(life.iter().take_while(|it| it.held == creation.held).map(|it| &it.spec));
    let is_same = |spec: &CustomerSpec| CustomerSpec { terms_from: spec.terms_from, ..creation.spec.clone() } == *spec;
    let corrections = life[1..].iter().take_while(|spec| is_same(spec)).count();
    let asked = life[corrections..].iter().filter_map(|spec| spec.terms_from).fold(creation.day, Day::min);
    asked.max(held.first_day()).max(creation.from)
}

fn periods_of(book: &PriceBook, all: &[Version<CustomerSpec>]) -> History<CustomerSpec> {
    let mut found = History::<CustomerSpec>(BTreeMap::new());
    for life in all.chunk_by(|_, next| !next.is_creation) {
        let mut schedule = Schedule::new(book, &life[0]);
        life.windows(2).for_each(|pair| schedule.add(&pair[0].spec, &pair[1]));
        let (from, mut own) = (life[0].from, schedule.periods(&life[life.len() - 1].spec));
        // The month of a deletion keeps its fee, included quantities and tax if the customer returns in a later one.
        let month = from.month();
        if from > month.first_day()
            && schedule.start.max(first_day(life)).month() > month
            && let Some(kept) = found.in_month(month)
        {
            let later = own.clone();
            for spec in own.0.values_mut().flatten() {
                *spec = CustomerSpec { tier: spec.tier.clone(), overage: spec.overage.clone(), ..kept.clone() };
            }
            own = own.continued(month.next().first_day(), later);
        }
        found = found.continued(from, own);
    }
    found
}

/// A part of the terms that changes on its own. A meter is named by the first one in its chain of replacements.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Term<'a> {
    Tier,
    Fee,
    Tax,
    Included(&'a str),
    Overage(&'a str),
}

impl<'a> Term<'a> {
    fn all_of(book: &'a PriceBook, spec: &'a CustomerSpec) -> impl Iterator<Item = Self> {
        let included = spec.included.keys().map(|meter| Self::Included(book.original(meter)));
        let overage = spec.overage.keys().map(|meter| Self::Overage(book.original(meter)));
        [Self::Tier, Self::Fee, Self::Tax].into_iter().chain(included).chain(overage)
    }

    fn differs(self, book: &PriceBook, a: &CustomerSpec, b: &CustomerSpec) -> bool {
        fn differ<T: PartialEq>(book: &PriceBook, meter: &str, both: [&BTreeMap<String, T>; 2]) -> bool {
            let [a, b] = both.map(|all| all.iter().filter(|it| book.original(it.0) == meter).map(|it| it.1));
            a.ne(b)
        }
        match self {
            Self::Tier => a.tier != b.tier,
            Self::Fee => a.monthly_fee != b.monthly_fee,
            Self::Tax => (a.tax_ppm, &a.tax_note) != (b.tax_ppm, &b.tax_note),
            Self::Included(meter) => differ(book, meter, [&a.included, &b.included]),
            Self::Overage(meter) => differ(book, meter, [&a.overage, &b.overage]),
        }
    }

    fn copy(self, book: &PriceBook, from: &CustomerSpec, to: &mut CustomerSpec) {
        fn replace<T: Clone>(book: &PriceBook, meter: &str, from: &BTreeMap<String, T>, to: &mut BTreeMap<String, T>) {
            to.retain(|name, _| book.original(name) != meter);
            to.extend(from.clone().into_iter().filter(|(name, _)| book.original(name) == meter));
        }
        match self {
            Self::Tier => to.tier.clone_from(&from.tier),
            Self::Fee => to.monthly_fee = from.monthly_fee,
            Self::Tax => (to.tax_ppm, to.tax_note) = (from.tax_ppm, from.tax_note.clone()),
            Self::Included(meter) => replace(book, meter, &from.included, &mut to.included),
            Self::Overage(meter) => replace(book, meter, &from.overage, &mut to.overage),
        }
    }
}

/// A new value of one term, which is read from `spec`.
#[derive(Clone, Copy)]
struct Change<'a> {
    spec: &'a CustomerSpec,
    /// Whether an administrator chose its day. Until that day, such a change is *scheduled*.
    is_dated: bool,
    /// Whether it is an undated downgrade. Dating another term must not move it into an earlier month.
    is_deferred: bool,
}

/// The changes that a customer's versions have made since it was last created.
struct Schedule<'a> {
    book: &'a PriceBook,
    creation: &'a Version<CustomerSpec>,
    changes: BTreeMap<Term<'a>, BTreeMap<Day, Change<'a>>>,
    /// The first day of the contract. There is no fee and no included quantity before it.
    start: Day,
    /// The first day of the latest change.
    latest: Day,
}

impl<'a> Schedule<'a> {
    fn new(book: &'a PriceBook, creation: &'a Version<CustomerSpec>) -> Self {
        let spec = &creation.spec;
        let start = spec.terms_from.filter(|from| *from > creation.day).unwrap_or(creation.from);
        let first = |term| match term {
            Term::Fee | Term::Included(_) => {
                (term, [(start, Change { spec, is_dated: true, is_deferred: false })].into())
            }
            _ => (term, [(creation.from, Change { spec, is_dated: false, is_deferred: false })].into()),
        };
        Self { book, creation, changes: Term::all_of(book, spec).map(first).collect(), start, latest: start }
    }

    fn add(&mut self, before: &'a CustomerSpec, version: &'a Version<CustomerSpec>) {
        let (book, Version { spec, day, from, is_dated, .. }) = (self.book, version);
        let all = BTreeSet::from_iter(Term::all_of(book, spec).chain(self.changes.keys().copied()));
        let (edited, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|term| term.differs(book, before, spec));
        let keeps_months = version.rules >= PERIODS_SINCE && !edited.is_empty();
        if edited.is_empty() {
            // Under earlier rules, removing the day also moved a scheduled change, to tomorrow.
            if spec.terms_from == before.terms_from || !(*is_dated || version.rules < PERIODS_SINCE) {
                return;
            }
            self.redate(version, &others);
        } else {
            // A change without a day does not start a contract early.
            let is_early = !is_dated && self.start > *from;
            let is_safe = !is_dated && version.rules >= SAFE_TERMS_SINCE;
            // The fee and the included quantities are those of a month's last day, so an earlier downgrade would reprice its month.
            let is_downgrade = is_safe && !is_early && edited.iter().any(|term| self.lowers(*term, version));
            let next_month = day.month().next().first_day();
            self.latest = match (is_early, is_downgrade) {
                (true, _) => self.start,
                (_, true) => next_month,
                _ => *from,
            };

            let is_only_included = edited.iter().all(|term| matches!(term, Term::Included(_)));
            for term in edited {
                let is_deferred = is_downgrade && matches!(term, Term::Fee | Term::Included(_));
                let from = match term {
                    Term::Fee | Term::Included(_) if is_early => self.start,
                    _ if is_deferred => next_month,
                    Term::Tax if is_safe => day.month().last_day().min(*from),
                    Term::Included(_) => self.included_from(version, is_only_included),
                    _ => *from,
                };
                self.set(term, from, version, is_deferred);
            }
        }
        if *is_dated && from <= day {
            others.into_iter().for_each(|term| self.backdate(term, version, keeps_months));
        }
    }

    /// Whether a version includes less of a meter than its month has so far.
    fn lowers(&self, term: Term<'a>, version: &Version<CustomerSpec>) -> bool {
        let Term::Included(meter) = term else { return false };
        let included = |spec: &CustomerSpec| self.book.term(&spec.included, meter).copied().unwrap_or(Quantity::ZERO);

        let in_force =
            self.changes.get(&term).and_then(|changes| changes.range(..=version.day.month().last_day()).next_back());
        in_force.is_some_and(|(_, change)| included(&version.spec) < included(change.spec))
    }

    /// An included quantity that changes without a day covers the current month, and on the customer's first day also
    /// the earlier ones. Under earlier rules, a past day had that effect too.
    fn included_from(&self, version: &Version<CustomerSpec>, is_alone: bool) -> Day {
        let Version { day, from, is_dated, rules, .. } = *version;
        if is_dated && (from > day || rules >= PERIODS_SINCE) {
            from
        } else if day == self.creation.day && (is_alone || from.month() <= day.month()) {
            self.creation.from
        } else if is_alone {
            from.clamp(day, day.month().last_day())
        } else {
            from.max(day)
        }
    }

    /// Gives a term the version's value from a day on. Later scheduled changes stay, unless the version only returns
    /// to the value that applies anyway, which withdraws them. Under earlier rules, they never stayed.
    fn set(&mut self, term: Term<'a>, from: Day, version: &'a Version<CustomerSpec>, is_deferred: bool) {
        let is_same = self.has(term, from, &version.spec);
        let changes = self.changes.entry(term).or_default();
        let is_repeated = version.is_dated && changes.contains_key(&from);
        let keeps = version.rules >= PERIODS_SINCE && (!is_same || is_repeated);
        changes.retain(|day, change| *day < from || (keeps && change.is_dated && *day > version.day));
        changes.insert(
            from,
            Change { spec: &version.spec, is_dated: version.is_dated || from == self.start, is_deferred },
        );
    }

    /// Handles a version that changes only the day. It moves the latest change, if that has not started, and
    /// otherwise applies the version's terms from that day.
    fn redate(&mut self, version: &'a Version<CustomerSpec>, terms: &[Term<'a>]) {
        let Version { day, from, is_dated, .. } = *version;
        // An earlier file that is applied again names the day of its own change, and must not move another one there.
        let is_taken = self.changes.values().any(|changes| changes.get(&from).is_some_and(|it| it.is_dated));
        if is_taken || self.creation.spec.terms_from == Some(from) && from <= self.creation.day {
            return;
        }
        let is_new_contract = self.latest == self.start && self.creation.day == day && from > day;
        if self.latest > day || is_new_contract {
            for (term, changes) in &mut self.changes {
                if (self.latest > day || matches!(term, Term::Fee | Term::Included(_)))
                    && let Some(change) = changes.remove(&self.latest)
                {
                    changes.retain(|other, it| *other < from || (it.is_dated && *other > day));
                    changes.insert(from, Change { is_dated, ..change });
                }
            }
            self.start = if self.latest == self.start { from } else { self.start };
            self.latest = from;
            return;
        }
        for term in terms {
            let is_settled = self.changes.get(term).is_none_or(|it| it.range(day.next()..).next().is_none());
            if is_settled && !self.has(*term, day, &version.spec) {
                self.set(*term, from, version, false);
                self.latest = from;
            }
        }
    }

    /// A past day also dates the terms that changed after it, except for scheduled changes.
    /// With `keeps_months`, changes that are dated in a later month stay too.
    fn backdate(&mut self, term: Term<'a>, version: &Version<CustomerSpec>, keeps_months: bool) {
        if version.rules < PERIODS_SINCE && matches!(term, Term::Included(_)) {
            return;
        }
        let changes = self.changes.entry(term).or_default();
        let later = changes.split_off(&version.from).into_iter();
        for (day, change) in later {
            let stays = day > version.day || (keeps_months && day.month() > version.from.month());
            let is_scheduled = change.is_dated || change.is_deferred;
            changes.insert(if is_scheduled && stays { day } else { version.from }, change);
        }
    }

    /// Whether a term has its value of `spec` on a day.
    fn has(&self, term: Term<'a>, day: Day, spec: &CustomerSpec) -> bool {
        let change = self.changes.get(&term).and_then(|changes| changes.range(..=day).next_back());
        !term.differs(self.book, change.map_or(&CustomerSpec::default(), |(_, change)| change.spec), spec)
    }

    /// Merges the changes with the periods that the newest spec lists. On the same day, the list wins.
    fn periods(&self, newest: &CustomerSpec) -> History<CustomerSpec> {
        let listed = BTreeMap::from_iter(newest.terms.iter().map(|it| (it.from, it)));
        let days = self.changes.values().flat_map(BTreeMap::keys).chain(listed.keys());
        let (mut terms, mut found) = (CustomerSpec::default(), BTreeMap::new());
        for day in BTreeSet::from_iter(days.map(|day| self.creation.from.max(*day))) {
            for (term, change) in self.changes.iter().filter_map(|(term, changes)| Some((term, changes.get(&day)?))) {
                term.copy(self.book, change.spec, &mut terms);
            }
            let first = if day == self.creation.from { Day(0) } else { day };
            terms = listed.range(first..=day).fold(terms, |terms, (_, period)| period.laid_over(terms));
            found.insert(day, Some(terms.clone()));
        }
        History(found)
    }
}
