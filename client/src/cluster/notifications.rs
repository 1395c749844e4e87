//! The receivers of notifications. Each node has its own notifications.toml, so these calls go to one node.

use crate::connection::client::Node;
use crate::connection::error::Error;
use crate::connection::http::{Call, Failure};
use crate::connection::one_cloud::{OneCloud, Reply};
use reqwest::Method;
use serde::de::DeserializeOwned;
use tercet_api::notifications::{Receivers, TestResult};

/// The timeout of a test notification. It exceeds the 20 s that a node gives the receiver.
const TEST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(25);

#[doc(hidden)]
impl OneCloud {
    /// Makes a node of this cloud reload its notifications.toml, and lists its receivers.
    pub async fn receivers(&self, node: &Node) -> Reply<Receivers> {
        self.ask_once(node, &Call::get(&["v1", "receivers"])).await
    }

    /// Makes a node of this cloud send one test notification.
    pub async fn test_receiver(&self, node: &Node, receiver: &str) -> Reply<TestResult> {
        let call = Call::new(Method::POST, &["v1", "receivers", receiver, "test"]).attempt_timeout(TEST_TIMEOUT);
        self.ask_once(node, &call).await
    }

    async fn ask_once<T: DeserializeOwned>(&self, node: &Node, call: &Call) -> Reply<T> {
        let owner = self.client().clouds().iter().find(|cloud| cloud.nodes.iter().any(|it| it.id == node.id));
        let (cloud, transport) = (owner.map_or(self.first(), |cloud| &cloud.name), self.client().transport());
        let answer = transport.ask_node(cloud, node.id.as_str(), &node.url, call, call.attempt_timeout).await;
        Ok(answer.try_map(|answer| match answer {
            Ok(answer) => answer.json(),
            Err(Failure::Unsent(why)) => Err(Error::NoQuorum(why.text)),
            Err(Failure::Lost(why)) => Err(Error::OutcomeUnknown(why.text)),
            Err(Failure::Refused { problem, .. }) => Err(Error::Refused(problem)),
        })?)
    }
}
