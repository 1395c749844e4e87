//! Fault injection in three layers: deterministic simulation of the whole system (`sim`), model checking of the
//! finality core (`model`), and real processes on a real kernel (`real`). They share workloads, histories and checkers.
//! A run with too few effective faults or too little work is rejected.
//!
//! Each `workload` acts through a `port` and writes a `history`; `checker` reads only the history.

pub mod checker;
pub mod history;
pub mod invariants;
pub mod judge;
pub mod model;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod port;
pub mod random;
pub mod real;
pub mod report;
pub mod settle;
pub mod sim;
pub mod verdict;
pub mod wgl;
pub mod workload;
pub mod world;

/// Locks a mutex and ignores poisoning, so that a run can still report after one of its tasks has panicked.
fn lock<T: ?Sized>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
