//! The routes that rotate a cloud's signing keys, and the refresh of a trust bundle after a rotation.

use crate::connection::client::{Client, Route};
use crate::{connection::error::Error, connection::http::Call};
use reqwest::Method;
use tercet_api::signers::{KeysRequest, Signers};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::SignerSet;
use tercet_core::ids::NodeId;

impl Client {
    /// A cloud's signer set, and the sets that it has seen the others use.
    pub async fn signers(&self, route: &Route) -> Result<Signers, Error> {
        self.send(route, &Call::get(&["v1", "signers"])).await?.json()
    }

    /// Makes the nodes generate their next keys, and returns the set for the root key to sign. `nodes` defaults to the
    /// current signers.
    pub async fn prepare_signers(&self, route: &Route, nodes: Option<&[NodeId]>) -> Result<SignerSet, Error> {
        let mut request = KeysRequest::default();
        request.nodes = nodes.map(<[NodeId]>::to_vec);
        self.send(route, &Call::new(Method::POST, &["v1", "signers", "keys"]).json(&request)).await?.json()
    }

    /// Switches a cloud to a signed set of the same nodes. Repeating it changes nothing.
    pub async fn commit_signers(&self, route: &Route, set: &SignerSet) -> Result<Signers, Error> {
        self.send(route, &Call::new(Method::PUT, &["v1", "signers"]).json(set)).await?.json()
    }

    /// Adds the root updates, epochs and signer sets that a cloud knows to `trust`, as far as the root keys in force have signed
    /// them. Returns whether any was new.
    pub async fn refresh_trust(&self, route: &Route, trust: &mut TrustBundle) -> Result<bool, Error> {
        let served: TrustBundle = self.send(route, &Call::get(&["v1", "trust"])).await?.json()?;
        // The cloud may withhold a root update that another has announced.
        Ok(self.add_root_updates(trust) | trust.merge(served.openings))
    }
}
