//! The receivers of notifications. Each node has its own notifications.toml, so these calls go to one node.

use crate::connection::client::{Client, Node};
use crate::connection::error::Error;
use crate::connection::http::{Answer, Call, Failure};
use reqwest::Method;
use tercet_api::notifications::{Receivers, TestResult};

/// The timeout of a test notification. It exceeds the 20 s that a node gives the receiver.
const TEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(25);

impl Client {
    /// Makes the node reload its notifications.toml, and lists its receivers.
    pub async fn receivers(&self, node: &Node) -> Result<Receivers, Error> {
        self.ask_once(node, &Call::get(&["v1", "receivers"])).await?.json()
    }

    /// Makes the node send one test notification.
    pub async fn test_receiver(&self, node: &Node, receiver: &str) -> Result<TestResult, Error> {
        let call = Call::new(Method::POST, &["v1", "receivers", receiver, "test"]).attempt_timeout(TEST_TIMEOUT);
        self.ask_once(node, &call).await?.json()
    }

    async fn ask_once(&self, node: &Node, call: &Call) -> Result<Answer, Error> {
        let answer = self.transport().attempt(node.id.as_str(), &node.url, call, call.attempt_timeout).await;
        answer.map_err(|failure| match failure {
            Failure::Unsent(why) => Error::NoQuorum(why),
            Failure::Lost(why) => Error::OutcomeUnknown(why),
            Failure::Refused { problem, .. } => Error::Refused(problem),
        })
    }
}
