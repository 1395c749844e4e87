//! Invoices and usage reports. A draft or a report is rated when it is read; a closed invoice is read from the ledger.

mod cancellation;
mod close;
mod corrections;
mod description;
mod discounts;
mod held;
mod hours;
mod reports;
mod sending;
mod terms;

#[doc(hidden)]
pub use cancellation::{CANCELLATION, CancellationSpec, MAX_CANCELLATIONS, check_cancellations};
pub(super) use close::{clear, on_cut};
#[doc(hidden)]
pub use description::{DESCRIPTION, DescriptionSpec};
pub(super) use held::note_correction;
#[doc(hidden)]
pub use reports::{at_future_terms, periods_since, usage};
pub use sending::Tax;

#[doc(hidden)]
pub use hours::promised;

use super::ledger;
use super::pricing::Factors;
use super::rating::{Allowances, History, Line, PriceBook, Rated, Terms, Unpriced, Used};
use super::{By, CORRECTIONS_SINCE, CUSTOMER, CustomerSpec, Day, Money, Month, NOW, Party};
use super::{counters, customers_with_usage, progress};
use crate::base::declared::ObjectId;
use crate::base::ids::TenantId;
use crate::base::records::{Fatal, Records};
use crate::base::table::{Prefix, Record, Table};
use crate::base::time::WallMillis;
use crate::register;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The maximum number of priced lines on an invoice. Further usage goes on the next invoice.
#[doc(hidden)]
pub const MAX_LINES: usize = 5_000;

/// The state that is carried from one invoice to the next, keyed by customer.
const ACCOUNTS: Table<Account> = Table::new(Prefix::CustomerAccounts);

/// The state that closed months carry over to a customer's next invoice, such as unpriced usage and the free quantities
/// already used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Account {
    /// The closed months for which this customer has an invoice.
    invoiced: Vec<Month>,
    unpriced: Vec<Used>,
    allowances: Allowances,
}

impl Record for Account {}

/// One customer's invoice for one month. Its JSON without the costs is a row of the ledger, so all software versions
/// must write the same bytes (PROTOCOL.md section 22, "Invoices"), or the clouds' ledger roots would differ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Invoice {
    /// The name of the `customer` object.
    pub customer: String,
    /// The month that is invoiced. Lines may also charge late usage of earlier months.
    pub month: Month,
    /// The customer's tenant at the end of the month.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// The currency of all amounts, as an ISO 4217 code.
    pub currency: String,
    /// The invoice's lines: corrections of earlier invoices, usage, SLA credits, the monthly fee and manual charges.
    pub lines: Vec<Line>,
    /// Usage that this invoice does not charge. It is carried over to the first invoice on which it can be priced.
    pub unpriced: Vec<Unpriced>,
    /// The sum of the lines, without tax.
    pub total: Money,
    /// The number of the audit log cut that closed the invoice's month, or `None` for a draft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<u64>,
    /// The time of the cut that closed the month, or `None` for a draft.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_at: Option<WallMillis>,
    /// The sequential invoice number, which a closed invoice has if a seller is declared. The date of issue is the day
    /// on which the month closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_number: Option<String>,
    /// The day on which payment is due, if the invoice is closed and has a seller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<Day>,
    /// The issuing company, from the billing settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seller: Option<Party>,
    /// The customer's company and address, as the invoice prints them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub buyer: Option<Party>,
    /// The taxes, one for each rate and corrected invoice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taxes: Vec<Tax>,
    /// The total including taxes, or `None` if the invoice has no taxes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gross: Option<Money>,
    /// The customer's note about tax, such as "Reverse charge".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tax_note: Option<String>,
    /// The text below the total, from the billing settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// 0 for the invoice with which the month closed. Each cancellation adds a credit note, whose revision is odd, and
    /// then a replacement.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub revision: u32,
    /// On the credit note of a cancellation: the number of the cancelled invoice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancels: Option<String>,
    /// On a replacement: the number of the cancelled invoice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Invoice {
    /// The invoice's running number or, without one, a name such as `acme-2026-11`, or `acme-2026-11-R2` for a revision.
    pub fn number(&self) -> String {
        self.running_number.clone().unwrap_or_else(|| match self.revision {
            0 => format!("{}-{}", self.customer, self.month),
            revision => format!("{}-{}-R{revision}", self.customer, self.month),
        })
    }

    /// The amount that the customer must pay, including taxes. It is negative on a credit note.
    pub fn payable(&self) -> Money {
        self.gross.unwrap_or(self.total)
    }

    /// Parses an invoice from its ledger row, such as the row in a verified bundle.
    pub fn from_row(row: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(row).map_err(|error| format!("the ledger row is not an invoice: {error}"))
    }
}

/// The invoice of a month that is still open, as it would be if the month closed now.
#[doc(hidden)]
pub fn draft(records: &dyn Records, book: &PriceBook, customer: &str, month: Month) -> Result<Invoice, Fatal> {
    let (rater, progress) = (Rater::new(records, book, customer)?, progress(records)?);
    let (stored, open) = (account(records, customer)?, progress.open.unwrap_or(month));
    // In the first days of a month, the previous month is still open too. Unpriced usage from closed months goes only
    // on the invoice of the earlier open month.
    let itemise = |month| {
        let mut account = stored.clone();
        account.unpriced.retain(|_| month <= open);
        let mut invoice = rater.itemise(month, progress.time, &mut account)?.0;
        if month <= open {
            invoice.lines.extend(hours::late_credits(&rater, &account.invoiced, month)?);
        }
        Ok::<_, Fatal>(invoice)
    };
    let earlier = (open.0..month.min(Month::of(progress.time).next()).0).map(Month);
    rater.finish(itemise(month)?, &stored.invoiced, earlier.filter(|it| !stored.invoiced.contains(it)).map(itemise))
}

/// A closed invoice with its costs. `None` if the month is open, or if nothing was charged.
///
/// After a cancellation this is the latest replacement, and its corrections name the invoices that are in force now.
/// [`revisions`] returns the invoices as they were issued.
#[doc(hidden)]
pub fn closed(records: &dyn Records, customer: &str, month: Month) -> Result<Option<Invoice>, Fatal> {
    let Some(mut invoice) = revisions(records, customer, month)?.pop() else { return Ok(None) };
    cancellation::follow_replacements(records, &mut invoice)?;
    Ok(Some(invoice))
}

/// The invoice with which a month closed, followed by the credit note and the replacement of each cancellation.
#[doc(hidden)]
pub fn revisions(records: &dyn Records, customer: &str, month: Month) -> Result<Vec<Invoice>, Fatal> {
    (0..u32::MAX).map_while(|number| revision(records, customer, month, number).transpose()).collect()
}

fn revision(records: &dyn Records, customer: &str, month: Month, number: u32) -> Result<Option<Invoice>, Fatal> {
    let Some([invoice, costs]) = ledger::rows(records, month, customer, number)? else { return Ok(None) };
    let mut invoice = Invoice::from_row(&invoice).map_err(Fatal)?;
    let costs: Vec<_> =
        serde_json::from_slice(&costs).map_err(|error| Fatal(format!("an invoice's costs: {error}")))?;
    for (line, cost) in invoice.lines.iter_mut().zip(costs) {
        line.replace_cost(cost);
    }
    Ok(Some(invoice))
}

/// The months for which a customer has a closed invoice, in ascending order.
#[doc(hidden)]
pub fn invoiced_months(records: &dyn Records, customer: &str) -> Result<Vec<Month>, Fatal> {
    Ok(account(records, customer)?.invoiced)
}

/// The first `limit` customer names that sort after `after`, among those that were ever declared or have usage in
/// `month`.
#[doc(hidden)]
pub fn customers(records: &dyn Records, month: Month, after: Option<&str>, limit: usize) -> Result<Vec<String>, Fatal> {
    let mut names = declared(records, after, limit)?;
    names.extend(customers_with_usage(records, By::EventMonth, month, after, limit)?);
    Ok(names.into_iter().take(limit).collect())
}

/// The first `limit` customers after `after` that may need an invoice for one of these open months.
#[doc(hidden)]
pub fn billable(
    records: &dyn Records,
    months: &[Month],
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<String>, Fatal> {
    let mut names = declared(records, after, limit)?;
    for month in months {
        names.extend(customers_with_usage(records, By::InvoiceMonth, *month, after, limit)?);
    }
    let accounts = ACCOUNTS.starting(records, &[], after.map(str::as_bytes), limit)?;
    names.extend(accounts.iter().map(|(name, _)| String::from_utf8_lossy(name).into_owned()));
    Ok(names.into_iter().take(limit).collect())
}

/// A customer's spec as of the end of a month. If the customer did not exist then, returns its last earlier spec, or
/// else its first one.
#[doc(hidden)]
pub fn spec_in(records: &dyn Records, customer: &str, month: Month) -> Result<Option<CustomerSpec>, Fatal> {
    Ok(history(records, customer, NOW)?.in_month(month).cloned())
}

/// The first `limit` declared customers after `after`. Deleted ones are included, because their last days may not be
/// invoiced yet.
fn declared(records: &dyn Records, after: Option<&str>, limit: usize) -> Result<BTreeSet<String>, Fatal> {
    let after = after.map(|name| ObjectId::new(CUSTOMER, name));
    Ok(register::objects(records, Some(CUSTOMER), after.as_ref(), limit)?.into_iter().map(|(id, _)| id.name).collect())
}

fn account(records: &dyn Records, customer: &str) -> Result<Account, Fatal> {
    Ok(ACCOUNTS.get(records, customer.as_bytes())?.unwrap_or_default())
}

fn history(records: &dyn Records, customer: &str, height: u64) -> Result<History<CustomerSpec>, Fatal> {
    History::read(records, &ObjectId::new(CUSTOMER, customer), height)
}

/// Prices one customer's usage for invoices, reading the register at the height at which the prices were read.
struct Rater<'a> {
    records: &'a dyn Records,
    book: &'a PriceBook,
    name: &'a str,
    customer: History<CustomerSpec>,
    terms: History<CustomerSpec>,
    /// The first month that is rated by periods, or `None` under register rules that have none.
    periods_from: Option<Month>,
    factors: Factors,
    has_corrections: bool,
    has_late_credits: bool,
    priced_on: Option<Day>,
}

impl<'a> Rater<'a> {
    fn new(records: &'a dyn Records, book: &'a PriceBook, name: &'a str) -> Result<Self, Fatal> {
        Self::under(register::latest_rules(records)?, records, book, name)
    }

    fn under(rules: u32, records: &'a dyn Records, book: &'a PriceBook, name: &'a str) -> Result<Self, Fatal> {
        let ([customer, terms], periods_from) = terms::read(rules, records, book, name)?;
        let factors = Factors::read(records, name, book.height())?;
        Ok(Self {
            records,
            book,
            name,
            customer,
            terms,
            periods_from,
            factors,
            has_corrections: rules >= CORRECTIONS_SINCE,
            has_late_credits: rules >= crate::base::rules::SAFE_TERMS_SINCE,
            priced_on: None,
        })
    }

    /// Rates the lines of a month's invoice, and updates `account`, the state carried over to the next invoice.
    /// Also returns the number of usage items processed, by which callers limit the work of one batch.
    fn itemise(&self, month: Month, until: WallMillis, account: &mut Account) -> Result<(Invoice, usize), Fatal> {
        let mut usage = std::mem::take(&mut account.unpriced);
        usage.extend(counters(self.records, By::InvoiceMonth, month, self.name)?.into_iter().map(Used::from));
        usage.extend(hours::of(self, month, until)?);
        let size = usage.len();
        let corrections = match self.has_corrections {
            true => self.correct(&account.invoiced, month, &mut usage, MAX_LINES)?,
            false => Rated::default(),
        };
        let rated = self.rate(&usage, &mut account.allowances, MAX_LINES.saturating_sub(corrections.lines.len()))?;
        account.unpriced = [corrections.left, rated.left].concat();
        let invoice = Invoice {
            customer: self.name.into(),
            month,
            tenant: self.customer.in_month(month).and_then(|spec| spec.tenant.clone()),
            currency: self.book.settings().currency.clone(),
            lines: [corrections.lines, rated.lines, self.fixed_lines(month)].concat(),
            unpriced: corrections.unpriced.into_iter().chain(rated.unpriced).take(MAX_LINES).collect(),
            ..Invoice::default()
        };
        Ok((invoice, size))
    }

    /// Adjusts discounts, and adds the parties, descriptions and sums. The invoice follows those of the months
    /// `invoiced`, and then `drafts`.
    fn finish(
        &self,
        mut invoice: Invoice,
        invoiced: &[Month],
        drafts: impl Iterator<Item = Result<Invoice, Fatal>>,
    ) -> Result<Invoice, Fatal> {
        let earlier = invoiced.iter().filter(|month| **month < invoice.month);
        let earlier = earlier.filter_map(|month| closed(self.records, self.name, *month).transpose());
        let adjustments = self.adjust_discounts(earlier.chain(drafts), &invoice)?;
        invoice.lines.extend(adjustments);
        self.complete(&mut invoice);
        self.describe(&mut invoice.lines)?;
        self.add_up(&mut invoice, invoiced)?;
        Ok(invoice)
    }

    fn rate(&self, usage: &[Used], allowances: &mut Allowances, max_lines: usize) -> Result<Rated, Fatal> {
        let Self { records, book, customer, terms, factors, .. } = self;
        let credits = &hours::credits(*records, book.height(), usage)?;
        Ok(Terms {
            book,
            customer,
            terms,
            periods_from: self.periods_from.unwrap_or(Month(u32::MAX)),
            factors,
            credits,
            max_lines,
            bounds_credits: self.has_corrections,
            priced_on: self.priced_on,
        }
        .rate(usage, allowances))
    }
}
