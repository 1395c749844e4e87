//! One directory per noun, and one file per verb.

pub mod account;
pub mod audit;
pub mod event;
pub mod evidence;
pub mod exec;
pub mod guard;
pub mod keep;
pub mod key;
pub mod queue;
pub mod role;
pub mod tenant;
pub mod token;
pub mod watch;
pub mod whoami;
