//! Takes a batch through its route's congestion window. The window sees only the outcome of the whole call, so one cloud's false
//! refusal does not narrow it while another cloud accepts the batch.

use super::{BatchItem, ItemResult, Wait};
use crate::connection::client::Route;
use crate::connection::error::Error;
use crate::connection::one_cloud::{OneCloud, Reply, ReplyError};
use crate::finality::sign::Signer;
use crate::finality::window::Place;
use std::time::Duration;
use tercet_api::unverified::Unverified;
use tokio::time::Instant;

/// A batch waits for a place for at most its timeout divided by this.
const TIMEOUT_SHARE: u32 = 2;

/// A place for one batch, from [`OneCloud::reserve_batch`]. Dropping it frees the place.
#[derive(Debug)]
pub struct Reservation<'a> {
    cloud: &'a OneCloud,
    place: Place<'a>,
    waited: Duration,
    wait: Option<(Wait, Duration)>,
}

impl OneCloud {
    /// The first half of [`OneCloud::submit_batch`], for a caller that has yet to build and hash its events. It waits
    /// until the client may send another batch. If the retry policy allows no retry, it can fail with a cloud's recent refusal
    /// `overloaded`. The time that it waits counts towards the timeout and `wait`.
    pub async fn reserve_batch(&self, wait: Option<(Wait, Duration)>) -> Result<Reservation<'_>, ReplyError> {
        let (begun, patience) = (Instant::now(), self.client().patience());
        let (first, is_only) = (self.client().order(self.route())?[0], matches!(self.route(), Route::Only(_)));
        let window = if is_only { &first.backpressure.as_only } else { &first.backpressure.as_first };
        let limits = patience.total.into_iter().chain(wait.map(|(_, limit)| limit));
        let longest = limits.map(|limit| limit / TIMEOUT_SHARE).fold(Duration::MAX, Duration::min);
        let place = window.enter(longest, patience.again).await?;
        // If backpressure would hold the batch back and no other cloud or retry is allowed, fail before signing it.
        if let Some((problem, _)) = first.backpressure.refusal().filter(|_| is_only && !patience.again) {
            let refusal = Unverified::new(&first.name, Error::Refused(problem)).into();
            place.refused(&refusal);
            return Err(refusal);
        }
        Ok(Reservation { cloud: self, place, waited: begun.elapsed().min(longest), wait })
    }
}

impl Reservation<'_> {
    /// Signs and submits the batch, as [`OneCloud::submit_batch`] does.
    pub async fn submit(self, signer: &Signer, items: &[BatchItem]) -> Reply<Vec<ItemResult>> {
        self.submit_items(signer, &Vec::from_iter(items)).await
    }

    pub(super) async fn submit_items(self, signer: &Signer, items: &[&BatchItem]) -> Reply<Vec<ItemResult>> {
        let wait = self.wait.map(|(wait, limit)| (wait, limit.saturating_sub(self.waited)));
        let cloud = self.cloud.with_patience(self.cloud.client().patience().after(self.waited));
        let reply = cloud.send_with_either_key(signer, items, wait).await;
        match &reply {
            Ok(_) => self.place.answered(),
            Err(error) if error.is_overload() => self.place.refused(error),
            Err(_) => {}
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::client::Patience;
    use crate::connection::client::tests::{client_of_played, node};
    use crate::finality::window::FIRST_PLACES;
    use futures::future::try_join_all;
    use tercet_core::ids::{FedId, TenantId};

    #[tokio::test]
    async fn one_clouds_overload_refuses_only_the_batches_that_no_other_cloud_may_take() {
        let refuses =
            node(Duration::ZERO, Some((429, r#"{"code":"overloaded","retryable":true,"outcome":"none"}"#))).await;
        let accepts = node(Duration::ZERO, Some((200, r#"{"results":[]}"#))).await;
        let client =
            client_of_played([&[accepts], &[1], &[refuses]]).with_patience(Patience::once(Duration::from_secs(60)));
        let signer = Signer::new(FedId([3; 32]), TenantId::new("t").unwrap(), None);
        for (cloud, is_taken) in [(client.only(client.preferred()), false), (client.one_cloud(&Route::Any), true)] {
            assert_eq!(cloud.reserve_batch(None).await.unwrap().submit(&signer, &[]).await.is_ok(), is_taken);
            let reserved = try_join_all((0..FIRST_PLACES).map(|_| cloud.reserve_batch(None))).await;
            assert_eq!(reserved.is_ok(), is_taken);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_at_a_silent_cloud_takes_at_most_a_quarter_of_a_timeout() {
        let patience = Patience::once(Duration::from_millis(400));
        let cloud = client_of_played([&[1], &[1], &[1]]).with_patience(patience).one_cloud(&Route::Any);
        let begun = Instant::now();
        try_join_all((0..=FIRST_PLACES).map(|_| cloud.reserve_batch(None))).await.unwrap();
        assert_eq!(begun.elapsed(), Duration::from_millis(100));
    }
}
