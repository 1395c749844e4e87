//! Withdraws an event that waits for a decision. That only makes the clouds refuse further confirmations, and one may be on its
//! way, so the outcome is known only once the event is rejected or FINAL.

use super::confirmers::EventAnswer;
use super::events::{Draft, Payload, Wait, is_final};
use super::sign::Signer;
use crate::connection::client::Client;
use crate::connection::error::{Error, problem};
use crate::connection::one_cloud::OneCloud;
use std::time::Duration;
use tercet_core::events::Level;
use tercet_core::ids::{EventKey, Tag};
use tercet_core::rejection::{Code, Rejection};
use tercet_core::withdrawal;
use tokio::time::{Instant, sleep};

/// How long an event that one cloud has accepted may take to reach a second one.
const ON_ITS_WAY: Duration = Duration::from_secs(2);

impl Client {
    /// Asks for the rejection of an event, and returns whether it is rejected within `limit`. If not, the withdrawal stands, and
    /// repeating the call is safe. The error `already_final` says that the event counts.
    pub async fn withdraw(&self, signer: &Signer, key: &EventKey, limit: Duration) -> Result<bool, Error> {
        let (tenant, begun) = (signer.tenant(), Instant::now());

        // With a false tag, one cloud could have another event withdrawn.
        let read = |cloud: OneCloud| async move { cloud.event_with_confirmation(tenant, key).await };
        let part = |it: &EventAnswer| {
            Some((it.event.tag.parse::<Tag>().ok()?, it.event.level.min(Level::Final), it.confirmation.is_some()))
        };
        let (tag, mut level, is_manual) = loop {
            match self.quorum_by(&format!("event {key}"), read, part).await {
                Err(error) if error.code() == Some(Code::UnknownEvent.as_str()) && begun.elapsed() < ON_ITS_WAY => {
                    sleep(ON_ITS_WAY / 20).await;
                }
                agreed => break agreed?.0.into_inner(),
            }
        };

        if level == Level::Pending {
            if !is_manual {
                let why = Rejection::NotManual(tenant.clone());
                return Err(Error::Refused(problem(why.code(), format!("{key} cannot be withdrawn: {why}"))));
            }

            let content = withdrawal::content(tenant, &tag);
            let draft = Draft {
                key: content.key,
                content_type: content.content_type,
                payload: Payload::None,
                supersedes: None,
            };
            let submit = async |cloud: OneCloud| Ok(cloud.submit(signer, &draft).await?.map(drop));
            self.quorum("the withdrawal", submit).await?;

            match self.wait_for_quorum(tenant, key, None, (Wait::Final, limit)).await {
                Ok((reached, _)) => level = *reached,
                Err(Error::NoQuorum(_)) => {}
                Err(error) => return Err(error),
            }
        }

        if is_final(level) {
            let detail = format!("{key} is FINAL, so it counts; to take it back, submit a correction");
            return Err(Error::Refused(problem(Code::AlreadyFinal, detail)));
        }
        Ok(level == Level::Quarantined)
    }
}
