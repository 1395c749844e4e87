//! Waits for a condition with a deadline, instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// The pause between two checks is a tenth of the wait so far, within these bounds. Many checks start a program, so a long
/// wait at the shortest pause would take much of a core.
const MIN_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// A look that takes longer than this was held up, or waits for something by itself.
const LONGEST_LOOK: Duration = Duration::from_secs(5);

/// Looks until `look` finds something. After the deadline it fails with what `look` said last.
pub fn eventually<T>(what: &str, limit: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    match try_eventually(limit, &mut look) {
        Ok(found) => found,
        Err(last) => panic!("{what}: not within {limit:?}; last: {last}"),
    }
}

/// The same for callers that want to say more about the failure. What counts is time in which this machine ran: if it stood
/// still, nothing else could go on either.
pub fn try_eventually<T>(limit: Duration, look: &mut dyn FnMut() -> Result<T, String>) -> Result<T, String> {
    let mut used = Duration::ZERO;
    loop {
        let begun = Instant::now();
        match look() {
            Ok(found) => return Ok(found),
            Err(last) if used >= limit => return Err(last),
            Err(_) => std::thread::sleep((used / 10).clamp(MIN_PAUSE, MAX_PAUSE)),
        }
        used += begun.elapsed().min(LONGEST_LOOK);
    }
}

/// For conditions inside [`eventually`]: the value if it holds, else the text.
pub fn check(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}
