//! The dashboard, over plain HTTP and in Chromium. `tests/browser/setup` installs what the browser tests need.

mod access;
mod browser;
mod cluster;
pub mod dashboard;
mod domains;
mod evidence;
mod one_cloud;
mod tour;
mod waiting;

use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
