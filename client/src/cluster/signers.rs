//! The routes that rotate a cloud's signing keys, and the refresh of a trust bundle after a rotation.

use crate::connection::client::{Client, Patience, Route};
use crate::connection::one_cloud::{OneCloud, Reply};
use crate::{connection::error::Error, connection::http::Call};
use reqwest::Method;
use std::time::Duration;
use tercet_api::signers::{KeysRequest, Signers};
use tercet_core::certificate::TrustBundle;
use tercet_core::epochs::{Opening, SignerSet};
use tercet_core::ids::{CloudId, NodeId};

/// How long a cloud may take to give its trust bundle. One that is down is left out.
const TRUST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the third cloud may take for that after a quorum has answered.
const TRUST_GRACE: Duration = Duration::from_millis(250);

#[doc(hidden)]
impl OneCloud {
    /// A cloud's signer set, and the sets that it has seen the others use.
    pub async fn signers(&self) -> Reply<Signers> {
        self.json(&Call::get(&["v1", "signers"])).await
    }

    /// Makes the nodes generate their next keys, and returns the set that they propose. `nodes` defaults to the current signers.
    /// [`Client::next_signers`] checks the set.
    pub async fn prepare_signers(&self, nodes: Option<&[NodeId]>) -> Reply<SignerSet> {
        let mut request = KeysRequest::default();
        request.nodes = nodes.map(<[NodeId]>::to_vec);
        // Each cloud has its own signers, so a refusal does not go on to another.
        self.first_answer(&Call::new(Method::POST, &["v1", "signers", "keys"]).json(&request), |it| it.json()).await
    }

    /// Switches a cloud to a signed set of the same nodes. Repeating it changes nothing.
    pub async fn commit_signers(&self, set: &SignerSet) -> Reply<Signers> {
        self.first_answer(&Call::new(Method::PUT, &["v1", "signers"]).json(set), |it| it.json()).await
    }
}

#[doc(hidden)]
impl Client {
    /// Adds the root updates, epochs and signer sets that the clouds of the route know to `trust`, as far as the root keys in force
    /// have signed them. Returns whether any was new.
    pub async fn refresh_trust(&self, route: &Route, trust: &mut TrustBundle) -> Result<bool, Error> {
        let mut served = match route {
            Route::Only(cloud) => vec![self.only(cloud).json(&Call::get(&["v1", "trust"])).await],
            _ => self.trust_of_each_cloud().await,
        };
        if !served.is_empty() && served.iter().all(Result::is_err) {
            drop(served.swap_remove(0)?);
        }
        // A cloud may withhold a root update that another has announced.
        let mut is_new = self.add_root_updates(trust);
        for served in served.into_iter().flatten() {
            is_new |= served.verify_with(|it| trust.merge(it.openings).then_some(()).ok_or(())).is_ok();
        }
        Ok(is_new)
    }

    /// The signer set that a cloud uses, and the certificate of its epoch. The cloud's root key has signed both, and the other clouds
    /// do not both know a later set. Only for administrators.
    pub async fn signers_in_force(&self, cloud: &CloudId, trust: &TrustBundle) -> Result<(SignerSet, Opening), Error> {
        let served = self.trust_of_each_cloud().await;
        let (said, mut trust) = (self.only(cloud).signers().await?, trust.clone());
        self.add_root_updates(&mut trust);
        let roots = trust.roots();
        let is_valid = |it: &Opening| it.cloud == *cloud && !roots.is_retired(it) && it.check_under(&roots).is_ok();
        let current = said.verify_with(|it| is_valid(&it.current.clone().into()).then_some(it.current).ok_or(()));
        let current = current.map_err(|_| Error::protocol(cloud, "its root key has not signed its signer set"))?;
        let served = Vec::from_iter(served.into_iter().flatten().map(|it| it.map(|trust| trust.openings)));
        let latest = |keys: &Vec<Opening>| {
            keys.iter().filter(|it| is_valid(it)).map(|it| (it.epoch_number(), it.serial())).max()
        };
        let reached = self.reached_among(served.iter().map(|keys| keys.as_ref().map(latest)));
        if reached.is_some_and(|reached| *reached > Some((current.epoch, current.serial))) {
            return Err(Error::protocol(cloud, "the other clouds know a later signer set than the one that it names"));
        }
        let find = |keys: Vec<Opening>| {
            keys.into_iter().find(|it| it.is_epoch() && it.number == current.epoch && is_valid(it)).ok_or(())
        };
        let epoch = find(vec![current.clone().into()]).ok();
        let epoch = epoch.or_else(|| served.into_iter().find_map(|keys| keys.verify_with(find).ok()));
        let epoch = epoch.or_else(|| find(trust.openings).ok());
        Ok((current, epoch.ok_or_else(|| Error::protocol(cloud, "its signer set is of an epoch that does not exist"))?))
    }

    /// The set that follows `current`, for the root key to sign. The cloud supplies only a new key for each of these sorted nodes.
    pub async fn next_signers(&self, current: &SignerSet, nodes: &[NodeId]) -> Result<SignerSet, Error> {
        let prepared = self.only(&current.cloud).prepare_signers(Some(nodes)).await?;
        let prepared = prepared.believe("only a cloud can make its nodes' keys, and all other fields are compared");
        let set = SignerSet::unsigned(current.cloud.clone(), current.epoch, current.serial + 1, prepared.keys.clone());
        if set != prepared || !set.nodes().eq(nodes) {
            return Err(Error::protocol(
                &current.cloud,
                "its next signer set differs from the plan; run the command again",
            ));
        }
        Ok(set)
    }

    async fn trust_of_each_cloud(&self) -> Vec<Reply<TrustBundle>> {
        let read = |cloud: OneCloud| async move {
            cloud.with_patience(Patience::once(TRUST_TIMEOUT)).json(&Call::get(&["v1", "trust"])).await
        };
        self.each_cloud_within(TRUST_GRACE, read).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::addresses::tests::{cloud, genesis, root};
    use crate::connection::client::tests::{client_of_played, node};

    fn signed(epoch: u32, serial: u32) -> SignerSet {
        let keys = vec![(NodeId::new("aws-1").unwrap(), root("node").public())];
        SignerSet::unsigned(cloud("aws"), epoch, serial, keys).signed_by(&genesis().fed_id(), &root("aws"))
    }

    /// aws names `current`, and the other clouds know its sets 0 and 1 of epoch 0.
    async fn in_force(current: SignerSet) -> Result<SignerSet, Error> {
        let known = TrustBundle::new(genesis(), vec![signed(0, 0).into(), signed(0, 1).into()]);
        let said = serde_json::to_string(&Signers::new(current, Default::default())).unwrap();
        let (known, mut ports) = (serde_json::to_string(&known).unwrap(), Vec::new());
        for body in [said, known.clone(), known] {
            ports.push([node(Duration::ZERO, Some((200, body.as_str()))).await]);
        }
        let client = client_of_played([&ports[0], &ports[1], &ports[2]]);
        Ok(client.signers_in_force(&cloud("aws"), &TrustBundle::new(genesis(), Vec::new())).await?.0)
    }

    #[tokio::test]
    async fn a_cloud_cannot_name_a_false_or_an_earlier_signer_set_as_its_current_one() {
        assert_eq!(in_force(signed(0, 1)).await.unwrap(), signed(0, 1));
        let mut forged = signed(0, 1);
        forged.epoch = 59;
        for (set, why) in [(forged, "has not signed"), (signed(59, 1), "does not exist"), (signed(0, 0), "a later")] {
            let error = in_force(set).await.unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
