//! The log macros of the server's crates. An entry's target is its module's path below `tercetd`, such as `tercetd::raft::boot`,
//! whichever crate holds the module, because users' log filters name these paths. Each crate's `LOG_TARGET` replaces its name.

#[macro_export]
macro_rules! trace { ($($entry:tt)*) => { $crate::log!(TRACE, $($entry)*) }; }
#[macro_export]
macro_rules! debug { ($($entry:tt)*) => { $crate::log!(DEBUG, $($entry)*) }; }
#[macro_export]
macro_rules! info { ($($entry:tt)*) => { $crate::log!(INFO, $($entry)*) }; }
#[macro_export]
macro_rules! warn { ($($entry:tt)*) => { $crate::log!(WARN, $($entry)*) }; }
#[macro_export]
macro_rules! error { ($($entry:tt)*) => { $crate::log!(ERROR, $($entry)*) }; }

#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "each crate has its own LOG_TARGET")]
macro_rules! log {
    ($level:ident, $($entry:tt)*) => {{
        const MODULE: &str = module_path!().split_at(env!("CARGO_CRATE_NAME").len()).1;
        const BYTES: [u8; crate::LOG_TARGET.len() + MODULE.len()] = $crate::logging::join(crate::LOG_TARGET, MODULE);
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => unreachable!(),
        };
        tracing::event!(target: TARGET, tracing::Level::$level, $($entry)*)
    }};
}

/// Joins two texts at compile time, because a target must be a constant.
pub const fn join<const N: usize>(first: &str, second: &str) -> [u8; N] {
    let mut joined = [0; N];
    let (head, tail) = joined.split_at_mut(first.len());
    head.copy_from_slice(first.as_bytes());
    tail.copy_from_slice(second.as_bytes());
    joined
}
