//! Chooses the terms under which a customer's months are rated. A closed month keeps the rules that closed it.

use super::Rater;
use crate::base::declared::ObjectId;
use crate::base::records::{Broken, Records};
use crate::base::rules::PERIODS_SINCE;
use crate::billing::ledger::Ledger;
use crate::billing::rating::{History, Line, PriceBook, fixed_lines, periods};
use crate::billing::{CUSTOMER, CustomerSpec, Day, Month, hold};
use crate::{audit, register};

/// A customer's terms on each day, and the first month that is rated by periods, if `rules` have them.
pub(super) fn read(
    rules: u32,
    records: &dyn Records,
    book: &PriceBook,
    name: &str,
) -> Result<(History<CustomerSpec>, Option<Month>), Broken> {
    let id = ObjectId::new(CUSTOMER, name);
    let earlier = || History::of_terms(records, &id, book.height(), |spec: &CustomerSpec| spec.terms_from);
    if rules < PERIODS_SINCE {
        return Ok((earlier()?, None));
    }
    let periods = periods(records, book, name)?;
    Ok(match last_without_periods(records, &id)?.map(Month::next) {
        Some(first) => (earlier()?.continued(first.first_day(), periods), Some(first)),
        None => (periods, Some(Month(0))),
    })
}

/// A customer's spec on each day. One that is first declared while months are held may have been lost in the restore,
/// so it exists from its `terms_from` on.
pub(super) fn existence(records: &dyn Records, name: &str, height: u64) -> Result<History<CustomerSpec>, Broken> {
    let history = super::history(records, name, height)?;
    if let Some((day, spec)) = history.on_or_after(Day(0))
        && let Some(from) = spec.terms_from.filter(|from| *from < day)
        && let Some(created) = register::version(records, &ObjectId::new(CUSTOMER, name), 1)?
        && let Some(held) = hold::at(records, created.height)?
    {
        return Ok(history.starting(from.max(held.month.first_day())));
    }
    Ok(history)
}

/// The last month that closed under rules without periods, if the customer was declared by then.
fn last_without_periods(records: &dyn Records, id: &ObjectId) -> Result<Option<Month>, Broken> {
    let (Some(created), mut last) = (register::version(records, id, 1)?, None) else { return Ok(None) };
    for (month, number) in Ledger::read(records)?.closing_cuts() {
        // A cut is missing only after a rollback, until the ledger has been cleared.
        let Some(cut) = audit::cut(records, number)? else { break };
        if register::rules_of(records, &cut.change)? >= PERIODS_SINCE {
            break;
        }
        last = (created.height <= cut.height).then_some(month);
    }
    Ok(last)
}

impl Rater<'_> {
    /// The fee and the manual lines of an open month. The fee is that of the month's last day. The manual lines come
    /// from the newest spec, so that they can be corrected until the month closes.
    pub(super) fn fixed_lines(&self, month: Month) -> Vec<Line> {
        let Some(newest) = self.customer.nearest(Day(u32::MAX)) else { return Vec::new() };
        let existed = self.customer.on_or_after(month.first_day()).is_some_and(|(day, _)| day.month() == month);
        let fee = self.terms.in_month(month).and_then(|terms| terms.monthly_fee).filter(|_| existed);
        fixed_lines(self.book, month, fee, &newest.charges)
    }
}
