//! The register: objects, changes, their positions, and dry runs.

pub mod changes;
pub mod dry_runs;
pub mod objects;
pub mod positions;

use crate::routes::Routes;

pub fn routes() -> Routes {
    Routes::default().and(changes::routes()).and(dry_runs::routes()).and(objects::routes()).and(positions::routes())
}
