//! The wall clock of this machine.

use std::time::{SystemTime, UNIX_EPOCH};
use tercet_core::time::WallMillis;

pub fn now() -> WallMillis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    WallMillis(since.map_or(0, |since| since.as_millis() as u64))
}
