//! The audit log: its entries, the feed, snapshots, anchors and bundles.

pub mod anchors;
pub mod audit_log;
pub mod bundles;
pub mod feed;
pub mod periods;
pub mod snapshots;

use crate::routes::Routes;

pub fn routes() -> Routes {
    Routes::default()
        .and(anchors::routes())
        .and(audit_log::routes())
        .and(bundles::routes())
        .and(feed::routes())
        .and(periods::routes())
        .and(snapshots::routes())
}
