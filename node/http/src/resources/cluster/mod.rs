//! The operation of nodes and clouds: status, health, members, keys and backups.

pub mod backups;
pub mod credentials;
pub mod dashboard;
pub mod diagnostics;
pub mod health;
pub mod members;
pub mod notifications;
pub mod roots;
pub mod signers;
pub mod status;

use crate::routes::Routes;

pub fn routes() -> Routes {
    Routes::default()
        .and(backups::routes())
        .and(credentials::routes())
        .and(dashboard::routes())
        .and(diagnostics::routes())
        .and(health::routes())
        .and(members::routes())
        .and(notifications::routes())
        .and(roots::routes())
        .and(signers::routes())
        .and(status::routes())
}
