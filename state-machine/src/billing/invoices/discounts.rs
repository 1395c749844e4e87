//! Keeps credits within what was charged. If corrections leave less of an invoice than its discounts took off, the
//! unused part of the discounts is taken back. It is given again if late usage follows.

use super::{Invoice, Rater, closed};
use crate::base::records::Broken;
use crate::billing::rating::{Line, LineKind, manual_line};
use crate::billing::{Money, Month};
use std::collections::BTreeMap;

const TEXT: &str = "Discount adjusted to the corrected usage";

/// The net amounts of one closed invoice and of its corrections.
#[derive(Default)]
struct Balance {
    number: String,
    tax_ppm: Option<u32>,
    /// The invoice's discounts, as a positive amount, and the part of them that has been taken back.
    discounts: i128,
    taken_back: i128,
    /// The sum of the invoice's own lines, and of the later corrections of its usage.
    charged: i128,
    corrections: i128,
    is_corrected_now: bool,
}

pub(super) fn is_discount(line: &Line) -> bool {
    line.kind == LineKind::Manual && line.corrects.is_none() && line.amount < Money::ZERO
}

impl Rater<'_> {
    /// The lines that adjust the discounts of the earlier invoices whose usage `new` corrects.
    pub(super) fn adjust_discounts(&self, invoiced: &[Month], new: &Invoice) -> Result<Vec<Line>, Broken> {
        let earliest = new.lines.iter().map(|line| line.from.month()).min();
        let Some(earliest) = earliest.filter(|_| self.periods_from.is_some()) else { return Ok(Vec::new()) };
        let (mut balances, mut first) = (BTreeMap::<Month, Balance>::new(), BTreeMap::new());
        let mut add = |invoice: &Invoice| {
            balances.entry(invoice.month).or_default().number = invoice.number();
            for line in &invoice.lines {
                // A line counts for the invoice of its own month if that has a discount. Otherwise it counts for the
                // invoice that first charged its month and meter, as imported history does.
                let key = (line.from.month(), self.book.original(&line.meter).to_owned());
                if line.corrects.is_none() {
                    first.entry(key.clone()).or_insert(invoice.month);
                }
                let own = balances.get(&key.0).filter(|it| it.discounts > 0).map(|_| key.0);
                let Some(month) = own.or(first.get(&key).copied()) else { continue };
                let balance = balances.entry(month).or_default();
                balance.is_corrected_now = invoice.month == new.month;
                match line.kind {
                    _ if month == invoice.month => balance.charged += line.amount.0,
                    LineKind::Manual => balance.taken_back += line.amount.0,
                    _ => balance.corrections += line.amount.0,
                }
                if is_discount(line) {
                    (balance.discounts, balance.tax_ppm) = (balance.discounts - line.amount.0, line.tax_ppm);
                }
            }
        };
        for month in invoiced.iter().filter(|month| (earliest..new.month).contains(month)) {
            closed(self.records, self.name, *month)?.iter().for_each(&mut add);
        }
        add(new);
        let line = |(month, it): (Month, Balance)| {
            let unused = (-it.corrections - it.charged.max(0)).clamp(0, it.discounts);
            let line = manual_line(self.book, month, TEXT, Money(unused - it.taken_back));
            (it.is_corrected_now && unused != it.taken_back).then_some(Line {
                corrects: Some(it.number),
                tax_ppm: it.tax_ppm,
                ..line
            })
        };
        Ok(balances.into_iter().filter_map(line).collect())
    }
}
