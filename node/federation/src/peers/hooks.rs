//! The calls from federation to the domains. Federation imports no domain; `node.rs` passes the implementation in.

use super::Shared;
use super::requests::Topic;
use std::any::Any;
use std::sync::Arc;
use tercetd_host::peer::{Handler, Method};
use tokio::task::JoinSet;

/// The implementing type also holds the domains' in-memory state, which they reach by downcasting.
pub trait Hooks: Any + Send + Sync {
    /// The requests that this cloud's leader answers for other clouds.
    fn topics(&self) -> &'static [Topic];

    /// The requests that this cloud's leader answers for its followers.
    fn methods(&self, shared: &Arc<Shared>) -> Vec<(Method, Handler)>;

    /// Starts the tasks that run while this node leads its cloud. They are cancelled when it no longer does. Each is
    /// [supervised](Shared::supervised).
    fn lead(&self, shared: &Arc<Shared>, tasks: &mut JoinSet<()>);
}
