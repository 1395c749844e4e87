//! Closes months, a page of customers at a time. Objects are read as of the closing cut's register height, so every
//! cloud writes the same invoices, regardless of when it does so and of its page boundaries.

use super::{ACCOUNTS, Account, Invoice, Rater, account, billable, cancellation, held, hours};
use crate::audit::StoredCut;
use crate::base::canonical::canonicalise;
use crate::base::declared::ObjectId;
use crate::base::ids::{Hash, TenantId};
use crate::base::records::{Fatal, RecordsMut};
use crate::base::wire::hmac_sha256;
use crate::billing::calendar::Day;
use crate::billing::counters::{At, Closed};
use crate::billing::declared::CUSTOMER;
use crate::billing::ledger::{self, Ledger};
use crate::billing::objects::NOW;
use crate::billing::rating::{LineCost, PriceBook};
use crate::billing::{BillingSpec, CORRECTIONS_SINCE, hold};
use crate::finality::ledger::Tx;
use crate::register::change::{self, Change};
use crate::register::{self, CHANGES, SYSTEM};
use serde::Serialize;

/// A month's invoices are closed in batches. A batch ends after this many customers, or once it has processed
/// `PAGE_COUNTERS` usage counters.
const PAGE_CUSTOMERS: usize = 128;
const PAGE_COUNTERS: usize = 8_192;

/// Closes one batch of invoices for the months that are due to close at a cut whose usage has been counted. Returns
/// `None` while work remains, and the first open month and the invoice ledger's root once no month is due.
/// Cancellations come first, so that a correction gets the tax rate of the replacement.
pub(crate) fn on_cut(tx: &mut Tx<'_>, cut: &StoredCut, at: &At) -> Result<Option<Closed>, Fatal> {
    if cancellation::carry_out_next(tx, cut)? {
        return Ok(None);
    }
    let mut ledger = Ledger::read(tx.records)?;
    let month = ledger.last_closed().map_or(at.open, |closed| closed.next().max(at.open));
    let due = if mutant!(MonthClosesWithoutGrace) { month.end() } else { month.closes_at() };
    if at.time < due || hold::at(tx.records, at.height)?.is_some_and(|hold| hold.month <= month) {
        return Ok(Some(Closed { open: month, ledger: ledger.root() }));
    }
    let book = PriceBook::read(tx.records, if mutant!(ClosingReadsNewestObjects) { NOW } else { at.height })?;
    let (customers, mut counters) = (billable(tx.records, &[month], ledger.cursor.as_deref(), PAGE_CUSTOMERS)?, 0);
    // Use the register rules that applied at this cut, not the latest. A renewed cloud closes old months again, and
    // must write the same invoice bytes as the other clouds did originally.
    let rules = register::rules_of(tx.records, &cut.change)?;
    if customers.is_empty() {
        ledger.close(month, at.cut);
    }
    for customer in customers {
        let before = account(tx.records, &customer)?;
        let mut account = before.clone();
        let rater = Rater::under(rules, tx.records, &book, &customer)?;
        let (mut invoice, rated) = rater.itemise(month, at.time, &mut account)?;
        invoice.lines.extend(hours::late_credits(&rater, &account.invoiced, month)?);
        let invoice = rater.finish(invoice, &account.invoiced, std::iter::empty())?;
        if mutant!(UnpricedUsageDropped) {
            account.unpriced.clear();
        }
        if !invoice.lines.is_empty() {
            append(tx, &mut ledger, cut, book.settings(), invoice)?;
            account.invoiced.push(month);
        }
        if account == Account::default() && account != before {
            ACCOUNTS.remove(tx.records, customer.as_bytes());
        } else if account != before {
            ACCOUNTS.put(tx.records, customer.as_bytes(), &account);
        }
        ledger.cursor = Some(customer);
        counters += rated;
        if counters >= PAGE_COUNTERS {
            break;
        }
    }
    ledger.write(tx.records);
    Ok(None)
}

/// Issues an invoice at a cut, appends it to the ledger, and returns its number.
pub(super) fn append(
    tx: &mut Tx<'_>,
    ledger: &mut Ledger,
    cut: &StoredCut,
    settings: &BillingSpec,
    mut invoice: Invoice,
) -> Result<String, Fatal> {
    (invoice.cut, invoice.closed_at) = (Some(cut.cut.number), Some(cut.time));
    invoice.issue(settings, ledger.invoices() + 1, &cut.link, Day::of(cut.time));
    let costs = Vec::from_iter(invoice.lines.iter_mut().map(|line| line.replace_cost(LineCost::default())));
    let (rules, key) = (register::rules_of(tx.records, &cut.change)?, secret(tx, &invoice.customer)?);
    ledger.append(tx.records, &invoice, &key, [row(&invoice, rules), row(&costs, rules)]);
    Ok(invoice.number())
}

/// Encodes a ledger row as canonical JSON (RFC 8785). Before register rules 9, or if the row has too many values for
/// the canonical parser, the members stay in struct order (PROTOCOL.md section 22, "Invoices").
fn row(value: &impl Serialize, rules: u32) -> Vec<u8> {
    let json = serde_json::to_vec(value).expect("invoices are plain JSON");
    if rules < CORRECTIONS_SINCE { json } else { canonicalise(&json).unwrap_or(json) }
}

/// Deletes up to `limit` rows of each invoicing table, after a rollback of the register. Returns whether the tables are
/// now empty.
pub(crate) fn clear(records: &mut dyn RecordsMut, limit: usize) -> Result<bool, Fatal> {
    cancellation::clear(records);
    let deleted = ACCOUNTS.remove_range(records, &[], &[u8::MAX], limit)?.max(held::clear(records, limit)?);
    Ok(ledger::clear(records, limit)? && deleted < limit)
}

/// The key from which the salts of a customer's ledger rows are derived. It comes from the random nonce of the change
/// that first declared the customer, which every cloud holds and only administrators can read.
fn secret(tx: &Tx<'_>, customer: &str) -> Result<Hash, Fatal> {
    let id = ObjectId::new(CUSTOMER, customer);
    let gone = || Fatal(format!("the change that declared {id} is gone"));
    let first = register::version(tx.records, &id, 1)?.ok_or_else(gone)?;
    let system = TenantId::new(SYSTEM).expect("a valid name");
    let event = tx.ledger.event(tx.records, &system, &change::key(CHANGES, &first.change))?.ok_or_else(gone)?;
    let change = event.bodies.iter().find_map(|body| Change::read(&body.content).ok()).ok_or_else(gone)?;
    Ok(hmac_sha256(&change.nonce.0, customer.as_bytes()))
}
