//! Reads for `get` and `history`. Their output may be passed to `apply`, so it comes from a quorum of clouds whenever there is one.

use super::Cluster;
use futures::future::{Either, select};
use serde::Serialize;
use std::pin::pin;
use std::time::Duration;
use tercet::client::Patience;
use tercet::{Error, OneCloud, Reply, Unverified};
use tercet_cli_kit::exit::{Failure, REFUSED};
use tercet_cli_kit::output;
use tercet_cli_kit::session::Globals;
use tercet_core::ids::CloudId;

/// How long a quorum may take before the command looks whether only one cloud is up.
const QUORUM_DELAY: Duration = Duration::from_millis(500);
/// How long a cloud may take to show that it is up.
const UP_TIMEOUT: Duration = Duration::from_secs(3);

/// A value for printing.
pub enum Read<T> {
    Agreed(T),
    /// The answer of the cloud that `--cloud` names, or of the only one that is up.
    Alone(Unverified<T>),
}

impl Cluster<'_> {
    /// Awaits `agreed`, unless `--cloud` names a cloud or only one is up. `alone` then reads from that cloud.
    pub async fn read<T>(
        &self,
        agreed: impl Future<Output = Result<T, Error>>,
        alone: impl AsyncFnOnce(OneCloud) -> Reply<T>,
    ) -> Result<Read<T>, Failure> {
        let cloud = match &self.globals.cloud {
            Some(cloud) => cloud.clone(),
            None => match select(pin!(agreed), pin!(self.only_cloud_up())).await {
                Either::Left((Err(error @ Error::NoQuorum(_)), only)) => only.await.ok_or(error)?,
                Either::Left((agreed, _)) => return Ok(Read::Agreed(agreed?)),
                Either::Right((None, agreed)) => return Ok(Read::Agreed(agreed.await?)),
                Either::Right((Some(cloud), _)) => cloud,
            },
        };

        // Only a user who names the cloud accepts an answer that it marks as stale.
        let cloud = self.client.only(&cloud);
        Ok(Read::Alone(alone(if self.globals.cloud.is_some() { cloud } else { cloud.fresh() }).await?))
    }

    async fn only_cloud_up(&self) -> Option<CloudId> {
        tokio::time::sleep(QUORUM_DELAY).await;
        let look = |cloud: OneCloud| async move { cloud.page_of_objects(None, false, None, 1).await };
        let looks = self.client.with_patience(Patience::once(UP_TIMEOUT)).each_cloud(look).await;
        let mut up = looks.into_iter().filter(|(_, look)| look.is_ok()).map(|(cloud, _)| cloud);
        up.next().filter(|_| up.next().is_none())
    }
}

impl<T> Read<T> {
    /// Derives another value, or refuses with the text of the error.
    pub fn try_map<U>(self, derive: impl Fn(T) -> Result<U, String>) -> Result<Read<U>, Failure> {
        let derived = match self {
            Self::Agreed(value) => derive(value).map(Read::Agreed),
            Self::Alone(answer) => answer.try_map(derive).map(Read::Alone).map_err(|why| why.to_string()),
        };
        derived.map_err(|why| Failure::new(REFUSED, why))
    }

    /// Renders the value for printing.
    pub fn text(&self, globals: &Globals, text: impl Fn(&T) -> String) -> String {
        match self {
            Self::Agreed(value) => text(value),
            Self::Alone(answer) => globals.showing(answer.as_ref().map(text)),
        }
    }

    /// Prints the value as JSON, or as `text` renders it.
    pub fn show(self, globals: &Globals, text: impl Fn(&T) -> String) -> Result<(), Failure>
    where
        T: Serialize,
    {
        match self {
            Self::Agreed(value) if globals.is_json() => output::json(&value),
            Self::Agreed(value) => output::print(&text(&value)),
            Self::Alone(answer) => globals.show(answer, text),
        }
    }
}
