//! Supervised child processes, which must not outlive this process or a deadline.

pub mod cgroup;
pub mod descendants;
pub mod program;
pub mod supervised;
