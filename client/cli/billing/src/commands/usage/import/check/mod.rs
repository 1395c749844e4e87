//! Compares a file with the counted usage, so that nothing is billed twice (docs/internals/records.md, "Repeated imports").
//!
//! `file.rs` and `history.rs` read the two sides as the values of `entry.rs`. `rule.rs` compares them, with `scope.rs`, `equal.rs`,
//! `collisions.rs`, `labels.rs` and `rezoned.rs`. `erased.rs` compares what an erasure has left. `decision.rs` applies the flags.

mod collisions;
pub mod decision;
pub mod entry;
mod equal;
mod erased;
pub mod file;
pub mod findings;
pub mod history;
mod labels;
mod rezoned;
pub mod rule;
mod scope;

use super::events::Source;
use super::marks::{Mark, marked};
use entry::MAX_ZONE_SHIFT;
use findings::Findings;
use history::{History, MAX_LABEL_DISTANCE};
use rule::Moment;
use std::collections::HashSet;
use tercet_cli_apply::declared::Cluster;
use tercet_cli_kit::exit::Failure;

/// Compares the file before it is sent. Recently submitted usage is counted first, so that it is found too.
pub(super) async fn before(
    cluster: &Cluster<'_>,
    history: &mut History<'_>,
    file: &Source,
) -> Result<Findings, Failure> {
    cluster.client.count_usage().await?;
    history.read(cluster, 0).await?;
    if history.needs_adjacent_days(cluster, file).await? {
        history.read(cluster, MAX_ZONE_SHIFT).await?;
    }

    let known = marked(cluster, history.file.tenant, vec![history.survey.fingerprint], Mark::File).await?;
    let moment = Moment::Before { is_known: !known.is_empty() };
    let mut found = rule::compare(history, moment)?;
    if found.has_other_labels {
        history.read(cluster, MAX_LABEL_DISTANCE).await?;
        history.find_side_by_side();
        found = rule::compare(history, moment)?;
    }

    history.erased.clone().compare(cluster, history.file, history.command.replace, &mut found).await?;
    Ok(found)
}

/// Refuses a file whose rows were imported in another form, and then erased.
pub(super) async fn erased_forms(
    cluster: &Cluster<'_>,
    history: &History<'_>,
    file: &Source,
    found: &Findings,
) -> Result<(), Failure> {
    let (Source::Csv(rows), true) = (file, history.erased.exists && !history.command.count_again) else {
        return Ok(());
    };
    erased::check_added_fields(cluster, history.file.tenant, rows).await?;
    if found.counted.is_empty() && found.equal.is_empty() {
        erased::check_other_zones(cluster, history.file.tenant, rows).await?;
    }
    Ok(())
}

/// Compares the file again once its rows are counted. Imports that run at the same time miss each other's rows before they send, but
/// the one that is counted last sees them all. A lock would need a further right, and an abandoned import would keep it.
pub(super) async fn after(
    cluster: &Cluster<'_>,
    history: &mut History<'_>,
    may_be_version: bool,
) -> Result<Findings, Failure> {
    let earlier: HashSet<_> = history.events.iter().map(|event| event.key).collect();
    history.read(cluster, history.margin).await?;

    if history.events[earlier.len()..].iter().all(|event| history.survey.keys.contains(&event.key)) {
        return Ok(Findings::default());
    }
    rule::compare(history, Moment::After { earlier: &earlier, may_be_version })
}
