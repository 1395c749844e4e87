//! The programs that run beside a cluster on a user's machine.

mod proxy;
