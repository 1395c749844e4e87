//! Events, from submission to their certificates and erasure; the clouds' logs; and evidence against a cloud.

pub mod batch;
pub mod certificates;
pub mod clouds;
pub mod contents;
mod corrections;
pub mod decisions;
pub mod erasure;
pub mod events;
pub mod evidence;
pub mod forms;
pub mod listing;
pub mod lookup;
pub mod respelled;
pub mod view;
pub mod watch;

use crate::routes::Routes;

pub fn routes() -> Routes {
    Routes::default()
        .and(batch::routes())
        .and(certificates::routes())
        .and(clouds::routes())
        .and(contents::routes())
        .and(decisions::routes())
        .and(erasure::routes())
        .and(events::routes())
        .and(evidence::routes())
        .and(listing::routes())
        .and(lookup::routes())
        .and(watch::routes())
}
