//! Compares a file again once its rows are counted. Imports that run at the same time miss each other's rows before they send, but the
//! one that is counted last sees them all. A lock would need a further right, and an abandoned import would keep it.

use super::Import;
use super::events::Source;
use super::overlap::{self, Comparison, MAX_EXAMPLES, Overlap};
use crate::declared::Cluster;
use crate::exit::{Failure, REFUSED};
use std::collections::HashSet;
use tercet_core::ids::TenantId;

/// What an import has done.
pub(super) struct Sent<'a> {
    /// The comparison before it sent its rows.
    pub before: &'a Overlap,
    /// The numbers of the rows that it did not send.
    pub left_out: &'a HashSet<u64>,
    /// The cluster already had some of the rows that it sent.
    pub has_existing: bool,
    pub is_csv: bool,
}

/// Fails if usage that was counted during the import would have stopped it, or changed what it sent.
pub(super) async fn check(
    cluster: &Cluster<'_>,
    tenant: &TenantId,
    command: &Import,
    open: impl Fn() -> Result<Source, Failure>,
    sent: Sent<'_>,
) -> Result<(), Failure> {
    let only_adds = command.count_again && !command.replace && !command.skip_counted;
    let Some(since) = sent.before.end.filter(|_| !only_adds) else { return Ok(()) };
    let advice = match sent.is_csv {
        true => format!(
            "to count this file instead of the rows that it overlaps, import it again with --replace --since {since}"
        ),
        false => "take back any repeated usage by events with negative quantities".into(),
    };
    let how = Comparison { command, replaces: false, since: Some(since), has_other_version: sent.has_existing };
    let now = overlap::find(cluster, tenant, how, open).await.map_err(|mut failure| {
        failure.message +=
            &format!("\nthe rows are counted, but were not compared with imports that ran at the same time; {advice}");
        failure
    })?;
    let same_ids = now.certain.iter().filter(|row| now.pairs.contains_key(row));
    let changed = now.changed.iter().filter(|_| command.replace || !command.count_again);
    let likely = now.likely.iter().filter(|row| !command.count_again || !sent.before.likely.contains(row));
    let is_doubled = same_ids.chain(changed).chain(likely).chain(&now.moved).any(|row| !sent.left_out.contains(row));
    let is_renamed = !command.count_again && !now.renamed.lines.is_empty();
    if !(is_doubled || is_renamed) || now.compared.is_subset(&sent.before.compared) {
        return Ok(());
    }
    let examples = now.restated.examples.iter().chain(&now.renamed.examples).chain(&now.examples);
    let examples = String::from_iter(examples.take(MAX_EXAMPLES).map(|example| format!("\n  {example}")));
    let what = "the rows overlap usage that was imported at the same time, and both are counted";
    Err(Failure::new(REFUSED, format!("{what}{examples}\n{advice}; if they are other usage, do nothing")))
}
