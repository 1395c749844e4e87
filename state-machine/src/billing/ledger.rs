//! The ledger: an append-only Merkle tree over closed invoices, in the order of their issue. Each invoice is two salted rows, one
//! for the customer and one with its costs, so the proof of the first reveals nothing about the second or about other customers.

use super::calendar::Month;
use super::invoices::Invoice;
use crate::audit::bundle::{LedgerRow, ledger_leaf, steps};
use crate::base::ids::Hash;
use crate::base::records::{Fatal, Records, RecordsMut};
use crate::base::table::{Prefix, Record, Table, node_key};
use crate::base::transparency::{Frontier, Nodes, inclusion_proof};
use crate::base::wire::{Writer, hmac_sha256};
use serde::{Deserialize, Serialize};

const LEDGER: Table<Ledger> = Table::new(Prefix::InvoiceLedger);
/// The closed invoices, keyed by month, customer and revision.
const INVOICES: Table<Stored> = Table::new(Prefix::Invoices);
/// The hashes of the ledger tree's complete subtrees, keyed by level and index.
const NODES: Table<Node> = Table::new(Prefix::InvoiceTree);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    tree: Frontier,
    closings: Vec<Closing>,
    /// While a month is being closed page by page, the last customer that was processed.
    pub cursor: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Closing {
    month: Month,
    cut: u64,
    /// The number of rows in the invoice ledger after this month closed, or after a later cancellation.
    size: u64,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    /// The position of the invoice's row in the invoice ledger. The next row holds the invoice's provider costs.
    index: u64,
    salt: Hash,
    invoice: Vec<u8>,
    costs: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Node(Hash);

impl Record for Ledger {}
impl Record for Stored {}
impl Record for Node {}

impl Ledger {
    pub fn read(records: &dyn Records) -> Result<Self, Fatal> {
        Ok(LEDGER.get(records, &[])?.unwrap_or_default())
    }

    pub fn write(&self, records: &mut dyn RecordsMut) {
        LEDGER.put(records, &[], self);
    }

    pub fn root(&self) -> Hash {
        self.tree.root()
    }

    /// The number of invoices in the ledger. Each takes two rows: the invoice, and its provider costs.
    pub fn invoices(&self) -> u64 {
        self.tree.size() / 2
    }

    /// Each closed month in ascending order, with the number of the cut that closed it.
    pub fn closing_cuts(&self) -> impl Iterator<Item = (Month, u64)> {
        self.closings.iter().map(|closing| (closing.month, closing.cut))
    }

    pub fn last_closed(&self) -> Option<Month> {
        self.closings.last().map(|closing| closing.month)
    }

    /// Appends two rows to the invoice ledger: an invoice, and its provider costs. The salts of their Merkle leaves are
    /// derived from `secret`, which is specific to the customer.
    pub fn append(
        &mut self,
        records: &mut dyn RecordsMut,
        Invoice { month, customer, revision, .. }: &Invoice,
        secret: &Hash,
        [invoice, costs]: [Vec<u8>; 2],
    ) {
        let index = self.tree.size();
        let salt = |at| hmac_sha256(&secret.0, &Writer::new("tercet/v1/ledger-salt").u64(at).finish());
        for (at, row) in [(index, &invoice), (index + 1, &costs)] {
            let store = |level, index, hash| NODES.put(records, &node_key(level, index), &Node(hash));
            self.tree.append_to(ledger_leaf(row, &salt(at)), store);
        }
        INVOICES.put(records, &key(*month, customer, *revision), &Stored { index, salt: salt(index), invoice, costs });
    }

    pub fn close(&mut self, month: Month, cut: u64) {
        self.closings.push(Closing { month, cut, size: self.tree.size() });
        self.cursor = None;
    }

    /// Records that a cut has added rows to months that were closed already, so that its root proves them.
    pub fn extend_closed(&mut self, cut: u64) {
        let month = self.last_closed().expect("an invoice was closed");
        self.closings.pop_if(|last| last.cut == cut);
        self.close(month, cut);
    }
}

/// The two ledger rows of a closed invoice: the invoice itself, and its costs.
pub(super) fn rows(
    records: &dyn Records,
    month: Month,
    customer: &str,
    revision: u32,
) -> Result<Option<[Vec<u8>; 2]>, Fatal> {
    Ok(INVOICES.get(records, &key(month, customer, revision))?.map(|stored| [stored.invoice, stored.costs]))
}

/// Builds an invoice's Merkle inclusion proof against the invoice ledger's root as of a cut whose usage has been
/// counted. Returns `None` if the invoice was not in the ledger at that cut.
pub fn proof(records: &dyn Records, month: Month, customer: &str, cut: u64) -> Result<Option<LedgerRow>, Fatal> {
    proof_of_revision(records, month, customer, 0, cut)
}

/// Like [`proof`], for any [revision](Invoice::revision) of the invoice.
pub fn proof_of_revision(
    records: &dyn Records,
    month: Month,
    customer: &str,
    revision: u32,
    cut: u64,
) -> Result<Option<LedgerRow>, Fatal> {
    let size = Ledger::read(records)?.closings.iter().rfind(|it| it.cut <= cut).map_or(0, |it| it.size);
    let Some(stored) = INVOICES.get(records, &key(month, customer, revision))?.filter(|it| it.index < size) else {
        return Ok(None);
    };
    let path = steps(stored.index, size, &inclusion_proof(&Tree(records), stored.index, size)?);
    Ok(Some(LedgerRow { row: stored.invoice, salt: stored.salt, path }))
}

/// Deletes up to `limit` rows of each table of the invoice ledger, before all usage is counted again. Returns whether
/// the tables are now empty.
pub(super) fn clear(records: &mut dyn RecordsMut, limit: usize) -> Result<bool, Fatal> {
    LEDGER.remove(records, &[]);
    let invoices = INVOICES.remove_range(records, &[], &[u8::MAX], limit)?;
    Ok(NODES.remove_range(records, &[], &[u8::MAX], limit)?.max(invoices) < limit)
}

struct Tree<'a>(&'a dyn Records);

impl Nodes for Tree<'_> {
    fn node(&self, level: u8, index: u64) -> Result<Hash, Fatal> {
        let node = NODES.get(self.0, &node_key(level, index))?;
        node.map(|node| node.0).ok_or_else(|| Fatal(format!("node {index} on level {level} of the ledger is gone")))
    }
}

fn key(month: Month, customer: &str, revision: u32) -> Vec<u8> {
    let first = [&month.0.to_be_bytes(), customer.as_bytes()].concat();
    if revision == 0 { first } else { [&first[..], &[0], &revision.to_be_bytes()].concat() }
}

/// The first month that has closed.
pub fn first_closed(records: &dyn Records) -> Result<Option<Month>, Fatal> {
    Ok(Ledger::read(records)?.closing_cuts().next().map(|(month, _)| month))
}
