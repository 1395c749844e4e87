//! The tasks of membership that need Raft: spreading member lists, and carrying out changes.

pub mod change;
pub mod gossip;
