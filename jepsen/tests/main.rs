//! The tests of the simulation, the models and the runs with real processes.
//! They are one program, so that what they share is compiled and linked once.

mod commands;
mod confirmers;
mod deletions;
mod late_bodies;
mod model;
mod overload;
mod peers;
mod queues;
mod real;
mod restarts;
mod restores;
mod sickness;
mod sim;
mod tamper;
mod values;

/// A planted bug is switched on for a whole process. So this runs the calling test again in a process of its own, and is true only there.
#[cfg(feature = "mutants")]
fn is_in_own_process() -> bool {
    const IS_CHILD: &str = "JEPSEN_TEST_CHILD";
    if std::env::var_os(IS_CHILD).is_some() {
        return true;
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    let output = child.args(["--exact", std::thread::current().name().unwrap()]).env(IS_CHILD, "1").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    false
}
