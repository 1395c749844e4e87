//! What the check finds about a file. Rows are named by the hashes of their keys.

use super::super::reversal::Reversed;
use std::collections::{BTreeSet, HashSet};
use tercet::import::Prepared;
use tercet_core::content::Content;

#[derive(Default)]
pub struct Findings {
    /// The rows that are counted under the same ID, with the same values.
    pub counted: HashSet<u64>,
    /// The other rows that equal a counted event.
    pub equal: HashSet<u64>,
    /// Those of them that add to a meter, and so would count twice.
    pub repeats: Listed,
    /// The rows that are counted, and equal another counted event too. Two imports at the same time leave them.
    pub doubled: Listed,
    /// The counted events in the file's period that it does not repeat, and that no flag takes back.
    pub lacked: Listed,
    /// The counted events that `--replace` takes back.
    pub replaced: Listed,
    /// Their reversals. An event that cannot be taken back has none.
    pub reversals: Vec<(Prepared, Content)>,
    /// The lines that may restate erased usage.
    pub on_erased_days: Vec<u64>,
    /// The lines that equal a row which was imported in another zone, and may or may not be that row.
    pub undecided: Vec<u64>,
    /// The keys that the file's rows must not use.
    pub reversed: Reversed,
    /// The file was imported before, and all of its rows are still counted.
    pub is_repeat: bool,
    /// A replaced event differs from the file in a text column, and so may belong to another export.
    pub has_other_labels: bool,
}

/// Rows or events, as a message names them.
#[derive(Default)]
pub struct Listed {
    pub count: usize,
    /// Their total quantities, in words.
    pub total: String,
    pub examples: Vec<String>,
    /// The flags that `--replace` needs to take the events back.
    pub flags: BTreeSet<String>,
}
