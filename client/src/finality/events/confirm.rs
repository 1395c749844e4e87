//! Keeps one cloud from refusing an event, or from passing another content off as it. Such a result counts once a quorum gives it, so
//! the event is offered to the other clouds. An event that the first cloud accepts costs nothing more.

use super::{BatchItem, ItemResult, MAX_LEVELS, PAUSE, Receipt, Wait};
use crate::connection::client::Patience;
use crate::connection::error::{Error, Problem};
use crate::connection::one_cloud::{OneCloud, ReplyError};
use crate::finality::sign::Signer;
use futures::future::{FutureExt, select_ok};
use std::collections::BTreeMap;
use std::time::Duration;
use tercet_api::unverified::Unverified;
use tercet_core::ids::{CloudId, EventKey, Hash, TenantId};
use tokio::time::{sleep, timeout};

/// How long an event that one cloud holds may take to reach a second one.
const ON_ITS_WAY: Duration = Duration::from_secs(2);
/// How long each of the other clouds may take to answer.
const SECOND_TIMEOUT: Duration = Duration::from_secs(5);

/// An event that a cloud says it has accepted.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Accepted {
    /// The hash of the content that was sent, unless a quorum holds the same event with another spelling of its time.
    pub content: Hash,
    /// The receipt of that cloud.
    pub receipt: Unverified<Receipt>,
}

/// What each cloud that was asked said about one event, in order.
type Said = Vec<(CloudId, ItemResult)>;

impl OneCloud {
    /// Like [`OneCloud::submit_batch`], but an event that one cloud refuses goes on to the other clouds of the route. Its error is
    /// [certain](ReplyError::certain) if a quorum refuses it.
    pub async fn submit_each(
        &self,
        signer: &Signer,
        events: &[(&EventKey, &BatchItem)],
        wait: Option<(Wait, Duration)>,
    ) -> Result<Vec<Result<Accepted, ReplyError>>, ReplyError> {
        let items = Vec::from_iter(events.iter().map(|(_, item)| *item));
        let first = self.submit_items(signer, &items, wait).await?;
        Ok(self.confirm(signer, events, first).await)
    }

    /// Asks the other clouds about the events whose results in `first` need a quorum.
    pub(super) async fn confirm(
        &self,
        signer: &Signer,
        events: &[(&EventKey, &BatchItem)],
        first: Unverified<Vec<ItemResult>>,
    ) -> Vec<Result<Accepted, ReplyError>> {
        let clouds = self.client().order(self.route()).unwrap_or_default().into_iter().map(|cloud| cloud.name.clone());
        let mut others = Vec::from_iter(clouds.filter(|cloud| cloud != first.cloud()));
        let mut outcomes = Vec::from_iter(events.iter().map(|_| None));
        let (mut asked, mut answer) = (Vec::from_iter(0..events.len()), Some(first));
        let mut open: BTreeMap<usize, Said> = BTreeMap::new();
        loop {
            if let Some(answer) = answer {
                let cloud = answer.cloud().clone();
                let results = answer.believe("each result is compared with other clouds', or is unverified again");
                for (at, result) in asked.into_iter().zip(results) {
                    let mut said = open.remove(&at).unwrap_or_default();
                    said.push((cloud.clone(), result));
                    match self.outcome(said, &events[at].1.content) {
                        Ok(outcome) => outcomes[at] = Some(outcome),
                        Err(said) => _ = open.insert(at, said),
                    }
                }
            }
            if open.is_empty() || others.is_empty() {
                break;
            }
            let taken = open.iter().filter(|(_, said)| said.iter().any(|(_, result)| holds_id(result)));
            let taken = Vec::from_iter(taken.map(|(at, _)| events[*at].0));
            let next = others.remove(self.holder(&others, signer.tenant(), &taken).await.unwrap_or(0));
            asked = open.keys().copied().collect();
            let items = Vec::from_iter(asked.iter().map(|at| events[*at].1));
            let next = self.only(&next).with_patience(Patience::once(SECOND_TIMEOUT));
            answer = next.submit_items(signer, &items, None).await.ok();
        }
        for (at, said) in open {
            outcomes[at] = Some(unconfirmed(said, &events[at].1.content));
        }
        outcomes.into_iter().flatten().collect()
    }

    /// The outcome of an event if the latest result decides it, or else `said` again.
    fn outcome(&self, mut said: Said, sent: &Hash) -> Result<Result<Accepted, ReplyError>, Said> {
        let Some(((_, latest), earlier)) = said.split_last() else { return Err(said) };
        let is_uncontested = earlier.iter().all(|(_, it)| it.as_ref().is_err_and(|problem| problem.retryable));
        if is_uncontested && is_receipt_of(latest, sent) {
            let (cloud, result) = said.swap_remove(said.len() - 1);
            return Ok(of_cloud(&cloud, result));
        }
        let alike = || said.iter().filter(|(_, result)| is_alike(result, latest));
        if !self.client().is_quorum(alike().map(|(cloud, _)| cloud)) {
            return Err(said);
        }
        let mut alike = Vec::from_iter(alike().map(|(cloud, result)| of_cloud(cloud, result.clone())));
        // The first receipt says whether the event is new, and only the first refusal can follow a lost attempt.
        let chosen = alike.remove(if latest.is_ok() { 0 } else { alike.len() - 1 });
        Ok(chosen.map_err(|error| error.confirmed(alike.iter().filter_map(|it| it.as_ref().err()))))
    }

    /// Waits until one of these clouds knows all the keys, and returns its position. A cloud that has not yet heard of an id would
    /// accept a second content under it.
    async fn holder(&self, clouds: &[CloudId], tenant: &TenantId, keys: &[&EventKey]) -> Option<usize> {
        if keys.is_empty() {
            return None;
        }
        let mut asked = Vec::new();
        for (at, cloud) in clouds.iter().enumerate() {
            let cloud = self.only(cloud).with_patience(Patience::once(ON_ITS_WAY));
            asked.push(async move { cloud.wait_for_keys(tenant, keys).await.map(|()| at) }.boxed());
        }
        Some(timeout(ON_ITS_WAY, select_ok(asked)).await.ok()?.ok()?.0)
    }

    async fn wait_for_keys(&self, tenant: &TenantId, keys: &[&EventKey]) -> Result<(), ReplyError> {
        for keys in keys.chunks(MAX_LEVELS) {
            loop {
                let knows = self.known_keys(tenant, keys).await?.map(|answer| answer.taken().all(|is_taken| is_taken));
                if knows.believe("it only chooses the cloud that is asked next") {
                    break;
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }
}

/// Whether the cloud says that it has an event with this id.
fn holds_id(result: &ItemResult) -> bool {
    result.as_ref().err().is_none_or(|problem| problem.code == "id_reuse")
}

fn is_receipt_of(result: &ItemResult, sent: &Hash) -> bool {
    result.as_ref().is_ok_and(|receipt| receipt.content_hash == *sent)
}

/// Whether two results agree in all that a caller acts on.
fn is_alike(one: &ItemResult, other: &ItemResult) -> bool {
    // If a quorum holds another content, it does not matter whether a lost attempt reached the third cloud.
    let outcome = |it: &Problem| (it.code != "id_reuse").then_some(it.outcome);
    let kind = |it: &Problem| (it.code.clone(), it.status, it.retryable, outcome(it), it.reason());
    match (one, other) {
        (Ok(one), Ok(other)) => one.content_hash == other.content_hash,
        (Err(one), Err(other)) => kind(one) == kind(other),
        _ => false,
    }
}

fn of_cloud(cloud: &CloudId, result: ItemResult) -> Result<Accepted, ReplyError> {
    match result {
        Ok(receipt) => Ok(Accepted { content: receipt.content_hash, receipt: Unverified::new(cloud, receipt) }),
        Err(problem) => Err(Unverified::new(cloud, Error::Refused(problem)).into()),
    }
}

/// The outcome if no quorum agrees: a receipt for the content that was sent, or else the first cloud's word as an error.
fn unconfirmed(mut said: Said, sent: &Hash) -> Result<Accepted, ReplyError> {
    let (cloud, result) = said.remove(said.iter().position(|(_, it)| is_receipt_of(it, sent)).unwrap_or(0));
    if result.is_ok() && !is_receipt_of(&result, sent) {
        return Err(Unverified::new(&cloud, Error::protocol(&cloud, "its receipt is for another content")).into());
    }
    of_cloud(&cloud, result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::Route;
    use crate::connection::client::tests::{client_of_played, node};
    use serde_json::json;
    use serde_json::value::RawValue;
    use tercet_core::ids::FedId;

    /// Submits content 1 to gcp first, then to aws and azure. A digit is a receipt for that content, and another word a refusal.
    async fn submit([gcp, aws, azure]: [&str; 3]) -> Result<Accepted, ReplyError> {
        let mut ports = Vec::new();
        for word in [aws, azure, gcp] {
            let result = word.parse::<u8>().map_or(json!({ "error": { "code": word } }), |content| {
                let hash = Hash([content; 32]);
                json!({ "ok": { "id": "e", "source": "", "tenant": "t", "new": true, "contentHash": hash, "hash": hash, "tag": "",
                    "originCloud": "gcp", "level": "FINAL" } })
            });
            let answer = json!({ "results": [result], "levels": ["FINAL"] }).to_string();
            ports.push([if word == "dead" { 1 } else { node(Duration::ZERO, Some((200, &answer))).await }]);
        }
        let cloud = client_of_played([&ports[0], &ports[1], &ports[2]]).one_cloud(&Route::Any);
        let signer = Signer::new(FedId([3; 32]), TenantId::new("t").unwrap(), None);
        let item = BatchItem { json: RawValue::from_string("{}".into()).unwrap(), content: Hash([1; 32]) };
        cloud.submit_each(&signer, &[(&EventKey::new("", "e").unwrap(), &item)], None).await.unwrap().remove(0)
    }

    #[tokio::test]
    async fn one_cloud_refuses_no_event_and_a_quorum_does() {
        for code in ["id_reuse", "invalid_request"] {
            assert_eq!(submit([code, "dead", "1"]).await.unwrap().receipt.cloud().as_str(), "azure");
            assert!(submit([code, "dead", "dead"]).await.unwrap_err().certain().is_none());
            assert_eq!(submit([code, "1", code]).await.unwrap_err().certain().unwrap().code(), Some(code));
        }
    }

    #[tokio::test]
    async fn a_receipt_for_another_content_counts_only_from_a_quorum() {
        assert_eq!(submit(["2", "1", "1"]).await.unwrap().content, Hash([1; 32]));
        assert_eq!(submit(["2", "2", "dead"]).await.unwrap().content, Hash([2; 32]));
        assert!(submit(["2", "id_reuse", "id_reuse"]).await.unwrap_err().certain().is_some());
        assert!(submit(["2", "dead", "dead"]).await.unwrap_err().certain().is_none());
    }
}
