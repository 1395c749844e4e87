//! The lease holder's monotonic clock. It keeps running while the machine is suspended, and wall clock steps do not affect it.

use nix::time::{ClockId, clock_gettime};
use std::time::Duration;

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// On other systems, the monotonic clock is relied on to include the time spent suspended.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

/// The time since the machine booted, including the time spent suspended.
pub fn boottime() -> Duration {
    // The call fails only if the kernel lacks this clock. `Duration::MAX` then makes a held lease look expired.
    clock_gettime(CLOCK).map_or(Duration::MAX, Duration::from)
}
